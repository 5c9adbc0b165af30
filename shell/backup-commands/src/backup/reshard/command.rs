//! `quorate keyspace reshard`: previews, starts, watches and cancels a reshard. The cluster runs it, so the command may
//! stop at any time.

use std::time::Duration;

use backups::plan::with_shards;
use cli_support::{
    args::units,
    client::{Call, for_long_requests, over},
    failure::{Exit, Failure, note},
    output::say,
    progress::Progress,
    provisional::words::{self, counted},
};
use indicatif::{HumanBytes, HumanDuration};
use quorate::{
    Client,
    api::reshard::{DroppedKind, ReshardJob, ReshardPhase, ReshardPlan, ReshardRequest},
};
use serde_json::json;
use tokio::time::sleep;
use types::Contract;

use super::{NodeSurvey, census::beyond_quota};
use crate::{
    args::{Reshard, Unmovable},
    backup::{PATIENCE, interruption::Interruption, keyspaces, selected, standby_wait},
};

/// Interval at which the command reads the job.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// Runs the command.
///
/// # Errors
/// If the cluster refuses the reshard, or the watched reshard does not succeed. The error says whether it continues.
pub async fn run(args: Reshard, json: bool) -> Result<(), Failure> {
    // `--status` only reads once, so it need not outlast an outage.
    let timeout = args.connection.timeout().max(if args.status { Duration::ZERO } else { PATIENCE });
    let (name, client) = (args.name.as_str(), args.connection.client_within(timeout)?);
    if args.cancel {
        return cancel(&client, name, json).await;
    }
    let mut interruption = Interruption::listen()?;
    let found = interruption.guard(async { Ok(Box::pin(find_or_start(&args, &client, json)).await) }).await;
    let found = found.map_err(|signal| match args.shards.is_some() && !args.dry_run {
        true => Failure::error(format!("{signal}; the reshard may have begun")).next(format!(
            "run `quorate keyspace reshard {name}` with --status to find out, or with --cancel"
        )),
        false => signal,
    })?;
    let Some((old, job)) = found? else { return Ok(()) };
    let ended = job.ended_ms.map(units::rfc3339);
    if args.status || args.detach {
        job.changes.iter().filter(|_| !json).for_each(|change| note(change, None));
        let ended = ended.map(|time| format!(" (ended at {time})")).unwrap_or_default();
        report(json, &json!({"event": "reshard", "job": job}), &format!("{}{ended}", job.message));
        return Ok(());
    }
    if let Some(time) = ended.filter(|_| !json) {
        note(&format!("no reshard is running, and the last reshard ended at {time}"), None);
    }
    let progress = Progress::in_phases("reshard", json);
    let watched = interruption.guard(Box::pin(watch(&client, job, &progress, json))).await;
    progress.finish();
    let (client, job) = watched.map_err(|failure| {
        let message = format!("{}; the reshard continues in the cluster", failure.message);
        Failure { message, ..failure }
            .next(format!("run `quorate keyspace reshard {name}` with --wait to follow it, or with --cancel"))
    })?;
    conclude(&client, job, old, json).await
}

