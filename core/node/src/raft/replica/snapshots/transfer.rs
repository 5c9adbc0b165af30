//! Transfers of snapshots: which chunks are sent, and what a receiver does with each.
//!
//! A job reads each chunk, because each of its values can take a read of the disk. Both sides keep a transfer while
//! their connection is broken, so it continues with the first chunk that was not acknowledged.

use std::collections::{BTreeMap, VecDeque};

use storage::{SnapshotReader, StagedSnapshot};
use types::{GroupId, NodeId};
use wire::message::{PeerBody, RaftMessage, SnapshotAck, SnapshotChunk};

use crate::{
    api::long_jobs::{JobResult, LoadedChunk, LongJob, LongJobKind},
    raft::replica::{blocks::MissingBlocks, byte_budget::ByteBudget},
};

/// Chunks in flight per transfer: bounds memory, and hides a round trip.
const WINDOW_CHUNKS: usize = 4;
/// Silence after which the window is sent again.
const REPEAT_AFTER_MS: u64 = 500;
/// Silence after which any other transfer may take the place of the one being received. A sender that
/// restarted with its clock set back numbers its transfers lower than before.
const GIVE_WAY_AFTER_MS: u64 = 3 * REPEAT_AFTER_MS;
/// Silence of a reachable peer after which a transfer is given up.
const GIVE_UP_AFTER_MS: u64 = 10_000;
/// Time for which a copy waits for an unreachable peer. Also bounds how long an idle transfer pins files of the store.
pub(super) const ABSENT_MS: u64 = 60_000;
/// Time without progress after which a receiver that still responds is given up. It may wait for another group's
/// installation that long.
pub(super) const STALL_MS: u64 = 10 * 60 * 1_000;

/// The limits of one transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransferLimits {
    /// The rate of the budget, if the receiver is a learner.
    pub bytes_per_s: Option<u64>,
    /// Time beyond [`STALL_MS`] for the work that acknowledges no chunk: the copy of blocks, and the installation.
    pub work_ms: u64,
}

/// The time since the other side of a transfer was last heard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Silence {
    heard_ms: u64,
    /// Last time at which the peer was unreachable.
    away_ms: u64,
}

impl Silence {
    pub(crate) fn since(heard_ms: u64) -> Silence {
        Silence { heard_ms, away_ms: 0 }
    }

    /// Whether the transfer must be given up. Each tick calls this.
    pub(crate) fn is_too_long(&mut self, now_ms: u64, is_peer_away: bool) -> bool {
        if is_peer_away {
            self.away_ms = now_ms;
        }
        now_ms >= (self.heard_ms.max(self.away_ms) + GIVE_UP_AFTER_MS).min(self.heard_ms + ABSENT_MS)
    }
}

/// Whether a receiver without this chunk's transfer has lost it. An earlier chunk may just have overtaken the first.
fn is_past_start(chunk: &SnapshotChunk) -> bool {
    chunk.number >= WINDOW_CHUNKS as u64
}

/// Snapshots that this node sends.
#[derive(Debug, Default)]
pub(crate) struct OutgoingSnapshots {
    transfers: BTreeMap<(GroupId, NodeId), Transfer>,
    last_transfer: u64,
    /// Limits the rows that this node sends to all learners together.
    budget: ByteBudget,
}

#[derive(Debug)]
struct Transfer {
    id: u64,
    announce: RaftMessage,
    limits: TransferLimits,
    /// Time at which the newest chunk was first sent.
    loaded_ms: u64,
    /// `None` while a job has it. After the last chunk, it still keeps the segment files that the receiver copies.
    reader: Option<Box<SnapshotReader>>,
    /// The unacknowledged chunks. The newest chunk always stays, and its repeats keep the receiver waiting for a slow job.
    window: VecDeque<SnapshotChunk>,
    silence: Silence,
    repeated_ms: u64,
    /// The chunk that the receiver expects, and the number of acknowledgements that have said so again.
    expected: u64,
    duplicate_acks: u64,
    /// Whether a chunk has overtaken another, and was dropped. The next tick then repeats the window.
    has_gap: bool,
    /// Whether the receiver has asked for a pause.
    is_paused: bool,
}

/// Result of a transfer, for the consensus engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TransferResult {
    pub group: GroupId,
    pub to: NodeId,
    pub ok: bool,
}

impl OutgoingSnapshots {
    /// `first_transfer` must be higher after every restart, so that old acknowledgements match no transfer.
    pub(crate) fn new(first_transfer: u64) -> OutgoingSnapshots {
        OutgoingSnapshots { last_transfer: first_transfer, ..OutgoingSnapshots::default() }
    }

    pub(crate) fn start(
        &mut self,
        now_ms: u64,
        group: GroupId,
        to: NodeId,
        announce: RaftMessage,
        reader: SnapshotReader,
        limits: TransferLimits,
    ) {
        self.last_transfer += 1;
        let transfer = Transfer {
            id: self.last_transfer,
            announce,
            limits,
            loaded_ms: now_ms,
            reader: Some(Box::new(reader)),
            window: VecDeque::new(),
            silence: Silence::since(now_ms),
            repeated_ms: now_ms,
            expected: 0,
            duplicate_acks: 0,
            has_gap: false,
            is_paused: false,
        };
        self.transfers.insert((group, to), transfer);
    }

