//! Errors of leases and locks, and of requests beyond their limits.

use storage::{ReadRows, StoreError};
use types::{
    ErrorCode, GroupId, LeaseId, Problem, Sharding, has_tag,
    lease::LEASE_ID_MAX,
    limits::{
        KEY_BYTES_MAX, LEASE_KEYS_MAX, LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, LEASED_KEY_BYTES_MAX, LEASES_MAX,
        LOCK_NAME_BYTES_MAX, RANGE_ITEMS_MAX, SMALL_LEASE_KEYS_MAX, VALUE_BYTES_MAX, is_reserved_key,
    },
};

use super::{Fence, LeaseCommand, LeaseOutcome, LeaseQuery, client_lock_name};
use crate::command::Outcome;
use crate::placement::{Placement, checked_shard};
use crate::program::{DeadlineLease, LeaseSearch, SEARCH_ROWS_MAX};
use crate::validate::invalid;

/// Longest time to live of a lease that exists for its keys, in milliseconds: the maximum in Redis.
pub(crate) const KEY_TTL_MS_MAX: u64 = i64::MAX as u64;

/// The error for an outcome of a rejected command on leases, or of a fenced write; `None` for other outcomes.
pub fn refusal(outcome: &Outcome) -> Option<Problem> {
    let (code, message, next_step) = match outcome {
        Outcome::Fenced { current, .. } => {
            let holder = match current {
                Some(token) => format!("the lock's holder has token {token}"),
                None => "no client holds the lock".to_owned(),
            };
            let message = format!("the fencing token is stale: {holder}");
            (ErrorCode::Fenced, message, "stop: acquire the lock again before any further write")
        }
        Outcome::Lease(LeaseOutcome::NotFound { id, .. }) => {
            return Some(lease_not_found(*id));
        }
        Outcome::Lease(LeaseOutcome::Ambiguous { id, .. }) => return Some(ambiguous(*id)),
        Outcome::Lease(LeaseOutcome::Exists { id, .. }) => (
            ErrorCode::Conflict,
            format!("lease {id} already exists"),
            "use another ID; if you gave none, retry",
        ),
        Outcome::Lease(LeaseOutcome::Forbidden { id, .. }) => (
            ErrorCode::PermissionDenied,
            format!("the lease {id} has keys outside the caller's grants"),
            "let the lease expire, or have a user who may write all its keys revoke it",
        ),
        Outcome::Lease(LeaseOutcome::HasGuests { id, .. }) => (
            ErrorCode::Unavailable,
            format!("lease {id} has keys in other shards, and was not ended"),
            "retry",
        ),
        Outcome::Lease(LeaseOutcome::OfExpiry { id, .. }) => (
            ErrorCode::InvalidArgument,
            format!("lease {id} is the expiry of another key, and cannot get further keys across shards"),
            "give the key a time to live of its own, or a granted lease",
        ),
        Outcome::Lease(LeaseOutcome::Full { id: None, .. }) => {
            let message = format!("the shard has reached its limit of leases: {LEASES_MAX}");
            (ErrorCode::Overloaded, message, "revoke unneeded leases, or wait until some expire")
        }
        Outcome::Lease(LeaseOutcome::Full { id: Some(id), .. }) => {
            let message = format!(
                "lease {id} has reached its limit of keys: {LEASE_KEYS_MAX}, or {SMALL_LEASE_KEYS_MAX} for an expiry"
            );
            (ErrorCode::InvalidArgument, message, "bind the key to another lease")
        }
        _ => return None,
    };
    Some(Problem::not_applied(code, message, next_step))
}

/// Error for a lease that does not exist.
pub fn lease_not_found(id: LeaseId) -> Problem {
    Problem::not_applied(
        ErrorCode::LeaseNotFound,
        format!("lease {id} does not exist: it has ended, or was never granted"),
        "grant a new lease; keys that were bound to the old one are deleted",
    )
}

