//! Commands that list and acknowledge pending entries.

use bytes::Bytes;

use super::{
    clamped,
    group::{Group, PendingEntry},
    id::EntryId,
};
use crate::{Answer, Failure, Reply, View, arguments::is};

/// `XACK key group id...`
pub(crate) fn xack(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let Some((stream, group)) = Group::open(view, &arguments[1], &arguments[2])? else {
        return Ok(Reply::Int(0));
    };
    let mut acknowledged = 0;
    for id in EntryId::parse_all(&arguments[3..])? {
        acknowledged += i64::from(group.acknowledge(view, id)?);
    }
    if acknowledged > 0 {
        stream.save(view, &arguments[1])?;
    }
    Ok(Reply::Int(acknowledged))
}

/// `XPENDING key group [[IDLE milliseconds] start end count [consumer]]`
pub(crate) fn xpending(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (min_idle_ms, range) = match &arguments[3..] {
        [] => return summary(view, &arguments[1], &arguments[2]),
        options if !(3..=6).contains(&options.len()) => return Err(Failure::SYNTAX),
        [name, time, range @ ..] if is(name, "idle") => (clamped(time)?, range),
        range => (0, range),
    };
    let [start, end, count, consumer @ ..] = range else { return Err(Failure::SYNTAX) };
    let (count, first, last) = (clamped(count)?, EntryId::parse_start(start)?, EntryId::parse_end(end)?);
    let (_, group) = Group::require(view, &arguments[1], &arguments[2])?;
    let tree = match consumer.first().map(|name| group.consumer(view, name)).transpose()? {
        None => group.pending,
        Some(Some(consumer)) => consumer.pending_ids,
        Some(None) => return Ok(Reply::Array(Vec::new())),
    };
    let mut cursor = tree.cursor(first.ranks_until(view, tree, last)?, false);
    let mut found = Vec::new();
    while (found.len() as u64) < count
        && let Some(item) = cursor.next(view)?
    {
        let entry =
            if tree == group.pending { PendingEntry::of(&item)? } else { group.resolve(view, &item)? };
        let idle_ms = entry.idle_ms(view);
        if idle_ms >= min_idle_ms {
            let (idle, deliveries) = (Reply::Int(idle_ms as i64), Reply::Int(entry.deliveries));
            found.push(Reply::Array(vec![entry.id.into(), Reply::Bulk(entry.consumer), idle, deliveries]));
        }
    }
    Ok(Reply::Array(found))
}

/// The number of pending entries, their lowest and highest ID, and each consumer's share.
fn summary(view: &mut View<'_>, key: &Bytes, group: &[u8]) -> Answer {
    let (_, group) = Group::require(view, key, group)?;
    let total = group.pending.len(view)?;
    if total == 0 {
        return Ok(Reply::Array(vec![Reply::Int(0), Reply::Null, Reply::Null, Reply::NullArray]));
    }
    let lowest = EntryId::of(&group.pending.get(view, 0)?)?;
    let highest = EntryId::of(&group.pending.get(view, total - 1)?)?;
    let mut shares = Vec::new();
    for consumer in group.all_consumers(view)? {
        let count = consumer.pending_ids.len(view)?;
        if count > 0 {
            shares.push(Reply::Array(vec![Reply::Bulk(consumer.name), Reply::text(count.to_string())]));
        }
    }
    Ok(Reply::Array(vec![Reply::Int(total as i64), lowest.into(), highest.into(), Reply::Array(shares)]))
}
