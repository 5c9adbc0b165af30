//! Totals of a backup, added up while it is read, and the check that its sections follow each other in a valid
//! order.

use serde_json::{Map, Value, json};
use types::{
    Contract, Sharding,
    contract::Replication,
    limits::{KEY_BYTES_MAX, is_reserved_key},
};

use crate::{
    Abort, Damage, IdempotencyRecord, Kind, Lease, LeaseTime, LocalCopy, LocatedSection, Origin, Row,
    Section, SectionError, Shard, ShardEnd, Start, Subject, Users,
    redis_records::RedisCounts,
    state_records::{ClusterCounts, StateCounts},
    stream_records::{StreamCheck, StreamCounts},
};

/// Totals of a backup, for the part that was read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contents {
    /// The backup's first record; `None` before it was read, and in a part of a backup.
    pub start: Option<Start>,
    /// Keyspaces, in the order of the file.
    pub keyspaces: Vec<KeyspaceContent>,
    /// State of the whole cluster.
    pub cluster: ClusterCounts,
    open: Option<OpenShard>,
    /// The kind of the last section of the whole cluster. No shard may follow such a section.
    cluster_kind: Option<Kind>,
    /// Whether a segment that is marked as left out has no batches.
    allows_left_out: bool,
}

/// The shard that is being read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OpenShard {
    /// Totals of its keys so far.
    pub sum: ShardEnd,
    /// The revision from which it continues after a restore; `None` unless it is a Raft shard.
    pub restored_revision: Option<u64>,
    /// The [`Kind::phase`] of its last section.
    phase: (Subject, u32),
    streams: StreamCheck,
}

impl OpenShard {
    pub fn add_row(&mut self, row: &Row) -> Result<(), String> {
        if !(1..=KEY_BYTES_MAX).contains(&row.key.len()) || is_reserved_key(&row.key) {
            return Err("a key that no keyspace has".to_owned());
        }
        row.check_numbers()?;
        self.restored_revision.map_or(Ok(()), |reached| row.check_reached(reached))?;
        self.sum.count(row);
        Ok(())
    }
}

/// Content of a keyspace.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyspaceContent {
    /// Name of the keyspace.
    pub name: String,
    /// Contract of the keyspace, with defaults in place of the later settings.
    pub contract: Contract,
    /// The fields of the contract whose name or value only a later release knows.
    pub later_settings: Map<String, Value>,
    /// Number of nodes of its cluster.
    pub nodes: u32,
    /// Whether it has users of the etcd API.
    pub users: bool,
    /// See [`Shard::origin`].
    pub origin: Option<Origin>,
    /// Its shards. A keyspace with `replication = paxos` has a part from each node that was read.
    pub shards: Vec<ShardContent>,
}

impl KeyspaceContent {
    /// Whether the shards may have half a transaction: one is crossed, and they are not all from one cut.
    pub fn lacks_cut(&self) -> bool {
        let is_of_one_cut = self.shards.iter().all(|shard| shard.cut != 0 && shard.cut == self.shards[0].cut);
        self.shards.iter().any(|shard| shard.is_crossed) && !is_of_one_cut
    }

    /// The contract with its later settings.
    pub fn whole_contract(&self) -> Value {
        let mut whole = json!(self.contract);
        for (name, value) in &self.later_settings {
            whole[name] = value.clone();
        }
        whole
    }
}

impl Shard {
    /// The shards of the keyspace when this shard was read; `None` if its contract is invalid.
    pub fn sharding(&self) -> Option<Sharding> {
        Some(split_contract(self.whole_contract.as_ref().unwrap_or(&self.contract)).ok()?.0.sharding())
    }
}

/// Divides a contract into the settings that this release knows, and the later settings.
fn split_contract(text: &str) -> serde_json::Result<(Contract, Map<String, Value>)> {
    let (known, later) = serde_json::from_str::<Map<String, Value>>(text)?
        .into_iter()
        .partition(|(name, value)| serde_json::from_value::<Contract>(json!({ name: value })).is_ok());
    Ok((serde_json::from_value(Value::Object(known))?, later))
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
    /// Its keys with pages or deadlines.
    pub redis: RedisCounts,
    /// Its streams.
    pub streams: StreamCounts,
    /// Its other state.
    pub state: StateCounts,
    /// See [`Shard::format`].
    pub format: u32,
    /// The node from which it was read.
    pub node: u64,
    /// Present if it was read without a majority.
    pub local: Option<LocalCopy>,
    /// See [`Shard::cut`].
    pub cut: u64,
    /// See [`Shard::is_crossed`].
    pub is_crossed: bool,
}

