//! Changes of the members: one scenario for each trap, and random schedules in which a group grows, shrinks and
//! replaces disks. The scenarios that take a [`Setup`] also run with planted bugs.

use crate::cluster::{Cluster, Envelope, Setup};
use crate::schedules::{self, Reads};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use types::{Members, NodeId, Replica, Role};
use wire::message::{RaftKind, RaftMessage};

/// A cluster whose node 0 leads.
fn led(nodes: u64, founders: u64, setup: Setup) -> Cluster {
    let mut cluster = Cluster::new(Setup { nodes, founders: Some(founders), ..setup });
    cluster.elect(0);
    cluster
}

/// Lets node 0 propose voters, outgoing voters and learners, and delivers all messages.
fn change(cluster: &mut Cluster, lists: [&[u64]; 3]) {
    cluster.propose_members(0, lists).unwrap();
    cluster.settle();
}

/// Lets time pass on all nodes that are up, with all messages delivered.
fn pass(cluster: &mut Cluster, ticks: usize) {
    for _ in 0..ticks {
        for node in 0..cluster.setup.nodes {
            cluster.tick(node);
            cluster.settle();
        }
    }
}

/// Whether a learner that is newer than the leader's checkpoint gets a snapshot.
pub fn learner_gets_snapshot(setup: Setup) -> bool {
    let mut cluster = led(2, 1, Setup { log_cache_bytes_max: 0, ..setup });
    cluster.checkpoint(0);
    cluster.propose_members(0, [&[0], &[], &[1]]).unwrap();
    for _ in 0..10 {
        cluster.persist_one(0);
        cluster.persist_one(1);
        for envelope in std::mem::take(&mut cluster.network) {
            cluster.deliver(envelope).unwrap();
        }
        if std::mem::take(&mut cluster.members[0].wants_checkpoint) {
            cluster.checkpoint(0);
        }
        cluster.tick(0);
    }
    cluster.settle();
    cluster.assert_safe();
    cluster.group(1).is_member() && cluster.group(1).are_members_durable()
}

#[test]
fn a_snapshot_lists_its_receiver() {
    assert!(learner_gets_snapshot(Setup::default()));
}

#[test]
fn a_snapshot_of_the_founders_has_no_new_field() {
    let mut cluster = led(3, 3, Setup { log_cache_bytes_max: 0, ..Setup::default() });
    cluster.crash(2);
    cluster.propose(0, &["a"]).unwrap();
    cluster.settle();
    cluster.checkpoint(0);
    cluster.start(2);
    let mut snapshots = Vec::new();
    for _ in 0..20 {
        cluster.tick(0);
        cluster.persist_one(2);
        for envelope in std::mem::take(&mut cluster.network) {
            let message = envelope.message.clone();
            assert_eq!((message.from_replica, message.to_replica), (0, 0));
            if message.kind() == RaftKind::Snapshot {
                snapshots.push((message.snapshot_voters, message.snapshot_members));
            }
            cluster.deliver(envelope).unwrap();
        }
    }
    assert_eq!(snapshots.first(), Some(&(vec![0, 1, 2], Vec::new())));
}

/// Whether the leader has a lease after a change, from the rounds before the change.
pub fn lease_outlives_change(setup: Setup) -> bool {
    let mut cluster = led(4, 3, setup);
    let has_lease = |cluster: &Cluster| cluster.group(0).read_by_lease(cluster.members[0].now_ms).is_some();
    cluster.read_index(0);
    cluster.settle();
    assert!(has_lease(&cluster));
    cluster.read_index(0);
    let late_round = std::mem::take(&mut cluster.network);
    change(&mut cluster, [&[0, 1, 2], &[], &[3]]);
    cluster.network = late_round;
    cluster.settle();
    let outlives = has_lease(&cluster);
    cluster.read_index(0);
    cluster.settle();
    assert!(has_lease(&cluster), "a later round renews the lease");
    outlives
}

#[test]
fn a_change_ends_the_lease() {
    assert!(!lease_outlives_change(Setup::default()));
}

/// Nodes 0 and 1 commit an entry. Node 1 then gets an empty disk, and node 2 asks for its vote.
pub fn ask_an_emptied_voter(setup: Setup) -> Cluster {
    let mut cluster = led(3, 3, setup);
    cluster.crash(2);
    cluster.propose(0, &["a"]).unwrap();
    cluster.settle();
    cluster.crash(0);
    cluster.replace_disk(1);
    cluster.start(2);
    cluster.elect(2);
    cluster
}

