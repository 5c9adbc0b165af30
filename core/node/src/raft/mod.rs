//! Keyspaces with `replication = raft`, and the meta group: a leader orders the writes of each group.
//!
//! A write enters the leader's log, becomes durable once a majority has it on disk, and is then applied and answered.
//! The consensus algorithm itself is in the crate `raft_group`. This driver has floors. Each floor names only the
//! floors below it, which `cargo xtask tidy` checks.
//!
//! | floor | modules | content |
//! |---|---|---|
//! | 4 | `turn`, `tick`, `path`, `upkeep` | the order in which the parts are called |
//! | 3 | `group`, `groups` | the list of a group's parts, and the node's groups |
//! | 2 | `parts` | one feature each, with private state. No part names another |
//! | 1 | `requests` | the table of the requests in progress |
//! | 0 | `replica`, `planted` | the consensus engine, roles, members, snapshots, sleep and the shard's clock |
//!
//! A new feature is a part, with a line in [admission](path::admit), in the list of an [applied entry](path::apply), or
//! in the [`turn`].

pub mod group;
mod groups;
mod parts;
mod path;
#[cfg(feature = "planted")]
mod planted;
mod replica;
mod requests;
mod tick;
mod turn;
mod upkeep;

pub(crate) use self::{
    groups::RaftGroups,
    parts::{cuts, idempotency, programs::answers::refusal as program_refusal},
    path::reads,
    replica::staleness,
    requests::{NextStep, RoutedRequest, receipt_facts},
    upkeep::inputs::Message,
};
pub use self::{
    parts::{early_acks, leases::shared_keep_alives, lost_writes},
    path::read_proof,
    replica::{compare, slow_log},
};
