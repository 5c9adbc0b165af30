//! Clients that return after a recovery with their deliveries, idempotency keys, sequence numbers and sessions.

use keyspace::{
    Command, IdempotencyKey, LeaseCommand, LeaseOutcome, Outcome, Query, QueryAnswer, Txn, TxnOp, TxnOutcome,
    TxnResult, provisional::Records,
};
use node::{CatalogOp, Op, ReplyBody, catalog::lost_positions};
use stream::{
    Answer, Change, ChangeResult, Delivery, JobAnswer, JobChange, JobHolder, JobQuery, JobSource, JobState,
    JobToken, NewRecord, OffsetCompare, Partition, Producer, Purpose, Refusal, Relation, Take, Transactional,
    TxnPart, TxnStep, batch,
};
use types::{Contract, ErrorCode, Limits, NodeId, Problem, contract::OnPartition};

use super::{
    keyspaces::{call, created},
    recovery::{Disks, recover},
    streams::change,
};
use crate::cluster::{Cluster, get, put};

const KEYSPACE: &str = "shop";

/// A keyspace with the exactly-once stream `s`, and the node that survives.
struct Shop {
    cluster: Cluster,
    survivor: NodeId,
    /// The node that gets the requests.
    node: NodeId,
    stream_id: u64,
    shards: u32,
}

impl Shop {
    fn open(mut cluster: Cluster, contract: Contract) -> Shop {
        let node = cluster.elect();
        created(call(&mut cluster, node, KEYSPACE, Op::Catalog(CatalogOp::Create(contract))));
        let mut shop = Shop { cluster, survivor: node, node, stream_id: 0, shards: contract.shards };
        let contract =
            stream::Contract { partitions: 3, delivery: Delivery::ExactlyOnce, ..Default::default() };
        let created = shop.change(Change::Create { stream: "s".into(), contract: contract.into() });
        let Ok(ChangeResult::Stream(stream)) = created else { panic!("{created:?}") };
        shop.stream_id = stream.id;
        shop
    }

    fn with_shards(shards: u32) -> Shop {
        Shop::open(Cluster::new(3, Limits::default()), Contract { shards, ..Contract::default() })
    }

    fn body(&mut self, op: Op) -> Result<ReplyBody, Problem> {
        call(&mut self.cluster, self.node, KEYSPACE, op).map(|reply| reply.body)
    }

    fn outcome(&mut self, op: Op) -> Outcome {
        match self.body(op) {
            Ok(ReplyBody::Outcome(outcome)) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn change(&mut self, asked: Change) -> Result<ChangeResult, Refusal> {
        match self.outcome(change(asked)) {
            Outcome::Stream { result, .. } => result,
            other => panic!("{other:?}"),
        }
    }

    fn query(&mut self, query: stream::Query) -> Answer {
        match self.body(Op::Query(Query::Stream(query))) {
            Ok(ReplyBody::Answer(QueryAnswer::Stream { result: Ok(answer), .. })) => answer,
            other => panic!("{other:?}"),
        }
    }

    fn mod_revision(&mut self, key: &str) -> u64 {
        match self.body(get(key)) {
            Ok(ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. })) => row.mod_revision,
            other => panic!("{other:?}"),
        }
    }

    /// Commits a delivery. Returns whether it took effect, or the code of its refusal.
    fn commit(&mut self, partition: u32, offsets: std::ops::Range<u64>) -> Result<bool, ErrorCode> {
        let (group, at) = ("g".to_owned(), Partition::new("s", partition));
        let compare = OffsetCompare {
            group: group.clone(),
            at: at.clone(),
            relation: Relation::Equal,
            value: offsets.start,
        };
        let then = vec![TxnStep::CommitPolled { group, at, next: offsets.end, stream_id: self.stream_id }];
        let streams = TxnPart { compares: vec![compare], then, otherwise: Vec::new() };
        match self
            .body(Op::Command(Command::StreamTxn { txn: Txn::default(), streams }))
            .map_err(|it| it.code)?
        {
            ReplyBody::Outcome(Outcome::Stream { result: Err(refusal), .. }) => {
                Err(Problem::from(refusal).code)
            }
            ReplyBody::Outcome(Outcome::StreamTxn { txn: TxnOutcome::Done { succeeded, .. }, .. }) => {
                Ok(succeeded)
            }
            other => panic!("{other:?}"),
        }
    }

    /// Sends a batch to partition 0. Returns its offset, and whether it is a duplicate.
    fn produce(&mut self, producer: Producer, sequence: i32) -> Result<(u64, bool), Refusal> {
        let Ok(ChangeResult::Produced(mut results)) = self.change(batch_of(producer, sequence)) else {
            panic!("the batch has no result")
        };
        results.remove(0).map(|at| (at.offset, at.duplicate))
    }

