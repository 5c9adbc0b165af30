//! Changes that a replica lacks and no peer sends: when to recover them from another replica's values, and when to give
//! them up because no replica still has them.
//!
//! Two replicas may have fetched different values from a disk that was later lost. A replica therefore fetches the
//! others' values before it gives up the rest of that disk's changes. Otherwise its old value would count as the
//! removal of a peer's newer value, which has replaced the old one, and both would vanish. Replicas that have seen the
//! same changes and still differ compare their values as well, and data that either replica lacks is given up.

use std::collections::BTreeMap;

use types::{
    NodeId,
    clock::{Dot, VersionVector},
};

use crate::{
    outbox::{Outbox, Peer},
    state::State,
};

/// Time after which values are compared if a peer has more changes of an actor and none of them arrives, in
/// milliseconds.
const PATIENCE_MS: u64 = 2_000;
/// The same time if the actor is unreachable. Until the comparison, this replica cannot accept the changes that depend
/// on the missing ones, so writes that need its copy wait.
const AWAY_PATIENCE_MS: u64 = 100;
/// Time after which changes that no replica has are given up, in milliseconds.
const GIVE_UP_MS: u64 = 30_000;

/// Changes that this replica lacks and that no peer sends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lag {
    /// Actors for which a peer has more changes than this replica. Each has its number of changes here, and the time
    /// since which that number has not grown.
    behind: BTreeMap<u64, (u64, u64)>,
    /// Replica with which values were compared last.
    last: Option<NodeId>,
    /// Time of the last comparison.
    compared_ms: Option<u64>,
    /// Changes that no replica has, and the time at which this was first noticed.
    nowhere: Option<(VersionVector, u64)>,
    /// Time at which the last complete comparison with each peer began.
    fetched_ms: BTreeMap<NodeId, u64>,
}

impl Lag {
    /// Records that this replica has all values that the peer had at `begun_ms`.
    pub fn fetched(&mut self, peer: NodeId, begun_ms: u64) {
        self.fetched_ms.insert(peer, begun_ms);
    }

    /// The peers whose values may have a part of the changes that this replica is about to give up.
    fn unfetched(&self, now_ms: u64, outbox: &Outbox) -> Vec<NodeId> {
        // By then, no response of the lost disk is on its way to a peer.
        let due_ms = self.nowhere.as_ref().map(|(_, since_ms)| since_ms + GIVE_UP_MS / 2);
        let Some(due_ms) = due_ms.filter(|due_ms| now_ms >= *due_ms) else { return Vec::new() };
        let is_ahead = |peer: &Peer| peer.have.as_ref().is_some_and(|have| have.hash.is_none());
        let is_fetched = |node| self.fetched_ms.get(node).is_some_and(|begun_ms| *begun_ms >= due_ms);
        outbox
            .peers
            .iter()
            .filter(|(node, peer)| is_ahead(peer) && !is_fetched(*node))
            .map(|(node, _)| *node)
            .collect()
    }

    /// The peer with which to compare values now; `None` if no comparison is due.
    pub fn repair(&mut self, now_ms: u64, state: &State, outbox: &Outbox) -> Option<NodeId> {
        let seen = &state.seen;
        let mut behind = BTreeMap::new();
        let mut choices = self.unfetched(now_ms, outbox);
        let there = outbox.peers.iter().filter(|(_, peer)| peer.is_there(now_ms) && !peer.is_away());
        for (node, have) in there.filter_map(|(node, peer)| Some((*node, peer.have.as_ref()?))) {
            let differs = have.hash.is_some() && state.hash().is_some() && have.hash != state.hash();
            if differs && have.seen == *seen && self.compared_ms.is_none_or(|ms| now_ms - ms >= PATIENCE_MS) {
                choices.push(node);
            }
            for Dot { actor, .. } in have.seen.dots().filter(|dot| !seen.contains(*dot)) {
                let here = seen.get(actor);
                let known = self.behind.get(&actor).filter(|(count, _)| *count == here);
                let since_ms = known.map_or(now_ms, |(_, since_ms)| *since_ms);
                behind.insert(actor, (here, since_ms));
                // The writer no longer buffers the next change that this replica needs.
                let never_comes = actor == have.actor && here.saturating_add(1) < have.first;
                let patience_ms = if is_away(outbox, actor) { AWAY_PATIENCE_MS } else { PATIENCE_MS };
                if never_comes || now_ms - since_ms >= patience_ms {
                    choices.push(node);
                }
            }
        }
        self.behind = behind;
        // Prefer a different peer than last time, since the last peer may not have responded.
        let next = choices.iter().copied().find(|node| Some(*node) > self.last);
        let with = next.or_else(|| choices.first().copied())?;
        (self.last, self.compared_ms) = (Some(with), Some(now_ms));
        Some(with)
    }

    /// Read repair: a read found that another replica has seen more changes. Changes whose writer is unreachable will
    /// not be sent here, so they are now recovered from the other replicas' values.
    pub fn found(&mut self, now_ms: u64, more: &VersionVector, seen: &VersionVector, outbox: &Outbox) {
        let is_of = |peer: &&Peer, actor| peer.have.as_ref().is_some_and(|have| have.actor == actor);
        for Dot { actor, .. } in more.dots().filter(|dot| !seen.contains(*dot)) {
            let writer = outbox.peers.values().find(|peer| is_of(peer, actor));
            if !writer.is_some_and(|peer| peer.is_there(now_ms)) {
                self.behind.insert(actor, (seen.get(actor), now_ms.saturating_sub(PATIENCE_MS)));
            }
        }
    }

    /// Returns lost changes, once. Values can depend on changes that were only on one disk, which is lost. Such changes
    /// count as lost when every replica has been reachable for a while and none has them.
    pub fn lost(
        &mut self,
        now_ms: u64,
        State { after, seen, .. }: &State,
        outbox: &Outbox,
    ) -> Option<VersionVector> {
        let everyone = outbox.peers.values().all(|peer| peer.is_there_in(now_ms, outbox.generation()));
        let has_more = |peer: &Peer, actor| peer.holds(actor) > seen.get(actor);
        let mut nowhere = VersionVector::default();
        for dot in after.dots().filter(|dot| !outbox.peers.values().any(|peer| has_more(peer, dot.actor))) {
            nowhere.add(dot).expect("it has no more actors than the whole");
        }
        if !everyone || nowhere.is_empty() {
            self.nowhere = None;
            return None;
        }
        match &self.nowhere {
            Some((known, since_ms)) if *known == nowhere => {
                let lost = now_ms - since_ms >= GIVE_UP_MS && self.unfetched(now_ms, outbox).is_empty();
                if lost { self.nowhere.take().map(|(lost, _)| lost) } else { None }
            }
            _ => {
                self.nowhere = Some((nowhere, now_ms));
                None
            }
        }
    }
}

/// Whether an actor's node is unreachable. An unknown actor may belong to any peer that has never reported.
fn is_away(outbox: &Outbox, actor: u64) -> bool {
    match outbox.node_of(actor) {
        Some(writer) => outbox.peers[&writer].is_away(),
        None => outbox.peers.values().any(|peer| peer.have.is_none() && peer.is_away()),
    }
}
