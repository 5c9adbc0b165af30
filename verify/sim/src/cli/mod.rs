//! The command line of the simulator.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, IsTerminal},
    ops::Range,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, OnceLock},
};

use clap::Parser;
use indicatif::{ProgressBar, ProgressStyle};
use scenario::Kind;

use crate::{
    checks::invariants::OmittedInvariants,
    lab,
    world::{
        Options, Outcome, StopPoint,
        constrain::{Constraints, Cut},
        dice::Dice,
        failure::{Failure, Verdict},
        injection::FaultNumbers,
        runner::{RunnerOptions, Summary, run_seed, run_seeds},
        shrink::shrink,
    },
};

mod lists;
mod parse;
mod record;
mod report;

/// Number of failing seeds that are shrunk. Further failures are reported without shrinking.
const SHRUNK_MAX: usize = 3;
/// Number of seeds after which the missing pairs are chosen again.
const ROUND_SEEDS: usize = 20;
/// Number of seeds before the first such choice. They reach the common pairs by themselves.
const UNAIMED_SEEDS: u64 = 100;

/// Runs many simulated clusters, each from one seed, and checks every invariant.
#[derive(Debug, Parser)]
#[command(name = "sim")]
struct Arguments {
    /// Seeds to run: `FROM..TO`, without TO.
    #[arg(long, value_name = "FROM..TO", value_parser = parse::seeds, default_value = "0..100")]
    seeds: Range<u64>,
    /// Run only this seed, and print where it fails.
    #[arg(long, value_name = "SEED", conflicts_with = "seeds")]
    replay: Option<u64>,
    /// Run only worlds that this scenario allows.
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,
    /// Run the worlds of all scenarios in this folder, in order of the scenarios' names.
    #[arg(long, value_name = "FOLDER", conflicts_with = "scenario")]
    scenarios: Option<PathBuf>,
    /// Print the scenarios of --scenarios, or of this source tree, each with its description.
    #[arg(long)]
    list: bool,
    /// Print all invariants by family, with their meanings.
    #[arg(long)]
    list_checkers: bool,
    /// Print all faults by family, with their effects.
    #[arg(long)]
    list_faults: bool,
    /// Leave out an invariant, or a family of invariants as `family:sessions`. Can be repeated.
    #[arg(long, value_name = "NAME")]
    without: Vec<String>,
    /// With --replay: write all events, including every message, to this file.
    #[arg(long, value_name = "FILE", requires = "replay")]
    trace: Option<PathBuf>,
    /// With --replay: stop before the event with this number (`12345`), before this virtual time (`2.5s`), or after
    /// the first line of the trace that contains this text.
    #[arg(long, value_name = "STEP|TIME|TEXT", value_parser = parse::until, requires = "replay")]
    until: Option<StopPoint>,
    /// Leave out the faults with these numbers, for instance `3,7-20,31-`.
    #[arg(long, value_name = "NUMBERS")]
    skip_faults: Option<FaultNumbers>,
    /// Largest number of ordinary clients.
    #[arg(long, value_name = "COUNT")]
    clients: Option<u64>,
    /// Kinds of operation that clients leave out, with the names that they have in a scenario's `workload.kinds`.
    #[arg(long, value_name = "KINDS", value_parser = parse::kind, value_delimiter = ',')]
    idle: Vec<Kind>,
    /// Longest time with faults, in milliseconds of virtual time.
    #[arg(long, value_name = "MS")]
    chaos_ms: Option<u64>,
    /// Report failing seeds without a search for smaller runs with the same failure.
    #[arg(long)]
    no_shrink: bool,
    /// Fail also if the run did not pass every mark in the core's code that this file lists, one a line. Without a
    /// file: every mark.
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    require_marks: Option<Option<PathBuf>>,
    /// With a swarm: print the table of the pairs of features that have overlapped.
    #[arg(long, requires = "scenario", conflicts_with_all = ["replay", "json"])]
    pairs: bool,
    /// With --pairs: give later seeds the missing pairs, and fail if a pair has neither an overlap nor an exclusion.
    #[arg(long, requires = "pairs")]
    require_pairs: bool,
    /// With --pairs: append each seed's result to this file. Seeds that have passed there do not run again, and their
    /// pairs count.
    #[arg(long, value_name = "FILE", requires = "pairs")]
    record: Option<PathBuf>,
    /// Run experiments instead of random worlds: compare the planner's predictions with the cluster's behaviour,
    /// two experiments for each seed.
    #[arg(long, conflicts_with_all = ["replay", "meta", "json"])]
    plans: bool,
    /// Run every seed twice and compare the traces.
    #[arg(long)]
    meta: bool,
    /// Write a digest of each seed's trace to this file. Builds that behave alike write equal files: renamed
    /// identifiers and reworded messages change no digest.
    #[arg(long, value_name = "FILE", conflicts_with = "replay")]
    digests: Option<PathBuf>,
    /// Check only results that clients can see, not the promises between nodes.
    #[arg(long)]
    outcomes_only: bool,
    /// Start members that lost acknowledged data at once, which is forbidden in production: data is lost then.
    #[arg(long)]
    forgetful_return_at_once: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    json: bool,
    /// Run with this deliberate bug.
    #[cfg(feature = "planted")]
    #[arg(long, value_name = "BUG", value_parser = parse::planted)]
    planted: Option<types::Planted>,
    /// Succeed only if a seed breaks a safety invariant.
    #[cfg(feature = "planted")]
    #[arg(long, requires = "planted")]
    expect_caught: bool,
}

