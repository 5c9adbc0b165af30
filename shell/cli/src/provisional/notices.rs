//! Notices with which ordinary commands mark provisional writes and degraded reads.

use quorate::{Applied, Code, Degraded, Guarantee, Receipt, provisional::Provisional};
use serde::Deserialize;
use serde_json::Value;

use super::words;
use crate::failure::{Exit, Failure, note};

/// The provisional write in the JSON of a response, if there is one.
pub fn accepted(body: &Value) -> Option<Provisional> {
    Provisional::deserialize(&body["provisional"]).ok()
}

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

/// Describes the start and the reason of a degradation.
pub fn of_degraded(degraded: &Degraded) -> String {
    format!("degraded since {} ({})", words::time(degraded.since_ms), degraded.reason)
}

/// Describes the limits of a read that is degraded or lacks the session's provisional writes; `None` for other reads.
pub fn of_read(receipt: &Value) -> Option<String> {
    let receipt = Receipt::deserialize(receipt).ok()?;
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
pub fn after_reads<'a>(receipts: impl IntoIterator<Item = &'a Value>) {
    let Some((receipt, notice)) = weakest(receipts).and_then(|receipt| Some((receipt, of_read(receipt)?)))
    else {
        return;
    };
    let list = words::command(receipt["keyspace"].as_str().unwrap_or_default(), "provisional list");
    note(
        &notice,
        Some(&format!("--read strong returns current data or fails; {list} shows the pending writes")),
    );
}

/// The receipt that most needs a notice.
pub fn weakest<'a>(receipts: impl IntoIterator<Item = &'a Value>) -> Option<&'a Value> {
    receipts.into_iter().max_by_key(|receipt| {
        (receipt["delivered"] == "provisional", receipt["degraded"].is_object(), receipt["pending"].as_u64())
    })
}
