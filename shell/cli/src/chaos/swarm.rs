//! `quorate chaos swarm`: runs seeds of a swarm one after another, and prints their findings and pairs.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use ::chaos::{ChaosError, PairCount, SeedOutcome, SwarmRequest, SwarmRunner, Validity};
use cli_support::signals::StopSignals;
use scenario::swarm::{Feature, Swarm};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{exit_code, failure_of, scenario_of};
use crate::{args::ChaosSwarm, failure::Failure, output::say};

/// Number of seeds without `--seed`, `--seeds` and `--minutes`.
const SEEDS_DEFAULT: u64 = 5;

pub async fn run(args: &ChaosSwarm, json: bool) -> Result<ExitCode, Failure> {
    let mut signals = StopSignals::listen()?;
    let mut runner = SwarmRunner::new(request(args)?).map_err(|error| failure_of(&error, "swarm"))?;
    if !json {
        print_lacking(&runner)?;
    }
    let first = args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000_000));
    let count = args.seeds.unwrap_or(match (args.minutes, args.seed) {
        (Some(_), _) => u64::MAX,
        (None, Some(_)) => 1,
        (None, None) => SEEDS_DEFAULT,
    });
    let (began, mut passed, mut failed, mut is_interrupted) = (Instant::now(), 0, Vec::new(), false);
    let has_time =
        |_: &u64| args.minutes.is_none_or(|minutes| began.elapsed().as_secs_f64() < minutes * 60.0);
    for seed in (0..count).take_while(has_time).map(|offset| first.wrapping_add(offset)) {
        let features = Vec::from_iter(runner.features(seed).into_iter().map(Feature::name));
        if !json {
            say!("seed {seed}: {}", features.join(", "));
        }
        let (seed_began, (progress, mut steps)) = (Instant::now(), mpsc::unbounded_channel());
        let print_steps = async {
            while let Some(line) = steps.recv().await {
                if args.steps {
                    cli_support::tell!("{line}");
                }
            }
        };
        let stop = Box::pin(async {
            signals.next().await;
        });
        let outcome = match tokio::join!(runner.run(seed, progress, stop), print_steps).0 {
            Err(ChaosError::Interrupted) => {
                is_interrupted = true;
                break;
            }
            outcome => outcome.map_err(|error| failure_of(&error, "swarm"))?,
        };
        print_seed(args, seed, &features, &outcome, seed_began.elapsed(), json)?;
        match outcome.findings.is_empty() {
            true => passed += 1,
            false => failed.push(seed),
        }
    }
    let word = match (failed.is_empty(), is_interrupted) {
        (false, _) => Validity::Invalid,
        (true, true) => Validity::Unknown,
        (true, false) => Validity::Valid,
    };
    let seconds = began.elapsed().as_secs();
    if json {
        let lacking =
            runner.lacking().iter().map(|(feature, why)| json!({"what": feature.name(), "why": why}));
        let summary = json!({
            "event": "summary",
            "verdict": word.text(),
            "passed": passed,
            "failed": failed,
            "seconds": seconds,
            "skipped": Vec::from_iter(lacking),
            "pairs": pairs_as_json(&runner),
        });
        say!("{summary}");
    } else {
        print_pairs(&runner, args.pairs)?;
        let (all, end) =
            (passed + failed.len(), if is_interrupted { ", and one was interrupted" } else { "" });
        say!("{word}: {passed} of {all} seeds passed in {seconds} s{end}");
    }
    Ok(exit_code(word))
}

fn request(args: &ChaosSwarm) -> Result<SwarmRequest, Failure> {
    let mut swarm = match &args.scenario {
        None => Swarm::default(),
        Some(name) => scenario_of(name)?.swarm.ok_or_else(|| {
            Failure::usage(format!("{name} has no table [swarm]"))
                .next(format!("use `quorate chaos run {name}`"))
        })?,
    };
    swarm.features.extend(&args.features);
    swarm.exact |= args.exact;
    let binary = match &args.server {
        // The commands run in another directory. A bare name is looked up in PATH.
        Some(path) if path.parent() != Some(Path::new("")) => std::path::absolute(path)?,
        Some(name) => name.clone(),
        None => std::env::current_exe()?,
    };
    let python = args.python.clone().unwrap_or_else(|| PathBuf::from("python3"));
    Ok(SwarmRequest {
        swarm,
        binary,
        python,
        patience: Duration::from_secs(args.patience_s),
        first_port: args.first_port,
    })
}

