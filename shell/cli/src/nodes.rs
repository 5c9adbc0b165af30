//! `quorate node`: shows the members, and replaces a lost disk.

use std::time::Duration;

use comfy_table::{Table, presets};

use crate::{
    args::{ListNodes, NodeCommand, ReplaceNode},
    client::Call,
    differing,
    failure::Failure,
    output::{cell, say},
};

/// Shortest time limit of a replacement: followers may lag, and registers are decided anew.
pub const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `quorate node`.
///
/// # Errors
/// If the cluster does not answer, or a condition is not met.
pub async fn run(command: NodeCommand, json: bool) -> Result<(), Failure> {
    match command {
        NodeCommand::List(args) => list(args, json).await,
        NodeCommand::Replace(args) => replace(args, json).await,
        NodeCommand::Rebuild(args) => differing::rebuild(args, json).await,
    }
}

async fn list(args: ListNodes, json: bool) -> Result<(), Failure> {
    let answer = args.connection.client()?.nodes().send().await?;
    if json {
        say!("{}", answer.json());
        return Ok(());
    }
    let mut table = Table::new();
    table.load_preset(presets::NOTHING);
    table.set_header(["NODE", "STATE", "DISK", "RELEASE", "ADDRESS"]);
    for node in &answer.nodes {
        // Eight characters tell disks apart; --json prints the whole ID.
        let disk: String = cell(node.disk.as_ref()).chars().take(8).collect();
        table.add_row([
            node.node.to_string(),
            node.state.to_string(),
            disk,
            cell(node.release.as_ref()),
            cell(node.peer.as_ref()),
        ]);
    }
    say!("{table}");
    for reason in answer.nodes.iter().filter_map(|node| node.reason.as_ref()) {
        say!("{reason}");
    }
    Ok(())
}

async fn replace(args: ReplaceNode, json: bool) -> Result<(), Failure> {
    let client = args.connection.client_within(args.connection.timeout().max(REPLACE_TIMEOUT))?;
    let answer = client.replace_disk(args.node).send().await?;
    match json {
        true => say!("{}", answer.json()),
        false => say!("node {} may vote with its new disk, and catches up with the others", args.node),
    }
    Ok(())
}
