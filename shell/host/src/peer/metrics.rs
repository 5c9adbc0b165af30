//! Counters of the transport. They only grow, and a removed peer's counters disappear.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use types::NodeId;

use super::{RefusalKind, round_trip::RoundTrip};

/// A counter, which only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the counter.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// The current count.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// One peer's counters. "Sent" refers to the connection that this node opened, "received" to the one that it
/// accepted.
#[derive(Debug, Default)]
pub struct LinkMetrics {
    /// Whether this node can send to the peer now.
    pub connected: AtomicBool,
    /// Whether exactly one of the two nodes is on the standby side.
    pub crosses_sides: AtomicBool,
    /// Whether this node compresses its frames, if the connection allows that.
    pub compresses: AtomicBool,
    /// Successful connections to the peer; the first is not a reconnect.
    pub connects: Counter,
    /// Failed connections to the peer, including those that either side rejected.
    pub dial_failures: Counter,
    /// Frames sent.
    pub frames_sent: Counter,
    /// Messages sent.
    pub messages_sent: Counter,
    /// Payload bytes sent, before compression.
    pub payload_bytes_sent: Counter,
    /// Bytes of frames sent, after compression.
    pub bytes_sent: Counter,
    /// Messages not sent because the queue was full, there was no connection, or it ended.
    pub messages_dropped: Counter,
    /// Connections accepted from the peer.
    pub accepts: Counter,
    /// Frames received.
    pub frames_received: Counter,
    /// Messages received.
    pub messages_received: Counter,
    /// Bytes received, still compressed.
    pub bytes_received: Counter,
    /// Connections closed because of a frame that was damaged, over a limit or malformed.
    pub frame_errors: Counter,
    /// Connections closed because of an invalid message in a valid frame.
    pub message_errors: Counter,
    /// Round-trip times.
    pub round_trip: RoundTrip,
}

impl LinkMetrics {
    /// Number of reconnects to the peer.
    pub fn reconnects(&self) -> u64 {
        self.connects.get().saturating_sub(1)
    }
}

/// All counters of a transport.
#[derive(Debug, Default)]
pub struct PeerMetrics {
    links: Mutex<BTreeMap<NodeId, Arc<LinkMetrics>>>,
    refusals: [Counter; RefusalKind::ALL.len()],
    /// Dropped messages to nodes that are not members.
    pub misaddressed: Counter,
}

impl PeerMetrics {
    /// The counters of the present peers, by node.
    pub fn links(&self) -> BTreeMap<NodeId, Arc<LinkMetrics>> {
        self.locked().clone()
    }

    /// Whether this node can send to a peer now.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.locked().get(&peer).is_some_and(|link| link.connected.load(Ordering::Relaxed))
    }

    /// Failed handshakes of this kind, on opened and accepted connections.
    pub fn refusals(&self, kind: RefusalKind) -> u64 {
        self.refusals[kind as usize].get()
    }

    pub(super) fn refused(&self, kind: RefusalKind) {
        self.refusals[kind as usize].add(1);
    }

    pub(super) fn add_link(&self, peer: NodeId) -> Arc<LinkMetrics> {
        self.locked().entry(peer).or_default().clone()
    }

    pub(super) fn retain_links(&self, stays: impl Fn(NodeId) -> bool) {
        self.locked().retain(|peer, _| stays(*peer));
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<LinkMetrics>>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
