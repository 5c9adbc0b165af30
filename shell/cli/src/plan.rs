//! `quorate plan`: runs the planner for a running or a hypothetical cluster.

use std::collections::{BTreeMap, BTreeSet};

use cli_support::{contract::ReportedContract, status};
use comfy_table::{Table, presets};
use planner::{Answer, FaultError, Faults, NodePlan, Outcome, Plan, Resize, ResizePlan};
use quorate::api::status::Status;
use serde_json::json;
use survey::plan::{Cluster, Plans};
use types::{Contract, ErrorCode, NodeId, topology::ShardReplicas};

use crate::{
    args,
    client::Call,
    failure::{Exit, Failure, note},
    keyspaces,
    output::{say, say_result},
    provisional::words,
};

/// The contracts of a running cluster, by keyspace.
type ReportedContracts = BTreeMap<String, ReportedContract>;

/// Runs `quorate plan`.
///
/// # Errors
/// If the faults are invalid, or no cluster answers and none is described.
pub async fn run(args: args::Plan, json: bool) -> Result<(), Failure> {
    if args.check {
        return check(&args.connection, json).await;
    }
    let mut faults = faults(&args).map_err(wrong)?;
    let (mut cluster, mut reported) = cluster(&args, json).await?;
    args.lose_zone.iter().try_for_each(|zone| cluster.lose_zone(zone, &mut faults)).map_err(wrong)?;
    cluster.add_present(&mut faults);
    cluster.has_users |= args.users;
    if cluster.shards.is_empty() {
        cluster.shards = assumed_shards(&args, &cluster, &faults);
        cluster.assume_placement(&faults);
    }
    let promotion = cluster.promotion(&faults);
    let resized = resize(&args, &mut cluster, &faults).await?;
    let all_faults = faults.clone();
    let holders =
        cluster.shards.iter().filter(|shard| shard.contract.is_placed()).flat_map(ShardReplicas::all);
    let faults =
        faults.among(&cluster.nodes.iter().chain(&cluster.data_nodes).copied().chain(holders).collect());
    if let Some(name) = args.only.as_deref().or(args.connection.named_keyspace()) {
        cluster.contracts.retain(|known, _| known == name);
        if cluster.contracts.is_empty() {
            return Err(Failure::new(Exit::NotFound, format!("keyspace {name:?} does not exist"))
                .next("quorate keyspace list shows the keyspaces"));
        }
    }
    if let Some(leader) = args.leader.map(NodeId) {
        if !cluster.nodes.contains(&leader) {
            return Err(Failure::usage(format!("node {leader} does not exist, and cannot lead"))
                .next("see quorate status"));
        }
        cluster.leaders = cluster.contracts.keys().map(|name| (name.clone(), leader)).collect();
    }
    reported.retain(|name, contract| !contract.later.is_empty() && cluster.contracts.contains_key(name));
    let unpredictable = remove_unpredictable(&mut cluster, &reported)?;
    let Plans { planned: plans, not_planned } = cluster.plans(&faults).map_err(wrong)?;
    let shard_risks = cluster.shard_risks(&all_faults);
    let warnings = cluster.zone_warnings();
    if let [name] = &not_planned[..]
        && plans.is_empty()
        && shard_risks.is_empty()
    {
        return Err(Failure::usage(format!(
            "plans do not support keyspace {name:?} yet: it is leaderless, and has replicas on only some nodes or on_partition = reject"
        ))
        .next(format!("quorate status --keyspace {name} shows its replicas and their state")));
    }
    if json {
        let shown = plans.iter().map(|(name, plan)| json!({ "keyspace": name, "plan": plan }));
        let shown = shown.collect::<Vec<_>>();
        let not_planned = BTreeSet::from_iter(not_planned.iter().chain(&unpredictable));
        let mut all = json!({ "nodes": cluster.nodes, "faults": faults, "keyspaces": shown, "not_planned": not_planned });
        if !cluster.data_nodes.is_empty() {
            all["data_nodes"] = json!(cluster.data_nodes);
        }
        if let Some(standby) = &cluster.standby {
            all["standby"] = json!(standby);
        }
        if !promotion.is_empty() {
            all["promotion"] = json!(promotion);
        }
        if let Some(resized) = &resized {
            all["change"] = json!(resized);
        }
        if !shard_risks.is_empty() {
            all["shard_risks"] = json!(shard_risks);
        }
        if !warnings.is_empty() {
            all["warnings"] = json!(warnings);
        }
        for (name, contract) in &reported {
            all["unknown_settings"][name] = json!(contract.later);
        }
        say!("{all}");
        return Ok(());
    }
    if let Some(resized) = &resized {
        say!("{}\n", resized.says.join("\n"));
    }
    say!("{}", heading(&cluster, &faults, &all_faults));
    shard_risks.iter().chain(&promotion).for_each(|sentence| say!("{sentence}"));
    for (name, plan) in &plans {
        let contract = &cluster.contracts[name];
        let has_replica = |leader: &&NodeId| plan.nodes.iter().any(|node| node.node == **leader);
        let led = cluster
            .leaders
            .get(name)
            .filter(has_replica)
            .map_or_else(String::new, |leader| format!("; node {leader} leads"));
        say!(
            "\nkeyspace {name}: ack = {}, read = {}; {} of {} replicas are a majority{led}",
            contract.ack,
            contract.read,
            plan.majority,
            plan.replicas
        );
        plan.says.iter().for_each(|sentence| say!("  {sentence}"));
        say!("\n{}\n", table(plan));
        for loss in &plan.losses {
            let answer = if loss.possible { "yes" } else { "no" };
            say!("  lost, ack = {:<7} {answer:<4}{}", format!("{}:", loss.ack), loss.what);
        }
    }
    if !not_planned.is_empty() {
        say!(
            "\nnot supported by plans yet (leaderless, with replicas on only some nodes or on_partition = reject): {}",
            not_planned.join(", ")
        );
    }
    warnings.iter().for_each(|warning| say!("\nwarning: {warning}"));
    Ok(())
}

