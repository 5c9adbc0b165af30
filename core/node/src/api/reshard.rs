//! A reshard as the meta group stores it: the job that the group's leader writes, and the reports of the senders.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use types::{ErrorCode, GroupId, NodeId, Problem, Sharding, contract::KeyHash};

/// A kind of data that the operator can leave behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DataKind {
    /// The idempotency records.
    IdempotencyKeys,
    /// The leases, with their keys.
    Leases,
    /// The streams, producers and groups.
    Streams,
    /// The pending provisional writes, and the outcomes of the others. They cannot move.
    ProvisionalWrites,
    /// The reservations. They cannot move.
    Reservations,
}

/// The operator's choices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReshardSettings {
    /// The number of the new shards.
    pub shards: u32,
    /// The name of their hash.
    hash: String,
    /// The data that stays behind.
    pub drop: BTreeSet<DataKind>,
    /// Whether the switch does not wait until the standby nodes have the new shards.
    pub without_standby: bool,
    /// The longest pause, in milliseconds. The reshard fails instead of a longer one.
    pub pause_max_ms: Option<u64>,
    /// The nodes' limit of idempotency keys. The reshard fails instead of a new shard that forgets chosen keys early.
    pub idempotency_keys_max: Option<u64>,
}

impl ReshardSettings {
    /// The settings that keep all data, and wait for the standby nodes.
    pub fn new(to: Sharding) -> ReshardSettings {
        let (shards, hash) = (to.shards, to.hash.name().to_owned());
        ReshardSettings {
            shards,
            hash,
            drop: BTreeSet::new(),
            without_standby: false,
            pause_max_ms: None,
            idempotency_keys_max: None,
        }
    }

    /// The new shards.
    pub fn sharding(&self) -> Sharding {
        let hash = KeyHash::ALL.iter().find(|hash| hash.name() == self.hash);
        Sharding { shards: self.shards, hash: hash.copied().unwrap_or(KeyHash::Xxh3) }
    }
}

/// The stages of an attempt in their order, and then the outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReshardStage {
    /// The attempt has no successor yet.
    Waiting,
    /// Passes repeat until one is short.
    Copying,
    /// The senders scan their views.
    Comparing,
    /// Passes send the changes from the time of that scan.
    CatchingUp,
    /// The pause waits for the standby side, and for Kafka's open transactions.
    Preparing,
    /// Passes send the changes from the time of that wait.
    Settling,
    /// The old shards are being closed.
    Freezing,
    /// The senders send the last changes.
    LastPass,
    /// The senders send their closes. The switch follows.
    Closing,
    /// The new shards serve.
    Done,
    /// An operator has cancelled the reshard.
    Cancelled,
    /// The reshard cannot succeed.
    Failed,
}

impl ReshardStage {
    /// Whether the reshard has no outcome yet.
    pub fn is_running(self) -> bool {
        self < ReshardStage::Done
    }

    /// Whether the old shards may be closed.
    pub fn is_paused(self) -> bool {
        self >= ReshardStage::Freezing && self.is_running()
    }
}

/// The share of the cluster that the passes take, and the facts that decide it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    /// At 0, the senders yield to clients. From 1 on they run at full speed, and from 2 on the writes wait.
    pub level: usize,
    /// Whether the last round was a pass of few rows, so that the next pass is too short to disturb clients.
    pub follows_few_rows: bool,
    /// The duration of the last pass at this level.
    pub last_took_ms: Option<u64>,
    /// The small passes in a row that were too slow for the longest pause.
    pub slow_small_passes: u32,
    /// The pause if it began now; `None` until a pass has run at full speed.
    pub expected_pause_ms: Option<u64>,
}

impl Pace {
    /// The longest wait of a write, in milliseconds.
    pub const WRITE_DELAY_MS_MAX: u64 = 780;
    /// The wait of writes at each level. Each level from 3 on halves the time in which writes pass.
    pub(crate) const WRITE_DELAYS_MS: [u64; 7] = [0, 0, 40, 80, 180, 380, Pace::WRITE_DELAY_MS_MAX];

    /// The part of each period in which the keyspace's writes wait, in milliseconds.
    pub fn write_delay_ms(self) -> u64 {
        Pace::WRITE_DELAYS_MS.get(self.level).copied().unwrap_or(Pace::WRITE_DELAY_MS_MAX)
    }

    /// The period in which slowed writers wait once. It has at least 100 ms, of which at least 20 are free.
    pub fn write_period_ms(delay_ms: u64) -> u64 {
        (delay_ms + 20).max(100)
    }
}

