//! `quorate node`: lists the cluster's nodes, and changes them.

mod certificates;
mod invite;
mod list;
mod report;
mod resize;
pub mod wait;

use std::time::Duration;

use quorate::{
    Applied, Client, Read, Response, WriteCall,
    api::nodes::{
        Membership, NewNode, NodeChange, NodeUpdate, Nodes, Promotion, Removal, RemovalCancellation,
        Replacement,
    },
};
use tokio::time::timeout;

use crate::{
    args::{
        ChangeOptions, ClientAddresses, Connection, NodeCommand, PromoteNode, RemoveNode, ReplaceNode,
        UpdateNode,
    },
    client::{Call, CallError},
    differing,
    failure::{Exit, Failure},
    output::{say, tell},
};
pub use report::{DRY_RUN, losses, standing};
use wait::Goal;

/// Shortest time limit of a disk's replacement: followers may lag, and registers are decided anew.
pub const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time without an answer after which a disk's replacement says what it waits for.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// Runs `quorate node`.
///
/// # Errors
/// If the cluster does not answer, or a condition is not met.
pub async fn run(command: NodeCommand, json: bool) -> Result<(), Failure> {
    match command {
        NodeCommand::List(args) => list::run(args, json).await,
        NodeCommand::Add(args) => invite::add(args, json).await,
        NodeCommand::Promote(args) => promote(args, json).await,
        NodeCommand::Remove(args) if args.cancel => cancel_removal(args, json).await,
        NodeCommand::Remove(args) => remove(args, json).await,
        NodeCommand::Resize(args) => resize::run(args, json).await,
        NodeCommand::Replace(args) => match args.with {
            Some(with) => invite::replace(args, with, json).await,
            None => replace_disk(args, json).await,
        },
        NodeCommand::Update(args) => update(args, json).await,
        NodeCommand::Prepare(args) => certificates::prepare(args, json).await,
        NodeCommand::Certificate(args) => certificates::issue(args, json).await,
        NodeCommand::Rebuild(args) => differing::rebuild(args, json).await,
    }
}

/// The nodes after all earlier changes.
///
/// # Errors
/// If no majority responds.
pub async fn current(client: &Client) -> Result<Nodes, Failure> {
    Ok(client.nodes().read(Read::Strong).send().await?.into_result())
}

/// The call that invites a node with the flags `--standby` and `--data`.
pub fn invitation(
    client: &Client,
    node: u64,
    new: &NewNode,
    is_standby: bool,
    is_data: bool,
) -> WriteCall<NodeChange> {
    client.add_node(node, &NewNode { standby: is_standby, data: is_data, ..new.clone() })
}

/// Requests a change of the nodes.
///
/// # Errors
/// If the change is refused, or its outcome is unknown.
pub async fn submit(call: WriteCall<NodeChange>) -> Result<Response<NodeChange>, Failure> {
    call.send().await.map_err(failed_change)
}

fn failed_change(error: CallError) -> Failure {
    let failure = Failure::from(error);
    match failure.applied {
        Some(Applied::Unknown) => {
            failure.next("repeat the command, which is safe; `quorate node list` shows the nodes")
        }
        _ => failure,
    }
}

/// A client for a change. Before a wait, it learns the other nodes, because the named nodes may leave.
///
/// # Errors
/// If the connection's options are invalid.
pub async fn client_for(connection: &Connection, options: &ChangeOptions) -> Result<Client, Failure> {
    let client = connection.client()?;
    if options.waits() {
        wait::follow(&client).await;
    }
    Ok(client)
}

async fn promote(PromoteNode { node, options, connection }: PromoteNode, json: bool) -> Result<(), Failure> {
    let client = client_for(&connection, &options).await?;
    if options.waits() && current(&client).await?.get(node).is_some_and(|listed| listed.changing) {
        wait::until(&client, Goal::Joined(node), json).await?;
    }
    let change = submit(client.promote_node(node, &Promotion { dry_run: options.dry_run })).await?;
    let summary = match (change.changed, options.dry_run) {
        (false, _) => format!("node {node} is a voter already"),
        (true, true) => format!("node {node} would be promoted"),
        (true, false) => format!("node {node} is promoted"),
    };
    report::finish(&client, &change, &summary, Goal::Joined(node), &options, json).await
}

