//! Commands on sorted sets. Members are ordered by score, then by their bytes.

mod combine;
mod pops;
mod ranges;

use bytes::Bytes;

pub(super) use combine::{zdiff, zdiffstore, zinter, zintercard, zinterstore, zunion, zunionstore};
pub(super) use pops::{bzmpop, bzpopmax, bzpopmin, zmpop, zpopmax, zpopmin};
pub(super) use ranges::{
    zcount, zlexcount, zrange, zrangebylex, zrangebyscore, zrangestore, zremrangebylex, zremrangebyrank,
    zremrangebyscore, zrevrange, zrevrangebylex, zrevrangebyscore,
};

use super::{
    Answer, Failure,
    arguments::is,
    collection::{Members, Scored, random_members, scan, score_of, score_value},
    number::{fraction, whole},
    reply::Reply,
    value::CollectionKind,
    view::View,
};

const NOT_A_FLOAT: Failure = Failure::known("ERR value is not a valid float");
const NOT_A_NUMBER: Failure = Failure::known("ERR resulting score is not a number (NaN)");

pub(crate) fn open<'k>(view: &mut View<'_>, key: &'k Bytes) -> Result<Members<'k>, Failure> {
    Members::open(view, key, CollectionKind::SortedSet)
}

/// Replaces a key by a sorted set, and replies with its size.
pub(crate) fn store(view: &mut View<'_>, key: &Bytes, members: Vec<Scored>) -> Answer {
    let count = members.len();
    let members = members.into_iter().map(|(name, score)| (name, score_value(score))).collect();
    Members::store(view, key, CollectionKind::SortedSet, members)?;
    Ok(Reply::count(count))
}

/// Members, optionally with their scores.
fn shown(members: Vec<Scored>, with_scores: bool) -> Reply {
    let members = members.into_iter();
    if with_scores {
        Reply::Pairs(members.map(|(member, score)| (Reply::Bulk(member), Reply::Double(score))).collect())
    } else {
        Reply::Array(members.map(|(member, _)| Reply::Bulk(member)).collect())
    }
}

/// Parses a score. Negative zero becomes zero.
pub(crate) fn score(text: &[u8]) -> Result<f64, Failure> {
    fraction(text).map(|score| score + 0.0).ok_or(NOT_A_FLOAT)
}

/// Options of `ZADD`.
#[derive(Clone, Copy, Default)]
struct Rules {
    new_only: bool,
    old_only: bool,
    greater: bool,
    less: bool,
    changed: bool,
    add: bool,
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member ...`
pub(super) fn zadd(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let mut rules = Rules::default();
    let mut rest = &arguments[2..];
    while let [option, after @ ..] = rest {
        match option.to_ascii_uppercase().as_slice() {
            b"NX" => rules.new_only = true,
            b"XX" => rules.old_only = true,
            b"GT" => rules.greater = true,
            b"LT" => rules.less = true,
            b"CH" => rules.changed = true,
            b"INCR" => rules.add = true,
            _ => break,
        }
        rest = after;
    }
    if rest.is_empty() || !rest.len().is_multiple_of(2) {
        return Err(Failure::SYNTAX);
    }
    if rules.new_only && rules.old_only {
        return Err(Failure::known("ERR XX and NX options at the same time are not compatible"));
    }
    if (rules.greater && rules.less) || (rules.new_only && (rules.greater || rules.less)) {
        return Err(Failure::known("ERR GT, LT, and/or NX options at the same time are not compatible"));
    }
    if rules.add && rest.len() > 2 {
        return Err(Failure::known("ERR INCR option supports a single increment-element pair"));
    }
    let given: Result<Vec<(f64, &Bytes)>, Failure> =
        rest.as_chunks::<2>().0.iter().map(|pair| Ok((score(&pair[0])?, &pair[1]))).collect();
    let given = given?;
    let mut members = open(view, &arguments[1])?;
    let (mut new, mut changed, mut last) = (0, 0, None);
    for (score, member) in given {
        let before = members.score(view, member)?;
        let after = if rules.add { before.unwrap_or(0.0) + score } else { score };
        if after.is_nan() {
            return Err(NOT_A_NUMBER);
        }
        let refused = match before {
            Some(before) => {
                rules.new_only || (rules.greater && after <= before) || (rules.less && after >= before)
            }
            None => rules.old_only,
        };
        last = (!refused).then_some(after);
        if !refused && before != Some(after) {
            members.put(view, member, score_value(after))?;
            new += usize::from(before.is_none());
            changed += 1;
        }
    }
    members.save(view)?;
    Ok(match (rules.add, rules.changed) {
        (true, _) => last.map_or(Reply::Null, Reply::Double),
        (false, true) => Reply::count(changed),
        (false, false) => Reply::count(new),
    })
}

/// `ZINCRBY key number member`
pub(super) fn zincrby(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let by = score(&arguments[2])?;
    let mut members = open(view, &arguments[1])?;
    let sum = members.score(view, &arguments[3])?.unwrap_or(0.0) + by;
    if sum.is_nan() {
        return Err(NOT_A_NUMBER);
    }
    members.put(view, &arguments[3], score_value(sum))?;
    members.save(view)?;
    Ok(Reply::Double(sum))
}

/// `ZREM key member ...`
pub(super) fn zrem(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let mut members = open(view, &arguments[1])?;
    let removed = members.remove(view, &arguments[2..])?;
    members.save(view)?;
    Ok(Reply::Int(removed as i64))
}

/// `ZCARD key`
pub(super) fn zcard(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Int(open(view, &arguments[1])?.len() as i64))
}

/// `ZSCORE key member`
pub(super) fn zscore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(open(view, &arguments[1])?.score(view, &arguments[2])?.map_or(Reply::Null, Reply::Double))
}

/// `ZMSCORE key member ...`
pub(super) fn zmscore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let members = open(view, &arguments[1])?;
    let scores = arguments[2..]
        .iter()
        .map(|member| Ok(members.score(view, member)?.map_or(Reply::Null, Reply::Double)));
    Ok(Reply::Array(scores.collect::<Result<_, Failure>>()?))
}

/// `ZRANK key member`
pub(super) fn zrank(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    rank(view, arguments, false)
}

/// `ZREVRANK key member`
pub(super) fn zrevrank(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    rank(view, arguments, true)
}

fn rank(view: &mut View<'_>, arguments: &[Bytes], is_reverse: bool) -> Answer {
    let members = open(view, &arguments[1])?;
    let Some(score) = members.score(view, &arguments[2])? else { return Ok(Reply::Null) };
    let before = members.rank(view, score, &arguments[2])?;
    let rank = if is_reverse { members.len().saturating_sub(before + 1) } else { before };
    Ok(Reply::Int(rank as i64))
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub(super) fn zrandmember(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let with_scores = match &arguments[2..] {
        [] | [_] => false,
        [_, option] if is(option, "withscores") => true,
        _ => return Err(Failure::SYNTAX),
    };
    let count = arguments.get(2).map(|count| whole(count)).transpose()?;
    let members = open(view, &arguments[1])?;
    let drawn = random_members(view, &members, count.unwrap_or(1))?.into_iter();
    let drawn =
        drawn.map(|(name, value)| Ok((name, score_of(&value)?))).collect::<Result<Vec<_>, Failure>>()?;
    Ok(match count {
        None => Reply::maybe(drawn.into_iter().next().map(|(member, _)| member)),
        Some(_) => shown(drawn, with_scores),
    })
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count]`
pub(super) fn zscan(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    scan(view, arguments, CollectionKind::SortedSet)
}
