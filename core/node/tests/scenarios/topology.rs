//! Nodes join, leave and are replaced while clients use every kind of keyspace.

use keyspace::{Command, Expect, Outcome, QueryAnswer};
use node::{CatalogOp, Input, Op, Options, ReplyBody, WatchEvent, lost_writes::LostItem};
use stream::Change;
use types::{
    Acks, Applied, Contract, ErrorCode, GroupId, Limits, NodeId, ReplicaId, Role,
    contract::{Ack, Read, Replication, Values},
    topology::{Departure, NodeState, TopologyChange},
};
use wire::PeerBody;

use super::{
    follower_reads::reads_an_old_value,
    keyspaces::{call, call_with, created},
    leaderless::accepting,
    lost::{self, depose},
    streams::{append, batches, change, fetch},
    watches::of_prefix,
};
use crate::cluster::{
    Answer, Cluster, get,
    nodes::{INVITATION, change_op, invitation_of},
    put,
};

const KEYSPACES: [&str; 3] = ["default", "paxos", "leaderless"];
const RUNNING: Departure = Departure { is_lost: false, accepts_data_loss: false, allows_below_three: false };
const BELOW_THREE: Departure = Departure { allows_below_three: true, ..RUNNING };
const LOST: Departure = Departure { is_lost: true, accepts_data_loss: true, allows_below_three: true };

/// A cluster with a keyspace of each kind and a stream, and a client that writes to all of them in rounds.
struct Workload {
    cluster: Cluster,
    rounds: u64,
}

impl Workload {
    fn new(size: u64) -> Workload {
        // The log is short, so that new nodes need snapshots.
        let limits = Limits {
            segment_bytes: 256 * 1024,
            log_bytes_per_checkpoint: 16 * 1024,
            log_cache_bytes_max: 16 * 1024,
            ..Limits::default()
        };
        let mut cluster = Cluster::new(size, limits);
        let leader = cluster.elect();
        let paxos = Contract { replication: Replication::Paxos, ..Contract::default() };
        for (name, contract) in [("paxos", paxos), ("leaderless", accepting(Values::Register))] {
            assert!(created(call(&mut cluster, leader, name, Op::Catalog(CatalogOp::Create(contract)))).1);
        }
        let contract = Box::new(stream::Contract { segment_bytes: 16 * 1024, ..stream::Contract::default() });
        cluster.call(leader, change(Change::Create { stream: "s".into(), contract })).unwrap();
        cluster.run_ms(1_000);
        let mut workload = Workload { cluster, rounds: 0 };
        (0..20).for_each(|_| workload.write_round());
        workload
    }

    fn voters(&self) -> Vec<NodeId> {
        self.cluster.topology().goal_voters().iter().map(|voter| voter.node).collect()
    }

    /// Writes to each keyspace and to the stream through an active node. No request fails, or takes a second.
    fn write_round(&mut self) {
        let (voters, key) = (self.voters(), format!("k{}", self.rounds));
        let at = voters[self.rounds as usize % voters.len()];
        let writes = KEYSPACES.map(|name| (name, put(&key, &key)));
        for (name, op) in writes.into_iter().chain([("default", append(2_000))]) {
            let began_ms = self.cluster.now.mono_ms;
            let answer = call(&mut self.cluster, at, name, op);
            assert!(answer.is_ok(), "{key} in {name} at node {at}: {answer:?}");
            assert!(self.cluster.now.mono_ms < began_ms + 1_000, "{key} in {name} at node {at} has paused");
        }
        self.rounds += 1;
    }