impl Arguments {
    /// Returns the marks that the run has to pass.
    fn required_marks(&self) -> Result<Vec<&'static str>, String> {
        match &self.require_marks {
            None => Ok(Vec::new()),
            Some(None) => Ok(types::marks::MARKS.iter().map(|(mark, _)| *mark).collect()),
            Some(Some(file)) => {
                let text =
                    fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
                parse::marks(&text).map_err(|error| format!("{}: {error}", file.display()))
            }
        }
    }

    fn options(&self) -> Result<Options, String> {
        let scenarios = match (&self.scenario, &self.scenarios) {
            (Some(file), _) => vec![Constraints::load(file)?],
            (None, Some(folder)) => Constraints::load_folder(folder)?,
            (None, None) => Vec::new(),
        };
        if self.pairs && scenarios.iter().any(|scenario| scenario.swarm().is_none()) {
            return Err("--pairs needs a scenario with the table [swarm]".into());
        }
        let mut left_out = OmittedInvariants::NOTHING;
        for name in &self.without {
            left_out.leave_out(name)?;
        }
        Ok(Options {
            forgetful_return_at_once: self.forgetful_return_at_once,
            keep_trace: self.trace.is_some(),
            untraced: false,
            until: self.until.clone(),
            outcomes_only: self.outcomes_only,
            scenarios: scenarios.into_iter().map(Arc::new).collect(),
            left_out,
            cut: Cut {
                clients_max: self.clients,
                chaos_us_max: self.chaos_ms.map(|ms| ms * crate::world::plan::MS),
                idle: self.idle.iter().copied().collect(),
            },
            skip_faults: self.skip_faults.clone().unwrap_or_default(),
            #[cfg(feature = "planted")]
            planted: self.planted,
        })
    }

    #[cfg(feature = "planted")]
    fn expect_caught(&self) -> bool {
        self.expect_caught
    }

    #[cfg(not(feature = "planted"))]
    fn expect_caught(&self) -> bool {
        false
    }
}

/// Runs the simulator as the command line says.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let ended = arguments.options().and_then(|options| match arguments.replay {
        _ if arguments.list_checkers => {
            lists::checkers();
            Ok(ExitCode::SUCCESS)
        }
        _ if arguments.list_faults => {
            lists::faults();
            Ok(ExitCode::SUCCESS)
        }
        _ if arguments.list => list(&arguments).map(|()| ExitCode::SUCCESS),
        _ if arguments.plans => Ok(plans(&arguments.seeds, &options)),
        Some(seed) => replay(seed, &options, &arguments).map_err(|error| error.to_string()),
        None => arguments.required_marks().map(|marks| many(&arguments, &options, &marks)),
    });
    ended.unwrap_or_else(|error| {
        eprintln!("sim: {error}");
        ExitCode::FAILURE
    })
}

