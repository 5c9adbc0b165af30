//! Reads a stream, with its groups, consumers and pending entries, as the commands that create it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cli_support::failure::Failure;
use redis::Reply;

use super::{
    server::{Server, Words, all_words, items, parsed, tuple, unexpected, word, words},
    values::{Pager, ReadError, accepted},
};

/// The idle time for an entry that `XNACK` has released, so that every claim takes it: over 30 years.
const RELEASED_IDLE_MS: &str = "1000000000000";
/// Beginnings of warnings, which the streams' keys follow.
pub(super) const RELEASES_OMITTED: &str =
    "entries that XNACK has released now belong to a consumer with an empty name, in the streams";
pub(super) const PRODUCERS_OMITTED: &str = "the IDs of idempotent producers are not copied, in the streams";

pub(super) fn has_released_entries(commands: &[Words]) -> bool {
    commands.iter().any(|command| command[0] == "XCLAIM" && command[command.len() - 1] == RELEASED_IDLE_MS)
}

/// `description` is the reply of `XINFO STREAM`. `has_counters`: the source counts the added and the read entries, as
/// Redis does from version 7 on.
pub(super) async fn read(
    server: &mut Server,
    key: &Bytes,
    description: Reply,
    has_counters: bool,
) -> Result<Vec<Words>, ReadError> {
    let mut entries = BTreeMap::new();
    for (id, [_, fields]) in
        by_id(server, |from, count| words!["XRANGE", key, from, "+", "COUNT", count]).await?
    {
        entries.insert(id, all_words(fields)?);
    }
    let (groups, mut deleted) = read_groups(server, key, has_counters).await?;
    // Entries that a client has added since the description would contradict its last ID.
    let last_id = field(&description, "last-generated-id")?;
    let last = parse_id(&String::from_utf8_lossy(&last_id)).ok_or_else(|| unexpected("the last ID"))?;
    entries.retain(|id, _| *id <= last);
    // An entry stays pending after its deletion, but only an entry that exists can be claimed.
    deleted.retain(|id| !entries.contains_key(id));
    let (length, first) = (entries.len(), entries.keys().next().copied());
    entries.extend(deleted.iter().map(|id| (*id, words!["deleted", ""])));

    // The group only creates the stream, which may have no entries.
    let mut commands = vec![
        words!["XGROUP", "CREATE", key, "new", "0", "MKSTREAM"],
        words!["XGROUP", "DESTROY", key, "new"],
    ];
    commands
        .extend(entries.into_iter().map(|(id, fields)| [words!["XADD", key, id_text(id)], fields].concat()));
    commands.extend(groups);
    // Unlike `XDEL`, a trim leaves the highest deleted ID as it is. Each trim removes little, as a command must.
    let inner = first.map(|first| deleted.split_off(&first)).unwrap_or_default();
    let last_deleted = id_text(inner.range(..=last).next_back().copied().unwrap_or(0));
    commands.extend(inner.into_iter().map(|id| words!["XDEL", key, id_text(id)]));
    commands.extend(
        (0..deleted.len()).rev().map(|left| words!["XTRIM", key, "MAXLEN", (length + left).to_string()]),
    );
    let mut set_id = words!["XSETID", key, last_id];
    if has_counters {
        set_id.extend(words!["ENTRIESADDED", field(&description, "entries-added")?]);
        // A stream from a file of Redis 6 has not recorded its deletions, and `XSETID` cannot reset the ID.
        let recorded = field(&description, "max-deleted-entry-id")?;
        set_id
            .extend(["MAXDELETEDID".into(), if recorded == "0-0" { last_deleted.into() } else { recorded }]);
    }
    commands.push(set_id);
    Ok(commands)
}

/// The commands that create the groups, and the IDs of their pending entries.
async fn read_groups(
    server: &mut Server,
    key: &Bytes,
    has_counters: bool,
) -> Result<(Vec<Words>, BTreeSet<u128>), ReadError> {
    let (mut commands, mut pending_ids) = (Vec::new(), BTreeSet::new());
    for (name, group) in by_name(server, words!["XINFO", "GROUPS", key]).await? {
        let mut create = words!["XGROUP", "CREATE", key, name, field(&group, "last-delivered-id")?];
        if has_counters && let Ok(count) = field(&group, "entries-read") {
            create.extend(words!["ENTRIESREAD", count]);
        }
        commands.push(create);
        let consumers = by_name(server, words!["XINFO", "CONSUMERS", key, name]).await?;
        let (mut consumers, mut claims) = (BTreeSet::from_iter(consumers.into_keys()), Vec::new());
        let pending = by_id(server, |from, count| words!["XPENDING", key, name, from, "+", count]).await?;
        for (id, [_, consumer, idle_ms, deliveries]) in pending {
            let claim = words!["XCLAIM", key, name, word(&consumer)?, "0", id_text(id), "FORCE", "JUSTID"];
            // A released entry has the idle time -1, and an empty name that is none of the group's consumers.
            let idle_ms =
                if parsed::<i64>(&idle_ms)? < 0 { RELEASED_IDLE_MS.into() } else { word(&idle_ms)? };
            consumers.insert(word(&consumer)?);
            // The comparison ignores the last word.
            claims.push([claim, words!["RETRYCOUNT", word(&deliveries)?, "IDLE", idle_ms]].concat());
            pending_ids.insert(id);
        }
        commands
            .extend(consumers.iter().map(|consumer| words!["XGROUP", "CREATECONSUMER", key, name, consumer]));
        commands.extend(claims);
    }
    Ok((commands, pending_ids))
}

/// All pages of a list whose items begin with their IDs. `page` takes the first ID and a count.
async fn by_id<const N: usize>(
    server: &mut Server,
    page: impl Fn(String, String) -> Words,
) -> Result<Vec<(u128, [Reply; N])>, ReadError> {
    let (mut all, mut next, mut pager) = (Vec::new(), Some(0), Pager::new());
    while let Some(from) = next.take() {
        let (found, count) = pager.read(server, |count| page(id_text(from), count.to_string())).await?;
        for (number, item) in (1..).zip(items(found)?) {
            let item: [Reply; N] = tuple(item)?;
            let id = parse_id(&parsed::<String>(&item[0])?).ok_or_else(|| unexpected("an entry's ID"))?;
            next = id.checked_add(1).filter(|_| number >= count);
            all.push((id, item));
        }
    }
    Ok(all)
}

async fn by_name(server: &mut Server, command: Words) -> Result<BTreeMap<Bytes, Reply>, ReadError> {
    let descriptions = items(accepted(server.attempt(command).await?)?)?;
    descriptions.into_iter().map(|description| Ok((field(&description, "name")?, description))).collect()
}

pub(super) fn field(description: &Reply, name: &str) -> Result<Bytes, Failure> {
    let Reply::Array(pairs) = description else { return Err(unexpected(name)) };
    let pair =
        pairs.as_chunks::<2>().0.iter().find(|pair| matches!(&pair[0], Reply::Bulk(found) if found == name));
    word(&pair.ok_or_else(|| unexpected(name))?[1])
}

fn parse_id(text: &str) -> Option<u128> {
    let (ms, sequence) = text.split_once('-')?;
    Some((u128::from(ms.parse::<u64>().ok()?) << 64) | u128::from(sequence.parse::<u64>().ok()?))
}

fn id_text(id: u128) -> String {
    format!("{}-{}", id >> 64, id as u64)
}
