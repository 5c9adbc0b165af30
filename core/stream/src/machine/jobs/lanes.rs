//! The [lanes](Lane) of a key. Its row has both ends of each lane, and the spans between them lie in pages. A backlog
//! grows at one end and shrinks at the other, so most jobs cost no row and no search here.
//!
//! Invariants:
//! - A page is not empty, and lies under a rank that is at or above its spans, and below those of the next page.
//! - The [`Lane::paged`] ranks include all pages, and no span of the key's row.
//! - A stored row has the first span of each lane.

use super::schema::{KeyRow, Lane, Rank, Span, Turn, lane_row};
use crate::machine::base::{Entry, Key, Read, Rows};
use crate::{JobKey, JobState};

/// Spans of a new page. Each change of a key encodes up to three times as many for a lane, so it is small.
const PAGE_SPANS: usize = 8;

const UNTRIED: usize = 0;

type Page = Vec<Turn>;

impl Span {
    /// Whether the jobs wait, and no worker has got them. A token could still acknowledge them otherwise.
    pub(super) fn is_untried(&self) -> bool {
        self.state == JobState::Waiting && self.token == 0
    }

    /// The span's lane with its entry there; `None` while it runs.
    pub(super) fn lane(&self) -> Option<(usize, Turn)> {
        let lane = match self.state {
            JobState::Running => return None,
            _ if self.is_untried() => UNTRIED,
            JobState::Waiting | JobState::Retrying => 1,
            JobState::Dying | JobState::Dead => 2,
        };
        Some((lane, Turn { due_ms: self.due_ms, end: self.offsets.end, take_id: None }))
    }
}

/// The rows of one lane.
#[derive(Clone, Copy)]
struct Pages<'a> {
    queue: u64,
    key: &'a JobKey,
    lane: usize,
}

impl Pages<'_> {
    /// Untried jobs go by offset, which order by key relies on. The others go by time.
    fn rank(self, turn: &Turn) -> Rank {
        (if self.lane == UNTRIED { 0 } else { turn.due_ms }, turn.end)
    }

    /// The number of sorted spans that precede a rank.
    fn position(self, turns: &[Turn], rank: Rank) -> usize {
        turns.partition_point(|turn| self.rank(turn) < rank)
    }

    fn row(self, rank: Rank) -> Key<Page> {
        lane_row(self.queue, self.key, self.lane, rank)
    }

    /// The first page at or above a rank.
    fn find(self, rows: &Rows<'_>, rank: Rank) -> Read<Option<(Key<Page>, Page)>> {
        Ok(rows.take(self.row(rank).until(self.row((u64::MAX, u64::MAX))), 1)?.pop())
    }
}

impl Lane {
    fn is_paged(&self, rank: Rank) -> bool {
        self.paged.is_some_and(|(lowest, highest)| (lowest..=highest).contains(&rank))
    }

    /// The number of the row's spans that precede all pages.
    fn front(&self, pages: Pages<'_>) -> usize {
        self.paged.map_or(self.ends.len(), |(lowest, _)| pages.position(&self.ends, lowest))
    }

    fn add_page(&mut self, entry: &mut Entry<'_>, pages: Pages<'_>, page: Page) {
        let (first, last) = (pages.rank(&page[0]), pages.rank(&page[page.len() - 1]));
        let (lowest, highest) = self.paged.unwrap_or((first, last));
        (self.paged, self.pages) = (Some((lowest.min(first), highest.max(last))), self.pages + 1);
        entry.rows.put(pages.row(last), &page);
    }

    fn remove_page(&mut self, entry: &mut Entry<'_>, row: Key<Page>) {
        self.pages -= 1;
        if self.pages == 0 {
            self.paged = None;
        }
        entry.rows.delete(row);
    }

    fn join(&mut self, entry: &mut Entry<'_>, pages: Pages<'_>, turn: Turn) -> Read {
        let rank = pages.rank(&turn);
        if !self.is_paged(rank) {
            self.ends.insert(pages.position(&self.ends, rank), turn);
            let front = self.front(pages);
            if front > 2 * PAGE_SPANS {
                let page = Vec::from_iter(self.ends.drain(front - PAGE_SPANS..front));
                self.add_page(entry, pages, page);
            } else if self.ends.len() - front >= PAGE_SPANS {
                let page = self.ends.split_off(front);
                self.add_page(entry, pages, page);
            }
        } else if let Some((row, mut page)) = pages.find(entry, rank)? {
            page.insert(pages.position(&page, rank), turn);
            if page.len() > 2 * PAGE_SPANS {
                self.add_page(entry, pages, Vec::from_iter(page.drain(..PAGE_SPANS)));
            }
            entry.rows.put(row, &page);
        } else {
            self.add_page(entry, pages, vec![turn]);
        }
        Ok(())
    }