#[test]
fn a_new_disk_does_not_vote_for_the_old_one() {
    let cluster = ask_an_emptied_voter(Setup::default());
    cluster.assert_safe();
    assert_eq!((cluster.group(2).role(), cluster.group(1).term()), (Role::Candidate, 0));
}

/// Nodes 3 and 4 take over from the founders in one entry, if the leader accepts it. Only node 1 hears of the entry
/// besides them, and no founder but the leader learns of its commit. Nodes 1 and 2 are then cut off from the others.
pub fn exchange_voters_at_once(setup: Setup) -> Cluster {
    let mut cluster = led(5, 3, setup);
    change(&mut cluster, [&[0, 1, 2], &[], &[3, 4]]);
    if cluster.propose_members(0, [&[0, 3, 4], &[], &[]]).is_err() {
        return cluster;
    }
    cluster.crash(2);
    while !cluster.group(0).members().is_voter(NodeId(3)) {
        (0..5).for_each(|node| while cluster.persist_one(node) {});
        let envelope = cluster.network.remove(0);
        cluster.deliver(envelope).unwrap();
    }
    cluster.crash(1);
    cluster.propose(0, &["a"]).unwrap();
    cluster.settle();
    [0, 3, 4].into_iter().for_each(|node| cluster.crash(node));
    [1, 2].into_iter().for_each(|node| cluster.start(node));
    cluster.members[2].now_ms += cluster.setup.vote_refusal_ms;
    cluster.elect(1);
    cluster
}

#[test]
fn voters_are_not_exchanged_in_one_entry() {
    let cluster = exchange_voters_at_once(Setup::default());
    cluster.assert_safe();
    assert!(!cluster.group(0).has_pending_members() && cluster.group(0).members().is_voter(NodeId(1)));
}

#[test]
fn a_joint_change_needs_both_majorities() {
    for down in [[1, 2], [3, 4]] {
        let mut cluster = led(5, 3, Setup::default());
        change(&mut cluster, [&[0, 1, 2], &[], &[3, 4]]);
        change(&mut cluster, [&[0, 3, 4], &[0, 1, 2], &[]]);
        down.into_iter().for_each(|node| cluster.crash(node));
        let index = cluster.propose(0, &["a"]).unwrap().first_index;
        cluster.settle();
        assert_eq!((cluster.group(0).matched_count(index), cluster.group(0).commit_index()), (3, index - 1));
    }
}

#[test]
fn a_demoted_or_removed_leader_steps_down() {
    for learners in [&[0][..], &[]] {
        let mut cluster = led(3, 3, Setup::default());
        change(&mut cluster, [&[1, 2], &[0, 1, 2], &[]]);
        assert_eq!(cluster.group(0).role(), Role::Leader);
        change(&mut cluster, [&[1, 2], &[], learners]);
        assert_eq!(cluster.group(0).role(), Role::Follower);
        pass(&mut cluster, 100);
        cluster.assert_safe();
        assert!(matches!(cluster.group(1).leader(), Some(NodeId(1 | 2))));
        assert_eq!(cluster.group(0).leader().is_some(), !learners.is_empty());
    }
}

/// The learner would otherwise keep an entry whose index and term the restarted leader uses again.
#[test]
fn a_sole_voter_sends_nothing_before_its_term_is_durable() {
    let mut cluster = led(2, 1, Setup::default());
    change(&mut cluster, [&[0], &[], &[1]]);
    cluster.checkpoint(0);
    cluster.crash(0);
    cluster.start(0);
    cluster.propose(0, &["a"]).unwrap();
    assert!(cluster.network.is_empty());
    cluster.settle();
    assert_eq!(cluster.group(1).applied_index(), 4);
}

/// The engine would panic if the replica won with entries that are not durable.
#[test]
fn a_new_sole_voter_campaigns_only_with_a_durable_log() {
    let mut cluster = led(2, 2, Setup::default());
    change(&mut cluster, [&[1], &[0, 1], &[]]);
    cluster.propose_members(0, [&[1], &[], &[0]]).unwrap();
    cluster.propose(0, &["a"]).unwrap();
    for _ in 0..2 {
        for envelope in std::mem::take(&mut cluster.network) {
            cluster.deliver(envelope).unwrap();
        }
        cluster.persist_one(0);
        if cluster.members[1].queue.len() == 2 {
            cluster.persist_one(1);
        }
    }
    for envelope in std::mem::take(&mut cluster.network) {
        cluster.deliver(envelope).unwrap();
    }
    assert_eq!((cluster.group(1).members().voter_count(), cluster.members[1].queue.len()), (1, 1));
    (0..40).for_each(|_| cluster.tick(1));
    assert_eq!(cluster.group(1).role(), Role::Follower);
    cluster.settle();
    cluster.tick(1);
    assert_eq!(cluster.group(1).role(), Role::Leader);
}

