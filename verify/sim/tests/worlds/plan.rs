//! The planner's predictions match what happens: see `sim::lab`. More seeds: `sim --plans --seeds 0..1000`.

use std::collections::BTreeMap;

use node::{CatalogOp, Op, Options as Terms, lost_writes::LostItem};
use planner::{Faults, Operation, Outcome, Plan};
use sim::{
    Options,
    lab::{
        FaultMix, Lab, MatchCounts, Withheld, acknowledged, any, confirm, confirm_grown, draw, get, put, read,
    },
};
use types::{
    Applied, Contract, NodeId, SessionToken,
    contract::{Ack, OnPartition, Read, Replication},
};

fn confirm_all(what: FaultMix, seeds: u64) -> MatchCounts {
    let mut confirmed = BTreeMap::new();
    for seed in 0..seeds {
        for nodes in [3, 5] {
            let counts = confirm(&draw(seed, nodes, what), &Options::default());
            for (kind, count) in counts.unwrap_or_else(|message| panic!("{message}")) {
                *confirmed.entry(kind).or_default() += count;
            }
        }
    }
    println!("{what:?}: {confirmed:#?}");
    confirmed
}

#[track_caller]
fn assert_seen(confirmed: &MatchCounts, kinds: &[&str]) {
    for kind in kinds {
        assert!(confirmed.get(kind).is_some_and(|count| *count > 0), "no prediction of {kind:?} was tried");
    }
}

/// The minority rejects requests, the majority continues after an election, and the failure budgets are as
/// predicted.
#[test]
fn lost_nodes() {
    let seen = confirm_all(FaultMix::Lost, 5);
    assert_seen(
        &seen,
        &[
            "served after an election",
            "refused within the bound",
            "refused at once",
            "applied, and not acknowledged",
            "the budget holds",
            "one beyond the budget stops it",
            "a write is kept",
        ],
    );
}

/// On the minority side of a partition, nodes answer from old data as long as the freshness allows it.
#[test]
fn cuts() {
    let seen = confirm_all(FaultMix::Cut, 5);
    assert_seen(&seen, &["served while proved", "too stale", "a watch is told nothing", "refused at once"]);
}

/// If some nodes reach both sides, the behaviour depends on which node leads.
#[test]
fn cuts_with_nodes_between() {
    let seen = confirm_all(FaultMix::Uneven, 5);
    assert_seen(&seen, &["served", "refused at once", "too stale"]);
}

#[test]
fn slow_nodes() {
    let seen = confirm_all(FaultMix::Slow, 5);
    assert_seen(&seen, &["waits for a slow node", "served", "the budget holds"]);
}

#[test]
fn everything_at_once() {
    confirm_all(FaultMix::All, 5);
}

/// Clusters of one to six nodes.
#[test]
fn any_size() {
    for seed in 0..10 {
        confirm(&any(seed), &Options::default()).unwrap_or_else(|message| panic!("{message}"));
    }
}

#[test]
fn data_nodes_zones_full_disks_and_users() {
    let confirm =
        |seed| confirm_grown(seed, None, &Options::default()).unwrap_or_else(|message| panic!("{message}"));
    assert_seen(
        &(0..12).flat_map(confirm).collect(),
        &[
            "a shard stops with the voters",
            "a shard is full",
            "a shard has no quorum",
            "a vital zone stops a shard",
            "a shard survives a zone",
            "a shard survives a node",
        ],
    );
}

#[test]
fn a_prediction_that_ignores_users_or_full_disks_is_caught() {
    for (withheld, code) in [(Withheld::Users, "NO_QUORUM"), (Withheld::FullDisks, "NO_SPACE")] {
        let mut found =
            (0..12).filter_map(|seed| confirm_grown(seed, Some(withheld), &Options::default()).err());
        assert!(
            found.any(|message| message.contains("predicted Served") && message.contains(code)),
            "{withheld:?}"
        );
    }
}

fn lab(nodes: u64) -> (Lab, NodeId) {
    let lab = Lab::new(7, nodes, &Options::default()).expect("a cluster starts");
    let leader = lab.leader().expect("it has a leader");
    (lab, leader)
}

fn plan(lab: &Lab, faults: &Faults, leader: Option<NodeId>) -> Plan {
    lab.case(faults, leader).plan().expect("the faults make sense")
}

fn may_lose(plan: &Plan, ack: Ack) -> bool {
    plan.losses.iter().any(|loss| loss.ack == ack && loss.possible)
}

fn write(lab: &mut Lab, node: NodeId, key: &str, ack: Ack) {
    let response = lab.call(node, Op::Command(put(key)), acknowledged(ack)).expect("no invariant breaks");
    response.result.expect("it is acknowledged");
}