fn ambiguous(id: LeaseId) -> Problem {
    let message = format!(
        "lease {id} of a Redis expiry is ambiguous: unrelated keys have this ID, or more than {SEARCH_ROWS_MAX} keys \
         expire in its millisecond"
    );
    invalid(message, "delete the key itself, or give it another expiry or a granted lease")
}

impl LeaseCommand {
    pub(crate) fn validate(&self) -> Result<(), Problem> {
        match self {
            LeaseCommand::Grant { id, ttl_ms, beside, owner: _ } => {
                if !(LEASE_TTL_MS_MIN..=LEASE_TTL_MS_MAX).contains(ttl_ms) {
                    return Err(invalid(
                        format!(
                            "a lease of {ttl_ms} ms is not within {LEASE_TTL_MS_MIN} to {LEASE_TTL_MS_MAX} ms"
                        ),
                        "use a time to live within these limits",
                    ));
                }
                if id.is_some_and(|id| !(1..=LEASE_ID_MAX).contains(&id.0)) {
                    return Err(invalid(
                        format!("a lease ID must be from 1 to {LEASE_ID_MAX:x}"),
                        "use a smaller ID, or omit it: the store then assigns one",
                    ));
                }
                if beside.len() > KEY_BYTES_MAX {
                    return Err(invalid(
                        format!("the key in `beside` has {} bytes", beside.len()),
                        "use a shorter key",
                    ));
                }
                Ok(())
            }
            LeaseCommand::GrantToKeys { id, ttl_ms, .. } => {
                if !(LEASE_TTL_MS_MIN..=KEY_TTL_MS_MAX).contains(ttl_ms)
                    || !(1..=LEASE_ID_MAX).contains(&id.0)
                {
                    return Err(invalid(
                        format!(
                            "lease {id} of {ttl_ms} ms is out of range: IDs are from 1 to {LEASE_ID_MAX:x}, and \
                             times to live from {LEASE_TTL_MS_MIN} to {KEY_TTL_MS_MAX} ms"
                        ),
                        "use values within these limits",
                    ));
                }
                Ok(())
            }
            LeaseCommand::Revoke { .. } | LeaseCommand::RevokeWithin { .. } | LeaseCommand::Guest(_) => {
                Ok(())
            }
            LeaseCommand::Expire { .. } => {
                Err(invalid("only the leader can expire a lease".to_owned(), "revoke the lease"))
            }
            LeaseCommand::Enter { name, value, .. } => {
                validate_lock_name(name)?;
                let bytes = value.as_ref().map_or(0, Vec::len);
                if bytes > VALUE_BYTES_MAX {
                    return Err(invalid(
                        format!("the value has {bytes} bytes, more than the limit of {VALUE_BYTES_MAX}"),
                        "store a smaller value",
                    ));
                }
                Ok(())
            }
            LeaseCommand::StopWaiting { name, .. } => validate_lock_name(name),
        }
    }

    /// The shard that applies the command.
    pub(crate) fn shard(&self, sharding: Sharding) -> Result<u32, Problem> {
        let shards = sharding.shards;
        match self {
            LeaseCommand::Grant { id: Some(id), .. }
            | LeaseCommand::GrantToKeys { id, .. }
            | LeaseCommand::Revoke { id }
            | LeaseCommand::RevokeWithin { id, .. }
            | LeaseCommand::Expire { id, .. } => Ok(id.shard(shards)),
            LeaseCommand::Grant { id: None, beside, .. } => Ok(sharding.shard_of(beside)),
            LeaseCommand::Enter { name, .. } | LeaseCommand::StopWaiting { name, .. } => {
                lock_shard(name, sharding)
            }
            LeaseCommand::Guest(command) if command.part().is_some_and(|(guests, _)| guests != 0) => {
                Err(Problem::not_applied(
                    ErrorCode::Unavailable,
                    "the lease has keys in other shards, and this node cannot reach across shards yet",
                    "retry",
                ))
            }
            LeaseCommand::Guest(command) => command.shard(sharding),
        }
    }
}

