//! Timers: rows ordered by their time. The leader proposes a tick when the first is due, and the tick runs it on
//! every replica. Long removals are timers too, so that no entry takes long.

use storage::{ReadRows, StoreError, segments::SegmentChange};
use types::{GroupId, Now};

use super::{
    Machine, Step,
    rows::{Key, Range, Rows, Value},
    schema::{Head, SHARD_CLOCK, Timer, TimerId, key},
};

/// Longest time between ticks while there are streams or timers. It bounds the time that the streams' clock loses
/// when its nodes restart.
pub(super) const TICK_EVERY_MS: u64 = 10_000;
/// Number of changed rows after which a tick runs no further timer.
const TICK_ROWS: usize = 1_024;
/// Rows that one timer removes.
const PURGED_PER_STEP: usize = 512;

/// Whether the leader of `term` has to propose [`crate::Change::Tick`].
pub fn wants_tick(rows: &dyn ReadRows, group: GroupId, term: u64, now: Now) -> Result<bool, StoreError> {
    let Some(head) = Rows::new(rows, group).get(&key::head())? else { return Ok(false) };
    let is_due =
        head.term != term || head.clock_at(term, now) >= head.due_ms.min(head.clock_ms + TICK_EVERY_MS);
    Ok(ages(&head) && is_due || head.due_wall_ms <= now.wall_ms)
}

/// Whether a group has streams or timers, which need the clock to advance.
pub fn needs_clock(rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError> {
    Ok(Rows::new(rows, group).get(&key::head())?.is_some_and(|head| ages(&head)))
}

fn ages(head: &Head) -> bool {
    // Tombstones age by the clock, without a timer.
    head.streams > 0 || head.due_ms < u64::MAX
}

/// The time of an entry for streams. With a reading of the shard's clock, their time continues across terms.
pub fn by_shard_clock(now: Now, clock_ms: Option<u64>) -> Now {
    Now { mono_ms: clock_ms.map_or(now.mono_ms, |clock_ms| clock_ms | SHARD_CLOCK), ..now }
}

impl Machine<'_> {
    pub(super) fn arm(&mut self, after_ms: u64, timer: Timer) -> TimerId {
        let id = TimerId { due_ms: self.head.clock_ms.saturating_add(after_ms), id: self.next_id() };
        self.head.due_ms = self.head.due_ms.min(id.due_ms);
        self.rows.put(key::timer(id), &(id, timer));
        id
    }

    pub(super) fn cancel(&mut self, timer: Option<TimerId>) {
        if let Some(timer) = timer {
            self.rows.delete(key::timer(timer));
        }
    }

    pub(super) fn run_timers(&mut self) -> Step {
        self.begin_declarations()?;
        let mut from = TimerId { due_ms: self.head.due_ms, id: 0 };
        while self.head.due_ms <= self.head.clock_ms && self.rows.changes() < TICK_ROWS {
            let first = self.rows.first(key::timer(from).onwards(0))?;
            self.head.due_ms = first.as_ref().map_or(u64::MAX, |(id, _)| id.due_ms);
            let Some((id, timer)) = first.filter(|(id, _)| id.due_ms <= self.head.clock_ms) else { break };
            from = id;
            self.cancel(Some(id));
            match timer {
                Timer::Review(place) => self.review(place)?,
                Timer::Producer(id) => self.expire_producer(id)?,
                Timer::Guest(id) => self.expire_guest(id)?,
                Timer::Transaction(id) => self.time_out(id)?,
                Timer::Group(name) => self.expire_group(&name)?,
                Timer::Lease(group, place) => self.expire_lease(group, place)?,
                Timer::Jobs(group, place) => self.expire_jobs(group, place)?,
                Timer::UniqueJobs(from) => self.sweep_unique_jobs(from)?,
                Timer::Declare(first) => self.declare_from(&first)?,
                Timer::Dismantle(id) => self.dismantle(id)?,
                Timer::Purge { start, end, blocks } => self.purge_step(start, end, blocks)?,
            }
        }
        Ok(())
    }

    /// Removes rows that nothing refers to, in later entries.
    pub(super) fn purge<T: Value>(&mut self, Range { start, end }: Range<T>) -> Step {
        let (start, end) = (start.into_bytes(), end.into_bytes());
        if self.rows.first(untyped(&start, &end))?.is_some() {
            self.arm(0, Timer::Purge { start, end, blocks: false });
        }
        Ok(())
    }

    /// Removes the blocks of a file in later entries, and with them the file.
    pub(super) fn purge_file(&mut self, file: u64) {
        let Range { start, end } = key::block(file, 0).onwards(1);
        self.arm(0, Timer::Purge { start: start.into_bytes(), end: end.into_bytes(), blocks: true });
    }

    fn purge_step(&mut self, start: Vec<u8>, end: Vec<u8>, blocks: bool) -> Step {
        let mut rows = self.rows.take(untyped(&start, &end), PURGED_PER_STEP + 1)?.into_iter();
        rows.by_ref().take(PURGED_PER_STEP).for_each(|(key, ())| self.rows.delete(key));
        if let Some((next, ())) = rows.next() {
            self.arm(0, Timer::Purge { start: next.into_bytes(), end, blocks });
        } else if blocks {
            self.segments.push(SegmentChange::Release);
        }
        Ok(())
    }
}

fn untyped(start: &[u8], end: &[u8]) -> Range<()> {
    Key::of(start.to_vec()).until(Key::of(end.to_vec()))
}
