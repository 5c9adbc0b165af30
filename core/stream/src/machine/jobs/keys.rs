//! The rows of a queue's keys. A key has a row with its counts and its [lanes](Lane), and at most one [`Stand`].
//!
//! A change [opens](Queue::open) the key's row in memory, and [`Queue::settle`] stores it with the stand that its limits
//! give it. The counts follow [`Queue::add`] and [`Queue::cut`], so no separate step frees a slot.
//!
//! Invariants:
//! - A key has a row exactly while it has a labelled job, or a snooze or spent tokens that a new job would notice.
//! - A key that may start a job is ready or delayed, unless the review after a change of the limits has yet to reach it.
//! - A ready key may have got stricter limits since, so a take judges it again.

use std::collections::{BTreeMap, btree_map};

use super::key_limits::Verdict;
use super::schema::{
    KeyRow, Keys, Label, Lane, Line, Queue, Rank, Span, Stand, Turn, key, key_row, lane_row,
};
use crate::machine::base::{Entry, Read, Rows, last_number, number_in};
use crate::{ByReason, ByState, JobKey, JobState, WaitReason};

/// Most keys that one step wakes or reviews, and most blocked keys that one take removes from the lines.
pub const KEYS_PER_STEP: usize = 256;

const UNTRIED: usize = 0;

impl Span {
    /// Whether the jobs wait, and no worker has got them. A token could still acknowledge them otherwise.
    pub(super) fn is_untried(&self) -> bool {
        self.state == JobState::Waiting && self.token == 0
    }

    /// The span's lane with its entry there; `None` while it runs.
    fn lane(&self) -> Option<(usize, Turn)> {
        let lane = match self.state {
            JobState::Running => return None,
            _ if self.is_untried() => UNTRIED,
            JobState::Waiting | JobState::Retrying => 1,
            JobState::Dying | JobState::Dead => 2,
        };
        Some((lane, Turn { due_ms: self.due_ms, end: self.offsets.end, take_id: None }))
    }
}

/// Untried jobs go by offset, which order by key relies on. The others go by time.
fn rank(lane: usize, turn: &Turn) -> Rank {
    (if lane == UNTRIED { 0 } else { turn.due_ms }, turn.end)
}

impl KeyRow {
    /// The time and the end of the key's earliest waiting or retrying span.
    pub(super) fn ready_since(&self) -> Option<(u64, u64)> {
        self.lanes[..2].iter().filter_map(|lane| lane.first).map(|turn| (turn.due_ms, turn.end)).min()
    }

    /// Whether the turn of a verdict is that of an untried span.
    pub(super) fn is_untried(&self, turn: Turn) -> bool {
        self.lanes[UNTRIED].first == Some(turn)
    }

    fn join_lane(&mut self, entry: &mut Entry<'_>, queue: u64, (number, turn): (usize, Turn)) {
        let lane = &mut self.lanes[number];
        let is_first = match lane.first {
            Some(first) => rank(number, &turn) < rank(number, &first),
            None => lane.rows == 0 || rank(number, &turn) < lane.from,
        };
        let later = if is_first { lane.first.replace(turn) } else { Some(turn) };
        if let Some(later) = later {
            let place = rank(number, &later);
            lane.from = if lane.rows == 0 { place } else { lane.from.min(place) };
            lane.rows += 1;
            entry.rows.put(lane_row(queue, &self.key, number, place), &later);
        }
    }

    fn leave_lane(&mut self, entry: &mut Entry<'_>, queue: u64, (number, turn): (usize, Turn)) {
        let lane = &mut self.lanes[number];
        if lane.first.take_if(|first| *first == turn).is_none() {
            lane.rows -= 1;
            entry.rows.delete(lane_row(queue, &self.key, number, rank(number, &turn)));
        }
    }

    /// Gives each lane that has lost its first span the next one.
    pub(super) fn fill_lanes(&mut self, entry: &mut Entry<'_>, queue: u64) -> Read {
        for (number, lane) in self.lanes.iter_mut().enumerate() {
            if lane.first.is_none() && lane.rows > 0 {
                let row = |place| lane_row(queue, &self.key, number, place);
                let first = entry.first(row(lane.from).until(row((u64::MAX, u64::MAX))))?;
                let place = rank(number, &first.expect("a lane counts its rows"));
                entry.rows.delete(row(place));
                *lane = Lane { first, rows: lane.rows - 1, from: (place.0, place.1 + 1) };
            }
        }
        Ok(())
    }
}

impl Keys {
    pub(super) fn ready_keys(&self) -> u64 {
        self.reasons[WaitReason::Worker as usize]
    }

