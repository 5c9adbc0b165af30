//! The first reading of a backup, which collects the facts that a record needs from later sections.

use std::collections::BTreeSet;

use backup::redis_records::{Page, RedisKey};
use backup::state_records::{ProvisionalEnd, ProvisionalStart};
use backup::{IdempotencyRecord, Kind, Lease, LeaseTime, Row, Section, Shard, ShardContent, Subject};
use types::{
    LeaseId, Sharding,
    limits::{LEASE_KEYS_MAX, LEASES_MAX},
};
use xxhash_rust::xxh3::xxh3_128;

use super::index::{CollectionIndex, IndexEntry, IndexStorage};
use super::leases::{LeaseMoves, renamed_place};
use super::{DroppedData, ReshardError, RoutedSection, SectionSorter, router::Pass, streams::StreamMoves};

/// The shard of a collection whose key is dropped.
pub(super) const NO_SHARD: u64 = u32::MAX as u64;
/// Most idempotency records whose copies are recognized here. The nodes merge the copies of further records.
const SEEN_RECORDS_MAX: usize = 1 << 22;
/// Most leased keys that are kept for messages.
const KEYS_NAMED: usize = 20;

/// The digests of the idempotency records so far. After an earlier move, every old shard has a copy of each.
#[derive(Debug, Default)]
pub(super) struct SeenRecords(BTreeSet<u128>);

impl SeenRecords {
    pub fn is_new(&mut self, record: &IdempotencyRecord) -> bool {
        let digest = xxh3_128(&[&record.fingerprint[..], &record.key[..]].concat());
        if self.0.len() < SEEN_RECORDS_MAX { self.0.insert(digest) } else { !self.0.contains(&digest) }
    }
}

/// The facts about one keyspace, for the sections that were added.
#[derive(Debug)]
pub struct Census {
    pub(super) from: Sharding,
    pub(super) to: Sharding,
    pub(super) dropped: DroppedData,
    /// The new shard of each collection. Old shards use the same numbers, so the position gives the new number.
    pub(super) collections: CollectionIndex,
    pub(super) leases: LeaseMoves,
    pub(super) streams: StreamMoves,
    /// The age of the youngest idempotency record.
    pub(super) youngest_ms: u64,
    /// The number and the size of the keys of each new shard.
    totals: Vec<(u64, u64)>,
    revision: u64,
    records: u64,
    seen: SeenRecords,
    leased_keys: u64,
    first_leased_keys: Vec<Vec<u8>>,
    has_redis_keys: bool,
    has_provisional_state: bool,
    /// The rank of the current shard in the backup, from 1, and its number.
    source: u64,
    shard: u32,
    /// The collection whose pages are being read, and their size.
    collection: Option<(u64, u64)>,
}

impl Census {
    /// Begins with no sections, and an empty `storage`.
    pub fn new(from: Sharding, to: Sharding, dropped: DroppedData, storage: Box<dyn IndexStorage>) -> Census {
        Census {
            from,
            to,
            dropped,
            collections: CollectionIndex::new(storage),
            leases: LeaseMoves::default(),
            streams: StreamMoves::new(to.shards),
            youngest_ms: u64::MAX,
            totals: vec![(0, 0); to.shards as usize],
            revision: 0,
            records: 0,
            seen: SeenRecords::default(),
            leased_keys: 0,
            first_leased_keys: Vec::new(),
            has_redis_keys: false,
            has_provisional_state: false,
            source: 0,
            shard: 0,
            collection: None,
        }
    }

    /// Adds the keyspace's next section, which [`backup::Contents`] has accepted.
    pub fn add(&mut self, section: &Section) -> Result<(), ReshardError> {
        if section.kind() != Kind::Pages {
            self.end_collection()?;
        }
        match section.kind() {
            Kind::Shard => {
                let head: Shard = section.record()?;
                self.source += 1;
                self.shard = head.shard;
                self.revision = self.revision.max(head.revision);
                self.leases.add_head(&head, self.from.shards);
            }
            Kind::Leases | Kind::Times => self.add_leases(section)?,
            Kind::Rows => {
                for row in section.records::<Row>() {
                    self.add_key(row?, None);
                }
            }
            Kind::Pages => {
                for page in section.records::<Page>() {
                    let page = page?;
                    if self.collection.is_some_and(|(number, _)| number != page.collection) {
                        self.end_collection()?;
                    }
                    self.collection.get_or_insert((page.collection, 0)).1 += page.bytes.len() as u64;
                }
            }
            Kind::RedisKeys => section.records().try_for_each(|key| self.add_redis_key(key?))?,
            Kind::Once if !self.dropped.idempotency_keys => {
                for record in section.records::<IdempotencyRecord>() {
                    let record = record?;
                    self.records += u64::from(self.seen.is_new(&record));
                    self.youngest_ms = self.youngest_ms.min(record.age_ms);
                }
            }
            Kind::ProvisionalStart => self.has_provisional_state = true,
            kind if kind.subject() == Subject::Streams && !self.dropped.streams => {
                self.streams.add(self.shard, section)?
            }
            _ => {}
        }
        Ok(())
    }

