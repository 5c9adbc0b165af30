//! Random schedules of ticks, deliveries, losses, copies, reorderings, disk completions, crashes and restarts.
//! After every step there is at most one leader per term, logs match, and no committed entry is lost. The same
//! schedule and seed print the same trace.

use crate::cluster::{Cluster, Setup};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use types::{NodeId, Role};

#[derive(Clone, Debug)]
pub enum Step {
    Tick(u64),
    Deliver(usize),
    Lose(usize),
    Copy(usize),
    Persist(u64),
    Propose(u64, usize),
    Read(u64),
    Crash(u64),
    CrashInstalling(u64),
    Start(u64),
    Checkpoint(u64),
    Transfer(u64, u64),
    Unreachable(u64, u64),
    Settle,
}

pub fn step(nodes: u64) -> impl Strategy<Value = Step> {
    let node = 0..nodes;
    prop_oneof![
        20 => node.clone().prop_map(Step::Tick),
        40 => any::<usize>().prop_map(Step::Deliver),
        6 => any::<usize>().prop_map(Step::Lose),
        4 => any::<usize>().prop_map(Step::Copy),
        25 => node.clone().prop_map(Step::Persist),
        10 => (node.clone(), 1..4_usize).prop_map(|(node, count)| Step::Propose(node, count)),
        3 => node.clone().prop_map(Step::Read),
        2 => node.clone().prop_map(Step::Crash),
        1 => node.clone().prop_map(Step::CrashInstalling),
        3 => node.clone().prop_map(Step::Start),
        6 => node.clone().prop_map(Step::Checkpoint),
        1 => (node.clone(), node.clone()).prop_map(|(from, to)| Step::Transfer(from, to)),
        1 => (node.clone(), node).prop_map(|(from, to)| Step::Unreachable(from, to)),
        1 => Just(Step::Settle),
    ]
}

pub fn setup(nodes: u64, seed: u64) -> Setup {
    Setup {
        nodes,
        founders: None,
        election_ticks: 4,
        heartbeat_ticks: 1,
        log_cache_bytes_max: 60,
        lagging_bytes_max: 200,
        unapplied_bytes_max: 2000,
        vote_refusal_ms: 20,
        seed,
        #[cfg(feature = "planted")]
        planted: None,
    }
}

/// Checks that reads include everything that was committed when they were requested.
#[derive(Default)]
pub struct Reads {
    asked: Vec<(u64, u64, u64)>,
}

impl Reads {
    pub fn check(&self, cluster: &mut Cluster) {
        for node in 0..cluster.setup.nodes {
            for (id, index) in std::mem::take(&mut cluster.members[node as usize].reads) {
                let boot = cluster.members[node as usize].boots;
                let asked = self.asked.iter().find(|(n, b, _)| *n == node && *b == boot * 1_000_000 + id);
                let (_, _, committed) = asked.expect("an answer to a read that was asked");
                assert!(
                    index >= *committed,
                    "node {node} answers a read at {index}, {committed} was committed"
                );
            }
        }
    }
}

fn run(setup: Setup, steps: &[Step]) -> Cluster {
    let mut cluster = Cluster::new(setup);
    let mut reads = Reads::default();
    for step in steps {
        apply(&mut cluster, &mut reads, step);
        reads.check(&mut cluster);
        cluster.assert_safe();
    }
    cluster
}

pub fn apply(cluster: &mut Cluster, reads: &mut Reads, step: &Step) {
    let pick =
        |cluster: &Cluster, at: usize| (!cluster.network.is_empty()).then(|| at % cluster.network.len());
    match *step {
        Step::Tick(node) => {
            cluster.tick(node);
        }
        Step::Deliver(at) => {
            if let Some(at) = pick(cluster, at) {
                let envelope = cluster.network.swap_remove(at);
                cluster.deliver(envelope).expect("correct peers are understood");
            }
        }
        Step::Lose(at) => {
            if let Some(at) = pick(cluster, at) {
                let lost = cluster.network.swap_remove(at);
                if lost.message.snapshot_index > 0 {
                    cluster.with(lost.from, |group| group.report_snapshot(NodeId(lost.to), false));
                }
            }
        }
        Step::Copy(at) => {
            if let Some(at) = pick(cluster, at) {
                let copy = cluster.network[at].clone();
                cluster.network.push(copy);
            }
        }
        Step::Persist(node) => {
            cluster.persist_one(node);
        }
        Step::Propose(node, count) => {
            if cluster.members[node as usize].group.is_some() {
                let serial = cluster.trace.len().to_string();
                let _ = cluster.propose(node, &vec![serial.as_str(); count]);
            }
        }
        Step::Read(node) => {
            let committed = cluster.committed.keys().next_back().copied().unwrap_or(0);
            let boot = cluster.members[node as usize].boots;
            // Recorded before the request, since a single node responds immediately.
            if let Some(Ok(id)) = cluster.read_index(node) {
                reads.asked.push((node, boot * 1_000_000 + id, committed));
            }
        }
        Step::Crash(node) => cluster.crash(node),
        Step::CrashInstalling(node) => {
            if cluster.members[node as usize].install.is_some() {
                cluster.crash_while_installing(node);
            }
        }
        Step::Start(node) => cluster.start(node),
        Step::Checkpoint(node) => cluster.checkpoint(node),
        Step::Transfer(from, to) => {
            cluster.with(from, |group| group.transfer_leader(NodeId(to)));
        }
        Step::Unreachable(from, to) => {
            cluster.with(from, |group| group.report_unreachable(NodeId(to)));
        }
        Step::Settle => cluster.settle(),
    }
}

