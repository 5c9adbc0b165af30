//! `quorate keyspace reshard`: checks the cluster, lets its [passes](super::live) fill hidden shards, and switches to them.
//!
//! The nodes decide every phase (`node::catalog::reshard`), so the command may stop anywhere. The next run copies into
//! fresh shards. Without a next run, the nodes cancel the reshard.

use std::time::{Duration, Instant};

use backups::plan::check_movable;
use cli_support::{
    client::{Call, for_long_requests, over},
    failure::{Failure, note},
    output::say,
    provisional::words::{self, counted},
};
use indicatif::{HumanBytes, HumanDuration};
use serde_json::json;
use types::Contract;

use super::{
    NodeSurvey, WantedShards,
    live::{self, ATTEMPTS_MAX},
    paused,
};
use crate::{
    args::{Reshard, Unmovable},
    backup::{
        PATIENCE, changes::Changes, interruption::Interruption, keyspaces, plan::refused, selected,
        standby_wait, target::Target,
    },
};

/// Runs the command.
///
/// # Errors
/// If clients would break, or a phase fails. The error says whether the keyspace is still paused.
pub async fn run(args: Reshard, json: bool) -> Result<(), Failure> {
    let (name, client) =
        (args.name.as_str(), args.connection.client_within(args.connection.timeout().max(PATIENCE))?);
    if args.cancel {
        return cancel(&client, name, json).await;
    }
    let survey = NodeSurvey::of(&client, name).await?;
    let client = over(&client, &survey.endpoints);
    let old = selected(keyspaces(&client, false).await?.0, Some(name))?[0].contract;
    let wanted =
        WantedShards { saved_name: name, name, shards: args.shards, hash: args.hash, drop: &args.drop };
    let new = wanted.contract(old);
    if new == old || new.shards == 1 && old.shards == 1 {
        if let Some(running) = &survey.running {
            let message = format!(
                "a reshard of keyspace {name} to {} is unfinished",
                counted(running.shards.into(), "shard")
            );
            return Err(Failure::error(message).next("repeat its command, or end it with --cancel"));
        }
        let event = json!({"event": "unchanged", "keyspace": name, "shards": old.shards});
        report(json, &event, &format!("keyspace {name} already has {}", counted(old.shards.into(), "shard")));
        return Ok(());
    }
    check_movable(name, &old).map_err(refused)?;
    let streams = client.keyspace(name).streams(None).send().await;
    let has_streams = streams.is_ok_and(|listing| !listing.items.is_empty());
    let obstacles = preview(&args, &survey, (old, new), has_streams, json);
    if args.dry_run {
        return Ok(());
    }
    // The first run has passed the checks, and its hidden shards still take space.
    let is_checked =
        !args.force && survey.running.as_ref().is_none_or(|running| running.shards != new.shards);
    // With a stopped shard or a full disk, the command would only wait.
    let is_blocked =
        survey.running.is_none() && (!survey.outages.is_empty() || survey.spare_bytes(new) == Some(0));
    if (is_checked || is_blocked) && !obstacles.is_empty() {
        let message = format!("nothing was changed: {}", obstacles.join("; "));
        let next = if is_blocked {
            "repair the nodes or free disk space; see `quorate status`"
        } else {
            "remove these obstacles, or pass --force"
        };
        return Err(Failure::error(message).next(next));
    }
    // An unfinished reshard is replaced first. Its cancellation then ends the pause.
    if let Some(obstacle) = standby_obstacle(&args, &survey).filter(|_| survey.running.is_none()) {
        let failure = standby_wait::hopeless(name, obstacle);
        return Err(Failure { message: format!("nothing was changed: {}", failure.message), ..failure });
    }
    let target = Target::new(client, &fastrand::u128(..).to_le_bytes(), false);
    let (target, mut changes) = (target.without_standby(args.without_standby), Changes::new(json));
    if let Some(line) = replacement(name, &survey) {
        changes.announce(&line);
    }
    let pause_max = args.pause_max_ms.map(Duration::from_millis);
    let job = ReshardJob { target: &target, wanted, survey: &survey, old, new, pause_max, is_checked, json };
    match Interruption::listen()?.guard(Box::pin(job.run(&mut changes))).await {
        Ok(()) => Ok(()),
        Err(failure) => Err(target.abandon(target.cause_of(failure).await).await),
    }
}

