//! The commands and log entries that an engine may accept or send, given the [space](crate::disk::space) on the disks
//! of this node and its peers.

use keyspace::{
    Command, EntryLimits, LeaseCommand, Txn, TxnOp, entry::decode_entry, lease::GuestCommand, program,
    provisional::ProvisionalCommand,
};
use raft_group::RaftGroup;
use storage::StoreError;
use stream::{Change, JobChange, batch::HEADER_BYTES};
use types::{GroupId, Members, NodeId, Problem, members::is_members_entry};
use wire::message::{RaftKind, RaftMessage};

use super::EngineContext;
use crate::{
    api::{Op, space_level::SpaceLevel},
    directory::creates_keyspace,
    disk::{
        quota::DiskQuota,
        space::{APPEND_MARGIN, append_required_bytes, worker_required_bytes},
    },
    problems,
    request::streams::{consumes, streams_of},
};

/// [`APPEND_MARGIN`] for transactions that commit an offset. Their consumers may be the ones that free disk space.
const CONSUMER_MARGIN: u64 = 1;
/// Deletions leave this part of a log's segment to the compaction that frees their space.
const COMPACTION_SEGMENT_PARTS: u64 = 4;
/// Assumed size of a page that an entry deletes, since the entry does not state it.
const DELETED_PAGE_BYTES: usize = 2 * 1024;

/// Whether a command leaves less on the disk once history is compacted.
fn frees(group: GroupId, command: &Command) -> bool {
    match command {
        // Contracts, deletions of keyspaces, and operators' repairs. These entries are short and few.
        _ if group == GroupId::META => !creates_keyspace(command),
        Command::Delete { .. }
        | Command::Compact { .. }
        | Command::CompactBefore { .. }
        | Command::Reclaim { .. }
        | Command::ReclaimPages { .. } => true,
        Command::Restore { restore: keyspace::Restore::Freeze { .. }, .. } => true,
        Command::Program(entry) => only_removes(&entry.changes),
        Command::Txn(txn) => only_deletes(txn),
        Command::StreamTxn { txn, streams } => streams.only_frees() && only_deletes(txn),
        // A decided transaction must end whatever its size, since it holds keys.
        Command::Step { step, .. } => {
            step.parts().filter_map(|part| part.command.as_ref()).all(|own| frees(group, own))
        }
        Command::Lease(command) => match command {
            LeaseCommand::Revoke { .. }
            | LeaseCommand::RevokeWithin { .. }
            | LeaseCommand::Expire { .. }
            | LeaseCommand::StopWaiting { .. } => true,
            LeaseCommand::Guest(command) => matches!(
                command,
                GuestCommand::End { .. } | GuestCommand::Evict { .. } | GuestCommand::Leave { .. }
            ),
            LeaseCommand::Grant { .. } | LeaseCommand::GrantToKeys { .. } | LeaseCommand::Enter { .. } => {
                false
            }
        },
        Command::Provisional(command) => matches!(command, ProvisionalCommand::Acknowledge { .. }),
        // A rewrite that keeps no record replaces whole segments by the header of one batch.
        Command::Stream(stream::Command { change: Change::Rewrite { batches, .. }, .. }) => {
            matches!(&batches[..], [only] if only.len() == HEADER_BYTES)
        }
        Command::Stream(command) if drains_queue(&command.change) => {
            !types::has_bug!(types::Planted::TakesNeedRoom.is_planted())
        }
        Command::Stream(command) => matches!(
            command.change,
            Change::Tick
                | Change::BeginRewrite { .. }
                | Change::Reclaim { .. }
                | Change::Expire
                | Change::Alter { .. }
                | Change::Delete { .. }
                | Change::Copy { .. }
                | Change::Copied { .. }
                | Change::Trim { .. }
                | Change::End { .. }
                | Change::DeleteGroup { .. }
        ),
        Command::Put { .. } | Command::Operate { .. } | Command::Rewind(_) | Command::Restore { .. } => false,
    }
}

/// Whether a change belongs to the work of finishing jobs. Their records go afterwards.
fn drains_queue(change: &Change) -> bool {
    match change {
        Change::Declare { .. } => true,
        // Kafka's share consumers join their group before they take jobs.
        Change::StoreGroup { summary, .. } => summary.is_shared(),
        Change::Jobs { change, .. } => matches!(
            change,
            JobChange::Work { .. }
                | JobChange::WorkTogether { .. }
                | JobChange::Skip { .. }
                | JobChange::Cancel { .. }
                | JobChange::Begin { .. }
                | JobChange::Run { .. }
                | JobChange::Return { .. }
                | JobChange::SetFlow { .. }
                | JobChange::CancelKey { .. }
        ),
        _ => false,
    }
}

