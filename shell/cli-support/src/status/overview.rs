//! `quorate status` of a keyspace with a leader: the roles and lags of all nodes side by side.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io::{self, IsTerminal},
};

use comfy_table::{Attribute, Cell, Color, Table, presets};
use quorate::{
    api::{
        health::ClusterHealth,
        replicas::{GroupStatus, ReplicaStatus},
        status::Status,
    },
    wire::Endpoint,
};
use serde::Deserialize;
use serde_json::{Value, json};
use spelling::printable;
use survey::suspects;
use types::{GroupId, shard::split_successor};

use super::{StatusReport, StatusResult, shard_leaders, split, statuses};
use crate::{
    args::KEYSPACE_DEFAULT,
    output::{cell, with_fields},
};

/// The status of one keyspace, combined from the responses of all endpoints.
#[derive(Debug)]
pub struct Overview {
    keyspace: String,
    /// One row for each endpoint, in the order of the endpoints.
    pub nodes: Vec<NodeRow>,
    /// The leader of the keyspace's group in the highest known term, named by itself or by a follower.
    pub leader: Option<u64>,
    /// Whether the leader hears from a majority.
    pub quorum: bool,
}

/// An endpoint with its response.
#[derive(Debug)]
pub struct NodeRow {
    /// The node at the endpoint, by its own status or by the other nodes' lists of members.
    pub node: Option<u64>,
    /// The endpoint.
    pub endpoint: Endpoint,
    /// The response.
    pub answer: StatusResult,
    /// Lag of the node's replica.
    pub lag: Lag,
    /// Whether the cluster is split into two sides. No node is healthy then.
    is_split: bool,
}

/// Lag of a replica according to its leader. `None` if no leader reports it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lag {
    /// Number of log entries.
    pub entries: Option<u64>,
    ms: Option<u64>,
}

impl NodeRow {
    /// A row for each endpoint, without lags.
    pub(super) fn all(endpoints: &[Endpoint], answers: Vec<StatusResult>) -> Vec<NodeRow> {
        let members = statuses(&answers).flat_map(|status| &status.members);
        let names: BTreeMap<String, u64> = members
            .filter_map(|member| {
                let endpoint: Endpoint = member.http.as_ref()?.parse().ok()?;
                Some((endpoint.authority().to_owned(), member.node))
            })
            .collect();
        let is_split = split(&answers).is_some();
        let rows = endpoints.iter().cloned().zip(answers).map(|(endpoint, answer)| {
            let own = answer.as_ref().ok().map(|report| report.status.node);
            let node = own.or(names.get(endpoint.authority()).copied());
            NodeRow { node, endpoint, answer, lag: Lag::default(), is_split }
        });
        rows.collect()
    }

    /// The status, if the endpoint responded.
    pub(super) fn status(&self) -> Option<&Status> {
        self.answer.as_ref().ok().map(|report| &report.status)
    }

    /// Whether the node responded, and is healthy.
    pub fn is_healthy(&self) -> bool {
        !self.is_split && self.status().is_some_and(|status| status.healthy)
    }

    /// The cells NODE, HTTP and PID.
    pub(super) fn identity(&self) -> Vec<String> {
        vec![cell(self.node), self.endpoint.to_string(), cell(self.status().map(|status| status.pid))]
    }

    /// Describes whether the node is healthy, and if not, why.
    pub(super) fn verdict(&self, is_whole: bool) -> String {
        let is_degraded = |status: &Status| {
            status
                .groups
                .iter()
                .filter_map(|group| group.provisional.as_ref())
                .any(|own| own.degraded.is_some())
        };
        match &self.answer {
            Err(error) => format!("no: {}", error.error),
            Ok(_) if self.is_split => "no: the cluster is split".to_owned(),
            Ok(report) if report.status.healthy && is_whole => "yes".to_owned(),
            Ok(report) if report.status.healthy => "ready, but the cluster is impaired".to_owned(),
            Ok(report) if is_degraded(&report.status) => "no: degraded".to_owned(),
            Ok(report) => partial_service(report).unwrap_or_else(|| "no".to_owned()),
        }
    }

