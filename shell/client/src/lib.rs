//! The client of a Quorate cluster.

#![doc = include_str!("../README.md")]

mod access;
mod answers;
pub mod blocking;
mod cached;
mod calls;
mod client;
mod cluster;
mod coalesced;
mod coordination;
mod degraded;
mod discovery;
mod endpoints;
mod environment;
mod error;
mod gathered;
mod keyspace;
mod keyspace_admin;
mod lease;
mod outgoing;
mod placer;
pub mod policy;
pub mod provisional;
mod response;
mod routing;
mod session;
pub mod streams;
mod trace;
pub mod txn;
mod values;
mod watch;
mod watched;
pub mod wire;

/// The bodies of the HTTP API.
pub use quorate_api as api;

pub use answers::{Created, Deleted, Entry, Written};
pub use api::{
    keys::{Item, Page, Version},
    problem::Applied,
    receipt::{Acks, Degraded, Guarantee, ReadLease, Receipt, StreamReceipt},
    watch::{Change, KeyEvent},
};
pub use cached::{Aged, Cached};
pub use calls::{Ack, Condition, Read, ReadCall, WriteCall};
pub use client::Client;
pub use error::{Code, Error};
pub use keyspace::{Keyspace, Leaderless};
pub use keyspace_admin::BackupOptions;
pub use lease::{Lease, Lock, LockRequest};
pub use policy::Settings;
pub use response::Response;
pub use session::{Session, SessionError};
pub use trace::{TraceContext, TraceError};
pub use values::{Counter, Field, Map, Operated, Set, SortedSet, Valued};
pub use watch::{Watch, WatchRequest};
pub use watched::{Kept, WatchedCache};
pub use wire::{AccessError, Tls, Transport};
