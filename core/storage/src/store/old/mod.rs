//! The tables of formats 1 to 3. See `docs/internals/old-state-formats.md`.
//!
//! A node writes them until its upgrade is finalized, so that it can return to its previous release. Afterwards they are
//! only read, until the migration has copied their rows.

mod block;
mod checkpoint;
mod cursor;
mod history;
mod levels;
mod range;
mod read;
mod replace;
mod row;
mod tables;

pub(super) use self::{
    checkpoint::checkpoint,
    levels::Levels,
    range::OldRange,
    read::{OldTables, read_groups},
    replace::{install, remove_some},
    tables::{copy_tables, create_tables, delete_tables},
};
