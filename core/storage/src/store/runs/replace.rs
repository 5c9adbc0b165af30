//! The installation and the removal of a whole group in format 4.

use redb::ReadableTable;
use types::GroupId;

use super::{
    commit::Commit,
    group::{FIRST_RUN, GroupRuns, Kind},
    is_inline,
    row::{Body, Location},
    writer::RunWriter,
};
use crate::{
    StoreError,
    store::{
        engine::engine_error,
        format::{Place, ValueKey, keys_of},
        install::InstallJob,
    },
};

impl Commit<'_> {
    /// Replaces a group with the rows of a snapshot.
    pub fn install(&mut self, job: &InstallJob) -> Result<(), StoreError> {
        let (group, [first, last]) = (job.group(), keys_of(job.group()));
        self.values.retain_in::<&ValueKey, _>(&first..=&last, |_, _| false).map_err(engine_error)?;
        let mut runs = GroupRuns { state: job.state, ..GroupRuns::default() };
        let mut writers = Kind::ALL.map(|kind| RunWriter::new(group, kind));
        job.read_rows(&mut |key, meta, value| {
            let is_inline = is_inline(key, meta.value_bytes);
            runs.usage.count(1, key, meta.value_bytes, value);
            runs.live.count(1, key, meta.value_bytes, !is_inline);
            let value = if is_inline {
                Location::Inline(value, None)
            } else {
                let place = Place { revision: job.state.revision, number: self.sink.directory.take_number() };
                self.values.insert(&place.key(group), value).map_err(engine_error)?;
                Location::Placed(place)
            };
            writers[Kind::of(key) as usize].push(&mut self.sink, key, &Body { meta: *meta, value })
        })?;
        self.set_with_first_runs(group, runs, writers)
    }

    /// Sets a group, with further pieces in the first run of each kind.
    pub(super) fn set_with_first_runs(
        &mut self,
        group: GroupId,
        mut runs: GroupRuns,
        writers: [RunWriter; Kind::ALL.len()],
    ) -> Result<(), StoreError> {
        for (stack, writer) in runs.stacks.iter_mut().zip(writers) {
            stack.insert(FIRST_RUN, writer.finish(&mut self.sink)?);
        }
        self.catalog.set(group, runs, self.sink.sizes);
        Ok(())
    }

    /// Removes all runs of a group, and at most `values_max` of its values. Returns whether nothing of it is left.
    pub fn remove_some(&mut self, group: GroupId, values_max: usize) -> Result<bool, StoreError> {
        let [first, last] = keys_of(group);
        let rest = {
            let mut values = self.values.range::<&ValueKey>(&first..=&last).map_err(engine_error)?;
            values.nth(values_max).transpose().map_err(engine_error)?.map(|(key, _)| *key.value())
        };
        let end = rest.unwrap_or(last).min(last);
        self.values.retain_in::<&ValueKey, _>(&first..&end, |_, _| false).map_err(engine_error)?;
        if let Some(runs) = self.catalog.groups.remove(&group).filter(|_| rest.is_some()) {
            self.catalog.set(group, GroupRuns { state: runs.state, ..GroupRuns::default() }, self.sink.sizes);
        }
        Ok(rest.is_none())
    }
}
