//! The state machine's part in the retention of [queues](crate::QueuePartition).
//!
//! Guarantee G-JOBS-KEPT: retention under `delete` alone, or `consumed` alone, removes no record that a declared group
//! has not finished.

use super::{
    Machine, MachineError, Step,
    log::segments_from,
    require,
    rows::Rows,
    schema::{Log, Place, Segment, key},
};
use crate::{
    Cleanup, FinishedProof, GroupMark, JobSpan, JobState, QueuePartition, ReclaimStep, Refusal, Removal,
    RetainedPage, RetainedSegment, Stream, UnfinishedPage,
};

/// Most spans, and most segments, of a page. It bounds the time for which a query occupies the node.
const PAGE_ROWS: usize = 1_024;

impl Rows<'_> {
    fn queue_stream(&self, of: &QueuePartition) -> Step<Stream> {
        let stream = self.stream(&of.at.stream)?;
        let is_same = (stream.id, stream.version) == (of.stream_id, of.version);
        require(is_same && stream.contract.keeps_unfinished(), Refusal::Taken).map(|()| stream)
    }

    fn queue_log(&self, of: &QueuePartition) -> Step<(Stream, Log)> {
        let stream = self.queue_stream(of)?;
        let log = self.log(self.own_place(&stream, of.at.partition)?)?;
        Ok((stream, log))
    }

    pub(super) fn retained(&self, of: &QueuePartition, after: u64) -> Step<RetainedPage> {
        let ((stream, log), now_ms) = (self.queue_log(of)?, self.clock_ms()?);
        let contract = &stream.contract;
        let is_expired = |segment: &Segment| {
            contract.cleanup.contains(&Cleanup::Consumed)
                || contract.retention_ms().is_some_and(|ms| now_ms.saturating_sub(segment.appended_ms) >= ms)
        };
        let is_over = contract.queue_bytes_max().is_some_and(|max| log.bytes > max);
        let mut closed = Vec::new();
        self.scan(segments_from(&log, after.max(log.start)), |_, segment| {
            let matters = segment.end <= log.stable() && (is_over || is_expired(&segment));
            closed.extend(matters.then_some(segment));
            matters && closed.len() < PAGE_ROWS
        })?;
        let describe = |segment: &Segment| -> Step<RetainedSegment> {
            let Segment { file, start, end, bytes, .. } = *segment;
            let has_abort =
                self.first(key::aborted(log.place, start).until(key::aborted(log.place, end)))?.is_some();
            Ok(RetainedSegment { file, start, end, bytes, is_expired: is_expired(segment), has_abort })
        };
        Ok(RetainedPage {
            bounds: log.bounds(),
            more: closed.len() == PAGE_ROWS,
            segments: closed.iter().map(describe).collect::<Step<_>>()?,
            active: log.active.as_ref().map(describe).transpose()?,
            is_full: self.get(&key::full(log.place))?.is_some(),
        })
    }

    fn group_id(&self, name: &str) -> Step<u64> {
        Ok(self.get(&key::group(name))?.map_or(0, |group| group.id))
    }

    pub(super) fn unfinished(&self, of: &QueuePartition, from: u64) -> Step<UnfinishedPage> {
        let stream = self.queue_stream(of)?;
        let (place, names) = ((stream.id, of.at.partition), &stream.contract.groups);
        let mut page = UnfinishedPage::default();
        page.proof.version = stream.version;
        for name in names {
            let queue = self.queue_or_empty(self.group_id(name)?, place)?;
            page.proof.groups.push(GroupMark { first_token: queue.first_token, next: queue.next });
            if queue.counts.sum() == 0 {
                continue;
            }
            // No scan passes the deleted rows below the committed offset.
            let first = from.max(self.progress(queue.group, place)?.next());
            let spans_max = PAGE_ROWS / names.len();
            let spans = self.take(key::span(queue.id, first.saturating_add(1)).onwards(1), spans_max)?;
            if let Some((_, last)) = spans.last().filter(|_| spans.len() == spans_max) {
                page.next = Some(page.next.map_or(last.offsets.end, |next| next.min(last.offsets.end)));
            }
            let stays = |span: &JobSpan| span.state != JobState::Dead || !has_bug!(RewriteDropsDead);
            page.ranges
                .extend(spans.into_iter().filter_map(|(_, span)| stays(&span).then_some(span.offsets)));
        }
        page.ranges.retain(|range| page.next.is_none_or(|next| range.start < next));
        page.ranges.sort_unstable_by_key(|range| range.start);
        Ok(page)
    }

    /// Whether any partition refuses its producers.
    pub(super) fn is_queue_full(&self, stream: &Stream) -> Step<bool> {
        for partition in 0..stream.contract.partitions {
            match self.check_queue_room(stream, partition) {
                Err(MachineError::Refused(Refusal::QueueFull { .. })) => return Ok(true),
                result => result?,
            }
        }
        Ok(false)
    }

    /// Refuses a producer while unfinished jobs keep a partition above `retention_bytes`.
    pub(super) fn check_queue_room(&self, stream: &Stream, partition: u32) -> Step {
        let (place, Some(limit)) = ((stream.id, partition), stream.contract.queue_bytes_max()) else {
            return Ok(());
        };
        // Shard 0 does not know the size of another shard's partition.
        if self.get(&key::full(place))?.is_none()
            || self.owns(stream, partition)? && self.log(place)?.bytes <= limit
        {
            return Ok(());
        }
        Err(Refusal::QueueFull { stream: stream.name.clone(), partition, limit }.into())
    }
}