/// Fails unless every shard would serve everything without any one node.
async fn check(connection: &args::Connection, json: bool) -> Result<(), Failure> {
    let (_, answers) = status::ask_all(connection).await?;
    status::denial(&answers).map_or(Ok(()), Err)?;
    let Some(health) = status::HealthVerdict::of(args::KEYSPACE_DEFAULT, &answers).health else {
        return Err(Failure::new(Exit::Unavailable, "no endpoint reports the health of the shards")
            .next("`quorate status` shows the cause beside each endpoint, such as a timeout"));
    };
    if health.failures_tolerated > Some(0) {
        say_result!(json, json!({ "health": health }), "{}", health.says);
        return Ok(());
    }
    let weak = health.keyspaces.iter().filter(|keyspace| keyspace.failures_tolerated <= Some(0));
    let reasons = Vec::from_iter(weak.map(|keyspace| match keyspace.problems.first() {
        Some(problem) => problem.message.clone(),
        None => format!("keyspace {}: its replicas and its `ack` tolerate no failure", keyspace.name),
    }));
    Err(Failure::new(
        Exit::Unavailable,
        format!("a node that stops now can stop writes\n  {}", reasons.join("\n  ")),
    )
    .next("remove these causes first; `quorate plan --lose NODE` shows the effect of stopping a node anyway"))
}

/// Notes the settings of later releases. Removes the keyspaces with an unknown value, and returns their names.
fn remove_unpredictable(cluster: &mut Cluster, reported: &ReportedContracts) -> Result<Vec<String>, Failure> {
    let mut removed = Vec::new();
    for (name, contract) in reported {
        let Some(later) = contract.later_settings() else { continue };
        let message = if contract.has_unknown_value() {
            removed.extend(cluster.contracts.remove_entry(name).map(|(name, _)| name));
            format!("cannot predict keyspace {name}: this release does not know {later}")
        } else {
            format!("the plan of keyspace {name} may be wrong: this release does not know {later}")
        };
        if cluster.contracts.is_empty() {
            return Err(Failure::error(message).next(keyspaces::USE_LATER_RELEASE));
        }
        note(&message, Some(keyspaces::USE_LATER_RELEASE));
    }
    Ok(removed)
}

/// The shards of described keyspaces, or of a cluster whose release does not list its shards.
fn assumed_shards(args: &args::Plan, cluster: &Cluster, faults: &Faults) -> Vec<ShardReplicas> {
    let mut shards = planner::assumed_shards(&cluster.contracts, &cluster.nodes, faults);
    // A running cluster shows `replicas = all` as the number of its voters.
    for shard in shards.iter_mut().filter(|_| args.contracts.is_none()) {
        shard.fixed_replicas.take_if(|replicas| *replicas as usize == cluster.nodes.len());
    }
    shards
}

