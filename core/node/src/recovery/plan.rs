//! The second step: the choices of a recovery, as a function of the survivors' inspections.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use keyspace::restore::{REVISIONS_SKIPPED, number_of_time};
use serde::{Deserialize, Serialize};
use types::{
    GroupId, NodeId, Replica, Topology,
    contract::Replication,
    limits::{SHARDS_MAX, VOTERS_MAX},
    topology::{NodeState, Promotion, ReplicaState, ShardPlacement, Stage, StandbyRole},
};

use super::{
    FORMAT, GroupInspection, Inspection, KeyspaceSummary, RecoveryError, disks, holders, placed, promotion,
    risks,
};
use crate::directory::{META_NAME, TERMS_SKIPPED};

/// Distance by which indexes, revisions, offsets and IDs jump in a cluster's first recovery. It covers nine reshards
/// that only the lost nodes knew.
const JUMP: u64 = 10 * REVISIONS_SKIPPED;
/// Ratio of that distance to the distance by which terms jump. It is the same as in a reshard.
const JUMP_PER_TERM: u64 = REVISIONS_SKIPPED / TERMS_SKIPPED;
/// Ratio of that distance to the distance by which replica IDs and node numbers jump.
const JUMP_PER_REPLICA: u64 = JUMP / 1_000;
/// Most times that the distance is doubled, so that terms still fit Kafka's leader epochs.
const DOUBLINGS_MAX: usize = 10;
/// Highest number in an inspection, so that no jump overflows.
const NUMBER_MAX: u64 = u64::MAX / 4 * 3;
/// Number of data nodes that become voters if no other node survives.
const PROMOTED_MAX: usize = 3;

/// The rules by which a plan is made. The plans of earlier releases stay valid, because survivors keep them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlanRules {
    /// No copy of a keyspace without a log is erased, and damage does not withdraw the kept time.
    UpToRelease6,
    Current,
}

/// The operator's part of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    /// The nodes whose disks are lost.
    pub lost: Vec<NodeId>,
    /// The time, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Number of earlier recoveries that were undone with copies of the disks. Clients may have seen their numbers.
    #[serde(default)]
    pub undone: u8,
    /// The planted bug.
    #[cfg(feature = "planted")]
    #[serde(skip)]
    pub planted: Option<types::Planted>,
}

impl PlanRequest {
    /// The first request after a loss, without a planted bug.
    pub fn new(lost: Vec<NodeId>, wall_ms: u64) -> PlanRequest {
        PlanRequest {
            lost,
            wall_ms,
            undone: 0,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}

/// All choices of a recovery, with the inputs from which they follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Version of this layout.
    pub format: u32,
    /// The members that the recovery removes, sorted.
    pub lost: Vec<NodeId>,
    /// Distance by which the indexes, revisions, offsets and IDs of Raft groups jump.
    pub jump: u64,
    /// The number that the revisions, offsets and IDs of keyspaces reach at least, from cluster version 13 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor: Option<u64>,
    /// The meta group, and then each keyspace that exists after the recovery.
    pub keyspaces: Vec<KeyspacePlan>,
    /// Keyspaces that a survivor lists, and that the meta group's source has deleted or never created.
    pub dropped_keyspaces: Vec<String>,
    /// The Raft groups, including the meta group.
    pub raft_groups: BTreeMap<GroupId, GroupPlan>,
    /// The cluster's nodes after the recovery.
    pub topology: Topology,
    /// The placements after the recovery.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub placements: BTreeMap<GroupId, ShardPlacement>,
    /// Whether the standby side becomes the primary side.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_promotion: bool,
    /// A promotion keeps every committed write to a Raft keyspace from before this time, in milliseconds since the Unix
    /// epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_time_ms: Option<u64>,
    /// The operator's input.
    pub request: PlanRequest,
    /// The survivors, sorted.
    pub inspections: Vec<Inspection>,
}

/// The effect of a recovery on one keyspace, or on the meta group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspacePlan {
    /// The name.
    pub name: String,
    /// Group of the first shard.
    pub group: GroupId,
    /// Whether the survivors are a quorum of each shard.
    pub has_quorum: bool,
    /// Whether a shard may have had data, of which no survivor has any.
    pub is_empty: bool,
    /// Whether a promotion cannot end the shards at a cut, and so may keep half a transaction.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// The survivors that erase their copy of a Paxos or leaderless keyspace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased: Vec<NodeId>,
    /// Sentences for the operator.
    pub risks: Vec<String>,
}