    /// Writes until these nodes vote in every group. Then checks that each of them has every write.
    fn settle_on(&mut self, nodes: &[u64]) {
        let (nodes, began): (Vec<NodeId>, _) = (nodes.iter().copied().map(NodeId).collect(), self.rounds);
        while !(self.voters() == nodes && self.cluster.is_settled()) {
            assert!(self.rounds < began + 300, "the change does not end: {:?}", self.cluster.topology());
            self.write_round();
            self.cluster.run_ms(200);
        }
        self.cluster.run_ms(2_000);
        assert_eq!(
            self.cluster.machines.keys().copied().collect::<Vec<_>>(),
            nodes,
            "removed nodes have stopped"
        );
        let of = nodes.len() as u32;
        for at in nodes {
            for round in 0..self.rounds {
                let key = format!("k{round}");
                for name in KEYSPACES {
                    let found = value(&call(&mut self.cluster, at, name, get(&key)));
                    assert_eq!(found.as_deref(), Some(key.as_bytes()), "{name} at node {at}");
                }
                let records = batches(&self.cluster.call(at, fetch(round, 0)));
                assert!(records.is_ok_and(|batches| !batches.is_empty()), "record {round} at node {at}");
            }
            let acks = self.cluster.call(at, put("receipt", "v")).unwrap().receipt.acks;
            assert_eq!((acks.required, acks.of), (of / 2 + 1, of));
        }
        assert_eq!(self.cluster.differences, 0);
    }
}

fn value(answer: &Answer) -> Option<Vec<u8>> {
    match &answer.as_ref().expect("it is read").body {
        ReplyBody::Answer(QueryAnswer::Get { row, .. }) => row.as_ref().map(|row| row.value.clone()),
        other => panic!("not the answer to a get: {other:?}"),
    }
}

fn has_caught_up(cluster: &Cluster, node: NodeId) -> bool {
    let index =
        |node: NodeId| cluster.machines[&node].node.raft(cluster.group()).map(|raft| raft.applied_index());
    index(node) == index(cluster.leader().expect("a node leads"))
}

/// Three voters and the learner 3, which has caught up; and the leader.
fn with_learner() -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    cluster.call(leader, put("k", "v")).unwrap();
    cluster.add_node(leader, NodeId(3), true);
    cluster.run_until("the learner catches up", |cluster| has_caught_up(cluster, NodeId(3)));
    cluster.run_ms(1_000);
    (cluster, leader)
}

#[test]
fn one_node_grows_to_three_and_five_and_shrinks_to_another_one() {
    let mut workload = Workload::new(1);
    workload.cluster.add_node(NodeId(0), NodeId(1), false);
    workload.cluster.run_ms(5_000);
    assert_eq!(workload.voters(), [NodeId(0)], "a second node waits for a third");
    workload.cluster.add_node(NodeId(0), NodeId(2), false);
    workload.settle_on(&[0, 1, 2]);
    assert!(!workload.cluster.voter_counts.contains(&2), "no group has stopped at two voters");
    for node in [3, 4] {
        workload.cluster.add_node(NodeId(1), NodeId(node), false);
    }
    workload.settle_on(&[0, 1, 2, 3, 4]);
    for (leaving, staying) in [([0, 1], &[2, 3, 4][..]), ([2, 3], &[4][..])] {
        for node in leaving {
            workload
                .cluster
                .change_nodes(NodeId(4), TopologyChange::Remove(NodeId(node), BELOW_THREE))
                .unwrap();
        }
        workload.settle_on(staying);
    }
    let disk = workload.cluster.kill(NodeId(4));
    workload.cluster.boot(NodeId(4), disk);
    workload.cluster.elect();
    workload.settle_on(&[4]);
}

#[test]
fn a_leader_is_replaced_without_a_smaller_quorum() {
    let mut workload = Workload::new(3);
    let old = workload.cluster.leader().unwrap();
    workload.cluster.add_node(old, NodeId(3), true);
    let replace = TopologyChange::Replace { node: old, with: NodeId(3), departure: RUNNING };
    workload.cluster.change_nodes(old, replace).unwrap();
    workload.settle_on(&(0..4).filter(|node| *node != old.0).collect::<Vec<_>>());
    assert!(
        workload.cluster.voter_counts.iter().all(|count| *count == 3),
        "{:?}",
        workload.cluster.voter_counts
    );
}

