//! `quorate jobs`: counts, lists, limits and mends the jobs of a shared group.

mod flow;

use cli_support::streams::{CommandKeyspace, check_available};
use quorate::jobs::{JobName, JobQueue, JobState, ListedJob};
use serde_json::{Value, json};

use crate::{
    args::{
        Connection, KEYSPACE_DEFAULT,
        jobs::{CancelJobs, JobsCommand, ListJobs, NamedJob, ReturnJobs},
        stream::NamedGroup,
    },
    failure::{Exit, Failure, note},
    output::{self, cell, print_result, readable, readable_seconds},
    progress::Progress,
    provisional::words::{self, counted},
};

/// Most jobs in a page of the HTTP API.
const PAGE_JOBS_MAX: u32 = 100;
/// Most bytes of a value or an error in a table.
const SHOWN_BYTES_MAX: usize = 60;

/// Runs `quorate jobs`.
///
/// # Errors
/// If the job is in no state that the change applies to, or the cluster rejects a request.
pub async fn run(command: JobsCommand, json: bool) -> Result<(), Failure> {
    match command {
        JobsCommand::Show(args) => show(&args, json).await,
        JobsCommand::List(args) => list(&args, json).await,
        JobsCommand::Run(args) => run_now(&args, json).await,
        JobsCommand::Cancel(args) => cancel(&args, json).await,
        JobsCommand::Return(args) => return_jobs(&args, json).await,
        JobsCommand::Limit(args) => flow::limit(&args, json).await,
        JobsCommand::Pause(args) => flow::set_paused(&args, true, json).await,
        JobsCommand::Resume(args) => flow::set_paused(&args, false, json).await,
        JobsCommand::Keys(args) => flow::keys(&args, json).await,
    }
}

/// Formats `quorate jobs VERB GROUP REST` for a next step.
pub fn next_command(connection: &Connection, verb: &str, group: &str, rest: &str) -> String {
    command_line(connection, format!("jobs {verb} {} {rest}", shell_word(group)).trim_end())
}

/// Formats a command in the connection's keyspace for a next step.
pub fn command_line(connection: &Connection, arguments: &str) -> String {
    match connection.keyspace == KEYSPACE_DEFAULT {
        true => format!("`quorate {arguments}`"),
        false => words::command(&connection.keyspace, arguments),
    }
}

/// Quotes users' text as one argument of a next step.
pub fn shell_word(text: &str) -> String {
    match text.chars().all(|char| char.is_ascii_alphanumeric() || "._-/:".contains(char)) {
        true => text.to_owned(),
        false => format!("'{}'", readable(text.as_bytes()).replace('\'', "'\\''")),
    }
}

async fn show(args: &NamedGroup, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.connection)?;
    let counts = remote.read(remote.keyspace.group(&args.group).queues()).await?;
    let rows = counts.queues.iter().map(|queue| {
        let unfinished = queue.waiting + queue.running + queue.retrying + queue.dying;
        [
            queue.stream.clone(),
            queue.waiting.to_string(),
            queue.running.to_string(),
            queue.retrying.to_string(),
            queue.dying.to_string(),
            queue.dead.to_string(),
            cell((unfinished > 0).then(|| readable_seconds(queue.oldest_age_ms / 1_000))),
            cell((queue.waiting > 0 || queue.wait_ms > 0).then(|| readable_seconds(queue.wait_ms / 1_000))),
            cell(queue.dead_letter.as_ref()),
        ]
    });
    let header =
        ["STREAM", "WAITING", "RUNNING", "RETRYING", "DYING", "DEAD", "OLDEST", "WAIT", "DEAD LETTERS"];
    print_result(json, &counts, output::table(header, rows));
    counts.queues.iter().filter(|_| !json).for_each(|queue| flow::show(args, queue));
    for JobQueue { stream, removed, .. } in counts.queues.iter().filter(|queue| queue.removed > 0 && !json) {
        let message = format!("retention has removed {} of {stream}", counted(*removed, "unfinished job"));
        note(
            &message,
            Some("keep unfinished jobs with `quorate stream alter STREAM --cleanup delete --groups GROUP`"),
        );
    }
    for JobQueue { stream, .. } in counts.queues.iter().filter(|queue| queue.full && !json) {
        let message = format!("{stream} is full, and refuses new jobs");
        note(&message, Some("finish or cancel jobs, or raise the stream's retention_bytes"));
    }
    check_available(&counts.unavailable)
}

