//! The limits of deletions and leases under which an entry is applied.
//!
//! A limit decides an entry's effect, which must be the same in every release. Higher limits are therefore a part of the
//! entry. The leader adds them only to commands that can reach a limit, so that other entries stay short.

use types::limits::{
    LEASE_KEYS_MAX, LEASES_MAX, OLD_LEASES_MAX, OLD_TXN_SUPERSEDED_BYTES_MAX, SMALL_LEASE_KEYS_MAX,
    TXN_DELETED_KEYS_MAX, TXN_KEYS_MAX, VALUE_BYTES_MAX,
};

use crate::{Command, Keys, LeaseCommand, Restore, Txn, TxnOp, program::Change};

/// Disk space that a checkpoint may need for a deleted key with its two records of the history.
const DELETED_KEY_DISK_BYTES: u64 = 4 * 1024;

/// The limits of one entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EntryLimits {
    /// The limits of the first release.
    #[default]
    First,
    /// The limits since release 0.5.0.
    Raised {
        /// Most keys that a transaction deletes in ranges.
        deleted_keys: u64,
    },
}

impl EntryLimits {
    /// The highest limits that an entry can have.
    pub const HIGHEST: EntryLimits = EntryLimits::Raised { deleted_keys: TXN_DELETED_KEYS_MAX };

    /// The limits for a command. `spare_bytes` returns the space that the fullest replica's
    /// disk has for new rows. A deletion whose checkpoint did not fit would stop all writes there.
    pub fn of(command: &Command, spare_bytes: impl FnOnce() -> u64) -> EntryLimits {
        let command = command.inner();
        if command.txn().is_some_and(may_supersede_much) {
            // The event loop applies a transaction with streams, so its deletions must stay short.
            let spare_bytes = if matches!(command, Command::Txn(_)) { spare_bytes() } else { 0 };
            let deleted_keys =
                (spare_bytes / DELETED_KEY_DISK_BYTES).clamp(TXN_KEYS_MAX, TXN_DELETED_KEYS_MAX);
            return EntryLimits::Raised { deleted_keys };
        }
        let uses_leases = match command {
            Command::Lease(
                LeaseCommand::Grant { .. } | LeaseCommand::GrantToKeys { .. } | LeaseCommand::Enter { .. },
            )
            | Command::Restore { restore: Restore::Leases(_), .. }
            | Command::Rewind(_) => true,
            Command::Program(entry) => {
                entry.changes.iter().any(|change| matches!(change, Change::Put { lease: Some(_), .. }))
            }
            _ => !command.leased_keys().is_empty(),
        };
        if uses_leases { EntryLimits::HIGHEST } else { EntryLimits::First }
    }

    /// The limit of deleted keys; `None` if they count like keys that are read.
    pub(crate) fn deleted_keys(self) -> Option<u64> {
        if let EntryLimits::Raised { deleted_keys } = self { Some(deleted_keys) } else { None }
    }

    /// Replaced values need no limit, since they move to the history without being read.
    pub(crate) fn superseded_bytes(self) -> u64 {
        if self == EntryLimits::First { OLD_TXN_SUPERSEDED_BYTES_MAX } else { u64::MAX }
    }

    pub(crate) fn leases(self) -> u64 {
        if self == EntryLimits::First { OLD_LEASES_MAX } else { LEASES_MAX }
    }

    pub(crate) fn lease_keys(self) -> u64 {
        if self == EntryLimits::First { SMALL_LEASE_KEYS_MAX } else { LEASE_KEYS_MAX }
    }
}

/// Whether a transaction deletes a range, or has enough operations to reach the first limit of replaced values.
fn may_supersede_much(txn: &Txn) -> bool {
    let (mut bytes, mut deletes_range) = (0, false);
    txn.visit_levels(&mut |level| {
        for op in level.then.iter().chain(&level.otherwise) {
            bytes += VALUE_BYTES_MAX as u64;
            deletes_range |= matches!(op, TxnOp::Delete { keys: Keys::Range(_), .. });
        }
    });
    deletes_range || bytes > OLD_TXN_SUPERSEDED_BYTES_MAX
}
