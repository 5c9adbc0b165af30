//! One key whose acceptors move from the nodes 0, 1 and 2 to the nodes 2, 3 and 4.

use keyspace::{Command, Expect, Outcome};
use paxos::{Change, ChangeOutcome, Operation, RECOVERY_JUMP, Response};
use types::{NodeId, topology::Holders};

use crate::cluster::{Bug, Cluster};

const ALL: [u64; 5] = [0, 1, 2, 3, 4];

fn holders(generation: u64) -> Holders {
    let (old, new) = ([0, 1, 2].map(NodeId).to_vec(), [2, 3, 4].map(NodeId).to_vec());
    match generation {
        0 => Holders::fixed(old),
        1 => Holders { generation, current: new, outgoing: old, needs_all_outgoing: false },
        _ => Holders { generation, ..Holders::fixed(new) },
    }
}

fn follow(cluster: &mut Cluster, nodes: &[u64], holders: &Holders) {
    for node in nodes {
        cluster.members[*node as usize].holders = holders.clone();
        cluster.poll(*node);
    }
}

fn before_the_move(bug: Bug) -> Cluster {
    let mut cluster = Cluster::new(5, bug);
    follow(&mut cluster, &ALL, &holders(0));
    cluster
}

/// Delivers the messages between these nodes, drops the others, and syncs all disks.
fn exchange(cluster: &mut Cluster, nodes: &[u64]) {
    for envelope in std::mem::take(&mut cluster.network) {
        if nodes.contains(&envelope.from) && nodes.contains(&envelope.to) {
            cluster.deliver(envelope);
        }
    }
    ALL.into_iter().for_each(|node| cluster.sync(node));
}

/// The result of an operation at the first of these nodes, which reach only each other; `None` if it gets no quorum.
fn run(cluster: &mut Cluster, nodes: &[u64], operation: Operation) -> Option<Response> {
    cluster.ask(nodes[0], 1, operation);
    for _ in 0..300 {
        exchange(cluster, nodes);
        cluster.now_ms += 10;
        cluster.poll(nodes[0]);
    }
    cluster.forget(nodes[0], 1);
    cluster.network.clear();
    cluster.answers.remove(&1).map(|answer| answer.response)
}

fn put(value: &str) -> Operation {
    let command =
        Command::Put { key: "k".into(), value: value.into(), expect: Expect::Anything, lease: None };
    Operation::Change(Change { command, once: None })
}

fn revision(response: Response) -> u64 {
    match response {
        Response::Changed(ChangeOutcome::Done { outcome: Outcome::Put { revision, .. }, .. }) => revision,
        other => panic!("a put answers {other:?}"),
    }
}

fn write(cluster: &mut Cluster, nodes: &[u64], value: &str) -> Option<u64> {
    run(cluster, nodes, put(value)).map(revision)
}

/// The value that a read finds; empty if the key does not exist.
fn read(cluster: &mut Cluster, nodes: &[u64]) -> Option<String> {
    run(cluster, nodes, Operation::Read).map(|response| match response {
        Response::Found { row, .. } => {
            String::from_utf8(row.map(|row| row.value).unwrap_or_default()).unwrap()
        }
        other => panic!("a read answers {other:?}"),
    })
}

/// Moves the acceptors while node 0 hears nothing.
fn move_without_node_0(cluster: &mut Cluster) {
    follow(cluster, &[1, 2, 3, 4], &holders(1));
    assert!(run(cluster, &[1, 2, 3], Operation::Anew).is_some());
    follow(cluster, &[1, 2, 3, 4], &holders(2));
}

#[test]
fn a_change_during_the_move_needs_both_majorities() {
    let mut cluster = before_the_move(Bug::None);
    assert_eq!(write(&mut cluster, &[0, 1], "a"), Some(1));
    follow(&mut cluster, &ALL, &holders(1));
    assert_eq!(write(&mut cluster, &[0, 1, 2], "b"), None);
    assert_eq!(write(&mut cluster, &[2, 3, 4], "c"), None);
    assert_eq!(
        write(&mut cluster, &[1, 2, 3], "d"),
        Some(2),
        "the ballot promised in advance was not used for b"
    );
}

#[test]
fn a_key_that_is_decided_anew_is_found_by_the_new_acceptors_alone() {
    let mut cluster = before_the_move(Bug::None);
    write(&mut cluster, &[0, 1], "a");
    move_without_node_0(&mut cluster);
    assert_eq!(read(&mut cluster, &[4, 3]).as_deref(), Some("a"));
}

#[test]
fn a_change_in_flight_takes_effect_once_and_without_a_wait() {
    for steps in 0..4 {
        let mut cluster = before_the_move(Bug::None);
        cluster.ask(0, 7, put("a"));
        (0..steps).for_each(|_| exchange(&mut cluster, &ALL));
        assert!(cluster.answers.is_empty());
        follow(&mut cluster, &ALL, &holders(1));
        (0..4).for_each(|_| exchange(&mut cluster, &ALL));
        assert_eq!(revision(cluster.answers.remove(&7).unwrap().response), 1, "after {steps} steps");
        assert_eq!(write(&mut cluster, &ALL, "b"), Some(2));
    }
}

#[test]
fn a_node_that_missed_the_move_reads_nothing_outdated() {
    for (bug, found) in [(Bug::None, None), (Bug::GenerationNotChecked, Some("a"))] {
        let mut cluster = before_the_move(bug);
        write(&mut cluster, &[0, 1, 2], "a");
        move_without_node_0(&mut cluster);
        assert_eq!(write(&mut cluster, &[3, 4], "b"), Some(2));
        assert_eq!(read(&mut cluster, &[0, 1, 2]).as_deref(), found);
    }
}

#[test]
fn a_node_that_is_no_acceptor_proposes_without_its_own_register() {
    let mut cluster = before_the_move(Bug::None);
    assert_eq!(write(&mut cluster, &[4, 0], "none"), None);
    assert_eq!(write(&mut cluster, &[4, 0, 1], "a"), Some(1));
    assert_eq!(read(&mut cluster, &[3, 0, 1]).as_deref(), Some("a"));
    // The new acceptors have no register, as after a deletion that they have forgotten.
    follow(&mut cluster, &ALL, &holders(2));
    assert_eq!(read(&mut cluster, &[0, 3, 4]).as_deref(), Some(""));
}

#[test]
fn a_recovery_finds_the_write_of_any_survivor_and_repeats_no_revision() {
    let mut cluster = before_the_move(Bug::None);
    write(&mut cluster, &[0, 2], "a");
    assert_eq!(write(&mut cluster, &[0, 1], "lost"), Some(2));
    let survivors = holders(2).current;
    let recovery = Holders { generation: 1, outgoing: survivors, needs_all_outgoing: true, ..holders(2) };
    follow(&mut cluster, &[2, 3, 4], &recovery);
    cluster.revisions_above = RECOVERY_JUMP;
    assert_eq!(read(&mut cluster, &[3, 4]), None);
    assert_eq!(read(&mut cluster, &[3, 4, 2]).as_deref(), Some("a"));
    assert_eq!(write(&mut cluster, &[3, 4, 2], "b"), Some(RECOVERY_JUMP + 1));
}
