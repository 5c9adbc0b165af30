//! Queues in a keyspace with several shards, on whole nodes: their retention, full disks, quotas and merged
//! transactions.

use std::{
    cell::{Cell, RefCell},
    future::ready,
    pin::pin,
    task::{Context, Poll, Waker},
};

use keyspace::{
    Command, Compare, IdempotencyKey, Keys, Merged, Merger, Outcome, QueryAnswer, Relation, Target, Txn,
    TxnOp, TxnOutcome, TxnResult,
};
use node::{CatalogOp, Op, Reply, ReplyBody, Request};
use stream::{
    Answer, Bounds, Change, ChangeResult, Cleanup, DelayedChange, Dispatch, Due, Fetch, FetchResults,
    JobAction, JobHolder, JobKey, JobToken, NewRecord, Partition, PartitionAction, Query, ReclaimStep,
    Refusal, Stream, TxnStep,
    compact::Reclaimer,
    consume::{
        Streams,
        jobs::{self, Work},
    },
};
use types::{Applied, Contract, ErrorCode, Feature, Limits, NodeId, Problem, Sharding};

use crate::cluster::{Cluster, put};

const KEYSPACE: &str = "wide";
/// Each shard has one partition.
const SHARDS: u32 = 3;
const JOBS: u64 = 20;

/// A keyspace with the stream `s`, through node 0.
struct Shop {
    cluster: RefCell<Cluster>,
    /// Whether an operator resets the group just before the compactor's next removal.
    resets_first: Cell<bool>,
}

fn done<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("each call runs the cluster until its response"),
    }
}

fn queue(cleanup: Cleanup) -> stream::Contract {
    stream::Contract {
        partitions: SHARDS,
        cleanup: vec![cleanup],
        groups: vec!["g".into()],
        segment_bytes: 1_024,
        ..stream::Contract::default()
    }
}

fn job(partition: u32) -> NewRecord {
    NewRecord { partition: Some(partition), value: Some(vec![7; 200].into()), ..NewRecord::default() }
}

impl Shop {
    fn new(mut cluster: Cluster, keyspace: Contract) -> Shop {
        cluster.elect();
        let shop = Shop { cluster: cluster.into(), resets_first: false.into() };
        shop.call(Op::Catalog(CatalogOp::Create(Contract { shards: SHARDS, ..keyspace }))).unwrap();
        shop
    }

    fn with_jobs(cluster: Cluster, contract: stream::Contract) -> Shop {
        Shop::new(cluster, Contract::default()).filled(contract)
    }

    fn filled(self, contract: stream::Contract) -> Shop {
        self.change(Change::Create { stream: "s".into(), contract: contract.into() }).unwrap();
        for partition in (0..JOBS).flat_map(|_| 0..SHARDS) {
            self.change(Change::Append { stream: "s".into(), records: vec![job(partition)] }).unwrap();
        }
        self
    }

    fn call(&self, op: Op) -> Result<ReplyBody, Problem> {
        self.reply(op).map(|reply| reply.body)
    }

    fn reply(&self, op: Op) -> Result<Reply, Problem> {
        let mut cluster = self.cluster.borrow_mut();
        let mut request = Request::new(KEYSPACE, op);
        request.options.may_cross = true;
        let token = cluster.ask_request(NodeId(0), request, 5_000);
        cluster.run_until("the response", |cluster| cluster.answer(NodeId(0), token).is_some());
        cluster.answer(NodeId(0), token).unwrap().clone()
    }

    fn change(&self, change: Change) -> Result<ChangeResult, Problem> {
        Ok(done(self.command(change.into()))??)
    }

    fn describe(&self) -> (Stream, Vec<Bounds>) {
        let Ok(Answer::Stream { stream, partitions }) =
            done(self.query(Query::Stream { stream: "s".into() }))
        else {
            panic!("the stream is missing")
        };
        (*stream, partitions)
    }

