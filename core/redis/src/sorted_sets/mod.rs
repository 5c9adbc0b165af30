//! Commands on sorted sets. A sorted set is one value; its members are ordered by score, then by their bytes.

mod combine;
mod ranges;

use std::collections::BTreeMap;

use bytes::Bytes;

pub(super) use combine::{zdiff, zdiffstore, zinter, zintercard, zinterstore, zunion, zunionstore};
pub(super) use ranges::{
    zcount, zlexcount, zrange, zrangebylex, zrangebyscore, zrangestore, zremrangebylex, zremrangebyrank,
    zremrangebyscore, zrevrange, zrevrangebylex, zrevrangebyscore,
};

use super::{
    Answer, Failure,
    arguments::{is, picked, scanned},
    content::Content,
    number::{fraction, whole},
    reply::Reply,
    view::View,
};

type Members = BTreeMap<Bytes, f64>;

const NOT_A_FLOAT: Failure = Failure::known("ERR value is not a valid float");
const NOT_A_NUMBER: Failure = Failure::known("ERR resulting score is not a number (NaN)");

/// Members ordered by score, then by name.
fn ordered(members: Members) -> Vec<(Bytes, f64)> {
    let mut all: Vec<(Bytes, f64)> = members.into_iter().collect();
    all.sort_by(|one, other| one.1.total_cmp(&other.1).then_with(|| one.0.cmp(&other.0)));
    all
}

/// Members, optionally with their scores.
fn shown(members: impl IntoIterator<Item = (Bytes, f64)>, with_scores: bool) -> Reply {
    let members = members.into_iter();
    if with_scores {
        Reply::Pairs(members.map(|(member, score)| (Reply::Bulk(member), Reply::Double(score))).collect())
    } else {
        Reply::Array(members.map(|(member, _)| Reply::Bulk(member)).collect())
    }
}

/// Parses a score. Negative zero becomes zero.
fn score(text: &[u8]) -> Result<f64, Failure> {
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
pub(super) fn zadd(view: &mut View, arguments: &[Bytes]) -> Answer {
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
        rest.chunks_exact(2).map(|pair| Ok((score(&pair[0])?, &pair[1]))).collect();
    let given = given?;
    let mut members = view.sorted(&arguments[1])?;
    let (mut new, mut changed, mut last) = (0, 0, None);
    for (score, member) in given {
        let before = members.get(member).copied();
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
            members.insert(member.clone(), after);
            new += usize::from(before.is_none());
            changed += 1;
        }
    }
    if changed > 0 {
        view.update(&arguments[1], Content::SortedSet(members));
    }
    Ok(match (rules.add, rules.changed) {
        (true, _) => last.map_or(Reply::Null, Reply::Double),
        (false, true) => Reply::count(changed),
        (false, false) => Reply::count(new),
    })
}

/// `ZINCRBY key number member`
pub(super) fn zincrby(view: &mut View, arguments: &[Bytes]) -> Answer {
    let by = score(&arguments[2])?;
    let mut members = view.sorted(&arguments[1])?;
    let sum = members.get(&arguments[3]).copied().unwrap_or(0.0) + by;
    if sum.is_nan() {
        return Err(NOT_A_NUMBER);
    }
    members.insert(arguments[3].clone(), sum);
    view.update(&arguments[1], Content::SortedSet(members));
    Ok(Reply::Double(sum))
}

/// `ZREM key member ...`
pub(super) fn zrem(view: &mut View, arguments: &[Bytes]) -> Answer {
    let mut members = view.sorted(&arguments[1])?;
    let removed = arguments[2..].iter().filter(|member| members.remove(*member).is_some()).count();
    if removed > 0 {
        view.update(&arguments[1], Content::SortedSet(members));
    }
    Ok(Reply::count(removed))
}

/// `ZCARD key`
pub(super) fn zcard(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(view.sorted(&arguments[1])?.len()))
}

/// `ZSCORE key member`
pub(super) fn zscore(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(view.sorted(&arguments[1])?.get(&arguments[2]).map_or(Reply::Null, |score| Reply::Double(*score)))
}

/// `ZMSCORE key member ...`
pub(super) fn zmscore(view: &mut View, arguments: &[Bytes]) -> Answer {
    let members = view.sorted(&arguments[1])?;
    let score = |member| members.get(member).map_or(Reply::Null, |score| Reply::Double(*score));
    Ok(Reply::Array(arguments[2..].iter().map(score).collect()))
}

/// `ZRANK key member`
pub(super) fn zrank(view: &mut View, arguments: &[Bytes]) -> Answer {
    let rank = rank(view, arguments)?;
    Ok(rank.map_or(Reply::Null, |(before, _)| Reply::count(before)))
}

