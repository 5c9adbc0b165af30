//! `quorate status` of a keyspace without a leader: the replicas of all nodes side by side.

use std::collections::BTreeMap;

use comfy_table::{Table, presets};
use quorate::{
    api::{
        replicas::{LeaderlessStatus, PaxosStatus},
        status::Status,
    },
    wire::Endpoint,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{StatusResult, overview::NodeRow, statuses};
use crate::output::{cell, with_fields};

/// Number of shown digits of a hash, enough to compare two.
const HASH_DIGITS: usize = 12;

/// Combined status of all endpoints for a keyspace without a leader.
#[derive(Debug)]
pub struct Copies {
    /// One row for each endpoint, in order.
    nodes: Vec<CopyRow>,
    /// Whether the keyspace uses Paxos.
    by_majority: bool,
}

/// An endpoint with its replica.
#[derive(Debug)]
struct CopyRow {
    row: NodeRow,
    /// `None` if the node has no replica, or did not respond.
    copy: Option<ReplicaTotals>,
    /// For a node that did not respond: the number of changes that it lacks, according to the other nodes.
    lacks_changes: Option<u64>,
}

/// One node's replica, over all shards. Paxos has no counts of changes.
#[derive(Debug, Default, Serialize)]
struct ReplicaTotals {
    keys: u64,
    changes: Option<u64>,
    behind_changes: Option<u64>,
    state_hash: String,
    converging_ms: Option<u64>,
    converged_in_ms: Option<u64>,
    majority: bool,
}

/// The highest known number of each replica's changes, by shard and replica.
type NewestChanges = BTreeMap<(u32, u64), u64>;

fn leaderless<'a>(status: &'a Status, keyspace: &str) -> Vec<&'a LeaderlessStatus> {
    status.leaderless.iter().filter(|shard| shard.keyspace == keyspace).collect()
}

fn paxos<'a>(status: &'a Status, keyspace: &str) -> Vec<&'a PaxosStatus> {
    status.paxos.iter().filter(|shard| shard.keyspace == keyspace).collect()
}

fn newest<'a>(shards: impl Iterator<Item = &'a LeaderlessStatus>) -> NewestChanges {
    let mut newest = NewestChanges::new();
    for shard in shards {
        for (actor, count) in &shard.seen {
            let most = newest.entry((shard.shard, *actor)).or_default();
            *most = (*count).max(*most);
        }
    }
    newest
}

/// Number of changes that a node lacks, compared with these shards of another node.
fn lacks(shards: &[&LeaderlessStatus], node: Option<u64>) -> u64 {
    let peers = shards.iter().flat_map(|shard| &shard.peers);
    peers.filter(|peer| Some(peer.node) == node).map(|peer| peer.lacks_changes).sum()
}

fn sum_of_hashes<'a>(hashes: impl Iterator<Item = &'a String>) -> String {
    let hashes = hashes.filter_map(|hash| u128::from_str_radix(hash, 16).ok());
    format!("{:032x}", hashes.fold(0, u128::wrapping_add))
}

impl ReplicaTotals {
    fn of_leaderless(shards: &[&LeaderlessStatus], newest: &NewestChanges) -> Option<ReplicaTotals> {
        let seen: u64 = shards.iter().map(|shard| shard.changes).sum();
        let holds = |number: u32| shards.iter().any(|shard| shard.shard == number);
        let known: u64 = newest.iter().filter(|((shard, _), _)| holds(*shard)).map(|(_, count)| count).sum();
        (!shards.is_empty()).then(|| ReplicaTotals {
            keys: shards.iter().map(|shard| shard.keys).sum(),
            changes: Some(seen),
            behind_changes: Some(known.saturating_sub(seen)),
            state_hash: sum_of_hashes(shards.iter().map(|shard| &shard.state_hash)),
            converging_ms: shards.iter().filter_map(|shard| shard.converging_ms).max(),
            converged_in_ms: shards.iter().filter_map(|shard| shard.converged_in_ms).max(),
            majority: true,
        })
    }

    fn of_paxos(shards: &[&PaxosStatus]) -> Option<ReplicaTotals> {
        (!shards.is_empty()).then(|| ReplicaTotals {
            keys: shards.iter().map(|shard| shard.keys).sum(),
            state_hash: sum_of_hashes(shards.iter().map(|shard| &shard.state_hash)),
            majority: shards.iter().all(|shard| shard.majority),
            ..ReplicaTotals::default()
        })
    }

    /// Progress of the replica's reconciliation after a partition.
    fn together(&self) -> Option<String> {
        let converging = self.converging_ms.map(|ms| format!("not yet, {ms} ms"));
        converging.or(self.converged_in_ms.map(|ms| format!("after {ms} ms")))
    }
}

impl CopyRow {
    fn has_majority(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.majority)
    }

    fn behind_changes(&self) -> Option<u64> {
        self.copy.as_ref().and_then(|copy| copy.behind_changes).or(self.lacks_changes)
    }
}

