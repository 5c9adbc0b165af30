//! `quorate rewind`: gives keys their earlier values from the history, as new writes.
//!
//! Guarantee: the command writes only keys whose differences it has counted, and that have not changed since. It reads
//! the differences between two fixed revisions twice, to show them and to write them, so it holds one page at a time.
//! An undo writes only the keys that still have the values which the undone rewind gave them.

mod protection;
mod report;
mod revisions;

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal, Write},
};

use cli_support::{
    client::{Call, CallError},
    failure::{Exit, Failure},
    output::{say, tell},
    progress::Progress,
    provisional::words::counted,
};
use quorate::{
    Keyspace,
    api::rewind::{KeyDifference, KeyDifferences, REWIND_KEYS_MAX, RewindRequest},
};
use report::{Action, Plan, Printer, SkipReason};
use revisions::ShardSpan;
use serde_json::json;

use crate::args::Rewind;

/// Number of differences that are printed before the question. `--dry-run` and `--json` print all.
const SHOWN_MAX: u64 = 40;

/// Runs `quorate rewind`.
///
/// # Errors
/// If the history lacks the revision or the time, the user does not confirm, or a live key is not rewound.
pub async fn run(args: Rewind, json: bool) -> Result<(), Failure> {
    let keyspace = args.connection.keyspace()?;
    let contract = keyspace.describe().send().await?.into_result().keyspace.contract;
    if let Some(replication) = contract.replication.as_deref().filter(|replication| *replication != "raft") {
        let message =
            format!("a keyspace with replication = {replication} keeps no history; nothing was changed");
        return Err(Failure::error(message).next("restore a backup: docs/operating/backup.md"));
    }
    let shows_values = contract.values.as_deref().is_none_or(|values| values == "register");
    let mut rewinder = Rewinder {
        args: &args,
        prefix: args.prefix_bytes(),
        spans: revisions::resolve(&args, &keyspace, contract.shards.unwrap_or(1), json).await?,
        keyspace,
        printer: Printer { json, shows_values },
        first_written: None,
        last_written: BTreeMap::new(),
    };
    let plan = rewinder.show().await?;
    if plan.only_deletes() {
        rewinder.check_protection().await?;
    }
    let (resume, mut undo) =
        (report::resume_command(&args, &rewinder.spans), report::undo_command(&args, &rewinder.spans));
    rewinder.printer.plan(&plan, &rewinder.spans, &resume, &undo);
    if args.dry_run || plan.writes() == 0 {
        if !json && plan.writes() > 0 {
            say!("nothing was changed; to write exactly these differences: {resume}");
        }
        return if args.dry_run { Ok(()) } else { check_stranded(plan.stranded) };
    }
    if !args.yes {
        confirm(&plan)?;
    }
    if !json {
        tell!("if the command is interrupted, continue with: {resume}");
    }
    let (progress, mut tally) =
        (Progress::counting("rewind", "keys", Some(plan.keys()), json), Tally::default());
    let written = rewinder.write(&mut tally, &progress).await;
    progress.finish();
    // After a failure, the revision of the last write is unknown.
    if written.is_ok() {
        let last =
            |(shard, span): (usize, &ShardSpan)| rewinder.last_written.get(&shard).copied().or(span.from);
        undo += &format!(
            " --from-revision {}",
            revisions::list(rewinder.spans.iter().enumerate().filter_map(last))
        );
    }
    let Tally { rewound, skipped, changed, stranded } = tally;
    if json {
        let complete = written.is_ok();
        let summary = json!({
            "event": "rewound", "complete": complete, "rewound": rewound, "skipped": skipped, "changed": changed,
            "stranded": stranded, "undo": undo,
        });
        say!("{summary}");
    } else {
        say!("rewound {}, skipped {skipped}\nto undo this: {undo}", counted(rewound, "key"));
    }
    written.map_err(|error| stopped(error, &resume))?;
    if changed > 0 {
        let message =
            format!("skipped {} that changed after the differences were shown", counted(changed, "key"));
        return Err(Failure::new(Exit::Conflict, message)
            .next("to rewind these keys too, run the command again without --from-revision and --undo-of"));
    }
    check_stranded(stranded)
}

