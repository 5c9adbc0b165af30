//! Finds the new shard of every key while the backup is verified, and makes the plan.

use std::{collections::BTreeMap, mem};

use backup::{
    Contents, Kind, Lease, LeaseTime, LocatedSection, Row, Section, ShardContent,
    redis_records::{Page, RedisKey},
};
use cli_support::{failure::Failure, provisional::words::counted};
use types::{
    Contract, Sharding,
    lease::{EXPIRY_BITS, OLD_EXPIRY_PREFIX},
    limits::LEASES_MAX,
};

use super::{
    KeyspaceFilter, Moves, Resharding,
    index::IndexEntry,
    router::NO_SHARD,
    unmovable::{self, GrantedLeases},
};
use crate::{
    args::{Restore, Unmovable},
    backup::check::VerifiedBackup,
};

/// The facts about one keyspace, for the part of the backup that was read.
pub struct Census<'a> {
    args: &'a Restore,
    filter: KeyspaceFilter<'a>,
    moves: Moves,
    /// The totals of the new shards.
    shards: BTreeMap<u32, ShardContent>,
    granted: GrantedLeases,
    /// The current shard's leases that stand for Redis' expiries, with their remaining times.
    expiries: BTreeMap<u64, u64>,
    /// The collection whose pages are being read, and their size.
    collection: Option<(u64, u64)>,
}

