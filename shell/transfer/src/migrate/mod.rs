//! `quorate migrate`: copies a running etcd into a keyspace while etcd's clients keep working.
//!
//! Guarantee: exit code 0 means that the keyspace had, below the prefix, exactly the keys, values and leases that
//! etcd had at the reported revision. Both sides are read completely after the last change, and their hashes are
//! compared. A write to these keys during the comparison fails the command. Revisions and versions are not copied, and
//! the keyspace's revisions lie above etcd's. The keys of a lock keep their [order] of creation.
//!
//! The command copies etcd at one revision, and follows the later changes until the cutover. Then it makes both
//! sides equal at etcd's newest revision: it reads both sides and writes the differences, until a pass finds none.
//! After an interruption such a pass also resumes the migration, and deletes only its [copies](crate::copies).

mod copy;
mod follow;
mod guards;
mod history;
mod leases;
mod omissions;
mod order;
pub mod pages;
pub mod report;
mod target;
mod undo_script;

use std::{rc::Rc, time::Duration};

use cli_support::{
    args::{Connection, bytes_of},
    failure::Failure,
};
use serde_json::json;

use self::{
    copy::{Pass, PassError},
    follow::CutoverTrigger,
    history::{Evidence, PastWrite},
    leases::Leases,
    pages::Keys,
    report::{Report, late_writes},
    target::{SOURCE, TARGET, Target},
};
use crate::{
    args::Migrate,
    copies::{Copies, kept_keys, rolled_back_source},
    etcd_client::Etcd,
    identity::{self, ExpectedData},
    undo::UndoFiles,
};

/// Number of restarts after etcd has compacted the revision in use.
const COMPACTED_MAX: u32 = 100;
/// Number of passes at one revision until both sides are equal. The first pass writes what following missed; leases
/// that expire meanwhile may require another pass.
const PASSES_MAX: u32 = 5;

/// Runs `quorate migrate`.
///
/// # Errors
/// If a side does not answer or rejects a request, the keyspace has keys already, or both sides cannot be made
/// equal.
pub async fn run(args: Migrate, json: bool) -> Result<(), Failure> {
    let undo_files =
        |to: &Etcd| UndoFiles::new(undo_script::loader(to, args.to.access()), args.trusts_source(), json);
    if let Some(action) = args.stored_undo {
        let mut to = connect_target(&args).await?;
        let mut undo = undo_files(&to);
        let result = undo.take_stored(&mut to, action).await?;
        return undo.report_stored(action, result);
    }
    let mut until = CutoverTrigger::new(args.until_idle_s.map(Duration::from_secs))?;
    let prefix = bytes_of(&args.prefix);
    let keys = Keys::of_prefix(&prefix);
    let report = Report::new(json);
    let (source, to, copies, evidence) = tokio::select! {
        sides = connect(&args, &keys, &report) => sides?,
        () = until.signalled() => return Err(Failure::error("interrupted before anything was changed")),
    };
    let leases = Rc::new(Leases::new(source.clone(), to.clone()));
    let mut migration = Migration {
        target: Target::new(leases.clone(), to.clone(), copies, evidence, undo_files(&to)),
        report,
        source,
        to,
        keys,
        all_leases: prefix.is_empty(),
    };
    let all_leases = migration.all_leases;
    // Leases must not expire in the target while their owners keep them alive in the source.
    let done = tokio::select! {
        done = migration.run(&mut until, args.cut_over) => done,
        never = leases.maintain(all_leases) => match never {},
    };
    let (kept, has_writers) = done.map_err(|failure| migration.target.undo.explain(failure))?;
    if has_writers {
        return Err(late_writes("etcd"));
    }
    if kept > 0 { Err(kept_keys(kept)) } else { migration.report.check_complete(args.partial) }
}

/// Connects to etcd and to the keyspace, which must be empty unless the migration is resumed.
async fn connect(
    args: &Migrate,
    keys: &Keys,
    report: &Report,
) -> Result<(Etcd, Etcd, Copies, Evidence), Failure> {
    let source = Etcd::connect(&args.from_etcd, args.source_access(), SOURCE).await?;
    let to = connect_target(args).await?;
    let (copies, evidence) = guards::check_target(args, &source, &to, keys).await?;
    omissions::warn(&source, args.prefix.is_empty(), report).await;
    Ok((source, to, copies, evidence))
}

async fn connect_target(args: &Migrate) -> Result<Etcd, Failure> {
    // The default addresses are those of `quorate dev`, which need not be the cluster that QUORATE_ENDPOINTS names.
    let named = args.to.is_default().then(Connection::of_environment).transpose()?;
    let expected =
        ExpectedData { cluster: named.as_ref().filter(|named| !named.is_default()), keyspace: None };
    identity::connect(&args.to, expected, TARGET).await
}

struct Migration {
    source: Etcd,
    to: Etcd,
    target: Target,
    keys: Keys,
    /// Whether leases without keys are copied too.
    all_leases: bool,
    report: Report,
}

