//! Ranges of sorted sets: by rank, by score, or by the bytes of members with equal scores.

use std::ops::{Bound, Range, RangeBounds};

use bytes::Bytes;

use super::{open, shown, store};
use crate::{
    Answer, Failure,
    arguments::{is, span},
    collection::{Members, Scored},
    number::{self, whole},
    reply::Reply,
    view::View,
};

/// Property that selects a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RangeKind {
    Rank,
    Score,
    Member,
}

/// The members between two bounds.
enum Selection {
    Ranks(Range<u64>),
    /// Members in ascending order. Bounds on names select members that are not adjacent if the scores differ.
    Scattered(Vec<Scored>),
}

impl Selection {
    fn len(&self) -> u64 {
        match self {
            Selection::Ranks(ranks) => ranks.end.saturating_sub(ranks.start),
            Selection::Scattered(members) => members.len() as u64,
        }
    }
}

/// A requested range with its options.
struct RangeRequest {
    by: RangeKind,
    reverse: bool,
    limit: Option<(i64, i64)>,
    with_scores: bool,
    stores: bool,
}

impl RangeRequest {
    fn new(by: RangeKind, reverse: bool) -> RangeRequest {
        RangeRequest { by, reverse, limit: None, with_scores: false, stores: false }
    }

    /// Parses options: all of them, or only those of the older commands.
    fn options(mut self, mut options: &[Bytes], all: bool) -> Result<RangeRequest, Failure> {
        loop {
            match options {
                [] => break,
                [option, rest @ ..] if !self.stores && is(option, "withscores") => {
                    (self.with_scores, options) = (true, rest)
                }
                [option, offset, count, rest @ ..] if is(option, "limit") => {
                    (self.limit, options) = (Some((whole(offset)?, whole(count)?)), rest);
                }
                [option, rest @ ..] if all && is(option, "rev") => (self.reverse, options) = (true, rest),
                [option, rest @ ..] if all && is(option, "byscore") => {
                    (self.by, options) = (RangeKind::Score, rest)
                }
                [option, rest @ ..] if all && is(option, "bylex") => {
                    (self.by, options) = (RangeKind::Member, rest)
                }
                _ => return Err(Failure::SYNTAX),
            }
        }
        if self.by == RangeKind::Rank && self.limit.take().is_some_and(|(_, count)| count != -1) {
            return Err(Failure::known(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if self.with_scores && self.by == RangeKind::Member {
            return Err(Failure::known(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        Ok(self)
    }

    /// Opens a key, and finds the members between two bounds. In reversed order the first bound is the greater one.
    fn select<'k>(
        &self,
        view: &mut View<'_>,
        key: &'k Bytes,
        bounds: &[Bytes],
    ) -> Result<(Members<'k>, Selection), Failure> {
        let (least, most) = match self.reverse && self.by != RangeKind::Rank {
            true => (&bounds[1], &bounds[0]),
            false => (&bounds[0], &bounds[1]),
        };
        // An invalid bound is reported before a wrong type.
        let members;
        let selection = match self.by {
            RangeKind::Rank => {
                let (start, end) = (whole(least)?, whole(most)?);
                members = open(view, key)?;
                let length = members.len();
                let span = span(start, end, length as usize).unwrap_or_default();
                let (start, end) = (span.start as u64, span.end as u64);
                Selection::Ranks(if self.reverse { length - end..length - start } else { start..end })
            }
            RangeKind::Score => {
                let bounds = scores(least, most)?;
                members = open(view, key)?;
                select_scores(view, &members, bounds)?
            }
            RangeKind::Member => {
                let bounds = names(least, most)?;
                members = open(view, key)?;
                bounds.map_or(Ok(Selection::Ranks(0..0)), |bounds| select_names(view, &members, bounds))?
            }
        };
        Ok((members, selection))
    }

    /// The selected members within the limit, in the requested order.
    fn of(&self, view: &mut View<'_>, key: &Bytes, bounds: &[Bytes]) -> Result<Vec<Scored>, Failure> {
        let (members, selection) = self.select(view, key, bounds)?;
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let offset = u64::try_from(offset).unwrap_or(u64::MAX).min(selection.len());
        let count = u64::try_from(count).unwrap_or(u64::MAX).min(selection.len() - offset);
        match selection {
            Selection::Ranks(ranks) => {
                let start = if self.reverse { ranks.end - offset - count } else { ranks.start + offset };
                members.by_rank(view, start..start + count, self.reverse)
            }
            Selection::Scattered(mut selected) => {
                if self.reverse {
                    selected.reverse();
                }
                Ok(selected.into_iter().skip(offset as usize).take(count as usize).collect())
            }
        }
    }

    fn answered(&self, view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
        Ok(shown(self.of(view, &arguments[1], &arguments[2..4])?, self.with_scores))
    }
}

type Bounds<T> = (Bound<T>, Bound<T>);

fn scores(least: &[u8], most: &[u8]) -> Result<Bounds<f64>, Failure> {
    let bound = |text: &[u8]| -> Result<Bound<f64>, Failure> {
        let number = |text| number::bound(text).ok_or(Failure::known("ERR min or max is not a float"));
        Ok(match text.strip_prefix(b"(") {
            Some(text) => Bound::Excluded(number(text)?),
            None => Bound::Included(number(text)?),
        })
    };
    Ok((bound(least)?, bound(most)?))
}

/// Range between two bounds on names; `None` if it is always empty.
fn names(least: &Bytes, most: &Bytes) -> Result<Option<Bounds<Bytes>>, Failure> {
    let bound = |text: &Bytes| match &text[..] {
        b"-" | b"+" => Ok(Bound::Unbounded),
        [b'[', ..] => Ok(Bound::Included(text.slice(1..))),
        [b'(', ..] => Ok(Bound::Excluded(text.slice(1..))),
        _ => Err(Failure::known("ERR min or max not valid string range item")),
    };
    let range = (bound(least)?, bound(most)?);
    Ok((&least[..] != b"+" && &most[..] != b"-").then_some(range))
}

/// The ranks between two bounds. `rank` counts the members below a bound, or up to and including it.
fn ranks_between<T>(
    (least, most): Bounds<T>,
    length: u64,
    mut rank: impl FnMut(T, bool) -> Result<u64, Failure>,
) -> Result<Selection, Failure> {
    let start = match least {
        Bound::Unbounded => 0,
        Bound::Included(bound) => rank(bound, false)?,
        Bound::Excluded(bound) => rank(bound, true)?,
    };
    let end = match most {
        Bound::Unbounded => length,
        Bound::Included(bound) => rank(bound, true)?,
        Bound::Excluded(bound) => rank(bound, false)?,
    };
    Ok(Selection::Ranks(start..end))
}

fn select_scores(
    view: &mut View<'_>,
    members: &Members<'_>,
    bounds: Bounds<f64>,
) -> Result<Selection, Failure> {
    ranks_between(bounds, members.len(), |score, includes| match (score, includes) {
        (f64::NEG_INFINITY, false) => Ok(0),
        (f64::INFINITY, true) => Ok(members.len()),
        (_, false) => members.rank(view, score, b""),
        (_, true) => members.rank(view, score.next_up(), b""),
    })
}

fn select_names(
    view: &mut View<'_>,
    members: &Members<'_>,
    bounds: Bounds<Bytes>,
) -> Result<Selection, Failure> {
    let length = members.len();
    let first = members.by_rank(view, 0..1, false)?.pop();
    let last = members.by_rank(view, length.saturating_sub(1)..length, false)?.pop();
    if let (Some((_, score)), Some((_, greatest))) = (first, last)
        && score == greatest
    {
        return ranks_between(bounds, length, |name, includes| match includes {
            false => members.rank(view, score, &name),
            true => members.rank(view, score, &[&name[..], &[0]].concat()),
        });
    }
    let mut all = members.by_rank(view, 0..length, false)?;
    all.retain(|(name, _)| bounds.contains(name));
    Ok(Selection::Scattered(all))
}

/// `ZRANGE key start end [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
pub(crate) fn zrange(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Rank, false).options(&arguments[4..], true)?.answered(view, arguments)
}

/// `ZREVRANGE key start end [WITHSCORES]`
pub(crate) fn zrevrange(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Rank, true).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZRANGEBYSCORE key least most [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrangebyscore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Score, false).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZREVRANGEBYSCORE key most least [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrevrangebyscore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Score, true).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZRANGEBYLEX key least most [LIMIT offset count]`
pub(crate) fn zrangebylex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Member, false).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZREVRANGEBYLEX key most least [LIMIT offset count]`
pub(crate) fn zrevrangebylex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Member, true).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZCOUNT key least most`
pub(crate) fn zcount(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    count(view, arguments, RangeKind::Score)
}

/// `ZLEXCOUNT key least most`
pub(crate) fn zlexcount(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    count(view, arguments, RangeKind::Member)
}

fn count(view: &mut View<'_>, arguments: &[Bytes], by: RangeKind) -> Answer {
    let (_, selection) = RangeRequest::new(by, false).select(view, &arguments[1], &arguments[2..])?;
    Ok(Reply::Int(selection.len() as i64))
}

/// `ZRANGESTORE destination key start end [BYSCORE | BYLEX] [REV] [LIMIT offset count]`
pub(crate) fn zrangestore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let asked = RangeRequest { stores: true, ..RangeRequest::new(RangeKind::Rank, false) }
        .options(&arguments[5..], true)?;
    let part = asked.of(view, &arguments[2], &arguments[3..5])?;
    store(view, &arguments[1], part)
}

/// `ZREMRANGEBYRANK key start end`
pub(crate) fn zremrangebyrank(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    remove(view, arguments, RangeKind::Rank)
}

/// `ZREMRANGEBYSCORE key least most`
pub(crate) fn zremrangebyscore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    remove(view, arguments, RangeKind::Score)
}

/// `ZREMRANGEBYLEX key least most`
pub(crate) fn zremrangebylex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    remove(view, arguments, RangeKind::Member)
}

fn remove(view: &mut View<'_>, arguments: &[Bytes], by: RangeKind) -> Answer {
    let (mut members, selection) =
        RangeRequest::new(by, false).select(view, &arguments[1], &arguments[2..])?;
    match &selection {
        Selection::Ranks(ranks) => members.remove_ranks(view, ranks.clone())?,
        Selection::Scattered(selected) => {
            members.remove(view, selected.iter().map(|(name, _)| name))?;
        }
    }
    members.save(view)?;
    Ok(Reply::Int(selection.len() as i64))
}
