//! Cluster versions: which formats the nodes of a cluster may write.
//!
//! A release reads every version up to [`NEWEST`], and writes a format above [`FLOOR`] only if the cluster's version
//! allows it. So any node can return to the previous release until the upgrade is finalized, which raises the cluster's
//! version permanently. The version decides which formats are written, never what a stored entry means: applying an
//! entry does not depend on it.
//!
//! A new log entry kind, record field or row that an earlier release rejects needs a [`Feature`], with a version
//! above those of all [`RELEASES`]. `UPDATE=1 cargo test -p types upgrade_page` adds it to
//! `docs/releases/cluster-versions.md`.

use crate::{ErrorCode, Problem};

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
    13 CarriedRows: "entries of Redis commands that carry the short rows which they replace",
        else "each replica searches these rows in its files";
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
    13 SharedTakes: "one log entry for the takes of several workers", else "each request of a worker has its own entry";
    13 FlowControl: "fairness between the keys of jobs, and limits, order and pauses of keys and queues",
        else "jobs come in the order in which they became ready, and the settings are rejected";
    13 Convoys: "transactions across shards that hold one key together",
        else "each of them holds the key for its whole commit";
    13 MergedResults: "one commit for the transactions of a worker's request", else "each of them has its own commit";
    13 PendingChanges: "leaderless replicas report the changes that they have not applied yet",
        else "just after the loss of a disk, a session can drop a write that another replica still applies";
    13 Runs: "durable functions, whose keys are hidden from other requests", else "their requests are rejected";
    13 ReshardJobs: "reshards that the cluster runs by itself", else "a reshard is rejected";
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
