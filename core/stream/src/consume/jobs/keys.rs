//! The requests about the keys of jobs. No entry reads a record, so a node reads the keys, and sends them as [`Labels`].

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::{ask, change_jobs, inspect::unread, records::GUESSED_BYTES_MAX, source_of};
use crate::{
    ChangeResult, FetchPart, FetchedBatches, FlowState, JobAnswer, JobChange, JobKey, JobQuery, JobSource,
    KeyCursor, KeyRun, KeyState, LabelCursor, Labels, Partition, QueueState, Refusal, Taker, WaitReason,
    Worked,
    batch::{BatchError, RecordReader},
    consume::{
        Streams, mismatch,
        poll::OFFERS_MS_MAX,
        scan::{StoredBatch, fetch_one, unreadable},
    },
    limits::KEY_RUNS_MAX,
};

/// Bytes of one fetch of keys, and the most fetches for the labels of one entry. Few keys thus need few entries, and many
/// keys read little beyond their runs.
const STEP_BYTES: u64 = 1024 * 1024;
const STEPS_MAX: usize = 8;
/// Time after which a worker's request reads no further keys, in milliseconds. The next request continues.
const LABELLING_MS_MAX: u64 = 50;

/// The ends of the partitions when a request first saw that their jobs need labels, by the numbers of source and
/// partition. Later jobs do not count, or a blocked key's producer would keep the request from ever finding no job.
#[derive(Default)]
pub(super) struct AwaitedLabels(BTreeMap<(usize, u32), u64>);

impl AwaitedLabels {
    /// Whether a job could start once the queues know its key, or has just become ready by that.
    pub fn may_hide_jobs(&mut self, queues: &[Vec<QueueState>], flows: &[FlowState]) -> bool {
        let mut may_hide_jobs = false;
        for (source, (queues, flow)) in queues.iter().zip(flows).enumerate() {
            for queue in queues.iter().filter(|_| flow.needs_labels && flow.reason.is_none()) {
                let end = *self.0.entry((source, queue.partition)).or_insert(queue.bounds.stable);
                let lacks_labels = flow.unlabelled > 0 || queue.next < end && !flow.is_full;
                let has_ready_key = flow.keys[WaitReason::Worker as usize] > 0;
                may_hide_jobs |= (lacks_labels || has_ready_key) && (queue.ready > 0 || queue.is_busy);
            }
        }
        may_hide_jobs
    }
}

/// The takes of an entry that has offered cursors.
#[derive(Clone, Debug)]
pub struct OfferedTakes {
    /// The cursors from which the queues lack their keys.
    pub offers: Vec<LabelCursor>,
    /// The entry's sources.
    pub sources: Vec<JobSource>,
    /// The entry's takers.
    pub takers: Vec<Taker>,
    /// The entry's lease, in milliseconds.
    pub lease_ms: u64,
}

