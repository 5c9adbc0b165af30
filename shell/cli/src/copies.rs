//! `quorate status` of a keyspace without a leader: the replicas of all nodes side by side.

use std::collections::BTreeMap;

use comfy_table::{Table, presets};
use serde_json::{Value, json};

use crate::{
    client::{CallError, Endpoint},
    status::{names, text, verdict},
};

/// Number of shown digits of a hash, enough to compare two.
const HASH_DIGITS: usize = 12;

/// Combined status of all endpoints for a keyspace without a leader.
#[derive(Debug)]
pub struct Copies {
    /// One object for each endpoint, in order: the node's status, and its replica as `copy`.
    pub nodes: Vec<Value>,
    /// Whether the keyspace uses Paxos.
    pub by_majority: bool,
}

/// Combines the responses; `None` if no node has such a keyspace.
pub fn copies(
    keyspace: &str,
    endpoints: &[Endpoint],
    answers: &[Result<Value, CallError>],
) -> Option<Copies> {
    let shards = |status: &Value, kind: &str| -> Vec<Value> {
        let all = status[kind].as_array().into_iter().flatten();
        all.filter(|shard| shard["keyspace"] == keyspace).cloned().collect()
    };
    let has = |kind: &str| answers.iter().flatten().any(|status| !shards(status, kind).is_empty());
    let by_majority = match (has("leaderless"), has("paxos")) {
        (true, _) => false,
        (false, true) => true,
        (false, false) => return None,
    };
    let kind = if by_majority { "paxos" } else { "leaderless" };
    let newest = newest(answers.iter().flatten().flat_map(|status| shards(status, kind)));
    let names = names(answers);
    let nodes = endpoints.iter().zip(answers).map(|(endpoint, answer)| match answer {
        Ok(status) => {
            let mut status = status.clone();
            status["http"] = json!(endpoint.to_string());
            status["copy"] = copy(&shards(&status, kind), &newest);
            status
        }
        Err(error) => {
            let node = names.get(endpoint.authority());
            let views = answers.iter().flatten().map(|status| lacks(&shards(status, kind), node.copied()));
            json!({
                "node": node, "pid": null, "http": endpoint.to_string(), "healthy": false,
                "error": error.error.to_string(), "copy": { "behind_changes": views.max().flatten() },
            })
        }
    });
    Some(Copies { nodes: nodes.collect(), by_majority })
}

/// The highest known number of each replica's changes, by shard and replica.
type Newest = BTreeMap<(Option<u64>, String), u64>;

fn newest(shards: impl Iterator<Item = Value>) -> Newest {
    let mut newest = BTreeMap::new();
    for shard in shards {
        for (actor, count) in shard["seen"].as_object().into_iter().flatten() {
            let most = newest.entry((shard["shard"].as_u64(), actor.clone())).or_default();
            *most = count.as_u64().unwrap_or(0).max(*most);
        }
    }
    newest
}

/// One node's replica, over all shards.
fn copy(shards: &[Value], newest: &Newest) -> Value {
    if shards.is_empty() {
        return Value::Null;
    }
    let sum = |field: &str| shards.iter().map(|shard| shard[field].as_u64()).sum::<Option<u64>>();
    let most = |field: &str| shards.iter().filter_map(|shard| shard[field].as_u64()).max();
    let hash = shards.iter().filter_map(|shard| u128::from_str_radix(shard["state_hash"].as_str()?, 16).ok());
    let seen: u64 = shards.iter().filter_map(|shard| shard["changes"].as_u64()).sum();
    let holds = |number: Option<u64>| shards.iter().any(|shard| shard["shard"].as_u64() == number);
    let known: u64 = newest.iter().filter(|((shard, _), _)| holds(*shard)).map(|(_, count)| count).sum();
    json!({
        "keys": sum("keys"),
        "changes": sum("changes"),
        "behind_changes": sum("changes").map(|_| known.saturating_sub(seen)),
        "state_hash": format!("{:032x}", hash.fold(0, u128::wrapping_add)),
        "converging_ms": most("converging_ms"),
        "converged_in_ms": most("converged_in_ms"),
        "majority": shards.iter().all(|shard| shard["majority"] != false),
    })
}

/// Number of changes that a node lacks, compared with the others.
fn lacks(shards: &[Value], node: Option<u64>) -> Option<u64> {
    let peers = shards.iter().flat_map(|shard| shard["peers"].as_array().into_iter().flatten());
    peers.filter(|peer| peer["node"].as_u64() == node).map(|peer| peer["lacks_changes"].as_u64()).sum()
}

