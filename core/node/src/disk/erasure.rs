//! The erasure of replicas that their placed shards no longer need.
//!
//! An erasure resets the replica's logs, and then removes its rows and segment files. It needs no record of its own:
//! the checkpoint of the meta group orders it, so a restart repeats it, and never runs the remains. The write-ahead log
//! keeps the group's number, because the shard may return.

use raft_group::GroupReady;
use storage::{ReadRows, wal::RecoveredGroup};
use types::{GroupId, GroupWrite, HardState, LogPosition, ReplicaId};

use super::Disk;
use crate::{api::NodeEvent, outbox::Outbox};

/// The erasure of one replica, until its shard returns or is deleted.
#[derive(Debug)]
pub(super) struct Erasure {
    keyspace: String,
    member: ReplicaId,
}

impl Disk {
    /// Whether the erasure of a member is complete and durable.
    pub fn has_erased(&self, shard: GroupId, member: ReplicaId) -> bool {
        self.erasures.get(&shard).is_some_and(|erasure| erasure.member == member) && !self.is_erasing(shard)
    }

    /// Whether the erasure of a shard's replica is under way.
    pub fn is_erasing(&self, shard: GroupId) -> bool {
        self.erasing.contains(&shard) || self.erasing.contains(&shard.provisional_log())
    }

    /// Begins to erase a replica that does not run. No erasure of the shard may be under way.
    pub fn erase(&mut self, shard: GroupId, keyspace: String, member: ReplicaId) {
        let (mut remaining, provisional) = (vec![shard], shard.provisional_log());
        if self.has_log(provisional) || self.store.state(provisional).applied_index > 0 {
            remaining.push(provisional);
        }
        for &group in &remaining {
            self.store.forget(group);
            // The deletion of the keyspace has to find the empty log.
            self.unclaimed.insert(group, RecoveredGroup::default());
            types::planted!(if types::Planted::LogSurvivesErasure.is_planted() {
                continue;
            });
            let (reset, hard_state) = (Some(LogPosition::default()), Some(HardState::default()));
            self.log.push(GroupReady {
                ready: 0,
                write: GroupWrite { group, reset, entries: Vec::new(), hard_state },
            });
        }
        self.erasing.extend(remaining);
        self.erasures.insert(shard, Erasure { keyspace, member });
    }

    /// A group whose log is durably empty, and whose rows are still to be removed.
    pub(super) fn next_to_erase(&self) -> Option<GroupId> {
        self.erasing.iter().copied().find(|group| !self.log.concern(*group))
    }

    /// Notes that a group has no rows left. Returns whether it belongs to an erasure.
    pub(super) fn on_rows_erased(&mut self, erased: GroupId, out: &mut Outbox) -> bool {
        let group = erased.provisional_log_of().unwrap_or(erased);
        if !self.erasing.remove(&erased) {
            return false;
        }
        if !self.is_erasing(group) {
            let Erasure { keyspace, member } = &self.erasures[&group];
            types::mark!("replica_erased");
            self.space.forget_refusals();
            out.event(NodeEvent::ReplicaErased { group, keyspace: keyspace.clone(), member: *member });
        }
        true
    }
}
