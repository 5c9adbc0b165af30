//! `quorate status`: the status of all endpoints side by side.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
};

use comfy_table::{Attribute, Cell, Color, Table, presets};
use serde_json::{Value, json};
use server::config::KEYSPACE_DEFAULT;
use tokio::task::JoinSet;

use crate::{
    args::{Connection, DEV_HTTP_PORT, DEV_NODES_MAX, dev_endpoint},
    client::{CallError, Client, Endpoint, api},
    copies::{Copies, copies},
    failure::{Exit, Failure},
    output::{readable_bytes, say},
    provisional::state,
};

/// The status of one keyspace, combined from the responses of all endpoints.
#[derive(Debug)]
pub struct Overview {
    /// One object for each endpoint, in the order of the endpoints.
    pub nodes: Vec<Value>,
    /// The leader of the keyspace's group in the highest known term, named by itself or by a follower.
    pub leader: Option<u64>,
    /// Whether the leader hears from a majority.
    pub quorum: bool,
}

/// Runs `quorate status`.
///
/// # Errors
/// If no leader with a quorum is known; the known part is printed first.
pub async fn run(connection: &Connection, json: bool) -> Result<(), Failure> {
    let (endpoints, answers) = ask_all(connection).await?;
    let notes = [
        free_space(&answers),
        warnings(&answers),
        suspicions(&answers),
        slow_logs(&answers),
        degradations(&answers),
    ]
    .concat();
    let shown = match copies(&connection.keyspace, &endpoints, &answers) {
        Some(copies) => show_copies(&copies, json),
        None => {
            let is_unknown = is_unknown(&connection.keyspace, &answers);
            // A cluster without a majority may only be waiting to create the keyspace.
            match show_overview(&overview(&connection.keyspace, &endpoints, answers), json) {
                Ok(()) if is_unknown => {
                    let message =
                        format!("no node that answers knows the keyspace {:?}", connection.keyspace);
                    Err(Failure::error(message).next("`quorate keyspace list` shows the keyspaces"))
                }
                shown => shown,
            }
        }
    };
    if !json {
        notes.iter().for_each(|note| say!("{note}"));
    }
    shown
}

/// Whether nodes answer, and none runs the Raft keyspace. The default keyspace stands for the whole cluster, even
/// before it is created.
fn is_unknown(keyspace: &str, answers: &[Result<Value, CallError>]) -> bool {
    let mut groups =
        answers.iter().flatten().filter_map(|status| status["groups"].as_array()).flatten().peekable();
    keyspace != KEYSPACE_DEFAULT
        && groups.peek().is_some()
        && groups.all(|group| group["keyspace"] != keyspace)
}

fn show_overview(overview: &Overview, json: bool) -> Result<(), Failure> {
    if json {
        let Overview { nodes, leader, quorum } = overview;
        say!("{}", json!({ "nodes": nodes, "leader": leader, "quorum": quorum }));
    } else {
        say!("{}", overview.table());
    }
    let next = "NO_QUORUM is explained by `quorate explain NO_QUORUM`; look at the nodes that do not answer";
    match (overview.leader, overview.quorum) {
        (Some(_), true) => Ok(()),
        (Some(leader), false) => {
            Err(Failure::new(Exit::Unavailable, format!("node {leader} leads, but cannot reach a majority"))
                .next(next))
        }
        (None, _) if overview.nodes.iter().all(|node| node["error"].is_string()) => {
            Err(Failure::new(Exit::Unavailable, "no endpoint answers")
                .next("start a cluster with `quorate dev`, or name one with --endpoints"))
        }
        (None, _) => Err(Failure::new(Exit::Unavailable, "no node leads").next(next)),
    }
}

fn show_copies(copies: &Copies, json: bool) -> Result<(), Failure> {
    if json {
        let (quorum, equal) = (copies.by_majority.then(|| copies.serves()), copies.equal());
        say!("{}", json!({ "nodes": copies.nodes, "leader": null, "quorum": quorum, "equal": equal }));
    } else {
        say!("{}", copies.table());
    }
    if copies.serves() {
        return Ok(());
    }
    Err(Failure::new(Exit::Unavailable, "no node reaches a majority").next(
        "check the nodes that do not answer; `quorate explain NO_QUORUM` says which requests are refused meanwhile",
    ))
}

