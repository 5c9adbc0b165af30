//! Tests of the binary, with nodes in processes of their own.

mod cluster;
mod degrade;
mod keyspaces;
mod limits;
#[path = "../../../server/tests/server/ports/mod.rs"]
mod ports;
mod process;
mod server_files;
mod streams;
mod surroundings;
