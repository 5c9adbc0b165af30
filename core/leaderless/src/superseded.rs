//! The list of superseded writes: writes that were made, and perhaps acknowledged, but that reads do not return because
//! a concurrent write was later.
//!
//! Guarantee G-SUPERSEDED: of two concurrent assignments to one place, the assignment that reads do not return is
//! listed. If later superseded writes fill the list ([`LISTED_MAX`]), it is counted instead.
//!
//! A replica lists the writes that its own merges supersede, in the same step. A replica that fetched values which a
//! peer had already merged gets those writes from its peers' lists: replicas report a digest of their lists, and a
//! replica whose digest differs requests the missing items. Lists merge like sets, so that they all converge.

use types::{Hlc, rows::LeaderlessRow};
use values::{
    HiddenAssignment, Stamp,
    codec::{CodecError, Reader, Writer, malformed},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::{
    record::{read_dot, read_key},
    rows::{ReplicaFailure, Rows},
    state::corrupt,
};

/// Maximum number of writes on the list. The earliest are dropped first.
pub const LISTED_MAX: u64 = 1_000;
/// Maximum length of the kept beginning of a superseded value, in bytes.
pub const KEPT_BYTES_MAX: usize = 1_024;
/// First byte of the keys of the list's rows.
const PREFIX: &[u8] = &[LeaderlessRow::Superseded as u8];

/// A write that reads do not return, because a concurrent write was later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupersededRecord {
    /// Key of the write.
    pub key: Vec<u8>,
    /// The field or member that it set; `None`: the value itself.
    pub part: Option<Vec<u8>>,
    /// Number and time of the write.
    pub write: Stamp,
    /// The latest known concurrent write, which reads returned instead.
    pub by: Stamp,
    /// The value that it set, up to [`KEPT_BYTES_MAX`] bytes of it.
    pub value: Vec<u8>,
    /// Length of the whole value, in bytes.
    pub value_bytes: u64,
    /// Digest of the whole value: XXH3, 128 bits.
    pub digest: u128,
}

impl SupersededRecord {
    fn new(key: &[u8], unread: HiddenAssignment) -> SupersededRecord {
        let HiddenAssignment { part, mut value, stamp: write, read: by } = unread;
        let (value_bytes, digest) = (value.len() as u64, xxh3_128(&value));
        value.truncate(KEPT_BYTES_MAX);
        SupersededRecord { key: key.to_vec(), part, write, by, value, value_bytes, digest }
    }

    /// Key of its row: ordered by time, so that the earliest are first.
    fn row(&self) -> Vec<u8> {
        let Stamp { at, dot } = self.write;
        let part = self.part.as_deref().map_or(0, xxh3_64);
        let numbers = [at.0, dot.actor, dot.counter, part].map(u64::to_be_bytes);
        [PREFIX, numbers.as_flattened()].concat()
    }

    /// The bytes in rows, messages and backups.
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Writer::default();
        to.bytes(&self.key);
        to.option(self.part.as_deref(), Writer::bytes);
        for Stamp { at, dot } in [self.write, self.by] {
            to.fixed(at.0);
            to.number(dot.actor);
            to.number(dot.counter);
        }
        to.bytes(&self.value);
        to.number(self.value_bytes);
        to.fixed((self.digest >> 64) as u64);
        to.fixed(self.digest as u64);
        to.0
    }

    /// Decodes what [`SupersededRecord::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are anything else.
    pub fn decode(data: &[u8]) -> Result<SupersededRecord, CodecError> {
        let mut from = Reader(data);
        let stamp = |from: &mut Reader<'_>| Ok(Stamp { at: Hlc(from.fixed()?), dot: read_dot(from)? });
        let superseded = SupersededRecord {
            key: read_key(&mut from)?,
            part: from.option(|from| Ok(from.bytes()?.to_vec()))?,
            write: stamp(&mut from)?,
            by: stamp(&mut from)?,
            value: from.bytes()?.to_vec(),
            value_bytes: from.number()?,
            digest: u128::from(from.fixed()?) << 64 | u128::from(from.fixed()?),
        };
        from.end()?;
        let kept = superseded.value.len() as u64 == superseded.value_bytes.min(KEPT_BYTES_MAX as u64);
        if kept && superseded.write < superseded.by {
            Ok(superseded)
        } else {
            Err(malformed("a superseded write"))
        }
    }
}

fn fingerprint(row: &[u8], entry: &[u8]) -> u64 {
    xxh3_64(&[row, entry].concat())
}

/// Summary of the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct List {
    /// Number of listed writes.
    pub len: u64,
    /// Digest of all listed writes: equal for equal lists.
    pub digest: u64,
    /// Number of writes for which the list had no room.
    pub dropped: u64,
}

impl List {
    pub fn open<R: Rows>(rows: &R, dropped: u64) -> Result<List, ReplicaFailure<R::Error>> {
        let mut list = List { dropped, ..List::default() };
        let mut count = |row: &[u8], entry: &[u8]| {
            list.len += 1;
            list.digest = list.digest.wrapping_add(fingerprint(row, entry));
            true
        };
        rows.scan(PREFIX, &mut count).map_err(ReplicaFailure::Rows)?;
        Ok(list)
    }

