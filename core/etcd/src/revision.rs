//! Conversion of revisions: etcd counts from 1, a keyspace from 0.

use super::error::{FUTURE_REVISION, Refused};

/// A keyspace's revision in etcd's numbering. That of an empty store is 1.
pub fn shown(revision: u64) -> i64 {
    i64::try_from(revision).unwrap_or(i64::MAX).saturating_add(1)
}

/// The keyspace's revision at which a request reads, or from which it watches; `None` for the newest, which 0 and
/// negative numbers mean. 1, the revision of an empty store, is 0 in the keyspace.
pub fn asked(revision: i64) -> Option<u64> {
    u64::try_from(revision).ok().filter(|revision| *revision > 0).map(|revision| revision - 1)
}

/// Checks that a revision is not above the newest.
///
/// # Errors
/// etcd's error for a future revision.
pub fn not_ahead(revision: u64, newest: u64) -> Result<(), Refused> {
    if revision > newest { Err(FUTURE_REVISION) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_change_is_revision_2() {
        assert_eq!((shown(0), shown(1), shown(u64::MAX)), (1, 2, i64::MAX));
        assert_eq!((asked(-1), asked(0), asked(1), asked(2)), (None, None, Some(0), Some(1)));
    }
}
