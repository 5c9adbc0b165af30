//! Totals of a backup, added up while it is read, and the check that its sections follow each other in a valid
//! order.

use types::{
    Contract,
    contract::Replication,
    limits::{KEY_BYTES_MAX, is_reserved_key},
};

use crate::{
    Damage, IdempotencyRecord, Kind, Lease, LeaseTime, LocatedSection, Row, Section, SectionError, Shard,
    ShardEnd, Start, Users,
};

/// Totals of a backup, for the part that was read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contents {
    /// The backup's first record; `None` before it was read, and in a part of a backup.
    pub start: Option<Start>,
    /// Keyspaces, in the order of the file.
    pub keyspaces: Vec<KeyspaceContent>,
    /// The shard that is being read, with its totals so far.
    open: Option<ShardEnd>,
    /// The revision from which that shard continues after a restore; `None` unless it is a Raft shard.
    restored_revision: Option<u64>,
}

/// Content of a keyspace.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyspaceContent {
    /// Name of the keyspace.
    pub name: String,
    /// Contract of the keyspace.
    pub contract: Contract,
    /// Number of nodes of its cluster.
    pub nodes: u32,
    /// Whether it has users of the etcd API.
    pub users: bool,
    /// Its shards. A keyspace with `replication = paxos` has a part from each node that was read.
    pub shards: Vec<ShardContent>,
}

/// Content of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardContent {
    /// The shard's number.
    pub shard: u32,
    /// The revision of all its data; 0 if it has none.
    pub revision: u64,
    /// Number of keys.
    pub keys: u64,
    /// Size of keys and values in bytes.
    pub bytes: u64,
    /// Number of leases.
    pub leases: u64,
    /// Number of idempotency keys.
    pub once: u64,
}

impl Contents {
    /// Adds the next section of a backup, or of a part of one.
    ///
    /// # Errors
    /// If the section is not allowed there, or its records are invalid.
    pub fn take(&mut self, found: &LocatedSection) -> Result<(), Damage> {
        self.add(&found.section).map_err(|reason| Damage {
            offset: found.offset,
            place: self.place(),
            reason,
        })
    }

    /// Number of keys of all shards.
    pub fn keys(&self) -> u64 {
        self.shards().map(|shard| shard.keys).sum()
    }

    /// Size of keys and values of all shards in bytes.
    pub fn bytes(&self) -> u64 {
        self.shards().map(|shard| shard.bytes).sum()
    }

    /// Whether the last shard is complete.
    pub fn is_whole(&self) -> bool {
        self.open.is_none()
    }

    fn shards(&self) -> impl Iterator<Item = &ShardContent> {
        self.keyspaces.iter().flat_map(|keyspace| &keyspace.shards)
    }

    fn place(&self) -> String {
        let last = self.keyspaces.last().filter(|_| self.open.is_some());
        let shard = last.and_then(|keyspace| Some((keyspace, keyspace.shards.last()?)));
        shard.map_or_else(String::new, |(keyspace, shard)| {
            format!(", in keyspace {:?}, shard {}", keyspace.name, shard.shard)
        })
    }

    fn add(&mut self, section: &Section) -> Result<(), String> {
        let said = |error: SectionError| error.to_string();
        match section.kind() {
            Kind::Start => {
                if self.start.is_some() || !self.keyspaces.is_empty() {
                    return Err("a second header".to_owned());
                }
                self.start = Some(section.record().map_err(said)?);
                return Ok(());
            }
            Kind::Shard => return self.open(section.record().map_err(said)?),
            Kind::End if self.open.is_some() => return Err("the last shard has no end".to_owned()),
            Kind::End => return Ok(()),
            _ => {}
        }
        let (Some(sum), Some(keyspace)) = (&mut self.open, self.keyspaces.last_mut()) else {
            return Err("a section that belongs to no shard".to_owned());
        };
        let shard = keyspace.shards.last_mut().expect("a shard is open");
        match section.kind() {
            Kind::Users => {
                let Users { .. } = section.record().map_err(said)?;
                keyspace.users = true;
            }
            Kind::Leases => {
                for lease in section.records::<Lease>() {
                    let lease = lease.map_err(said)?;
                    lease.check_id()?;
                    if lease.id == 0 || lease.ttl_ms == 0 {
                        return Err("a lease without a number or a time to live".to_owned());
                    }
                    shard.leases += 1;
                }
            }
            Kind::Rows => {
                for row in section.records::<Row>() {
                    let row = row.map_err(said)?;
                    if !(1..=KEY_BYTES_MAX).contains(&row.key.len()) || is_reserved_key(&row.key) {
                        return Err("a key that no keyspace has".to_owned());
                    }
                    row.check_numbers()?;
                    self.restored_revision.map_or(Ok(()), |reached| row.check_reached(reached))?;
                    sum.count(&row);
                }
            }
            Kind::Once => {
                for once in section.records::<IdempotencyRecord>() {
                    once.map_err(said)?;
                    shard.once += 1;
                }
            }
            Kind::Times => {
                section.records::<LeaseTime>().try_for_each(|time| time.map(drop)).map_err(said)?
            }
            Kind::ShardEnd => {
                let end: ShardEnd = section.record().map_err(said)?;
                if end != *sum {
                    return Err(format!(
                        "the shard has {} keys with {} bytes, and its end records {} with {}: rows are missing",
                        sum.keys, sum.bytes, end.keys, end.bytes
                    ));
                }
                (shard.keys, shard.bytes) = (end.keys, end.bytes);
                self.open = None;
            }
            Kind::Start | Kind::Shard | Kind::End => unreachable!("they were seen to"),
        }
        Ok(())
    }

    fn open(&mut self, head: Shard) -> Result<(), String> {
        if self.open.is_some() {
            return Err("a shard begins before the one before it has ended".to_owned());
        }
        let contract: Contract = serde_json::from_str(&head.contract)
            .map_err(|error| format!("the contract of keyspace {:?} is invalid: {error}", head.keyspace))?;
        if head.shard >= contract.shards {
            return Err(format!("keyspace {:?} has no shard {}", head.keyspace, head.shard));
        }
        let is_raft = contract.replication == Replication::Raft;
        self.restored_revision = is_raft.then(|| head.restored_revision()).transpose()?;
        let is_new = self.keyspaces.last().is_none_or(|last| last.name != head.keyspace);
        if is_new && self.keyspaces.iter().any(|keyspace| keyspace.name == head.keyspace) {
            return Err(format!("keyspace {:?} occurs twice", head.keyspace));
        }
        if is_new {
            let Shard { keyspace: name, nodes, .. } = head;
            self.keyspaces.push(KeyspaceContent { name, contract, nodes, users: false, shards: Vec::new() });
        }
        let shard = ShardContent { shard: head.shard, revision: head.revision, ..ShardContent::default() };
        self.keyspaces.last_mut().expect("it was just there").shards.push(shard);
        self.open = Some(ShardEnd::default());
        Ok(())
    }
}
