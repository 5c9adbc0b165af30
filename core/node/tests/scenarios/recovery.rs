//! The recovery from a lost majority: what is kept, which numbers jump, and which plans are refused.

use std::{collections::BTreeMap, sync::Arc};

use keyspace::{
    Command, Keys, LeaseCommand, LeaseOutcome, Outcome, QueryAnswer, Restore,
    restore::{RestoredRow, number_of_time},
};
use node::{
    CatalogOp, Input, Op, ReplyBody, WatchEvent, WatchRequest,
    lost_writes::LostItem,
    recovery::{self, ApplyOutcome, Inspection, Plan, PlanRequest, RecoveryError, StoppedNode},
};
use proptest::prelude::*;
use serde_json::Value;
use storage::{Identity, MemFiles, PeerRecords, Row, Store, StoreOptions, wal};
use stream::{
    Change, ChangeResult, Fetch, FetchPart, GroupSummary, NewRecord, Partition, Refusal, Transactional,
    batch::Header,
};
use types::{
    Contract, DiskId, ErrorCode, GroupId, KnownStart, Limits, NodeId, ReplicaId, Role, Topology,
    contract::{Read, Replication},
    limits::WATCH_BUFFER_BYTES_MAX,
};

use super::keyspaces::{call, created};
use crate::cluster::{Answer, CLUSTER, Cluster, get, put};

/// The time of each recovery, 100 s after the start of its cluster.
const WALL_MS: u64 = 1_700_000_100_000;

/// The disks of a stopped cluster.
pub(super) struct Disks(BTreeMap<NodeId, MemFiles>, Topology);

impl Disks {
    pub fn stop(cluster: &mut Cluster) -> Disks {
        let nodes: Vec<NodeId> = cluster.machines.keys().copied().collect();
        let topology = cluster.topology();
        Disks(nodes.into_iter().map(|node| (node, cluster.kill(node))).collect(), topology)
    }

    pub fn open(&self, node: NodeId) -> StoppedNode {
        let (files, identity) = (&self.0[&node], Identity { cluster: CLUSTER, node });
        let record = self.1.nodes.get(&node);
        StoppedNode {
            identity,
            replica: record.map_or(ReplicaId::of_founder(node), |record| record.replica),
            founders: self.1.founders(),
            start: KnownStart {
                disk: record.and_then(|record| record.disk).unwrap_or(DiskId([node.0 as u8; 16])),
                count: 1,
                boot: 1,
            },
            log: wal::read(files, &identity).expect("the log is read"),
            store: Store::open(Arc::new(files.clone()), StoreOptions { cache_bytes: 1 << 20 })
                .expect("the store opens"),
        }
    }

    fn inspect(&self, survivors: &[NodeId]) -> Vec<Inspection> {
        survivors
            .iter()
            .map(|node| recovery::inspect(self.open(*node), &mut |_| {}).expect("it is read"))
            .collect()
    }

    /// The plan in which all other nodes are lost, as it is read from its file.
    pub fn plan(&self, survivors: &[NodeId]) -> Result<Plan, RecoveryError> {
        let lost = self.0.keys().copied().filter(|node| !survivors.contains(node)).collect();
        let plan = recovery::plan(&self.inspect(survivors), &PlanRequest::new(lost, WALL_MS))?;
        Ok(serde_json::from_str(&serde_json::to_string(&plan).expect("it is plain data"))
            .expect("it is a plan"))
    }

    pub fn apply(&self, node: NodeId, plan: &Plan) -> Result<ApplyOutcome, RecoveryError> {
        recovery::apply(self.open(node), plan, &mut |_| {})
    }

    pub fn start(&self, cluster: &mut Cluster, nodes: &[NodeId]) {
        cluster.cut.clear();
        nodes.iter().for_each(|node| cluster.boot(*node, self.0[node].clone()));
        cluster.run_ms(10_000);
    }
}

pub(super) fn recover(cluster: &mut Cluster, survivors: &[NodeId]) -> Plan {
    let disks = Disks::stop(cluster);
    let plan = disks.plan(survivors).expect("a majority is lost");
    survivors.iter().for_each(|node| assert_eq!(disks.apply(*node, &plan), Ok(ApplyOutcome::Applied)));
    disks.start(cluster, survivors);
    plan
}

