//! Queries that concern other shards than shard 0. An answer from several shards is no snapshot.

use std::collections::{BTreeMap, BTreeSet};

use stream::{Answer, Backlog, GroupOffset, Query};
use types::{Problem, Receipt, contract::Read};

use super::link::{Link, Stop, answer_of, mismatch, op_of};
use crate::api::Reply;

/// A stream's ID and a partition's number.
type Place = (u64, u32);

pub(super) fn leaves_first_shard(query: &Query) -> bool {
    query.partition().is_some()
        || matches!(
            query,
            Query::Stream { .. } | Query::Offsets { .. } | Query::Committed { .. } | Query::Offer { .. }
        )
}

pub(super) async fn answer(link: &mut Link, query: &Query) -> Result<Reply, Stop> {
    if let Some(at) = query.partition() {
        return link.call_at(at, op_of(query.clone())).await;
    }
    if let Query::Offer { group, stream, member } = query
        && let Some(route) = link.route(stream).await?
    {
        let found = backlogs(link, &ends_of(route.id, route.partitions), None).await?;
        let bounds =
            found.backlogs.iter().map(|((_, partition), backlog)| (*partition, backlog.bounds)).collect();
        let (group, stream, member) = (group.clone(), stream.clone(), member.clone());
        let mut reply =
            link.call(0, op_of(Query::OfferWithin { group, stream, member, id: route.id, bounds })).await?;
        return match answer_of(&mut reply) {
            Some(Answer::Offer { contract, .. }) if contract.partitions != route.partitions => {
                Err(Stop::Misdirected)
            }
            // A stopped shard does not hold up the records of the others, but its partitions must not seem empty.
            Some(Answer::Offer { offer: None, .. }) => Ok(found.complete()?.beside(reply)),
            _ => Ok(found.beside(reply)),
        };
    }
    let mut reply = link.call(0, op_of(query.clone())).await?;
    let found = match answer_of(&mut reply) {
        Some(Answer::Stream { stream, partitions }) if stream.is_spread(link.contract().shards) => {
            // A caller that finds its change here acknowledges it without a command.
            link.await_copies(&stream.name, None).await?;
            let found =
                backlogs(link, &ends_of(stream.id, stream.contract.partitions), None).await?.complete()?;
            for (partition, bounds) in (0..).zip(partitions) {
                *bounds = found.get((stream.id, partition)).map_or(*bounds, |backlog| backlog.bounds);
            }
            found
        }
        Some(Answer::Offsets { offsets, .. }) => add_lags(link, offsets).await?,
        _ => Backlogs::default(),
    };
    Ok(found.beside(reply))
}

/// All partitions of a stream, each with an offset that has no backlog to measure.
fn ends_of(id: u64, partitions: u32) -> Vec<(Place, u64)> {
    (0..partitions).map(|partition| ((id, partition), u64::MAX)).collect()
}

/// Completes a group's offsets in the partitions of other shards.
async fn add_lags(link: &mut Link, offsets: &mut [GroupOffset]) -> Result<Backlogs, Stop> {
    let names: BTreeSet<String> = offsets.iter().map(|offset| offset.at.stream.clone()).collect();
    let states = link.look_up(names, None).await?;
    let position = |offset: &GroupOffset| -> Option<(Place, u64)> {
        let route = states.get(&offset.at.stream)?.route.filter(|route| route.is_spread)?;
        Some((
            (route.id, offset.at.partition),
            offset.committed.as_ref().map_or(0, |committed| committed.next),
        ))
    };
    let asked: Vec<(Place, u64)> = offsets.iter().filter_map(position).collect();
    let found = backlogs(link, &asked, None).await?.complete()?;
    for offset in offsets {
        let Some(backlog) = position(offset).and_then(|(place, _)| found.get(place)) else { continue };
        (offset.bounds, offset.lag, offset.oldest_ms) = (backlog.bounds, backlog.lag, backlog.oldest_ms);
        // An added partition without a commit reports its start.
        if let (Some(committed), None) = (&mut offset.committed, offset.committed_ms) {
            committed.next = committed.next.max(backlog.bounds.start);
        }
    }
    Ok(found)
}

/// The answers of the shards other than shard 0.
#[derive(Default)]
pub(super) struct Backlogs {
    backlogs: BTreeMap<Place, Backlog>,
    receipts: Vec<Receipt>,
    /// The error of a shard without an answer.
    failure: Option<Box<Problem>>,
}

impl Backlogs {
    pub fn get(&self, place: Place) -> Option<Backlog> {
        self.backlogs.get(&place).copied()
    }

    /// Fails unless all shards have answered.
    pub fn complete(mut self) -> Result<Backlogs, Stop> {
        self.failure.take().map_or(Ok(self), |problem| Err(Stop::Failed(problem)))
    }

    /// Gives the response of shard 0 a receipt that also holds for these answers.
    fn beside(mut self, reply: Reply) -> Reply {
        self.receipts.insert(0, reply.receipt);
        Reply { body: reply.body, receipt: receipt_of(self.receipts) }
    }
}

/// The receipt of a response from one or more shards.
pub(super) fn receipt_of(mut receipts: Vec<Receipt>) -> Receipt {
    if receipts.len() == 1 {
        receipts.remove(0)
    } else {
        Receipt::of_all(receipts).expect("a shard has answered")
    }
}

/// Reads the backlogs in those partitions of spread streams that shard 0 does not have.
pub(super) async fn backlogs(
    link: &mut Link,
    offsets: &[(Place, u64)],
    read: Option<Read>,
) -> Result<Backlogs, Stop> {
    let mut asked = BTreeMap::<u32, Vec<(Place, u64)>>::new();
    for &(place, offset) in offsets {
        asked
            .entry(stream::shard_of(place.0, place.1, link.contract().shards))
            .or_default()
            .push((place, offset));
    }
    asked.remove(&0);
    for (shard, offsets) in &asked {
        link.send(*shard, op_of(Query::Backlogs { offsets: offsets.clone() }), read);
    }
    let mut found = Backlogs::default();
    for _ in 0..asked.len() {
        match link.receive().await {
            (shard, Ok(mut reply)) => {
                let Some(Answer::Backlogs(backlogs)) = answer_of(&mut reply) else { return Err(mismatch()) };
                found
                    .backlogs
                    .extend(asked[&shard].iter().map(|(place, _)| *place).zip(backlogs.iter().copied()));
                found.receipts.push(reply.receipt);
            }
            (_, Err(Stop::Failed(problem))) => found.failure = Some(problem),
            (_, Err(Stop::Misdirected)) => return Err(Stop::Misdirected),
        }
    }
    Ok(found)
}