async fn remove(args: RemoveNode, json: bool) -> Result<(), Failure> {
    let RemoveNode { node, loss, below_three, options, connection, .. } = args;
    let client = client_for(&connection, &options).await?;
    let removal = Removal {
        lost: loss.lost,
        accept_data_loss: loss.accept_data_loss,
        below_three,
        dry_run: options.dry_run,
    };
    let change = submit(client.remove_node(node, &removal)).await.map_err(|failure| {
        if !loss.lost || failure.exit != Exit::Unavailable {
            return failure;
        }
        let first = failure.next_step.as_deref().unwrap_or("start the stopped nodes");
        let step = format!("{first}; if a majority of the disks is lost, see `quorate recover --help`");
        failure.next(step)
    })?;
    let membership = change.cluster.get(node).map(|listed| listed.membership);
    let summary = match (membership, change.changed, options.dry_run) {
        (None, false, _) => format!("there is no such node: node {node} is neither a member nor invited"),
        (Some(_), false, _) => format!("node {node} is leaving already"),
        (None, true, true) => format!("the invitation of node {node} would be withdrawn"),
        (None, true, false) => format!("the invitation of node {node} is withdrawn"),
        (Some(_), true, true) => format!("node {node} would leave"),
        (Some(Membership::Lost), true, false) => format!("node {node} leaves without handing over data"),
        (Some(_), true, false) => format!("node {node} is leaving; keep it running until it exits by itself"),
    };
    // A wait would end by reporting the node as removed.
    if membership.is_none() && !change.changed && options.waits() && !json {
        say!("{summary}");
        return Ok(());
    }
    report::finish(&client, &change, &summary, Goal::Removed(node), &options, json).await
}

async fn cancel_removal(
    RemoveNode { node, options, connection, .. }: RemoveNode,
    json: bool,
) -> Result<(), Failure> {
    let client = client_for(&connection, &options).await?;
    let change = submit(client.cancel_removal(node, &RemovalCancellation::new(options.dry_run))).await?;
    let summary = match (change.changed, options.dry_run) {
        (false, _) => format!("node {node} is not leaving"),
        (true, true) => format!("node {node} would stay"),
        (true, false) => format!("the removal of node {node} is cancelled"),
    };
    report::finish(&client, &change, &summary, Goal::Joined(node), &options, json).await
}

async fn replace_disk(
    ReplaceNode { node, loss, options, connection, .. }: ReplaceNode,
    json: bool,
) -> Result<(), Failure> {
    let timeout_ms = connection.timeout_ms.max(REPLACE_TIMEOUT.as_millis() as u64);
    let connection = Connection { timeout_ms, ..connection };
    let replacement = Replacement {
        new_disk: true,
        accept_data_loss: loss.accept_data_loss,
        dry_run: options.dry_run,
        ..Replacement::default()
    };
    let mut request = Box::pin(async {
        let client = client_for(&connection, &options).await?;
        let change = submit(client.replace_node(node, &replacement)).await?;
        Ok::<_, Failure>((client, change))
    });
    let early = timeout(EXPLAIN_AFTER, &mut request).await.ok();
    if early.is_none() && !json {
        tell!(
            "waiting up to {} s for a majority of the nodes to accept the new disk of node {node}; without a majority \
             of intact disks, use `quorate recover` instead",
            timeout_ms / 1_000
        );
    }
    let (client, change) = match early {
        Some(result) => result?,
        None => request.await?,
    };
    let summary = match options.dry_run {
        true => format!("node {node} would catch up with the others on its new disk"),
        false => format!("node {node} may vote with its new disk, and catches up with the others"),
    };
    report::finish(&client, &change, &summary, Goal::Joined(node), &options, json).await
}

async fn update(args: UpdateNode, json: bool) -> Result<(), Failure> {
    let UpdateNode {
        node,
        peer,
        addresses: ClientAddresses { zone, http, etcd, kafka },
        options,
        connection,
    } = args;
    let client = client_for(&connection, &options).await?;
    let update = NodeUpdate { peer, http, etcd, kafka, zone, dry_run: options.dry_run };
    let change = submit(client.update_node(node, &update)).await?;
    let summary = match (change.changed, options.dry_run) {
        (false, _) => format!("node {node} has these addresses already"),
        (true, true) => format!("the addresses of node {node} would be updated"),
        (true, false) => format!("the addresses of node {node} are updated"),
    };
    report::finish(&client, &change, &summary, Goal::Known(node), &options, json).await
}