/// A keyspace's running reshard, or its last one. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReshardJob {
    /// The revision of the job's row, which every change compares; 0 without a row.
    #[serde(skip)]
    pub revision: u64,
    /// The number by which operators name it.
    pub id: u64,
    /// The keyspace.
    pub keyspace: String,
    /// The keyspace's first group: the old one, and after the switch the new one.
    pub group: GroupId,
    /// The revision of the keyspace's record at the start.
    pub record_revision: u64,
    /// The number of the keyspace's reshards that have switched, as far as its rows have followed each other.
    pub switches: u64,
    /// The number of the old shards.
    pub from_shards: u32,
    /// The operator's choices.
    pub settings: ReshardSettings,
    /// The stage or the outcome.
    pub stage: ReshardStage,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The number in the name of the attempt's successor.
    pub number: u64,
    /// The node that sends each old shard.
    pub senders: Vec<NodeId>,
    /// The number of the work that the senders owe a report on.
    pub round: u64,
    /// The number of the nodes that have finished the round, while they [take turns](ReshardJob::has_turn).
    pub turn: usize,
    /// The number of the attempt's passes that have begun.
    pub passes: u64,
    /// The pace.
    pub pace: Pace,
    /// For each frozen shard, a log index after its last change, and its last revision.
    pub frozen: Vec<(u64, u64)>,
    /// The time of the start.
    pub started_ms: u64,
    /// The time at which the attempt's pause has begun.
    pub paused_ms: Option<u64>,
    /// The time of the outcome.
    pub ended_ms: Option<u64>,
    /// The keys of the old shards, by the last complete round.
    pub keys: u64,
    /// Their other data.
    pub counts: BTreeMap<DataKind, u64>,
    /// A sentence about each lost attempt, each rise of the pace, and each kind of dropped data.
    pub changes: Vec<String>,
    /// The cause of a failure.
    pub error: Option<Problem>,
}

impl ReshardJob {
    /// Whether the senders run at full speed.
    pub fn is_urgent(&self) -> bool {
        self.pace.level > 0 || self.pace.follows_few_rows || self.stage.is_paused()
    }

    /// Whether a node may do the round's work. Every sender loads all nodes of the new shards, so they begin one after
    /// the other, unless the job is urgent.
    pub fn has_turn(&self, node: NodeId) -> bool {
        let earlier = BTreeSet::from_iter(self.senders.iter().filter(|sender| **sender < node));
        self.is_urgent() || earlier.len() <= self.turn
    }

    /// The progress, given the reports on the current round.
    pub fn progress(&self, reports: &[SenderReport]) -> ReshardProgress {
        let sum = |of: fn(&SenderReport) -> u64| reports.iter().map(of).sum::<u64>();
        // A shard without a report counts as an average shard.
        let rows = sum(|it| it.rows_planned) * u64::from(self.from_shards) / sum(|it| it.shards).max(1);
        ReshardProgress {
            pass: self.passes,
            is_comparing: self.stage == ReshardStage::Comparing,
            rows,
            rows_left: rows.saturating_sub(sum(|it| it.rows)),
            expected_pause_ms: self.pace.expected_pause_ms,
            write_delay_ms: self.pace.write_delay_ms(),
        }
    }
}

/// A node's report on one round, for all shards that it sends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderReport {
    /// The number of the attempt's successor.
    pub number: u64,
    /// The round.
    pub round: u64,
    /// The duration of the node's work, once the new shards have confirmed all of it.
    pub took_ms: Option<u64>,
    /// The number of the shards that the following sums cover.
    pub shards: u64,
    /// The rows that the round has visited.
    pub rows: u64,
    /// An estimate of all its rows.
    pub rows_planned: u64,
    /// The size of its changes so far.
    pub bytes: u64,
    /// The most memory of a shard's notes for the next pass, in percent of its limit.
    pub notes_percent: u64,
    /// The keys of the shards.
    pub keys: u64,
    /// Their other data.
    pub counts: BTreeMap<DataKind, u64>,
    /// Their idempotency keys that the clients have chosen.
    pub chosen_idempotency_keys: u64,
    /// Whether a new shard on the node exceeds [`ReshardSettings::idempotency_keys_max`]; `None` without such a shard.
    pub cuts_idempotency_keys: Option<bool>,
    /// The reason why the node cannot continue.
    pub failure: Option<Problem>,
}

/// The state of a reshard's passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReshardProgress {
    /// The number of the pass, from 1.
    pub pass: u64,
    /// Whether the nodes compare the copy after that pass.
    pub is_comparing: bool,
    /// An estimate of all rows of the pass or the comparison.
    pub rows: u64,
    /// An estimate of its remaining rows.
    pub rows_left: u64,
    /// See [`Pace::expected_pause_ms`].
    pub expected_pause_ms: Option<u64>,
    /// See [`Pace::write_delay_ms`].
    pub write_delay_ms: u64,
}

/// Whether a failed piece of a reshard's work may succeed when it is repeated. A peer may not know the successor yet.
pub(crate) fn is_temporary(problem: &Problem) -> bool {
    use ErrorCode::{
        DeadlineExceeded, KeyspaceNotFound, NoQuorum, NotLeader, Overloaded, TooStale, Unavailable,
    };
    matches!(
        problem.code,
        NoQuorum | NotLeader | DeadlineExceeded | Overloaded | TooStale | KeyspaceNotFound | Unavailable
    )
}