impl Migration {
    /// Returns the number of kept keys, and whether clients have changed the source's keys since their copy.
    async fn run(&mut self, until: &mut CutoverTrigger, at_once: bool) -> Result<(u64, bool), Failure> {
        let mut followed = 0;
        if !at_once {
            followed = self.copy_and_follow(until).await?;
        }
        let (revision, pass) = tokio::select! {
            equal = self.cut_over(at_once) => equal?,
            () = until.signalled() => return Err(interrupted()),
        };
        let (newest, _) = copy::newest(&self.source, &self.keys).await?;
        let has_writers = newest > revision
            && tokio::select! {
                changed = copy::has_changed(&self.source, &self.keys, revision, pass.source) => changed?,
                () = until.signalled() => return Err(interrupted()),
            };
        let (side, seconds) = (pass.source, self.report.seconds());
        let (changes, leases) = (self.target.changes, self.target.leases.count());
        let event = json!({
            "event": "migrated",
            "revision": revision,
            "keys": side.keys,
            "bytes": side.bytes,
            "hash": format!("{:016x}", side.hash),
            "target_hash": format!("{:016x}", pass.target.hash),
            "leases": leases,
            "followed": followed,
            "written": changes,
            "etcd_revision_now": newest,
            "source_changed": has_writers,
            "seconds": seconds,
        });
        let words = format!(
            "migrated {} keys and {leases} leases of revision {revision}; {followed} changes followed; both sides have hash \
             {:016x}; {seconds:.1} s",
            side.keys, side.hash
        );
        for key in pass.first_kept.iter().map(|key| key.escape_ascii().to_string()) {
            self.report.tell(json!({ "event": "kept", "key": key }), &format!("kept: key \"{key:.200}\""));
        }
        self.target.undo.warnings().into_iter().for_each(|warning| self.report.warn(warning));
        self.report.finish(event, &words);
        Ok((pass.kept, has_writers))
    }

    /// Copies the source, then follows its changes until it is time to cut over. Returns the number of changes
    /// followed.
    async fn copy_and_follow(&mut self, until: &mut CutoverTrigger) -> Result<u64, Failure> {
        let mut followed = 0;
        for _ in 0..COMPACTED_MAX {
            let (revision, count) = self.newest().await?;
            self.report.begin("copying", "copying", revision, count);
            let copied = tokio::select! {
                copied = self.pass(revision) => copied,
                () = until.signalled() => return Err(interrupted()),
            };
            match copied {
                Ok(_) => {}
                Err(PassError::Compacted) => continue,
                Err(PassError::Failed(failure)) => return Err(failure),
            }
            let words =
                format!("copied; following etcd from revision {revision} on: {}", until.instruction());
            self.report.tell(json!({ "event": "following", "revision": revision }), &words);
            let Migration { source, target, keys, report, .. } = self;
            target.leases.is_following.set(true);
            let result = follow::follow(source, target, keys, revision, until, report).await;
            target.leases.is_following.set(false);
            match result {
                Ok(changes) => return Ok(followed + changes),
                Err(PassError::Compacted) => followed += 1,
                Err(PassError::Failed(failure)) => return Err(failure),
            }
        }
        Err(compacted())
    }

    /// Makes both sides equal at the source's newest revision. Returns that revision and the pass that found the
    /// sides equal.
    async fn cut_over(&mut self, at_once: bool) -> Result<(i64, Pass), Failure> {
        let mut passes = 0;
        for _ in 0..COMPACTED_MAX {
            let (revision, count) = self.newest().await?;
            loop {
                // Programs recognize the cutover by the event's name, so only the words differ.
                let words = if at_once && passes == 0 { "copying" } else { "comparing" };
                self.report.begin("comparing", words, revision, count);
                match self.pass(revision).await {
                    Ok(pass) if pass.differences == 0 && pass.source == pass.target => {
                        if self.all_leases && !self.target.leases.grant_all().await? {
                            self.report
                                .warn("leases without keys are not copied, since etcd does not list them");
                        }
                        return Ok((revision, pass));
                    }
                    Ok(_) => passes += 1,
                    Err(PassError::Compacted) => break,
                    Err(PassError::Failed(failure)) => return Err(failure),
                }
                if passes >= PASSES_MAX {
                    return Err(Failure::error("etcd and the keyspace still differ after repeated copies")
                        .next(
                            "stop all other writes to the keyspace, and run the command again with --resume",
                        ));
                }
            }
        }
        Err(compacted())
    }

    /// Returns the revision and the number of keys for a pass. The connection outlasts a restart of etcd, so the source
    /// may have lost its data since the last pass.
    async fn newest(&mut self) -> Result<(i64, u64), Failure> {
        let (revision, count) = copy::newest(&self.source, &self.keys).await?;
        if let Some(last) = &self.target.evidence.last_write {
            let answer = history::look_up(&self.source, &last.key, last.mod_revision, revision, |kv| {
                kv.value == last.value
            });
            match answer.await? {
                PastWrite::Confirmed => {}
                PastWrite::Unknown => self.target.evidence.is_in_doubt = true,
                PastWrite::Lost => return Err(rolled_back_source(&last.key)),
            }
        }
        Ok((revision, count))
    }

    async fn pass(&mut self, revision: i64) -> Result<Pass, PassError> {
        let Migration { source, to, target, keys, report, .. } = self;
        copy::pass(source, to, target, keys, revision, report).await
    }
}

fn interrupted() -> Failure {
    Failure::error("interrupted before all keys were copied and compared")
        .next("run the command again with --resume to continue")
}

fn compacted() -> Failure {
    Failure::error("etcd compacted its history faster than it could be copied").next(
        "let etcd compact less often (--auto-compaction-retention), and run the command again with --resume",
    )
}
