//! A further reading of a backup, which gives each record to its new shards.

use backup::redis_records::{Page, RedisKey};
use backup::{IdempotencyRecord, Kind, Section, Shard, Subject};

use super::census::{Census, NO_SHARD, SeenRecords};
use super::{
    ReshardError, RoutedSection, SectionSorter, index::IndexEntry, leases::renamed_place,
    streams::StreamRouter,
};

/// The records that one reading of the backup restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// All other records.
    First,
    /// The keys with pages or a deadline. A shard ignores pages after the first such key, and every old shard may have
    /// pages for it.
    RedisKeys,
}

/// One pass.
#[derive(Debug)]
pub struct Router<'a> {
    census: &'a Census,
    pass: Pass,
    out: SectionSorter,
    streams: StreamRouter<'a>,
    seen: SeenRecords,
    /// The rank of the current shard in the backup, from 1.
    source: u64,
    last_collection: Option<IndexEntry>,
}

impl<'a> Router<'a> {
    /// Begins a pass over the sections that the census has read.
    pub fn new(census: &'a Census, pass: Pass) -> Router<'a> {
        let (out, seen) = Default::default();
        Router {
            census,
            pass,
            out,
            streams: StreamRouter::new(&census.streams),
            seen,
            source: 0,
            last_collection: None,
        }
    }

    /// Adds the keyspace's next section, and returns the sections that are now complete.
    pub fn add(&mut self, section: &Section) -> Result<Vec<RoutedSection>, ReshardError> {
        let kind = section.kind();
        let is_first = self.pass == Pass::First;
        match kind.subject() {
            Subject::Frame => {
                self.source += 1;
                self.streams.shard = section.record::<Shard>()?.shard;
            }
            Subject::Keys => section
                .records()
                .try_for_each(|row| self.add_key(RedisKey { row: row?, ..RedisKey::default() }))?,
            Subject::Redis if kind == Kind::RedisKeys => {
                section.records().try_for_each(|key| self.add_key(key?))?
            }
            _ if !is_first => {}
            Subject::Redis => section.records().try_for_each(|page| self.add_page(page?))?,
            Subject::EtcdUsers => self.out.complete.push((0, section.clone())),
            Subject::Idempotency => {
                section.records().try_for_each(|record| record.map(|it| self.add_record(it)))?
            }
            Subject::Streams => self.streams.add(section, &mut self.out)?,
            // The census has these records.
            Subject::Leases | Subject::LeaseTimes | Subject::ShardEnd => {}
            // These records cannot move, so the operator must have dropped them.
            Subject::Provisional | Subject::Superseded | Subject::Cluster => {}
        }
        Ok(std::mem::take(&mut self.out.complete))
    }

    /// The remaining sections.
    pub fn finish(self) -> Vec<RoutedSection> {
        self.out.finish()
    }

    /// Only a record of Paxos names its key, so any shard may get the retry of any other. These records get the age of
    /// the youngest. They then expire together, so their order is irrelevant, also among equal keys.
    fn add_record(&mut self, record: IdempotencyRecord) {
        if self.census.dropped.idempotency_keys || !self.seen.is_new(&record) {
            return;
        }
        if !record.register.is_empty() {
            return self.out.push(self.census.to.shard_of(&record.register), Kind::Once, &record);
        }
        let record = IdempotencyRecord { age_ms: self.census.youngest_ms, ..record };
        let shards = self.census.to.shards;
        (0..shards).for_each(|shard| self.out.push(shard, Kind::Once, &record));
    }

    fn add_page(&mut self, page: Page) -> Result<(), ReshardError> {
        let (shard, collection) = self.destination(page.collection)?;
        if shard < u64::from(self.census.to.shards) {
            self.out.push(shard as u32, Kind::Pages, &Page { collection, ..page });
        } else if shard != NO_SHARD {
            return Err(unmatched());
        }
        Ok(())
    }

    fn add_key(&mut self, mut key: RedisKey) -> Result<(), ReshardError> {
        let Census { leases, dropped, from, to, .. } = self.census;
        if let Some(&(until_ms, remaining_ms)) = leases.expiries.get(&key.row.lease) {
            key.saved_ms = key.saved_ms.or(until_ms.map(|until_ms| until_ms.saturating_sub(remaining_ms)));
            key.remaining_ms = Some(key.remaining_ms.unwrap_or(u64::MAX).min(remaining_ms));
            key.row.lease = 0;
        } else if key.row.lease != 0 && (dropped.leases || !leases.granted.contains_key(&key.row.lease)) {
            return Ok(());
        }
        let has_record = key.collection.is_some() || key.remaining_ms.is_some();
        if has_record != (self.pass == Pass::RedisKeys) || leases.renamed.contains(&key.row.key) {
            return Ok(());
        }
        let mut copy = None;
        match &mut key.collection {
            Some(collection) => *collection = self.destination(*collection)?.1,
            None => copy = renamed_place(&mut key.row, *from, *to),
        }
        let copy = copy.map(|row| RedisKey {
            row,
            remaining_ms: key.remaining_ms,
            saved_ms: key.saved_ms,
            ..RedisKey::default()
        });
        for key in copy.iter().chain([&key]) {
            let shard = to.shard_of(&key.row.key);
            match self.pass {
                Pass::First => self.out.push(shard, Kind::Rows, &key.row),
                Pass::RedisKeys => self.out.push(shard, Kind::RedisKeys, key),
            }
        }
        Ok(())
    }

    /// A collection's new shard and number.
    fn destination(&mut self, collection: u64) -> Result<(u64, u64), ReshardError> {
        let key = (self.source, collection);
        if self.last_collection.is_none_or(|last| last.key != key) {
            self.last_collection = self.census.collections.find(key)?;
        }
        self.last_collection.map(|entry| (entry.value, entry.position + 1)).ok_or_else(unmatched)
    }
}

fn unmatched() -> ReshardError {
    ReshardError::Inconsistent(
        "its pages do not match its keys, so it has changed since it was verified".to_owned(),
    )
}
