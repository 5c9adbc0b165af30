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
    GroupId, Members, NodeId, Now, Replica, Role,
    limits::{NODES_MAX, VOTERS_MAX},
};
use wire::{PeerBody, message::Compare};

use crate::{
    api::{Fatal, NodeEvent},
    engine::EngineContext,
    raft::{RaftGroups, group::Group},
};

/// Time between the comparisons of a group that changes.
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

/// One replica's part in the comparisons of its group.
#[derive(Debug, Default)]
pub(crate) struct ComparisonState {
    /// The index after which this replica must send its hash, and the node that requested it.
    asked: Option<(u64, NodeId)>,
    /// Index and hash that this replica sent last.
    last_sent: Option<(u64, u128)>,
    /// The last term whose leader compared. That leader understands a request for a snapshot, which earlier releases do
    /// not.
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

    /// Index of the entry after which the hash must be sent.
    pub fn wanted_index(&self) -> Option<u64> {
        self.asked.map(|(index, _)| index)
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

impl RaftGroups {
    /// The last comparison of a group.
    pub fn compared(&self, now: Now, group: GroupId) -> Option<ComparisonResult> {
        let comparing = &self.groups.get(group)?.comparing;
        let ((index, at_ms, hashes), right) = (comparing.result.as_ref()?, comparing.right);
        let differs = |(_, hash): &(&NodeId, &u128)| right.is_some_and(|right| **hash != right);
        Some(ComparisonResult {
            index: *index,
            age_ms: now.mono_ms.saturating_sub(*at_ms),
            nodes: hashes.keys().copied().collect(),
            differing: hashes.iter().filter(differs).map(|(node, _)| *node).collect(),
            majority: right.is_some(),
        })
    }

    /// Requests a checkpoint of a group's present state, and a comparison of its replicas if the group has leaders.
    pub fn begin_verify(&mut self, context: &mut EngineContext<'_>, id: GroupId) {
        let Some(mut group) = self.groups.take(id) else {
            // A checkpoint covers all groups.
            self.request_checkpoint();
            return;
        };
        group.comparing.anew = true;
        group.request_checkpoint();
        self.urge(context, &mut group);
        self.groups.insert(group);
    }

    /// A peer is back: its replicas may have another state than before.
    pub fn compare_anew(&mut self) {
        self.groups.values_mut().for_each(|group| group.comparing.anew = true);
    }

    /// Begins the comparisons that are due, and advances pending replacements of states.
    pub(crate) fn tick_comparisons(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let members = |group: &Group| group.raft.members().all().count();
        let leads = |group: &Group| group.raft.role() == Role::Leader && members(group) > 1;
        let due = |group: &Group| {
            group.comparing.is_replaced()
                || (leads(group)
                    && group.comparing.is_due(context.now, group.raft.last_index(), members(group))
                    && !group.raft.has_pending_members())
        };
        let due: Vec<GroupId> =
            self.groups.awake().filter(|group| due(group)).map(|group| group.id()).collect();
        for id in due {
            let mut group = self.groups.take(id).expect("its number was just listed");
            let done = if leads(&group) && !group.comparing.is_replaced() {
                self.begin_comparison(context, &mut group)
            } else {
                self.replace_state(context, &mut group);
                Ok(())
            };
            self.groups.insert(group);
            done?;
        }
        Ok(())
    }

    /// Asks a group's leader for a comparison, once a second at most.
    fn urge(&mut self, context: &mut EngineContext<'_>, group: &mut Group) {
        let Some(leader) = group.raft.leader().filter(|leader| *leader != context.config.node) else {
            return;
        };
        if group.comparing.urged_ms.is_none_or(|urged_ms| context.now.mono_ms >= urged_ms + ANEW_MS) {
            group.comparing.urged_ms = Some(context.now.mono_ms);
            context.send(group.id(), leader, PeerBody::Compare(Compare::default()));
        }
    }

    fn begin_comparison(&mut self, context: &mut EngineContext<'_>, group: &mut Group) -> Result<(), Fatal> {
        let index = group.raft.last_index();
        // Some replicas did not answer, but the hashes of the others still count.
        let over = group.comparing.result.as_ref().map(|(index, ..)| *index);
        let unfinished = group.comparing.collected.replace((index, Hashes::new()));
        let says = |hashes: &Hashes| {
            hashes.len() > 1 && (disagree(hashes) || majority(hashes, group.raft.members()).is_some())
        };
        let unfinished = unfinished.filter(|(index, hashes)| over != Some(*index) && says(hashes));
        (group.comparing.begun_ms, group.comparing.anew) = (Some(context.now.mono_ms), false);
        if let Some((before, hashes)) = unfinished {
            self.conclude(context, group, before, hashes)?;
        }
        self.tell_replicas(context, group, &Compare { index, ..Compare::default() });
        self.ask_hash(context, group, index, context.config.node)
    }

    fn tell_replicas(&mut self, context: &mut EngineContext<'_>, group: &Group, compare: &Compare) {
        for Replica { node: to, .. } in group.raft.members().all() {
            if to != context.config.node {
                context.send(group.id(), to, PeerBody::Compare(compare.clone()));
            }
        }
    }

    /// Requests this replica's hash after an entry. The replica sends it now, or when it applies the entry, or never if
    /// it is already past the entry.
    fn ask_hash(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        index: u64,
        by: NodeId,
    ) -> Result<(), Fatal> {
        let applied = context.store.state(group.id()).applied_index;
        group.comparing.asked = (applied <= index).then_some((index, by));
        if applied == index { self.tell_hash(context, group) } else { Ok(()) }
    }

    /// Sends this replica's hash. The state must be the one after the requested entry.
    pub(crate) fn tell_hash(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
    ) -> Result<(), Fatal> {
        let Some((index, by)) = group.comparing.asked.take() else { return Ok(()) };
        let hash = context.store.state(group.id()).state_hash;
        group.comparing.last_sent = Some((index, hash));
        if by == context.config.node {
            return self.collect_hash(context, group, index, (by, hash));
        }
        let hashes = encode(&Hashes::from([(context.config.node, hash)]));
        context.send(group.id(), by, PeerBody::Compare(Compare { index, hashes, collected: false }));
        Ok(())
    }

    /// Records a replica's hash.
    fn collect_hash(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        index: u64,
        (node, hash): (NodeId, u128),
    ) -> Result<(), Fatal> {
        let members = group.raft.members();
        let collected = group.comparing.collected.as_mut().filter(|(asked, _)| *asked == index);
        let Some((_, hashes)) = collected.filter(|_| members.replica_of(node).is_some()) else {
            return Ok(());
        };
        hashes.insert(node, hash);
        let hashes = hashes.clone();
        // A promotion does not wait for the hashes of silent members.
        group.comparing.note_learners(&hashes, members);
        let differs = disagree(&hashes) && majority(&hashes, members).is_some();
        if hashes.len() < members.all().count() && !differs {
            return Ok(());
        }
        self.conclude(context, group, index, hashes)
    }

    fn conclude(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        index: u64,
        hashes: Hashes,
    ) -> Result<(), Fatal> {
        self.tell_replicas(context, group, &Compare { index, hashes: encode(&hashes), collected: true });
        self.learn_hashes(context, group, index, hashes)
    }

    /// Takes a peer's step of a comparison.
    pub(crate) fn on_compare(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        id: GroupId,
        compare: &Compare,
    ) -> Result<(), Fatal> {
        // This replica may not know the present members. They may include voters that the topology has removed.
        let members_max = context.config.founders.len() + NODES_MAX + VOTERS_MAX;
        let Some(hashes) = decode(&compare.hashes).filter(|hashes| hashes.len() <= members_max) else {
            context.disconnect(from, "state hashes that cannot be read");
            return Ok(());
        };
        let Some(mut group) = self.groups.take(id) else { return Ok(()) };
        let done = match hashes.get(&from) {
            _ if compare.index == 0 => {
                group.comparing.anew = true;
                Ok(())
            }
            _ if compare.collected => self.learn_hashes(context, &mut group, compare.index, hashes),
            Some(hash) => self.collect_hash(context, &mut group, compare.index, (from, *hash)),
            None => {
                if group.raft.leader() == Some(from) {
                    group.comparing.leader_term = group.raft.term();
                }
                self.ask_hash(context, &mut group, compare.index, from)
            }
        };
        self.groups.insert(group);
        done
    }

    /// Handles the result of a comparison. The result counts only if it has the hash that this replica sent last, since
    /// the replica's state may have been replaced meanwhile.
    fn learn_hashes(
        &mut self,
        context: &mut EngineContext<'_>,
        group: &mut Group,
        index: u64,
        hashes: Hashes,
    ) -> Result<(), Fatal> {
        let own = hashes.get(&context.config.node).map(|hash| (index, *hash));
        let newer = group.comparing.result.as_ref().is_some_and(|(known, ..)| *known > index);
        let members = group.raft.members();
        if newer || members.index > index || (own.is_some() && own != group.comparing.last_sent) {
            return Ok(());
        }
        let right = majority(&hashes, members);
        group.comparing.right = right;
        // A replica that lags may count the hashes against former voters. Its missing majority is then no finding.
        let lags = context.store.state(group.id()).applied_index < index;
        if right.is_none() && (lags || !disagree(&hashes)) {
            group.comparing.result = None;
            return Ok(());
        }
        group.comparing.note_learners(&hashes, members);
        let differ = disagree(&hashes);
        let before = group.comparing.result.replace((index, context.now.mono_ms, hashes));
        if differ && !before.is_some_and(|(_, _, hashes)| disagree(&hashes)) {
            self.tell_of_difference(context, group);
        }
        types::planted!(if context.has_bug(types::Planted::DifferenceIgnored) {
            return Ok(());
        });
        match (right, own) {
            (Some(right), Some((_, own))) if own != right => self.take_out(context, group, index),
            (Some(_), Some(_)) if group.comparing.differs.is_some() => self.take_in(context, group),
            _ => Ok(()),
        }
    }

    fn tell_of_difference(&mut self, context: &mut EngineContext<'_>, group: &Group) {
        let Some((index, _, hashes)) = &group.comparing.result else { return };
        let right = group.comparing.right;
        let nodes = hashes.iter().filter(|(_, hash)| right != Some(**hash)).map(|(node, _)| *node).collect();
        let event = NodeEvent::ReplicasDiffer {
            group: group.id(),
            keyspace: group.name().to_owned(),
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