/// Returns every endpoint and its response. Without named endpoints, the development cluster is asked for its
/// number of nodes.
///
/// # Errors
/// If an endpoint is malformed.
pub async fn ask_all(
    connection: &Connection,
) -> Result<(Vec<Endpoint>, Vec<Result<Value, CallError>>), Failure> {
    let client = connection.client()?;
    let mut endpoints = client.endpoints().to_vec();
    let mut answers = ask(&client, &endpoints).await;
    if connection.is_default()
        && let Some(members) = answers.iter().find_map(|answer| members(answer.as_ref().ok()?))
    {
        let in_range = members.into_iter().filter(|&node| node < u64::from(DEV_NODES_MAX));
        endpoints = in_range.map(|node| dev_endpoint(DEV_HTTP_PORT + node as u16)).collect();
        answers = ask(&client, &endpoints).await;
    }
    Ok((endpoints, answers))
}

/// Asks all these endpoints at the same time, and returns the responses in the order of the endpoints.
pub async fn ask(client: &Client, endpoints: &[Endpoint]) -> Vec<Result<Value, CallError>> {
    let mut requests = JoinSet::new();
    for (at, endpoint) in endpoints.iter().enumerate() {
        let (client, endpoint) = (client.clone(), endpoint.clone());
        requests.spawn(async move { (at, api::status_once(&client, &endpoint).await) });
    }
    let mut answers = requests.join_all().await;
    answers.sort_by_key(|(at, _)| *at);
    answers.into_iter().map(|(_, answer)| answer).collect()
}

/// Finds the endpoint of a node.
///
/// # Errors
/// If no endpoint is this node or knows its address.
pub async fn endpoint_of(connection: &Connection, node: u64) -> Result<Endpoint, Failure> {
    let (endpoints, answers) = ask_all(connection).await?;
    endpoint_among(node, &endpoints, &answers).ok_or_else(|| {
        Failure::new(
            Exit::Unavailable,
            format!("node {node} is not among the endpoints, and its HTTP address is unknown"),
        )
        .next("name the node's own address with --endpoints")
    })
}

/// Endpoint of a node: the one that reports this node number, or the address that another node has for it.
fn endpoint_among(
    node: u64,
    endpoints: &[Endpoint],
    answers: &[Result<Value, CallError>],
) -> Option<Endpoint> {
    let is_node = |(_, answer): &(&Endpoint, &Result<Value, CallError>)| {
        answer.as_ref().is_ok_and(|status| status["node"] == node)
    };
    if let Some((endpoint, _)) = endpoints.iter().zip(answers).find(is_node) {
        return Some(endpoint.clone());
    }
    let members = answers.iter().flatten().filter_map(|status| status["members"].as_array()).flatten();
    let address =
        members.filter(|member| member["node"] == node).find_map(|member| member["http"].as_str())?;
    let scheme = endpoints.first()?.to_string();
    format!("{}://{address}", scheme.split("://").next()?).parse().ok()
}

/// Combines the responses for one keyspace.
pub fn overview(keyspace: &str, endpoints: &[Endpoint], answers: Vec<Result<Value, CallError>>) -> Overview {
    let (mut leader, mut lags, mut quorum) = (None::<(u64, u64)>, BTreeMap::new(), false);
    let mut followed = None::<(u64, u64)>;
    for status in answers.iter().flatten() {
        let group = group(status, keyspace);
        let (Some(node), Some(term)) = (status["node"].as_u64(), group["term"].as_u64()) else { continue };
        if group["role"] == "leader" && leader.is_none_or(|(before, _)| term > before) {
            leader = Some((term, node));
            lags = replica_lags(group);
            quorum = has_quorum(node, group);
        } else if let Some(other) = group["leader"].as_u64().filter(|other| hears(status, *other)) {
            followed = followed.max(Some((term, other)));
        }
    }
    if let Some((term, _)) = followed
        && leader.is_none_or(|(before, _)| term > before)
    {
        // A follower that hears its leader proves a quorum: a leader without a majority steps down before its
        // followers miss it.
        (leader, quorum) = (followed, true);
    }
    let names = names(&answers);
    let nodes = endpoints.iter().zip(answers).map(|(endpoint, answer)| match answer {
        Ok(mut status) => {
            let lag = status["node"].as_u64().and_then(|node| lags.get(&node)).copied().unwrap_or_default();
            (status["lag_entries"], status["lag_ms"]) = (json!(lag.entries), json!(lag.ms));
            status["http"] = json!(endpoint.to_string());
            status
        }
        Err(error) => {
            let node = names.get(endpoint.authority());
            let lag = node.and_then(|node| lags.get(node)).copied().unwrap_or_default();
            json!({
            "node": node, "pid": null, "http": endpoint.to_string(), "role": null, "term": null,
            "commit_index": null, "applied_index": null, "lag_entries": lag.entries, "lag_ms": lag.ms,
            "healthy": false, "error": error.error.to_string(),
            })
        }
    });
    Overview { nodes: nodes.collect(), leader: leader.map(|(_, node)| node), quorum }
}

