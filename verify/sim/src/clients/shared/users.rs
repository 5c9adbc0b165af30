//! Payments, holders of one lock, and an idempotent Kafka producer.

use std::ops::Range;

use keyspace::{
    Command, Expect, Fence, LeaseCommand, LeaseOutcome, Outcome, Query, QueryAnswer, Txn, TxnOp,
    lease::{lock_key, stored_lock_name},
    prefix_range,
};
use node::{Acquire, LockLease, Op, Reply, ReplyBody, Request};
use scenario::swarm::Feature;
use stream::{Change, ChangeResult, NewRecord, Partition, batch};
use types::{Applied, LeaseId, contract::Read};

use super::{Customer, generation, once, operator, request};
use crate::world::{failure::Violation, plan::MS};

pub(super) const ACCOUNTS: &str = "a/";
pub(super) const LOCK: &[u8] = b"till";
/// The time to live of a lease. Only its holder ends it.
const TTL_MS: u64 = 3_600_000;
pub(super) const STREAM: &str = "orders";
pub(super) const PARTITIONS: usize = 3;

pub(super) fn change(change: Change) -> Request {
    request(Op::Command(Command::Stream(change.into())))
}

pub(super) fn number_in(value: &[u8]) -> Option<i64> {
    str::from_utf8(value).ok()?.parse().ok()
}

impl Customer {
    /// Returns a put of a value that no other request has.
    pub(super) fn put(&self, key: String, lease: Option<LeaseId>) -> Command {
        Command::Put {
            key: key.into_bytes(),
            value: self.unique().to_string().into(),
            expect: Expect::Anything,
            lease,
        }
    }

    /// Reads a number in the session of a response. A missing key counts as 0.
    pub(super) async fn read_after(&self, key: &str, earlier: Option<&Reply>) -> Option<i64> {
        let mut get = request(Op::Query(Query::Get { key: key.into() }));
        if let Some(earlier) = earlier {
            (get.options.read, get.options.session) =
                (Some(self.pick(&[Read::Strong, Read::Causal])), earlier.receipt.session.clone());
        }
        match &self.obtain(&get).await?.body {
            ReplyBody::Answer(QueryAnswer::Get { row: None, .. }) => Some(0),
            ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. })
                if let Some(number) = number_in(&row.value) =>
            {
                Some(number)
            }
            body => self.unexpected(key, body),
        }
    }

    pub(super) async fn list(&self, prefix: &str) -> Option<Vec<keyspace::Item>> {
        let range = Query::Range {
            range: prefix_range(prefix.as_bytes()),
            limit: 1_000,
            keys_only: false,
            descending: false,
        };
        match self.obtain(&request(Op::Query(range))).await?.body {
            ReplyBody::Answer(QueryAnswer::Range { items, next: None, .. }) => Some(items),
            body => self.unexpected(prefix, &body),
        }
    }

    /// Lists the accounts, and checks their total.
    pub(super) async fn audit(&self) -> Option<()> {
        let (sent_us, items) = (self.now_us(), self.list(ACCOUNTS).await?);
        let sum: Option<i64> = items.iter().map(|item| number_in(&item.row.value)).sum();
        self.expect_always(sum.is_some(), || format!("{items:?} are not all numbers"));
        sum.map(|sum| self.check_total(sum, sent_us))
    }

    /// Checks a total whose read began at this time. Only a rewind, or the loss of a committed entry, may change it.
    pub(super) fn check_total(&self, total: i64, sent_us: u64) {
        if self.is_cut() || self.shop.rewound_us.get() >= sent_us {
            return;
        }
        if self.shop.is_total_unknown.take() {
            self.shop.total.set(total);
        }
        let due = self.shop.total.get();
        self.expect_always(total == due, || format!("the accounts add up to {total}, not {due}"));
    }

    /// Repeats any acknowledged request, which must get its first outcome.
    pub(super) async fn repeat_any(&self) -> Option<()> {
        let count = self.shop.acknowledged.borrow().len() as u64;
        let (request, first, at_us) =
            self.shop.acknowledged.borrow().get(self.below(count.max(1)) as usize).cloned()?;
        let era = self.shop.eras.borrow().len();
        self.shop.open_retries.borrow_mut().push(era);
        let reply = self.obtain(&request).await;
        let place = self.shop.open_retries.borrow().iter().position(|open| *open == era);
        self.shop.open_retries.borrow_mut().remove(place.expect("the retry is open"));
        if self.shop.eras.borrow()[era..].iter().any(|kept| kept.may_have_split(&(at_us..at_us))) {
            self.shop.split_retries.borrow_mut().push(request.clone());
        }
        let Reply { body, receipt } = reply?;
        self.expect(receipt.deduplicated && body == first, || {
            format!("{:?} got {first:?}, and its retry {body:?}", request.op)
        });
        Some(())
    }

    fn acknowledge(&self, request: Request, reply: &Reply) {
        if !self.is_cut() {
            self.shop.acknowledged.borrow_mut().push((request, reply.body.clone(), self.now_us()));
        }
    }

    /// Grants a lease in any shard.
    pub(super) async fn grant(&self, ttl_ms: u64) -> Option<(LeaseId, Reply)> {
        let beside = self.unique().to_string().into_bytes();
        let grant = Command::Lease(LeaseCommand::Grant { id: None, ttl_ms, beside, owner: None });
        let reply = self.obtain(&once(self.unique(), grant)).await?;
        match reply.body {
            ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })) => Some((id, reply)),
            _ => self.unexpected("a grant", &reply.body),
        }
    }

    /// Revokes a lease that may have ended. The operator repeats this if an era brings the lease back.
    pub(super) async fn revoke(&self, id: LeaseId) {
        self.shop.revoked.borrow_mut().insert(id, u64::MAX);
        drop(self.insist(&request(Op::Command(Command::Lease(LeaseCommand::Revoke { id })))).await);
        self.shop.revoked.borrow_mut().insert(id, self.now_us());
    }
}

