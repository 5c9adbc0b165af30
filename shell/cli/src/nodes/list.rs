//! `quorate node list`.

use comfy_table::{Table, presets};
use quorate::{
    Read,
    api::nodes::{Membership, Node, Nodes},
};

use super::wait::{self, Goal};
use crate::{
    args::ListNodes,
    client::Call,
    failure::Failure,
    output::{cell, readable_seconds, say},
};

pub(super) async fn run(args: ListNodes, json: bool) -> Result<(), Failure> {
    let client = args.connection.client()?;
    let answer = if args.wait {
        wait::follow(&client).await;
        wait::until(&client, Goal::Settled, json).await?;
        client.nodes().read(Read::Strong).send().await?
    } else {
        client.nodes().send().await?
    };
    if json {
        say!("{}", answer.json());
        return Ok(());
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["NODE", "STATE", "DISK", "RELEASE", "ADDRESS", "MEMBERSHIP"]);
    for node in &answer.nodes {
        // Eight characters tell disks apart; --json prints the whole ID.
        let disk: String = cell(node.disk.as_ref()).chars().take(8).collect();
        table.add_row([
            node.node.to_string(),
            node.state.to_string(),
            disk,
            cell(node.release.as_ref()),
            cell(node.peer.as_ref()),
            role(&answer, node),
        ]);
    }
    say!("{table}");
    for node in &answer.nodes {
        node.reason.iter().chain(&remarks(&answer, node)).for_each(|line| say!("{line}"));
    }
    if answer.changing {
        let change = if answer.demoted_nodes.is_empty() { "a change" } else { "a switch" };
        say!("{change} is under way, and {:.0}% complete", answer.progress * 100.0);
    }
    answer.waits.iter().for_each(|wait| say!("{}", wait.message));
    Ok(())
}

/// The text in the column MEMBERSHIP.
fn role(details: &Nodes, listed: &Node) -> String {
    match listed.membership {
        Membership::Learner if details.standby_nodes.contains(&listed.node) => "standby".to_owned(),
        Membership::Learner if details.data_nodes.contains(&listed.node) => "data".to_owned(),
        Membership::Leaving if details.demoted_nodes.contains(&listed.node) => "demoted".to_owned(),
        other => other.to_string(),
    }
}

/// Lines about a node that joins, leaves or stands by.
fn remarks(details: &Nodes, listed: &Node) -> Vec<String> {
    let node = listed.node;
    let (is_data, is_standby) = (details.data_nodes.contains(&node), details.standby_nodes.contains(&node));
    let flag = if is_standby { " --standby" } else { "" };
    let invitation = listed.invitation_left_ms.map(|left_ms| match left_ms {
        0 => format!(
            "the invitation of node {node} has expired: repeat `quorate node add{flag}`, or remove the node"
        ),
        _ => format!("the invitation of node {node} ends in {}", readable_seconds(left_ms / 1_000)),
    });
    let waits = (listed.membership == Membership::Learner && !listed.changing && !is_data)
        .then(|| format!("node {node} has caught up; `quorate node promote {node}` makes it a voter"));
    let replaces =
        listed.replaces.filter(|old| *old != node).map(|old| format!("node {node} replaces node {old}"));
    let paces = listed.report.filter(|report| report.pacing);
    let paces = paces.map(|_| format!("node {node} slows down writes, so that a learner can catch up"));
    let stands_by = match listed.membership {
        Membership::Invited | Membership::Learner if details.standby_data_nodes.contains(&node) => {
            Some(format!("node {node} stands by as a data node"))
        }
        Membership::Invited if is_standby => Some(format!("node {node} is invited as a standby node")),
        _ => None,
    };
    let step = invitation.or_else(|| wait::step_of(details, listed));
    [stands_by, step, waits, replaces, paces].into_iter().flatten().collect()
}
