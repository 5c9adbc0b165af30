//! `quorate status`: the status of all endpoints side by side.

mod copies;
#[cfg(test)]
pub mod fixtures;
mod overview;

pub use overview::Overview;

use std::time::Duration;

use quorate::{
    Client,
    api::{replicas::GroupStatus, status::Status},
    wire::Endpoint,
};
use serde_json::Value;
use server::config::KEYSPACE_DEFAULT;
use tokio::task::JoinSet;
use types::GroupId;

use crate::{
    args::{Connection, DEV_HTTP_PORT, DEV_NODES_MAX, dev_endpoint},
    client::{Call, CallError},
    failure::{Exit, Failure},
    output::{cell, coloured_line, readable_bytes, say},
    provisional::{state, words},
};
use copies::Copies;

/// Time limit of a node's status.
const STATUS_WAIT: Duration = Duration::from_millis(1_500);

/// The status of one node.
#[derive(Clone, Debug)]
pub struct StatusReport {
    /// The parsed status.
    pub status: Status,
    /// The status as the node sent it, for `--json`.
    json: Value,
}

/// The status of an endpoint, or the reason why it sent none.
pub type StatusResult = Result<StatusReport, CallError>;

/// The statuses of the endpoints that responded.
pub fn statuses(answers: &[StatusResult]) -> impl Iterator<Item = &Status> {
    answers.iter().flatten().map(|report| &report.status)
}

/// The denial of an endpoint, if no endpoint sent its status.
pub fn denial(answers: &[StatusResult]) -> Option<Failure> {
    let denied = answers.iter().filter_map(|answer| answer.as_ref().err()).find(|error| error.is_denial())?;
    answers.iter().all(Result::is_err).then(|| denied.clone().into())
}