/// Reads and sends the keys that an entry has offered. If that entry has taken no job, the takes are repeated with the
/// labels, and their result joins `worked`.
///
/// # Errors
/// If the repeated takes fail. A failure to read keys goes to [`Streams::on_label_failure`], and the queue offers its
/// cursor again after a second.
pub async fn take_with_labels<S: Streams>(
    streams: &S,
    group: &str,
    OfferedTakes { offers, mut sources, takers, lease_ms }: OfferedTakes,
    worked: &mut Worked,
) -> Result<(), S::Error> {
    let Some(stream) = offers.first().map(|offer| offer.at.stream.clone()) else { return Ok(()) };
    let end_ms = streams.now_ms() + LABELLING_MS_MAX;
    let wanted: u64 = takers.iter().map(|taker| taker.max).sum();
    let mut labels = Vec::new();
    for from in offers {
        let read = read_ahead(streams, group, from.clone(), wanted as usize, end_ms).await;
        labels.push(read.unwrap_or_else(|error| {
            streams.on_label_failure(&from.at.stream, &error);
            Labels::none(from)
        }));
    }
    let has_jobs = !worked.taken.is_empty();
    if has_jobs {
        sources.clear();
    }
    let change = JobChange::WorkTogether { reports: Vec::new(), lease_ms, sources, takers, labels };
    let result = change_jobs(streams, group, change).await;
    match result.and_then(|result| result?.worked().ok_or_else(mismatch)) {
        Ok((Worked { taken, dying, removed, is_limited, .. }, _)) => {
            worked.taken.extend(taken);
            worked.dying.extend(dying);
            worked.removed += removed;
            worked.is_limited |= is_limited;
        }
        // The worker's jobs are running, and must reach it.
        Err(error) if has_jobs => streams.on_label_failure(&stream, &error),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Labels a queue's jobs up to the partition's end, or until a time. Returns the last labels, which are not sent yet.
async fn read_ahead<S: Streams>(
    streams: &S,
    group: &str,
    mut from: LabelCursor,
    wanted: usize,
    end_ms: u64,
) -> Result<Labels, S::Error> {
    loop {
        let mut labels = read_keys(streams, from.clone()).await?;
        if !labels.continues || streams.now_ms() >= end_ms {
            return Ok(Labels { continues: false, ..labels });
        }
        let Ok(next) = label(streams, group, labels.clone()).await else {
            // A full disk accepts only the labels of a take. They stay few, so the queue drains, and needs little room.
            if let Some(first) = labels.runs.get(wanted) {
                labels.end = first.offsets.start;
                labels.runs.truncate(wanted);
            }
            return Ok(Labels { continues: false, ..labels });
        };
        if next.offset <= from.offset {
            return Ok(Labels::none(next));
        }
        from = next;
    }
}

/// Reads the labels of one entry. They continue if the partition has further records.
async fn read_keys<S: Streams>(streams: &S, from: LabelCursor) -> Result<Labels, S::Error> {
    let mut labels = Labels::none(from);
    for step in 0..STEPS_MAX {
        // Small records with different keys fill the runs within one block.
        let max_bytes = if step == 0 { GUESSED_BYTES_MAX } else { STEP_BYTES };
        let part = FetchPart { at: labels.from.at.clone(), offset: labels.end, max_bytes };
        let fetched = match fetch_one(streams, part, 0, true).await? {
            Err(Refusal::OutOfRange { start, .. }) if start > labels.end => {
                (labels.start, labels.end) = (start, start);
                continue;
            }
            fetched => fetched?,
        };
        if fetched.id != labels.from.stream_id {
            return Err(Refusal::Recreated(labels.from.at.stream).into());
        }
        let stable = fetched.bounds.stable;
        labels = streams.compute(move || add_runs(labels, fetched)).await.map_err(unreadable)?;
        labels.continues = labels.end < stable;
        if !labels.continues || labels.runs.len() == KEY_RUNS_MAX {
            break;
        }
    }
    Ok(labels)
}

/// Extends labels by the records of a fetch, as far as the runs have room.
fn add_runs(mut labels: Labels, fetched: FetchedBatches) -> Result<Labels, BatchError> {
    for batch in StoredBatch::all(fetched)? {
        if batch.is_visible() {
            let mut reader = RecordReader::new(&batch.bytes)?;
            while let Some(record) = reader.read()? {
                if record.offset < labels.end {
                    continue;
                }
                let (offsets, is_full) =
                    (record.offset..record.offset + 1, labels.runs.len() == KEY_RUNS_MAX);
                match labels.runs.last_mut() {
                    Some(last) if last.offsets.end == record.offset && last.key.is_of(record.key) => {
                        last.offsets.end += 1;
                    }
                    _ if is_full => return Ok(labels),
                    _ => labels.runs.push(KeyRun { offsets, key: JobKey::of(record.key) }),
                }
                labels.end = record.offset + 1;
            }
        }
        labels.end = labels.end.max(batch.header.end());
    }
    Ok(labels)
}

async fn label<S: Streams>(streams: &S, group: &str, labels: Labels) -> Result<LabelCursor, S::Error> {
    match change_jobs(streams, group, JobChange::Label(Box::new(labels))).await?? {
        ChangeResult::Labelled(cursor) => Ok(cursor),
        _ => Err(mismatch()),
    }
}

/// Makes a queue read keys from now on, and returns its cursor.
pub(super) async fn begin_labels<S: Streams>(
    streams: &S,
    group: &str,
    at: Partition,
    stream_id: u64,
) -> Result<LabelCursor, S::Error> {
    label(streams, group, Labels::none(LabelCursor { at, stream_id, first_token: 0, offset: 0 })).await
}

/// The work that a [`cancel_key`] has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CancelCursor {
    /// The stream that the first call has found.
    pub stream_id: u64,
    /// The first partition that may still have jobs to cancel.
    pub partition: u32,
    /// The ends of the partitions from there on, as the first call has read them. No producer can thus prolong the work.
    pub ends: Vec<u64>,
}

/// The progress of [`cancel_key`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CancelledJobs {
    /// Number of the jobs that this call has finished.
    pub count: u64,
    /// The cursor for the next call, if the key may have further jobs.
    pub next: Option<CancelCursor>,
}

