//! Ranges of sorted sets: by rank, by score, or by the bytes of members with equal scores.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

use super::{ordered, shown};
use crate::{
    Answer, Failure,
    arguments::{is, span},
    content::Content,
    number::{self, whole},
    reply::Reply,
    view::{Expiry, View},
};

/// Property that selects a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RangeKind {
    Rank,
    Score,
    Member,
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

    /// The members between two bounds. In reversed order the first bound is the greater one.
    fn of(&self, view: &View, key: &Bytes, bounds: &[Bytes]) -> Result<Vec<(Bytes, f64)>, Failure> {
        let (least, most) = match self.reverse && self.by != RangeKind::Rank {
            true => (&bounds[1], &bounds[0]),
            false => (&bounds[0], &bounds[1]),
        };
        let members = |wanted: &dyn Fn(&(Bytes, f64)) -> bool| -> Result<Vec<(Bytes, f64)>, Failure> {
            let mut all = ordered(view.sorted(key)?);
            all.retain(wanted);
            if self.reverse {
                all.reverse();
            }
            Ok(all)
        };
        let mut part = match self.by {
            RangeKind::Rank => {
                let (start, end) = (whole(least)?, whole(most)?);
                let all = members(&|_| true)?;
                span(start, end, all.len()).map_or(Vec::new(), |span| all[span].to_vec())
            }
            RangeKind::Score => {
                let range = scores(least, most)?;
                members(&|(_, score)| range.contains(score))?
            }
            RangeKind::Member => {
                let range = names(least, most)?;
                members(&|(member, _)| range.as_ref().is_some_and(|range| range.contains(member)))?
            }
        };
        if let Some((offset, count)) = self.limit {
            let offset = usize::try_from(offset).unwrap_or(usize::MAX).min(part.len());
            part.drain(..offset);
            part.truncate(usize::try_from(count).unwrap_or(usize::MAX));
        }
        Ok(part)
    }

    fn answered(&self, view: &View, arguments: &[Bytes]) -> Answer {
        Ok(shown(self.of(view, &arguments[1], &arguments[2..4])?, self.with_scores))
    }
}

type Range<T> = (Bound<T>, Bound<T>);

fn scores(least: &[u8], most: &[u8]) -> Result<Range<f64>, Failure> {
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
fn names(least: &Bytes, most: &Bytes) -> Result<Option<Range<Bytes>>, Failure> {
    let bound = |text: &Bytes| match &text[..] {
        b"-" | b"+" => Ok(Bound::Unbounded),
        [b'[', ..] => Ok(Bound::Included(text.slice(1..))),
        [b'(', ..] => Ok(Bound::Excluded(text.slice(1..))),
        _ => Err(Failure::known("ERR min or max not valid string range item")),
    };
    let range = (bound(least)?, bound(most)?);
    Ok((&least[..] != b"+" && &most[..] != b"-").then_some(range))
}

/// `ZRANGE key start end [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
pub(crate) fn zrange(view: &mut View, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Rank, false).options(&arguments[4..], true)?.answered(view, arguments)
}

/// `ZREVRANGE key start end [WITHSCORES]`
pub(crate) fn zrevrange(view: &mut View, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Rank, true).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZRANGEBYSCORE key least most [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrangebyscore(view: &mut View, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Score, false).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZREVRANGEBYSCORE key most least [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrevrangebyscore(view: &mut View, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Score, true).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZRANGEBYLEX key least most [LIMIT offset count]`
pub(crate) fn zrangebylex(view: &mut View, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Member, false).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZREVRANGEBYLEX key most least [LIMIT offset count]`
pub(crate) fn zrevrangebylex(view: &mut View, arguments: &[Bytes]) -> Answer {
    RangeRequest::new(RangeKind::Member, true).options(&arguments[4..], false)?.answered(view, arguments)
}

/// `ZCOUNT key least most`
pub(crate) fn zcount(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(
        RangeRequest::new(RangeKind::Score, false).of(view, &arguments[1], &arguments[2..])?.len(),
    ))
}

/// `ZLEXCOUNT key least most`
pub(crate) fn zlexcount(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(
        RangeRequest::new(RangeKind::Member, false).of(view, &arguments[1], &arguments[2..])?.len(),
    ))
}

/// `ZRANGESTORE destination key start end [BYSCORE | BYLEX] [REV] [LIMIT offset count]`
pub(crate) fn zrangestore(view: &mut View, arguments: &[Bytes]) -> Answer {
    let asked = RangeRequest { stores: true, ..RangeRequest::new(RangeKind::Rank, false) }
        .options(&arguments[5..], true)?;
    let part = asked.of(view, &arguments[2], &arguments[3..5])?;
    let count = part.len();
    if count > 0 || view.exists(&arguments[1]) {
        view.set(&arguments[1], Content::SortedSet(part.into_iter().collect()), Expiry::Never);
    }
    Ok(Reply::count(count))
}

/// `ZREMRANGEBYRANK key start end`
pub(crate) fn zremrangebyrank(view: &mut View, arguments: &[Bytes]) -> Answer {
    remove(view, arguments, RangeKind::Rank)
}

/// `ZREMRANGEBYSCORE key least most`
pub(crate) fn zremrangebyscore(view: &mut View, arguments: &[Bytes]) -> Answer {
    remove(view, arguments, RangeKind::Score)
}

/// `ZREMRANGEBYLEX key least most`
pub(crate) fn zremrangebylex(view: &mut View, arguments: &[Bytes]) -> Answer {
    remove(view, arguments, RangeKind::Member)
}

fn remove(view: &mut View, arguments: &[Bytes], by: RangeKind) -> Answer {
    let part = RangeRequest::new(by, false).of(view, &arguments[1], &arguments[2..])?;
    if !part.is_empty() {
        let mut members = view.sorted(&arguments[1])?;
        members.retain(|member, _| part.iter().all(|(removed, _)| removed != member));
        view.update(&arguments[1], Content::SortedSet(members));
    }
    Ok(Reply::count(part.len()))
}
