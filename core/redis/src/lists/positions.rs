//! Commands that address the elements of a list by position or by value.

use std::ops::Range;

use bytes::Bytes;

use super::{End, List, item, natural};
use crate::{
    Answer, Failure, Reply, View,
    arguments::{is, span},
    number::whole,
};

impl List {
    /// Positions from one index to another. Negative indexes count from the right.
    fn span(self, start: i64, end: i64) -> Option<Range<u64>> {
        span(start, end, self.len() as usize).map(|span| span.start as u64..span.end as u64)
    }

    fn position(self, index: i64) -> Option<u64> {
        self.span(index, index).map(|span| span.start)
    }

    /// Positions of the first `count` occurrences of an element among the `depth` elements at one end.
    fn search(
        self,
        view: &mut View<'_>,
        element: &Bytes,
        from: End,
        count: u64,
        depth: u64,
    ) -> Result<Vec<u64>, Failure> {
        let mut positions = self.outermost(from, depth);
        let mut cursor = self.tree().cursor(positions.clone(), from == End::Right);
        let mut found = Vec::new();
        while (found.len() as u64) < count
            && let Some(item) = cursor.next(view)?
        {
            let position = if from == End::Left { positions.next() } else { positions.next_back() };
            found.extend(position.filter(|_| item.value == element));
        }
        Ok(found)
    }
}

/// The end at which a search with this signed count or rank begins.
fn origin(signed: i64) -> End {
    if signed < 0 { End::Right } else { End::Left }
}

fn unlimited_if_zero(limit: u64) -> u64 {
    if limit == 0 { u64::MAX } else { limit }
}

/// `LLEN key`
pub(crate) fn llen(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Int(List::open(view, &arguments[1])?.map_or(0, List::len) as i64))
}

/// `LINDEX key index`
pub(crate) fn lindex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let Some(list) = List::open(view, &arguments[1])? else { return Ok(Reply::Null) };
    let Some(position) = list.position(whole(&arguments[2])?) else { return Ok(Reply::Null) };
    Ok(Reply::Bulk(list.tree().get(view, position)?.value))
}

/// `LSET key index element`
pub(crate) fn lset(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let list = List::open(view, &arguments[1])?.ok_or(Failure::NO_SUCH_KEY)?;
    let position = list.position(whole(&arguments[2])?).ok_or(Failure::known("ERR index out of range"))?;
    list.tree().replace(view, position, &item(&arguments[3]))?;
    list.save(view, &arguments[1])?;
    Ok(Reply::OK)
}

/// `LRANGE key start stop`
pub(crate) fn lrange(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (start, end) = (whole(&arguments[2])?, whole(&arguments[3])?);
    let Some(list) = List::open(view, &arguments[1])? else { return Ok(Reply::Array(Vec::new())) };
    let items = list.tree().range(view, list.span(start, end).unwrap_or_default(), false)?;
    Ok(Reply::Array(items.into_iter().map(|item| Reply::Bulk(item.value)).collect()))
}

/// `LTRIM key start stop`
pub(crate) fn ltrim(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (key, start, end) = (&arguments[1], whole(&arguments[2])?, whole(&arguments[3])?);
    let Some(mut list) = List::open(view, key)? else { return Ok(Reply::OK) };
    if let Some(kept) = list.span(start, end) {
        list.remove(view, kept.end..list.len())?;
        list.remove(view, 0..kept.start)?;
        list.save(view, key)?;
    } else {
        view.remove(key);
    }
    Ok(Reply::OK)
}

/// `LINSERT key BEFORE|AFTER pivot element`
pub(crate) fn linsert(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let is_after = is(&arguments[2], "after");
    if !is_after && !is(&arguments[2], "before") {
        return Err(Failure::SYNTAX);
    }
    let Some(mut list) = List::open(view, &arguments[1])? else { return Ok(Reply::Int(0)) };
    let Some(pivot) = list.search(view, &arguments[3], End::Left, 1, u64::MAX)?.pop() else {
        return Ok(Reply::Int(-1));
    };
    list.insert(view, pivot + u64::from(is_after), [&arguments[4]])?;
    list.save(view, &arguments[1])?;
    Ok(Reply::Int(list.len() as i64))
}

/// `LREM key count element`
pub(crate) fn lrem(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let count = whole(&arguments[2])?;
    let Some(mut list) = List::open(view, &arguments[1])? else { return Ok(Reply::Int(0)) };
    let limit = unlimited_if_zero(count.unsigned_abs());
    let mut found = list.search(view, &arguments[3], origin(count), limit, u64::MAX)?;
    found.sort_unstable();
    // Removal from the right keeps the remaining positions valid.
    for run in found.chunk_by(|left, right| left + 1 == *right).rev() {
        list.remove(view, run[0]..run[0] + run.len() as u64)?;
    }
    if !found.is_empty() {
        list.save(view, &arguments[1])?;
    }
    Ok(Reply::count(found.len()))
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`
pub(crate) fn lpos(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut rank, mut count, mut depth) = (1, None, 0);
    for option in arguments[3..].chunks(2) {
        match option {
            [name, value] if is(name, "rank") => rank = whole(value)?,
            [name, value] if is(name, "count") => {
                count = Some(natural(value, "ERR COUNT can't be negative")?)
            }
            [name, value] if is(name, "maxlen") => depth = natural(value, "ERR MAXLEN can't be negative")?,
            _ => return Err(Failure::SYNTAX),
        }
        if rank == 0 {
            return Err(Failure::known(
                "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                 negative to start from the end of the list",
            ));
        }
    }
    let skipped = rank.unsigned_abs() - 1;
    let limit = count.map_or(1, unlimited_if_zero).saturating_add(skipped);
    let found = match List::open(view, &arguments[1])? {
        Some(list) => list.search(view, &arguments[2], origin(rank), limit, unlimited_if_zero(depth))?,
        None => Vec::new(),
    };
    let mut found = found.into_iter().skip(skipped as usize).map(|position| Reply::Int(position as i64));
    Ok(if count.is_some() { Reply::Array(found.collect()) } else { found.next().unwrap_or(Reply::Null) })
}
