//! The parts of messages that the programs of release 0.7.0 search for. They never change, and all other wording may.
//!
//! New code decides by a [`Reason`](crate::Reason). It reads a phrase only where the released format has no field for
//! the fact.

/// In a refusal that the idempotency key has caused. Clients then omit a key that they have added themselves.
pub const IDEMPOTENCY_KEY: &str = "idempotency key";
/// In a refusal of something that leaderless keyspaces lack.
pub const LEADERLESS_CANNOT: &str = "replication = leaderless cannot";
/// In the error of a request that a reshard's pause has refused.
pub const PAUSED: &str = "is paused while it gets other shards";
/// In the error of a request that a reshard's switch has ended.
pub const SWITCHED: &str = "got other shards while the request waited";
/// The whole refusal of a stream's command with a long result. The format of outcomes has only this text for it.
pub const STREAM_RESULT_TOO_LONG: &str = "the result is too long for an idempotency key; omit the key";
/// Before the nodes that have a shard, at the end of a refusal. A backup continues at those nodes.
pub const BEFORE_HOLDERS: &str = "; the replicas are on nodes ";
/// In an error of the Redis API whose command may have been applied.
pub const OUTCOME_UNKNOWN: &str = "OUTCOME UNKNOWN";

/// The start of a warning about the placement of shards. All nodes report these warnings.
pub const PLACER: &str = "placer: ";
/// The start of the warning about a change of nodes that cannot continue.
pub const CHANGE_WAITS: &str = "the change of nodes waits";
/// The start of a warning about the last backup.
pub const LAST_BACKUP: &str = "the last backup";
/// Before the peers in the warning about slow links. The console marks those links.
pub const SLOW_LINK: &str = "slow link to";
/// Between the two nodes of a suspicion. A comma follows the second node.
pub const SUSPECTS: &str = " suspects ";
/// The start of each event of a timeline, before the number of the node that has recorded it.
pub const EVENT_NODE: &str = "node ";
/// The end of the stored event of a start after a crash.
pub const AFTER_CRASH: &str = "; its last run recorded no orderly stop";
