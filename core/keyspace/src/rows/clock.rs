//! The shard's clock in the replicated state, and the times that are recorded on it.
//!
//! Nothing here measures time. A leader stamps entries with its reading of the clock, and applying an entry records the
//! stamp. `core/node/src/raft/README.md` has the method and the reasons.
//!
//! The records are rows with reserved keys. Each has two numbers (8 bytes each, little-endian). After the prefix:
//!
//! - `b`: the last [`Stamp`];
//! - `b`, `d`: the [`DeadlineClock`];
//! - `b`, `o` and the index of an entry (8 bytes, big-endian): an [`Outage`];
//! - `b`, `r` and the index of an entry (8 bytes, big-endian): a [`RevisionAge`].

use prost::Message;
use storage::{ReadRows, StoreError};
use types::GroupId;
use types::rows::{ClockRow, RaftRow};

use super::records::keys_in;
use super::records::{Records, invalid_record};

const OUTAGES: Series = Series { row: ClockRow::Outage, rows_max: OUTAGES_MAX };
const REVISION_AGES: Series = Series { row: ClockRow::RevisionAge, rows_max: REVISION_AGES_MAX };
/// Number of outages that a shard keeps.
pub const OUTAGES_MAX: usize = 16;
/// Number of ages of revisions that a shard keeps.
pub(crate) const REVISION_AGES_MAX: usize = 64;

/// A reading of the clock in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The reading, in milliseconds.
    pub now_ms: u64,
    /// Term of the entry.
    pub term: u64,
}

/// A time in which the shard had no leader.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Outage {
    /// The last sign of the earlier leader, on the shard's clock.
    #[prost(uint64, tag = "1")]
    pub from_ms: u64,
    /// The time at which the next leader began to serve.
    #[prost(uint64, tag = "2")]
    pub to_ms: u64,
}

impl Outage {
    /// The last part of a lease's life, which an outage does not shorten: its holder cannot renew it meanwhile.
    pub const GRACE_MS: u64 = 10_000;
}

/// The clock of the deadlines of keys and fields. It is the shard's clock plus the time that this clock has lost while
/// replicas were down. Written from cluster version 13 on.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DeadlineClock {
    /// The lead over the shard's clock, in milliseconds. It only rises.
    #[prost(uint64, tag = "1")]
    pub lead_ms: u64,
    /// An upper bound of the time of day minus the shard's clock; [`u64::MAX`] if the leader knew no bound. A leader
    /// that finds a larger difference knows that the shard's clock has lost the excess.
    #[prost(uint64, tag = "2")]
    pub origin_ms: u64,
}

impl DeadlineClock {
    /// The latest time of day at which the shard's clock shows `clock_ms`.
    pub fn wall_ms_at(self, clock_ms: u64) -> Option<u64> {
        self.origin_ms.checked_add(clock_ms).filter(|wall_ms| *wall_ms < u64::MAX)
    }
}

/// A revision, and a time at which it already existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionAge {
    /// The time on the shard's clock.
    pub at_ms: u64,
    /// The revision.
    pub revision: u64,
}

/// The stamp of the last stamped entry that a group has applied.
///
/// # Errors
/// If the store cannot be read, or the record is invalid.
pub fn stamp(rows: &dyn ReadRows, group: GroupId) -> Result<Option<Stamp>, StoreError> {
    let row = rows.get(group, &RaftRow::Clock.key(&[]))?;
    row.map(|row| decode_pair(group, &row.value).map(|[now_ms, term]| Stamp { now_ms, term })).transpose()
}

/// The clock of a group's deadlines; `None` until a leader has recorded it.
///
/// # Errors
/// If the store cannot be read, or the record is invalid.
pub fn deadline_clock(rows: &dyn ReadRows, group: GroupId) -> Result<Option<DeadlineClock>, StoreError> {
    let pair = rows.get(group, &deadline_clock_key())?.map(|row| decode_pair(group, &row.value));
    Ok(pair.transpose()?.map(|[lead_ms, origin_ms]| DeadlineClock { lead_ms, origin_ms }))
}

