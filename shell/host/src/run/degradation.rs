//! Notifications from the node's thread about degraded replicas and the outcomes of provisional writes.

use std::{collections::BTreeMap, time::Duration};

use node::NodeEvent;
use tokio::{sync::watch, time::sleep};
use types::{Degraded, GroupId};

/// Shortest time between two lookups of a waiting client, so that many such clients do not slow reconciliation.
const LOOKUP_PAUSE: Duration = Duration::from_millis(25);

/// Degraded groups, each with the name of its keyspace.
type Groups = BTreeMap<GroupId, (String, Degraded)>;

/// The degraded replicas of this node. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Degradation {
    groups: watch::Sender<Groups>,
    decisions: watch::Sender<()>,
}

impl Degradation {
    /// Follows the node's events.
    pub(super) fn note(&self, event: &NodeEvent) {
        match event {
            NodeEvent::Degraded { group, keyspace, degraded: Some(degraded) } => {
                self.groups
                    .send_modify(|groups| drop(groups.insert(*group, (keyspace.clone(), degraded.clone()))));
            }
            NodeEvent::Degraded { group, .. } | NodeEvent::GroupStopped { group, .. } => {
                self.groups.send_if_modified(|groups| groups.remove(group).is_some());
                self.decisions.send_replace(());
            }
            // A snapshot brings decisions without an event for each.
            NodeEvent::Reconciled { .. } | NodeEvent::SnapshotInstalled { .. } => {
                self.decisions.send_replace(())
            }
            _ => {}
        }
    }

    /// Time and reason, while a shard of the keyspace is degraded.
    pub fn of(&self, keyspace: &str) -> Option<Degraded> {
        self.groups.borrow().values().find(|(name, _)| name == keyspace).map(|(_, degraded)| degraded.clone())
    }

    /// Waits until the keyspace's state differs from `was_degraded`, and returns the new state.
    pub async fn change(&self, keyspace: &str, was_degraded: bool) -> Option<Degraded> {
        let mut groups = self.groups.subscribe();
        loop {
            let degraded = self.of(keyspace);
            if degraded.is_some() != was_degraded {
                return degraded;
            }
            groups.changed().await.expect("this side has a sender");
        }
    }

    /// Subscribes to decisions. A subscription that precedes a lookup misses none.
    pub fn decisions(&self) -> Decisions {
        Decisions(self.decisions.subscribe())
    }
}

/// A subscription to the decisions about provisional writes, in all keyspaces.
#[derive(Debug)]
pub struct Decisions(watch::Receiver<()>);

impl Decisions {
    /// Waits until a lookup may have a new result. Cancelling the call loses no notification.
    pub async fn changed(&mut self) {
        sleep(LOOKUP_PAUSE).await;
        // It fails only after the node has stopped, which the next lookup reports.
        let _ = self.0.changed().await;
    }
}
