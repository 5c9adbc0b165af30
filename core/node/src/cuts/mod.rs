//! Cuts: reads of several shards that show no half transaction, and need no log entry.
//!
//! Guarantee G-CUT: a read-only transaction and a snapshot read all their keys at one instant between their call and
//! their answer. A strong page and a backup with a cut have each transaction wholly, or not at all.
//!
//! Any node takes a cut, as a task. Its steps are strong queries with a [`CutOption`], which the Raft driver answers.
//! `core/node/ACROSS-SHARDS.md` has the method.

pub(crate) mod backup;
mod list;
mod rounds;
pub(crate) mod standby;
mod txn;

use keyspace::{Query, Txn};
use types::{
    Hlc, Problem, Receipt,
    contract::{Read, Replication},
};

pub use crate::api::cuts::{
    BackupOp, CutOption, CutReply, ListMoment, Position, ShardPosition, ShardReply, ShardStep,
};
use crate::{
    api::{
        Op, Options, Reply, ReplyBody, Request,
        cuts::{Finding, StepKind},
    },
    directory::{Directory, Keyspace},
    tasks::Task,
};

/// The facts that a read of several shards takes from its node when it arrives.
pub(crate) struct ReadContext {
    pub keyspace: Keyspace,
    /// The age of the read's pauses; `None` if the shards have no cuts.
    pub age: Option<Hlc>,
    pub is_strong: bool,
}

/// Whether a keyspace's shards have cuts and a common position.
pub(crate) fn has_cuts(keyspace: &Keyspace) -> bool {
    keyspace.contract.replication == Replication::Raft
}

/// The keyspace of a client's query, if several shards must answer the query.
pub(crate) fn needs_task<'a>(directory: &'a Directory, request: &Request) -> Option<&'a Keyspace> {
    let keyspace = directory.get(&request.keyspace).filter(|keyspace| keyspace.contract.shards > 1)?;
    let spans_shards = match &request.op {
        Op::Query(query @ Query::Range { .. }) => {
            request.options.shard.is_none()
                && matches!(query.placement(keyspace.contract.sharding()), Ok(keyspace::Placement::All))
        }
        Op::Query(query @ Query::Txn(_)) => {
            request.options.may_cross
                && request.options.fence.is_none()
                && has_cuts(keyspace)
                && query.placement(keyspace.contract.sharding()).is_err()
        }
        _ => false,
    };
    spans_shards.then_some(keyspace)
}

/// Carries out a valid query that [needs a task](needs_task). The first failure of a shard ends the read.
pub(crate) async fn read(
    mut task: Task,
    context: ReadContext,
    mut request: Request,
) -> Result<Reply, Problem> {
    task.bind(context.keyspace.group);
    // Each step is for one shard.
    request.options.may_cross = false;
    match request.op {
        Op::Query(Query::Txn(_)) => txn::read(&mut task, &context, request).await,
        _ => list::read(&mut task, &context, request).await,
    }
}

/// A strong query of no keys, which any shard answers.
fn empty_query(keyspace: &str) -> Request {
    let options = Options { read: Some(Read::Strong), ..Options::default() };
    Request { keyspace: keyspace.to_owned(), op: Op::Query(Query::Txn(Txn::default())), options }
}

/// A query as a step of a cut.
fn as_step(mut query: Request, kind: StepKind) -> Request {
    query.options.cut = Some(Box::new(CutOption::Step(ShardStep(kind))));
    query
}

/// One shard's answer to a query.
struct ShardRead {
    finding: Finding,
    /// `None` if the shard has answered an ordinary query, as for a weak or degraded read.
    is_crossed: Option<bool>,
    receipt: Receipt,
}

impl ShardRead {
    fn of(Reply { body, receipt }: Reply) -> Result<ShardRead, Problem> {
        match body {
            ReplyBody::Cut(CutReply::Shard(reply)) => {
                let ShardReply { is_crossed, finding } = *reply;
                Ok(ShardRead { finding, is_crossed: Some(is_crossed), receipt })
            }
            body => {
                Ok(ShardRead { finding: Finding::Answer(body.into_answer()?), is_crossed: None, receipt })
            }
        }
    }

    fn of_all(replies: Vec<Reply>) -> Result<Vec<ShardRead>, Problem> {
        replies.into_iter().map(ShardRead::of).collect()
    }
}

/// The findings of at least one shard, and their common receipt.
fn combined(reads: Vec<ShardRead>) -> (Vec<Finding>, Receipt) {
    let (findings, receipts): (Vec<_>, Vec<_>) =
        reads.into_iter().map(|read| (read.finding, read.receipt)).unzip();
    (findings, Receipt::of_all(receipts).expect("a read has a shard"))
}
