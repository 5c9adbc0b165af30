//! `quorate node resize`: gives the cluster the nodes from 0 to a number.
//!
//! Guarantee: after a success, no node beyond that number is a member, so its process may stop.

use quorate::{
    Applied, Client, Read, WriteCall,
    api::nodes::{Membership, NewNode, NodeChange, Nodes, Removal, RemovalCancellation},
};
use serde_json::json;

use super::{
    report::{DRY_RUN, note_warnings},
    submit,
    wait::{self, Goal},
};
use crate::{
    args::ResizeNodes,
    client::Call,
    failure::{Exit, Failure},
    output::{say, say_result},
};

/// The change of one node.
enum Step {
    Invite { peer: String },
    CancelRemoval,
    Remove,
}

impl Step {
    fn call(&self, client: &Client, node: u64, dry_run: bool) -> WriteCall<NodeChange> {
        match self {
            Step::Invite { peer } => {
                client.add_node(node, &NewNode { peer: peer.clone(), dry_run, ..NewNode::default() })
            }
            Step::CancelRemoval => client.cancel_removal(node, &RemovalCancellation::new(dry_run)),
            Step::Remove => client.remove_node(
                node,
                &Removal { lost: false, accept_data_loss: false, below_three: false, dry_run },
            ),
        }
    }

    fn result(&self) -> &'static str {
        match self {
            Step::Invite { .. } => "invited",
            Step::CancelRemoval => "kept",
            Step::Remove => "removed",
        }
    }
}

pub(super) async fn run(args: ResizeNodes, json: bool) -> Result<(), Failure> {
    let client = args.connection.client()?;
    wait::follow(&client).await;
    let listed = client.nodes().with_shards().read(Read::Strong).send().await?.into_result();
    let steps =
        steps(&listed, &args).map_err(|failure| Failure { applied: Some(Applied::NotApplied), ..failure })?;
    for (node, step) in &steps {
        let change = submit(step.call(&client, *node, args.dry_run)).await?;
        if matches!(step, Step::Remove) && !args.dry_run {
            wait::until(&client, Goal::Removed(*node), json).await?;
        }
        if !json {
            say!("node {node} {} {}", if args.dry_run { "would be" } else { "is" }, step.result());
            note_warnings(&change.json());
        }
    }
    let changes =
        Vec::from_iter(steps.iter().map(|(node, step)| json!({ "node": node, "result": step.result() })));
    let summary = match args.dry_run {
        true => DRY_RUN.to_owned(),
        false => format!("the nodes 0 to {} are members or invited, and no others", args.count - 1),
    };
    say_result!(
        json,
        json!({ "count": args.count, "changes": changes, "dry_run": args.dry_run }),
        "{summary}"
    );
    Ok(())
}

fn steps(nodes: &Nodes, args: &ResizeNodes) -> Result<Vec<(u64, Step)>, Failure> {
    let count = args.count;
    let conflict = |message: String| Failure::new(Exit::Conflict, format!("{message}; nothing was changed"));
    // The cluster checks each removal by itself, and would refuse only the last of several.
    if let Some(shard) = nodes.shards.iter().find(|shard| shard.fixed_replicas.map(u64::from) > Some(count)) {
        return Err(conflict(format!("keyspace {} has more than {count} replicas", shard.keyspace))
            .next("keep as many nodes as its `replicas`, which `quorate keyspace list` shows"));
    }
    let surplus = Vec::from_iter(nodes.nodes.iter().rev().filter(|node| node.node >= count));
    if let Some(node) =
        nodes.standby_nodes.first().or(nodes.demoted_nodes.first()).filter(|_| !surplus.is_empty())
    {
        return Err(conflict(format!("node {node} is a standby node")).next(
            "add and remove the nodes of such a cluster with `quorate node add` and `quorate node remove`",
        ));
    }
    let departing = surplus.iter().find(|node| node.membership != Membership::Invited);
    let mut steps = Vec::new();
    for node in 0..count {
        match nodes.get(node).map(|known| known.membership) {
            Some(Membership::Voter | Membership::Learner) => {}
            Some(Membership::Leaving) => steps.push((node, Step::CancelRemoval)),
            Some(Membership::Lost | Membership::Other) => {
                return Err(conflict(format!("a change of node {node} is under way"))
                    .next("run `quorate node list --wait`, and repeat the command"));
            }
            None | Some(Membership::Invited) => {
                if let Some(other) = departing {
                    return Err(conflict(format!(
                        "node {} would leave before node {node} has joined",
                        other.node
                    ))
                    .next("close the gap in the numbers with `quorate node add` or `quorate node replace`"));
                }
                let template = args.peer.as_ref().ok_or_else(|| {
                    Failure::usage(format!("node {node} needs an address; nothing was changed"))
                        .next("pass the nodes' `discovery.peer` as --peer")
                })?;
                steps.push((node, Step::Invite { peer: template.replace("{node}", &node.to_string()) }));
            }
        }
    }
    steps.extend(surplus.iter().map(|node| (node.node, Step::Remove)));
    Ok(steps)
}
