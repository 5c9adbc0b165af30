//! The cluster's topologies, and an independent replay of the members of each Raft group. Of the product, the replay
//! uses only the decoder of entries. All checks that count quorums take their members from here.

use std::{
    collections::{BTreeMap, btree_map::Entry as Place},
    fmt,
    sync::Arc,
};

use types::{
    Entry, GroupId, Members, NodeId, Receipt, ReplicaId, Topology,
    limits::SHARDS_MAX,
    topology::{Holders, NodeState},
};

use crate::{
    checks::invariants::CheckOutcome,
    machine::{
        host::{Host, disk_of},
        summaries::{MembersSummary, TopologySummary},
    },
    world::failure::Violation,
};

/// Group, index and term of an entry.
type EntryPlace = (GroupId, u64, u64);

/// Everything that is known about the cluster's members. All times are virtual, in microseconds.
#[derive(Debug, Default)]
pub struct Membership {
    /// Every topology, with the time at which a node first followed it.
    topologies: Vec<(u64, Arc<Topology>)>,
    groups: BTreeMap<GroupId, GroupMembers>,
    /// The index at which each group continues after the last recovery.
    jumps: Option<BTreeMap<GroupId, u64>>,
    /// The meta group's revision at that recovery. Groups that are created later have no jump.
    recovered_revision: u64,
    /// The machine and the number of the disk on which each replica has taken part.
    disks: BTreeMap<ReplicaId, (NodeId, usize)>,
    /// The arrival of each request that came after the first change.
    asked_us: BTreeMap<u64, u64>,
    /// The replicas whose disks a fault has destroyed, with the time.
    pub destroyed_us: BTreeMap<ReplicaId, u64>,
    /// Whether members can change although the topology does not.
    has_placed_groups: bool,
}

/// The replay of one group.
#[derive(Debug)]
struct GroupMembers {
    /// The first members, and those of each change with the time of its commit.
    history: Vec<(u64, Members)>,
    /// Index up to which the replay has seen all entries.
    replayed: u64,
    /// Entries after a gap, each with the members that it proposes.
    held: BTreeMap<u64, Option<Members>>,
}

impl GroupMembers {
    fn above(members: Members) -> GroupMembers {
        GroupMembers { replayed: members.index, history: vec![(0, members)], held: BTreeMap::new() }
    }

    fn last(&self) -> &Members {
        &self.history[self.history.len() - 1].1
    }
}

impl Membership {
    /// Begins with a cluster of these founders.
    pub fn new(founders: &[NodeId]) -> Membership {
        Membership { topologies: vec![(0, Arc::new(Topology::founding(founders)))], ..Membership::default() }
    }

    /// Returns the newest topology that any node has followed.
    pub fn newest(&self) -> &Arc<Topology> {
        &self.topologies[self.topologies.len() - 1].1
    }

    /// Returns all topologies, the oldest first.
    pub fn topologies(&self) -> impl DoubleEndedIterator<Item = &Topology> {
        self.topologies.iter().map(|(_, topology)| &**topology)
    }

    /// Returns all members that any group ever had.
    pub fn all_members(&self) -> impl Iterator<Item = &Members> {
        self.groups.values().flat_map(|group| &group.history).map(|(_, members)| members)
    }

    /// Returns the last committed members of a group.
    pub fn last(&self, group: GroupId) -> Option<&Members> {
        self.groups.get(&group).map(GroupMembers::last)
    }

    /// Records a newer topology, and checks it against its predecessor.
    pub fn on_topology(
        &mut self,
        now_us: u64,
        topology: Arc<Topology>,
        may_cancel: bool,
    ) -> Result<(), Violation> {
        let before = self.newest().clone();
        self.topologies.push((now_us, topology.clone()));
        let message = || format!("{} follows {}", TopologySummary(&topology), TopologySummary(&before));
        let order =
            [NodeState::Learner, NodeState::Data, NodeState::Active, NodeState::Leaving, NodeState::Lost];
        let rank = |state: NodeState| order.iter().position(|known| *known == state);
        // A recovery makes every survivor active.
        let is_recovery = recoveries_in(&topology) > recoveries_in(&before);
        for (node, record) in &topology.nodes {
            let is_in_order = match before.nodes.get(node).filter(|known| known.replica == record.replica) {
                Some(known) => {
                    let earlier = if before.is_data(*node) { NodeState::Data } else { NodeState::Active };
                    let stays = may_cancel && (known.state, record.state) == (NodeState::Leaving, earlier);
                    let is_demoted = known.is_demoted() && topology.is_standby(*node);
                    known.disk == record.disk
                        && (is_recovery || stays || is_demoted || rank(known.state) <= rank(record.state))
                }
                None => (before.next_replica..topology.next_replica).contains(&record.replica),
            };
            if !is_in_order || topology.next_replica < before.next_replica {
                Err(Violation::safety("replica_ids_are_used_once", message())).unless_left_out()?;
            }
        }
        self.check_alive(&Members::first(topology.goal_voters()), message)
    }

