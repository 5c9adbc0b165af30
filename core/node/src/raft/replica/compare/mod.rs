//! Comparison of the replicas of a Raft group. A replica that differs is taken out of service until a snapshot has
//! replaced its state.
//!
//! Guarantee G-REPLICAS: once a comparison has found that a replica's state differs from the majority's, the replica
//! answers nothing from that state, also after a restart, until the state is replaced.
//!
//! A leader announces the end of its log. Each replica sends the leader its state hash after applying that entry. The
//! leader sends all hashes to every replica once all have answered, or one differs from a majority. Hashes are only
//! compared at the same index. If no majority has one hash, the correct state is unknown: the difference is reported,
//! and every replica continues.
//!
//! The majority is a quorum of the voters at the compared index, so a change of the members ends a comparison. Learners
//! are compared, but do not count. A leader promotes a learner only after its hash has matched.
//!
//! Not found: a row that changed in memory or on disk and that no later entry touches. Checksums of the state store
//! cover rows on disk.

mod replace;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use storage::ReadRows;
use types::{
    Members, NodeId, Now, Replica, Role,
    limits::{NODES_MAX, VOTERS_MAX},
};
use wire::{PeerBody, message::Compare};

use super::LocalReplica;
use crate::{
    api::{Fatal, NodeConfig, NodeEvent},
    engine::EngineContext,
};

/// Time between the comparisons of a group that changes. Each comparison takes an entry of the log.
const EVERY_MS: u64 = 5_000;
/// Time until a comparison after a peer is back, in milliseconds: its state may have changed.
const ANEW_MS: u64 = 1_000;
/// Length of a node number and its hash in a message, in bytes.
const HASH_BYTES: usize = 24;

type Hashes = BTreeMap<NodeId, u128>;

/// The last comparison of a group's replicas, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ComparisonResult {
    /// Log index after which the states were compared.
    pub index: u64,
    /// Time since the result came, in milliseconds.
    pub age_ms: u64,
    /// Nodes whose replicas were compared.
    pub nodes: Vec<NodeId>,
    /// Nodes whose replicas differ from the majority.
    pub differing: Vec<NodeId>,
    /// Whether a majority of the voters is known to have one state. If not, the states differ, and the correct state
    /// is unknown.
    pub majority: bool,
}

/// The consequence of a step of a comparison for this replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a replica that is taken out must give up its requests"]
pub(crate) enum Standing {
    Unchanged,
    /// The replica differs, and has just left the service.
    TakenOut,
}

/// One replica's part in the comparisons of its group.
#[derive(Debug, Default)]
pub(crate) struct ComparisonState {
    /// The index after which this replica must send its hash, and the node that requested it.
    asked: Option<(u64, NodeId)>,
    /// Index and hash that this replica sent last.
    last_sent: Option<(u64, u128)>,
    /// The last term whose leader compared. A replica that differs asks a new leader for a comparison first, and only
    /// then for a snapshot.
    leader_term: u64,
    /// Time at which this replica last asked its leader to compare.
    urged_ms: Option<u64>,
    /// Index of the leader's comparison under way, and the hashes so far.
    collected: Option<(u64, Hashes)>,
    begun_ms: Option<u64>,
    /// A peer came back since the last comparison began.
    anew: bool,
    /// Index, time and hashes of the last result.
    result: Option<(u64, u64, Hashes)>,
    /// The hash that a majority had in that result.
    right: Option<u128>,
    /// Learners whose last hash matched that of a majority, as far as this node has seen.
    matched: Vec<Replica>,
    /// The index at which this replica was found to differ. It is not read, and does not lead.
    differs: Option<u64>,
    /// Whether an operator ordered the state replaced, even if it does not differ.
    ordered: bool,
}

impl ComparisonState {
    /// The index at which the replica was found to differ. While it is set, the replica is not read.
    pub fn differs(&self) -> Option<u64> {
        self.differs
    }

    /// Whether the state is going to be replaced.
    pub fn is_replaced(&self) -> bool {
        self.ordered || self.differs.is_some()
    }

    /// Whether a learner's state hash has matched that of a majority.
    pub fn has_matched(&self, learner: Replica) -> bool {
        self.matched.contains(&learner)
    }

    /// Whether a node's replica is not known to differ from a majority.
    pub fn is_sound(&self, node: NodeId) -> bool {
        let hash = self.result.as_ref().and_then(|(_, _, hashes)| hashes.get(&node));
        hash.zip(self.right).is_none_or(|(hash, right)| *hash == right)
    }

