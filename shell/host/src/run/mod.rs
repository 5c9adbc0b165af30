//! A running node: threads of its own (node, log, store, blocks, lanes, long jobs), and its peers on tokio.
//!
//! The channels to the log and store threads have no limit of their own, since the node's limits bound their
//! content. Batches wait for one sync. They contain at most the entries that groups have proposed and not applied
//! (`Limits::unapplied_bytes_max`), the entries that leaders sent (Raft's window of messages in flight), and votes.
//! There is at most one checkpoint for each store and one installation for each group.

mod block_thread;
mod clock;
mod degradation;
mod event_log;
mod inbox;
mod job_threads;
mod lanes;
mod leadership;
mod link;
mod log_thread;
mod members;
mod node_thread;
mod observer;
mod reshard_driver;
mod rounds;
mod shared;
mod sharing;
mod start;
mod stop;
mod store_thread;
mod survivors;
mod ticks;
mod verifying;
mod view;
mod waking;
mod watch_queue;
mod watching;

pub use clock::Clock;
pub use degradation::{Decisions, Degradation};
pub use inbox::Scrub;
pub use leadership::{Lead, Leadership};
pub use link::{NodeLink, PendingResponse};
pub use members::{MemberState, Members, Participation};
pub use observer::{Observer, RequestTimes};
pub use start::{Host, HostOptions, PeerNetwork, RecoveredNode};
pub use stop::{EXIT_BROKEN_INVARIANT, EXIT_DISK, guard};
pub use survivors::SurvivorLinks;
pub use view::NodeView;
pub use watching::{WatchHandle, WatchSet};