/// Finishes the waiting, retrying, dying and dead jobs of a key, for about a second. Running jobs remain, and so do the
/// untried jobs that were appended after the call without a cursor. It labels the jobs that no take has needed to know.
///
/// # Errors
/// A failure may follow some cancellations. `Limit` says that the queue has too many labels to find the key's later jobs.
pub async fn cancel_key<S: Streams>(
    streams: &S,
    (group, stream): (&str, &str),
    key: &JobKey,
    from: Option<CancelCursor>,
) -> Result<CancelledJobs, S::Error> {
    let (end_ms, mut unavailable) = (streams.now_ms() + OFFERS_MS_MAX, Vec::new());
    let (stream_id, partitions) =
        source_of(streams, stream, &mut unavailable).await?.1.bounds.unwrap_or_default();
    if let Some(stopped) = unavailable.first() {
        return Err(Refusal::ShardStopped(stopped.shard).into());
    }
    let CancelCursor { stream_id, partition: first, ends } = from.unwrap_or_else(|| CancelCursor {
        stream_id,
        partition: 0,
        ends: partitions.iter().map(|(_, bounds)| bounds.stable).collect(),
    });
    let (mut count, mut has_progressed) = (0, false);
    for (passed, ((partition, bounds), end)) in
        partitions.into_iter().skip(first as usize).zip(&ends).enumerate()
    {
        // A client may have made up the cursor.
        let (at, before) = (Partition::new(stream, partition), bounds.stable.min(*end));
        let mut cursor = None::<LabelCursor>;
        loop {
            // Each call does some work, however many partitions precede it.
            if has_progressed && streams.now_ms() >= end_ms {
                let next = Some(CancelCursor { stream_id, partition, ends: ends[passed..].to_vec() });
                return Ok(CancelledJobs { count, next });
            }
            // The cancellation comes first, since a full disk takes no labels.
            let change = JobChange::CancelKey { at: at.clone(), stream_id, key: key.clone(), before };
            let ChangeResult::JobsCancelled { count: cancelled, more } =
                change_jobs(streams, group, change).await??
            else {
                return Err(mismatch());
            };
            count += cancelled;
            has_progressed |= cancelled > 0;
            if more {
                continue;
            }
            cursor = Some(match cursor {
                None => begin_labels(streams, group, at.clone(), stream_id).await?,
                Some(from) if from.offset >= before => break,
                Some(from) => {
                    has_progressed = true;
                    label_step(streams, group, from).await?
                }
            });
        }
    }
    Ok(CancelledJobs { count, next: None })
}

/// Labels some jobs for an operator, and returns a cursor that has moved.
async fn label_step<S: Streams>(
    streams: &S,
    group: &str,
    from: LabelCursor,
) -> Result<LabelCursor, S::Error> {
    let labels = read_keys(streams, from.clone()).await?;
    let next = label(streams, group, Labels { continues: false, ..labels }).await?;
    if next == from {
        let what = "ranges of jobs with known keys in a partition".to_owned();
        return Err(Refusal::Limit { what, limit: crate::limits::LABELLED_SPANS_MAX }.into());
    }
    Ok(next)
}

/// A key in an operator's list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedKey {
    /// The key's counts, and its reason for waiting.
    pub state: KeyState,
    /// Wall time at which its oldest job was appended, to within ten seconds.
    pub oldest_ms: Option<u64>,
}

/// Lists up to `limit` keys of a stream, optionally only those with a reason, and returns the beginning of the next page.
/// The page may be empty although more follow.
pub async fn list_keys<S: Streams>(
    streams: &S,
    (group, stream): (&str, &str),
    reason: Option<WaitReason>,
    from: KeyCursor,
    limit: u32,
) -> Result<(Vec<ListedKey>, Option<KeyCursor>), S::Error> {
    let query = JobQuery::Keys { stream: stream.to_owned(), from, reason, limit };
    let JobAnswer::Keys { keys, next } = ask(streams, group, query).await? else { return Err(mismatch()) };
    let mut listed = Vec::with_capacity(keys.len());
    for some in keys.chunks(S::QUERIES_AT_ONCE) {
        let dating = Vec::from_iter(some.iter().map(|state| with_time(streams, stream, state)));
        for key in join_all(dating).await {
            listed.push(key?);
        }
    }
    Ok((listed, next))
}

async fn with_time<S: Streams>(streams: &S, stream: &str, state: &KeyState) -> Result<ListedKey, S::Error> {
    let oldest_ms = match state.oldest {
        Some(offset) => unread(streams, Partition::new(stream, state.partition), offset).await?.oldest_ms,
        None => None,
    };
    Ok(ListedKey { state: state.clone(), oldest_ms })
}
