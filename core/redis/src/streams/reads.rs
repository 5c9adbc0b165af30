//! `XREAD` and `XREADGROUP`, and the condition under which a blocked one can be served.

use bytes::Bytes;

use super::{
    clamped,
    group::{Group, PendingEntry, consumer_name, no_key_or_group},
    id::EntryId,
    lag::Ordinals,
    stream::{Stream, array_of, entry_reply},
    unlimited_if_zero,
};
use crate::{Answer, Failure, Protocol, Reply, View, Wait, arguments::is, request::number};

/// The arguments of either command.
#[derive(Default)]
struct Read<'a> {
    /// Names of the group and the consumer.
    member: Option<(&'a Bytes, &'a Bytes)>,
    /// Most entries of each stream.
    count: u64,
    /// 0 waits without a limit.
    block_ms: Option<u64>,
    is_no_ack: bool,
    keys: &'a [Bytes],
    ids: &'a [Bytes],
}

impl<'a> Read<'a> {
    fn parse(arguments: &'a [Bytes], is_in_script: bool) -> Result<Read<'a>, Failure> {
        let (command, mut rest) = arguments.split_first().ok_or(Failure::SYNTAX)?;
        let needs_group = |option: &str| match is(command, "xreadgroup") {
            true => Ok(()),
            false => Err(Failure::new(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))),
        };
        let mut read = Read { count: u64::MAX, ..Read::default() };
        let streams = loop {
            match rest {
                [name, after @ ..] if is(name, "streams") && !after.is_empty() => break after,
                [name, count, after @ ..] if is(name, "count") => {
                    (read.count, rest) = (unlimited_if_zero(clamped(count)?), after);
                }
                [name, _, ..] if is(name, "block") && is_in_script => {
                    let command = String::from_utf8_lossy(command);
                    return Err(Failure::new(format!(
                        "ERR {command} command is not allowed with BLOCK option from scripts"
                    )));
                }
                [name, time, after @ ..] if is(name, "block") => {
                    (read.block_ms, rest) = (Some(block_ms(time)?), after)
                }
                [name, group, consumer, after @ ..] if is(name, "group") => {
                    needs_group("GROUP")?;
                    (read.member, rest) = (Some((group, consumer_name(consumer)?)), after);
                }
                [name, after @ ..] if is(name, "noack") => {
                    needs_group("NOACK")?;
                    (read.is_no_ack, rest) = (true, after);
                }
                _ => return Err(Failure::SYNTAX),
            }
        };
        if !streams.len().is_multiple_of(2) {
            return Err(Failure::known(
                "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
            ));
        }
        (read.keys, read.ids) = streams.split_at(streams.len() / 2);
        Ok(read)
    }

    /// The reply for the entries of each key. Without any, `BLOCK` waits to run the command that `retry` returns.
    fn reply(
        &self,
        view: &mut View<'_>,
        found: Vec<(Reply, Reply)>,
        retry: impl FnOnce() -> Vec<Bytes>,
    ) -> Reply {
        if found.is_empty() {
            if let Some(block_ms) = self.block_ms {
                view.block(Wait { arguments: retry(), timeout_ms: (block_ms > 0).then_some(block_ms) });
            }
            return Reply::NullArray;
        }
        match view.protocol() {
            Protocol::Two => Reply::Array(
                found.into_iter().map(|(key, entries)| Reply::Array(vec![key, entries])).collect(),
            ),
            Protocol::Three => Reply::Map(found),
        }
    }
}

fn block_ms(text: &[u8]) -> Result<u64, Failure> {
    let time = number(text).ok_or(Failure::known("ERR timeout is not an integer or out of range"))?;
    u64::try_from(time).map_err(|_| Failure::known("ERR timeout is negative"))
}

/// The keys of either command. A command with invalid options has none, and fails before it reads any.
pub(crate) fn read_keys(arguments: &[Bytes]) -> &[Bytes] {
    Read::parse(arguments, false).map_or(&[], |read| read.keys)
}

/// Number of waiters with this command that one of its keys can serve now.
pub(crate) fn servable(view: &mut View<'_>, arguments: &[Bytes], key: &Bytes) -> Result<u64, Failure> {
    let read = Read::parse(arguments, false)?;
    let stream = match Stream::open(view, key) {
        Err(failure) if failure == Failure::WRONG_TYPE => None,
        stream => stream?,
    };
    if let Some((group, _)) = read.member {
        // All waiters of a group that no longer exists receive an error.
        let Some(stream) = stream else { return Ok(u64::MAX) };
        let Some(group) = Group::find(view, &stream, group)? else { return Ok(u64::MAX) };
        let delivered = group.last_delivered_id.rank_after(view, stream.entries())?;
        return Ok(stream.len().saturating_sub(delivered).div_ceil(read.count));
    }
    let Some(stream) = stream else { return Ok(0) };
    for (_, id) in read.keys.iter().zip(read.ids).filter(|(named, _)| *named == key) {
        if EntryId::parse(id)?.rank_after(view, stream.entries())? < stream.len() {
            return Ok(u64::MAX);
        }
    }
    Ok(0)
}

