//! Unique jobs. A record that was put with `keep` holds its name after its append, until a worker takes its job.
//!
//! A row of shard 0 has the offset of each name's last job, and the queues say whether that job still waits. So takes
//! know nothing of names. A missing row only allows a second job, and never drops a put.

use super::schema::{UniqueJob, key};
use crate::{
    JobState, NewRecord, RecordPosition, Stream,
    machine::{
        self, Machine, Step,
        rows::{Key, Rows},
        schema::Timer,
    },
};

/// Rows that one timer examines.
const SWEPT_PER_STEP: usize = 256;
/// Pause after a step that has mostly read, in milliseconds. It keeps a long backlog from filling one entry.
const STEP_PAUSE_MS: u64 = 100;
/// Pause between two sweeps, in milliseconds. A sweep only returns space.
const SWEEP_PAUSE_MS: u64 = 60 * 1_000;

impl Rows<'_> {
    /// Whether the job of a name will begin after this moment, in each declared group.
    pub(super) fn job_waits(&self, stream: &Stream, name: &str) -> Step<bool> {
        self.get(&key::unique_job(stream.id, name))?.map_or(Ok(false), |job| self.is_untaken(stream, job))
    }

    /// The consumers of an ordered group may have read a record without a trace, and so may those of no group.
    fn is_untaken(&self, stream: &Stream, UniqueJob { place, offset }: UniqueJob) -> Step<bool> {
        if stream.contract.groups.is_empty() || offset < self.known_log(stream, place)?.start {
            return Ok(false);
        }
        for name in &stream.contract.groups {
            let Some(group) = self.get(&machine::schema::key::group(name))? else { continue };
            let queue = self.queue_or_empty(group.id, place)?;
            // A job with a token can still be acknowledged by an attempt that began earlier.
            let waits = offset >= queue.next
                || self
                    .span_at(&queue, offset)?
                    .is_some_and(|span| (span.state, span.token) == (JobState::Waiting, 0));
            if !waits || !(group.summary.is_shared() || self.awaits_first_use(&group)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Machine<'_> {
    pub(in crate::machine) fn append_unique(
        &mut self,
        stream: &Stream,
        partition: u32,
        name: &str,
        record: NewRecord,
    ) -> Step<RecordPosition> {
        let offset = self.rows.log((stream.id, partition))?.end;
        self.append_accepted(stream, record, Some(partition))?;
        if self.rows.shard() == 0 {
            self.note_unique_job(stream, name, partition, offset)?;
        }
        Ok(RecordPosition { partition, offset: Some(offset), delay: None })
    }

    pub(super) fn note_unique_job(
        &mut self,
        stream: &Stream,
        name: &str,
        partition: u32,
        offset: u64,
    ) -> Step {
        if stream.contract.groups.is_empty() {
            return Ok(());
        }
        self.rows.put(key::unique_job(stream.id, name), &UniqueJob { place: (stream.id, partition), offset });
        if self.rows.get(&key::sweep())?.is_none() {
            self.rows.put(key::sweep(), &true);
            self.arm_sweep();
        }
        Ok(())
    }

    fn arm_sweep(&mut self) {
        self.arm(SWEEP_PAUSE_MS, Timer::UniqueJobs(key::unique_job(0, "").into_bytes()));
    }

    /// Removes the rows of jobs that wait no more, and those of deleted streams.
    pub(in crate::machine) fn sweep_unique_jobs(&mut self, from: Vec<u8>) -> Step {
        let mut rows = self.rows.take(Key::<UniqueJob>::of(from).onwards(1), SWEPT_PER_STEP + 1)?.into_iter();
        let (mut stream, mut removed) = (None::<Stream>, 0);
        for (key, job) in rows.by_ref().take(SWEPT_PER_STEP) {
            if stream.as_ref().is_none_or(|stream| stream.id != job.place.0) {
                stream = self.rows.stream_by_id(job.place.0)?;
            }
            if !stream.as_ref().map_or(Ok(false), |stream| self.rows.is_untaken(stream, job))? {
                self.rows.delete(key);
                removed += 1;
            }
        }
        if let Some((next, _)) = rows.next() {
            let pause_ms = if removed > SWEPT_PER_STEP / 2 { 0 } else { STEP_PAUSE_MS };
            self.arm(pause_ms, Timer::UniqueJobs(next.into_bytes()));
        } else if self.rows.first(key::unique_job(0, "").onwards(1))?.is_some() {
            self.arm_sweep();
        } else {
            self.rows.delete(key::sweep());
        }
        Ok(())
    }

    /// Frees all names after a recovery, since another shard may have lost their jobs.
    pub(in crate::machine) fn forget_unique_jobs(&mut self) -> Step {
        self.purge(key::unique_job(0, "").onwards(1))
    }
}
