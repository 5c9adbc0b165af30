//! Disk space: the writes that this node and its peers have room for.
//!
//! Guarantee G-SPACE: a disk that gets full refuses puts first. Deletes and all other requests that free space continue
//! from a reserve, which holds their log entries and the checkpoint that frees the log.
//!
//! A leader also refuses puts while too few of its peers have room: the entries would stay uncommitted, and every
//! delete would wait behind them in the log. Peers therefore report their room with each heartbeat, and at once when it
//! changes.

use std::collections::BTreeMap;

use serde::Serialize;
use storage::{DiskRoom, DiskUsage, Store};
use types::{
    GroupId, Limits, NodeId, Now,
    topology::{ReplicaReport, StorageReport},
};
use wire::message::NodeHeartbeat;

use super::{Disk, free_pages::FreePages, history_room};
use crate::{
    api::{NodeConfig, NodeEvent, space_level::SpaceLevel},
    members::Peers,
    outbox::Outbox,
};

/// First and longest pause before data is sent again to a peer that had no room for it, in milliseconds. The pause
/// doubles each time.
const RESEND_MS: (u64, u64) = (200, 30_000);
/// Longest time for which a refused snapshot keeps its shard from this node, in milliseconds. The shard may shrink.
const REFUSAL_MS_MAX: u64 = 300_000;

/// Appends to streams need this multiple of `disk_free_bytes_min` more than puts, so that keys can still be written
/// and consumers can still commit when streams have filled the disk.
pub(crate) const APPEND_MARGIN: u64 = 3;

/// Free space of a node's disk, and the writes that it suffices for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct DiskStatus {
    /// Free space of the data directory's file system, in bytes; `None` until it is first measured.
    pub free_bytes: Option<u64>,
    /// Estimated disk space of the state file's free pages.
    pub free_pages_bytes: u64,
    /// Puts are refused while less than this is free.
    pub required_bytes: u64,
    /// Appends to streams are refused while less than this is free.
    pub append_required_bytes: u64,
    /// Writes that there is room for.
    pub room: SpaceLevel,
    /// Length of the state file and of the files of rows and values.
    pub state_file_bytes: u64,
    /// Disk space of these files: their length without their holes.
    pub occupied_bytes: u64,
    /// Approximate space of the replaced and removed data that these files still have.
    pub waste_bytes: u64,
    /// The part of it that only a backup, a snapshot or a verification still reads.
    pub kept_bytes: u64,
    /// Free space for the largest snapshot that this node needs, and has no room for.
    pub snapshot_lacks_bytes: Option<u64>,
    /// Sizes of all groups at the last checkpoint.
    #[serde(skip)]
    pub usage: DiskUsage,
    /// The free space that is needed to shorten the state file, if it was too little when last tried.
    pub shrink_lacks_bytes: Option<u64>,
}

/// Room of a peer's disk, by its last heartbeat.
#[derive(Clone, Copy, Debug, Default)]
struct PeerSpace {
    room: SpaceLevel,
    /// Counter that changes when the peer gains room for a snapshot that it had refused.
    news: u32,
    spare_bytes: Option<u64>,
    history_bytes_max: Option<u64>,
}

/// Entries or a snapshot that a peer had no room for.
#[derive(Clone, Copy, Debug)]
struct ResendBackoff {
    /// For entries: end of the peer's log when it refused them. Once the log is longer, the peer accepts some.
    matched: u64,
    not_before_ms: u64,
    pause_ms: u64,
}

impl ResendBackoff {
    fn again(now: Now, matched: u64, before: Option<ResendBackoff>) -> ResendBackoff {
        let (first_ms, most_ms) = RESEND_MS;
        let before = before.filter(|before| before.matched == matched);
        let pause_ms = before.map_or(first_ms, |before| (2 * before.pause_ms).min(most_ms));
        ResendBackoff { matched, not_before_ms: now.mono_ms + pause_ms, pause_ms }
    }
}

/// A snapshot that this node had no room for.
#[derive(Clone, Copy, Debug)]
struct RefusedSnapshot {
    /// Free space that a new attempt needs.
    required_bytes: u64,
    until_ms: u64,
}

