//! Producers that repeat their requests: under an idempotency key, or with Kafka's sequence numbers.

use std::collections::BTreeMap;

use keyspace::IdempotencyKey;
use node::Op;
use stream::{Change, ChangeResult, Partition, Producer, Refusal, batch};

use super::{
    client::{Client, RequestError},
    records::{Draft, acknowledge},
    setup::ORDERS,
};
use crate::world::{failure::Violation, plan::MS};

/// Longest delay of a record, in milliseconds.
const DELAY_MS_MAX: u64 = 800;

/// Appends as the native API does.
pub async fn native(client: Client) -> Result<(), Violation> {
    while client.think().await {
        let mut drafts = Draft::orders(&client);
        if client.setup.is_across {
            drafts.extend(Draft::orders(&client));
        }
        for draft in drafts.iter_mut().filter(|_| client.setup.delays && client.chance(200)) {
            let (delay_ms, mut shared) = (client.below(DELAY_MS_MAX), client.shared.borrow_mut());
            draft.record.due = stream::Due::At(shared.wall_ms + delay_ms);
            let due_us = (shared.now_us / MS + delay_ms) * MS;
            shared.due_us.insert(draft.number.to_string(), due_us);
        }
        let key = IdempotencyKey::new(format!("append-{}", drafts[0].number).into()).expect("it is short");
        let records = drafts.iter().map(|draft| draft.record.clone()).collect();
        let append = Change::Append { stream: ORDERS.into(), records };
        let op = Op::Once(key, keyspace::Command::Stream(append.into()));
        loop {
            let sends = drafts.iter().map(|draft| draft.send(draft.number.to_string(), None)).collect();
            let appended = client.record(sends, client.apply(op.clone()), |changed, sends| {
                let ChangeResult::Appended(all) = changed else { unreachable!("an append got {changed:?}") };
                acknowledge(sends, all.iter().map(|appended| appended.offset));
            });
            let repeats_per_mille = if appended.await.is_ok() { 100 } else { 800 };
            if !client.chance(repeats_per_mille) || !client.think().await {
                break;
            }
        }
    }
    Ok(())
}

/// Produces as Kafka's idempotent clients do. After a gap in the sequence, they send the batch in a new epoch.
pub async fn idempotent(client: Client) -> Result<(), Violation> {
    let (mut known, mut drafts) = (None::<Sequencer>, Draft::orders(&client));
    while client.think().await {
        let Some(sequencer) = &mut known else {
            known = client.change(Change::NewProducer).await.ok().map(Sequencer::of);
            continue;
        };
        match sequencer.produce(&client, &drafts, None, false).await {
            Ok(()) => drafts = Draft::orders(&client),
            Err(RequestError::Refused(Refusal::OutOfOrder { .. })) => sequencer.begin_epoch(),
            Err(_) => {}
        }
    }
    Ok(())
}

/// Runs new idempotent producers, each with two batches in flight, of which the second arrives first.
pub async fn overtaken(client: Client) -> Result<(), Violation> {
    while client.think().await {
        let drafts = Draft::orders(&client);
        let (first, second @ [_, ..]) = drafts.split_at(1) else { continue };
        let Ok(mut sequencer) = client.change(Change::NewProducer).await.map(Sequencer::of) else { continue };
        let mut ahead = Sequencer { producer: sequencer.producer, next: [(first[0].at.clone(), 1)].into() };
        let is_stored = ahead.produce(&client, second, None, false).await.is_ok();
        for batch in [first, second].into_iter().take(if is_stored { 1 } else { 2 }) {
            while client.think().await {
                match sequencer.produce(&client, batch, None, false).await {
                    Ok(()) => break,
                    Err(RequestError::Refused(Refusal::OutOfOrder { .. })) => sequencer.begin_epoch(),
                    Err(_) => {}
                }
            }
        }
    }
    Ok(())
}

/// A producer in one epoch, with its next sequence number in each partition.
pub struct Sequencer {
    pub producer: Producer,
    next: BTreeMap<Partition, i32>,
}

impl Sequencer {
    pub fn of(changed: ChangeResult) -> Sequencer {
        let ChangeResult::Producer(producer) = changed else { unreachable!("a producer got {changed:?}") };
        Sequencer { producer, next: BTreeMap::new() }
    }

    fn begin_epoch(&mut self) {
        self.producer.epoch += 1;
        self.next.clear();
    }

    /// Sends records of one partition as a batch, once.
    pub async fn produce(
        &mut self,
        client: &Client,
        drafts: &[Draft],
        transaction: Option<&str>,
        joins: bool,
    ) -> Result<(), RequestError> {
        let at = drafts[0].at.clone();
        let next = self.next.entry(at.clone()).or_default();
        let records: Vec<_> = drafts.iter().map(|draft| &draft.record).collect();
        let batch = batch::encode_from(self.producer, *next, transaction.is_some(), &records, 1);
        let request = async {
            match client.change(Change::Produce { batches: vec![(at, batch.into())], joins }).await? {
                ChangeResult::Produced(mut parts) => Ok(parts.remove(0)?.offset),
                changed => unreachable!("a batch got {changed:?}"),
            }
        };
        let sends = drafts.iter().map(|draft| draft.send(format!("p{}", self.producer.id), transaction));
        client
            .record(sends.collect(), request, |first, sends| acknowledge(sends, (*first..).map(Some)))
            .await?;
        *next += drafts.len() as i32;
        Ok(())
    }
}