    fn work(&self, results: Vec<(JobToken, JobAction)>, max: u64) -> Result<Vec<JobToken>, Problem> {
        let work = Work {
            group: "g".into(),
            results,
            streams: vec!["s".into()],
            holder: JobHolder { member: "a".into(), take_id: None },
            is_repeated: false,
            max,
            bytes: 1 << 20,
            wait_ms: 0,
            lease_ms: 600_000,
            has_transactions: false,
            is_sharded: true,
        };
        let jobs = done(jobs::work(self, &work, || ready(()))).map_err(|failure| failure.error)?.jobs;
        Ok(jobs
            .into_iter()
            .map(|it| JobToken { at: it.at, offset: it.record.offset, token: it.span.token })
            .collect())
    }

    /// Takes all jobs, and finishes those above an offset. The others keep running.
    fn finish_from(&self, offset: u64) -> Result<Vec<JobToken>, Problem> {
        let (finished, running): (Vec<_>, _) =
            self.work(Vec::new(), 1_000)?.into_iter().partition(|job| job.offset >= offset);
        self.work(finished.into_iter().map(|job| (job, JobAction::Ack)).collect(), 0).map(|_| running)
    }

    fn pass_s(&self, seconds: u64) {
        self.cluster.borrow_mut().run_ms(seconds * 1_000);
    }

    fn reclaim(&self, partition: u32) -> Result<bool, Problem> {
        done(Reclaimer::default().reclaim(self, (&self.describe().0, partition), true))
    }

    fn reclaim_all(&self) {
        for _ in 0..2 {
            for partition in 0..SHARDS {
                self.reclaim(partition).unwrap();
            }
            self.pass_s(3);
        }
    }

    fn put_unique(&self, partition: u32) -> Result<(), Problem> {
        let record = NewRecord { due: Due::of(None, Some(0)), ..job(partition) };
        let change = DelayedChange::Put { name: format!("job/{partition}"), record, replaces: false };
        self.transact(Vec::new(), vec![TxnStep::Delayed { stream: "s".into(), change }])
    }