/// The recovery of one Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupPlan {
    /// The survivor whose log is applied, and that becomes the only voter.
    pub source: Replica,
    /// Index of the source's last entry that is kept.
    pub last_index: u64,
    /// Term of that entry.
    pub last_term: u64,
    /// The revision after that entry.
    pub last_revision: u64,
    /// Number of the source's entries that no survivor knows to be committed.
    pub unconfirmed_entries: u64,
    /// Whether the source's log has every committed entry, because the survivors are a quorum.
    pub has_quorum: bool,
    /// Whether the group ends at the cut of a promotion, although survivors may have later entries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cut: bool,
    /// Whether the source's state was found to differ, as was that of every other survivor with data.
    pub differs: bool,
    /// Bytes of the blocks of streams that the source lacks.
    pub missing_bytes: u64,
    /// Index at which the group continues.
    pub index: u64,
    /// Term in which the group continues.
    pub term: u64,
    /// Revision at which the group continues.
    pub revision: u64,
}

impl GroupPlan {
    /// Number of the source's last entries whose revisions and offsets the lost nodes may have given to other writes.
    pub(super) fn renumbered_entries(&self) -> u64 {
        if self.has_quorum { 0 } else { self.unconfirmed_entries }
    }
}

impl Plan {
    /// Whether a release has made this plan from its inspections and its request.
    pub(super) fn follows_from_inputs(&self) -> Result<bool, RecoveryError> {
        let by = |rules| plan_by(rules, &self.inspections, &self.request);
        Ok(by(PlanRules::Current)? == *self || by(PlanRules::UpToRelease6)? == *self)
    }

    /// Revision of the meta group at which the recovery takes effect.
    pub(super) fn revision(&self) -> u64 {
        self.raft_groups[&GroupId::META].revision
    }

    /// The records of the keyspaces that exist after the recovery.
    pub(super) fn summaries(&self) -> &[KeyspaceSummary] {
        &inspection_of(&self.inspections, self.raft_groups[&GroupId::META].source).keyspaces
    }
}

fn inspection_of(inspections: &[Inspection], survivor: Replica) -> &Inspection {
    inspections.iter().find(|found| found.replica == survivor).expect("a source is among the survivors")
}

/// Plans a recovery. The same inputs give the same plan.
///
/// # Errors
/// If the inputs contradict each other, or if the survivors need no recovery.
pub fn plan(inspections: &[Inspection], request: &PlanRequest) -> Result<Plan, RecoveryError> {
    plan_by(PlanRules::Current, inspections, request)
}

