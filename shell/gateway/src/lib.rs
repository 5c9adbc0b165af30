//! The gateway between the client APIs and the node: listening, TLS, credentials, admission and memory budgets.
//!
//! An API reaches the node only through a [`NodeHandle`], and gets one only for a [`Caller`] ([`Gateway::node`]). So
//! every request of every API passes one place that knows who asks, and that checks the permissions.
//!
//! An `async fn` is compiled again in each crate that awaits it. Functions that a plain get or put does not need
//! therefore return boxed futures.

pub mod access;
mod admission;
mod backups;
pub mod bound_clients;
mod caller;
mod checkpoint;
mod cluster_ports;
mod collections;
pub mod connections;
mod copy_lists;
pub mod credentials;
pub mod descriptors;
pub mod functions;
mod gate;
mod handle;
pub mod idle;
mod join_token;
pub mod kafka_users;
mod key_records;
pub mod ledger;
mod logins;
mod long_strings;
pub mod member;
mod monitoring;
mod nodes;
mod observe;
pub mod own_wakes;
pub mod pauses;
mod peers;
mod placer;
pub mod receipt_json;
pub mod rejected_body;
mod replicas;
mod reshards;
pub mod run_keys;
pub mod runs;
pub mod seldom;
pub mod sites;
pub mod slow;
mod slow_reports;
mod state;
pub mod streams;
mod subscribers;
pub mod tasks;
mod timeline;
pub mod tls;
mod top;
mod top_calls;
pub mod trace;
mod traffic;
mod typed_calls;
mod user_changes;
mod users;
pub mod value_json;

pub use backups::stopped_etcd_users;
pub use caller::Caller;
pub use checkpoint::KeyRecords;
pub use collections::{CollectionPage, CollectionRead};
pub use gate::{
    ConnectionPermit, KeyspaceRemovals, PermittedWatch, WatchHandle, WatchSet,
    reshard_wait::{abandonable, abandoned},
};
pub use handle::NodeHandle;
pub use long_strings::{BehindHead, HeadRead};
// The types of the host that the APIs need. None of them can send a request.
pub use host::{
    admission::{Priority, RETRY_AFTER_MS},
    log_limit::LogLimit,
    metrics,
    peer::PeerHandle,
    replica::ReplicaView,
    run::{Decisions, Lead, MemberState, Members, NodeView, Participation, Scrub},
};
pub use join_token::{JoinToken, JoinTokenError};
pub use key_records::KeyRecord;
pub use observe::{RequestSpan, TimedCall, Tracer};
pub use peers::{ClusterPort, PeerInbox, RedisDiscovery, StatusSource, SubscribersSink};
pub use slow_reports::SlowReports;
pub use state::{BODIES_BYTES_MAX, Gateway, GatewayOptions, METRICS_CONTENT_TYPE};
pub use timeline::Timelines;
pub use traffic::Traffic;
pub use typed_calls::{CallResult, LeasePage, LiveLease, LockState, Scope};
pub use users::{RestoredUsers, RootToken, SavedUsers, request_root_token};

/// The keyspace of a new cluster.
pub const KEYSPACE_DEFAULT: &str = "default";
