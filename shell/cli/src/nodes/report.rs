//! The result of a change of nodes, as text or JSON.

use quorate::{
    Client, Response,
    api::nodes::{Membership, NodeChange, Nodes},
};
use serde_json::{Value, json};
use spelling::printable;

use super::wait::{self, Goal};
use crate::{
    args::ChangeOptions,
    failure::{Failure, note},
    output::{say, say_result, with_fields},
};

/// The last line of a dry run.
pub const DRY_RUN: &str = "dry run: nothing was changed";

/// Prints the result of a change, and waits for its end if the options ask for that.
pub(super) async fn finish(
    client: &Client,
    change: &Response<NodeChange>,
    summary: &str,
    goal: Goal,
    options: &ChangeOptions,
    json: bool,
) -> Result<(), Failure> {
    if !json {
        say!("{summary}");
        losses(change).iter().for_each(|loss| note(loss, None));
        note_warnings(&change.json());
    }
    if !options.waits() {
        if json {
            say!("{}", change.json());
        } else if options.dry_run {
            say!("{DRY_RUN}");
        }
        return Ok(());
    }
    let nodes = wait::until(client, goal, json).await?;
    say_result!(
        json,
        with_fields(change.json(), [("cluster", json!(nodes))]),
        "{}",
        standing(&nodes, change.node)
    );
    Ok(())
}

/// Prints the warnings in the result of a change.
pub(super) fn note_warnings(change: &Value) {
    let warnings = change["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    warnings.for_each(|warning| note(warning, None));
}

/// Describes what may be lost with a node's disk.
pub fn losses(change: &NodeChange) -> Vec<String> {
    let node = change.node;
    let mut lines = Vec::new();
    if !change.keyspaces_at_risk.is_empty() {
        let names = change.keyspaces_at_risk.join(", ");
        lines.push(format!("the lost disk of node {node} may have had the only copy of writes to {names}"));
    }
    for reservation in &change.reservations {
        let key = String::from_utf8_lossy(&reservation.key.0);
        lines.push(format!(
            "node {node} had a reservation of {} on {} in keyspace {}, which stays subtracted from the counter",
            reservation.remaining,
            printable(&key),
            reservation.keyspace
        ));
    }
    let unlisted = change.reservation_count.saturating_sub(change.reservations.len() as u64);
    if unlisted > 0 {
        lines.push(format!("node {node} had {unlisted} further reservations"));
    }
    lines
}

/// Describes a node whose change is complete, and the cluster's voters.
pub fn standing(nodes: &Nodes, node: u64) -> String {
    let Nodes { data_nodes, standby_nodes, demoted_nodes, .. } = nodes;
    let voters = nodes.nodes.iter().filter(|listed| listed.membership == Membership::Voter);
    let voters: Vec<String> = voters.map(|voter| voter.node.to_string()).collect();
    let state = match nodes.get(node) {
        None => "is removed".to_owned(),
        Some(listed) => match listed.membership {
            Membership::Voter => "is a voter".to_owned(),
            Membership::Leaving if demoted_nodes.contains(&node) => "is becoming a standby node".to_owned(),
            Membership::Learner if standby_nodes.contains(&node) => "is a standby node".to_owned(),
            Membership::Learner if data_nodes.contains(&node) => "is a data node".to_owned(),
            Membership::Learner if voters.len() == 1 && !listed.manual_promotion => {
                format!(
                    "has caught up, and stays a learner until a third node joins, or `quorate node promote {node}`"
                )
            }
            Membership::Learner => {
                format!("has caught up, and stays a learner until `quorate node promote {node}`")
            }
            other => format!("is {other}"),
        },
    };
    format!("node {node} {state}; voters: {}", voters.join(", "))
}
