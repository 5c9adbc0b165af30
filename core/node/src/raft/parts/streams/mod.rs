//! The node's part in streams. Their state machine is in the crate `stream`.
//!
//! | module | work |
//! |---|---|
//! | `appends` | the leader lets writes of keys pass waiting appends, and proposes ticks |
//! | `pace` | the leader limits the appends in flight, and pauses them while clients use keys |
//! | `fetches` | every replica answers fetches, and keeps those that wait for records |
//! | `repairs` | a replica requests its damaged blocks from its peers |
//! | `handover` | a leaving node has the leader verify its copy of each block |

pub(crate) mod appends;
mod fetches;
pub(crate) mod handover;
pub(crate) mod pace;
mod repairs;

use self::{appends::Ticks, fetches::Fetches, handover::Handover};
use crate::raft::replica::blocks::MissingBlocks;

/// The state of a group's streams that is not replicated.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    ticks: Ticks,
    fetches: Fetches,
    repairs: MissingBlocks,
    handover: Option<Handover>,
}

impl Streams {
    /// Makes the leader's next turn check whether a stream needs a tick.
    pub fn request_check(&mut self) {
        self.ticks.request_check();
    }

    /// Whether a tick, a fetch or a repair is unfinished.
    pub fn has_work(&self) -> bool {
        self.ticks.is_proposed() || !self.fetches.is_empty() || self.is_repairing()
    }

    /// Whether damaged blocks wait for a peer's copy.
    pub fn is_repairing(&self) -> bool {
        !self.repairs.is_empty()
    }
}
