//! `quorate value reserve`, `spend`, `release` and `reservations`.

use cli_support::status;
use quorate::{Applied, WriteCall, provisional::Reservation, wire::AttemptError};
use serde::Serialize;

use super::{Context, notices, words};
use crate::{
    args::provisional::{Amount, NamedCounter, NamedReservation},
    client::Call,
    failure::{Exit, Failure, note},
    output::{document, say},
};

/// Runs `quorate value reserve`.
pub async fn reserve(Amount { amount, of }: Amount, json: bool) -> Result<(), Failure> {
    change(
        &of,
        json,
        |at| at.reserve(amount),
        |done| {
            format!(
                "reserved {amount} at revision {}; node {} holds {}",
                done.revision, done.node, done.remaining
            )
        },
    )
    .await
}

/// Runs `quorate value spend`.
pub async fn spend(Amount { amount, of }: Amount, json: bool) -> Result<(), Failure> {
    change(
        &of,
        json,
        |at| at.spend(amount),
        |done| {
            let disks = words::counted(done.receipt.acks.durable.into(), "disk");
            format!("spent {amount}, final and on {disks}; node {} has {} left", of.node, done.remaining)
        },
    )
    .await
}

/// Runs `quorate value release`.
pub async fn release(of: NamedReservation, json: bool) -> Result<(), Failure> {
    change(&of, json, Reservation::release, |done| {
        let acks = done.receipt.acks;
        let later = if acks.durable > acks.of / 2 {
            ""
        } else {
            "; the counter grows once a majority has the release"
        };
        format!("released {} from node {}{later}", done.amount, of.node)
    })
    .await
}

/// Sends one change to the node of a reservation, and prints its result.
async fn change<T: Serialize + Send + 'static>(
    of: &NamedReservation,
    json: bool,
    call: impl FnOnce(&Reservation) -> WriteCall<T>,
    describe: impl FnOnce(&T) -> String,
) -> Result<(), Failure> {
    let context = Context::new(&of.connection, json)?;
    let endpoint = status::endpoint_of(&of.connection, of.node).await?.to_string();
    let mut call = call(&context.read(context.keyspace.counter(of.key.bytes()).reservation(&endpoint))?);
    if let Some(key) = &of.idempotency_key {
        call = call.idempotency_key(key);
    }
    let done = call.await.map_err(|error| {
        if let (Some((_, cause @ AttemptError::Unreachable { .. })), Applied::NotApplied) =
            (error.attempt(), error.applied())
        {
            let failure = Failure::new(
                Exit::Unavailable,
                format!("node {} at {endpoint}: {cause}; nothing was changed", of.node),
            );
            return Failure { applied: Some(Applied::NotApplied), ..failure }
                .next("start the node, or use another node's reservation");
        }
        let key = error.idempotency_key().unwrap_or_default();
        context.failed(
            &error,
            &format!("repeat the command with --idempotency-key {key:?}: it is applied at most once"),
        )
    })?;
    say!("{}", if json { document(&done).to_string() } else { describe(&done) });
    Ok(())
}

/// Runs `quorate value reservations`.
pub async fn list(NamedCounter { key, connection }: NamedCounter, json: bool) -> Result<(), Failure> {
    let found = connection.keyspace()?.reservations(key.bytes()).send().await?;
    if json {
        say!("{}", found.json());
        return Ok(());
    }
    if found.holders.is_empty() {
        say!("no node has a reservation");
    }
    for holder in &found.holders {
        let (node, remaining, available) = (holder.node, holder.remaining, found.available);
        match node == found.receipt.served_by && remaining != available {
            true => say!("node {node} holds {remaining}, and can still spend {available}"),
            false => say!("node {node} holds {remaining}"),
        }
    }
    if let Some(notice) = notices::of_read(&found.receipt) {
        note(&notice, None);
    }
    Ok(())
}