fn plan_by(
    rules: PlanRules,
    inspections: &[Inspection],
    request: &PlanRequest,
) -> Result<Plan, RecoveryError> {
    let mut inspections = inspections.to_vec();
    inspections.sort_by_key(|inspection| inspection.replica);
    check_inputs(&inspections, request)?;
    // A member that believes in its removal has met the survivors of another recovery, and would not start.
    let is_repeated = request.undone > 0 || inspections.iter().any(|found| found.disks.is_removed);
    let has_copies = inspections.iter().any(|found| disks::is_old_copy(found, &inspections));
    let undone = usize::from(request.undone).max(usize::from(is_repeated || has_copies));
    let jump = jump(&inspections, undone, request);
    let floor = floor(&inspections, jump, request);
    let planner = Planner {
        inspections: &inspections,
        jump,
        floor,
        #[cfg(feature = "planted")]
        planted: request.planted,
    };
    let known = planner.source(GroupId::META).ok_or(RecoveryError::Edited("it lacks the meta group"))?;
    let lost = lost_members(&known.topology, &inspections, request)?;

    let voters = planner.voters(known).count();
    if voters > VOTERS_MAX {
        return Err(RecoveryError::TooManySurvivors(voters));
    }

    let meta = planner.raft_group(GroupId::META, (0, 0), known);
    let mut raft_groups = BTreeMap::from([(GroupId::META, meta)]);
    let mut keyspaces = vec![KeyspacePlan {
        name: META_NAME.to_owned(),
        group: GroupId::META,
        has_quorum: meta.has_quorum,
        is_empty: !meta.has_quorum && meta.last_index == 0,
        is_partial: false,
        erased: Vec::new(),
        risks: risks::of_meta(&meta),
    }];
    // Running nodes refuse each removal while the active nodes have no majority, even if no group has promoted them.
    let active = known.topology.goal_voters();
    let surviving = active.iter().filter(|replica| planner.is_intact(**replica)).count();
    let mut is_needed = is_repeated || !meta.has_quorum || surviving <= active.len() / 2;
    let is_promotion = promotion::is_promotion(&known.topology, &inspections);
    for keyspace in &known.keyspaces {
        let (mut is_partial, mut erased) = (false, Vec::new());
        let (has_quorum, is_empty, risks) = if keyspace.contract.replication == Replication::Raft {
            let mut shards: Vec<GroupPlan> =
                keyspace.groups().map(|group| planner.raft_group(group, keyspace.floors(), known)).collect();
            // The new shards of a reshard have had no transaction before its switch.
            let is_served = types::shard::split_successor(&keyspace.name).is_none();
            if is_promotion && is_served && shards.len() > 1 && shards.iter().any(|shard| !shard.has_quorum) {
                let at_cut = promotion::at_cut(&inspections, known, keyspace, &shards);
                is_partial = at_cut.is_none();
                shards = at_cut.unwrap_or(shards);
            }
            raft_groups.extend(keyspace.groups().zip(shards.iter().copied()));
            let is_empty = shards.iter().any(|shard| !shard.has_quorum && shard.last_index == 0);
            (
                shards.iter().all(|shard| shard.has_quorum),
                is_empty,
                risks::of_raft(&keyspace.contract, &shards),
            )
        } else {
            let planned = holders::plan(keyspace, &known.topology, &inspections, meta.has_quorum, rules);
            let risks = risks::of_holders(&keyspace.contract, &planned);
            erased = planned.erased;
            (planned.has_quorum, planned.is_empty, risks)
        };
        is_needed |= !has_quorum && keyspace.contract.replication != Replication::Leaderless;
        is_needed |= planner.blocks_removal(keyspace, known);
        let (name, group) = (keyspace.name.clone(), keyspace.group);
        keyspaces.push(KeyspacePlan { name, group, has_quorum, is_empty, is_partial, erased, risks });
    }
    if !is_needed {
        return Err(RecoveryError::HasQuorum);
    }
    let listed = inspections.iter().flat_map(|inspection| &inspection.keyspaces);
    let dropped = listed.filter(|listed| known.keyspaces.iter().all(|kept| kept.name != listed.name));
    let dropped_keyspaces =
        BTreeSet::from_iter(dropped.map(|listed| listed.name.clone())).into_iter().collect();
    let topology = planner.topology(known, meta.revision, undone);
    let placements = planner.placements(known, &raft_groups, &topology);
    let kept_time_ms = promotion::kept_time_ms(known, &raft_groups, rules).filter(|_| is_promotion);
    let request = request.clone();
    Ok(Plan {
        format: FORMAT,
        lost,
        jump,
        floor,
        keyspaces,
        dropped_keyspaces,
        raft_groups,
        topology,
        placements,
        is_promotion,
        kept_time_ms,
        request,
        inspections,
    })
}

