//! The setting `notify-keyspace-events`, which all nodes share.
//!
//! `CONFIG SET` cannot wait for a node that is cut off. Before it replies, it therefore records which nodes follow the
//! setting. Any other node may miss events, and disconnects its subscribers when the record reaches it.

use std::{collections::BTreeMap, time::Duration};

use access::{Action, Need};
use gateway::{KeyspaceRemovals, NodeHandle, Scope};
use node::{Fact, FactOp, api::redis::EVENTS_FACT};
use redis::{EventClasses, Failure};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};
use types::{ErrorCode, NodeId, Problem};

use super::Feeds;
use crate::{
    RedisApi,
    api::TIME_LIMIT,
    run::{CATALOG_WAIT, wait_until},
};

/// The fact with the [`Confirmations`].
const CONFIRMATIONS_FACT: &str = "redis-events-confirmed";
/// Longest wait of `CONFIG SET` for a silent node that leads no shard.
const CONFIRMATION_WAIT: Duration = Duration::from_millis(1_500);

/// The value of `notify-keyspace-events` at this node, and its revision.
pub(super) fn setting(node: &NodeHandle) -> (EventClasses, u64) {
    let facts = node.facts().borrow();
    let Some(fact) = facts.get(EVENTS_FACT) else { return Default::default() };
    (EventClasses::parse(&fact.value).unwrap_or_default(), fact.revision)
}

/// The nodes that followed a revision of the setting before its `CONFIG SET` replied.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Confirmations {
    revision: u64,
    /// Each of these nodes, with the last revision that it missed. A node that catches up can skip records.
    nodes: BTreeMap<u64, u64>,
}

impl Confirmations {
    fn of(fact: &Fact) -> Confirmations {
        serde_json::from_slice(&fact.value).unwrap_or_default()
    }

    fn known_to(node: &NodeHandle) -> Confirmations {
        node.facts().borrow().get(CONFIRMATIONS_FACT).map(Confirmations::of).unwrap_or_default()
    }

    fn last_missed_by(&self, node: NodeId) -> u64 {
        self.nodes.get(&node.0).copied().unwrap_or(self.revision)
    }

    async fn store(server: &NodeHandle, revision: u64, nodes: &[NodeId]) -> Result<(), Problem> {
        let scope = || Scope::new(CONFIRMATIONS_FACT, TIME_LIMIT);
        // Each conflict raises the recorded revision, so the loop ends.
        loop {
            let (fact, _) = server.fact(scope(), FactOp::Get).await?;
            let earlier = Confirmations::of(&fact);
            if earlier.revision >= revision {
                return Ok(());
            }
            let nodes = nodes.iter().map(|node| (node.0, earlier.last_missed_by(*node))).collect();
            let value =
                serde_json::to_vec(&Confirmations { revision, nodes }).expect("numbers are valid JSON");
            match server.fact(scope(), FactOp::Put { value, revision: fact.revision }).await {
                Err(Problem { current_revision: Some(_), .. }) => {}
                result => return result.map(drop),
            }
        }
    }
}

impl Feeds {
    /// Disconnects the subscribers whenever this node learns that a `CONFIG SET` did not wait for it, or that a database
    /// is removed. It may never have seen that database.
    pub(super) async fn follow_gaps(&self, own: NodeId, node: &NodeHandle) {
        let mut facts = node.facts().clone();
        let mut handled = Confirmations::known_to(node).last_missed_by(own);
        let mut removals = KeyspaceRemovals::among(&facts.borrow());
        while facts.changed().await.is_ok() {
            let missed = Confirmations::known_to(node).last_missed_by(own);
            let earlier = std::mem::replace(&mut removals, KeyspaceRemovals::among(&facts.borrow()));
            let is_removed = self.by_keyspace.keys().any(|keyspace| removals.may_include(keyspace, &earlier));
            if std::mem::replace(&mut handled, missed) != missed || is_removed {
                self.channels.disconnect_event_subscribers();
            }
        }
    }

