//! `quorate chaos`: runs scenarios against real processes, of Quorate or another system.

mod swarm;
pub mod verify;

use std::{fs, path::Path, process::ExitCode, time::Duration};

use ::chaos::{
    ChaosError, ClientApi, FAULTS, Links, Outcome, RunRequest, Target, Validity, built_in, swarm_features,
};
use cli_support::signals::StopSignals;
use scenario::Scenario;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

use crate::{
    args::{ChaosCommand, ChaosDoor, ChaosLinks, ChaosRun},
    failure::Failure,
    output::say,
};

const INVALID: u8 = 1;
const UNDECIDED: u8 = 3;

/// Runs `quorate chaos`. It has its own exit codes: 0 valid, 1 invalid, 2 not run, 3 not decided.
pub async fn run(command: ChaosCommand, json: bool) -> ExitCode {
    let done = match command {
        ChaosCommand::List => list(json),
        ChaosCommand::Run(args) => run_scenario(&args, json).await,
        ChaosCommand::Swarm(args) => swarm::run(&args, json).await,
    };
    done.unwrap_or_else(|failure| failure.report(json))
}

fn list(json: bool) -> Result<ExitCode, Failure> {
    let scenarios = built_in().map_err(|problem| Failure::usage(problem.to_string()))?;
    if json {
        let scenarios: Vec<Value> = scenarios
            .iter()
            .map(|scenario| json!({"name": scenario.name, "about": scenario.about, "faults": scenario.faults.kinds}))
            .collect();
        let faults: Vec<Value> =
            FAULTS.iter().map(|(fault, about)| json!({"name": fault, "about": about})).collect();
        let features: Vec<Value> = swarm_features()
            .iter()
            .map(|feature| json!({"name": feature.name(), "about": feature.about().trim()}))
            .collect();
        say!("{}", json!({"scenarios": scenarios, "faults": faults, "features": features}));
        return Ok(ExitCode::SUCCESS);
    }
    say!("Scenarios, for `quorate chaos run NAME`:");
    for scenario in scenarios {
        say!("  {:<18} {}", scenario.name, scenario.about);
    }
    say!("\nFaults, for `[faults] kinds` of a scenario of your own:");
    for (fault, about) in FAULTS {
        say!("  {:<18} {about}", fault.name());
    }
    say!("\nFeatures, for `quorate chaos swarm --features`:");
    for feature in swarm_features() {
        say!("  {feature:<18} {}", feature.about().trim());
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_scenario(args: &ChaosRun, json: bool) -> Result<ExitCode, Failure> {
    // Installed before anything starts, so that a signal always ends the run in order.
    let signals = StopSignals::listen()?;
    let scenario = scenario_of(&args.scenario)?;
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000_000));
    let target = target(args)?;
    let named = args.report.clone();
    let report = named.unwrap_or_else(|| format!("chaos-{}-{seed}.html", scenario.name).into());
    // Tests that the report can be written before minutes of work.
    write_report(&report, "")?;
    let request = RunRequest {
        again: again(args, seed),
        nodes: args.nodes.map(usize::from),
        chaos: args.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0)),
        seed,
        history: args.history.clone(),
        budget: args.budget,
        target,
        links: match args.network {
            ChaosLinks::Proxy => Links::Proxy,
            ChaosLinks::Namespaces => Links::Namespaces,
        },
        scenario,
    };
    if !json {
        say!("chaos: {}, seed {seed}", request.scenario.name);
        say!("  {}", request.scenario.about);
    }
    let (progress, mut tells) = mpsc::unbounded_channel::<String>();
    let (stop, stops) = watch::channel(0);
    let stopper = tokio::spawn(count_stops(signals, stop));
    let teller = tokio::spawn(async move {
        while let Some(line) = tells.recv().await {
            if !json {
                say!("{line}");
            }
        }
        Ok::<(), Failure>(())
    });
    let outcome = ::chaos::run(request, progress, stops).await;
    stopper.abort();
    teller.await.map_err(|error| Failure::error(error.to_string()))??;
    let outcome = outcome.map_err(|error| failure_of(&error, "run"))?;
    write_report(&report, &::chaos::html(&outcome))?;
    if json {
        say!("{}", as_json(&outcome, &report));
    } else {
        in_words(&outcome, &report)?;
    }
    Ok(exit_code(outcome.word))
}

fn failure_of(error: &ChaosError, command: &str) -> Failure {
    let help = format!("see `quorate chaos list` and `quorate chaos {command} --help`");
    Failure::usage(error.to_string()).next(match error {
        ChaosError::Usage { .. } => help.as_str(),
        ChaosError::File { .. } => "check its owner and permissions, and the space there",
        ChaosError::Start { .. } => "no history was checked; correct the cause, and try again",
        ChaosError::Interrupted => "run it again",
    })
}

fn exit_code(word: Validity) -> ExitCode {
    match word {
        Validity::Valid => ExitCode::SUCCESS,
        Validity::Invalid => ExitCode::from(INVALID),
        Validity::Unknown => ExitCode::from(UNDECIDED),
    }
}

fn write_report(path: &Path, page: &str) -> Result<(), Failure> {
    fs::write(path, page).map_err(|error| {
        Failure::usage(format!("cannot write the report {}: {error}", path.display()))
            .next("name another file with --report")
    })
}

