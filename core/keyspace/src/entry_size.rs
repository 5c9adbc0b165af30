//! The number of keys and pages that an entry may change, which decides how long applying it takes.

use storage::{ReadRows, StoreError};
use types::GroupId;

use crate::{
    Command, Keys, LogCommand, Txn, TxnOp,
    codec::{FORMAT_VERSION, kind},
    entry::{command_in, decode_entry},
    program,
    query::visible_end,
};

/// Whether a log entry is a program or a transaction that may make more than `most` changes to these rows.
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
    if let Some([FORMAT_VERSION, kind::TXN, ..]) = command_in(data)
        && let Ok(LogCommand { command: Command::Txn(txn), .. }) = decode_entry(data)
    {
        count_changes(rows, group, &txn, most, &mut count)?;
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
                rows.scan_meta(group, &range.start, Some(visible_end(range)), &mut |_, _| {
                    *count += 1;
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