    /// Makes a comparison due soon.
    pub fn request(&mut self) {
        self.anew = true;
    }

    pub fn is_requested(&self) -> bool {
        self.anew
    }

    /// Follows a change of the members. Hashes from before the change count for other voters.
    pub fn members_changed(&mut self, members: &Members) {
        self.collected = None;
        self.matched.retain(|replica| members.learners.contains(replica));
        self.anew = true;
    }

    /// Records which learners agree with the majority in these hashes.
    fn note_learners(&mut self, hashes: &Hashes, members: &Members) {
        let Some(right) = majority(hashes, members) else { return };
        self.matched.retain(|learner| !hashes.contains_key(&learner.node));
        self.matched
            .extend(members.learners.iter().filter(|learner| hashes.get(&learner.node) == Some(&right)));
    }

    fn is_due(&self, now: Now, last_index: u64, members: usize) -> bool {
        let same = |hashes: &Hashes| hashes.len() == members && !disagree(hashes);
        let known =
            self.result.as_ref().is_some_and(|(index, _, hashes)| *index == last_index && same(hashes));
        // A replica that has not answered may have another state than in the last result, even at the same index.
        let unanswered = self.collected.as_ref().is_some_and(|(_, hashes)| hashes.len() < members);
        let pause_ms = if self.anew { ANEW_MS } else { EVERY_MS };
        (self.anew || unanswered || !known)
            && self.begun_ms.is_none_or(|begun_ms| now.mono_ms >= begun_ms + pause_ms)
    }

    /// The last comparison that this replica knows.
    pub fn last_result(&self, now: Now) -> Option<ComparisonResult> {
        let (index, at_ms, hashes) = self.result.as_ref()?;
        Some(ComparisonResult {
            index: *index,
            age_ms: now.mono_ms.saturating_sub(*at_ms),
            nodes: hashes.keys().copied().collect(),
            differing: hashes.keys().copied().filter(|node| !self.is_sound(*node)).collect(),
            majority: self.right.is_some(),
        })
    }
}

/// The hash that a quorum of the voters has.
fn majority(hashes: &Hashes, members: &Members) -> Option<u128> {
    hashes.values().copied().find(|hash| members.is_quorum(|node| hashes.get(&node) == Some(hash)))
}

fn disagree(hashes: &Hashes) -> bool {
    hashes.values().any(|hash| Some(hash) != hashes.values().next())
}

fn encode(hashes: &Hashes) -> Bytes {
    hashes
        .iter()
        .flat_map(|(node, hash)| node.0.to_le_bytes().into_iter().chain(hash.to_le_bytes()))
        .collect()
}

fn decode(bytes: &[u8]) -> Option<Hashes> {
    let (pairs, []) = bytes.as_chunks::<HASH_BYTES>() else { return None };
    let pair = |pair: &[u8; HASH_BYTES]| {
        let (node, hash) = (pair.first_chunk::<8>()?, pair.last_chunk::<16>()?);
        Some((NodeId(u64::from_le_bytes(*node)), u128::from_le_bytes(*hash)))
    };
    pairs.iter().map(pair).collect()
}

/// The hashes in a peer's message; `None` if they are invalid.
pub(crate) fn hashes_in(config: &NodeConfig, compare: &Compare) -> Option<Hashes> {
    // This replica may not know the present members. They may include voters that the topology has removed.
    let members_max = config.founders.len() + NODES_MAX + VOTERS_MAX;
    decode(&compare.hashes).filter(|hashes| hashes.len() <= members_max)
}

impl LocalReplica {
    /// Whether this node leads, and should begin a comparison.
    pub fn is_comparison_due(&self, now: Now) -> bool {
        let members = || self.raft.members().all().count();
        self.raft.role() == Role::Leader
            && members() > 1
            && self.comparing.is_due(now, self.raft.last_index(), members())
            && !self.raft.has_pending_members()
    }

    /// Ends the leader's unfinished comparison, and begins to collect hashes for the end of the log.
    pub fn restart_comparison(&mut self, context: &mut EngineContext<'_>) -> Result<Standing, Fatal> {
        // Some replicas did not answer, but the hashes of the others still count.
        let over = self.comparing.result.as_ref().map(|(index, ..)| *index);
        let unfinished = self.comparing.collected.replace((self.raft.last_index(), Hashes::new()));
        let says = |hashes: &Hashes| {
            hashes.len() > 1 && (disagree(hashes) || majority(hashes, self.raft.members()).is_some())
        };
        let unfinished = unfinished.filter(|(index, hashes)| over != Some(*index) && says(hashes));
        (self.comparing.begun_ms, self.comparing.anew) = (Some(context.now.mono_ms), false);
        unfinished.map_or(Ok(Standing::Unchanged), |(before, hashes)| self.conclude(context, before, hashes))
    }

