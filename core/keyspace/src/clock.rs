//! The shard's clock in the replicated state, and the times that are recorded on it.
//!
//! Nothing here measures time. A leader stamps entries with its reading of the clock, and applying an entry records the
//! stamp. `docs/internals/shard-clock.md` has the method and the reasons.
//!
//! The records are rows with reserved keys. Each has two numbers (8 bytes each, little-endian). After the prefix:
//!
//! - `b`: the last [`Stamp`];
//! - `b`, `d`: the [`DeadlineClock`];
//! - `b`, `o` and the index of an entry (8 bytes, big-endian): an [`Outage`];
//! - `b`, `r` and the index of an entry (8 bytes, big-endian): a [`RevisionAge`].

use prost::Message;
use storage::{GroupState, ReadRows, StoreError, WriteRows};
use types::{
    GroupId, LeaseId, LogPosition,
    rows::{ClockRow, RaftRow},
};

use crate::{
    codec::{COMMAND, DecodeError, FORMAT_VERSION, encode, kind, strict},
    lease::Records,
    program, records,
};

const OUTAGES: Series = Series { row: ClockRow::Outage, rows_max: OUTAGES_MAX };
const REVISION_AGES: Series = Series { row: ClockRow::RevisionAge, rows_max: 64 };

/// Number of outages that a shard remembers.
pub const OUTAGES_MAX: usize = 16;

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

/// The time after which no promise for a lease lasts.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaseEnd {
    /// The lease.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Index of the entry that granted the lease, or 0 for the lease of a deadline. A later lease with the same ID is
    /// not changed.
    #[prost(uint64, tag = "2")]
    pub granted: u64,
    /// The time on the shard's clock. It only replaces an earlier time.
    #[prost(uint64, tag = "3")]
    pub ends_ms: u64,
}

/// A leader's entry that records the clock, and times on it. The entry has no command and no outcome, so no client can
/// send it. Written from cluster version 7 on.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClockEntry {
    /// The leader's reading of the clock, in milliseconds.
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
    /// The outage that this leader ended.
    #[prost(message, optional, tag = "2")]
    pub outage: Option<Outage>,
    /// A revision that exists at `now_ms`.
    #[prost(uint64, optional, tag = "3")]
    pub revision: Option<u64>,
    /// New ends of leases.
    #[prost(message, repeated, tag = "4")]
    pub leases: Vec<LeaseEnd>,
    /// The clock of deadlines from this entry on.
    #[prost(message, optional, tag = "5")]
    pub deadlines: Option<DeadlineClock>,
}

impl ClockEntry {
    /// The data of the log entry.
    pub fn to_entry(&self) -> Vec<u8> {
        encode(kind::CLOCK, self)
    }

    /// Decodes what [`ClockEntry::to_entry`] wrote. `None` for an entry of another kind.
    pub fn from_entry(data: &[u8]) -> Option<Result<ClockEntry, DecodeError>> {
        Some(strict(COMMAND, data.strip_prefix(&[FORMAT_VERSION, kind::CLOCK])?))
    }

    pub(crate) fn apply(
        self,
        rows: &mut dyn WriteRows,
        group: GroupId,
        state: &mut GroupState,
        position: LogPosition,
    ) -> Result<(), StoreError> {
        record_stamp(rows, group, state, Stamp { now_ms: self.now_ms, term: position.term })?;
        let mut records = Records { rows, group, state };
        if let Some(Outage { from_ms, to_ms }) = self.outage {
            OUTAGES.push(&mut records, position.index, [from_ms, to_ms])?;
        }
        if let Some(DeadlineClock { lead_ms, origin_ms }) = self.deadlines {
            records.put(&deadline_clock_key(), encode_pair([lead_ms, origin_ms]))?;
        }
        if let Some(revision) = self.revision {
            REVISION_AGES.push(&mut records, position.index, [self.now_ms, revision])?;
        }
        self.leases.iter().try_for_each(|end| match end.granted {
            0 => program::renew_deadline(records.rows, group, records.state, *end, self.now_ms),
            granted => records.extend(LeaseId(end.id), granted, end.ends_ms),
        })
    }
}

/// Whether the data of a log entry is a [`ClockEntry`].
pub fn is_clock_entry(data: &[u8]) -> bool {
    data.starts_with(&[FORMAT_VERSION, kind::CLOCK])
}

/// The reading of the clock in a log entry. `None` if the entry has none, or if the bytes are not an entry.
pub fn reading_in(data: &[u8]) -> Option<u64> {
    #[derive(Clone, PartialEq, Message)]
    struct ReadingOnlyBody {
        #[prost(uint64, optional, tag = "16")]
        clock_ms: Option<u64>,
    }
    match data {
        [FORMAT_VERSION, kind::ENTRY, body @ ..] => ReadingOnlyBody::decode(body).ok()?.clock_ms,
        _ => Some(ClockEntry::from_entry(data)?.ok()?.now_ms),
    }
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

impl Outage {
    /// The last part of a lease's life, which an outage does not shorten: its holder cannot renew it meanwhile.
    pub const GRACE_MS: u64 = 10_000;
}

/// The newest recorded ages of a group's revisions, oldest first.
///
/// # Errors
/// If the store cannot be read, or a record is invalid.
pub fn revision_ages(rows: &dyn ReadRows, group: GroupId) -> Result<Vec<RevisionAge>, StoreError> {
    REVISION_AGES.read(rows, group, |[at_ms, revision]| RevisionAge { at_ms, revision })
}

pub(crate) fn record_stamp(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    Stamp { now_ms, term }: Stamp,
) -> Result<(), StoreError> {
    records::put(rows, group, state, &RaftRow::Clock.key(&[]), encode_pair([now_ms, term]))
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
        let mut keys = Vec::new();
        records.rows.scan_meta(records.group, &self.key(&[]), Some(&self.end()), &mut |key, _| {
            keys.push(key.to_vec());
            true
        })?;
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
        _ => Err(StoreError::Corrupt {
            file: format!("the state of group {group}"),
            reason: "a record of the clock is not as this version writes it".to_owned(),
        }),
    }
}