    /// Moves a key to the end of a line, among the delayed keys, or aside.
    fn restand(
        &mut self,
        entry: &mut Entry<'_>,
        queue: u64,
        row: &mut KeyRow,
        (stand, ticket): (Stand, u64),
    ) {
        match row.stand {
            Stand::Aside => {}
            Stand::Delayed(due_ms) => entry.rows.delete(key::delayed(queue, due_ms, row.ticket)),
            Stand::Ready(running) => {
                entry.rows.delete(key::ready(queue, running, row.ticket));
                let line = self.lines.get_mut(&running).expect("a ready key has a line");
                line.keys -= 1;
                if line.keys == 0 {
                    self.lines.remove(&running);
                }
            }
        }
        (row.stand, row.ticket) = (stand, ticket);
        match stand {
            Stand::Aside => {}
            Stand::Delayed(due_ms) => {
                assert!(due_ms > entry.head.clock_ms, "a timer that wakes {row:?} would never end");
                self.due_ms = self.due_ms.min(due_ms);
                entry.rows.put(key::delayed(queue, due_ms, ticket), &row.key);
            }
            Stand::Ready(running) => {
                let line = self.lines.entry(running).or_insert(Line { keys: 0, first_ticket: ticket });
                *line = Line { keys: line.keys + 1, first_ticket: line.first_ticket.min(ticket) };
                entry.rows.put(key::ready(queue, running, ticket), &row.key);
            }
        }
    }
}

impl Queue {
    pub(super) fn keys(&self) -> Option<&Keys> {
        self.tail.keys.as_deref()
    }

    /// The queue reads keys from now on.
    pub(super) fn keys_mut(&mut self) -> &mut Keys {
        let untouched = self.next..u64::MAX;
        self.tail
            .keys
            .get_or_insert_with(|| Box::new(Keys { due_ms: u64::MAX, untouched, ..Keys::default() }))
    }