/// A cluster with the key `kept`, its leader, and the followers.
fn with_key(mut cluster: Cluster) -> (Cluster, NodeId, Vec<NodeId>) {
    let leader = cluster.elect();
    cluster.call(leader, put("kept", "1")).expect("it is written");
    cluster.run_ms(100);
    let followers = cluster.machines.keys().copied().filter(|node| *node != leader).collect();
    (cluster, leader, followers)
}

/// Cuts a follower off, and waits until the other nodes have a leader for each group.
fn leave_behind(cluster: &mut Cluster, node: NodeId) {
    cluster.isolate(node);
    cluster.run_ms(4_000);
}

fn outcome(answer: Answer) -> Outcome {
    match answer.expect("it is answered").body {
        ReplyBody::Outcome(outcome) => outcome,
        other => panic!("not the answer to a write: {other:?}"),
    }
}

pub(super) fn has_key(cluster: &mut Cluster, at: NodeId, keyspace: &str, key: &str) -> bool {
    match call(cluster, at, keyspace, get(key)).expect("it is read").body {
        ReplyBody::Answer(QueryAnswer::Get { row, .. }) => row.is_some(),
        other => panic!("not the answer to a get: {other:?}"),
    }
}

fn change(cluster: &mut Cluster, at: NodeId, change: Change) -> Result<ChangeResult, Refusal> {
    match outcome(cluster.call(at, Op::Command(Command::Stream(change.into())))) {
        Outcome::Stream { result, .. } => result,
        other => panic!("not the outcome of a stream: {other:?}"),
    }
}

#[test]
fn one_survivor_continues_above_the_lost_numbers() {
    let (mut cluster, leader, followers) = with_key(Cluster::new(3, Limits::default()));
    let (survivor, group) = (followers[0], cluster.group());
    let grant = || {
        Op::Command(Command::Lease(LeaseCommand::Grant {
            id: None,
            ttl_ms: 60_000,
            beside: Vec::new(),
            owner: None,
        }))
    };
    let lease = |answer| match outcome(answer) {
        Outcome::Lease(LeaseOutcome::Granted { id, .. }) => id,
        other => panic!("{other:?}"),
    };
    leave_behind(&mut cluster, survivor);
    let lost_revision = outcome(cluster.call(leader, put("lost", "2"))).revision();
    let lost_lease = lease(cluster.call(leader, grant()));
    let contract = Op::Catalog(CatalogOp::Create(Contract::default()));
    let lost_group = created(call(&mut cluster, leader, "later", contract.clone())).0.group;
    let lost_in_later = outcome(call(&mut cluster, leader, "later", put("k", "v"))).revision();

    let plan = recover(&mut cluster, &[survivor]);
    assert_eq!(plan.raft_groups[&group].last_revision, lost_revision - 1);
    assert!(
        has_key(&mut cluster, survivor, "default", "kept")
            && !has_key(&mut cluster, survivor, "default", "lost")
    );
    assert!(outcome(cluster.call(survivor, put("new", "3"))).revision() > lost_revision + plan.jump / 2);
    assert!(lease(cluster.call(survivor, grant())).0 > lost_lease.0 + plan.jump / 2);
    assert!(created(call(&mut cluster, survivor, "later", contract)).0.group > lost_group);
    assert!(outcome(call(&mut cluster, survivor, "later", put("k", "v"))).revision() > lost_in_later);

    let request = WatchRequest {
        keyspace: "default".into(),
        keys: Keys::One("kept".into()),
        shard: None,
        from: Some(lost_revision + 1),
        prev: false,
        outline: false,
        session: Default::default(),
        buffer_bytes: WATCH_BUFFER_BYTES_MAX,
    };
    let machine = cluster.machines.get_mut(&survivor).expect("it runs");
    machine.node.handle(cluster.now, Input::Watch { token: 1, request }).expect("no node fails");
    cluster.run_ms(100);
    let machine = &cluster.machines[&survivor];
    let last = machine.watched[&1].last();
    assert!(
        matches!(last, Some(WatchEvent::Ended(problem)) if problem.code == ErrorCode::Compacted),
        "{last:?}"
    );

    let listed = machine.node.known_lost().expect("the list can be read");
    let risks = listed.iter().find_map(|item| match item {
        LostItem::Recovery(item) if item.group == group => Some((&item.nodes, &item.risks)),
        _ => None,
    });
    assert_eq!(risks, Some((&plan.lost, &plan.keyspaces[1].risks)));
}