    /// A node other than these that leads a shard of a database.
    fn other_leader(&self, server: &NodeHandle, nodes: &[NodeId]) -> Option<NodeId> {
        self.by_keyspace.keys().find_map(|keyspace| {
            (0..server.contract(keyspace)?.shards)
                .filter_map(|shard| server.leadership().leader(keyspace, shard))
                .find(|leader| !nodes.contains(leader))
        })
    }
}

impl RedisApi {
    pub(crate) fn event_classes(&self) -> EventClasses {
        self.node().map(|node| setting(node).0).unwrap_or_default()
    }

    /// `CONFIG SET notify-keyspace-events`. Applications repeat it at each start, so only a change needs a permission.
    pub(crate) async fn set_event_classes(&self, classes: EventClasses) -> Result<(), Failure> {
        let (current, mut revision) = self.node().map(setting).unwrap_or_default();
        if classes != current {
            self.node().map_err(|problem| Failure::from(&problem))?;
            revision = self.store_event_classes(classes).await.map_err(|problem| Failure::from(&problem))?;
        }
        // An equal setting lacks its record if the first `CONFIG SET` still runs, or has failed.
        if self.node().is_ok_and(|node| Confirmations::known_to(node).revision < revision) {
            Box::pin(self.confirm_event_classes(revision)).await.map_err(|problem| {
                let message =
                    format!("the setting is stored, but may not apply at all nodes yet: {}", problem.message);
                Failure::from(&Problem::unknown(ErrorCode::Unavailable, message, "repeat the command"))
            })?;
        }
        Ok(())
    }

    fn handle_of_feeds(&self) -> Result<&NodeHandle, Problem> {
        self.feeds().node.get().ok_or_else(|| {
            Problem::not_applied(ErrorCode::Unavailable, "this node is starting", "retry in a moment")
        })
    }

    /// Returns the setting's new revision.
    async fn store_event_classes(&self, classes: EventClasses) -> Result<u64, Problem> {
        let action = format!("set notify-keyspace-events to \"{classes}\"");
        self.node()?.check_admin(&[Need::Cluster(Action::Operate)], &action).await?;
        let server = self.handle_of_feeds()?;
        let (began, (_, mut revision)) = (Instant::now(), setting(server));
        loop {
            let put = FactOp::Put { value: classes.to_string().into_bytes(), revision };
            match server.fact(Scope::new(EVENTS_FACT, TIME_LIMIT), put).await {
                // Cluster clients send the command to all nodes at once.
                Err(Problem { current_revision: Some(current), .. }) if began.elapsed() < TIME_LIMIT => {
                    revision = current
                }
                result => return Ok(result?.0.revision),
            }
        }
    }

    /// Waits for the nodes to follow a revision of the setting, and records the nodes that do.
    async fn confirm_event_classes(&self, revision: u64) -> Result<(), Problem> {
        let (server, began) = (self.handle_of_feeds()?, Instant::now());
        let has_setting = wait_until(CATALOG_WAIT, || setting(server).1 >= revision).await;
        self.feeds().serve_subscribers().await;
        loop {
            let deadline = Instant::now() + CONFIRMATION_WAIT;
            let mut nodes = self.gateway().await_events_followed(revision, deadline).await;
            nodes.extend(has_setting.then(|| self.gateway().node_id()));
            // A leader names the events for the subscribers of all nodes, so it must confirm or be replaced.
            let Some(NodeId(leader)) = self.feeds().other_leader(server, &nodes) else {
                return Confirmations::store(server, revision, &nodes).await;
            };
            if began.elapsed() >= TIME_LIMIT {
                let message = format!("node {leader} leads a shard, and has not confirmed the setting");
                return Err(Problem::unknown(ErrorCode::Unavailable, message, "repeat the command"));
            }
            sleep_until(deadline).await;
        }
    }
}
