//! The links over which the survivors of a lost majority agree on their recovery. They also work without a running node.

use std::sync::Arc;

use bytes::Bytes;
use node::Roster;
use storage::MemFiles;
use tokio::sync::mpsc;
use types::{GroupId, NodeId, limits::FRAME_BYTES_MAX};
use wire::{PeerBody, PeerMessage};

use super::PeerNetwork;
use crate::peer::{Disks, EventSink, PeerEvent, PeerHandle, PeerTransport};

/// The group of these messages. Other messages about members have no group.
pub(super) const GROUP: u64 = GroupId::META.0;
/// Most messages that wait. Further messages are dropped, and their senders repeat them.
const WAITING_MAX: usize = 2 * types::limits::NODES_MAX;

pub(super) type Arrival = (NodeId, Bytes);

/// One node's links to the other survivors. Messages may be lost.
pub struct SurvivorLinks {
    disks: Arc<Disks>,
    /// `None` in a single-node cluster.
    peers: Option<PeerHandle>,
    arrivals: mpsc::Receiver<Arrival>,
    /// The connections of a closed node end with this value.
    _transport: Option<PeerTransport>,
}

impl SurvivorLinks {
    /// Longest message, in bytes.
    pub const MESSAGE_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;

    pub(super) fn channel() -> (mpsc::Sender<Arrival>, mpsc::Receiver<Arrival>) {
        mpsc::channel(WAITING_MAX)
    }

    pub(super) fn of_open(
        disks: Arc<Disks>,
        peers: Option<PeerHandle>,
        arrivals: mpsc::Receiver<Arrival>,
    ) -> Self {
        SurvivorLinks { disks, peers, arrivals, _transport: None }
    }

    /// Connects a node whose groups do not run. It ignores all other messages.
    pub fn of_closed(node: NodeId, roster: Roster, network: Option<PeerNetwork>) -> SurvivorLinks {
        // The recovery rewrites the records of the peers' disks, so the roster must not reach the data directory.
        let disks = Arc::new(Disks::new(Arc::new(MemFiles::new()), roster, Box::new(drop)));
        let (sender, arrivals) = SurvivorLinks::channel();
        let events: EventSink = Arc::new(move |events| {
            for event in events {
                if let PeerEvent::Message { from, message } = event
                    && let PeerMessage { group: GROUP, body: Some(PeerBody::Members(bytes)), .. } = message
                {
                    let _ = sender.try_send((from, bytes));
                }
            }
            Box::pin(async {})
        });
        let transport = network.map(|network| network.start(node, disks.clone(), events));
        SurvivorLinks {
            disks,
            peers: transport.as_ref().map(PeerTransport::handle),
            arrivals,
            _transport: transport,
        }
    }

    /// Sends a message of at most [`SurvivorLinks::MESSAGE_BYTES_MAX`] bytes.
    pub fn send(&self, to: NodeId, message: Vec<u8>) {
        let body = Some(PeerBody::Members(message.into()));
        if let Some(peers) = &self.peers {
            peers.send(to, vec![PeerMessage { group: GROUP, body, ..Default::default() }]);
        }
    }

    /// The next message with its sender.
    pub async fn receive(&mut self) -> (NodeId, Bytes) {
        match self.arrivals.recv().await {
            Some(arrival) => arrival,
            None => std::future::pending().await,
        }
    }

    /// Whether this node can send to a peer.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.metrics().is_connected(peer))
    }

    /// Revision of the topology with which a peer last introduced itself; 0 if it is unknown.
    pub fn topology_revision_of(&self, peer: NodeId) -> u64 {
        let revision = |roster: &Roster| Some(roster.peers().get(&peer)?.said.as_ref()?.topology?.revision);
        self.disks.read(revision).unwrap_or(0)
    }
}
