//! Cluster versions: which formats the nodes of a cluster may write.
//!
//! A release reads every version up to [`NEWEST`], and writes a format only if the cluster's version allows it. So
//! any node can return to the previous release until the upgrade is finalized, which raises the cluster's version
//! permanently. The version decides which formats are written, never what a stored entry means: applying an entry
//! does not depend on it.
//!
//! A new log entry kind, record field or row that an earlier release rejects needs a [`Feature`], with a version
//! above those of all [`RELEASES`]. `UPDATE=1 cargo test -p types upgrade_page` adds it to
//! `docs/releases/cluster-versions.md`.

use crate::{ErrorCode, Problem};

/// The version without any [`Feature`]. A cluster that has recorded no version is at this one.
pub const FIRST: u32 = 1;

/// The lowest version at which a cluster runs, whichever version it has recorded. It is that of release 0.7.0.
pub const FLOOR: u32 = 12;

/// The newest version that this release knows. New clusters begin with it.
pub const NEWEST: u32 = Feature::ALL[Feature::ALL.len() - 1].since();

/// Time for which all members must run a newer version until the upgrade is finalized automatically, in seconds.
pub const FINALIZE_AFTER_S: u64 = 24 * 60 * 60;

/// An earlier release of Quorate.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The release number.
    pub name: &'static str,
    /// The commit that was released.
    pub commit: &'static str,
    /// The newest cluster version that the release knows.
    pub version: u32,
}

/// The releases before this one, oldest first.
pub const RELEASES: &[Release] = &[
    Release { name: "0.1.0", commit: "b7708da", version: 1 },
    Release { name: "0.2.0", commit: "66cad2e", version: 6 },
    Release { name: "0.3.0", commit: "2b346ad", version: 8 },
    Release { name: "0.4.0", commit: "99f4c56", version: 9 },
    Release { name: "0.5.0", commit: "6f5165ea", version: 10 },
    Release { name: "0.6.0", commit: "619eb0af", version: 11 },
    Release { name: "0.7.0", commit: "a49ce851", version: 12 },
];

macro_rules! features {
    ($($since:literal $name:ident: $adds:literal, else $before:literal;)*) => {
        /// A format or an effect that a cluster may use only from some version on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = $adds] $name,)*
        }

        impl Feature {
            /// All features, ordered by version.
            pub const ALL: &[Feature] = &[$(Feature::$name,)*];

            /// The first cluster version with the feature.
            pub const fn since(self) -> u32 {
                match self { $(Feature::$name => $since,)* }
            }

            /// What the feature adds, and how a cluster behaves without it, as Markdown for the page on upgrades.
            pub fn description(self) -> (&'static str, &'static str) {
                match self { $(Feature::$name => ($adds, $before),)* }
            }
        }
    };
}

