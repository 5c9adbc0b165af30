//! The etcd API: gRPC, version 3, on a port of its own. The crate `etcd` defines the meaning of the messages; this
//! crate sends the resulting requests to the node. See `docs/reference/etcd.md`.
//!
//! One endpoint serves one keyspace. Every response has its receipt in the trailing metadata.

mod api;
mod auth;
mod call;
mod calls;
mod cluster;
mod codec;
mod direct;
mod election;
mod health;
mod http2;
mod json_gateway;
mod kv;
mod leader;
mod lease;
mod lock;
mod maintenance;
mod member_id;
mod memory;
mod messages;
mod methods;
mod metrics;
mod opening;
mod place;
mod receipt;
mod sending;
mod server;
mod watch;

use api::EtcdApi;
use calls::Services;
use json_gateway::App;
pub use server::serve;
