//! A job's write transaction.

use std::sync::Arc;

use super::{
    builder::FileSink,
    catalog::{CATALOG, CHUNKS, Catalog},
    file::Chunks,
    plan::Sizes,
};
use crate::{
    StoreError,
    store::{
        engine::{engine_error, guarded},
        view::View,
    },
};

/// The changes of one job.
pub(in crate::store) struct Commit<'a> {
    /// The last commit. Files that this commit adds cannot be read before its end.
    pub(super) before: &'a View,
    pub(super) catalog: Catalog,
    pub(super) sink: FileSink<'a>,
}

impl<'a> Commit<'a> {
    pub(super) fn stored_chunks(&self) -> &'a Arc<Chunks> {
        &self.before.runs.chunks
    }
}

/// Makes a change durable. `before` shows the last commit. After an error of `change`,
/// nothing is changed, and the next job removes its files.
pub(in crate::store) fn commit<T>(
    before: &View,
    sizes: Sizes,
    change: impl FnOnce(&mut Commit<'_>) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let engine = before.engine();
    guarded(|| {
        let write = engine.begin_write()?;
        let open = |table| write.open_table(table).map_err(engine_error);
        let (result, catalog) = {
            let (directory, stored) = (engine.directory.clone(), &*before.runs.catalog);
            let sink = FileSink { directory, chunks: open(CHUNKS)?, sizes, leaves_bytes: None };
            let mut commit = Commit { before, catalog: stored.clone(), sink };
            let result = change(&mut commit)?;
            let Commit { mut catalog, mut sink, .. } = commit;
            catalog.store(stored, (&mut open(CATALOG)?, &mut sink.chunks), &engine.directory)?;
            (result, Arc::new(catalog))
        };
        // The catalog keeps its files even if the commit fails, because it may be durable all the same.
        *engine.catalog() = catalog;
        write.commit().map_err(engine_error)?;
        Ok(result)
    })
}
