//! Strong reads at followers: the follower answers once the leader has returned the index to reach. The leader answers
//! where that does not help.

use keyspace::QueryAnswer;
use node::{Reply, ReplyBody};
use types::{Guarantee, Limits, NodeId, Role};

use crate::cluster::{Answer, Cluster, get, put};

fn shown(answer: &Answer) -> (&Reply, &[u8]) {
    let reply = answer.as_ref().expect("a majority serves");
    match &reply.body {
        ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) => (reply, &row.value),
        other => panic!("{other:?}"),
    }
}

fn cluster() -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    cluster.call(leader, put("k", "old")).expect("it leads");
    cluster.run_ms(40);
    (cluster, leader, NodeId((leader.0 + 1) % 3))
}

#[test]
fn a_follower_answers_once_a_majority_has_confirmed_the_leader() {
    let (mut cluster, leader, follower) = cluster();
    let read = cluster.call(follower, get("k"));
    let (reply, value) = shown(&read);
    assert_eq!(value, b"old");
    let receipt = &reply.receipt;
    assert_eq!((receipt.served_by, receipt.role), (follower, Role::Follower));
    assert_eq!((receipt.delivered, receipt.acks.got), (Guarantee::Linearizable, 2));
    // Without the others the leader is not confirmed, and the follower does not answer for it.
    let other = NodeId(3 - leader.0 - follower.0);
    cluster.cut.extend([(follower, leader), (other, leader)]);
    let asked = cluster.ask(follower, get("k"), 300);
    cluster.run_ms(400);
    cluster.answer(follower, asked).expect("its deadline passed").as_ref().expect_err("nobody confirmed");
}

#[test]
fn a_follower_that_is_behind_has_the_leader_answer() {
    let (mut cluster, leader, follower) = cluster();
    cluster.slow.insert(follower);
    cluster.call(leader, put("k", "new")).expect("two of three have it");
    let asked = cluster.ask(follower, get("k"), 5_000);
    cluster.run_ms(100);
    assert!(cluster.answer(follower, asked).is_none(), "its own state is old");
    cluster.run_ms(300);
    let (reply, value) = shown(cluster.answer(follower, asked).expect("it went to the leader"));
    assert_eq!(value, b"new");
    assert_eq!((reply.receipt.served_by, reply.receipt.role), (leader, Role::Leader));
    assert_eq!(reply.receipt.attempts, 2);
}

#[test]
fn a_read_that_arrives_during_a_round_is_confirmed_before_the_next_tick() {
    let (mut cluster, leader, _) = cluster();
    let (node, mut outputs) = (&mut cluster.machines.get_mut(&leader).unwrap().node, Vec::new());
    for token in 1_000..1_005 {
        let (request, deadline_ms) = (node::Request::new("default", get("k")), cluster.now.mono_ms + 1_000);
        node.handle(cluster.now, node::Input::Client { token, request, deadline_ms }).unwrap();
        node.poll(cluster.now, &mut outputs).unwrap();
    }
    assert_eq!(outputs.len(), 2, "one round, with a message for each follower");
    for output in outputs {
        let node::Output::Send { to, message } = output else { panic!("{output:?}") };
        cluster.inject(leader, to, message);
    }
    cluster.settle();
    assert!((1_000..1_005).all(|token| shown(cluster.answer(leader, token).unwrap()).1 == b"old"));
}

#[test]
fn a_follower_of_three_nodes_confirms_the_leader_by_asking() {
    let (mut cluster, leader, follower) = cluster();
    let (request, deadline_ms) = (node::Request::new("default", get("k")), cluster.now.mono_ms + 1_000);
    let mut input = node::Input::Client { token: 1_000, request, deadline_ms };
    for (at, next) in [(follower, leader), (leader, follower)] {
        let (node, mut outputs) = (&mut cluster.machines.get_mut(&at).unwrap().node, Vec::new());
        node.handle(cluster.now, input).unwrap();
        node.poll(cluster.now, &mut outputs).unwrap();
        let Ok([node::Output::Send { to, message }]) = <[_; 1]>::try_from(outputs) else {
            panic!("node {at} sends one message")
        };
        assert_eq!(to, next);
        input = node::Input::Peer { from: at, message };
    }
    let (node, mut outputs) = (&mut cluster.machines.get_mut(&follower).unwrap().node, Vec::new());
    node.handle(cluster.now, input).unwrap();
    node.poll(cluster.now, &mut outputs).unwrap();
    let [node::Output::Reply { result, .. }] = &outputs[..] else { panic!("{outputs:?}") };
    let (reply, value) = shown(result);
    assert_eq!((reply.receipt.delivered, value), (Guarantee::Linearizable, &b"old"[..]));
}

fn two_of_five_read_an_old_value(mut cluster: Cluster) -> bool {
    let leader = cluster.elect();
    reads_an_old_value(cluster, leader, NodeId((leader.0 + 1) % 5))
}

/// Pauses the leader and one follower while the other nodes elect a leader and overwrite a key. Returns whether the
/// follower then reads the old value.
pub fn reads_an_old_value(mut cluster: Cluster, leader: NodeId, follower: NodeId) -> bool {
    cluster.call(leader, put("k", "old")).expect("it leads");
    cluster.run_ms(40);
    let paused = [leader, follower].map(|node| (node, cluster.machines.remove(&node).unwrap()));
    let others: Vec<NodeId> = cluster.machines.keys().copied().collect();
    for (node, other) in others.iter().flat_map(|other| [(leader, *other), (follower, *other)]) {
        cluster.cut.extend([(node, other), (other, node)]);
    }
    let next = cluster.elect();
    cluster.call(next, put("k", "new")).expect("a majority has it");
    cluster.machines.extend(paused);
    let asked = cluster.ask(follower, get("k"), 2_000);
    cluster.run_ms(2_100);
    let answer = cluster.answer(follower, asked).expect("its deadline passed");
    answer.is_ok() && shown(answer).1 == b"old"
}

#[test]
fn a_follower_of_five_nodes_does_not_confirm_the_leader() {
    assert!(!two_of_five_read_an_old_value(Cluster::new(5, Limits::default())));
}

#[cfg(feature = "planted")]
#[test]
fn a_leader_that_one_follower_of_five_confirmed_is_noticed() {
    let cluster = Cluster::planted(5, Limits::default(), types::Planted::FollowerIsMajority);
    assert!(two_of_five_read_an_old_value(cluster), "the bug was not noticed");
}