/// Free space of this node's disk, and room on the disks of its peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Space {
    free_bytes: Option<u64>,
    capacity_bytes: u64,
    /// The free space before the state file's copy began, if a copy is under way. The copy returns its space.
    lasting_free_bytes: u64,
    pub(super) free_pages: FreePages,
    /// Free space beyond the needs of all writes, with one more `disk_free_bytes_min` as a margin.
    spare_bytes: Option<u64>,
    /// Size of the history that each shard may keep, if this disk is filling.
    history_bytes_max: Option<u64>,
    log_is_full: bool,
    room: SpaceLevel,
    peers: BTreeMap<NodeId, PeerSpace>,
    /// Free space needed by a snapshot that this node refused.
    wanted_bytes: Option<u64>,
    /// The refusals that the placer is told. They outlast their replicas, or the placer would repeat the move at once.
    refused: BTreeMap<GroupId, RefusedSnapshot>,
    news: u32,
    entries: BTreeMap<(GroupId, NodeId), ResendBackoff>,
    snapshots: BTreeMap<(GroupId, NodeId), ResendBackoff>,
}

/// Free space that deletes may consume before they free any, in bytes: enough for a checkpoint, and for the log's next
/// segment.
fn reserve_bytes(store: &Store, limits: &Limits) -> u64 {
    store.checkpoint_bytes_required().saturating_add(limits.segment_bytes)
}

/// Free space that takes of jobs need, in bytes: the next checkpoint, and half of the reserve's room for the log.
pub(crate) fn worker_required_bytes(store: &Store, limits: &Limits) -> u64 {
    store.next_checkpoint_bytes_required().saturating_add(limits.segment_bytes / 2)
}

/// Free space that puts need, in bytes: the configured minimum, and at least the reserve with a quarter of that minimum
/// to spare, so that the reserve is whole when puts are refused.
pub(crate) fn required_bytes(store: &Store, limits: &Limits) -> u64 {
    let least_bytes = limits.disk_free_bytes_min;
    least_bytes.max(reserve_bytes(store, limits).saturating_add(least_bytes / 4))
}

/// Free space that appends need, in bytes, with a margin such as [`APPEND_MARGIN`].
pub(crate) fn append_required_bytes(store: &Store, limits: &Limits, margin: u64) -> u64 {
    required_bytes(store, limits).saturating_add(limits.disk_free_bytes_min.saturating_mul(margin))
}

/// Free space from which a leader's entries are accepted, in bytes: the reserve, with an eighth of the configured
/// minimum to spare.
fn following_bytes(store: &Store, limits: &Limits) -> u64 {
    reserve_bytes(store, limits).saturating_add(limits.disk_free_bytes_min / 8)
}

impl Space {
    pub(super) fn new(store: &Store) -> Space {
        let mut space = Space::default();
        space.follow_file(store);
        space
    }

    /// Follows the state file after a job.
    pub(super) fn follow_file(&mut self, store: &Store) {
        self.free_pages.follow(store.rows_bytes(), store.occupied_bytes());
    }

    /// Forgets the refused snapshots. A snapshot that is still needed is sent, and perhaps refused, again.
    pub(super) fn forget_refusals(&mut self) {
        if self.wanted_bytes.take().is_some() {
            self.news = self.news.wrapping_add(1);
        }
    }

    /// Whether replicas may fall behind for lack of space: entries are refused, or a snapshot was.
    pub fn holds_replicas_back(&self) -> bool {
        self.room < SpaceLevel::Following || self.wanted_bytes.is_some()
    }

    /// Writes that this node's own disk has room for.
    pub fn room(&self) -> SpaceLevel {
        self.room
    }

    /// Writes that a peer has room for, by its last heartbeat.
    pub fn peer_room(&self, peer: NodeId) -> SpaceLevel {
        self.peers.get(&peer).copied().unwrap_or_default().room
    }

    /// Free space of this node's disk, in bytes; `None` until it is first measured.
    pub fn free_bytes(&self) -> Option<u64> {
        self.free_bytes
    }

    /// Whether the log has no room for any entry.
    pub fn is_log_full(&self) -> bool {
        self.log_is_full
    }

    /// The least spare space on the disks of this node and of the peers that count, in bytes.
    pub fn least_spare_bytes(&self, counts: impl Fn(NodeId) -> bool) -> u64 {
        let peers = self.peers.iter().filter(|(node, _)| counts(**node));
        peers.filter_map(|(_, peer)| peer.spare_bytes).chain(self.spare_bytes).min().unwrap_or(u64::MAX)
    }