/// Starts all nodes and delivers every message: a leader emerges, and all others catch up.
fn heal(cluster: &mut Cluster) {
    for node in 0..cluster.setup.nodes {
        cluster.start(node);
    }
    for _ in 0..200 {
        for node in 0..cluster.setup.nodes {
            cluster.tick(node);
            cluster.settle();
            if cluster.members[node as usize].wants_checkpoint {
                cluster.checkpoint(node);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn no_schedule_breaks_safety(
        seed in any::<u32>(),
        nodes in prop_oneof![Just(1_u64), Just(2), Just(3), Just(5)],
        steps in prop::collection::vec(step(5), 1..600),
    ) {
        let steps: Vec<Step> = steps.into_iter().map(|step| within(step, nodes)).collect();
        let mut cluster = run(setup(nodes, seed.into()), &steps);
        let again = run(setup(nodes, seed.into()), &steps);
        prop_assert!(cluster.trace == again.trace, "two runs from one seed differ");

        heal(&mut cluster);
        cluster.assert_safe();
        let statuses: Vec<_> = (0..nodes).map(|node| cluster.group(node).status()).collect();
        let leaders = statuses.iter().filter(|status| status.role == Role::Leader).count();
        prop_assert_eq!(leaders, 1, "{:#?}", statuses);
        let highest = cluster.committed.keys().next_back().copied().unwrap_or(0);
        for status in &statuses {
            prop_assert!(status.applied == status.last_index && status.applied >= highest, "{:#?}", statuses);
        }
    }
}

fn within(step: Step, nodes: u64) -> Step {
    match step {
        Step::Tick(node) => Step::Tick(node % nodes),
        Step::Persist(node) => Step::Persist(node % nodes),
        Step::Propose(node, count) => Step::Propose(node % nodes, count),
        Step::Read(node) => Step::Read(node % nodes),
        Step::Crash(node) => Step::Crash(node % nodes),
        Step::CrashInstalling(node) => Step::CrashInstalling(node % nodes),
        Step::Start(node) => Step::Start(node % nodes),
        Step::Checkpoint(node) => Step::Checkpoint(node % nodes),
        Step::Transfer(from, to) => Step::Transfer(from % nodes, to % nodes),
        Step::Unreachable(from, to) => Step::Unreachable(from % nodes, to % nodes),
        other => other,
    }
}

/// The schedules reach the rare situations that they are made for.
#[test]
fn schedules_reach_snapshots_crashes_and_several_leaders() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let (mut leaders, mut snapshots, mut reads) = (0, 0, 0);
    for seed in 0..40 {
        let steps = prop::collection::vec(step(3), 500).new_tree(&mut runner).unwrap().current();
        let mut cluster = run(setup(3, seed), &steps);
        heal(&mut cluster);
        leaders += cluster.leaders.len();
        snapshots += cluster.trace.matches("reset: Some").count();
        reads += cluster.trace.matches("read=").count();
    }
    assert!(leaders > 80 && snapshots > 10 && reads > 40, "{leaders} {snapshots} {reads}");
}

/// Thesis 3.4: timeouts differ between nodes and seeds, and depend only on the seed.
#[test]
fn election_timeouts_come_from_the_seed() {
    let campaign_tick = |seed: u64, node: u64| {
        let mut cluster = Cluster::new(Setup { seed, ..Setup::default() });
        let mut ticks = 0;
        while cluster.group(node).status().role == Role::Follower {
            cluster.tick(node);
            ticks += 1;
        }
        ticks
    };
    let draw = || -> Vec<u64> { (0..30).map(|i| campaign_tick(i / 3, i % 3)).collect() };
    let drawn = draw();
    assert_eq!(drawn, draw());
    assert!(drawn.iter().all(|ticks| (10..20).contains(ticks)));
    assert!((10..20).all(|ticks| drawn.contains(&ticks)), "{drawn:?}");
}
