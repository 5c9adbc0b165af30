//! Commands that concern other shards than shard 0. Each takes effect in one shard.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, IdempotencyKey};
use stream::{
    Bounds, Change, EarlierRoute, NameState, NewRecord, Partition, Refusal, Route, TxnStep,
    batch::partition_of,
};
use types::{Applied, ErrorCode, Problem, contract::Read, limits::AUTOMATIC_KEY_TTL_MS};

use super::{
    link::{Link, ONCE_ALL_LEAD, Stop, refusal_of},
    queries::backlogs,
};
use crate::api::{Op, Reply};

pub(super) fn leaves_first_shard(command: &Command) -> bool {
    let by_change = matches!(command, Command::Stream(stream::Command { change, .. })
        if change.partition().is_some() || listed_name(change).is_some() || matches!(change, Change::Append { .. }));
    by_change || !bounded_offsets(command).is_empty()
}

/// The stream that a change creates, alters or deletes.
fn listed_name(change: &Change) -> Option<&str> {
    match change {
        Change::Create { stream, .. } | Change::Alter { stream, .. } | Change::Delete { stream, .. } => {
            Some(stream)
        }
        _ => None,
    }
}

/// An offset of a native client's command, which must not be beyond the end of its partition.
struct BoundedOffset<'a> {
    at: &'a Partition,
    next: u64,
    /// The ID of the only stream for which shard 0 accepts the offset.
    stream_id: Option<u64>,
}