#[test]
fn the_longest_log_is_kept_and_the_other_survivor_follows() {
    let (mut cluster, leader, followers) = with_key(Cluster::new(5, Limits::default()));
    let (behind, ahead, group) = (followers[0], followers[1], cluster.group());
    leave_behind(&mut cluster, behind);
    cluster.call(leader, put("late", "2")).expect("it is written");
    created(call(&mut cluster, leader, "later", Op::Catalog(CatalogOp::Create(Contract::default()))));
    call(&mut cluster, leader, "later", put("k", "v")).expect("it is written");

    let plan = recover(&mut cluster, &[behind, ahead]);
    assert_eq!(plan.raft_groups[&group].source.node, ahead);
    assert!(has_key(&mut cluster, behind, "default", "late") && has_key(&mut cluster, behind, "later", "k"));
    for group in plan.raft_groups.keys() {
        let [first, second] = [behind, ahead].map(|node| &cluster.machines[&node].node);
        assert_eq!(first.group_state(*group), second.group_state(*group));
        assert_eq!(first.raft(*group).expect("it runs").members().voter_count(), 2);
    }
}

#[test]
fn a_survivor_without_its_source_is_no_member_and_knows_the_lost_nodes() {
    let (mut cluster, leader, followers) = with_key(Cluster::new(5, Limits::default()));
    let (behind, ahead, group) = (followers[0], followers[1], cluster.group());
    leave_behind(&mut cluster, behind);
    cluster.call(leader, put("late", "2")).expect("it is written");
    let disks = Disks::stop(&mut cluster);
    let plan = disks.plan(&[behind, ahead]).expect("a majority is lost");
    disks.apply(behind, &plan).expect("it is applied");
    disks.start(&mut cluster, &[behind]);
    let node = &cluster.machines[&behind].node;
    assert!(plan.lost.iter().all(|lost| node.topology().is_removed(types::Replica::founder(*lost))));
    let raft = node.raft(group).expect("it runs");
    assert_eq!((raft.role(), raft.members().replica_of(behind)), (Role::Follower, None));
    assert_eq!(raft.members().voters, [types::Replica::founder(ahead)]);
}

#[test]
fn offsets_jump_and_transactional_ids_are_forgotten() {
    let (mut cluster, leader, followers) = with_key(Cluster::new(3, Limits::default()));
    let survivor = followers[0];
    let append = |cluster: &mut Cluster, at| {
        let records = vec![NewRecord { value: Some("v".into()), ..NewRecord::default() }];
        match change(cluster, at, Change::Append { stream: "s".into(), records }) {
            Ok(ChangeResult::Appended(positions)) => positions[0].offset.expect("it is not delayed"),
            other => panic!("{other:?}"),
        }
    };
    let init = |cluster: &mut Cluster, at| match change(
        cluster,
        at,
        Change::InitTransactions { id: "t".into(), timeout_ms: 60_000, current: None },
    ) {
        Ok(ChangeResult::Producer(producer)) => producer,
        other => panic!("{other:?}"),
    };
    change(&mut cluster, leader, Change::Create { stream: "s".into(), contract: Box::default() })
        .expect("it is new");
    assert_eq!(append(&mut cluster, leader), 0);
    let by = Transactional { id: "t".into(), producer: init(&mut cluster, leader), connection: 1 };
    let join = Change::Join { by: by.clone(), partitions: vec![Partition::new("s", 0)] };
    change(&mut cluster, leader, join).expect("it opens the transaction");
    leave_behind(&mut cluster, survivor);
    assert_eq!(append(&mut cluster, leader), 1);

    let plan = recover(&mut cluster, &[survivor]);
    let floor = plan.floor.expect("the cluster has the newest version");
    assert_eq!(append(&mut cluster, survivor), floor);
    let commit = Change::End { by: by.clone(), commit: true, bumps: false };
    assert_eq!(change(&mut cluster, survivor, commit), Err(Refusal::UnknownProducer));
    assert!(init(&mut cluster, survivor).id > by.producer.id);
    // A consumer that has read the lost record continues after the gap.
    let parts = vec![FetchPart { at: Partition::new("s", 0), offset: 2, max_bytes: u64::MAX }];
    let fetch = Fetch { parts, min_bytes: 1, wait_ms: 0, max_bytes: u64::MAX, committed: true };
    let ReplyBody::Records(located) = cluster.call(survivor, Op::Fetch(fetch)).expect("it is read").body
    else {
        panic!("not the answer to a fetch")
    };
    let batches = located.load().remove(0).expect("the offset is in range").batches;
    let headers = batches.iter().map(|batch| Header::parse(batch).expect("it is a batch"));
    let found: Vec<(u64, bool)> = headers.map(|header| (header.base_offset, header.is_control())).collect();
    assert_eq!(found, [(floor - 1, true), (floor, false)]);
}

