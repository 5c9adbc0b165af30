//! A plan as English sentences.

use types::NodeId;

use crate::{Budget, Case, Plan};

/// A list in words: `0`, `0 and 2`, `0, 1 and 2`.
pub(crate) fn list<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> String {
    let nodes: Vec<String> = nodes.map(ToString::to_string).collect();
    match nodes.split_last() {
        None => "none".into(),
        Some((only, [])) => only.clone(),
        Some((last, first)) => format!("{} and {last}", first.join(", ")),
    }
}

pub(super) fn named(nodes: &[NodeId]) -> String {
    let plural = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{plural} {}", list(nodes.iter()))
}

pub(super) fn more(count: u32) -> String {
    match count {
        0 => "no further node may fail".into(),
        1 => "any 1 further node may fail".into(),
        count => format!("any {count} further nodes may fail"),
    }
}

/// Sentences about the whole prediction.
pub(super) fn of(case: &Case<'_>, plan: &Plan) -> Vec<String> {
    let mut said = Vec::new();
    let reach = case.reach();
    let reached = |node: &NodeId| plan.leaders.iter().filter(|leader| reach.linked(*node, **leader)).count();
    let (with, between): (Vec<NodeId>, Vec<NodeId>) = case
        .replicas
        .iter()
        .copied()
        .filter(|node| reached(node) > 0)
        .partition(|node| reached(node) == plan.leaders.len());
    let up = |node: &&NodeId| !case.faults.is_down(**node) && reached(node) == 0;
    let without: Vec<NodeId> = case.replicas.iter().filter(up).copied().collect();
    if plan.leaders.is_empty() {
        said.push(format!(
            "No node serves writes or strong reads: no majority ({} of {} replicas) is connected.",
            plan.majority, plan.replicas
        ));
    } else {
        if !with.is_empty() {
            let serve = if with.len() == 1 { "serves" } else { "serve" };
            let (who, election) = (capital(&named(&with)), election(case, plan));
            let perhaps = if plan.led { "" } else { " while there is a leader" };
            said.push(format!("{who} {serve} operations that need a majority{perhaps}{election}."));
        }
        if !between.is_empty() {
            let serve = if between.len() == 1 { "serves" } else { "serve" };
            said.push(format!(
                "{} {serve} operations that need a majority if the leader (one of {}) can be reached{}.",
                capital(&named(&between)),
                list(plan.leaders.iter()),
                if with.is_empty() { election(case, plan) } else { String::new() }
            ));
        }
        if !plan.led {
            said.push(format!(
                "Every majority includes nodes whose votes may arrive too late: followers start an election after {} \
                 ms without a leader. The current leader may continue, but an election may fail.",
                case.timing.election_min_ms()
            ));
        }
        if plan.election_within_ms.is_some_and(|ms| {
            ms > case.timing.no_quorum_after_ms.saturating_add(case.timing.election_min_ms())
        }) {
            said.push("During that election, requests may be refused with NO_QUORUM.".into());
        }
    }
    if !without.is_empty() {
        let ms = case.timing.refused_within_ms();
        let refuses = if without.len() == 1 { "refuses" } else { "refuse" };
        said.push(format!(
            "{} {refuses} operations that need a majority with NO_QUORUM: within {ms} ms at first, then immediately. \
             Reads that accept old data are served.",
            capital(&named(&without))
        ));
    }
    said.extend(case.degrade_words(&without));
    said.extend(budget(&plan.budget, case));
    said
}

fn election(case: &Case<'_>, plan: &Plan) -> String {
    match (plan.election_within_ms, case.leader) {
        (None, _) => String::new(),
        (Some(ms), Some(_)) => format!(", after an election that takes up to {ms} ms"),
        (Some(ms), None) => {
            format!("; if the leader is affected, after an election that takes up to {ms} ms")
        }
    }
}

fn budget(budget: &Budget, case: &Case<'_>) -> Vec<String> {
    let mut said = Vec::new();
    let slow = if case.faults.slow.is_empty() {
        "while another is slow"
    } else {
        "before operations that need a majority wait for a slow node"
    };
    said.push(match (budget.majority, budget.majority_with_one_slow) {
        (None, _) if !case.reach().leaders().who.is_empty() => {
            "Fault budget: none; an election may already fail.".into()
        }
        (None, _) => "Fault budget: none; operations that need a majority are refused already.".into(),
        (Some(healthy), None) if !case.faults.slow.is_empty() => format!(
            "Fault budget: {} before writes and strong reads stop; they already wait for a slow node.",
            more(healthy)
        ),
        (Some(healthy), None) => format!(
            "Fault budget: {} before writes and strong reads stop; a single slow node slows all of them.",
            more(healthy)
        ),
        (Some(healthy), Some(left)) => {
            format!("Fault budget: {} before writes and strong reads stop, {left} {slow}.", more(healthy))
        }
    });
    said.push(match budget.all {
        Some(_) => "Writes with ack = all stop with the first failure.".into(),
        None => {
            "Writes with ack = all are not acknowledged while the leader cannot reach every replica.".into()
        }
    });
    if let Some(disks) = budget.disks {
        said.push(format!(
            "Disks: {disks} more may be destroyed before writes acknowledged by a majority can be lost."
        ));
    } else {
        said.push("Disks: writes acknowledged by a majority may already be lost.".into());
    }
    said
}

pub(super) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}