/// The clock of a group's deadlines when the shard's clock shows `clock_ms`.
///
/// # Errors
/// As [`deadline_clock`].
pub fn of_deadlines(rows: &dyn ReadRows, group: GroupId, clock_ms: u64) -> Result<u64, StoreError> {
    Ok(clock_ms.saturating_add(lead_ms(rows, group)?))
}

pub(crate) fn lead_ms(rows: &dyn ReadRows, group: GroupId) -> Result<u64, StoreError> {
    Ok(deadline_clock(rows, group)?.map_or(0, |clock| clock.lead_ms))
}

fn deadline_clock_key() -> Vec<u8> {
    RaftRow::Clock.key(&[&[ClockRow::Deadlines as u8]])
}

/// The newest outages of a group, oldest first.
///
/// # Errors
/// If the store cannot be read, or a record is invalid.
pub fn outages(rows: &dyn ReadRows, group: GroupId) -> Result<Vec<Outage>, StoreError> {
    OUTAGES.read(rows, group, |[from_ms, to_ms]| Outage { from_ms, to_ms })
}

/// The newest recorded ages of a group's revisions, oldest first.
///
/// # Errors
/// If the store cannot be read, or a record is invalid.
pub fn revision_ages(rows: &dyn ReadRows, group: GroupId) -> Result<Vec<RevisionAge>, StoreError> {
    REVISION_AGES.read(rows, group, |[at_ms, revision]| RevisionAge { at_ms, revision })
}

pub(crate) fn record_stamp(
    records: &mut Records<'_>,
    Stamp { now_ms, term }: Stamp,
) -> Result<(), StoreError> {
    records.put(&RaftRow::Clock.key(&[]), encode_pair([now_ms, term]))
}

/// Records the times that the entry at `index` brings.
pub(crate) fn record_times(
    records: &mut Records<'_>,
    index: u64,
    outage: Option<Outage>,
    deadlines: Option<DeadlineClock>,
    age: Option<RevisionAge>,
) -> Result<(), StoreError> {
    if let Some(Outage { from_ms, to_ms }) = outage {
        OUTAGES.push(records, index, [from_ms, to_ms])?;
    }
    if let Some(DeadlineClock { lead_ms, origin_ms }) = deadlines {
        records.put(&deadline_clock_key(), encode_pair([lead_ms, origin_ms]))?;
    }
    age.map_or(Ok(()), |age| REVISION_AGES.push(records, index, [age.at_ms, age.revision]))
}

/// Records in the order of their entries, of which only the newest are kept.
#[derive(Clone, Copy)]
struct Series {
    row: ClockRow,
    rows_max: usize,
}

impl Series {
    fn key(self, suffix: &[u8]) -> Vec<u8> {
        RaftRow::Clock.key(&[&[self.row as u8], suffix])
    }

    fn end(self) -> Vec<u8> {
        RaftRow::Clock.key(&[&[self.row as u8 + 1]])
    }

    fn push(self, records: &mut Records<'_>, index: u64, pair: [u64; 2]) -> Result<(), StoreError> {
        let keys = keys_in(records.rows, records.group, (&self.key(&[]), &self.end()), 0)?;
        for key in keys.iter().rev().skip(self.rows_max - 1) {
            records.delete(key)?;
        }
        records.put(&self.key(&index.to_be_bytes()), encode_pair(pair))
    }

    fn read<T>(
        self,
        rows: &dyn ReadRows,
        group: GroupId,
        item: impl Fn([u64; 2]) -> T,
    ) -> Result<Vec<T>, StoreError> {
        let mut items = Vec::new();
        rows.scan(group, &self.key(&[]), Some(&self.end()), &mut |_, row| {
            items.push(decode_pair(group, &row.value).map(&item));
            true
        })?;
        items.into_iter().collect()
    }
}

fn encode_pair(pair: [u64; 2]) -> Vec<u8> {
    pair.map(u64::to_le_bytes).concat()
}

fn decode_pair(group: GroupId, bytes: &[u8]) -> Result<[u64; 2], StoreError> {
    match bytes.as_chunks::<8>() {
        (&[first, second], []) => Ok([first, second].map(u64::from_le_bytes)),
        _ => Err(invalid_record(group, "a record of the clock")),
    }
}
