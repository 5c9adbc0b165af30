//! The rows of a queue's keys. A key has a row with its counts and its [lanes](super::lanes), and at most one [`Stand`].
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
use super::schema::{KeyRow, Keys, Label, Line, LinePage, Queue, Span, Stand, Turn, key, key_row};
use crate::machine::base::{Entry, Read, Rows, last_number, number_in};
use crate::{ByReason, ByState, JobKey, JobState, WaitReason};

/// Most keys that one step wakes or reviews, and most blocked keys that one take removes from the lines.
pub const KEYS_PER_STEP: usize = 256;

/// Tickets of one page of a line. The keys of a take stand side by side, and so share a few rows of at most 5 KiB.
const PAGE_TICKETS: u64 = 16;

impl Keys {
    pub(super) fn ready_keys(&self) -> u64 {
        self.reasons[WaitReason::Worker as usize]
    }

    /// The page of a line for a ticket. [`Queue::store_lines`] stores it.
    fn page(&mut self, rows: &Rows<'_>, queue: u64, running: u64, ticket: u64) -> Read<&mut LinePage> {
        let number = ticket / PAGE_TICKETS;
        Ok(match self.pages.entry((running, number)) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(unknown) => {
                unknown.insert(rows.get(&key::ready(queue, running, number))?.unwrap_or_default())
            }
        })
    }

    /// Moves a key to the end of a line, among the delayed keys, or aside.
    fn restand(
        &mut self,
        entry: &mut Entry<'_>,
        queue: u64,
        row: &mut KeyRow,
        (stand, ticket): (Stand, u64),
    ) -> Read {
        match row.stand {
            Stand::Aside => {}
            Stand::Delayed(due_ms) => entry.rows.delete(key::delayed(queue, due_ms, row.ticket)),
            Stand::Ready(running) => {
                let page = self.page(entry, queue, running, row.ticket)?;
                page.retain(|(ticket, key)| *ticket != row.ticket || *key != row.key);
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
                let page = self.page(entry, queue, running, ticket)?;
                let position = page.partition_point(|(earlier, _)| *earlier < ticket);
                page.insert(position, (ticket, row.key.clone()));
            }
        }
        Ok(())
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
        row.join_lane(entry, id, span)
    }

    /// Undoes [`Queue::add_to_key`].
    pub(super) fn remove_from_key(&mut self, entry: &mut Entry<'_>, span: &Span) -> Read {
        let Label::Key(key) = &span.label else { return Ok(()) };
        let (id, keys) = (self.id, self.keys_mut());
        (keys.spans, keys.jobs) = (keys.spans - 1, keys.jobs - span.count());
        let row = self.open(entry, key)?;
        assert!(span.count() <= row.counts[span.state], "a key counts its jobs");
        row.counts[span.state] -= span.count();
        row.leave_lane(entry, id, span)
    }

    /// Stores the open keys. They draw their tickets in the order in which they were opened, so keys with one job each
    /// keep the order of these jobs.
    pub(super) fn settle(&mut self, entry: &mut Entry<'_>) -> Read {
        let Some(keys) = &mut self.tail.keys else { return Ok(()) };
        let mut open = Vec::from_iter(std::mem::take(&mut keys.open).into_values());
        open.sort_unstable_by_key(|(number, _)| *number);
        open.into_iter().try_for_each(|(_, row)| self.store_key(entry, row))
    }

    /// Stores the open pages of the lines, once for all keys that have moved.
    pub(super) fn store_lines(&mut self, entry: &mut Entry<'_>) {
        let Some(keys) = &mut self.tail.keys else { return };
        for ((running, number), page) in std::mem::take(&mut keys.pages) {
            let row = key::ready(self.id, running, number);
            if page.is_empty() {
                entry.rows.delete(row);
            } else {
                entry.rows.put(row, &page);
            }
        }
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
            keys.restand(entry, id, &mut row, (stand, ticket))?;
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
        let Some(keys) = self.keys() else { return Ok(None) };
        let Some((&running, line)) = keys.lines.first_key_value() else { return Ok(None) };
        let start = line.first_ticket / PAGE_TICKETS;
        let open =
            keys.pages.range((running, start)..=(running, u64::MAX)).find(|(_, page)| !page.is_empty());
        let end = open.map_or(u64::MAX, |((_, number), _)| *number);
        let mut first = None;
        if start < end {
            let earlier = key::ready(self.id, running, start).until(key::ready(self.id, running, end));
            rows.scan(earlier, |row, page| {
                // An open page is newer than its row.
                if !keys.pages.contains_key(&(running, last_number(row))) {
                    first = page.into_iter().next();
                }
                first.is_none()
            })?;
        }
        Ok(first.or_else(|| open.map(|(_, page)| page[0].clone())).map(|(_, key)| key))
    }

    /// Opens the [first ready key](Queue::first_ready), and raises the bound of its line.
    fn open_first_ready(&mut self, rows: &Rows<'_>) -> Read<Option<JobKey>> {
        let (id, keys) = (self.id, self.keys_mut());
        // The page at the bound usually has the key, which saves the search.
        if let Some((&running, &line)) = keys.lines.first_key_value() {
            keys.page(rows, id, running, line.first_ticket)?;
        }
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
            row.check_lanes(rows, self.id, lanes)?;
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

        let mut stored = rows.all(key::ready(self.id, 0, 0).onwards(2))?.concat();
        rows.scan(key::delayed(self.id, 0, 0).onwards(2), |row, key| {
            stored.push((last_number(row), key));
            true
        })?;
        stored.sort_unstable();
        stands.sort_unstable();
        assert_eq!(stored, stands, "the stands of {self:?}");
        Ok(())
    }
}
