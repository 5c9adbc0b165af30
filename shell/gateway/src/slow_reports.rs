//! The slow requests of this node and its peers, as a caller may see them.

use std::{collections::BTreeMap, time::Duration};

use access::{Action, Api, Need};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use types::{NodeId, Problem};

use crate::{
    caller::Caller, handle::NodeHandle, observe::TimedCall, peers::Question, slow::SlowReport, state::Gateway,
};

/// The report of each node; `None` if the node has not answered.
pub type SlowReports = BTreeMap<NodeId, Option<SlowReport>>;

impl NodeHandle {
    /// Begins a call of many requests that is timed as a whole.
    pub fn timed_call(&self, operation: &'static str, keyspace: &str) -> TimedCall {
        TimedCall::new(self.running().recorders.clone(), self.caller(), operation, keyspace)
    }

    /// This node's slow requests.
    pub fn slow_requests(&self) -> BoxFuture<'_, Result<SlowReport, Problem>> {
        Box::pin(async move {
            self.pass().check_own("read slow requests", Need::Cluster(Action::Monitor)).await?;
            Ok(self.with_readable_names(self.running().recorders.slow.report()))
        })
    }

    /// Removes the requests of one API from this node's list.
    pub fn clear_slow_requests(&self, api: Api) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            self.pass().check_local_copy("clear slow requests", &[Need::Cluster(Action::Operate)]).await?;
            self.running().recorders.slow.clear(api);
            Ok(())
        })
    }

    fn with_readable_names(&self, mut report: SlowReport) -> SlowReport {
        for request in &mut report.requests {
            request.name = request.name.take().filter(|name| self.may(&name.need(&request.keyspace)));
        }
        report
    }
}

impl Gateway {
    /// The slow requests of all nodes. Peers have `time_limit` to answer.
    pub fn slow_requests<'a>(
        &'a self,
        caller: &'a Caller,
        time_limit: Duration,
    ) -> BoxFuture<'a, Result<SlowReports, Problem>> {
        Box::pin(async move {
            let node = self.node(caller)?;
            let mut reports = SlowReports::from([(self.node_id(), Some(node.slow_requests().await?))]);
            let peers: Vec<NodeId> = node.topology().borrow().peers_of(self.node_id()).collect();
            let mut answers =
                self.access().peers.ask(&peers, Question::Slow, Instant::now() + time_limit).await;
            for peer in peers {
                let report = answers.remove(&peer).and_then(|answer| serde_json::from_value(answer).ok());
                reports.insert(peer, report.map(|report| node.with_readable_names(report)));
            }
            Ok(reports)
        })
    }
}
