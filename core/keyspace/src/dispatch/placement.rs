//! The shards of a keyspace that a command or a query involves.

use std::collections::BTreeMap;

use types::{LeaseId, Problem, Sharding};

use super::{command::Command, query::Query};
use crate::features::lease::{LeaseCommand, with_client_name};
use crate::features::txn::{A_TXN, Txn};
use crate::features::{restore::Restore, streams};
use crate::keys::write::Expect;
use crate::rows::sharding::{Placement, check_revision, checked_shard, not_of_one};
use crate::rows::validation::invalid;

impl Command {
    /// The shard that applies the command. A request about streams may name another shard than shard 0.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a transaction whose keys are in several shards. [`crate::commit::home`] accepts it.
    pub fn shard(&self, sharding: Sharding) -> Result<u32, Problem> {
        let shards = sharding.shards;
        match self {
            Command::Put { key, .. } | Command::Delete { key, .. } | Command::Operate { key, .. } => {
                Ok(sharding.shard_of(key))
            }
            Command::Lease(command) => command.shard(sharding),
            // A transaction without keys changes nothing, in any shard.
            Command::Txn(txn) => Ok(txn.shard(sharding, A_TXN)?.unwrap_or(0)),
            &Command::Compact { shard, .. } | &Command::CompactBefore { shard, .. } => {
                checked_shard(shard, shards)
            }
            Command::Provisional(command) => command.shard(sharding),
            Command::Stream(_) => Ok(0),
            Command::StreamTxn { txn, streams } => streams::shard_of_txn(txn, streams, sharding),
            // A leader proposes these in its own shard, so nothing routes them.
            Command::Reclaim { .. } | Command::Program(_) | Command::ReclaimPages { .. } => Ok(0),
            Command::Rewind(rewind) => rewind.checked_shard(sharding),
            &Command::Restore { shard, .. } | &Command::Step { shard, .. } => {
                checked_shard(Some(shard), shards)
            }
        }
    }

    /// Checks the command for a keyspace with several shards.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for the revision of no shard.
    pub fn check_sharded(&self) -> Result<(), Problem> {
        match self {
            Command::Put { expect: Expect::Revision(revision), .. }
            | Command::Delete { expect: Expect::Revision(revision), .. }
            | Command::Operate { expect: Expect::Revision(revision), .. }
            | Command::Compact { revision, .. }
            | Command::CompactBefore { revision, .. } => check_revision(*revision),
            command => command.txn().map_or(Ok(()), Txn::check_sharded),
        }
    }

    /// The leases that need guests for the command, each with the shards of these guests.
    pub fn guests(&self, sharding: Sharding) -> BTreeMap<LeaseId, u64> {
        let keys = match self {
            Command::Lease(
                LeaseCommand::Enter { name, lease, .. } | LeaseCommand::StopWaiting { name, lease, .. },
            ) => vec![(name.as_slice(), *lease)],
            command => command.leased_keys(),
        };
        let mut found = BTreeMap::new();
        for (key, id) in keys {
            let shard = sharding.shard_of(key);
            if shard != id.shard(sharding.shards) {
                *found.entry(id).or_default() |= 1 << shard;
            }
        }
        found
    }

    /// Whether the entry needs [`crate::Terms::sharding`] from cluster version 10 on: to tell guests from leases, or to
    /// know that the name of its lock is a stored name.
    pub fn concerns_guests(&self, sharding: Sharding) -> bool {
        match self {
            _ if sharding.shards == 1 => false,
            Command::Restore { restore: Restore::Leases(_), .. } => true,
            Command::Txn(txn) if with_client_name(txn).is_some() => true,
            command => !command.guests(sharding).is_empty(),
        }
    }
}

impl Query {
    /// Like [`Command::check_sharded`].
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`.
    pub fn check_sharded(&self) -> Result<(), Problem> {
        match self {
            Query::Txn(txn) => txn.check_sharded(),
            Query::At { revision, .. } => check_revision(*revision),
            _ => Ok(()),
        }
    }

    /// The shard of a list whose range [has a tag](crate::KeyRange::tagged_shard).
    pub fn tagged_shard(&self, sharding: Sharding) -> Option<u32> {
        let Query::Range { range, .. } = self else { return None };
        range.tagged_shard(sharding)
    }

    /// The shards that answer the query.
    ///
    /// # Errors
    /// As for [`Command::shard`].
    pub fn placement(&self, sharding: Sharding) -> Result<Placement, Problem> {
        let shards = sharding.shards;
        match self {
            Query::Get { key } | Query::Value { key, .. } => Ok(Placement::One(sharding.shard_of(key))),
            Query::Range { .. } if shards == 1 => Ok(Placement::One(0)),
            Query::Range { range, .. } => {
                Ok(range.shard_of_run(sharding).map_or(Placement::All, Placement::One))
            }
            Query::Count { .. } if shards == 1 => Ok(Placement::One(0)),
            Query::Count { range, .. } => Err(not_of_one(range, shards, "a count")),
            Query::Stream(_) => Ok(Placement::One(0)),
            Query::Lease(query) => query.placement(sharding),
            Query::Rewind(query) => query.checked_shard(shards).map(Placement::One),
            Query::Txn(txn) => Ok(txn.shard(sharding, A_TXN)?.map_or(Placement::Any, Placement::One)),
            Query::At { query, .. } if let Some(shard) = query.tagged_shard(sharding) => {
                Ok(Placement::One(shard))
            }
            Query::At { query, .. } => match query.placement(sharding)? {
                Placement::All => Err(invalid(
                    format!(
                        "the keyspace has {shards} shards, each with revisions of its own: no revision applies to all of them"
                    ),
                    "read at the position of an earlier list instead: at=17,4,9",
                )),
                one => Ok(one),
            },
        }
    }
}
