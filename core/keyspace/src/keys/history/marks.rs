//! Time marks: the wall-clock times of a group's revisions (`core/node/src/raft/README.md`).
//!
//! A leader puts a mark on an entry that may change keys, unless its last mark is younger than [`MARK_SPAN_MS`]. Every
//! change between two marks was therefore accepted before the end of the first mark's span. Marks are searched in the
//! order of the log, so a wall clock that jumps back cannot make a later change seem earlier.
//!
//! The marks are rows with reserved keys. After the prefix:
//!
//! - `b`, `m` and the mark's number (8 bytes, big-endian): a [`Mark`], as three numbers (8 bytes each, little-endian);
//! - `b`, `n`: the number of the next mark (8 bytes, little-endian).

use prost::Message;
use storage::{ReadRows, StoreError, history::corrupt};
use types::GroupId;
use types::rows::{ClockRow, RaftRow};

use super::compact::floor;
use crate::rows::records::Records;

/// Time after a mark in which a leader accepts changes without another mark, in milliseconds. It is part of the effect
/// of a marked entry.
pub const MARK_SPAN_MS: u64 = 500;
/// Number of the newest marks that are never joined. They cover more than an hour of constant writes. Each doubling of
/// the number of marks in the history adds half as many rows. It must be a power of two.
pub const MARKS_UNJOINED: u64 = 8_192;
/// Most marks that a new mark removes. Compaction removes marks too, but only while it has events to remove.
pub(crate) const REMOVED_BY_MARK_MAX: usize = 2;

/// The changes between two marked entries.
#[derive(Clone, Copy)]
struct Mark {
    /// The group's revision before the changes.
    revision: u64,
    /// Time of the marked entry, in milliseconds since the Unix epoch.
    from_ms: u64,
    /// A time before which all the changes were accepted.
    until_ms: u64,
}

impl Mark {
    fn encode(self) -> Vec<u8> {
        [self.revision, self.from_ms, self.until_ms].map(u64::to_le_bytes).concat()
    }

    fn decode(group: GroupId, bytes: &[u8]) -> Result<Mark, StoreError> {
        let (&[revision, from_ms, until_ms], &[]) = bytes.as_chunks::<8>() else {
            return Err(corrupt(group, "a time mark is not three numbers"));
        };
        let [revision, from_ms, until_ms] = [revision, from_ms, until_ms].map(u64::from_le_bytes);
        Ok(Mark { revision, from_ms, until_ms })
    }
}

/// The revision of a group at a wall-clock time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RevisionAtTime {
    /// The group's newest revision.
    #[prost(uint64, tag = "1")]
    pub newest: u64,
    /// The newest revision that surely has no change from after the time. Before the first mark, nothing is sure, and
    /// this is the last revision without a mark.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The revision has every change from before this time, which is not after the requested time. `None` if the
    /// requested time is before the first mark.
    #[prost(uint64, optional, tag = "3")]
    pub as_of_ms: Option<u64>,
    /// Time of the first mark, if the group has marks.
    #[prost(uint64, optional, tag = "4")]
    pub first_mark_ms: Option<u64>,
    /// Whether later revisions have earlier times, because a wall clock jumped back.
    #[prost(bool, tag = "5")]
    pub is_ambiguous: bool,
}

/// Finds the revision at a time, which may be compacted.
pub(crate) fn revision_at(
    rows: &dyn ReadRows,
    group: GroupId,
    at_ms: u64,
) -> Result<RevisionAtTime, StoreError> {
    let marks = oldest(rows, group, usize::MAX)?;
    let mut later = marks.iter().map(|(_, mark)| mark).skip_while(|mark| mark.until_ms <= at_ms);
    let next = later.next();
    let newest = rows.state(group).revision;
    let first_mark_ms = marks.first().map(|(_, mark)| mark.from_ms);
    let as_of_ms = next.map_or(at_ms, |mark| mark.from_ms.min(at_ms));
    Ok(RevisionAtTime {
        newest,
        revision: next.map_or(newest, |mark| mark.revision),
        as_of_ms: first_mark_ms.is_some_and(|first_ms| first_ms <= at_ms).then_some(as_of_ms),
        first_mark_ms,
        is_ambiguous: later.any(|mark| mark.until_ms <= at_ms),
    })
}