/// Returns the IDs of the members that a node knows, if its status has them.
fn members(status: &Value) -> Option<Vec<u64>> {
    let members = status["members"].as_array()?;
    members.iter().map(|member| member.as_u64().or_else(|| member["node"].as_u64())).collect()
}

/// Maps host and port to the node that serves there, according to the responses.
pub fn names(answers: &[Result<Value, CallError>]) -> BTreeMap<String, u64> {
    let members = answers.iter().flatten().filter_map(|status| status["members"].as_array()).flatten();
    let named = members.filter_map(|member| {
        let endpoint: Endpoint = member["http"].as_str()?.parse().ok()?;
        Some((endpoint.authority().to_owned(), member["node"].as_u64()?))
    });
    named.collect()
}

/// Returns the keyspace's group from a node's status, or the status itself if the node has no such group.
fn group<'a>(status: &'a Value, keyspace: &str) -> &'a Value {
    let groups = status["groups"].as_array().map(Vec::as_slice).unwrap_or_default();
    groups.iter().find(|group| group["keyspace"] == keyspace).unwrap_or(status)
}

fn replicas(group: &Value) -> &[Value] {
    group["replicas"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Lag of a replica according to its leader. `None` if no leader reports it.
#[derive(Clone, Copy, Default)]
struct Lag {
    entries: Option<u64>,
    ms: Option<u64>,
}

fn replica_lags(group: &Value) -> BTreeMap<u64, Lag> {
    let lag =
        |replica: &Value| Lag { entries: replica["lag_entries"].as_u64(), ms: replica["lag_ms"].as_u64() };
    replicas(group).iter().filter_map(|replica| Some((replica["node"].as_u64()?, lag(replica)))).collect()
}

/// Whether a node hears another node, according to its own status.
fn hears(status: &Value, other: u64) -> bool {
    let peers = status["peers"].as_array().map(Vec::as_slice).unwrap_or_default();
    !peers.iter().any(|peer| peer["node"] == other && peer["suspected"] == true)
}

fn has_quorum(leader: u64, group: &Value) -> bool {
    let replicas = replicas(group);
    let others = replicas.iter().filter(|replica| replica["node"] != leader);
    let (of, heard) = others
        .fold((1, 1), |(of, heard), replica| (of + 1, heard + usize::from(replica["recent_active"] == true)));
    heard > of / 2
}

/// Lists the warnings of all nodes, one a line.
fn warnings(answers: &[Result<Value, CallError>]) -> Vec<String> {
    let of = |status: &Value| {
        let node = text(&status["node"]);
        let warnings = status["warnings"].as_array().cloned().unwrap_or_default();
        warnings.into_iter().map(move |warning| format!("node {node}: {}", text(&warning)))
    };
    answers.iter().flatten().flat_map(of).collect()
}

/// Lists the degraded nodes, pending writes and differences of all keyspaces.
fn degradations(answers: &[Result<Value, CallError>]) -> Vec<String> {
    let states = state::of(answers.iter().flatten()).into_iter();
    states
        .flat_map(|(name, state)| {
            state.lines(&name).into_iter().map(move |line| format!("keyspace {name}: {line}"))
        })
        .collect()
}

/// Describes the free disk space of all nodes in one line.
fn free_space(answers: &[Result<Value, CallError>]) -> Vec<String> {
    let free = answers.iter().flatten().filter_map(|status| {
        let free = readable_bytes(status["disk"]["free_bytes"].as_u64()?);
        Some(format!("node {} {free}", text(&status["node"])))
    });
    let free: Vec<String> = free.collect();
    if free.is_empty() { free } else { vec![format!("free disk space: {}", free.join(", "))] }
}

/// Lists which nodes suspect which other nodes, one a line.
fn suspicions(answers: &[Result<Value, CallError>]) -> Vec<String> {
    let mut warnings = Vec::new();
    for status in answers.iter().flatten() {
        let peers = status["peers"].as_array().map(Vec::as_slice).unwrap_or_default();
        for peer in peers.iter().filter(|peer| peer["suspected"] == true) {
            let [by, of, silent_ms, phi] =
                [&status["node"], &peer["node"], &peer["silent_ms"], &peer["phi"]].map(text);
            warnings.push(format!(
                "node {by} suspects node {of}, which has been silent for {silent_ms} ms (phi {phi})"
            ));
        }
    }
    warnings
}

/// Lists the nodes that transferred leadership because their log is slow, one a line.
fn slow_logs(answers: &[Result<Value, CallError>]) -> Vec<String> {
    let handed_over = |status: &&Value| status["log"]["hand_overs"].as_u64().is_some_and(|times| times > 0);
    let warnings = answers.iter().flatten().filter(handed_over).map(|status| {
        let [node, times] = [&status["node"], &status["log"]["hand_overs"]].map(text);
        let last_s = status["log"]["last_hand_over_ms"].as_u64().unwrap_or_default() / 1_000;
        let sync = status["log"]["sync_us"].as_u64();
        let sync = sync.map_or(String::new(), |us| format!("; a sync takes {:.1} ms now", us as f64 / 1_000.0));
        format!("node {node} transferred leadership because its log was slow: {times} groups, the last {last_s} s ago{sync}")
    });
    warnings.collect()
}

impl Overview {
    fn table(&self) -> Table {
        let mut table = Table::new();
        let colour = io::stdout().is_terminal();
        table.load_preset(presets::NOTHING);
        table.set_header([
            "NODE", "HTTP", "PID", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "LAG MS", "HEALTHY",
        ]);
        for node in &self.nodes {
            let healthy = node["healthy"] == true;
            let mut cells: Vec<Cell> =
                ["node", "http", "pid", "role", "term", "commit_index", "applied_index"]
                    .map(|field| Cell::new(text(&node[field])))
                    .into();
            cells.extend(["lag_entries", "lag_ms"].map(|field| Cell::new(text(&node[field]))));
            let mut verdict = Cell::new(verdict(node));
            if colour {
                verdict = verdict.fg(if healthy { Color::Green } else { Color::Red });
            }
            cells.push(verdict);
            if colour && node["role"] == "leader" {
                cells[3] = Cell::new("leader").add_attribute(Attribute::Bold);
            }
            table.add_row(cells);
        }
        table
    }
}

/// Describes whether a node is healthy, and if not, why.
pub fn verdict(node: &Value) -> String {
    let is_degraded = |group: &Value| group["provisional"]["degraded"].is_object();
    match node["error"].as_str() {
        Some(error) => format!("no: {error}"),
        None if node["healthy"] == true => "yes".to_owned(),
        None if node["groups"].as_array().into_iter().flatten().any(is_degraded) => "no: degraded".to_owned(),
        None => "no".to_owned(),
    }
}

/// Formats a field of a response for people.
pub fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{Repeat, answer::AttemptError};

    fn endpoints(count: u16) -> Vec<Endpoint> {
        (0..count).map(|node| dev_endpoint(DEV_HTTP_PORT + node)).collect()
    }

    fn node(node: u64, role: &str, term: u64, replicas: Value) -> Result<Value, CallError> {
        let group = json!({ "keyspace": "default", "role": role, "term": term, "replicas": replicas });
        let members = json!([{ "node": 2, "http": "127.0.0.1:7402" }]);
        Ok(json!({ "node": node, "role": role, "healthy": true, "groups": [group], "members": members }))
    }

    fn silent() -> Result<Value, CallError> {
        let (endpoint, error) = (dev_endpoint(1), AttemptError::TimedOut);
        Err(CallError { error, endpoint, attempts: 1, maybe_applied: false, repeat: Repeat::Read })
    }

    fn replica(node: u64, lag: u64, recent: bool) -> Value {
        json!({ "node": node, "lag_entries": lag, "lag_ms": 10 * lag, "recent_active": recent })
    }

    #[test]
    fn the_leader_of_the_highest_term_counts() {
        let old = node(0, "leader", 3, json!([replica(1, 9, false), replica(2, 9, false)]));
        let new =
            node(1, "leader", 4, json!([replica(0, 5, false), replica(1, 0, true), replica(2, 1, true)]));
        let overview = overview("default", &endpoints(3), vec![old, new, silent()]);
        assert_eq!((overview.leader, overview.quorum), (Some(1), true));
        assert_eq!(
            (&overview.nodes[0]["lag_entries"], &overview.nodes[0]["lag_ms"]),
            (&json!(5), &json!(50))
        );
        assert_eq!(overview.nodes[2]["lag_ms"], 10, "also of a node that does not answer");
        assert_eq!((&overview.nodes[2]["healthy"], &overview.nodes[2]["node"]), (&json!(false), &json!(2)));
        assert_eq!(overview.nodes[2]["http"], "http://127.0.0.1:7402");
    }

    #[test]
    fn a_leader_that_hears_nobody_has_no_quorum() {
        let alone =
            node(0, "leader", 3, json!([replica(0, 0, true), replica(1, 9, false), replica(2, 9, false)]));
        assert!(!overview("default", &endpoints(3), vec![alone, silent(), silent()]).quorum);
        let single = node(0, "leader", 1, json!([]));
        assert!(overview("default", &endpoints(1), vec![single]).quorum);
        let none = overview("default", &endpoints(1), vec![node(0, "follower", 1, json!([]))]);
        assert_eq!((none.leader, none.quorum), (None, false));
    }

    #[test]
    fn a_follower_names_its_leader_as_long_as_it_hears_it() {
        let follower = |term: u64, suspected: bool| {
            let mut status = node(1, "follower", term, json!([])).expect("it answers");
            status["groups"][0]["leader"] = json!(2);
            status["peers"] = json!([{ "node": 2, "suspected": suspected }]);
            Ok(status)
        };
        let of = |answers: Vec<_>| {
            let overview = overview("default", &endpoints(answers.len() as u16), answers);
            (overview.leader, overview.quorum)
        };
        assert_eq!(of(vec![follower(4, false)]), (Some(2), true));
        assert_eq!(of(vec![follower(4, true)]), (None, false));
        let deposed = || node(0, "leader", 3, json!([replica(1, 0, false), replica(2, 0, false)]));
        assert_eq!(of(vec![deposed(), follower(4, false)]), (Some(2), true));
        assert_eq!(of(vec![deposed(), follower(3, false)]), (Some(0), false));
    }

    #[test]
    fn suspicions_are_described_in_words() {
        let mut status = node(1, "follower", 4, json!([])).expect("it answers");
        let peer = |node: u64, suspected: bool| json!({ "node": node, "silent_ms": 900, "phi": 15.21, "suspected": suspected });
        status["peers"] = json!([peer(0, true), peer(2, false)]);
        assert_eq!(
            suspicions(&[Ok(status), silent()]),
            ["node 1 suspects node 0, which has been silent for 900 ms (phi 15.21)"]
        );
    }

    #[test]
    fn free_space_is_described_in_words() {
        let with_free = |number: u64, free_bytes: u64| {
            let mut status = node(number, "follower", 4, json!([])).expect("it answers");
            status["disk"] = json!({ "free_bytes": free_bytes });
            Ok(status)
        };
        assert_eq!(
            free_space(&[with_free(1, 53_500_000), silent(), with_free(2, 3 << 40)]),
            ["free disk space: node 1 51.0 MiB, node 2 3.0 TiB"]
        );
        assert!(
            free_space(&[node(2, "follower", 4, json!([]))]).is_empty(),
            "an earlier release says nothing"
        );
    }

    #[test]
    fn slow_logs_are_described_in_words() {
        let mut status = node(2, "follower", 4, json!([])).expect("it answers");
        status["log"] = json!({ "sync_us": 80_250, "hand_overs": 3, "last_hand_over_ms": 12_400 });
        let quiet = node(1, "leader", 4, json!([]));
        assert_eq!(
            slow_logs(&[Ok(status), quiet, silent()]),
            [
                "node 2 transferred leadership because its log was slow: 3 groups, the last 12 s ago; a sync takes 80.2 ms now"
            ]
        );
    }

    #[test]
    fn members_may_be_numbers_or_objects() {
        assert_eq!(members(&json!({ "members": [0, 1] })), Some(vec![0, 1]));
        assert_eq!(members(&json!({ "members": [{ "node": 4 }] })), Some(vec![4]));
        assert_eq!(members(&json!({})), None);
    }
}