impl LeaseQuery {
    /// The refusal of a query for the lease of a deadline, if its ID may stand for unrelated keys.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn refuse_ambiguous(
        &self,
        rows: &dyn ReadRows,
        group: GroupId,
    ) -> Result<Option<Problem>, StoreError> {
        let (LeaseQuery::KeepAlive { id } | LeaseQuery::Show { id }) = *self else { return Ok(None) };
        Ok(matches!(DeadlineLease::find(rows, group, id)?, LeaseSearch::Ambiguous).then(|| ambiguous(id)))
    }

    pub(crate) fn validate(&self) -> Result<(), Problem> {
        match self {
            LeaseQuery::KeepAlive { .. } | LeaseQuery::Show { .. } | LeaseQuery::ShowGuest { .. } => Ok(()),
            LeaseQuery::List { limit, .. } if !(1..=RANGE_ITEMS_MAX).contains(limit) => Err(invalid(
                format!("a limit of {limit} leases is not within 1 to {RANGE_ITEMS_MAX}"),
                "use a limit in this range; the next page starts after the last lease",
            )),
            LeaseQuery::Find { ids, .. } if ids.len() > RANGE_ITEMS_MAX as usize => Err(invalid(
                format!("{} leases are more than {RANGE_ITEMS_MAX}", ids.len()),
                "ask for fewer leases",
            )),
            LeaseQuery::List { .. } | LeaseQuery::Find { .. } => Ok(()),
            LeaseQuery::Lock { name, .. } => validate_lock_name(name),
        }
    }

    /// The shards that answer the query.
    pub(crate) fn placement(&self, sharding: Sharding) -> Result<Placement, Problem> {
        let shards = sharding.shards;
        match self {
            LeaseQuery::KeepAlive { id } | LeaseQuery::Show { id } => Ok(Placement::One(id.shard(shards))),
            LeaseQuery::List { shard, .. }
            | LeaseQuery::Find { shard, .. }
            | LeaseQuery::ShowGuest { shard, .. } => checked_shard(Some(*shard), shards).map(Placement::One),
            LeaseQuery::Lock { name, .. } => Ok(Placement::One(lock_shard(name, sharding)?)),
        }
    }
}

impl Fence {
    /// Checks the lock's name, and that the lock is in the shard of the write.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`.
    pub fn check_shard(&self, shard: u32, sharding: Sharding) -> Result<(), Problem> {
        if lock_shard(&self.name, sharding)? == shard {
            return Ok(());
        }
        Err(invalid(
            format!("the lock {} and the written keys are in different shards", self.name.escape_ascii()),
            "use the same tag in the lock and the keys that it guards, as in {order-17}/lock and {order-17}/total",
        ))
    }
}

/// Checks a key that is bound to a lease: it must fit into the records.
pub(crate) fn validate_leased(key: &[u8]) -> Result<(), Problem> {
    if key.len() <= LEASED_KEY_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the key has {} bytes, and a key that is bound to a lease has at most {LEASED_KEY_BYTES_MAX}",
        key.len()
    );
    Err(invalid(message, "use a shorter key, or do not bind it to a lease"))
}

pub(crate) fn validate_lock_name(name: &[u8]) -> Result<(), Problem> {
    let name = client_lock_name(name);
    if !(1..=LOCK_NAME_BYTES_MAX).contains(&name.len()) || is_reserved_key(name) {
        return Err(invalid(
            format!(
                "a lock's name has 1 to {LOCK_NAME_BYTES_MAX} bytes and does not begin with 8 bytes 0xff"
            ),
            "use another name",
        ));
    }
    Ok(())
}

/// The shard of a lock's keys, which are all in the same one.
pub(crate) fn lock_shard(name: &[u8], sharding: Sharding) -> Result<u32, Problem> {
    validate_lock_name(name)?;
    let shards = sharding.shards;
    if shards == 1 || has_tag(name) {
        return Ok(sharding.shard_of(name));
    }
    Err(invalid(
        format!("the lock {} has no tag, and the keyspace has {shards} shards", name.escape_ascii()),
        "put a tag into the name, as in {order-17}/lock: the text in braces selects the shard",
    ))
}
