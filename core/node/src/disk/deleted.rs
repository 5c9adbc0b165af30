//! Deleted keyspaces: freeing their space on disk.
//!
//! A group is deleted if the meta group's state is at or after the revision that created its keyspace, and no
//! keyspace in it has the group. Numbers are never used twice, so this needs no list of the deleted, and holds for a
//! node that was down, or caught up by a snapshot that skipped the deletion.
//!
//! Rows and log entries of a deleted group are removed only once the checkpoint holds a meta state that lacks its
//! keyspace: a start from an older checkpoint would run the group, and must find it whole.

use std::collections::{BTreeMap, BTreeSet};

use storage::{ReadRows, ReclaimDone};
use types::{GroupId, Now};

use super::Disk;
use crate::{
    api::{NodeEvent, Output},
    directory::{Directory, Keyspace},
    outbox::Outbox,
};

/// Pause after a job that found no space.
const RETRY_MS: u64 = 1_000;

/// Groups of deleted keyspaces, until their data is removed.
#[derive(Debug, Default)]
pub(super) struct DeletedGroups {
    /// For each group: the meta revision at which this node first found it deleted, and whether rows may remain.
    groups: BTreeMap<GroupId, (u64, bool)>,
    not_before_ms: u64,
}

impl DeletedGroups {
    /// Groups that are already deleted at the checkpoint's meta revision, so a restart no longer runs them.
    fn checkpointed(&self, meta_revision: u64) -> impl Iterator<Item = (GroupId, bool)> {
        let groups = self.groups.iter().filter(move |(_, (since, _))| *since <= meta_revision);
        groups.map(|(group, (_, rows))| (*group, *rows))
    }
}

impl Disk {
    /// Notes every deleted group that has rows or a log. Returns whether their removal needs a checkpoint first.
    pub fn find_deleted(&mut self, directory: &Directory) -> bool {
        let revision = self.store.state(GroupId::META).revision;
        let shards = directory.values().flat_map(Keyspace::groups);
        let living: BTreeSet<GroupId> = shards.flat_map(|group| [group, group.provisional_log()]).collect();
        let mut known: BTreeSet<GroupId> = self.store.groups().into_iter().collect();
        known.extend(self.unclaimed.keys());
        known.remove(&GroupId::META);
        for group in known.difference(&living).filter(|group| group.create_revision() <= revision) {
            self.unclaimed.remove(group);
            self.erasures.remove(group);
            self.erasing.remove(group);
            let (_, rows) = self.deleted.groups.entry(*group).or_insert((revision, false));
            if !std::mem::replace(rows, true) {
                self.store.forget(*group);
            }
        }
        let known = self.deleted.checkpointed(self.checkpointed_meta()).count();
        known < self.deleted.groups.len()
    }

    /// Revision of the meta state in the last checkpoint.
    fn checkpointed_meta(&self) -> u64 {
        self.store.checkpointed(GroupId::META).revision
    }

    /// Begins the next job that removes rows of a deleted group or an erased replica, or else the next merge, unless a job
    /// is under way.
    pub fn reclaim(&mut self, now: Now, out: &mut Outbox) {
        if now.mono_ms < self.deleted.not_before_ms {
            return;
        }
        let next = self.deleted.checkpointed(self.checkpointed_meta()).find(|(_, rows)| *rows);
        let job = match next.map(|(group, _)| group).or_else(|| self.next_to_erase()) {
            Some(group) => self.store.begin_reclaim(group),
            None => self.store.begin_merge(),
        };
        if let Some(job) = job {
            out.push(Output::Reclaim(job));
        }
    }

    /// Returns the deleted groups whose log entries may be removed, and forgets those that have no rows left.
    pub fn drop_from_log(&mut self, is_needed: impl Fn(GroupId) -> bool) -> Vec<GroupId> {
        let deleted = self.deleted.checkpointed(self.checkpointed_meta());
        // A write that is on its way to the log would bring the group back there.
        let deleted: Vec<(GroupId, bool)> =
            deleted.filter(|(group, _)| !self.log.concern(*group) && !is_needed(*group)).collect();
        for (group, rows) in &deleted {
            if !rows {
                self.deleted.groups.remove(group);
            }
        }
        deleted.into_iter().map(|(group, _)| group).collect()
    }

    pub fn on_reclaim_done(&mut self, now: Now, done: Option<ReclaimDone>, out: &mut Outbox) {
        match done {
            Some(done) => {
                let removed = self.store.finish_reclaim(done);
                self.shrink_after_reclaim(removed.is_some());
                if let Some(group) = removed {
                    if let Some((_, rows)) = self.deleted.groups.get_mut(&group) {
                        *rows = false;
                    }
                    if !self.on_rows_erased(group, out) {
                        out.push(Output::Event(NodeEvent::GroupReclaimed { group }));
                    }
                }
            }
            None => {
                self.store.abort_reclaim();
                self.deleted.not_before_ms = now.mono_ms + RETRY_MS;
            }
        }
    }
}
