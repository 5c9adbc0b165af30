//! Kafka's transactions, each with a record in two partitions. A reader of committed records finds both or neither.

use std::{collections::BTreeMap, ops::Range};

use keyspace::Outcome;
use node::{Op, ReplyBody};
use scenario::swarm::Feature;
use stream::{
    Change, ChangeResult, Fetch, FetchPart, NewRecord, Partition, Producer, Transactional,
    batch::{self, Header, RecordReader},
};

use super::{
    Customer, request,
    users::{PARTITIONS, change, number_in},
};
use crate::world::{failure::Violation, plan::MS};

pub(super) const STREAM: &str = "ledger";
const ID: &str = "bookkeeper";
const TIMEOUT_MS: u64 = 3_000;

/// A request to commit.
#[derive(Debug)]
struct CommitRequest {
    is_acknowledged: bool,
    /// The times between which the commit may have taken effect.
    times_us: Range<u64>,
}

pub(super) async fn run(client: Customer) -> Option<()> {
    let (mut transactions, mut session) = (BTreeMap::new(), None);
    loop {
        // The last transaction shows that the healed cluster commits.
        let (is_last, number) = (!client.begin_round().await, client.unique());
        let commit = transact(&client, &mut session, number).await;
        let is_committed = commit.as_ref().is_some_and(|commit| commit.is_acknowledged);
        transactions.insert(number as i64, commit);
        if is_last && is_committed {
            break;
        }
        client.think().await;
    }
    let mut records = Vec::new();
    for partition in 0..PARTITIONS as u32 {
        records.extend(read_committed(&client, Partition::new(STREAM, partition)).await?);
    }
    for (number, commit) in transactions {
        let count = records.iter().filter(|record| **record == number).count();
        let is_right = match &commit {
            None => count == 0,
            Some(commit) if client.shop.may_have_split(&commit.times_us) => count <= 2,
            Some(commit) if client.shop.may_have_lost(&commit.times_us) => count == 0 || count == 2,
            Some(commit) => count == 2 || count == 0 && !commit.is_acknowledged,
        };
        if !is_right {
            let message = format!(
                "transaction {number} with {commit:?} has {count} of 2 records; {:?}",
                client.shop.eras.borrow()
            );
            client.require(Err(Violation::safety("stream_committed", message)));
        }
    }
    Some(())
}

/// Returns `None` after a refusal, at which a Kafka client gives its transaction up.
async fn ask(client: &Customer, asked: Change) -> Option<ChangeResult> {
    match client.insist(&change(asked)).await.ok()?.body {
        ReplyBody::Outcome(Outcome::Stream { result, .. }) => result.ok(),
        body => client.unexpected("a transactional producer", &body),
    }
}

/// A producer's epoch, with its next sequence number in each partition.
type ProducerSession = (Producer, [i32; PARTITIONS]);

/// Runs a transaction. After a refusal, the next transaction has a new epoch, which ends this transaction.
async fn transact(
    client: &Customer,
    session: &mut Option<ProducerSession>,
    number: u64,
) -> Option<CommitRequest> {
    if session.is_none() {
        let init = Change::InitTransactions { id: ID.into(), timeout_ms: TIMEOUT_MS, current: None };
        let ChangeResult::Producer(producer) = ask(client, init).await? else { return None };
        *session = Some((producer, [0; PARTITIONS]));
    }
    let (producer, mut sequences) = session.take()?;
    let by = Transactional { id: ID.into(), producer, connection: number };
    let partitions = [number, number + 1].map(|at| Partition::new(STREAM, (at % PARTITIONS as u64) as u32));
    let mut _open = None;
    for at in partitions {
        ask(client, Change::Join { by: by.clone(), partitions: vec![at.clone()] }).await?;
        _open = Some(client.enter(Feature::KafkaTransactions));
        let sequence = &mut sequences[at.partition as usize];
        ask(client, Change::Enlist { producer, partitions: vec![at.clone()], joins: false }).await?;
        let record = NewRecord { value: Some(number.to_string().into()), ..NewRecord::default() };
        let batches = vec![(at, batch::encode_from(producer, *sequence, true, &[&record], 1).into())];
        let ChangeResult::Produced(mut results) =
            ask(client, Change::Produce { batches, joins: false }).await?
        else {
            return None;
        };
        results.pop()?.ok()?;
        *sequence += 1;
        client.pause(client.below(client.plan.think_us)).await;
    }
    let (commit, sent_us) = (client.chance(800), client.now_us());
    let is_acknowledged = ask(client, Change::End { by, commit, bumps: false }).await.is_some();
    *session = is_acknowledged.then_some((producer, sequences));
    let until_us = if is_acknowledged { client.now_us() } else { u64::MAX };
    commit.then_some(CommitRequest { is_acknowledged, times_us: sent_us..until_us })
}

/// Returns the numbers in a partition's committed records, once it has no open transaction. The reader follows Kafka's
/// consumers: it skips a producer's batches from the start of an aborted transaction to the next marker.
pub(super) async fn read_committed(client: &Customer, at: Partition) -> Option<Vec<i64>> {
    let (mut numbers, mut offset) = (Vec::new(), 0);
    loop {
        let parts = vec![FetchPart { at: at.clone(), offset, max_bytes: 1 << 20 }];
        let fetch = Fetch { parts, min_bytes: 0, wait_ms: 0, max_bytes: 1 << 20, committed: true };
        let mut fetch = request(Op::Fetch(fetch));
        fetch.options.session = client
            .obtain(&request(Op::Query(keyspace::Query::Stream(stream::Query::Bounds { at: at.clone() }))))
            .await?
            .receipt
            .session;
        let body = client.obtain(&fetch).await?.body;
        let ReplyBody::Records(located) = body else { return client.unexpected("a fetch", &body) };
        if let Some(Ok(mut fetched)) = located.load().pop() {
            for bytes in &fetched.batches {
                let header = Header::parse(bytes).expect("nodes store valid batches");
                let covers =
                    |&(id, from): &(i64, u64)| id == header.producer_id && from <= header.base_offset;
                if header.is_control() {
                    fetched.aborted.retain(|aborted| !covers(aborted));
                } else if header.base_offset >= offset && !fetched.aborted.iter().any(covers) {
                    let mut reader = RecordReader::new(bytes).expect("nodes store valid batches");
                    numbers.extend(
                        reader.read().ok().flatten().and_then(|it| number_in(&it.to_record().value?)),
                    );
                }
                offset = offset.max(header.end());
            }
            if offset >= fetched.bounds.end {
                return Some(numbers);
            }
        }
        client.pause(100 * MS).await;
    }
}
