//! `quorate migrate --from-redis`: copies a running Redis into the databases of the Redis API.
//!
//! Guarantee: exit code 0 means that no key was left out, and that a second pass has read each key at both sides and
//! found it equal. Redis has no snapshot for its clients, so a write during that pass fails the command. The
//! command writes only the keys that differ, and deletes only its own [copies](crate::copies).

pub mod args;
mod databases;
mod field_deadlines;
mod functions;
mod guards;
mod identity;
mod old_values;
mod omissions;
mod pass;
mod server;
mod source;
mod state;
mod streams;
mod values;

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use bytes::Bytes;
use cli_support::{args::bytes_of, failure::Failure};
use serde_json::json;

use self::{
    databases::{DatabaseCounts, databases},
    identity::{ServerIdentity, SourceHistory, select_source},
    pass::{Pass, Scan},
    server::{Server, words},
    source::Source,
};
use crate::{
    args::Migrate,
    copies::{Copies, NAMED_KEPT_MAX, kept_keys},
    migrate::report::{Report, late_writes, some_names},
    undo::UndoFiles,
};

/// Largest difference between the wall clocks of the two sides, and between two expiries that count as equal.
const CLOCKS_DIFFER_MS_MAX: i64 = 1_000;
/// Most differing keys that are named.
const NAMED_DIFFERENCES_MAX: u64 = 20;

struct Migration {
    source: Source,
    identities: Vec<ServerIdentity>,
    target: Server,
    /// Whether the source has the commands of Redis 7.
    is_recent: bool,
    prefix: Vec<u8>,
    /// The only database of the source that is copied, if its URL names one.
    only_database: Option<u32>,
    /// The selected database of the source.
    database: u32,
    /// Keys that cannot be copied, by database. `None` stands for something other than a key.
    left_out: BTreeSet<(u32, Option<Bytes>)>,
    /// The streams that each warning names.
    stream_omissions: BTreeMap<&'static str, BTreeSet<Bytes>>,
    /// Keys that were written or deleted.
    written: u64,
    differences: u64,
    /// The list of each database that has been selected, and what it says about the source.
    copies: BTreeMap<u32, (Copies, SourceHistory)>,
    deletes_surplus: bool,
    /// Keys that only the target has, and that are no copies.
    kept: u64,
    undo: UndoFiles,
    /// Hashes of the keys in the undo files. A scan can repeat a key, whose first value must stay.
    saved_keys: BTreeSet<u128>,
    report: Report,
}

/// Runs the migration.
///
/// # Errors
/// If a side fails, the target has keys already, something is left out, or the sides differ at the end.
pub async fn run(args: Migrate, json: bool) -> Result<(), Failure> {
    if let Some(action) = args.stored_undo {
        return old_values::take_stored(&args, action, json).await;
    }
    let mut named = Server::connect(args.redis.source(), None).await?;
    let mut target = Server::connect(args.redis.target(), None).await?;
    let (about, only_database) = (named.info("default").await?, named.named_database);
    check_sides(&about, &named, &mut target).await?;
    let mut source = Source::open(args.redis.source(), named, &about).await?;
    let mut identities = Vec::new();
    for server in &mut source.servers {
        check_clocks(server, &mut target).await?;
        identities.push(ServerIdentity::read(server).await?);
    }
    let prefix = bytes_of(&args.prefix);
    let is_recent =
        match about.get("redis_version").and_then(|text| text.split('.').next()?.parse::<u32>().ok()) {
            Some(major) => major >= 7,
            None => {
                let reply = source.servers[0].probe(words!["PEXPIRETIME", prefix]).await?;
                reply.err().is_none_or(|reason| reason.starts_with("MOVED "))
            }
        };
    let mut migration = Migration {
        undo: UndoFiles::new(target.loader(args.redis.target()), args.trusts_source(), json),
        saved_keys: BTreeSet::new(),
        source,
        identities,
        target,
        is_recent,
        prefix,
        only_database,
        database: 0,
        left_out: BTreeSet::new(),
        stream_omissions: BTreeMap::new(),
        written: 0,
        differences: 0,
        copies: BTreeMap::new(),
        deletes_surplus: args.delete_surplus,
        kept: 0,
        report: Report::new(json),
    };
    migration.check_selection().await?;
    if args.resume {
        migration.check_deletions(args.trusts_source()).await?;
    } else {
        migration.refuse_occupied().await?;
    }
    migration.name_server_state().await?;
    migration.copy_functions(about.get("number_of_functions").is_some_and(|count| count != "0")).await?;
    let (keys, has_writers) =
        migration.copy_and_compare().await.map_err(|failure| migration.undo.explain(failure))?;
    migration.finish(keys, has_writers, args.partial)
}