/// Runs `quorate status`.
///
/// # Errors
/// If no leader with a quorum is known; the known part is printed first.
pub async fn run(connection: &Connection, json: bool) -> Result<(), Failure> {
    let (endpoints, answers) = ask_all(connection).await?;
    let denied = denial(&answers);
    let notes = [
        free_space(&answers),
        membership(&answers),
        warnings(&answers),
        suspicions(&answers),
        slow_logs(&answers),
        degradations(&answers),
    ]
    .concat();
    let shown = match Copies::of(&connection.keyspace, &endpoints, &answers) {
        Some(copies) => show_copies(&copies, json),
        None => {
            let is_unknown = is_unknown(&connection.keyspace, &answers);
            // A cluster without a majority may only be waiting to create the keyspace.
            match show_overview(&Overview::of(&connection.keyspace, &endpoints, answers), json) {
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
    denied.map_or(shown, |denied| Err(Failure { exit: Exit::Unavailable, ..denied }))
}

/// Whether nodes answer, and none runs the Raft keyspace. The default keyspace stands for the whole cluster, even
/// before it is created.
fn is_unknown(keyspace: &str, answers: &[StatusResult]) -> bool {
    let mut groups = statuses(answers).flat_map(|status| &status.groups).peekable();
    keyspace != KEYSPACE_DEFAULT && groups.peek().is_some() && groups.all(|group| group.keyspace != keyspace)
}

fn show_overview(overview: &Overview, json: bool) -> Result<(), Failure> {
    if json {
        say!("{}", overview.json());
    } else {
        coloured_line(&overview.table().to_string());
    }
    let next = "NO_QUORUM is explained by `quorate explain NO_QUORUM`; look at the nodes that do not answer";
    match (overview.leader, overview.quorum) {
        (Some(_), true) => Ok(()),
        (Some(leader), false) => {
            Err(Failure::new(Exit::Unavailable, format!("node {leader} leads, but cannot reach a majority"))
                .next(next))
        }
        (None, _) if overview.nodes.iter().all(|node| node.answer.is_err()) => {
            Err(Failure::new(Exit::Unavailable, "no endpoint answers")
                .next("start a cluster with `quorate dev`, or name one with --endpoints"))
        }
        (None, _) => Err(Failure::new(Exit::Unavailable, "no node leads").next(next)),
    }
}

fn show_copies(copies: &Copies, json: bool) -> Result<(), Failure> {
    if json {
        say!("{}", copies.json());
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
pub async fn ask_all(connection: &Connection) -> Result<(Vec<Endpoint>, Vec<StatusResult>), Failure> {
    let client = connection.client()?;
    let mut endpoints = client.endpoints().to_vec();
    let mut answers = ask(&client, &endpoints).await;
    if connection.is_default() {
        let members = members(&client, &answers).await;
        let in_range = members.iter().map(|(node, _)| *node).filter(|&node| node < u64::from(DEV_NODES_MAX));
        let found: Vec<_> = in_range.map(|node| dev_endpoint(DEV_HTTP_PORT + node as u16)).collect();
        if !found.is_empty() {
            answers = ask(&client, &found).await;
            endpoints = found;
        }
    }
    Ok((endpoints, answers))
}

/// The number and HTTP address of each node. A user without `monitor` gets them from the list of nodes.
async fn members(client: &Client, answers: &[StatusResult]) -> Vec<(u64, Option<String>)> {
    if let Some(status) = statuses(answers).next() {
        return status.members.iter().map(|member| (member.node, member.http.clone())).collect();
    }
    let listed = if denial(answers).is_some() { client.nodes().send().await.ok() } else { None };
    let nodes = listed.into_iter().flat_map(|listed| listed.into_result().nodes);
    nodes.map(|listed| (listed.node, listed.http)).collect()
}

/// Asks all these endpoints at the same time, and returns the responses in the order of the endpoints.
pub async fn ask(client: &Client, endpoints: &[Endpoint]) -> Vec<StatusResult> {
    let mut requests = JoinSet::new();
    for (at, endpoint) in endpoints.iter().enumerate() {
        let (client, endpoint) = (client.clone(), endpoint.clone());
        requests.spawn(async move { (at, ask_one(&client, &endpoint).await) });
    }
    let mut answers = requests.join_all().await;
    answers.sort_by_key(|(at, _)| *at);
    answers.into_iter().map(|(_, answer)| answer).collect()
}

/// Requests a node's status, once.
pub async fn ask_one(client: &Client, endpoint: &Endpoint) -> StatusResult {
    match client.status().response_of(endpoint, STATUS_WAIT).await {
        Ok(response) => Ok(StatusReport { json: response.json(), status: response.into_result() }),
        Err(error) => Err(CallError::of_read_at(endpoint, error)),
    }
}

/// Finds the endpoint of a node.
///
/// # Errors
/// If no endpoint is this node or knows its address.
pub async fn endpoint_of(connection: &Connection, node: u64) -> Result<Endpoint, Failure> {
    let (endpoints, answers) = ask_all(connection).await?;
    if let Some(denied) = denial(&answers) {
        let members = members(&connection.client()?, &answers).await;
        let address = members.into_iter().find_map(|(member, http)| http.filter(|_| member == node));
        return address.and_then(|address| endpoint_at(&address, &endpoints)).ok_or(denied);
    }
    endpoint_among(node, &endpoints, &answers).ok_or_else(|| {
        Failure::new(
            Exit::Unavailable,
            format!("node {node} is not among the endpoints, and its HTTP address is unknown"),
        )
        .next("name the node's own address with --endpoints")
    })
}

/// Endpoint of a node: the one that reports this node number, or the address that another node has for it.
fn endpoint_among(node: u64, endpoints: &[Endpoint], answers: &[StatusResult]) -> Option<Endpoint> {
    let is_node = |answer: &StatusResult| answer.as_ref().is_ok_and(|report| report.status.node == node);
    if let Some(at) = answers.iter().position(is_node) {
        return endpoints.get(at).cloned();
    }
    let members = statuses(answers).flat_map(|status| &status.members);
    let address = members.filter(|member| member.node == node).find_map(|member| member.http.as_ref())?;
    endpoint_at(address, endpoints)
}

/// The endpoint at an address, with the scheme of the other endpoints.
fn endpoint_at(address: &str, endpoints: &[Endpoint]) -> Option<Endpoint> {
    let scheme = endpoints.first()?.to_string();
    format!("{}://{address}", scheme.split("://").next()?).parse().ok()
}

/// Whether the node with this status believes that another node has failed.
pub fn suspects(status: &Status, other: u64) -> bool {
    status.peers.iter().any(|peer| peer.node == other && peer.suspected)
}

/// The meta group, as the node that has applied most of it sees it. Its voters stand for those of the cluster.
pub fn newest_meta<'a>(statuses: impl Iterator<Item = &'a Status>) -> Option<&'a GroupStatus> {
    let metas = statuses.flat_map(|status| &status.groups).filter(|group| group.group == GroupId::META.0);
    metas.max_by_key(|group| group.applied_index)
}

/// Names the voters in one line, unless all nodes vote.
fn membership(answers: &[StatusResult]) -> Vec<String> {
    let meta = newest_meta(statuses(answers)).filter(|meta| !meta.learners.is_empty());
    let line = |meta: &GroupStatus| {
        let (voters, learners) = (words::nodes(&meta.voters), words::nodes(&meta.learners));
        format!("voters: {voters}; without a vote: {learners}; `quorate node list` shows the progress")
    };
    meta.map(line).into_iter().collect()
}

/// Lists the warnings of all nodes, one a line.
fn warnings(answers: &[StatusResult]) -> Vec<String> {
    statuses(answers)
        .flat_map(|status| status.warnings.iter().map(|warning| format!("node {}: {warning}", status.node)))
        .collect()
}

/// Lists the degraded nodes, pending writes and differences of all keyspaces.
fn degradations(answers: &[StatusResult]) -> Vec<String> {
    let states = state::of(statuses(answers)).into_iter();
    states
        .flat_map(|(name, state)| {
            state.lines(&name).into_iter().map(move |line| format!("keyspace {name}: {line}"))
        })
        .collect()
}

/// Describes the free disk space of all nodes in one line.
fn free_space(answers: &[StatusResult]) -> Vec<String> {
    let free = statuses(answers).filter_map(|status| {
        Some(format!("node {} {}", status.node, readable_bytes(status.disk.free_bytes?)))
    });
    let free: Vec<String> = free.collect();
    if free.is_empty() { free } else { vec![format!("free disk space: {}", free.join(", "))] }
}

/// Lists which nodes suspect which other nodes, one a line.
fn suspicions(answers: &[StatusResult]) -> Vec<String> {
    let mut warnings = Vec::new();
    for status in statuses(answers) {
        for peer in status.peers.iter().filter(|peer| peer.suspected) {
            let (by, of) = (status.node, peer.node);
            let (silent_ms, phi) = (cell(peer.silent_ms), cell(peer.phi.map(Value::from)));
            warnings.push(format!(
                "node {by} suspects node {of}, which has been silent for {silent_ms} ms (phi {phi})"
            ));
        }
    }
    warnings
}

/// Lists the nodes that transferred leadership because their log is slow, one a line.
fn slow_logs(answers: &[StatusResult]) -> Vec<String> {
    let warnings = statuses(answers).filter(|status| status.log.hand_overs > 0).map(|Status { node, log, .. }| {
        let (times, last_s) = (log.hand_overs, log.last_hand_over_ms.unwrap_or_default() / 1_000);
        let sync = log.sync_us.map(|us| format!("; a sync takes {:.1} ms now", us as f64 / 1_000.0));
        format!(
            "node {node} transferred leadership because its log was slow: {times} groups, the last {last_s} s ago{}",
            sync.unwrap_or_default()
        )
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        fixtures::{report, silent},
        *,
    };

    #[test]
    fn suspicions_are_described_in_words() {
        let peer =
            |node, suspected| json!({ "node": node, "silent_ms": 900, "phi": 15.21, "suspected": suspected });
        assert_eq!(
            suspicions(&[report(json!({ "node": 1, "peers": [peer(0, true), peer(2, false)] })), silent()]),
            ["node 1 suspects node 0, which has been silent for 900 ms (phi 15.21)"]
        );
    }

    #[test]
    fn free_space_is_described_in_words() {
        let with_free = |node: u64, free_bytes: u64| {
            let mut answer = report(json!({ "node": node }));
            answer.as_mut().expect("it answers").status.disk.free_bytes = Some(free_bytes);
            answer
        };
        assert_eq!(
            free_space(&[with_free(1, 53_500_000), silent(), with_free(2, 3 << 40)]),
            ["free disk space: node 1 51.0 MiB, node 2 3.0 TiB"]
        );
        assert!(free_space(&[report(json!({}))]).is_empty(), "an earlier release says nothing");
    }

    #[test]
    fn slow_logs_are_described_in_words() {
        let log = json!({ "sync_us": 80_250, "hand_overs": 3, "last_hand_over_ms": 12_400 });
        assert_eq!(
            slow_logs(&[report(json!({ "node": 2, "log": log })), report(json!({ "node": 1 })), silent()]),
            [
                "node 2 transferred leadership because its log was slow: 3 groups, the last 12 s ago; a sync takes 80.2 ms now"
            ]
        );
    }
}