#[test]
fn a_new_disk_joins_under_a_new_replica_id() {
    let mut workload = Workload::new(3);
    let (node, cluster) = (NodeId(2), &mut workload.cluster);
    cluster.run_ms(1_000);
    cluster.kill(node);
    cluster.run_ms(3_000);
    cluster
        .change_nodes(
            NodeId(0),
            TopologyChange::ReplaceDisk { node, new_disk: None, accepts_data_loss: false },
        )
        .unwrap();
    cluster.boot_applicant(node, 0);
    workload.settle_on(&[0, 1, 2]);
    assert_ne!(workload.cluster.machines[&node].node.own_replica().id, ReplicaId::of_founder(node));
    workload.cluster.kill(NodeId(0));
    workload.cluster.run_ms(3_000);
    assert_eq!(
        workload.cluster.call(node, put("after", "v")).unwrap().receipt.acks.got,
        2,
        "the new disk votes"
    );
}

#[test]
fn a_learner_counts_for_no_write_and_no_read() {
    let (mut cluster, leader) = with_learner();
    let all = Options { ack: Some(Ack::All), ..Options::default() };
    let written = call_with(&mut cluster, NodeId(3), "default", put("k", "w"), all).unwrap();
    assert_eq!(written.receipt.acks, Acks { required: 3, got: 3, of: 3, durable: 3 });
    let status = cluster.machines[&leader].node.status(cluster.now);
    let group = status.groups.iter().find(|group| group.keyspace == "default").unwrap();
    assert_eq!((group.voters.len(), &group.learners[..]), (3, &[NodeId(3)][..]));
    assert!(group.replicas.iter().all(|replica| replica.is_learner == (replica.node == NodeId(3))));

    for voter in (0..3).map(NodeId).filter(|node| *node != leader) {
        cluster.isolate(voter);
    }
    let tokens = [get("k"), put("k", "x")].map(|op| cluster.ask(NodeId(3), op, 500));
    cluster.run_ms(600);
    for token in tokens {
        assert!(
            matches!(cluster.answer(NodeId(3), token), Some(Err(_))),
            "a leader and a learner are no quorum"
        );
    }
}

#[test]
fn a_replica_serves_nothing_before_it_has_caught_up() {
    let mut cluster = Cluster::new(3, Limits::default());
    let (leader, node) = (cluster.elect(), NodeId(3));
    cluster.call(leader, put("k", "v")).unwrap();
    cluster.deaf = Some((node, cluster.group()));
    cluster.add_node(leader, node, false);
    cluster.run_until("the node has joined", |cluster| !cluster.machines[&node].node.is_joining());
    let watch = Input::Watch { token: 9_000, request: of_prefix("k", None) };
    cluster.machines.get_mut(&node).unwrap().node.handle(cluster.now, watch).unwrap();
    let eventual = Options { read: Some(Read::Eventual), ..Options::default() };
    let refused = call_with(&mut cluster, node, "default", get("k"), eventual.clone()).unwrap_err();
    assert_eq!(refused.applied, Applied::NotApplied);
    assert!(cluster.machines[&node].watched.is_empty());
    assert_eq!(cluster.topology().nodes[&node].state, NodeState::Learner);

    cluster.deaf = None;
    cluster.run_until("the node is promoted", Cluster::is_settled);
    let read = call_with(&mut cluster, node, "default", get("k"), eventual);
    assert_eq!((value(&read), read.unwrap().receipt.served_by), (Some(b"v".to_vec()), node));
    assert!(matches!(cluster.machines[&node].watched[&9_000][0], WatchEvent::Started { .. }));
}

#[test]
fn a_learner_votes_only_after_its_hash_has_matched() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    cluster.catch_comparisons = true;
    cluster.add_node(leader, NodeId(3), false);
    cluster.run_until("the node is active", |cluster| cluster.topology().goal_voters().len() == 4);
    cluster.run_ms(3_000);
    assert!(
        cluster
            .sent
            .iter()
            .any(|(_, to, sent)| *to == NodeId(3) && matches!(sent.body, Some(PeerBody::Compare(_))))
    );
    assert!(!cluster.voter_counts.contains(&4));
    cluster.catch_comparisons = false;
    cluster.run_until("the node votes", Cluster::is_settled);
}

