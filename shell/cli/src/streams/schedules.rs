//! `quorate schedule`: manages the schedules, which append a record at each due time.

use std::time::Duration;

use cli_support::{
    due_time::due_time,
    streams::{CommandKeyspace, all_pages},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use quorate::{
    Keyspace, WriteCall,
    streams::{DelayedChanged, NewRecord, Recurrence, Schedule, Stream},
};
use serde_json::{Value, json};

use super::waiting::{change, details, document};
use crate::{
    args::{
        bytes_of,
        schedule::{ChangeSchedule, ListSchedules, NamedSchedule, PutSchedule, ScheduleCommand},
    },
    failure::{Exit, Failure, note},
    jobs::{command_line, excerpt, shell_word},
    output::{self, cell, print_result, readable},
};

/// Most schedules in a page of the HTTP API.
const PAGE_SCHEDULES_MAX: u32 = 1_000;
/// Number of streams whose schedules are read at once. It hides the round trips, and stays below a client's bulkhead.
const CONCURRENT_STREAMS: usize = 8;

/// Runs `quorate schedule`.
///
/// # Errors
/// If the schedule does not exist, or the cluster rejects a request.
pub async fn run(command: ScheduleCommand, json: bool) -> Result<(), Failure> {
    match command {
        ScheduleCommand::Put(args) => put(&args, json).await,
        ScheduleCommand::List(args) => list(&args, json).await,
        ScheduleCommand::Show(args) => show(&args, json).await,
        ScheduleCommand::Pause(args) => change_existing(&args, Stream::pause_schedule, "paused", json).await,
        ScheduleCommand::Resume(args) => {
            change_existing(&args, Stream::resume_schedule, "resumed", json).await
        }
        ScheduleCommand::Run(args) => run_now(&args, json).await,
        ScheduleCommand::Delete(args) => {
            change_existing(&args, Stream::delete_schedule, "deleted", json).await
        }
    }
}

async fn put(args: &PutSchedule, json: bool) -> Result<(), Failure> {
    let ChangeSchedule { guards, schedule: NamedSchedule { named, name } } = &args.change;
    let recurrence = match (&args.cron, &args.zone) {
        (Some(cron), Some(zone)) => Recurrence::cron_in(cron, zone),
        (Some(cron), None) => Recurrence::cron(cron),
        (None, _) => Recurrence::every(Duration::from_millis(args.every_ms.unwrap_or_default())),
    };
    let value = transfer::record_value(&args.value, "store the data in keys, and name them in the value")?;
    let record = args.key.iter().fold(NewRecord::new(value), |record, key| record.key(bytes_of(key)));
    let record = args.partition.into_iter().fold(record, NewRecord::partition);
    let record = args.header.iter().fold(record, |record, (name, value)| record.header(name, value));
    let result = change(named, guards, |stream| stream.put_schedule(name, recurrence, record)).await;
    let result = result.map_err(|failure| match (failure.code.as_deref(), &failure.next_step) {
        (Some("INVALID_ARGUMENT"), Some(step)) => {
            let step = format!("see `quorate schedule put --help`, or {step}");
            failure.next(step)
        }
        _ => failure,
    })?;
    let verb = if result.found { "replaced" } else { "created" };
    let resume = format!("schedule resume {} {}", named.stream, shell_word(name));
    let times = match result.next_ms[..] {
        [] => format!("it stays paused until {}", command_line(&named.connection, &resume)),
        _ => "its next times are".to_owned(),
    };
    let mut text = format!("{verb} schedule {}; {times}", readable(name.as_bytes()));
    for at_ms in &result.next_ms {
        text += &format!("\n  {}", due_time(*at_ms, args.zone.as_deref()));
    }
    print_result(json, &result, text);
    Ok(())
}

async fn list(args: &ListSchedules, json: bool) -> Result<(), Failure> {
    let remote = &CommandKeyspace::of(&args.connection)?;
    let names = match &args.stream {
        Some(name) => vec![name.clone()],
        None => all_pages(&remote.keyspace, Keyspace::streams).await?.into_iter().map(|it| it.name).collect(),
    };
    let reads = names.iter().map(|name| async move {
        match schedules_of(remote, name).await {
            // The stream was deleted after the list of streams.
            Err(failure) if failure.exit == Exit::NotFound && args.stream.is_none() => Ok(Vec::new()),
            Err(failure) if failure.code.as_deref() == Some("PERMISSION_DENIED") && args.stream.is_none() => {
                note(&format!("the schedules of {name} are left out: you lack read on that stream"), None);
                Ok(Vec::new())
            }
            schedules => schedules,
        }
    });
    let lists: Vec<Vec<Schedule>> = stream::iter(reads).buffered(CONCURRENT_STREAMS).try_collect().await?;
    let all = Vec::from_iter(
        names.iter().zip(&lists).flat_map(|(name, list)| list.iter().map(move |it| (name, it))),
    );
    let text = match all.is_empty() {
        true if args.stream.is_none() => "no schedules in the streams that you may read".to_owned(),
        true => "no schedules".to_owned(),
        false => output::table(
            ["STREAM", "NAME", "REPEATS", "NEXT", "VALUE"],
            all.iter().map(|(name, it)| row(name, it)),
        ),
    };
    let documents =
        all.iter().map(|(name, it)| output::with_fields(document(it, &it.record), [("stream", json!(name))]));
    print_result(json, &json!({"schedules": documents.collect::<Value>()}), text);
    Ok(())
}

async fn schedules_of(remote: &CommandKeyspace, stream: &str) -> Result<Vec<Schedule>, Failure> {
    let (stream, mut schedules, mut after) = (remote.keyspace.stream(stream), Vec::new(), None);
    loop {
        let page = remote.read(stream.schedules(after.as_deref()).limit(PAGE_SCHEDULES_MAX)).await?;
        schedules.extend(page.schedules);
        after = page.next;
        if after.is_none() {
            return Ok(schedules);
        }
    }
}

fn row(stream: &str, schedule: &Schedule) -> [String; 5] {
    [
        stream.to_owned(),
        readable(schedule.name.as_bytes()),
        recurrence(schedule),
        cell(next_times(schedule).first()),
        cell(schedule.record.value.as_deref().map(excerpt)),
    ]
}

fn next_times(schedule: &Schedule) -> Vec<String> {
    match schedule.paused {
        true => vec!["paused".to_owned()],
        false => schedule.next_ms.iter().map(|at_ms| due_time(*at_ms, schedule.zone.as_deref())).collect(),
    }
}

/// The expression with its zone, or the interval as `--every-ms` takes it.
fn recurrence(schedule: &Schedule) -> String {
    let Some(mut rest_ms) = schedule.every_ms else {
        return readable(
            format!("{} in {}", cell(schedule.cron.as_ref()), cell(schedule.zone.as_ref())).as_bytes(),
        );
    };
    let mut text = "every ".to_owned();
    for (unit_ms, unit) in [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")] {
        if rest_ms >= unit_ms {
            text += &format!("{}{unit}", rest_ms / unit_ms);
            rest_ms %= unit_ms;
        }
    }
    text
}

async fn show(args: &NamedSchedule, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let shown = remote.read(stream.schedule(&args.name)).await?;
    let schedule = shown.schedule.ok_or_else(|| missing(args, ""))?;
    let last = schedule.last_ms.map(|at_ms| due_time(at_ms, schedule.zone.as_deref()));
    let mut fields = vec![("repeats", recurrence(&schedule)), ("last", cell(last))];
    fields.extend(next_times(&schedule).into_iter().map(|time| ("next", time)));
    let title = format!("schedule {} of stream {}", readable(args.name.as_bytes()), args.named.stream);
    let result = json!({"schedule": document(&schedule, &schedule.record), "receipt": shown.receipt});
    print_result(json, &result, details(&title, fields, &schedule.record));
    Ok(())
}

async fn change_existing(
    args: &ChangeSchedule,
    call: fn(&Stream, &str) -> WriteCall<DelayedChanged>,
    outcome: &str,
    json: bool,
) -> Result<(), Failure> {
    let NamedSchedule { named, name } = &args.schedule;
    let result = change(named, &args.guards, |stream| call(stream, name)).await?;
    if !result.found {
        return Err(missing(&args.schedule, "; nothing was changed"));
    }
    print_result(json, &result, format!("{outcome} schedule {}", readable(name.as_bytes())));
    Ok(())
}

async fn run_now(args: &ChangeSchedule, json: bool) -> Result<(), Failure> {
    let NamedSchedule { named, name } = &args.schedule;
    let result = change(named, &args.guards, |stream| stream.run_schedule(name)).await?;
    let position = result.appended.ok_or_else(|| missing(&args.schedule, "; nothing was appended"))?;
    let text = format!("appended to partition {} at offset {}", position.partition, cell(position.offset));
    print_result(json, &result, text);
    Ok(())
}

fn missing(NamedSchedule { named, name }: &NamedSchedule, outcome: &str) -> Failure {
    let message = format!("stream {} has no schedule {}{outcome}", named.stream, readable(name.as_bytes()));
    let list = command_line(&named.connection, &format!("schedule list {}", named.stream));
    Failure::new(Exit::NotFound, message).next(format!("see its schedules with {list}"))
}
