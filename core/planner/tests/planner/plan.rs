//! Runs `testdata/plan/*.txt`: a command, `----`, and its result, up to an empty line. `UPDATE=1` rewrites the
//! results; review the diff as a change of behaviour.
//!
//! `plan NODES CONTRACT [lead=N] [lose=..] [destroy=..] [cut=..] [slow=..]` prints sentences, responses by node,
//! and losses. `answers` omits the sentences; `says` prints only the sentences. A contract is JSON without spaces.

use std::collections::BTreeSet;

use planner::{Answer, Case, Faults, Operation, Outcome, Plan};
use proptest::prelude::*;
use types::{
    Contract, NodeId, Timing,
    contract::{Ack, Read},
};

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/plan"), |script| {
        scripts::below(script, step)
    });
}

fn step(line: &str) -> String {
    let mut words = line.split(' ');
    let (what, nodes) = (words.next().unwrap(), words.next().unwrap().parse().unwrap());
    let contract: Contract = serde_json::from_str(words.next().unwrap()).unwrap();
    let (mut faults, mut leader) = (Faults::default(), None);
    for word in words {
        let (name, value) = word.split_once('=').unwrap();
        let taken = match name {
            "lose" => faults.lose(value),
            "destroy" => faults.destroy(value),
            "cut" => faults.split(value),
            "slow" => faults.slow_down(value),
            "lead" => {
                leader = value.parse().ok().map(NodeId);
                Ok(())
            }
            other => panic!("no fault {other}"),
        };
        if let Err(error) = taken {
            return format!("error: {error}; {}", error.next_step);
        }
    }
    let replicas = all(nodes);
    match case(&replicas, contract, &faults, leader).plan() {
        Ok(plan) => shown(what, &plan),
        Err(error) => format!("error: {error}; {}", error.next_step),
    }
}

fn shown(what: &str, plan: &Plan) -> String {
    let mut lines: Vec<String> = if what == "answers" { Vec::new() } else { plan.says.clone() };
    if what != "says" {
        let mut grouped: Vec<(Vec<u64>, Vec<String>)> = Vec::new();
        for node in &plan.nodes {
            let answers: Vec<String> = node.answers.iter().map(answer_line).collect();
            match grouped.iter_mut().find(|(_, known)| *known == answers) {
                Some((nodes, _)) => nodes.push(node.node.0),
                None => grouped.push((vec![node.node.0], answers)),
            }
        }
        for (nodes, answers) in grouped {
            lines.push(format!("nodes {nodes:?}"));
            lines.extend(answers);
        }
        let losses = plan.losses.iter();
        lines.extend(losses.map(|loss| format!("lost, ack={}: {} ({})", loss.ack, loss.possible, loss.what)));
    }
    lines.join("\n")
}

fn answer_line(answer: &Answer) -> String {
    let later = answer.degraded.map(|fallback| format!("; degraded: {fallback}")).unwrap_or_default();
    format!("  {}: {}{later}", answer.asked, answer.outcome)
}

fn all(nodes: u64) -> BTreeSet<NodeId> {
    (0..nodes).map(NodeId).collect()
}

fn case<'a>(
    replicas: &'a BTreeSet<NodeId>,
    contract: Contract,
    faults: &'a Faults,
    leader: Option<NodeId>,
) -> Case<'a> {
    Case { replicas, contract, leader, timing: Timing::default(), faults }
}

prop_compose! {
    fn any_faults()(nodes in 1_u64..7)(
        nodes in Just(nodes),
        lost in prop::collection::btree_set(0..nodes, 0..nodes as usize),
        cut in prop::collection::btree_set((0..nodes, 0..nodes), 0..8),
        slow in prop::collection::btree_map(0..nodes, prop::sample::select(vec![10_u64, 90, 290, 500, 3_000]), 0..3),
    ) -> (u64, Faults) {
        let cut = cut.into_iter().filter(|(one, other)| one < other);
        let slow = slow.into_iter().filter(|(node, _)| !lost.contains(node));
        let faults = Faults {
            slow: slow.map(|(node, ms)| (NodeId(node), ms)).collect(),
            lost: lost.iter().copied().map(NodeId).collect(),
            cut: cut.map(|(one, other)| (NodeId(one), NodeId(other))).collect(),
            ..Faults::default()
        };
        (nodes, faults)
    }
}