/// Removes a deposed leader as lost. Returns whether a later leader lists exactly the bound of that node's writes.
fn keeps_the_bound(cluster: Cluster) -> bool {
    let (mut cluster, old, new) = depose(cluster);
    cluster.kill(old);
    cluster.change_nodes(new, TopologyChange::Remove(old, LOST)).unwrap();
    cluster.run_until("the node is removed", Cluster::is_settled);
    // A later leader has never seen the lost node as a member.
    let other = cluster.machines.keys().copied().find(|node| *node != new).unwrap();
    cluster.machines.get_mut(&new).unwrap().node.transfer_leadership("default", other).unwrap();
    cluster.run_ms(4_000);
    assert_eq!(cluster.leader(), Some(other));
    let listed = cluster.machines[&other].node.known_lost().unwrap();
    matches!(&listed[..], [LostItem::Bound(bound)] if bound.nodes == [old])
}

#[test]
fn the_bound_of_lost_writes_outlasts_the_lost_node() {
    assert!(keeps_the_bound(Cluster::new(3, lost::limits())));
}

/// Returns whether a learner reads an old value through a deposed leader.
fn a_learner_reads_an_old_value(mut cluster: Cluster) -> bool {
    let leader = cluster.elect();
    cluster.add_node(leader, NodeId(3), true);
    cluster.run_until("the learner catches up", |cluster| has_caught_up(cluster, NodeId(3)));
    cluster.run_ms(1_000);
    reads_an_old_value(cluster, leader, NodeId(3))
}

#[test]
fn a_learner_does_not_confirm_a_deposed_leader() {
    assert!(!a_learner_reads_an_old_value(Cluster::new(3, Limits::default())));
}

fn create_paxos_keyspace(cluster: &mut Cluster) {
    let (leader, paxos) =
        (cluster.elect(), Contract { replication: Replication::Paxos, ..Contract::default() });
    assert!(created(call(cluster, leader, "paxos", Op::Catalog(CatalogOp::Create(paxos)))).1);
    cluster.run_ms(1_000);
}

/// Writes the key of the Paxos keyspace. Returns its revision.
fn decide(cluster: &mut Cluster, at: NodeId, value: &str) -> u64 {
    match call(cluster, at, "paxos", put("k", value)).expect("a majority accepts it").body {
        ReplyBody::Outcome(Outcome::Put { revision, .. }) => revision,
        other => panic!("not the answer to a put: {other:?}"),
    }
}

/// Deletes a Paxos key on a sole node, and creates it again on two new nodes. Returns whether its revision repeats.
fn new_acceptors_repeat_a_revision(mut cluster: Cluster) -> bool {
    create_paxos_keyspace(&mut cluster);
    let first = decide(&mut cluster, NodeId(0), "first");
    let delete = Op::Command(Command::Delete { key: "k".into(), expect: Expect::Anything });
    call(&mut cluster, NodeId(0), "paxos", delete).unwrap();
    // The acceptor removes the register meanwhile.
    cluster.run_ms(4_000);
    for node in [1, 2] {
        cluster.add_node(NodeId(0), NodeId(node), false);
    }
    cluster.run_until("the nodes vote", Cluster::is_settled);
    cluster.run_ms(1_000);
    cluster.kill(NodeId(0));
    decide(&mut cluster, NodeId(1), "again") <= first
}

#[test]
fn new_acceptors_adopt_the_floor() {
    assert!(!new_acceptors_repeat_a_revision(Cluster::new(1, Limits::default())));
}

#[test]
fn the_old_acceptors_divide_the_keys_of_a_move() {
    const KEYS: u64 = 900;
    let mut cluster = Cluster::new(3, Limits::default());
    create_paxos_keyspace(&mut cluster);
    for key in 0..KEYS {
        call(&mut cluster, NodeId(0), "paxos", put(&key.to_string(), "v")).unwrap();
    }
    cluster.add_node(NodeId(0), NodeId(3), false);
    cluster.run_until("the node votes", Cluster::is_settled);
    let [old, new] =
        [0, 3].map(|node| cluster.machines[&NodeId(node)].node.status(cluster.now).paxos.remove(0));
    assert_eq!((new.keys, new.state_hash), (KEYS, old.state_hash));
    // Each decision logs a promise and a register.
    assert!(new.last_index < 3 * KEYS, "{} entries", new.last_index);
}