/// Moves money, and counts its own payments in a key.
pub(super) async fn pay(client: Customer) -> Option<()> {
    let (counter, mut paid_us, mut most) = (format!("count/{}", client.unique()), Vec::new(), 0);
    client.begin_round().await;
    loop {
        let is_last = pay_once(&client, &counter, &mut paid_us).await;
        if client.is_cut() {
            let mut found = None;
            while client.is_cut() {
                client.begin_round().await;
                // Another client's retry may bring back a lost payment, so the count is final only after that retry.
                while client.shop.has_cut_retry() {
                    client.pause(50 * MS).await;
                }
                found = client.read_after(&counter, None).await;
            }
            let found = found? as usize;
            let least = paid_us.iter().filter(|times_us| !client.shop.may_have_lost(times_us)).count();
            // The cut payment may have no response, or may have been repeated after half of it was lost.
            let cut = usize::from(is_last.is_none() || least < paid_us.len());
            // A retry of an earlier payment also counts twice if the counter was kept without the idempotency key.
            let retried =
                client.shop.split_retries.borrow_mut().extract_if(.., |it| increments(it, &counter)).count();
            most = most.max(paid_us.len() + cut + retried);
            client.expect((least..=most).contains(&found), || {
                format!("{counter} is {found}, not {least} to {most}")
            });
            paid_us.retain(|times_us| !client.shop.may_have_lost(times_us));
            paid_us.resize(found, 0..client.now_us());
        } else if is_last? {
            return Some(());
        }
    }
}

/// Whether a request is a payment with this counter.
fn increments(request: &Request, counter: &str) -> bool {
    let Op::Once(_, Command::Txn(txn)) = &request.op else { return false };
    txn.then.iter().any(|op| matches!(op, TxnOp::Increment { key, .. } if key == counter.as_bytes()))
}

