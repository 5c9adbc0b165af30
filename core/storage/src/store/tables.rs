//! A job's write transaction, with the tables that the file's format has.

use std::sync::Arc;

use redb::Table;

use super::{
    engine::{Engine, GROUPS, ROWS, Rows, VALUES, Values, engine_error, guarded, raise_format},
    format::Format,
    history::Packer,
    levels::LevelWriter,
    usage::USAGE,
    view::View,
};
use crate::StoreError;

/// The tables of the state file, open for writing.
pub(super) struct Tables<'txn> {
    pub rows: Rows<'txn>,
    pub values: Values<'txn>,
    pub groups: Table<'txn, u64, &'static [u8]>,
    /// `None` in format 1, whose history is in `rows`.
    pub history: Option<Packer<'txn>>,
    /// `None` before format 3.
    pub levels: Option<LevelWriter<'txn>>,
    /// `None` before format 3.
    pub usage: Option<Table<'txn, u64, &'static [u8]>>,
}

/// Changes the tables in one durable commit, which also raises the file's format to `allowed`.
pub(super) fn commit<T>(
    engine: &Arc<Engine>,
    allowed: Format,
    change: impl FnOnce(&mut Tables<'_>) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    guarded(|| {
        let write = engine.begin_write()?;
        let before = raise_format(&write, allowed)?;
        let has = |format| before.max(allowed) >= format;
        let mut tables = Tables {
            rows: write.open_table(ROWS).map_err(engine_error)?,
            values: write.open_table(VALUES).map_err(engine_error)?,
            groups: write.open_table(GROUPS).map_err(engine_error)?,
            history: has(Format::PackedHistory).then(|| Packer::open(&write)).transpose()?,
            levels: has(Format::Levels)
                .then(|| LevelWriter::open(&write, engine.levels().clone()))
                .transpose()?,
            usage: has(Format::Levels).then(|| write.open_table(USAGE)).transpose().map_err(engine_error)?,
        };
        if let Some(usage) = tables.usage.as_mut().filter(|_| before < Format::Levels) {
            let old = View::open(engine.clone())?;
            for group in old.groups() {
                usage.insert(group.0, old.measure(group)?.encode(group).as_slice()).map_err(engine_error)?;
            }
        }
        let result = change(&mut tables)?;
        let levels = tables.levels.take().map(LevelWriter::finish).unwrap_or_default();
        drop(tables);
        write.commit().map_err(engine_error)?;
        *engine.levels() = levels;
        Ok(result)
    })
}
