//! The parts of streams that all APIs share: requests to the node, memory for fetches, compaction and lag.

mod access;
mod backlogs;
mod budget;
mod census;
mod compactor;
mod delays;
mod keys;
mod lag;
mod metrics;
mod rounds;
mod turnstiles;

use node::{GroupStatus, NodeStatus};
use types::{Role, shard::split_successor};

pub use access::{NodeStreams, follow_session};
pub use budget::{FetchBudget, FetchReservation, off_runtime};
pub(crate) use compactor::compact_forever;
pub(crate) use delays::delays;
pub use keys::cancel_key;
pub use lag::{age_ms, wait_ms};
pub(crate) use metrics::StreamMetrics;
pub use rounds::Rounds;
pub use turnstiles::{PlaceInLine, Turnstiles};

use crate::NodeHandle;

/// The groups that this node leads and that can have streams. A reshard's hidden shards refuse all requests.
pub(crate) fn led<'a>(node: &NodeHandle, status: &'a NodeStatus) -> Vec<&'a GroupStatus> {
    status
        .groups
        .iter()
        .filter(|group| group.role == Role::Leader && node.contract(&group.keyspace).is_some())
        .filter(|group| split_successor(&group.keyspace).is_none())
        .collect()
}
