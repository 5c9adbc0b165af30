//! This node's replicas of placed shards: their start, their reports to the placer, and their erasure.
//!
//! Guarantee G-ERASURE: a node erases a replica of a living keyspace only if its checkpoint of the meta group has the
//! state `erasing` for that replica. A missing or unknown placement erases nothing. An added replica starts only once
//! that checkpoint lists it, so no restart can apply an earlier erasure to it.

use storage::ReadRows;
use types::{
    GroupId, Now, ReplicaId,
    topology::{ReplicaReport, ReplicaState},
};

use super::Node;
use crate::{
    api::{Fatal, NodeEvent},
    directory::Keyspace,
    members::reports::LIST_EVERY_MS,
};

/// Interval at which the replicas are examined while any of them moves, in milliseconds.
const MOVING_EVERY_MS: u64 = 100;

/// A replica that a placement has on this node's disk.
#[derive(Clone, Copy)]
struct OwnReplica {
    group: GroupId,
    member: ReplicaId,
    state: ReplicaState,
    /// Revision of the placement.
    revision: u64,
    /// Whether the checkpoint of the meta group has that revision.
    is_durable: bool,
}

impl Node {
    /// The replicas that the placements have on this disk, sorted by group.
    fn own_replicas(&self) -> Vec<OwnReplica> {
        let (own, checkpointed) = (self.config.own(), self.disk.store().checkpointed(GroupId::META).revision);
        let found = self.directory.placements().filter_map(|(group, placement)| {
            let (replica, revision) = (placement.on(own.node)?, placement.revision);
            (self.directory.topology().disk_of(replica.member) == own).then_some(OwnReplica {
                group,
                member: replica.member.id,
                state: replica.state,
                revision,
                is_durable: revision <= checkpointed,
            })
        });
        found.collect()
    }

    fn keyspace_of_placed(&self, group: GroupId) -> (String, Keyspace) {
        let found = self.directory.iter().find(|(_, keyspace)| keyspace.groups().any(|own| own == group));
        let (name, keyspace) = found.expect("a placement belongs to a keyspace");
        (name.to_owned(), keyspace.clone())
    }

    /// Starts the replicas that can start after a change of the meta group. The next tick does the rest.
    pub(super) fn start_placed(&mut self, now: Now) -> Result<(), Fatal> {
        self.replicas_due_ms = 0;
        self.own_replicas().into_iter().try_for_each(|replica| self.start_replica(now, replica))
    }

    /// Starts, drains and erases replicas, and updates this node's report.
    pub(super) fn tick_replicas(&mut self, now: Now) -> Result<(), Fatal> {
        if now.mono_ms < self.replicas_due_ms {
            return Ok(());
        }
        let (mut reports, mut is_moving) = (Vec::new(), false);
        for replica in self.own_replicas() {
            self.make_durable(replica);
            if !replica.is_durable && !replica.state.stays() {
                self.disk.checkpoint_meta_if_full(now, &mut self.outbox);
            }
            self.erase_replica(now, replica)?;
            self.start_replica(now, replica)?;
            let report = self.report_replica(now, replica)?;
            is_moving |= !replica.state.stays() || !report.is_settled || !report.is_caught_up;
            reports.push(report);
        }
        self.replicas_due_ms = now.mono_ms + if is_moving { MOVING_EVERY_MS } else { LIST_EVERY_MS };
        if self.steering.reports.set_own_storage(
            now.mono_ms,
            self.config.node,
            self.disk.storage_report(now, &self.config.limits, self.engines.raft.spooled_bytes(), reports),
        ) {
            self.peers.hasten_heartbeats();
        }
        Ok(())
    }

    /// Requests the checkpoint that a replica waits for.
    fn make_durable(&mut self, replica: OwnReplica) {
        types::planted!(if self.config.has_bug(types::Planted::StartedBeforeCheckpoint)
            && replica.state == ReplicaState::Voter
        {
            return;
        });
        let store = self.disk.store();
        // The rows of a recovery are ahead of a survivor's state until its snapshot arrives.
        if !replica.is_durable
            && !store.checkpoint_running()
            && replica.revision <= store.state(GroupId::META).revision
        {
            self.engines.raft.request_checkpoint();
        }
    }

