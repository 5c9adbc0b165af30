//! Parts of a hash, set or sorted set: random members, and the steps of a scan.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Member,
    members::{BY_NAME, Form, Members, name_item},
    score_of, score_value,
    work::Step,
};
use crate::{
    Answer, Failure,
    arguments::is,
    number::{shortest, whole},
    reply::Reply,
    tree::{DAMAGED, Item},
    value::CollectionKind,
    view::View,
};

/// Most members that are drawn with repetition, since the response is in memory.
const REPEATED_MAX: u64 = 65_536;
/// Members that a step of a scan visits without `COUNT`.
pub(crate) const SCANNED_DEFAULT: usize = 10;
/// Members and bytes after which a step of a scan ends, whatever its `COUNT`.
const SCANNED_MAX: usize = 10_000;
const SCANNED_BYTES_MAX: usize = 1 << 20;
/// Most members that a scan returns at once, whatever its `COUNT`. Redis does the same for its compact encodings.
const SCANNED_AT_ONCE_MAX: u64 = 512;
/// Number of items whose reading in order costs as much as one descent.
pub(super) const ITEMS_PER_DESCENT: u64 = 16;

/// Draws `count` distinct members. A negative count draws that many with repetition.
pub(crate) fn random_members(
    view: &mut View<'_>,
    members: &Members<'_>,
    count: i64,
) -> Result<Vec<Member>, Failure> {
    let ranks = random_ranks(view, members.len(), count)?;
    if let Form::Paged(collection) = members.form
        && members.due == 0
        && (ranks.len() as u64) < members.len() / ITEMS_PER_DESCENT
    {
        let items = ranks.into_iter().map(|rank| collection.tree(BY_NAME).get(view, rank as u64));
        return items.map(|item| item.map(|item| (item.name, item.value))).collect();
    }
    if let Some(live) = members.search_live(view, ranks.iter().copied())? {
        return Ok(live);
    }
    let all = members.unordered(view)?;
    ranks.into_iter().map(|rank| all.get(rank).cloned().ok_or(DAMAGED)).collect()
}

fn random_ranks(view: &mut View<'_>, length: u64, count: i64) -> Result<Vec<usize>, Failure> {
    let repeats = count < 0 && length > 0;
    let count = if repeats { count.unsigned_abs() } else { count.unsigned_abs().min(length) };
    if repeats && count > REPEATED_MAX {
        return Err(Failure::known("ERR value is out of range"));
    }
    Step::SortMember.charge(view, count)?;
    let (length, count) = (length as usize, count as usize);
    if repeats {
        return Ok((0..count).map(|_| view.chance(length)).collect());
    }
    // A Fisher-Yates shuffle that stores only the ranks which have moved.
    let mut moved = BTreeMap::new();
    let ranks = (length - count..length).rev().map(|last| {
        let (drawn, replacement) = (view.chance(last + 1), moved.get(&last).copied().unwrap_or(last));
        moved.insert(drawn, replacement).unwrap_or(drawn)
    });
    Ok(ranks.collect())
}

/// `HSCAN`, `SSCAN` or `ZSCAN`: `key cursor [MATCH pattern] [COUNT count]`, and `[NOVALUES]` for a hash.
pub(crate) fn scan(view: &mut View<'_>, arguments: &[Bytes], kind: CollectionKind) -> Answer {
    let cursor = std::str::from_utf8(&arguments[2]).ok().and_then(|text| text.parse::<u64>().ok());
    let cursor = cursor.ok_or(Failure::known("ERR invalid cursor"))?;
    let members = Members::open(view, &arguments[1], kind)?;
    let (mut pattern, mut count, mut has_values) = (None, SCANNED_DEFAULT, true);
    // Redis reads no option for a missing key.
    let mut options = if members.len() == 0 { &[] } else { &arguments[3..] };
    while !options.is_empty() {
        options = match options {
            [name, rest @ ..] if kind == CollectionKind::Hash && is(name, "novalues") => {
                has_values = false;
                rest
            }
            [name, text, rest @ ..] if is(name, "match") => {
                pattern = Some(text);
                rest
            }
            [name, text, rest @ ..] if is(name, "count") => {
                count =
                    usize::try_from(whole(text)?).ok().filter(|count| *count > 0).ok_or(Failure::SYNTAX)?;
                rest
            }
            _ => return Err(Failure::SYNTAX),
        };
    }
    let (visited, next) = scan_step(view, &members, cursor, count.min(SCANNED_MAX))?;
    let mut found = Vec::new();
    for (name, value) in visited {
        if let Some(pattern) = pattern
            && !view.matches(pattern, &name)?
        {
            continue;
        }
        found.push(Reply::Bulk(name));
        match kind {
            CollectionKind::Hash if has_values => found.push(Reply::Bulk(value)),
            CollectionKind::SortedSet => found.push(Reply::text(shortest(score_of(&value)?))),
            _ => {}
        }
    }
    Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(found)]))
}

/// The size of a step that must pass all items to find its own. It has at least 1 % of them, up to 1,000, so that a
/// scan with a small `COUNT` needs few passes.
pub(crate) fn unindexed_step(count: usize, items: usize) -> usize {
    count.max((items / 100).min(1_000))
}

/// The members from a cursor on, and the next cursor. The cursor has the same meaning in each form of a collection.
fn scan_step(
    view: &mut View<'_>,
    members: &Members<'_>,
    cursor: u64,
    count: usize,
) -> Result<(Vec<Member>, u64), Failure> {
    let is_at_once = cursor == 0 && members.len() <= SCANNED_AT_ONCE_MAX.max(count as u64);
    match members.form {
        Form::Paged(collection) if collection.journal.is_none() || !is_at_once => {
            let tree = collection.tree(BY_NAME);
            let mut items = tree.cursor(tree.rank(view, cursor, b"")?..u64::MAX, false);
            let (visited, next) = take_step(cursor, count, || items.next(view))?;
            Ok((members.without_due(view, visited)?, next))
        }
        _ if !is_at_once => {
            let all = members.unordered(view)?;
            view.charge_bytes(all.iter().map(|(name, _)| name.len()).sum())?;
            let count = unindexed_step(count, all.len());
            let mut items =
                Vec::from_iter(all.into_iter().map(name_item).filter(|item| item.number >= cursor));
            Step::CopyMember.charge(view, items.len() as u64)?;
            items.sort_by_key(|item| item.number);
            let mut items = items.into_iter();
            take_step(cursor, count, || Ok(items.next()))
        }
        _ if members.kind == CollectionKind::SortedSet => {
            let all = members.by_rank(view, 0..u64::MAX, false)?;
            Ok((all.into_iter().map(|(name, score)| (name, score_value(score))).collect(), 0))
        }
        _ => Ok((members.all(view)?, 0)),
    }
}

/// Takes items in the order of their hashes. A step never ends between members with the same hash.
fn take_step(
    cursor: u64,
    count: usize,
    mut next: impl FnMut() -> Result<Option<Item>, Failure>,
) -> Result<(Vec<Member>, u64), Failure> {
    let (mut visited, mut bytes, mut last) = (Vec::new(), 0, cursor);
    while let Some(item) = next()? {
        if item.number > last && (visited.len() >= count || bytes >= SCANNED_BYTES_MAX) {
            return Ok((visited, item.number));
        }
        (bytes, last) = (bytes + item.name.len() + item.value.len(), item.number);
        visited.push((item.name, item.value));
    }
    Ok((visited, 0))
}
