//! A client that returns after each recovery and restore with all that it holds: it repeats its last requests as if it had
//! missed their responses, and commits its last deliveries as if their workers had been paused. `checks/held.rs` judges
//! the results.

use std::collections::{BTreeMap, VecDeque};

use keyspace::{Command, Outcome, Query, QueryAnswer, TxnOp};
use node::{Op, Reply, ReplyBody, Request};
use scenario::swarm::Feature;
use stream::{Change, ChangeResult, NewRecord, Partition, Producer, batch, consume::Claim};

use super::{
    Customer, consumer,
    kafka::read_committed,
    once, request,
    users::{PARTITIONS, change, number_in},
};
use crate::{checks::held, world::plan::Plan};

pub(super) const STREAM: &str = "invoices";
const GROUP: &str = "billing";
/// The prefix of the keys that count the effects of each record.
const EFFECTS: &str = "billed/";
/// Number of requests, and of deliveries, that the client holds. They span more than the usual lag of a standby side.
const HELD_MAX: usize = 24;
/// Most rounds, so that all effects fit into one page.
const ROUNDS_MAX: usize = 400;

/// Whether a world has this client. A cluster before its upgrade records no gaps.
pub(super) fn is_present(plan: &Plan) -> bool {
    plan.has(Feature::Streams)
        && [Feature::Promotion, Feature::Recovery, Feature::Restore].into_iter().any(|it| plan.has(it))
        && !plan.has(Feature::Upgrade)
}

#[derive(Default)]
struct Holdings {
    /// Puts and appends with idempotency keys.
    requests: VecDeque<Request>,
    deliveries: VecDeque<Claim>,
    /// A Kafka producer of partition 0, with its next sequence number.
    producer: Option<(Producer, i32)>,
    last_batch: Option<Request>,
}

fn hold<T>(items: &mut VecDeque<T>, item: T) {
    if items.len() == HELD_MAX {
        items.pop_front();
    }
    items.push_back(item);
}

pub(super) async fn run(client: Customer) -> Option<()> {
    let (mut holdings, mut era, mut rounds) = (Holdings::default(), 0, 0);
    loop {
        let in_chaos = client.begin_round().await;
        if std::mem::replace(&mut era, client.era()) != era {
            holdings.repeat(&client).await;
        } else if in_chaos {
            if rounds < ROUNDS_MAX {
                holdings.write(&client).await;
                holdings.work(&client).await;
            }
            rounds += 1;
            client.think().await;
        } else if holdings.work(&client).await != Some(false) {
            client.back_off().await;
        } else if check(&client).await.is_some() {
            return Some(());
        }
    }
}

impl Holdings {
    async fn write(&mut self, client: &Customer) -> Option<()> {
        let number = client.unique();
        let partition = Some(client.below(PARTITIONS as u64) as u32);
        let record = NewRecord { partition, value: Some(number.to_string().into()), ..NewRecord::default() };
        let command = match client.below(3) {
            0 => return self.produce(client, &record).await,
            1 => client.put(format!("invoice/{number}"), None),
            _ => Command::Stream(Change::Append { stream: STREAM.into(), records: vec![record] }.into()),
        };
        hold(&mut self.requests, once(number, command));
        send(client, self.requests.back()?).await.map(drop)
    }

    async fn produce(&mut self, client: &Customer, record: &NewRecord) -> Option<()> {
        let (producer, sequence) = match self.producer.take() {
            Some(known) => known,
            None => match stream_result(send(client, &change(Change::NewProducer)).await?)? {
                ChangeResult::Producer(producer) => (producer, 0),
                _ => return None,
            },
        };
        let bytes = batch::encode_from(producer, sequence, false, &[record], 1);
        let batches = vec![(Partition::new(STREAM, 0), bytes.into())];
        let sent = self.last_batch.insert(change(Change::Produce { batches, joins: false }));
        let ChangeResult::Produced(results) = stream_result(send(client, sent).await?)? else { return None };
        self.producer = results.iter().all(Result::is_ok).then_some((producer, sequence + 1));
        Some(())
    }

    /// Polls once, and commits the delivery. Returns whether the group had records.
    async fn work(&mut self, client: &Customer) -> Option<bool> {
        let polled = consumer::poll(client, GROUP, STREAM).await?;
        let Some(delivery) = polled.claim else { return Some(polled.more) };
        hold(&mut self.deliveries, delivery);
        if !client.is_cut() {
            drop(client.attempt(commit(self.deliveries.back()?)).await);
        }
        Some(true)
    }

    async fn repeat(&mut self, client: &Customer) {
        for request in self.requests.iter().chain(&self.last_batch) {
            let Some(Reply { body: ReplyBody::Outcome(outcome), .. }) = send(client, request).await else {
                continue;
            };
            if let Op::Once(_, Command::Put { key, .. }) = &request.op
                && let Some(reply) =
                    client.obtain(&super::request(Op::Query(Query::Get { key: key.clone() }))).await
                && let ReplyBody::Answer(QueryAnswer::Get { row, .. }) = reply.body
                && !client.is_cut()
            {
                client.require(held::check_put(&outcome, row.as_ref()));
            }
        }
        for delivery in &self.deliveries {
            drop(client.insist(&commit(delivery)).await);
        }
    }
}

async fn send(client: &Customer, request: &Request) -> Option<Reply> {
    client.insist(request).await.inspect_err(|problem| client.require(held::check_refusal(problem))).ok()
}

fn stream_result(reply: Reply) -> Option<ChangeResult> {
    let ReplyBody::Outcome(Outcome::Stream { result, .. }) = reply.body else { return None };
    result.ok()
}

fn commit(delivery: &Claim) -> Request {
    let numbers = delivery.page.records.iter().filter_map(|record| number_in(record.value.as_ref()?));
    // A transaction changes no key twice, so a record that is stored twice counts once here.
    let keys = std::collections::BTreeSet::from_iter(numbers.map(|number| format!("{EFFECTS}{number}")));
    let effects = keys.into_iter().map(|key| TxnOp::Increment { key: key.into(), by: 1 });
    request(Op::Command(consumer::commit(GROUP, STREAM, delivery, Some(delivery.page.id), effects.collect())))
}

/// Compares the records with their effects. Returns `None` if an era has begun meanwhile.
async fn check(client: &Customer) -> Option<()> {
    let mut records = Vec::new();
    for partition in 0..PARTITIONS as u32 {
        records.extend(read_committed(client, Partition::new(STREAM, partition)).await?);
    }
    let items = client.list(EFFECTS).await.filter(|_| !client.is_cut())?;
    let effect =
        |item: &keyspace::Item| Some((number_in(&item.key[EFFECTS.len()..])?, number_in(&item.row.value)?));
    let effects: BTreeMap<i64, i64> = items.iter().filter_map(effect).collect();
    // Without a cut, one shard can keep a commit whose records or effects another shard has lost or moved.
    let has_one_shard = client.plan.swarm.as_ref()?.contract().shards == 1
        && !client.plan.has(Feature::Reshard)
        && !client.plan.has(Feature::Restore);
    let are_whole = client
        .shop
        .eras
        .borrow()
        .iter()
        .all(|era| era.keeps_transactions || era.certain_until_us == era.at_us);
    if has_one_shard || are_whole {
        client.require(held::check_effects(&records, &effects));
    }
    Some(())
}