async fn cancel(client: &quorate::Client, name: &str, json: bool) -> Result<(), Failure> {
    let response = for_long_requests(client).keyspace(name).cancel_reshard(None).send().await?;
    let text = match response.cancelled {
        true => format!("cancelled the reshard of keyspace {name}; its old shards serve again"),
        false => {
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

/// A sentence about the reshard that has begun earlier.
fn replacement(name: &str, survey: &NodeSurvey) -> Option<String> {
    let shards = counted(survey.running.as_ref()?.shards.into(), "shard");
    Some(format!("this reshard replaces the unfinished reshard of keyspace {name} to {shards}"))
}

/// The obstacle that only `--without-standby` overrides.
fn standby_obstacle<'a>(args: &Reshard, survey: &'a NodeSurvey) -> Option<&'a str> {
    survey.standby_obstacle.as_deref().filter(|_| !args.without_standby)
}

/// Returns a sentence for each obstacle of the primary side. A dry run prints all obstacles, the space and the effects.
fn preview(
    args: &Reshard,
    survey: &NodeSurvey,
    (old, new): (Contract, Contract),
    has_streams: bool,
    json: bool,
) -> Vec<String> {
    let (name, (mut least, mut most)) = (&args.name, survey.size());
    if args.drop.contains(&Unmovable::IdempotencyKeys) {
        (least.records, most.records) = (0, 0);
    }
    let mut obstacles =
        [survey.outages.clone(), survey.broken_clients(new.shards), survey.shortages(least, new)].concat();
    obstacles.extend(survey.refused_appends(least, new).filter(|_| has_streams));
    obstacles.extend(survey.unreconciled());
    if !json && !survey.silent.is_empty() {
        note(
            &format!(
                "without a response, the clients and the disk space of {} are unknown",
                words::nodes(&survey.silent)
            ),
            None,
        );
    }
    if args.dry_run {
        let standby = standby_obstacle(args, survey).map(|obstacle| standby_wait::hopeless(name, obstacle));
        let standby = standby.map(|failure| format!("{}; {}", failure.message, standby_wait::NEXT_STEP));
        let obstacles = Vec::from_iter(obstacles.iter().cloned().chain(standby));
        let (disk_bytes, spare_bytes, effects) =
            (survey.disk_bytes(most, new), survey.spare_bytes(new), effects(new));
        let time = survey.copy_time(most, new);
        let event = json!({
            "event": "planned", "keyspace": name, "shards": new.shards, "hash": new.hash.name(), "keys": most.keys,
            "bytes": most.bytes, "idempotency_keys": most.records, "disk_bytes": disk_bytes, "spare_bytes": spare_bytes,
            "effects": effects, "obstacles": obstacles, "silent_nodes": survey.silent,
            "live": true, "estimated_seconds": time.as_secs(),
        });
        let (keys, records) = (counted(most.keys, "key"), counted(most.records, "idempotency key"));
        let spare = spare_bytes.map(|bytes| format!("; puts are refused after {}", HumanBytes(bytes)));
        let needed = match survey.disk_bytes(least, new) {
            least if least == disk_bytes => format!("about {}", HumanBytes(disk_bytes)),
            least => format!("{} to {}", HumanBytes(least), HumanBytes(disk_bytes)),
        };
        let mut lines = vec![
            format!("keyspace {name}: {}", old.differences(&new).join(", ")),
            format!(
                "the nodes copy {keys} and {}, and up to {records} into each shard",
                HumanBytes(most.bytes)
            ),
            format!(
                "that takes roughly {}, while the keyspace serves; it then pauses for the last pass",
                HumanDuration(time)
            ),
            format!(
                "the new shards take {needed} on each node, beside the old shards{}",
                spare.unwrap_or_default()
            ),
        ];
        lines.extend(args.pause_max_ms.is_none().then(|| {
            format!("if the passes fail {ATTEMPTS_MAX} times, the keyspace pauses for the whole copy, unless --pause-max forbids it")
        }));
        lines.extend(replacement(name, survey));
        lines.push(format!("\nafterwards:\n  {}", effects.join("\n  ")));
        lines.extend((!obstacles.is_empty()).then(|| format!("\nobstacles:\n  {}", obstacles.join("\n  "))));
        report(json, &event, &lines.join("\n"));
    }
    obstacles
}

/// The changes that clients see under the new contract.
fn effects(new: Contract) -> Vec<&'static str> {
    let has_several = new.shards > 1;
    let all = [
        (true, "the history is gone: resumed watches get COMPACTED, and list again"),
        (true, "the switch disconnects the subscribers of Redis' keyspace notifications, if these are on"),
        (true, "a client may give up its lock if the pause outlasts its lease"),
        (has_several, "revisions of different keys are not comparable"),
        (
            has_several,
            "refused: a list, watch or compaction with one revision for all shards; it needs a position",
        ),
        (
            has_several,
            "refused: Redis' scripts, transactions and commands with keys in several shards; they need a {tag}",
        ),
        (
            has_several,
            "refused: etcd's transactions, ranges, watches and locks over several shards, and nested transactions",
        ),
        (has_several, "refused: an untagged lock with a brace in its name"),
        (
            !new.sharding().has_slots(),
            "refused: all commands at the Redis Cluster port; they need --hash slots",
        ),
        (has_several && new.quota_bytes.is_some(), "each shard has an equal part of the quota"),
    ];
    all.into_iter().filter_map(|(applies, effect)| applies.then_some(effect)).collect()
}

