//! The decision whether a replica is degraded.
//!
//! A replica degrades after `degrade_after_ms` in which it knew no leader, no replica within its reach knew one, and no
//! quorum of the voters responded to it. A node that only lost its link to the leader therefore keeps rejecting
//! requests.

use std::collections::BTreeMap;

use types::{Degraded, Members, NodeId, Now};
use wire::message::ProvisionalSync;

use crate::engine::EngineContext;

/// Time without a leader after which a replica asks the others for theirs, in milliseconds.
const ASK_AFTER_MS: u64 = 1_000;
/// Time for which a peer counts as within reach after its response, in milliseconds.
const REACHED_MS: u64 = 1_000;
/// Longest interval between two calls that counts as isolation, in ticks: a paused process could not have heard a
/// leader.
const PAUSE_TICKS: u64 = 10;

/// One replica's contact with the others.
#[derive(Debug)]
pub(super) struct Isolation {
    followed_ms: u64,
    /// Time since which the replica has known no leader, while it may degrade.
    no_leader_since_ms: Option<u64>,
    /// Time that counts towards `degrade_after_ms`.
    isolated_ms: u64,
    /// Time of each peer's last response.
    responded_ms: BTreeMap<NodeId, u64>,
    degraded: Option<Degraded>,
    /// End of the last degradation.
    restored_ms: Option<u64>,
}

impl Isolation {
    pub fn new(now: Now) -> Isolation {
        Isolation {
            followed_ms: now.mono_ms,
            no_leader_since_ms: None,
            isolated_ms: 0,
            responded_ms: BTreeMap::new(),
            degraded: None,
            restored_ms: None,
        }
    }

    /// Lets time pass. `after_ms` is the contract's wait; `None` if the replica knows a leader or may not degrade.
    /// Returns whether the degradation began or ended.
    pub fn follow(&mut self, context: &EngineContext<'_>, members: &Members, after_ms: Option<u64>) -> bool {
        let now = context.now;
        let passed_ms = now.mono_ms - std::mem::replace(&mut self.followed_ms, now.mono_ms);
        let counts_peers = !types::has_bug!(context.has_bug(types::Planted::DegradesBesideAMajority));
        let is_reached =
            |node: NodeId| node == context.config.node || counts_peers && self.reaches(now, node);
        if after_ms.is_none() || self.no_leader_since_ms.is_none() || members.is_quorum(is_reached) {
            self.isolated_ms = 0;
        } else {
            self.isolated_ms += passed_ms.min(PAUSE_TICKS * context.config.timing.tick_ms);
        }
        self.no_leader_since_ms = after_ms.map(|_| self.no_leader_since_ms.unwrap_or(now.mono_ms));
        let after_ms = after_ms.filter(|after_ms| self.isolated_ms >= *after_ms);
        if after_ms.is_some() == self.degraded.is_some() {
            return false;
        }
        self.degraded = after_ms.map(|after_ms| Degraded {
            since_ms: now.wall_ms,
            reason: self.reason(context, members, after_ms),
        });
        self.restored_ms = self.degraded.is_none().then_some(now.mono_ms);
        true
    }

    pub fn on_message(&mut self, now: Now, from: NodeId, sync: &ProvisionalSync) {
        if !sync.asks {
            self.responded_ms.insert(from, now.mono_ms);
        }
        if sync.has_leader {
            self.isolated_ms = 0;
        }
    }

    pub fn degraded(&self) -> Option<&Degraded> {
        self.degraded.as_ref()
    }

    /// Whether the replica needs to know which others it reaches, and whether they have a leader.
    pub fn is_searching(&self, now: Now) -> bool {
        self.no_leader_since_ms.is_some_and(|since_ms| now.mono_ms >= since_ms + ASK_AFTER_MS)
    }

    /// Whether a degradation ended so recently that a leader may be about to appear.
    pub fn is_returning(&self, context: &EngineContext<'_>) -> bool {
        self.restored_ms
            .is_some_and(|at_ms| context.now.mono_ms < at_ms + context.config.timing.no_quorum_after_ms)
    }

    /// Whether a peer has responded recently.
    pub fn reaches(&self, now: Now, peer: NodeId) -> bool {
        self.responded_ms.get(&peer).is_some_and(|at_ms| now.mono_ms <= at_ms + REACHED_MS)
    }

    fn reason(&self, context: &EngineContext<'_>, members: &Members, after_ms: u64) -> String {
        let peers = members.all_voters().map(|voter| voter.node).filter(|node| *node != context.config.node);
        let silent = peers.filter(|peer| !self.reaches(context.now, *peer));
        let silent: Vec<String> = silent.map(|peer| peer.to_string()).collect();
        let nodes = if silent.len() == 1 { "node" } else { "nodes" };
        format!("no leader for {after_ms} ms, and no response from {nodes} {}", silent.join(", "))
    }
}
