//! The first step of a node that wakes from a long pause: it asks the standby nodes whether they were promoted.
//!
//! An operator can give up a frozen primary side. Its nodes wake with a quorum among themselves, and with their clients'
//! requests in the sockets. They would acknowledge these writes before their dialers reach a promoted node. The node
//! therefore runs no round until it has exchanged hellos with the standby nodes. For the node and its peers, that wait
//! is a part of the pause.
//!
//! Not promised: a node whose monotonic clock has stood still notices no pause, and a node that reaches no standby node
//! in time continues.

use std::{
    sync::mpsc,
    time::{Duration, Instant},
};

use tokio::runtime::Handle;
use types::{NodeId, Topology};

use crate::peer::PeerHandle;

/// Time between two rounds that counts as a pause. A promotion takes longer, since its survivors wait 3 s for their peers.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// Longest wait for the standby nodes' hellos. It covers several round trips to a distant region.
const GREETED_WITHIN: Duration = Duration::from_secs(2);

/// The time at which a node last knew that it was awake.
#[derive(Debug)]
pub(super) struct Waking {
    awake_at: Instant,
}

impl Waking {
    pub(super) fn new() -> Waking {
        Waking { awake_at: Instant::now() }
    }

    /// Whether a round may run. After a pause, that needs [`Waking::greet_standby_side`].
    pub(super) fn stays_awake(&mut self) -> bool {
        let now = Instant::now();
        let is_awake = now.duration_since(self.awake_at) < PAUSE_MIN;
        if is_awake {
            self.awake_at = now;
        }
        is_awake
    }

    /// Ends a pause. It blocks, so the runtime's workers must not call it.
    pub(super) fn greet_standby_side(
        &mut self,
        runtime: &Handle,
        peers: Option<&PeerHandle>,
        topology: &Topology,
        node: NodeId,
    ) {
        if let Some(peers) = peers.filter(|_| !topology.is_standby(node)) {
            let (running, ended) = mpsc::channel::<()>();
            for peer in topology.node_ids().filter(|peer| topology.is_standby(*peer)) {
                let (greeting, running) = (peers.greet(peer, None), running.clone());
                runtime.spawn(async move {
                    greeting.await;
                    drop(running);
                });
            }
            drop(running);
            // The wait ends when the last sender is dropped.
            let _ = ended.recv_timeout(GREETED_WITHIN);
        }
        self.awake_at = Instant::now();
    }
}