    /// The row of a key, which may be new. The next [`Queue::settle`] stores it.
    pub(super) fn open(&mut self, rows: &Rows<'_>, key: &JobKey) -> Read<&mut KeyRow> {
        let id = self.id;
        let open = &mut self.keys_mut().open;
        let number = open.len();
        let (_, row) = match open.entry(key.clone()) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(unknown) => {
                let stored = rows.get(&key_row(id, key))?;
                unknown.insert((number, stored.unwrap_or(KeyRow { key: key.clone(), ..KeyRow::default() })))
            }
        };
        Ok(row)
    }

    /// Adds a stored span to its key, if it has a label.
    pub(super) fn add_to_key(&mut self, entry: &mut Entry<'_>, span: &Span) -> Read {
        let Label::Key(key) = &span.label else { return Ok(()) };
        let (id, keys) = (self.id, self.keys_mut());
        (keys.spans, keys.jobs) = (keys.spans + 1, keys.jobs + span.count());
        if span.is_untried() {
            keys.untried_from = keys.untried_from.min(span.offsets.start);
        }
        let row = self.open(entry, key)?;
        row.counts[span.state] += span.count();
        if let Some(place) = span.lane() {
            row.join_lane(entry, id, place);
        }
        Ok(())
    }

    /// Undoes [`Queue::add_to_key`].
    pub(super) fn remove_from_key(&mut self, entry: &mut Entry<'_>, span: &Span) -> Read {
        let Label::Key(key) = &span.label else { return Ok(()) };
        let (id, keys) = (self.id, self.keys_mut());
        (keys.spans, keys.jobs) = (keys.spans - 1, keys.jobs - span.count());
        let row = self.open(entry, key)?;
        assert!(span.count() <= row.counts[span.state], "a key counts its jobs");
        row.counts[span.state] -= span.count();
        if let Some(place) = span.lane() {
            row.leave_lane(entry, id, place);
        }
        Ok(())
    }

    /// Stores the open keys. They draw their tickets in the order in which they were opened, so keys with one job each
    /// keep the order of these jobs.
    pub(super) fn settle(&mut self, entry: &mut Entry<'_>) -> Read {
        let Some(keys) = &mut self.tail.keys else { return Ok(()) };
        let mut open = Vec::from_iter(std::mem::take(&mut keys.open).into_values());
        open.sort_unstable_by_key(|(number, _)| *number);
        open.into_iter().try_for_each(|(_, row)| self.store_key(entry, row))
    }

    fn store_key(&mut self, entry: &mut Entry<'_>, mut row: KeyRow) -> Read {
        row.fill_lanes(entry, self.id)?;
        let verdict = self.judge(entry, &row)?;
        let (reason, stand) = match verdict {
            Verdict::Starts(..) => (WaitReason::Worker, Stand::Ready(row.counts[JobState::Running])),
            Verdict::Waits(reason, due_ms) => (reason, due_ms.map_or(Stand::Aside, Stand::Delayed)),
        };
        let (id, keys) = (self.id, self.keys_mut());
        if row.key.0.is_none() {
            keys.keyless_are_ready = matches!(stand, Stand::Ready(_));
        }
        // A start changes the number of running jobs, so a key that was served goes behind all its equals.
        if stand != row.stand {
            keys.ticket += 1;
            let ticket = match verdict {
                Verdict::Starts(turn, _) if has_bug!(TiesFavourLowOffsets) => turn.end,
                _ => keys.ticket,
            };
            keys.restand(entry, id, &mut row, (stand, ticket));
        }
        if let Some(earlier) = row.reason.replace(reason) {
            keys.reasons[earlier as usize] -= 1;
        }
        if row.counts.sum() == 0 && stand == Stand::Aside {
            entry.rows.delete(key_row(id, &row.key));
        } else {
            keys.reasons[reason as usize] += 1;
            entry.rows.put(key_row(id, &row.key), &row);
        }
        Ok(())
    }

    fn judge(&self, entry: &Entry<'_>, row: &KeyRow) -> Read<Verdict> {
        let is_limited = self.is_limited(entry.rules.limits().open_jobs);
        Ok(row.judge(&self.limits_of(entry, &row.key)?, entry.head.clock_ms, is_limited))
    }

    /// The ready key with the fewest running jobs, and among these the key that has stood there longest.
    pub(super) fn first_ready(&self, rows: &Rows<'_>) -> Read<Option<JobKey>> {
        let Some((running, line)) = self.keys().and_then(|keys| keys.lines.first_key_value()) else {
            return Ok(None);
        };
        rows.first(key::ready(self.id, *running, line.first_ticket).onwards(3))
    }

    /// Opens the [first ready key](Queue::first_ready), and raises the bound of its line.
    fn open_first_ready(&mut self, rows: &Rows<'_>) -> Read<Option<JobKey>> {
        let Some(key) = self.first_ready(rows)? else { return Ok(None) };
        let ticket = self.open(rows, &key)?.ticket;
        if let Some(line) = self.keys_mut().lines.values_mut().next() {
            line.first_ticket = ticket;
        }
        Ok(Some(key))
    }

    /// Opens the key whose turn it is, and returns it with its share of the `left` jobs of a take.
    ///
    /// Jobs without a key are no tenant, so one turn for each round of the keys would starve them beside many keys. They
    /// therefore also pass a key whose job is younger, but get at most half of the starts and running jobs in this way.
    pub(super) fn next_ready(&mut self, rows: &Rows<'_>, left: u64) -> Read<Option<(JobKey, u64)>> {
        let Some(first) = self.open_first_ready(rows)? else { return Ok(None) };
        let (running, keys) = (self.counts[JobState::Running], self.keys_mut());
        // Job by job, the first key would get at least an equal share. At once, these jobs stay in one span.
        let (mut share, credit) = (left / keys.ready_keys(), keys.keyless_credit);
        if keys.keyless_are_ready && first.0.is_some() {
            let rival = self.open(rows, &first)?.ready_since();
            let keyless = self.open(rows, &JobKey(None))?;
            let room = (running + 1).saturating_sub(2 * keyless.counts[JobState::Running]);
            let most = credit.min(room).min(left);
            if most > 0 && keyless.ready_since() < rival {
                return Ok(Some((JobKey(None), most)));
            }
            share /= 2;
        }
        Ok(Some((first, share.max(1))))
    }

    /// Judges some delayed keys again whose times have come, in the order of these times.
    pub(super) fn wake_keys(&mut self, entry: &mut Entry<'_>) -> Read {
        let now_ms = entry.head.clock_ms;
        if let Some(from_ms) = self.keys().map(|keys| keys.due_ms).filter(|due_ms| *due_ms <= now_ms) {
            let (mut woken, mut next_ms) = (Vec::new(), u64::MAX);
            entry.scan(key::delayed(self.id, from_ms, 0).onwards(2), |row, key| {
                let due_ms = number_in(row, 2);
                let wakes = due_ms <= now_ms && woken.len() < KEYS_PER_STEP;
                if wakes {
                    woken.push(key);
                } else {
                    next_ms = due_ms;
                }
                wakes
            })?;
            self.keys_mut().due_ms = next_ms;
            for key in woken {
                self.open(entry, &key)?;
            }
        }
        self.settle(entry)
    }

    /// Continues the review after a change of the limits, which may have freed keys that no take would visit.
    pub(super) fn review_keys(&mut self, entry: &mut Entry<'_>) -> Read {
        let Some(from) = self.keys().and_then(|keys| keys.review_from.clone()) else { return Ok(()) };
        let mut rows = entry.values(key_row(self.id, &from).onwards(2), KEYS_PER_STEP + 1)?.into_iter();
        for row in rows.by_ref().take(KEYS_PER_STEP) {
            self.open(entry, &row.key)?;
        }
        self.keys_mut().review_from = rows.next().map(|row| row.key);
        self.settle(entry)
    }

    /// Asserts the invariants of the keys, given all spans of the queue.
    pub(super) fn check_keys(&self, rows: &Rows<'_>, spans: &[Span], now_ms: u64) -> Read {
        let none = Keys::default();
        let keys = self.keys().unwrap_or(&none);
        let mut expected = BTreeMap::<&JobKey, (ByState, [Vec<Turn>; 3])>::new();
        let mut labelled = (0, 0);
        for span in spans {
            let Label::Key(key) = &span.label else {
                let is_skipped = span.offsets.end <= self.skipped_until();
                assert!(
                    span.offsets.start >= keys.cursor || is_skipped,
                    "{span:?} lacks its label in {self:?}"
                );
                continue;
            };
            assert!(span.offsets.end <= keys.cursor, "{span:?} lies above the cursor of {self:?}");
            labelled = (labelled.0 + 1, labelled.1 + span.count());
            let (counts, lanes) = expected.entry(key).or_default();
            counts[span.state] += span.count();
            if let Some((lane, turn)) = span.lane() {
                lanes[lane].push(turn);
            }
        }
        assert!(labelled == (keys.spans, keys.jobs) && keys.cursor <= self.next, "the labels of {self:?}");

        let (mut reasons, mut stands) = (ByReason::default(), Vec::new());
        for row in rows.all(key_row(self.id, &JobKey::default()).onwards(2))? {
            let (counts, lanes) = expected.remove(&row.key).unwrap_or_default();
            assert_eq!(row.counts, counts, "the counts of {row:?}");
            assert!(counts.sum() > 0 || matches!(row.stand, Stand::Delayed(_)), "nothing removes {row:?}");
            for (number, (lane, mut turns)) in row.lanes.iter().zip(lanes).enumerate() {
                turns.sort_unstable_by_key(|turn| rank(number, turn));
                let at = |place| lane_row(self.id, &row.key, number, place);
                let later = rows.all(at((0, 0)).until(at((u64::MAX, u64::MAX))))?;
                assert!(later.first().is_none_or(|it| lane.from <= rank(number, it)), "the bound in {row:?}");
                assert_eq!((lane.first, lane.rows), (turns.first().copied(), later.len() as u64), "{row:?}");
                assert_eq!(later, turns.get(1..).unwrap_or_default(), "lane {number} of {row:?}");
            }
            let verdict = row.judge(&self.limits_of(rows, &row.key)?, now_ms, false);
            let is_found = row.stand != Stand::Aside || keys.review_from.is_some();
            assert!(is_found || matches!(verdict, Verdict::Waits(_, None)), "nothing wakes {row:?}");
            reasons[row.reason.expect("a stored key has a reason") as usize] += 1;
            match row.stand {
                Stand::Aside => continue,
                Stand::Ready(running) => {
                    assert_eq!(running, counts[JobState::Running], "the line of {row:?}");
                    assert!(keys.lines[&running].first_ticket <= row.ticket, "no take finds {row:?}");
                }
                Stand::Delayed(due_ms) => {
                    assert!(keys.due_ms <= due_ms && self.timer.is_some(), "no timer finds {row:?}");
                }
            }
            stands.push((row.ticket, row.key));
        }
        assert!(expected.is_empty() && reasons == keys.reasons, "the keys of {self:?} are {reasons:?}");
        let in_lines: u64 = keys.lines.values().map(|line| line.keys).sum();
        assert_eq!(in_lines, keys.ready_keys(), "the lines of {self:?}");

        // The rows of the delayed keys follow those of the ready keys.
        let mut stored = Vec::new();
        rows.scan(key::ready(self.id, 0, 0).onwards(1), |row, key| {
            stored.push((last_number(row), key));
            true
        })?;
        stored.sort_unstable();
        stands.sort_unstable();
        assert_eq!(stored, stands, "the stands of {self:?}");
        Ok(())
    }
}