fn bounded_offsets(command: &Command) -> Vec<BoundedOffset<'_>> {
    match command {
        Command::Stream(stream::Command { change: Change::Reset { offsets, .. }, .. }) => {
            offsets.iter().map(|(at, next)| BoundedOffset { at, next: *next, stream_id: None }).collect()
        }
        Command::StreamTxn { streams, .. } => (streams.then.iter().chain(&streams.otherwise))
            .filter_map(|step| match step {
                TxnStep::CommitOffset { at, next, .. } => {
                    Some(BoundedOffset { at, next: *next, stream_id: None })
                }
                TxnStep::CommitPolled { at, next, stream_id, .. } => {
                    Some(BoundedOffset { at, next: *next, stream_id: Some(*stream_id) })
                }
                TxnStep::Append { .. } => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

fn op_of(key: Option<&IdempotencyKey>, command: Command) -> Op {
    match key {
        Some(key) => Op::Once(key.clone(), command),
        None => Op::Command(command),
    }
}

pub(super) async fn apply(
    link: &mut Link,
    key: Option<&IdempotencyKey>,
    command: &Command,
    lot: u64,
) -> Result<Reply, Stop> {
    if let Command::Stream(stream::Command { change, .. }) = command {
        if let Change::Append { stream, records } = change {
            if let Some(reply) = append(link, key, stream, records, lot).await? {
                return Ok(reply);
            }
        } else if let Some(at) = change.partition() {
            return link.call_at(at, op_of(key, command.clone())).await;
        } else if let Some(name) = listed_name(change) {
            // A refusal waits too, since it may answer the repetition of a change.
            let reply = link.call(0, op_of(key, command.clone())).await?;
            return match link.await_copies(name, Some(Read::Strong)).await {
                Ok(()) => Ok(reply),
                Err(stop) => Err(uncopied(stop, refusal_of(&reply).is_none()).into()),
            };
        }
    }
    check_ends(link, bounded_offsets(command)).await?;
    link.call(0, op_of(key, command.clone())).await
}

/// Appends records in the shard of their first partition. Returns `None` if the stream does not exist.
async fn append(
    link: &mut Link,
    key: Option<&IdempotencyKey>,
    name: &str,
    records: &[NewRecord],
    lot: u64,
) -> Result<Option<Reply>, Stop> {
    if link.is_fenced() {
        link.bypass_cache();
    }
    let names = BTreeSet::from([name.to_owned()]);
    let states = if key.is_some() { link.states(names).await } else { link.states_of_any_shard(names).await };
    let NameState { route, earlier, settled_ms, .. } = states?.remove(name).unwrap_or_default();
    let spread = route.filter(|route| route.is_spread);
    if link.is_fenced() && spread.is_some() {
        return Err(Problem::from(Refusal::spread(name, "an append under a fence")).into());
    }
    let (shards, lot) = (link.contract().shards, lot.to_be_bytes());
    // Each repetition of a request must reach the shard that remembers its key.
    let first = |partitions: u32| {
        let named = records.iter().find_map(|record| record.partition_among(partitions));
        named.unwrap_or_else(|| partition_of(key.map_or(&lot[..], |key| key.as_bytes()), partitions))
    };
    let shard_with = |id: u64, partitions: u32| stream::shard_of(id, first(partitions), shards);
    let routed = |route: Option<Route>, any: Option<u32>| {
        let (id, partitions) = route.map_or((0, 0), |route| (route.id, route.partitions));
        let change =
            Change::AppendRouted { stream: name.to_owned(), id, partitions, any, records: records.to_vec() };
        op_of(key, Command::Stream(change.into()))
    };
    let shard = spread.map_or(0, |route| shard_with(route.id, route.partitions));
    // Only shard 0 can have applied an append under a fence.
    if !link.is_fenced() && key.is_some_and(|key| settled_ms <= remembered_ms(link, key)) {
        let mut others = BTreeSet::new();
        for route in earlier {
            others.insert(match route {
                EarlierRoute::Shard(other) => other,
                EarlierRoute::Spread(start, partitions) => shard_with(start.into(), partitions),
            });
        }
        others.remove(&shard);
        // A shard that answers `Taken` has the current route, and so refuses a delayed first try.
        for other in others {
            let reply = link.call(other, routed(spread, None)).await?;
            if refusal_of(&reply) != Some(&Refusal::Taken) {
                types::mark!("append_found_in_earlier_shard");
                return Ok(Some(reply));
            }
        }
    }
    let Some(Route { partitions, .. }) = route else { return Ok(None) };
    let is_free = key.is_none() && records.iter().all(|record| record.partition_among(partitions).is_none());
    let (mut partition, mut refusing) = (first(partitions), BTreeSet::new());
    loop {
        let shard = link.shard_of(spread.as_ref(), partition);
        let stop = match link.call(shard, routed(route, Some(partition))).await {
            // The records were not appended, and no repetition will look for them, so any other shard may take them.
            Err(stop) if is_free && (stop.is_outage() || is_full(&stop)) && link.left_ms() > 0 => stop,
            result => return result.map(Some),
        };
        refusing.insert(shard);
        let others = Vec::from_iter(
            (0..partitions).filter(|other| !refusing.contains(&link.shard_of(spread.as_ref(), *other))),
        );
        if others.is_empty() {
            return Err(stop);
        }
        // A new draw spreads the stopped shard's load evenly.
        let lot = [&lot[..], &shard.to_be_bytes()].concat();
        partition = others[partition_of(&lot, others.len() as u32) as usize];
    }
}

fn is_full(stop: &Stop) -> bool {
    matches!(stop, Stop::Failed(problem) if (problem.code, problem.applied) == (ErrorCode::NoSpace, Applied::NotApplied))
}

/// The time for which a client can rely on an idempotency key.
fn remembered_ms(link: &Link, key: &IdempotencyKey) -> u64 {
    if key.is_automatic() { AUTOMATIC_KEY_TTL_MS } else { link.contract().idempotency_ttl_s * 1_000 }
}

/// The error for a change of the list that may not have reached all shards. Its outcome counts as unknown, so that
/// clients repeat the request, which then waits again.
fn uncopied(stop: Stop, is_applied: bool) -> Problem {
    let cause = match stop {
        Stop::Failed(problem) => *problem,
        Stop::Misdirected => Refusal::OtherShard.into(),
    };
    if !is_applied {
        return cause;
    }
    Problem {
        applied: Applied::Unknown,
        message: format!("the change is stored, but not confirmed by all shards: {}", cause.message),
        next_step: ONCE_ALL_LEAD.into(),
        ..cause
    }
}

/// Refuses an offset beyond the end of another shard's partition. An end never goes back, so the check stays valid.
async fn check_ends(link: &mut Link, offsets: Vec<BoundedOffset<'_>>) -> Result<(), Stop> {
    let states = current_states(link, &offsets).await?;
    let mut asked = Vec::new();
    for BoundedOffset { at, next, stream_id } in offsets {
        // Shard 0 itself checks an unspread stream, and refuses another ID.
        let route = states.get(&at.stream).and_then(|state| state.route);
        let route = route.filter(|route| route.is_spread && stream_id.is_none_or(|id| id == route.id));
        let Some(Route { id, partitions, .. }) = route else { continue };
        // The partition may be added before the command reaches shard 0.
        if at.partition >= partitions {
            return Err(Problem::from(Refusal::NoPartition { partition: at.partition, partitions }).into());
        }
        asked.push(((id, at.partition), next));
    }
    let found = backlogs(link, &asked, Some(Read::Strong)).await?.complete()?;
    for (place, offset) in asked {
        if let Some(Bounds { start, end, .. }) = found.get(place).map(|backlog| backlog.bounds)
            && offset > end
        {
            return Err(Problem::from(Refusal::OutOfRange { offset, start, end }).into());
        }
    }
    Ok(())
}

/// The states of the offsets' streams. Shard 0 trusts the check, so nothing would reveal an outdated route. A cached
/// route therefore counts only if it has the partition, and the command names its ID.
async fn current_states(
    link: &mut Link,
    offsets: &[BoundedOffset<'_>],
) -> Result<BTreeMap<String, NameState>, Stop> {
    let names: BTreeSet<String> = offsets.iter().map(|offset| offset.at.stream.clone()).collect();
    if offsets.iter().all(|offset| offset.stream_id.is_some()) {
        let cached = link.states(names.clone()).await?;
        let is_covered = |BoundedOffset { at, stream_id, .. }: &BoundedOffset<'_>| {
            let route = cached.get(&at.stream).and_then(|state| state.route);
            route.is_some_and(|route| Some(route.id) == *stream_id && at.partition < route.partitions)
        };
        if offsets.iter().all(is_covered) {
            return Ok(cached);
        }
    }
    link.bypass_cache();
    link.states(names).await
}
