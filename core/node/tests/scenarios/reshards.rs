//! Reshards beside other mechanisms.

use keyspace::{
    Command, IdempotencyKey, LeaseAnswer, LeaseCommand, LeaseQuery, LockWait, Query, QueryAnswer, Restore,
    reshard::passes::{PassStep, SenderProgress, StepVerdict},
    restore::REVISIONS_SKIPPED,
};
use node::{
    Acquire, CatalogOp, KeyspaceInfo, LockLease, Op, ReplyBody,
    catalog::{
        ClusterTotals, ReshardJob, ReshardOp, ReshardSettings, ReshardStage, SenderReport,
        reshard::check_totals, reshard_job,
    },
    sender_duty::SenderDuty,
    senders::{PassOrder, ShardContents},
};
use types::{
    Applied, Contract, ErrorCode, GroupId, LeaseId, Limits, NodeId, Problem, Sharding,
    limits::GROUPS_MAX,
    shard::{split_successor, successor_name},
};

use super::{
    expiry_times::outage,
    keyspaces::{call, created},
    recovery::recover,
};
use crate::cluster::{Cluster, get, put};

/// A reshard of the keyspace `default`, with the work of its senders.
pub struct Reshard {
    at: NodeId,
    duties: Vec<(NodeId, SenderDuty)>,
}

fn phase(op: ReshardOp) -> Op {
    Op::Catalog(CatalogOp::Reshard(op))
}

/// Completes the work of an order, as a server does.
fn work(
    cluster: &mut Cluster,
    node: NodeId,
    order: &PassOrder,
) -> Result<(SenderProgress, ShardContents), Problem> {
    let now = cluster.now;
    let mut loan = cluster.machines.get_mut(&node).unwrap().node.lend_sender(now, order)?;
    while !loan.sender().progress().is_done {
        loan.sender().work(1_000, 64).unwrap();
        let clock_ms = loan.clock_ms;
        for (shard, batch) in loan.sender().batches(clock_ms, 64) {
            let op = Op::Command(Command::Restore { shard, restore: Restore::Pass(PassStep::Batch(batch)) });
            let outcome = call(cluster, node, &loan.successor, op)?.body.into_outcome()?;
            assert_eq!(StepVerdict::of(&outcome), StepVerdict::Applied);
            loan.sender().confirm(shard);
        }
    }
    Ok((loan.sender().progress(), loan.contents))
}

impl Reshard {
    fn start(cluster: &mut Cluster, at: NodeId, shards: u32) -> Reshard {
        call(cluster, at, "default", phase(ReshardOp::Start(ReshardSettings::new(Sharding::xxh3(shards)))))
            .unwrap();
        Reshard { at, duties: Vec::new() }
    }

    /// Starts a reshard, and runs it until the keyspace is paused.
    pub fn freeze(cluster: &mut Cluster, at: NodeId, shards: u32) -> Reshard {
        let mut reshard = Reshard::start(cluster, at, shards);
        reshard.run_to(cluster, ReshardStage::LastPass);
        reshard
    }

    /// Runs the reshard to its end.
    pub fn switch(mut self, cluster: &mut Cluster) {
        self.run_to(cluster, ReshardStage::Done);
        cluster.run_ms(500);
    }

    fn job(&self, cluster: &Cluster) -> ReshardJob {
        cluster.machines[&self.at].node.reshard_jobs().pop().expect("the node follows the start")
    }

    /// Does the senders' work until the job has this stage, and none of that stage's work.
    fn run_to(&mut self, cluster: &mut Cluster, stage: ReshardStage) -> ReshardJob {
        for _ in 0..2_000 {
            cluster.run_ms(20);
            let (job, now_ms) = (self.job(cluster), cluster.now.mono_ms);
            if job.stage == stage {
                return job;
            }
            self.duties
                .retain_mut(|(node, duty)| cluster.machines.contains_key(node) && duty.follow(&job, now_ms));
            if self.duties.is_empty() {
                let duty =
                    |node: &NodeId| Some((*node, SenderDuty::new(&job, *node, (now_ms, 256), now_ms)?));
                self.duties = cluster.machines.keys().filter_map(duty).collect();
            }
            for (node, duty) in &mut self.duties {
                for order in duty.orders(cluster.now.mono_ms) {
                    let result = work(cluster, *node, &order);
                    duty.note(&order, result, cluster.now.mono_ms);
                }
                if let Some(report) = duty.report(cluster.now.mono_ms) {
                    let op = reshard_job::report_request(&job, *node, report.clone()).op;
                    let answer =
                        call(cluster, *node, "default", op).and_then(|reply| reply.body.into_catalog());
                    if answer.and_then(|answer| answer.into_reported()) == Ok(true) {
                        duty.confirm(report, cluster.now.mono_ms);
                    }
                }
            }
        }
        panic!("the reshard does not reach {stage:?}: {:?}", self.job(cluster));
    }
}