fn print_lacking(runner: &SwarmRunner) -> Result<(), Failure> {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for (feature, why) in runner.lacking() {
        by_reason.entry(why).or_default().push(feature.name());
    }
    for (why, features) in by_reason {
        say!("skipped: {}: {why}", features.join(", "));
    }
    Ok(())
}

fn print_seed(
    args: &ChaosSwarm,
    seed: u64,
    features: &[&str],
    outcome: &SeedOutcome,
    took: Duration,
    json: bool,
) -> Result<(), Failure> {
    let SeedOutcome { findings, writes, audits, actions, kept } = outcome;
    let word = if findings.is_empty() { Validity::Valid } else { Validity::Invalid };
    let mut again = format!("quorate chaos swarm --seed {seed} --exact --features {}", features.join(","));
    for (flag, path) in [("--server", &args.server), ("--python", &args.python)] {
        again.extend(path.as_ref().map(|path| format!(" {flag} {}", path.display())));
    }
    if json {
        let by_name = |counts: &BTreeMap<Feature, usize>| {
            Value::from_iter(counts.iter().map(|(feature, count)| (feature.name(), *count)))
        };
        let findings = findings.iter().map(|found| {
            json!({"check": found.check.name(), "feature": found.feature.map(Feature::name), "words": found.words})
        });
        let line = json!({
            "event": "seed",
            "seed": seed,
            "verdict": word.text(),
            "features": features,
            "findings": Vec::from_iter(findings),
            "writes": by_name(writes),
            "audits": audits,
            "actions": by_name(actions),
            "seconds": took.as_secs(),
            "kept": kept.as_ref().map(|dir| dir.display().to_string()),
            "again": again,
        });
        say!("{line}");
        return Ok(());
    }
    let [writes, actions] = [writes, actions].map(|counts| counts.values().sum::<usize>());
    say!("  {word}: {writes} writes, {audits} audits, {actions} faults and commands, {} s", took.as_secs());
    for finding in findings {
        let of = finding.feature.map(|feature| format!(" ({feature})")).unwrap_or_default();
        say!("  {}{of}: {}", finding.check.name(), finding.words);
    }
    if let Some(kept) = kept {
        say!("  kept in {}\n  again: {again}", kept.display());
    }
    Ok(())
}

fn pairs_as_json(runner: &SwarmRunner) -> Value {
    let rows = runner.pairs().iter().map(|((one, other), count)| {
        json!({
            "features": [one.name(), other.name()],
            "overlapped": count.overlapped,
            "in_sequence": count.in_sequence,
            "exclusion": count.exclusion,
        })
    });
    rows.collect()
}

fn print_pairs(runner: &SwarmRunner, has_table: bool) -> Result<(), Failure> {
    let (features, pairs) = (runner.available(), runner.pairs());
    let cell = |count: &PairCount| match count {
        PairCount { exclusion: Some(_), .. } => "x".to_owned(),
        PairCount { overlapped: 0, in_sequence: 0, .. } => ".".to_owned(),
        PairCount { overlapped: 0, .. } => "s".to_owned(),
        PairCount { overlapped, .. } => overlapped.min(&99).to_string(),
    };
    if has_table {
        say!("\nSeeds with an overlap, up to 99 (s: only in sequence, x: excluded, a dot: never met)");
        for (row, other) in features.iter().enumerate() {
            let cells = Vec::from_iter(
                features[..row].iter().map(|one| format!("{:>2} ", cell(&pairs[&(*one, *other)]))),
            );
            say!("{} {other}", cells.concat());
        }
        for ((one, other), count) in pairs {
            if let Some(why) = count.exclusion {
                say!("x {one} with {other}: {why}");
            }
        }
    }
    let [excluded, unmet, in_sequence] =
        ["x", ".", "s"].map(|mark| pairs.values().filter(|count| cell(count) == mark).count());
    let overlapped = pairs.len() - excluded - unmet - in_sequence;
    say!(
        "pairs: {overlapped} overlapped, {in_sequence} only in sequence, {excluded} excluded, {unmet} never met"
    );
    Ok(())
}