/// Predicts the change that `--add` and `--remove` describe, and applies it to the cluster if it would be accepted.
async fn resize(
    args: &args::Plan,
    cluster: &mut Cluster,
    faults: &Faults,
) -> Result<Option<ResizePlan>, Failure> {
    let distinct =
        |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>().into_iter().collect();
    let mut resize = Resize { add: distinct(&args.add), remove: distinct(&args.remove), ..Resize::default() };
    let all: BTreeSet<NodeId> =
        cluster.nodes.iter().chain(&cluster.learners).chain(&resize.add).copied().collect();
    faults.check(&all).map_err(wrong)?;
    if resize == Resize::default() {
        return Ok(None);
    }
    let standby = cluster.standby_nodes();
    if let Some(node) = resize.add.iter().chain(&resize.remove).find(|node| standby.contains(node)) {
        return Err(Failure::usage(format!("node {node} is a standby node, and counts for no quorum"))
            .next("see `quorate node remove N --dry-run`, or `quorate standby switch --dry-run`"));
    }
    resize.data_nodes.clone_from(&cluster.data_nodes);
    let size = cluster.nodes.len() as u32;
    for (name, contract) in &mut cluster.contracts {
        let is_fixed =
            cluster.shards.iter().any(|shard| shard.keyspace == *name && shard.fixed_replicas.is_some());
        contract.replicas.take_if(|replicas| *replicas == size && !is_fixed);
    }
    let plan = resize.plan(&cluster.nodes, faults, &cluster.shards).map_err(wrong)?;
    if plan.accepted {
        let voters: Vec<NodeId> = plan.voters.iter().copied().collect();
        cluster.shards = cluster.shards.iter().map(|shard| shard.moved_to(&voters)).collect();
    }
    cluster.nodes.clone_from(&plan.voters);
    cluster.data_nodes.clone_from(&plan.data_nodes);
    cluster.learners.extend(&plan.data_nodes);
    if plan.accepted {
        cluster.assume_placement(faults);
    }
    cluster.leaders.retain(|_, leader| plan.voters.contains(leader));
    cluster.silent.retain(|node| plan.voters.contains(node) || plan.data_nodes.contains(node));
    Ok(Some(plan))
}

fn faults(args: &args::Plan) -> Result<Faults, FaultError> {
    let mut faults = Faults::default();
    args.lose.iter().try_for_each(|text| faults.lose(text))?;
    args.destroy.iter().try_for_each(|text| faults.destroy(text))?;
    args.full.iter().try_for_each(|text| faults.fill(text))?;
    args.cut.iter().try_for_each(|text| faults.split(text))?;
    args.slow.iter().try_for_each(|text| faults.slow_down(text))?;
    Ok(faults)
}

async fn cluster(args: &args::Plan, json: bool) -> Result<(Cluster, ReportedContracts), Failure> {
    let (mut cluster, reported) = match args.nodes {
        Some(nodes) => {
            let described = Cluster {
                nodes: (0..nodes).map(NodeId).collect(),
                learners: (nodes..nodes + args.data_nodes).map(NodeId).collect(),
                data_nodes: (nodes..nodes + args.data_nodes).map(NodeId).collect(),
                zones: (0..nodes + args.data_nodes)
                    .map(NodeId)
                    .zip(args.zones.iter().cloned().cycle())
                    .collect(),
                contracts: [("default".to_owned(), Contract::default())].into(),
                ..Cluster::default()
            };
            (described, BTreeMap::new())
        }
        None => running(&args.connection, args.contracts.is_none(), json).await?,
    };
    if let Some(path) = &args.contracts {
        cluster.contracts = keyspaces::read_contracts(path)?.keyspaces;
    }
    Ok((cluster, reported))
}

/// Describes the running cluster by the status of its nodes.
async fn running(
    connection: &args::Connection,
    contracts: bool,
    json: bool,
) -> Result<(Cluster, ReportedContracts), Failure> {
    let or_describe = "start it, name it with --endpoints, or describe one with --nodes";
    let (_, answers) = status::ask_all(connection).await?;
    status::denial(&answers).map_or(Ok(()), Err)?;
    let statuses: Vec<&Status> = status::statuses(&answers).collect();
    if statuses.is_empty() {
        return Err(Failure::new(Exit::Unavailable, "no endpoint answers").next(or_describe));
    }
    let contracts = match contracts {
        true => keyspaces::contracts(&connection.client()?, json).await.map_err(|failure| Failure {
            next_step: Some(format!("{or_describe}, and --contracts FILE")),
            ..failure
        })?,
        false => BTreeMap::new(),
    };
    let known = contracts.iter().map(|(name, contract)| (name.clone(), contract.known)).collect();
    let mut cluster = Cluster::running(&statuses, known);
    for health in status::health_views(&answers) {
        cluster.has_users |= health.has_users;
        cluster.full.extend(health.full_nodes.into_iter().map(NodeId));
        cluster.full_for_appends.extend(health.full_for_appends.into_iter().map(NodeId));
    }
    cluster.set_data_nodes(&status::data_nodes(&answers));
    cluster.set_standby(status::standby(&answers), &statuses);
    if !cluster.contracts.is_empty() {
        cluster.set_shards(&connection.client()?.nodes().with_shards().send().await?.into_result());
    }
    Ok((cluster, contracts))
}

