//! Disk space: the writes that this node and its peers have room for.
//!
//! Guarantee G-SPACE: a disk that gets full refuses puts first. Deletes and all other requests that free space continue
//! from a reserve, which holds their log entries and the checkpoint that frees the log.
//!
//! A leader also refuses puts while too few of its peers have room: the entries would stay uncommitted, and every
//! delete would wait behind them in the log. Peers therefore report their room with each heartbeat, and at once when it
//! changes.

use std::collections::BTreeMap;

use keyspace::{Command, LeaseCommand, Txn, TxnOp, entry::decode_entry, provisional::ProvisionalCommand};
use raft_group::RaftGroup;
use serde::Serialize;
use storage::Store;
use stream::{Change, TxnStep};
use types::{GroupId, Limits, NodeId, Now, Problem};
use wire::message::{NodeHeartbeat, RaftKind, RaftMessage};

use super::Disk;
use crate::{
    api::{NodeConfig, NodeEvent, Op, room::Room},
    catalog::records,
    engine::Host,
    members::Peers,
    outbox::Outbox,
    problems,
    raft::streams::appends,
};

/// First and longest pause before data is sent again to a peer that had no room for it, in milliseconds. The pause
/// doubles each time.
const RESEND_MS: (u64, u64) = (200, 30_000);

/// Appends to streams need this multiple of `disk_free_bytes_min` more than puts, so that keys can still be written
/// and consumers can still commit when streams have filled the disk.
const APPEND_MARGIN: u64 = 3;
/// The same for transactions that commit an offset. Their consumers may be the ones that free disk space.
const CONSUMER_MARGIN: u64 = 1;

/// Free space of a node's disk, and the writes that it suffices for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct DiskStatus {
    /// Free space of the data directory's file system, in bytes; `None` until it is first measured.
    pub free_bytes: Option<u64>,
    /// Puts are refused while less than this is free.
    pub required_bytes: u64,
    /// Writes that there is room for.
    pub room: Room,
    /// Length of the state file.
    pub state_file_bytes: u64,
    /// The free space that is needed to shorten the state file, if it was too little when last tried.
    pub shrink_lacks_bytes: Option<u64>,
}

/// Room of a peer's disk, by its last heartbeat.
#[derive(Clone, Copy, Debug, Default)]
struct PeerRoom {
    room: Room,
    /// Counter that changes when the peer gains room for a snapshot that it had refused.
    news: u32,
}

/// Entries or a snapshot that a peer had no room for.
#[derive(Clone, Copy, Debug)]
struct Refused {
    /// For entries: end of the peer's log when it refused them. Once the log is longer, the peer accepts some.
    matched: u64,
    not_before_ms: u64,
    pause_ms: u64,
}

impl Refused {
    fn again(now: Now, matched: u64, before: Option<Refused>) -> Refused {
        let (first_ms, most_ms) = RESEND_MS;
        let before = before.filter(|before| before.matched == matched);
        let pause_ms = before.map_or(first_ms, |before| (2 * before.pause_ms).min(most_ms));
        Refused { matched, not_before_ms: now.mono_ms + pause_ms, pause_ms }
    }
}

/// Free space of this node's disk, and room on the disks of its peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Space {
    free_bytes: Option<u64>,
    log_is_full: bool,
    room: Room,
    peers: BTreeMap<NodeId, PeerRoom>,
    /// Free space needed by a snapshot that this node refused.
    wanted_bytes: Option<u64>,
    news: u32,
    entries: BTreeMap<(GroupId, NodeId), Refused>,
    snapshots: BTreeMap<(GroupId, NodeId), Refused>,
}

/// Free space that deletes may consume before they free any, in bytes: enough for a checkpoint, and for the log's next
/// segment.
fn reserve_bytes(store: &Store, limits: &Limits) -> u64 {
    store.checkpoint_bytes_required().saturating_add(limits.segment_bytes)
}

/// Free space that puts need, in bytes: the configured minimum, and at least the reserve with a quarter of that minimum
/// to spare, so that the reserve is whole when puts are refused.
fn required_bytes(store: &Store, limits: &Limits) -> u64 {
    let least_bytes = limits.disk_free_bytes_min;
    least_bytes.max(reserve_bytes(store, limits).saturating_add(least_bytes / 4))
}

