//! The risks of a plan in words, and the consent that they need.

use cli_support::args::units::rfc3339;
use offline::{KeyspacePlan, Plan, name_nodes};
use types::{GroupId, NodeId, shard::split_successor};

use super::survivors;
use crate::{args::RecoveryConsent, failure::Failure, output::tell};

/// Refuses a plan with a risk that the operator has not accepted.
pub(super) fn check_consent(plan: &Plan, consent: RecoveryConsent, json: bool) -> Result<(), Failure> {
    if !consent.accept_data_loss {
        if !json {
            print_risks(plan);
        }
        return Err(Failure::usage("the plan may lose acknowledged writes; nothing was changed")
            .next("read the plan's risks, and repeat this command with --accept-data-loss"));
    }
    let empty: Vec<String> = plan
        .keyspaces
        .iter()
        .filter(|keyspace| keyspace.is_empty)
        .map(|keyspace| {
            let shards = empty_shards(plan, keyspace).unwrap_or_else(|| "a shard".to_owned());
            format!("{shards} of {}", keyspace.name)
        })
        .collect();
    if !consent.accept_empty && !empty.is_empty() {
        let message = format!("no survivor has data of {}; nothing was changed", empty.join(", "));
        return Err(
            Failure::usage(message).next("inspect further disks, or repeat this command with --accept-empty")
        );
    }
    if let Some(partial) = names(plan, |keyspace| keyspace.is_partial).filter(|_| !consent.accept_partial) {
        let message = format!("half a transaction may survive in {partial}; nothing was changed");
        return Err(Failure::usage(message)
            .next("bring back further standby nodes, or repeat this command with --accept-partial"));
    }
    Ok(())
}

/// The groups of a keyspace's shards, if it has `replication = raft`.
fn raft_shards<'a>(
    plan: &'a Plan,
    keyspace: &KeyspacePlan,
) -> impl Iterator<Item = GroupId> + Clone + use<'a> {
    let first = keyspace.group;
    let next = plan.keyspaces.iter().map(|keyspace| keyspace.group).filter(|group| *group > first).min();
    let later = plan.raft_groups.range(first..).map(|(group, _)| *group);
    later.take_while(move |group| next.is_none_or(|next| *group < next))
}

/// The shards of a Raft keyspace that become empty, as in "12 of 24 shards".
fn empty_shards(plan: &Plan, keyspace: &KeyspacePlan) -> Option<String> {
    let shards = raft_shards(plan, keyspace).map(|group| plan.raft_groups[&group]);
    let all = shards.clone().count();
    let empty = shards.filter(|shard| !shard.has_quorum && shard.last_index == 0).count();
    (all > 1 && empty > 0).then(|| format!("{empty} of {all} shards"))
}

/// The names of some of the keyspaces that serve clients; `None` if there are none.
fn names(plan: &Plan, is_named: impl Fn(&KeyspacePlan) -> bool) -> Option<String> {
    let serves = |keyspace: &&KeyspacePlan| {
        keyspace.group != GroupId::META && split_successor(&keyspace.name).is_none()
    };
    let named = plan.keyspaces.iter().filter(serves).filter(|keyspace| is_named(keyspace));
    let names: Vec<&str> = named.map(|keyspace| keyspace.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Prints a plan for the operator, to standard error.
pub(super) fn print_risks(plan: &Plan) {
    tell!("the cluster continues with {}", name_nodes(&survivors(plan)));
    if !plan.lost.is_empty() {
        tell!("removed for good: {}", name_nodes(&plan.lost));
    }
    for keyspace in &plan.keyspaces {
        tell!("{}:", keyspace.name);
        if let Some(shards) = empty_shards(plan, keyspace) {
            tell!("  no survivor has data of {shards}");
        }
        keyspace.risks.iter().for_each(|risk| tell!("  {risk}"));
        if keyspace.risks.is_empty() {
            tell!("  no acknowledged write is lost");
        }
    }
    for name in &plan.dropped_keyspaces {
        tell!("{name}:\n  the keyspace is dropped, because the newest list of keyspaces lacks it");
    }
    tell!("revisions, offsets and IDs jump ahead, watches end, and open Kafka transactions are aborted");
    tell!("versions of contracts jump ahead, and the members of Kafka groups must join again");
    tell!("never start the lost nodes again: together they could still serve their old clients");
    if plan.is_promotion {
        print_promotion(plan);
    } else {
        print_unused_cuts(plan);
    }
}

fn print_promotion(plan: &Plan) {
    tell!("this is a promotion: the standby side becomes the primary side");
    match plan.kept_time_ms {
        Some(time_ms) => {
            let age_s = plan.request.wall_ms.saturating_sub(time_ms) as f64 / 1_000.0;
            tell!("  it keeps every write from before {} ({age_s:.1} s before this plan)", rfc3339(time_ms));
        }
        None => tell!("  no time can be stated before which it keeps every write: the copy is incomplete"),
    }
    tell!(
        "  this plan decides, since the time in `quorate status` does not hold for every set of standby nodes"
    );
    let is_copied = |keyspace: &KeyspacePlan| plan.raft_groups.contains_key(&keyspace.group);
    if let Some(uncopied) = names(plan, |keyspace| !is_copied(keyspace)) {
        tell!("  without a standby copy, so they become empty: {uncopied}");
    }
    if let Some(whole) = names(plan, |keyspace| is_copied(keyspace) && !keyspace.is_partial) {
        tell!("  with whole transactions: {whole}");
    }
    if let Some(partial) = names(plan, |keyspace| keyspace.is_partial) {
        tell!("  partial, so half a transaction may survive: {partial}");
    }
    tell!("  if the old side may still run, stop it or cut it off from its clients: it would keep serving");
}

/// Tells the operator if surviving voters keep the standby side from ending the keyspaces at their cuts.
fn print_unused_cuts(plan: &Plan) {
    let (survivors, topology) = (survivors(plan), &plan.topology);
    let is_split = |keyspace: &KeyspacePlan| !keyspace.has_quorum && raft_shards(plan, keyspace).count() > 1;
    let has_standby = survivors.iter().any(|node| topology.is_standby(*node));
    let Some(split) = names(plan, is_split).filter(|_| has_standby) else { return };
    let voters: Vec<NodeId> = survivors.into_iter().filter(|node| !topology.is_data(*node)).collect();
    tell!("this is no promotion, because a voter survives: it keeps the newest writes of each shard");
    tell!("  half a transaction may survive in {split}");
    tell!(
        "  for whole transactions, also name {} with --lost (for `recover run`: --cancel, and stop it first)",
        name_nodes(&voters)
    );
}
