//! Requests the status of all endpoints, and combines their responses.

mod copies;
#[cfg(test)]
mod fixtures;
mod overview;
mod verdict;

pub use copies::Copies;
pub use overview::Overview;
pub use verdict::{HealthVerdict, health_views};

use std::{collections::BTreeSet, iter, time::Duration};

use quorate::{
    Client,
    api::{
        replicas::GroupStatus,
        status::{DiskUsage, Split, StandbyStatus, Status},
    },
    wire::Endpoint,
};
use serde::Deserialize;
use serde_json::Value;
use survey::newest_meta;
use tokio::task::JoinSet;

use crate::{
    args::{Connection, DEV_HTTP_PORT, DEV_NODES_MAX, dev_endpoint},
    client::{Call, CallError},
    failure::{Exit, Failure},
    output::readable_bytes,
    provisional::words,
};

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

impl StatusReport {
    /// The cluster's data nodes.
    fn data_nodes(&self) -> Vec<u64> {
        Vec::deserialize(&self.json["data_nodes"]).unwrap_or_default()
    }

    /// The node's view of the standby side.
    fn standby(&self) -> Option<StandbyStatus> {
        StandbyStatus::deserialize(&self.json["standby"]).ok()
    }

    /// Whether the node is a standby node. A voter that a switch demotes is none yet.
    fn is_standby(&self, node: u64) -> bool {
        self.data_nodes().contains(&node) && self.standby().is_some_and(|side| side.nodes.contains(&node))
    }
}

/// The standby side according to all endpoints; `None` without standby nodes.
pub fn standby(answers: &[StatusResult]) -> Option<StandbyStatus> {
    let views = answers.iter().flatten().map(|report| (&report.status, report.standby()));
    survey::standby::merged(&Vec::from_iter(views))
}

/// The split between the endpoints, or else a split that an endpoint has found.
pub fn split(answers: &[StatusResult]) -> Option<Split> {
    let reported =
        || answers.iter().flatten().find_map(|report| Split::deserialize(&report.json["split"]).ok());
    survey::split::find(&Vec::from_iter(statuses(answers))).or_else(reported)
}

/// The running reshards as JSON, according to the first endpoint that knows of any.
pub fn reshards(answers: &[StatusResult]) -> Option<&Value> {
    answers.iter().flatten().find_map(|report| report.json.get("reshards"))
}

/// The data nodes according to the first endpoint that responded.
pub fn data_nodes(answers: &[StatusResult]) -> Vec<u64> {
    answers.iter().flatten().next().map(StatusReport::data_nodes).unwrap_or_default()
}

