//! `XINFO`: descriptions of a stream, its groups and their consumers.

use bytes::Bytes;

use super::{
    group::{Consumer, Group, PendingEntry, no_group},
    id::EntryId,
    lag::Ordinals,
    stream::{Stream, array_of, entry_reply},
    subcommands::{Subcommand, dispatch, unknown_options},
    unlimited_if_zero,
};
use crate::{Answer, Failure, Reply, View, arguments::is, number::whole, tree::Tree};

/// Entries in each list of `STREAM FULL` without `COUNT`.
const DEFAULT_COUNT: u64 = 10;

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand { syntax: "CONSUMERS key group", arity: 4..=4, run: consumers },
    Subcommand { syntax: "GROUPS key", arity: 3..=3, run: groups },
    Subcommand { syntax: "STREAM key [FULL [COUNT count]]", arity: 3..=usize::MAX, run: stream },
];

/// `XINFO subcommand key ...`
pub(crate) fn xinfo(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    dispatch(view, arguments, SUBCOMMANDS)
}

fn consumers(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (key, name) = (&arguments[2], &arguments[3]);
    let stream = Stream::open(view, key)?.ok_or(Failure::NO_SUCH_KEY)?;
    let group = Group::find(view, &stream, name)?.ok_or_else(|| no_group(key, name))?;
    array_of(group.all_consumers(view)?, |consumer| {
        Ok(map([
            ("name", Reply::Bulk(consumer.name)),
            ("pending", length(view, consumer.pending_ids)?),
            ("idle", Reply::Int(view.now_ms().saturating_sub(consumer.seen_ms) as i64)),
        ]))
    })
}

fn groups(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let stream = Stream::open(view, &arguments[2])?.ok_or(Failure::NO_SUCH_KEY)?;
    let ordinals = Ordinals::of(view, &stream)?;
    array_of(Group::all(view, &stream)?, |group| {
        let fields = [
            ("name", Reply::Bulk(group.name.clone())),
            ("consumers", length(view, group.consumers)?),
            ("pending", length(view, group.pending)?),
        ];
        Ok(map(fields.into_iter().chain(progress(&ordinals, &group))))
    })
}

fn stream(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let stream = Stream::open(view, &arguments[2])?.ok_or(Failure::NO_SUCH_KEY)?;
    let full_count = match &arguments[3..] {
        [] => None,
        [full] if is(full, "full") => Some(DEFAULT_COUNT),
        [full, name, count] if is(full, "full") && is(name, "count") => {
            Some(u64::try_from(whole(count)?).map_or(DEFAULT_COUNT, unlimited_if_zero))
        }
        _ => return Err(unknown_options(arguments)),
    };
    let ordinals = Ordinals::of(view, &stream)?;
    let mut fields = vec![
        ("length", Reply::Int(stream.len() as i64)),
        // Clients expect these two fields, although no radix tree exists here.
        ("radix-tree-keys", Reply::Int(0)),
        ("radix-tree-nodes", Reply::Int(0)),
        ("last-generated-id", stream.last_id.into()),
        ("max-deleted-entry-id", stream.max_deleted_id.into()),
        ("entries-added", Reply::Int(stream.entries_added)),
        ("recorded-first-entry-id", ordinals.first_id.unwrap_or(EntryId::ZERO).into()),
    ];
    match full_count {
        None => fields.extend([
            ("groups", length(view, stream.groups())?),
            (
                "first-entry",
                stream.first_entry(view)?.map_or(Ok(Reply::Null), |entry| entry_reply(view, entry))?,
            ),
            (
                "last-entry",
                stream.last_entry(view)?.map_or(Ok(Reply::Null), |entry| entry_reply(view, entry))?,
            ),
        ]),
        Some(count) => {
            let entries =
                array_of(stream.entries().range(view, 0..count, false)?, |entry| entry_reply(view, entry))?;
            let groups =
                array_of(Group::all(view, &stream)?, |group| full_group(view, &ordinals, &group, count))?;
            fields.extend([("entries", entries), ("groups", groups)]);
        }
    }
    Ok(map(fields))
}

fn full_group(view: &mut View<'_>, ordinals: &Ordinals<'_>, group: &Group, count: u64) -> Answer {
    let pending = array_of(group.pending.range(view, 0..count, false)?, |item| {
        let PendingEntry { id, delivered_ms, deliveries, consumer } = PendingEntry::of(&item)?;
        let time = Reply::Int(delivered_ms as i64);
        Ok(Reply::Array(vec![id.into(), Reply::Bulk(consumer), time, Reply::Int(deliveries)]))
    })?;
    let consumers = array_of(group.all_consumers(view)?, |each| full_consumer(view, group, each, count))?;
    let mut fields = vec![("name", Reply::Bulk(group.name.clone()))];
    fields.extend(progress(ordinals, group));
    fields.extend([
        ("pel-count", length(view, group.pending)?),
        ("pending", pending),
        ("consumers", consumers),
    ]);
    Ok(map(fields))
}

fn full_consumer(view: &mut View<'_>, group: &Group, consumer: Consumer, count: u64) -> Answer {
    let pending = array_of(consumer.pending_ids.range(view, 0..count, false)?, |item| {
        let PendingEntry { id, delivered_ms, deliveries, .. } = group.resolve(view, &item)?;
        Ok(Reply::Array(vec![id.into(), Reply::Int(delivered_ms as i64), Reply::Int(deliveries)]))
    })?;
    Ok(map([
        ("name", Reply::Bulk(consumer.name)),
        ("seen-time", Reply::Int(consumer.seen_ms as i64)),
        ("pel-count", length(view, consumer.pending_ids)?),
        ("pending", pending),
    ]))
}

fn progress(ordinals: &Ordinals<'_>, group: &Group) -> [(&'static str, Reply); 3] {
    [
        ("last-delivered-id", group.last_delivered_id.into()),
        ("entries-read", group.entries_read.map_or(Reply::Null, Reply::Int)),
        ("lag", ordinals.lag(group).map_or(Reply::Null, Reply::Int)),
    ]
}

fn length(view: &mut View<'_>, tree: Tree) -> Answer {
    Ok(Reply::Int(tree.len(view)? as i64))
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Bulk(name.into()), value)).collect())
}