    /// Guests are left out, since the keys show where the new shards need them.
    fn add_leases(&mut self, section: &Section) -> Result<(), ReshardError> {
        let leases = &mut self.leases;
        let is_own = |id| LeaseId(id).shard(self.from.shards) == self.shard;
        if section.kind() == Kind::Leases {
            section.records::<Lease>().flatten().filter(|it| is_own(it.id)).for_each(|it| leases.add(it));
        } else {
            section
                .records::<LeaseTime>()
                .flatten()
                .filter(|it| is_own(it.id))
                .for_each(|it| leases.add_time(it));
        }
        if (leases.granted.len() + leases.expiries.len()) as u64 > LEASES_MAX * u64::from(self.from.shards) {
            return Err(ReshardError::Inconsistent(format!("a shard has more than {LEASES_MAX} leases")));
        }
        Ok(())
    }

    /// Enters the current collection with its size. Its key replaces the size with the new shard.
    fn end_collection(&mut self) -> Result<(), ReshardError> {
        let Some((number, bytes)) = self.collection.take() else { return Ok(()) };
        self.collections.push((self.source, number), bytes)
    }

    fn add_redis_key(&mut self, key: RedisKey) -> Result<(), ReshardError> {
        self.has_redis_keys = true;
        let pages = key.collection.map_or(Ok(None), |number| self.collections.find((self.source, number)))?;
        let value = self.add_key(key.row, pages.map(|pages| pages.value)).map_or(NO_SHARD, u64::from);
        pages.map_or(Ok(()), |pages| self.collections.write(IndexEntry { value, ..pages }))
    }

    /// Returns the key's new shard; `None` if the key is dropped with its lease.
    fn add_key(&mut self, mut row: Row, page_bytes: Option<u64>) -> Option<u32> {
        if self.leases.expiries.contains_key(&row.lease) {
            self.has_redis_keys = true;
            row.lease = 0;
        } else if row.lease != 0 {
            self.leased_keys += 1;
            if self.first_leased_keys.len() < KEYS_NAMED {
                self.first_leased_keys.push(row.key.clone());
            }
            if self.dropped.leases {
                return None;
            }
        }
        if page_bytes.is_none()
            && let Some(copy) = renamed_place(&mut row, self.from, self.to)
        {
            self.count(&copy, 0);
            self.leases.renamed.insert(copy.key);
        }
        Some(self.count(&row, page_bytes.unwrap_or(0)))
    }

    fn count(&mut self, row: &Row, page_bytes: u64) -> u32 {
        let shard = self.to.shard_of(&row.key);
        let (keys, bytes) = &mut self.totals[shard as usize];
        *keys += 1;
        *bytes += (row.key.len() + row.value.len()) as u64 + page_bytes;
        if row.lease != 0 {
            *self.leases.keys.entry((row.lease, shard)).or_default() += 1;
        }
        shard
    }

    /// The number of the leases that clients have granted, the number of their keys, and the first keys.
    pub fn granted_leases(&self) -> (u64, u64, &[Vec<u8>]) {
        (self.leases.granted.len() as u64, self.leased_keys, &self.first_leased_keys)
    }

    /// A lease that would have more than [`LEASE_KEYS_MAX`] keys in a new shard, and the number of these keys.
    pub fn overfull_lease(&self) -> Option<(LeaseId, u64)> {
        let (&(id, _), &keys) = self.leases.keys.iter().find(|(_, keys)| **keys > LEASE_KEYS_MAX)?;
        Some((LeaseId(id), keys))
    }

    /// The totals of the new shards.
    pub fn shards(&self) -> Vec<ShardContent> {
        // The numbers of restored collections must be below the shard's revision.
        let revision = self.revision.max(self.collections.entries());
        let empty = ShardContent { revision, once: self.records, ..ShardContent::default() };
        let totals = (0..).zip(&self.totals);
        let mut shards = Vec::from_iter(totals.map(|(shard, &(keys, bytes))| ShardContent {
            shard,
            keys,
            bytes,
            ..empty
        }));
        self.routed_leases().for_each(|(shard, _)| shards[shard as usize].leases += 1);
        shards
    }

    fn routed_leases(&self) -> impl Iterator<Item = (u32, Lease)> {
        self.leases.routed(self.to.shards).filter(|_| !self.dropped.leases)
    }

    /// The further readings of the backup, each with its own [`crate::reshard::Router`].
    pub fn passes(&self) -> &'static [Pass] {
        if self.has_redis_keys { &[Pass::First, Pass::RedisKeys] } else { &[Pass::First] }
    }

    /// The sections before the first pass.
    pub fn first_sections(&self) -> Vec<RoutedSection> {
        let mut out = SectionSorter::default();
        let lease_floor = self.leases.floor;
        for ShardContent { shard, revision, .. } in self.shards() {
            out.push(shard, Kind::Shard, &Shard { shard, revision, lease_floor, ..Shard::default() });
        }
        out.flush();
        self.routed_leases().for_each(|(shard, lease)| out.push(shard, Kind::Leases, &lease));
        self.streams.begin(&mut out);
        out.finish()
    }

    /// The sections after the last pass. They start the leases' timers, and remove the reservations of a keyspace that
    /// was only emptied.
    pub fn last_sections(&self) -> Vec<RoutedSection> {
        let mut out = SectionSorter::default();
        for shard in (0..self.to.shards).filter(|_| self.has_provisional_state) {
            out.complete.push((shard, Section::of(Kind::ProvisionalStart, &ProvisionalStart::default())));
            out.complete.push((shard, Section::of(Kind::ProvisionalEnd, &ProvisionalEnd::default())));
        }
        if !self.dropped.leases {
            self.leases.route_times(self.to.shards, &mut out);
        }
        out.finish()
    }
}
