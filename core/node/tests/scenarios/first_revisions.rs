//! Keyspaces that are created again under the name of a deleted one.

use keyspace::{Command, Expect, LeaseCommand, LeaseOutcome, Outcome};
use node::{CatalogOp, Op, ReplyBody};
use types::{Contract, Limits, NodeId, contract::Replication};

use super::keyspaces::{call, created};
use crate::cluster::{Answer, Cluster, put};

fn outcome(answer: Answer) -> Outcome {
    match answer.expect("it is answered").body {
        ReplyBody::Outcome(outcome) => outcome,
        other => panic!("not the answer to a write: {other:?}"),
    }
}

fn put_if(revision: u64) -> Op {
    let expect = Expect::Revision(revision);
    Op::Command(Command::Put { key: "k".into(), value: "late".into(), expect, lease: None })
}

/// A client of the old keyspace writes to the new keyspace, with a condition on a revision of the old one.
fn old_tags_never_match(contract: Contract) {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    let create = || Op::Catalog(CatalogOp::Create(contract));
    created(call(&mut cluster, NodeId(0), "orders", create()));
    let Outcome::Put { revision: first, .. } =
        outcome(call(&mut cluster, NodeId(1), "orders", put("k", "v")))
    else {
        panic!("it is a put")
    };
    assert_eq!(first, 1);
    let mut highest = first;
    for round in 0..3 {
        call(&mut cluster, NodeId(round % 3), "orders", Op::Catalog(CatalogOp::Delete { version: None }))
            .expect("it exists");
        created(call(&mut cluster, NodeId((round + 1) % 3), "orders", create()));
        let again = outcome(call(&mut cluster, NodeId(2), "orders", put("k", "w")));
        let Outcome::Put { revision, .. } = again else { panic!("{again:?}") };
        assert!(revision > highest, "{revision} after {highest}");
        let late = outcome(call(&mut cluster, NodeId(0), "orders", put_if(highest)));
        assert!(matches!(late, Outcome::Conflict { .. }), "{late:?}");
        assert!(matches!(
            outcome(call(&mut cluster, NodeId(0), "orders", put_if(revision))),
            Outcome::Put { .. }
        ));
        highest = revision + 1;
        // The state on disk gives the same result.
        let files = cluster.kill(NodeId(round));
        cluster.boot(NodeId(round), files);
        cluster.elect();
        cluster.run_ms(1_000);
    }
    let states: Vec<_> =
        (0..3).map(|node| cluster.machines[&NodeId(node)].node.keyspace_group("orders")).collect();
    let group = states[0].clone().expect("it exists");
    if contract.replication == Replication::Raft {
        let state = |node| cluster.machines[&NodeId(node)].node.group_state(group);
        assert!(state(0) == state(1) && state(1) == state(2));
    }
}

#[test]
fn tags_of_a_deleted_keyspace_hold_no_more() {
    old_tags_never_match(Contract::default());
}

#[test]
fn tags_of_a_deleted_paxos_keyspace_hold_no_more() {
    old_tags_never_match(Contract { replication: Replication::Paxos, ..Contract::default() });
}

#[test]
fn tags_of_a_deleted_sharded_keyspace_hold_no_more() {
    old_tags_never_match(Contract { shards: 4, ..Contract::default() });
}

/// Returns the outcomes of a command in three successive keyspaces of one name.
fn in_each_life(command: &Command) -> [Outcome; 3] {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    [0, 1, 2].map(NodeId).map(|at| {
        created(call(&mut cluster, at, "jobs", Op::Catalog(CatalogOp::Create(Contract::default()))));
        let outcome = outcome(call(&mut cluster, at, "jobs", Op::Command(command.clone())));
        call(&mut cluster, at, "jobs", Op::Catalog(CatalogOp::Delete { version: None })).expect("it exists");
        outcome
    })
}

#[test]
fn lease_ids_of_a_deleted_keyspace_are_not_granted_again() {
    let grant =
        Command::Lease(LeaseCommand::Grant { id: None, ttl_ms: 60_000, beside: Vec::new(), owner: None });
    let ids = in_each_life(&grant).map(|outcome| match outcome {
        Outcome::Lease(LeaseOutcome::Granted { id, .. }) => id,
        other => panic!("{other:?}"),
    });
    assert!(ids.is_sorted_by(|old, new| old < new), "{ids:?}");
}

#[test]
fn stream_ids_of_a_deleted_keyspace_are_not_used_again() {
    let create = stream::Change::Create { stream: "s".into(), contract: Box::default() };
    let ids = in_each_life(&Command::Stream(create.into())).map(|outcome| match outcome {
        Outcome::Stream { result: Ok(stream::ChangeResult::Stream(stream)), .. } => stream.id,
        other => panic!("{other:?}"),
    });
    assert!(ids.is_sorted_by(|old, new| old < new), "{ids:?}");
}
