//! The ends of other shards' partitions, which limit the offsets in shard 0. An end never goes back, so a check needs
//! no hold. Neither does the check for the gaps of recoveries and restores, which never change.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, IdempotencyKey};
use stream::{
    Answer, Backlog, Bounds, Change, Delivery, JobAnswer, JobQuery, NameState, Partition, Query, Refusal,
    Route, TxnStep,
};
use types::{Problem, contract::Read};

use super::{
    link::{Link, Stop, answer_of, command_op, op_of, refusal_of},
    queries::{Place, backlogs},
};
use crate::api::Reply;

/// Most readings of the ends for one command. Consumers may pass a reading before a new contract arrives.
const READINGS_MAX: usize = 8;
/// Least distance from an offset in a recovery's gap to the partition's end. A recovery skips ten times as many offsets.
const GAP_MIN: u64 = keyspace::restore::REVISIONS_SKIPPED;

/// The name of a group, by its kind.
#[derive(Clone, Copy)]
enum Committer<'a> {
    Ordered(&'a str),
    Shared(&'a str),
}

/// An offset of a native client's command, which must not be beyond the end of its partition.
struct BoundedOffset<'a> {
    at: &'a Partition,
    /// The group for which a transaction commits the offset.
    group: Option<Committer<'a>>,
    next: u64,
    /// The ID of the only stream for which shard 0 accepts the offset.
    stream_id: Option<u64>,
}