/// Lets a node miss the growth from three nodes to five. Returns whether it reads an old value from two old acceptors.
fn a_lagging_proposer_reads_an_old_value(mut cluster: Cluster) -> bool {
    create_paxos_keyspace(&mut cluster);
    decide(&mut cluster, NodeId(0), "old");
    let follows = |node: &NodeId| {
        let role = |group| cluster.machines[node].node.raft(group).unwrap().role();
        [GroupId::META, cluster.group()].map(role) == [Role::Follower; 2]
    };
    let lagging = (0..3).map(NodeId).find(follows).expect("two groups have at most two leaders");
    let [near, far] = [1, 2].map(|distance| NodeId((lagging.0 + distance) % 3));
    cluster.deaf = Some((lagging, GroupId::META));
    for node in [3, 4] {
        cluster.add_node(far, NodeId(node), false);
    }
    cluster.run_until("the move ends", |cluster| {
        let topology = cluster.topology();
        topology.last_stage().len() == 5 && !topology.is_moving
    });
    cluster.run_ms(1_000);
    for other in [far, NodeId(3), NodeId(4)] {
        cluster.cut.extend([(lagging, other), (other, lagging), (near, other), (other, near)]);
    }
    decide(&mut cluster, far, "new");
    let answer = call(&mut cluster, lagging, "paxos", get("k"));
    answer.is_ok() && value(&answer).as_deref() == Some(&b"old"[..])
}

#[test]
fn acceptors_ignore_a_proposer_that_missed_a_move() {
    assert!(!a_lagging_proposer_reads_an_old_value(Cluster::new(3, Limits::default())));
}

#[cfg(feature = "planted")]
mod planted {
    use types::Planted;

    use super::*;

    fn with(size: u64, bug: Planted) -> Cluster {
        Cluster::planted(size, Limits::default(), bug)
    }

    #[test]
    fn a_bound_that_ends_with_the_removal_is_noticed() {
        assert!(!keeps_the_bound(Cluster::planted(3, lost::limits(), Planted::BoundEndsWithRemoval)));
    }

    #[test]
    fn a_leader_that_a_learner_confirmed_is_noticed() {
        assert!(a_learner_reads_an_old_value(with(3, Planted::LearnerConfirmsRead)));
    }

    #[test]
    fn a_floor_that_is_not_adopted_is_noticed() {
        assert!(new_acceptors_repeat_a_revision(with(1, Planted::FloorNotAdopted)));
    }

    #[test]
    fn an_unchecked_generation_is_noticed() {
        assert!(a_lagging_proposer_reads_an_old_value(with(3, Planted::GenerationNotChecked)));
    }
}

#[test]
fn changes_that_would_cost_a_quorum_are_refused() {
    let (mut cluster, _) = with_learner();
    let before = cluster.topology();
    let refuse = |cluster: &mut Cluster, change: TopologyChange, reason: &str| {
        let problem = cluster.change_nodes(NodeId(0), change).unwrap_err();
        assert!(problem.applied == Applied::NotApplied && problem.message.contains(reason), "{problem:?}");
    };
    refuse(&mut cluster, TopologyChange::Remove(NodeId(1), RUNNING), "fewer than three voters");
    refuse(&mut cluster, TopologyChange::Remove(NodeId(1), LOST), "its disk is not lost");
    refuse(&mut cluster, invitation_of(NodeId(1), false), "a member already");
    refuse(&mut cluster, TopologyChange::Promote(NodeId(9)), "not a member");
    cluster.kill(NodeId(2));
    cluster.run_ms(3_000);
    refuse(&mut cluster, TopologyChange::Remove(NodeId(1), BELOW_THREE), "no majority");
    refuse(&mut cluster, TopologyChange::Remove(NodeId(2), BELOW_THREE), "cannot hand over");
    assert_eq!(cluster.topology(), before);
}

