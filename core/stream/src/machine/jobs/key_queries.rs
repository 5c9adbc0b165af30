//! Queries about flow control: the state of a stream, and the lists of its keys and overrides.

use super::flow::Gate;
use super::queues;
use super::schema::{KeyRow, Queue, Stand, key, key_row, override_row};
use crate::machine::base::{Head, Page, Read, Rows};
use crate::{
    FlowSettings, FlowState, JobAnswer, JobKey, KeyCursor, KeyState, WaitReason, limits::OPEN_JOBS_MAX,
};

/// Most keys that one page examines. It bounds the time for which a query occupies the node.
const EXAMINED_KEYS_MAX: usize = 4_096;

impl Gate {
    /// The state of the stream before any partition is [added](Queue::add_to_state).
    pub(super) fn state(&self, first: &Queue) -> FlowState {
        let Gate { settings, reads_keys, reason, .. } = *self;
        let overrides = first.flow().map_or(0, |flow| flow.overrides);
        FlowState { settings, overrides, reason, reads_keys, ..FlowState::default() }
    }
}

impl Queue {
    pub(super) fn add_to_state(&self, state: &mut FlowState, now_ms: u64) {
        let keys = self.keys();
        if let Some(keys) = keys {
            state.keys.iter_mut().zip(keys.reasons).for_each(|(sum, count)| *sum += count);
        }
        if state.reads_keys || keys.is_some() && state.settings.is_fair {
            state.unlabelled += self.counts.sum() - keys.map_or(0, |keys| keys.jobs);
            state.needs_labels |= self.needs_labels(now_ms, OPEN_JOBS_MAX);
            state.is_full |= self.has_most_labels();
        }
    }

    /// The time for which the next job of the next key has been ready, in milliseconds.
    pub(super) fn ready_for_ms(&self, rows: &Rows<'_>, now_ms: u64) -> Read<u64> {
        let Some(key) = self.first_ready(rows)? else { return Ok(0) };
        let row = rows.get(&key_row(self.id, &key))?.expect("a ready key has a row");
        Ok(row.ready_since().map_or(0, |(due_ms, _)| now_ms.saturating_sub(due_ms)))
    }

    fn describe(&self, rows: &Rows<'_>, row: KeyRow, now_ms: u64) -> Read<KeyState> {
        let firsts = row.firsts().into_iter().flatten();
        let oldest = firsts.min_by_key(|turn| turn.end).map(|turn| self.span_of(rows, &turn)).transpose()?;
        Ok(KeyState {
            partition: self.place.1,
            counts: row.counts,
            oldest: oldest.map(|span| span.offsets.start),
            reason: row.reason.expect("a stored key has a reason"),
            due_in_ms: match row.stand {
                Stand::Delayed(due_ms) => Some(due_ms.saturating_sub(now_ms)),
                Stand::Aside | Stand::Ready(_) => None,
            },
            failures: row.breaker.failures,
            limits: self.limits_of(rows, &row.key)?,
            key: row.key,
        })
    }
}

/// The answer to [`crate::JobQuery::Keys`].
pub(super) fn keys(
    rows: &Rows<'_>,
    (group, stream): (u64, u64),
    from: &KeyCursor,
    reason: Option<WaitReason>,
    limit: usize,
) -> Read<JobAnswer> {
    let now_ms = Head::read(rows)?.clock_ms;
    let (mut keys, mut next, mut examined) = (Vec::new(), None, 0);
    for queue in queues(rows, group, stream)?.iter().filter(|queue| queue.place.1 >= from.0) {
        let first = if queue.place.1 == from.0 { from.1.clone() } else { JobKey::default() };
        let mut found = Vec::new();
        rows.scan(key_row(queue.id, &first).onwards(2), |_, row| {
            if keys.len() + found.len() >= limit || examined == EXAMINED_KEYS_MAX {
                next = Some((queue.place.1, row.key));
                return false;
            }
            examined += 1;
            if reason.is_none() || reason == row.reason {
                found.push(row);
            }
            true
        })?;
        for row in found {
            keys.push(queue.describe(rows, row, now_ms)?);
        }
        if next.is_some() {
            break;
        }
    }
    Ok(JobAnswer::Keys { keys, next })
}

/// The answer to [`crate::JobQuery::Overrides`].
pub(super) fn overrides(rows: &Rows<'_>, (group, stream): (u64, u64), after: &JobKey) -> Read<JobAnswer> {
    let mut page = Page::new();
    if let Some(flow) = rows.get(&key::queue(group, (stream, 0)))?.and_then(|queue| queue.tail.flow) {
        rows.scan(override_row(flow.id, after).next().onwards(1), |_, item| page.add(item))?;
    }
    Ok(JobAnswer::Overrides { overrides: page.items, more: page.more })
}

/// The settings of a group in a stream, with the numbers of their overrides and of their changes; `None` if no operator
/// has set any.
pub fn flow_of(rows: &Rows<'_>, group: u64, stream: u64) -> Read<Option<(FlowSettings, u64, u64)>> {
    let flow = rows.get(&key::queue(group, (stream, 0)))?.and_then(|queue| queue.tail.flow);
    Ok(flow.map(|flow| (flow.settings, flow.overrides, flow.changes)))
}
