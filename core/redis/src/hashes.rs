//! Commands on hashes. Replies with all fields are ordered by name.
//!
//! Each command also has a row in the table of `command.rs`.

use bytes::Bytes;

use super::{
    Answer, Failure,
    arguments::{is, pairs},
    collection::{Members, random_members, scan},
    number::{bound, sum, whole},
    reply::Reply,
    value::CollectionKind,
    view::View,
};

pub(super) fn open<'k>(view: &mut View<'_>, key: &'k Bytes) -> Result<Members<'k>, Failure> {
    Members::open(view, key, CollectionKind::Hash)
}

/// `HSET key field value ...`
pub(super) fn hset(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(put(view, arguments, "hset")?))
}

/// `HMSET key field value ...`
pub(super) fn hmset(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    put(view, arguments, "hmset")?;
    Ok(Reply::OK)
}

/// Sets fields, and returns the number of new ones.
fn put(view: &mut View<'_>, arguments: &[Bytes], command: &str) -> Result<usize, Failure> {
    let given = pairs(&arguments[2..], command)?;
    let mut fields = open(view, &arguments[1])?;
    let mut new = 0;
    for (field, value) in given {
        new += usize::from(fields.put(view, field, value.clone())?);
    }
    fields.save(view)?;
    Ok(new)
}

/// `HSETNX key field value`
pub(super) fn hsetnx(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let absent = !open(view, &arguments[1])?.contains(view, &arguments[2])?;
    if absent {
        put(view, arguments, "hsetnx")?;
    }
    Ok(Reply::yes(absent))
}

/// `HGET key field`
pub(super) fn hget(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::maybe(open(view, &arguments[1])?.get(view, &arguments[2])?))
}

/// `HMGET key field ...`
pub(super) fn hmget(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let fields = open(view, &arguments[1])?;
    let values = arguments[2..].iter().map(|field| fields.get(view, field).map(Reply::maybe));
    Ok(Reply::Array(values.collect::<Result<_, _>>()?))
}

/// `HGETALL key`
pub(super) fn hgetall(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let fields = open(view, &arguments[1])?.all(view)?.into_iter();
    Ok(Reply::Map(fields.map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value))).collect()))
}

/// `HKEYS key`
pub(super) fn hkeys(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let fields = open(view, &arguments[1])?.all(view)?;
    Ok(Reply::Array(fields.into_iter().map(|(field, _)| Reply::Bulk(field)).collect()))
}

/// `HVALS key`
pub(super) fn hvals(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let fields = open(view, &arguments[1])?.all(view)?;
    Ok(Reply::Array(fields.into_iter().map(|(_, value)| Reply::Bulk(value)).collect()))
}

/// `HLEN key`
pub(super) fn hlen(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Int(open(view, &arguments[1])?.len() as i64))
}

/// `HEXISTS key field`
pub(super) fn hexists(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::yes(open(view, &arguments[1])?.contains(view, &arguments[2])?))
}

/// `HSTRLEN key field`
pub(super) fn hstrlen(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(open(view, &arguments[1])?.get(view, &arguments[2])?.map_or(0, |value| value.len())))
}

/// `HDEL key field ...`
pub(super) fn hdel(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let mut fields = open(view, &arguments[1])?;
    let removed = fields.remove(view, &arguments[2..])?;
    fields.save(view)?;
    Ok(Reply::Int(removed as i64))
}

/// `HINCRBY key field number`
pub(super) fn hincrby(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let by = whole(&arguments[3])?;
    let mut fields = open(view, &arguments[1])?;
    let before = fields.get(view, &arguments[2])?.map_or(Ok(0), |value| whole(&value));
    let before = before.map_err(|_| Failure::known("ERR hash value is not an integer"))?;
    let sum = before.checked_add(by);
    let sum = sum.ok_or(Failure::known("ERR increment or decrement would overflow"))?;
    fields.update(view, &arguments[2], sum.to_string().into())?;
    fields.save(view)?;
    Ok(Reply::Int(sum))
}

/// `HINCRBYFLOAT key field number`
pub(super) fn hincrbyfloat(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let by = bound(&arguments[3]).ok_or(Failure::known("ERR value is not a valid float"))?;
    if by.is_infinite() {
        return Err(Failure::known("ERR value is NaN or Infinity"));
    }
    let mut fields = open(view, &arguments[1])?;
    let before = fields.get(view, &arguments[2])?.unwrap_or(Bytes::from_static(b"0"));
    bound(&before).ok_or(Failure::known("ERR hash value is not a float"))?;
    let sum = Bytes::from(sum(&before, &arguments[3])?);
    fields.update(view, &arguments[2], sum.clone())?;
    fields.save(view)?;
    Ok(Reply::Bulk(sum))
}

/// `HRANDFIELD key [count [WITHVALUES]]`
pub(super) fn hrandfield(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let with_values = match &arguments[2..] {
        [] | [_] => false,
        [_, option] if is(option, "withvalues") => true,
        _ => return Err(Failure::SYNTAX),
    };
    let count = arguments.get(2).map(|count| whole(count)).transpose()?;
    let fields = open(view, &arguments[1])?;
    let drawn = random_members(view, &fields, count.unwrap_or(1))?;
    let Some(_) = count else {
        return Ok(Reply::maybe(drawn.into_iter().next().map(|(field, _)| field)));
    };
    let drawn = drawn.into_iter().map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value)));
    Ok(if with_values {
        Reply::Pairs(drawn.collect())
    } else {
        Reply::Array(drawn.map(|(field, _)| field).collect())
    })
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`
pub(super) fn hscan(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    scan(view, arguments, CollectionKind::Hash)
}
