//! Requests, from their arrival to their answer.
//!
//! A request is checked (`admission`), waits in `waiting`, goes to the engine of its group or to the node that leads it
//! (`routing`, `forwarding`), and is answered (`answers`) with a receipt (`receipts`), at its deadline at the latest
//! (`deadlines`).
//!
//! The router decides and keeps the state. It returns answers and follow-up requests to the node, which passes them on.

pub mod ack_none;
pub mod acquire;
mod admission;
mod answers;
mod codec;
mod deadlines;
pub mod forwarding;
mod late_answers;
pub mod positions;
mod programs;
pub mod recall;
mod receipts;
mod redis_codec;
mod replica_codec;
mod routes;
pub mod routing;
mod stopwatch;
mod table;
pub mod unknown_keyspaces;
pub mod waiting;

use std::collections::BTreeSet;

use self::table::Tables;
use crate::request::RequestIds;

/// The requests that wait on this node.
#[derive(Debug, Default)]
pub(crate) struct Router {
    /// Random number of this start of the node. Answers to forwarded requests must repeat it.
    boot: u64,
    ids: RequestIds,
    /// Monotonic time for the phases of requests.
    now_us: u64,
    waiting: Tables,
    /// Requests that are neither with an engine nor forwarded.
    unrouted: BTreeSet<u64>,
    /// Forwarded requests that may be repeated, by the time to do so.
    forwarded: BTreeSet<(u64, u64)>,
    /// Leaders of the shards that may have no replica here.
    pub routes: routes::Routes,
    /// A request for a lock or a program began a further step, which need not wait for the next poll.
    more_to_do: bool,
}

impl Router {
    pub fn new(boot: u64) -> Router {
        Router { boot, ..Router::default() }
    }

    /// Lends the source of request numbers to an engine for one call.
    pub fn lend_ids(&mut self) -> &mut RequestIds {
        &mut self.ids
    }

    /// Takes out the requests that a lane has admitted, as a router that may admit `count` more.
    pub fn lend(&mut self, lane: usize, count: u64) -> Router {
        Router {
            ids: self.ids.split_off(count),
            waiting: self.waiting.lend(lane),
            now_us: self.now_us,
            ..Router::new(self.boot)
        }
    }

    /// Ends a loan.
    pub fn take_back(&mut self, lane: usize, lent: Router) {
        self.waiting.take_back(lane, lent.waiting);
        self.unrouted.extend(lent.unrouted);
        self.forwarded.extend(lent.forwarded);
    }

    /// Notes that a request for a lock began a further step.
    pub fn note_more_to_do(&mut self) {
        self.more_to_do = true;
    }

    /// Whether a request for a lock or a program began a further step since the last call.
    pub fn take_more_to_do(&mut self) -> bool {
        std::mem::take(&mut self.more_to_do)
    }
}
