//! Commands on hashes. A hash is one value; its fields are ordered by name.
//!
//! Each command also has a row in the table of `command.rs`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Answer, Failure,
    arguments::{is, pairs, picked, scanned},
    content::Content,
    number::{bound, sum, whole},
    reply::Reply,
    view::View,
};

/// `HSET key field value ...`
pub(super) fn hset(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(put(view, arguments, "hset")?))
}

/// `HMSET key field value ...`
pub(super) fn hmset(view: &mut View, arguments: &[Bytes]) -> Answer {
    put(view, arguments, "hmset")?;
    Ok(Reply::OK)
}

/// Sets fields, and returns the number of new ones.
fn put(view: &mut View, arguments: &[Bytes], command: &str) -> Result<usize, Failure> {
    let given = pairs(&arguments[2..], command)?;
    let mut fields = view.hash(&arguments[1])?;
    let before = fields.len();
    fields.extend(given.map(|(field, value)| (field.clone(), value.clone())));
    let new = fields.len() - before;
    view.update(&arguments[1], Content::Hash(fields));
    Ok(new)
}

/// `HSETNX key field value`
pub(super) fn hsetnx(view: &mut View, arguments: &[Bytes]) -> Answer {
    let absent = !view.hash(&arguments[1])?.contains_key(&arguments[2]);
    if absent {
        put(view, arguments, "hsetnx")?;
    }
    Ok(Reply::yes(absent))
}

/// `HGET key field`
pub(super) fn hget(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::maybe(view.hash(&arguments[1])?.remove(&arguments[2])))
}

/// `HMGET key field ...`
pub(super) fn hmget(view: &mut View, arguments: &[Bytes]) -> Answer {
    let fields = view.hash(&arguments[1])?;
    let values = arguments[2..].iter().map(|field| Reply::maybe(fields.get(field).cloned()));
    Ok(Reply::Array(values.collect()))
}

/// `HGETALL key`
pub(super) fn hgetall(view: &mut View, arguments: &[Bytes]) -> Answer {
    let fields = view.hash(&arguments[1])?.into_iter();
    Ok(Reply::Map(fields.map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value))).collect()))
}

/// `HKEYS key`
pub(super) fn hkeys(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Array(view.hash(&arguments[1])?.into_keys().map(Reply::Bulk).collect()))
}

/// `HVALS key`
pub(super) fn hvals(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Array(view.hash(&arguments[1])?.into_values().map(Reply::Bulk).collect()))
}

/// `HLEN key`
pub(super) fn hlen(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(view.hash(&arguments[1])?.len()))
}

/// `HEXISTS key field`
pub(super) fn hexists(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::yes(view.hash(&arguments[1])?.contains_key(&arguments[2])))
}

/// `HSTRLEN key field`
pub(super) fn hstrlen(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(view.hash(&arguments[1])?.get(&arguments[2]).map_or(0, Bytes::len)))
}

/// `HDEL key field ...`
pub(super) fn hdel(view: &mut View, arguments: &[Bytes]) -> Answer {
    let mut fields = view.hash(&arguments[1])?;
    let removed = arguments[2..].iter().filter(|field| fields.remove(*field).is_some()).count();
    if removed > 0 {
        view.update(&arguments[1], Content::Hash(fields));
    }
    Ok(Reply::count(removed))
}

/// `HINCRBY key field number`
pub(super) fn hincrby(view: &mut View, arguments: &[Bytes]) -> Answer {
    let by = whole(&arguments[3])?;
    let mut fields = view.hash(&arguments[1])?;
    let before = fields.get(&arguments[2]).map_or(Ok(0), |value| whole(value));
    let before = before.map_err(|_| Failure::known("ERR hash value is not an integer"))?;
    let sum = before.checked_add(by);
    let sum = sum.ok_or(Failure::known("ERR increment or decrement would overflow"))?;
    fields.insert(arguments[2].clone(), sum.to_string().into());
    view.update(&arguments[1], Content::Hash(fields));
    Ok(Reply::Int(sum))
}

/// `HINCRBYFLOAT key field number`
pub(super) fn hincrbyfloat(view: &mut View, arguments: &[Bytes]) -> Answer {
    let by = bound(&arguments[3]).ok_or(Failure::known("ERR value is not a valid float"))?;
    if by.is_infinite() {
        return Err(Failure::known("ERR value is NaN or Infinity"));
    }
    let mut fields = view.hash(&arguments[1])?;
    let before = fields.get(&arguments[2]).cloned().unwrap_or(Bytes::from_static(b"0"));
    bound(&before).ok_or(Failure::known("ERR hash value is not a float"))?;
    let sum = Bytes::from(sum(&before, &arguments[3])?);
    fields.insert(arguments[2].clone(), sum.clone());
    view.update(&arguments[1], Content::Hash(fields));
    Ok(Reply::Bulk(sum))
}

/// `HRANDFIELD key [count [WITHVALUES]]`
pub(super) fn hrandfield(view: &mut View, arguments: &[Bytes]) -> Answer {
    let with_values = match &arguments[2..] {
        [] | [_] => false,
        [_, option] if is(option, "withvalues") => true,
        _ => return Err(Failure::SYNTAX),
    };
    let count = arguments.get(2).map(|count| whole(count)).transpose()?;
    let fields: Vec<(Bytes, Bytes)> = view.hash(&arguments[1])?.into_iter().collect();
    let drawn = picked(view, &fields, count.unwrap_or(1))?;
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

/// `HSCAN key cursor [MATCH pattern] [COUNT count]`: returns all fields at once.
pub(super) fn hscan(view: &mut View, arguments: &[Bytes]) -> Answer {
    let fields: BTreeMap<Bytes, Bytes> = view.hash(&arguments[1])?;
    scanned(arguments, fields, |value| Some(Reply::Bulk(value)))
}