    /// The status as the node sent it, or the error, with the endpoint.
    pub(super) fn json(&self) -> Value {
        let document = match &self.answer {
            Ok(report) => report.json.clone(),
            Err(error) => {
                json!({ "node": self.node, "pid": null, "error": error.error.to_string() })
            }
        };
        with_fields(
            document,
            [("http", json!(self.endpoint.to_string())), ("healthy", json!(self.is_healthy()))],
        )
    }
}

/// The verdict on a node that serves beside its shards without a leader.
fn partial_service(report: &StatusReport) -> Option<String> {
    let health = ClusterHealth::deserialize(&report.json["health"]).ok()?;
    let own = report
        .status
        .groups
        .iter()
        .filter(|group| group.group != GroupId::META.0 && split_successor(&group.keyspace).is_none());
    let (count, unled) = (own.clone().count(), own.filter(|group| group.leader.is_none()).count());
    let serves = report.status.disk_has_space
        && report.status.groups.iter().any(|group| group.leader.is_some())
        && health.keyspaces.iter().any(|keyspace| keyspace.stopped_shards < keyspace.shards);
    (serves && unled > 0).then(|| format!("partly: no leader for {unled} of its {count} shards"))
}

/// One node's view of a Raft group.
struct GroupView<'a> {
    term: u64,
    leads: bool,
    leader: Option<u64>,
    replicas: &'a [ReplicaStatus],
    /// The sets of voters, of each of which a quorum needs a majority. A node's summary names none.
    voters: [&'a [u64]; 2],
}

impl<'a> GroupView<'a> {
    /// The keyspace's first group, or else the node's summary of the default keyspace, unless the group is elsewhere.
    fn of(status: &'a Status, keyspace: &str, may_be_elsewhere: bool) -> Option<GroupView<'a>> {
        let group = status.groups.iter().find(|group| group.keyspace == keyspace && group.shard == 0);
        let (term, role, leader, replicas) = match group {
            Some(group) => (group.term, Some(group.role.as_str()), group.leader, &group.replicas[..]),
            None if may_be_elsewhere => return None,
            None => (status.term?, status.role.as_deref(), status.leader, &[][..]),
        };
        let voters = group.map(|group| [&group.voters[..], &group.outgoing_voters[..]]).unwrap_or_default();
        Some(GroupView { term, leads: role == Some("leader"), leader, replicas, voters })
    }

    fn has_quorum(&self, leader: u64) -> bool {
        let is_heard = |node: u64| {
            node == leader
                || self.replicas.iter().any(|replica| replica.node == node && replica.recent_active)
        };
        let has_majority =
            |voters: &[u64]| voters.iter().filter(|node| is_heard(**node)).count() > voters.len() / 2;
        let [voters, outgoing] = self.voters;
        if voters.is_empty() {
            let others = self.replicas.iter().map(|replica| replica.node).filter(|node| *node != leader);
            return has_majority(&others.chain([leader]).collect::<Vec<_>>());
        }
        has_majority(voters) && (outgoing.is_empty() || has_majority(outgoing))
    }
}

fn groups_of<'a>(status: &'a Status, keyspace: &str) -> impl Iterator<Item = &'a GroupStatus> {
    status.groups.iter().filter(move |group| group.keyspace == keyspace)
}

/// Each node's largest lag in any shard, according to the leader of the shard's highest term.
fn lags(keyspace: &str, answers: &[StatusResult]) -> BTreeMap<u64, Lag> {
    let groups = statuses(answers).flat_map(|status| groups_of(status, keyspace));
    let mut led = Vec::from_iter(groups.filter(|group| group.role == "leader"));
    led.sort_by_key(|group| (group.shard, Reverse(group.term)));
    led.dedup_by_key(|group| group.shard);
    let mut lags = BTreeMap::<u64, Lag>::new();
    for replica in led.into_iter().flat_map(|group| &group.replicas) {
        let lag = lags.entry(replica.node).or_default();
        *lag =
            Lag { entries: lag.entries.max(Some(replica.lag_entries)), ms: lag.ms.max(Some(replica.lag_ms)) };
    }
    lags
}

