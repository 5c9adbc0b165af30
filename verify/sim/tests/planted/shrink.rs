//! A failing run is reduced, the result can be replayed, and omitted invariants are not reported.
//!
//! `cargo test --profile sim -p sim --features planted --test planted shrink::`

use sim::{Options, Verdict, run_seed, run_seeds, runner::RunnerOptions, shrink};
use types::Planted;

fn failing() -> (u64, Options, sim::Failure) {
    let options = Options { planted: Some(Planted::AckBeforeFsync), ..Options::default() };
    let extras = RunnerOptions { stop_at_violation: true, ..RunnerOptions::default() };
    let mut summary = run_seeds(0..100, &options, extras, &|_| {});
    let (seed, failure) = summary.failed.remove(0);
    (seed, options, failure)
}

#[test]
fn a_shrunk_failure_is_smaller_and_replays() {
    let (seed, options, failure) = failing();
    let shrunk = shrink::shrink(seed, &options, &failure);
    assert!(shrunk.runs <= shrink::RUNS_MAX);
    assert_eq!(shrunk.failure.invariant, failure.invariant);
    assert!(shrunk.faults.len() <= shrunk.faults_before);
    assert!(!shrunk.options.cut.is_nothing(), "nothing could be left out of seed {seed}: {shrunk:#?}");
    for _ in 0..2 {
        assert_eq!(run_seed(seed, &shrunk.options).verdict, Verdict::Failed(shrunk.failure.clone()));
    }
}

#[test]
fn invariants_that_are_left_out_are_not_reported() {
    let (seed, mut options, failure) = failing();
    options.left_out.leave_out(failure.invariant).expect("it is one of ours");
    match run_seed(seed, &options).verdict {
        Verdict::Failed(other) => assert_ne!(other.invariant, failure.invariant),
        verdict => assert_eq!(verdict, Verdict::Passed),
    }
    options.left_out.leave_out("family:durability").expect("there is one");
    if let Verdict::Failed(other) = run_seed(seed, &options).verdict {
        assert_ne!(other.invariant, "promises_are_durable");
    }
}