/// All folders of scenarios in this source tree, in alphabetical order.
fn scenario_folders() -> Result<Vec<PathBuf>, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let entries = fs::read_dir(&root).and_then(|entries| entries.collect::<io::Result<Vec<_>>>());
    let entries = entries.map_err(|error| format!("{}: {error}; pass --scenarios", root.display()))?;
    let mut folders: Vec<_> = entries.iter().map(fs::DirEntry::path).filter(|path| path.is_dir()).collect();
    folders.sort();
    Ok(folders)
}

fn list(arguments: &Arguments) -> Result<(), String> {
    let folders = match (&arguments.scenario, &arguments.scenarios) {
        (Some(file), _) => return Constraints::load(file).map(|scenario| report::scenario(&scenario)),
        (None, Some(folder)) => vec![folder.clone()],
        (None, None) => scenario_folders()?,
    };
    for folder in folders {
        println!("{}", folder.display());
        Constraints::load_folder(&folder)?.iter().for_each(report::scenario);
    }
    Ok(())
}

/// Runs experiments that test the planner's predictions.
fn plans(seeds: &Range<u64>, options: &Options) -> ExitCode {
    let (mut counts, mut failed) = (lab::MatchCounts::new(), 0);
    let both = |seed| {
        [lab::confirm(&lab::any(seed), options), lab::confirm_grown(seed, None, options)]
            .map(|result| (seed, result))
    };
    for (seed, result) in seeds.clone().flat_map(both) {
        match result {
            Ok(confirmed) => {
                confirmed.into_iter().for_each(|(kind, more)| *counts.entry(kind).or_default() += more)
            }
            Err(reason) => {
                failed += 1;
                println!("seed {seed} FAILED: {reason}");
            }
        }
    }
    for (kind, count) in &counts {
        println!("  {count:>10} {kind}");
    }
    println!("{} experiments as predicted, {failed} not", 2 * (seeds.end - seeds.start) - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn replay(seed: u64, options: &Options, arguments: &Arguments) -> io::Result<ExitCode> {
    let outcome = run_seed(seed, options);
    if let (Some(path), Some(text)) = (&arguments.trace, &outcome.trace) {
        fs::write(path, text)?;
        println!("trace: {} lines in {}", text.lines().count(), path.display());
    }
    println!("trace hash: {:032x}", outcome.trace_hash);
    report::counts(&outcome.counts);
    Ok(match outcome.verdict {
        Verdict::Passed => {
            println!("seed {seed} passed");
            ExitCode::SUCCESS
        }
        Verdict::Stopped => {
            println!("seed {seed} stopped where it was told to");
            ExitCode::SUCCESS
        }
        Verdict::Unknown(reason) => {
            println!("seed {seed} is undecided: {reason}");
            ExitCode::FAILURE
        }
        Verdict::Failed(failure) => {
            report::failure(seed, &failure, options);
            report::faults(&outcome.faults);
            ExitCode::FAILURE
        }
    })
}

/// Runs the seeds. Returns their results, and the options of each seed that has failed.
fn run_rounds(arguments: &Arguments, options: &Options) -> io::Result<(Summary, BTreeMap<u64, Options>)> {
    let record = arguments.record.as_deref().map(record::Record::open).transpose()?.unwrap_or_default();
    let Range { start, end } = arguments.seeds;
    let (bar, unrecorded) = (progress_bar(end - start), OnceLock::new());
    let extras = RunnerOptions {
        twice: arguments.meta,
        digests: arguments.digests.is_some(),
        stop_at_violation: arguments.expect_caught(),
    };
    let (mut summary, mut options_of) = (Summary::default(), BTreeMap::new());
    let round = if arguments.pairs { ROUND_SEEDS } else { usize::MAX };
    for first in (start..end).step_by(round) {
        let seeds = first..end.min(first.saturating_add(round as u64));
        let (scenario, mut options) = (options.scenario(first), options.clone());
        if let Some(plain) = scenario.swarm().filter(|_| arguments.pairs) {
            let mut swarms = vec![plain.clone(); round];
            if arguments.require_pairs && first >= start + UNAIMED_SEEDS {
                summary.counts.pairs.aim(&mut swarms, Dice::new(first));
            }
            for seed in seeds.clone() {
                if let Some(pairs) = record.passed(seed) {
                    summary.counts.pairs.merge(&pairs);
                    bar.inc(1);
                } else if let Some(features) = record.features(seed) {
                    swarms[seed as usize % round].features.clone_from(features);
                }
            }
            let with =
                |swarm| if swarm == *plain { scenario.clone() } else { Arc::new(scenario.with_swarm(swarm)) };
            options.scenarios = swarms.into_iter().map(with).collect();
        }
        let progress = |outcome: &Outcome| {
            bar.inc(1);
            if outcome.verdict != Verdict::Passed {
                bar.set_message(format!("seed {} failed", outcome.seed));
            }
            if let Err(error) = record.add(outcome, options.scenario(outcome.seed).swarm()) {
                unrecorded.get_or_init(|| error);
            }
        };
        let later =
            run_seeds(seeds.filter(|seed| record.passed(*seed).is_none()), &options, extras, &progress);
        options_of.extend(later.failed.iter().map(|(seed, _)| (*seed, options.clone())));
        summary.merge(later);
        if unrecorded.get().is_some() {
            break;
        }
    }
    bar.finish_and_clear();
    unrecorded.into_inner().map_or(Ok((summary, options_of)), Err)
}

fn many(arguments: &Arguments, options: &Options, required_marks: &[&str]) -> ExitCode {
    let ran = run_rounds(arguments, options).inspect_err(|error| eprintln!("sim: --record: {error}"));
    let Ok((summary, options_of)) = ran else { return ExitCode::FAILURE };
    if let Some(path) = &arguments.digests
        && let Err(error) = fs::write(path, report::digests(&summary))
    {
        eprintln!("sim: {}: {error}", path.display());
        return ExitCode::FAILURE;
    }
    if arguments.json {
        println!("{}", report::json(&summary));
    } else {
        let smaller = !arguments.no_shrink && !arguments.expect_caught();
        if arguments.pairs {
            println!("{}", summary.counts.pairs);
        }
        print_failures(&summary, &options_of, smaller);
        report::summary(&summary);
    }
    if arguments.expect_caught() {
        return report_caught(&summary);
    }
    let mut missed = summary.marks_missed();
    missed.retain(|mark| required_marks.contains(mark));
    for mark in &missed {
        eprintln!("sim: no seed passed the mark {mark}");
    }
    let unexplained = if arguments.require_pairs { summary.counts.pairs.unexplained() } else { Vec::new() };
    for [one, other] in &unexplained {
        eprintln!("sim: {one} and {other} never overlapped; run more seeds, or add an exclusion");
    }
    if summary.clean() && missed.is_empty() && unexplained.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn progress_bar(seeds: u64) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{wide_bar} {pos} of {len} seeds, {per_sec}, {eta} left {msg}");
    ProgressBar::new(seeds).with_style(style.expect("the template is well formed"))
}

fn print_failures(summary: &Summary, options_of: &BTreeMap<u64, Options>, smaller: bool) {
    for (number, (seed, failure)) in summary.failed.iter().enumerate() {
        let options = &options_of[seed];
        if smaller && number < SHRUNK_MAX {
            report::shrunk(&shrink(*seed, options, failure));
        } else {
            report::failure(*seed, failure, options);
        }
    }
}

/// Reports whether a planted bug was caught. Only a broken safety invariant counts: a bug that merely stops nodes
/// is not caught.
fn report_caught(summary: &Summary) -> ExitCode {
    let safety = |(_, failure): &&(u64, Failure)| failure.promise == crate::Promise::Safety;
    match summary.failed.iter().find(safety) {
        Some((seed, failure)) => {
            println!("caught by {} in seed {seed}, after {} seeds", failure.invariant, summary.seeds());
            ExitCode::SUCCESS
        }
        None => {
            println!("NOT caught in {} seeds", summary.seeds());
            ExitCode::FAILURE
        }
    }
}
