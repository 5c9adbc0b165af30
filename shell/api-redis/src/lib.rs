//! The Redis API: Redis' protocol on a port of its own. The crate `redis` defines the meaning of the commands; this
//! crate sends the resulting requests to the node. See `docs/reference/redis.md`.
//!
//! One endpoint serves several keyspaces, each as a numbered database.

mod acl;
mod api;
mod batch;
mod changes;
mod channels;
mod clients;
mod cluster;
mod connection;
mod cursors;
mod databases;
mod degraded;
mod functions;
mod info;
mod key_counts;
mod leaderless;
mod login;
mod optimistic;
mod preload;
mod programs;
mod run;
mod scripts;
mod server;
mod session;
mod slow_log;
mod stats;
mod subscriptions;
mod transaction;
mod turns;
mod wait;
mod walk;

use api::RedisApi;
pub use api::RedisOptions;
pub use channels::{Arrivals, Channels};
pub use server::RedisService;
