//! The resources that the programs of all groups on a node share.

use std::sync::Arc;

use types::GroupId;

use super::{budget::WorkBudget, scripts::ScriptEngines};
use crate::api::{NodeConfig, redis::TimeSource};

/// A node's budget, script engines and source of CPU time.
#[derive(Debug, Default)]
pub(crate) struct ProgramRuntime {
    pub(super) budget: WorkBudget,
    pub(super) scripts: ScriptEngines,
    pub(super) time: Option<Arc<dyn TimeSource>>,
}

impl ProgramRuntime {
    pub fn set_time_source(&mut self, source: Arc<dyn TimeSource>) {
        self.time = Some(source);
    }

    pub fn time(&self) -> Option<&dyn TimeSource> {
        self.time.as_deref()
    }

    /// Grants programs the time of a tick. `next` is the group that has waited longest.
    pub fn tick(&mut self, config: &NodeConfig, next: Option<GroupId>) {
        self.budget.tick(config, next);
    }

    /// Whether a replica may run a read now.
    pub fn allows_read(&self, config: &NodeConfig) -> bool {
        self.budget.allows_read(config)
    }

    /// Charges the work of such a read.
    pub fn spend(&mut self, work_us: u64) {
        self.budget.spend(work_us);
    }

    /// The runtime of a lane, until [`ProgramRuntime::take_back`].
    pub fn lend(&mut self, lane: usize) -> ProgramRuntime {
        ProgramRuntime { budget: self.budget, scripts: self.scripts.lend(lane), time: self.time.clone() }
    }

    pub fn take_back(&mut self, lent: ProgramRuntime) {
        self.budget.join(lent.budget);
        self.scripts.take_back(lent.scripts);
    }
}
