//! Lanes: a node that works on several shards at once gives the same answers as a node with one lane.

use std::collections::BTreeSet;

use keyspace::QueryAnswer;
use node::{CatalogOp, Input, Op, Options, Reply, ReplyBody, Request};
use types::{Contract, ErrorCode, Limits, NodeId, contract::OnPartition};

use super::keyspaces::{call, call_with};
use crate::cluster::{Cluster, get, put};

/// Starts the cluster with lanes and the keyspace `wide`. Returns the leader of the default keyspace too.
fn wide(cluster: Cluster, backwards: bool) -> (Cluster, NodeId) {
    let mut cluster = cluster.with_lanes(backwards);
    let leader = cluster.elect();
    let contract = Contract { shards: 4, ..Contract::default() };
    call(&mut cluster, leader, "wide", Op::Catalog(CatalogOp::Create(contract))).expect("it can be kept");
    cluster.run_ms(3_000);
    (cluster, leader)
}

/// Gives all operations to one node before its next poll, and returns their tokens.
fn ask_together(cluster: &mut Cluster, at: NodeId, first: u64, ops: impl Iterator<Item = Op>) -> Vec<u64> {
    let (now, machine) = (cluster.now, cluster.machines.get_mut(&at).expect("it runs"));
    let ask = |(token, op)| {
        let input =
            Input::Client { token, request: Request::new("wide", op), deadline_ms: now.mono_ms + 1_000 };
        machine.node.handle(now, input).expect("no node fails");
        token
    };
    let tokens = (first..).zip(ops).map(ask).collect();
    // A tick before the poll would make the node handle the requests itself.
    cluster.settle();
    cluster.run_ms(1_100);
    tokens
}

fn value_in(reply: &Reply) -> Option<&[u8]> {
    let ReplyBody::Answer(QueryAnswer::Get { row, .. }) = &reply.body else { return None };
    row.as_ref().map(|row| &row.value[..])
}

/// Writes 40 keys twice in one poll, and reads them in another. Returns the number of right responses, of 120.
fn right_responses(cluster: &mut Cluster, at: NodeId) -> usize {
    let write = |key| ["first", "second"].map(|value| put(&format!("key{key}"), &format!("{value}{key}")));
    let writes = ask_together(cluster, at, 1_000_000, (0..40).flat_map(write));
    let reads = ask_together(cluster, at, 2_000_000, (0..40).map(|key| get(&format!("key{key}"))));
    let is_second = |(key, token): &(usize, u64)| {
        let Some(Ok(reply)) = cluster.answer(at, *token) else { return false };
        value_in(reply) == Some(format!("second{key}").as_bytes())
    };
    let is_done = |token: &u64| matches!(cluster.answer(at, *token), Some(Ok(_)));
    writes.into_iter().filter(is_done).count() + reads.into_iter().enumerate().filter(is_second).count()
}

#[test]
fn requests_of_one_poll_keep_their_order_and_get_distinct_timestamps() {
    [0, 1, 2].map(NodeId).into_iter().for_each(check_order_and_timestamps);
}

fn check_order_and_timestamps(at: NodeId) {
    let (mut cluster, _) = wide(Cluster::new(3, Limits::default()), true);
    assert_eq!(right_responses(&mut cluster, at), 120);
    let receipts =
        (1_000_000..1_000_080).map(|token| &cluster.answer(at, token).unwrap().as_ref().unwrap().receipt);
    let stamps: BTreeSet<_> = receipts.map(|receipt| (receipt.served_by, receipt.hlc)).collect();
    assert_eq!(stamps.len(), 80);
    assert!(cluster.lanes.is_some_and(|lanes| lanes.entries >= 3 * 80));
}

#[test]
fn the_limit_of_waiting_requests_holds_for_all_lanes_together() {
    let limits = Limits { pending_requests_max: 30, ..Limits::default() };
    let (mut cluster, at) = wide(Cluster::new(3, limits), false);
    let tokens = ask_together(&mut cluster, at, 1_000_000, (0..40).map(|key| put(&format!("key{key}"), "v")));
    let is_refused = |token: &&u64| matches!(cluster.answer(at, **token), Some(Err(problem)) if problem.code == ErrorCode::Overloaded);
    assert_eq!(tokens.iter().filter(is_refused).count(), 10);
}