#[test]
fn revisions_continue_above_a_restore_that_the_survivor_has_missed() {
    let (mut cluster, leader, followers) = with_key(Cluster::new(3, Limits::default()));
    let paxos = Contract { replication: Replication::Paxos, ..Contract::default() };
    created(call(&mut cluster, leader, "paxos", Op::Catalog(CatalogOp::Create(paxos))));
    cluster.run_ms(400);
    leave_behind(&mut cluster, followers[0]);
    let restored = number_of_time(WALL_MS - 1_000);
    let row =
        Row { create_revision: restored, mod_revision: restored, version: 1, lease: None, value: Vec::new() };
    let rows = vec![RestoredRow { key: "k".into(), row, queued: false }];
    for (name, restore) in [("default", Restore::SkipTo(restored)), ("paxos", Restore::Rows(rows))] {
        call(&mut cluster, leader, name, Op::Command(Command::Restore { shard: 0, restore }))
            .expect("it is restored");
    }
    let write = |cluster: &mut Cluster, at| {
        ["default", "paxos"].map(|name| outcome(call(cluster, at, name, put("k", "v"))).revision())
    };
    let lost = write(&mut cluster, leader);

    recover(&mut cluster, &followers[..1]);
    let later = write(&mut cluster, followers[0]);
    assert!((0..2).all(|at| restored < lost[at] && lost[at] < later[at]), "{later:?} after {lost:?}");
}

#[test]
fn the_entries_of_a_deposed_leader_get_numbers_above_the_jump() {
    let (mut cluster, deposed, followers) = with_key(Cluster::new(3, Limits::default()));
    let grant = LeaseCommand::Grant { id: None, ttl_ms: 600_000, beside: Vec::new(), owner: None };
    let [first, second] =
        [(); 2].map(|()| match outcome(cluster.call(deposed, Op::Command(Command::Lease(grant.clone())))) {
            Outcome::Lease(LeaseOutcome::Granted { id, .. }) => id,
            other => panic!("{other:?}"),
        });
    let enter = |lease| {
        Op::Command(Command::Lease(LeaseCommand::Enter {
            name: "lock".into(),
            lease,
            value: None,
            leaves_gap: false,
        }))
    };
    let token = |answer| match outcome(answer) {
        Outcome::Lease(LeaseOutcome::Entered { token, held: true, .. }) => token,
        other => panic!("{other:?}"),
    };
    let append = || {
        let records = vec![NewRecord { value: Some("v".into()), ..NewRecord::default() }];
        Op::Command(Command::Stream(Change::Append { stream: "s".into(), records }.into()))
    };
    change(&mut cluster, deposed, Change::Create { stream: "s".into(), contract: Box::default() })
        .expect("it is new");
    cluster.isolate(deposed);
    for op in [enter(first), put("doubted", "1"), append()] {
        cluster.ask(deposed, op, 1_000);
    }
    cluster.run_ms(4_000);
    let lost_token = token(cluster.call(followers[0], enter(second)));
    let lost_revision = outcome(cluster.call(followers[0], put("lost", "2"))).revision();
    cluster.call(followers[0], append()).expect("it gets offset 0");

    let plan = recover(&mut cluster, &[deposed]);
    assert!(plan.keyspaces[1].risks.iter().any(|risk| risk.contains("new revisions, tokens and offsets")));
    let floor = plan.floor.expect("the cluster has the newest version");
    let distance = floor - plan.raft_groups[&plan.keyspaces[1].group].last_revision;
    assert_eq!(token(cluster.call(deposed, enter(first))), lost_token + distance);
    let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) =
        cluster.call(deposed, get("doubted")).expect("it is read").body
    else {
        panic!("the entry has no effect")
    };
    assert_eq!([row.create_revision, row.mod_revision], [lost_revision + distance; 2]);
    let parts = vec![FetchPart { at: Partition::new("s", 0), offset: 0, max_bytes: u64::MAX }];
    let fetch = Fetch { parts, min_bytes: 1, wait_ms: 0, max_bytes: u64::MAX, committed: true };
    let ReplyBody::Records(located) = cluster.call(deposed, Op::Fetch(fetch)).expect("it is read").body
    else {
        panic!("not the answer to a fetch")
    };
    let batches = located.load().remove(0).expect("the offset is in range").batches;
    let headers = batches.iter().map(|batch| Header::parse(batch).expect("it is a batch"));
    let found: Vec<(u64, bool)> = headers.map(|header| (header.base_offset, header.is_control())).collect();
    assert_eq!(found, [(floor - 1, false), (floor, true)]);
}