impl<'a> Census<'a> {
    /// A census for this command; `None` without `--shards` and `--hash`.
    pub fn of(args: &'a Restore) -> Result<Option<Census<'a>>, Failure> {
        if args.shards.is_none() && args.hash.is_none() {
            return Ok(None);
        }
        let name = args.connection.named_keyspace().ok_or_else(|| {
            Failure::usage("--shards and --hash apply to one keyspace").next("name it with --keyspace")
        })?;
        Ok(Some(Census {
            args,
            filter: KeyspaceFilter::new(name),
            moves: Moves::new()?,
            shards: BTreeMap::new(),
            granted: GrantedLeases::default(),
            expiries: BTreeMap::new(),
            collection: None,
        }))
    }

    fn contract(&self, saved: Contract) -> Contract {
        let Restore { shards, hash, .. } = *self.args;
        Contract { shards: shards.unwrap_or(saved.shards), hash: hash.unwrap_or(saved.hash), ..saved }
    }

    /// Adds a section that `contents` has accepted, so its records are valid and in order.
    pub fn add(&mut self, found: &LocatedSection, contents: &Contents) -> Result<(), Failure> {
        let (Some(source), Some(saved)) = (self.filter.source_of(found)?, contents.keyspaces.last()) else {
            return Ok(());
        };
        let (section, sharding) = (&found.section, self.contract(saved.contract).sharding());
        if section.kind() != Kind::Pages {
            self.end_collection(source)?;
        }
        match section.kind() {
            Kind::StreamCounters if saved.shards.last().is_some_and(|last| last.shard == 0) => {
                self.moves.streams_source =
                    Some(source).filter(|_| !self.args.drop.contains(&Unmovable::Streams));
            }
            Kind::Leases => self.add_leases(section)?,
            Kind::Rows => {
                for row in section.records::<Row>().flatten() {
                    self.add_key(&row, 0, sharding);
                }
            }
            Kind::Pages => {
                for page in section.records::<Page>().flatten() {
                    if self.collection.is_some_and(|(number, _)| number != page.collection) {
                        self.end_collection(source)?;
                    }
                    self.collection.get_or_insert((page.collection, 0)).1 += page.bytes.len() as u64;
                }
            }
            Kind::RedisKeys => {
                for key in section.records::<RedisKey>().flatten() {
                    self.add_redis_key(source, &key, sharding)?;
                }
            }
            Kind::ProvisionalStart => self.moves.has_provisional_state = true,
            Kind::Times => {
                for LeaseTime { id, remaining_ms } in section.records::<LeaseTime>().flatten() {
                    self.expiries.entry(id).and_modify(|time| *time = remaining_ms);
                }
            }
            Kind::ShardEnd => {
                for (id, remaining_ms) in mem::take(&mut self.expiries) {
                    self.moves.expiries.push((source, id), remaining_ms)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_leases(&mut self, section: &Section) -> Result<(), Failure> {
        for Lease { id, ttl_ms, until_ms } in section.records::<Lease>().flatten() {
            if until_ms.is_some() || id >> EXPIRY_BITS == OLD_EXPIRY_PREFIX {
                self.expiries.insert(id, ttl_ms);
            } else {
                self.granted.leases += 1;
            }
        }
        if self.expiries.len() as u64 > LEASES_MAX {
            let message =
                format!("nothing was changed: a shard of the backup has more than {LEASES_MAX} leases");
            return Err(Failure::error(message).next("the backup is inconsistent; use another backup"));
        }
        Ok(())
    }

    /// Enters the current collection with its size. Its key replaces the size with the new shard.
    fn end_collection(&mut self, source: u64) -> Result<(), Failure> {
        let Some((number, bytes)) = self.collection.take() else { return Ok(()) };
        self.moves.collections.push((source, number), bytes)
    }

    fn add_redis_key(&mut self, source: u64, key: &RedisKey, sharding: Sharding) -> Result<(), Failure> {
        self.moves.has_redis_keys = true;
        let pages =
            key.collection.map_or(Ok(None), |number| self.moves.collections.find((source, number)))?;
        let shard = self.add_key(&key.row, pages.map_or(0, |pages| pages.value), sharding);
        let value = shard.map_or(NO_SHARD, u64::from);
        pages.map_or(Ok(()), |pages| self.moves.collections.write(IndexEntry { value, ..pages }))
    }

    /// Returns the key's new shard; `None` if the key is dropped with its lease.
    fn add_key(&mut self, row: &Row, page_bytes: u64, sharding: Sharding) -> Option<u32> {
        if row.lease != 0 && !self.expiries.contains_key(&row.lease) {
            self.granted.add_key(&row.key);
            return None;
        }
        self.moves.has_redis_keys |= row.lease != 0;
        let shard = sharding.shard_of(&row.key);
        let totals = self.shards.entry(shard).or_default();
        totals.keys += 1;
        totals.bytes += (row.key.len() + row.value.len()) as u64 + page_bytes;
        Some(shard)
    }

    /// Makes the plan, and adapts the keyspace's details to it. `None` if the backup has no such keyspace, or has it
    /// with the requested contract.
    ///
    /// # Errors
    /// If data cannot move, and `--drop` does not name it.
    pub fn finish(self, verified: &mut VerifiedBackup) -> Result<Option<Resharding>, Failure> {
        let saved = verified.contents.keyspaces.iter().find(|saved| saved.name == self.filter.name);
        let (Some(saved), Some(details)) = (saved, verified.details.get_mut(self.filter.name)) else {
            return Ok(None);
        };
        let (name, contract) =
            (self.args.name.as_deref().unwrap_or(&saved.name), self.contract(saved.contract));
        let mut later = saved.later_settings.iter();
        if let Some((field, value)) =
            later.find(|(field, _)| ["replication", "shards", "hash"].contains(&field.as_str()))
        {
            let message =
                format!("nothing was changed: this release cannot move keys with {field} = {value}");
            return Err(Failure::error(message).next("use the command line of the backup's cluster"));
        }
        if contract == saved.contract {
            return Ok(None);
        }
        let fields = saved.contract.differences(&contract).join(", ");
        let mut changes = vec![format!("keyspace {name} differs from its backup: {fields}")];
        let mut content = saved.clone();
        content.contract = contract;
        if contract.shards == 1 && saved.contract.shards == 1 {
            return Ok(Some(Resharding { content, changes, moves: None }));
        }
        let dropped = unmovable::check(saved, details, &self.granted, &self.args.drop)?;
        changes.extend(dropped.iter().map(|data| format!("keyspace {name} is restored without {data}")));
        if self.moves.streams_source.is_none() {
            details.streams.clear();
            details.groups.clear();
            if let Some(origin) = &mut content.origin {
                origin.protected_streams.clear();
            }
        }
        if self.moves.has_redis_keys {
            details.section_kinds.insert(Kind::RedisKeys as u32);
        }
        // The numbers of restored collections must be below the shard's revision.
        let revision =
            saved.shards.iter().map(|it| it.revision).fold(self.moves.collections.entries(), u64::max);
        let totals = |shard| self.shards.get(&shard).copied().unwrap_or_default();
        content.shards =
            (0..contract.shards).map(|shard| ShardContent { shard, revision, ..totals(shard) }).collect();
        changes.extend(beyond_quota(name, contract, &content.shards));
        Ok(Some(Resharding { content, changes, moves: Some(self.moves) }))
    }
}

/// A sentence about the shards that exceed their equal part of the quota. The restore itself ignores quotas.
fn beyond_quota(name: &str, contract: Contract, shards: &[ShardContent]) -> Option<String> {
    let part = contract.quota_bytes? / u64::from(contract.shards);
    let full = shards.iter().filter(|shard| shard.bytes > part).count() as u64;
    (full > 0).then(|| {
        format!(
            "keyspace {name} has {} above the quota of {part} bytes for each shard; raise it with `quorate keyspace \
             alter {name} --quota-bytes`",
            counted(full, "shard")
        )
    })
}