#[test]
fn a_new_write_does_not_overtake_a_write_that_waits_for_the_leader() {
    let mut cluster = Cluster::new(3, Limits::default()).with_lanes(false);
    let leader = cluster.elect();
    let at = NodeId((leader.0 + 1) % 3);
    cluster.delayed.insert(at);
    cluster.call(leader, put("b", "1")).expect("a majority is there");
    let machine = cluster.machines.get_mut(&at).expect("it runs");
    machine.node.handle(cluster.now, Input::PeerDown(leader)).expect("no node fails");
    let first = cluster.ask(at, put("a", "first"), 1_000);
    assert!(cluster.answer(at, first).is_none());
    // The leader's append and the second write arrive before the same poll.
    cluster.delayed.clear();
    cluster.deliver();
    let second = cluster.ask(at, put("a", "second"), 1_000);
    let revision = |token| cluster.answer(at, token).unwrap().as_ref().unwrap().receipt.revision;
    assert_eq!([first, second].map(revision), [Some(2), Some(3)]);
}

#[test]
fn a_read_that_lacks_a_provisional_write_reports_it_as_pending() {
    let mut cluster = Cluster::new(3, Limits::default()).with_lanes(false);
    let at = cluster.elect();
    let contract =
        Contract { on_partition: OnPartition::Degrade, degrade_after_ms: Some(3_000), ..Contract::default() };
    call(&mut cluster, at, "shop", Op::Catalog(CatalogOp::Create(contract))).expect("it can be kept");
    call(&mut cluster, at, "shop", put("a", "old")).expect("a majority is there");
    cluster.isolate(at);
    cluster.run_ms(5_000);
    let options = Options { may_degrade: true, ..Options::default() };
    let written = call_with(&mut cluster, at, "shop", put("a", "new"), options).expect("it is provisional");
    // The node learns that the write is reconciled, but its paused log keeps it from applying the entry.
    cluster.slow.insert(at);
    cluster.cut.clear();
    cluster.run_ms(3_000);
    cluster.slow.clear();
    cluster.poll(at);
    let options =
        Options { read: "eventual".parse().ok(), session: written.receipt.session, ..Options::default() };
    let [before, after] =
        [(), ()].map(|()| call_with(&mut cluster, at, "shop", get("a"), options.clone()).unwrap());
    assert_eq!((value_in(&before), before.receipt.pending), (Some(&b"old"[..]), Some(1)));
    assert_eq!((value_in(&after), after.receipt.pending), (Some(&b"new"[..]), None));
}

/// Pauses one node's log while the replicas are compared between two series of writes. The node then applies both
/// series in one poll.
fn catch_up_across_a_comparison(cluster: Cluster, backwards: bool) -> Cluster {
    let (mut cluster, leader) = wide(cluster, backwards);
    cluster.slow.insert(NodeId((leader.0 + 1) % 3));
    for (value, pause_ms) in [("first", 5_100), ("second", 100)] {
        for key in 0..40 {
            cluster.ask_keyspace(leader, "wide", put(&format!("key{key}"), value), 10_000);
        }
        cluster.run_ms(pause_ms);
    }
    cluster.slow.clear();
    cluster.run_ms(200);
    cluster
}

#[test]
fn backlogs_on_lanes_lead_to_equal_states() {
    let cluster = catch_up_across_a_comparison(Cluster::new(3, Limits::default()), true);
    assert!(cluster.lanes.as_ref().is_some_and(|lanes| lanes.entries >= 20));
    assert_eq!(cluster.differences, 0);
    let first = &cluster.machines[&NodeId(0)].node;
    let groups = first.keyspace_groups("wide").expect("it exists");
    assert_eq!(groups.iter().map(|group| first.group_state(*group).keys).sum::<u64>(), 40);
    for (machine, group) in
        cluster.machines.values().flat_map(|machine| groups.iter().map(move |group| (machine, group)))
    {
        assert_eq!(machine.node.group_state(*group), first.group_state(*group));
    }
}

#[test]
fn the_order_of_the_lanes_changes_no_output() {
    let [forwards, backwards] = [false, true].map(|backwards| {
        let mut cluster = catch_up_across_a_comparison(Cluster::new(3, Limits::default()), backwards);
        right_responses(&mut cluster, NodeId(0));
        let answers: Vec<_> = cluster.machines.values().map(|machine| &machine.answers).collect();
        format!("{answers:?} {:?}", cluster.sent)
    });
    assert!(forwards == backwards, "the answers or the messages differ");
}

#[cfg(feature = "planted")]
#[test]
fn lanes_that_share_numbers_are_noticed() {
    let cluster = Cluster::planted(3, Limits::default(), types::Planted::LanesShareNumbers);
    let (mut cluster, leader) = wide(cluster, true);
    // A follower finds the request for a leader's response by its number.
    let follower = NodeId((leader.0 + 1) % 3);
    assert!(right_responses(&mut cluster, follower) < 120, "the bug was not noticed");
}
