//! Reduces a failing run before a person reads it: a shorter time, fewer kinds of work, fewer clients and fewer
//! faults, as long as the same invariant breaks. A world of a swarm loses features instead, so that a
//! scenario file and the seed describe the result.
//!
//! The search is limited to [`RUNS_MAX`] runs, so its result need not be the smallest. The result was really run,
//! and its options replay it byte for byte.

use std::{collections::BTreeSet, sync::Arc};

use scenario::{Kind, swarm::Swarm};

use crate::world::{
    Options,
    dice::Dice,
    failure::{Failure, Verdict},
    injection::{FaultNumbers, InjectedFault},
    plan::{MS, Plan},
    runner::run_seed,
};

/// Number of runs that the search for one seed may take.
pub const RUNS_MAX: u32 = 64;
/// Shortest time with faults that is tried, in microseconds.
const CHAOS_US_MIN: u64 = 100 * MS;

/// The smallest failing run that was found.
#[derive(Debug)]
pub struct SmallestFailure {
    /// The seed.
    pub seed: u64,
    /// Options that reproduce the run.
    pub options: Options,
    /// The failure.
    pub failure: Failure,
    /// The remaining faults.
    pub faults: Vec<InjectedFault>,
    /// Number of faults before shrinking.
    pub faults_before: usize,
    /// Number of runs that the search took.
    pub runs: u32,
}

/// Searches for a smaller run that breaks the same invariant.
pub fn shrink(seed: u64, options: &Options, failure: &Failure) -> SmallestFailure {
    let mut search = Search {
        shrunk: SmallestFailure {
            seed,
            options: Options { keep_trace: false, untraced: true, until: None, ..options.clone() },
            failure: failure.clone(),
            faults: Vec::new(),
            faults_before: 0,
            runs: 0,
        },
    };
    if !search.try_with(|_| {}) {
        // A run that ended in a panic reports no faults, and a run that differs each time cannot be shrunk.
        return search.shrunk;
    }
    search.shrunk.faults_before = search.shrunk.faults.len();
    if let Some(swarm) = search.plan().swarm {
        search.fewer_features(Swarm {
            features: swarm.features,
            exact: true,
            further_promotions: swarm.further_promotions,
            weeks: swarm.weeks,
        });
        return search.shrunk;
    }
    search.shorten();
    search.idle();
    search.fewer_clients();
    search.fewer_faults();
    search.shrunk
}

struct Search {
    shrunk: SmallestFailure,
}

impl Search {
    /// Tries a change, and keeps it if the same invariant breaks.
    fn try_with(&mut self, change: impl FnOnce(&mut Options)) -> bool {
        if self.shrunk.runs == RUNS_MAX {
            return false;
        }
        self.shrunk.runs += 1;
        let mut options = self.shrunk.options.clone();
        change(&mut options);
        let outcome = run_seed(self.shrunk.seed, &options);
        match outcome.verdict {
            Verdict::Failed(failure) if failure.invariant == self.shrunk.failure.invariant => {
                self.shrunk.options = options;
                self.shrunk.failure = failure;
                self.shrunk.faults = outcome.faults;
                true
            }
            _ => false,
        }
    }

    fn plan(&self) -> Plan {
        let (seed, options) = (self.shrunk.seed, &self.shrunk.options);
        let mut plan = Plan::draw(&mut Dice::new(seed), &options.scenario(seed));
        options.cut.apply(&mut plan);
        plan
    }

    fn fewer_features(&mut self, mut kept: Swarm) {
        let scenario = self.shrunk.options.scenario(self.shrunk.seed);
        let only = |swarm: &Swarm| vec![Arc::new(scenario.with_swarm(swarm.clone()))];
        self.shrunk.options.scenarios = only(&kept);
        loop {
            let before = kept.clone();
            for feature in before.features.iter().rev() {
                let mut fewer = kept.clone();
                fewer.features.retain(|other| !other.with_needs().contains(feature));
                if fewer != kept && self.try_with(|options| options.scenarios = only(&fewer)) {
                    kept = fewer;
                }
            }
            if kept == before {
                return;
            }
        }
    }

    fn shorten(&mut self) {
        let mut chaos_us = self.plan().chaos_us / 2;
        while chaos_us >= CHAOS_US_MIN {
            // The command line takes this time in whole milliseconds.
            let whole_us = chaos_us / MS * MS;
            if !self.try_with(|options| options.cut.chaos_us_max = Some(whole_us)) {
                return;
            }
            chaos_us /= 2;
        }
    }

    fn idle(&mut self) {
        let idle = self.plan().idle;
        for kind in Kind::ALL.into_iter().filter(|kind| !idle.contains(kind)) {
            self.try_with(|options| {
                options.cut.idle.insert(kind);
            });
        }
    }

    fn fewer_clients(&mut self) {
        let all = self.plan().clients;
        let fewer: BTreeSet<u64> =
            [1, 2, all / 2].into_iter().filter(|fewer| (1..all).contains(fewer)).collect();
        for clients in fewer {
            if self.try_with(|options| options.cut.clients_max = Some(clients)) {
                return;
            }
        }
    }

    fn fewer_faults(&mut self) {
        if self.keep_faults(&[]) {
            return;
        }
        let mut kept: Vec<u64> = self.shrunk.faults.iter().map(|fault| fault.number).collect();
        // A fault that was drawn but impossible may still have had an effect; usually it had none.
        self.keep_faults(&kept);
        let mut part = kept.len().div_ceil(2);
        while part > 0 && kept.len() > 1 && self.shrunk.runs < RUNS_MAX {
            let mut from = 0;
            while from < kept.len() {
                let rest = [&kept[..from], &kept[(from + part).min(kept.len())..]].concat();
                if self.keep_faults(&rest) {
                    kept = rest;
                } else {
                    from += part;
                }
            }
            part /= 2;
        }
    }

    fn keep_faults(&mut self, kept: &[u64]) -> bool {
        self.try_with(|options| options.skip_faults = FaultNumbers::all_but(kept))
    }
}
