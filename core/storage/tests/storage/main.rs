//! Tests of the log and the state store, on a simulated disk.

mod identity;
mod mem_files;
mod store;
mod wal_properties;
mod wal_scripts;