fn bounded_offsets(command: &Command) -> Vec<BoundedOffset<'_>> {
    match command {
        Command::Stream(stream::Command { change: Change::Reset { offsets, .. }, .. }) => offsets
            .iter()
            .map(|(at, next)| BoundedOffset { at, group: None, next: *next, stream_id: None })
            .collect(),
        Command::StreamTxn { streams, .. } => streams
            .steps()
            .filter_map(|step| match step {
                TxnStep::CommitOffset { group, at, next } => Some(BoundedOffset {
                    at,
                    group: Some(Committer::Ordered(group)),
                    next: *next,
                    stream_id: None,
                }),
                TxnStep::CommitPolled { group, at, next, stream_id } => Some(BoundedOffset {
                    at,
                    group: Some(Committer::Ordered(group)),
                    next: *next,
                    stream_id: Some(*stream_id),
                }),
                TxnStep::Ack { group, job } => Some(BoundedOffset {
                    at: &job.at,
                    group: Some(Committer::Shared(group)),
                    next: job.offset.saturating_add(1),
                    stream_id: None,
                }),
                TxnStep::Append { .. }
                | TxnStep::Routed(_)
                | TxnStep::Cancel { .. }
                | TxnStep::Delayed { .. } => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Sends a command whose offsets, if any, must be within their partitions. If a contract relies on them, shard 0 checks
/// them too, and gets the ends that it lacks.
pub(super) async fn call_within(
    link: &mut Link,
    key: Option<&IdempotencyKey>,
    command: &Command,
) -> Result<Reply, Stop> {
    let (checked, mut noted) = (check_ends(link, bounded_offsets(command)).await?, Vec::new());
    let mut reply = link.call(0, command_op(key, command.clone())).await?;
    for _ in 0..READINGS_MAX {
        let places = match (refusal_of(&reply), command) {
            (Some(Refusal::OutOfRange { .. }), _) => checked.clone(),
            (
                Some(Refusal::Invalid(_)),
                Command::Stream(stream::Command { change: Change::Alter { stream, contract, .. }, .. }),
            ) if contract.delivery == Delivery::ExactlyOnce || !contract.groups.is_empty() => {
                link.bypass_cache();
                let Some(Route { id, partitions, .. }) = link.route(stream).await? else { break };
                (0..partitions).map(|partition| (id, partition)).collect()
            }
            _ => break,
        };
        let ends = read(link, places).await?;
        if ends == noted {
            break;
        }
        noted.clone_from(&ends);
        link.change(0, Change::StoreEnds { ends }).await?;
        reply = link.call(0, command_op(key, command.clone())).await?;
    }
    Ok(reply)
}

/// The current ends of those partitions that shard 0 does not have.
pub(super) async fn read(link: &mut Link, places: Vec<Place>) -> Result<Vec<(Place, u64)>, Stop> {
    let asked = Vec::from_iter(places.iter().map(|place| (*place, u64::MAX)));
    let found = backlogs(link, &asked, Some(Read::Strong)).await?.complete()?;
    Ok(places.into_iter().filter_map(|place| Some((place, found.get(place)?.bounds.end))).collect())
}

/// Refuses an offset beyond the end of another shard's partition. Returns the partitions of spread streams.
async fn check_ends(link: &mut Link, offsets: Vec<BoundedOffset<'_>>) -> Result<Vec<Place>, Stop> {
    let states = current_states(link, &offsets).await?;
    let (mut asked, mut committers) = (Vec::new(), Vec::new());
    for BoundedOffset { at, group, next, stream_id } in offsets {
        // Shard 0 itself checks an unspread stream, and refuses another ID.
        let route = states.get(&at.stream).and_then(|state| state.route);
        let route = route.filter(|route| route.is_spread && stream_id.is_none_or(|id| id == route.id));
        let Some(Route { id, partitions, .. }) = route else { continue };
        // The partition may be added before the command reaches shard 0.
        if at.partition >= partitions {
            return Err(Problem::from(Refusal::NoPartition { partition: at.partition, partitions }).into());
        }
        asked.push(((id, at.partition), next));
        committers.push((group, at));
    }
    let found = backlogs(link, &asked, Some(Read::Strong)).await?.complete()?;
    for (&(place, offset), (group, at)) in asked.iter().zip(committers) {
        let Some(Backlog { bounds: Bounds { start, end, .. }, lag, .. }) = found.get(place) else {
            continue;
        };
        if offset > end && matches!(group, Some(Committer::Shared(_))) {
            return Err(Problem::from(Refusal::JobFenced).into());
        } else if offset > end {
            return Err(Problem::from(Refusal::OutOfRange { offset, start, end }).into());
        }
        // The lag leaves out each recorded gap. That of a restore only reaches the present time, so it may be short.
        if let Some(group) = group.filter(|_| end - offset >= GAP_MIN || lag < end - offset) {
            check_gap(link, group, at, offset).await?;
        }
    }
    Ok(asked.into_iter().map(|(place, _)| place).collect())
}

/// Refuses a commit that would move a group into a gap of another shard's partition. A commit that the group has
/// reached may be a retry, which shard 0 answers.
async fn check_gap(link: &mut Link, group: Committer<'_>, at: &Partition, next: u64) -> Result<(), Stop> {
    let mut reply = link.call_at(at, op_of(Query::EndsInGap { at: at.clone(), next })).await?;
    if !matches!(answer_of(&mut reply), Some(Answer::EndsInGap(true))) {
        return Ok(());
    }
    let query = match group {
        Committer::Ordered(group) => {
            Query::Committed { group: group.to_owned(), partitions: vec![at.clone()] }
        }
        Committer::Shared(group) => Query::Jobs {
            group: group.to_owned(),
            query: JobQuery::Status { at: at.clone(), offset: next - 1 },
        },
    };
    link.send(0, op_of(query), Some(Read::Strong));
    let mut reply = link.receive().await.1?;
    let is_reached = match answer_of(&mut reply) {
        Some(Answer::Offsets { offsets, .. }) => {
            offsets.iter().filter_map(|it| it.committed.as_ref()).any(|committed| committed.next >= next)
        }
        Some(Answer::Jobs(JobAnswer::Status { is_finished, .. })) => *is_finished,
        _ => false,
    };
    if is_reached { Ok(()) } else { Err(Problem::from(Refusal::InGap { next }).into()) }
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
