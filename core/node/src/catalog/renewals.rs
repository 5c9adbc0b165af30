//! The end of a [reshard](super::reshard) whose command has stopped.
//!
//! The command keeps rewriting a row of the meta group. The group's leader cancels a reshard whose row stays unchanged.
//! That is the operator's compare-and-set, so a wrong clock or a slow command can fail a reshard, but loses no write.

use std::collections::BTreeMap;

use keyspace::{Keys, TxnOp};
use storage::{ReadRows, Store, StoreError};
use types::{GroupId, Now, Role, shard::client_name};

use super::{Catalog, ReshardProgress, facts, placements, records};
use crate::{directory::Directory, raft::RaftGroups};

/// Time without a renewal after which a reshard is cancelled, in milliseconds.
const ABANDONED_AFTER_MS: u64 = 60_000;

/// For each successor's group and the revision of its renewal, the time of the cancellation. Only the leader has any, so
/// the time without a leader does not count.
pub(super) type RenewalDeadlines = BTreeMap<(GroupId, u64), u64>;

/// The report in the last renewal of a successor.
pub(crate) fn progress(rows: &dyn ReadRows, successor: &str) -> Result<Option<ReshardProgress>, StoreError> {
    Ok(rows.get(GroupId::META, &key(successor))?.and_then(|row| serde_json::from_slice(&row.value).ok()))
}

/// Renews a successor. The row is empty, or has a report as JSON.
pub(super) fn renewal(successor: &str, progress: Option<ReshardProgress>) -> TxnOp {
    let value = progress.map(|progress| serde_json::to_vec(&progress).expect("a report is plain data"));
    TxnOp::put(key(successor), value.unwrap_or_default())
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
    /// Proposes the cancellation of each abandoned reshard, if this node leads the meta group.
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
            let renewal = store.meta(GroupId::META, &key(name))?.map_or(0, |row| row.mod_revision);
            let state = (successor.group, renewal);
            let due_ms = earlier.get(&state).copied().unwrap_or(now.mono_ms + ABANDONED_AFTER_MS);
            if now.mono_ms >= due_ms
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