#[test]
fn versions_of_contracts_jump_and_kafka_groups_are_emptied() {
    let (mut cluster, leader, _) = with_key(Cluster::new(3, Limits::default()));
    created(call(&mut cluster, leader, "k", Op::Catalog(CatalogOp::Create(Contract::default()))));
    change(&mut cluster, leader, Change::Create { stream: "s".into(), contract: Box::default() })
        .expect("it is new");
    let summary =
        GroupSummary { kind: "classic".into(), generation: 5, members: 1, ..GroupSummary::default() };
    change(&mut cluster, leader, Change::StoreGroup { group: "g".into(), summary, membership: "m".into() })
        .expect("it is stored");

    let plan = recover(&mut cluster, &[leader]);
    let delete = |version| Op::Catalog(CatalogOp::Delete { version: Some(version) });
    assert!(call(&mut cluster, leader, "k", delete(1)).is_err());
    call(&mut cluster, leader, "k", delete(1 + plan.jump)).expect("it has this version");
    let delete = Change::Delete { stream: "s".into(), version: Some(1) };
    assert_eq!(change(&mut cluster, leader, delete), Err(Refusal::OtherVersion(1 + plan.jump)));
    change(&mut cluster, leader, Change::DeleteGroup { group: "g".into() }).expect("it has no members");
}

#[test]
fn of_equal_logs_the_source_has_the_most_blocks() {
    let (mut cluster, _, followers) = with_key(Cluster::new(5, Limits::default()));
    let group = cluster.group();
    let mut inspections = Disks::stop(&mut cluster).inspect(&followers[..2]);
    let lost = (0..5).map(NodeId).filter(|node| !followers[..2].contains(node)).collect();
    for (inspection, bytes) in inspections.iter_mut().zip([200, 100]) {
        inspection.raft_groups.get_mut(&group).expect("it has entries").missing_bytes += bytes;
    }
    let plan = recovery::plan(&inspections, &PlanRequest::new(lost, 0)).expect("a majority is lost");
    assert_eq!(plan.raft_groups[&group].source.node, followers[1]);
    assert!(plan.keyspaces[1].risks.iter().any(|risk| risk.contains("lacks 100 bytes of streams")));
}

#[test]
fn keyspaces_without_a_log_continue() {
    for replication in [Replication::Paxos, Replication::Leaderless] {
        let (mut cluster, leader, followers) = with_key(Cluster::new(3, Limits::default()));
        let read = if replication == Replication::Paxos { Read::Strong } else { Read::Causal };
        let contract = Contract { replication, read, ..Contract::default() };
        created(call(&mut cluster, leader, "k", Op::Catalog(CatalogOp::Create(contract))));
        cluster.run_ms(400);
        call(&mut cluster, followers[0], "k", put("kept", "1")).expect("it is written");
        cluster.run_ms(400);
        recover(&mut cluster, &followers[..1]);
        assert!(has_key(&mut cluster, followers[0], "k", "kept"), "{replication}");
        call(&mut cluster, followers[0], "k", put("new", "2")).expect("one node is a quorum");
        assert!(!cluster.machines[&followers[0]].node.topology().is_moving, "{replication}");
    }
}

