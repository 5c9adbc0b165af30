//! Contracts: the guarantees of a keyspace. Here are the settings, their valid combinations ([`Contract::check`]),
//! and the settings that this version does not support ([`Contract::unsupported`]).

mod alter;
mod check;
mod parse;
mod support;

pub use alter::Changes;
pub use check::Refusal;
pub use support::UnsupportedSetting;

use std::fmt;

use crate::{ErrorCode, Feature, Guarantee, Problem, limits::KEYSPACE_NAME_BYTES_MAX, versions};

/// Defines an enum of settings, each with its name in contracts.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            /// Every value.
            pub const ALL: &[$name] = &[$($name::$variant),+];

            /// The name in contracts.
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)+
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

words! {
    /// Method by which replicas agree.
    Replication {
        /// A leader orders all changes.
        Raft = "raft",
        /// No leader; linearizable per key, compare-and-set only (CASPaxos).
        Paxos = "paxos",
        /// Every replica accepts writes, and values merge.
        Leaderless = "leaderless",
    }
}

words! {
    /// Behaviour of a side of a partition without a majority.
    OnPartition {
        /// It rejects requests with `NO_QUORUM`.
        Reject = "reject",
        /// It serves; the sides reconcile when the partition heals.
        Accept = "accept",
        /// After a while it serves reads with their staleness, and accepts writes as provisional.
        Degrade = "degrade",
    }
}

words! {
    /// Condition for the acknowledgement of a write.
    Ack {
        /// None: the acknowledgement is immediate.
        None = "none",
        /// The write is durable on one replica.
        Leader = "leader",
        /// The write is durable on a majority.
        Quorum = "quorum",
        /// The write is durable on every replica.
        All = "all",
    }
}

words! {
    /// Number of replicas that a read merges in a leaderless keyspace.
    Copies {
        /// The local replica.
        One = "one",
        /// A majority.
        Quorum = "quorum",
        /// Every replica.
        All = "all",
    }
}

words! {
    /// Type of the values.
    Values {
        /// Bytes.
        Register = "register",
        /// A number that can be incremented.
        Counter = "counter",
        /// A set of members.
        Set = "set",
        /// Fields with values.
        Map = "map",
        /// Members with scores.
        SortedSet = "sorted_set",
        /// Bytes. Concurrent values are all kept until a client that has read them writes a new one.
        Siblings = "siblings",
    }
}

words! {
    /// Treatment of provisional writes when the partition heals.
    Reconcile {
        /// They are merged with the majority's writes.
        Merge = "merge",
        /// They are applied after the majority's writes.
        Apply = "apply",
        /// They are rejected if the majority wrote the same key.
        Refuse = "refuse",
        /// If the majority wrote the same key, they wait for the decision of a client or an operator.
        Hold = "hold",
    }
}

words! {
    /// Storage of Redis' hashes, sets and sorted sets.
    Collections {
        /// A collection is one value, which the other APIs can read, until a script changes it or it outgrows a value.
        Whole = "whole",
        /// A collection gets pages as soon as it outgrows one page, so that the cost of a write follows the change.
        Paged = "paged",
    }
}

/// Consistency level of reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// Linearizable.
    Strong,
    /// At least everything that the session has seen.
    Causal,
    /// At most this many milliseconds stale, or rejected.
    Bounded(u64),
    /// The local replica's data, of any staleness.
    Eventual,
}

impl Read {
    /// The guarantee of a response to such a read.
    pub fn guarantee(self) -> Guarantee {
        match self {
            Read::Strong => Guarantee::Linearizable,
            Read::Causal => Guarantee::Causal,
            Read::Bounded(_) => Guarantee::Bounded,
            Read::Eventual => Guarantee::Eventual,
        }
    }
}

impl fmt::Display for Read {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Read::Strong => f.write_str("strong"),
            Read::Causal => f.write_str("causal"),
            Read::Bounded(ms) if *ms > 0 && ms % 1_000 == 0 => write!(f, "bounded({}s)", ms / 1_000),
            Read::Bounded(ms) => write!(f, "bounded({ms}ms)"),
            Read::Eventual => f.write_str("eventual"),
        }
    }
}

/// The guarantees of a keyspace. In JSON and TOML it is a table with the same field names. A missing field has its
/// default, and an unknown one is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contract {
    /// Method by which replicas agree.
    pub replication: Replication,
    /// Behaviour of a side of a partition without a majority.
    pub on_partition: OnPartition,
    /// Number of nodes with a replica; `None`: all nodes of the cluster.
    pub replicas: Option<u32>,
    /// Condition for the acknowledgement of writes.
    pub ack: Ack,
    /// Default consistency level of reads.
    pub read: Read,
    /// Whether a leader with a lease serves strong reads without a round to a majority. Such reads depend on the
    /// speed of clocks.
    pub lease_reads: bool,
    /// Type of the values.
    pub values: Values,
    /// Number of independent groups over which the keys are spread.
    pub shards: u32,
    /// Largest total size of keys and values in bytes; `None`: no limit.
    pub quota_bytes: Option<u64>,
    /// Most client requests per second at each node; `None`: no limit.
    pub requests_per_s: Option<u32>,
    /// Time for which the outcome of a request with an idempotency key is kept, in seconds.
    pub idempotency_ttl_s: u64,
    /// Shortest time for which a revision can be watched and read, in seconds, unless the group has more newer
    /// revisions than it keeps.
    pub history_ttl_s: u64,
    /// Time without a majority before the keyspace degrades, in milliseconds. Only with [`OnPartition::Degrade`].
    pub degrade_after_ms: Option<u64>,
    /// Treatment of provisional writes. Only with [`OnPartition::Degrade`].
    pub reconcile: Option<Reconcile>,
    /// Minimum of every counter: operations that lower a counter below it are rejected. Only with
    /// [`Values::Counter`] and [`Replication::Raft`].
    pub at_least: Option<u64>,
    /// Storage of Redis' hashes, sets and sorted sets.
    pub collections: Collections,
}

