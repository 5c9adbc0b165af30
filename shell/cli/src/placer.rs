//! `quorate placer`, `quorate shard` and `quorate keyspace place`.

use std::time::Instant;

use comfy_table::{Table, presets};
use quorate::{
    Applied, Client, Read, ReadCall, Response, WriteCall,
    api::{
        nodes::Membership,
        placer::{LeaderZones, PlacedNode, PlacedReplica, PlacerStatus, ShardMove},
    },
};
use survey::words::counted;
use tokio::time::sleep;

use crate::{
    args::{LeadIn, NamedShard, PlaceKeyspace, PlacerCommand, ShardCommand, ShowPlacer},
    client::Call,
    failure::{Exit, Failure, note},
    nodes::wait::{self, POLL_EVERY, ProgressDisplay, SILENCE_MAX},
    output::{cell, readable_bytes, say, say_result},
};

const HELD: &str = "the placer is held: it begins no move and no repair until `quorate placer release`";

/// Runs `quorate placer`.
///
/// # Errors
/// If the cluster does not answer, or refuses the change.
pub async fn run(command: PlacerCommand, json: bool) -> Result<(), Failure> {
    let (call, summary) = match command {
        PlacerCommand::Show(args) => return show(&args, json).await,
        PlacerCommand::LeadIn(args) => return lead_in(&args, json).await,
        PlacerCommand::Hold(args) => (args.connection.client()?.hold_placer(), HELD),
        PlacerCommand::Release(args) => (args.connection.client()?.release_placer(), "the placer runs"),
    };
    let status = submit(call).await?;
    say_result!(json, status.json(), "{summary}");
    Ok(())
}

async fn lead_in(LeadIn { name, zones, connection }: &LeadIn, json: bool) -> Result<(), Failure> {
    let status = submit(connection.client()?.keyspace(name).lead_in(zones)).await?;
    let summary = match status.lead_in.iter().find(|preference| preference.keyspace == *name) {
        Some(preference) => describe_zones(preference),
        None => format!("the leaders of {name} prefer no zone"),
    };
    say_result!(json, status.json(), "{summary}");
    let may_lead = |node: &PlacedNode| !node.is_standby && node.zone.iter().any(|zone| zones.contains(zone));
    if !json && !zones.is_empty() && !status.nodes.iter().any(may_lead) {
        note(
            "these zones have only standby nodes, so the preference applies after a switch or a promotion",
            None,
        );
    }
    Ok(())
}

fn describe_zones(LeaderZones { keyspace, zones, .. }: &LeaderZones) -> String {
    let noun = if zones.len() == 1 { "zone" } else { "the zones" };
    format!("the leaders of {keyspace} prefer {noun} {}", zones.join(", "))
}

/// Runs `quorate keyspace place`.
///
/// # Errors
/// If the cluster does not answer, or refuses the change.
pub async fn place(args: &PlaceKeyspace, json: bool) -> Result<(), Failure> {
    let client = args.connection.client()?;
    let keyspace = client.keyspace(&args.name);
    let mut status = submit(keyspace.place(args.replicas)).await?;
    if args.wait {
        status = until(&client, || keyspace.placement(), is_idle, json).await?;
    }
    say_result!(
        json,
        status.json(),
        "keyspace {} has placement = balanced\n{}",
        args.name,
        activity(&status)
    );
    Ok(())
}