#[test]
fn a_crash_at_any_point_is_repaired_by_applying_again() {
    let (mut cluster, leader, _) = with_key(Cluster::new(3, Limits::default()));
    change(&mut cluster, leader, Change::Create { stream: "s".into(), contract: Box::default() })
        .expect("it is new");
    let mut disks = Disks::stop(&mut cluster);
    let (plan, before) = (disks.plan(&[leader]).expect("a majority is lost"), disks.0[&leader].copy());
    let states = |disks: &Disks| {
        let store = disks.open(leader).store;
        plan.raft_groups.keys().map(|group| store.checkpointed(*group)).collect::<Vec<_>>()
    };
    disks.apply(leader, &plan).expect("it is applied");
    assert_eq!(disks.apply(leader, &plan), Ok(ApplyOutcome::AppliedBefore));
    let expected = states(&disks);
    for operations in 0.. {
        disks.0.insert(leader, before.copy());
        let node = disks.open(leader);
        disks.0[&leader].halt_after(operations);
        let is_complete = recovery::apply(node, &plan, &mut |_| {}).is_ok();
        disks.0[&leader].crash(&mut || operations);
        disks.apply(leader, &plan).expect("it is applied now, or was before");
        assert_eq!(states(&disks), expected, "after {operations} operations");
        if is_complete {
            assert!(operations > 0, "no crash was tried");
            break;
        }
    }
}

#[test]
fn plans_that_do_not_fit_are_refused() {
    let (mut cluster, _, _) = with_key(Cluster::new(3, Limits::default()));
    let disks = Disks::stop(&mut cluster);
    let [first, second, third] = [0, 1, 2].map(NodeId);
    assert_eq!(disks.plan(&[first, second]), Err(RecoveryError::HasQuorum));
    let with_lost =
        |lost: &[NodeId]| recovery::plan(&disks.inspect(&[first]), &PlanRequest::new(lost.to_vec(), 0));
    assert_eq!(with_lost(&[second]), Err(RecoveryError::Unaccounted(vec![third])));
    assert_eq!(with_lost(&[first, second, third]), Err(RecoveryError::GivenTwice(first)));
    let newcomer = StoppedNode { replica: ReplicaId(9), ..disks.open(first) };
    let newcomer = recovery::inspect(newcomer, &mut |_| {}).expect("it is read");
    let request = PlanRequest::new(vec![second, third], 0);
    assert_eq!(recovery::plan(&[newcomer], &request), Err(RecoveryError::NotMember(first)));

    let plan = disks.plan(&[first]).expect("a majority is lost");
    assert_eq!(disks.apply(second, &plan), Err(RecoveryError::NotPlanned(second)));
    let changes: [fn(&mut StoppedNode); 3] = [
        |older| older.start.count -= 1,
        |other| other.start = KnownStart { disk: DiskId([9; 16]), count: 2, boot: 2 },
        |longer| {
            let entries = &mut longer.log.groups.get_mut(&GroupId::META).expect("it has a log").entries;
            let last = entries.last().expect("it has entries").clone();
            entries.push(types::Entry { index: last.index + 1, ..last });
        },
    ];
    for change in changes {
        let mut changed = disks.open(first);
        change(&mut changed);
        assert_eq!(recovery::apply(changed, &plan, &mut |_| {}), Err(RecoveryError::Outdated(first)));
    }
    let mut edited = plan.clone();
    edited.raft_groups.remove(&GroupId::META);
    assert!(matches!(disks.apply(first, &edited), Err(RecoveryError::Edited(_))));
    assert_eq!(disks.apply(first, &plan), Ok(ApplyOutcome::Applied), "no refusal has changed the disk");
}

#[test]
fn a_survivor_that_was_started_by_mistake_still_takes_the_plan() {
    let (mut cluster, leader, _) = with_key(Cluster::new(3, Limits::default()));
    let disks = Disks::stop(&mut cluster);
    let plan = disks.plan(&[leader]).expect("a majority is lost");
    disks.start(&mut cluster, &[leader]);
    cluster.kill(leader);
    let mut restarted = disks.open(leader);
    restarted.start.count += 1;
    assert_eq!(recovery::apply(restarted, &plan, &mut |_| {}), Ok(ApplyOutcome::Applied));
    disks.start(&mut cluster, &[leader]);
    assert!(has_key(&mut cluster, leader, "default", "kept"));
}