/// `XREAD [COUNT count] [BLOCK milliseconds] STREAMS key... id...`
pub(crate) fn xread(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let read = Read::parse(arguments, view.is_in_script())?;
    let (mut found, mut positions) = (Vec::new(), Vec::new());
    for (key, id) in read.keys.iter().zip(read.ids) {
        let stream = Stream::open(view, key)?;
        let position = match &id[..] {
            b"$" => stream.as_ref().map_or(EntryId::ZERO, |stream| stream.last_id),
            b">" => {
                return Err(Failure::known(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                     <consumer> option.",
                ));
            }
            id => EntryId::parse(id)?,
        };
        positions.push(position);
        let Some(stream) = stream.filter(|stream| stream.last_id > position) else { continue };
        let entries = position.items_after(view, stream.entries(), read.count)?;
        if !entries.is_empty() {
            found.push((Reply::Bulk(key.clone()), array_of(entries, |entry| entry_reply(view, entry))?));
        }
    }
    // A repeated `$` would skip the entries that arrive during the wait.
    let resolved = positions.iter().map(|id| Bytes::from(id.to_string()));
    let before_ids = &arguments[..arguments.len() - read.ids.len()];
    Ok(read.reply(view, found, || before_ids.iter().cloned().chain(resolved).collect()))
}

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key... id...`
pub(crate) fn xreadgroup(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let read = Read::parse(arguments, view.is_in_script())?;
    let (group, consumer) = read.member.ok_or(Failure::known("ERR Missing GROUP option for XREADGROUP"))?;
    let mut found = Vec::new();
    for (key, id) in read.keys.iter().zip(read.ids) {
        let missing = || no_key_or_group(key, group, " in XREADGROUP with GROUP option");
        let (stream, group) = Group::open(view, key, group)?.ok_or_else(missing)?;
        let entries = match history_position(id)? {
            Some(position) => Some(redeliver(view, &stream, &group, consumer, position, read.count)?),
            None => deliver(view, &stream, group, consumer, &read)?,
        };
        if let Some(entries) = entries {
            stream.save(view, key)?;
            found.push((Reply::Bulk(key.clone()), entries));
        }
    }
    Ok(read.reply(view, found, || arguments.to_vec()))
}

/// The ID after which a consumer reads its pending entries; `None` if it reads new entries.
fn history_position(id: &[u8]) -> Result<Option<EntryId>, Failure> {
    match id {
        b">" => Ok(None),
        b"$" => Err(Failure::known(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this \
             consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just \
             return an empty result set.",
        )),
        id => EntryId::parse(id).map(Some),
    }
}

/// Delivers the entries after the group's position. Nothing changes if there are none.
fn deliver(
    view: &mut View<'_>,
    stream: &Stream,
    mut group: Group,
    consumer: &Bytes,
    read: &Read<'_>,
) -> Result<Option<Reply>, Failure> {
    let entries = group.last_delivered_id.items_after(view, stream.entries(), read.count)?;
    if entries.is_empty() {
        return Ok(None);
    }
    let ids = entries.iter().map(EntryId::of).collect::<Result<Vec<_>, _>>()?;
    let ordinals = Ordinals::of(view, stream)?;
    ids.iter().for_each(|id| ordinals.advance(&mut group, *id));
    group.save(view, stream)?;
    let consumer = group.touch_consumer(view, consumer)?;
    if !read.is_no_ack {
        group.deliver(view, &consumer, &ids)?;
    }
    array_of(entries, |entry| entry_reply(view, entry)).map(Some)
}

/// Delivers a consumer's pending entries again. A deleted entry has only its ID.
fn redeliver(
    view: &mut View<'_>,
    stream: &Stream,
    group: &Group,
    consumer: &Bytes,
    position: EntryId,
    count: u64,
) -> Answer {
    let consumer = group.touch_consumer(view, consumer)?;
    array_of(position.items_after(view, consumer.pending_ids, count)?, |item| {
        let pending = group.resolve(view, &item)?;
        let Some(entry) = pending.id.find_in(view, stream.entries())? else {
            return Ok(Reply::Array(vec![pending.id.into(), Reply::NullArray]));
        };
        let (delivered_ms, deliveries) = (view.now_ms(), pending.deliveries.saturating_add(1));
        group.assign(view, &consumer, PendingEntry { delivered_ms, deliveries, ..pending })?;
        entry_reply(view, entry)
    })
}
