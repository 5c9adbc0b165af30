//! Counts the changes of leader.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use node::NodeEvent;
use types::{GroupId, NodeId};

/// Number of new leaders that this node saw in each group.
#[derive(Debug, Default)]
pub struct LeaderChanges(Mutex<BTreeMap<GroupId, LastLeader>>);

#[derive(Debug, Default)]
struct LastLeader {
    by: Option<NodeId>,
    changes: u64,
}

impl LeaderChanges {
    /// Updates the numbers after an event of the node.
    pub(crate) fn note(&self, event: &NodeEvent) {
        let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            NodeEvent::Role { group, leader, .. } => {
                let led = groups.entry(*group).or_default();
                led.changes += u64::from(leader.is_some() && led.by != *leader);
                led.by = *leader;
            }
            NodeEvent::GroupStopped { group, .. } => drop(groups.remove(group)),
            _ => {}
        }
    }

    /// Number of new leaders in a group.
    pub fn changes(&self, group: GroupId) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&group).map_or(0, |led| led.changes)
    }
}
