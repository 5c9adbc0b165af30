//! `quorate node list`.

use comfy_table::{Table, presets};
use quorate::{
    Read,
    api::nodes::{Membership, Node},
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
        client.nodes_in_detail(false).read(Read::Strong).send().await?
    } else {
        client.nodes_in_detail(false).send().await?
    };
    if json {
        say!("{}", answer.json());
        return Ok(());
    }
    let is_data =
        |node: &Node| node.membership == Membership::Learner && answer.data_nodes.contains(&node.node);
    let mut table = Table::new();
    table.load_preset(presets::NOTHING);
    table.set_header(["NODE", "STATE", "DISK", "RELEASE", "ADDRESS", "MEMBERSHIP"]);
    for node in &answer.cluster.nodes {
        // Eight characters tell disks apart; --json prints the whole ID.
        let disk: String = cell(node.disk.as_ref()).chars().take(8).collect();
        table.add_row([
            node.node.to_string(),
            node.state.to_string(),
            disk,
            cell(node.release.as_ref()),
            cell(node.peer.as_ref()),
            if is_data(node) { "data".to_owned() } else { node.membership.to_string() },
        ]);
    }
    say!("{table}");
    for node in &answer.cluster.nodes {
        node.reason.iter().chain(&remarks(node, is_data(node))).for_each(|line| say!("{line}"));
    }
    if answer.cluster.changing {
        say!("a change is under way, and {:.0}% complete", answer.cluster.progress * 100.0);
    }
    answer.waits.iter().for_each(|wait| say!("{}", wait.message));
    Ok(())
}

/// Lines about a node that joins or leaves.
fn remarks(listed: &Node, is_data: bool) -> Vec<String> {
    let node = listed.node;
    let invitation = listed.invitation_left_ms.map(|left_ms| match left_ms {
        0 => format!(
            "the invitation of node {node} has expired: repeat `quorate node add`, or remove the node"
        ),
        _ => format!("the invitation of node {node} ends in {}", readable_seconds(left_ms / 1_000)),
    });
    let waits = (listed.membership == Membership::Learner && !listed.changing && !is_data)
        .then(|| format!("node {node} has caught up; `quorate node promote {node}` makes it a voter"));
    let replaces =
        listed.replaces.filter(|old| *old != node).map(|old| format!("node {node} replaces node {old}"));
    let paces = listed.report.filter(|report| report.pacing);
    let paces = paces.map(|_| format!("node {node} slows down writes, so that a learner can catch up"));
    [invitation.or_else(|| wait::step_of(listed)), waits, replaces, paces].into_iter().flatten().collect()
}
