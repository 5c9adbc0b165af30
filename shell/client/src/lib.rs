//! The client of a Quorate cluster.

// An edit of the README rebuilds only the documentation.
#![cfg_attr(any(doc, doctest), doc = include_str!("../README.md"))]

mod access;
mod answers;
mod attempts;
pub mod blocking;
mod cached;
mod calls;
mod client;
mod cluster;
mod coalesced;
mod coordination;
mod degraded;
mod discovery;
mod election;
mod endpoints;
mod environment;
mod error;
mod fallback;
mod freshness;
mod gathered;
pub mod jobs;
mod keyspace;
mod keyspace_admin;
mod lease;
mod many;
mod mirror;
mod outgoing;
mod placer;
pub mod policy;
pub mod provisional;
mod reshard;
mod response;
mod routing;
pub mod runs;
mod session;
mod silence;
pub mod streams;
pub mod testing;
mod trace;
mod traced_records;
mod transaction;
mod tuples;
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
pub use election::{Campaign, Election, Leadership};
pub use environment::process_name;
pub use error::{Code, Error};
pub use keyspace::{Keyspace, Leaderless};
pub use keyspace_admin::BackupOptions;
pub use lease::{Lease, Lock, LockRequest};
pub use many::GetMany;
pub use mirror::Mirror;
pub use policy::Settings;
pub use response::Response;
pub use session::{Session, SessionError};
pub use trace::{TraceContext, TraceError};
pub use transaction::{KeyRange, Transaction, TransactionOptions};
pub use tuples::{KeyPart, KeyParts, tuple_key, tuple_of};
pub use values::{Counter, Field, Map, Operated, Set, SortedSet, Valued};
pub use watch::{Watch, WatchRequest};
pub use watched::{Kept, WatchedCache};
pub use wire::{AccessError, Tls, Transport};
