//! Requests, from their arrival to their answer, and the directory of keyspaces.
//!
//! A request is checked (`admission`), waits in `waiting`, goes to the engine of its group or to the node that leads it
//! (`routing`, `forwarding`), and is answered (`answers`) with a receipt (`receipts`), at its deadline at the latest
//! (`deadlines`).

mod ack_none;
pub mod acquire;
mod admission;
mod answers;
pub mod codec;
mod deadlines;
pub mod directory;
mod fallback;
mod forwarding;
pub mod forwards_seen;
pub mod gather;
mod peer_messages;
mod receipts;
mod routing;
pub mod unknown_keyspaces;
pub mod value_kinds;
pub mod waiting;

use std::collections::BTreeSet;

pub(crate) use admission::{refuse_newer, refuse_version};
pub(crate) use forwarding::FORWARD_TIMEOUT_MS_MAX;

/// The keyspaces, and the requests that wait.
#[derive(Debug, Default)]
pub(crate) struct Router {
    pub directory: directory::Directory,
    pub requests: waiting::Requests,
    /// Forwarded requests that may be repeated, by the time to do so.
    pub forwarded: BTreeSet<(u64, u64)>,
    /// Requests for keyspaces that this node does not know.
    pub unknown: unknown_keyspaces::UnknownKeyspaces,
    /// Reads of several shards.
    pub gathers: gather::Gathers,
    /// Requests for locks.
    pub acquires: acquire::Acquires,
    /// A step of this poll made another possible, which need not wait for the next.
    pub more_to_do: bool,
}