impl Machine<'_> {
    pub(super) fn reclaim(&mut self, of: &QueuePartition, step: ReclaimStep) -> Step {
        let (stream, mut log) = self.rows.queue_log(of)?;
        match step {
            ReclaimStep::Close => {
                self.close_segment(&mut log);
                self.review_in(&mut log, 0);
                self.save_log(&log);
            }
            ReclaimStep::NoteFull(is_full) => self.note_full(log.place, is_full),
            ReclaimStep::Remove(proof, removal) => {
                require(self.rows.shard() == 0, Refusal::OtherShard)?;
                self.check_finished(&stream, log.place, &proof)?;
                self.remove_finished(log.place, &removal)?;
            }
        }
        Ok(())
    }

    pub(super) fn note_full(&mut self, place: Place, is_full: bool) {
        if is_full {
            self.rows.put(key::full(place), &true);
        } else {
            self.rows.delete(key::full(place));
        }
    }

    /// Refuses a removal that a reset, a new group or a longer retention has overtaken.
    pub(super) fn check_finished(&self, stream: &Stream, place: Place, proof: &FinishedProof) -> Step {
        let names = &stream.contract.groups;
        let mut holds = (stream.version, names.len()) == (proof.version, proof.groups.len());
        for (name, mark) in names.iter().zip(&proof.groups) {
            let queue = self.rows.queue_or_empty(self.rows.group_id(name)?, place)?;
            holds &= queue.first_token == mark.first_token && queue.next >= mark.next;
        }
        if !holds && !has_bug!(RewriteOvertakesReset) {
            return Err(Refusal::Taken.into());
        }
        Ok(())
    }

    pub(super) fn remove_finished(&mut self, place: Place, removal: &Removal) -> Step {
        match removal {
            Removal::Below(offset) => self.trim_consumed(place, *offset),
            Removal::Segments { file, replaces } => match self.keep_unfinished(place, *file, replaces) {
                // No hold covers segments, and a decided part cannot fail. The compactor's next pass begins anew.
                Err(MachineError::Refused(_)) if self.is_decided => Ok(()),
                result => result,
            },
        }
    }

    /// Replaces segments by their rewritten segment. It refuses before its first change.
    fn keep_unfinished(&mut self, place: Place, file: u64, replaces: &[(u64, u64)]) -> Step {
        // A recovery moves records behind its gap, while the rewritten batches have their original offsets.
        require(self.rows.get(&key::open_gap(place))?.is_none(), Refusal::Taken)?;
        let mut log = self.rows.log(place)?;
        let old = self.rows.replaced_segments(&log, replaces)?;
        let new = self.replace_segments(&mut log, file, &old)?;
        types::mark!("finished_jobs_removed");
        self.rows.put(key::segment(place, new.end), &new);
        self.save_log(&log);
        Ok(())
    }
}
