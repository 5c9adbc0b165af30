//! A replica's own changes, buffered for sending, and each peer's progress. A peer that was unreachable receives the
//! changes from this buffer (hinted handoff), as far as they fit in it. A peer that needs older changes compares values
//! instead.

use std::collections::{BTreeMap, VecDeque};

use types::{NodeId, clock::VersionVector};

use crate::{message::ProgressReport, message::encode_writes, placement::Placement};

/// Time without progress after which a peer is sent its missing changes again, in milliseconds.
const RESEND_MS: u64 = 1_000;
/// The same time for a peer that lacks disk space.
const SHORT_RESEND_MS: u64 = 10_000;
/// Silence after which a peer is sent nothing, in milliseconds.
const SILENT_MS: u64 = 3_000;
/// Memory that a buffered change takes beyond its encoding, in bytes.
const OVERHEAD_BYTES: usize = 64;

/// State of the link to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    Up,
    /// The failure detector reports the peer as unreachable, so changes in both directions may be lost.
    Away,
    /// The peer is reachable again, but has not reported its progress yet.
    Returning,
}

/// State of a peer, as far as it is known.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// Last report of the peer.
    pub have: Option<ProgressReport>,
    /// Time of the peer's last message.
    pub heard_ms: Option<u64>,
    /// Counter of the last change of this replica that was sent to the peer.
    sent: u64,
    /// Start of the resend timeout: when the peer last reported progress, had no changes in flight, or was sent changes
    /// again.
    moved_ms: u64,
    link: Link,
}

/// This replica's own changes, until all peers have them.
#[derive(Clone, Debug)]
pub(crate) struct Outbox {
    pub placement: Placement,
    /// The state of each peer in `placement`.
    pub peers: BTreeMap<NodeId, Peer>,
    /// Encoded changes, oldest first, each with the running total of bytes since the replica started.
    writes: VecDeque<(u64, Vec<u8>)>,
    bytes: usize,
    bytes_max: usize,
    window_bytes: usize,
    /// This replica's actor ID, and the counter of its last change.
    actor: u64,
    last: u64,
}

impl Peer {
    const UNHEARD: Peer = Peer { have: None, heard_ms: None, sent: 0, moved_ms: 0, link: Link::Up };

    /// Whether the peer counts as reachable, because a message from it arrived recently.
    pub fn is_there(&self, now_ms: u64) -> bool {
        self.heard_ms.is_some_and(|heard_ms| now_ms - heard_ms < SILENT_MS)
    }

    /// Whether the failure detector reports the peer as unreachable.
    pub fn is_away(&self) -> bool {
        self.link == Link::Away
    }

    /// Records the failure detector's verdict. Returns whether the verdict has changed.
    pub fn follow_link(&mut self, is_away: bool) -> bool {
        let has_changed = is_away != self.is_away();
        if has_changed {
            self.link = if is_away { Link::Away } else { Link::Returning };
        }
        has_changed
    }

    /// Whether the peer is reachable, and knows this generation of the holders and no later one.
    pub fn is_there_in(&self, now_ms: u64, generation: u64) -> bool {
        self.is_there(now_ms) && self.have.as_ref().is_some_and(|have| have.generation == generation)
    }

    /// Number of an actor's changes that are on the peer's disk.
    pub fn holds(&self, actor: u64) -> u64 {
        self.have.as_ref().map_or(0, |have| have.seen.get(actor))
    }
}

impl Outbox {
    pub fn new(peers: &[NodeId], bytes_max: usize, window_bytes: usize) -> Outbox {
        Outbox {
            placement: Placement::fixed(peers),
            peers: peers.iter().map(|node| (*node, Peer::UNHEARD)).collect(),
            writes: VecDeque::new(),
            bytes: 0,
            bytes_max,
            window_bytes,
            actor: 0,
            last: 0,
        }
    }

    /// Follows a new placement. The reports of a node's earlier disk say nothing about its new disk.
    pub fn place(&mut self, placement: Placement) {
        let mut before = std::mem::take(&mut self.peers);
        for replica in &placement.peers {
            let known = before.remove(&replica.node).filter(|_| self.placement.peers.contains(replica));
            self.peers.insert(replica.node, known.unwrap_or(Peer::UNHEARD));
        }
        self.placement = placement;
    }

    /// The generation of the holders.
    pub fn generation(&self) -> u64 {
        self.placement.holders.generation
    }

    /// Sets this replica's actor ID and the counter of its last change. The outbox has no changes up to that counter.
    pub fn begin(&mut self, actor: u64, last: u64) {
        (self.actor, self.last) = (actor, last);
        self.writes.clear();
        self.bytes = 0;
    }

    /// Appends the next change, which is on disk. A change that does not fit into a message of `message_bytes_max`
    /// empties the buffer, so the peers compare values instead of waiting for that change.
    pub fn push(&mut self, counter: u64, write: Vec<u8>, message_bytes_max: usize) {
        assert_eq!(counter, self.last + 1, "changes are counted without gaps");
        if write.len() + OVERHEAD_BYTES > message_bytes_max {
            return self.begin(self.actor, counter);
        }
        self.last = counter;
        self.bytes += write.len() + OVERHEAD_BYTES;
        let before = self.writes.back().map_or(0, |(total, _)| *total);
        self.writes.push_back((before + write.len() as u64, write));
        while self.bytes > self.bytes_max && self.writes.len() > 1 {
            let (_, oldest) = self.writes.pop_front().expect("there are several");
            self.bytes -= oldest.len() + OVERHEAD_BYTES;
        }
    }

