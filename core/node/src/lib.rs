//! One node of a cluster: a state machine without I/O, which the server and the simulator drive alike.
//!
//! # Driving a node
//!
//! 1. Open the write-ahead log and the state store (crate `storage`), and give both to [`Node::recover`].
//! 2. Call [`Node::handle`] with each [`Input`]: messages of peers, requests of clients, results of the disk, and
//!    [`Input::Tick`] at the interval of [`Timing::tick_ms`].
//! 3. After one or more inputs, call [`Node::poll`] once and carry out its [`Output`]s in order:
//!    - [`Output::Write`]: append the batch to the log and sync it, then report [`Input::Written`]. Batches may share a
//!      sync.
//!    - [`Output::Checkpoint`], [`Output::Install`], [`Output::Reclaim`] and [`Output::Shrink`]: run the jobs one after
//!      the other on another thread, and report the result of each.
//!    - [`Output::LongJob`]: run the job on any other thread, and report its result.
//!    - [`Output::SendBlock`]: load the block on another thread, in order, and send it.
//!    - [`Output::Send`], [`Output::Reply`], [`Output::Watch`]: send at once. The node holds back outputs that depend
//!      on a write that is not on disk yet.
//! 4. Report the [failures of background work](Node::take_failures), if there is a log for them.
//! 5. Stop the process when a call returns [`Fatal`], and keep its files.
//!
//! A driver with several threads can use them in two ways. [`Node::poll_on`] runs several [`lanes`] at
//! once. After a poll, any number of threads may call [`Node::read`], which answers some reads without an input.
//!
//! Rules for the driver: time is an argument, and its monotonic part never goes back. Writes reach the log in the order
//! given. A failed sync is never repeated. Messages may be lost, repeated and reordered.
//!
//! Guarantee G-DETERMINISTIC: the same inputs, times and seed give the same outputs, to the byte. A failure that was
//! seen once in the simulator can therefore be reproduced. Nothing here reads a clock, opens a file or draws entropy.
//! Only reads of the state store block.
//!
//! # Parts
//!
//! Each part keeps its state private, borrows the state that it needs for one call, and returns results. Only `node`
//! knows all parts, and the modules import each other in no cycle.
//!
//! | module | content |
//! |---|---|
//! | [`recovery`] | the offline recovery from a lost majority |
//! | `node` | the coordinator: the driver's calls, and the path of a request through the parts |
//! | [`watch`], [`backup`], [`status`] | watches, views for backups, and the types of the status |
//! | `request_path` | the steps of a request that the node and its lanes have in common |
//! | `router` | requests that wait: admission, forwarding, deadlines and receipts |
//! | [`cuts`] | reads and backups of several shards that show no half transaction |
//! | `commit` | transactions across shards: their attempts, and the work that failures leave |
//! | `guests` | leases with keys in several shards |
//! | `spread` | streams in several shards: the split of requests, and the copies of the list of streams |
//! | [`sender_duty`], [`senders`] | the old shards' side of a reshard: a node's next work, and its state between the pieces |
//! | [`catalog`] | the meta group: keyspaces and their contracts, the cluster's version and its nodes |
//! | `tasks` | the runner of requests with several steps, which are `async` functions |
//! | [`steering`] | the automatic steps of a change of the nodes, for the topology and for each Raft group |
//! | [`placer`] | the nodes and preferred leaders of the shards of balanced keyspaces |
//! | `engines` | all engines of a node, and the choice among them |
//! | `raft`, [`paxos`], [`leaderless`] | an engine for each kind of replication; its head describes a write's path |
//! | [`degrade`] | the fallback of a Raft shard without a majority: old reads and provisional writes |
//! | `engine` | the interface of an engine: `take`, `step`, `written`, `poll` |
//! | [`lanes`] | the work of Raft shards on several threads of the driver |
//! | `disk` | batches for the log, checkpoints, space, and removal of deleted keyspaces |
//! | `members` | disks of the other members, whether they can be reached, and their wall clocks |
//! | `dispatcher` | the leader of shard 0 appends the due records of names and schedules |
//! | `directory`, `clock`, `outbox` | known keyspaces, the hybrid logical clock, and outputs that wait for the poll |
//! | [`api`], `request`, `problems` | inputs and outputs, origins and checks of requests, and error messages |

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

pub mod api;
pub mod backup;
pub mod catalog;
mod clock;
mod commit;
pub mod cuts;
pub mod degrade;
mod directory;
mod disk;
mod dispatcher;
mod engine;
mod engines;
mod goal;
mod guests;
pub mod key_sizes;
pub mod lanes;
pub mod leaderless;
mod members;
mod node;
mod outbox;
pub mod paxos;
pub mod placer;
#[cfg(feature = "planted")]
mod planted;
mod problems;
mod raft;
pub mod recovery;
mod request;
mod request_path;
mod router;
pub mod sender_duty;
pub mod senders;
mod shard_contents;
mod spread;
mod standby;
pub mod status;
pub mod steering;
mod tasks;
pub mod watch;

pub use api::{
    CLIENT_BYTES_MAX, Fatal, Input, NodeConfig, NodeEvent, Op, Options, Output, Reply, ReplyBody, Request,
    background::{BackgroundStep, StepFailure},
    locks::{Acquire, HeldLock, LockLease},
    long_jobs::{LongJob, LongJobDone, LongJobKind},
    placer::{PlacerAnswer, PlacerOp, PlacerStatus},
    redis::{RedisAnswer, RedisOp, ScriptOp, ScriptsFactory, Ticket, TimeSource},
    space_level::SpaceLevel,
};
pub use catalog::{
    CatalogAnswer, CatalogOp, ContractChange, KeyspaceInfo, TopologyAnswer, TopologyOp,
    cluster_version::{MemberRelease, UpgradeOp, UpgradeStatus},
    facts::{Fact, FactOp},
};
pub use directory::META_NAME;
pub use disk::{own_log, space::DiskStatus};
pub use lanes::{Lane, Lanes};
pub use members::{
    roster::{self, Mismatch, Participation, Roster},
    suspicion,
    wall_clocks::{ClockStatus, PeerClock},
};
pub use node::Node;
pub use problems::keyspace_not_found;
pub use raft::{
    compare::ComparisonResult, early_acks::is_unconditional, lost_writes, read_proof::ReadProof,
    shared_keep_alives, slow_log,
};
pub use router::acquire::{leave, proclaim};
pub use status::{
    DiskQuota, GroupStatus, IdempotencyLimit, IdempotencyStatus, LeaderlessStatus, NodeStatus,
    OpenTransactions, PaxosStatus, PeerReplica, RedisStatus, RemoteShard, ReplicaStatus, StandbyStatus,
};
pub use types::Timing;
pub use watch::{WatchEvent, WatchRequest};