fn is_there(lab: &mut Lab, node: NodeId, key: &str) -> bool {
    let strong = read(Read::Strong, SessionToken::default());
    let response = lab.call(node, get(key), strong).expect("no invariant breaks");
    response.found().expect("it is served")
}

/// A leader that is cut off acknowledges early writes alone for as long as predicted. These writes are lost and
/// listed, and no others.
#[test]
fn writes_that_a_cut_off_leader_acknowledged_alone_are_lost_and_listed() {
    let (mut lab, leader) = lab(3);
    write(&mut lab, leader, "opens", Ack::Leader);
    write(&mut lab, leader, "kept", Ack::Quorum);
    lab.run_ms(500).expect("no invariant breaks");
    let others = lab.nodes().clone().into_iter().filter(|node| *node != leader);
    let cut = others.map(|node| (node.min(leader), node.max(leader))).collect();
    let faults = Faults { cut, ..Faults::default() };
    let planned = plan(&lab, &faults, Some(leader));
    assert!(may_lose(&planned, Ack::Leader) && !may_lose(&planned, Ack::Quorum));
    lab.inflict(&faults);
    write(&mut lab, leader, "alone", Ack::Leader);
    lab.run_ms(6_000).expect("no invariant breaks");
    let next = lab.leader().expect("the others have a leader");
    assert!(planned.leaders.contains(&next));
    lab.mend().expect("it starts");
    lab.run_ms(5_000).expect("no invariant breaks");
    let listed = lab.lost_writes(next);
    let keys = |item: &LostItem| match item {
        LostItem::Write(write) => Some(write.key.clone()),
        _ => None,
    };
    assert_eq!(listed.iter().filter_map(keys).collect::<Vec<_>>(), [b"alone".to_vec()]);
    assert!(!is_there(&mut lab, next, "alone") && is_there(&mut lab, next, "kept"));
}

/// A write acknowledged by a majority is lost if the majority's disks are lost, and not if fewer are.
#[test]
fn writes_held_only_by_destroyed_disks_are_lost() {
    let (mut lab, leader) = lab(3);
    let away = *lab.nodes().iter().find(|node| **node != leader).expect("there are three");
    let links = lab.nodes().clone().into_iter().filter(|node| *node != away);
    let cut = links.map(|node| (node.min(away), node.max(away))).collect();
    lab.inflict(&Faults { cut, ..Faults::default() });
    write(&mut lab, leader, "by-two", Ack::Quorum);
    let others: Vec<NodeId> = lab.nodes().iter().copied().filter(|node| *node != away).collect();
    let one = Faults { destroyed: [others[0]].into(), ..Faults::default() };
    assert!(!may_lose(&plan(&lab, &one, None), Ack::Quorum));
    let both = Faults { destroyed: others.into_iter().collect(), ..Faults::default() };
    let planned = plan(&lab, &both, None);
    assert!(may_lose(&planned, Ack::Quorum) && !may_lose(&planned, Ack::All));
    assert_eq!(planned.budget.disks, None);
    lab.inflict(&both);
    lab.run_ms(6_000).expect("no invariant breaks");
    let eventual = read(Read::Eventual, SessionToken::default());
    let response = lab.call(away, get("by-two"), eventual).expect("no invariant breaks");
    assert_eq!(response.found(), Some(false), "nobody else had it");
}

/// The median latency of writes does not depend on a slow node as long as a majority exists without it. If a
/// majority needs the node, writes take as long as the node does.
#[test]
fn a_needed_slow_node_sets_the_latency_of_writes() {
    for (nodes, lost, needed) in [(3, 0, false), (3, 1, true), (5, 1, false), (5, 2, true)] {
        let (mut lab, leader) = lab(nodes);
        let mut others = lab.nodes().clone().into_iter().filter(|node| *node != leader);
        let slow = others.next().expect("there are others");
        let lost = others.take(lost).collect();
        let faults = Faults { slow: [(slow, 200)].into(), lost, ..Faults::default() };
        let outcome = lab.case(&faults, Some(leader)).outcome(leader, Operation::Write(Ack::Quorum));
        let Outcome::Served { added_ms_min, added_ms_max, .. } = outcome else { panic!("{outcome:?}") };
        assert_eq!((added_ms_min, added_ms_max), if needed { (200, 200) } else { (0, 0) });
        lab.inflict(&faults);
        lab.run_ms(3_000).expect("no invariant breaks");
        let mut took_ms = Vec::new();
        for number in 0..21 {
            let terms = acknowledged(Ack::Quorum);
            let response = lab.call(leader, Op::Command(put(&format!("k{number}"))), terms);
            took_ms.push(response.expect("no invariant breaks").after_us / 1_000);
        }
        took_ms.sort_unstable();
        let median_ms = took_ms[took_ms.len() / 2];
        assert!(
            (added_ms_min..added_ms_max + 30).contains(&median_ms),
            "{median_ms} ms, planned {outcome:?}"
        );
    }
}

