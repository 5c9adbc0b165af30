//! Batches: independent reads or changes of several keys. A batch is one request with one answer, and the replicas get
//! one part per key. All parts share a sync of the log.

use std::{collections::BTreeMap, sync::Arc};

use keyspace::{Command, Query, QueryAnswer};
use leaderless::{CopyCounts, Reply as ReplicaReply};
use types::{
    ErrorCode, GroupId, Problem,
    clock::VersionVector,
    limits::{TXN_OPS_MAX, TXN_READ_BYTES_MAX},
};

use super::{
    LeaderlessGroups,
    answers::{AckSummary, AnswerError, receipt_facts, response_to},
    requests::cannot,
    topology,
};
use crate::{
    api::{Fatal, Op, ReplyBody, Request},
    engine::EngineContext,
    request::versions::refuse_newer,
};

/// Batches that are at the replicas, by the number of the first part.
#[derive(Debug, Default)]
pub(super) struct Batches(BTreeMap<u64, Batch>);

#[derive(Debug)]
struct Batch {
    id: u64,
    request: Arc<Request>,
    answers: Vec<Option<Result<ReplyBody, Problem>>>,
    /// Parts without an answer.
    left: usize,
    /// Bytes of the values that were read.
    bytes: u64,
    acks: AckSummary,
    /// The lowest counts by which a part was answered, or those at the batch's arrival.
    counts: CopyCounts,
    seen: BTreeMap<GroupId, VersionVector>,
}

impl Batches {
    /// The batch of a part, with the number of its first part, and the part's place in it.
    fn find(&mut self, part: u64) -> Option<(u64, &mut Batch, usize)> {
        let (first, batch) = self.0.range_mut(..=part).next_back()?;
        let place = (part - first) as usize;
        (place < batch.answers.len()).then_some((*first, batch, place))
    }
}

impl LeaderlessGroups {
    /// Gives each part to the replica of its key, in order, or refuses it.
    pub(super) fn take_batch(
        &mut self,
        context: &mut EngineContext<'_>,
        id: u64,
        request: Arc<Request>,
        deadline_ms: u64,
    ) -> Result<(), Fatal> {
        let Op::Each(ops) = &request.op else { unreachable!("the caller saw it") };
        let Some(keyspace) = context.directory.get(&request.keyspace) else { return Ok(()) };
        let (first_shard, contract) = (keyspace.group, keyspace.contract);
        let asks: Vec<_> = ops
            .iter()
            .map(|op| {
                let group = first_shard.shard(contract.sharding().shard_of(key_of(op)));
                if let Op::Command(command) = op {
                    refuse_newer(command, context.cluster_version)?;
                }
                Ok((group, self.to_replica(context, group, &request, op)?))
            })
            .collect();
        let first = context.ids.take(asks.len() as u64);
        let batch = Batch {
            id,
            request,
            answers: vec![None; asks.len()],
            left: asks.len(),
            bytes: 0,
            acks: AckSummary::default(),
            counts: topology::counts(context, first_shard),
            seen: BTreeMap::new(),
        };
        self.batches.0.insert(first, batch);
        for (part, ask) in (first..).zip(asks) {
            match ask {
                Ok((group, ask)) => {
                    self.ask_replica(context, (group, contract.values), part, ask, deadline_ms)?
                }
                Err(problem) => self.part_answered(context, part, Err(problem)),
            }
        }
        Ok(())
    }

    /// Handles a replica's response to a part of a batch. Ignores the response if the request was already answered.
    pub(super) fn part_came(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        part: u64,
        counts: CopyCounts,
        result: Result<ReplicaReply, AnswerError>,
    ) {
        let Some((_, batch, place)) = self.batches.find(part) else { return };
        let Op::Each(ops) = &batch.request.op else { unreachable!("only batches have parts") };
        let answer = response_to(&ops[place], result).map(|response| {
            let is_first = batch.seen.is_empty();
            let seen = batch.seen.entry(group).or_default();
            seen.join(&response.context).expect("a replica has no more actors");
            batch.acks = batch.acks.and(response.acks);
            let CopyCounts { all, quorum } = if is_first { counts } else { batch.counts };
            batch.counts = CopyCounts { all: all.min(counts.all), quorum: quorum.min(counts.quorum) };
            batch.bytes += read_bytes(&response.body);
            response.body
        });
        let answer = if batch.bytes > TXN_READ_BYTES_MAX { Err(too_much()) } else { answer };
        self.part_answered(context, part, answer);
    }

    fn part_answered(
        &mut self,
        context: &mut EngineContext<'_>,
        part: u64,
        answer: Result<ReplyBody, Problem>,
    ) {
        let Some((first, batch, place)) = self.batches.find(part) else { return };
        if batch.answers[place].replace(answer).is_none() {
            batch.left -= 1;
        }
        if batch.left > 0 {
            return;
        }
        let Batch { id, request, answers, acks, counts, seen, .. } =
            self.batches.0.remove(&first).expect("it was just found");
        let facts = receipt_facts(context, &request, &seen, acks, counts);
        context.answer(id, ReplyBody::Each(answers.into_iter().flatten().collect()), facts);
    }
}

/// Checks the parts of [`Op::Each`].
pub(crate) fn validate(ops: &[Op]) -> Result<(), Problem> {
    if !(1..=TXN_OPS_MAX).contains(&ops.len()) {
        let message = format!("a batch of {} requests is not within 1 to {TXN_OPS_MAX}", ops.len());
        return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, "split the batch"));
    }
    ops.iter().try_for_each(|op| match op {
        Op::Command(command) => command.validate(),
        Op::Query(query) => query.validate(),
        _ => Err(cannot("execute this request in a batch", "send it separately")),
    })
}

fn read_bytes(body: &ReplyBody) -> u64 {
    match body {
        ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) => row.value.len() as u64,
        _ => 0,
    }
}

fn too_much() -> Problem {
    Problem::not_applied(
        ErrorCode::Overloaded,
        format!("the requested values have more than {TXN_READ_BYTES_MAX} bytes together"),
        "read fewer keys at once",
    )
}

/// The key of a part; empty for a part that is refused.
fn key_of(op: &Op) -> &[u8] {
    match op {
        Op::Command(
            Command::Put { key, .. } | Command::Delete { key, .. } | Command::Operate { key, .. },
        )
        | Op::Query(Query::Get { key } | Query::Value { key, .. }) => key,
        _ => &[],
    }
}
