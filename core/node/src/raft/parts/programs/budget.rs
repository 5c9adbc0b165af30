//! The share of a node's time that programs get.
//!
//! Programs run in the event loop, whose driver skips the ticks that a long round has missed. Each tick therefore grants
//! only its own length of work, and more work is followed by as many ticks without programs. Heartbeats leave in those
//! ticks, so many programs delay a heartbeat no longer than one does.

use types::GroupId;

use crate::api::NodeConfig;

/// Most work of a program in a leader's event loop, in microseconds. A program that needs more [runs in a
/// job](super::long).
pub(crate) const TRIAL_US_MAX: u64 = 25_000;
/// Most work that is remembered, in microseconds. It bounds the pause after a program whose work is overestimated.
const SPENT_US_MAX: u64 = 200_000;

/// The work of all groups' programs. Each lane continues from a copy.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorkBudget {
    /// Estimated work that no tick has granted yet, in microseconds.
    spent_us: u64,
    /// The group that has waited longest. No other group runs its queue before it.
    next: Option<GroupId>,
}

impl WorkBudget {
    pub fn tick(&mut self, config: &NodeConfig, next: Option<GroupId>) {
        *self = WorkBudget { spent_us: self.spent_us.saturating_sub(tick_us(config)), next };
    }

    /// Whether a replica may run a read now.
    pub fn allows_read(&self, config: &NodeConfig) -> bool {
        self.spent_us < tick_us(config) && self.next.is_none()
    }

    /// Whether a group may run the next program of its queue now.
    pub fn admit(&mut self, config: &NodeConfig, group: GroupId) -> bool {
        self.next.take_if(|next| *next == group);
        self.allows_read(config)
    }

    pub fn spend(&mut self, work_us: u64) {
        self.spent_us = self.spent_us.saturating_add(work_us).min(SPENT_US_MAX);
    }

    /// Adds the budget of a lane, which has worked at the same time as the other lanes.
    pub fn join(&mut self, lane: WorkBudget) {
        *self = WorkBudget { spent_us: self.spent_us.max(lane.spent_us), next: self.next.and(lane.next) };
    }
}

fn tick_us(config: &NodeConfig) -> u64 {
    config.timing.tick_ms.saturating_mul(1_000)
}
