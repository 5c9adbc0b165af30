//! The lists of `quorate top` for the whole cluster. They need `monitor`, and name only the keys that the caller may
//! read.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use access::{Action, Kind, Need, Span};
use futures_util::future::BoxFuture;
use quorate_api::top::{Busiest, Busy, LargeKey, LargestKeys, TOP_ROWS_MAX, TOP_WAIT, UsedKey, UsedKind};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use types::{Contract, NodeId, Problem, SYSTEM_KEYSPACE, contract::Replication};

use crate::{
    handle::{NodeHandle, RunningNode},
    peers::{Question, TopQuestion},
    state::Gateway,
    top::{SLICE, add_estimate, busiest_rows},
};

impl Gateway {
    /// Answers the peers' questions for `quorate top`, and ages the samples, until the future is dropped.
    pub fn keep_top(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Ok(node) = self.running() else { return };
            let weak = Arc::downgrade(node);
            self.access().peers.top_source.get_or_init(|| {
                Box::new(move |question| {
                    let node = weak.upgrade();
                    Box::pin(async move { answer(node?, question).await })
                })
            });
            loop {
                sleep(SLICE).await;
                node.load.advance(Instant::now().into_std());
            }
        })
    }

    /// The `limit` busiest keys, shards and users, of one keyspace or of all.
    pub fn busiest(
        &self,
        node: NodeHandle,
        keyspace: Option<String>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Busiest, Problem>> {
        Box::pin(async move {
            selected(&node, keyspace.as_deref()).await?;
            let mut sum = node.running().load.report(Instant::now().into_std(), keyspace.as_deref());
            let (reports, missing_nodes) =
                self.ask_top::<Busiest>(&node, TopQuestion::Busiest { keyspace }).await;
            for report in reports {
                add_estimate(&mut sum.estimate, report.estimate);
                sum.keys.extend(report.keys);
                sum.shards.extend(report.shards);
                sum.users.extend(report.users);
            }
            let mut keys = busiest_rows(sum.keys, limit);
            for Busy { keyspace, subject: UsedKey { kind, key }, .. } in &mut keys {
                key.take_if(|key| !node.may(&need_to_see(keyspace, *kind, &key.0)));
            }
            let (shards, users) = (busiest_rows(sum.shards, limit), busiest_rows(sum.users, limit));
            Ok(Busiest { missing_nodes, estimate: sum.estimate, keys, shards, users })
        })
    }

    /// The `limit` largest keys, of one keyspace or of all. Peers scan only the keyspaces of which this node may lack
    /// keys.
    pub fn largest_keys(
        &self,
        node: NodeHandle,
        keyspace: Option<String>,
        limit: usize,
    ) -> BoxFuture<'_, Result<LargestKeys, Problem>> {
        Box::pin(async move {
            let contracts = selected(&node, keyspace.as_deref()).await?;
            let nodes = node.topology().borrow().size();
            let is_member =
                node.topology().borrow().last_stage().iter().any(|replica| replica.node == self.node_id());
            let replicas = |name: &str| {
                contracts.get(name).and_then(|contract| contract.replicas).unwrap_or(nodes).min(nodes)
            };
            let is_paxos = |name: &str| {
                contracts.get(name).is_some_and(|contract| contract.replication == Replication::Paxos)
            };
            let (spread, local): (Vec<String>, Vec<String>) = contracts.keys().cloned().partition(|name| {
                is_paxos(name) || replicas(name) < nodes || !is_member || contracts[name].is_placed()
            });
            let of_peers = async {
                match spread.is_empty() {
                    true => Default::default(),
                    false => {
                        self.ask_top::<LargestKeys>(&node, TopQuestion::Largest { keyspaces: spread.clone() })
                            .await
                    }
                }
            };
            let scans = &node.running().scans;
            let (mut all, own, (reports, missing_nodes)) = tokio::join!(
                scans.largest(&local, limit),
                scans.largest(&spread, TOP_ROWS_MAX as usize),
                of_peers
            );
            let mut copies = BTreeMap::<_, Vec<LargeKey>>::new();
            for report in reports.into_iter().chain([own]) {
                all.incomplete.extend(report.incomplete);
                for row in report.keys {
                    copies.entry((row.keyspace.clone(), row.key.clone())).or_default().push(row);
                }
            }
            for ((name, _), copies) in copies {
                let quorum = if is_paxos(&name) { replicas(&name) as usize / 2 + 1 } else { 1 };
                let is_complete =
                    missing_nodes.is_empty() && all.incomplete.iter().all(|scan| scan.keyspace != name);
                all.keys.extend(agreed(copies, quorum, is_complete));
            }
            for LargeKey { keyspace, key, .. } in &mut all.keys {
                key.take_if(|key| !node.may(&need_to_see(keyspace, UsedKind::Key, &key.0)));
            }
            all.keys.sort_by_key(|row| Reverse(row.bytes));
            all.keys.truncate(limit);
            all.incomplete.sort_by_key(|scan| (scan.keyspace.clone(), scan.age_ms.map(Reverse)));
            all.incomplete.dedup_by(|one, other| one.keyspace == other.keyspace);
            Ok(LargestKeys { missing_nodes, ..all })
        })
    }

    /// The peers' answers, and the peers without an answer.
    async fn ask_top<T: DeserializeOwned>(
        &self,
        node: &NodeHandle,
        question: TopQuestion,
    ) -> (Vec<T>, Vec<u64>) {
        let mut peers: Vec<NodeId> = node.topology().borrow().peers_of(self.node_id()).collect();
        let mut reports = Vec::new();
        let answers =
            self.access().peers.ask(&peers, Question::Top(question), Instant::now() + TOP_WAIT).await;
        for (peer, answer) in answers {
            if let Ok(report) = serde_json::from_value(answer) {
                reports.push(report);
                peers.retain(|missing| *missing != peer);
            }
        }
        (reports, peers.into_iter().map(|peer| peer.0).collect())
    }
}