/// Runs `quorate shard`.
///
/// # Errors
/// If the cluster does not answer, or refuses the change.
pub async fn shard(command: ShardCommand, json: bool) -> Result<(), Failure> {
    let (ShardCommand::Move { named, .. } | ShardCommand::Lead { named, .. } | ShardCommand::Unpin(named)) =
        &command;
    let &NamedShard { shard, ref connection } = named;
    let client = connection.client()?;
    let keyspace = client.keyspace(&connection.keyspace);
    // The cluster accepts a move that is already made, so that a retry is safe. If this read fails, the move says why.
    let is_in_place = match command {
        ShardCommand::Move { from, .. } => {
            keyspace.placement().read(Read::Strong).send().await.is_ok_and(|before| {
                before
                    .shards
                    .iter()
                    .any(|it| it.shard == shard && it.replicas.iter().all(|replica| replica.node != from))
            })
        }
        ShardCommand::Lead { .. } | ShardCommand::Unpin(_) => false,
    };
    let (call, mut summary) = match command {
        ShardCommand::Move { from, to, .. } => (
            keyspace.move_shard(shard, from, to),
            format!("moves from node {from} to node {to}, and is pinned"),
        ),
        ShardCommand::Lead { node, .. } => {
            (keyspace.prefer_leader(shard, node), format!("prefers node {node} as its leader"))
        }
        ShardCommand::Unpin(_) => (keyspace.unpin_shard(shard), "is not pinned".to_owned()),
    };
    let mut status = submit(call).await?;
    if let ShardCommand::Move { from, to, wait: true, .. } = command {
        let has_target = |status: &PlacerStatus| {
            let mut replicas =
                status.shards.iter().filter(|it| it.shard == shard).flat_map(|it| &it.replicas);
            replicas
                .any(|replica| replica.node == to && matches!(replica.state.as_str(), "joining" | "voter"))
        };
        let has_ended =
            |status: &PlacerStatus| !has_target(status) || status.is_settled || has_moved(status, shard);
        status = until(&client, || keyspace.placement(), has_ended, json).await?;
        if !has_target(&status) {
            let message = format!("the move was recorded, but a later change took the shard from node {to}");
            return Err(
                Failure::new(Exit::Conflict, message).next("see `quorate placer show` and `quorate events`")
            );
        }
        summary = format!("has moved from node {from} to node {to}, and is pinned");
    }
    if is_in_place && let ShardCommand::Move { from, to, .. } = command {
        summary = format!(
            "is already on node {to} and not on node {from}, so there was nothing to move; it is pinned"
        );
    }
    say_result!(json, status.json(), "shard {shard} of {} {summary}", connection.keyspace);
    Ok(())
}

/// Whether a shard's move has ended, except for the old replicas that silent nodes keep.
fn has_moved(status: &PlacerStatus, shard: u32) -> bool {
    let mut replicas = status.shards.iter().filter(|it| it.shard == shard).flat_map(|it| &it.replicas);
    replicas.all(|replica| replica.state != "joining")
        && status.moves.iter().all(|it| it.shard != shard || it.waits_for == "unreachable")
}

async fn submit(call: WriteCall<PlacerStatus>) -> Result<Response<PlacerStatus>, Failure> {
    call.send().await.map_err(Failure::from).map_err(|failure| match failure.applied {
        Some(Applied::Unknown) => {
            failure.next("repeat the command, which is safe; see `quorate placer show`")
        }
        _ => failure,
    })
}

async fn show(args: &ShowPlacer, json: bool) -> Result<(), Failure> {
    let (client, only) = (args.connection.client()?, args.connection.named_keyspace());
    let read = || only.map_or_else(|| client.placer(), |name| client.keyspace(name).placement());
    let status = if args.wait { until(&client, read, is_idle, json).await? } else { read().send().await? };
    if json {
        say!("{}", status.json());
        return Ok(());
    }
    say!("{}", node_table(&status));
    match (only, status.shards.is_empty()) {
        (None, true) => say!("no keyspace is balanced; see `quorate keyspace place --help`"),
        (Some(name), true) => say!("keyspace {name} is not balanced; see `quorate keyspace place --help`"),
        (Some(_), false) => say!("\n{}", shard_table(&status)),
        (None, false) => {}
    }
    status.lead_in.iter().for_each(|preference| say!("{}", describe_zones(preference)));
    say!("{}", activity(&status));
    Ok(())
}

fn node_table(status: &PlacerStatus) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["NODE", "ZONE", "KIND", "REPLICAS", "LEADS", "SIZE"]);
    for node in &status.nodes {
        table.add_row([
            node.node.to_string(),
            cell(node.zone.as_ref()),
            match (node.is_standby, node.is_data) {
                (true, _) => "standby",
                (false, true) => "data",
                (false, false) => "voter",
            }
            .to_owned(),
            node.replicas.to_string(),
            node.leaders.to_string(),
            if node.reachable { readable_bytes(node.bytes) } else { "silent".to_owned() },
        ]);
    }
    table
}