    /// Requests the hashes of all replicas after the last entry of this leader's log.
    pub fn request_hashes(&mut self, context: &mut EngineContext<'_>) -> Result<Standing, Fatal> {
        let index = self.raft.last_index();
        self.tell_replicas(context, &Compare { index, ..Compare::default() });
        self.ask_hash(context, index, context.config.node)
    }

    /// Takes a peer's step of a comparison, with the [hashes in it](hashes_in).
    pub fn on_compare(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        compare: &Compare,
        hashes: Hashes,
    ) -> Result<Standing, Fatal> {
        match hashes.get(&from) {
            _ if compare.index == 0 => {
                self.comparing.request();
                Ok(Standing::Unchanged)
            }
            _ if compare.collected => self.learn_hashes(context, compare.index, hashes),
            Some(hash) => self.collect_hash(context, compare.index, (from, *hash)),
            None => {
                if self.raft.leader() == Some(from) {
                    self.comparing.leader_term = self.raft.term();
                }
                self.ask_hash(context, compare.index, from)
            }
        }
    }

    /// Asks a group's leader for a comparison, once a second at most.
    pub fn urge(&mut self, context: &mut EngineContext<'_>) {
        let Some(leader) = self.raft.leader().filter(|leader| *leader != context.config.node) else {
            return;
        };
        if self.comparing.urged_ms.is_none_or(|urged_ms| context.now.mono_ms >= urged_ms + ANEW_MS) {
            self.comparing.urged_ms = Some(context.now.mono_ms);
            context.send(self.id(), leader, PeerBody::Compare(Compare::default()));
        }
    }

    fn tell_replicas(&self, context: &mut EngineContext<'_>, compare: &Compare) {
        for Replica { node: to, .. } in self.raft.members().all() {
            if to != context.config.node {
                context.send(self.id(), to, PeerBody::Compare(compare.clone()));
            }
        }
    }

    /// Requests this replica's hash after an entry. The replica sends it now, or when it applies the entry, or never if
    /// it is already past the entry.
    fn ask_hash(
        &mut self,
        context: &mut EngineContext<'_>,
        index: u64,
        by: NodeId,
    ) -> Result<Standing, Fatal> {
        let applied = context.store.state(self.id()).applied_index;
        self.comparing.asked = (applied <= index).then_some((index, by));
        if applied == index { self.tell_hash(context) } else { Ok(Standing::Unchanged) }
    }

    /// Sends this replica's hash. The state must be the one after the requested entry.
    fn tell_hash(&mut self, context: &mut EngineContext<'_>) -> Result<Standing, Fatal> {
        let Some((index, by)) = self.comparing.asked.take() else { return Ok(Standing::Unchanged) };
        let hash = context.store.state(self.id()).state_hash;
        self.comparing.last_sent = Some((index, hash));
        if by == context.config.node {
            return self.collect_hash(context, index, (by, hash));
        }
        let hashes = encode(&Hashes::from([(context.config.node, hash)]));
        context.send(self.id(), by, PeerBody::Compare(Compare { index, hashes, collected: false }));
        Ok(Standing::Unchanged)
    }

    /// Sends this replica's hash, if it was requested for the index that has just been applied.
    pub fn tell_hash_after(
        &mut self,
        context: &mut EngineContext<'_>,
        index: u64,
    ) -> Result<Standing, Fatal> {
        let is_wanted = self.comparing.asked.is_some_and(|(wanted, _)| wanted == index);
        if is_wanted { self.tell_hash(context) } else { Ok(Standing::Unchanged) }
    }

    /// Records a replica's hash.
    fn collect_hash(
        &mut self,
        context: &mut EngineContext<'_>,
        index: u64,
        (node, hash): (NodeId, u128),
    ) -> Result<Standing, Fatal> {
        let members = self.raft.members();
        let collected = self.comparing.collected.as_mut().filter(|(asked, _)| *asked == index);
        let Some((_, hashes)) = collected.filter(|_| members.replica_of(node).is_some()) else {
            return Ok(Standing::Unchanged);
        };
        hashes.insert(node, hash);
        let hashes = hashes.clone();
        // A promotion does not wait for the hashes of silent members.
        self.comparing.note_learners(&hashes, members);
        let differs = disagree(&hashes) && majority(&hashes, members).is_some();
        if hashes.len() < members.all().count() && !differs {
            return Ok(Standing::Unchanged);
        }
        self.conclude(context, index, hashes)
    }

