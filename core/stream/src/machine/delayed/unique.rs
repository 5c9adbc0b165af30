//! Unique jobs. A record that was put with `keep` holds its name after its append, until a worker takes its job.
//!
//! A row of shard 0 has the offset of each name's last job, and the queues say whether that job still waits. So takes
//! know nothing of names. A missing row only allows a second job, and never drops a put.
//!
//! Shard 0 learns of an offset in another shard only after the append, and a failover can lose that message. So the
//! partition's shard keeps such a row too, and drops the second job itself. If its offset alone does not tell whether
//! the job waits, that shard refuses the dispatch with the offset, and shard 0 decides. Restores and recoveries keep only
//! the rows that lie beside their records.

use super::schema::{UniqueJob, key};
use crate::machine::base::{Entry, Key, Place, Read, Rows, Step, Timer, require};
use crate::machine::{catalog, jobs, partitions, partitions::Log};
use crate::{NewRecord, Partition, RecordPosition, Refusal, Stream, TakenJobs};

/// Rows that one timer examines.
pub const SWEPT_PER_STEP: usize = 256;
/// Pause after a step that has mostly read, in milliseconds. It keeps a long backlog from filling one entry.
pub const STEP_PAUSE_MS: u64 = 100;
/// Pause between two sweeps, in milliseconds. A sweep only returns space.
pub const SWEEP_PAUSE_MS: u64 = 60 * 1_000;

impl UniqueJob {
    /// The offset under which the queues know the job; `None` if the partition has lost its record.
    fn queued_offset(self, rows: &Rows<'_>, stream: &Stream) -> Read<Option<u64>> {
        if self.offset < partitions::known_log(rows, stream, self.place)?.bounds().start {
            return Ok(None);
        }
        partitions::before_open_gap(rows, self.place, self.offset).map(Some)
    }

    /// Whether the job's row stays. Shard 0 keeps it as long as the partition's shard would ask about the job. That shard
    /// has no queues, and answers as of its last unique job in the partition.
    fn is_needed(self, rows: &Rows<'_>, stream: &Stream) -> Read<bool> {
        let Some(offset) = self.queued_offset(rows, stream)? else { return Ok(false) };
        match rows.shard() {
            0 if self.is_appended(rows)? => jobs::is_untaken(rows, stream, self.place, offset),
            0 => Ok(offset >= jobs::partly_taken(rows, stream, self.place)?.start),
            _ => Ok(offset >= rows.get(&key::taken_until(self.place))?.unwrap_or(0)),
        }
    }

    /// Whether this shard has appended the job's record.
    pub fn is_appended(self, rows: &Rows<'_>) -> Read<bool> {
        Ok(self.offset < Log::read(rows, self.place)?.bounds().end)
    }
}

/// Whether the job of a name will begin after this moment, in each declared group.
pub(super) fn job_waits(rows: &Rows<'_>, stream: &Stream, name: &str) -> Read<bool> {
    let Some(job) = rows.get(&key::unique_job(stream.id, name))? else { return Ok(false) };
    job.queued_offset(rows, stream)?
        .map_or(Ok(false), |offset| jobs::is_untaken(rows, stream, job.place, offset))
}

/// The knowledge of shard 0 for the append of a name whose job does not [wait](job_waits).
pub(super) fn taken_jobs(rows: &Rows<'_>, stream: &Stream, place: Place, name: &str) -> Read<TakenJobs> {
    let last = rows.get(&key::unique_job(stream.id, name))?.filter(|job| job.place == place);
    Ok(TakenJobs { partly: jobs::partly_taken(rows, stream, place)?, of_name: last.map(|job| job.offset) })
}

/// Appends a unique job, unless the partition has an untaken job of its name. Returns the position of the job that
/// then waits.
pub fn append_unique(
    entry: &mut Entry<'_>,
    (stream, place): (&Stream, Place),
    name: &str,
    record: NewRecord,
    taken: TakenJobs,
) -> Step<RecordPosition> {
    let (_, partition) = place;
    let position = |offset| RecordPosition { partition, offset: Some(offset), delay: None };
    if entry.shard() > 0 {
        entry.rows.put(key::taken_until(place), &taken.partly.start);
        if let Some(job) = entry.get(&key::unique_job(stream.id, name))?
            && job.place == place
            && let Some(offset) = job.queued_offset(entry, stream)?
        {
            if offset >= taken.partly.end {
                return Ok(position(job.offset));
            }
            let is_taken = offset < taken.partly.start || taken.of_name == Some(job.offset);
            let (at, name) = (Partition::new(&stream.name, partition), name.to_owned());
            require(is_taken || entry.is_decided, Refusal::UntrackedJob { at, name, offset: job.offset })?;
        }
    }
    let offset = Log::read(entry, place)?.bounds().end;
    partitions::append_accepted(entry, stream, record, Some(partition))?;
    keep_name(entry, stream, name, partition, offset).map(|()| position(offset))
}

/// Gives a name to the job at an offset. Without a declared group, nothing would tell when the name is free again.
pub(super) fn keep_name(
    entry: &mut Entry<'_>,
    stream: &Stream,
    name: &str,
    partition: u32,
    offset: u64,
) -> Step {
    if stream.contract.groups.is_empty() || has_bug!(AppendFreesName) {
        return Ok(());
    }
    entry.rows.put(key::unique_job(stream.id, name), &UniqueJob { place: (stream.id, partition), offset });
    if !entry.has(&key::sweep())? {
        entry.rows.put(key::sweep(), &true);
        arm_sweep(entry);
    }
    Ok(())
}

fn arm_sweep(entry: &mut Entry<'_>) {
    entry.arm(SWEEP_PAUSE_MS, Timer::UniqueJobs(key::unique_job(0, "").into_bytes()));
}

/// Removes the rows of jobs that wait no more, and those of deleted streams.
pub fn sweep_unique_jobs(entry: &mut Entry<'_>, from: Vec<u8>) -> Step {
    let mut rows = entry.take(Key::<UniqueJob>::of(from).onwards(1), SWEPT_PER_STEP + 1)?.into_iter();
    let mut stream = None::<Stream>;
    let mut removed = 0;
    for (key, job) in rows.by_ref().take(SWEPT_PER_STEP) {
        if stream.as_ref().is_none_or(|stream| stream.id != job.place.0) {
            stream = catalog::by_id(entry, job.place.0)?;
        }
        let stays = match &stream {
            Some(stream) => job.is_needed(entry, stream)?,
            // A stream has only its ID until its restore ends.
            None => catalog::name_of(entry, job.place.0)?.is_some(),
        };
        if !stays {
            entry.rows.delete(key);
            removed += 1;
        }
    }
    if let Some((next, _)) = rows.next() {
        let pause_ms = if removed > SWEPT_PER_STEP / 2 { 0 } else { STEP_PAUSE_MS };
        entry.arm(pause_ms, Timer::UniqueJobs(next.into_bytes()));
    } else if entry.first(key::unique_job(0, "").onwards(1))?.is_some() {
        arm_sweep(entry);
    } else {
        entry.rows.delete(key::sweep());
    }
    Ok(())
}

/// Forgets the jobs in other shards after a recovery, since these shards may have lost them.
pub fn forget_remote_jobs(entry: &mut Entry<'_>) -> Read {
    for (key, job) in entry.take(key::unique_job(0, "").onwards(1), usize::MAX)? {
        if !job.is_appended(entry)? {
            entry.rows.delete(key);
        }
    }
    Ok(())
}