    /// Returns the job for a transfer's next chunk, if the window and the budget have room, and no job is running.
    pub(crate) fn next_job(&mut self, now_ms: u64, group: GroupId, to: NodeId) -> Option<LongJob> {
        let Transfer { id, reader, window, limits, is_paused, .. } = self.transfers.get_mut(&(group, to))?;
        if *is_paused || window.len() >= WINDOW_CHUNKS || window.back().is_some_and(|chunk| chunk.last) {
            return None;
        }
        if limits.bytes_per_s.is_some() && !self.budget.has_room(now_ms) {
            types::mark!("snapshot_paced");
            return None;
        }
        let (transfer, mut reader) = (*id, reader.take()?);
        let work = Box::new(move || {
            let piece = reader.next_chunk()?.expect("no job follows the last chunk");
            Ok(JobResult::Snapshot(LoadedChunk { to, transfer, piece, reader }))
        });
        Some(LongJob { kind: LongJobKind::Snapshot, group, work })
    }

    /// Takes the result of a job. Returns the chunk to send, unless its transfer has ended.
    pub(crate) fn on_loaded(
        &mut self,
        now_ms: u64,
        group: GroupId,
        loaded: LoadedChunk,
    ) -> Option<SnapshotChunk> {
        let transfer =
            self.transfers.get_mut(&(group, loaded.to)).filter(|transfer| transfer.id == loaded.transfer)?;
        if transfer.window.is_empty() {
            (transfer.silence, transfer.repeated_ms) = (Silence::since(now_ms), now_ms);
        }
        transfer.loaded_ms = now_ms;
        if let Some(bytes_per_s) = transfer.limits.bytes_per_s {
            self.budget.spend(now_ms, loaded.piece.data.len() as u64, bytes_per_s);
        }
        let chunk = SnapshotChunk {
            transfer: transfer.id,
            number: transfer.window.back().map_or(0, |newest| newest.number + 1),
            data: loaded.piece.data,
            last: loaded.piece.last,
            announce: Some(transfer.announce.clone()),
        };
        transfer.reader = Some(loaded.reader);
        transfer.window.push_back(chunk.clone());
        Some(chunk)
    }

    /// The transfers that may wait for the budget.
    pub(crate) fn paced(&self) -> Vec<(GroupId, NodeId)> {
        self.transfers
            .iter()
            .filter(|(_, transfer)| transfer.limits.bytes_per_s.is_some())
            .map(|(key, _)| *key)
            .collect()
    }

    /// Number of transfers to a node.
    pub(crate) fn count_to(&self, node: NodeId) -> usize {
        self.transfers.keys().filter(|(_, to)| *to == node).count()
    }

    pub(crate) fn on_ack(
        &mut self,
        now_ms: u64,
        group: GroupId,
        from: NodeId,
        ack: SnapshotAck,
    ) -> Option<TransferResult> {
        let key = (group, from);
        let transfer = self.transfers.get_mut(&key).filter(|transfer| transfer.id == ack.transfer)?;
        if ack.done || ack.failed {
            self.transfers.remove(&key);
            return Some(TransferResult { group, to: from, ok: ack.done });
        }
        if ack.next > transfer.expected && transfer.silence.away_ms > 0 {
            types::mark!("snapshot_resumed");
        }
        transfer.silence = Silence::since(now_ms);
        transfer.repeated_ms = now_ms;
        let was_paused = std::mem::replace(&mut transfer.is_paused, ack.pauses);
        if ack.next > transfer.expected {
            (transfer.expected, transfer.duplicate_acks, transfer.has_gap) = (ack.next, 0, false);
        } else if ack.next == transfer.expected && was_paused == ack.pauses {
            // A receiver that is busy also repeats itself, so only the first duplicate counts.
            transfer.duplicate_acks += 1;
            transfer.has_gap |= transfer.duplicate_acks == 1 && transfer.window.len() > 1;
        }
        while transfer.window.len() > 1 && transfer.window[0].number < ack.next {
            transfer.window.pop_front();
        }
        // The repeats of an acknowledged chunk need no rows, unless that chunk can begin the transfer again.
        if let Some(newest) =
            transfer.window.front_mut().filter(|chunk| (1..ack.next).contains(&chunk.number))
        {
            newest.data.clear();
        }
        None
    }