async fn answer(node: Arc<RunningNode>, question: TopQuestion) -> Option<Value> {
    match question {
        TopQuestion::Busiest { keyspace } => {
            serde_json::to_value(node.load.report(Instant::now().into_std(), keyspace.as_deref())).ok()
        }
        TopQuestion::Largest { keyspaces } => {
            serde_json::to_value(node.scans.largest(&keyspaces, TOP_ROWS_MAX as usize).await).ok()
        }
    }
}

/// Checks the caller's permission, and returns the contracts of the selected keyspaces.
async fn selected(node: &NodeHandle, only: Option<&str>) -> Result<BTreeMap<String, Contract>, Problem> {
    node.pass().check_own("read top", Need::Cluster(Action::Monitor)).await?;
    let mut contracts = node.contracts();
    contracts.retain(|name, _| name != SYSTEM_KEYSPACE && only.is_none_or(|only| only == name));
    match only {
        Some(name) if contracts.is_empty() => Err(node::keyspace_not_found(name)),
        _ => Ok(contracts),
    }
}

fn need_to_see<'a>(keyspace: &'a str, kind: UsedKind, name: &'a [u8]) -> Need<'a> {
    let (kind, span) = match kind {
        UsedKind::Key | UsedKind::Range => (Kind::Keys, Span::One(name.into())),
        UsedKind::Lock => (Kind::Keys, Span::Prefix([name, b"/"].concat().into())),
        UsedKind::Stream => (Kind::Streams, Span::One(name.into())),
        UsedKind::Unknown => return Need::Root,
    };
    Need::Named { action: Action::Read, keyspace: keyspace.into(), kind, span }
}

/// The size that at least `quorum` copies of a key reach. A Paxos replica can miss a write or a deletion.
fn agreed(mut copies: Vec<LargeKey>, quorum: usize, is_complete: bool) -> Option<LargeKey> {
    copies.sort_by_key(|copy| Reverse(copy.bytes));
    copies.truncate(quorum);
    let is_unanimous = copies.len() == quorum && copies.iter().all(|copy| copy.bytes == copies[0].bytes);
    match is_complete || is_unanimous {
        true => copies.into_iter().nth(quorum - 1),
        false => copies.into_iter().next().map(|copy| LargeKey { estimated: true, ..copy }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_of_copies_is_outvoted_or_marked() {
        let of = |sizes: &[u64], is_complete| {
            let copy =
                |&bytes| LargeKey { keyspace: "k".into(), shard: 0, key: None, bytes, estimated: false };
            agreed(sizes.iter().map(copy).collect(), 2, is_complete).map(|row| (row.bytes, row.estimated))
        };
        assert_eq!([of(&[9], true), of(&[1, 9, 1], true)], [None, Some((1, false))]);
        assert_eq!([of(&[9], false), of(&[1, 9], false)], [Some((9, true)); 2]);
        assert_eq!(of(&[9, 9], false), Some((9, false)));
    }
}
