//! The programs that run through the reshards: payments, holders of one lock, and a Kafka producer.

use keyspace::{
    Command, Expect, Fence, LeaseCommand, LeaseOutcome, Outcome, Query, QueryAnswer, Txn, TxnOp, prefix_range,
};
use node::{Acquire, LockLease, Op, Reply, ReplyBody, Request};
use stream::{Change, ChangeResult, NewRecord, Partition, batch};
use types::{LeaseId, contract::Read};

use super::{Customer, generation, once, request};

const LOCK: &[u8] = b"till";
/// The time to live of a lease. Only its holder ends it.
const TTL_MS: u64 = 3_600_000;
pub(super) const STREAM: &str = "orders";
pub(super) const PARTITIONS: usize = 3;

fn put(key: String, lease: Option<LeaseId>) -> Command {
    Command::Put { key: key.into_bytes(), value: b"1".to_vec(), expect: Expect::Anything, lease }
}

impl Customer {
    /// Reads a key in the session of a response, and returns its value.
    async fn read_after(&self, key: &str, earlier: &Reply) -> Option<Vec<u8>> {
        let mut get = request(Op::Query(Query::Get { key: key.into() }));
        (get.options.read, get.options.session) =
            (Some(self.pick(&[Read::Strong, Read::Causal])), earlier.receipt.session.clone());
        let ReplyBody::Answer(QueryAnswer::Get { row, .. }) = self.obtain(&get).await.body else {
            return None;
        };
        row.map(|row| row.value)
    }

    /// Returns the sum of the numbers under a prefix.
    async fn sum(&self, prefix: &str) -> Option<i64> {
        let range = Query::Range { range: prefix_range(prefix.as_bytes()), limit: 1_000, keys_only: false };
        let ReplyBody::Answer(QueryAnswer::Range { items, next: None, .. }) =
            self.obtain(&request(Op::Query(range))).await.body
        else {
            return None;
        };
        items.iter().map(|item| str::from_utf8(&item.row.value).ok()?.parse::<i64>().ok()).sum()
    }

    /// Repeats any acknowledged request, which must get its first outcome.
    pub(super) async fn repeat_any(&self) {
        let count = self.shop.acknowledged.borrow().len() as u64;
        let chosen = self.shop.acknowledged.borrow().get(self.below(count.max(1)) as usize).cloned();
        let Some((request, first)) = chosen else { return };
        let Reply { body, receipt } = self.obtain(&request).await;
        self.expect(receipt.deduplicated && body == first, || {
            format!("{:?} got {first:?}, and its retry {body:?}", request.op)
        });
    }

    fn acknowledge(&self, request: Request, reply: &Reply) {
        self.shop.acknowledged.borrow_mut().push((request, reply.body.clone()));
    }
}

/// Moves money, and counts its own payments in a key.
pub(super) async fn pay(client: Customer) {
    let (counter, mut count) = (format!("count/{}", client.unique()), 0);
    client.until_open().await;
    loop {
        let account = client.below(5);
        let changes =
            [(counter.clone(), 1), (format!("a/{account}"), -7), (format!("a/{}", (account + 1) % 5), 7)];
        let then = changes.map(|(key, by)| TxnOp::Increment { key: key.into_bytes(), by }).into();
        let number = client.unique();
        let payment = once(number, Command::Txn(Txn { then, ..Txn::default() }));
        let reply = client.obtain(&payment).await;
        client.acknowledge(payment, &reply);
        count += 1;
        // Another shard accepts the same key for another command.
        let rival = once(number, put(format!("note/{}", client.below(4)), None));
        if client.chance(300)
            && let Ok(reply) = client.insist(&rival).await
        {
            client.acknowledge(rival, &reply);
        }
        client.think().await;
        let found = client.read_after(&counter, &reply).await;
        client.expect(found == Some(count.to_string().into_bytes()), || {
            format!("{counter} is {found:?} after {count} payments")
        });
        if client.in_chaos() && client.chance(700) {
            client.repeat_any().await;
            continue;
        }
        let total = client.sum("a/").await;
        client.expect(total == Some(0), || format!("the accounts add up to {total:?}"));
        if !client.in_chaos() {
            return;
        }
    }
}

