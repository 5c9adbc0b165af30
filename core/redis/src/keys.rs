//! Commands on keys of any type.

use bytes::Bytes;

use super::{
    Answer, Failure,
    arguments::{Time, is, lives_for},
    content::Content,
    number::whole,
    reply::Reply,
    view::{Expiry, View},
};

/// `DEL key ...`, `UNLINK key ...`
pub(super) fn del(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(arguments[1..].iter().filter(|key| view.remove(key)).count()))
}

/// `EXISTS key ...`, `TOUCH key ...`: a repeated key counts each time.
pub(super) fn exists(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(arguments[1..].iter().filter(|key| view.exists(key)).count()))
}

/// `TYPE key`
pub(super) fn kind(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Simple(view.content(&arguments[1]).map_or("none", |content| content.kind())))
}

/// `MEMORY USAGE key [SAMPLES count]`: size of the key and of its stored value in bytes.
pub(super) fn memory(view: &mut View, arguments: &[Bytes]) -> Answer {
    let (key, options) = match &arguments[1..] {
        [what, key, options @ ..] if is(what, "usage") => (key, options),
        _ => {
            return Err(Failure::known("ERR quorate: MEMORY supports only USAGE; see the metrics over HTTP"));
        }
    };
    if !matches!(options, [] | [_, _]) || options.first().is_some_and(|option| !is(option, "samples")) {
        return Err(Failure::SYNTAX);
    }
    let bytes = |content: Content| Reply::count(key.len() + content.into_value().len());
    Ok(view.content(key).map_or(Reply::Null, bytes))
}

/// `OBJECT ENCODING key`, `OBJECT REFCOUNT key`: values have a single encoding and are not shared.
pub(super) fn object(view: &mut View, arguments: &[Bytes]) -> Answer {
    let if_exists = match arguments[1].to_ascii_lowercase().as_slice() {
        b"encoding" => Reply::text("raw"),
        b"refcount" => Reply::Int(1),
        _ => return Err(Failure::known("ERR quorate: the use of keys is not recorded")),
    };
    Ok(if view.exists(&arguments[2]) { if_exists } else { Reply::Null })
}