    fn transact(&self, then: Vec<TxnOp>, steps: Vec<TxnStep>) -> Result<(), Problem> {
        let txn = Txn { then, ..Txn::default() };
        match self.call(Op::Command(Command::StreamTxn { txn, streams: steps.into() }))? {
            ReplyBody::Outcome(Outcome::Stream { result: Err(refusal), .. }) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}

impl Streams for Shop {
    type Error = Problem;

    async fn command(&self, command: stream::Command) -> Result<Result<ChangeResult, Refusal>, Problem> {
        if let Change::Reclaim { of, step: ReclaimStep::Remove(..) } = &command.change
            && self.resets_first.take()
        {
            let offsets = vec![(of.at.clone(), 0)];
            self.call(Op::Command(Command::Stream(
                Change::Reset { group: "g".into(), offsets, backwards: true }.into(),
            )))?;
        }
        match self.call(Op::Command(Command::Stream(command)))? {
            ReplyBody::Outcome(Outcome::Stream { result, .. }) => Ok(result),
            body => panic!("a command about streams got {body:?}"),
        }
    }

    async fn query(&self, query: Query) -> Result<Answer, Problem> {
        match self.call(Op::Query(keyspace::Query::Stream(query)))? {
            ReplyBody::Answer(QueryAnswer::Stream { result, .. }) => Ok(result?),
            body => panic!("a query about streams got {body:?}"),
        }
    }

    async fn fetch(&self, fetch: Fetch) -> Result<FetchResults, Problem> {
        match self.call(Op::Fetch(fetch))? {
            ReplyBody::Records(located) => Ok(located.load()),
            body => panic!("a fetch got {body:?}"),
        }
    }

    fn now_ms(&self) -> u64 {
        self.cluster.borrow().now.mono_ms
    }
}

fn three() -> Cluster {
    Cluster::new(3, Limits::default())
}

#[test]
fn every_shard_keeps_the_jobs_of_a_group_that_its_first_take_has_declared() {
    let plain = stream::Contract { groups: Vec::new(), retention_s: Some(30), ..queue(Cleanup::Delete) };
    let shop = Shop::with_jobs(three(), plain);
    let running = shop.finish_from(1).unwrap();
    shop.pass_s(40);
    shop.reclaim_all();
    for Bounds { start, bytes, .. } in shop.describe().1 {
        assert!(start == 0 && bytes < 1_024, "the partition starts at {start}, and has {bytes} bytes");
    }
    shop.work(running.into_iter().map(|job| (job, JobAction::Release)).collect(), 0).unwrap();
    assert_eq!(shop.work(Vec::new(), 1_000).unwrap().len(), SHARDS as usize);
}

#[test]
fn groups_without_consumed_wait_for_the_upgrade() {
    let shop =
        Shop::new(Cluster::knowing(Feature::Queues.since() - 1, 3, Limits::default()), Contract::default());
    let create = Change::Create { stream: "s".into(), contract: queue(Cleanup::Delete).into() };
    assert_eq!(shop.change(create).unwrap_err().code, ErrorCode::UnsupportedVersion);
    let shop = shop.filled(stream::Contract { groups: Vec::new(), ..queue(Cleanup::Delete) });
    assert_eq!(shop.finish_from(1).unwrap().len(), SHARDS as usize);
    assert_eq!(shop.describe().0.contract.groups, [""; 0]);
}

/// Whether all jobs run again after resets that have overtaken the removal of the finished jobs.
fn resets_keep_their_jobs(cluster: Cluster) -> bool {
    let shop = Shop::with_jobs(cluster, queue(Cleanup::Consumed));
    shop.finish_from(1).unwrap();
    for partition in 0..SHARDS {
        shop.resets_first.set(true);
        drop(shop.reclaim(partition));
        assert!(!shop.resets_first.get(), "the compactor has tried a removal");
    }
    shop.work(Vec::new(), 1_000).unwrap().len() as u64 == JOBS * u64::from(SHARDS)
}

/// Whether a worker gets no finished job after an operator has removed and deleted its group.
fn deleted_group_stays_away(cluster: Cluster) -> bool {
    let shop = Shop::with_jobs(cluster, queue(Cleanup::Delete));
    shop.finish_from(0).unwrap();
    let delete = || shop.change(Change::DeleteGroup { group: "g".into() });
    assert_eq!(delete().unwrap_err().code, ErrorCode::Conflict);
    let Stream { name, id, version, contract } = shop.describe().0;
    let contract = stream::Contract { groups: Vec::new(), ..contract }.into();
    shop.change(Change::Alter { stream: name, id, version, contract }).unwrap();
    delete().unwrap();
    shop.work(Vec::new(), 1_000).is_err_and(|problem| problem.code == ErrorCode::Conflict)
}

/// Whether finished jobs, also those behind a running job, return their space on disks that refuse puts.
fn drains_on_full_disks(cluster: Cluster) -> bool {
    let shop = Shop::with_jobs(cluster, queue(Cleanup::Consumed));
    (0..3).for_each(|node| shop.cluster.borrow_mut().disk_free(NodeId(node), 60 << 20));
    shop.pass_s(1);
    assert_eq!(shop.call(put("k", "v")).unwrap_err().code, ErrorCode::NoSpace);
    if shop.finish_from(1).is_err() {
        return false;
    }
    for partition in 0..SHARDS {
        assert_eq!(shop.reclaim(partition).unwrap_err().code, ErrorCode::NoSpace, "a job's copy needs room");
    }
    shop.describe().1.iter().all(|bounds| bounds.bytes < 2 * 1_024)
}

#[test]
fn no_removal_in_any_shard_overtakes_a_reset() {
    assert!(resets_keep_their_jobs(three()));
}

#[test]
fn no_worker_revives_a_deleted_group() {
    assert!(deleted_group_stays_away(three()));
}

#[test]
fn workers_drain_a_queue_on_full_disks() {
    assert!(drains_on_full_disks(three()));
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_of_queues_are_noticed() {
    let with = |bug| Cluster::planted(3, Limits::default(), bug);
    assert!(!resets_keep_their_jobs(with(types::Planted::RewriteOvertakesReset)), "the bug was not noticed");
    assert!(!deleted_group_stays_away(with(types::Planted::DeletedGroupReturns)), "the bug was not noticed");
    assert!(!drains_on_full_disks(with(types::Planted::TakesNeedRoom)), "the bug was not noticed");
}

#[test]
fn a_full_partition_in_any_shard_takes_only_the_appends_of_workers() {
    let shop =
        Shop::with_jobs(three(), stream::Contract { retention_bytes: Some(2_000), ..queue(Cleanup::Delete) });
    shop.reclaim_all();
    for (partition, taken) in (0..).zip(shop.work(Vec::new(), SHARDS.into()).unwrap()) {
        let append = TxnStep::Append { stream: "s".into(), record: job(partition) };
        assert_eq!(
            shop.transact(Vec::new(), vec![append.clone()]).unwrap_err().code,
            ErrorCode::QuotaExceeded
        );
        shop.transact(Vec::new(), vec![append, TxnStep::Ack { group: "g".into(), job: taken }]).unwrap();
    }
    assert!(shop.describe().1.iter().all(|bounds| bounds.end == JOBS + 1));
}

#[test]
fn a_partition_in_any_shard_refuses_named_records_while_it_is_full() {
    let shop =
        Shop::with_jobs(three(), stream::Contract { retention_bytes: Some(2_000), ..queue(Cleanup::Delete) });
    shop.reclaim_all();
    for partition in 0..SHARDS {
        assert_eq!(shop.put_unique(partition).unwrap_err().code, ErrorCode::QuotaExceeded);
    }
    shop.finish_from(0).unwrap();
    shop.reclaim_all();
    (0..SHARDS).for_each(|partition| shop.put_unique(partition).unwrap());
}

#[test]
fn a_labelled_unique_job_keeps_its_name_after_shard_0_has_lost_its_offset() {
    let shop = Shop::with_jobs(three(), queue(Cleanup::Consumed));
    shop.finish_from(0).unwrap();
    let stream = shop.describe().0;
    let partition = (0..SHARDS).find(|partition| stream.shard_of(*partition, SHARDS) > 0).unwrap();
    let put = || {
        shop.put_unique(partition).unwrap();
        shop.pass_s(1);
        shop.describe().1[partition as usize].end - JOBS
    };
    assert_eq!(put(), 1);
    // After a lost report, shard 0 still has the offset of the name's earlier job.
    let earlier =
        PartitionAction::Dispatch(Dispatch::Appended { name: format!("job/{partition}"), offset: 0 });
    let report = TxnStep::routed(Partition::new("s", partition), stream.route(SHARDS), earlier);
    shop.transact(Vec::new(), vec![report]).unwrap();
    // The cancellation of a key without jobs labels all jobs.
    while done(jobs::cancel_key(&shop, ("g", "s"), &JobKey(Some("none".into())), None))
        .unwrap()
        .next
        .is_some()
    {}
    assert_eq!(put(), 1);
    assert_eq!(shop.work(Vec::new(), 9).unwrap().len(), 1);
    assert_eq!(put(), 2);
}

#[test]
fn a_job_finishes_with_its_writes_in_shards_that_have_reached_their_quota() {
    let keyspace = Contract { disk_quota_bytes: Some(3 << 20), ..Contract::default() };
    let shop = Shop::new(Cluster::new(1, Limits::default()), keyspace).filled(queue(Cleanup::Consumed));
    let mut refused = 0;
    for number in 0..10_000 {
        let records = vec![NewRecord { value: Some(vec![7; 20_000].into()), ..job(number % SHARDS) }];
        refused =
            if shop.change(Change::Append { stream: "s".into(), records }).is_ok() { 0 } else { refused + 1 };
        if refused == SHARDS {
            break;
        }
    }
    let writes = || Vec::from_iter((0..9).map(|number| TxnOp::put(format!("k{number}").into_bytes(), *b"v")));
    let plain = Txn { then: writes(), ..Txn::default() };
    assert_eq!(shop.call(plain.into()).unwrap_err().code, ErrorCode::QuotaExceeded);
    let job = shop.work(Vec::new(), 1).unwrap().remove(0);
    shop.transact(writes(), vec![TxnStep::Ack { group: "g".into(), job }]).unwrap();
}

#[test]
fn workers_write_and_segments_shrink_on_disks_that_refuse_puts() {
    let shop = Shop::with_jobs(three(), queue(Cleanup::Consumed));
    let leave_mib = |mib: u64| {
        (0..3).for_each(|node| shop.cluster.borrow_mut().disk_free(NodeId(node), mib << 20));
        shop.pass_s(1);
    };
    let finish = |job: JobToken| {
        let writes =
            Vec::from_iter((0..9).map(|number| TxnOp::put(format!("k{number}").into_bytes(), *b"v")));
        shop.transact(writes, vec![TxnStep::Ack { group: "g".into(), job }])
    };
    leave_mib(120);
    assert_eq!(shop.call(put("k", "v")).unwrap_err().code, ErrorCode::NoSpace);
    let mut running = shop.finish_from(1).unwrap();
    shop.reclaim_all();
    assert!(shop.describe().1.iter().all(|bounds| bounds.start == 0 && bounds.bytes < 1_024));
    finish(running.remove(0)).unwrap();

    leave_mib(60);
    assert_eq!(finish(running.remove(0)).unwrap_err().code, ErrorCode::NoSpace);
    let (summary, membership) = (stream::GroupSummary::shared(), Default::default());
    shop.change(Change::StoreGroup { group: "g".into(), summary, membership }).unwrap();
}

/// A transaction with its idempotency key.
type Keyed = (IdempotencyKey, Command);

fn sharding() -> Sharding {
    Contract { shards: SHARDS, ..Contract::default() }.sharding()
}

/// A key in this shard.
fn key_in(shard: u32, name: &str) -> Vec<u8> {
    let mut keys = (0..u32::MAX).map(|number| format!("{name}/{number}").into_bytes());
    keys.find(|key| sharding().shard_of(key) == shard).unwrap()
}

/// The transactions of four jobs. Each puts a key into one of `shards`, and adds its number to a counter in the last.
fn finishing(shop: &Shop, shards: [u32; 4]) -> Vec<Keyed> {
    let jobs = shop.work(Vec::new(), 4).unwrap();
    assert_eq!(jobs.len(), 4);
    let mut all = Vec::new();
    for ((by, job), shard) in (1_i64..).zip(jobs).zip(shards) {
        let put = TxnOp::put(key_in(shard, &format!("result-{by}")), *b"v");
        let then = vec![put, TxnOp::Increment { key: key_in(shards[3], "total"), by }];
        let streams = vec![TxnStep::Ack { group: "g".into(), job }].into();
        let key = IdempotencyKey::new(format!("job-{by}").into_bytes()).unwrap();
        all.push((key, Command::StreamTxn { txn: Txn { then, ..Txn::default() }, streams }));
    }
    all
}

impl Shop {
    fn together(&self, all: &[Keyed]) -> Result<Vec<Reply>, Applied> {
        let mut merger = Merger::new(sharding());
        assert!(all.iter().all(|(key, command)| merger.add(key, command)));
        let Merged { key, command, members } = merger.finish().unwrap();
        Reply::of_members(self.reply(Op::Once(key, command)), &members)
    }

    fn alone(&self, (key, command): &Keyed) -> Reply {
        self.reply(Op::Once(key.clone(), command.clone())).unwrap()
    }
}

/// The counter's value and version in the response to a transaction of [`finishing`]; `None` unless it has succeeded.
fn counted(reply: &Reply) -> Option<(i64, u64)> {
    let ReplyBody::Outcome(Outcome::StreamTxn { txn, .. } | Outcome::Across { txn, .. }) = &reply.body else {
        return None;
    };
    let TxnOutcome::Done { results, .. } = txn else { return None };
    let [_, TxnResult::Increment { value, version, .. }] = results[..] else { return None };
    Some((value, version))
}

/// The layouts of [`finishing`]: only the home, only another shard, and all shards.
const LAYOUTS: [[u32; 4]; 3] = [[0; 4], [1; 4], [0, 1, 2, 2]];

#[test]
fn merged_transactions_keep_their_own_outcomes_in_any_grouping() {
    for shards in LAYOUTS {
        let shop = Shop::with_jobs(three(), queue(Cleanup::Delete));
        let all = finishing(&shop, shards);
        let replies = shop.together(&all[..3]).unwrap();
        assert_eq!(Vec::from_iter(replies.iter().filter_map(counted)), [(1, 1), (3, 2), (6, 3)]);

        assert_eq!(shop.together(&all[2..]), Err(Applied::Unknown), "one member has a record");
        for ((keyed, first), shard) in all.iter().zip(&replies).zip(shards) {
            let again = shop.alone(keyed);
            assert_eq!((&again.body, again.receipt.deduplicated), (&first.body, true));
            assert_eq!(matches!(first.body, ReplyBody::Outcome(Outcome::Across { .. })), shard != shards[3]);
        }
        assert_eq!(counted(&shop.alone(&all[3])), Some((10, 4)));
    }
}

#[test]
fn a_merged_transaction_with_a_failing_member_applies_nothing_and_uses_no_key() {
    for shards in LAYOUTS {
        let shop = Shop::with_jobs(three(), queue(Cleanup::Delete));
        let mut all = finishing(&shop, shards);
        let [_, _, (_, Command::StreamTxn { txn, .. }), _] = &mut all[..] else { unreachable!() };
        let keys = Keys::One(key_in(shards[3], "missing"));
        txn.compares.push(Compare { keys, target: Target::Version(1), relation: Relation::Equal });
        let [(_, Command::StreamTxn { streams, .. }), ..] = &mut all[..] else { unreachable!() };
        let [TxnStep::Ack { job, .. }] = &mut streams.then[..] else { unreachable!() };
        job.token = 0;

        assert_eq!(shop.together(&all[..2]), Err(Applied::NotApplied), "an ack is fenced");
        assert_eq!(shop.together(&all[1..]), Err(Applied::NotApplied), "a compare fails");
        let alone = Vec::from_iter(all[1..].iter().map(|keyed| counted(&shop.alone(keyed))));
        assert_eq!(alone, [Some((2, 1)), None, Some((6, 2))]);
    }
}

#[test]
fn transactions_that_depend_on_each_other_are_not_merged() {
    let job = JobToken { at: stream::Partition::new("s", 0), offset: 0, token: 1 };
    let command = |compared: Option<&str>, op: TxnOp| {
        let compare = |key: &str| Compare {
            keys: Keys::One(key.into()),
            target: Target::Number(0),
            relation: Relation::Equal,
        };
        let txn =
            Txn { compares: Vec::from_iter(compared.map(compare)), then: vec![op], otherwise: Vec::new() };
        Command::StreamTxn { txn, streams: vec![TxnStep::Ack { group: "g".into(), job: job.clone() }].into() }
    };
    let add = |by: i64| TxnOp::Increment { key: b"total".to_vec(), by };
    let [one, other] = [b"one", b"two"].map(|name| IdempotencyKey::new(name.to_vec()).unwrap());
    let first = command(Some("open"), add(1));
    for (key, second, is_merged) in [
        (&other, command(Some("open"), add(2)), true),
        (&one, command(None, add(2)), false),
        (&other, command(None, add(-1)), true),
        (&other, command(Some("total"), add(1)), false),
        (&other, command(None, TxnOp::put("total", "0")), false),
        (&other, command(None, TxnOp::put("open", "1")), false),
    ] {
        let mut merger = Merger::new(sharding());
        assert!(merger.add(&one, &first));
        assert_eq!(merger.add(key, &second), is_merged, "{second:?}");
    }
}
