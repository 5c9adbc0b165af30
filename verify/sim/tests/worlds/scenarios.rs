//! Every scenario file runs: one seed of each, with a shortened duration.

use std::{path::Path, sync::Arc};

use sim::{Constraints, Cut, Options, run_seed, run_seeds, runner::RunnerOptions};

fn folder(name: &str) -> Vec<Arc<Constraints>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(name);
    let scenarios = Constraints::load_folder(&folder).unwrap_or_else(|error| panic!("{error}"));
    scenarios.into_iter().map(Arc::new).collect()
}

fn run_each(name: &str, chaos_ms: u64) {
    let scenarios = folder(name);
    let seeds = 0..scenarios.len() as u64;
    let cut = Cut { chaos_us_max: Some(chaos_ms * 1_000), ..Cut::default() };
    let options = Options { scenarios, cut, ..Options::default() };
    let summary = run_seeds(seeds.clone(), &options, RunnerOptions::default(), &|_| {});
    let failed: Vec<_> =
        summary.failed.iter().map(|(seed, f)| (options.scenario(*seed).name().to_owned(), f)).collect();
    assert!(summary.clean(), "{failed:#?} {:?}", summary.unknown);
    assert_eq!(summary.passed, seeds.end);
}

#[test]
fn fast_scenarios_run() {
    assert!(folder("fast").len() >= 20);
    run_each("fast", 2_000);
}

#[test]
fn degrade_scenarios_run() {
    run_each("degrade", 7_000);
}

#[test]
fn stream_scenarios_run() {
    run_each("streams", 1_000);
    run_each("spread", 1_000);
}

#[test]
fn across_scenarios_run() {
    run_each("across", 1_000);
}

#[test]
fn redis_scenarios_run() {
    run_each("redis", 1_000);
}

#[test]
fn thread_scenarios_run() {
    run_each("threads", 1_000);
}

#[test]
fn topology_scenarios_run() {
    run_each("topology", 2_000);
}

#[test]
fn placement_scenarios_run() {
    run_each("placement", 2_000);
}

#[test]
fn slow_scenarios_run() {
    assert!(folder("slow").len() >= 6);
    run_each("slow", 1_000);
}

/// The scenario without limits leads to the same worlds as no scenario.
#[test]
fn anything_is_any_world() {
    let anything = folder("fast").into_iter().find(|scenario| scenario.name() == "anything");
    let cut = Cut { chaos_us_max: Some(500_000), ..Cut::default() };
    let without = Options { cut: cut.clone(), ..Options::default() };
    let with = Options { scenarios: vec![anything.expect("it is there")], cut, ..Options::default() };
    assert_eq!(run_seed(3, &with).trace_hash, run_seed(3, &without).trace_hash);
}

/// An unknown name is rejected, and the message lists the existing names.
#[test]
fn scenarios_that_cannot_be_simulated_are_refused() {
    let refused = [
        (
            "[faults]\nkinds = [\"reset\"]",
            "\"reset\" is no fault of the simulator; there are power_loss, kill",
        ),
        ("[checkers]\nnames = [\"taste\"]", "there is no invariant \"taste\""),
        ("[checkers]\nnames = [\"family:taste\"]", "there are linearizability, transactions"),
        ("[workload]\nkeys = { from = 1, to = 500 }", "90 are the most"),
        (
            "[workload]\nkeys = { from = 1, to = 90 }\nvalue_bytes = [20000]\n[disk]\nsegment_kib = [512]",
            "one page",
        ),
        ("[workload]\nvalue_bytes = [30000]", "disk.segment_kib has to be 235 or more"),
        ("[workload]\nkeyspaces = { from = 1, to = 99 }", "names for 12"),
        ("[disk]\nidempotency_keys = [3]", "requires workload.kinds"),
        ("[cluster]\nclock_drift_ppm = [50000]", "list workload.kinds without \"locks\""),
        ("[cluster]\nclock_drift_ppm = [90000]", "50000 at most"),
        ("[faults]\nkinds = [\"add_node\", \"disk_loss\"]", "forgetful_disks cannot run beside joins"),
        ("[cluster]\nnodes = [7]\n[faults]\nkinds = [\"add_node\"]", "5 at most"),
        (
            "[workload]\nkinds = [\"leaderless\"]\n[faults]\nkinds = [\"replace_disk\"]",
            "leaderless cannot run beside lost_nodes",
        ),
        ("[[timeline]]\nstart_ms = 1\nfault = { kind = \"kill\", nodes = [0] }", "only draws faults"),
        ("[workload]\nside_by_side = true", "lacks these clients"),
        ("[swarm]\nfeatures = [\"moves\", \"degrade\"]", "\"degrade\" cannot run beside \"moves\""),
        ("[placement]", "requires cluster.nodes and faults.kinds"),
        ("[faults]\nkinds = [\"move_shard\"]", "require placement.replicas"),
        ("[cluster]\nnodes = [3]\n[placement]\nreplicas = [5]\n[faults]\nkinds = []", "exceeds the smallest"),
    ];
    for (text, said) in refused {
        let read = scenario::parse("bad", &format!("about = \"x\"\n{text}")).expect("it can be read");
        let message = Constraints::of(read).expect_err(text);
        assert!(message.starts_with("bad: ") && message.contains(said), "{message:?} lacks {said:?}");
    }
}