async fn list(args: &ListJobs, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.named.connection)?;
    let (group, stream) = (remote.keyspace.group(&args.group), &args.named.stream);
    let (mut jobs, mut after) = (Vec::new(), args.after.clone());
    let receipt = loop {
        let limit = PAGE_JOBS_MAX.min(args.limit - jobs.len() as u32);
        let page = remote.read(group.jobs(stream, args.state, after.as_deref()).limit(limit)).await?;
        jobs.extend(page.jobs);
        after = page.next;
        if after.is_none() || jobs.len() >= args.limit as usize {
            break page.receipt;
        }
    };
    let header = ["STREAM", "PARTITION", "OFFSET", "ATTEMPTS", "DUE IN", "WORKER", "VALUE", "LAST ERROR"];
    let text = match jobs.is_empty() {
        true => format!(
            "no job of stream {} is {}; --state lists the others",
            readable(stream.as_bytes()),
            args.state
        ),
        false => output::table(header, jobs.iter().map(row)),
    };
    let documents: Vec<Value> = jobs.iter().map(document).collect();
    print_result(json, &json!({"jobs": documents, "next": after, "receipt": receipt}), text);
    if let Some(after) = after.filter(|_| !json) {
        note("more jobs may follow", Some(&format!("raise --limit, or continue with --after {after}")));
    }
    Ok(())
}

fn row(job: &ListedJob) -> [String; 8] {
    let record = &job.record;
    [
        record.stream.clone(),
        record.partition.to_string(),
        record.offset.to_string(),
        job.attempts.to_string(),
        cell(job.due_in_ms.map(|ms| readable_seconds(ms.div_ceil(1_000)))),
        cell(job.member.as_ref().map(|member| readable(member.as_bytes()))),
        cell(record.value.as_deref().map(excerpt)),
        cell(record.last_error.as_ref().map(|error| excerpt(error.as_bytes()))),
    ]
}

/// The start of a value or an error, for a table.
pub fn excerpt(bytes: &[u8]) -> String {
    let end = std::str::from_utf8(bytes)
        .map_or(bytes.len().min(SHOWN_BYTES_MAX), |text| text.floor_char_boundary(SHOWN_BYTES_MAX));
    readable(&bytes[..end]) + if end < bytes.len() { "..." } else { "" }
}

/// A job of the HTTP API, with its key and value as text if they are UTF-8.
fn document(job: &ListedJob) -> Value {
    let fields = [("key", &job.record.key), ("value", &job.record.value)];
    let text = |bytes: &Option<bytes::Bytes>| json!(bytes.as_deref().and_then(|it| str::from_utf8(it).ok()));
    output::with_fields(json!(job), fields.map(|(name, bytes)| (name, text(bytes))))
}

async fn run_now(args: &NamedJob, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.connection)?;
    let job = job_name(&remote, &args.stream, args.partition, args.offset).await?;
    let result = remote.change(remote.keyspace.group(&args.group).run_job(&job)).await?;
    if !result.changed {
        let rest = format!("{} --state retrying", job.stream);
        let list = next_command(&args.connection, "list", &args.group, &rest);
        return Err(unchanged(&job, "is neither retrying nor dying").next(format!("see {list}")));
    }
    print_result(json, &result, format!("job {} is ready", place(&job)));
    Ok(())
}

async fn cancel(args: &CancelJobs, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.connection)?;
    let Some(offset) = args.offset else {
        let (progress, mut cancelled) = (Progress::counting("cancelling", "jobs", None, json), 0);
        let (result, noun) = match args.key.bytes() {
            Some(key) => (cancel_key(&remote, args, &key, &progress, &mut cancelled).await, "job"),
            None => (cancel_dead(&remote, args, &progress, &mut cancelled).await, "dead job"),
        };
        progress.finish();
        let jobs = counted(cancelled, noun);
        result.map_err(|mut failure| {
            if cancelled > 0 {
                failure.message += &format!("\n  The command had cancelled {jobs}.");
            }
            failure
        })?;
        print_result(json, &json!({"cancelled": cancelled}), format!("cancelled {jobs}"));
        return Ok(());
    };
    let job = job_name(&remote, &args.stream, args.partition, offset).await?;
    let result = remote.change(remote.keyspace.group(&args.group).cancel_job(&job)).await?;
    if !result.changed {
        let show = next_command(&args.connection, "show", &args.group, "");
        return Err(unchanged(&job, "is finished, or does not exist").next(format!("see {show}")));
    }
    print_result(json, &result, format!("cancelled job {}", place(&job)));
    Ok(())
}

