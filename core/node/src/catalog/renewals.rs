//! The end of a [successor](super::reshard) that nobody fills any more.
//!
//! The command of a restore keeps rewriting a row of the meta group, and the group's leader cancels a restore whose row
//! stays unchanged. That is the operator's compare-and-set, so a wrong clock or a slow command can fail a restore, but
//! loses no write. The command of release 0.7.0 ran reshards in the same way, so these have no job.

use std::collections::BTreeMap;

use keyspace::{Keys, TxnOp};
use storage::{ReadRows, Store, StoreError};
use types::{ClusterVersion, Feature, GroupId, Now, Role, shard::client_name};

use super::{Catalog, facts, placements, records, reshard_job};
use crate::{directory::Directory, raft::RaftGroups};

/// Time without a renewal after which a restore is cancelled, in milliseconds.
const ABANDONED_AFTER_MS: u64 = 60_000;

/// For each successor's group and the revision of its renewal, the time of the cancellation. Only the leader has any, so
/// the time without a leader does not count.
pub(super) type RenewalDeadlines = BTreeMap<(GroupId, u64), u64>;

/// Renews a successor.
pub(super) fn renewal(successor: &str) -> TxnOp {
    TxnOp::put(key(successor), Vec::<u8>::new())
}

/// The row that a renewal writes.
fn key(successor: &str) -> Vec<u8> {
    facts::key(&format!("restore/{}/renewal", client_name(successor)))
}

/// Removes a successor's rows, and the placements of the shards that begin with the group `ended`.
pub(super) fn removal(successor: &str, ended: GroupId) -> [TxnOp; 3] {
    let (record, shards) = (records::keyspace_key(successor), placements::of_keyspace(ended));
    [Keys::One(record), Keys::One(key(successor)), Keys::Range(shards)].map(TxnOp::delete)
}

impl Catalog {
    /// Proposes the cancellation of each abandoned successor, if this node leads the meta group.
    pub fn cancel_abandoned(
        &mut self,
        now: Now,
        directory: &Directory,
        store: &Store,
        raft: &mut RaftGroups,
    ) -> Result<(), StoreError> {
        let earlier = std::mem::take(&mut self.renewals);
        if raft.meta().raft().role() != Role::Leader {
            return Ok(());
        }
        for (name, successor) in directory.successors() {
            let reshard = successor.lineage.filter(|it| it.origin.is_some());
            if let Some(lineage) = reshard
                && reshard_job::owner_of(store, client_name(name), lineage.number)?.is_some()
            {
                continue;
            }
            let renewal = store.meta(GroupId::META, &key(name))?.map_or(0, |row| row.mod_revision);
            let state = (successor.group, renewal);
            let due_ms = earlier.get(&state).copied().unwrap_or(now.mono_ms + ABANDONED_AFTER_MS);
            // Once all nodes run jobs, none of them takes a command's requests for a reshard.
            let is_hopeless = reshard.is_some() && self.cluster_version().has(Feature::ReshardJobs);
            if (is_hopeless || now.mono_ms >= due_ms)
                && let Some(record) = store.meta(GroupId::META, &records::keyspace_key(name))?
            {
                let unchanged =
                    vec![(records::keyspace_key(name), record.mod_revision), (key(name), renewal)];
                let cancellation = placements::transaction(unchanged, removal(name, successor.group).into());
                if raft.propose_own(GroupId::META, &cancellation) {
                    continue;
                }
            }
            self.renewals.insert(state, due_ms);
        }
        Ok(())
    }
}
