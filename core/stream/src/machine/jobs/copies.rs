//! Jobs in backups, reshards and recoveries. All of them keep finished jobs, attempts, waits and tokens.

use backup::stream_records::{JobsRecord, QueueRecord};

use crate::{
    JobHolder, JobSpan, JobState, Refusal,
    limits::{JOB_DELAY_MS_MAX, JOB_ERROR_BYTES_MAX, NAME_BYTES_MAX},
    machine::{
        Machine, Step,
        restore::check,
        schema::{Gap, Progress, Queue, key},
    },
};

/// A span in a backup whose streams' clock is at `clock_ms`.
pub(in crate::machine) fn job_record(span: JobSpan, clock_ms: u64) -> JobsRecord {
    let JobSpan { offsets, state, due_ms, attempts, token, holder, error } = span;
    JobsRecord {
        start: offsets.start,
        end: offsets.end,
        state: state as u32,
        due_in_ms: due_ms.saturating_sub(clock_ms),
        attempts,
        token,
        take_id: holder.as_ref().and_then(|holder| holder.take_id),
        member: holder.map(|holder| holder.member),
        error,
    }
}

impl Machine<'_> {
    /// Restores a queue, and some of its jobs. A repetition can only lower `next`.
    pub(in crate::machine) fn restore_queue(&mut self, progress: &Progress, record: QueueRecord) -> Step {
        let QueueRecord { next, removed, has_workers, jobs } = record;
        check(progress.next() <= next, "a group has committed jobs that it has not taken")?;
        types::planted!(let next = if has_bug!(RestoreDropsDone) { progress.next() } else { next });
        let mut queue = match self.rows.get(&key::queue(progress.group, progress.place))? {
            Some(queue) => queue,
            None => Queue { removed, has_workers, ..self.new_queue(progress.group, progress.place, next) },
        };
        if next < queue.next {
            let beyond = next..queue.next;
            self.finish_jobs(&mut queue, beyond)?;
            queue.next = next;
        }
        for JobsRecord { start, end, state, due_in_ms, attempts, token, member, take_id, error } in jobs {
            let state =
                JobState::ALL.get(state as usize).ok_or(Refusal::inconsistent("a job's state is unknown"))?;
            check(
                progress.next() <= start
                    && token <= self.head.last_id
                    && due_in_ms <= JOB_DELAY_MS_MAX
                    && member.as_ref().is_none_or(|member| member.len() <= NAME_BYTES_MAX)
                    && error.as_ref().is_none_or(|error| error.len() <= JOB_ERROR_BYTES_MAX),
                "a job's offset, token, time, worker or error is out of range",
            )?;
            let offsets = start..end.min(queue.next);
            if self.rows.span_from(&queue, start)?.is_none_or(|other| other.offsets.start >= offsets.end) {
                let has_time = !matches!(state, JobState::Waiting | JobState::Dead);
                let due_ms = self.head.clock_ms + if has_time { due_in_ms } else { 0 };
                let holder = member.map(|member| JobHolder { member, take_id });
                self.add_span(
                    &mut queue,
                    &JobSpan { offsets, state: *state, due_ms, attempts, token, holder, error },
                );
            }
        }
        self.save_queue(queue)
    }

    /// Lets the jobs that were taken after the gaps opened follow their records. No worker knows their new offsets.
    pub(in crate::machine) fn renumber_jobs(&mut self) -> Step {
        for (_, mut queue) in self.rows.take(key::queue(0, (0, 0)).onwards(0), usize::MAX)? {
            queue.first_token = self.head.last_id + 1;
            if let Some(Gap { start, end, .. }) = self.rows.get(&key::open_gap(queue.place))?
                && queue.next > start
            {
                let (mut moved, by) = (Vec::new(), end - start);
                while let Some(span) = self.rows.span_from(&queue, start)? {
                    moved.push(self.cut(&mut queue, span, start..u64::MAX));
                }
                queue.next += by;
                for span in moved {
                    let offsets = span.offsets.start + by..span.offsets.end + by;
                    self.add_span(&mut queue, &JobSpan { offsets, ..span });
                }
            }
            self.save_queue(queue)?;
        }
        Ok(())
    }
}
