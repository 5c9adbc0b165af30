//! The etcd API, version 3: the meaning of its messages. This crate translates and never decides: it keeps no state,
//! knows no time, and has no network access.
//!
//! A keyspace begins at revision 0 and its first change has revision 1. An etcd store begins at 1 and its first
//! change has 2. So an etcd revision is the keyspace's plus one ([`revision::shown`]). Only 0 is the same in both:
//! "the newest" in a request, "does not exist" for a key.

pub mod auth;
pub mod authority;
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

/// The etcd version whose API this is: that of each member, of the cluster and of its storage. Version 3.7 of etcd's Go
/// client can reject earlier versions. It has no suffix, since some clients split it at the dots.
pub const VERSION: &str = "3.6.0";