/// Fails if a rewind has skipped this many keys that have not expired.
fn check_stranded(keys: u64) -> Result<(), Failure> {
    if keys == 0 {
        return Ok(());
    }
    let message = format!("{} could not be rewound, and the other keys are done", counted(keys, "live key"));
    Err(Failure::error(message).next(
        "restore a backup into a scratch cluster, and copy Redis keys with a Redis client, since HTTP and etcd do not \
         carry their members; docs/reference/rewind.md has the steps, and explains each reason",
    ))
}

/// One run of the command.
#[derive(Clone)]
struct Rewinder<'a> {
    args: &'a Rewind,
    prefix: Vec<u8>,
    /// The revisions of each shard, in the order of the shards.
    spans: Vec<ShardSpan>,
    keyspace: Keyspace,
    printer: Printer,
    /// The first shard in which a key returns. The writes begin there, so that the keyspace is not empty in between.
    first_written: Option<usize>,
    /// The revision of each shard after the command's last write to it.
    last_written: BTreeMap<usize, u64>,
}

/// The keys that are done.
#[derive(Clone, Copy, Default)]
struct Tally {
    rewound: u64,
    skipped: u64,
    /// The skipped keys that have changed after the shown revision.
    changed: u64,
    /// The skipped keys that are [stranded](SkipReason::is_stranded).
    stranded: u64,
}

impl Tally {
    fn skip(&mut self, reason: SkipReason) {
        self.skipped += 1;
        self.changed += u64::from(matches!(reason, SkipReason::Changed));
        self.stranded += u64::from(reason.is_stranded());
    }
}

/// Position of a walk through the differences of all shards.
#[derive(Clone, Default)]
struct Cursor {
    shard: usize,
    next: Option<String>,
}