async fn count_stops(mut signals: StopSignals, stop: watch::Sender<u32>) {
    loop {
        signals.next().await;
        stop.send_modify(|times| *times += 1);
    }
}

fn scenario_of(name: &str) -> Result<Scenario, Failure> {
    let problem = |problem: scenario::Problem| {
        Failure::usage(problem.to_string()).next("see docs/reference/chaos.md for the format")
    };
    let all = built_in().map_err(problem)?;
    if let Some(scenario) = all.iter().find(|scenario| scenario.name == name) {
        return Ok(scenario.clone());
    }
    if !Path::new(name).exists() {
        let names: Vec<&str> = all.iter().map(|scenario| scenario.name.as_str()).collect();
        let message = format!("{name} is neither a file nor a built-in scenario");
        return Err(Failure::usage(message).next(format!("built in are {}", names.join(", "))));
    }
    scenario::load(Path::new(name)).map_err(problem)
}

fn target(args: &ChaosRun) -> Result<Target, Failure> {
    if !args.etcd.is_empty() {
        return Ok(Target::Etcd { endpoints: args.etcd.clone(), pids: args.etcd_pids.clone() });
    }
    if let Some(binary) = &args.start_etcd {
        return Ok(Target::StartEtcd { binary: binary.clone() });
    }
    let binary = match &args.server {
        Some(binary) => binary.clone(),
        None => std::env::current_exe()?,
    };
    let entrance = match args.door {
        ChaosDoor::Http => ClientApi::Http,
        ChaosDoor::Etcd => ClientApi::Etcd,
    };
    Ok(Target::Quorate { binary, entrance })
}

/// The command that repeats this run.
fn again(args: &ChaosRun, seed: u64) -> String {
    let mut words = vec!["quorate chaos run".to_owned(), args.scenario.clone()];
    if let Some(nodes) = args.nodes {
        words.push(format!("--nodes {nodes}"));
    }
    if let Some(minutes) = args.minutes {
        words.push(format!("--minutes {minutes}"));
    }
    words.push(format!("--seed {seed}"));
    if args.network == ChaosLinks::Namespaces {
        words.push("--network namespaces".to_owned());
    }
    if args.door == ChaosDoor::Etcd {
        words.push("--door etcd".to_owned());
    }
    if let Some(binary) = &args.start_etcd {
        words.push(format!("--start-etcd {}", binary.display()));
    }
    if !args.etcd.is_empty() {
        let endpoints: Vec<String> = args.etcd.iter().map(|address| format!("http://{address}")).collect();
        words.push(format!("--etcd {}", endpoints.join(",")));
    }
    words.join(" ")
}

fn print_verdicts(verdicts: &[chaos::Verdict]) {
    for verdict in verdicts {
        let of = if verdict.of.is_empty() { String::new() } else { format!(" ({})", verdict.of) };
        match verdict.word {
            Validity::Valid => say!("{}{of}: valid", verdict.checker),
            Validity::Invalid => say!("{}{of}: INVALID\n{}", verdict.checker, verdict.words),
            Validity::Unknown => say!("{}{of}: UNKNOWN, not a pass: {}", verdict.checker, verdict.words),
        }
    }
}

fn in_words(outcome: &Outcome, report: &Path) -> Result<(), Failure> {
    say!("");
    for skipped in &outcome.skipped {
        match skipped.instead {
            Some(fault) => say!("as {fault}: {}: {}", skipped.what, skipped.why),
            None => say!("skipped: {}: {}", skipped.what, skipped.why),
        }
    }
    print_verdicts(&outcome.verdicts);
    let operations: u64 = outcome.counts.values().map(|counts| counts.invoked).sum();
    say!(
        "{}: {operations} operations, {} faults, {} nodes, {:.0} s, seed {}",
        outcome.word,
        outcome.happened.len(),
        outcome.nodes,
        outcome.ended_ms as f64 / 1000.0,
        outcome.seed
    );
    if let Some(kept) = &outcome.kept {
        say!("kept in {}", kept.display());
    }
    say!("report in {}", report.display());
    if outcome.word != Validity::Valid {
        say!("again: {}", outcome.again);
    }
    Ok(())
}

fn as_json(outcome: &Outcome, report: &Path) -> Value {
    let verdicts: Vec<Value> = outcome
        .verdicts
        .iter()
        .map(|verdict| {
            json!({"judge": verdict.checker, "of": verdict.of, "verdict": verdict.word.text(), "words": verdict.words})
        })
        .collect();
    let faults: Vec<Value> = outcome
        .happened
        .iter()
        .map(|fault| {
            json!({
                "fault": fault.fault.name(),
                "began_ms": fault.began_ms,
                "ended_ms": fault.ended_ms,
                "words": fault.words,
            })
        })
        .collect();
    let skipped: Vec<Value> = outcome
        .skipped
        .iter()
        .map(|skipped| json!({"what": skipped.what, "why": skipped.why, "instead": skipped.instead}))
        .collect();
    let operations: u64 = outcome.counts.values().map(|counts| counts.invoked).sum();
    json!({
        "verdict": outcome.word.text(),
        "scenario": outcome.scenario,
        "system": outcome.system,
        "nodes": outcome.nodes,
        "seed": outcome.seed,
        "operations": operations,
        "verdicts": verdicts,
        "faults": faults,
        "skipped": skipped,
        "kept": outcome.kept,
        "report": report,
        "again": outcome.again,
    })
}