    /// Whether a fault has destroyed a member's disk.
    pub fn is_destroyed(&self, member: ReplicaId) -> bool {
        self.destroyed_us.contains_key(&disk_of(member))
    }

    fn are_members_fixed(&self) -> bool {
        self.topologies.len() == 1 && !self.has_placed_groups
    }

    fn check_alive(&self, members: &Members, message: impl FnOnce() -> String) -> Result<(), Violation> {
        let has_disk = |node| members.replica_of(node).is_some_and(|id| !self.is_destroyed(id));
        if members.is_quorum(has_disk) {
            return Ok(());
        }
        let message = format!("{}, and the disks of {:?} are destroyed", message(), self.destroyed_us.keys());
        Err(Violation::safety("no_quorum_lost_by_moving", message))
    }

    /// Records that a replica takes part on a machine's present disk. Returns whether it had no other disk before.
    pub fn takes_part(&mut self, host: &Host) -> bool {
        let disk = (host.id, host.lost_disks.len());
        *self.disks.entry(host.replica).or_insert(disk) == disk
    }

    /// Records a group that a node runs. Returns the index below which its replicas are from before a recovery.
    /// A placed group begins with the members of its first replica, and all other replicas must agree.
    pub fn begin(&mut self, group: GroupId, placed: Option<&Members>) -> u64 {
        self.has_placed_groups |= placed.is_some();
        if let Place::Vacant(place) = self.groups.entry(group) {
            let mut earlier = self.topologies.iter().rev().map(|(_, topology)| topology);
            let at_creation = earlier.find(|topology| topology.revision <= group.create_revision());
            let stage = at_creation.expect("the first topology has the revision 0").last_stage();
            let voters = placed.map_or(stage, |members| &members.voters);
            place.insert(GroupMembers::above(Members::first(voters.to_vec())));
        }
        self.first_index(group)
    }

    /// Returns the number of recoveries.
    pub fn recoveries(&self) -> u64 {
        recoveries_in(self.newest())
    }

    /// Returns the index below which a group's entries are from before the last recovery.
    pub fn first_index(&self, group: GroupId) -> u64 {
        let jumps = self.jumps.as_ref().filter(|_| group.create_revision() <= self.recovered_revision);
        jumps.map_or(0, |jumps| jumps.get(&group).copied().unwrap_or(u64::MAX))
    }

    /// Continues each group with the members that a recovery gave it. All other groups end.
    pub fn on_recovery(&mut self, revision: u64, groups: BTreeMap<GroupId, Members>) {
        self.recovered_revision = revision;
        self.jumps = Some(groups.iter().map(|(group, members)| (*group, members.index)).collect());
        self.groups =
            groups.into_iter().map(|(group, members)| (group, GroupMembers::above(members))).collect();
    }

    /// Replays a committed entry, and the entries that waited for it.
    pub fn on_commit(&mut self, now_us: u64, group: GroupId, entry: &Entry) -> Result<(), Violation> {
        let Some(own) = self.groups.get_mut(&group).filter(|own| entry.index > own.replayed) else {
            return Ok(());
        };
        own.held.insert(entry.index, Members::from_entry(&entry.data).and_then(Result::ok));
        let first_new = own.history.len();
        while let Some(proposed) = own.held.remove(&(own.replayed + 1)) {
            own.replayed += 1;
            if let Some(next) = proposed.filter(|next| next.index == own.last().index) {
                own.history.push((now_us, Members { index: own.replayed, ..next }));
            }
        }
        for pair in self.groups[&group].history[first_new - 1..].windows(2) {
            let (before, after) = (&pair[0].1, &pair[1].1);
            let message =
                || format!("group {group}: {} follow {}", MembersSummary(after), MembersSummary(before));
            let is_safe = match (before.is_joint(), after.is_joint()) {
                (false, true) => after.outgoing == before.voters,
                (true, true) => (&after.voters, &after.outgoing) == (&before.voters, &before.outgoing),
                (_, false) => after.voters == before.voters,
            };
            if !is_safe || after.topology_revision < before.topology_revision {
                Err(Violation::safety("members_follow_the_log", message())).unless_left_out()?;
            }
            self.check_alive(after, message).unless_left_out()?;
        }
        Ok(())
    }

    /// Returns the last members up to an index, after their predecessors if they have any. The list is empty if the
    /// replay has not reached the index.
    fn last_two(&self, group: GroupId, index: u64) -> &[(u64, Members)] {
        let is_known = |own: &&GroupMembers| index <= own.replayed || self.are_members_fixed();
        let Some(own) = self.groups.get(&group).filter(is_known) else { return &[] };
        let end = own.history.partition_point(|(_, members)| members.index <= index);
        &own.history[end.saturating_sub(2)..end]
    }

    /// Returns the members that may have committed an entry. A change takes effect when the leader applies it, so the
    /// members before the last change can still commit.
    pub fn committing(&self, group: GroupId, index: u64) -> &[(u64, Members)] {
        self.last_two(group, index.saturating_sub(1))
    }

