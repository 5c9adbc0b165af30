//! The coordinator of a consumer group, for the classic protocol and for the consumer protocol of KIP-848. A group
//! follows the consumer protocol as long as one of its members does. It also has the members of a share group.
//!
//! A member gets no response before the state behind that response is stored. The next leader therefore continues
//! from a state that agrees with everything that members know: it needs no rebalance, and repeats no generation.

mod classic;
mod consumer;
mod effects;
mod group;
mod joiners;
pub mod limits;
pub mod messages;
mod new_partitions;
pub mod offsets;
mod roster;
mod share;
mod stored;
#[cfg(test)]
mod tests;

pub use effects::{Departure, Event, Reply, Ticket};
pub use group::{Client, Committer, Group, Request, State};
pub use new_partitions::Restores;