/// The keyspace's contract, and the job to show or to watch. `None` if this function has printed the whole result.
async fn find_or_start(
    args: &Reshard,
    client: &Client,
    json: bool,
) -> Result<Option<(Contract, ReshardJob)>, Failure> {
    let name = args.name.as_str();
    let old = selected(keyspaces(client, false).await?.0, Some(name))?[0].contract;
    let state = client.keyspace(name).reshard_state().send().await?.into_result();
    let job = match (args.shards, state.job) {
        (None, None) => {
            report(
                json,
                &json!({"event": "reshard", "job": null}),
                &format!("keyspace {name} has had no reshard"),
            );
            return Ok(None);
        }
        (None, Some(job)) => job,
        (Some(shards), last) => {
            let (new, keyspace) =
                (with_shards(old, shards, args.hash), for_long_requests(client).keyspace(name));
            let is_running = last.is_some_and(|job| job.phase.is_running());
            if (new == old || new.shards == 1 && old.shards == 1) && !is_running {
                let event = json!({"event": "unchanged", "keyspace": name, "shards": old.shards});
                report(
                    json,
                    &event,
                    &format!("keyspace {name} already has {}", counted(old.shards.into(), "shard")),
                );
                return Ok(None);
            }
            if args.dry_run {
                let plan = keyspace.plan_reshard(&request(args, shards)).send().await?.into_result();
                print_plan(&plan, &old.differences(&new), json);
                return Ok(None);
            }
            // The node refuses this too, but as unavailable, which the client would repeat until its deadline.
            if let Some(obstacle) = state.standby_obstacle.filter(|_| !args.without_standby && !is_running) {
                let failure = standby_wait::hopeless(name, &obstacle);
                return Err(Failure {
                    message: format!("nothing was changed: {}", failure.message),
                    ..failure
                });
            }
            keyspace
                .start_reshard(&request(args, shards))
                .send()
                .await
                .map_err(|error| refusal(error.into()))?
                .into_result()
        }
    };
    Ok(Some((old, job)))
}

fn request(args: &Reshard, shards: u32) -> ReshardRequest {
    let kind = |kind: &Unmovable| match kind {
        Unmovable::IdempotencyKeys => Some(DroppedKind::IdempotencyKeys),
        Unmovable::Leases => Some(DroppedKind::Leases),
        Unmovable::Streams => Some(DroppedKind::Streams),
        Unmovable::ProvisionalWrites => Some(DroppedKind::ProvisionalWrites),
        Unmovable::Reservations => Some(DroppedKind::Reservations),
        // Only leaderless keyspaces have these.
        Unmovable::SupersededWrites => None,
    };
    let mut request = ReshardRequest::new(shards);
    request.hash = args.hash.map(|hash| hash.name().to_owned());
    request.drop = args.drop.iter().filter_map(kind).collect();
    (request.force, request.without_standby) = (args.force, args.without_standby);
    request.pause_max_ms = args.pause_max_ms;
    request
}

/// A refusal exits with 1 also if its code is `CONFLICT`, as `docs/reference/cli.md` says.
fn refusal(failure: Failure) -> Failure {
    Failure { exit: if failure.exit == Exit::Conflict { Exit::Error } else { failure.exit }, ..failure }
}

async fn cancel(client: &Client, name: &str, json: bool) -> Result<(), Failure> {
    let response = for_long_requests(client).keyspace(name).cancel_reshard(None).send().await?;
    let text = match response.cancelled {
        true => format!("cancelled the reshard of keyspace {name}; its old shards serve again"),
        false => {
            selected(keyspaces(client, false).await?.0, Some(name))?;
            format!("no reshard of keyspace {name} is running; `quorate keyspace show {name}` has its shards")
        }
    };
    report(json, &json!({"event": "cancelled", "keyspace": name, "cancelled": response.cancelled}), &text);
    Ok(())
}

fn report(json: bool, event: &serde_json::Value, text: &str) {
    if json {
        say!("{event}");
    } else {
        say!("{text}");
    }
}

fn print_plan(plan: &ReshardPlan, differences: &[String], json: bool) {
    let mut event = json!(plan);
    event["event"] = json!("planned");
    if !json && !plan.silent_nodes.is_empty() {
        let nodes = words::nodes(&plan.silent_nodes);
        note(&format!("without a response, the clients and the disk space of {nodes} are unknown"), None);
    }
    let (keys, records) = (counted(plan.keys, "key"), counted(plan.idempotency_keys, "idempotency key"));
    let spare = plan.spare_bytes.map(|bytes| format!("; puts are refused after {}", HumanBytes(bytes)));
    let (time, needed) =
        (HumanDuration(Duration::from_secs(plan.estimated_seconds)), HumanBytes(plan.disk_bytes));
    let mut lines = vec![
        format!("keyspace {}: {}", plan.keyspace, differences.join(", ")),
        format!("the nodes copy {keys} and {}, and up to {records} into each shard", HumanBytes(plan.bytes)),
        format!("that takes roughly {time}, while the keyspace serves; it then pauses for the last pass"),
        format!(
            "the new shards take about {needed} on each node, beside the old shards{}",
            spare.unwrap_or_default()
        ),
        format!("\nafterwards:\n  {}", plan.effects.join("\n  ")),
    ];
    lines.extend(
        (!plan.obstacles.is_empty()).then(|| format!("\nobstacles:\n  {}", plan.obstacles.join("\n  "))),
    );
    report(json, &event, &lines.join("\n"));
}

