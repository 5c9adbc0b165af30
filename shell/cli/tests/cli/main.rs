//! Tests of the binary, with nodes in processes of their own.

mod access;
mod background;
mod backups;
mod cluster;
mod copies;
mod degrade;
mod delayed;
mod dev;
mod durable_functions;
mod expiries;
mod fences;
mod flow;
mod jobs;
mod keyspaces;
mod later_release;
mod limits;
mod nodes;
mod options;
#[path = "../../../server/tests/server/ports/mod.rs"]
mod ports;
mod prefixes;
mod process;
mod readers;
mod released;
mod reshards;
mod restored_numbers;
mod rewind;
mod runs;
mod server_files;
mod spellings;
mod spread_backups;
mod streams;
mod surroundings;
mod test_server;