/// A restore into other shards that has paused the keyspace `default`. Its client decides how long the pause lasts.
struct Replacement {
    at: NodeId,
    successor: KeyspaceInfo,
    number: u64,
    /// The highest revision of the old shards.
    revision: u64,
}

impl Replacement {
    fn freeze(cluster: &mut Cluster, at: NodeId, shards: u32) -> Replacement {
        let begin = phase(ReshardOp::Begin(Contract { shards, ..Contract::default() }));
        let (successor, _) = created(call(cluster, at, "default", begin));
        let (_, number) = split_successor(&successor.name).unwrap();
        let frozen = call(cluster, at, "default", phase(ReshardOp::Freeze { number })).unwrap().body;
        let old = frozen.into_catalog().unwrap().into_frozen().unwrap();
        Replacement {
            at,
            successor,
            number,
            revision: old.iter().map(|(_, revision)| *revision).max().unwrap(),
        }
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
    fn switch(self, cluster: &mut Cluster) {
        self.begin_copy(cluster);
        self.copy(cluster, &Restore::End);
        let switch = phase(ReshardOp::Switch { number: self.number, awaits_standby: true });
        call(cluster, self.at, "default", switch).unwrap();
        cluster.run_ms(500);
    }
}

fn has_key(cluster: &mut Cluster, at: NodeId, key: &str) -> bool {
    cluster.call(at, get(key)).unwrap().body.into_row().unwrap().is_some()
}

#[test]
fn a_reshard_ends_although_the_leader_of_the_meta_group_is_killed_in_any_stage() {
    use ReshardStage::{CatchingUp, Closing, Comparing, Copying, Done, LastPass, Settling};
    for stage in [Copying, Comparing, CatchingUp, Settling, LastPass, Closing] {
        let mut cluster = Cluster::new(3, Limits::default());
        cluster.elect();
        let (leader, _) = cluster.machines[&NodeId(0)].node.leader_of(GroupId::META).unwrap();
        let at = NodeId((leader.0 + 1) % 3);
        cluster.call(at, put("k", "1")).unwrap();
        let mut reshard = Reshard::start(&mut cluster, at, 2);
        let was_sender = reshard.run_to(&mut cluster, stage).senders.contains(&leader);
        cluster.kill(leader);
        let job = reshard.run_to(&mut cluster, Done);
        assert_eq!(job.attempt, 1 + u32::from(was_sender), "{stage:?}: {job:?}");
        cluster.run_ms(2_000);
        assert!(has_key(&mut cluster, at, "k"));
    }
}

/// A cluster whose key and field expire at the returned time, with a reshard that has sent nothing.
fn reshard_with_expiries() -> (Cluster, Reshard, u64) {
    let mut cluster = Cluster::new(3, Limits { log_bytes_per_checkpoint: 16 * 1024, ..Limits::default() });
    let at = cluster.elect();
    let ends_ms = cluster.now.mono_ms + 3_600_000;
    cluster.redis(at, "SET k v PX 3600000; HSET h f 1; HPEXPIRE h 3600000 FIELDS 1 f");
    cluster.run_ms(100);
    // This value causes a checkpoint, so a restarted replica has the expiries before it hears of a leader.
    cluster.call(at, put("large", &"v".repeat(32 * 1024))).unwrap();
    cluster.run_ms(100);
    let mut reshard = Reshard::start(&mut cluster, at, 1);
    reshard.run_to(&mut cluster, ReshardStage::Copying);
    (cluster, reshard, ends_ms)
}

/// Ends that reshard, and checks the expiries in the new shard. Here, a batch may wait 5 s for that shard's leader.
#[track_caller]
fn check_expiries(mut cluster: Cluster, reshard: Reshard, ends_ms: u64) {
    let at = reshard.at;
    reshard.switch(&mut cluster);
    for command in ["PTTL k", "HPTTL h FIELDS 1 f"] {
        let reply = cluster.redis(at, command);
        let told_ms: u64 = reply.rsplit(':').next().and_then(|it| it.parse().ok()).expect("it expires");
        let left_ms = ends_ms - cluster.now.mono_ms;
        assert!((left_ms - 1..=left_ms + 5_000).contains(&told_ms), "{command}: {told_ms}, not {left_ms}");
    }
}

#[test]
fn a_sender_that_begins_right_after_an_outage_postpones_no_expiry() {
    let (mut cluster, reshard, ends_ms) = reshard_with_expiries();
    let job = reshard.job(&cluster);
    let sender = job.senders[0];
    // The sender's replica does not learn of the lost time before its first order.
    cluster.deaf = Some((sender, cluster.group()));
    outage(&mut cluster, 600_000);
    cluster.run_ms(2_000);
    let now_ms = cluster.now.mono_ms;
    let orders = SenderDuty::new(&job, sender, (now_ms, 256), now_ms).unwrap().orders(now_ms);
    let early = work(&mut cluster, sender, &orders[0]);
    cluster.deaf = None;
    check_expiries(cluster, reshard, ends_ms);
    assert!(early.unwrap_err().message.contains("has not made up for an outage"));
}

#[test]
fn an_outage_in_the_pause_postpones_no_expiry() {
    for stage in [ReshardStage::LastPass, ReshardStage::Closing] {
        let (mut cluster, mut reshard, ends_ms) = reshard_with_expiries();
        reshard.run_to(&mut cluster, stage);
        outage(&mut cluster, 600_000);
        cluster.run_ms(2_000);
        check_expiries(cluster, reshard, ends_ms);
    }
}

#[test]
fn a_reshard_begins_again_if_the_clock_of_its_sender_is_set_back() {
    let (mut cluster, mut reshard, ends_ms) = reshard_with_expiries();
    let sender = reshard.run_to(&mut cluster, ReshardStage::Comparing).senders[0];
    // One of the restarted nodes leads next, and continues from its stored stamp.
    cluster.deaf = Some((sender, cluster.group()));
    let others = (0..3).map(NodeId).filter(|node| *node != sender);
    let disks = Vec::from_iter(others.map(|node| (node, cluster.kill(node))));
    cluster.run_ms(10_000);
    disks.into_iter().for_each(|(node, files)| cluster.boot(node, files));
    cluster.elect();
    cluster.deaf = None;
    cluster.run_ms(2_000);
    assert_eq!(reshard.run_to(&mut cluster, ReshardStage::Done).attempt, 2);
    check_expiries(cluster, reshard, ends_ms);
}

#[test]
fn a_recovery_fails_a_running_reshard_and_its_keyspace_serves() {
    use ReshardStage::{CatchingUp, Closing, Failed, LastPass};
    for stage in [CatchingUp, LastPass, Closing] {
        let mut cluster = Cluster::new(3, Limits::default());
        let at = cluster.elect();
        cluster.call(at, put("k", "1")).unwrap();
        let mut reshard = Reshard::start(&mut cluster, at, 2);
        reshard.run_to(&mut cluster, stage);
        recover(&mut cluster, &[at]);
        assert_eq!(reshard.job(&cluster).stage, Failed, "{stage:?}");
        assert!(cluster.machines[&at].node.reshards().is_empty(), "no successor slows or pauses it");
        assert!(has_key(&mut cluster, at, "k"));
        cluster.call(at, put("k", "2")).unwrap();
    }
}

#[test]
fn passes_that_do_not_get_shorter_slow_the_writes_more_and_more() {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    let mut reshard = Reshard::start(&mut cluster, at, 2);
    let (mut job, mut delays) = (reshard.run_to(&mut cluster, ReshardStage::Copying), Vec::new());
    while job.stage == ReshardStage::Copying {
        assert!(job.passes < 20, "{job:?}");
        delays.push((job.is_urgent(), job.pace.write_delay_ms()));
        let (number, round) = (job.number, job.round);
        let report =
            SenderReport { number, round, took_ms: Some(2_000), rows: 50_000, ..SenderReport::default() };
        call(&mut cluster, at, "default", reshard_job::report_request(&job, job.senders[0], report).op)
            .unwrap();
        cluster.run_ms(100);
        job = reshard.job(&cluster);
    }
    delays.dedup();
    assert_eq!(delays[0], (false, 0));
    assert_eq!(delays[1..], [0, 40, 80, 180, 380, 780].map(|delay_ms| (true, delay_ms)));
    assert_eq!(job.stage, ReshardStage::Comparing);
}

#[test]
fn a_limit_of_idempotency_keys_counts_the_copies_in_the_old_shards_once() {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    for number in 0..6 {
        let Op::Command(command) = put(&format!("k{number}"), "1") else { panic!("a put is a command") };
        let key = IdempotencyKey::new(format!("order-{number}").into()).unwrap();
        cluster.call(at, Op::Once(key, command)).unwrap();
    }
    Reshard::freeze(&mut cluster, at, 4).switch(&mut cluster);
    for (most, outcome) in [(5, ReshardStage::Failed), (6, ReshardStage::Done)] {
        let mut settings = ReshardSettings::new(Sharding::xxh3(2));
        settings.idempotency_keys_max = Some(most);
        call(&mut cluster, at, "default", phase(ReshardOp::Start(settings))).unwrap();
        cluster.run_ms(500);
        let job = Reshard { at, duties: Vec::new() }.run_to(&mut cluster, outcome);
        let names_limit_and_next_step = job.error.is_some_and(|it| {
            it.message.contains("idempotency_keys_max, which is 5")
                && it.next_step.contains("raise the limit")
        });
        assert_eq!(names_limit_and_next_step, most == 5);
    }
}

#[test]
fn a_cancelled_reshard_keeps_its_outcome_and_loses_its_shards() {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    cluster.call(at, put("k", "1")).unwrap();
    let reshard = Reshard::freeze(&mut cluster, at, 2);
    let job = reshard.job(&cluster);
    for op in [
        ReshardOp::Switch { number: job.number, awaits_standby: false },
        ReshardOp::Begin(Contract::default()),
    ] {
        assert_eq!(call(&mut cluster, at, "default", phase(op)).unwrap_err().code, ErrorCode::Conflict);
    }
    call(&mut cluster, at, "default", phase(ReshardOp::Cancel { number: Some(job.id) })).unwrap();
    cluster.run_ms(500);
    assert_eq!(reshard.job(&cluster).stage, ReshardStage::Cancelled);
    assert_eq!(cluster.machines[&at].node.known_keyspace_group(&successor_name("default", job.number)), None);
    assert!(has_key(&mut cluster, at, "k"));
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
        let restore = Replacement::freeze(&mut cluster, at, 1);
        if has_begun {
            restore.begin_copy(&mut cluster);
        }
        let group = restore.successor.group;
        let (leader, _) = cluster.machines[&at].node.leader_of(group).unwrap();
        let survivor = (0..3).map(NodeId).find(|node| ![at, leader].contains(node)).unwrap();
        cluster.deaf = Some((survivor, group));
        restore.switch(&mut cluster);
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
        Replacement::freeze(&mut cluster, at, 2);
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

#[test]
fn the_new_shards_count_beside_the_old_shards() {
    let mut cluster = Cluster::new(1, Limits::default());
    let at = cluster.elect();
    Replacement::freeze(&mut cluster, at, 2);
    let mut totals = |name: &str| {
        let shown = call(&mut cluster, at, name, phase(ReshardOp::Show)).unwrap().body;
        shown.into_catalog().unwrap().into_reshard().unwrap().totals
    };
    let (own, other) = (totals("default"), totals("other"));
    assert_eq!(other, ClusterTotals { keyspaces: own.keyspaces + 1, shards: own.shards + 2 });

    let nearly_full = ClusterTotals { shards: GROUPS_MAX - 3, ..own };
    assert_eq!(check_totals("default", 3, nearly_full), Ok(()));
    let refused = check_totals("default", 4, nearly_full).unwrap_err();
    assert!(refused.message.ends_with("1025 shards, more than 1024"), "{refused}");
    assert!(refused.next_step.starts_with("pass at most --shards 3, "), "{refused}");
}