fn wrong(error: FaultError) -> Failure {
    Failure::usage(error.message).next(error.next_step)
}

/// The nodes and their faults. Only `all_faults` has those of the standby nodes.
fn heading(cluster: &Cluster, faults: &Faults, all_faults: &Faults) -> String {
    let list = |nodes: &BTreeSet<NodeId>| {
        let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        names.join(", ")
    };
    let mut said = vec![format!("nodes {}", list(&cluster.nodes))];
    if !cluster.data_nodes.is_empty() {
        said[0] += &format!("; data nodes {}", list(&cluster.data_nodes));
    }
    let standby = cluster.standby_nodes();
    if !standby.is_empty() {
        said[0] += &format!("; standby nodes {}", list(&standby));
    }
    let lost = &(&faults.lost | &(&all_faults.lost & &standby)) - &cluster.silent;
    let slow = faults.slow.iter().map(|(node, ms)| format!("{node} by {ms} ms")).collect::<Vec<_>>();
    let cut = faults.cut.iter().map(|(one, other)| format!("{one}-{other}")).collect::<Vec<_>>();
    let all = [
        ("lost", list(&lost)),
        ("already unreachable", list(&cluster.silent)),
        ("destroyed", list(&(&faults.destroyed | &(&all_faults.destroyed & &standby)))),
        ("full", list(&faults.full)),
        ("no link", cut.join(", ")),
        ("slow", slow.join(", ")),
    ];
    let named = all.into_iter().filter(|(_, nodes)| !nodes.is_empty());
    said.extend(named.map(|(what, nodes)| format!("{what} {nodes}")));
    if said.len() == 1 {
        said.push("nothing fails".into());
    }
    said.join("; ")
}

/// Builds a table with a row for each operation. Nodes with equal responses share a column, and nodes that degrade
/// have a second one.
fn table(plan: &Plan) -> Table {
    let mut columns: Vec<(Vec<NodeId>, &NodePlan)> = Vec::new();
    for node in &plan.nodes {
        match columns
            .iter_mut()
            .find(|(_, first)| first.answers == node.answers && first.degrades == node.degrades)
        {
            Some((nodes, _)) => nodes.push(node.node),
            None => columns.push((vec![node.node], node)),
        }
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    let named = columns.iter().flat_map(|(nodes, first)| {
        let name = words::nodes(nodes).to_uppercase();
        let later = first.degrades.map(|degrades| {
            let perhaps = if degrades.certain { "" } else { ", IF DEGRADED" };
            format!("{name} AFTER {} S{perhaps}", degrades.after_ms as f64 / 1_000.0)
        });
        [name].into_iter().chain(later)
    });
    table.set_header([String::from("OPERATION")].into_iter().chain(named));
    for (row, first) in plan.nodes.iter().take(1).flat_map(|node| &node.answers).enumerate() {
        let mark = if first.by_contract { " *" } else { "" };
        let answers = columns.iter().flat_map(|(_, node)| {
            let answer = &node.answers[row];
            [at_first(answer, node)]
                .into_iter()
                .chain(node.degrades.map(|degrades| later(answer, degrades.after_ms)))
        });
        table.add_row([format!("{}{mark}", first.asked)].into_iter().chain(answers));
    }
    table
}

/// The response of a node that is not degraded. Without a leader, a node keeps its watches open only if it degrades.
fn at_first(answer: &Answer, node: &NodePlan) -> String {
    match answer.outcome {
        Outcome::Silent if node.degrades.is_none() => format!("no events, then {}", ErrorCode::NoQuorum),
        _ => answer.outcome.to_string(),
    }
}

/// The response of a node once it has degraded, which happens after `after_ms`.
fn later(answer: &Answer, after_ms: u64) -> String {
    let named = match answer.outcome {
        Outcome::Until { ms } if ms <= after_ms => ErrorCode::TooStale.to_string(),
        _ => answer.outcome.to_string(),
    };
    match answer.degraded {
        Some(fallback) => format!("{fallback}; if named: {named}"),
        None => named,
    }
}
