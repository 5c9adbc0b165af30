//! Unions, intersections and differences of sorted sets. A plain set counts as a sorted set with every score 1.

use bytes::Bytes;

use super::{open, shown, store};
use crate::{
    Answer, Failure,
    arguments::{count_limit, counted_keys, is},
    collection::{Members, Scored, SetOperation, count_common, sort_by_score},
    number::fraction,
    reply::Reply,
    value::CollectionKind,
    view::View,
};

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

fn open_all<'k>(view: &mut View<'_>, keys: &'k [Bytes]) -> Result<Vec<Members<'k>>, Failure> {
    let inputs = keys.iter().map(|key| match open(view, key) {
        Err(failure) if failure == Failure::WRONG_TYPE => Members::open(view, key, CollectionKind::Set),
        opened => opened,
    });
    inputs.collect()
}

impl SetOperation {
    /// The combined members, and whether the reply has their scores.
    fn of(
        self,
        view: &mut View<'_>,
        arguments: &[Bytes],
        command: &str,
    ) -> Result<(Vec<Scored>, bool), Failure> {
        let (keys, mut options) = counted_keys(arguments, command)?;
        let inputs = open_all(view, keys)?;
        let mut weights = vec![1.0; keys.len()];
        let (mut aggregate, mut with_scores) = (Aggregate::Sum, false);
        let weighs = self != SetOperation::Diff;
        loop {
            match options {
                [] => break,
                [option, rest @ ..] if weighs && is(option, "weights") && rest.len() >= keys.len() => {
                    let (given, rest) = rest.split_at(keys.len());
                    for (weight, text) in weights.iter_mut().zip(given) {
                        *weight = fraction(text).ok_or(Failure::known("ERR weight value is not a float"))?;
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
        let fold = |result: Option<f64>, input: usize, score: f64| {
            let score = Some(score * weights[input]).filter(|score| !score.is_nan()).unwrap_or(0.0) + 0.0;
            result.map_or(score, |result| aggregate.of(result, score))
        };
        Ok((self.apply(view, &inputs, &fold)?, with_scores))
    }

    fn answered(self, view: &mut View<'_>, arguments: &[Bytes], command: &str) -> Answer {
        let (mut members, with_scores) = self.of(view, &arguments[1..], command)?;
        sort_by_score(view, &mut members)?;
        Ok(shown(members, with_scores))
    }

    fn stored(self, view: &mut View<'_>, arguments: &[Bytes], command: &str) -> Answer {
        let (members, with_scores) = self.of(view, &arguments[2..], command)?;
        if with_scores {
            return Err(Failure::SYNTAX);
        }
        store(view, &arguments[1], members)
    }
}

/// `ZUNION count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`
pub(crate) fn zunion(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    SetOperation::Union.answered(view, arguments, "zunion")
}

/// `ZINTER count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`
pub(crate) fn zinter(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    SetOperation::Inter.answered(view, arguments, "zinter")
}

/// `ZDIFF count key ... [WITHSCORES]`
pub(crate) fn zdiff(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    SetOperation::Diff.answered(view, arguments, "zdiff")
}

/// `ZUNIONSTORE destination count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]`
pub(crate) fn zunionstore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    SetOperation::Union.stored(view, arguments, "zunionstore")
}

/// `ZINTERSTORE destination count key ... [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]`
pub(crate) fn zinterstore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    SetOperation::Inter.stored(view, arguments, "zinterstore")
}

/// `ZDIFFSTORE destination count key ...`
pub(crate) fn zdiffstore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    SetOperation::Diff.stored(view, arguments, "zdiffstore")
}

/// `ZINTERCARD count key ... [LIMIT limit]`
pub(crate) fn zintercard(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (keys, options) = counted_keys(&arguments[1..], "zintercard")?;
    let inputs = open_all(view, keys)?;
    Ok(Reply::Int(count_common(view, &inputs, count_limit(options)?)? as i64))
}