/// Takes the lock under a new lease, writes a leased key under its fence, and revokes the lease.
pub(super) async fn hold(client: Customer) {
    client.until_open().await;
    while client.in_chaos() {
        let beside = client.unique().to_string().into_bytes();
        let granted = client
            .obtain(&once(
                client.unique(),
                Command::Lease(LeaseCommand::Grant { id: None, ttl_ms: TTL_MS, beside }),
            ))
            .await;
        let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Granted { id, .. })) = granted.body else {
            return client.expect(false, || format!("a grant got {:?}", granted.body));
        };
        // A repeated grant may be answered by later shards than those that assigned its ID.
        let is_below =
            client.shop.leases.borrow().range(id..).any(|(_, earlier)| *earlier < generation(&granted));
        let is_new = client.shop.leases.borrow_mut().insert(id, generation(&granted)).is_none();
        client.expect(is_new && (!is_below || granted.receipt.deduplicated), || {
            format!("earlier shards may have assigned lease {id}")
        });

        let key = format!("session/{id}");
        client.obtain(&once(client.unique(), put(key.clone(), Some(id)))).await;
        let acquire =
            Acquire { name: LOCK.to_vec(), under: LockLease::Lease(id), value: None, keep_place: true };
        let acquired = client.obtain(&request(Op::Acquire(acquire))).await.body;
        let ReplyBody::Acquired(lock) = acquired else {
            return client.expect(false, || format!("lease {id} got {acquired:?}"));
        };
        let (last, is_held) = client.shop.lock.replace((lock.token, true));
        client.expect(!is_held && last < lock.token, || {
            format!("{lock:?} follows token {last} (still held: {is_held})")
        });

        client.think().await;
        let mut fenced = once(client.unique(), put(format!("note/{}", client.below(4)), None));
        fenced.options.fence = Some(Fence { name: LOCK.to_vec(), token: lock.token });
        let reply = client.obtain(&fenced).await;
        client.expect(matches!(reply.body, ReplyBody::Outcome(Outcome::Put { .. })), || {
            format!("the holder {lock:?} got {:?}", reply.body)
        });
        client.acknowledge(fenced, &reply);
        let keys = client.sum(&key).await;
        client.expect(keys == Some(1), || format!("{key} is gone before its lease"));

        client.shop.lock.set((lock.token, false));
        let revoked =
            client.obtain(&once(client.unique(), Command::Lease(LeaseCommand::Revoke { id }))).await;
        let left = client.sum(&key).await;
        client.expect(left == Some(0), || format!("{key} has outlived its lease: {:?}", revoked.body));
    }
}

/// Sends batches of one record as the only producer, so that each offset equals its sequence number.
pub(super) async fn produce(client: Customer) {
    let change = |change: Change| request(Op::Command(Command::Stream(change.into())));
    client.until_open().await;
    let body = client.obtain(&change(Change::NewProducer)).await.body;
    let ReplyBody::Outcome(Outcome::Stream { result: Ok(ChangeResult::Producer(producer)), .. }) = body
    else {
        return client.expect(false, || format!("a new producer got {body:?}"));
    };
    // The next sequence number and the last leader epoch of each partition.
    let mut partitions = [(0_u64, 0); PARTITIONS];
    while client.in_chaos() {
        let partition = client.below(PARTITIONS as u64);
        let (next, epoch) = partitions[partition as usize];
        let sequence = next.saturating_sub(client.chance(300).into());
        let bytes = batch::encode_from(producer, sequence as i32, false, &[&NewRecord::default()], 1);
        let batches = vec![(Partition::new(STREAM, partition as u32), bytes.into())];
        let Reply { body, receipt } = client.obtain(&change(Change::Produce { batches, joins: false })).await;
        let result = match &body {
            ReplyBody::Outcome(Outcome::Stream { result: Ok(ChangeResult::Produced(results)), .. }) => {
                results.first()
            }
            _ => None,
        };
        if result != Some(&Err(stream::Refusal::OtherShard)) {
            let is_right =
                matches!(result, Some(Ok(position)) if position.offset == sequence) && receipt.term >= epoch;
            client.expect(is_right, || {
                format!(
                    "batch {sequence} of partition {partition} got {body:?} in term {} after {epoch}",
                    receipt.term
                )
            });
            partitions[partition as usize] = (sequence + 1, receipt.term);
        }
        client.think().await;
    }
}
