//! Commands on sets. Replies with all members are ordered by their bytes.

use bytes::Bytes;

use super::{
    Answer, Failure,
    arguments::{count_limit, positive},
    collection::{Members, SetOperation, count_common, random_members, scan},
    number::whole,
    reply::Reply,
    value::CollectionKind,
    view::View,
};

fn open<'k>(view: &mut View<'_>, key: &'k Bytes) -> Result<Members<'k>, Failure> {
    Members::open(view, key, CollectionKind::Set)
}

fn names<T>(members: Vec<(Bytes, T)>) -> Vec<Reply> {
    members.into_iter().map(|(name, _)| Reply::Bulk(name)).collect()
}

/// `SADD key member ...`
pub(super) fn sadd(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let mut members = open(view, &arguments[1])?;
    let mut new = 0;
    for member in &arguments[2..] {
        new += usize::from(members.put(view, member, Bytes::new())?);
    }
    members.save(view)?;
    Ok(Reply::count(new))
}

/// `SREM key member ...`
pub(super) fn srem(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let mut members = open(view, &arguments[1])?;
    let removed = members.remove(view, &arguments[2..])?;
    members.save(view)?;
    Ok(Reply::Int(removed as i64))
}

/// `SMEMBERS key`
pub(super) fn smembers(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Set(names(open(view, &arguments[1])?.all(view)?)))
}

/// `SCARD key`
pub(super) fn scard(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Int(open(view, &arguments[1])?.len() as i64))
}

/// `SISMEMBER key member`
pub(super) fn sismember(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::yes(open(view, &arguments[1])?.contains(view, &arguments[2])?))
}

/// `SMISMEMBER key member ...`
pub(super) fn smismember(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let members = open(view, &arguments[1])?;
    let found = arguments[2..].iter().map(|member| members.contains(view, member).map(Reply::yes));
    Ok(Reply::Array(found.collect::<Result<_, _>>()?))
}

/// `SMOVE source destination member`
pub(super) fn smove(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (from, to, member) = (&arguments[1], &arguments[2], &arguments[3]);
    let mut source = open(view, from)?;
    if source.len() == 0 {
        return Ok(Reply::Int(0));
    }
    let mut destination = open(view, to)?;
    if from == to {
        return Ok(Reply::yes(source.contains(view, member)?));
    }
    if source.remove(view, [member])? == 0 {
        return Ok(Reply::Int(0));
    }
    destination.put(view, member, Bytes::new())?;
    source.save(view)?;
    destination.save(view)?;
    Ok(Reply::Int(1))
}

/// `SPOP key [count]`
pub(super) fn spop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let count = match &arguments[2..] {
        [] => None,
        [count] => Some(whole(count).ok().filter(|count| *count >= 0).ok_or(NOT_POSITIVE)?),
        _ => return Err(Failure::SYNTAX),
    };
    let mut members = open(view, &arguments[1])?;
    let drawn = random_members(view, &members, count.unwrap_or(1))?;
    if drawn.len() as u64 == members.len() {
        members.clear();
    } else {
        members.remove(view, drawn.iter().map(|(name, _)| name))?;
    }
    members.save(view)?;
    Ok(match count {
        None => names(drawn).pop().unwrap_or(Reply::Null),
        Some(_) => Reply::Set(names(drawn)),
    })
}

const NOT_POSITIVE: Failure = Failure::known("ERR value is out of range, must be positive");

/// `SRANDMEMBER key [count]`
pub(super) fn srandmember(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let count = match &arguments[2..] {
        [] => None,
        [count] => Some(whole(count)?),
        _ => return Err(Failure::SYNTAX),
    };
    let members = open(view, &arguments[1])?;
    let mut drawn = names(random_members(view, &members, count.unwrap_or(1))?);
    Ok(match count {
        None => drawn.pop().unwrap_or(Reply::Null),
        Some(_) => Reply::Array(drawn),
    })
}

fn open_all<'k>(view: &mut View<'_>, keys: &'k [Bytes]) -> Result<Vec<Members<'k>>, Failure> {
    keys.iter().map(|key| open(view, key)).collect()
}

fn combine(view: &mut View<'_>, arguments: &[Bytes], operation: SetOperation) -> Answer {
    let inputs = open_all(view, &arguments[1..])?;
    Ok(Reply::Set(names(operation.apply(view, &inputs, &|_, _, score| score)?)))
}

fn combine_into(view: &mut View<'_>, arguments: &[Bytes], operation: SetOperation) -> Answer {
    let inputs = open_all(view, &arguments[2..])?;
    let members = operation.apply(view, &inputs, &|_, _, score| score)?;
    let count = members.len();
    let members = members.into_iter().map(|(name, _)| (name, Bytes::new())).collect();
    Members::store(view, &arguments[1], CollectionKind::Set, members)?;
    Ok(Reply::count(count))
}

/// `SINTER key ...`
pub(super) fn sinter(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    combine(view, arguments, SetOperation::Inter)
}

/// `SUNION key ...`
pub(super) fn sunion(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    combine(view, arguments, SetOperation::Union)
}

/// `SDIFF key ...`
pub(super) fn sdiff(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    combine(view, arguments, SetOperation::Diff)
}

/// `SINTERSTORE destination key ...`
pub(super) fn sinterstore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    combine_into(view, arguments, SetOperation::Inter)
}

/// `SUNIONSTORE destination key ...`
pub(super) fn sunionstore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    combine_into(view, arguments, SetOperation::Union)
}

/// `SDIFFSTORE destination key ...`
pub(super) fn sdiffstore(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    combine_into(view, arguments, SetOperation::Diff)
}

/// `SINTERCARD count key ... [LIMIT limit]`
pub(super) fn sintercard(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let count = positive(&arguments[1]).ok_or(Failure::known("ERR numkeys should be greater than 0"))?;
    if count > arguments.len() - 2 {
        return Err(Failure::known("ERR Number of keys can't be greater than number of args"));
    }
    let (keys, options) = arguments[2..].split_at(count);
    let limit = count_limit(options)?;
    let inputs = open_all(view, keys)?;
    Ok(Reply::Int(count_common(view, &inputs, limit)? as i64))
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`
pub(super) fn sscan(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    scan(view, arguments, CollectionKind::Set)
}