    fn start_replica(&mut self, now: Now, replica: OwnReplica) -> Result<(), Fatal> {
        let OwnReplica { group, member, state, is_durable, .. } = replica;
        if state == ReplicaState::Erasing || self.engines.runs(group) || self.disk.is_erasing(group) {
            return Ok(());
        }
        // A member with the disk's ID is the shard's first replica on this disk.
        let is_added = member != self.config.replica;
        if is_added
            && !is_durable
            && !types::has_bug!(self.config.has_bug(types::Planted::StartedBeforeCheckpoint))
        {
            return Ok(());
        }
        let is_empty = !self.disk.has_log(group) && self.disk.store().state(group).applied_index == 0;
        types::planted!(if self.config.has_bug(types::Planted::ErasedByAbsence)
            && !is_empty
            && group.create_revision() > self.disk.store().checkpointed(GroupId::META).revision
        {
            return self.begin_erasure(group, member);
        });
        let (name, keyspace) = self.keyspace_of_placed(group);
        self.start_group(now, &name, &keyspace, group)?;
        if is_added && is_empty {
            self.outbox.event(NodeEvent::ReplicaAdded { group, keyspace: name, member });
        }
        if self.disk.has_provisional_writes(group)? { self.start_fallback(now, group) } else { Ok(()) }
    }

    fn erase_replica(&mut self, now: Now, replica: OwnReplica) -> Result<(), Fatal> {
        let OwnReplica { group, member, state, is_durable, .. } = replica;
        let is_ordered =
            state == ReplicaState::Erasing && is_durable && self.engines.raft.meta().differs().is_none();
        if !is_ordered || self.disk.is_erasing(group) || self.disk.has_erased(group, member) {
            return Ok(());
        }
        match self.engines.raft.get(group).map(|running| running.own().id) {
            Some(running) if running != member => return Ok(()),
            Some(_) => self.on_replica_leaving(now, group),
            None => {}
        }
        self.begin_erasure(group, member)
    }

    fn begin_erasure(&mut self, group: GroupId, member: ReplicaId) -> Result<(), Fatal> {
        let (keyspace, _) = self.keyspace_of_placed(group);
        self.engines.stop(self.disk.store(), group, &mut self.outbox)?;
        self.disk.erase(group, keyspace.clone(), member);
        self.outbox.event(NodeEvent::ReplicaStopped { group, keyspace, member });
        Ok(())
    }

    fn report_replica(&mut self, now: Now, replica: OwnReplica) -> Result<ReplicaReport, Fatal> {
        let OwnReplica { group, member, state, revision, is_durable } = replica;
        let store = self.disk.store();
        // The usage is that of the last checkpoint, and the state counts only keys and values.
        let usage = store.usage_of(group);
        let mut report = ReplicaReport {
            group,
            member,
            revision: if is_durable { revision } else { 0 },
            bytes: usage.state_file_bytes().max(store.state(group).bytes) + store.segment_bytes(group),
            is_caught_up: false,
            is_settled: false,
            is_drained: false,
            is_erased: self.disk.has_erased(group, member),
        };
        types::planted!(if self.config.has_bug(types::Planted::ErasedBeforeSettled) {
            return Ok(ReplicaReport { is_caught_up: true, is_settled: true, is_drained: true, ..report });
        });
        self.with_engines(now, |engines, context| {
            let Some(running) = engines.raft.get(group).filter(|running| running.own().id == member) else {
                return Ok(report);
            };
            // The placer expects the unreported rest of a copy on top of the used space, which includes this file.
            if running.is_new() {
                report.bytes += running.staged_bytes();
            }
            report.is_caught_up = running.is_caught_up(context);
            report.is_settled = is_durable && running.is_settled(context);
            match state {
                ReplicaState::Voter | ReplicaState::Standby => engines.raft.cancel_handover(group),
                ReplicaState::Leaving => {
                    report.is_drained = is_durable && engines.drain_replica(context, group)?
                }
                ReplicaState::Erasing => {}
            }
            Ok(report)
        })
    }
}
