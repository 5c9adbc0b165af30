//! Operations on the cluster's list of keyspaces, its facts, its version and its nodes.

use std::collections::BTreeMap;

use keyspace::idempotency::Summary;
use types::{
    Contract, GroupId, NodeId, Topology,
    contract::Changes,
    topology::{ChangeFacts, NodeAddresses, TopologyChange},
};

use super::{
    placer::{PlacerAnswer, PlacerOp},
    reshard::{ReshardJob, ReshardProgress, ReshardSettings, SenderReport},
};

/// An operation on the cluster's list of keyspaces; the request names the keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatalogOp {
    /// Create it under this contract.
    Create(Contract),
    /// Change its contract.
    Alter {
        /// New contract.
        to: ContractChange,
        /// Version that the contract must have, if given.
        version: Option<u64>,
    },
    /// Delete the keyspace with all its data.
    Delete {
        /// Version that the contract must have, if given.
        version: Option<u64>,
    },
    /// Show its contract.
    Show,
    /// Show the contracts of all keyspaces; the request's keyspace is ignored.
    List,
    /// Operation on a fact. The request names the fact instead of a keyspace.
    Fact(FactOp),
    /// Operation on the cluster's version.
    Upgrade(UpgradeOp),
    /// Operation on the cluster's nodes; the request's keyspace is ignored.
    Topology(Box<TopologyOp>),
    /// Operation on the placement of shards.
    Placer(PlacerOp),
    /// A request about a change of its shards.
    Reshard(ReshardOp),
}

/// A request about a [reshard](crate::catalog::reshard), or a phase of a restore into other shards. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReshardOp {
    /// Read the job, the successor, and the sizes of this node's replicas.
    Show,
    /// Let the cluster run a reshard. The answer is [`CatalogAnswer::Started`].
    Start(ReshardSettings),
    /// Store a sender's report. The answer is [`CatalogAnswer::Reported`].
    Report {
        /// The revision of the job that the node follows.
        revision: u64,
        /// The node.
        node: NodeId,
        /// Its report.
        report: Box<SenderReport>,
    },
    /// Create an empty successor for a restore, in place of an earlier one. The answer is [`CatalogAnswer::Created`].
    Begin(Contract),
    /// Keep a restore from being cancelled for another minute. The answer is [`CatalogAnswer::Shown`].
    Renew {
        /// The number in the successor's name.
        number: u64,
    },
    /// Close the old shards to clients, for a restore.
    Freeze {
        /// The number in the successor's name.
        number: u64,
    },
    /// Give the keyspace's name to a restore's successor. The answer is [`CatalogAnswer::Altered`].
    Switch {
        /// The number in the successor's name.
        number: u64,
        /// Whether a cluster with standby nodes switches only once these have the new shards.
        awaits_standby: bool,
    },
    /// End the reshard or the restore, and delete its successor. The old shards then open again.
    Cancel {
        /// The ID of the job, or the number in the successor's name; `None` for any.
        number: Option<u64>,
    },
}

/// A reshard or a restore that has new shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningReshard {
    /// The keyspace.
    pub keyspace: String,
    /// The number in the successor's name.
    pub number: u64,
    /// The number of the new shards.
    pub shards: u32,
    /// Whether the keyspace is paused, or is about to be.
    pub is_paused: bool,
    /// The progress of a reshard; `None` for a restore.
    pub progress: Option<ReshardProgress>,
}

/// A keyspace's running reshard, and the data that a reshard must copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReshardFacts {
    /// The running job or the last one, with the progress that this node knows.
    pub job: Option<(ReshardJob, ReshardProgress)>,
    /// The successor, and whether it gets a backup.
    pub successor: Option<(KeyspaceInfo, bool)>,
    /// This node's replicas, by their shards.
    pub shards: BTreeMap<u32, ShardSize>,
    /// The most idempotency keys of a shard, if this node's configuration limits them.
    pub idempotency_keys_max: Option<u64>,
    /// The reason why the standby side cannot store the new shards, as far as this node knows.
    pub standby_obstacle: Option<String>,
    /// The cluster without this keyspace's successor.
    pub totals: ClusterTotals,
}

/// The numbers that a cluster's limits count. The successors of running reshards and restores count too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTotals {
    /// The keyspaces, without the system keyspace.
    pub keyspaces: usize,
    /// The shards of all keyspaces.
    pub shards: u64,
}

/// The data of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardSize {
    /// Its revision.
    pub revision: u64,
    /// Size of its keys, values and records of streams.
    pub bytes: u64,
    /// The part of that size for the records of streams.
    pub stream_bytes: u64,
    /// The numbers of its keys and its other data.
    pub contents: ShardContents,
}