#[test]
fn a_transfer_waits_until_its_target_has_applied_the_change() {
    let mut cluster = led(2, 1, Setup::default());
    change(&mut cluster, [&[0], &[], &[1]]);
    cluster.propose_members(0, [&[1], &[0], &[]]).unwrap();
    cluster.persist_one(0);
    for envelope in std::mem::take(&mut cluster.network) {
        cluster.deliver(envelope).unwrap();
    }
    let to_replica = cluster.members[1].replica.0;
    let message =
        RaftMessage { kind: RaftKind::TimeoutNow as i32, term: 1, to_replica, ..RaftMessage::default() };
    cluster.deliver(Envelope { from: 0, to: 1, message }).unwrap();
    cluster.tick(1);
    assert!(cluster.group(1).has_pending_members() && cluster.group(1).role() == Role::Follower);
    cluster.settle();
    cluster.tick(1);
    cluster.settle();
    assert_eq!(cluster.group(1).role(), Role::Leader);
}

#[test]
fn members_become_durable_without_further_writes() {
    let mut cluster = led(2, 1, Setup::default());
    change(&mut cluster, [&[0], &[], &[1]]);
    assert!(!cluster.group(0).are_members_durable());
    pass(&mut cluster, 30);
    assert!(cluster.group(0).are_members_durable());
    cluster.crash(0);
    cluster.start(0);
    assert_eq!(cluster.group(0).members().index, 2);
}

#[test]
fn strangers_neither_count_nor_displace_the_leader() {
    let mut cluster = Cluster::new(Setup::default());
    let message = |kind: RaftKind, term| RaftMessage { kind: kind as i32, term, ..RaftMessage::default() };
    cluster.deliver_alone(0, 9, message(RaftKind::Heartbeat, 2)).unwrap();
    for from in 10..200 {
        cluster.deliver_alone(0, from, message(RaftKind::Heartbeat, 1)).unwrap();
        cluster.deliver_alone(0, from, message(RaftKind::AppendResponse, 7)).unwrap();
    }
    assert_eq!((cluster.group(0).leader(), cluster.group(0).term()), (Some(NodeId(9)), 2));
}

const NODES: u64 = 5;

#[derive(Clone, Debug)]
enum Step {
    Any(schedules::Step),
    /// A node proposes the next change towards the goal, if it leads.
    Steer(u64),
    /// Nodes whose bit is set are to vote.
    Goal(u64),
    Pass,
    Replace(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        100 => schedules::step(NODES).prop_map(Step::Any),
        30 => (0..NODES).prop_map(Step::Steer),
        2 => (1..1_u64 << NODES).prop_map(Step::Goal),
        8 => Just(Step::Pass),
        2 => (0..NODES).prop_map(Step::Replace),
    ]
}

/// The next members on the way to the goal. A replica on a replaced disk is dropped before its node returns.
fn next_members(cluster: &Cluster, current: &Members, goal: u64) -> Option<Members> {
    let exists = |replica: &Replica| cluster.replica(replica.node.0) == *replica;
    let mut voters = current.voters.clone();
    let mut outgoing = Vec::new();
    if !current.is_joint() {
        let is_wanted = |replica: &Replica| exists(replica) && (goal >> replica.node.0) & 1 == 1;
        voters = current.all().filter(is_wanted).collect();
        if voters.is_empty() {
            voters = current.voters.iter().copied().filter(exists).collect();
        }
        voters.sort_unstable();
        if voters != current.voters {
            outgoing.clone_from(&current.voters);
        }
    }
    let votes = |node: u64| voters.iter().chain(&outgoing).any(|voter| voter.node.0 == node);
    let learners = (0..NODES).filter(|node| !votes(*node)).map(|node| cluster.replica(node)).collect();
    let next = Members { voters, outgoing, learners, ..current.clone() };
    (next != *current).then_some(next)
}