    fn producer(&mut self, asked: Change) -> Producer {
        match self.change(asked) {
            Ok(ChangeResult::Producer(producer)) => producer,
            other => panic!("{other:?}"),
        }
    }

    /// Cuts the survivor off, so that the recovery loses all further requests.
    fn lose_from_now(&mut self) {
        self.cluster.run_ms(500);
        self.cluster.isolate(self.survivor);
        self.cluster.run_ms(4_000);
        self.node = NodeId((self.survivor.0 + 1) % 3);
    }

    /// Makes the leader of the only shard the survivor, whose log ends with these unconfirmed entries.
    fn leave_unconfirmed(&mut self, ops: impl IntoIterator<Item = Op>) {
        self.cluster.run_ms(500);
        let reply = call(&mut self.cluster, self.node, KEYSPACE, put("leader", "")).expect("it is written");
        self.survivor = reply.receipt.served_by;
        self.cluster.isolate(self.survivor);
        for op in ops {
            self.cluster.ask_keyspace(self.survivor, KEYSPACE, op, 1_000);
            self.cluster.run_ms(20);
        }
    }

    /// Returns the offset that follows the gap of a partition with this end, and the gap's marker.
    fn recover_at(&mut self, end: u64) -> u64 {
        self.node = self.survivor;
        let plan = recover(&mut self.cluster, &[self.survivor]);
        (end + plan.jump).max(plan.floor.unwrap_or(0))
    }
}

fn append(partition: u32) -> Change {
    Change::Append {
        stream: "s".into(),
        records: vec![NewRecord { partition: Some(partition), ..Default::default() }],
    }
}

fn batch_of(producer: Producer, sequence: i32) -> Change {
    let bytes = batch::encode_from(producer, sequence, false, &[&NewRecord::default()], 1);
    Change::Produce { batches: vec![(Partition::new("s", 0), bytes.into())], joins: false }
}

fn once(key: &str, op: Op) -> Op {
    let Op::Command(command) = op else { panic!("{op:?} is no command") };
    Op::Once(IdempotencyKey::new(key.into()).expect("it is short"), command)
}

#[test]
fn a_delivery_commits_only_if_its_records_are_kept() {
    for shards in [1, 3] {
        let mut shop = Shop::with_shards(shards);
        (0..3).for_each(|partition| drop(shop.change(append(partition)).expect("it is kept")));
        shop.lose_from_now();
        (0..3).for_each(|partition| drop(shop.change(append(partition)).expect("it is lost")));
        let next = shop.recover_at(1);
        for partition in 0..3 {
            assert_eq!(shop.commit(partition, 0..2), Err(ErrorCode::Fenced), "{shards} shards");
            assert_eq!(shop.commit(partition, 0..1), Ok(true));
            assert_eq!(shop.commit(partition, 1..2), Err(ErrorCode::Fenced));
            assert_eq!(shop.commit(partition, 1..next), Ok(true));
        }
    }
}

#[test]
fn a_delivery_of_a_moved_record_is_refused() {
    let mut shop = Shop::with_shards(1);
    shop.leave_unconfirmed([change(append(0))]);
    let next = shop.recover_at(0);
    assert_eq!(shop.commit(0, 0..1), Err(ErrorCode::Fenced));
    assert_eq!(shop.commit(0, 0..next), Ok(true));
}

fn take(max: u64, bounds: Option<(u64, Vec<(u32, stream::Bounds)>)>) -> Change {
    let (sources, holder) =
        (vec![JobSource { stream: "s".into(), bounds }], JobHolder { member: String::new(), take_id: None });
    let take = Some(Take { sources, max, holder, is_repeated: false });
    Change::Jobs {
        group: "g".into(),
        change: JobChange::Work { reports: Vec::new(), lease_ms: 600_000, take },
    }
}

impl Shop {
    fn with_workers(shards: u32) -> Shop {
        let mut shop = Shop::with_shards(shards);
        shop.change(Change::Declare { group: "g".into(), streams: vec!["s".into()] }).expect("it is kept");
        shop
    }