/// Whether a command needs space so that more can be freed later: it is a consumer's, or it copies the records that a
/// segment keeps. It may never repay that space, so it continues after puts have stopped, but leaves the reserve whole.
fn frees_later(command: &Command) -> bool {
    consumes(command)
        || matches!(
            command,
            Command::Stream(stream::Command {
                change: Change::Rewrite { .. }
                    | Change::StoreGroup { .. }
                    | Change::Commit { .. }
                    | Change::Claim { .. }
                    | Change::Settle { .. }
                    | Change::Jobs { change: JobChange::Label(_), .. },
                ..
            })
        )
}

/// Whether a command stores a client's values or records. The disk quota stops only these commands, so that consumers,
/// compactions, reconciliations and restores continue.
fn adds_data(command: &Command) -> bool {
    command.inners().any(|own| match own {
        Command::Put { .. }
        | Command::Operate { .. }
        | Command::Rewind(_)
        | Command::Lease(LeaseCommand::Enter { .. }) => true,
        Command::Program(entry) => !only_removes(&entry.changes),
        own => own.txn().is_some_and(|txn| !only_deletes(txn)) || !streams_of(own).is_empty(),
    })
}

/// Whether a program only deletes keys, or removes members from paged collections.
fn only_removes(changes: &[program::Change]) -> bool {
    let (mut inserted, mut removed, mut puts_heads) = (0, 0, false);
    for change in changes {
        match change {
            program::Change::Put { record, .. } if record.collection.is_none() => return false,
            program::Change::SplitString(_) => return false,
            program::Change::Put { .. } => puts_heads = true,
            program::Change::Delete { .. }
            | program::Change::Journal(_)
            | program::Change::Annotate(_)
            | program::Change::ShowRecords(_) => {}
            program::Change::DeletePage { .. } => removed += DELETED_PAGE_BYTES,
            program::Change::SplicePage { splices, .. } => {
                inserted += splices.iter().map(|splice| splice.inserted.len()).sum::<usize>();
                removed += splices.iter().map(|splice| splice.removed as usize).sum::<usize>();
            }
        }
    }
    !puts_heads || inserted < removed
}

fn only_deletes(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).all(|op| match op {
        TxnOp::Delete { .. } | TxnOp::Get { .. } | TxnOp::Range { .. } => true,
        TxnOp::Put { .. } | TxnOp::Increment { .. } => false,
        TxnOp::Txn(txn) => only_deletes(txn),
    })
}

/// As [`frees`], for an entry of the log. The entry that opens a term is needed to commit those after it, and
/// leases and history expire only while the clock is recorded. A change of the members can replace a full disk.
fn entry_frees(group: GroupId, data: &[u8]) -> bool {
    data.is_empty()
        || keyspace::clock::is_clock_entry(data)
        || keyspace::idempotency::ExpiryEntry::from_entry(data).is_some()
        || is_members_entry(data)
        || decode_entry(data).is_ok_and(|entry| frees(group, &entry.command))
}

