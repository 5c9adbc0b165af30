//! Backups: exports a shard as the sections of a backup file ([`source`]), and restores such sections ([`target`]).

mod rebuilt;
mod routes;
mod source;
mod target;

pub(crate) use routes::routes;
