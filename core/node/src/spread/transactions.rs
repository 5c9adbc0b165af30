//! Kafka's transactions outside shard 0: the permits before their batches, and the markers after their end.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{
    Command, Outcome,
    commit::{AttemptId, Step},
};
use stream::{Answer, Change, ChangeResult, Partition, Producer, Query};
use types::contract::Read;

use super::link::{Link, Stop, answer_of, op_of, refusal_of};
use crate::api::{Op, Reply, ReplyBody};

fn result_of(reply: &mut Reply) -> Option<&mut ChangeResult> {
    let ReplyBody::Outcome(Outcome::Stream { result, .. }) = &mut reply.body else { return None };
    result.as_mut().ok()
}

/// Brings permits to those shards of some partitions that lack them. Usually the local replicas show that none does.
pub(super) async fn enlist(
    link: &mut Link,
    producer: Producer,
    partitions: &[Partition],
    joins: bool,
) -> Result<Reply, Stop> {
    let names: BTreeSet<String> = partitions.iter().map(|at| at.stream.clone()).collect();
    let (routes, mut lacking) = (link.routes(names).await?, BTreeMap::<u32, Vec<Partition>>::new());
    for at in partitions {
        lacking.entry(link.shard_of(routes.get(&at.stream), at.partition)).or_default().push(at.clone());
    }
    // An outdated answer is harmless, since each batch is checked when it is applied.
    for (shard, partitions) in &lacking {
        link.send(
            *shard,
            op_of(Query::Admitted { producer, partitions: partitions.clone() }),
            Some(Read::Eventual),
        );
    }
    for (shard, mut reply) in link.receive_all().await? {
        if let Some(Answer::Admitted(true)) = answer_of(&mut reply) {
            lacking.remove(&shard);
        }
        if lacking.is_empty() {
            return Ok(done(reply));
        }
    }
    let partitions = lacking.into_values().flatten().collect();
    let mut reply = link.change(0, Change::Enlist { producer, partitions, joins }).await?;
    let Some(ChangeResult::Permits(permits)) = result_of(&mut reply) else { return Ok(reply) };
    for (shard, permit) in std::mem::take(permits) {
        link.send(shard, Op::Command(Command::Stream(Change::Admit(permit).into())), None);
    }
    // A shard awaits earlier markers, or the transaction has ended, which shard 0 reports in the next attempt.
    let is_refused = link.receive_all().await?.iter().any(|(_, reply)| refusal_of(reply).is_some());
    if is_refused { Err(Stop::Misdirected) } else { Ok(done(reply)) }
}

fn done(Reply { receipt, .. }: Reply) -> Reply {
    let outcome = Outcome::Stream { revision: receipt.revision.unwrap_or(0), result: Ok(ChangeResult::Done) };
    Reply { body: ReplyBody::Outcome(outcome), receipt }
}

/// Finishes the decisions that a response of shard 0 names, ahead of its leader's next round. A producer continues only
/// after this, so its next batch cannot land in the ended transaction.
pub(super) async fn await_markers(link: &mut Link, reply: &mut Reply) -> Result<(), Stop> {
    let Some(result) = result_of(reply) else { return Ok(()) };
    let ChangeResult::Unmarked(producer, ended) = result.clone() else { return Ok(()) };
    *result = ChangeResult::Producer(producer);
    let mut decisions = Vec::new();
    for markers in ended {
        decisions.push((AttemptId::of_markers(link.first_group(), &markers), BTreeMap::new()));
        for &shard in &markers.shards {
            link.send(shard, Op::Command(Step::Mark(markers.clone()).at(shard)), None);
        }
    }
    link.receive_all().await?;
    link.detach(Op::Command(Step::Forget { decisions }.at(0)));
    Ok(())
}