    fn leave(&mut self, entry: &mut Entry<'_>, pages: Pages<'_>, turn: Turn) -> Read {
        let rank = pages.rank(&turn);
        let remove = |turns: &mut Vec<Turn>| {
            let position = pages.position(turns, rank);
            assert_eq!(turns.remove(position), turn, "a lane has each span of its key");
        };
        if !self.is_paged(rank) {
            remove(&mut self.ends);
            return Ok(());
        }
        let (row, mut page) = pages.find(entry, rank)?.expect("a lane has each span of its key");
        remove(&mut page);
        if page.is_empty() {
            self.remove_page(entry, row);
        } else {
            entry.rows.put(row, &page);
        }
        Ok(())
    }

    /// Moves the first page into the key's row, if no span there precedes it.
    fn fill(&mut self, entry: &mut Entry<'_>, pages: Pages<'_>) -> Read {
        let Some((lowest, highest)) = self.paged.filter(|_| self.front(pages) == 0) else { return Ok(()) };
        let (row, mut page) = pages.find(entry, lowest)?.expect("a lane counts its pages");
        let (major, minor) = pages.rank(&page[page.len() - 1]);
        self.paged = Some(((major, minor + 1), highest));
        self.remove_page(entry, row);
        page.append(&mut self.ends);
        self.ends = page;
        Ok(())
    }
}

impl KeyRow {
    /// The first span of each lane. After a span has left, only [`KeyRow::fill_lanes`] is sure to find the next.
    pub(super) fn firsts(&self) -> [Option<Turn>; 3] {
        std::array::from_fn(|number| {
            // Ranks do not depend on the queue.
            let (lane, pages) = (&self.lanes[number], Pages { queue: 0, key: &self.key, lane: number });
            lane.ends[..lane.front(pages)].first().copied()
        })
    }

    /// The time and the end of the key's earliest waiting or retrying span.
    pub(super) fn ready_since(&self) -> Option<(u64, u64)> {
        self.firsts().into_iter().take(2).flatten().map(|turn| (turn.due_ms, turn.end)).min()
    }

    /// Whether the turn of a verdict is that of an untried span.
    pub(super) fn is_untried(&self, turn: Turn) -> bool {
        self.firsts()[UNTRIED] == Some(turn)
    }

    pub(super) fn join_lane(&mut self, entry: &mut Entry<'_>, queue: u64, span: &Span) -> Read {
        let Some((lane, turn)) = span.lane() else { return Ok(()) };
        self.lanes[lane].join(entry, Pages { queue, key: &self.key, lane }, turn)
    }

    pub(super) fn leave_lane(&mut self, entry: &mut Entry<'_>, queue: u64, span: &Span) -> Read {
        let Some((lane, turn)) = span.lane() else { return Ok(()) };
        self.lanes[lane].leave(entry, Pages { queue, key: &self.key, lane }, turn)
    }

    /// Gives each lane that has lost its first span the next one.
    pub(super) fn fill_lanes(&mut self, entry: &mut Entry<'_>, queue: u64) -> Read {
        for (number, lane) in self.lanes.iter_mut().enumerate() {
            lane.fill(entry, Pages { queue, key: &self.key, lane: number })?;
        }
        Ok(())
    }

    /// Asserts the invariants of a stored row's lanes, given the spans that belong into each.
    pub(super) fn check_lanes(&self, rows: &Rows<'_>, queue: u64, expected: [Vec<Turn>; 3]) -> Read {
        for (number, (lane, mut turns)) in self.lanes.iter().zip(expected).enumerate() {
            let pages = Pages { queue, key: &self.key, lane: number };
            turns.sort_unstable_by_key(|turn| pages.rank(turn));
            let stored = rows.all(pages.row((0, 0)).until(pages.row((u64::MAX, u64::MAX))))?;
            assert_eq!(lane.pages, stored.len() as u64, "the pages of {self:?}");
            assert_eq!(lane.paged.is_none(), stored.is_empty(), "the bounds in {self:?}");
            assert_eq!(self.firsts()[number], turns.first().copied(), "the first span in {self:?}");
            let (paged, is_paged) = (stored.concat(), |turn: &Turn| lane.is_paged(pages.rank(turn)));
            assert!(paged.iter().all(is_paged) && !lane.ends.iter().any(is_paged), "the bounds in {self:?}");
            let (front, back) = lane.ends.split_at(lane.front(pages));
            assert_eq!([front, paged.as_slice(), back].concat(), turns, "lane {number} of {self:?}");
        }
        Ok(())
    }
}