/// Shows a job until it has an outcome. The returned client knows all nodes, since any of them may fail meanwhile.
async fn watch(
    client: &Client,
    mut job: ReshardJob,
    progress: &Progress,
    json: bool,
) -> Result<(Client, ReshardJob), Failure> {
    let (name, mut shown) = (job.keyspace.clone(), 0);
    let client = over(client, &NodeSurvey::endpoints(client).await?.0);
    loop {
        for change in job.changes.iter().skip(shown).filter(|_| !json) {
            progress.suspend(|| note(change, None));
        }
        shown = job.changes.len();
        if !job.phase.is_running() {
            return Ok((client, job));
        }
        let text = match job.phase {
            ReshardPhase::Copying => survey::reshards::describe(&job.progress),
            _ => job.message.clone(),
        };
        progress.show(job.progress.rows.saturating_sub(job.progress.rows_left), job.progress.rows, &text);
        sleep(ASK_EVERY).await;
        match client.keyspace(&name).reshard_state().send().await?.into_result().job {
            Some(next) if next.id == job.id => job = next,
            _ => {
                job.phase = ReshardPhase::Unknown;
                job.message =
                    format!("the reshard has ended, and `quorate keyspace show {name}` has the shards");
            }
        }
    }
}

/// Reports the outcome of a job. `old` is the keyspace's contract when the command began.
async fn conclude(client: &Client, job: ReshardJob, old: Contract, json: bool) -> Result<(), Failure> {
    let ReshardJob { keyspace: name, shards, mut changes, .. } = job;
    if job.phase != ReshardPhase::Done {
        let (code, next_step) = job.error.map(|error| (error.code, error.next_step)).unzip();
        let exit = if code.as_deref() == Some("UNAVAILABLE") { Exit::Unavailable } else { Exit::Error };
        return Err(Failure { code, next_step, ..Failure::new(exit, job.message) });
    }
    let after = NodeSurvey::of(client, &name).await.ok().map(|survey| survey.capacity);
    let sizes = after.iter().flat_map(|it| it.shards()).map(|it| it.bytes.saturating_sub(it.stream_bytes));
    if let Some(line) = beyond_quota(&name, Contract { shards, ..old }, sizes) {
        if !json {
            note(&line, None);
        }
        changes.push(line);
    }
    // The job counts the old shards, which may have copies of the same idempotency keys, and keys that stay behind.
    let size = after.map(|after| after.size().0);
    let (keys, idempotency_keys) = size.map_or((job.keys, job.idempotency_keys), |it| (it.keys, it.records));
    let seconds = job.pause_ms.unwrap_or(0) as f64 / 1_000.0;
    let event = json!({
        "event": "resharded", "keyspace": name, "shards": shards, "hash": job.hash, "keys": keys,
        "streams": job.streams, "idempotency_keys": idempotency_keys, "pause_seconds": seconds,
        "seconds": job.ended_ms.unwrap_or(0).saturating_sub(job.started_ms) as f64 / 1_000.0, "changes": changes,
    });
    let [shards, keys, streams] = [(shards.into(), "shard"), (keys, "key"), (job.streams, "stream")]
        .map(|(count, noun)| counted(count, noun));
    let text =
        format!("keyspace {name} has {shards} with {keys} and {streams}, after a pause of {seconds:.2} s");
    report(json, &event, &text);
    Ok(())
}