fn shard_table(status: &PlacerStatus) -> Table {
    let describe = |replica: &PlacedReplica| match replica.state.as_str() {
        "voter" => replica.node.to_string(),
        state => format!("{} ({state})", replica.node),
    };
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["SHARD", "NODES", "LEADER", "PREFERRED", "PINNED", "SIZE"]);
    for shard in &status.shards {
        table.add_row([
            shard.shard.to_string(),
            Vec::from_iter(shard.replicas.iter().map(describe)).join(", "),
            cell(shard.leader),
            shard.preferred_leader.to_string(),
            match (shard.is_pinned, shard.is_leader_pinned) {
                (true, true) => "nodes, leader",
                (true, false) => "nodes",
                (false, true) => "leader",
                (false, false) => "no",
            }
            .to_owned(),
            cell(shard.replicas.iter().filter_map(|replica| replica.bytes).max().map(readable_bytes)),
        ]);
    }
    table
}

/// The moves, the obstacles and the placer's state, one a line.
fn activity(status: &PlacerStatus) -> String {
    let state = match (status.is_held, status.is_settled) {
        (true, _) => HELD,
        (false, true) if status.obstacles.iter().any(|it| it.cause == "no_quorum") => {
            "the placer waits: it cannot repair a shard without a quorum"
        }
        (false, true) => "the placer is settled",
        (false, false) => "the placer is at work; `quorate placer show --wait` follows it",
    };
    let moves = status.moves.iter().map(|it| it.message.clone());
    let obstacles = status.obstacles.iter().map(|it| format!("warning: {}", it.message));
    let elsewhere =
        status.shards.iter().filter(|it| it.leader.is_some_and(|node| node != it.preferred_leader)).count();
    let leaders = (elsewhere > 0).then(|| {
        format!("the preferred node has yet to take the lead in {}", counted(elsewhere as u64, "shard"))
    });
    Vec::from_iter(moves.chain(obstacles).chain(leaders).chain([state.to_owned()])).join("\n")
}

fn is_idle(status: &PlacerStatus) -> bool {
    status.is_settled || (status.is_held && status.moves.iter().all(|it| it.waits_for == "unreachable"))
}

/// The end of a progress line while a node joins, since the placer is not settled until then.
async fn joining_node(client: &Client) -> Option<String> {
    let listed = client.nodes().send().await.ok()?.into_result();
    let mut learners = listed.nodes.iter().filter(|node| node.membership == Membership::Learner);
    let step = learners.find_map(|node| wait::step_of(&listed, node))?;
    Some(format!("; waiting for a node to join: {step}"))
}

/// Waits until the placer has no further step to take. `quiet` shows no progress.
///
/// # Errors
/// If no majority answers for a minute.
pub async fn until_idle(client: &Client, quiet: bool) -> Result<PlacerStatus, Failure> {
    Ok(until(client, || client.placer(), is_idle, quiet).await?.into_result())
}

/// Reads the placement until it has reached a goal. The placer plans one move at a time, so no share is known.
async fn until(
    client: &Client,
    read: impl Fn() -> ReadCall<PlacerStatus>,
    is_reached: impl Fn(&PlacerStatus) -> bool,
    quiet: bool,
) -> Result<Response<PlacerStatus>, Failure> {
    wait::follow(client).await;
    let (mut display, mut answered) = (ProgressDisplay::without_bar(quiet), Instant::now());
    loop {
        match read().read(Read::Strong).send().await.map_err(Failure::from) {
            Ok(status) if is_reached(&status) => return Ok(status),
            Ok(status) => {
                answered = Instant::now();
                let count = counted(status.moves.len() as u64, "move");
                let first = status.moves.first().map(|ShardMove { message, .. }| format!("; {message}"));
                let detail = match first {
                    Some(first) => first,
                    None => joining_node(client).await.unwrap_or_default(),
                };
                display.show(0.0, &format!("{count} under way{detail}"));
            }
            Err(failure) if failure.exit == Exit::Unavailable && answered.elapsed() < SILENCE_MAX => {
                display.show(0.0, "no majority answers");
            }
            Err(failure) => {
                let message = format!("the wait ends, and recorded moves continue: {}", failure.message);
                return Err(Failure { message, ..failure });
            }
        }
        sleep(POLL_EVERY).await;
    }
}
