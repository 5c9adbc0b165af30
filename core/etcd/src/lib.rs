//! The etcd API, version 3: the meaning of its messages. This crate translates and never decides: it keeps no state,
//! knows no time, and has no network access.
//!
//! A keyspace begins at revision 0 and its first change has revision 1. An etcd store begins at 1 and its first
//! change has 2. So an etcd revision is the keyspace's plus one ([`revision::shown`]). Only 0 is the same in both:
//! "the newest" in a request, "does not exist" for a key.

pub mod auth;
pub mod election;
pub mod error;
pub mod item;
pub mod json;
pub mod keys;
pub mod kv;
pub mod lease;
pub mod lock;
mod nesting;
pub mod pb;
pub mod revision;
pub mod snapshot;
pub mod watch;

/// The etcd version whose API this is. Clients such as kubeadm reject early versions of 3.5, and no feature of 3.6 is
/// claimed. It has no suffix, since some clients split it at the dots.
pub const VERSION: &str = "3.5.33";
/// The version of the whole cluster, which etcd reports without its patch number.
pub const CLUSTER_VERSION: &str = "3.5.0";