    /// Checks the members of a replica that has applied an index.
    pub fn check_applied(
        &self,
        at: &dyn fmt::Display,
        group: GroupId,
        index: u64,
        found: &Members,
    ) -> Result<(), Violation> {
        let Some((_, due)) = self.last_two(group, index).last().filter(|(_, due)| due != found) else {
            return Ok(());
        };
        let (found, due) = (MembersSummary(found), MembersSummary(due));
        Err(Violation::safety(
            "members_follow_the_log",
            format!("{at} has {found} at index {index}, not {due}"),
        ))
    }

    /// Checks that a newly committed entry is durable on a quorum. Its leader had applied the index `applied` before.
    pub fn check_durable(
        &self,
        at: &dyn fmt::Display,
        hosts: &[Host],
        entry: EntryPlace,
        applied: u64,
    ) -> Result<(), Violation> {
        let (group, index, term) = entry;
        let committing = self.committing(group, index);
        let Some((_, last)) = committing.last() else { return Ok(()) };
        let mut in_force = committing.iter().filter(|(_, members)| members == last || applied < last.index);
        if in_force.any(|(_, members)| is_on_quorum(hosts, members, entry)) {
            return Ok(());
        }
        let (holders, last) = (holders(hosts, entry), MembersSummary(last));
        let message =
            format!("{at}: entry {index} of term {term} is committed on the disks {holders:?}, with {last}");
        Err(Violation::safety("commit_is_durable", message))
    }

    /// Checks that the receipt of a write counts voters that may have committed its entry, and whose quorum has it.
    pub fn check_counted(
        &self,
        hosts: &[Host],
        entry: EntryPlace,
        receipt: &Receipt,
    ) -> Result<(), Violation> {
        let (committing, acks) = (self.committing(entry.0, entry.1), receipt.acks);
        let is_counted = |(_, members): &(u64, Members)| {
            (members.larger_set().len() as u32, members.quorum_size()) == (acks.of, acks.required)
                && is_on_quorum(hosts, members, entry)
        };
        if committing.is_empty() || committing.iter().any(is_counted) {
            return Ok(());
        }
        let members: Vec<String> =
            committing.iter().map(|(_, members)| MembersSummary(members).to_string()).collect();
        let message =
            format!("{entry:?} is on the disks {:?}, with {members:?}: {receipt:?}", holders(hosts, entry));
        Err(Violation::safety("receipt_is_true", message))
    }

    /// Records the arrival of a request.
    pub fn on_request(&mut self, now_us: u64, token: u64) {
        if !self.are_members_fixed() {
            self.asked_us.entry(token).or_insert(now_us);
        }
    }

    /// Returns the number of entries of a history that were there when a request arrived.
    fn count_before<T>(&self, token: u64, history: &[(u64, T)]) -> usize {
        let asked_us = self.asked_us.get(&token).copied().unwrap_or(0);
        history.partition_point(|(since_us, _)| *since_us <= asked_us)
    }

    /// Returns the smallest quorum of members that have `voters` voters in all or in their larger set, and were in
    /// force during a request. `first` is the first group of the request's keyspace, if it is known.
    pub fn quorum_during(&self, token: u64, first: Option<GroupId>, voters: u32) -> Option<u32> {
        let asked = first.map_or(GroupId(0)..=GroupId(u64::MAX), |first| match first {
            GroupId::META => first..=first,
            _ => first..=first.shard(SHARDS_MAX - 1),
        });
        let groups = self.groups.range(asked).map(|(_, own)| &own.history);
        let in_force =
            groups.flat_map(|history| &history[self.count_before(token, history).saturating_sub(2)..]);
        in_force
            .filter(|(_, members)| {
                [members.voter_count(), members.larger_set().len() as u32].contains(&voters)
            })
            .map(|(_, members)| members.quorum_size())
            .min()
    }

    /// Returns the holders under which a request to a Paxos group may have completed. Acceptors learn of a generation
    /// at the latest before the next move ends.
    pub fn holders_during(&self, token: u64, group: GroupId) -> impl Iterator<Item = Holders> {
        let at_arrival = self.topologies[self.count_before(token, &self.topologies) - 1].1.generation();
        let recent =
            self.topologies().rev().take_while(move |topology| topology.generation() + 2 >= at_arrival);
        recent.map(move |topology| topology.holders(group, None))
    }
}

fn recoveries_in(topology: &Topology) -> u64 {
    topology.stages.iter().filter(|stage| stage.is_recovery).count() as u64
}

fn is_on_quorum(hosts: &[Host], members: &Members, entry: EntryPlace) -> bool {
    members.is_quorum(|node| hosts[node.0 as usize].held_as(members.replica_of(node), entry))
}

fn holders(hosts: &[Host], entry: EntryPlace) -> Vec<NodeId> {
    hosts.iter().filter(|host| host.held_as(None, entry)).map(|host| host.id).collect()
}
