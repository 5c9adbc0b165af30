//! The end of a world with streams: transactions end, the native group catches up, and every node serves every record.

use check::{Kind, LogForm};
use keyspace::QueryAnswer;
use node::{Op, ReplyBody};
use stream::{Delivery, Fetch, FetchPart, Partition, batch::Record, consume::Streams};

use super::{
    client::{Client, RequestError},
    consumers::{EVERYTHING, assign, read_from, work},
    operator::describe,
    records::{self, TOTAL},
    setup::{COPIERS, DEAD, INVOICES, ORDERS, READERS, WORKERS, log},
};
use crate::{
    checks::{invariants::CheckOutcome, streams},
    world::{failure::Violation, plan::MS},
};

/// Time within which a leader appends a delayed record that is due.
const RELEASE_US: u64 = 300 * MS;

pub async fn run(client: &Client) -> Result<(), Violation> {
    while !client.shared.borrow().is_alone {
        client.pause(50 * MS).await;
    }
    let ended = eventually(client, async || {
        let [orders, invoices] = [describe(client, ORDERS).await?.1, describe(client, INVOICES).await?.1];
        Ok(orders.iter().chain(&invoices).all(|bounds| bounds.stable == bounds.end).then_some(()))
    });
    ended.await.map_err(|reason| Violation::liveness("transactions_end", reason)).unless_left_out()?;
    let last_due_us = client.shared.borrow().due_us.values().max().copied();
    if let Some(due_us) = last_due_us {
        client.pause(due_us.saturating_sub(client.now_ms() * MS) + RELEASE_US).await;
    }
    let drained = eventually(client, async || drain(client).await).await;
    drained.map_err(|reason| Violation::liveness("groups_catch_up", reason)).unless_left_out()?;

    for at in client.setup.partitions() {
        read_everywhere(client, &at).await?;
    }
    for letter in read_everywhere(client, &Partition::new(DEAD, 0)).await? {
        let partition =
            records::header(&letter, "quorate-partition").expect("a dead letter names its origin");
        let (log, value) = (log(&Partition::new(ORDERS, partition as u32)), records::value(&letter));
        client.event(0, Kind::Note, LogForm::DeadLetter { group: WORKERS.into(), log, value });
    }
    let invoices = read_everywhere(client, &Partition::new(INVOICES, 0)).await?;
    for at in client.setup.partitions() {
        eventually(client, async || audit(client, &at, &invoices).await.map(Some))
            .await
            .map_err(unreadable)?;
    }
    let shared = client.shared.borrow();
    streams::check_delays(&shared.history, &shared.due_us)
}

fn has_time(client: &Client) -> bool {
    client.now_ms() * MS < client.setup.done_by_us
}

fn unreadable(reason: String) -> Violation {
    Violation::liveness("every_replica_serves_records", reason)
}

/// Repeats an attempt until it has a result, or the time is over.
async fn eventually<T>(
    client: &Client,
    attempt: impl AsyncFn() -> Result<Option<T>, RequestError>,
) -> Result<T, String> {
    loop {
        match attempt().await {
            Ok(Some(result)) => return Ok(result),
            _ if has_time(client) => client.pause(100 * MS).await,
            Ok(None) => return Err("the time after the last fault is over".to_owned()),
            Err(failed) => return Err(format!("the last attempt ended with {failed:?}")),
        }
    }
}

/// Consumes records. Has a result if the native group has no lag.
async fn drain(client: &Client) -> Result<Option<()>, RequestError> {
    while work(client, "ann").await? && has_time(client) {}
    for (at, bounds) in client.setup.partitions().zip(describe(client, ORDERS).await?.1) {
        if assign(client, WORKERS, &at).await?.max(bounds.start) < bounds.stable {
            return Ok(None);
        }
    }
    Ok(Some(()))
}

/// Reads a whole partition on every node, as records and as bytes. Returns the records.
async fn read_everywhere(client: &Client, at: &Partition) -> Result<Vec<Record>, Violation> {
    let nodes = client.shared.borrow().nodes.clone();
    let (mut copies, mut records) = (Vec::new(), Vec::new());
    for node in nodes {
        let read = eventually(client, async || {
            client.node.set(node);
            let page = read_from(client, at, 0, EVERYTHING).await?;
            let parts = vec![FetchPart { at: at.clone(), offset: page.bounds.start, max_bytes: u64::MAX }];
            let fetch = Fetch { parts, min_bytes: 0, wait_ms: 0, max_bytes: u64::MAX, committed: false };
            let copy = client.fetch(fetch).await?.remove(0)?;
            // A read ends before a damaged block.
            Ok((page.next >= page.bounds.stable).then_some((page, copy)))
        });
        let (page, copy) =
            read.await.map_err(|reason| unreadable(format!("node {node}, {at:?}: {reason}")))?;
        if at.stream != DEAD {
            client.observed(records::poll(at, None, 0, &page, page.bounds.stable == page.bounds.end));
        }
        records = page.records;
        copies.push((node, copy));
    }
    streams::check_copies(at, &copies).unless_left_out()?;
    streams::check_stable(at, &copies[0].1, &client.shared.borrow().watermarks[at]).unless_left_out()?;
    Ok(records)
}

/// Records the last offsets of all groups, and the sums of their effects.
async fn audit(client: &Client, at: &Partition, invoices: &[Record]) -> Result<(), RequestError> {
    let counts = client.setup.contract.delivery == Delivery::ExactlyOnce;
    for (group, has_effects) in [(READERS, false), (COPIERS, true), (WORKERS, counts)] {
        let (offset, key) =
            (Some(assign(client, group, at).await?), records::account(group, at).into_bytes());
        if !has_effects || !client.setup.keeps_all() {
            continue;
        }
        let sum = |total| LogForm::Sum { group: group.into(), log: log(at), offset, total: Some(total) };
        let own = invoices.iter().filter(|invoice| invoice.key.as_deref() == Some(&key));
        client.observed(sum(own.filter_map(|invoice| records::header(invoice, TOTAL)).sum()));
        if group == WORKERS {
            let body = client.call(Op::Query(keyspace::Query::Get { key })).await?.reply.body;
            let ReplyBody::Answer(QueryAnswer::Get { row, .. }) = body else {
                unreachable!("a read got {body:?}")
            };
            client.observed(sum(row.and_then(|row| records::parse(&row.value)).unwrap_or(0)));
        }
    }
    Ok(())
}
