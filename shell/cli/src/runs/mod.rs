//! `quorate runs`: starts, follows and mends the runs of durable functions.

mod text;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use cli_support::streams::CommandKeyspace;
use quorate::{
    Applied, Code,
    api::runs::RUNS_MAX,
    runs::{EndedRun, Function, NewRun, RunState},
};
use serde::de::IgnoredAny;
use serde_json::json;

use crate::{
    args::{
        Connection,
        runs::{AwaitRun, DeleteRun, ListRuns, NamedRun, RunsCommand, SignalRun, StartRun},
    },
    failure::{Exit, Failure, note},
    jobs::{command_line, shell_word},
    output::print_result,
};
use text::{plain, word};

/// Number of listed runs without `--limit`.
const LISTED_DEFAULT: u32 = 20;
/// The wait of one request for a result. Proxies commonly end a silent request after a minute.
const RESULT_WAIT: Duration = Duration::from_secs(30);

/// Runs `quorate runs`.
///
/// # Errors
/// If the run does not exist, is in no state that the command applies to, or the cluster rejects a request.
pub async fn run(command: RunsCommand, json: bool) -> Result<(), Failure> {
    match command {
        RunsCommand::Start(args) => start(&args, json).await,
        RunsCommand::List(args) => match &args.function {
            Some(function) => list_runs(function, &args, json).await,
            None => list_functions(&args.connection, json).await,
        },
        RunsCommand::Show(args) => show(&args, json).await,
        RunsCommand::Result(args) => result(&args, json).await,
        RunsCommand::Signal(args) => signal(args, json).await,
        RunsCommand::Cancel(args) => cancel(&args, json).await,
        RunsCommand::Resume(args) => resume(&args, json).await,
        RunsCommand::Delete(args) => delete(&args, json).await,
    }
}

async fn start(args: &StartRun, json: bool) -> Result<(), Failure> {
    let input = json_text("--input", &args.input)?;
    let id = args.id.clone().unwrap_or_else(NewRun::random_id);
    let named = NamedRun { function: args.function.clone(), id, connection: args.connection.clone() };
    let (remote, function) = open(&named)?;
    let new_run = args.key.as_deref().into_iter().fold(NewRun::from_json(&named.id, &input), NewRun::key);
    let mut started = remote.change(function.start_many([new_run])).await.map_err(|failure| {
        match failure.applied == Some(Applied::Unknown) {
            true => failure.next(format!("run the command again with the ID {}", shell_word(&named.id))),
            false => failure,
        }
    })?;
    let first = started.runs.pop().ok_or_else(|| Failure::error("the response has no run"))?;
    let text = match first.created {
        true => format!("started {}", title(&named)),
        false => format!("{} exists already, and is {}", title(&named), word(first.run.state)),
    };
    print_result(
        json,
        &json!({"created": first.created, "run": first.run, "receipt": started.receipt}),
        text,
    );
    Ok(())
}

async fn list_functions(connection: &Connection, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(connection)?;
    let list = remote.read(remote.keyspace.functions()).await?;
    let text = match list.functions.is_empty() {
        true => "no functions that you may read".to_owned(),
        false => text::functions(&list.functions),
    };
    print_result(json, &list, text);
    for function in list.functions.iter().filter(|function| function.partial && !json) {
        let message = format!("{} has more runs than are counted so far", plain(&function.name));
        note(&message, Some("run the command again, which counts further"));
    }
    Ok(())
}

async fn list_runs(function: &str, args: &ListRuns, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.connection)?;
    let (handle, limit) = (remote.keyspace.function(function), args.limit.unwrap_or(LISTED_DEFAULT) as usize);
    let (mut runs, mut after) = (Vec::new(), args.after.clone());
    let receipt = loop {
        let mut call = handle.list(after.as_deref()).limit(RUNS_MAX.min(limit - runs.len()) as u32);
        if let Some(state) = args.state {
            call = call.state(state);
        }
        if let Some(key) = &args.key {
            call = call.key(key);
        }
        let page = remote.read(call).await?;
        runs.extend(page.runs);
        after = page.next;
        if after.is_none() || runs.len() >= limit {
            break page.receipt;
        }
    };
    let text =
        if runs.is_empty() { format!("no such runs of {}", plain(function)) } else { text::runs(&runs) };
    print_result(json, &json!({"runs": runs, "next": after, "receipt": receipt}), text);
    if let Some(after) = after.filter(|_| !json) {
        let next_step = format!("raise --limit, or continue with --after {}", shell_word(&after));
        note("more runs may follow", Some(&next_step));
    }
    Ok(())
}

async fn show(args: &NamedRun, json: bool) -> Result<(), Failure> {
    let (remote, function) = open(args)?;
    let details = remote.read(function.show(&args.id)).await?;
    print_result(json, &details, format!("{} is {}", title(args), text::details(&details)));
    Ok(())
}