    /// Adds the writes that a merge has superseded in a key's value. Those in `before` were already superseded.
    pub fn merged<R: Rows>(
        &mut self,
        rows: &mut R,
        key: &[u8],
        before: &[HiddenAssignment],
        after: Vec<HiddenAssignment>,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        for unread in after.into_iter().filter(|unread| !before.contains(unread)) {
            let known = before.iter().any(|old| (&old.part, old.stamp) == (&unread.part, unread.stamp));
            self.add(rows, &SupersededRecord::new(key, unread), known)?;
        }
        Ok(())
    }

    /// Adds a write. A write that was listed before and has been dropped since stays dropped.
    pub fn add<R: Rows>(
        &mut self,
        rows: &mut R,
        write: &SupersededRecord,
        was_listed: bool,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let (row, entry) = (write.row(), write.encode());
        match rows.get(&row).map_err(ReplicaFailure::Rows)? {
            Some(old) => {
                let known = SupersededRecord::decode(&old).map_err(corrupt("a superseded write's row"))?;
                if known.by >= write.by {
                    return Ok(());
                }
                self.digest = self.digest.wrapping_sub(fingerprint(&row, &old));
            }
            None if was_listed => return Ok(()),
            None => self.len += 1,
        }
        self.digest = self.digest.wrapping_add(fingerprint(&row, &entry));
        rows.put(&row, entry);
        while self.len > LISTED_MAX {
            self.drop_first(rows)?;
        }
        Ok(())
    }

    fn drop_first<R: Rows>(&mut self, rows: &mut R) -> Result<(), ReplicaFailure<R::Error>> {
        let mut first = None;
        let mut take = |row: &[u8], entry: &[u8]| {
            first = Some((row.to_vec(), fingerprint(row, entry)));
            false
        };
        rows.scan(PREFIX, &mut take).map_err(ReplicaFailure::Rows)?;
        let (row, print) = first.expect("the list is as long as was counted");
        rows.delete(&row);
        self.len -= 1;
        self.digest = self.digest.wrapping_sub(print);
        self.dropped += 1;
        Ok(())
    }
}

/// A page of the list, the earliest write first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Writes, each with its position on the list.
    pub writes: Vec<(Vec<u8>, SupersededRecord)>,
    /// Whether there are more.
    pub more: bool,
    /// Number of writes that this replica listed or received, and for which the list had no room.
    pub dropped: u64,
}

/// Items of the list after position `after`, in up to about `bytes_max` bytes.
pub(crate) fn page<R: Rows>(
    rows: &R,
    list: &List,
    after: &[u8],
    bytes_max: usize,
) -> Result<Page, ReplicaFailure<R::Error>> {
    let mut page = Page { writes: Vec::new(), more: false, dropped: list.dropped };
    let mut bytes = 0;
    visit(rows, &mut |row, entry, write| {
        if &row[PREFIX.len()..] <= after {
            return true;
        }
        page.more = bytes >= bytes_max;
        if !page.more {
            bytes += entry.len();
            page.writes.push((row[PREFIX.len()..].to_vec(), write));
        }
        !page.more
    })?;
    Ok(page)
}

/// Summary of a replica's list, sent to request the missing items of a peer's list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListSummary {
    /// If the list is full, the position of its earliest item: there is no room for earlier writes. Empty otherwise.
    pub after: Vec<u8>,
    /// Fingerprints of the listed writes.
    pub prints: Vec<u64>,
}

pub(crate) fn listing<R: Rows>(rows: &R) -> Result<ListSummary, ReplicaFailure<R::Error>> {
    let mut listing = ListSummary::default();
    let mut first = None;
    let mut print = |row: &[u8], entry: &[u8]| {
        first.get_or_insert_with(|| row[PREFIX.len()..].to_vec());
        listing.prints.push(fingerprint(row, entry));
        true
    };
    rows.scan(PREFIX, &mut print).map_err(ReplicaFailure::Rows)?;
    let is_full = listing.prints.len() as u64 >= LISTED_MAX;
    listing.after = first.filter(|_| is_full).unwrap_or_default();
    Ok(listing)
}

/// Items that this replica lists and the peer does not, in up to about `bytes_max` bytes.
pub(crate) fn others<R: Rows>(
    rows: &R,
    ListSummary { after, mut prints }: ListSummary,
    bytes_max: usize,
) -> Result<Vec<SupersededRecord>, ReplicaFailure<R::Error>> {
    prints.sort_unstable();
    let (mut writes, mut bytes) = (Vec::new(), 0);
    visit(rows, &mut |row, entry, write| {
        if row[PREFIX.len()..] > after[..] && prints.binary_search(&fingerprint(row, entry)).is_err() {
            bytes += entry.len();
            writes.push(write);
        }
        bytes < bytes_max
    })?;
    Ok(writes)
}

pub(crate) type WriteVisitor<'a> = dyn FnMut(&[u8], &[u8], SupersededRecord) -> bool + 'a;

pub(crate) fn visit<R: Rows>(rows: &R, each: &mut WriteVisitor<'_>) -> Result<(), ReplicaFailure<R::Error>> {
    let mut damaged = None;
    let mut decoded = |row: &[u8], entry: &[u8]| match SupersededRecord::decode(entry) {
        Ok(write) => each(row, entry, write),
        Err(error) => {
            damaged = Some(corrupt("a superseded write's row")(error));
            false
        }
    };
    rows.scan(PREFIX, &mut decoded).map_err(ReplicaFailure::Rows)?;
    damaged.map_or(Ok(()), Err)
}
