//! Sorts the records of a backup into sections of the new shards.
//!
//! A shard ignores pages after its first key with pages or a deadline, and every old shard may have pages for it. Such
//! keys therefore follow in a second pass over the backup.

use backup::{
    KeyspaceContent, Kind, Row, Section, SectionBuilder, Shard, Subject,
    redis_records::{Page, RedisKey},
    state_records::{ProvisionalEnd, ProvisionalStart},
};
use cli_support::failure::Failure;
use types::Sharding;

use super::{
    RoutedSection,
    index::{FileIndex, IndexEntry},
    unreadable,
};

/// The shard of a collection whose key is dropped.
pub(super) const NO_SHARD: u64 = u32::MAX as u64;

/// The facts that a record needs from later parts of the backup.
pub struct Moves {
    /// The new shard of each collection. Old shards use the same numbers, so the position gives the new number.
    pub(super) collections: FileIndex,
    /// The remaining time of each lease that stands for an expiry. Its keys get a deadline instead.
    pub(super) expiries: FileIndex,
    pub(super) has_redis_keys: bool,
    pub(super) has_provisional_state: bool,
    /// The source of the old shard 0, unless the streams are dropped. Its streams go to the new shard 0.
    pub(super) streams_source: Option<u64>,
}

/// The records that one pass over the backup restores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    RowsAndPages,
    RedisKeys,
}

impl Moves {
    pub(super) fn new() -> Result<Moves, Failure> {
        Ok(Moves {
            collections: FileIndex::new()?,
            expiries: FileIndex::new()?,
            has_redis_keys: false,
            has_provisional_state: false,
            streams_source: None,
        })
    }

    pub fn passes(&self) -> &'static [Pass] {
        if self.has_redis_keys { &[Pass::RowsAndPages, Pass::RedisKeys] } else { &[Pass::RowsAndPages] }
    }

    /// The sections before the first pass.
    pub fn first_sections(content: &KeyspaceContent) -> Vec<RoutedSection> {
        let heads = content.shards.iter().map(|it| Shard {
            shard: it.shard,
            revision: it.revision,
            ..Shard::default()
        });
        heads.map(|head| (head.shard, Section::of(Kind::Shard, &head))).collect()
    }

    /// The sections after the last pass, which remove the reservations of a keyspace that was only emptied.
    pub fn last_sections(&self, content: &KeyspaceContent) -> Vec<RoutedSection> {
        let mut sections = Vec::new();
        for it in content.shards.iter().filter(|_| self.has_provisional_state) {
            sections.push((it.shard, Section::of(Kind::ProvisionalStart, &ProvisionalStart::default())));
            sections.push((it.shard, Section::of(Kind::ProvisionalEnd, &ProvisionalEnd::default())));
        }
        sections
    }
}

/// One pass. It holds at most two incomplete sections for each new shard.
pub struct Router<'a> {
    moves: &'a Moves,
    pass: Pass,
    sharding: Sharding,
    keys: Vec<SectionBuilder>,
    pages: Vec<SectionBuilder>,
    last_collection: Option<IndexEntry>,
}

impl<'a> Router<'a> {
    pub fn new(moves: &'a Moves, pass: Pass, sharding: Sharding) -> Router<'a> {
        let builders = |kind| (0..sharding.shards).map(|_| SectionBuilder::new(kind)).collect::<Vec<_>>();
        let keys = builders(if pass == Pass::RedisKeys { Kind::RedisKeys } else { Kind::Rows });
        Router { moves, pass, sharding, keys, pages: builders(Kind::Pages), last_collection: None }
    }

    /// Adds the keyspace's next section, and returns the sections that are now complete.
    pub fn add(&mut self, source: u64, section: &Section) -> Result<Vec<RoutedSection>, Failure> {
        let (mut complete, is_first) = (Vec::new(), self.pass == Pass::RowsAndPages);
        match section.kind().subject() {
            Subject::EtcdUsers => complete.extend(is_first.then(|| (0, section.clone()))),
            Subject::Keys => {
                for row in section.records::<Row>() {
                    complete.extend(self.add_row(source, row.map_err(unreadable)?)?);
                }
            }
            Subject::Redis if is_first && section.kind() == Kind::Pages => {
                for page in section.records::<Page>() {
                    complete.extend(self.add_page(source, page.map_err(unreadable)?)?);
                }
            }
            Subject::Redis if !is_first && section.kind() == Kind::RedisKeys => {
                for key in section.records::<RedisKey>() {
                    complete.extend(self.add_redis_key(source, key.map_err(unreadable)?)?);
                }
            }
            Subject::Streams if is_first && self.moves.streams_source == Some(source) => {
                complete.push((0, section.clone()))
            }
            // The other pass has these sections, or the new shards get their own.
            Subject::Redis | Subject::Frame | Subject::ShardEnd | Subject::Cluster => {}
            // Each of these subjects needs a kind of `Unmovable`.
            Subject::Leases
            | Subject::LeaseTimes
            | Subject::Idempotency
            | Subject::Streams
            | Subject::Provisional
            | Subject::Superseded => {}
        }
        Ok(complete)
    }

    /// The incomplete sections.
    pub fn finish(self) -> Vec<RoutedSection> {
        let builders = (0..).zip(self.keys).chain((0..).zip(self.pages));
        builders.filter_map(|(shard, mut builder)| Some((shard, builder.finish()?))).collect()
    }

    fn add_row(&mut self, source: u64, row: Row) -> Result<Option<RoutedSection>, Failure> {
        match (self.pass, row.lease) {
            (Pass::RowsAndPages, 0) => {
                let shard = self.sharding.shard_of(&row.key);
                Ok(self.keys[shard as usize].push(&row).map(|section| (shard, section)))
            }
            (Pass::RedisKeys, 1..) => self.add_redis_key(source, RedisKey { row, ..RedisKey::default() }),
            _ => Ok(None),
        }
    }

    fn add_page(&mut self, source: u64, page: Page) -> Result<Option<RoutedSection>, Failure> {
        let (shard, collection) = self.destination(source, page.collection)?;
        if shard == NO_SHARD {
            return Ok(None);
        }
        let builder = self.pages.get_mut(shard as usize).ok_or_else(unmatched)?;
        Ok(builder.push(&Page { collection, ..page }).map(|section| (shard as u32, section)))
    }

    fn add_redis_key(&mut self, source: u64, mut key: RedisKey) -> Result<Option<RoutedSection>, Failure> {
        if key.row.lease != 0 {
            let Some(expiry) = self.moves.expiries.find((source, key.row.lease))? else { return Ok(None) };
            key.remaining_ms = Some(key.remaining_ms.unwrap_or(u64::MAX).min(expiry.value));
            key.row.lease = 0;
        }
        if let Some(collection) = &mut key.collection {
            *collection = self.destination(source, *collection)?.1;
        }
        let shard = self.sharding.shard_of(&key.row.key);
        Ok(self.keys[shard as usize].push(&key).map(|section| (shard, section)))
    }

    /// A collection's new shard and number.
    fn destination(&mut self, source: u64, collection: u64) -> Result<(u64, u64), Failure> {
        if self.last_collection.is_none_or(|last| last.key != (source, collection)) {
            self.last_collection = self.moves.collections.find((source, collection))?;
        }
        self.last_collection.map(|entry| (entry.value, entry.position + 1)).ok_or_else(unmatched)
    }
}

fn unmatched() -> Failure {
    Failure::error("the backup's pages do not match its keys, so it has changed since it was verified")
}
