//! The retry of a request that fitted a keyspace's earlier shards, but that no present shard can run.
//!
//! A reshard gives all idempotency records to every shard, so shard 0 can tell whether a first try has run.

use keyspace::Command;
use stream::Change;
use types::{Problem, contract::Ack};

use crate::{
    api::{Op, Options, Reply, Request},
    tasks::Task,
};

/// Returns the first response to the request, or else its refusal.
pub(crate) async fn run(mut task: Task, request: Request, refusal: Problem) -> Result<Reply, Problem> {
    let Request { keyspace, op: Op::Once(key, command), options } = request else { return Err(refusal) };
    let streams = match &command {
        Command::StreamTxn { streams, .. } => streams.steps().map(|step| step.stream().to_owned()).collect(),
        _ => Vec::new(),
    };
    let recall = Change::Recall { streams, id: 0, partitions: 0, fingerprint: command.fingerprint() };
    let ack = options.ack.filter(|ack| *ack == Ack::All).or(Some(Ack::Quorum));
    let options = Options { ack, shard: Some(0), session: options.session, ..Options::default() };
    let reply =
        task.call(Request { keyspace, op: Op::Once(key, Command::Stream(recall.into())), options }).await?;
    if reply.receipt.deduplicated { Ok(reply) } else { Err(refusal) }
}