#[test]
fn an_old_copy_or_an_emptied_disk_completes_no_quorum() {
    let (mut cluster, witness, followers) = with_key(Cluster::new(3, Limits::default()));
    let (mut disks, copy) = (Disks::stop(&mut cluster), followers[0]);
    let (start, files) = (disks.open(copy).start, disks.0[&witness].clone());
    let remember =
        |start| PeerRecords { known: [(copy, start)].into(), ..PeerRecords::default() }.save(&files).unwrap();
    remember(start);
    assert_eq!(disks.plan(&[witness, copy]), Err(RecoveryError::HasQuorum));
    remember(KnownStart { count: 2, ..start });
    let plan = disks.plan(&[witness, copy]).expect("one disk is intact");
    assert!(plan.keyspaces.iter().all(|keyspace| !keyspace.has_quorum));
    disks.apply(witness, &plan).expect("it is applied");
    assert_eq!(PeerRecords::load(&files).unwrap().unwrap().known[&copy], start);

    remember(KnownStart { disk: DiskId([9; 16]), ..start });
    cluster.boot(copy, MemFiles::new());
    disks.0.insert(copy, cluster.kill(copy));
    assert_eq!(disks.plan(&[witness, copy]), Err(RecoveryError::NotMember(copy)));
}

#[test]
fn an_undone_recovery_returns_the_lost_writes_and_repeats_no_revision() {
    let (mut cluster, leader, followers) = with_key(Cluster::new(3, Limits::default()));
    let (survivor, all) = (followers[0], [0, 1, 2].map(NodeId));
    let paxos = Contract { replication: Replication::Paxos, ..Contract::default() };
    created(call(&mut cluster, leader, "paxos", Op::Catalog(CatalogOp::Create(paxos))));
    cluster.run_ms(400);
    leave_behind(&mut cluster, survivor);
    cluster.call(leader, put("newest", "1")).expect("it is written");
    let mut disks = Disks::stop(&mut cluster);
    let copy = disks.0[&survivor].copy();
    disks.apply(survivor, &disks.plan(&[survivor]).expect("a majority is lost")).expect("it is applied");
    disks.start(&mut cluster, &[survivor]);
    let write = |cluster: &mut Cluster| {
        ["default", "paxos"].map(|name| outcome(call(cluster, survivor, name, put("k", "v"))).revision())
    };
    let mistaken = (0..5).map(|_| write(&mut cluster)).max().expect("there are writes");

    cluster.kill(survivor);
    disks.0.insert(survivor, copy);
    let request = PlanRequest { undone: 1, ..PlanRequest::new(Vec::new(), WALL_MS) };
    let plan = recovery::plan(&disks.inspect(&all), &request).expect("the numbers must jump");
    all.iter().for_each(|node| assert_eq!(disks.apply(*node, &plan), Ok(ApplyOutcome::Applied)));
    disks.start(&mut cluster, &all);
    assert!(has_key(&mut cluster, survivor, "default", "newest"));
    let later = write(&mut cluster);
    assert!(later[0] > mistaken[0] && later[1] > mistaken[1], "{later:?} after {mistaken:?}");
}

/// All numbers in a document.
fn numbers(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Array(items) => items.iter_mut().flat_map(numbers).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(numbers).collect(),
        Value::Number(_) => vec![value],
        _ => Vec::new(),
    }
}

#[test]
fn an_edited_inspection_is_refused_or_gives_a_plan_that_is_ahead_of_it() {
    let (mut cluster, leader, followers) = with_key(Cluster::new(3, Limits::default()));
    let document =
        serde_json::to_value(Disks::stop(&mut cluster).inspect(&[leader])).expect("it is plain data");
    let request = PlanRequest::new(followers, 0);
    let number = prop_oneof![0..70_u64, Just(u64::MAX), any::<u64>()];
    proptest!(|(edits in prop::collection::vec((any::<prop::sample::Index>(), number), 1..4))| {
        let mut edited = document.clone();
        for (place, number) in edits {
            **place.get_mut(&mut numbers(&mut edited)) = number.into();
        }
        if let Ok(inspections) = serde_json::from_value::<Vec<Inspection>>(edited)
            && let Ok(plan) = recovery::plan(&inspections, &request)
        {
            for group in plan.raft_groups.values() {
                prop_assert!(group.index > group.last_index && group.revision > group.last_revision);
            }
        }
    });
}