async fn check_sides(
    about: &BTreeMap<String, String>,
    source: &Server,
    target: &mut Server,
) -> Result<(), Failure> {
    if about.contains_key("quorate_version") || !target.info("server").await?.contains_key("quorate_version")
    {
        return Err(Failure::usage(
            "--from-redis must name Redis, and --to-redis a node of Quorate; nothing was done",
        )
        .next("check both addresses; to copy between clusters, use quorate backup and quorate restore"));
    }
    if source.named_database.is_none() && target.named_database > Some(0) {
        return Err(Failure::usage("--to-redis names one database, and --from-redis all; nothing was done")
            .next("end both URLs with /NUMBER, or neither"));
    }
    Ok(())
}

async fn check_clocks(source: &mut Server, target: &mut Server) -> Result<(), Failure> {
    let (before_ms, target_ms, after_ms) =
        (source.now_ms().await?, target.now_ms().await?, source.now_ms().await?);
    let skew_ms = (before_ms - target_ms).max(target_ms - after_ms);
    if skew_ms > CLOCKS_DIFFER_MS_MAX {
        let message = format!(
            "the two wall clocks differ by {skew_ms} ms, which would move all expiries; nothing was done"
        );
        return Err(
            Failure::error(message).next(format!("synchronize them to within {CLOCKS_DIFFER_MS_MAX} ms"))
        );
    }
    Ok(())
}

impl Migration {
    /// Returns the number of common keys, and whether the source had writes during the comparison.
    async fn copy_and_compare(&mut self) -> Result<(u64, bool), Failure> {
        self.pass_over_all(Pass::Copy).await?;
        let changes = self.source.write_counts().await?;
        let mut keys = self.pass_over_all(Pass::Compare).await?;
        let mut has_writers = self.source.write_counts().await? != changes;
        // The count includes the writes to keys that are not migrated, so only another comparison can tell.
        if has_writers && self.differences == 0 && (self.only_database.is_some() || !self.prefix.is_empty()) {
            self.kept = 0;
            keys = self.pass_over_all(Pass::Compare).await?;
            has_writers = self.differences > 0;
        }
        self.source.check_complete().await?;
        Ok((keys, has_writers))
    }

    /// The URL's database, or else those that have keys at either side, with the source's counts.
    async fn databases(&mut self) -> Result<BTreeMap<u32, DatabaseCounts>, Failure> {
        let mut all = self.source_databases().await?;
        if let Some(only) = self.only_database {
            return Ok([(only, all.remove(&only).unwrap_or(DatabaseCounts::EMPTY))].into());
        }
        for number in databases(&mut self.target, &self.prefix).await?.0.into_keys() {
            all.entry(number).or_insert(DatabaseCounts::EMPTY);
        }
        Ok(all)
    }

    async fn source_databases(&mut self) -> Result<BTreeMap<u32, DatabaseCounts>, Failure> {
        let mut all = BTreeMap::<u32, DatabaseCounts>::new();
        for server in &mut self.source.servers {
            let (found, may_hide_keys) = databases(server, &self.prefix).await?;
            if may_hide_keys && self.only_database.is_none() {
                self.report.omit(
                    "INFO lists no database, and any database that refuses SELECT or SCAN is not copied",
                );
            }
            for (number, counts) in found {
                all.entry(number).or_insert(DatabaseCounts::EMPTY).add(counts);
            }
        }
        Ok(all)
    }

    /// Checks the databases of the URLs, and names the databases that they exclude.
    async fn check_selection(&mut self) -> Result<(), Failure> {
        let Some(only) = self.only_database else { return Ok(()) };
        if !self.select(only).await? {
            return Err(Failure::usage("a side lacks the selected database; nothing was done")
                .next("check the numbers at the ends of the URLs"));
        }
        for database in self.source_databases().await?.into_keys().filter(|number| *number != only) {
            let words = format!("skipped: database {database}, since --from-redis names database {only}");
            self.report.tell(json!({ "event": "skipped", "database": database }), &words);
        }
        Ok(())
    }

    /// The database that gets the keys of this database of the source.
    fn target_database(&self, database: u32) -> u32 {
        self.only_database.and(self.target.named_database).unwrap_or(database)
    }

    /// The selected database's list of copies, with the server that stores it.
    fn list(&mut self) -> (&mut Copies, &mut Server) {
        (&mut self.copies.get_mut(&self.database).expect("a selection reads the list").0, &mut self.target)
    }

    async fn save_copies(&mut self) -> Result<(), Failure> {
        let (copies, target) = self.list();
        copies.save(target).await
    }