    /// The size of a shard's history that fits the disks of this node and of the peers that count. `None` while all of
    /// them have space.
    pub fn history_bytes_max(&self, counts: impl Fn(NodeId) -> bool) -> Option<u64> {
        let peers = self.peers.iter();
        let limits = peers.filter_map(|(node, peer)| peer.history_bytes_max.filter(|_| counts(*node)));
        limits.chain(self.history_bytes_max).min()
    }

    /// Whether to wait before a peer without room is sent entries again. `matched` is the end of the peer's log.
    pub fn keeps_entries_back(&mut self, now: Now, group: GroupId, to: NodeId, matched: u64) -> bool {
        let before = self.entries.get(&(group, to)).copied();
        if before.is_some_and(|before| before.matched == matched && now.mono_ms < before.not_before_ms) {
            types::mark!("entries_kept_back");
            return true;
        }
        self.entries.insert((group, to), ResendBackoff::again(now, matched, before));
        false
    }

    /// The peer had no room for a snapshot.
    pub fn snapshot_refused(&mut self, now: Now, group: GroupId, by: NodeId) {
        let before = self.snapshots.get(&(group, by)).copied();
        self.snapshots.insert((group, by), ResendBackoff::again(now, 0, before));
    }

    /// Whether to wait before a peer is sent a snapshot.
    pub fn keeps_snapshot_back(&self, now: Now, group: GroupId, to: NodeId) -> bool {
        let refused = self.snapshots.get(&(group, to));
        refused.is_some_and(|refused| now.mono_ms < refused.not_before_ms)
    }

    /// Whether there is room for a snapshot of `required_bytes`. If not, its sender is notified once there is room.
    pub fn has_room_for_snapshot(&mut self, required_bytes: u64) -> bool {
        let free_bytes = self.free_bytes.unwrap_or(u64::MAX);
        let has_room = self.room >= SpaceLevel::Freeing && free_bytes >= required_bytes;
        if !has_room {
            types::mark!("snapshot_refused_for_room");
            let wanted = self.wanted_bytes.unwrap_or(0).max(required_bytes);
            self.wanted_bytes = Some(wanted);
        }
        has_room
    }

    /// Whether a group's snapshot must borrow from the file `RESERVE`. Only that of the meta group may, since replicas
    /// cannot leave this disk without it.
    pub fn borrows_for_snapshot(&self, group: GroupId) -> bool {
        group == GroupId::META
            && !self.log_is_full
            && (self.room < SpaceLevel::Freeing || self.refused.contains_key(&group))
    }

    /// Like [`Space::has_room_for_snapshot`], for a snapshot of which `staged_bytes` have arrived. The placer learns of a
    /// refusal, since it can only estimate the space that a snapshot needs.
    pub fn has_room_for_rest(
        &mut self,
        now: Now,
        group: GroupId,
        staged_bytes: u64,
        rest_bytes: u64,
    ) -> bool {
        let has_room = self.has_room_for_snapshot(rest_bytes);
        if !has_room {
            let required_bytes = staged_bytes.saturating_add(rest_bytes);
            self.refused.retain(|_, refused| now.mono_ms < refused.until_ms);
            self.refused
                .insert(group, RefusedSnapshot { required_bytes, until_ms: now.mono_ms + REFUSAL_MS_MAX });
        }
        has_room
    }

    /// A copy for a lane. `None` while a peer lacks room, since a group's turn then records the entries that it sent.
    pub fn for_lane(&self) -> Option<Space> {
        let Space { free_bytes, spare_bytes, history_bytes_max, room, ref peers, .. } = *self;
        let has_room = peers.values().all(|peer| peer.room >= SpaceLevel::Following);
        has_room.then(|| Space {
            free_bytes,
            spare_bytes,
            history_bytes_max,
            room,
            peers: peers.clone(),
            ..Space::default()
        })
    }