proptest! {
    /// The prediction without a known leader includes the outcome with each possible leader, and a prediction with
    /// a known leader adds no other outcome.
    #[test]
    fn the_outcome_under_each_leader_is_predicted((nodes, faults) in any_faults()) {
        let replicas = all(nodes);
        let open = case(&replicas, Contract::default(), &faults, None);
        let plan = open.plan().unwrap();
        for node in &replicas {
            for asked in Operation::all(Read::Strong) {
                let predicted = open.outcome(*node, asked);
                if predicted == Outcome::Down {
                    continue;
                }
                for leader in &plan.leaders {
                    let led = open.led(Some(*leader), *node, asked);
                    prop_assert_eq!(predicted.clone().or(led), predicted.clone(), "{} {}", node, asked);
                    let known = case(&replicas, Contract::default(), &faults, Some(*leader));
                    let narrow = known.outcome(*node, asked);
                    prop_assert_eq!(predicted.clone().or(narrow), predicted.clone(), "{} {}", node, asked);
                }
            }
        }
    }

    /// The budget is exact: any choice of that many further failures is tolerated, and some choice of one more
    /// leaves no certain leader.
    #[test]
    fn budgets_are_exact((nodes, faults) in any_faults()) {
        let replicas = all(nodes);
        let led = |more: u32| {
            let mut faults = faults.clone();
            let chosen: Vec<NodeId> = replicas.iter().copied().filter(|node| more & (1 << node.0) != 0).collect();
            faults.slow.retain(|node, _| !chosen.contains(node));
            faults.lost.extend(chosen);
            case(&replicas, Contract::default(), &faults, None).plan().is_ok_and(|plan| plan.led)
        };
        let up = |more: &u32| faults.lost.iter().all(|node| more & (1 << node.0) == 0);
        let stops = (0..1_u32 << nodes).filter(up).filter(|more| !led(*more)).map(u32::count_ones).min();
        let budget = case(&replicas, Contract::default(), &faults, None).plan().unwrap().budget;
        prop_assert_eq!(budget.majority, stops.and_then(|stops| stops.checked_sub(1)));
        prop_assert!(budget.majority_with_one_slow <= budget.majority);
    }

    /// Another failure never improves an outcome.
    #[test]
    fn failures_help_nobody((nodes, faults) in any_faults(), also in 0_u64..6) {
        let replicas = all(nodes);
        let mut worse = faults.clone();
        worse.lost.insert(NodeId(also % nodes));
        worse.slow.remove(&NodeId(also % nodes));
        let before = case(&replicas, Contract::default(), &faults, None).plan().unwrap();
        let Ok(after) = case(&replicas, Contract::default(), &worse, None).plan() else { return Ok(()) };
        prop_assert!(after.budget.majority <= before.budget.majority);
        prop_assert!(before.led || !after.led);
        for (before, after) in before.nodes.iter().zip(&after.nodes) {
            for (before, after) in before.answers.iter().zip(&after.answers) {
                // A failure can determine the leader, which makes an open outcome certain.
                let open = matches!(before.outcome, Outcome::Served { .. } | Outcome::Depends { .. });
                prop_assert!(open || !after.outcome.is_served(), "{:?} {:?}", before, after);
            }
        }
    }
}

/// `f = floor((n - 1) / 2)`, and one less while one replica is slow.
#[test]
fn budgets_of_healthy_clusters() {
    for (nodes, majority, slow) in
        [(1, 0, None), (2, 0, None), (3, 1, Some(0)), (4, 1, Some(0)), (5, 2, Some(1)), (7, 3, Some(2))]
    {
        let (replicas, faults) = (all(nodes), Faults::default());
        let budget = case(&replicas, Contract::default(), &faults, None).plan().unwrap().budget;
        assert_eq!((budget.majority, budget.majority_with_one_slow), (Some(majority), slow), "{nodes} nodes");
        assert_eq!(budget.all, Some(0));
        assert_eq!(budget.disks, Some(nodes as u32 / 2));
    }
}

/// A quota is checked when a write is applied, so no write is acknowledged before that, and none is lost.
#[test]
fn with_a_quota_early_writes_are_as_others() {
    let (replicas, mut faults) = (all(3), Faults::default());
    faults.split("0/1,2").unwrap();
    let contract = Contract { quota_bytes: Some(1), ..Contract::default() };
    let case = case(&replicas, contract, &faults, None);
    for ack in [Ack::None, Ack::Leader] {
        assert_eq!(
            case.outcome(NodeId(0), Operation::Write(ack)),
            case.outcome(NodeId(0), Operation::Write(Ack::Quorum))
        );
    }
    assert!(case.plan().unwrap().losses.iter().all(|loss| loss.ack == Ack::None || !loss.possible));
}
