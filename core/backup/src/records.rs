//! The Protocol Buffers records inside sections. Fields are only ever added, and field numbers are never reused.

use prost::Message;
use types::contract::Replication;

/// First record of a file.
#[derive(Clone, PartialEq, Message)]
pub struct Start {
    /// Random id, the same for all parts of one backup.
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    /// Start of the backup by the wall clock of the machine that wrote it, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub wall_ms: u64,
    /// The release that wrote it.
    #[prost(string, tag = "3")]
    pub release: String,
    /// Data of the cluster that the backup leaves out.
    #[prost(message, repeated, tag = "4")]
    pub omissions: Vec<Omission>,
    /// Whether the writer looked for such data. Otherwise an empty list means nothing.
    #[prost(bool, tag = "5")]
    pub lists_omissions: bool,
}

/// One kind of data that a backup leaves out.
#[derive(Clone, PartialEq, Message)]
pub struct Omission {
    /// The keyspace's name; empty for data of the whole cluster.
    #[prost(string, tag = "1")]
    pub keyspace: String,
    /// The noun for one item, such as `consumer_group`.
    #[prost(string, tag = "2")]
    pub kind: String,
    /// Number of items; `None` if it is unknown.
    #[prost(uint64, optional, tag = "3")]
    pub count: Option<u64>,
    /// Names of the first items, if they have names.
    #[prost(string, repeated, tag = "4")]
    pub names: Vec<String>,
}

/// Beginning of a shard. The sections up to the next [`ShardEnd`] belong to it.
#[derive(Clone, PartialEq, Message)]
pub struct Shard {
    /// The keyspace's name.
    #[prost(string, tag = "1")]
    pub keyspace: String,
    /// Its contract, as JSON.
    #[prost(string, tag = "2")]
    pub contract: String,
    /// Number of nodes of the cluster.
    #[prost(uint32, tag = "3")]
    pub nodes: u32,
    /// Number of the shard, from 0.
    #[prost(uint32, tag = "4")]
    pub shard: u32,
    /// The revision of all its data; 0 if the keyspace has none.
    #[prost(uint64, tag = "5")]
    pub revision: u64,
    /// The node from which it was read.
    #[prost(uint64, tag = "6")]
    pub node: u64,
    /// The format in which it was read; 0 for format 1. From format 2 on, a shard without sections of streams has no
    /// streams.
    #[prost(uint32, tag = "7")]
    pub format: u32,
    /// The log index of all its data; 0 unless it is a Raft shard.
    #[prost(uint64, tag = "8")]
    pub index: u64,
    /// Present if the shard was read without a majority.
    #[prost(message, optional, tag = "9")]
    pub local: Option<LocalCopy>,
    /// Absent if the node ran release 0.3.0 or earlier.
    #[prost(message, optional, tag = "10")]
    pub origin: Option<Origin>,
    /// The contract as JSON, in a backup of a command line up to 0.4.0, whose `contract` lacks fields.
    #[prost(string, optional, tag = "11")]
    pub whole_contract: Option<String>,
    /// The ID of the cut from which it was read; 0 without a cut.
    #[prost(uint64, tag = "12")]
    pub cut: u64,
    /// Whether it has had a transaction across shards.
    #[prost(bool, tag = "13")]
    pub is_crossed: bool,
    /// The ID above which it assigns the IDs of leases; 0 unless its data has come from other shards.
    #[prost(uint64, tag = "14")]
    pub lease_floor: u64,
}

/// The cluster of a keyspace, and the protections that the keyspace had there.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Origin {
    /// The cluster's ID, in hexadecimal.
    #[prost(string, tag = "1")]
    pub cluster: String,
    /// Whether the cluster enforced access control.
    #[prost(bool, tag = "2")]
    pub is_enforced: bool,
    /// Whether the keyspace was protected against deletion.
    #[prost(bool, tag = "3")]
    pub is_protected: bool,
    /// The streams with a protection of their own.
    #[prost(string, repeated, tag = "4")]
    pub protected_streams: Vec<String>,
    /// Tells the keyspace from deleted and later keyspaces of its name; 0 for the first, and up to release 0.7.0.
    #[prost(uint64, tag = "5")]
    pub generation: u64,
}

/// Facts about a shard that was read from one node's own copy, without a majority.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LocalCopy {
    /// Whether it was read from the data directory of a stopped node.
    #[prost(bool, tag = "1")]
    pub is_stopped: bool,
    /// Number of included log entries that the node did not know to be committed.
    #[prost(uint64, tag = "2")]
    pub unconfirmed_entries: u64,
    /// Whether values of a leaderless shard depend on changes that the node lacked.
    #[prost(bool, tag = "3")]
    pub lacks_causes: bool,
}