/// The replica that stands for a node: the first shard that it leads, or else its first shard.
fn shown_group<'a>(status: &'a Status, keyspace: &str) -> Option<&'a GroupStatus> {
    groups_of(status, keyspace).min_by_key(|group| (group.role != "leader", group.shard))
}

/// A node's role in a keyspace, or `learner` while it counts for no quorum.
fn role_of<'a>(report: &'a StatusReport, keyspace: &str) -> Option<&'a str> {
    let status = &report.status;
    let is_data = report.data_nodes().contains(&status.node);
    let Some(shown) = shown_group(status, keyspace) else { return is_data.then_some("data") };
    let meta = status.groups.iter().filter(|group| group.group == GroupId::META.0 && !is_data);
    let is_learner = meta.chain([shown]).any(|group| group.learners.contains(&status.node));
    Some(if is_learner && shown.role != "leader" { "learner" } else { &shown.role })
}

impl Overview {
    /// Combines the responses for one keyspace.
    pub fn of(keyspace: &str, endpoints: &[Endpoint], answers: Vec<StatusResult>) -> Overview {
        let (mut leader, lags, mut quorum) = (None::<(u64, u64)>, lags(keyspace, &answers), false);
        let mut followed = None::<(u64, u64)>;
        let shards = shard_leaders(keyspace, &answers);
        let mut has_replica = false;
        for status in statuses(&answers) {
            let Some(group) = GroupView::of(status, keyspace, shards.is_some()) else { continue };
            has_replica = true;
            if group.leads && leader.is_none_or(|(before, _)| group.term > before) {
                leader = Some((group.term, status.node));
                quorum = group.has_quorum(status.node);
            } else if let Some(other) = group.leader.filter(|other| !suspects(status, *other)) {
                followed = followed.max(Some((group.term, other)));
            }
        }
        if let Some((term, _)) = followed
            && leader.is_none_or(|(before, _)| term > before)
        {
            // A follower that hears its leader proves a quorum: a leader without a majority steps down before its
            // followers miss it.
            (leader, quorum) = (followed, true);
        }
        let mut leader = leader.map(|(_, node)| node);
        if let Some(shards) = shards {
            if !has_replica {
                leader = shards.first().copied().flatten();
                quorum = leader.is_some();
            }
            quorum &= shards.iter().skip(1).all(Option::is_some);
        }
        let mut nodes = NodeRow::all(endpoints, answers);
        for row in &mut nodes {
            row.lag = row.node.and_then(|node| lags.get(&node)).copied().unwrap_or_default();
        }
        Overview { keyspace: keyspace.to_owned(), nodes, leader, quorum }
    }

    /// The leader, if all nodes are up and none lags.
    pub fn leader_if_whole(&self) -> Option<u16> {
        let leader = self.leader.filter(|_| self.quorum)?;
        let up = self.nodes.iter().all(|node| {
            let lags = node.lag.entries.unwrap_or(u64::from(node.node != Some(leader)));
            node.is_healthy() && lags == 0
        });
        if up { u16::try_from(leader).ok() } else { None }
    }

    /// The document of `quorate status --json`. Its roles and indexes are those of the first shard, like its leader.
    pub fn json(&self) -> Value {
        let nodes = self.nodes.iter().map(|row| {
            let node = with_fields(
                row.json(),
                [("lag_entries", json!(row.lag.entries)), ("lag_ms", json!(row.lag.ms))],
            );
            let first =
                row.status().and_then(|status| groups_of(status, &self.keyspace).find(|it| it.shard == 0));
            if row.answer.is_ok() && self.keyspace == KEYSPACE_DEFAULT {
                return node;
            }
            with_fields(
                node,
                [
                    ("role", json!(first.map(|group| &group.role))),
                    ("term", json!(first.map(|group| group.term))),
                    ("leader", json!(first.map_or(row.status().and(self.leader), |group| group.leader))),
                    ("commit_index", json!(first.map(|group| group.commit_index))),
                    ("applied_index", json!(first.map(|group| group.applied_index))),
                ],
            )
        });
        json!({ "nodes": nodes.collect::<Value>(), "leader": self.leader, "quorum": self.quorum })
    }