features! {
    2 RaftRestores: "the restore of backups into Raft keyspaces", else "rejected";
    2 LargeCommands: "larger transactions, more operations on typed values, and leases that end with their keys",
        else "rejected; Redis commands take fewer keys";
    2 FirstRevisions: "revisions that continue above those of deleted keyspaces", else "revisions begin at 1";
    2 LeaderlessParts: "large leaderless values stored in parts", else "each change rewrites the whole value";
    3 Degrade: "contracts with `on_partition = degrade` or `at_least`", else "rejected";
    4 Streams: "streams and the Kafka API", else "rejected";
    5 ContinuedIds: "IDs of leases and streams that continue above those of deleted keyspaces", else "IDs can repeat";
    5 LongMessages: "leaderless messages in several frames", else "a value must fit into one frame";
    6 PackedHistory: "format 2 of the state file, with the packed history", else "the file keeps format 1";
    7 NodeChanges: "changes of the nodes", else "rejected; replacing a disk needs all other nodes";
    7 Users: "users and roles, protections and the audit log",
        else "rejected; each API keeps its own credentials";
    7 PeerQuestions: "questions between nodes about credentials and status",
        else "each request of an etcd user needs a strong read, and a node collects no status from its peers";
    7 CompleteRestores: "the restore of complete backups", else "rejected";
    7 Rewind: "`quorate rewind`", else "rejected";
    7 ShardClock: "the shard's clock",
        else "each change of leader restarts leases, Redis expiries and the age of the history";
    7 ExactIncrements: "leaderless values of format 3, with exact increments",
        else "concurrent increments of a score are lost, and an increment that races with a deletion restores the \
              old total";
    7 LeaderlessPieces: "leaderless messages and records in pieces",
        else "a value too long for a message stops the replication of its shard; `quorate status` names the key";
    7 CompactBefore: "etcd API: compaction that keeps its own revision", else "a watch from that revision fails";
    7 DeepTransactions: "etcd API: deep transactions", else "transactions have at most 4 levels";
    7 UnlimitedCounts: "counts of keys from memory", else "each page of an etcd list counts its range";
    7 SecondStreamRules: "a second set of rules for streams",
        else "compaction lags, transactions over more than 1,024 partitions and batches that expand beyond 64 MiB are \
              rejected";
    7 OffsetsAhead: "Kafka API: committed offsets beyond the end", else "rejected";
    7 MixedGroups: "Kafka API: groups with both protocols", else "rejected";
    7 StreamInspection: "requests that describe transactions, producers and the age of segments", else "rejected";
    8 RedisPrograms: "Redis API: lists, streams, scripts, blocking commands and deadlines",
        else "these commands are rejected, the others run as in release 0.2.0, and each expiry is a lease";
    8 Pages: "contracts with `collections = paged`, and the restore of pages and deadlines", else "rejected";
    8 RevokeWithin: "the revocation of a lease checks the caller's grants when it is applied",
        else "the lease's keys are checked just before the request";
    9 TokenGaps: "fencing tokens that also grow from the etcd API to the HTTP API",
        else "a holder through HTTP can get the token that the etcd API showed its predecessor";
    9 NumberCompares: "compares with the target `number`", else "rejected";
    9 CommitStreamIds: "commits that carry the ID of the polled stream",
        else "a transaction cannot tell a recreated stream from the original";
    9 StoreLevels: "format 3 of the state file, with levels for scattered changes",
        else "a checkpoint rewrites a page for each scattered key, and `status` does not show what takes the disk";
    9 SecondRedisCommands: "Redis API: bit commands in programs",
        else "they run as conditional transactions, and are rejected in scripts";
    9 RedisDatabases: "Redis API: databases that the first write creates", else "these databases reject writes";
    9 Slots: "contracts with `hash = slots`, and counts of the keys in several shards", else "rejected";
    9 RedisCluster: "Redis API: sharded channels, and the addresses of the cluster ports",
        else "sharded channels are rejected, and each cluster port claims all slots";
    9 LeaderLists: "lists of the groups that each node leads, sleeping groups and preferred leaders",
        else "each idle group sends its own heartbeats, and leaders stay where they were elected";
    9 Placement: "contracts with `placement = balanced`, data nodes, and clusters of over 16 nodes", else "rejected";
    9 SpreadStreams: "streams and the Kafka API in keyspaces with several shards", else "rejected";
    9 SubscriberCounts: "Redis API: counts of the cluster's subscribers", else "each node counts its own subscribers";
    9 TopQuestions: "`quorate top` for the whole cluster", else "it shows the part of one node";
    9 ShownRecords: "Redis API: pages for all large collections, and deadlines that the other APIs see as leases",
        else "each command rewrites a collection of up to 1.5 MiB, and the other APIs see no deadline";
    9 IdempotencyTime: "idempotency keys that last their time at any rate of writes",
        else "a shard remembers 100,000 keys, and a restore keeps the keys of the writes that it removes";
    9 RewindDeadlines: "rewinds that bring back the expiries of Redis keys",
        else "a rewind skips a key whose expiry has changed, and exits with code 1";
    9 LargePrograms: "Redis API: scripts and transactions that change more than 100,000 keys", else "rejected";
    9 AclActions: "an action for each operation of Kafka's ACLs",
        else "an ACL is stored as `read`, `write` or `manage`, which may allow more";
    10 AcrossShards: "transactions, fences, leases and locks across shards",
        else "each needs keys of one shard, and a lock needs a tag";
    10 ThirdStreamRules: "a third set of rules for streams",
        else "spread streams reject transactions, `exactly_once`, `consumed` and dead letters";
    10 RedisSentinel: "Redis API: `SENTINEL`", else "rejected";
    10 RedisEvents: "Redis API: keyspace notifications, `CLIENT TRACKING`, and `SPUBLISH` in scripts", else "rejected";
    10 ThirdRedisCommands: "Redis API: `DUMP` and `RESTORE`; HyperLogLog, flushes and `RANDOMKEY` in programs",
        else "rejected; outside of scripts, HyperLogLog runs as conditional transactions";
    10 KafkaLimits: "Kafka API: defaults of topics, all of RE2's patterns, and higher limits",
        else "a transaction lasts at most 15 minutes. A keyspace has at most 4,096 streams, 16,384 partitions, 10,000 \
              groups and 100,000 producers, and evicts a producer that was idle for 16 minutes";
    10 RaisedLimits: "higher limits of deletions and leases",
        else "a transaction deletes 100,000 keys or 32 MiB, a shard has 262,144 leases, and a lease 16,384 keys";
    10 DiskQuota: "contracts with `disk_quota_bytes`", else "rejected";
    10 PutTtl: "puts with a time to live", else "rejected";
    10 Reshard: "`keyspace reshard`, and restores with other shards that lose nothing",
        else "such a restore needs `--drop` for leases, idempotency keys and spread streams";
    11 DescendingLists: "descending lists", else "rejected; the etcd API reads and sorts the whole range";
    11 FunctionCommits: "digests of ranges, and idempotency keys that only a success uses up",
        else "a transaction function needs two compares for each listed key, and rejects an idempotency key";
    11 SortedFiles: "format 4 of the state store, with rows and history in sorted files",
        else "a write takes more CPU time, and a damaged key can hide its row";
    11 KeyExpiry: "reads of a Raft key's expiry, and puts that keep it", else "rejected";
    11 Issuers: "logins with the tokens of an issuer", else "rejected";
    11 LargeValues: "Redis strings, list elements and hash values of 7 MiB", else "they have at most 1.5 MiB";
    11 FourthStreamRules: "a fourth set of rules for streams",
        else "a Kafka batch has at most 4 MiB, and a transaction's commit undoes a reset of its offsets";
    11 FourthRedisCommands: "Redis API: `SORT`, geo commands and functions", else "rejected";
    11 WatchParts: "long revisions in parts, for watches at nodes without a replica",
        else "a revision above 24 MiB ends such a watch";
    11 Standby: "standby nodes, and leaders in chosen zones", else "rejected";
    12 RecoveryGaps: "recoveries that record the offsets which they skip, and keep the sequence numbers of producers",
        else "after a recovery, an earlier delivery can take effect twice, and a retried Kafka batch can be stored twice";
    12 RestoredHoldings: "restores that refuse earlier cursors of outcomes, and the idempotency keys of Paxos keys",
        else "after a restore, such a cursor can skip outcomes, and such a retry runs again";
    12 SharedGroups: "shared groups, and a dead letter of an ordered group as soon as its last attempt has failed",
        else "shared groups are rejected, and a dead letter waits for its pause and a poll";
    12 Schedules: "schedules, and lists, names and changes of delayed records",
        else "these are rejected, and a delayed record has no ID";
    12 ValueFiles: "format 5 of the state store, with long values in files",
        else "a value above 4 KiB takes up to twice its size, and returns its space only in a defragmentation";
    12 DiscoveryUrls: "issuers with `--discovery-url`", else "rejected";
    12 LargeMessages: "Redis API: messages of 7 MiB in scripts and transactions", else "they have 1.5 MiB";
    12 LongStrings: "Redis strings of 512 MiB, and small writes to long strings",
        else "they have 7 MiB, and those of up to 1.5 MiB are rewritten";
    12 LiveReshard: "reshards that copy while the keyspace serves", else "the keyspace pauses for the whole copy";
    12 FieldExpiry: "Redis API: expiring fields of hashes", else "rejected";
    13 ListCursors: "cursors of lists that carry the first page's position",
        else "a page without `at`, as in `quorate export`, is read at a moment of its own";
    13 RestoreGaps: "offsets that jump in a restore", else "a consumer that keeps running can skip new records";
    13 SixthStreamRules: "a sixth set of rules for streams, with dead jobs, unique jobs and delays on the leader's clock",
        else "a dead letter replaces its job, and an idle group is deleted although retention has overtaken it";
    13 Queues: "declared groups, whose unfinished jobs outlast retention", else "groups need cleanup = consumed, and other jobs expire";
    13 SkippedRevisions: "revisions that continue above those of etcd, of earlier restores and of deleted keyspaces",
        else "migrations from etcd are rejected, and a second restore of a backup repeats revisions";
    13 ReviewedChanges: "`If-Match` on decisions of held writes, delayed records and schedules, as the console sends it",
        else "rejected";
    13 LongResponses: "responses of any size at a node that forwards the request",
        else "a response above 24 MiB needs a request at the leader";
    13 KnownTopics: "Kafka groups that store the IDs of their topics",
        else "a new coordinator misses that a topic was created again";
    13 AllDelayedRecords: "restores of a shard with more than 1,000,000 delayed records", else "rejected";
    13 DeadlineClock: "expiries of keys and fields that count the time in which a shard was down",
        else "an outage of all replicas postpones each expiry";
    13 RetiredNumbers: "removals that retire a node's number and certificate",
        else "the number may be used again, and its old certificate then fits";
    13 DiskMarks: "marks by which peers recognize a recent image of a disk",
        else "an image from after the node's last start passes as current";
    13 LeaseOwners: "leases that belong to their user", else "every writer of a keyspace can use a lease without keys";
    13 TokenOrigins: "credentials that end with the token that has created them", else "they outlast its revocation";
    13 KeyOwners: "idempotency keys that belong to their user", else "all users of a keyspace share its keys";
    13 LastingKeys: "idempotency keys that no default limit ends early",
        else "a Paxos key remembers 100 of them, and an automatic key ends with `idempotency_ttl_s`";
    13 PendingChanges: "leaderless replicas report the changes that they have not applied yet",
        else "just after the loss of a disk, a session can drop a write that another replica still applies";
}

/// The features of a cluster version. Versions are plain numbers, as in the API and on the wire.
pub trait ClusterVersion {
    /// Whether a cluster at this version may use the feature.
    fn has(self, feature: Feature) -> bool;
}

impl ClusterVersion for u32 {
    fn has(self, feature: Feature) -> bool {
        self >= feature.since()
    }
}

/// Checks that a cluster at `version` may use `subject`, such as "the command", which needs version `needed`.
///
/// # Errors
///
/// `UNSUPPORTED_VERSION`, with both versions and the next step.
pub fn require(subject: &str, needed: u32, version: u32) -> Result<(), Problem> {
    if needed <= version {
        return Ok(());
    }
    Err(Problem::not_applied(
        ErrorCode::UnsupportedVersion,
        format!("{subject} needs cluster version {needed}, and the cluster is at {version}"),
        "once all nodes run this release, finalize the upgrade: quorate upgrade finalize",
    ))
}