    /// Repeats unacknowledged chunks, and gives up on receivers that stay silent or have stalled.
    pub(crate) fn on_tick(
        &mut self,
        now_ms: u64,
        is_away: impl Fn(NodeId) -> bool,
    ) -> (Vec<(GroupId, NodeId, PeerBody)>, Vec<TransferResult>) {
        let mut sends = Vec::new();
        let mut ended = Vec::new();
        for (&(group, to), transfer) in self.transfers.iter_mut().filter(|(_, at)| !at.window.is_empty()) {
            let has_stalled = transfer.window.back().is_some_and(|newest| newest.number >= transfer.expected)
                && now_ms >= (transfer.loaded_ms + STALL_MS).saturating_add(transfer.limits.work_ms);
            if has_stalled || transfer.silence.is_too_long(now_ms, is_away(to)) {
                types::mark!("snapshot_given_up");
                ended.push(TransferResult { group, to, ok: false });
            } else if !is_away(to)
                && (std::mem::take(&mut transfer.has_gap) || now_ms >= transfer.repeated_ms + REPEAT_AFTER_MS)
            {
                types::mark!("snapshot_chunks_repeated");
                transfer.repeated_ms = now_ms;
                let again = transfer.window.iter().cloned();
                sends.extend(again.map(|chunk| (group, to, PeerBody::SnapshotChunk(chunk))));
            }
        }
        for end in &ended {
            self.transfers.remove(&(end.group, end.to));
        }
        (sends, ended)
    }

    /// Drops the transfers to a peer that have hardly begun, since it could not report their loss after a restart.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) -> Vec<TransferResult> {
        let is_short = |transfer: &Transfer| !transfer.window.back().is_some_and(is_past_start);
        let dropped = self.transfers.extract_if(.., |(_, to), transfer| *to == peer && is_short(transfer));
        dropped.map(|((group, to), _)| TransferResult { group, to, ok: false }).collect()
    }

    /// Drops the transfers that `doomed` picks, and returns how they ended.
    pub(crate) fn drop_where(&mut self, doomed: impl Fn(GroupId, NodeId) -> bool) -> Vec<TransferResult> {
        let dropped = self.transfers.extract_if(.., |(group, to), _| doomed(*group, *to));
        dropped.map(|((group, to), _)| TransferResult { group, to, ok: false }).collect()
    }
}

/// A snapshot that this node receives for one group.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    pub from: NodeId,
    pub transfer: u64,
    pub next: u64,
    /// Whether the sender was asked to pause.
    pub is_paused: bool,
    pub silence: Silence,
    pub staging: StagedSnapshot,
    /// Blocks of the staged rows that this replica lacks.
    pub blocks: MissingBlocks,
    /// The announcement, from the last chunk until all blocks are here.
    pub announce: Option<RaftMessage>,
}

/// Next step with a chunk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChunkStep {
    /// Append it: it is the next one.
    Append,
    /// A new transfer begins: stage afresh, then append it.
    Begin,
    /// The chunk is a duplicate, or came too early: repeat the number of the expected chunk.
    Repeat(u64),
    /// The chunk has overtaken the first of its transfer, or the transfer was replaced.
    Ignore,
    /// The chunk is of a transfer that this node has dropped, so the sender has to begin again.
    Lost,
}

impl IncomingSnapshot {
    /// Charges a learner's chunk to the budget that all senders share, and pauses its sender if the budget is used up.
    pub(crate) fn pace(
        &mut self,
        now_ms: u64,
        chunk: &SnapshotChunk,
        budget: &mut ByteBudget,
        bytes_per_s: Option<u64>,
    ) {
        if let Some(bytes_per_s) = bytes_per_s {
            budget.spend(now_ms, chunk.data.len() as u64, bytes_per_s);
        }
        self.is_paused = bytes_per_s.is_some() && !chunk.last && !budget.has_room(now_ms);
    }

    /// Decides what to do with a chunk of a leader that is not deposed.
    pub(crate) fn step(
        current: Option<&IncomingSnapshot>,
        now_ms: u64,
        from: NodeId,
        chunk: &SnapshotChunk,
    ) -> ChunkStep {
        let silent = |receiving: &IncomingSnapshot| now_ms >= receiving.silence.heard_ms + GIVE_WAY_AFTER_MS;
        match current {
            Some(receiving) if receiving.from == from && receiving.transfer == chunk.transfer => {
                if chunk.number == receiving.next && !receiving.blocks.is_full() {
                    ChunkStep::Append
                } else {
                    // While blocks are missing, leave the last chunk unacknowledged: the sender keeps waiting as long
                    // as it has a chunk to repeat.
                    ChunkStep::Repeat(receiving.next - u64::from(receiving.announce.is_some()))
                }
            }
            Some(receiving) if silent(receiving) && chunk.number == 0 => {
                types::mark!("snapshot_gave_way");
                ChunkStep::Begin
            }
            // Transfer numbers of one sender grow, so a late chunk of an older transfer starts nothing. No chunk here
            // is from an older leader: the engine sends a snapshot only to a node that answered in its term, which is
            // then the receiver's own term.
            Some(receiving) if receiving.from == from && receiving.transfer > chunk.transfer => {
                ChunkStep::Ignore
            }
            _ if chunk.number == 0 => ChunkStep::Begin,
            _ if is_past_start(chunk) => ChunkStep::Lost,
            _ => ChunkStep::Ignore,
        }
    }
}
