//! `quorate standby`: swaps the primary side and the standby side.

use quorate::{
    Applied, Client, Read,
    api::{
        nodes::{Membership, Nodes},
        placer::PlacerStatus,
        standby::{SwitchRequest, SwitchResult},
    },
};
use serde_json::json;
use survey::words;

use crate::{
    args::{StandbyCommand, SwitchSides},
    client::Call,
    failure::{Exit, Failure, note},
    nodes::{
        DRY_RUN, client_for, current,
        wait::{self, Goal},
    },
    output::{say, say_result, with_fields},
    placer,
};

/// Runs `quorate standby`.
///
/// # Errors
/// If the cluster does not answer, or refuses the switch.
pub async fn run(command: StandbyCommand, json: bool) -> Result<(), Failure> {
    let StandbyCommand::Switch(SwitchSides { to, options, connection }) = command;
    let client = client_for(&connection, &options).await?;
    let not_applied = |failure| Failure { applied: Some(Applied::NotApplied), ..failure };
    let (before, is_under_way) = present_state(&client).await.map_err(not_applied)?;
    let to = to.map_or_else(|| default_target(&before, is_under_way), Ok).map_err(not_applied)?;
    let result = client.switch_sides(&SwitchRequest::new(to, options.dry_run)).send().await;
    let result = result.map_err(Failure::from).map_err(|failure| match failure.applied {
        Some(Applied::Unknown) => failure.next(format!(
            "repeat the command with --to {to}, which is safe; `quorate node list` shows the nodes"
        )),
        _ => failure,
    })?;
    if !json {
        say!("{}", summary(&result, is_under_way));
        result.warnings.iter().for_each(|warning| note(warning, None));
    }
    if options.waits() {
        let nodes = until_switched(&client, to, json).await?;
        let document = with_fields(result.json(), [("cluster", json!(nodes))]);
        say_result!(json, document, "the switch is complete; voters: {}", list(&result.voters));
    } else if json {
        say!("{}", result.json());
    } else if options.dry_run {
        say!("{DRY_RUN}");
    } else if result.changed || is_under_way {
        say!("keep all nodes running; `quorate standby switch --to {to} --wait` follows the switch");
    }
    Ok(())
}

/// The nodes, and whether a switch is under way.
async fn present_state(client: &Client) -> Result<(Nodes, bool), Failure> {
    let nodes = current(client).await?;
    let is_under_way = !nodes.demoted_nodes.is_empty()
        || (!nodes.standby_nodes.is_empty()
            && has_standby_voter(&client.placer().read(Read::Strong).send().await?.into_result()));
    Ok((nodes, is_under_way))
}

/// Whether a former data node of the primary side still votes in a shard. Its moves can outlast all demotions.
fn has_standby_voter(status: &PlacerStatus) -> bool {
    let is_standby = |node| status.nodes.iter().any(|listed| listed.node == node && listed.is_standby);
    let mut replicas = status.shards.iter().flat_map(|shard| &shard.replicas);
    replicas.any(|it| matches!(it.state.as_str(), "voter" | "leaving") && is_standby(it.node))
}

/// A standby node, or a voter of the new primary side while a switch is under way.
fn default_target(nodes: &Nodes, is_under_way: bool) -> Result<u64, Failure> {
    if is_under_way && nodes.demoted_nodes.is_empty() {
        return Err(Failure::new(
            Exit::Conflict,
            "standby nodes still vote in balanced shards after a switch or a recovery",
        )
        .next(
            "wait with `quorate placer show --wait`, or name a node of the wanted primary side with --to",
        ));
    }
    let target = nodes.nodes.iter().find(|listed| match is_under_way {
        true => listed.membership == Membership::Voter,
        false => listed.membership == Membership::Learner && nodes.standby_nodes.contains(&listed.node),
    });
    target.map(|listed| listed.node).ok_or_else(|| {
        Failure::error("no standby node has joined the cluster, so there is no side to switch to")
            .next("add standby nodes with `quorate node add N --standby --peer HOST:PORT`, and start them")
    })
}

fn summary(result: &SwitchResult, was_under_way: bool) -> String {
    let to = result.to;
    let mut lines = vec![match (result.changed, result.dry_run) {
        (false, _) if was_under_way => format!("the switch to the side of node {to} is under way already"),
        (false, _) => return format!("node {to} is on the primary side already"),
        (true, true) => "the sides would switch".to_owned(),
        (true, false) => "the sides switch".to_owned(),
    }];
    let roles = [
        ("voters", &result.voters),
        ("data nodes", &result.primary_data_nodes),
        ("standby nodes", &result.standby_nodes),
    ];
    let filled = roles.into_iter().filter(|(_, nodes)| !nodes.is_empty());
    lines.extend(filled.map(|(role, nodes)| format!("  {role} afterwards: {}", list(nodes))));
    if !result.uncopied_keyspaces.is_empty() {
        lines.push(format!(
            "standby nodes have no Paxos or leaderless data, so the switch copies all of {} to {}",
            result.uncopied_keyspaces.join(", "),
            words::nodes(&result.voters)
        ));
    }
    lines.join("\n")
}

fn list(nodes: &[u64]) -> String {
    Vec::from_iter(nodes.iter().map(u64::to_string)).join(", ")
}

/// Waits until no voter is demoted any more, and the placer has moved the votes in all balanced shards.
async fn until_switched(client: &Client, to: u64, quiet: bool) -> Result<Nodes, Failure> {
    wait::until(client, Goal::Settled, quiet).await?;
    let placement = placer::until_idle(client, quiet).await?;
    let nodes = current(client).await?;
    if nodes.primary_side().all(|listed| listed.node != to) {
        let message =
            format!("the switch was recorded, but a later change took node {to} from the primary side");
        return Err(
            Failure::new(Exit::Conflict, message).next("see `quorate node list` and `quorate events`")
        );
    }
    if has_standby_voter(&placement) {
        let message = "the switch is recorded, but standby nodes still vote in balanced shards, so writes can wait for them";
        return Err(Failure::new(Exit::Unavailable, message).next(format!(
            "remove the obstacle that `quorate placer show` names, and repeat the command with --to {to}"
        )));
    }
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(memberships: &[&str], standby: &[u64]) -> Nodes {
        let node = |(node, membership)| json!({ "node": node, "state": "active", "membership": membership });
        let nodes = Vec::from_iter(memberships.iter().enumerate().map(node));
        serde_json::from_value(json!({ "nodes": nodes, "standby_nodes": standby })).expect("nodes")
    }

    #[test]
    fn the_default_target_is_a_standby_node_that_has_joined() {
        assert_eq!(default_target(&nodes(&["voter", "invited", "learner"], &[1, 2]), false).ok(), Some(2));
        assert!(default_target(&nodes(&["voter", "invited", "learner"], &[1]), false).is_err());
    }

    #[test]
    fn a_running_switch_is_followed_although_a_voter_has_become_a_standby_node() {
        let mut nodes = nodes(&["learner", "leaving", "voter"], &[0]);
        assert!(default_target(&nodes, true).is_err());
        nodes.demoted_nodes.push(1);
        assert_eq!(default_target(&nodes, true).ok(), Some(2));
    }
}