impl LocalCopy {
    /// A description of the data that the shard may lack, or may have in excess. `node` is the node that was read.
    pub fn risk(&self, node: u64, replication: Replication) -> String {
        let state = if self.is_stopped { "stopped node" } else { "node" };
        let mut risk =
            format!("it was read from {state} {node} alone, and lacks writes that only other nodes have");
        if replication == Replication::Paxos {
            risk += "; it may have writes that were never decided";
        }
        if self.unconfirmed_entries > 0 {
            let count = self.unconfirmed_entries;
            let entries = if count == 1 { "log entry" } else { "log entries" };
            risk += &format!("; it has {count} {entries} that the node did not know to be committed");
        }
        if self.lacks_causes {
            risk += "; some of its values depend on changes that it lacks";
        }
        risk
    }
}

/// Users and roles of the etcd API, which belong to a keyspace.
#[derive(Clone, PartialEq, Message)]
pub struct Users {
    /// Users and roles in the cluster's own format (`core/etcd/src/auth/record.rs`).
    #[prost(bytes = "vec", tag = "1")]
    pub value: Vec<u8>,
}

/// A key.
#[derive(Clone, PartialEq, Message)]
pub struct Row {
    /// The key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// Its value. In a keyspace of typed values, and in a leaderless one, it has the format of `values::codec`.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    /// Revision at which the key was created.
    #[prost(uint64, tag = "3")]
    pub create_revision: u64,
    /// Revision of the last change.
    #[prost(uint64, tag = "4")]
    pub mod_revision: u64,
    /// Number of changes since the creation, from 1.
    #[prost(uint64, tag = "5")]
    pub version: u64,
    /// The lease that the key is bound to; 0 for none.
    #[prost(uint64, tag = "6")]
    pub lease: u64,
    /// Whether it has a place in the queue of a lock.
    #[prost(bool, tag = "7")]
    pub queued: bool,
}

/// A lease.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Lease {
    /// Id of the lease.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Time to live without keep-alives, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub ttl_ms: u64,
    /// Expiry of a lease that ends with its last key, by a wall clock, in milliseconds since the Unix epoch.
    #[prost(uint64, optional, tag = "3")]
    pub until_ms: Option<u64>,
    /// In the lease's own shard: one bit for each other shard that may have its keys.
    #[prost(uint64, tag = "4")]
    pub guests: u64,
    /// The digest of the user whose lease it is.
    #[prost(uint64, optional, tag = "5")]
    pub owner: Option<u64>,
}

/// Remaining time of a lease, read after all rows.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct LeaseTime {
    /// The lease.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Remaining time in milliseconds; 0 if the lease has ended since the revision of the backup.
    #[prost(uint64, tag = "2")]
    pub remaining_ms: u64,
}

/// Outcome of a command with an idempotency key.
#[derive(Clone, PartialEq, Message)]
pub struct IdempotencyRecord {
    /// The key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// Fingerprint of the command: `xxh3_128` of its bytes, little-endian.
    #[prost(bytes = "vec", tag = "2")]
    pub fingerprint: Vec<u8>,
    /// The outcome, in the format of `keyspace::codec`.
    #[prost(bytes = "vec", tag = "3")]
    pub outcome: Vec<u8>,
    /// Time between the command and the backup, in milliseconds.
    #[prost(uint64, tag = "4")]
    pub age_ms: u64,
    /// In a Paxos keyspace: the key whose register has the record.
    #[prost(bytes = "vec", tag = "5")]
    pub register: Vec<u8>,
    /// The revision of that register.
    #[prost(uint64, tag = "6")]
    pub register_revision: u64,
    /// The time of the command there, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "7")]
    pub used_wall_ms: u64,
}

/// End of a shard, with its totals.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct ShardEnd {
    /// Number of keys.
    #[prost(uint64, tag = "1")]
    pub keys: u64,
    /// Size of keys, values and pages in bytes.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Highest revision of a key.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
}

impl ShardEnd {
    /// Adds a row to the totals.
    pub fn count(&mut self, row: &Row) {
        self.keys += 1;
        self.bytes += (row.key.len() + row.value.len()) as u64;
        self.revision = self.revision.max(row.mod_revision);
    }
}

/// The reason why a node cannot send the rest of a response.
#[derive(Clone, PartialEq, Message)]
pub struct Abort {
    /// Description of the failure.
    #[prost(string, tag = "1")]
    pub reason: String,
}

/// End of the file.
#[derive(Clone, PartialEq, Message)]
pub struct End {
    /// Number of sections before this one.
    #[prost(uint64, tag = "1")]
    pub sections: u64,
    /// `xxh3_128` of all bytes before this section, little-endian.
    #[prost(bytes = "vec", tag = "2")]
    pub digest: Vec<u8>,
}
