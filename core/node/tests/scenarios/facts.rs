//! Facts of doors: the same on every node, changed as a compare-and-set, out of reach of a keyspace's clients.

use node::{CatalogAnswer, CatalogOp, Fact, FactOp, META_NAME, Op, ReplyBody};
use types::{Applied, ErrorCode, Limits, NodeId};

use super::keyspaces::{another, call, meta_leader};
use crate::cluster::{Answer, Cluster, get, put};

const NAME: &str = "etcd/default";

fn record(value: &str, revision: u64) -> Op {
    Op::Catalog(CatalogOp::Fact(FactOp::Put { value: value.into(), revision }))
}

fn fact(answer: Answer) -> Fact {
    match answer.expect("it succeeds").body {
        ReplyBody::Catalog(CatalogAnswer::Fact(fact)) => fact,
        other => panic!("not the answer about a fact: {other:?}"),
    }
}

#[test]
fn every_node_knows_what_one_recorded_and_nobody_overwrites_another() {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    let at = another(meta_leader(&cluster));
    let asked = |cluster: &mut Cluster, op| fact(call(cluster, at, NAME, Op::Catalog(CatalogOp::Fact(op))));
    assert_eq!(asked(&mut cluster, FactOp::Get), Fact::default());
    assert_eq!(asked(&mut cluster, FactOp::Revision), Fact::default());
    assert!(cluster.machines[&at].node.facts().expect("it is read").is_empty());

    let first = fact(call(&mut cluster, at, NAME, record("one", 0))).revision;
    for stale in [0, first + 1] {
        let refused =
            call(&mut cluster, at, NAME, record("two", stale)).expect_err("it is not of this revision");
        assert_eq!((refused.code, refused.applied), (ErrorCode::Conflict, Applied::NotApplied));
        assert_eq!(refused.current_revision, Some(first));
    }
    let second = fact(call(&mut cluster, at, NAME, record("two", first))).revision;
    let newest = Fact { revision: second, value: b"two".to_vec() };
    assert_eq!(asked(&mut cluster, FactOp::Get), newest);
    assert_eq!(asked(&mut cluster, FactOp::Revision), Fact { value: Vec::new(), ..newest.clone() });

    cluster.run_ms(500);
    for machine in cluster.machines.values() {
        let facts = machine.node.facts().expect("it is read");
        assert_eq!(facts.get(NAME), Some(&newest));
        assert!(machine.node.facts_revision() >= second);
    }
    // Clients cannot address the meta group as a keyspace, not even to reach facts.
    for op in [get("doors/etcd/default"), put("doors/etcd/default", "mine")] {
        let refused = call(&mut cluster, NodeId(0), META_NAME, op).expect_err("it is no keyspace");
        assert_eq!(refused.code, ErrorCode::KeyspaceNotFound);
    }
}
