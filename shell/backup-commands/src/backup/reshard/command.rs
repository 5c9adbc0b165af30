//! `quorate keyspace reshard`: pauses a keyspace, restores its own data into hidden shards, and switches to them.
//!
//! The nodes decide every phase (`node::catalog::reshard`), so the command may stop anywhere. The next run copies into
//! fresh shards, while the old shards stay paused. Without a next run, the nodes end the pause.

use std::time::Instant;

use backups::plan::check_movable;
use cli_support::{
    client::{Call, for_long_requests, over},
    failure::{Failure, note},
    output::say,
    progress::Progress,
    provisional::words::{self, counted},
};
use indicatif::HumanBytes;
use serde_json::json;
use types::Contract;

use super::{NodeSurvey, Planner, WantedShards, frozen};
use crate::{
    args::{Reshard, Unmovable},
    backup::{
        PATIENCE,
        changes::Changes,
        check,
        interruption::Interruption,
        keyspaces,
        plan::refused,
        prepare::KeyspaceRestore,
        restore::{Transfer, UserRules},
        selected, standby_wait,
        target::Target,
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
    let survey = NodeSurvey::of(&client, name).await?.ok_or_else(|| {
        Failure::error("a reshard needs cluster version 10")
            .next("upgrade all nodes, and see `quorate upgrade status`")
    })?;
    let client = over(&client, &survey.endpoints);
    let old = selected(keyspaces(&client, false).await?.0, Some(name))?[0].contract;
    let wanted = WantedShards {
        saved_name: name,
        name,
        shards: args.shards,
        hash: args.hash,
        keeps_slots: true,
        drop: &args.drop,
    };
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
    let obstacles = preview(&args, &survey, (old, new), json);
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
            "repair the nodes first; see `quorate status`"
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
    let job = ReshardJob { target: &target, wanted, survey: &survey, is_checked, json };
    match Interruption::listen()?.guard(Box::pin(job.run(new, &mut changes))).await {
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

/// The obstacle that only `--without-standby` overrides.
fn standby_obstacle<'a>(args: &Reshard, survey: &'a NodeSurvey) -> Option<&'a str> {
    survey.standby_obstacle.as_deref().filter(|_| !args.without_standby)
}

/// Returns a sentence for each obstacle of the primary side. A dry run prints all obstacles, the space and the effects.
fn preview(args: &Reshard, survey: &NodeSurvey, (old, new): (Contract, Contract), json: bool) -> Vec<String> {
    let (name, (mut least, mut most)) = (&args.name, survey.size());
    if args.drop.contains(&Unmovable::IdempotencyKeys) {
        (least.records, most.records) = (0, 0);
    }
    let mut obstacles =
        [survey.outages.clone(), survey.broken_clients(new.shards), survey.shortages(least, new)].concat();
    obstacles.extend(survey.unreconciled());
    if !json && !survey.silent.is_empty() {
        note(
            &format!("the clients and the disk space of {} are unknown", words::nodes(&survey.silent)),
            None,
        );
    }
    if args.dry_run {
        let standby = standby_obstacle(args, survey).map(|obstacle| standby_wait::hopeless(name, obstacle));
        let standby = standby.map(|failure| format!("{}; {}", failure.message, standby_wait::NEXT_STEP));
        let obstacles = Vec::from_iter(obstacles.iter().cloned().chain(standby));
        let (disk_bytes, spare_bytes, effects) =
            (survey.disk_bytes(most, new), survey.spare_bytes(new), effects(new));
        let event = json!({
            "event": "planned", "keyspace": name, "shards": new.shards, "hash": new.hash.name(), "keys": most.keys,
            "bytes": most.bytes, "idempotency_keys": most.records, "disk_bytes": disk_bytes, "spare_bytes": spare_bytes,
            "effects": effects, "obstacles": obstacles, "silent_nodes": survey.silent,
        });
        let (keys, records) = (counted(most.keys, "key"), counted(most.records, "idempotency key"));
        let spare =
            spare_bytes.map(|bytes| format!(", of {} to spare", HumanBytes(bytes))).unwrap_or_default();
        let mut lines = vec![
            format!("keyspace {name}: {}", old.differences(&new).join(", ")),
            format!(
                "the pause copies {keys} and {}, and up to {records} into each shard",
                HumanBytes(most.bytes)
            ),
            format!("each node needs up to {} more until the switch{spare}", HumanBytes(disk_bytes)),
            format!("\nafterwards:\n  {}", effects.join("\n  ")),
        ];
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
struct ReshardJob<'a> {
    target: &'a Target,
    wanted: WantedShards<'a>,
    survey: &'a NodeSurvey,
    /// Whether a lack of space ends it.
    is_checked: bool,
    json: bool,
}

impl ReshardJob<'_> {
    async fn run(&self, new: Contract, changes: &mut Changes) -> Result<(), Failure> {
        let ReshardJob { target, wanted, survey, is_checked, json } = *self;
        let (name, settings) = (wanted.name, json!({"shards": new.shards, "hash": new.hash.name()}));
        let settings = serde_json::from_value(settings).expect("a contract has these fields");
        let number = target.begin_successor(name, &settings, false).await?;
        changes.announce(&format!("pausing keyspace {name}"));
        let paused = Instant::now();
        let shards = target.freeze(name, number).await?;

        let progress = Progress::counting("read", "keys", Some(survey.size().0.keys), json);
        let input =
            frozen::save(&target.client().keyspace(name), survey.endpoints.clone(), &shards, &progress).await;
        progress.finish();
        let (input, mut planner) = (input?, Planner::new(WantedShards { hash: Some(new.hash), ..wanted }));
        let mut verified =
            check::verify(&input, json, |found, contents| planner.add(found, contents)).await?;
        let plan = planner.finish(&mut verified, true)?;
        let Some((plan, moves)) = plan.as_ref().and_then(|plan| Some((plan, plan.moves.as_ref()?))) else {
            return Err(Failure::error(format!("another command has changed the shards of keyspace {name}")));
        };
        // The copies are complete, so no offset has to move back.
        verified.contents.keyspaces[0].shards.iter_mut().for_each(|shard| shard.local = None);
        let (saved, details) = (&verified.contents.keyspaces[0], &verified.details[name]);
        if is_checked {
            survey.check_space(&plan.content, saved)?;
        }
        // The first sentence only repeats the command.
        changes.add(plan.changes.iter().skip(1).cloned());

        let chosen = [KeyspaceRestore { content: &plan.content, saved, details, name }];
        let progress = Progress::of_bytes("write", details.bytes * moves.passes().len() as u64, json);
        let sent = Transfer::new(target, &chosen, UserRules::default(), changes)
            .send_moved(&input, moves, &progress)
            .await;
        progress.finish();
        sent?;

        let (keys, streams, seconds) =
            (verified.contents.keys(), details.streams.len() as u64, paused.elapsed().as_secs_f64());
        let event = json!({
            "event": "resharded", "keyspace": name, "shards": new.shards, "hash": new.hash.name(), "keys": keys,
            "streams": streams, "idempotency_keys": plan.content.shards[0].once, "pause_seconds": seconds,
            "changes": changes.lines(),
        });
        let [shards, keys, streams] = [(new.shards.into(), "shard"), (keys, "key"), (streams, "stream")]
            .map(|(count, noun)| counted(count, noun));
        report(
            json,
            &event,
            &format!(
                "keyspace {name} has {shards} with {keys} and {streams}, after a pause of {seconds:.1} s"
            ),
        );
        Ok(())
    }
}