    /// Whether a row's node is a standby node. The other nodes know that of a silent node.
    fn is_standby(&self, row: &NodeRow) -> bool {
        let mut reports = [row].into_iter().chain(&self.nodes).filter_map(|row| row.answer.as_ref().ok());
        reports.next().zip(row.node).is_some_and(|(report, node)| report.is_standby(node))
    }

    /// The table of `quorate status`. `is_whole` says whether all shards are served.
    pub fn table(&self, is_whole: bool) -> Table {
        let mut table = Table::new();
        let colour = io::stdout().is_terminal();
        table.load_style(presets::NOTHING);
        table.set_header([
            "NODE", "HTTP", "PID", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "LAG MS", "HEALTHY",
        ]);
        for row in &self.nodes {
            let own_role = || row.answer.as_ref().ok().and_then(|report| role_of(report, &self.keyspace));
            let role = if self.is_standby(row) { Some("standby") } else { own_role() };
            // The terms and indexes of different shards cannot be compared, so the first shard stands for all.
            let first =
                row.status().and_then(|status| groups_of(status, &self.keyspace).find(|it| it.shard == 0));
            let numbers = first.map(|group| [group.term, group.commit_index, group.applied_index].map(Some));
            let numbers = numbers.unwrap_or_default().into_iter().chain([row.lag.entries, row.lag.ms]);
            let texts = row.identity().into_iter().chain([cell(role)]).chain(numbers.map(cell));
            let mut cells: Vec<Cell> = texts.map(|text| Cell::new(printable(&text))).collect();
            let mut verdict = Cell::new(printable(&row.verdict(is_whole)));
            if colour {
                verdict = verdict.fg(if row.is_healthy() && is_whole { Color::Green } else { Color::Red });
            }
            cells.push(verdict);
            if colour && role == Some("leader") {
                cells[3] = Cell::new("leader").add_attribute(Attribute::Bold);
            }
            table.add_row(cells);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::fixtures::{endpoints, group, report, silent};

    fn node(node: u64, role: &str, term: u64, replicas: Value) -> StatusResult {
        let group = group(json!({ "role": role, "term": term, "replicas": replicas }));
        report(json!({ "node": node, "role": role, "groups": [group] }))
    }

    fn replica(node: u64, lag: u64, recent: bool) -> Value {
        json!({
            "node": node, "matched_index": 0, "lag_entries": lag, "lag_ms": 10 * lag, "state": "replicate",
            "recent_active": recent,
        })
    }

    #[test]
    fn the_leader_of_the_highest_term_counts() {
        let old = node(0, "leader", 3, json!([replica(1, 9, false), replica(2, 9, false)]));
        let new =
            node(1, "leader", 4, json!([replica(0, 5, false), replica(1, 0, true), replica(2, 1, true)]));
        let overview = Overview::of("default", &endpoints(3), vec![old, new, silent()]);
        assert_eq!((overview.leader, overview.quorum), (Some(1), true));
        let nodes = overview.json()["nodes"].take();
        assert_eq!((&nodes[0]["lag_entries"], &nodes[0]["lag_ms"]), (&json!(5), &json!(50)));
        assert_eq!(nodes[2]["lag_ms"], 10, "also of a node that does not answer");
        assert_eq!((&nodes[2]["healthy"], &nodes[2]["node"]), (&json!(false), &json!(2)));
        assert_eq!(nodes[2]["http"], "http://127.0.0.1:7402");
    }

    #[test]
    fn a_leader_that_hears_nobody_has_no_quorum() {
        let alone =
            node(0, "leader", 3, json!([replica(0, 0, true), replica(1, 9, false), replica(2, 9, false)]));
        assert!(!Overview::of("default", &endpoints(3), vec![alone, silent(), silent()]).quorum);
        let single = node(0, "leader", 1, json!([]));
        assert!(Overview::of("default", &endpoints(1), vec![single]).quorum);
        let none = Overview::of("default", &endpoints(1), vec![node(0, "follower", 1, json!([]))]);
        assert_eq!((none.leader, none.quorum), (None, false));
    }

    #[test]
    fn a_quorum_counts_no_learners_and_needs_both_sets_of_voters() {
        let has_quorum = |voters: &[u64], outgoing: &[u64], heard: &[u64]| {
            let replicas: Vec<Value> = (0..5).map(|node| replica(node, 0, heard.contains(&node))).collect();
            let fields = json!({
                "role": "leader", "replicas": replicas, "voters": voters, "outgoing_voters": outgoing,
            });
            Overview::of("default", &endpoints(1), vec![report(json!({ "groups": [group(fields)] }))]).quorum
        };
        assert!(has_quorum(&[0, 1, 2], &[], &[1]) && !has_quorum(&[0, 1, 2], &[], &[3, 4]));
        assert!(has_quorum(&[0, 3, 4], &[0, 1, 2], &[1, 3]) && !has_quorum(&[0, 3, 4], &[0, 1, 2], &[3, 4]));
    }

    #[test]
    fn a_follower_names_its_leader_as_long_as_it_hears_it() {
        let follower = |term: u64, suspected: bool| {
            let group = group(json!({ "term": term, "leader": 2 }));
            report(json!({ "node": 1, "groups": [group], "peers": [{ "node": 2, "suspected": suspected }] }))
        };
        let of = |answers: Vec<_>| {
            let overview = Overview::of("default", &endpoints(answers.len() as u16), answers);
            (overview.leader, overview.quorum)
        };
        assert_eq!(of(vec![follower(4, false)]), (Some(2), true));
        assert_eq!(of(vec![follower(4, true)]), (None, false));
        let deposed = || node(0, "leader", 3, json!([replica(1, 0, false), replica(2, 0, false)]));
        assert_eq!(of(vec![deposed(), follower(4, false)]), (Some(2), true));
        assert_eq!(of(vec![deposed(), follower(3, false)]), (Some(0), false));
    }

    #[test]
    fn a_node_without_a_replica_names_the_leaders_of_all_shards() {
        let of = |leaders: Value| {
            let fields = json!({ "role": "leader", "term": 9, "shard_leaders": { "orders": leaders } });
            let overview = Overview::of("orders", &endpoints(1), vec![report(fields)]);
            (overview.leader, overview.quorum)
        };
        assert_eq!(of(json!([4, 5])), (Some(4), true));
        assert_eq!(of(json!([4, null])), (Some(4), false));
    }

    #[test]
    fn whole_means_everyone_is_up_and_caught_up() {
        let node = |node: u64, lag: Option<u64>, healthy: bool| {
            let answers = vec![report(json!({ "node": node, "healthy": healthy }))];
            let mut row = Overview::of("default", &endpoints(1), answers).nodes.remove(0);
            row.lag.entries = lag;
            row
        };
        let leader = |nodes| {
            Overview { keyspace: String::new(), nodes, leader: Some(1), quorum: true }.leader_if_whole()
        };
        assert_eq!(leader(vec![node(0, Some(0), true), node(1, None, true)]), Some(1));
        assert_eq!(leader(vec![node(0, Some(3), true), node(1, Some(0), true)]), None);
        assert_eq!(leader(vec![node(0, Some(0), false), node(1, Some(0), true)]), None);
        assert_eq!(leader(vec![node(0, None, true), node(1, Some(0), true)]), None);
    }
}