impl Copies {
    /// Whether some node can serve the requests that the contract guarantees.
    pub fn serves(&self) -> bool {
        self.nodes.iter().any(|node| !node["error"].is_string() && node["copy"]["majority"] == true)
    }

    /// Whether all nodes' replicas are known and equal.
    pub fn equal(&self) -> bool {
        let hashes = || self.nodes.iter().map(|node| &node["copy"]["state_hash"]);
        hashes().all(|hash| hash.is_string() && Some(hash) == hashes().next())
    }

    /// The status as a table.
    pub fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_preset(presets::NOTHING);
        let own = if self.by_majority { vec!["MAJORITY"] } else { vec!["CHANGES", "BEHIND", "TOGETHER"] };
        table.set_header([&["NODE", "HTTP", "PID", "KEYS", "HASH"][..], &own, &["HEALTHY"]].concat());
        for node in &self.nodes {
            let copy = &node["copy"];
            let hash = copy["state_hash"].as_str().and_then(|hash| hash.get(..HASH_DIGITS)).unwrap_or("-");
            let mut cells = ["node", "http", "pid"].map(|field| text(&node[field])).to_vec();
            cells.extend([text(&copy["keys"]), hash.to_owned()]);
            match self.by_majority {
                true => cells.push(if copy["majority"] == true { "yes" } else { "no" }.to_owned()),
                false => {
                    cells.extend([text(&copy["changes"]), text(&copy["behind_changes"]), together(copy)])
                }
            }
            cells.push(verdict(node));
            table.add_row(cells);
        }
        table
    }
}

/// Progress of a replica's reconciliation after a partition.
fn together(copy: &Value) -> String {
    match (copy["converging_ms"].as_u64(), copy["converged_in_ms"].as_u64()) {
        (Some(ms), _) => format!("not yet, {ms} ms"),
        (None, Some(ms)) => format!("after {ms} ms"),
        (None, None) => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        args::{DEV_HTTP_PORT, dev_endpoint},
        client::{Repeat, answer::AttemptError},
    };

    fn node(node: u64, seen: Value, hash: &str) -> Result<Value, CallError> {
        let changes: u64 = seen.as_object().unwrap().values().filter_map(Value::as_u64).sum();
        let peers = json!([{ "node": 2, "silent_ms": 9_000, "lacks_changes": 7, "ahead_changes": 0 }]);
        let shard = json!({
            "keyspace": "feed", "keys": 4, "changes": changes, "seen": seen, "state_hash": hash, "peers": peers,
            "converging_ms": null, "converged_in_ms": 700,
        });
        let members = json!([{ "node": 2, "http": "127.0.0.1:7402" }]);
        Ok(json!({ "node": node, "healthy": true, "leaderless": [shard], "paxos": [], "members": members }))
    }

    #[test]
    fn a_node_is_not_behind_in_a_shard_that_it_does_not_hold() {
        let endpoints: Vec<Endpoint> = (0..2).map(|node| dev_endpoint(DEV_HTTP_PORT + node)).collect();
        let mut answers = [node(0, json!({ "5": 9 }), "0a"), node(1, json!({ "6": 4 }), "0b")];
        for (shard, status) in answers.iter_mut().flatten().enumerate() {
            status["leaderless"][0]["shard"] = shard.into();
        }
        let nodes = copies("feed", &endpoints, &answers).unwrap().nodes;
        assert!(nodes.iter().all(|node| node["copy"]["behind_changes"] == 0), "{nodes:?}");
    }

    #[test]
    fn sides_of_a_partition_are_behind_each_other() {
        let endpoints: Vec<Endpoint> = (0..3).map(|node| dev_endpoint(DEV_HTTP_PORT + node)).collect();
        let (endpoint, error) = (dev_endpoint(1), AttemptError::TimedOut);
        let silent = CallError { error, endpoint, attempts: 1, maybe_applied: false, repeat: Repeat::Read };
        let answers =
            [node(0, json!({ "5": 9, "6": 1 }), "0a"), node(1, json!({ "5": 8, "6": 4 }), "0b"), Err(silent)];
        let copies_of_feed = copies("feed", &endpoints, &answers).unwrap();
        let behind = |at: usize| copies_of_feed.nodes[at]["copy"]["behind_changes"].as_u64();
        assert_eq!([behind(0), behind(1), behind(2)], [Some(3), Some(1), Some(7)]);
        assert!(copies_of_feed.serves() && !copies_of_feed.equal());
        assert!(copies("default", &endpoints, &answers).is_none());
    }
}