/// Returns whether the payment was checked after the faults.
async fn pay_once(client: &Customer, counter: &str, paid_us: &mut Vec<Range<u64>>) -> Option<bool> {
    let account = client.below(5);
    let changes = [
        (counter.to_owned(), 1),
        (format!("{ACCOUNTS}{account}"), -7),
        (format!("{ACCOUNTS}{}", (account + 1) % 5), 7),
    ];
    let then = changes.map(|(key, by)| TxnOp::Increment { key: key.into_bytes(), by }).into();
    let number = client.unique();
    let payment = once(number, Command::Txn(Txn { then, ..Txn::default() }));
    let (sent_us, open) = (client.now_us(), client.enter(Feature::Payments));
    let reply = client.obtain(&payment).await?;
    drop(open);
    client.acknowledge(payment, &reply);
    paid_us.push(sent_us..client.now_us());
    // Another shard accepts the same key for another command.
    let rival = once(number, client.put(format!("note/{}", client.below(4)), None));
    if client.chance(300)
        && let Ok(reply) = client.insist(&rival).await
    {
        client.acknowledge(rival, &reply);
    }
    client.think().await;
    let (found, count) = (client.read_after(counter, Some(&reply)).await?, paid_us.len() as i64);
    client.expect(found == count, || format!("{counter} is {found} after {count} payments"));
    if client.in_chaos() && client.chance(700) {
        client.repeat_any().await;
        return Some(false);
    }
    client.audit().await?;
    Some(!client.in_chaos())
}

pub(super) async fn hold(client: Customer, feature: Feature) {
    while client.begin_round().await {
        hold_once(&client, Some(feature)).await;
    }
}

/// Takes the lock under a new lease, writes a leased key under its fence, and revokes the lease. A client
/// of the feature `locks` gives up at its deadline.
pub(super) async fn hold_once(client: &Customer, feature: Option<Feature>) -> Option<()> {
    let (id, granted) = client.grant(TTL_MS).await?;
    // A repeated grant may be answered by later shards than those that assigned its ID.
    let is_below =
        client.shop.leases.borrow().range(id..).any(|(_, earlier)| *earlier < generation(&granted));
    let is_new = client.shop.leases.borrow_mut().insert(id, generation(&granted)).is_none();
    client.expect_always(is_new && (!is_below || granted.receipt.deduplicated), || {
        format!("earlier shards may have assigned lease {id}")
    });
    if hold_under(client, id, feature).await.is_none() {
        client.revoke(id).await;
        client.think().await;
    }
    Some(())
}

/// Requests the lock once. A request that ends `not_applied` must leave no place in the queue.
async fn try_acquire(client: &Customer, acquire: Request, id: LeaseId) -> Option<Reply> {
    let problem = match client.attempt(acquire).await {
        Err(problem) if problem.applied == Applied::NotApplied => problem,
        result => return result.ok(),
    };
    loop {
        let keyspace = operator::show(client).await?;
        let key = lock_key(&stored_lock_name(LOCK, keyspace.contract.sharding()), id);
        let reply =
            client.obtain(&request(Op::Query(Query::Get { key }))).await.filter(|_| !client.is_cut())?;
        let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) = &reply.body else { return None };
        // After a reshard, the place's old key stays until its lease ends.
        if generation(&reply) == keyspace.group.create_revision() {
            let message = format!("lease {id} has the place {row:?} after: {problem}");
            client.require(Err(Violation::safety("refused_writes_never_happen", message)));
            return None;
        }
    }
}

async fn hold_under(client: &Customer, id: LeaseId, feature: Option<Feature>) -> Option<()> {
    let key = format!("session/{id}");
    client.obtain(&once(client.unique(), client.put(key.clone(), Some(id)))).await?;
    let (_queued, keep_place) = (feature.map(|it| client.enter(it)), feature != Some(Feature::Locks));
    let acquire = request(Op::Acquire(Acquire {
        name: LOCK.to_vec(),
        under: LockLease::Lease(id),
        value: None,
        keep_place,
    }));
    let acquired =
        if keep_place { client.obtain(&acquire).await } else { try_acquire(client, acquire, id).await }?.body;
    let ReplyBody::Acquired(lock) = acquired else { return client.unexpected(&key, &acquired) };
    // A recovery may have lost the lease of a cut round, whose lock then ends at any time.
    let (last, is_held) = client.shop.lock.replace((lock.token, !client.is_cut()));
    client.expect_always(!is_held && last < lock.token, || {
        format!("{lock:?} follows token {last} (still held: {is_held})")
    });
    client.think().await;
    let is_replaced = client.shop.lock.get().0 > lock.token;
    let mut fenced = once(client.unique(), client.put(format!("note/{}", client.below(4)), None));
    fenced.options.fence = Some(Fence { name: LOCK.to_vec(), token: lock.token });
    let reply = client.obtain(&fenced).await?;
    let is_written = matches!(reply.body, ReplyBody::Outcome(Outcome::Put { .. }));
    client.expect(is_written, || format!("the holder {lock:?} got {:?}", reply.body));
    client.expect_always(!(is_written && is_replaced), || format!("{lock:?} writes after its successor"));
    client.acknowledge(fenced, &reply);
    let has_key = async || Some(client.list(&key).await?.iter().any(|item| item.key == key.as_bytes()));
    client.expect(has_key().await?, || format!("{key} is gone before its lease"));
    client.shop.lock.update(|(token, is_held)| (token, is_held && token != lock.token));
    client.shop.revoked.borrow_mut().insert(id, u64::MAX);
    let revoked = client.obtain(&once(client.unique(), Command::Lease(LeaseCommand::Revoke { id }))).await?;
    client.shop.revoked.borrow_mut().insert(id, client.now_us());
    client.expect(!has_key().await?, || format!("{key} has outlived its lease: {:?}", revoked.body));
    Some(())
}