    /// Counter of the first buffered change, or of the next change if the buffer is empty.
    pub fn first(&self) -> u64 {
        self.last + 1 - self.writes.len() as u64
    }

    /// A peer's report, if it counts towards a request. A peer in a later generation may have handed over before it got
    /// the changes in its report.
    fn confirmation(&self, node: NodeId) -> Option<&VersionVector> {
        let have = self.peers.get(&node)?.have.as_ref()?;
        (have.generation <= self.generation()).then_some(&have.seen)
    }

    fn confirms(&self, node: NodeId, counter: u64) -> bool {
        self.confirmation(node).is_some_and(|seen| seen.get(self.actor) >= counter)
    }

    /// Number of holders that have this replica's change `counter` on disk.
    pub fn copies(&self, counter: u64) -> u32 {
        self.placement.copies(|node| self.confirms(node, counter))
    }

    /// Whether the copies of that change meet a request for `asked` copies.
    pub fn has_copies(&self, counter: u64, asked: u32) -> bool {
        self.placement.suffices(asked, |node| self.confirms(node, counter))
    }

    /// Whether a node has all changes in `seen` on disk. This replica is assumed to have them.
    pub fn has_on_disk(&self, node: NodeId, seen: &VersionVector) -> bool {
        let have = self.peers.get(&node).and_then(|peer| peer.have.as_ref());
        node == self.placement.own || have.is_some_and(|have| seen.dots().all(|dot| have.seen.contains(dot)))
    }

    /// The peer with this actor ID.
    pub fn node_of(&self, actor: u64) -> Option<NodeId> {
        let is_of = |peer: &Peer| peer.have.as_ref().is_some_and(|have| have.actor == actor);
        self.peers.iter().find(|(_, peer)| is_of(peer)).map(|(node, _)| *node)
    }

    /// Number of holders that have all changes in `seen` on disk. This replica is assumed to have them.
    pub fn copies_of(&self, seen: &VersionVector) -> u32 {
        self.placement.copies(|node| self.has_on_disk(node, seen))
    }

    /// Whether a peer was unreachable since its last report.
    pub fn was_away(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.link != Link::Up)
    }

    /// Records a peer's progress report. A peer that was unreachable is sent its missing changes again at once.
    pub fn heard(&mut self, now_ms: u64, from: NodeId, have: ProgressReport) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.heard_ms = Some(now_ms);
        if std::mem::replace(&mut peer.link, Link::Up) != Link::Up {
            peer.sent = 0;
        }
        let before = peer.holds(self.actor);
        match &mut peer.have {
            // Reports may arrive out of order. Ignore an older report: changes that are on a disk stay there.
            Some(known) if known.actor == have.actor => {
                if known.seen <= have.seen {
                    *known = have;
                }
            }
            known => {
                *known = Some(have);
                peer.sent = 0;
            }
        }
        if peer.holds(self.actor) > before {
            peer.moved_ms = now_ms;
        }
    }

    /// Messages with the changes that peers lack, as far as their windows allow. `short` lists the peers that lack
    /// disk space.
    pub fn messages(&mut self, now_ms: u64, short: &[NodeId]) -> Vec<(NodeId, Vec<u8>)> {
        let (first, actor) = (self.first(), self.actor);
        let mut messages = Vec::new();
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.is_there(now_ms)) {
            let held = peer.holds(actor);
            let resend_ms = if short.contains(node) { SHORT_RESEND_MS } else { RESEND_MS };
            if peer.sent > held && now_ms - peer.moved_ms >= resend_ms {
                peer.sent = held;
            }
            if peer.sent <= held {
                peer.moved_ms = now_ms;
            }
            peer.sent = peer.sent.max(held).max(first - 1);
            let to_send = (peer.sent + 1 - first) as usize;
            if to_send == self.writes.len() {
                continue;
            }
            let arrived = (held.max(first - 1) + 1 - first) as usize;
            // Running total of bytes before position `end`. The difference of two totals is the size of the changes
            // between.
            let total = |end: usize| {
                let last = end.checked_sub(1).map(|last| self.writes[last].0);
                last.unwrap_or_else(|| self.writes[0].0 - self.writes[0].1.len() as u64)
            };
            let mut bytes = (total(to_send) - total(arrived)) as usize;
            let fits = |(_, write): &&(u64, Vec<u8>)| {
                let fits = bytes == 0 || bytes + write.len() <= self.window_bytes;
                bytes += write.len();
                fits
            };
            let batch: Vec<&[u8]> =
                self.writes.range(to_send..).take_while(fits).map(|(_, write)| write.as_slice()).collect();
            if !batch.is_empty() {
                peer.sent += batch.len() as u64;
                messages.push((*node, encode_writes(batch.into_iter())));
            }
        }
        messages
    }
}