/// Tests every operation on every running node, in a keyspace without a leader.
fn confirm_unled(contract: Contract, what: FaultMix, seed: u64) {
    const NEWS: &str = "news";
    let setup = draw(seed, 5, what);
    let mut lab = Lab::new(seed, setup.nodes, &Options::default()).expect("a cluster starts");
    lab.create("unled", contract).expect("it is created");
    let base = lab.call(NodeId(0), Op::Command(put("base")), acknowledged(Ack::Quorum));
    let known = base.expect("no invariant breaks").result.expect("it is written").receipt.session;
    lab.run_ms(1_000).expect("no invariant breaks");
    lab.inflict(&setup.faults);
    lab.run_ms(8_000).expect("no invariant breaks");
    let plan = lab.case(&setup.faults, None).plan().expect("the faults make sense");
    assert!(plan.leaders.is_empty() && plan.election_within_ms.is_none());
    // The writer is on the largest side, so nodes on other sides cannot know its write.
    let writer = plan.sides.first().and_then(|side| side.first()).copied();
    let news = writer.and_then(|node| {
        let response = lab.call(node, Op::Command(put(NEWS)), Terms::default()).expect("no invariant breaks");
        response.result.ok().map(|reply| reply.receipt.session)
    });
    lab.run_ms(6_000).expect("no invariant breaks");
    for node in plan.nodes.iter().filter(|node| !setup.faults.is_down(node.node)) {
        for answer in &node.answers {
            let beyond =
                writer.is_some_and(|writer| !plan.sides[0].contains(&node.node) && writer != node.node);
            let key = format!("{}/{}", node.node, answer.asked);
            let (op, terms) = match answer.asked {
                Operation::Write(ack) => (Op::Command(put(&key)), acknowledged(ack)),
                Operation::Strong => (get("base"), read(Read::Strong, SessionToken::default())),
                Operation::Eventual => (get("base"), read(Read::Eventual, SessionToken::default())),
                Operation::Causal => (get("base"), read(Read::Causal, known.clone())),
                Operation::CausalBeyond if beyond || plan.sides.len() == 1 => {
                    let Some(news) = &news else { continue };
                    (get(NEWS), read(Read::Causal, news.clone()))
                }
                Operation::Keyspaces => (Op::Catalog(CatalogOp::List), Terms::default()),
                _ => continue,
            };
            let response = lab.call(node.node, op, terms).expect("it is answered");
            let (after_ms, result) = (response.after_us / 1_000, &response.result);
            let why = format!("{contract:?} {setup:?} node {} {}: {result:?}", node.node, answer.asked);
            match &answer.outcome {
                Outcome::Served { added_ms_max, .. } => {
                    assert!(result.is_ok() && after_ms <= added_ms_max + 250, "{why}, after {after_ms} ms");
                    assert_ne!(response.found(), Some(false), "{why}");
                }
                Outcome::Refused { code, applied, within_ms } => {
                    let problem = result.as_ref().expect_err(&why);
                    assert_eq!(problem.code, *code, "{why}");
                    assert!(problem.applied == *applied || *applied == Applied::Unknown, "{why}");
                    assert!(within_ms.is_none_or(|ms| after_ms <= ms), "{why}, after {after_ms} ms");
                }
                Outcome::Depends { .. } => assert_eq!(answer.asked, Operation::Keyspaces, "{why}"),
                other => panic!("{why}, predicted {other:?}"),
            }
        }
    }
}

/// In a keyspace without a leader, a node serves requests alone, or with any majority that it reaches.
#[test]
fn keyspaces_that_nobody_leads() {
    let paxos = Contract { replication: Replication::Paxos, ..Contract::default() };
    let leaderless = Contract {
        replication: Replication::Leaderless,
        on_partition: OnPartition::Accept,
        ack: Ack::Leader,
        read: Read::Causal,
        ..Contract::default()
    };
    for contract in [paxos, leaderless] {
        for what in [FaultMix::Lost, FaultMix::Cut, FaultMix::Slow] {
            (0..4).for_each(|seed| confirm_unled(contract, what, seed));
        }
    }
}
