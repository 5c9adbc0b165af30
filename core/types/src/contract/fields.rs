//! The fields of a contract, each declared once. The parser, the command line's flags, the OpenAPI document and the
//! console's form all read [`FIELDS`].

use super::{
    Ack, Collections, KeyHash, OnPartition, Placement, Read, Reconcile, Replication, Values,
    parse::{FieldType, FieldValue, UntypedValue},
};

/// The description of one field of [`Contract`].
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// Name in JSON and TOML. A name that ends with `_bytes`, `_s` or `_ms` has that unit.
    pub name: &'static str,
    /// Type of the value.
    pub kind: FieldKind,
    /// The field's documentation, which is also its help.
    pub help: &'static str,
    /// Short name in forms.
    pub label: &'static str,
    /// Meaning of no value, if the field may have none.
    pub unset: Option<&'static str>,
    /// Reason why the field of an existing keyspace cannot change; `None` if it can.
    pub fixed: Option<&'static str>,
    /// Set if the default is never written. Stored contracts lack such a field, so its default cannot change.
    pub omits_default: Option<()>,
    pub(super) get: fn(&Contract) -> FieldValue,
    pub(super) set: fn(&mut Contract, UntypedValue) -> Result<(), String>,
}

/// Type of a field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// One of these words.
    Word(&'static [&'static str]),
    /// A consistency level; see [`Read`].
    ReadLevel,
    /// `true` or `false`.
    Truth,
    /// A whole number from 0 to this maximum.
    Number(u64),
}

impl Field {
    /// The unit of a number: `bytes`, `s` or `ms`.
    pub fn unit(&self) -> Option<&'static str> {
        let (quantity, unit) = self.name.rsplit_once('_')?;
        (["bytes", "s", "ms"].contains(&unit) && !quantity.ends_with("_per")).then_some(unit)
    }

    /// The possible values, if they are a few words.
    pub fn choices(&self) -> Option<&'static [&'static str]> {
        if let FieldKind::Word(words) = self.kind { Some(words) } else { None }
    }

    pub(super) fn differs(&self, one: &Contract, other: &Contract) -> bool {
        (self.get)(one) != (self.get)(other)
    }
}

/// Defines [`Contract`], its default and [`FIELDS`]. A row is `name: Type = default, label`, and then the optional
/// members of [`Field`].
macro_rules! contract {
    ($($(#[doc = $doc:literal])+ $name:ident: $type:ty = $default:expr, $label:literal $(, $key:ident: $value:expr)*;)+) => {
        /// The guarantees of a keyspace. In JSON and TOML it is a table with the same field names. A missing field has
        /// its default, and an unknown one is an error.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Contract {
            $($(#[doc = $doc])+ pub $name: $type,)+
        }

        impl Default for Contract {
            fn default() -> Contract {
                Contract { $($name: $default,)+ }
            }
        }

        /// All fields, in the order in which they are written and shown.
        pub const FIELDS: &[Field] = &[$({
            let plain = Field {
                name: stringify!($name),
                kind: <$type>::KIND,
                help: concat!($($doc),+).trim_ascii(),
                label: $label,
                unset: None,
                fixed: None,
                omits_default: None,
                get: |contract| contract.$name.value(),
                set: |contract, value| <$type>::parse(stringify!($name), value).map(|value| contract.$name = value),
            };
            Field { $($key: Some($value),)* ..plain }
        },)+];
    };
}

contract! {
    /// Method by which replicas agree.
    replication: Replication = Replication::Raft, "Replication",
        fixed: "each replication protocol stores and orders writes in its own way";
    /// Behaviour of nodes without a majority. Only leaderless keyspaces accept, and a node that degrades serves old
    /// reads and provisional writes.
    on_partition: OnPartition = OnPartition::Reject, "On partition",
        fixed: "a node that is partitioned away would continue with the old setting";
    /// Number of nodes with a replica; by default all voters, or 3 in a balanced keyspace.
    replicas: Option<u32> = None, "Replicas", unset: "all nodes",
        fixed: "a keyspace either follows the cluster's size, or keeps its number of replicas";
    /// Replicas that have a write before it is acknowledged.
    ack: Ack = Ack::Quorum, "Write ack";
    /// Default consistency level of reads: strong, causal, bounded(5s) or eventual.
    read: Read = Read::Strong, "Reads";
    /// Whether a leader with a lease serves strong reads alone. Such reads depend on the speed of clocks.
    lease_reads: bool = false, "Lease reads";
    /// Type of the values.
    values: Values = Values::Register, "Values", fixed: "stored values cannot be converted to another type";
    /// Number of independent groups over which the keys are spread.
    shards: u32 = 1, "Shards",
        fixed: "keys would have to move between shards, and each shard has revisions of its own";
    /// Largest total size of keys and values, in bytes.
    quota_bytes: Option<u64> = None, "Quota", unset: "none";
    /// Maximum number of requests per second at each node.
    requests_per_s: Option<u32> = None, "Requests per second", unset: "no limit";
    /// Time for which the outcome of a request with an idempotency key is kept, in seconds.
    idempotency_ttl_s: u64 = 24 * 60 * 60, "Idempotency keys kept";
    /// Time for which a revision can be watched and read, in seconds, unless the shard has more newer revisions than
    /// it keeps.
    history_ttl_s: u64 = 60 * 60, "History kept";
    /// With degrade: time without a majority before the keyspace degrades, in milliseconds; at least 3000, and by
    /// default 10000.
    degrade_after_ms: Option<u64> = None, "Degrade after", unset: "default";
    /// With degrade: rule for a provisional write whose key the majority changed; by default refuse. Only typed values
    /// can merge.
    reconcile: Option<Reconcile> = None, "Reconcile", unset: "default";
    /// With counters and Raft: minimum below which no write lowers a counter.
    at_least: Option<u64> = None, "Minimum of counters", unset: "none", omits_default: ();
    /// Storage of Redis' large hashes, sets and sorted sets: one value each, or pages, which make changes cheap.
    collections: Collections = Collections::Whole, "Redis collections", omits_default: ();
    /// Size of all stored data, including streams and the history, at which new data is rejected, in bytes.
    disk_quota_bytes: Option<u64> = None, "Disk quota", unset: "none", omits_default: ();
    /// Hash that maps keys to shards. With slots, clients send requests to each shard's leader, as in Redis Cluster.
    hash: KeyHash = KeyHash::Xxh3, "Hash of keys", omits_default: (),
        fixed: "keys would have to move between shards";
    /// Nodes that keep each Raft shard: all voters, or as many nodes as `replicas` says, balanced over the cluster.
    placement: Placement = Placement::Voters, "Placement", omits_default: (),
        fixed: "replicas would have to move, which `quorate keyspace place` does";
    /// Whether a keyspace with the name redis-N is database N of the Redis API, on nodes without a list of databases.
    redis_database: bool = false, "Redis database", omits_default: ();
}