/// The numbers of a replica's data, for the kinds that an operator can drop, and the size of its notes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardContents {
    /// The keys.
    pub keys: u64,
    /// The idempotency records.
    pub idempotency_keys: u64,
    /// Those of them whose keys the clients have chosen.
    pub chosen_idempotency_keys: u64,
    /// The leases whose home is this shard.
    pub leases: u64,
    /// The streams.
    pub streams: u64,
    /// The outcomes of provisional writes, and this node's writes without an outcome.
    pub provisional_writes: u64,
    /// The reservations.
    pub reservations: u64,
    /// The memory of the notes for the next pass, in percent of its limit.
    pub notes_percent: u64,
    /// The idempotency records that a new shard on this node has so far; `None` without such a shard.
    pub received: Option<Summary>,
}

/// The new contract of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContractChange {
    /// The current contract with these fields changed.
    But(Changes),
    /// A complete new contract.
    Whole(Contract),
}

/// The answer to a [`CatalogOp`]. The receipt is the meta group's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatalogAnswer {
    /// The keyspace exists under the contract, and can be used on this node.
    Created {
        /// The keyspace.
        keyspace: KeyspaceInfo,
        /// False if the keyspace already existed.
        created: bool,
    },
    /// The keyspace has this contract, and this node follows it.
    Altered {
        /// The keyspace.
        keyspace: KeyspaceInfo,
        /// Changed fields, each as `field: before -> now`; empty if nothing changed.
        changes: Vec<String>,
    },
    /// The keyspace is deleted, and this node serves nothing of it any more.
    Deleted(KeyspaceInfo),
    /// Answer to [`CatalogOp::Show`].
    Shown(KeyspaceInfo),
    /// Answer to [`CatalogOp::List`], in name order.
    Listed(Vec<KeyspaceInfo>),
    /// Answer to [`CatalogOp::Fact`].
    Fact(Fact),
    /// Answer to [`CatalogOp::Upgrade`]: the change has this revision of the meta group, and this node follows it.
    Upgraded(u64),
    /// Answer to [`CatalogOp::Topology`]. It waits until this node follows the topology, or until the deadline.
    Topology(Box<TopologyAnswer>),
    /// Answer to [`CatalogOp::Placer`]. It waits in the same way.
    Placer(Box<PlacerAnswer>),
    /// Answer to [`ReshardOp::Show`].
    Reshard(Box<ReshardFacts>),
    /// Answer to [`ReshardOp::Start`].
    Started(Box<ReshardJob>),
    /// Answer to [`ReshardOp::Report`]: whether the job was unchanged, so that the report is stored.
    Reported(bool),
    /// Answer to [`ReshardOp::Cancel`]: whether it has ended a reshard or a restore.
    Cancelled(bool),
    /// Answer to [`ReshardOp::Freeze`]: for each old shard, a log index after its last change, and its last revision.
    Frozen(Vec<(u64, u64)>),
}

/// A keyspace as the meta group records it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceInfo {
    /// Name of the keyspace.
    pub name: String,
    /// The group that replicates it.
    pub group: GroupId,
    /// Version of the contract, from 1.
    pub version: u64,
    /// The contract, with everything spelled out.
    pub contract: Contract,
    /// The number of replicas if it stays the same while the cluster's size changes.
    pub fixed_replicas: Option<u32>,
}

/// An operation on the cluster's nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopologyOp {
    /// Read the topology. With `read = eventual`, this node's replica answers.
    Show,
    /// Change the topology.
    Change {
        /// The change.
        change: TopologyChange,
        /// Whether the change is only checked.
        is_dry_run: bool,
        /// The addresses that the driver knows. They complete the founders' records.
        addresses: BTreeMap<NodeId, NodeAddresses>,
        /// Whether a removed node's number is never given again.
        retires_numbers: bool,
    },
}

/// The answer to a [`TopologyOp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopologyAnswer {
    /// The topology after the operation. After a dry run, this is the topology that the change would have written.
    pub topology: Topology,
    /// Whether the operation changed the topology, or would have.
    pub is_changed: bool,
    /// What this node knew about the nodes when the request arrived.
    pub facts: ChangeFacts,
    /// The placer's [warnings](crate::placer::removal_warnings) about a removal.
    pub warnings: Vec<String>,
}

/// An operation on a fact; the request's keyspace is the fact's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FactOp {
    /// Read the fact.
    Get,
    /// Read only the fact's revision.
    Revision,
    /// Write the fact.
    Put {
        /// The new value.
        value: Vec<u8>,
        /// Revision that the fact must have; 0 if there must be none.
        revision: u64,
    },
}

/// A fact, and the meta group's revision that recorded it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fact {
    /// The revision; 0 if the fact does not exist.
    pub revision: u64,
    /// The value; empty where only its revision was requested.
    pub value: Vec<u8>,
}

/// An operator's request about an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeOp {
    /// Raise the cluster's version now to the newest that the receiving node knows.
    Finalize,
    /// Do not finalize until the hold is released, or an operator finalizes.
    Hold(bool),
}
