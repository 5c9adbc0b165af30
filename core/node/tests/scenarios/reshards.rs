//! Reshards beside other mechanisms.

use keyspace::{
    Command, LeaseAnswer, LeaseCommand, LeaseQuery, LockWait, Query, QueryAnswer, Restore,
    restore::REVISIONS_SKIPPED,
};
use node::{
    Acquire, CatalogAnswer, CatalogOp, KeyspaceInfo, LockLease, Op, ReplyBody,
    catalog::{ReshardOp, SuccessorContract},
};
use types::{Applied, GroupId, LeaseId, Limits, NodeId, Sharding, shard::split_successor};

use super::{
    keyspaces::{call, created},
    recovery::recover,
};
use crate::cluster::{Cluster, put};

/// A reshard that has paused the keyspace `default`.
pub struct Reshard {
    at: NodeId,
    successor: KeyspaceInfo,
    number: u64,
    /// The highest revision of the old shards.
    revision: u64,
}

fn phase(op: ReshardOp) -> Op {
    Op::Catalog(CatalogOp::Reshard(op))
}

impl Reshard {
    pub fn freeze(cluster: &mut Cluster, at: NodeId, shards: u32) -> Reshard {
        let begin = phase(ReshardOp::Begin(SuccessorContract::Moved(Sharding::xxh3(shards))));
        let (successor, _) = created(call(cluster, at, "default", begin));
        let (_, number) = split_successor(&successor.name).unwrap();
        let frozen = call(cluster, at, "default", phase(ReshardOp::Freeze { number })).unwrap().body;
        let ReplyBody::Catalog(CatalogAnswer::Frozen(old)) = frozen else { panic!("{frozen:?}") };
        Reshard { at, successor, number, revision: old.iter().map(|(_, revision)| *revision).max().unwrap() }
    }

    fn copy(&self, cluster: &mut Cluster, restore: &Restore) {
        for shard in 0..self.successor.contract.shards {
            let op = Op::Command(Command::Restore { shard, restore: restore.clone() });
            call(cluster, self.at, &self.successor.name, op).unwrap();
        }
    }

    fn begin_copy(&self, cluster: &mut Cluster) {
        self.copy(cluster, &Restore::Begin { revision: self.revision + REVISIONS_SKIPPED, replaces: false });
    }

    /// Switches to new shards without keys.
    pub fn switch(self, cluster: &mut Cluster) {
        self.begin_copy(cluster);
        self.copy(cluster, &Restore::End);
        call(
            cluster,
            self.at,
            "default",
            phase(ReshardOp::Switch { number: self.number, awaits_standby: true }),
        )
        .unwrap();
        cluster.run_ms(500);
    }
}

#[test]
fn a_recovery_opens_a_shard_whose_copy_was_lost_and_its_numbers_grow() {
    for has_begun in [false, true] {
        let mut cluster = Cluster::new(3, Limits::default());
        let at = cluster.elect();
        // Together, these reshards skip more terms and revisions than the recovery does.
        for shards in [1, 2].repeat(6) {
            Reshard::freeze(&mut cluster, at, shards).switch(&mut cluster);
        }
        let reshard = Reshard::freeze(&mut cluster, at, 1);
        if has_begun {
            reshard.begin_copy(&mut cluster);
        }
        let group = reshard.successor.group;
        let (leader, _) = cluster.machines[&at].node.leader_of(group).unwrap();
        let survivor = (0..3).map(NodeId).find(|node| ![at, leader].contains(node)).unwrap();
        cluster.deaf = Some((survivor, group));
        reshard.switch(&mut cluster);
        let before = cluster.call(at, put("k", "1")).unwrap().receipt;
        recover(&mut cluster, &[survivor]);
        let after = cluster.call(survivor, put("k", "2")).unwrap().receipt;
        assert!(after.revision > before.revision && after.term > before.term, "{before:?} {after:?}");
    }
}

#[test]
fn a_waiter_that_a_pause_interrupts_leaves_no_place_or_says_so() {
    let acquire = |under| Op::Acquire(Acquire { name: "job".into(), under, value: None, keep_place: false });
    let of_lease = |command| Op::Command(Command::Lease(command));
    let (first, second) = (LeaseId(1), LeaseId(2));
    for (under, applied) in
        [(LockLease::Ttl(600_000), Applied::NotApplied), (LockLease::Lease(second), Applied::Unknown)]
    {
        let mut cluster = Cluster::new(3, Limits::default());
        let at = cluster.elect();
        for id in [first, second] {
            cluster
                .call(
                    at,
                    of_lease(LeaseCommand::Grant {
                        id: Some(id),
                        ttl_ms: 600_000,
                        beside: Vec::new(),
                        owner: None,
                    }),
                )
                .unwrap();
        }
        cluster.call(at, acquire(LockLease::Lease(first))).unwrap();
        let waiter = cluster.ask(at, acquire(under), 5_000);
        Reshard::freeze(&mut cluster, at, 2);
        cluster.run_ms(15_000);
        assert_eq!(cluster.answer(at, waiter).unwrap().as_ref().unwrap_err().applied, applied);
        call(&mut cluster, at, "default", phase(ReshardOp::Cancel { number: None })).unwrap();
        cluster.run_ms(500);
        cluster.call(at, of_lease(LeaseCommand::Revoke { id: first })).unwrap();
        let show = Op::Query(Query::Lease(LeaseQuery::Lock { name: "job".into(), wait: LockWait::No }));
        let shown = cluster.call(at, show).unwrap().body;
        let is_free =
            matches!(shown, ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { holder: None, .. })));
        assert_eq!(is_free, applied == Applied::NotApplied);
    }
}

#[test]
fn numbers_grow_after_a_recovery_that_loses_a_whole_reshard() {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    let (leader, _) = cluster.machines[&at].node.leader_of(GroupId::META).unwrap();
    let survivor = (0..3).map(NodeId).find(|node| ![at, leader].contains(node)).unwrap();
    cluster.deaf = Some((survivor, GroupId::META));
    Reshard::freeze(&mut cluster, at, 1).switch(&mut cluster);
    let before = cluster.call(at, put("k", "1")).unwrap().receipt;
    recover(&mut cluster, &[survivor]);
    call(&mut cluster, survivor, "default", phase(ReshardOp::Cancel { number: None })).unwrap();
    let after = cluster.call(survivor, put("k", "2")).unwrap().receipt;
    assert!(after.revision > before.revision && after.term > before.term, "{before:?} {after:?}");
}