    fn room_of(&self, free_bytes: u64, store: &Store, limits: &Limits) -> SpaceLevel {
        if self.log_is_full || free_bytes < store.next_checkpoint_bytes_required() {
            SpaceLevel::Nothing
        } else if free_bytes >= required_bytes(store, limits) {
            SpaceLevel::Everything
        } else if free_bytes >= (limits.disk_free_bytes_min / 2).max(following_bytes(store, limits)) {
            SpaceLevel::Following
        } else {
            SpaceLevel::Freeing
        }
    }
}

impl Disk {
    /// Writes that this node's own disk has room for.
    pub fn room(&self) -> SpaceLevel {
        self.space.room
    }

    /// Whether a peer has no room for its leaders' entries.
    pub fn is_peer_exhausted(&self, peer: NodeId) -> bool {
        self.space.peer_room(peer) < SpaceLevel::Following
    }

    /// Whether this node refuses appends to the streams that it leads.
    pub fn refuses_appends(&self, limits: &Limits) -> bool {
        let required_bytes = append_required_bytes(&self.store, limits, APPEND_MARGIN);
        self.space.free_bytes.is_some_and(|free_bytes| free_bytes < required_bytes)
    }

    /// This disk's report, with these replicas. Its sizes ignore the memtable and the spools, which
    /// must not move replicas.
    pub fn storage_report(
        &self,
        now: Now,
        limits: &Limits,
        spooled_bytes: u64,
        replicas: Vec<ReplicaReport>,
    ) -> StorageReport {
        let Space { capacity_bytes, lasting_free_bytes, .. } = self.space;
        let free_bytes = lasting_free_bytes.saturating_add(spooled_bytes);
        let least_bytes = limits.disk_free_bytes_min;
        let reserve_bytes = self.store.checkpoint_bytes_least().saturating_add(limits.segment_bytes);
        let for_puts = least_bytes.max(reserve_bytes.saturating_add(least_bytes / 4));
        // The margin of appends would leave nothing of a small disk, which may have no streams at all.
        let for_appends =
            for_puts.saturating_add(least_bytes.saturating_mul(APPEND_MARGIN)).min(capacity_bytes / 4);
        let refused = self.space.refused.iter().filter(|(_, refused)| now.mono_ms < refused.until_ms);
        StorageReport {
            capacity_bytes,
            free_bytes,
            required_bytes: for_puts.max(for_appends),
            refuses_appends: self.refuses_appends(limits),
            refused_snapshots: refused.map(|(group, _)| *group).collect(),
            replicas,
        }
    }

    /// Records the driver's measurement of free space. [`Disk::follow_space`] acts on it.
    pub fn on_space(&mut self, free_bytes: u64, capacity_bytes: u64, log_is_full: bool, limits: &Limits) {
        self.space.capacity_bytes = capacity_bytes;
        if !self.shrinking.is_running() {
            self.space.lasting_free_bytes = free_bytes;
        }
        self.space.history_bytes_max = history_room::history_bytes_max(
            free_bytes.max(self.space.lasting_free_bytes),
            &self.store,
            limits,
        );
        (self.space.free_bytes, self.space.log_is_full) = (Some(free_bytes), log_is_full);
    }

