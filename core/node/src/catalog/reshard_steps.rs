//! The requests of a [reshard's](super::reshard) phases to the old and the new shards, and their waits.

use keyspace::{
    Command, Outcome, Query, QueryAnswer, Restore, reshard::passes::PassStep, restore::FreezeStep,
};
use storage::Row;
use types::{
    ErrorCode, GroupId, Problem, SessionToken,
    contract::{Ack, Read},
    shard::successor_name,
};

use super::{records, standby::StandbyCuts, view::MetaView};
use crate::{
    api::{Op, Options, Reply, ReplyBody, Request, catalog::KeyspaceInfo},
    cuts::standby::StandbyCut,
    directory::Lineage,
    tasks::{LocalState, Task},
};

/// Time for Kafka's open transactions to end before the freeze, in milliseconds. The copy aborts the others.
const TRANSACTIONS_WAIT_MS: u64 = 10_000;
/// Interval at which a phase repeats its question, in milliseconds.
const ASK_EVERY_MS: u64 = 10;

/// The operator's choices if the standby side cannot store the new shards.
pub const STANDBY_NEXT_STEP: &str =
    "repair the standby side, which `quorate status` shows, or run the command with --without-standby";

/// A reshard that has begun, and can still succeed.
pub(super) struct Reshard {
    pub old: KeyspaceInfo,
    pub successor: KeyspaceInfo,
    /// The successor's record.
    pub record: Row,
    pub lineage: Lineage,
}

impl Reshard {
    pub fn find(view: &MetaView, name: &str, number: u64) -> Result<Reshard, Problem> {
        let (old, replaced) = view.keyspace(name)?;
        let (successor, record) = view.keyspace(&successor_name(name, number)).map_err(|_| is_over(name))?;
        let lineage = records::creation(&record.value).lineage;
        let lineage = lineage
            .filter(|it| it.replaced_revision == replaced.mod_revision)
            .ok_or_else(|| record_has_changed(name))?;
        Ok(Reshard { old, successor, record, lineage })
    }

