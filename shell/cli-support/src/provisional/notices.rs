//! Notices with which ordinary commands mark provisional writes and degraded reads.

use quorate::{Applied, Code, Guarantee, Receipt, provisional::Provisional};
pub use survey::words::of_degraded;

use super::words;
use crate::failure::{Exit, Failure, note};

/// Describes the guarantee of a provisional write.
pub fn of_write(write: &Provisional) -> String {
    format!(
        "the write is not committed, and may still be refused: no majority is reachable, and it is stored only on {}",
        words::nodes(&write.disks)
    )
}

/// Ends a command whose write is provisional with [`Exit::Provisional`], so that no script takes the write for a
/// committed one.
pub fn end(write: Option<&Provisional>, keyspace: &str) -> Result<(), Failure> {
    let Some(write) = write else { return Ok(()) };
    let show = words::command(keyspace, &format!("provisional show {} --wait", write.id));
    let failure = Failure::new(Exit::Provisional, of_write(write));
    let failure = failure.next(format!("do not repeat it; {show} prints its outcome"));
    Err(Failure {
        code: Some(Code::Provisional.name().to_owned()),
        applied: Some(Applied::Unknown),
        ..failure
    })
}

/// Describes the limits of a read that is degraded or lacks the session's provisional writes; `None` for other reads.
pub fn of_read(receipt: &Receipt) -> Option<String> {
    let Some(degraded) = &receipt.degraded else {
        let writes = words::counted(receipt.pending?, "provisional write");
        return Some(format!("the response lacks {writes} of this session, not reconciled yet"));
    };
    let age = receipt
        .staleness_ms
        .map_or("of unknown age".into(), |ms| format!("up to {} s old", ms.div_ceil(1_000)));
    let provisional = match receipt.delivered {
        Guarantee::Provisional => ", and includes provisional writes that may still be refused",
        _ => "",
    };
    Some(format!("the data is {age}{provisional}: node {} is {}", receipt.served_by, of_degraded(degraded)))
}

/// Prints one notice on standard error for the reads of a command, if any of them needs one.
pub fn after_reads<'a>(receipts: impl IntoIterator<Item = &'a Receipt>) {
    let weakest = receipts.into_iter().max_by_key(|receipt| weakness(receipt));
    let Some((receipt, notice)) = weakest.and_then(|receipt| Some((receipt, of_read(receipt)?))) else {
        return;
    };
    let list = words::command(&receipt.keyspace, "provisional list");
    note(
        &notice,
        Some(&format!("--read strong returns current data or fails; {list} shows the pending writes")),
    );
}

/// Orders receipts by how much they need a notice.
pub fn weakness(receipt: &Receipt) -> (bool, bool, Option<u64>) {
    (receipt.delivered == Guarantee::Provisional, receipt.degraded.is_some(), receipt.pending)
}
