//! Time until all replicas are equal again after some were unreachable, and each peer's state as this replica knows it.
//!
//! The time starts when a silent peer is heard again. It ends when the changes that this peer and this replica had seen
//! by then are at this replica and all peers that it hears. Later writes do not count, so that replicas converge under
//! load as well.

use std::collections::BTreeSet;

use types::{
    NodeId,
    clock::{Dot, VersionVector},
};

use crate::{message::ProgressReport, outbox::Outbox, state::State};

/// A peer's state according to its last report, which is up to half a second old while the peer is reachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer.
    pub node: NodeId,
    /// Milliseconds since its last message; `None`: there was none since this replica started.
    pub silent_ms: Option<u64>,
    /// Changes that this replica has seen, and the peer has not.
    pub lacks_changes: u64,
    /// Changes that the peer has seen, and this replica has not.
    pub ahead_changes: u64,
}

/// Progress of replicas that converge after they could not reach each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Convergence {
    /// Milliseconds since a peer was heard again; `None`: they are not converging.
    pub converging_ms: Option<u64>,
    /// Milliseconds that the last convergence took.
    pub converged_in_ms: Option<u64>,
}

/// State for measuring the time to converge: when a peer became reachable again, and the changes seen by then.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConvergenceTimer {
    heard: BTreeSet<NodeId>,
    /// Start of the measurement, and the changes that all replicas must see.
    under_way: Option<(u64, VersionVector)>,
    took_ms: Option<u64>,
}

/// Number of changes of `history` that are not in `seen`.
pub(crate) fn changes_beyond(history: &VersionVector, seen: &VersionVector) -> u64 {
    history.dots().map(|Dot { actor, counter }| counter.saturating_sub(seen.get(actor))).sum()
}

impl ConvergenceTimer {
    /// Checks which peers are reachable and which changes they have. Call it on every tick.
    pub fn tick(&mut self, now_ms: u64, state: &State, outbox: &Outbox) {
        let there = || outbox.peers.iter().filter(|(_, peer)| peer.is_there(now_ms));
        let known = || there().filter_map(|(_, peer)| peer.have.as_ref());
        let heard: BTreeSet<NodeId> = there().map(|(node, _)| *node).collect();
        if !heard.is_subset(&self.heard) {
            let (_, mut target) = self.under_way.take().unwrap_or_default();
            let all = known().map(|ProgressReport { seen, .. }| seen).chain([&state.seen]);
            all.for_each(|seen| target.join(seen).expect("it was met"));
            self.under_way = Some((now_ms, target));
        }
        self.heard = heard;
        let everywhere = |target: &VersionVector| {
            let mut all = known().map(|ProgressReport { seen, .. }| seen).chain([&state.seen]);
            all.all(|seen| target <= seen)
        };
        if let Some((since_ms, _)) = self.under_way.take_if(|(_, target)| everywhere(target)) {
            self.took_ms = Some(now_ms - since_ms);
        }
    }

    pub fn status(&self, now_ms: u64) -> Convergence {
        let converging_ms = self.under_way.as_ref().map(|(since_ms, _)| now_ms.saturating_sub(*since_ms));
        Convergence { converging_ms, converged_in_ms: self.took_ms }
    }
}

/// Status of every peer.
pub(crate) fn peers(now_ms: u64, state: &State, outbox: &Outbox) -> Vec<PeerStatus> {
    let nothing = VersionVector::default();
    let status = |(node, peer): (&NodeId, &crate::outbox::Peer)| {
        let theirs = peer.have.as_ref().map_or(&nothing, |have| &have.seen);
        PeerStatus {
            node: *node,
            silent_ms: peer.heard_ms.map(|heard_ms| now_ms.saturating_sub(heard_ms)),
            lacks_changes: changes_beyond(&state.seen, theirs),
            ahead_changes: changes_beyond(theirs, &state.seen),
        }
    };
    outbox.peers.iter().map(status).collect()
}