async fn result(args: &AwaitRun, json: bool) -> Result<(), Failure> {
    let named = &args.run;
    let (remote, function) = open(named)?;
    let (began, patience) = (Instant::now(), args.wait_ms.map_or(Duration::MAX, Duration::from_millis));
    let show = format!("see its steps with {}", next_command(named, "show"));
    loop {
        let wait = RESULT_WAIT.min(patience.saturating_sub(began.elapsed()));
        let mut results = remote.read(function.results(&[&named.id], wait)).await?;
        if !results.missing.is_empty() {
            return Err(missing(named, ""));
        }
        let Some(EndedRun { run, result, .. }) = results.runs.pop() else {
            if began.elapsed() < patience {
                continue;
            }
            let failure = Failure::new(Exit::Unavailable, format!("{} has not ended yet", title(named)));
            return Err(Failure {
                code: Some(Code::DeadlineExceeded.name().to_owned()),
                ..failure.next(show)
            });
        };
        let message = match run.state {
            RunState::Completed => {
                let text = result.clone().unwrap_or_else(|| "null".to_owned());
                print_result(json, &json!({"run": run, "result": result, "receipt": results.receipt}), text);
                return Ok(());
            }
            RunState::Cancelled => format!("{} was cancelled", title(named)),
            _ => format!("{} has failed: {}", title(named), plain(run.error.as_deref().unwrap_or_default())),
        };
        return Err(Failure::error(message).next(show));
    }
}

async fn signal(args: SignalRun, json: bool) -> Result<(), Failure> {
    let named = NamedRun { function: args.function, id: args.id, connection: args.connection };
    let value = json_text("the signal's value", &args.value)?;
    let (remote, function) = open(&named)?;
    let result = remote.change(function.signal_json(&named.id, &args.name, &value)).await?;
    let (run, name) = (title(&named), plain(&args.name));
    let text = match (result.changed, result.state) {
        // The name may be misspelled.
        (true, Some(RunState::Waiting)) => {
            format!("sent signal {name} to {run}, which keeps it for later, and waits for something else")
        }
        (true, Some(RunState::Failed)) => {
            format!("{run} has failed, and reads signal {name} only if it is resumed")
        }
        (true, _) => format!("sent signal {name} to {run}"),
        (false, Some(state @ (RunState::Completed | RunState::Cancelled))) => {
            format!("{run} is {} already, and needs no signal", word(state))
        }
        (false, _) => format!("{run} has signal {name} already, whose first value counts"),
    };
    print_result(json, &result, text);
    Ok(())
}

async fn cancel(args: &NamedRun, json: bool) -> Result<(), Failure> {
    let (remote, function) = open(args)?;
    let result = remote.change(function.cancel(&args.id)).await?;
    let text = match result.state {
        Some(state @ (RunState::Completed | RunState::Failed)) => {
            let message = format!("{} has {}; nothing was changed", title(args), word(state));
            return Err(
                Failure::new(Exit::Conflict, message).next(format!("see {}", next_command(args, "show")))
            );
        }
        Some(RunState::Cancelled) => format!("cancelled {}", title(args)),
        _ => format!("cancelling {}; it ends once a worker has undone its steps", title(args)),
    };
    print_result(json, &result, text);
    Ok(())
}

async fn resume(args: &NamedRun, json: bool) -> Result<(), Failure> {
    let (remote, function) = open(args)?;
    let result = remote.change(function.resume(&args.id)).await?;
    let text = match result.changed {
        true => format!("resumed {}", title(args)),
        false => format!("{} is unfinished, and was woken", title(args)),
    };
    print_result(json, &result, text);
    Ok(())
}

async fn delete(DeleteRun { run: args, force }: &DeleteRun, json: bool) -> Result<(), Failure> {
    let (remote, function) = open(args)?;
    let call = if *force { function.force_delete(&args.id) } else { function.delete(&args.id) };
    let result = remote.change(call).await?;
    if !result.changed {
        return Err(missing(args, "; nothing was changed"));
    }
    print_result(json, &result, format!("deleted {}", title(args)));
    Ok(())
}

fn open(args: &NamedRun) -> Result<(CommandKeyspace, Function), Failure> {
    let remote = CommandKeyspace::of(&args.connection)?;
    let function = remote.keyspace.function(&args.function);
    Ok((remote, function))
}

/// The JSON text of an argument, or of standard input. Nodes do not check it, so a mistake would only fail the run.
fn json_text(what: &str, argument: &str) -> Result<String, Failure> {
    let text = match argument {
        "-" => String::from_utf8_lossy(&crate::txn::read_document(Path::new("-"))?).trim().to_owned(),
        text => text.to_owned(),
    };
    if let Err(error) = serde_json::from_str::<IgnoredAny>(&text) {
        let failure = Failure::usage(format!("{what} is not JSON: {error}; nothing was sent"));
        return Err(failure.next("give a text its double quotes, as in '\"tea\"'"));
    }
    Ok(text)
}

fn title(args: &NamedRun) -> String {
    format!("run {} of {}", plain(&args.id), plain(&args.function))
}

fn next_command(args: &NamedRun, verb: &str) -> String {
    command_line(
        &args.connection,
        &format!("runs {verb} {} {}", shell_word(&args.function), shell_word(&args.id)),
    )
}

fn missing(args: &NamedRun, outcome: &str) -> Failure {
    let list = command_line(&args.connection, &format!("runs list {}", shell_word(&args.function)));
    let failure = Failure::new(Exit::NotFound, format!("{} does not exist{outcome}", title(args)));
    Failure { code: Some(Code::KeyNotFound.name().to_owned()), ..failure.next(format!("see {list}")) }
}