fn check_inputs(inspections: &[Inspection], request: &PlanRequest) -> Result<(), RecoveryError> {
    let first = inspections.first().ok_or(RecoveryError::NoSurvivor)?;
    let mut given: BTreeSet<NodeId> = request.lost.iter().copied().collect();
    for inspection in inspections {
        if inspection.format != FORMAT {
            return Err(RecoveryError::Format(inspection.format));
        }
        if inspection.cluster != first.cluster {
            return Err(RecoveryError::OtherCluster(first.cluster.clone(), inspection.cluster.clone()));
        }
        if !given.insert(inspection.replica.node) {
            return Err(RecoveryError::GivenTwice(inspection.replica.node));
        }
        inspection.topology.clone().at_revision(0).map_err(RecoveryError::Edited)?;
        let is_keyspace = |keyspace: &KeyspaceSummary| {
            (1..=SHARDS_MAX).contains(&keyspace.contract.shards) && keyspace.group > GroupId::META
        };
        if !inspection.keyspaces.iter().all(is_keyspace) {
            return Err(RecoveryError::Edited("a keyspace has impossible shards"));
        }
        if inspection.own_replicas.values().any(|own| own.member.node != inspection.replica.node) {
            return Err(RecoveryError::Edited("a survivor lists the replica of another node"));
        }
        let groups = inspection.raft_groups.values();
        let mut numbers = groups
            .flat_map(|found| [found.last_index, found.term, found.revision])
            .chain(inspection.keyspaces.iter().flat_map(|keyspace| <[u64; 2]>::from(keyspace.floors())))
            .chain([inspection.topology.next_replica.0, inspection.topology.unused_node().0]);
        if numbers.any(|number| number > NUMBER_MAX)
            || inspection.placements.values().any(|shard| shard.last_added > u32::MAX / 2)
        {
            return Err(RecoveryError::Edited("a number is impossibly high"));
        }
    }
    Ok(())
}

/// The members that have no inspection. The operator may name further nodes, which joined after the survivors' last
/// entry.
fn lost_members(
    topology: &Topology,
    inspections: &[Inspection],
    request: &PlanRequest,
) -> Result<Vec<NodeId>, RecoveryError> {
    for inspection @ Inspection { replica, start, .. } in inspections {
        let record = topology.nodes.get(&replica.node).filter(|record| record.replica == replica.id);
        if record.is_none_or(|record| record.disk.is_some_and(|disk| disk != start.disk))
            || disks::is_emptied(inspection, inspections)
        {
            return Err(RecoveryError::NotMember(replica.node));
        }
    }
    let absent =
        topology.node_ids().filter(|node| inspections.iter().all(|found| found.replica.node != *node));
    let (lost, unaccounted): (Vec<NodeId>, Vec<NodeId>) =
        absent.partition(|node| request.lost.contains(node));
    if unaccounted.is_empty() { Ok(lost) } else { Err(RecoveryError::Unaccounted(unaccounted)) }
}

/// Each recovery jumps twice as far as the last one, because a survivor may have missed the snapshots with the earlier
/// jumps.
fn jump(inspections: &[Inspection], undone: usize, _request: &PlanRequest) -> u64 {
    types::planted!(if _request.planted == Some(types::Planted::RecoveryReusesNumbers) {
        return 1;
    });
    types::planted!(if _request.planted == Some(types::Planted::RecoveryIgnoresLostReshard) {
        return REVISIONS_SKIPPED;
    });
    let earlier = inspections.iter().map(|found| recoveries(&found.topology)).max().unwrap_or(0);
    JUMP << (earlier + undone).min(DOUBLINGS_MAX)
}

/// The survivors may have missed a restore, whose numbers continued from the time. The first recovery stays at the time,
/// so that a later restore is above it. Further recoveries add their doublings, which cover a clock that is behind.
fn floor(inspections: &[Inspection], jump: u64, request: &PlanRequest) -> Option<u64> {
    let doublings = jump.checked_sub(JUMP)?;
    inspections.iter().any(|found| found.skips_to_time).then(|| number_of_time(request.wall_ms) + doublings)
}

/// Number of the recoveries that a topology knows, including undone recoveries.
pub(super) fn recoveries(topology: &Topology) -> usize {
    topology.stages.iter().filter(|stage| stage.is_recovery).count()
}

struct Planner<'a> {
    inspections: &'a [Inspection],
    jump: u64,
    floor: Option<u64>,
    #[cfg(feature = "planted")]
    planted: Option<types::Planted>,
}

