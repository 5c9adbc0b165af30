//! Questions to the other nodes: whether they have a change of the users, and which APIs and clients they
//! have.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;
use types::NodeId;

use super::{AccessState, ApiSetup, UnknownClient};
use crate::peers::{Answers, Question};

/// The APIs of a node, and its recent clients without a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) setup: ApiSetup,
    pub(crate) clients: Vec<UnknownClient>,
    /// Whether the node has joined, and admits no clients yet.
    #[serde(default)]
    pub(crate) is_newcomer: bool,
}

impl AccessState {
    /// The answer to another node's question; `None` if there is none yet.
    pub(super) async fn answer_peer(&self, question: Question) -> Option<Value> {
        match question {
            Question::Has { fact, revision } => self.has_applied(&fact, revision).then_some(Value::Null),
            Question::Events { since_ms, until_ms } => {
                serde_json::to_value(self.link.get()?.timeline().excerpt(since_ms, until_ms)).ok()
            }
            Question::Top(question) => {
                let source = self.peers.top_source.get()?;
                source(question).await
            }
            Question::Replicas { keyspace } => {
                let link = self.link.get()?;
                let status = link.status().await.ok()?;
                serde_json::to_value(link.view().own_replicas(&status, &keyspace)).ok()
            }
            Question::Reshard { keyspace } => {
                serde_json::to_value(self.reshard_answer(&keyspace).await?).ok()
            }
            Question::Loan(question) => {
                serde_json::to_value(self.peers.loans.answer(self.link.get()?, question).await).ok()
            }
            Question::RedisEvents { revision } => {
                self.peers.follows_events(self.link.get()?.view(), revision).then_some(Value::Bool(true))
            }
            Question::Slow => serde_json::to_value(self.peers.slow.get()?.report()).ok(),
            Question::ClusterPort => serde_json::to_value(&*self.peers.cluster_port.borrow()).ok(),
            Question::SentinelPort => serde_json::to_value(&*self.peers.sentinel_port.borrow()).ok(),
            Question::Report => serde_json::to_value(self.report()).ok(),
            Question::Subscribers(update) => self.peers.subscribers_sink.get()?(update).map(Value::Bool),
            Question::Status => {
                let source = self.peers.status_source.get()?;
                source().await
            }
        }
    }

    fn report(&self) -> Report {
        let policies = self.policies();
        Report {
            setup: policies.setup().clone(),
            clients: policies.unknown().recent(self.node, self.now_ms()),
            is_newcomer: self.is_newcomer(),
        }
    }

    /// The answers of the other nodes, and the nodes that have not answered by the deadline.
    pub(crate) async fn ask_peers(&self, question: Question, deadline: Instant) -> (Answers, Vec<NodeId>) {
        let Some(link) = self.link.get() else {
            return Default::default();
        };
        let mut nodes: Vec<NodeId> = link.view().topology().borrow().peers_of(self.node).collect();
        let answers = self.peers.ask(&nodes, question, deadline).await;
        nodes.retain(|node| !answers.contains_key(node));
        (answers, nodes)
    }

    /// The reports of this node and of the other nodes, and the nodes that have sent none in time.
    pub(crate) async fn survey(&self, time_limit: Duration) -> (Vec<Report>, Vec<NodeId>) {
        let (answers, mut silent) = self.ask_peers(Question::Report, Instant::now() + time_limit).await;
        let mut reports = vec![self.report()];
        for (node, answer) in answers {
            match serde_json::from_value(answer) {
                Ok(report) => reports.push(report),
                Err(_) => silent.push(node),
            }
        }
        (reports, silent)
    }
}
