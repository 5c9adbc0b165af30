//! The timelines of all nodes that this node reaches.

use std::{collections::BTreeMap, time::Duration};

use access::{Action, Need};
use futures_util::future::BoxFuture;
use host::timeline::Excerpt;
use tokio::time::Instant;
use types::{NodeId, Problem};

use crate::{handle::NodeHandle, peers::Question};

/// The events of each member; `None` if the member has not answered.
pub type Timelines = BTreeMap<NodeId, Option<Excerpt>>;

impl NodeHandle {
    /// The events between two times. `wait` is the time limit of the other nodes' answers.
    ///
    /// # Errors
    /// If the caller lacks `monitor`, which makes the names of all keyspaces visible.
    pub fn timelines(
        &self,
        since_ms: u64,
        until_ms: u64,
        wait: Duration,
    ) -> BoxFuture<'_, Result<Timelines, Problem>> {
        Box::pin(async move {
            self.pass().check_own("read events", Need::Cluster(Action::Monitor)).await?;
            let (access, link) = (&self.running().access, &self.running().link);
            let mut timelines: Timelines =
                self.topology().borrow().node_ids().map(|node| (node, None)).collect();
            let (answers, _) =
                access.ask_peers(Question::Events { since_ms, until_ms }, Instant::now() + wait).await;
            timelines.extend(
                answers.into_iter().map(|(node, answer)| (node, serde_json::from_value(answer).ok())),
            );
            timelines.insert(access.node, Some(link.timeline().excerpt(since_ms, until_ms)));
            Ok(timelines)
        })
    }
}