impl Copies {
    /// Combines the responses; `None` if no node has such a keyspace.
    pub fn of(keyspace: &str, endpoints: &[Endpoint], answers: &[StatusResult]) -> Option<Copies> {
        let views = || statuses(answers).map(|status| leaderless(status, keyspace));
        let by_majority = views().all(|shards| shards.is_empty());
        if by_majority && statuses(answers).all(|status| paxos(status, keyspace).is_empty()) {
            return None;
        }
        let newest = newest(views().flatten());
        let nodes = NodeRow::all(endpoints, answers.to_vec()).into_iter().map(|row| {
            let (copy, lacks_changes) = match row.status() {
                Some(status) if by_majority => (ReplicaTotals::of_paxos(&paxos(status, keyspace)), None),
                Some(status) => (ReplicaTotals::of_leaderless(&leaderless(status, keyspace), &newest), None),
                None => (None, views().map(|shards| lacks(&shards, row.node)).max()),
            };
            CopyRow { row, copy, lacks_changes }
        });
        Some(Copies { nodes: nodes.collect(), by_majority })
    }

    /// Whether some node can serve the requests that the contract guarantees.
    pub fn serves(&self) -> bool {
        self.nodes.iter().any(CopyRow::has_majority)
    }

    /// Whether all nodes' replicas are known and equal.
    fn equal(&self) -> bool {
        let hashes = || self.nodes.iter().map(|node| node.copy.as_ref().map(|copy| &copy.state_hash));
        hashes().all(|hash| hash.is_some() && Some(hash) == hashes().next())
    }

    /// The status as JSON: each node's own status, with its replica as `copy`.
    pub fn json(&self) -> Value {
        let nodes = self.nodes.iter().map(|node| {
            let copy = match node.lacks_changes {
                Some(changes) => json!({ "behind_changes": changes }),
                None => json!(node.copy),
            };
            with_fields(node.row.json(), [("copy", copy)])
        });
        let quorum = self.by_majority.then(|| self.serves());
        json!({ "nodes": nodes.collect::<Value>(), "leader": null, "quorum": quorum, "equal": self.equal() })
    }

    /// The status as a table. `is_whole` says whether all shards are served.
    pub fn table(&self, is_whole: bool) -> Table {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        let own = if self.by_majority { vec!["MAJORITY"] } else { vec!["CHANGES", "BEHIND", "TOGETHER"] };
        table.set_header([&["NODE", "HTTP", "PID", "KEYS", "HASH"][..], &own, &["HEALTHY"]].concat());
        for node in &self.nodes {
            let (mut cells, copy) = (node.row.identity(), node.copy.as_ref());
            cells.push(cell(copy.map(|copy| copy.keys)));
            cells.push(cell(copy.and_then(|copy| copy.state_hash.get(..HASH_DIGITS))));
            match self.by_majority {
                true => cells.push(if node.has_majority() { "yes" } else { "no" }.to_owned()),
                false => cells.extend([
                    cell(copy.and_then(|copy| copy.changes)),
                    cell(node.behind_changes()),
                    cell(copy.and_then(ReplicaTotals::together)),
                ]),
            }
            cells.push(node.row.verdict(is_whole));
            table.add_row(cells);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::fixtures::{endpoints, report, silent};

    fn node(node: u64, shard: u32, seen: Value, hash: &str) -> StatusResult {
        let changes: u64 = seen.as_object().unwrap().values().filter_map(Value::as_u64).sum();
        let peers = json!([{ "node": 2, "silent_ms": 9_000, "lacks_changes": 7, "ahead_changes": 0 }]);
        let shard = json!({
            "group": 2, "keyspace": "feed", "shard": shard, "keys": 4, "siblings": 0, "bytes": 0, "changes": changes,
            "seen": seen, "behind_changes": 0, "state_hash": hash, "peers": peers, "converged_in_ms": 700,
        });
        report(json!({ "node": node, "leaderless": [shard] }))
    }

    #[test]
    fn a_node_is_not_behind_in_a_shard_that_it_does_not_hold() {
        let answers = [node(0, 0, json!({ "5": 9 }), "0a"), node(1, 1, json!({ "6": 4 }), "0b")];
        let nodes = Copies::of("feed", &endpoints(2), &answers).unwrap().nodes;
        assert!(nodes.iter().all(|node| node.behind_changes() == Some(0)), "{nodes:?}");
    }

    #[test]
    fn sides_of_a_partition_are_behind_each_other() {
        let answers = [
            node(0, 0, json!({ "5": 9, "6": 1 }), "0a"),
            node(1, 0, json!({ "5": 8, "6": 4 }), "0b"),
            silent(),
        ];
        let copies = Copies::of("feed", &endpoints(3), &answers).unwrap();
        let behind = |at: usize| copies.json()["nodes"][at]["copy"]["behind_changes"].as_u64();
        assert_eq!([behind(0), behind(1), behind(2)], [Some(3), Some(1), Some(7)]);
        assert!(copies.serves() && !copies.equal());
        assert!(Copies::of("default", &endpoints(3), &answers).is_none());
    }
}