impl Rewinder<'_> {
    /// Reads the next page of differences, with its shard. The first page of a shard fixes the later revision.
    async fn page(&mut self, cursor: &mut Cursor) -> Result<Option<(usize, Vec<KeyDifference>)>, CallError> {
        let shard = cursor.shard;
        let Some(span) = self.spans.get_mut(shard) else { return Ok(None) };
        let call = self.keyspace.compare_revisions(
            &self.prefix,
            shard as u32,
            span.to,
            span.from,
            cursor.next.as_deref(),
        );
        let mut page = call.send().await?.into_result();
        span.from = Some(page.from);
        if let Some(&undone) = self.args.undo_of.get(shard) {
            self.keep_rewound(&mut page, undone, cursor.clone()).await?;
        }
        *cursor = Cursor { shard: shard + usize::from(page.next.is_none()), next: page.next };
        Ok(Some((shard, page.items)))
    }

    /// Removes the keys that lack their values of the revision `undone` from a page, which begins at `cursor`. Their
    /// differences are the work of other clients.
    async fn keep_rewound(
        &self,
        page: &mut KeyDifferences,
        undone: u64,
        cursor: Cursor,
    ) -> Result<(), CallError> {
        let Cursor { shard, mut next } = cursor;
        while let Some(last) = page.items.last() {
            let call = self.keyspace.compare_revisions(
                &self.prefix,
                shard as u32,
                undone,
                Some(page.from),
                next.as_deref(),
            );
            let others = call.parameter("end", [&last.key.0[..], &[0]].concat()).send().await?.into_result();
            page.items
                .retain(|item| others.items.binary_search_by(|other| other.key.0.cmp(&item.key.0)).is_err());
            next = others.next;
            if next.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Counts the differences, and prints the first ones.
    async fn show(&mut self) -> Result<Plan, Failure> {
        let shows_all = self.args.dry_run || self.printer.json;
        let progress = Progress::counting("compare", "differences", None, shows_all);
        let (mut plan, mut cursor) = (Plan::default(), Cursor::default());
        while let Some((shard, items)) = self.page(&mut cursor).await.map_err(revisions::unreadable)? {
            for item in &items {
                let action = Action::of(item, self.args.drop_leases);
                if shows_all || plan.keys() < SHOWN_MAX {
                    progress.suspend(|| self.printer.difference(shard, item, action));
                }
                plan.count(action);
                if matches!(action, Action::Create) {
                    self.first_written.get_or_insert(shard);
                }
            }
            progress.add_paths(items.len() as u64);
        }
        progress.finish();
        if !shows_all && plan.keys() > SHOWN_MAX {
            say!("and {} more; --dry-run lists all", plan.keys() - SHOWN_MAX);
        }
        Ok(plan)
    }

    /// Writes the differences, and lists the keys that it skips.
    async fn write(&mut self, tally: &mut Tally, progress: &Progress) -> Result<(), CallError> {
        let first = self.first_written.unwrap_or(0);
        for shard in (first..self.spans.len()).chain(0..first) {
            self.write_shard(shard, tally, progress).await?;
        }
        Ok(())
    }

    async fn write_shard(
        &mut self,
        shard: usize,
        tally: &mut Tally,
        progress: &Progress,
    ) -> Result<(), CallError> {
        let (mut cursor, printer, drop_leases) =
            (Cursor { shard, next: None }, self.printer, self.args.drop_leases);
        while cursor.shard == shard {
            let mut same_page = cursor.clone();
            let Some((_, items)) = self.page(&mut cursor).await? else { break };
            let (mut keys, mut refused) = (Vec::new(), Vec::new());
            for item in items {
                let Action::Skip(reason) = Action::of(&item, drop_leases) else {
                    keys.push(item.key);
                    continue;
                };
                tally.skip(reason);
                progress.suspend(|| printer.skipped(&item.key, reason));
                progress.add_path();
            }
            let (to, from) = (self.spans[shard].to, self.spans[shard].shown());
            while !keys.is_empty() {
                let batch = keys.iter().take(REWIND_KEYS_MAX).cloned().collect();
                let request = RewindRequest { shard: shard as u32, to, from, drop_leases, keys: batch };
                let response = self.keyspace.rewind(&request).send().await?.into_result();
                self.last_written.insert(shard, response.revision);
                let results = response.rewound;
                let done = results.len().min(keys.len());
                for (key, is_rewound) in keys.drain(..done).zip(results) {
                    if is_rewound {
                        tally.rewound += 1;
                    } else {
                        refused.push(key);
                    }
                }
                progress.add_paths(done as u64);
            }
            if refused.is_empty() {
                continue;
            }
            // A response has no reasons, and a key's time may have passed since the page was read.
            let (_, items) = self.page(&mut same_page).await?.unwrap_or_default();
            for key in refused {
                let reason =
                    match items.iter().find(|item| item.key == key).map(|item| Action::of(item, drop_leases))
                    {
                        Some(Action::Skip(reason)) => reason,
                        _ => SkipReason::Changed,
                    };
                tally.skip(reason);
                progress.suspend(|| printer.skipped(&key, reason));
            }
        }
        Ok(())
    }
}

fn confirm(plan: &Plan) -> Result<(), Failure> {
    let keys = counted(plan.writes(), "key");
    if !io::stdin().is_terminal() {
        let message = format!("rewinding {keys} must be confirmed; nothing was changed");
        return Err(Failure::usage(message).next("add --yes to confirm it"));
    }
    write!(io::stderr(), "Rewind {keys}? [y/N] ")?;
    let mut typed = String::new();
    io::stdin().read_line(&mut typed)?;
    match typed.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::usage("the rewind was not confirmed; nothing was changed")),
    }
}

/// The failure of a rewind that has begun to write.
fn stopped(error: CallError, resume: &str) -> Failure {
    let failure = Failure::from(CallError { is_change: false, ..error });
    let step = match (failure.code.as_deref(), &failure.next_step) {
        (Some("COMPACTED"), _) => {
            "a compaction has removed the earlier values; restore the remaining keys from a backup".to_owned()
        }
        (_, Some(step)) => format!("{step}; then continue with: {resume}"),
        (_, None) => format!("continue with: {resume}"),
    };
    let message = format!("the rewind stopped, and only some keys may be rewound: {}", failure.message);
    Failure { message, ..failure }.next(step)
}