/// A partition, as its only producer knows it.
#[derive(Clone, Copy, Default)]
struct ProducedLog {
    next_sequence: u64,
    /// The offset after the last record.
    end: u64,
    /// Whether a recovery has left a gap after that record.
    has_gap: bool,
    leader_epoch: u64,
}

/// Sends batches of one record as the only producer, so that offsets follow the sequence numbers.
pub(super) async fn produce(client: Customer) {
    let (mut logs, mut restored_us) = ([ProducedLog::default(); PARTITIONS], None);
    loop {
        client.begin_round().await;
        if client.era() > 0 {
            // A restored topic has another ID, and its offsets jump only in an upgraded cluster.
            let is_restored =
                std::mem::replace(&mut restored_us, client.shop.restored_us.get()) != restored_us;
            let kept = if is_restored || client.shop.may_have_lost_all() { Default::default() } else { logs };
            logs = kept.map(|log| ProducedLog { next_sequence: 0, has_gap: true, ..log });
        }
        produce_in_era(&client, &mut logs).await;
        if !client.is_cut() {
            return;
        }
    }
}

async fn produce_in_era(client: &Customer, logs: &mut [ProducedLog]) -> Option<()> {
    let body = client.obtain(&change(Change::NewProducer)).await?.body;
    let ReplyBody::Outcome(Outcome::Stream { result: Ok(ChangeResult::Producer(producer)), .. }) = body
    else {
        return client.unexpected("a new producer", &body);
    };
    let mut _sequences = None;
    while client.in_chaos() && !client.is_cut() {
        let partition = client.below(PARTITIONS as u64);
        let ProducedLog { next_sequence, end, has_gap, leader_epoch } = logs[partition as usize];
        let sequence = next_sequence.saturating_sub(client.chance(300).into());
        let bytes = batch::encode_from(producer, sequence as i32, false, &[&NewRecord::default()], 1);
        let batches = vec![(Partition::new(STREAM, partition as u32), bytes.into())];
        let Reply { body, receipt } =
            client.obtain(&change(Change::Produce { batches, joins: false })).await?;
        let result = match &body {
            ReplyBody::Outcome(Outcome::Stream { result: Ok(ChangeResult::Produced(results)), .. }) => {
                results.first()
            }
            _ => None,
        };
        let due = end + sequence - next_sequence;
        match result {
            Some(Err(stream::Refusal::OtherShard)) => {}
            Some(Ok(at))
                if (at.offset == due || has_gap && at.offset > due) && receipt.term >= leader_epoch =>
            {
                _sequences = Some(client.enter(Feature::Producer));
                logs[partition as usize] = ProducedLog {
                    next_sequence: sequence + 1,
                    end: at.offset + 1,
                    has_gap: false,
                    leader_epoch: receipt.term,
                };
            }
            _ => {
                let batch = format!("batch {sequence} for offset {due} of partition {partition}");
                return client
                    .unexpected(&format!("{batch}, in term {} after {leader_epoch},", receipt.term), &body);
            }
        }
        client.think().await;
    }
    Some(())
}