#[test]
fn only_an_invited_disk_joins() {
    let mut cluster = Cluster::new(3, Limits::default());
    let (leader, node) = (cluster.elect(), NodeId(3));
    cluster.change_nodes(leader, invitation_of(node, false)).unwrap();
    cluster.boot_applicant(node, INVITATION + 1);
    cluster.run_ms(2_000);
    assert_eq!(cluster.topology().replica_of(node), None);
    assert_eq!(cluster.call(node, get("k")).unwrap_err().code, ErrorCode::Unavailable);
}

/// Gives two changes to two nodes before either is committed. Returns whether each succeeded.
fn at_once(cluster: &mut Cluster, changes: [TopologyChange; 2]) -> [bool; 2] {
    let operators = [(NodeId(0), 9_000), (NodeId(1), 9_001)];
    for ((at, token), change) in operators.into_iter().zip(changes) {
        let (request, deadline_ms) = (node::Request::new("", change_op(change)), cluster.now.mono_ms + 5_000);
        let machine = cluster.machines.get_mut(&at).unwrap();
        machine.node.handle(cluster.now, Input::Client { token, request, deadline_ms }).unwrap();
    }
    cluster.run_ms(1_000);
    operators
        .map(|(at, token)| cluster.machines.get_mut(&at).unwrap().answers.remove(&token).unwrap().is_ok())
}

#[test]
fn two_operators_at_once_lose_nothing_and_break_no_rule() {
    let mut cluster = Cluster::new(4, Limits::default());
    cluster.elect();
    assert_eq!(at_once(&mut cluster, [4, 5].map(|node| invitation_of(NodeId(node), false))), [true; 2]);
    assert_eq!(cluster.topology().invitations.keys().copied().collect::<Vec<_>>(), [NodeId(4), NodeId(5)]);
    let removed = at_once(&mut cluster, [2, 3].map(|node| TopologyChange::Remove(NodeId(node), RUNNING)));
    assert_ne!(removed[0], removed[1], "the second removal would leave two voters");
    cluster.run_until("the node has left", Cluster::is_settled);
    assert_eq!(cluster.machines.len(), 3);
}

fn creation_with(replicas: u32) -> Op {
    Op::Catalog(CatalogOp::Create(Contract { replicas: Some(replicas), ..accepting(Values::Register) }))
}

#[test]
fn a_creation_counts_only_the_nodes_that_stay() {
    let mut cluster = Cluster::new(5, Limits::default());
    cluster.elect();
    // Without checkpoints the first move does not end, so the last stage keeps the node of the second removal.
    cluster.full.extend((0..5).map(NodeId));
    assert_eq!(
        at_once(&mut cluster, [3, 4].map(|node| TopologyChange::Remove(NodeId(node), RUNNING))),
        [true; 2]
    );
    assert_eq!(cluster.topology().size(), 4);
    let refused = call(&mut cluster, NodeId(0), "fixed", creation_with(4)).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::InvalidArgument, Applied::NotApplied));
    cluster.full.clear();
    assert!(created(call(&mut cluster, NodeId(0), "fixed", creation_with(3))).1);
}

#[test]
fn a_creation_and_a_removal_at_once_do_not_both_succeed() {
    for (creator, remover) in [(0, 0), (0, 1), (1, 0), (1, 2), (2, 1)] {
        let mut cluster = Cluster::new(4, Limits::default());
        cluster.elect();
        let removal = change_op(TopologyChange::Remove(NodeId(3), RUNNING));
        let (operators, deadline_ms) =
            ([(NodeId(remover), 9_000), (NodeId(creator), 9_001)], cluster.now.mono_ms + 5_000);
        for ((at, token), op) in operators.into_iter().zip([removal, creation_with(4)]) {
            let input = Input::Client { token, request: node::Request::new("fixed", op), deadline_ms };
            cluster.machines.get_mut(&at).unwrap().node.handle(cluster.now, input).unwrap();
        }
        cluster.run_ms(3_000);
        let succeeded = operators.map(|(at, token)| cluster.machines[&at].answers[&token].is_ok());
        assert_ne!(succeeded[0], succeeded[1], "created at node {creator}, removed at node {remover}");
    }
}