/// `EXPIRE key seconds [NX | XX | GT | LT]`
pub(super) fn expire(view: &mut View, arguments: &[Bytes]) -> Answer {
    expire_in(view, arguments, Time::Seconds, "expire")
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`
pub(super) fn pexpire(view: &mut View, arguments: &[Bytes]) -> Answer {
    expire_in(view, arguments, Time::Millis, "pexpire")
}

/// `EXPIREAT key unix-seconds [NX | XX | GT | LT]`
pub(super) fn expireat(view: &mut View, arguments: &[Bytes]) -> Answer {
    expire_in(view, arguments, Time::UnixSeconds, "expireat")
}

/// `PEXPIREAT key unix-milliseconds [NX | XX | GT | LT]`
pub(super) fn pexpireat(view: &mut View, arguments: &[Bytes]) -> Answer {
    expire_in(view, arguments, Time::UnixMillis, "pexpireat")
}

fn expire_in(view: &mut View, arguments: &[Bytes], time: Time, command: &str) -> Answer {
    let key = &arguments[1];
    let [mut mortal, mut immortal, mut later, mut earlier] = [false; 4];
    for option in &arguments[3..] {
        match option.to_ascii_uppercase().as_slice() {
            b"NX" => immortal = true,
            b"XX" => mortal = true,
            b"GT" => later = true,
            b"LT" => earlier = true,
            _ => {
                return Err(Failure::new(format!("ERR Unsupported option {}", option.escape_ascii())));
            }
        }
    }
    if immortal && (mortal || later || earlier) {
        return Err(Failure::known("ERR NX and XX, GT or LT options at the same time are not compatible"));
    }
    if later && earlier {
        return Err(Failure::known("ERR GT and LT options at the same time are not compatible"));
    }
    let left_ms = time.left_ms(view, &arguments[2], command)?;
    let Some(before) = view.expiry(key) else { return Ok(Reply::Int(0)) };
    let before_ms = left(before);
    let refused = (immortal && before_ms.is_some())
        || (mortal && before_ms.is_none())
        // A key without expiry counts as living longer than any other.
        || (later && before_ms.is_none_or(|before_ms| left_ms <= before_ms))
        || (earlier && before_ms.is_some_and(|before_ms| left_ms >= before_ms));
    if !refused {
        view.expire(key, lives_for(left_ms));
    }
    Ok(Reply::yes(!refused))
}

/// Remaining milliseconds; `None` for a key without expiry.
fn left(expiry: Expiry) -> Option<i64> {
    match expiry {
        Expiry::Never => None,
        Expiry::Bound(_, left_ms) => Some(left_ms.unwrap_or(0) as i64),
        Expiry::In(left_ms) => Some(left_ms as i64),
    }
}

/// `TTL key`: seconds, rounded; -1 without expiry, -2 if the key does not exist.
pub(super) fn ttl(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(time_left(view, arguments, |left_ms| (left_ms + 500) / 1_000))
}

/// `PTTL key`
pub(super) fn pttl(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(time_left(view, arguments, |left_ms| left_ms))
}

/// `EXPIRETIME key`
pub(super) fn expiretime(view: &mut View, arguments: &[Bytes]) -> Answer {
    let now_ms = view.now_ms() as i64;
    Ok(time_left(view, arguments, |left_ms| (now_ms + left_ms + 500) / 1_000))
}

/// `PEXPIRETIME key`
pub(super) fn pexpiretime(view: &mut View, arguments: &[Bytes]) -> Answer {
    let now_ms = view.now_ms() as i64;
    Ok(time_left(view, arguments, |left_ms| now_ms + left_ms))
}

fn time_left(view: &View, arguments: &[Bytes], shown: impl Fn(i64) -> i64) -> Reply {
    let Some(expiry) = view.expiry(&arguments[1]) else { return Reply::Int(-2) };
    Reply::Int(left(expiry).map_or(-1, shown))
}

/// `PERSIST key`
pub(super) fn persist(view: &mut View, arguments: &[Bytes]) -> Answer {
    let mortal = view.expiry(&arguments[1]).is_some_and(|expiry| expiry != Expiry::Never);
    if mortal {
        view.expire(&arguments[1], Expiry::Never);
    }
    Ok(Reply::yes(mortal))
}

/// `RENAME key new`
pub(super) fn rename(view: &mut View, arguments: &[Bytes]) -> Answer {
    move_key(view, &arguments[1], &arguments[2])?;
    Ok(Reply::OK)
}

/// `RENAMENX key new`
pub(super) fn renamenx(view: &mut View, arguments: &[Bytes]) -> Answer {
    if !view.exists(&arguments[1]) {
        return Err(Failure::NO_SUCH_KEY);
    }
    let free = !view.exists(&arguments[2]);
    if free {
        move_key(view, &arguments[1], &arguments[2])?;
    }
    Ok(Reply::yes(free))
}

fn move_key(view: &mut View, from: &Bytes, to: &Bytes) -> Result<(), Failure> {
    let (content, expiry) = view.content(from).zip(view.expiry(from)).ok_or(Failure::NO_SUCH_KEY)?;
    if from != to {
        view.remove(from);
        view.set(to, content, expiry);
    }
    Ok(())
}

/// `COPY key new [DB number] [REPLACE]`
pub(super) fn copy(view: &mut View, arguments: &[Bytes]) -> Answer {
    let replace = match &arguments[3..] {
        [] => false,
        [replace] if is(replace, "replace") => true,
        [db, number, ..] if is(db, "db") => {
            whole(number)?;
            return Err(Failure::known(
                "ERR quorate: COPY to another database is not supported: a transaction cannot include two keyspaces",
            ));
        }
        _ => return Err(Failure::SYNTAX),
    };
    let (from, to) = (&arguments[1], &arguments[2]);
    if from == to {
        return Err(Failure::known("ERR source and destination objects are the same"));
    }
    let Some((content, expiry)) = view.content(from).zip(view.expiry(from)) else { return Ok(Reply::Int(0)) };
    let free = replace || !view.exists(to);
    if free {
        // The copy gets its own lease, so that the two keys expire independently.
        view.set(to, content, left(expiry).map_or(Expiry::Never, lives_for));
    }
    Ok(Reply::yes(free))
}
