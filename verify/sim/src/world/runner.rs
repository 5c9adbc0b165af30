//! Runs many seeds on all cores. Each world belongs to one thread; only results are shared.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    panic::{self, AssertUnwindSafe, PanicHookInfo},
    sync::{
        Mutex, Once,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{
    checks::invariants::is_left_out,
    world::{
        Options, Outcome, World,
        counts::Counts,
        failure::{Failure, Promise, Verdict, Violation},
    },
};

thread_local! {
    /// Message of the last panic in the code under test. `None` while no world runs on this thread.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Result of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// Number of seeds that passed.
    pub passed: u64,
    /// Seeds that failed, each with its failure.
    pub failed: Vec<(u64, Failure)>,
    /// Seeds that a checker gave up on, each with the reason.
    pub unknown: Vec<(u64, String)>,
    /// [`Outcome::digest`] of each seed, if asked for.
    pub digests: BTreeMap<u64, u128>,
    /// Figures of all seeds together.
    pub counts: Counts,
    /// Duration of the run.
    pub elapsed: Duration,
}

impl Summary {
    /// Returns the number of seeds.
    pub fn seeds(&self) -> u64 {
        self.passed + self.failed.len() as u64 + self.unknown.len() as u64
    }

    /// Returns the marks in the code that no seed passed.
    pub fn marks_missed(&self) -> Vec<&'static str> {
        types::marks::MARKS
            .iter()
            .map(|(mark, _)| *mark)
            .filter(|mark| !self.counts.marks.contains_key(mark))
            .collect()
    }

    /// Whether every seed passed.
    pub fn clean(&self) -> bool {
        self.failed.is_empty() && self.unknown.is_empty()
    }
}

/// Options of [`run_seeds`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunnerOptions {
    /// Run every seed twice and compare the traces.
    pub twice: bool,
    /// Keep a digest of each seed's trace.
    pub digests: bool,
    /// Start no further seeds after a seed has broken a safety invariant.
    pub stop_at_violation: bool,
}

/// Runs one seed. A panic in the code under test counts as a failure of the seed.
pub fn run_seed(seed: u64, options: &Options) -> Outcome {
    quiet_panics();
    PANIC.set(Some(String::new()));
    let mut world = World::new(seed, options);
    let ran = panic::catch_unwind(AssertUnwindSafe(|| world.verdict()));
    let verdict = ran.unwrap_or_else(|_| {
        let said = PANIC.replace(Some(String::new())).unwrap_or_default();
        // A panic ends the world even if it leaves this invariant out.
        if is_left_out("no_panic") {
            Verdict::Stopped
        } else {
            world.failed(Violation::crash("no_panic", said))
        }
    });
    let outcome = world.outcome(seed, verdict);
    // Dropping the world may panic again, which adds nothing to the report.
    drop(panic::catch_unwind(AssertUnwindSafe(|| drop(world))));
    PANIC.set(None);
    outcome
}

/// Runs seeds on all cores. Calls `progress` with the outcome of each.
pub fn run_seeds(
    seeds: impl Iterator<Item = u64> + Send,
    options: &Options,
    extras: RunnerOptions,
    progress: &(dyn Fn(&Outcome) + Sync),
) -> Summary {
    let started = Instant::now();
    let options = &Options { untraced: !extras.twice && !extras.digests, ..options.clone() };
    let seeds = Mutex::new(seeds);
    let stop = AtomicBool::new(false);
    let summary = Mutex::new(Summary::default());
    let threads = thread::available_parallelism().map_or(1, |cores| cores.get());
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let Some(seed) = seeds.lock().expect("no thread panics with the lock").next() else {
                        return;
                    };
                    let mut outcome = run_seed(seed, options);
                    if extras.twice && run_seed(seed, options).trace_hash != outcome.trace_hash {
                        outcome.verdict = Verdict::Failed(differs(&outcome.counts));
                    }
                    let violated =
                        matches!(&outcome.verdict, Verdict::Failed(f) if f.promise == Promise::Safety);
                    let mut summary = summary.lock().expect("no thread panics with the lock");
                    if extras.digests {
                        summary.digests.insert(seed, outcome.digest);
                    }
                    progress(&outcome);
                    summary.add(outcome);
                    if violated && extras.stop_at_violation {
                        stop.store(true, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let mut summary = summary.into_inner().expect("no thread panics with the lock");
    summary.failed.sort_by_key(|(seed, _)| *seed);
    summary.unknown.sort();
    summary.elapsed = started.elapsed();
    summary
}

impl Summary {
    /// Adds the result of later seeds.
    pub(crate) fn merge(&mut self, later: Summary) {
        self.passed += later.passed;
        self.failed.extend(later.failed);
        self.unknown.extend(later.unknown);
        self.digests.extend(later.digests);
        self.counts.merge(&later.counts);
        self.elapsed += later.elapsed;
    }

    fn add(&mut self, outcome: Outcome) {
        self.counts.merge(&outcome.counts);
        match outcome.verdict {
            Verdict::Passed | Verdict::Stopped => self.passed += 1,
            Verdict::Failed(failure) => self.failed.push((outcome.seed, failure)),
            Verdict::Unknown(reason) => self.unknown.push((outcome.seed, reason)),
        }
    }
}

fn differs(counts: &Counts) -> Failure {
    Failure {
        promise: Promise::Crash,
        invariant: "two_runs_are_equal",
        message: "a second run gave another trace; the test `meta` shows the first line that differs".into(),
        step: counts.events,
        time_us: counts.simulated_us,
    }
}

/// Keeps the messages of panics inside worlds for the report, instead of printing them.
fn quiet_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let inside = PANIC.with_borrow_mut(|said| match said {
                Some(said) => {
                    *said = describe(info);
                    true
                }
                None => false,
            });
            if !inside {
                usual(info);
            }
        }));
    });
}

fn describe(info: &PanicHookInfo<'_>) -> String {
    let message = info.payload_as_str().unwrap_or("a panic without a message");
    match info.location() {
        Some(place) => format!("{message} (at {}:{})", place.file(), place.line()),
        None => message.to_string(),
    }
}
