//! The number of keys and pages that an entry may change, which decides how long applying it takes, and the disk space
//! that its deletions take before they free any.

use storage::{ReadRows, StoreError, deletion_bytes};
use types::{
    GroupId,
    limits::{KEY_BYTES_MAX, SMALL_LEASE_KEYS_MAX, TXN_KEYS_MAX},
};

use crate::{
    Command, Keys, LeaseCommand, LogCommand, Restore, Txn, TxnOp,
    codec::{FORMAT_VERSION, kind},
    commit::{Step, prepared_command},
    entry::{command_in, decode_entry},
    lease::{self, GuestCommand},
    program,
    query::visible_end,
    reshard::passes::PassStep,
};

/// The commands that can change many rows, besides programs.
const COUNTED_KINDS: [u8; 7] = [
    kind::TXN,
    kind::RESTORE,
    kind::STEP,
    kind::LEASE_REVOKE,
    kind::LEASE_REVOKE_WITHIN,
    kind::LEASE_EXPIRE,
    kind::LEASE_GUEST,
];
/// Number of changes that a row counts as if reading it may wait for the disk.
const UNCACHED_WEIGHT: usize = 16;
/// A shard exceeds the caches once it has this many keys for each change that the event loop may apply.
const CACHED_KEYS_PER_CHANGE: u64 = 64;

/// Whether applying an entry may take longer than `most` changes in memory.
///
/// # Errors
/// If the store cannot be read.
pub fn changes_more_than(
    rows: &dyn ReadRows,
    group: GroupId,
    data: &[u8],
    most: usize,
) -> Result<bool, StoreError> {
    let mut count = program::codec::changes_in(data).unwrap_or(0);
    if let Some([FORMAT_VERSION, kind, ..]) = command_in(data)
        && COUNTED_KINDS.contains(kind)
        && let Ok(LogCommand { command, .. }) = decode_entry(data)
    {
        let prepared = match &command {
            Command::Step { step, .. } => match **step {
                Step::Finish { attempt, .. } => prepared_command(rows, group, attempt)?,
                _ => None,
            },
            _ => None,
        };
        match prepared.as_ref().unwrap_or(command.inner()) {
            Command::Txn(txn) => count_changes(rows, group, txn, most, &mut count)?,
            Command::Lease(
                LeaseCommand::Revoke { id }
                | LeaseCommand::RevokeWithin { id, .. }
                | LeaseCommand::Expire { id, .. }
                | LeaseCommand::Guest(GuestCommand::End { id, .. } | GuestCommand::Leave { id, .. }),
            ) => {
                return Ok(
                    lease::record(rows, group, *id)?.is_some_and(|lease| lease.keys > SMALL_LEASE_KEYS_MAX)
                );
            }
            // These records arrive in the order of their age, so each is looked up in another page.
            Command::Restore { restore: Restore::Once(records) | Restore::MergedOnce(records), .. } => {
                count = records.len() * UNCACHED_WEIGHT
            }
            // The opening visits each partition and producer.
            Command::Restore { restore: Restore::Pass(PassStep::Open { .. }), .. } => {
                return stream::passes::has_streams(rows, group);
            }
            _ => {}
        }
    }
    Ok(count > most)
}

/// Adds the changes of both branches to `count`. No range is read further once `count` exceeds `most`.
fn count_changes(
    rows: &dyn ReadRows,
    group: GroupId,
    txn: &Txn,
    most: usize,
    count: &mut usize,
) -> Result<(), StoreError> {
    for op in txn.then.iter().chain(&txn.otherwise) {
        match op {
            TxnOp::Delete { keys: Keys::Range(range), .. } if *count <= most => {
                let is_cached = rows.state(group).keys / CACHED_KEYS_PER_CHANGE < most as u64;
                rows.scan_meta(group, &range.start, Some(visible_end(range)), &mut |_, _| {
                    *count += if is_cached { 1 } else { UNCACHED_WEIGHT };
                    *count <= most
                })?;
            }
            TxnOp::Put { .. } | TxnOp::Increment { .. } | TxnOp::Delete { .. } => *count += 1,
            TxnOp::Txn(txn) => count_changes(rows, group, txn, most, count)?,
            TxnOp::Get { .. } | TxnOp::Range { .. } => {}
        }
    }
    Ok(())
}

/// Whether a command deletes keys whose rows in the history may take more than `most` bytes. No range is read further
/// than that.
///
/// # Errors
/// If the store cannot be read.
pub fn deletes_more_than(
    rows: &dyn ReadRows,
    group: GroupId,
    command: &Command,
    most: u64,
) -> Result<bool, StoreError> {
    let (mut bytes, mut ranges) = (0, Vec::new());
    let mut add_key = |key: &[u8]| bytes += deletion_bytes(key.len(), u64::MAX);
    match command.inner() {
        Command::Delete { key, .. } => add_key(key),
        Command::Program(entry) => entry.changes.iter().for_each(|change| {
            if let program::Change::Delete { key } = change {
                add_key(key);
            }
        }),
        own => own.txn().into_iter().for_each(|txn| {
            txn.visit_levels(&mut |level| {
                for op in level.then.iter().chain(&level.otherwise) {
                    match op {
                        TxnOp::Delete { keys: Keys::One(key), .. } => add_key(key),
                        TxnOp::Delete { keys: Keys::Range(range), .. } => ranges.push(range.clone()),
                        _ => {}
                    }
                }
            });
        }),
    }
    let largest_bytes = TXN_KEYS_MAX * deletion_bytes(KEY_BYTES_MAX, u64::MAX);
    for range in ranges.iter().filter(|_| most < largest_bytes) {
        rows.scan_meta(group, &range.start, Some(visible_end(range)), &mut |key, row| {
            bytes += deletion_bytes(key.len(), row.value_bytes);
            bytes <= most
        })?;
    }
    Ok(bytes > most)
}