impl EngineContext<'_> {
    /// Writes that this node's own disk has room for.
    pub(crate) fn room(&self) -> SpaceLevel {
        self.space.room()
    }

    /// Writes that a peer has room for, as far as this node knows.
    pub(crate) fn peer_room(&self, peer: NodeId) -> SpaceLevel {
        self.space.peer_room(peer)
    }

    /// The spare space of the fullest disk among a Raft group's nodes that can be reached, in bytes.
    pub(crate) fn least_spare_bytes(&self, group: GroupId) -> u64 {
        let goal = self.goal(group);
        self.space
            .least_spare_bytes(|node| goal.has_node(node) && !goal.is_standby(node) && self.is_reached(node))
    }

    /// The size of a Raft group's history that fits the disks of its nodes. `None` while all of them have space.
    pub(crate) fn history_bytes_max(&self, group: GroupId) -> Option<u64> {
        self.space.history_bytes_max(|node| {
            let goal = self.goal(group);
            goal.has_node(node) && !goal.is_standby(node) && self.is_reached(node)
        })
    }

    /// Returns the error for a change that has no room on this node, or on so many peers that it could not be
    /// committed. `is_of_consumer`: the request has the option `consumes`.
    pub(crate) fn refuse_for_space(
        &self,
        group: GroupId,
        members: &Members,
        (command, is_of_consumer): (&Command, bool),
    ) -> Option<Problem> {
        types::planted!(if self.has_bug(types::Planted::DeletesNeedRoom)
            && self.room() < SpaceLevel::Everything
        {
            return Some(problems::no_space(&[self.config.node]));
        });
        if frees(group, command) {
            let has_room = self.room() >= SpaceLevel::Freeing && self.has_room_to_take(command);
            return (!has_room).then(|| problems::no_space_left(self.config.node));
        }
        let needed = if is_of_consumer || frees_later(command) {
            SpaceLevel::Following
        } else {
            SpaceLevel::Everything
        };
        if self.room() < needed {
            return Some(problems::no_space(&[self.config.node]));
        }
        self.refuse_append((command, is_of_consumer)).or_else(|| self.refuse_for_majority(members, needed))
    }

    /// Failed jobs add rows, so takes leave half of the reserve to the commands that only free space.
    fn has_room_to_take(&self, command: &Command) -> bool {
        let Command::Stream(stream::Command {
            change:
                Change::Jobs {
                    change: JobChange::Work { take: Some(_), .. } | JobChange::WorkTogether { .. },
                    ..
                },
            ..
        }) = command
        else {
            return true;
        };
        self.room() > SpaceLevel::Freeing
            || self.space.free_bytes() >= Some(worker_required_bytes(self.store, &self.config.limits))
    }

    /// Returns the error for a deletion whose history would take the space that a compaction needs. A deleted key frees
    /// nothing before that, so the node could never write again.
    pub(crate) fn refuse_deletion(
        &self,
        group: GroupId,
        command: &Command,
    ) -> Result<Option<Problem>, StoreError> {
        let Some(free_bytes) = self.space.free_bytes().filter(|_| group != GroupId::META) else {
            return Ok(None);
        };
        let kept_bytes = self.store.next_checkpoint_bytes_required()
            + self.store.frozen_bytes()
            + self.config.limits.segment_bytes / COMPACTION_SEGMENT_PARTS;
        let is_too_large =
            keyspace::deletes_more_than(self.store, group, command, free_bytes.saturating_sub(kept_bytes))?;
        Ok(is_too_large.then(|| problems::no_space_for_history(self.config.node)))
    }

    /// Returns the error for new data in a shard that has reached its disk quota.
    pub(crate) fn refuse_for_quota(
        &self,
        keyspace: &str,
        group: GroupId,
        (command, is_of_consumer): (&Command, bool),
    ) -> Option<Problem> {
        let quota = DiskQuota::of(self.store, &self.directory.get(keyspace)?.contract, group)?;
        let is_reached =
            if is_of_consumer || consumes(command) { quota.stops_consumers() } else { quota.is_reached() };
        (is_reached && adds_data(command)).then(|| quota.refusal())
    }

    /// The limits for a command's entry. Its checkpoint may also rewrite every page of the state file.
    pub(crate) fn entry_limits(&self, group: GroupId, command: &Command) -> EntryLimits {
        if group == GroupId::META {
            return EntryLimits::First;
        }
        EntryLimits::of(command, || self.least_spare_bytes(group).saturating_sub(self.store.file_bytes()))
    }

    fn refuse_append(&self, (command, is_of_consumer): (&Command, bool)) -> Option<Problem> {
        streams_of(command).first()?;
        let margin = if is_of_consumer || consumes(command) { CONSUMER_MARGIN } else { APPEND_MARGIN };
        let required = append_required_bytes(self.store, &self.config.limits, margin);
        (self.space.free_bytes()? < required)
            .then(|| problems::no_space_for_records(self.config.node, required))
    }

    /// Refuses a write that no quorum of a Raft group's voters has room for. A learner's disk stops no write.
    fn refuse_for_majority(&self, members: &Members, needed: SpaceLevel) -> Option<Problem> {
        let short = self.short_of_room(members.all_voters().map(|voter| voter.node), needed);
        (!short.is_empty() && !members.is_quorum(|node| self.can_store(node, needed)))
            .then(|| problems::no_space(&short))
    }

    /// A node whose reserve a group needs to commit an entry: this node, or a voter if the others form no quorum.
    pub(crate) fn node_on_reserve(&self, members: &Members) -> Option<NodeId> {
        let is_short = |node| self.room_of(node) < SpaceLevel::Following;
        if is_short(self.config.node) {
            return Some(self.config.node);
        }
        let short = members
            .all_voters()
            .map(|voter| voter.node)
            .find(|node| is_short(*node) && self.is_reached(*node));
        short.filter(|_| !members.is_quorum(|node| !is_short(node) && self.is_reached(node)))
    }

    /// Those of these nodes that can be reached, and have less room than a write needs.
    fn short_of_room(&self, nodes: impl Iterator<Item = NodeId>, needed: SpaceLevel) -> Vec<NodeId> {
        nodes.filter(|node| self.room_of(*node) < needed && self.is_reached(*node)).collect()
    }

    fn can_store(&self, node: NodeId, needed: SpaceLevel) -> bool {
        self.room_of(node) >= needed && self.is_reached(node)
    }

    fn room_of(&self, node: NodeId) -> SpaceLevel {
        if node == self.config.node { self.room() } else { self.peer_room(node) }
    }

    fn is_reached(&self, node: NodeId) -> bool {
        node == self.config.node || self.peers.is_in_touch(self.now, node)
    }

    /// As [`EngineContext::refuse_for_space`], for a key that is decided without a leader: this node's room counts the same as
    /// its peers'.
    pub(crate) fn refuse_decision_for_space(&self, group: GroupId, op: &Op) -> Option<Problem> {
        match op {
            Op::Command(command) | Op::Once(_, command) if !frees(group, command) => {
                let holders = self.directory.holders(group);
                let short = self.short_of_room(holders.all(), SpaceLevel::Everything);
                (!short.is_empty() && !holders.is_quorum(|node| self.can_store(node, SpaceLevel::Everything)))
                    .then(|| problems::no_space(&short))
            }
            _ => None,
        }
    }

    /// Number of entries of a leader's append that this node accepts, given that its log already has `held` of them.
    /// Puts that a leader accepted before it began to refuse puts are stored in the reserve, since deletes wait behind
    /// them.
    pub(crate) fn entries_taken(
        &self,
        (group, raft): (GroupId, &RaftGroup),
        append: &RaftMessage,
        held: usize,
    ) -> usize {
        match self.room() {
            // The meta group's entries are short and few, and they let replicas leave this disk.
            _ if group == GroupId::META && !self.space.is_log_full() => append.entries.len(),
            SpaceLevel::Everything | SpaceLevel::Following => append.entries.len(),
            SpaceLevel::Freeing
                if self.refuse_for_majority(raft.members(), SpaceLevel::Everything).is_some() =>
            {
                append.entries.len()
            }
            SpaceLevel::Freeing => {
                let new = append.entries[held..].iter();
                held + new.take_while(|entry| entry_frees(group, &entry.data)).count()
            }
            SpaceLevel::Nothing => held,
        }
    }

    /// Whether to hold back entries that the peer has no room for. The peer is probed at growing intervals, until its
    /// log grows or it reports room.
    pub(crate) fn keeps_back(
        &mut self,
        (group, raft): (GroupId, &RaftGroup),
        to: NodeId,
        message: &RaftMessage,
    ) -> bool {
        let room = self.peer_room(to);
        let first = message.entries.first().filter(|_| message.kind == RaftKind::Append as i32);
        let Some(first) = first.filter(|_| room < SpaceLevel::Following) else { return false };
        if room == SpaceLevel::Freeing
            && (group == GroupId::META
                || entry_frees(group, &first.data)
                || self.refuse_for_majority(raft.members(), SpaceLevel::Everything).is_some())
        {
            return false;
        }
        let matched = raft.progress(to).map_or(0, |replica| replica.matched);
        self.space.keeps_entries_back(self.now, group, to, matched)
    }
}

