//! The records of Redis' paged collections, expiries and functions.

use prost::Message;
use types::limits::PAGE_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Kind, Row, Section, contents::OpenShard};

/// A page of a collection.
#[derive(Clone, PartialEq, Message)]
pub struct Page {
    /// The collection's number within its shard.
    #[prost(uint64, tag = "1")]
    pub collection: u64,
    /// The page's number within its collection.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The page as it is stored.
    #[prost(bytes = "vec", tag = "3")]
    pub bytes: Vec<u8>,
}

/// A key that has pages or a deadline.
#[derive(Clone, PartialEq, Message)]
pub struct RedisKey {
    /// The key with its value.
    #[prost(message, required, tag = "1")]
    pub row: Row,
    /// The collection with the key's members.
    #[prost(uint64, optional, tag = "2")]
    pub collection: Option<u64>,
    /// Time until the key's deadline, in milliseconds.
    #[prost(uint64, optional, tag = "3")]
    pub remaining_ms: Option<u64>,
    /// The deadlines of a hash's fields. Written from cluster version 12 on.
    #[prost(message, optional, tag = "4")]
    pub fields: Option<ExpiringFields>,
    /// The time of day from which the remaining times count, in milliseconds since the Unix epoch. Release 0.7.0 and
    /// earlier releases do not write it.
    #[prost(uint64, optional, tag = "5")]
    pub saved_ms: Option<u64>,
}

impl RedisKey {
    /// Whether the key or a field expires.
    pub fn expires(&self) -> bool {
        self.remaining_ms.is_some() || self.fields.is_some()
    }
}

/// The same keys, with remaining times that count from `saved_ms` unless they have a time of their own. `None` if the
/// section stays as it is.
pub fn with_time_of_day(section: &Section, saved_ms: u64) -> Option<Section> {
    if section.kind() != Kind::RedisKeys {
        return None;
    }
    let (mut content, mut is_changed) = (Vec::new(), false);
    for key in section.records::<RedisKey>() {
        let mut key = key.ok()?;
        if key.expires() && key.saved_ms.is_none() {
            (key.saved_ms, is_changed) = (Some(saved_ms), true);
        }
        content.extend(key.encode_length_delimited_to_vec());
    }
    is_changed.then(|| Section::of_content(Kind::RedisKeys, content))
}

/// The data of a hash with expiring fields besides its pages. The pages have the deadlines, on the hash's own clock.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExpiringFields {
    /// Time until the first field is due, in milliseconds.
    #[prost(uint64, tag = "1")]
    pub remaining_ms: u64,
    /// The reading of the hash's clock at that time.
    #[prost(uint64, tag = "2")]
    pub hash_ms: u64,
    /// The value that the other APIs read; empty for a Redis-only hash.
    #[prost(bytes = "vec", tag = "3")]
    pub whole_value: Vec<u8>,
}

impl ExpiringFields {
    /// The same deadlines after this time has passed.
    #[must_use]
    pub fn after(self, passed_ms: u64) -> ExpiringFields {
        let hash_ms = self.hash_ms.saturating_add(passed_ms.saturating_sub(self.remaining_ms));
        ExpiringFields { remaining_ms: self.remaining_ms.saturating_sub(passed_ms), hash_ms, ..self }
    }
}

/// The cluster's libraries of functions.
#[derive(Clone, PartialEq, Message)]
pub struct Functions {
    /// The libraries in the format of `redis::Libraries`.
    #[prost(bytes = "vec", tag = "1")]
    pub value: Vec<u8>,
    /// Number of functions.
    #[prost(uint64, tag = "2")]
    pub functions: u64,
}

/// Totals of a shard's pages and of its keys with pages or deadlines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RedisCounts {
    /// Number of keys with pages.
    pub collections: u64,
    /// Number of keys with a deadline.
    pub deadlines: u64,
    last_page: Option<(u64, u64)>,
    /// The hashes of the pages' collections minus the hashes of the keys' collections. It needs no list of either.
    unmatched: u64,
}

impl RedisCounts {
    /// Adds the shard's next section of pages or keys.
    pub(crate) fn add(&mut self, section: &Section, shard: &mut OpenShard) -> Result<(), String> {
        let reached =
            shard.restored_revision.ok_or("pages or deadlines in a keyspace without replication = raft")?;
        if section.kind() == Kind::Pages {
            for page in section.records::<Page>() {
                let page = page.map_err(|error| error.to_string())?;
                self.add_page(&page, reached)?;
                shard.sum.bytes += page.bytes.len() as u64;
            }
        } else {
            for key in section.records::<RedisKey>() {
                let key = key.map_err(|error| error.to_string())?;
                shard.add_row(&key.row)?;
                self.add_key(&key);
            }
        }
        Ok(())
    }

    /// Adds the next page of a shard that continues from the revision `reached`.
    fn add_page(&mut self, page: &Page, reached: u64) -> Result<(), String> {
        let Page { collection, number, .. } = *page;
        let last = self.last_page.replace((collection, number));
        if last >= self.last_page || collection >= reached || page.bytes.len() > PAGE_BYTES_MAX {
            return Err(format!(
                "page {number} of collection {collection} is out of order, or beyond a limit"
            ));
        }
        if last.is_none_or(|(last, _)| last != collection) {
            self.unmatched = self.unmatched.wrapping_add(xxh3_64(&collection.to_le_bytes()));
        }
        Ok(())
    }

    fn add_key(&mut self, key: &RedisKey) {
        self.deadlines += u64::from(key.remaining_ms.is_some());
        if let Some(collection) = key.collection {
            self.collections += 1;
            self.unmatched = self.unmatched.wrapping_sub(xxh3_64(&collection.to_le_bytes()));
        }
    }

    /// Checks that each collection has pages and exactly one key.
    pub(crate) fn finish(&self) -> Result<(), String> {
        if self.unmatched == 0 { Ok(()) } else { Err("the shard's pages do not match its keys".to_owned()) }
    }
}
