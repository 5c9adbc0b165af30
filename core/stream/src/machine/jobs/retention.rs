//! The retention of [queues](crate::QueuePartition): which records the declared groups still need.
//!
//! Guarantee G-JOBS-KEPT: retention under `delete` alone, or `consumed` alone, removes no record that a declared group
//! has not finished.

use std::ops::Range;

use super::schema::{Keys, Queue, Span, key};
use crate::machine::base::{Entry, Place, Rows, Step, require};
use crate::machine::{groups, partitions};
use crate::{
    FinishedProof, GroupMark, JobState, QueuePartition, ReclaimStep, Refusal, Stream, UnfinishedPage,
};

/// Most spans of a page. It bounds the time for which a query occupies the node.
const PAGE_SPANS: usize = 1_024;

impl Queue {
    /// Removes offsets whose jobs may be finished from the [untouched](Keys::untouched) offsets. The longer side remains.
    pub(super) fn touch(&mut self, offsets: &Range<u64>) {
        let (next, has_backlog) = (self.next, self.counts[JobState::Waiting] > 0);
        let Some(Keys { untouched, .. }) = self.tail.keys.as_deref_mut() else { return };
        let length = |range: &Range<u64>| range.end.min(next).saturating_sub(range.start);
        let below = untouched.start..offsets.start.min(untouched.end);
        let above = offsets.end.max(untouched.start)..untouched.end;
        let longer = if length(&below) > length(&above) { below } else { above };
        *untouched = if has_backlog && length(&longer) > 0 { longer } else { next..u64::MAX };
    }
}

/// The answer to [`crate::Query::Unfinished`].
pub fn unfinished(rows: &Rows<'_>, of: &QueuePartition, from: u64) -> Step<UnfinishedPage> {
    let stream = partitions::queue_stream(rows, of)?;
    let names = &stream.contract.groups;
    let mut page = UnfinishedPage::default();
    page.proof.version = stream.version;
    for name in names {
        let queue = Queue::read(rows, groups::id_of(rows, name)?, (stream.id, of.at.partition))?;
        page.proof.groups.push(GroupMark { first_token: queue.first_token, next: queue.next });
        if queue.counts.sum() == 0 {
            continue;
        }
        let first = from.max(queue.committed(rows)?);
        let spans_max = PAGE_SPANS / names.len();
        let untouched = queue.keys().map_or(0..0, |keys| keys.untouched.clone());
        let (mut spans, mut end) = (Vec::new(), None);
        rows.scan(key::span(queue.id, first.saturating_add(1)).onwards(1), |_, mut span| {
            // A backlog with labels has a span for each run of a key, and all of them make one range.
            let is_backlog = untouched.contains(&span.offsets.start);
            if is_backlog {
                span.offsets.end = span.offsets.end.max(untouched.end.min(queue.next));
            }
            end = (is_backlog || spans.len() + 1 == spans_max).then_some(span.offsets.end);
            spans.push(span);
            end.is_none()
        })?;
        // The page ends where the first group's share ends, since that group may need any later record.
        page.next = page.next.into_iter().chain(end).min();
        let stays = |span: &Span| span.state != JobState::Dead || !has_bug!(RewriteDropsDead);
        page.ranges.extend(spans.into_iter().filter(stays).map(|span| span.offsets));
    }
    page.ranges.retain(|range| page.next.is_none_or(|next| range.start < next));
    page.ranges.sort_unstable_by_key(|range| range.start);
    Ok(page)
}

/// Refuses a removal that a reset, a new group or a longer retention has overtaken.
pub fn check_finished(rows: &Rows<'_>, stream: &Stream, place: Place, proof: &FinishedProof) -> Step {
    let names = &stream.contract.groups;
    let mut holds = (stream.version, names.len()) == (proof.version, proof.groups.len());
    for (name, mark) in names.iter().zip(&proof.groups) {
        let queue = Queue::read(rows, groups::id_of(rows, name)?, place)?;
        holds &= queue.first_token == mark.first_token && queue.next >= mark.next;
    }
    require(holds || has_bug!(RewriteOvertakesReset), Refusal::Taken)
}

/// A step of the compactor that needs no other shard.
pub fn reclaim(entry: &mut Entry<'_>, of: &QueuePartition, step: ReclaimStep) -> Step {
    let (stream, log) = partitions::queue_log(entry, of)?;
    match step {
        ReclaimStep::Close => log.close_for_reclaim(entry),
        ReclaimStep::SetFull(is_full) => partitions::set_full(entry, log.place(), is_full),
        ReclaimStep::Remove(proof, removal) => {
            require(entry.shard() == 0, Refusal::OtherShard)?;
            check_finished(entry, &stream, log.place(), &proof)?;
            partitions::remove_finished(entry, log.place(), &removal)?;
        }
    }
    Ok(())
}