impl Default for Contract {
    fn default() -> Contract {
        Contract {
            replication: Replication::Raft,
            on_partition: OnPartition::Reject,
            replicas: None,
            ack: Ack::Quorum,
            read: Read::Strong,
            lease_reads: false,
            values: Values::Register,
            shards: 1,
            quota_bytes: None,
            requests_per_s: None,
            idempotency_ttl_s: 24 * 60 * 60,
            history_ttl_s: 60 * 60,
            degrade_after_ms: None,
            reconcile: None,
            at_least: None,
            collections: Collections::Whole,
        }
    }
}

/// Default of `degrade_after_ms`, in milliseconds.
pub const DEGRADE_AFTER_MS_DEFAULT: u64 = 10_000;

impl Contract {
    /// The contract with the defaults filled in that depend on the cluster's size or on `on_partition`. Two contracts
    /// have the same guarantees if their resolved forms are equal.
    pub fn resolved(self, nodes: u32) -> Contract {
        let degrades = self.on_partition == OnPartition::Degrade;
        Contract {
            replicas: Some(self.replicas.unwrap_or(nodes)),
            degrade_after_ms: self.degrade_after_ms.or(if degrades {
                Some(DEGRADE_AFTER_MS_DEFAULT)
            } else {
                None
            }),
            reconcile: self.reconcile.or(if degrades { Some(Reconcile::Refuse) } else { None }),
            ..self
        }
    }

    /// Whether an acknowledged write may be on a single disk.
    pub fn allows_single_copy(&self) -> bool {
        matches!(self.ack, Ack::None | Ack::Leader)
            || self.on_partition != OnPartition::Reject
            || self.replicas == Some(1)
    }

    /// The first cluster version whose releases can all keep the contract.
    pub fn cluster_version(&self) -> u32 {
        if self.collections == Collections::Paged {
            return Feature::Pages.since();
        }
        let is_new = self.on_partition == OnPartition::Degrade || self.at_least.is_some();
        if is_new { Feature::Degrade.since() } else { versions::FIRST }
    }

    /// The lowest cluster version at which a backup can be restored into a keyspace with this contract.
    pub fn restore_version(&self) -> u32 {
        if self.replication == Replication::Raft { Feature::RaftRestores.since() } else { versions::FIRST }
    }

    /// All fields with their values as text, in the order of the documentation. `None`: the field is not set.
    pub fn fields(&self) -> [(&'static str, Option<String>); 16] {
        self.given().map(|(field, value)| (field, value.text()))
    }

    /// The fields in which `other` differs, each as `field: this value -> other value`.
    pub fn differences(&self, other: &Contract) -> Vec<String> {
        let shown = |value: Option<String>| value.unwrap_or_else(|| "none".into());
        let pairs = self.fields().into_iter().zip(other.fields());
        pairs
            .filter(|((_, ours), (_, theirs))| ours != theirs)
            .map(|((field, ours), (_, theirs))| format!("{field}: {} -> {}", shown(ours), shown(theirs)))
            .collect()
    }
}

/// Name of the group with the cluster's own records, which no keyspace may have.
pub const RESERVED_NAME: &str = "meta";
/// The keyspace that the nodes create for the audit log. [`check_name`] rejects the name, so no user's keyspace has it.
pub const SYSTEM_KEYSPACE: &str = "quorate.system";
/// The stream of [`SYSTEM_KEYSPACE`] that holds the audit log, in one partition.
pub const AUDIT_STREAM: &str = "audit";

/// Checks that a keyspace may be created under this name: 1 to [`KEYSPACE_NAME_BYTES_MAX`] of `a-z`, `0-9`,
/// `_` and `-`, and not [`RESERVED_NAME`].
///
/// # Errors
/// `INVALID_ARGUMENT`, with the rule.
pub fn check_name(name: &str) -> Result<(), Problem> {
    let letters = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    let message = if name == RESERVED_NAME {
        format!("{RESERVED_NAME:?} is reserved for the cluster")
    } else if name.len() > KEYSPACE_NAME_BYTES_MAX {
        format!("a name of {} bytes is longer than the limit of {KEYSPACE_NAME_BYTES_MAX}", name.len())
    } else if name.is_empty() || !name.bytes().all(letters) {
        format!("{name:?} is not a valid keyspace name")
    } else {
        return Ok(());
    };
    let next_step = "use 1 to 64 characters of a-z, 0-9, '_' and '-'";
    Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step))
}
