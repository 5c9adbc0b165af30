//! Limits on requests of clients, checked before anything is proposed or read.
//!
//! Applying does not check them again: an entry in the log is valid even if a later version has other limits.

use types::{
    ErrorCode, Feature, Problem,
    limits::{
        COUNT_KEYS_MAX, KEY_BYTES_MAX, RANGE_ITEMS_MAX, RESERVED_KEY_PREFIX, VALUE_BYTES_MAX, is_reserved_key,
    },
    versions,
};
use values::Operation;

use crate::command::{Command, Expect, KeyRange, Query};
use crate::counts::COUNT_UNLIMITED;
use crate::lease::{LeaseCommand, validate_leased, validate_lock_name};
use crate::redis_only::refuse_notice;

/// Longest bound of a range, in bytes. It is one byte longer than a key, so that `key + 0x00`, the first possible
/// key after `key`, is a valid bound.
pub const RANGE_BOUND_BYTES_MAX: usize = KEY_BYTES_MAX + 1;

impl Command {
    /// Checks the limits. `INVALID_ARGUMENT` names the limit and the actual value.
    pub fn validate(&self) -> Result<(), Problem> {
        let (key, expect) = match self {
            Command::Put { key, value, expect, lease } => {
                if lease.is_some() {
                    validate_leased(key)?;
                }
                if value.len() > VALUE_BYTES_MAX {
                    return Err(invalid(
                        format!(
                            "the value has {} bytes, more than the limit of {VALUE_BYTES_MAX}",
                            value.len()
                        ),
                        "store a smaller value, or split it over several keys",
                    ));
                }
                refuse_notice(value)?;
                (key, expect)
            }
            Command::Delete { key, expect } => (key, expect),
            Command::Operate { key, operations, expect } => {
                Operation::validate(operations)?;
                (key, expect)
            }
            Command::Txn(txn) => return txn.validate_any(),
            Command::Compact { revision, .. } | Command::CompactBefore { revision, .. } => {
                let none = || invalid("revision 0 does not exist".to_owned(), "use revision 1 or later");
                return if *revision == 0 { Err(none()) } else { Ok(()) };
            }
            Command::Reclaim { .. } => {
                return Err(invalid(
                    "only a leader reclaims history".to_owned(),
                    "compact to a revision instead",
                ));
            }
            Command::Program(_) | Command::ReclaimPages { .. } => {
                return Err(invalid(
                    "only a leader changes records and pages".to_owned(),
                    "send Redis commands instead",
                ));
            }
            Command::Lease(command) => return command.validate(),
            Command::Rewind(rewind) => return rewind.validate(),
            Command::Provisional(command) => return command.validate(),
            Command::Stream(command) => return Ok(command.validate()?),
            Command::StreamTxn { txn, streams } => {
                return txn.validate_any().and_then(|()| Ok(streams.validate()?));
            }
            Command::Restore { restore, .. } => return restore.validate(),
            Command::Step { step, .. } => {
                let Some(part) = step.part() else { return Ok(()) };
                part.fence.iter().try_for_each(|fence| validate_lock_name(&fence.name))?;
                return part.command.iter().try_for_each(Command::validate);
            }
        };
        if *expect == Expect::Revision(0) {
            return Err(invalid(
                "no key has revision 0".to_owned(),
                "to require that the key does not exist, use `If-None-Match: *`",
            ));
        }
        validate_key(key)
    }
}

impl Command {
    /// The first cluster version whose releases can all read and apply the command. Only from that version on may
    /// it be written to a log.
    pub fn cluster_version(&self) -> u32 {
        let feature = match self {
            Command::Lease(LeaseCommand::Grant { owner: Some(_), .. }) => Feature::LeaseOwners,
            Command::Restore { restore: crate::Restore::Leases(leases), .. }
                if leases.iter().any(|lease| lease.owner.is_some()) =>
            {
                Feature::LeaseOwners
            }
            Command::Restore { restore: crate::Restore::SkipTo(_), .. } => Feature::SkippedRevisions,
            Command::Provisional(crate::provisional::ProvisionalCommand::Decide {
                if_revision: Some(_),
                ..
            }) => Feature::ReviewedChanges,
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
            Query::Range { range, limit, .. } => {
                if !(1..=RANGE_ITEMS_MAX).contains(limit) {
                    return Err(invalid(
                        format!("a limit of {limit} items is not within 1 to {RANGE_ITEMS_MAX}"),
                        "use a limit in this range; the next page starts at `next`",
                    ));
                }
                validate_range(range)
            }
            Query::Count { range, limit } => {
                if !(1..=COUNT_KEYS_MAX).contains(limit) && *limit != COUNT_UNLIMITED {
                    return Err(invalid(
                        format!("a limit of {limit} keys is not within 1 to {COUNT_KEYS_MAX}"),
                        "use a limit in this range; the next page starts at `next`",
                    ));
                }
                validate_range(range)
            }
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

pub(crate) fn validate_key(key: &[u8]) -> Result<(), Problem> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) {
        if is_reserved_key(key) {
            return Err(invalid(
                format!("keys that begin with {} bytes 0xff are reserved", RESERVED_KEY_PREFIX.len()),
                "use a key that begins with another byte",
            ));
        }
        return Ok(());
    }
    Err(invalid(
        format!("the key has {} bytes, the limits are 1 to {KEY_BYTES_MAX}", key.len()),
        "use a key within the limits",
    ))
}

pub(crate) fn validate_range(range: &KeyRange) -> Result<(), Problem> {
    let bounds = [("start", Some(&range.start)), ("end", range.end.as_ref())];
    for (name, bound) in bounds {
        let bytes = bound.map_or(0, Vec::len);
        if bytes > RANGE_BOUND_BYTES_MAX {
            return Err(invalid(
                format!(
                    "the range's {name} has {bytes} bytes, more than the limit of {RANGE_BOUND_BYTES_MAX}"
                ),
                "use a shorter bound: no key is longer",
            ));
        }
    }
    if range.end.as_ref().is_some_and(|end| range.start > *end) {
        return Err(invalid(
            "the range's start is after its end".to_owned(),
            "exchange the two: the start is included, the end is not",
        ));
    }
    Ok(())
}

pub(crate) fn invalid(message: String, next_step: &str) -> Problem {
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}
