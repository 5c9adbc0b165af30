//! Locks: etcd's `v3lock`. A lock's keys are `NAME/LEASE` with the lease in hexadecimal, as in the recipes of
//! etcd's clients, so both can share a lock.

use keyspace::{Command, Expect, LeaseCommand, LeaseQuery, LockWait};
use types::LeaseId;

use super::error::{Code, EMPTY_KEY, Refused};

/// Error for a wait whose place in the queue was removed, alone or with its lease
/// (`concurrency.ErrSessionExpired`).
pub const SESSION_EXPIRED: Refused = Refused::known(Code::Unknown, "mutex: session is expired");

/// Command that takes a place in the queue. A candidate's place has a value.
pub fn enter(name: &[u8], lease: LeaseId, value: Option<Vec<u8>>) -> Command {
    Command::Lease(LeaseCommand::Enter { name: name.to_vec(), lease, value, leaves_gap: false })
}

/// Query that waits for the turn of a place.
pub fn turn(name: &[u8], token: u64) -> LeaseQuery {
    LeaseQuery::Lock { name: name.to_vec(), wait: LockWait::Turn { token } }
}

/// Command that removes the key of a held lock.
///
/// # Errors
/// If the request names no key.
pub fn unlock(key: &[u8]) -> Result<Command, Refused> {
    if key.is_empty() {
        return Err(EMPTY_KEY);
    }
    Ok(Command::Delete { key: key.to_vec(), expect: Expect::Anything })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_a_key_of_etcds_recipes() {
        assert_eq!(keyspace::lease::lock_key(b"jobs", LeaseId(0x1f)), b"jobs/1f");
        assert_eq!(unlock(b"").err(), Some(EMPTY_KEY));
        assert_eq!(
            unlock(b"jobs/1f"),
            Ok(Command::Delete { key: b"jobs/1f".to_vec(), expect: Expect::Anything })
        );
    }
}