/// The leader of each shard according to any endpoint; `None` unless the keyspace is balanced, or a data node answers.
pub fn shard_leaders(keyspace: &str, answers: &[StatusResult]) -> Option<Vec<Option<u64>>> {
    let known =
        |report: &StatusReport| Vec::<Option<u64>>::deserialize(&report.json["shard_leaders"][keyspace]).ok();
    let views = answers.iter().flatten().filter_map(known);
    views.reduce(|first, other| first.into_iter().zip(other).map(|(first, other)| first.or(other)).collect())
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

/// The lines below the table of `quorate status`.
pub fn notes(endpoints: &[Endpoint], answers: &[StatusResult]) -> Vec<String> {
    let omitted = omitted_members(endpoints, answers);
    let copied = standby(answers).map(|side| format!("standby: {}", survey::standby::summary(&side)));
    [
        Vec::from_iter(copied),
        omitted,
        free_space(answers),
        disk_usage(answers),
        membership(answers),
        warnings(answers),
        reviews(answers),
    ]
    .concat()
}

/// Names the members without a row in one line, according to the node with the newest topology.
fn omitted_members(endpoints: &[Endpoint], answers: &[StatusResult]) -> Vec<String> {
    let rows = overview::NodeRow::all(endpoints, answers.to_vec());
    let newest = statuses(answers)
        .max_by_key(|status| newest_meta(iter::once(*status)).map(|meta| meta.applied_index));
    let omitted: Vec<String> = newest
        .into_iter()
        .flat_map(|status| &status.members)
        .filter(|member| rows.iter().all(|row| row.node != Some(member.node)))
        .map(|member| match &member.http {
            Some(address) => format!("node {} at {address}", member.node),
            None => format!("node {}", member.node),
        })
        .collect();
    if omitted.is_empty() {
        return omitted;
    }
    vec![format!("members not shown: {}; name their addresses in --endpoints", omitted.join(", "))]
}

/// Names the voters in one line, unless all nodes vote.
fn membership(answers: &[StatusResult]) -> Vec<String> {
    let meta = newest_meta(statuses(answers)).filter(|meta| !meta.learners.is_empty());
    let line = |meta: &GroupStatus| {
        let is_data = |node: &u64| data_nodes(answers).contains(node);
        let is_standby = |node: &u64| answers.iter().flatten().any(|report| report.is_standby(*node));
        let (standby, others): (Vec<u64>, Vec<u64>) = meta.learners.iter().copied().partition(is_standby);
        let (data, learners): (Vec<u64>, Vec<u64>) = others.into_iter().partition(is_data);
        let mut line = format!("voters: {}", words::nodes(&meta.voters));
        if !data.is_empty() {
            line += &format!("; data {}", words::nodes(&data));
        }
        if !standby.is_empty() {
            line += &format!("; standby {}", words::nodes(&standby));
        }
        if !learners.is_empty() {
            line += &format!(
                "; without a vote: {}; `quorate node list` shows the progress",
                words::nodes(&learners)
            );
        }
        line
    };
    meta.map(line).into_iter().collect()
}

/// Lists the warnings that `GET /v1/cluster` has too, one a line.
fn warnings(answers: &[StatusResult]) -> Vec<String> {
    let statuses: Vec<&Status> = statuses(answers).collect();
    survey::warnings::lines(&survey::warnings::of(&statuses, standby(answers).as_ref()))
}

/// Names the lists of lost and of superseded writes that have items, each with its command.
fn reviews(answers: &[StatusResult]) -> Vec<String> {
    let reports = || answers.iter().flatten();
    let newest =
        reports().max_by_key(|report| newest_meta(iter::once(&report.status)).map(|meta| meta.applied_index));
    let lost = newest.and_then(|report| report.json["lost_items"].as_u64()).map(|items| {
        format!(
            "the list of lost writes has {}; see `quorate lost-writes` to repeat or acknowledge each",
            words::counted(items, "item")
        )
    });
    let names = reports().filter_map(|report| report.json["keyspaces_with_conflicts"].as_array());
    let names: BTreeSet<&str> = names.flatten().filter_map(Value::as_str).collect();
    let conflicts = names.into_iter().map(|name| {
        let list = words::command(name, "conflicts");
        format!(
            "keyspace {name}: concurrent writes have superseded values; see {list} to write any of them again"
        )
    });
    lost.into_iter().chain(conflicts).collect()
}

/// Describes the free disk space of all nodes in one line.
fn free_space(answers: &[StatusResult]) -> Vec<String> {
    let free = statuses(answers).filter_map(|status| {
        Some(format!("node {} {}", status.node, readable_bytes(status.disk.free_bytes?)))
    });
    let free: Vec<String> = free.collect();
    if free.is_empty() { free } else { vec![format!("free disk space: {}", free.join(", "))] }
}

/// Less waste is always there, so the status does not mention it.
const WASTE_BYTES_MIN: u64 = 1 << 20;

/// Describes the content of the disk with the longest state file in one line.
fn disk_usage(answers: &[StatusResult]) -> Vec<String> {
    let known = answers.iter().flatten().filter_map(|report| {
        let waste_bytes = report.json["waste_bytes"].as_u64().filter(|bytes| *bytes >= WASTE_BYTES_MIN);
        Some((&report.status, DiskUsage::deserialize(&report.json["disk_usage"]).ok()?, waste_bytes))
    });
    let Some((status, usage, waste_bytes)) = known.max_by_key(|(status, ..)| status.disk.state_file_bytes)
    else {
        return Vec::new();
    };
    let parts = [
        ("data", usage.data_bytes),
        ("history", usage.history_bytes),
        ("streams", usage.streams_bytes),
        ("idempotency records", usage.idempotency_bytes),
        ("overhead and free pages", usage.free_pages_bytes),
    ];
    let parts = parts.map(|(name, bytes)| format!("{name} {}", readable_bytes(bytes)));
    let waste = waste_bytes.map(|bytes| format!("; about {} wait to be returned", readable_bytes(bytes)));
    vec![format!("disk of node {}: {}{}", status.node, parts.join(", "), waste.unwrap_or_default())]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        fixtures::{endpoints, report, silent},
        *,
    };

    #[test]
    fn members_without_an_endpoint_are_named() {
        assert_eq!(
            notes(&endpoints(1), &[report(json!({}))])[0],
            "members not shown: node 2 at 127.0.0.1:7402; name their addresses in --endpoints"
        );
        assert!(omitted_members(&endpoints(3), &[report(json!({})), silent(), silent()]).is_empty());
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
        assert!(free_space(&[report(json!({}))]).is_empty(), "a node may report no free space");
    }
}
