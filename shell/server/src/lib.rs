//! The server: all parts of Quorate with side effects. Sockets, TLS, disks, clocks and threads are here, around the
//! deterministic core in `node`, which makes all decisions.
//!
//! [`run`] starts a server with a [`ServerConfig`].

mod admission;
mod backup;
pub mod config;
mod connections;
mod credentials;
pub mod disk;
pub mod error;
mod etcd;
pub mod explain;
mod http;
mod idle;
mod kafka;
mod ledger;
mod log_limit;
mod members;
mod metrics;
mod own_wakes;
pub mod peer;
mod receipt_json;
mod redis;
mod rejected_body;
mod replica;
mod request_context;
mod run;
mod seldom;
mod sites;
mod streams;
pub mod tls;

pub use config::{ConfigError, ServerConfig};
pub use error::ServerError;
pub use explain::explain;
pub use run::{EXIT_BROKEN_INVARIANT, EXIT_DISK, Ready, check, run};
