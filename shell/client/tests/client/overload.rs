//! Hundreds of simulated overloads and outages: retries must neither keep an overload alive nor add much load to an
//! outage.

use std::time::Duration;

use quorate::{Settings, policy::BreakerSettings};

use crate::world::{Clients, Plan, Second, SimulationResults, TemporaryFault, run};

const SEEDS: u64 = 100;
const FROM: usize = 5;
const TO: usize = 10;

fn seen(seed: u64, clients: Clients, trouble: TemporaryFault, seconds: usize) -> SimulationResults {
    let settings = Settings::default();
    run(Plan { seed, clients, settings, trouble, load_percent: 70, from: FROM, to: TO, seconds })
}

/// Percentage of the calls in these seconds that succeeded within a second.
fn prompt_percent(seen: &SimulationResults, seconds: std::ops::Range<usize>) -> u32 {
    let seconds = &seen.seconds[seconds];
    let prompt: u32 = seconds.iter().map(|second| second.prompt).sum();
    prompt * 100 / seconds.iter().map(|second| second.calls).sum::<u32>()
}

/// Nodes are ten times slower for five seconds. Half a minute later naive clients still get almost no responses,
/// since the nodes work on requests whose clients have given up (Bronson et al. 2021, "Metastable failures in
/// distributed systems").
#[test]
fn naive_retries_keep_an_overload_alive() {
    for seed in 0..20 {
        let seen = seen(seed, Clients::Naive, TemporaryFault::Slow(10), TO + 32);
        assert!(prompt_percent(&seen, 0..FROM) >= 99, "seed {seed}: well before");
        let later = prompt_percent(&seen, TO + 20..TO + 30);
        assert!(later < 20, "seed {seed}: {later} % are answered");
    }
}

#[test]
fn with_the_defaults_it_is_over_within_seconds() {
    for seed in 0..SEEDS {
        let seen = seen(seed, Clients::Policies, TemporaryFault::Slow(10), TO + 8);
        let later = prompt_percent(&seen, TO + 5..TO + 7);
        assert!(later >= 95, "seed {seed}: {later} % are answered");
    }
}

/// Whether nodes reject requests, are silent or slow, there are fewer than 1.2 requests per call, and breakers stay
/// open for their full time.
#[test]
fn an_outage_is_not_made_worse_and_breakers_do_not_flap() {
    for seed in 0..SEEDS {
        let trouble = [TemporaryFault::AllDown, TemporaryFault::Silent][seed as usize % 2];
        let seen = seen(seed, Clients::Policies, trouble, TO + 3);
        let during = &seen.seconds[FROM..TO];
        let sum_of = |of: fn(&Second) -> u32| during.iter().map(of).sum::<u32>();
        let (calls, requests) = (sum_of(|second| second.calls), sum_of(|second| second.requests));
        assert!(requests * 10 <= calls * 12, "seed {seed}: {requests} requests for {calls} calls");
        assert!(!seen.openings.is_empty(), "seed {seed}: nobody noticed");
        for (who, openings) in &seen.openings {
            let least = openings.windows(2).map(|pair| pair[1] - pair[0]).min().unwrap_or(Duration::MAX);
            assert!(
                least >= BreakerSettings::default().open_for,
                "seed {seed}: {who:?} opened again after {least:?}"
            );
        }
    }
}

/// One of three nodes pauses for 400 ms every two seconds. Even the slowest of a thousand reads is not affected, at
/// the cost of a few more requests.
#[test]
fn hedges_cut_the_tail() {
    let mut without = Settings::default();
    without.hedge = None;
    let (mut slow, mut fast) = (Duration::ZERO, Duration::ZERO);
    for seed in 0..20 {
        let see = |settings| {
            let (clients, trouble) = (Clients::Policies, TemporaryFault::Stumbling(400, 2_000));
            run(Plan { seed, clients, settings, trouble, load_percent: 20, from: FROM, to: 30, seconds: 31 })
        };
        slow += see(without).read_took(0.999);
        let hedged = see(Settings::default());
        fast += hedged.read_took(0.999);
        assert!(hedged.requests_per_call() < 1.07, "seed {seed}: {}", hedged.requests_per_call());
    }
    assert!(slow > fast * 4, "{:?} without hedges, {:?} with them", slow / 20, fast / 20);
}

/// One of three nodes cannot be reached, and then hangs. Its share of the calls goes to the others, although the
/// budget would not suffice for retries of all of them.
#[test]
fn a_bad_node_is_left_alone() {
    for seed in 0..20 {
        let (clients, settings, from) = (Clients::Policies, Settings::default(), FROM);
        for trouble in [TemporaryFault::OneDown, TemporaryFault::Stumbling(20_000, 60_000)] {
            let seen =
                run(Plan { seed, clients, settings, trouble, load_percent: 40, from, to: 25, seconds: 26 });
            let percent = prompt_percent(&seen, from..25);
            assert!(percent >= 98, "seed {seed}: {trouble:?}: {percent} % are answered");
        }
    }
}
