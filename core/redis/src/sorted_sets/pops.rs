//! Commands that remove the members with the least or greatest scores, and their blocking forms.

use bytes::Bytes;

use super::{open, shown};
use crate::{
    Answer, Failure, Wait,
    arguments::{multi_pop, timeout_ms},
    collection::Scored,
    number::whole,
    reply::Reply,
    view::View,
};

const ENDS: [&str; 2] = ["min", "max"];

/// `ZPOPMIN key [count]`
pub(crate) fn zpopmin(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    pop(view, arguments, false)
}

/// `ZPOPMAX key [count]`
pub(crate) fn zpopmax(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    pop(view, arguments, true)
}

/// `BZPOPMIN key ... timeout`
pub(crate) fn bzpopmin(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    blocking_pop(view, arguments, false)
}

/// `BZPOPMAX key ... timeout`
pub(crate) fn bzpopmax(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    blocking_pop(view, arguments, true)
}

/// `ZMPOP count key ... MIN | MAX [COUNT count]`
pub(crate) fn zmpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (keys, greatest, count) = multi_pop(&arguments[1..], ENDS)?;
    Ok(pop_first(view, keys, count, greatest)?.unwrap_or(Reply::NullArray))
}

/// `BZMPOP timeout count key ... MIN | MAX [COUNT count]`
pub(crate) fn bzmpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (keys, greatest, count) = multi_pop(&arguments[2..], ENDS)?;
    let timeout_ms = timeout_ms(view, &arguments[1])?;
    Ok(pop_first(view, keys, count, greatest)?.unwrap_or_else(|| block(view, arguments, timeout_ms)))
}

fn pop(view: &mut View<'_>, arguments: &[Bytes], greatest: bool) -> Answer {
    match &arguments[2..] {
        [] => Ok(Reply::Array(take(view, &arguments[1], 1, greatest)?.into_iter().flat_map(pair).collect())),
        [count] => {
            let count = whole(count).ok().and_then(|count| u64::try_from(count).ok());
            let count = count.ok_or(Failure::known("ERR value is out of range, must be positive"))?;
            Ok(shown(take(view, &arguments[1], count, greatest)?, true))
        }
        _ => Err(Failure::SYNTAX),
    }
}

fn blocking_pop(view: &mut View<'_>, arguments: &[Bytes], greatest: bool) -> Answer {
    let [_, keys @ .., timeout] = arguments else { return Err(Failure::SYNTAX) };
    let timeout_ms = timeout_ms(view, timeout)?;
    for key in keys {
        if let Some([name, score]) = take(view, key, 1, greatest)?.pop().map(pair) {
            return Ok(Reply::Array(vec![Reply::Bulk(key.clone()), name, score]));
        }
    }
    Ok(block(view, arguments, timeout_ms))
}

/// Pops from the first key that has members; `None` if no key has any.
fn pop_first(
    view: &mut View<'_>,
    keys: &[Bytes],
    count: u64,
    greatest: bool,
) -> Result<Option<Reply>, Failure> {
    for key in keys {
        let popped = take(view, key, count, greatest)?;
        if !popped.is_empty() {
            let popped = popped.into_iter().map(|member| Reply::Array(pair(member).into())).collect();
            return Ok(Some(Reply::Array(vec![Reply::Bulk(key.clone()), Reply::Array(popped)])));
        }
    }
    Ok(None)
}

/// Lets the client wait, and returns the reply for a timeout.
fn block(view: &mut View<'_>, arguments: &[Bytes], timeout_ms: Option<u64>) -> Reply {
    view.block(Wait { arguments: arguments.to_vec(), timeout_ms });
    Reply::NullArray
}

fn take(view: &mut View<'_>, key: &Bytes, count: u64, greatest: bool) -> Result<Vec<Scored>, Failure> {
    let mut members = open(view, key)?;
    let (length, count) = (members.len(), count.min(members.len()));
    let ranks = if greatest { length - count..length } else { 0..count };
    let popped = members.by_rank(view, ranks.clone(), greatest)?;
    members.remove_ranks(view, ranks)?;
    members.save(view)?;
    Ok(popped)
}

fn pair((name, score): Scored) -> [Reply; 2] {
    [Reply::Bulk(name), Reply::Double(score)]
}
