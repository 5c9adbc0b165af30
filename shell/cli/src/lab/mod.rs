//! `quorate lab`: runs a cluster whose nodes and links a user breaks on purpose, or acts on the running lab.

mod start;
mod status;

use std::{fs, path::Path, process::ExitCode};

use ::lab::{
    LabClient, LabError,
    api::{
        FaultAction, FaultRequest, NodeState, ResetRequest, ResolveRequest, Summary, WaitGoal, WaitRequest,
    },
};
use jiff::Timestamp;
use serde_json::json;

use crate::{
    args::{LabArgs, LabCheck, LabClock, LabCommand, LabCut, LabHeal, LabNode, LabSlow, LabWait},
    failure::{Exit, Failure},
    output::{say, say_result},
};

/// Exit codes of `quorate lab check`, as of `quorate chaos run`.
const INVALID: u8 = 1;
const UNDECIDED: u8 = 3;

/// Runs `quorate lab`.
///
/// # Errors
/// If the lab cannot start, does not run, or rejects the request.
pub async fn run(mut args: LabArgs, json: bool) -> Result<ExitCode, Failure> {
    match args.command.take() {
        None => start::run(args, json).await?,
        // Exit code 1 is reserved for a found anomaly.
        Some(LabCommand::Check(options)) => {
            let checked = check(&args.data_dir, &options, json).await;
            return checked.map_err(|failure| Failure { exit: Exit::Usage, ..failure });
        }
        Some(command) => act(&LabClient::find(&args.data_dir).await?, command, json).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn act(lab: &LabClient, command: LabCommand, json: bool) -> Result<(), Failure> {
    let (action, keyspace) = match command {
        LabCommand::Cut(LabCut { link: Some((from, to)), one_way, keyspace, .. }) => {
            (FaultAction::CutLink { from, to, one_way }, keyspace)
        }
        LabCommand::Cut(LabCut { sides, one_way, keyspace, .. }) => {
            (FaultAction::Cut { sides: sides.into_iter().map(|side| side.0).collect(), one_way }, keyspace)
        }
        LabCommand::Kill(LabNode { node, keyspace }) => (FaultAction::Kill { node }, keyspace),
        LabCommand::Pause(LabNode { node, keyspace }) => (FaultAction::Pause { node }, keyspace),
        LabCommand::Restart(LabNode { node, keyspace }) => (FaultAction::Restart { node }, keyspace),
        LabCommand::LoseResponses(LabNode { node, keyspace }) => {
            (FaultAction::LoseResponses { node }, keyspace)
        }
        LabCommand::Slow(LabSlow { target: LabNode { node, keyspace }, ms, loss, bandwidth }) => {
            let (ms, loss_percent, bytes_per_s) =
                (ms.unwrap_or(0), loss.unwrap_or(0), bandwidth.unwrap_or(0));
            (FaultAction::Slow { node, ms, loss_percent, bytes_per_s }, keyspace)
        }
        LabCommand::Clock(LabClock { target: LabNode { node, keyspace }, ms: Some(ms) }) => {
            (FaultAction::Clock { node, ms }, keyspace)
        }
        LabCommand::Clock(LabClock { target, ms: None }) => return clock(lab, target, json).await,
        LabCommand::Url(target) => return url(lab, target, json).await,
        LabCommand::Dir(target) => return dir(lab, target, json).await,
        LabCommand::Status => return status::run(lab, json).await,
        LabCommand::Heal(options) => return heal(lab, &options, json).await,
        LabCommand::Wait(options) => return wait(lab, options, json).await,
        LabCommand::Save(options) => return save(lab, &options.file, json).await,
        LabCommand::Reset { standby } => {
            show(&lab.reset(&ResetRequest { standby }).await?, json);
            return Ok(());
        }
        LabCommand::Check(_) => unreachable!("has exit codes of its own"),
    };
    // A restart has ended when the command returns, so `heal` has no use for its number.
    let has_ended = matches!(action, FaultAction::Restart { .. });
    let faults = lab.inject(&FaultRequest { action, keyspace }).await?;
    if json {
        say!("{}", json!({ "faults": faults }));
        return Ok(());
    }
    for fault in faults {
        match has_ended {
            true => say!("{}", fault.text),
            false => say!("fault {}: {}", fault.id, fault.text),
        }
    }
    Ok(())
}

fn show(summary: &Summary, json: bool) {
    say_result!(json, json!(summary), "{}", summary.text);
}

async fn resolve(lab: &LabClient, LabNode { node, keyspace }: LabNode) -> Result<NodeState, Failure> {
    Ok(lab.resolve(&ResolveRequest { node, keyspace }).await?)
}

async fn url(lab: &LabClient, target: LabNode, json: bool) -> Result<(), Failure> {
    let node = resolve(lab, target).await?;
    say_result!(json, json!(node), "{}", node.endpoint);
    Ok(())
}

async fn dir(lab: &LabClient, target: LabNode, json: bool) -> Result<(), Failure> {
    let node = resolve(lab, target).await?;
    say_result!(json, json!(node), "{}", node.data_dir.display());
    Ok(())
}

async fn clock(lab: &LabClient, target: LabNode, json: bool) -> Result<(), Failure> {
    let node = resolve(lab, target).await?;
    let wall_ms = Timestamp::now().as_millisecond() + node.clock_offset_ms;
    let time = Timestamp::from_second(wall_ms / 1_000).map_err(|error| Failure::error(error.to_string()))?;
    match json {
        true => {
            say!("{}", json!({ "node": node.node, "wall_ms": wall_ms, "offset_ms": node.clock_offset_ms }))
        }
        false => say!("{time}"),
    }
    Ok(())
}

async fn heal(lab: &LabClient, options: &LabHeal, json: bool) -> Result<(), Failure> {
    let text = match lab.heal(options.fault).await?.faults.len() {
        0 if options.no_wait => "healed".to_owned(),
        0 => {
            let settled = lab.wait(&WaitRequest::default()).await.map_err(|error| LabError {
                detail: format!("all faults have ended, but {}", error.detail),
                next_step: "wait longer with `quorate lab wait`".to_owned(),
                ..error
            })?;
            format!("healed; {}", settled.text)
        }
        1 => "healed; 1 other fault is active".to_owned(),
        active => format!("healed; {active} other faults are active"),
    };
    show(&Summary { text }, json);
    Ok(())
}

async fn wait(lab: &LabClient, options: LabWait, json: bool) -> Result<(), Failure> {
    let until = match options.degraded {
        Some(node) => WaitGoal::Degraded(node),
        None if options.leader => WaitGoal::Leader,
        None => WaitGoal::Settled,
    };
    let request = WaitRequest { until, keyspace: options.keyspace, timeout_ms: Some(options.within_ms) };
    show(&lab.wait(&request).await?, json);
    Ok(())
}

async fn save(lab: &LabClient, file: &Path, json: bool) -> Result<(), Failure> {
    write(file, &lab.timeline().await?)?;
    let name = file.display().to_string();
    say_result!(json, json!({ "file": name }), "saved; replay it with `quorate chaos run {name}`");
    Ok(())
}

async fn check(dir: &Path, options: &LabCheck, json: bool) -> Result<ExitCode, Failure> {
    let lab = LabClient::find(dir).await?;
    let mut check = lab.check().await?;
    if let Some(file) = &options.report {
        write(file, &lab.report().await?)?;
        check.report = file.display().to_string().into();
    }
    if json {
        say!("{}", json!(check));
    } else {
        for checker in &check.checkers {
            let of = if checker.of.is_empty() { String::new() } else { format!(" ({})", checker.of) };
            let reason =
                if checker.reason.is_empty() { String::new() } else { format!(": {}", checker.reason) };
            say!("{}{of}: {}{reason}", checker.checker, checker.verdict);
        }
        say!("{}: {} operations; report in {}", check.verdict, check.operations, check.report.display());
    }
    Ok(match check.verdict.as_str() {
        "valid" => ExitCode::SUCCESS,
        "invalid" => ExitCode::from(INVALID),
        _ => ExitCode::from(UNDECIDED),
    })
}

fn write(file: &Path, content: &[u8]) -> Result<(), Failure> {
    fs::write(file, content).map_err(|error| {
        Failure::error(format!("cannot write {}: {error}", file.display())).next("name another file")
    })
}