#[cfg(test)]
mod tests {
    use keyspace::{Expect, Keys};

    use super::*;
    use crate::directory::KEYSPACES;

    fn delete() -> TxnOp {
        TxnOp::delete(Keys::One(vec![1]))
    }

    #[test]
    fn commands_that_only_delete_free_space() {
        let group = GroupId::of_keyspace(1);
        let put = TxnOp::put([1], [2]);
        let txn = |then, otherwise| Command::Txn(Txn { compares: Vec::new(), then, otherwise });
        assert!(frees(group, &txn(vec![delete(), TxnOp::Get { key: vec![1] }], vec![])));
        assert!(!frees(group, &txn(vec![delete()], vec![put.clone()])));
        let nested = Txn { compares: Vec::new(), then: vec![put], otherwise: Vec::new() };
        assert!(!frees(group, &txn(vec![delete(), TxnOp::Txn(nested)], vec![])));
        let put = Command::Put { key: vec![1], value: vec![], expect: Expect::Revision(3), lease: None };
        assert!(!frees(group, &put));
        assert!(frees(GroupId::META, &put), "a contract is changed");
        let create = Command::Put {
            key: [KEYSPACES, b"new"].concat(),
            value: vec![],
            expect: Expect::Absent,
            lease: None,
        };
        assert!(!frees(GroupId::META, &create));
        assert!(entry_frees(group, &[]));
        assert!(!entry_frees(group, &[255]));
    }
}
