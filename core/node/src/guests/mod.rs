//! Leases with keys in several shards. `core/node/ACROSS-SHARDS.md` has the method.
//!
//! A shard needs a *guest* of a lease before it can bind a key to that lease. A client's request that may involve guests
//! becomes a [task](crate::tasks). It first runs as in one shard, and its result says whether other shards are needed.

mod reads;
mod review;

use std::collections::BTreeMap;

use keyspace::{
    Command, LeaseCommand, LeaseOutcome, LeaseQuery, Outcome, Query,
    lease::{GuestCommand, guest_shards, refusal},
};
use types::{Applied, LeaseId, Problem, Sharding, contract::Replication};

pub(crate) use self::review::review;
use crate::{
    api::{Op, Options, Reply, ReplyBody, Request},
    directory::Directory,
    tasks::Task,
};

/// The shards of a keyspace, if its leases can have guests.
pub(crate) fn sharding_of(directory: &Directory, keyspace: &str) -> Option<Sharding> {
    let contract = &directory.get(keyspace)?.contract;
    (contract.shards > 1 && contract.replication == Replication::Raft).then(|| contract.sharding())
}

/// The shards of a client's request, if it needs this module's task. The task for streams calls [`admit`] itself.
pub(crate) fn needs_task(directory: &Directory, request: &Request) -> Option<Sharding> {
    let sharding = || sharding_of(directory, &request.keyspace);
    match &request.op {
        Op::Query(Query::Lease(LeaseQuery::Show { .. } | LeaseQuery::List { .. })) => {
            sharding().filter(|_| request.options.shard.is_none())
        }
        Op::Command(command) | Op::Once(_, command) => match command {
            Command::Lease(LeaseCommand::Revoke { .. } | LeaseCommand::RevokeWithin { .. }) => sharding(),
            Command::Put { lease: Some(_), .. }
            | Command::Txn(_)
            | Command::Lease(LeaseCommand::Enter { .. }) => {
                sharding().filter(|sharding| !command.guests(*sharding).is_empty())
            }
            _ => None,
        },
        _ => None,
    }
}

/// Carries out any request, together with the guests that it needs.
pub(crate) async fn call(
    task: &mut Task,
    mut request: Request,
    sharding: Sharding,
) -> Result<Reply, Problem> {
    let mut reply = task.call(request.clone()).await?;
    if let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::NotFound { id, .. })) = reply.body
        && guests_of(&request, sharding).contains_key(&id)
    {
        admit(task, &request, sharding).await?;
        // The write runs again even if the lease has ended, since a twin may have used its idempotency key before.
        return task.call(request).await;
    }
    // A lease only gains guests, so there is at most one round for each shard.
    while let ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::HasGuests { id, guests, .. })) = reply.body
        && let Op::Command(Command::Lease(command)) | Op::Once(_, Command::Lease(command)) = &mut request.op
    {
        let within = match command {
            LeaseCommand::RevokeWithin { ranges, .. } => Some(std::mem::take(ranges)),
            LeaseCommand::Guest(GuestCommand::End { within, .. }) => within.take(),
            _ => None,
        };
        *command = LeaseCommand::Guest(GuestCommand::End { id, guests, within, expiry: None });
        request.options.may_cross = true;
        reply = task.call(request.clone()).await?;
    }
    reads::add_guests(task, request, reply).await
}

/// Creates the missing guests that a write needs, for the leases that exist.
pub(crate) async fn admit(task: &mut Task, write: &Request, sharding: Sharding) -> Result<(), Problem> {
    for (id, guests) in guests_of(write, sharding) {
        // A guest alone changes nothing that a client sees.
        admit_one(task, &write.keyspace, (id, guests), sharding)
            .await
            .map_err(|problem| Problem { applied: Applied::NotApplied, ..problem })?;
    }
    Ok(())
}

async fn admit_one(
    task: &mut Task,
    keyspace: &str,
    (id, mut guests): (LeaseId, u64),
    sharding: Sharding,
) -> Result<(), Problem> {
    for shard in guest_shards(guests) {
        if !reads::find(task, keyspace, shard, vec![id]).await?.is_empty() {
            guests &= !(1 << shard);
        }
    }
    if guests == 0 {
        return Ok(());
    }
    let Some((lease, _)) =
        reads::find(task, keyspace, id.shard(sharding.shards), vec![id]).await?.remove(&id)
    else {
        return Ok(());
    };
    match task.call(across(keyspace, GuestCommand::Admit { id, guests, ttl_ms: lease.ttl_ms })).await?.body {
        ReplyBody::Outcome(outcome @ Outcome::Lease(LeaseOutcome::OfExpiry { .. })) => {
            refusal(&outcome).map_or(Ok(()), Err)
        }
        _ => Ok(()),
    }
}

fn guests_of(request: &Request, sharding: Sharding) -> BTreeMap<LeaseId, u64> {
    match &request.op {
        Op::Command(command) | Op::Once(_, command) => command.guests(sharding),
        _ => BTreeMap::new(),
    }
}

fn across(keyspace: &str, command: GuestCommand) -> Request {
    let options = Options { may_cross: true, ..Options::default() };
    Request { keyspace: keyspace.to_owned(), op: Op::Command(command.into()), options }
}