    /// Waits for the end of Kafka's open transactions. The leader of shard 0 refuses new transactions meanwhile.
    pub async fn await_transactions(&self, task: &mut Task) -> Result<(), Problem> {
        let (until_ms, mut after) = (task.now_ms() + TRANSACTIONS_WAIT_MS.min(task.left_ms() / 2), None);
        while task.now_ms() < until_ms {
            let query = Op::Query(Query::Stream(stream::Query::Transactions { after: after.clone() }));
            // A shard that is frozen already refuses the query.
            let Ok(Reply { body: ReplyBody::Answer(QueryAnswer::Stream { result, .. }), .. }) =
                task.call(request(&self.old, query, &SessionToken::default())).await
            else {
                break;
            };
            let stream::Answer::Transactions { transactions, more } = result? else { break };
            if transactions.iter().any(|it| matches!(it.state, stream::TransactionState::Open { .. })) {
                task.pause(ASK_EVERY_MS).await;
            } else if more {
                after = transactions.last().map(|last| last.id.clone());
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Freezes all old shards. Returns for each a log index after its last change, and its last revision.
    pub async fn freeze(&self, task: &mut Task) -> Result<Vec<(u64, u64)>, Problem> {
        // A frozen shard decides nothing. It forgets a decision only when all shards have applied their parts.
        let session = SessionToken::default();
        while !self.call(task, FreezeStep::Freeze, &session).await?.iter().all(is_complete) {
            task.pause(ASK_EVERY_MS).await;
        }
        // A shard may have answered before it applied its part of another shard's decision.
        let replies = self.call(task, FreezeStep::Freeze, &session).await?;
        let position = |(shard, reply): (u32, &Reply)| {
            (reply.receipt.session.seen(self.old.group.shard(shard)), revision_of(reply))
        };
        Ok((0..).zip(&replies).map(position).collect())
    }

    /// Opens the new shards, if all have a complete copy. Returns the revisions of the frozen shards.
    pub async fn open(&self, task: &mut Task) -> Result<Vec<u64>, Problem> {
        let mut session = SessionToken::default();
        let frozen = self.call(task, FreezeStep::Freeze, &session).await?;
        // The new shards inherit the old shards' dependencies on other keyspaces.
        frozen.iter().for_each(|it| session.join(&it.receipt.session));
        session.retain(|group| group.create_revision() != self.old.group.create_revision());
        let revisions = Vec::from_iter(frozen.iter().map(revision_of));
        let opened = if self.lineage.is_live {
            let step = PassStep::Open { revisions: revisions.clone() };
            let open = |shard| Op::Command(Command::Restore { shard, restore: Restore::Pass(step.clone()) });
            call_shards(task, &self.successor, &session, open).await?
        } else {
            self.call(task, FreezeStep::Open, &session).await?
        };
        if !opened.iter().all(is_complete) {
            let message = format!("the new shards of keyspace {} lack a complete copy", self.old.name);
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                message,
                "finish the copy, or cancel the reshard",
            ));
        }
        Ok(revisions)
    }

    /// Waits until the standby side has stored the entries that the new shards have now, so that the pause need not.
    pub async fn await_passes_on_standby(&self, task: &mut Task) -> Result<(), Problem> {
        let (until_ms, mut awaited) = (task.now_ms() + task.left_ms() / 4, None);
        let groups = Vec::from_iter(
            (0..self.successor.contract.shards).map(|shard| self.successor.group.shard(shard)),
        );
        loop {
            if let Some(shards) = StandbyCut::lags(task, &self.successor.name, &groups).await? {
                let awaited =
                    awaited.get_or_insert_with(|| Vec::from_iter(shards.iter().map(|it| it.applied.index)));
                if shards.iter().zip(awaited).all(|(shard, index)| shard.standby_index >= *index) {
                    return Ok(());
                }
            }
            if task.now_ms() >= until_ms {
                return Err(standby_lags(&self.old.name));
            }
            task.pause(5 * ASK_EVERY_MS).await;
        }
    }

    async fn call(
        &self,
        task: &mut Task,
        step: FreezeStep,
        session: &SessionToken,
    ) -> Result<Vec<Reply>, Problem> {
        let keyspace = if step == FreezeStep::Open { &self.successor } else { &self.old };
        let op = |shard| Op::Command(step.at(shard, self.successor.group.create_revision()));
        let replies = call_shards(task, keyspace, session, op).await?;
        let is_late =
            |reply: &Reply| matches!(reply.body, ReplyBody::Outcome(Outcome::Conflict { current: 0, .. }));
        if step == FreezeStep::Freeze && replies.iter().any(is_late) {
            return Err(is_over(&self.old.name));
        }
        Ok(replies)
    }
}

/// Sends an operation to every shard of a keyspace.
pub(super) async fn call_shards(
    task: &mut Task,
    keyspace: &KeyspaceInfo,
    session: &SessionToken,
    op: impl Fn(u32) -> Op,
) -> Result<Vec<Reply>, Problem> {
    let (name, first) = (keyspace.name.clone(), keyspace.group);
    if !task.read(move |local| local.directory.get(&name).is_some_and(|own| own.group == first)).await {
        let message = format!("this node does not follow the last change of keyspace {} yet", keyspace.name);
        return Err(Problem::not_applied(ErrorCode::Unavailable, message, "retry, or use another node"));
    }
    let requests = (0..keyspace.contract.shards)
        .map(|shard| (first.shard(shard), request(keyspace, op(shard), session)));
    let requests = requests.collect();
    task.call_all(requests).await
}

fn request(keyspace: &KeyspaceInfo, op: Op, session: &SessionToken) -> Request {
    let (read, ack) = (Some(Read::Strong), Some(Ack::Quorum));
    Request {
        keyspace: keyspace.name.clone(),
        op,
        options: Options { read, ack, session: session.clone(), ..Options::default() },
    }
}

pub(super) fn revision_of(reply: &Reply) -> u64 {
    reply.receipt.revision.unwrap_or(0)
}

fn is_complete(reply: &Reply) -> bool {
    matches!(reply.body, ReplyBody::Outcome(Outcome::Restored { .. }))
}

/// Waits for a cut of the new shards, since the switch erases the old shards on the standby side too. Only shards with a
/// complete copy get a cut.
pub(super) async fn await_standby(task: &mut Task, name: &str, successor: GroupId) -> Result<(), Problem> {
    let has_cut = move |local: &LocalState<'_>| {
        let mut cuts = StandbyCuts::default();
        cuts.follow(local.store).is_ok() && cuts.keyspaces.contains_key(&successor)
    };
    // The rest of the time is for the switch itself.
    let until_ms = task.now_ms() + task.left_ms() / 4 * 3;
    while !task.read(has_cut).await {
        if task.read(move |local| local.directory.of_group(successor).is_none()).await {
            return Err(is_over(name));
        }
        if task.now_ms() >= until_ms {
            return Err(standby_lags(name));
        }
        task.pause(ASK_EVERY_MS).await;
    }
    Ok(())
}

fn standby_lags(name: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        format!("the standby side has not stored the new shards of keyspace {name} yet"),
        "wait for its nodes, which `quorate status` shows, or run the command with --without-standby",
    )
}

/// The failure after a new revision of the keyspace's record, which does not show its cause.
pub(super) fn record_has_changed(name: &str) -> Problem {
    let message = format!(
        "keyspace {name} has had a change of its contract, a recovery or a promotion during the reshard"
    );
    Problem::not_applied(ErrorCode::Conflict, message, "run the command again")
}

pub(crate) fn is_over(name: &str) -> Problem {
    let message = format!("this reshard of keyspace {name} was cancelled, or has begun again");
    Problem::not_applied(ErrorCode::Conflict, message, "`quorate status` shows whether a reshard is running")
}