/// Records the mark of an entry, before the entry's command runs.
pub(crate) fn record_mark(records: &mut Records<'_>, from_ms: u64) -> Result<(), StoreError> {
    let counter = records.get(&counter_key())?.map_or(Ok([0; 8]), |row| <[u8; 8]>::try_from(row.value));
    let number =
        u64::from_le_bytes(counter.map_err(|_| corrupt(records.group, "the time marks have no count"))?);
    let mark =
        Mark { revision: records.state.revision, from_ms, until_ms: from_ms.saturating_add(MARK_SPAN_MS) };
    records.put(&mark_key(number), mark.encode())?;
    records.put(&counter_key(), (number + 1).to_le_bytes().to_vec())?;
    join_older(records, number)?;
    remove_compacted_marks(records, REMOVED_BY_MARK_MAX)
}

/// Joins one old mark with its predecessor. A mark whose number ends with `k` zero bits is joined when it has
/// [`MARKS_UNJOINED`] × 2^`k` successors. The marks between it and the mark 2^`k` before it are joined by then.
fn join_older(records: &mut Records<'_>, newest: u64) -> Result<(), StoreError> {
    let step = newest.isolate_lowest_one();
    let number = newest.saturating_sub(step.saturating_mul(MARKS_UNJOINED));
    if number == 0 {
        return Ok(());
    }
    let key = mark_key(number);
    let earlier_key = mark_key(number - step);
    let (Some(row), Some(earlier)) = (records.get(&key)?, records.get(&earlier_key)?) else {
        return Ok(());
    };
    let mark = Mark::decode(records.group, &row.value)?;
    let earlier = Mark::decode(records.group, &earlier.value)?;
    let joined = Mark { until_ms: earlier.until_ms.max(mark.until_ms), ..earlier };
    records.put(&earlier_key, joined.encode())?;
    records.delete(&key).map(drop)
}

/// Removes up to `most` marks of compacted revisions. The newest such mark stays: it says since when the oldest
/// readable revisions exist.
pub(super) fn remove_compacted_marks(records: &mut Records<'_>, most: usize) -> Result<(), StoreError> {
    let marks = oldest(records.rows, records.group, most + 1)?;
    let readable = floor(records.rows, records.group)?.readable;
    let compacted = marks.partition_point(|(_, mark)| mark.revision < readable);
    for (key, _) in &marks[..compacted.saturating_sub(1)] {
        records.delete(key)?;
    }
    Ok(())
}

/// Number of a group's marks, counted one by one. Tests use it.
///
/// # Errors
/// If the store cannot be read.
pub fn count_marks(rows: &dyn ReadRows, group: GroupId) -> Result<usize, StoreError> {
    Ok(oldest(rows, group, usize::MAX)?.len())
}

/// The `most` oldest marks, after the keys of their rows.
fn oldest(rows: &dyn ReadRows, group: GroupId, most: usize) -> Result<Vec<(Vec<u8>, Mark)>, StoreError> {
    let mut marks = Vec::new();
    rows.scan(group, &mark_key(0), Some(&counter_key()), &mut |key, row| {
        marks.push(Mark::decode(group, &row.value).map(|mark| (key.to_vec(), mark)));
        marks.len() < most
    })?;
    marks.into_iter().collect()
}

fn mark_key(number: u64) -> Vec<u8> {
    RaftRow::Clock.key(&[&[ClockRow::TimeMark as u8], &number.to_be_bytes()])
}

fn counter_key() -> Vec<u8> {
    RaftRow::Clock.key(&[&[ClockRow::NextTimeMark as u8]])
}