    fn is_listed(&self, key: &[u8]) -> bool {
        self.copies[&self.database].0.has_key(key)
    }

    /// Selects a database of the source and its copy, and returns whether both exist.
    async fn select(&mut self, database: u32) -> Result<bool, Failure> {
        self.database = database;
        let mut exists = self.target.select_existing(self.target_database(database)).await?;
        for server in &mut self.source.servers {
            exists &= server.select_existing(database).await?;
        }
        if exists && let Entry::Vacant(entry) = self.copies.entry(database) {
            let mut copies = Copies::open(&mut self.target, self.deletes_surplus).await?;
            let history = select_source(&mut copies, &self.identities, database, self.source.epoch);
            entry.insert((copies, history));
        }
        Ok(exists)
    }

    /// Returns the number of keys that both sides have.
    async fn pass_over_all(&mut self, pass: Pass) -> Result<u64, Failure> {
        let (event, mut common) = (if pass == Pass::Copy { "copying" } else { "comparing" }, 0);
        for (database, counts) in self.databases().await? {
            let keys = counts.keys;
            if !self.select(database).await? {
                if pass == Pass::Compare && keys > 0 && self.may_have_keys().await? {
                    self.leave_out(
                        None,
                        &format!("all {keys} keys, since a side cannot select the database"),
                    );
                }
                continue;
            }
            if pass == Pass::Compare {
                self.name_indexes().await?;
            }
            self.report.restart(event, keys);
            let words = format!("{event}: {keys} keys of database {database}");
            self.report.tell(json!({ "event": event, "database": database, "keys": keys }), &words);
            common += self.pass(pass).await?;
            if pass == Pass::Compare {
                self.name_field_expiries(counts.expiring_hashes);
            }
        }
        Ok(common)
    }

    /// Whether the source's database may have keys with the prefix.
    async fn may_have_keys(&mut self) -> Result<bool, Failure> {
        for server in &mut self.source.servers {
            if !server.select_existing(self.database).await?
                || Scan::new(&self.prefix).next(server).await?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Names something that cannot be copied. Returns false for a key that was named before.
    fn leave_out(&mut self, key: Option<&Bytes>, reason: &str) -> bool {
        let is_new = self.left_out.insert((self.database, key.cloned())) || key.is_none();
        if is_new {
            self.name("left_out", key, reason);
        }
        is_new
    }

    fn note_difference(&mut self, key: &Bytes, reason: &str) {
        self.differences += 1;
        if self.differences <= NAMED_DIFFERENCES_MAX {
            self.name("different", Some(key), reason);
        }
    }

    fn note_kept(&mut self, key: &Bytes) {
        self.kept += 1;
        if self.kept <= NAMED_KEPT_MAX {
            self.name("kept", Some(key), "Redis lacks it, and it is no listed copy from this source");
        }
    }

    fn name(&self, event: &str, key: Option<&Bytes>, reason: &str) {
        let (database, key) = (self.database, key.map(|key| key.escape_ascii().to_string()));
        let named = key.as_ref().map(|key| format!(", key \"{key:.200}\"")).unwrap_or_default();
        let words = format!("{}: database {database}{named}: {reason}", event.replace('_', " "));
        self.report
            .tell(json!({ "event": event, "database": database, "key": key, "reason": reason }), &words);
    }

    fn finish(self, keys: u64, has_writers: bool, is_partial: bool) -> Result<(), Failure> {
        self.undo.warnings().into_iter().for_each(|warning| self.report.warn(warning));
        for (warning, keys) in &self.stream_omissions {
            self.report.omit(format!("{warning} {}", some_names(keys)));
        }
        let Migration { written, differences, kept, left_out, report, .. } = self;
        let (left_out, seconds) = (left_out.len(), report.seconds());
        let event = if differences == 0 { "migrated" } else { "copied" };
        let words = format!(
            "{event} {keys} keys; {written} written, {differences} different, {left_out} left out; {seconds:.1} s"
        );
        let event = json!({
            "event": event, "keys": keys, "written": written, "different": differences, "left_out": left_out,
            "source_changed": has_writers, "seconds": seconds,
        });
        report.finish(event, &words);
        if differences > 0 {
            return Err(Failure::error(format!("{differences} keys differ between Redis and Quorate"))
                .next("stop the writers at both sides, and run the command again with --resume"));
        }
        if has_writers {
            return Err(late_writes("Redis"));
        }
        if left_out > 0 {
            return Err(Failure::error("some data was left out, and all other keys are equal")
                .next("check that the applications work without the data that is named above"));
        }
        if kept > 0 { Err(kept_keys(kept)) } else { report.check_complete(is_partial) }
    }
}