/// `ZREVRANK key member`
pub(super) fn zrevrank(view: &mut View, arguments: &[Bytes]) -> Answer {
    let rank = rank(view, arguments)?;
    Ok(rank.map_or(Reply::Null, |(_, behind)| Reply::count(behind)))
}

/// Number of members before a given one, and after it.
fn rank(view: &View, arguments: &[Bytes]) -> Result<Option<(usize, usize)>, Failure> {
    let all = ordered(view.sorted(&arguments[1])?);
    let at = all.iter().position(|(member, _)| *member == arguments[2]);
    Ok(at.map(|at| (at, all.len() - at - 1)))
}

/// `ZPOPMIN key [count]`
pub(super) fn zpopmin(view: &mut View, arguments: &[Bytes]) -> Answer {
    pop(view, arguments, false)
}

/// `ZPOPMAX key [count]`
pub(super) fn zpopmax(view: &mut View, arguments: &[Bytes]) -> Answer {
    pop(view, arguments, true)
}

/// `ZMPOP count key ... MIN | MAX [COUNT count]`: pops from the first key that has members.
pub(super) fn zmpop(view: &mut View, arguments: &[Bytes]) -> Answer {
    let above_0 = |text: &Bytes| {
        whole(text).ok().and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0)
    };
    let keys = above_0(&arguments[1]).ok_or(Failure::known("ERR numkeys should be greater than 0"))?;
    let (keys, options) = arguments[2..].split_at_checked(keys).ok_or(Failure::SYNTAX)?;
    let (end, count) = match options {
        [end] => (end, 1),
        [end, option, count] if is(option, "count") => {
            (end, above_0(count).ok_or(Failure::known("ERR count should be greater than 0"))?)
        }
        _ => return Err(Failure::SYNTAX),
    };
    let greatest = is(end, "max");
    if !greatest && !is(end, "min") {
        return Err(Failure::SYNTAX);
    }
    for key in keys {
        let popped = take(view, key, count, greatest)?;
        if !popped.is_empty() {
            let pair = |(member, score)| Reply::Array(vec![Reply::Bulk(member), Reply::Double(score)]);
            let popped = popped.into_iter().map(pair).collect();
            return Ok(Reply::Array(vec![Reply::Bulk(key.clone()), Reply::Array(popped)]));
        }
    }
    Ok(Reply::NullArray)
}

/// Removes the members with the least or greatest scores.
fn take(view: &mut View, key: &Bytes, count: usize, greatest: bool) -> Result<Vec<(Bytes, f64)>, Failure> {
    let mut left = ordered(view.sorted(key)?);
    if greatest {
        left.reverse();
    }
    let popped: Vec<(Bytes, f64)> = left.drain(..count.min(left.len())).collect();
    if !popped.is_empty() {
        view.update(key, Content::SortedSet(left.into_iter().collect()));
    }
    Ok(popped)
}

fn pop(view: &mut View, arguments: &[Bytes], greatest: bool) -> Answer {
    let count = match &arguments[2..] {
        [] => None,
        [count] => {
            let count = whole(count).ok().and_then(|count| usize::try_from(count).ok());
            Some(count.ok_or(Failure::known("ERR value is out of range, must be positive"))?)
        }
        _ => return Err(Failure::SYNTAX),
    };
    let popped = take(view, &arguments[1], count.unwrap_or(1), greatest)?;
    Ok(match count {
        None => Reply::Array(
            popped
                .into_iter()
                .flat_map(|(member, score)| [Reply::Bulk(member), Reply::Double(score)])
                .collect(),
        ),
        Some(_) => shown(popped, true),
    })
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub(super) fn zrandmember(view: &mut View, arguments: &[Bytes]) -> Answer {
    let with_scores = match &arguments[2..] {
        [] | [_] => false,
        [_, option] if is(option, "withscores") => true,
        _ => return Err(Failure::SYNTAX),
    };
    let count = arguments.get(2).map(|count| whole(count)).transpose()?;
    let all: Vec<(Bytes, f64)> = view.sorted(&arguments[1])?.into_iter().collect();
    let drawn = picked(view, &all, count.unwrap_or(1))?;
    Ok(match count {
        None => Reply::maybe(drawn.into_iter().next().map(|(member, _)| member)),
        Some(_) => shown(drawn, with_scores),
    })
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count]`: returns all members at once.
pub(super) fn zscan(view: &mut View, arguments: &[Bytes]) -> Answer {
    let members = ordered(view.sorted(&arguments[1])?);
    scanned(arguments, members, |score| Some(Reply::text(super::number::shortest(score))))
}