/// Free space from which a leader's entries are accepted, in bytes: the reserve, with an eighth of the configured
/// minimum to spare.
fn following_bytes(store: &Store, limits: &Limits) -> u64 {
    reserve_bytes(store, limits).saturating_add(limits.disk_free_bytes_min / 8)
}

impl Space {
    /// A copy for a lane. `None` while a peer lacks room, since a group's turn then records the entries that it sent.
    pub fn for_lane(&self) -> Option<Space> {
        let Space { free_bytes, room, ref peers, .. } = *self;
        let has_room = peers.values().all(|peer| peer.room >= Room::Following);
        has_room.then(|| Space { free_bytes, room, peers: peers.clone(), ..Space::default() })
    }

    fn room_of(&self, free_bytes: u64, store: &Store, limits: &Limits) -> Room {
        if self.log_is_full || free_bytes < store.next_checkpoint_bytes_required() {
            Room::Nothing
        } else if free_bytes >= required_bytes(store, limits) {
            Room::Everything
        } else if free_bytes >= (limits.disk_free_bytes_min / 2).max(following_bytes(store, limits)) {
            Room::Following
        } else {
            Room::Freeing
        }
    }
}

/// Whether a command leaves less on the disk once history is compacted.
fn frees(group: GroupId, command: &Command) -> bool {
    match command {
        // Contracts, deletions of keyspaces, and operators' repairs. These entries are short and few.
        _ if group == GroupId::META => !records::creates(command),
        Command::Delete { .. } | Command::Compact { .. } | Command::Reclaim { .. } => true,
        Command::Txn(txn) => only_deletes(txn),
        Command::Lease(command) => match command {
            LeaseCommand::Revoke { .. } | LeaseCommand::Expire { .. } | LeaseCommand::StopWaiting { .. } => {
                true
            }
            LeaseCommand::Grant { .. } | LeaseCommand::GrantToKeys { .. } | LeaseCommand::Enter { .. } => {
                false
            }
        },
        Command::Provisional(command) => matches!(command, ProvisionalCommand::Acknowledge { .. }),
        Command::Stream(command) => matches!(
            command.change,
            Change::Tick
                | Change::Expire
                | Change::Alter { .. }
                | Change::Delete { .. }
                | Change::Trim { .. }
                | Change::End { .. }
                | Change::DeleteGroup { .. }
        ),
        Command::Put { .. }
        | Command::Operate { .. }
        | Command::StreamTxn { .. }
        | Command::Restore { .. } => false,
    }
}

fn only_deletes(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).all(|op| match op {
        TxnOp::Delete { .. } | TxnOp::Get { .. } | TxnOp::Range { .. } => true,
        TxnOp::Put { .. } | TxnOp::Increment { .. } => false,
        TxnOp::Txn(txn) => only_deletes(txn),
    })
}

/// As [`frees`], for an entry of the log. The entry that opens a term is needed to commit those after it.
fn entry_frees(group: GroupId, data: &[u8]) -> bool {
    data.is_empty() || decode_entry(data).is_ok_and(|entry| frees(group, &entry.command))
}

impl Disk {
    /// Writes that this node's own disk has room for.
    pub fn room(&self) -> Room {
        self.space.room
    }

    /// Records the driver's measurement of free space. [`Disk::follow_space`] acts on it.
    pub fn on_space(&mut self, free_bytes: u64, log_is_full: bool) {
        (self.space.free_bytes, self.space.log_is_full) = (Some(free_bytes), log_is_full);
    }

    /// Recomputes the room, and announces a change. Returns whether the room changed. The level rises only with a
    /// sixteenth of the free space to spare (hysteresis).
    pub fn follow_space(&mut self, config: &NodeConfig, peers: &mut Peers, out: &mut Outbox) -> bool {
        let Some(free_bytes) = self.space.free_bytes else { return false };
        let (before, store, limits) = (self.space.room, &self.store, &config.limits);
        let mut room = self.space.room_of(free_bytes, store, limits);
        if room > before {
            room = self.space.room_of(free_bytes - free_bytes / 16, store, limits).max(before);
        }
        let wanted = self.space.wanted_bytes;
        let news = room >= Room::Freeing && wanted.is_some_and(|wanted| free_bytes >= wanted);
        if news {
            self.space.wanted_bytes = None;
            self.space.news = self.space.news.wrapping_add(1);
        }
        self.space.room = room;
        if room == before && !news {
            return false;
        }
        peers.hasten_heartbeats(config);
        if room != before {
            out.event(NodeEvent::Room { room, free_bytes });
        }
        room != before
    }

