//! Work for which no client waits, and which is repeated after a failure. Its errors reach only the log and the metrics.

use types::ErrorCode;

/// A kind of background work, in the node or in its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackgroundStep {
    /// Appends the named records and the records of schedules that are due.
    Dispatch,
    /// Appends the dead letter of a job or of an ordered group's record.
    DeadLetters,
    /// Reads and stores the keys of a queue's jobs.
    JobKeys,
    /// Copies the list of streams from shard 0 to another shard.
    StreamList,
    /// Removes consumed records from another shard than shard 0.
    Trim,
    /// Compacts a partition, and removes its finished jobs.
    Compaction,
    /// Ends the transactions across shards that a failure has left open.
    Transactions,
    /// Ends and checks the leases with keys in several shards.
    Leases,
    /// Reconciles provisional writes.
    Reconciliation,
    /// Keeps the list of lost writes.
    LostWrites,
    /// Records a node's addresses, or its new disk.
    Topology,
    /// Raises the cluster's version, notes the progress of an upgrade, or holds it.
    Upgrade,
    /// Loads Kafka's consumer groups at a new coordinator.
    KafkaGroups,
    /// Takes the cut of a keyspace for the standby side.
    StandbyCut,
    /// Watches the changes of a Redis database, for notifications and for clients' caches.
    RedisChanges,
    /// Sweeps and counts the runs of durable functions.
    Runs,
}

impl BackgroundStep {
    /// All steps, in the order of their declaration.
    pub const ALL: [BackgroundStep; 16] = [
        Self::Dispatch,
        Self::DeadLetters,
        Self::JobKeys,
        Self::StreamList,
        Self::Trim,
        Self::Compaction,
        Self::Transactions,
        Self::Leases,
        Self::Reconciliation,
        Self::LostWrites,
        Self::Topology,
        Self::Upgrade,
        Self::KafkaGroups,
        Self::StandbyCut,
        Self::RedisChanges,
        Self::Runs,
    ];

    /// The name in the log and in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Dispatch => "dispatch",
            Self::DeadLetters => "dead_letters",
            Self::JobKeys => "job_keys",
            Self::StreamList => "stream_list",
            Self::Trim => "trim",
            Self::Compaction => "compaction",
            Self::Transactions => "transactions",
            Self::Leases => "leases",
            Self::Reconciliation => "reconciliation",
            Self::LostWrites => "lost_writes",
            Self::Topology => "topology",
            Self::Upgrade => "upgrade",
            Self::KafkaGroups => "kafka_groups",
            Self::StandbyCut => "standby_cut",
            Self::RedisChanges => "redis_changes",
            Self::Runs => "runs",
        }
    }
}

/// A failed request of the node's own background work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepFailure {
    /// The work.
    pub step: BackgroundStep,
    /// The request's keyspace, unless it is the meta group or unknown.
    pub keyspace: Option<String>,
    /// The cause. The error's message is left out, since it may quote a user's key.
    pub code: ErrorCode,
}
