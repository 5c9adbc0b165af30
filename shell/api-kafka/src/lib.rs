//! The Kafka API: the streams of one keyspace as topics, on a port of its own. The crate `kafka` has the protocol;
//! this crate has the connections and sends requests to the node. See `docs/reference/kafka.md`.
//!
//! The keyspace's Raft leader leads all partitions, coordinates all groups and transactions, and is the controller.

mod api;
mod call;
mod configs;
mod connection;
mod departed;
mod fetch;
mod frames;
mod gaps;
mod groups;
mod inspection;
mod interrupted;
mod keyspace;
mod leader;
mod list_budget;
mod log_dirs;
mod login;
mod message_sets;
mod metadata;
mod metrics;
mod offsets;
mod permissions;
mod positions;
mod produce;
mod quorum;
mod racks;
mod restored;
mod security;
mod share;
mod topics;
mod transactions;
mod workers;

pub use api::{KafkaOptions, serve};
use call::{Call, Close, Response};
use leader::Leader;
pub use metrics::KafkaMetrics;