/// A reshard that has passed its first checks.
#[derive(Clone, Copy)]
pub(super) struct ReshardJob<'a> {
    pub target: &'a Target,
    pub wanted: WantedShards<'a>,
    pub survey: &'a NodeSurvey,
    pub old: Contract,
    pub new: Contract,
    pub pause_max: Option<Duration>,
    /// Whether a lack of space ends it.
    pub is_checked: bool,
    pub json: bool,
}

/// The data of the new shards, and the length of the pause.
pub(super) struct Resharded {
    pub keys: u64,
    pub streams: u64,
    pub idempotency_keys: u64,
    pub pause: Duration,
}

impl ReshardJob<'_> {
    /// The settings of the new shards, as the beginning names them.
    pub fn settings(&self) -> quorate::api::keyspaces::Contract {
        let settings = json!({"shards": self.new.shards, "hash": self.new.hash.name()});
        serde_json::from_value(settings).expect("a contract has these fields")
    }

    /// Runs the work of the pause, within `--pause-max`.
    pub async fn pausing<T, E: From<Failure>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let Some(most) = self.pause_max else { return work.await };
        let too_long = |_| Err(self.beyond_pause_max("has lasted").into());
        tokio::time::timeout(most, work).await.unwrap_or_else(too_long)
    }

    /// The failure for a pause that `does` take too long.
    pub fn beyond_pause_max(&self, does: &str) -> Failure {
        let (name, most_ms) = (self.wanted.name, self.pause_max.unwrap_or_default().as_millis());
        Failure::error(format!("the pause of keyspace {name} {does} longer than --pause-max, {most_ms} ms"))
            .next("raise --pause-max, or repeat the command at a time with fewer writes")
    }

    async fn run(&self, changes: &mut Changes) -> Result<(), Failure> {
        let (begun, name, new) = (Instant::now(), self.wanted.name, self.new);
        let Resharded { keys, streams, idempotency_keys, pause } = match live::run(*self, changes).await? {
            Some(resharded) => resharded,
            None => self.pausing(paused::run(*self, changes)).await?,
        };
        let seconds = pause.as_secs_f64();
        let event = json!({
            "event": "resharded", "keyspace": name, "shards": new.shards, "hash": new.hash.name(), "keys": keys,
            "streams": streams, "idempotency_keys": idempotency_keys, "pause_seconds": seconds,
            "seconds": begun.elapsed().as_secs_f64(), "changes": changes.lines(),
        });
        let [shards, keys, streams] = [(new.shards.into(), "shard"), (keys, "key"), (streams, "stream")]
            .map(|(count, noun)| counted(count, noun));
        let text = format!(
            "keyspace {name} has {shards} with {keys} and {streams}, after a pause of {seconds:.2} s"
        );
        report(self.json, &event, &text);
        Ok(())
    }
}
