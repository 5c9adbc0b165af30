//! Invariants of one call with all its attempts and policies, whatever the nodes do.

use std::time::Duration;

use fastrand::Rng;
use quorate::{
    Applied,
    policy::{Call, Failure, Fault, Policies, Repeat, Settings, Step},
};

const NODES: usize = 3;
const CALLS: u64 = 400;
const FAULTS: [Fault; 6] = [
    Fault::Unreachable,
    Fault::Silent,
    Fault::Unavailable,
    Fault::Overloaded,
    Fault::Temporary,
    Fault::Final,
];

/// A running attempt with its end time and result. The flag says whether the change was applied.
struct Flight {
    number: u32,
    ends: Duration,
    result: Result<(), Failure>,
    happened: bool,
}

fn fly(dice: &mut Rng, number: u32, now: Duration, wait: Duration, health: u8) -> Flight {
    let ends = now + Duration::from_millis(dice.u64(0..50)).min(wait);
    if dice.u8(..100) < health {
        return Flight { number, ends, result: Ok(()), happened: true };
    }
    let fault = FAULTS[dice.usize(..FAULTS.len())];
    let ends = if fault == Fault::Silent { now + wait } else { ends };
    // Without a response the change may have been applied or not.
    let unknown = fault == Fault::Silent || fault != Fault::Unreachable && dice.bool();
    let applied = if unknown { Applied::Unknown } else { Applied::NotApplied };
    let retry_after = dice.bool().then_some(Duration::from_millis(500));
    let result = Err(Failure { applied, retry_after, ..Failure::not_applied(fault) });
    Flight { number, ends, result, happened: unknown && dice.bool() }
}

/// Runs hundreds of calls one after another.
fn life(seed: u64) {
    let mut dice = Rng::with_seed(seed);
    let health = dice.u8(0..=100);
    let mut policies = Policies::new(Settings::default(), NODES, 1);
    let mut now = Duration::ZERO;
    for _ in 0..CALLS {
        now += Duration::from_millis(dice.u64(0..100));
        let repeat = [Repeat::Read, Repeat::Keyed, Repeat::Once][dice.usize(..3)];
        let deadline = now + Duration::from_millis(dice.u64(1..10_000));
        let mut call: Call<()> = Call::new(&mut policies, now, deadline - now, repeat, 0);
        let (mut flights, mut happened, mut unsure): (Vec<Flight>, bool, bool) = (Vec::new(), false, false);
        loop {
            match call.poll(&mut policies, now, dice.f64()) {
                Step::Send(attempt) => {
                    assert!(now + attempt.wait <= deadline, "seed {seed}: nobody waits for that any more");
                    assert!(repeat == Repeat::Read || flights.is_empty(), "seed {seed}: two writes at once");
                    assert!(repeat != Repeat::Once || !unsure, "seed {seed}: perhaps done twice");
                    let flight = fly(&mut dice, attempt.number, now, attempt.wait, health);
                    happened |= flight.happened;
                    flights.push(flight);
                }
                Step::Wait(until) | Step::Queue(until) => {
                    let next = flights.iter().enumerate().min_by_key(|(_, flight)| flight.ends);
                    let Some(at) = next.filter(|(_, flight)| flight.ends <= until).map(|(at, _)| at) else {
                        assert!(until > now, "seed {seed}: time stands still");
                        now = until;
                        continue;
                    };
                    let flight = flights.remove(at);
                    now = now.max(flight.ends);
                    match flight.result {
                        Ok(()) => {
                            call.on_answer(&mut policies, now, flight.number);
                            break;
                        }
                        Err(failure) => {
                            unsure |= failure.applied != Applied::NotApplied;
                            call.on_failure(&mut policies, now, flight.number, failure, (), dice.f64());
                        }
                    }
                }
                Step::End(ending) => {
                    assert!(now <= deadline, "seed {seed}: late");
                    let reported = ending.applied;
                    assert!(
                        repeat == Repeat::Read || !happened || reported != Applied::NotApplied,
                        "seed {seed}: hidden"
                    );
                    break;
                }
            }
        }
        call.close(&mut policies, now);
        assert_eq!(policies.bulkhead(0).inside(), 0, "seed {seed}: somebody is still inside");
    }
    let counters = policies.counters();
    let settings = policies.settings();
    assert!(
        counters.retries <= CALLS * u64::from(settings.retry_percent) / 100 + u64::from(settings.retry_burst),
        "seed {seed}: {counters:?}"
    );
    assert!(counters.hedges <= CALLS * 5 / 100 + 50, "seed {seed}: {counters:?}");
    assert!(
        counters.requests <= counters.calls + counters.retries + counters.hedges,
        "seed {seed}: {counters:?}"
    );
}

#[test]
fn a_call_keeps_its_promises_whatever_nodes_do() {
    (0..500).for_each(life);
}