    /// A heartbeat with the fields that describe this disk.
    pub fn heartbeat(&self, now: Now, config: &NodeConfig) -> NodeHeartbeat {
        let log_sync_us = self.log_sync_us(now, config).map_or(0, |sync_us| sync_us.max(1));
        NodeHeartbeat {
            log_sync_us,
            room: self.space.room.to_wire(),
            space_news: self.space.news,
            ..NodeHeartbeat::default()
        }
    }

    /// Records a peer's room. If it has more than before, the peer is sent its missing data at once.
    pub fn on_peer_room(&mut self, from: NodeId, room: u32, news: u32) {
        let now = PeerRoom { room: Room::from_wire(room), news };
        let before = self.space.peers.insert(from, now).unwrap_or_default();
        if now.room > before.room || now.news != before.news {
            self.space.entries.retain(|(_, peer), _| *peer != from);
            self.space.snapshots.retain(|(_, peer), _| *peer != from);
        }
    }

    /// Whether memory holds so much that its checkpoint would soon not fit the disk.
    pub(super) fn checkpoint_grows_too_long(&self) -> bool {
        let Some(free_bytes) = self.space.free_bytes else { return false };
        let (always, all) = (self.store.checkpoint_bytes_least(), self.store.checkpoint_bytes_required());
        self.store.memtable_bytes() > 0 && (all - always) >= free_bytes.saturating_sub(always) / 4
    }

    /// Free space that a copy of the state file leaves, in bytes. Deletes continue meanwhile, and so do puts, unless
    /// they are refused already or an operator requested the copy.
    pub(super) fn copy_leaves_bytes(&self, config: &NodeConfig, asked: bool) -> u64 {
        let limits = &config.limits;
        if asked || self.room() < Room::Everything {
            following_bytes(&self.store, limits)
        } else {
            required_bytes(&self.store, limits)
        }
    }

    /// Status of this node's disk.
    pub fn status(&self, config: &NodeConfig) -> DiskStatus {
        let lacks_room = self.shrinking.last.and_then(|last| last.lacks_room);
        DiskStatus {
            free_bytes: self.space.free_bytes,
            required_bytes: required_bytes(&self.store, &config.limits),
            room: self.room(),
            state_file_bytes: self.store.file_bytes(),
            shrink_lacks_bytes: lacks_room.map(|lacks| lacks.required_bytes),
        }
    }
}

