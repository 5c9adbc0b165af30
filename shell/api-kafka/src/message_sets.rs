//! The oldest versions of Produce and Fetch, which carry message sets instead of batches.

use std::time::{Instant, UNIX_EPOCH};

use bytes::Bytes;
use kafka::{Code, Failure, Role, messages::FetchRequest};
use stream::{
    FetchedBatches, Refusal,
    batch::{self, Header, MessageFormat},
    limits::{BATCH_BYTES_MAX, FETCH_BYTES_MAX},
};

use super::{
    Call,
    fetch::{self, Fetched, amount},
};

/// The first version of Produce that carries only batches.
pub(super) const PRODUCES_BATCHES_FROM: i16 = 3;
/// Most reads of one request. Each further read continues after batches that had no message.
const READS_MAX: usize = 64;

/// Converts a producer's message set to a batch within the topic's limit.
pub(super) fn to_batch(set: &Bytes, limit: u64) -> Result<Bytes, Failure> {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let batch = batch::from_message_set(set, now_ms, limit as usize)?;
    if batch.len() > BATCH_BYTES_MAX.max(limit as usize) {
        return Err(Refusal::TooLarge { bytes: batch.len() as u64, limit }.into());
    }
    Ok(batch)
}

/// The format that a version of Fetch carries; `None` stands for batches.
pub(super) fn format_of_fetch(version: i16) -> Option<MessageFormat> {
    match version {
        0 | 1 => Some(MessageFormat::WithoutTimestamps),
        2 | 3 => Some(MessageFormat::WithTimestamps),
        _ => None,
    }
}

/// Reads as [`fetch::read`] does, with one message set in place of each partition's batches.
///
/// A client advances only by the offsets of messages. Markers and compacted batches yield no message, so the server
/// reads past them.
pub(super) async fn read(
    call: &Call,
    mut request: FetchRequest,
    format: MessageFormat,
) -> Result<Fetched, Failure> {
    let (began, wait_ms) = (Instant::now(), request.max_wait_ms);
    let budget = call.kafka_api().gateway().fetch_budget();
    let mut reads = 0;
    loop {
        let max_bytes = amount(request.max_bytes).min(budget.share_bytes());
        let (mut results, mut reserved) = fetch::read(call, &request, FETCH_BYTES_MAX).await?;
        let has_skipped;
        (request, results, has_skipped) = budget
            .compute(move || {
                let has_skipped = convert(&mut request, &mut results, format, max_bytes);
                (request, results, has_skipped)
            })
            .await;
        reads += 1;
        if !has_skipped || reads == READS_MAX {
            let bytes: usize =
                results.iter().flatten().flat_map(|fetched| &fetched.batches).map(|set| set.len()).sum();
            let needed = reserved.split(bytes);
            return Ok((results, needed.unwrap_or(reserved)));
        }
        request.max_wait_ms = wait_ms.saturating_sub(began.elapsed().as_millis() as i32);
    }
}

/// Replaces batches with message sets. Moves the request past the batches of each partition that yields no message,
/// and returns whether there was such a partition.
fn convert(
    request: &mut FetchRequest,
    results: &mut [Result<FetchedBatches, Code>],
    format: MessageFormat,
    max_bytes: u64,
) -> bool {
    let (mut taken, mut has_skipped) = (0, false);
    for (part, result) in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions).zip(results) {
        let Ok(fetched) = result else { continue };
        let Some(Ok(last)) = fetched.batches.last().map(|last| Header::parse(last)) else { continue };
        let room = amount(part.partition_max_bytes).min(max_bytes.saturating_sub(taken));
        let mut messages = 0;
        // The first message of a response may exceed the client's limits, so that the client makes progress.
        let fits = |bytes: usize| {
            messages += 1;
            bytes as u64 <= if taken == 0 && messages == 1 { FETCH_BYTES_MAX } else { room }
        };
        match format.message_set(&fetched.batches, part.fetch_offset.cast_unsigned(), fits) {
            Ok(set) if set.is_empty() && messages > 0 && taken == 0 => *result = Err(Code::MESSAGE_TOO_LARGE),
            Ok(set) => {
                if messages == 0 {
                    (part.fetch_offset, has_skipped) = (last.end().cast_signed(), true);
                }
                taken += set.len() as u64;
                fetched.batches = vec![set.into_boxed_slice().into()];
            }
            Err(error) => *result = Err(Failure::from(error).code(Role::Reader)),
        }
    }
    has_skipped
}