    /// Recomputes the room, and announces a change. Returns whether the room changed. The level rises only with a
    /// sixteenth of the free space to spare (hysteresis).
    pub fn follow_space(&mut self, config: &NodeConfig, peers: &mut Peers, out: &mut Outbox) -> bool {
        let Some(free_bytes) = self.space.free_bytes else { return false };
        let (before, store, limits) = (self.space.room, &self.store, &config.limits);
        let margin_bytes = limits.disk_free_bytes_min.saturating_mul(APPEND_MARGIN + 1);
        self.space.spare_bytes =
            Some(free_bytes.saturating_sub(required_bytes(store, limits)).saturating_sub(margin_bytes));
        let mut room = self.space.room_of(free_bytes, store, limits);
        if room > before {
            room = self.space.room_of(free_bytes - free_bytes / 16, store, limits).max(before);
        }
        self.space.refused.retain(|_, refused| free_bytes < refused.required_bytes);
        let wanted = self.space.wanted_bytes;
        let news = room >= SpaceLevel::Freeing && wanted.is_some_and(|wanted| free_bytes >= wanted);
        if news {
            self.space.wanted_bytes = None;
            self.space.news = self.space.news.wrapping_add(1);
        }
        self.space.room = room;
        let (for_puts, for_deletes) = (required_bytes(store, limits), reserve_bytes(store, limits));
        self.store.set_room(DiskRoom { for_puts, for_deletes, is_short: self.is_short(limits) });
        if room == before && !news {
            return false;
        }
        peers.hasten_heartbeats();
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
            spare_bytes: self.space.spare_bytes,
            history_bytes_max: self.space.history_bytes_max,
            ..NodeHeartbeat::default()
        }
    }

    /// Records a peer's room. If it has more than before, the peer is sent its missing data at once.
    pub fn on_peer_room(&mut self, from: NodeId, heartbeat: &NodeHeartbeat) {
        let NodeHeartbeat { room, space_news: news, spare_bytes, history_bytes_max, .. } = *heartbeat;
        let now = PeerSpace { room: SpaceLevel::from_wire(room), news, spare_bytes, history_bytes_max };
        let before = self.space.peers.insert(from, now).unwrap_or_default();
        if now.room > before.room || now.news != before.news {
            self.space.entries.retain(|(_, peer), _| *peer != from);
            self.space.snapshots.retain(|(_, peer), _| *peer != from);
        }
    }

    /// Forgets a removed peer.
    pub fn forget_peer_room(&mut self, peer: NodeId) {
        self.space.peers.remove(&peer);
        self.space.entries.retain(|(_, to), _| *to != peer);
        self.space.snapshots.retain(|(_, to), _| *to != peer);
    }

    /// Whether memory holds so much that its checkpoint would soon not fit the disk.
    pub(super) fn checkpoint_grows_too_long(&self) -> bool {
        let Some(free_bytes) = self.space.free_bytes else { return false };
        let (always, all) = (self.store.checkpoint_bytes_least(), self.store.checkpoint_bytes_required());
        self.store.memtable_bytes() > 0 && (all - always) >= free_bytes.saturating_sub(always) / 4
    }

    /// Whether puts are refused, or will be once the room is recomputed.
    pub(super) fn is_short(&self, limits: &Limits) -> bool {
        self.room() < SpaceLevel::Everything
            || self
                .space
                .free_bytes
                .is_some_and(|free_bytes| free_bytes < required_bytes(&self.store, limits))
    }

    /// Free space that a copy of the state file leaves, in bytes. Deletes continue meanwhile, and so do puts, unless
    /// they are refused already or an operator requested the copy.
    pub(super) fn copy_leaves_bytes(&self, config: &NodeConfig, asked: bool) -> u64 {
        let limits = &config.limits;
        if asked || self.is_short(limits) {
            following_bytes(&self.store, limits)
        } else {
            required_bytes(&self.store, limits)
        }
    }

    /// Status of this node's disk.
    pub fn status(&self, now: Now, config: &NodeConfig) -> DiskStatus {
        let lacks_room = self.shrinking.last.and_then(|last| last.lacks_room);
        DiskStatus {
            free_bytes: self.space.free_bytes,
            free_pages_bytes: self.space.free_pages.bytes(),
            required_bytes: required_bytes(&self.store, &config.limits),
            append_required_bytes: append_required_bytes(&self.store, &config.limits, APPEND_MARGIN),
            room: self.room(),
            state_file_bytes: self.store.file_bytes() + self.store.run_bytes(),
            occupied_bytes: self.store.occupied_bytes() + self.store.run_bytes(),
            waste_bytes: self.store.waste_bytes(),
            kept_bytes: self.store.kept_bytes(),
            snapshot_lacks_bytes: self
                .space
                .refused
                .values()
                .filter(|it| now.mono_ms < it.until_ms)
                .map(|it| it.required_bytes)
                .max(),
            usage: self.store.usage().values().copied().sum(),
            shrink_lacks_bytes: lacks_room.map(|lacks| lacks.required_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_sends_back_off_until_one_is_accepted() {
        let now = Now { mono_ms: 1_000, ..Now::default() };
        let mut refused = ResendBackoff::again(now, 7, None);
        assert_eq!(refused.not_before_ms, 1_200);
        for _ in 0..20 {
            refused = ResendBackoff::again(now, 7, Some(refused));
        }
        assert_eq!(refused.not_before_ms, 31_000);
        assert_eq!(ResendBackoff::again(now, 8, Some(refused)).not_before_ms, 1_200);
    }
}