async fn cancel_key(
    remote: &CommandKeyspace,
    args: &CancelJobs,
    key: &[u8],
    progress: &Progress,
    cancelled: &mut u64,
) -> Result<(), Failure> {
    let (group, mut after) = (remote.keyspace.group(&args.group), None);
    loop {
        let step = remote.change(group.cancel_key_step(&args.stream, key, after)).await?;
        *cancelled += step.cancelled;
        progress.add_paths(step.cancelled);
        after = step.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

async fn cancel_dead(
    remote: &CommandKeyspace,
    args: &CancelJobs,
    progress: &Progress,
    cancelled: &mut u64,
) -> Result<(), Failure> {
    let (group, mut after) = (remote.keyspace.group(&args.group), None::<String>);
    loop {
        let list = group.jobs(&args.stream, JobState::Dead, after.as_deref()).limit(PAGE_JOBS_MAX);
        let page = remote.read(list).await?;
        for listed in page.jobs {
            let job = JobName::new(&args.stream, listed.record.partition, listed.record.offset);
            *cancelled += u64::from(remote.change(group.cancel_job(&job)).await?.changed);
            progress.add_path();
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

async fn return_jobs(args: &ReturnJobs, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.connection)?;
    let group = remote.keyspace.group(&args.group);
    let dead = count_dead(&remote.read(group.queues()).await?.queues, args)?;
    let result = if let Some(offset) = args.offset {
        let job = job_name(&remote, &args.stream, args.partition, offset).await?;
        let result = remote.change(group.return_letter(&job)).await?;
        if result.returned == 0 {
            let rest = format!("{} --state dead", job.stream);
            let list = next_command(&args.connection, "list", &args.group, &rest);
            return Err(unchanged(&job, "is not dead").next(format!("see {list}")));
        }
        result
    } else {
        let (progress, mut returned) = (Progress::counting("returning", "jobs", Some(dead), json), 0);
        let last = loop {
            let mut result = match remote.change(group.return_letters(&args.stream)).await {
                Ok(result) => result,
                Err(failure) => break Err(failure),
            };
            progress.add_paths(result.returned);
            returned += result.returned;
            // Returned jobs may die again at once, so the command ends with the jobs that it has counted.
            if !result.more || returned >= dead {
                result.returned = returned;
                break Ok(result);
            }
        };
        progress.finish();
        last.map_err(|mut failure| {
            if returned > 0 {
                failure.message += &format!("\n  The command had returned {}.", counted(returned, "job"));
            }
            failure
        })?
    };
    print_result(json, &result, format!("returned {}", counted(result.returned, "job")));
    Ok(())
}

/// The number of the named stream's dead jobs. A stream that only gets their copies is refused.
fn count_dead(queues: &[JobQueue], args: &ReturnJobs) -> Result<u64, Failure> {
    if let Some(own) = queues.iter().find(|queue| queue.stream == args.stream) {
        return Ok(own.dead);
    }
    let (problem, next_step) = match queues
        .iter()
        .find(|queue| queue.dead_letter.as_ref() == Some(&args.stream))
    {
        Some(origin) => {
            let rest = format!("{} {}", origin.stream, if args.all { "--all" } else { "--state dead" });
            let command =
                next_command(&args.connection, if args.all { "return" } else { "list" }, &args.group, &rest);
            ("has only copies of dead jobs", format!("name the stream of the jobs, as in {command}"))
        }
        None => (
            "is no stream of the group",
            format!("see {}", next_command(&args.connection, "show", &args.group, "")),
        ),
    };
    Err(Failure::usage(format!("{} {problem}", readable(args.stream.as_bytes()))).next(next_step))
}

async fn job_name(
    remote: &CommandKeyspace,
    stream: &str,
    partition: Option<u32>,
    offset: u64,
) -> Result<JobName, Failure> {
    Ok(JobName::new(stream, remote.one_partition(&remote.keyspace.stream(stream), partition).await?, offset))
}

fn place(job: &JobName) -> String {
    format!("{}/{}/{}", job.stream, job.partition, job.offset)
}

fn unchanged(job: &JobName, reason: &str) -> Failure {
    Failure::new(Exit::Conflict, format!("job {} {reason}; nothing was changed", place(job)))
}