impl Contents {
    /// Totals of a backup in which the segments that are marked as left out have no batches. By default, every segment
    /// needs its batches.
    pub fn of_increment() -> Contents {
        Contents { allows_left_out: true, ..Contents::default() }
    }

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
                if self.start.is_some() || !self.keyspaces.is_empty() || self.cluster_kind.is_some() {
                    return Err("a second header".to_owned());
                }
                self.start = Some(section.record().map_err(said)?);
                return Ok(());
            }
            Kind::Shard => return self.open(section.record().map_err(said)?),
            Kind::End if self.open.is_some() => return Err("the last shard has no end".to_owned()),
            Kind::End => return Ok(()),
            Kind::Abort => {
                let Abort { reason } = section.record().map_err(said)?;
                return Err(format!("the node could not continue: {reason}"));
            }
            kind if kind.is_cluster() => {
                if self.open.is_some() {
                    return Err("a section of the whole cluster inside a shard".to_owned());
                }
                if self.cluster_kind.replace(kind).is_some_and(|last| last as u32 > kind as u32) {
                    return Err(format!("a section of kind {} is out of order", kind as u32));
                }
                return self.cluster.add(section);
            }
            _ => {}
        }
        let (Some(open), Some(keyspace)) = (&mut self.open, self.keyspaces.last_mut()) else {
            return Err("a section that belongs to no shard".to_owned());
        };
        let shard = keyspace.shards.last_mut().expect("a shard is open");
        let kind = section.kind();
        if kind.format() > shard.format.max(1) {
            return Err(format!("a shard of format 1 has no sections of kind {}", kind as u32));
        }
        if kind.phase() < open.phase {
            return Err(format!("a section of kind {} is out of order", kind as u32));
        }
        open.phase = kind.phase();
        match kind.subject() {
            Subject::EtcdUsers => {
                let Users { .. } = section.record().map_err(said)?;
                keyspace.users = true;
            }
            Subject::Leases => {
                for lease in section.records::<Lease>() {
                    let lease = lease.map_err(said)?;
                    lease.check_id()?;
                    if lease.id == 0 || lease.ttl_ms == 0 {
                        return Err("a lease without a number or a time to live".to_owned());
                    }
                    shard.leases += 1;
                }
            }
            Subject::Keys => {
                for row in section.records::<Row>() {
                    open.add_row(&row.map_err(said)?)?;
                }
            }
            Subject::Redis => shard.redis.add(section, open)?,
            Subject::Idempotency => {
                for once in section.records::<IdempotencyRecord>() {
                    once.map_err(said)?;
                    shard.once += 1;
                }
            }
            Subject::LeaseTimes => {
                section.records::<LeaseTime>().try_for_each(|time| time.map(drop)).map_err(said)?
            }
            Subject::ShardEnd => {
                let end: ShardEnd = section.record().map_err(said)?;
                let sum = open.sum;
                if end != sum {
                    return Err(format!(
                        "the shard has {} keys with {} bytes, and its end records {} with {}: rows are missing",
                        sum.keys, sum.bytes, end.keys, end.bytes
                    ));
                }
                (shard.keys, shard.bytes) = (end.keys, end.bytes);
                if shard.state.is_open() {
                    return Err("the shard's provisional writes have no end".to_owned());
                }
                shard.redis.finish()?;
                shard.streams = open.streams.finish()?;
                if shard.shard > 0 {
                    // Streams and producers belong to shard 0, and this shard has only copies.
                    (shard.streams.streams, shard.streams.producers) = (0, 0);
                }
                self.open = None;
            }
            Subject::Streams => {
                if keyspace.contract.replication != Replication::Raft {
                    return Err("streams in a keyspace without replication = raft".to_owned());
                }
                open.streams.add(section)?;
            }
            Subject::Provisional | Subject::Superseded => shard.state.add(section)?,
            Subject::Frame | Subject::Cluster => return Err("a section that belongs to no shard".to_owned()),
        }
        Ok(())
    }

    fn open(&mut self, head: Shard) -> Result<(), String> {
        if self.open.is_some() {
            return Err("a shard begins before the one before it has ended".to_owned());
        }
        if self.cluster_kind.is_some() {
            return Err("a shard follows the sections of the whole cluster".to_owned());
        }
        let (contract, later_settings) =
            split_contract(head.whole_contract.as_ref().unwrap_or(&head.contract)).map_err(|error| {
                format!("the contract of keyspace {:?} is invalid: {error}", head.keyspace)
            })?;
        if head.shard >= contract.shards {
            return Err(format!("keyspace {:?} has no shard {}", head.keyspace, head.shard));
        }
        let is_raft =
            contract.replication == Replication::Raft && !later_settings.contains_key("replication");
        let restored_revision = is_raft.then(|| head.restored_revision()).transpose()?;
        let is_new = self.keyspaces.last().is_none_or(|last| last.name != head.keyspace);
        if is_new && self.keyspaces.iter().any(|keyspace| keyspace.name == head.keyspace) {
            return Err(format!("keyspace {:?} occurs twice", head.keyspace));
        }
        if is_new {
            let Shard { keyspace: name, nodes, origin, .. } = head;
            self.keyspaces.push(KeyspaceContent {
                name,
                contract,
                later_settings,
                nodes,
                users: false,
                origin,
                shards: Vec::new(),
            });
        }
        let Shard { shard, revision, format, node, local, cut, is_crossed, .. } = head;
        let shard =
            ShardContent { shard, revision, format, node, local, cut, is_crossed, ..ShardContent::default() };
        self.keyspaces.last_mut().expect("it was just there").shards.push(shard);
        let streams = StreamCheck::new(self.allows_left_out);
        self.open = Some(OpenShard {
            sum: ShardEnd::default(),
            restored_revision,
            phase: Kind::Shard.phase(),
            streams,
        });
        Ok(())
    }
}
