//! Unique jobs. A record that was put with `keep` holds its name after its append, until a worker takes its job.
//!
//! A row of shard 0 has the offset of each name's last job, and the queues say whether that job still waits. So takes
//! know nothing of names. A missing row only allows a second job, and never drops a put.
//!
//! Shard 0 learns of an offset in another shard only after the append, and a failover can lose that message. So the
//! partition's shard keeps such a row too, and drops the second job itself. Restores and recoveries keep only the rows
//! that lie beside their records.

use storage::StoreError;

use super::schema::{UniqueJob, key};
use crate::{
    JobState, NewRecord, RecordPosition, Stream,
    machine::{
        self, Machine, Step,
        rows::{Key, Rows},
        schema::{Place, Queue, Timer},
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

    /// The queues of the declared groups in a partition. There is no answer for an ordered group, whose consumers may
    /// have read a record without a trace, nor for a stream without groups.
    fn declared_queues(&self, stream: &Stream, place: Place) -> Step<Option<Vec<Queue>>> {
        let mut queues = Vec::new();
        for name in &stream.contract.groups {
            let Some(group) = self.get(&machine::schema::key::group(name))? else { continue };
            if !(group.summary.is_shared() || self.awaits_first_use(&group)?) {
                return Ok(None);
            }
            queues.push(self.queue_or_empty(group.id, place)?);
        }
        Ok((!stream.contract.groups.is_empty()).then_some(queues))
    }

    /// In shard 0: the offset from which no declared group has taken a partition's jobs.
    pub(super) fn untaken_from(&self, stream: &Stream, place: Place) -> Step<u64> {
        let Some(queues) = self.declared_queues(stream, place)? else { return Ok(u64::MAX) };
        Ok(queues.iter().map(|queue| queue.next).max().unwrap_or(0))
    }

    /// Another shard than shard 0 answers as of its last unique job in the partition.
    fn is_untaken(&self, stream: &Stream, UniqueJob { place, offset }: UniqueJob) -> Step<bool> {
        if offset < self.known_log(stream, place)?.start {
            return Ok(false);
        }
        let offset = self.before_open_gap(place, offset)?;
        if self.shard() > 0 {
            return Ok(offset >= self.get(&key::untaken_from(place))?.unwrap_or(0));
        }
        let Some(queues) = self.declared_queues(stream, place)? else { return Ok(false) };
        for queue in queues.iter().filter(|queue| offset < queue.next) {
            // A job with a token can still be acknowledged by an attempt that began earlier.
            let span = self.span_at(queue, offset)?;
            if span.is_none_or(|span| (span.state, span.token) != (JobState::Waiting, 0)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether this shard has appended the job's record.
    pub(in crate::machine) fn has_appended(&self, job: UniqueJob) -> Result<bool, StoreError> {
        Ok(self.get(&machine::schema::key::log(job.place))?.is_some_and(|log| job.offset < log.end))
    }
}

impl Machine<'_> {
    /// Appends a unique job, unless the partition has an untaken job of its name. Returns the position of the job that
    /// then waits.
    pub(in crate::machine) fn append_unique(
        &mut self,
        stream: &Stream,
        partition: u32,
        name: &str,
        record: NewRecord,
        untaken_from: u64,
    ) -> Step<RecordPosition> {
        let place = (stream.id, partition);
        let position = |offset| RecordPosition { partition, offset: Some(offset), delay: None };
        if self.rows.shard() > 0 {
            self.rows.put(key::untaken_from(place), &untaken_from);
            if let Some(job) = self.rows.get(&key::unique_job(stream.id, name))?
                && job.place == place
                && self.rows.is_untaken(stream, job)?
            {
                return Ok(position(job.offset));
            }
        }
        let offset = self.rows.log(place)?.end;
        self.append_accepted(stream, record, Some(partition))?;
        self.note_unique_job(stream, name, partition, offset)?;
        Ok(position(offset))
    }

    pub(super) fn note_unique_job(
        &mut self,
        stream: &Stream,
        name: &str,
        partition: u32,
        offset: u64,
    ) -> Step {
        if stream.contract.groups.is_empty() || has_bug!(AppendFreesName) {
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
            let stays = match &stream {
                Some(stream) => self.rows.is_untaken(stream, job)?,
                // A stream has only its ID until its restore ends.
                None => self.rows.get(&machine::schema::key::stream_name(job.place.0))?.is_some(),
            };
            if !stays {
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

    /// Forgets the jobs in other shards after a recovery, since these shards may have lost them.
    pub(in crate::machine) fn forget_distant_unique_jobs(&mut self) -> Step {
        for (key, job) in self.rows.take(key::unique_job(0, "").onwards(1), usize::MAX)? {
            if !self.rows.has_appended(job)? {
                self.rows.delete(key);
            }
        }
        Ok(())
    }
}
