//! The client of a Quorate cluster.

#![doc = include_str!("../README.md")]

mod answers;
mod applied;
pub mod blocking;
mod cached;
mod calls;
mod client;
mod coalesced;
mod degraded;
mod error;
mod gathered;
mod keyspace;
mod lease;
mod outgoing;
pub mod policy;
pub mod provisional;
mod receipt;
mod session;
pub mod streams;
mod trace;
pub mod txn;
mod values;
mod watch;
mod watched;
pub mod wire;

pub use answers::{Created, Deleted, Entry, Item, Page, Written};
pub use applied::Applied;
pub use cached::{Aged, Cached};
pub use calls::{Ack, Read, ReadCall, WriteCall};
pub use client::Client;
pub use error::{Code, Error};
pub use keyspace::{Keyspace, Leaderless};
pub use lease::{Lease, Lock, LockRequest};
pub use policy::Settings;
pub use receipt::{Acks, Degraded, Guarantee, ReadLease, Receipt, StreamReceipt};
pub use session::{Session, SessionError};
pub use trace::{TraceContext, TraceError};
pub use values::{Counter, Field, Map, Set, SortedSet, Valued};
pub use watch::{Change, KeyEvent, Version, Watch, WatchRequest};
pub use watched::{Kept, WatchedCache};
pub use wire::{AccessError, Tls, Transport};
