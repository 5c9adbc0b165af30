//! Translation of leases: etcd has seconds and numeric ids, a keyspace has milliseconds and names.

use keyspace::{LeaseCommand, LeaseQuery};
use types::{LeaseId, lease::LEASE_ID_MAX, limits::RANGE_ITEMS_MAX};

use super::{
    error::{Code, LEASE_TTL_TOO_LARGE, Refused},
    item::lease,
    pb::etcdserverpb::LeaseGrantRequest,
};

/// Longest time to live, in seconds (etcd's `lease.MaxLeaseTTL`).
pub const TTL_MAX: i64 = 9_000_000_000;
/// Shortest time to live, in seconds; shorter ones are raised to it. With etcd's default timing it is one and a
/// half elections, rounded up.
pub const TTL_MIN: i64 = 2;
/// Time to live of the lease that is granted for a lock or a campaign without one, in seconds
/// (`concurrency.NewSession`).
pub const SESSION_TTL: i64 = 60;
/// Remaining time of a lease that does not exist.
pub const TTL_OF_NONE: i64 = -1;

/// A time to live in seconds, rounded down so as not to promise too much. 0 means that there is no such lease, so a
/// shorter time than a second becomes one second.
pub fn seconds(ttl_ms: u64) -> i64 {
    left(ttl_ms).max(1)
}

/// The remaining time in seconds, rounded down.
pub fn left(ms: u64) -> i64 {
    i64::try_from(ms / 1_000).unwrap_or(i64::MAX)
}

/// The command that grants a lease.
///
/// # Errors
/// If the time to live is too long, or the id is invalid.
pub fn grant(request: &LeaseGrantRequest) -> Result<LeaseCommand, Refused> {
    if request.ttl > TTL_MAX {
        return Err(LEASE_TTL_TOO_LARGE);
    }
    if request.id < 0 {
        return Err(negative(request.id));
    }
    let ttl_ms = request.ttl.max(TTL_MIN).unsigned_abs() * 1_000;
    Ok(LeaseCommand::Grant { id: lease(request.id), ttl_ms, beside: Vec::new(), owner: None })
}

/// The command that grants a lease for a lock or a campaign without one.
pub fn of_session(name: &[u8]) -> LeaseCommand {
    LeaseCommand::Grant {
        id: None,
        ttl_ms: SESSION_TTL.unsigned_abs() * 1_000,
        beside: name.to_vec(),
        owner: None,
    }
}

fn negative(number: i64) -> Refused {
    let message = format!(
        "quorate: {number} is not a valid lease ID; use an ID from 1 to {LEASE_ID_MAX}, or 0 for any"
    );
    Refused::new(Code::InvalidArgument, message)
}

/// Query for a page of the leases after this one.
pub fn list(after: Option<LeaseId>) -> LeaseQuery {
    LeaseQuery::List { shard: 0, after, limit: RANGE_ITEMS_MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(ttl: i64, id: i64) -> Result<LeaseCommand, Refused> {
        grant(&LeaseGrantRequest { ttl, id })
    }

    fn of(id: Option<u64>, ttl_ms: u64) -> LeaseCommand {
        LeaseCommand::Grant { id: id.map(LeaseId), ttl_ms, beside: Vec::new(), owner: None }
    }

    #[test]
    fn times_to_live() {
        for ttl in [i64::MIN, -1, 0, 1, 2] {
            assert_eq!(asked(ttl, 0), Ok(of(None, 2_000)), "{ttl}");
        }
        assert_eq!(asked(60, 5), Ok(of(Some(5), 60_000)));
        assert_eq!(asked(TTL_MAX, 0), Ok(of(None, types::limits::LEASE_TTL_MS_MAX)));
        assert_eq!(asked(TTL_MAX + 1, 0), Err(LEASE_TTL_TOO_LARGE));
    }

    #[test]
    fn numbers() {
        assert_eq!(asked(60, i64::MAX), Ok(of(Some(LEASE_ID_MAX), 60_000)));
        assert_eq!(asked(60, -1).map_err(|refused| refused.code), Err(Code::InvalidArgument));
    }

    #[test]
    fn seconds_promise_no_more_than_there_is() {
        assert_eq!((seconds(2_999), seconds(200)), (2, 1));
        assert_eq!((left(2_999), left(999)), (2, 0));
    }
}
