//! Commands that add, list and remove entries.

use bytes::Bytes;

use super::{
    clamped,
    id::EntryId,
    not_negative,
    stream::{Stream, array_of, entry_reply},
    trim::Trim,
};
use crate::{Answer, Failure, Reply, View, arguments::is};

/// The ID that `XADD` requests.
#[derive(Clone, Copy, PartialEq)]
enum RequestedId {
    /// `*`
    Next,
    /// `ms-*`
    NextAt(u64),
    Exact(EntryId),
}

impl RequestedId {
    fn parse(text: &[u8]) -> Result<RequestedId, Failure> {
        Ok(match text {
            b"*" => RequestedId::Next,
            [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => RequestedId::NextAt(EntryId::parse(ms)?.ms),
            _ => RequestedId::Exact(EntryId::parse(text)?),
        })
    }

    /// The new entry's ID. It is above the last ID also if the clock has gone back.
    fn resolve(self, last_id: EntryId, now_ms: u64) -> Result<EntryId, Failure> {
        let lowest = last_id.offset(1).ok_or(Failure::known(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        match self {
            RequestedId::Next => Ok(lowest.max(EntryId::new(now_ms, 0))),
            RequestedId::NextAt(ms) if ms >= lowest.ms => Ok(lowest.max(EntryId::new(ms, 0))),
            RequestedId::Exact(id) if id >= lowest => Ok(id),
            _ => Err(Failure::known(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}

/// `XADD key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] id field value...`
pub(crate) fn xadd(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut trim, mut creates, mut rest) = (Trim::default(), true, &arguments[2..]);
    let (requested, fields) = loop {
        match (trim.parse_option(rest)?, rest) {
            (Some(after), _) => rest = after,
            (None, [word, after @ ..]) if is(word, "nomkstream") => (creates, rest) = (false, after),
            (None, [id, fields @ ..]) => break (RequestedId::parse(id)?, fields),
            (None, []) => break (RequestedId::Next, rest),
        }
    };
    trim.validate(false)?;
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(Failure::wrong_count("xadd"));
    }
    if requested == RequestedId::Exact(EntryId::ZERO) {
        return Err(Failure::known("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = match Stream::open(view, &arguments[1])? {
        Some(stream) => stream,
        None if creates => Stream::create(view)?,
        None => return Ok(Reply::Null),
    };
    let id = requested.resolve(stream.last_id, view.now_ms())?;
    stream.append(view, id, fields)?;
    if trim.apply(view, &mut stream)? > 0 {
        view.observed.side_event = Some("xtrim");
    }
    stream.save(view, &arguments[1])?;
    Ok(id.into())
}

/// `XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count]`
pub(crate) fn xtrim(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut trim, mut rest) = (Trim::default(), &arguments[2..]);
    while !rest.is_empty() {
        rest = trim.parse_option(rest)?.ok_or(Failure::SYNTAX)?;
    }
    trim.validate(true)?;
    let Some(mut stream) = Stream::open(view, &arguments[1])? else { return Ok(Reply::Int(0)) };
    let removed = trim.apply(view, &mut stream)?;
    if removed > 0 {
        stream.save(view, &arguments[1])?;
    }
    Ok(Reply::Int(removed as i64))
}

/// `XDEL key id...`
pub(crate) fn xdel(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let Some(mut stream) = Stream::open(view, &arguments[1])? else { return Ok(Reply::Int(0)) };
    let mut removed = 0;
    for id in EntryId::parse_all(&arguments[2..])? {
        if id.delete_from(view, stream.entries())?.is_some() {
            stream.max_deleted_id = stream.max_deleted_id.max(id);
            removed += 1;
        }
    }
    if removed > 0 {
        stream.collection.count = stream.entries().len(view)?;
        stream.save(view, &arguments[1])?;
    }
    Ok(Reply::Int(removed))
}

/// `XLEN key`
pub(crate) fn xlen(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Int(Stream::open(view, &arguments[1])?.map_or(0, |stream| stream.len() as i64)))
}

/// `XRANGE key start end [COUNT count]`
pub(crate) fn xrange(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    range(view, arguments, false)
}

/// `XREVRANGE key end start [COUNT count]`
pub(crate) fn xrevrange(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    range(view, arguments, true)
}

fn range(view: &mut View<'_>, arguments: &[Bytes], is_reverse: bool) -> Answer {
    let (start, end) = if is_reverse { (3, 2) } else { (2, 3) };
    let (first, last) = (EntryId::parse_start(&arguments[start])?, EntryId::parse_end(&arguments[end])?);
    let mut count = u64::MAX;
    for option in arguments[4..].chunks(2) {
        match option {
            [name, value] if is(name, "count") => count = clamped(value)?,
            _ => return Err(Failure::SYNTAX),
        }
    }
    let Some(stream) = Stream::open(view, &arguments[1])? else { return Ok(Reply::Array(Vec::new())) };
    if count == 0 {
        return Ok(Reply::NullArray);
    }
    let ranks = first.ranks_until(view, stream.entries(), last)?;
    let count = count.min(ranks.end - ranks.start);
    let start = if is_reverse { ranks.end - count } else { ranks.start };
    array_of(stream.entries().range(view, start..start + count, is_reverse)?, |entry| {
        entry_reply(view, entry)
    })
}

/// `XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]`
pub(crate) fn xsetid(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let too_small =
        |what, limit| Failure::new(format!("ERR The {what} specified in XSETID is smaller than the {limit}"));
    let (last_id, mut added, mut max_deleted_id) = (EntryId::parse(&arguments[2])?, None, EntryId::ZERO);
    for option in arguments[3..].chunks(2) {
        match option {
            [name, value] if is(name, "entriesadded") => {
                added = Some(not_negative(value, "ERR entries_added must be positive")?);
            }
            [name, value] if is(name, "maxdeletedid") => max_deleted_id = EntryId::parse(value)?,
            _ => return Err(Failure::SYNTAX),
        }
        if last_id < max_deleted_id {
            return Err(too_small("ID", "provided max_deleted_entry_id"));
        }
    }
    let mut stream = Stream::open(view, &arguments[1])?.ok_or(Failure::NO_SUCH_KEY)?;
    if last_id.rank_after(view, stream.entries())? < stream.len() {
        return Err(too_small("ID", "target stream top item"));
    }
    if added.is_some_and(|added| added < stream.len()) {
        return Err(too_small("entries_added", "target stream length"));
    }
    stream.last_id = last_id;
    stream.entries_added = added.map_or(stream.entries_added, |added| added as i64);
    if max_deleted_id != EntryId::ZERO {
        stream.max_deleted_id = max_deleted_id;
    }
    stream.save(view, &arguments[1])?;
    Ok(Reply::OK)
}