impl<'a> Planner<'a> {
    fn replicas(
        &self,
        group: GroupId,
    ) -> impl Iterator<Item = (&'a Inspection, &'a GroupInspection)> + use<'a> {
        self.inspections.iter().filter_map(move |found| Some((found, found.raft_groups.get(&group)?)))
    }

    fn survives(&self, replica: Replica) -> bool {
        self.inspections.iter().any(|found| found.replica == replica)
    }

    /// Whether a replica survives with every write that it has acknowledged.
    fn is_intact(&self, replica: Replica) -> bool {
        self.inspections
            .iter()
            .any(|found| found.replica == replica && !disks::is_old_copy(found, self.inspections))
    }

    /// As [`Planner::is_intact`], for a member of a Raft group. An erased member has forgotten its writes.
    fn is_intact_member(&self, member: Replica, group: GroupId, known: &Inspection) -> bool {
        if !known.placements.contains_key(&group) {
            return self.is_intact(member);
        }
        self.holders_of_placed(group, known)
            .any(|(found, own)| own == member && self.is_intact(found.replica))
    }

    /// The survivors that have a replica of a placed shard and do not erase it, each with its member.
    fn holders_of_placed(
        &self,
        group: GroupId,
        known: &Inspection,
    ) -> impl Iterator<Item = (&'a Inspection, Replica)> {
        self.inspections.iter().filter_map(move |found| {
            let own = placed::replica_of(found, known, group)?;
            (own.state != ReplicaState::Erasing).then_some((found, own.member))
        })
    }

    /// The survivors that vote after the recovery, the meta group's source first if it is among them.
    fn voters(&self, known: &'a Inspection) -> impl Iterator<Item = &'a Inspection> + use<'a> {
        let is_data = move |found: &Inspection| known.topology.is_data(found.replica.node);
        let stands_by = move |found: &Inspection| {
            known.topology.standby_role(found.replica.node) == Some(StandbyRole::Voter)
        };
        let has_voter = !self.inspections.iter().all(is_data);
        let promoted = if has_voter || self.inspections.iter().any(stands_by) { 0 } else { PROMOTED_MAX };
        let others = self.inspections.iter().filter(move |found| found.replica != known.replica);
        let all = std::iter::once(known).chain(others).enumerate();
        all.filter(move |(place, found)| {
            *place < promoted || !is_data(found) || (stands_by(found) && !has_voter)
        })
        .map(|(_, found)| found)
    }

    /// The survivor with the highest last term and index. Its log has all entries that any survivor has applied (thesis
    /// 3.6). A replica whose state differs is the last choice. Among equal logs, the replica with the most complete
    /// streams is chosen.
    fn source(&self, group: GroupId) -> Option<&'a Inspection> {
        let rank = |own: &GroupInspection| {
            (own.last_index > 0, !own.differs, own.last_term, own.last_index, Reverse(own.missing_bytes))
        };
        types::planted!(if self.planted == Some(types::Planted::RecoveryPicksShorterLog) {
            return self.replicas(group).min_by_key(|(_, own)| rank(own)).map(|(found, _)| found);
        });
        self.replicas(group).min_by_key(|(_, own)| Reverse(rank(own))).map(|(found, _)| found)
    }

    /// Plans a Raft group. `known` is the meta group's source. A group of which no survivor has data begins on one of its
    /// empty replicas, or else on a voter.
    fn raft_group(
        &self,
        group: GroupId,
        (first_term, revisions_from): (u64, u64),
        known: &'a Inspection,
    ) -> GroupPlan {
        let mut empty =
            self.holders_of_placed(group, known).map(|(found, _)| found).chain(self.voters(known));
        let source = self.source(group).or_else(|| empty.next()).expect("a survivor votes");
        let own = source.raft_groups.get(&group).cloned().unwrap_or_else(|| {
            let voters = match known.placements.get(&group) {
                // Earlier replicas may have had the data.
                Some(shard) if shard.last_added > 0 || shard.moving.is_some() => Vec::new(),
                Some(shard) => shard.in_state(ReplicaState::Voter).collect(),
                None => known.topology.first_members(group).voters,
            };
            GroupInspection { voter_sets: vec![voters], ..GroupInspection::default() }
        });
        let highest = |number: fn(&GroupInspection) -> u64| {
            self.replicas(group).map(|(_, other)| number(other)).max().unwrap_or(0)
        };
        let has_majority = |set: &Vec<Replica>| {
            set.iter().filter(|voter| self.is_intact_member(**voter, group, known)).count() > set.len() / 2
        };
        let is_newest = self
            .replicas(group)
            .all(|(_, other)| (other.last_term, other.last_index) <= (own.last_term, own.last_index));
        // Of two logs that end in the same term, one is a prefix of the other. Only then is a commit index shared.
        let alike = self.replicas(group).filter(|(_, other)| other.last_term == own.last_term);
        let commit_index = alike.map(|(_, other)| other.commit_index).max().unwrap_or(0);
        // No restore skips the meta group's revisions, and the IDs of groups are multiples of them.
        let floor = self.floor.filter(|_| group != GroupId::META).unwrap_or(0);
        GroupPlan {
            source: source.replica,
            last_index: own.last_index,
            last_term: own.last_term,
            last_revision: own.revision,
            unconfirmed_entries: own.last_index.saturating_sub(commit_index),
            has_quorum: is_newest && own.voter_sets.iter().all(has_majority),
            is_cut: false,
            differs: own.differs,
            missing_bytes: own.missing_bytes,
            index: highest(|other| other.last_index) + self.jump,
            term: highest(|other| other.term).max(first_term) + self.jump.div_ceil(JUMP_PER_TERM),
            revision: (highest(|other| other.revision).max(revisions_from) + self.jump).max(floor),
        }
    }

    /// Whether the survivors are no majority of a placed shard's goal, or of an earlier goal. Running nodes may then
    /// refuse to remove a lost node, even if the shard's log never had these voters.
    fn blocks_removal(&self, keyspace: &KeyspaceSummary, known: &Inspection) -> bool {
        let survivors: BTreeSet<NodeId> = self.inspections.iter().map(|found| found.replica.node).collect();
        let KeyspaceSummary { name, contract, .. } = keyspace;
        keyspace.groups().any(|group| {
            known.placements.get(&group).is_some_and(|placement| {
                let shard = placement.shard_replicas(&known.topology, name, group, *contract, &survivors);
                shard.judge(&[], &survivors).spare_nodes.is_none()
            })
        })
    }

    /// The placements that have only surviving replicas.
    fn placements(
        &self,
        known: &Inspection,
        planned: &BTreeMap<GroupId, GroupPlan>,
        topology: &Topology,
    ) -> BTreeMap<GroupId, ShardPlacement> {
        let mut after = BTreeMap::new();
        for keyspace in &known.keyspaces {
            let wanted = keyspace.contract.replicas.unwrap_or(0) as usize;
            for group in keyspace.groups() {
                let Some((before, plan)) = known.placements.get(&group).zip(planned.get(&group)) else {
                    continue;
                };
                let replicas =
                    self.inspections.iter().filter_map(|found| placed::replica_of(found, known, group));
                let jump = self.jump.div_ceil(JUMP_PER_REPLICA) as u32;
                after.insert(
                    group,
                    placed::placement(before, replicas.collect(), plan.source, wanted, jump, topology),
                );
            }
        }
        after
    }

    /// The topology in which each survivor is a voter or a data node, whatever change was under way. The lost nodes may
    /// have bound further disks, so the next replica ID and node number jump. Each undone recovery gets a stage too,
    /// because the stages decide the revisions of Paxos keys and the next jump.
    fn topology(&self, known: &'a Inspection, revision: u64, undone: usize) -> Topology {
        let before = &known.topology;
        let (mut after, is_promotion) = (before.clone(), promotion::is_promotion(before, self.inspections));
        let bound = before.nodes.iter().map(|(node, record)| Replica { node: *node, id: record.replica });
        after.lost.extend(bound.filter(|replica| !self.survives(*replica)));
        after.nodes.retain(|node, record| self.survives(Replica { node: *node, id: record.replica }));
        for (node, record) in &mut after.nodes {
            (record.state, record.promotion) = if self.voters(known).any(|voter| voter.replica.node == *node)
            {
                (NodeState::Active, Promotion::default())
            } else {
                let standby = record.promotion.standby.filter(|_| !is_promotion);
                (NodeState::Data, Promotion { replaces: None, standby, ..record.promotion })
            };
        }
        after.invitations.clear();
        after.next_replica.0 += self.jump.div_ceil(JUMP_PER_REPLICA);
        after.next_node = before.unused_node().0 + self.jump.div_ceil(JUMP_PER_REPLICA);
        let stage = Stage { from_revision: Some(revision), replicas: after.goal_voters(), is_recovery: true };
        after.stages.extend(std::iter::repeat_n(stage, 1 + undone));
        after.is_moving = true;
        after
    }
}
