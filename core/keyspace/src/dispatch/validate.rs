//! The limits on requests of clients, and the cluster versions that requests need.

use types::{Feature, Problem, versions};
use values::Operation;

use super::{command::Command, query::Query};
use crate::composite::provisional::command::ProvisionalCommand;
use crate::features::{lease::LeaseCommand, restore::Restore, txn::Txn};
use crate::keys::{history::validate_compaction, read, write};
use crate::rows::validation::{invalid, validate_key};

impl Command {
    /// Checks the limits. `INVALID_ARGUMENT` names the limit and the actual value.
    pub fn validate(&self) -> Result<(), Problem> {
        match self {
            Command::Put { key, value, expect, lease } => write::validate_put(key, value, *expect, *lease),
            Command::Delete { key, expect } => write::validate_write(key, *expect),
            Command::Operate { key, operations, expect } => {
                Operation::validate(operations)?;
                write::validate_write(key, *expect)
            }
            Command::Txn(txn) => txn.validate_any(),
            Command::Compact { revision, .. } | Command::CompactBefore { revision, .. } => {
                validate_compaction(*revision)
            }
            Command::Reclaim { .. } => {
                Err(invalid("only a leader reclaims history".to_owned(), "compact to a revision instead"))
            }
            Command::Program(_) | Command::ReclaimPages { .. } => Err(invalid(
                "only a leader changes records and pages".to_owned(),
                "send Redis commands instead",
            )),
            Command::Lease(command) => command.validate(),
            Command::Rewind(rewind) => rewind.validate(),
            Command::Provisional(command) => command.validate(),
            Command::Stream(command) => Ok(command.validate()?),
            Command::StreamTxn { txn, streams } => txn.validate_any().and_then(|()| Ok(streams.validate()?)),
            Command::Restore { restore, .. } => restore.validate(),
            Command::Step { step, .. } => step.parts().try_for_each(|part| part.validate()),
        }
    }

    /// The first cluster version whose releases can all read and apply the command. Only from that version on may
    /// it be written to a log.
    pub fn cluster_version(&self) -> u32 {
        let feature = match self {
            Command::Lease(LeaseCommand::Grant { owner: Some(_), .. }) => Feature::LeaseOwners,
            Command::Restore { restore: Restore::Leases(leases), .. }
                if leases.iter().any(|lease| lease.owner.is_some()) =>
            {
                Feature::LeaseOwners
            }
            Command::Restore { restore: Restore::SkipTo(_), .. } => Feature::SkippedRevisions,
            Command::Provisional(ProvisionalCommand::Decide { if_revision: Some(_), .. }) => {
                Feature::ReviewedChanges
            }
            Command::Program(entry) if !entry.replaced.is_empty() => Feature::CarriedRows,
            Command::StreamTxn { .. } | Command::Step { .. }
                if self.members().is_some()
                    || self.inners().filter_map(Command::txn).any(Txn::has_boundaries) =>
            {
                Feature::MergedResults
            }
            Command::Step { step, .. } if step.is_of_convoy() => Feature::Convoys,
            Command::Stream(command) => return command.cluster_version(),
            Command::StreamTxn { streams, .. } => return streams.cluster_version(),
            _ => return versions::FLOOR,
        };
        feature.since()
    }
}

impl Query {
    /// The first cluster version whose releases all accept the query when another node forwards it.
    pub fn cluster_version(&self) -> u32 {
        match self {
            Query::At { query, .. } => query.cluster_version(),
            Query::Stream(query) => query.cluster_version(),
            _ => versions::FLOOR,
        }
    }

    /// Checks the limits. `INVALID_ARGUMENT` names the limit and the actual value.
    pub fn validate(&self) -> Result<(), Problem> {
        match self {
            Query::Get { key } => validate_key(key),
            Query::Value { key, part } => {
                part.validate()?;
                validate_key(key)
            }
            Query::Range { range, limit, .. } => read::validate_list(range, *limit),
            Query::Count { range, limit } => read::validate_count(range, *limit),
            Query::Txn(txn) if !txn.is_read_only() => Err(invalid(
                "a transaction with changes cannot be sent as a read".to_owned(),
                "send it as a write",
            )),
            Query::Txn(txn) => txn.validate_any(),
            Query::At { query, .. } => match **query {
                Query::Get { .. } | Query::Range { .. } | Query::Count { .. } => query.validate(),
                _ => Err(invalid(
                    "only a key or a range can be read at a revision".to_owned(),
                    "omit the revision",
                )),
            },
            Query::Stream(query) => Ok(query.validate()?),
            Query::Lease(query) => query.validate(),
            Query::Rewind(query) => query.validate(),
        }
    }
}
