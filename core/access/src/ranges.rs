//! Sets of names as sorted, disjoint ranges. A lookup is a binary search, and allocates nothing.

use crate::{Names, Span};

/// The names from `start` on, and before `end` if there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// The first name.
    pub start: Vec<u8>,
    /// The end, exclusive.
    pub end: Option<Vec<u8>>,
}

impl Range {
    fn new(names: Names) -> Range {
        match names {
            Names::Exact(start) => Range { end: Some([&start[..], &[0]].concat()), start },
            Names::Prefix(start) => {
                let last = start.iter().rposition(|byte| *byte != u8::MAX);
                Range { end: last.map(|at| [&start[..at], &[start[at] + 1]].concat()), start }
            }
            Names::Range { start, end } => Range { start, end },
        }
    }

    fn ends_after(&self, name: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| name < end)
    }
}

/// A set of names. After [`Ranges::merge`], the ranges are sorted and neither overlap nor touch.
#[derive(Debug, Default)]
pub(crate) struct Ranges(Vec<Range>);

impl Ranges {
    /// Adds names. Lookups need a merge afterwards.
    pub fn add(&mut self, names: Names) {
        let range = Range::new(names);
        if range.ends_after(&range.start) {
            self.0.push(range);
        }
    }

    pub fn merge(&mut self) {
        self.0.sort_unstable_by(|a, b| a.start.cmp(&b.start));
        self.0.dedup_by(|next, kept| {
            let is_joined = kept.end.as_ref().is_none_or(|end| next.start <= *end);
            if is_joined && kept.end.as_ref().is_some_and(|end| next.ends_after(end)) {
                kept.end = next.end.take();
            }
            is_joined
        });
    }

    /// The names of all sets, as sorted and disjoint ranges.
    pub fn union<'a>(sets: impl Iterator<Item = &'a Ranges>) -> Vec<Range> {
        let mut all = Ranges(sets.flat_map(|set| set.0.iter().cloned()).collect());
        all.merge();
        all.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set has any name of the span.
    pub fn overlaps(&self, span: &Span<'_>) -> bool {
        let wanted = Range::new(span.to_names());
        self.0.iter().any(|range| range.ends_after(&wanted.start) && wanted.ends_after(&range.start))
    }

    fn around(&self, name: &[u8]) -> Option<&Range> {
        let after = self.0.partition_point(|range| range.start.as_slice() <= name);
        self.0[..after].last().filter(|range| range.ends_after(name))
    }
}

/// Whether the sets together have all names of the span. An empty range counts as its first name.
pub(crate) fn cover<'a>(sets: impl Iterator<Item = &'a Ranges> + Clone, span: &Span<'_>) -> bool {
    let (Span::One(start) | Span::Prefix(start) | Span::Range(start, _)) = span;
    // All names of the span before this name are covered.
    let mut next: &[u8] = start;
    loop {
        let Some(range) = sets.clone().find_map(|set| set.around(next)) else { return false };
        let Some(end) = range.end.as_deref() else { return true };
        let is_done = match span {
            Span::One(_) => true,
            Span::Prefix(prefix) => !end.starts_with(prefix),
            Span::Range(_, last) => last.as_deref().is_some_and(|last| last <= end),
        };
        if is_done || crate::has_bug!(RangeCheckedByStart) {
            return true;
        }
        next = end;
    }
}