/// Space as an engine sees it.
impl Host<'_> {
    /// Writes that this node's own disk has room for.
    pub(crate) fn room(&self) -> Room {
        self.space.room
    }

    /// Writes that a peer has room for, as far as this node knows.
    pub(crate) fn peer_room(&self, peer: NodeId) -> Room {
        self.space.peers.get(&peer).copied().unwrap_or_default().room
    }

    /// Returns the error for a change that has no room on this node, or on so many peers that it could not be
    /// committed.
    pub(crate) fn refuse_for_space(&self, group: GroupId, command: &Command) -> Option<Problem> {
        types::planted!(if self.has_bug(raft_group::Planted::DeletesNeedRoom)
            && self.room() < Room::Everything
        {
            return Some(problems::no_space(&[self.config.node]));
        });
        if frees(group, command) {
            return (self.room() < Room::Freeing).then(|| problems::no_space_left(self.config.node));
        }
        if self.room() < Room::Everything {
            return Some(problems::no_space(&[self.config.node]));
        }
        self.refuse_append(command).or_else(|| self.refuse_for_majority())
    }

    fn refuse_append(&self, command: &Command) -> Option<Problem> {
        appends::streams_of(command).first()?;
        let commits = |step| matches!(step, &TxnStep::CommitOffset { .. });
        let consumes =
            matches!(command, Command::StreamTxn { streams, .. } if streams.then.iter().any(commits));
        let margin = if consumes { CONSUMER_MARGIN } else { APPEND_MARGIN };
        let limits = &self.config.limits;
        let required = required_bytes(self.store, limits)
            .saturating_add(limits.disk_free_bytes_min.saturating_mul(margin));
        (self.space.free_bytes? < required)
            .then(|| problems::no_space_for_records(self.config.node, required))
    }

    /// Refuses a put that no majority has room for.
    fn refuse_for_majority(&self) -> Option<Problem> {
        let own = self.config.node;
        let room = |node: NodeId| if node == own { self.room() } else { self.peer_room(node) };
        let mut short = self.config.members.clone();
        short.retain(|node| room(*node) < Room::Everything);
        if short.is_empty() {
            return None;
        }
        let there = |peer: NodeId| self.peers.has_heard(peer) && self.peers.seems_there(self.now, peer);
        short.retain(|node| *node == own || there(*node));
        let has_room = |node: &&NodeId| room(**node) == Room::Everything && (**node == own || there(**node));
        let with_room = self.config.members.iter().filter(has_room).count() as u32;
        (with_room < self.config.quorum() && !short.is_empty()).then(|| problems::no_space(&short))
    }

    /// As [`Host::refuse_for_space`], for a key that is decided without a leader: this node's room counts the same as
    /// its peers'.
    pub(crate) fn refuse_decision_for_space(&self, group: GroupId, op: &Op) -> Option<Problem> {
        match op {
            Op::Command(command) | Op::Once(_, command) if !frees(group, command) => {
                self.refuse_for_majority()
            }
            _ => None,
        }
    }

    /// Number of entries of a leader's append that this node accepts, given that its log already has `held` of them.
    /// Puts that a leader accepted before it began to refuse puts are stored in the reserve, since deletes wait behind
    /// them.
    pub(crate) fn entries_taken(&self, group: GroupId, append: &RaftMessage, held: usize) -> usize {
        match self.room() {
            Room::Everything | Room::Following => append.entries.len(),
            Room::Freeing if self.refuse_for_majority().is_some() => append.entries.len(),
            Room::Freeing => {
                let new = append.entries[held..].iter();
                held + new.take_while(|entry| entry_frees(group, &entry.data)).count()
            }
            Room::Nothing => held,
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
        let Some(first) = first.filter(|_| room < Room::Following) else { return false };
        if room == Room::Freeing && (entry_frees(group, &first.data) || self.refuse_for_majority().is_some())
        {
            return false;
        }
        let progress = raft.status().progress;
        let matched = progress.iter().find(|replica| replica.node == to).map_or(0, |replica| replica.matched);
        let before = self.space.entries.get(&(group, to)).copied();
        if before.is_some_and(|before| before.matched == matched && self.now.mono_ms < before.not_before_ms) {
            types::mark!("entries_kept_back");
            return true;
        }
        self.space.entries.insert((group, to), Refused::again(self.now, matched, before));
        false
    }

    /// The peer had no room for a snapshot.
    pub(crate) fn snapshot_refused(&mut self, group: GroupId, by: NodeId) {
        let before = self.space.snapshots.get(&(group, by)).copied();
        self.space.snapshots.insert((group, by), Refused::again(self.now, 0, before));
    }

    /// Whether to wait before a peer is sent a snapshot.
    pub(crate) fn keeps_snapshot_back(&self, group: GroupId, to: NodeId) -> bool {
        let refused = self.space.snapshots.get(&(group, to));
        refused.is_some_and(|refused| self.now.mono_ms < refused.not_before_ms)
    }

    /// Whether there is room for a snapshot of `required_bytes`. If not, its sender is notified once there is room.
    pub(crate) fn has_room_for_snapshot(&mut self, required_bytes: u64) -> bool {
        let free_bytes = self.space.free_bytes.unwrap_or(u64::MAX);
        let has_room = self.room() >= Room::Freeing && free_bytes >= required_bytes;
        if !has_room {
            types::mark!("snapshot_refused_for_room");
            let wanted = self.space.wanted_bytes.unwrap_or(0).max(required_bytes);
            self.space.wanted_bytes = Some(wanted);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use keyspace::{Expect, Keys};

    use super::*;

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
        assert!(!frees(GroupId::META, &records::create("new", &types::Contract::default(), 0)));
        assert!(entry_frees(group, &[]));
        assert!(!entry_frees(group, &[255]));
    }

    #[test]
    fn refused_sends_back_off_until_one_is_accepted() {
        let now = Now { mono_ms: 1_000, ..Now::default() };
        let mut refused = Refused::again(now, 7, None);
        assert_eq!(refused.not_before_ms, 1_200);
        for _ in 0..20 {
            refused = Refused::again(now, 7, Some(refused));
        }
        assert_eq!(refused.not_before_ms, 31_000);
        assert_eq!(Refused::again(now, 8, Some(refused)).not_before_ms, 1_200);
    }
}