    /// The running jobs of a partition, each range with its token.
    fn running(&mut self, partition: u32) -> Vec<(std::ops::Range<u64>, u64)> {
        let query =
            JobQuery::Spans { at: Partition::new("s", partition), state: JobState::Running, from: (0, 0) };
        match self.query(stream::Query::Jobs { group: "g".into(), query }) {
            Answer::Jobs(JobAnswer::Spans { jobs, .. }) => {
                jobs.spans.into_iter().map(|span| (span.offsets, span.token)).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Returns whether a transaction has finished the job.
    fn ack(&mut self, partition: u32, offset: u64, token: u64) -> bool {
        let step = TxnStep::Ack {
            group: "g".into(),
            job: JobToken { at: Partition::new("s", partition), offset, token },
        };
        let command = Command::StreamTxn { txn: Txn::default(), streams: vec![step].into() };
        matches!(self.body(Op::Command(command)), Ok(ReplyBody::Outcome(Outcome::StreamTxn { .. })))
    }
}

#[test]
fn unconfirmed_takes_choose_the_same_jobs_which_then_follow_their_records() {
    let mut shop = Shop::with_workers(1);
    shop.change(append(0)).expect("it is kept");
    shop.leave_unconfirmed([take(9, None), append(0), take(9, None)].map(change));
    let next = shop.recover_at(1);
    let [(kept, first), (moved, second)] = &shop.running(0)[..] else { panic!("not two takes") };
    assert_eq!((kept, moved), (&(0..1), &(next - 1..next)));
    assert_eq!([shop.ack(0, 0, *first), shop.ack(0, 1, *second)], [true, false]);
}

#[test]
fn a_kept_take_of_a_lost_record_finishes_nothing() {
    let mut shop = Shop::with_workers(3);
    let partition =
        (0..3).find(|at| stream::shard_of(shop.stream_id, *at, shop.shards) == 1).expect("it has one");
    shop.change(append(partition)).expect("it is kept");
    // The take has seen a second record, which the partition's shard then loses.
    let bounds = stream::Bounds { start: 0, stable: 2, end: 2, bytes: 0 };
    shop.change(take(9, Some((shop.stream_id, vec![(partition, bounds)])))).expect("it is kept");
    shop.lose_from_now();
    shop.recover_at(0);
    let token = shop.running(partition)[0].1;
    assert_eq!([shop.ack(partition, 1, token), shop.ack(partition, 0, token)], [false, true]);
}

#[test]
fn a_kept_claim_of_lost_records_does_not_end_the_next_delivery_in_the_gap() {
    let mut shop = Shop::with_shards(3);
    let partition =
        (0..3).find(|at| stream::shard_of(shop.stream_id, *at, shop.shards) == 1).expect("it has one");
    shop.change(append(partition)).expect("it is kept");
    shop.cluster.run_ms(500);
    let group = shop.cluster.machines[&shop.node].node.keyspace_group(KEYSPACE).expect("it exists").shard(1);
    shop.cluster.deaf = Some((shop.survivor, group));
    shop.cluster.run_ms(4_000);
    shop.node = NodeId((shop.survivor.0 + 1) % 3);
    let offer = |shop: &mut Shop| match shop.query(stream::Query::Offer {
        group: "g".into(),
        stream: "s".into(),
        member: "m".into(),
    }) {
        Answer::Offer { offer: Some(offer), .. } => offer,
        other => panic!("{other:?}"),
    };
    shop.change(append(partition)).expect("it is lost");
    let (token, purpose) =
        (offer(&mut shop).token, Purpose::Deliver { member: "m".into(), lease_ms: 600_000 });
    let at = Partition::new("s", partition);
    shop.change(Change::Claim { group: "g".into(), at, token, until: 2, purpose }).expect("it is kept");
    shop.cluster.run_ms(500);
    let next = shop.recover_at(1);
    assert_eq!(shop.commit(partition, 0..2), Err(ErrorCode::Fenced));
    assert_eq!(offer(&mut shop).until, next);
}

#[test]
fn the_retry_of_an_unconfirmed_write_gets_its_new_numbers() {
    let mut shop = Shop::with_shards(1);
    let grant = LeaseCommand::Grant { id: None, ttl_ms: 600_000, beside: Vec::new(), owner: None };
    let Outcome::Lease(LeaseOutcome::Granted { id: lease, .. }) =
        shop.outcome(Op::Command(Command::Lease(grant)))
    else {
        panic!("no lease")
    };
    let enter = LeaseCommand::Enter { name: "lock".into(), lease, value: None, leaves_gap: false };
    let then = vec![TxnOp::Increment { key: "count".into(), by: 1 }, TxnOp::Get { key: "paid".into() }];
    let retries = [
        once("put", put("paid", "1")),
        once("txn", Op::Command(Command::Txn(Txn { then, ..Txn::default() }))),
        once("enter", Op::Command(Command::Lease(enter.clone()))),
        once("append", change(append(0))),
    ];
    shop.leave_unconfirmed(retries.clone());
    let next = shop.recover_at(0);
    let [paid, counted, entered, appended] = retries.map(|op| shop.outcome(op));

    let revision = shop.mod_revision("paid");
    assert!(revision.abs_diff(next) < 10);
    assert_eq!(paid, Outcome::Put { revision, create_revision: revision, version: 1 });
    let Outcome::Txn(TxnOutcome::Done { results, .. }) = counted else { panic!("{counted:?}") };
    let create_revision = shop.mod_revision("count");
    assert_eq!(results[0], TxnResult::Increment { value: 1, create_revision, version: 1 });
    assert!(matches!(&results[1], TxnResult::Get { row: Some(row) } if row.mod_revision == revision));
    assert_eq!(entered, shop.outcome(Op::Command(Command::Lease(enter))));
    let Outcome::Stream { result: Ok(ChangeResult::Appended(positions)), .. } = appended else {
        panic!("no append")
    };
    assert_eq!(positions[0].offset, Some(next - 1));
    let other = shop.body(once("put", put("paid", "2"))).expect_err("the key is used");
    assert_eq!(other.code, ErrorCode::IdempotencyKeyReused);
}

#[test]
fn a_producer_stores_no_batch_twice_and_continues_after_lost_batches() {
    for shards in [1, 3] {
        let mut shop = Shop::with_shards(shards);
        let producer = shop.producer(Change::NewProducer);
        assert_eq!(shop.produce(producer, 0), Ok((0, false)));
        shop.lose_from_now();
        assert_eq!(shop.produce(producer, 1), Ok((1, false)));
        let next = shop.recover_at(1);
        assert_eq!(shop.produce(producer, 0), Ok((0, true)));
        assert_eq!(shop.produce(producer, 2), Ok((next, false)));
        assert_eq!(shop.produce(producer, 4), Err(Refusal::OutOfOrder { expected: 3 }));
    }
}

#[test]
fn the_retry_of_a_moved_batch_gets_its_new_offset() {
    let mut shop = Shop::with_shards(1);
    let producer = shop.producer(Change::NewProducer);
    shop.leave_unconfirmed([change(batch_of(producer, 0))]);
    let next = shop.recover_at(0);
    assert_eq!(shop.produce(producer, 0), Ok((next - 1, true)));
    assert_eq!(shop.produce(producer, 3), Ok((next + 1, false)));
}

#[test]
fn only_a_commit_that_names_its_transaction_is_confirmed_again() {
    for bumps in [true, false] {
        let mut shop = Shop::with_shards(1);
        let init = |current| Change::InitTransactions { id: "t".into(), timeout_ms: 600_000, current };
        let by = Transactional { id: "t".into(), producer: shop.producer(init(None)), connection: 1 };
        let join = |by| Change::Join { by, partitions: vec![Partition::new("s", 0)] };
        shop.change(join(by.clone())).expect("it opens the transaction");
        let commit = Change::End { by: by.clone(), commit: true, bumps };
        let producer = shop.producer(commit.clone());
        shop.lose_from_now();
        shop.recover_at(0);
        let due = if bumps { Ok(ChangeResult::Producer(producer)) } else { Err(Refusal::ProducerFenced) };
        assert_eq!(shop.change(commit), due);
        assert_eq!(shop.change(join(Transactional { producer, ..by })), Err(Refusal::UnknownProducer));
        assert!(shop.producer(init(Some(producer))).id > producer.id);
    }
}

#[test]
fn only_a_session_with_lost_writes_is_told_so() {
    let mut shop = Shop::with_shards(1);
    let session = |shop: &mut Shop| {
        call(&mut shop.cluster, shop.node, KEYSPACE, put("k", "v")).expect("it is written").receipt.session
    };
    let kept = session(&mut shop);
    shop.lose_from_now();
    let lost = session(&mut shop);
    shop.recover_at(0);
    let (new, facts) =
        (session(&mut shop), shop.cluster.machines[&shop.node].node.facts().expect("they are read"));
    assert!(lost_positions::has_jumped(&lost, &new) && !lost_positions::has_jumped(&kept, &lost));
    assert_eq!(
        [&kept, &lost, &new].map(|sent| lost_positions::passes_lost(&facts, sent, &new)),
        [false, true, false]
    );
}

#[test]
fn the_numbers_of_provisional_outcomes_jump() {
    let contract = Contract { on_partition: OnPartition::Degrade, ..Contract::default() };
    let mut shop = Shop::open(Cluster::new(3, Limits::default()), contract);
    shop.lose_from_now();
    let next = shop.recover_at(0);
    let group = shop.cluster.machines[&shop.node].node.keyspace_group(KEYSPACE).expect("it exists");
    let store = Disks::stop(&mut shop.cluster).open(shop.node).store;
    assert_eq!(Records::of(&store, group).totals().expect("they are read").decisions, next);
}
