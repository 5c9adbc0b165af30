//! Every kind of state that a node stores, and whether a backup has it.
//!
//! The commands print their notes from this list. The test `inventory` of the crate `node` fails for a row, a fact or a
//! file that the list lacks. The rows of streams have a list of their own, `stream::ROW_KINDS`.

use Place::{Fact, File, Leaderless, Meta, Paxos, ProvisionalLog, Raft};
use Treatment::{BackedUp, LeftOut, OfOldCluster, Rebuilt};

/// The place of stored state, which says how its names are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Reserved rows of a Raft group, after the reserved prefix.
    Raft,
    /// Reserved rows of a Paxos group, after the reserved prefix.
    Paxos,
    /// Rows of a leaderless replica.
    Leaderless,
    /// Rows of a node's provisional log.
    ProvisionalLog,
    /// Rows of the meta group, other than facts.
    Meta,
    /// Facts of the meta group.
    Fact,
    /// Files of the data directory.
    File,
}

/// The fate of stored state in a backup and its restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// The backup has it.
    BackedUp,
    /// The restore derives it from other state.
    Rebuilt,
    /// It describes the old cluster or one of its nodes, and means nothing elsewhere. The text gives the reason.
    OfOldCluster(&'static str),
    /// It is missing after a restore, and the commands say so. The text gives the consequence, or the next step.
    LeftOut(&'static str),
}

/// One kind of stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The name in notes.
    pub name: &'static str,
    /// The place.
    pub place: Place,
    /// The beginnings of its keys or names. There are none if it is a part of another kind's rows.
    pub prefixes: &'static [&'static str],
    /// The fate.
    pub treatment: Treatment,
}

const fn kind(
    name: &'static str,
    place: Place,
    prefixes: &'static [&'static str],
    treatment: Treatment,
) -> Stored {
    Stored { name, place, prefixes, treatment }
}

const OWN_LOG: Treatment = OfOldCluster("it names positions in the old cluster's logs");
const OWN_CACHE: Treatment = OfOldCluster("it is a cache, which clients fill again after NOSCRIPT");
const OWN_NODES: Treatment = OfOldCluster("the new cluster has its own nodes and disks");

/// All kinds, besides the clients' keys in Raft and Paxos groups, which are backed up.
pub const STORED: &[Stored] = &[
    kind("idempotency keys", Raft, &["c", "k", "o", "p"], BackedUp),
    kind("leases and locks", Raft, &["l", "m", "n"], BackedUp),
    kind("streams", Raft, &["z"], BackedUp),
    kind("pages and deadlines of Redis keys", Raft, &["d", "f"], BackedUp),
    kind("the expiry index and the totals of Redis keys", Raft, &["e", "j"], Rebuilt),
    kind("dropped collections", Raft, &["y"], OfOldCluster("the backup lacks their pages")),
    kind("outcomes and differences", Raft, &["xb", "xd", "xe", "xi", "xw"], BackedUp),
    kind("reservations", Raft, &["xg"], BackedUp),
    kind("indexes of outcomes", Raft, &["xf", "xt"], Rebuilt),
    kind(
        "authors of revisions",
        Raft,
        &["xr"],
        OfOldCluster("only merges of the old cluster's writes need them"),
    ),
    kind("the progress of restores", Raft, &["i", "r", "xs", "xv"], OWN_LOG),
    kind("terms and frontiers", Raft, &["s", "t", "u"], OWN_LOG),
    kind("the members of groups", Raft, &["g"], OWN_NODES),
    kind("the shard's clock", Raft, &["b"], OfOldCluster("the backup has the remaining times instead")),
    kind(
        "earlier revisions of keys",
        Raft,
        &["h", "v", "w", "bm", "bn", "br"],
        LeftOut("watches, reads of the past and `quorate rewind` begin at the restore"),
    ),
    kind("ballots", Paxos, &["b", "p"], OWN_NODES),
    kind("the floor of revisions", Paxos, &["f"], Rebuilt),
    kind(
        "idempotency keys of Paxos keyspaces",
        Paxos,
        &[],
        LeftOut("a request that is retried after the restore takes effect again"),
    ),
    kind("values", Leaderless, &["rv", "rp", "x"], BackedUp),
    kind("superseded writes", Leaderless, &["rc"], BackedUp),
    kind("indexes of keys, expiries and floors", Leaderless, &["rk", "re", "rf"], Rebuilt),
    kind("a replica's own records", Leaderless, &["rm", "rr", "rs"], OWN_NODES),
    kind("pending writes", ProvisionalLog, &["w"], BackedUp),
    kind("the number of the disk", ProvisionalLog, &["d"], OWN_NODES),
    kind("contracts", Meta, &["keyspaces/"], BackedUp),
    kind("lost writes", Meta, &["lost/", "lost-bound/", "lost-more/", "lost-recovery/"], BackedUp),
    kind("the topology", Meta, &["topology"], OWN_NODES),
    kind("the cluster version", Meta, &["keyspaces/(cluster version)"], OWN_NODES),
    kind("the audit log", Meta, &["keyspaces/quorate.system"], LeftOut("`quorate audit --json` saves it")),
    kind("loaded Redis scripts", Meta, &["scripts/"], OWN_CACHE),
    kind("the last flush of Redis scripts", Fact, &["redis-scripts-flushed"], OWN_CACHE),
    kind("users, roles and protections", Fact, &["access", "etcd/", "kafka/users"], BackedUp),
    kind("the hold of an upgrade", Fact, &["upgrade/"], OWN_NODES),
    kind("the first deletion of a keyspace", Fact, &["keyspaces/deleted"], Rebuilt),
    kind("running restores", Fact, &["restore/"], OWN_LOG),
    kind(
        "the time of the last backup",
        Fact,
        &["backup/last"],
        OfOldCluster("the new cluster has no backup yet"),
    ),
    kind("the state, the log and the segments", File, &["state.redb", "wal-", "seg-"], BackedUp),
    kind("a node's identity", File, &["IDENTITY", "DISK", "STARTS", "PEERS"], OWN_NODES),
    kind("a node's join token", File, &["join.token", "peer-ca.pem", "peer.pem", "peer.key"], OWN_NODES),
    kind(
        "a node's working files",
        File,
        &[
            "LOCK",
            "RESERVE",
            "snapshot-",
            "differs-",
            "access.proof",
            "audit.open",
            "root-request",
            "root-answer",
        ],
        OWN_NODES,
    ),
];

/// The kind with the longest prefix of a key or a name; `None` if the list lacks it.
pub fn kind_of(place: Place, name: &[u8]) -> Option<&'static Stored> {
    let prefixes = STORED.iter().filter(|kind| kind.place == place);
    let prefixes = prefixes.flat_map(|kind| kind.prefixes.iter().map(move |prefix| (*prefix, kind)));
    let matching = prefixes.filter(|(prefix, _)| name.starts_with(prefix.as_bytes()));
    matching.max_by_key(|(prefix, _)| prefix.len()).map(|(_, kind)| kind)
}

/// The data that no backup has and that the commands name, each with its consequence or the next step.
pub fn left_out() -> impl Iterator<Item = (&'static str, &'static str)> {
    STORED.iter().filter_map(|kind| match kind.treatment {
        LeftOut(reason) => Some((kind.name, reason)),
        BackedUp | Rebuilt | OfOldCluster(_) => None,
    })
}
