//! Unions, intersections and differences of sorted sets. A plain set counts as a sorted set with every score 1.

use bytes::Bytes;

use super::{Members, ordered, shown};
use crate::{
    Answer, Failure,
    arguments::{counted_keys, is},
    content::Content,
    number::{fraction, whole},
    reply::Reply,
    view::{Expiry, View},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetOperation {
    Union,
    Inter,
    Diff,
}

/// Rule for combining two scores of one member.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn of(self, one: f64, other: f64) -> f64 {
        match self {
            // The sum of opposite infinities is 0, as in Redis.
            Aggregate::Sum => Some(one + other).filter(|sum| !sum.is_nan()).unwrap_or(0.0),
            Aggregate::Min => one.min(other),
            Aggregate::Max => one.max(other),
        }
    }
}

fn members(view: &View, key: &Bytes) -> Result<Members, Failure> {
    match view.content(key) {
        Some(Content::Set(members)) => Ok(members.into_iter().map(|member| (member, 1.0)).collect()),
        _ => view.sorted(key),
    }
}

impl SetOperation {
    /// The combined members, and whether the reply has their scores.
    fn of(self, view: &View, arguments: &[Bytes], command: &str) -> Result<(Members, bool), Failure> {
        let (keys, mut options) = counted_keys(arguments, command)?;
        let all: Result<Vec<Members>, Failure> = keys.iter().map(|key| members(view, key)).collect();
        let mut all = all?;
        let (mut aggregate, mut with_scores) = (Aggregate::Sum, false);
        let weighs = self != SetOperation::Diff;
        loop {
            match options {
                [] => break,
                [option, rest @ ..] if weighs && is(option, "weights") && rest.len() >= keys.len() => {
                    let (weights, rest) = rest.split_at(keys.len());
                    for (members, weight) in all.iter_mut().zip(weights) {
                        let weight =
                            fraction(weight).ok_or(Failure::known("ERR weight value is not a float"))?;
                        for score in members.values_mut() {
                            *score =
                                Some(*score * weight).filter(|score| !score.is_nan()).unwrap_or(0.0) + 0.0;
                        }
                    }
                    options = rest;
                }
                [option, how, rest @ ..] if weighs && is(option, "aggregate") => {
                    aggregate = match how.to_ascii_lowercase().as_slice() {
                        b"sum" => Aggregate::Sum,
                        b"min" => Aggregate::Min,
                        b"max" => Aggregate::Max,
                        _ => return Err(Failure::SYNTAX),
                    };
                    options = rest;
                }
                [option, rest @ ..] if is(option, "withscores") => (with_scores, options) = (true, rest),
                _ => return Err(Failure::SYNTAX),
            }
        }
        let combined = all.into_iter().reduce(|mut one, other| {
            match self {
                SetOperation::Union => {
                    for (member, score) in other {
                        one.entry(member)
                            .and_modify(|known| *known = aggregate.of(*known, score))
                            .or_insert(score);
                    }
                }
                SetOperation::Inter => {
                    one.retain(|member, _| other.contains_key(member));
                    for (member, score) in &mut one {
                        *score = aggregate.of(*score, other[member]);
                    }
                }
                SetOperation::Diff => one.retain(|member, _| !other.contains_key(member)),
            }
            one
        });
        Ok((combined.unwrap_or_default(), with_scores))
    }

    fn answered(self, view: &View, arguments: &[Bytes], command: &str) -> Answer {
        let (members, with_scores) = self.of(view, &arguments[1..], command)?;
        Ok(shown(ordered(members), with_scores))
    }

    fn stored(self, view: &mut View, arguments: &[Bytes], command: &str) -> Answer {
        let (members, with_scores) = self.of(view, &arguments[2..], command)?;
        if with_scores {
            return Err(Failure::SYNTAX);
        }
        let count = members.len();
        if count > 0 || view.exists(&arguments[1]) {
            view.set(&arguments[1], Content::SortedSet(members), Expiry::Never);
        }
        Ok(Reply::count(count))
    }
}

/// `ZUNION count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`
pub(crate) fn zunion(view: &mut View, arguments: &[Bytes]) -> Answer {
    SetOperation::Union.answered(view, arguments, "zunion")
}

/// `ZINTER count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`
pub(crate) fn zinter(view: &mut View, arguments: &[Bytes]) -> Answer {
    SetOperation::Inter.answered(view, arguments, "zinter")
}

/// `ZDIFF count key ... [WITHSCORES]`
pub(crate) fn zdiff(view: &mut View, arguments: &[Bytes]) -> Answer {
    SetOperation::Diff.answered(view, arguments, "zdiff")
}

/// `ZUNIONSTORE destination count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]`
pub(crate) fn zunionstore(view: &mut View, arguments: &[Bytes]) -> Answer {
    SetOperation::Union.stored(view, arguments, "zunionstore")
}

/// `ZINTERSTORE destination count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]`
pub(crate) fn zinterstore(view: &mut View, arguments: &[Bytes]) -> Answer {
    SetOperation::Inter.stored(view, arguments, "zinterstore")
}

/// `ZDIFFSTORE destination count key ...`
pub(crate) fn zdiffstore(view: &mut View, arguments: &[Bytes]) -> Answer {
    SetOperation::Diff.stored(view, arguments, "zdiffstore")
}

/// `ZINTERCARD count key ... [LIMIT limit]`
pub(crate) fn zintercard(view: &mut View, arguments: &[Bytes]) -> Answer {
    let (keys, options) = counted_keys(&arguments[1..], "zintercard")?;
    let count = SetOperation::Inter.of(view, &arguments[1..keys.len() + 2], "zintercard")?.0.len();
    let limit = match options {
        [] => 0,
        [option, limit] if is(option, "limit") => {
            let limit = whole(limit).ok().and_then(|limit| usize::try_from(limit).ok());
            limit.ok_or(Failure::known("ERR LIMIT can't be negative"))?
        }
        _ => return Err(Failure::SYNTAX),
    };
    Ok(Reply::count(if limit == 0 { count } else { count.min(limit) }))
}