fn steer(cluster: &mut Cluster, node: u64, goal: u64) {
    let Some(group) = &cluster.members[node as usize].group else { return };
    if let Some(next) = next_members(cluster, group.members(), goal) {
        let result = cluster.with(node, |group| group.propose_members(next));
        assert!(!matches!(result, Some(Err(raft_group::ProposeError::InvalidMembers { .. }))), "{result:?}");
    }
}

/// Whether the group keeps its quorum without this node's disk, under any members that a replica may still use.
fn can_lose(cluster: &Cluster, node: u64) -> bool {
    let newest = cluster.members_at(u64::MAX);
    let agrees = |node: u64| {
        let group = cluster.members[node as usize].group.as_ref();
        group.is_some_and(|group| {
            *group.members() == newest && group.are_members_durable() && !group.has_pending_members()
        })
    };
    let is_whole = newest.all().all(|member| cluster.replica(member.node.0) == member);
    is_whole && !newest.is_joint() && newest.is_quorum(|other| other.0 != node) && (0..NODES).all(agrees)
}

/// Heals the cluster, and checks that it reaches the goal.
fn reach(cluster: &mut Cluster, goal: u64) {
    (0..NODES).for_each(|node| cluster.start(node));
    for _ in 0..120 {
        pass(cluster, 1);
        for node in 0..NODES {
            steer(cluster, node, goal);
            if std::mem::take(&mut cluster.members[node as usize].wants_checkpoint) {
                cluster.checkpoint(node);
            }
        }
    }
    cluster.assert_safe();
    let newest = cluster.members_at(u64::MAX);
    let voters: Vec<Replica> =
        (0..NODES).filter(|node| (goal >> node) & 1 == 1).map(|node| cluster.replica(node)).collect();
    assert!(newest.voters == voters && !newest.is_joint(), "{newest:?} instead of {voters:?}");
    for node in 0..NODES {
        assert_eq!(cluster.group(node).applied_index(), cluster.committed.len() as u64, "node {node}");
    }
}

fn run(founders: u64, seed: u64, steps: &[Step]) -> Cluster {
    let mut cluster = Cluster::new(Setup { founders: Some(founders), ..schedules::setup(NODES, seed) });
    let (mut reads, mut goal) = (Reads::default(), 0b111);
    for step in steps {
        match *step {
            Step::Any(ref step) => schedules::apply(&mut cluster, &mut reads, step),
            Step::Steer(node) => steer(&mut cluster, node, goal),
            Step::Goal(next) => goal = next,
            Step::Pass => pass(&mut cluster, 2),
            Step::Replace(node) if can_lose(&cluster, node) => cluster.replace_disk(node),
            Step::Replace(_) => {}
        }
        reads.check(&mut cluster);
        cluster.assert_safe();
    }
    reach(&mut cluster, goal);
    cluster
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn no_schedule_of_changes_breaks_safety_or_ends_progress(
        seed in any::<u32>(),
        founders in prop_oneof![Just(1_u64), Just(3)],
        steps in prop::collection::vec(step(), 1..600),
    ) {
        let first = run(founders, seed.into(), &steps);
        prop_assert!(first.trace == run(founders, seed.into(), &steps).trace, "two runs from one seed differ");
    }
}

/// The schedules change the members before the cluster is healed, which takes at most six changes.
#[test]
fn schedules_reach_many_changes() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut most = 0;
    for seed in 0..10 {
        let steps = prop::collection::vec(step(), 600).new_tree(&mut runner).unwrap().current();
        let cluster = run(1, seed, &steps);
        let is_change = |(_, entry): &&(u64, types::Entry)| types::members::is_members_entry(&entry.data);
        most = most.max(cluster.committed.values().filter(is_change).count());
    }
    assert!(most > 6, "{most}");
}

/// Each new disk replays a log, or gets a snapshot, from a time when its node number had another ID.
#[test]
fn one_voter_becomes_five_and_then_one_on_new_disks() {
    for log_cache_bytes_max in [0, 1 << 20] {
        let setup = Setup { founders: Some(1), log_cache_bytes_max, ..schedules::setup(NODES, 1) };
        let mut cluster = Cluster::new(Setup { lagging_bytes_max: 0, ..setup });
        reach(&mut cluster, 0b00111);
        for replaced in 0..NODES {
            reach(&mut cluster, 0b11111);
            (0..NODES).for_each(|node| cluster.checkpoint(node));
            cluster.replace_disk(replaced);
        }
        reach(&mut cluster, 0b11100);
        reach(&mut cluster, 0b10000);
        assert_eq!(cluster.trace.contains("reset: Some"), log_cache_bytes_max == 0);
    }
}