    fn conclude(
        &mut self,
        context: &mut EngineContext<'_>,
        index: u64,
        hashes: Hashes,
    ) -> Result<Standing, Fatal> {
        self.tell_replicas(context, &Compare { index, hashes: encode(&hashes), collected: true });
        self.learn_hashes(context, index, hashes)
    }

    /// Handles the result of a comparison. The result counts only if it has the hash that this replica sent last, since
    /// the replica's state may have been replaced meanwhile.
    fn learn_hashes(
        &mut self,
        context: &mut EngineContext<'_>,
        index: u64,
        hashes: Hashes,
    ) -> Result<Standing, Fatal> {
        let own = hashes.get(&context.config.node).map(|hash| (index, *hash));
        let newer = self.comparing.result.as_ref().is_some_and(|(known, ..)| *known > index);
        let members = self.raft.members();
        if newer || members.index > index || (own.is_some() && own != self.comparing.last_sent) {
            return Ok(Standing::Unchanged);
        }
        let right = majority(&hashes, members);
        self.comparing.right = right;
        // A replica that lags may count the hashes against former voters. Its missing majority is then no finding.
        let lags = context.store.state(self.id()).applied_index < index;
        if right.is_none() && (lags || !disagree(&hashes)) {
            self.comparing.result = None;
            return Ok(Standing::Unchanged);
        }
        self.comparing.note_learners(&hashes, members);
        let differ = disagree(&hashes);
        let before = self.comparing.result.replace((index, context.now.mono_ms, hashes));
        if differ && !before.is_some_and(|(_, _, hashes)| disagree(&hashes)) {
            self.tell_of_difference(context);
        }
        types::planted!(if context.has_bug(types::Planted::DifferenceIgnored) {
            return Ok(Standing::Unchanged);
        });
        match (right, own) {
            (Some(right), Some((_, own))) if own != right => self.take_out(context, index),
            (Some(_), Some(_)) if self.comparing.differs.is_some() => {
                self.take_in(context).map(|()| Standing::Unchanged)
            }
            _ => Ok(Standing::Unchanged),
        }
    }

    fn tell_of_difference(&self, context: &mut EngineContext<'_>) {
        let Some((index, _, hashes)) = &self.comparing.result else { return };
        let right = self.comparing.right;
        let nodes = hashes.iter().filter(|(_, hash)| right != Some(**hash)).map(|(node, _)| *node).collect();
        let event = NodeEvent::ReplicasDiffer {
            group: self.id(),
            keyspace: self.name().to_owned(),
            index: *index,
            nodes,
            majority: right.is_some(),
        };
        context.event(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(of: &[u128]) -> Hashes {
        (0..).map(NodeId).zip(of.iter().copied()).collect()
    }

    fn voters(count: u64) -> Members {
        Members::of_founders(&(0..count).map(NodeId).collect::<Vec<_>>())
    }

    #[test]
    fn learners_count_for_no_majority() {
        let learners = [1, 2].map(|node| Replica::founder(NodeId(node)));
        let members = Members { learners: learners.to_vec(), ..voters(1) };
        assert_eq!(majority(&hashes(&[7, 8, 8]), &members), Some(7));
        let mut state = ComparisonState::default();
        state.note_learners(&hashes(&[7, 7, 8]), &members);
        assert_eq!(learners.map(|learner| state.has_matched(learner)), [true, false]);
    }

    #[test]
    fn a_majority_of_all_replicas_decides() {
        assert_eq!(majority(&hashes(&[7, 7, 8]), &voters(3)), Some(7));
        assert_eq!(majority(&hashes(&[8, 7, 7]), &voters(3)), Some(7));
        assert_eq!(
            majority(&hashes(&[7, 8]), &voters(3)),
            None,
            "one of them is right, and nobody knows which"
        );
        assert_eq!(majority(&hashes(&[7, 7]), &voters(5)), None, "three others may have another one");
        assert_eq!(majority(&hashes(&[1, 2, 3]), &voters(3)), None);
        assert_eq!(majority(&hashes(&[]), &voters(3)), None);
    }

    #[test]
    fn hashes_survive_their_bytes() {
        let hashes = hashes(&[u128::MAX, 0, 1 << 77]);
        assert_eq!(decode(&encode(&hashes)), Some(hashes));
        assert_eq!(decode(&[0; 25]), None);
        assert_eq!(decode(&[]), Some(Hashes::new()));
    }
}
