//! Commands on strings.

use bytes::Bytes;

use super::{
    Answer, Failure, Value,
    arguments::{Time, is, pairs, span},
    number::{sum, whole},
    reply::Reply,
    view::{Expiry, View},
};

/// `GET key`
pub(super) fn get(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::maybe(view.string(&arguments[1])?))
}

/// `SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`
pub(super) fn set(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let key = &arguments[1];
    let ([mut absent, mut present, mut get, mut keep], mut time) = ([false; 4], None);
    let mut options = arguments[3..].iter();
    while let Some(option) = options.next() {
        if is(option, "nx") {
            absent = true;
        } else if is(option, "xx") {
            present = true;
        } else if is(option, "get") {
            get = true;
        } else if is(option, "keepttl") && time.is_none() {
            keep = true;
        } else if let Some(unit) = Time::of_option(option)
            && time.is_none()
            && !keep
            && let Some(text) = options.next()
        {
            time = Some((unit, text));
        } else {
            return Err(Failure::SYNTAX);
        }
    }
    if absent && present {
        return Err(Failure::SYNTAX);
    }
    let expiry = match time {
        Some((unit, text)) => unit.expiry(view, text, "set")?,
        None => view.expiry(key).filter(|_| keep).unwrap_or(Expiry::Never),
    };
    let before = if get { Some(Reply::maybe(view.string(key)?)) } else { None };
    let refused = (absent && view.exists(key)) || (present && !view.exists(key));
    if !refused {
        view.set(key, Value::String(arguments[2].clone()), expiry);
    }
    Ok(before.unwrap_or(if refused { Reply::Null } else { Reply::OK }))
}

/// `SETNX key value`
pub(super) fn setnx(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let absent = !view.exists(&arguments[1]);
    if absent {
        view.set(&arguments[1], Value::String(arguments[2].clone()), Expiry::Never);
    }
    Ok(Reply::yes(absent))
}

/// `SETEX key seconds value`
pub(super) fn setex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    set_for(view, arguments, Time::Seconds, "setex")
}

/// `PSETEX key milliseconds value`
pub(super) fn psetex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    set_for(view, arguments, Time::Millis, "psetex")
}

fn set_for(view: &mut View<'_>, arguments: &[Bytes], time: Time, command: &str) -> Answer {
    let expiry = time.expiry(view, &arguments[2], command)?;
    view.set(&arguments[1], Value::String(arguments[3].clone()), expiry);
    Ok(Reply::OK)
}

/// `GETSET key value`
pub(super) fn getset(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let before = view.string(&arguments[1])?;
    view.set(&arguments[1], Value::String(arguments[2].clone()), Expiry::Never);
    Ok(Reply::maybe(before))
}

/// `GETDEL key`
pub(super) fn getdel(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let before = view.string(&arguments[1])?;
    view.remove(&arguments[1]);
    Ok(Reply::maybe(before))
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
pub(super) fn getex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let key = &arguments[1];
    let time = match &arguments[2..] {
        [] => None,
        [persist] if is(persist, "persist") => None,
        [option, text] => Some((Time::of_option(option).ok_or(Failure::SYNTAX)?, text)),
        _ => return Err(Failure::SYNTAX),
    };
    let Some(value) = view.string(key)? else { return Ok(Reply::Null) };
    if let Some((unit, text)) = time {
        let expiry = unit.expiry(view, text, "getex")?;
        view.expire(key, expiry);
    } else if arguments.len() > 2 && view.expiry(key) != Some(Expiry::Never) {
        view.expire(key, Expiry::Never);
    }
    Ok(Reply::Bulk(value))
}

/// `MGET key ...`: null for a key that does not exist or has another type.
pub(super) fn mget(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let value = |key| Reply::maybe(view.string(key).ok().flatten());
    Ok(Reply::Array(arguments[1..].iter().map(value).collect()))
}

/// `MSET key value ...`
pub(super) fn mset(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    for (key, value) in pairs(&arguments[1..], "mset")? {
        view.set(key, Value::String(value.clone()), Expiry::Never);
    }
    Ok(Reply::OK)
}

/// `MSETNX key value ...`: sets all keys or none.
pub(super) fn msetnx(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let absent = pairs(&arguments[1..], "msetnx")?.all(|(key, _)| !view.exists(key));
    if absent {
        mset(view, arguments)?;
    }
    Ok(Reply::yes(absent))
}

/// `APPEND key value`
pub(super) fn append(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (key, part) = (&arguments[1], &arguments[2]);
    let length = view.string_length(key)?;
    if part.is_empty() && view.exists(key) {
        return Ok(Reply::count(length));
    }
    view.patch(key, length, part).map(Reply::count)
}

/// `STRLEN key`
pub(super) fn strlen(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    view.string_length(&arguments[1]).map(Reply::count)
}

/// `GETRANGE key start end`
pub(super) fn getrange(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (start, end) = (whole(&arguments[2])?, whole(&arguments[3])?);
    let length = view.string_length(&arguments[1])?;
    // As in Redis, an end before the first byte counts as the first byte, unless the start is after it.
    let end = if start < 0 && start > end { return Ok(Reply::text("")) } else { end.max(-(length as i64)) };
    view.substring(&arguments[1], span(start, end, length).unwrap_or_default()).map(Reply::Bulk)
}

/// `SETRANGE key offset value`
pub(super) fn setrange(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let offset = whole(&arguments[2])?;
    let offset = usize::try_from(offset).map_err(|_| Failure::known("ERR offset is out of range"))?;
    let (key, part) = (&arguments[1], &arguments[3]);
    let length = if part.is_empty() { view.string_length(key) } else { view.patch(key, offset, part) };
    length.map(Reply::count)
}

/// `INCR key`
pub(super) fn incr(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    add(view, &arguments[1], 1)
}

/// `DECR key`
pub(super) fn decr(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    add(view, &arguments[1], -1)
}

/// `INCRBY key number`
pub(super) fn incrby(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    add(view, &arguments[1], whole(&arguments[2])?)
}

/// `DECRBY key number`
pub(super) fn decrby(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let by = whole(&arguments[2])?.checked_neg();
    add(view, &arguments[1], by.ok_or(Failure::known("ERR decrement would overflow"))?)
}

fn add(view: &mut View<'_>, key: &Bytes, by: i64) -> Answer {
    let before = view.string(key)?.map_or(Ok(0), |value| whole(&value))?;
    let sum = before.checked_add(by);
    let sum = sum.ok_or(Failure::known("ERR increment or decrement would overflow"))?;
    view.update(key, Value::String(sum.to_string().into()));
    Ok(Reply::Int(sum))
}

/// `INCRBYFLOAT key number`
pub(super) fn incrbyfloat(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let before = view.string(&arguments[1])?.unwrap_or(Bytes::from_static(b"0"));
    view.charge_bytes(before.len())?;
    let sum = Bytes::from(sum(&before, &arguments[2])?);
    view.update(&arguments[1], Value::String(sum.clone()));
    Ok(Reply::Bulk(sum))
}
