//! Contracts: the guarantees of a keyspace. Here are the settings, their valid combinations ([`Contract::check`]),
//! and the settings that this version does not support ([`Contract::unsupported`]).

mod alter;
mod check;
mod fields;
mod parse;
mod support;

pub use alter::Changes;
pub use check::Refusal;
pub use fields::{Contract, FIELDS, Field, FieldKind};
pub use support::UnsupportedSetting;

use std::fmt;

use self::parse::{FieldType, FieldValue, UntypedValue};
use crate::{
    ErrorCode, Guarantee, Problem, Sharding,
    limits::{KEYSPACE_NAME_BYTES_MAX, PLACED_REPLICAS_MIN},
};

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

        impl FieldType for $name {
            const KIND: FieldKind = FieldKind::Word(&[$($word),+]);

            fn parse(field: &str, value: UntypedValue) -> Result<$name, String> {
                parse::word(field, value, &[$($word),+]).map(|index| $name::ALL[index])
            }

            fn value(self) -> FieldValue {
                FieldValue::Text(self.name().to_owned())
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
        /// The other APIs read a collection as one value, until it outgrows a value.
        Whole = "whole",
        /// The other APIs see only the head of a collection that outgrows one page, so it needs no journal.
        Paged = "paged",
    }
}

words! {
    /// Hash that maps keys to shards.
    KeyHash {
        /// XXH3, which only the nodes compute.
        Xxh3 = "xxh3",
        /// The slots of Redis Cluster, which clients compute too. Each shard has a range of slots.
        Slots = "slots",
    }
}

words! {
    /// Nodes that keep each shard of a Raft keyspace.
    Placement {
        /// All voters of the cluster.
        Voters = "voters",
        /// A fixed number of nodes, which the placer chooses.
        Balanced = "balanced",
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

/// Default of `degrade_after_ms`, in milliseconds.
pub const DEGRADE_AFTER_MS_DEFAULT: u64 = 10_000;

impl Contract {
    /// The contract with the defaults filled in that depend on the cluster's size or on `on_partition`. Two contracts
    /// have the same guarantees if their resolved forms are equal.
    pub fn resolved(self, nodes: u32) -> Contract {
        let degrades = self.on_partition == OnPartition::Degrade;
        Contract {
            replicas: Some(self.replicas.unwrap_or(if self.is_placed() {
                PLACED_REPLICAS_MIN
            } else {
                nodes
            })),
            degrade_after_ms: self.degrade_after_ms.or(if degrades {
                Some(DEGRADE_AFTER_MS_DEFAULT)
            } else {
                None
            }),
            reconcile: self.reconcile.or(if degrades { Some(Reconcile::Refuse) } else { None }),
            ..self
        }
    }

    /// Whether the placer chooses the nodes of each shard.
    pub fn is_placed(&self) -> bool {
        self.placement == Placement::Balanced
    }

    /// The rule that maps keys to shards.
    pub fn sharding(&self) -> Sharding {
        Sharding { shards: self.shards, hash: self.hash }
    }

    /// Whether an acknowledged write may be on a single disk.
    pub fn allows_single_copy(&self) -> bool {
        matches!(self.ack, Ack::None | Ack::Leader)
            || self.on_partition != OnPartition::Reject
            || self.replicas == Some(1)
    }

    /// Checks that a cluster of this size can keep the contract.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a contradiction or an unsupported setting.
    pub fn admit(&self, nodes: u32) -> Result<(), Problem> {
        let invalid =
            |message, next_step| Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step));
        if let Err(refusal) = self.check(nodes) {
            return invalid(refusal.reason, format!("change it, for example {}", refusal.changes.join(", ")));
        }
        let Some(setting) = self.unsupported(nodes) else { return Ok(()) };
        invalid(setting.to_string(), format!("create it with {} = {}", setting.field, setting.works))
    }

    /// All fields with their values as text, in the order of the documentation. `None`: the field is not set.
    pub fn fields(&self) -> Vec<(&'static str, Option<String>)> {
        FIELDS.iter().map(|field| (field.name, (field.get)(self).text())).collect()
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
