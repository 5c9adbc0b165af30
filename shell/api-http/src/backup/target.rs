//! Restores sections of a backup into a keyspace. Sections are independent, and each may be sent twice.
//!
//! A keyspace that has keys is not restored into, unless the keys came from the same backup, whose restore was
//! interrupted. A record in the cluster's own group, `restore/KEYSPACE`, names the backup and the group until the
//! restore has ended.

use std::time::Duration;

use access::Need;
use backup::{
    IdempotencyRecord, Kind, Lease, LeaseTime, REVISIONS_SKIPPED, Row, Section, SectionError, Shard,
    ShardEnd, Users,
    redis_records::{Page, RedisKey},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use gateway::NodeHandle;
use keyspace::{
    Command, Expect, LeaseOutcome, Outcome, Query, QueryAnswer, Restore, program::PageId, restore,
};
use node::{CatalogAnswer, CatalogOp, Fact, FactOp, KeyspaceInfo, Op, Options, ReplyBody, Request};
use tokio::time::{Instant, sleep};
use types::{
    ErrorCode, LeaseId, Problem,
    contract::{Ack, Read, Replication},
    shard_of,
};
use values::{Refusal, Value, codec::decode_value};

use super::{rebuilt, state, streams};

/// Keys of one section that are written concurrently in a Paxos or leaderless keyspace, where each is a request.
const KEYS_AT_ONCE: usize = 32;
/// Interval for checking whether the old history has been removed.
const HISTORY_PAUSE: Duration = Duration::from_millis(20);

/// Destination of a section.
#[derive(Clone, Debug)]
pub(crate) struct Target<'a> {
    pub(crate) node: &'a NodeHandle,
    pub(crate) keyspace: String,
    pub(crate) shard: u32,
    /// Id of the backup.
    pub(crate) backup: String,
    /// Whether existing users are replaced.
    pub(crate) replace: bool,
    pub(crate) deadline: Instant,
}

/// Restores the records of a section, and returns their number. A leaderless value that has merged beyond a limit
/// cannot be written again: it is left out, and `skipped` gets a sentence with its key and the limit.
///
/// # Errors
/// If the records are invalid here, or the keyspace has other keys. It is safe to send the section again.
pub(crate) async fn take(
    target: &Target<'_>,
    section: &Section,
    skipped: &mut Vec<String>,
) -> Result<u64, Problem> {
    let info = target.info().await?;
    let replication = info.contract.replication;
    if target.shard >= info.contract.shards {
        return Err(invalid(format!(
            "the keyspace has {} shards, and no shard {}",
            info.contract.shards, target.shard
        )));
    }
    match section.kind() {
        Kind::Shard => {
            let head: Shard = section.record().map_err(damaged)?;
            if target.replace {
                target.node.check_unprotected(&target.keyspace, None).await?;
            }
            // The gate audits only the restore of a Raft shard by itself.
            if replication != Replication::Raft {
                let what = format!("restore shard {} of keyspace {}", target.shard, target.keyspace);
                target.node.check_admin(&[target.need()], &what).await?;
            }
            target.begin(&info).await?;
            if replication == Replication::Raft {
                target.begin_shard(head.restored_revision().map_err(inconsistent)?).await?;
            }
            return Ok(1);
        }
        Kind::End => return target.finish(&info).await.map(|()| 1),
        _ => target.check_begun(&info).await?,
    }
    match section.kind() {
        Kind::Users => {
            let Users { value } = section.record().map_err(damaged)?;
            let restoring =
                target.node.restore_etcd_users(&target.keyspace, &value, target.replace, target.time_left());
            return restoring.await.map(|()| 1);
        }
        Kind::Rows => {
            let rows: Vec<Row> = all(section)?;
            rows.iter().try_for_each(|row| target.check_row(&info, row))?;
            let count = rows.len() as u64;
            match replication {
                Replication::Raft => {
                    target.check_revisions(rows.iter().max_by_key(|row| row.mod_revision)).await?;
                    let rows = rows.into_iter().map(restored).collect();
                    target.restore(Restore::Rows(rows)).await?;
                }
                Replication::Paxos => target.decide(rows).await?,
                Replication::Leaderless => *skipped = target.rebuild(rows).await?,
            }
            return Ok(count - skipped.len() as u64);
        }
        Kind::ShardEnd if replication == Replication::Paxos => {
            let end: ShardEnd = section.record().map_err(damaged)?;
            end.check_revision().map_err(inconsistent)?;
            return target.raise_floor(&info, end.revision).await.map(|()| 1);
        }
        Kind::ShardEnd => return Ok(1),
        kind if kind.is_shard_state() => return state::take(target, &info.contract, section, skipped).await,
        _ if replication != Replication::Raft => {
            return Err(invalid(format!("a keyspace with replication = {replication} has no such records")));
        }
        kind if kind.is_stream() => return streams::take(target, section).await,
        _ => {}
    }
    let (count, restore) = match section.kind() {
        Kind::Leases => {
            let leases: Vec<Lease> = all(section)?;
            leases.iter().try_for_each(Lease::check_id).map_err(inconsistent)?;
            let lease = |lease: &Lease| restore::RestoredLease {
                id: LeaseId(lease.id),
                ttl_ms: lease.ttl_ms,
                until_ms: lease.until_ms,
            };
            (leases.len(), Restore::Leases(leases.iter().map(lease).collect()))
        }
        Kind::Pages => {
            let page = |Page { collection, number, bytes }| restore::RestoredPage {
                page: PageId { collection, number },
                bytes,
            };
            let pages: Vec<_> = all(section)?.into_iter().map(page).collect();
            (pages.len(), Restore::Pages(pages))
        }
        Kind::RedisKeys => {
            let keys: Vec<RedisKey> = all(section)?;
            keys.iter().try_for_each(|key| target.check_row(&info, &key.row))?;
            let newest = keys.iter().map(|key| &key.row).max_by_key(|row| row.mod_revision);
            target.check_revisions(newest).await?;
            let now_ms = target.node.wall_ms();
            let expiry = |remaining_ms| restore::RestoredExpiry {
                remaining_ms,
                wall_ms: now_ms.saturating_add(remaining_ms),
            };
            let key = |key: RedisKey| restore::RestoredKey {
                row: restored(key.row),
                collection: key.collection,
                expiry: key.remaining_ms.map(expiry),
            };
            (keys.len(), Restore::Keys(keys.into_iter().map(key).collect()))
        }
        Kind::Times => {
            let times: Vec<LeaseTime> = all(section)?;
            let time = |time: &LeaseTime| restore::LeaseTime {
                id: LeaseId(time.id),
                remaining_ms: time.remaining_ms,
            };
            (times.len(), Restore::Times(times.iter().map(time).collect()))
        }
        Kind::Once => {
            let records: Vec<IdempotencyRecord> = all(section)?;
            let count = records.len();
            let once = |IdempotencyRecord { key, fingerprint, outcome, age_ms }| {
                let fingerprint = fingerprint.try_into().map(u128::from_le_bytes);
                let fingerprint =
                    fingerprint.map_err(|_| invalid("a fingerprint has another length".to_owned()))?;
                Ok(restore::RestoredOnce { key, fingerprint, outcome, age_ms })
            };
            (count, Restore::Once(records.into_iter().map(once).collect::<Result<_, Problem>>()?))
        }
        _ => return Err(invalid("a section of this kind belongs to no keyspace".to_owned())),
    };
    target.restore(restore).await?;
    Ok(count as u64)
}

pub(super) fn all<M: prost::Message + Default>(section: &Section) -> Result<Vec<M>, Problem> {
    section.records().collect::<Result<_, _>>().map_err(damaged)
}

pub(super) fn damaged(error: SectionError) -> Problem {
    invalid(error.to_string())
}

pub(super) fn invalid(message: String) -> Problem {
    let next_step = "check the file with `quorate restore --dry-run FILE`";
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

pub(super) fn inconsistent(message: String) -> Problem {
    let next_step = "the backup is inconsistent; restore another backup with --replace";
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

pub(super) fn unexpected() -> Problem {
    let message = "the node's response does not match the restore: the nodes may run incompatible releases";
    let next_step = "compare the nodes' releases with GET /v1/status";
    Problem::unknown(ErrorCode::UnsupportedVersion, message, next_step)
}

fn restored(row: Row) -> restore::RestoredRow {
    let Row { key, value, create_revision, mod_revision, version, lease, queued } = row;
    let lease = (lease > 0).then_some(LeaseId(lease));
    let row = storage::Row { create_revision, mod_revision, version, lease, value };
    restore::RestoredRow { key, row, queued }
}

impl Target<'_> {
    /// The permission for a restore.
    fn need(&self) -> Need<'static> {
        Need::Admin(self.keyspace.clone().into())
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }

    async fn ask(&self, keyspace: &str, op: Op, options: Options) -> Result<ReplyBody, Problem> {
        let request = Request { keyspace: keyspace.to_owned(), op, options };
        Ok(self.node.request(request, self.time_left()).await?.body)
    }

    pub(super) async fn command(&self, command: Command) -> Result<Outcome, Problem> {
        let options = Options { ack: Some(Ack::Quorum), ..Options::default() };
        match self.ask(&self.keyspace, Op::Command(command), options).await? {
            ReplyBody::Outcome(outcome) => Ok(outcome),
            _ => Err(unexpected()),
        }
    }

    async fn restore(&self, restore: Restore) -> Result<(), Problem> {
        self.restore_step(restore).await.map(drop)
    }

    /// Returns the shard's revision after the step.
    async fn restore_step(&self, restore: Restore) -> Result<u64, Problem> {
        match self.command(Command::Restore { shard: self.shard, restore }).await? {
            Outcome::Restored { revision } => Ok(revision),
            Outcome::Lease(LeaseOutcome::Full { .. }) => {
                Err(invalid("the keyspace has as many leases as it may have".to_owned()))
            }
            Outcome::Conflict { .. } => Err(self.not_begun()),
            _ => Err(unexpected()),
        }
    }

    async fn info(&self) -> Result<KeyspaceInfo, Problem> {
        match self.ask(&self.keyspace, Op::Catalog(CatalogOp::Show), Options::default()).await? {
            ReplyBody::Catalog(CatalogAnswer::Shown(info)) => Ok(info),
            _ => Err(unexpected()),
        }
    }

    async fn fact(&self, name: &str, op: FactOp) -> Result<Fact, Problem> {
        match self.ask(name, Op::Catalog(CatalogOp::Fact(op)), Options::default()).await? {
            ReplyBody::Catalog(CatalogAnswer::Fact(fact)) => Ok(fact),
            _ => Err(unexpected()),
        }
    }

    /// Name and value of the record that marks the keyspace's restore as running.
    fn marked(&self, info: &KeyspaceInfo) -> (String, Vec<u8>) {
        (format!("restore/{}", self.keyspace), format!("{} {}", self.backup, info.group.0).into_bytes())
    }

    async fn begin(&self, info: &KeyspaceInfo) -> Result<(), Problem> {
        let (name, value) = self.marked(info);
        let known = self.fact(&name, FactOp::Get).await?;
        if known.value == value {
            return Ok(());
        }
        if self.holds_keys(info).await? {
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                format!("the keyspace {:?} contains keys that are not from this backup", self.keyspace),
                "restore under another name with --as, or replace the keyspace with --replace",
            ));
        }
        self.fact(&name, FactOp::Put { value, revision: known.revision }).await?;
        Ok(())
    }

    async fn check_begun(&self, info: &KeyspaceInfo) -> Result<(), Problem> {
        let (name, value) = self.marked(info);
        // The local copy is cheap to read, and suffices if it has the record. If it does not, it may be stale, so the
        // meta group is asked.
        if self.node.facts().borrow().get(&name).is_some_and(|fact| fact.value == value) {
            return Ok(());
        }
        if self.fact(&name, FactOp::Get).await?.value == value {
            return Ok(());
        }
        Err(self.not_begun())
    }

    fn check_row(&self, info: &KeyspaceInfo, row: &Row) -> Result<(), Problem> {
        if shard_of(&row.key, info.contract.shards) != self.shard {
            return Err(invalid(format!("the key {} is in another shard", row.key.escape_ascii())));
        }
        row.check_numbers().map_err(inconsistent)
    }

    /// Rejects a section whose newest row has a revision that the shard has not reached.
    async fn check_revisions(&self, newest: Option<&Row>) -> Result<(), Problem> {
        // Every restore begins at `REVISIONS_SKIPPED` or above.
        let Some(newest) = newest.filter(|row| row.mod_revision > REVISIONS_SKIPPED) else { return Ok(()) };
        let reached = self.restore_step(Restore::Times(Vec::new())).await?;
        newest.check_reached(reached).map_err(inconsistent)
    }

    pub(super) fn not_begun(&self) -> Problem {
        Problem::not_applied(
            ErrorCode::Conflict,
            format!("no restore of this backup into the keyspace {:?} has begun", self.keyspace),
            "send the shard's first section first",
        )
    }

    /// Begins the restore in a shard's group. The rest of its history is removed first: no version that is restored
    /// may exist from before.
    async fn begin_shard(&self, revision: u64) -> Result<(), Problem> {
        while Instant::now() < self.deadline {
            let command = Command::Restore { shard: self.shard, restore: Restore::Begin { revision } };
            match self.command(command).await? {
                Outcome::Restored { .. } => return Ok(()),
                Outcome::Conflict { revision, .. } => {
                    if self.replace {
                        // A keyspace that was only emptied may still be in the restore of another backup.
                        self.command(Command::Restore { shard: self.shard, restore: Restore::End }).await?;
                    }
                    let compact = Command::Compact { revision, shard: Some(self.shard) };
                    self.command(compact).await?;
                    sleep(HISTORY_PAUSE).await;
                }
                _ => return Err(unexpected()),
            }
        }
        Err(Problem::not_applied(
            ErrorCode::Unavailable,
            format!(
                "the history of the keyspace {:?} is still being removed, or another restore is in progress",
                self.keyspace
            ),
            "retry; if the error persists, restore with --replace",
        ))
    }

    async fn finish(&self, info: &KeyspaceInfo) -> Result<(), Problem> {
        let (name, value) = self.marked(info);
        let known = self.fact(&name, FactOp::Get).await?;
        if known.value != value {
            return Ok(());
        }
        if info.contract.replication == Replication::Raft {
            for shard in 0..info.contract.shards {
                let end = || self.command(Command::Restore { shard, restore: Restore::End });
                while matches!(end().await?, Outcome::Conflict { current: 1.., .. }) {}
            }
            streams::finish(self).await?;
        }
        self.fact(&name, FactOp::Put { value: Vec::new(), revision: known.revision }).await.map(drop)
    }

    async fn holds_keys(&self, info: &KeyspaceInfo) -> Result<bool, Problem> {
        let read = match info.contract.replication {
            Replication::Raft => Read::Strong,
            Replication::Leaderless => Read::Eventual,
            // The keys of a Paxos keyspace cannot be listed. Every node that was present when they were written has
            // them.
            Replication::Paxos => {
                let status = self.node.under(vec![self.need()]).status().await?;
                return Ok(status.paxos.iter().any(|own| own.keyspace == self.keyspace && own.keys > 0));
            }
        };
        let query = Query::Range { range: keyspace::KeyRange::default(), limit: 1, keys_only: true };
        let options = Options { read: Some(read), ..Options::default() };
        match self.ask(&self.keyspace, Op::Query(query), options).await? {
            ReplyBody::Answer(QueryAnswer::Range { items, next, .. }) => {
                Ok(!items.is_empty() || next.is_some())
            }
            _ => Err(unexpected()),
        }
    }

    /// Restores keys that are each decided separately. Their revisions continue above those of the backup.
    async fn decide(&self, rows: Vec<Row>) -> Result<(), Problem> {
        let decide = |row: Row| {
            let mod_revision = row.mod_revision.saturating_add(REVISIONS_SKIPPED);
            let row = restored(Row { create_revision: mod_revision, mod_revision, lease: 0, ..row });
            self.restore(Restore::Rows(vec![row]))
        };
        stream::iter(rows).map(decide).buffer_unordered(KEYS_AT_ONCE).try_collect().await
    }

    /// The revisions of keys that were deleted before or after the backup are no longer known. Deleting a key with
    /// a higher revision makes every node continue above that revision for all keys without a register.
    async fn raise_floor(&self, info: &KeyspaceInfo, newest: u64) -> Result<(), Problem> {
        let names = (0_u32..).map(|number| format!("restore/{}/{number}", self.backup).into_bytes());
        let mut here = names.filter(|key| shard_of(key, info.contract.shards) == self.shard);
        let key = here.next().expect("some name is in every shard");
        let mod_revision = newest.saturating_add(REVISIONS_SKIPPED);
        let (create_revision, version) = (mod_revision, 1);
        let row = Row { key: key.clone(), create_revision, mod_revision, version, ..Row::default() };
        self.restore(Restore::Rows(vec![restored(row)])).await?;
        self.command(Command::Delete { key, expect: Expect::Anything }).await.map(drop)
    }

    /// Restores values of a leaderless keyspace. Returns a sentence about each value that exceeds a limit.
    async fn rebuild(&self, rows: Vec<Row>) -> Result<Vec<String>, Problem> {
        let rebuilt = stream::iter(rows).map(|row| self.rebuild_key(row)).buffered(KEYS_AT_ONCE);
        Ok(rebuilt.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    async fn rebuild_key(&self, Row { key, value, .. }: Row) -> Result<Option<String>, Problem> {
        let name = key.escape_ascii().to_string();
        let value = decode_value(&value).map_err(|error| invalid(format!("the value of {name}: {error}")))?;
        // The first delete removes what an earlier attempt wrote, so that nothing counts twice. The second delete
        // removes a partly written value that exceeded a limit.
        let delete = || self.command(Command::Delete { key: key.clone(), expect: Expect::Anything });
        delete().await?;
        let Some(reason) = self.write_value(&key, &value).await? else { return Ok(None) };
        delete().await?;
        Ok(Some(format!("{name}: {reason}")))
    }

    /// Writes a leaderless value by operations that create it again. Returns the reason if it exceeds a limit.
    async fn write_value(&self, key: &[u8], value: &Value) -> Result<Option<String>, Problem> {
        let commands = match rebuilt::commands(value, self.node.wall_ms()) {
            Ok(commands) => commands,
            Err(reason) => return Ok(Some(reason.to_owned())),
        };
        for operations in commands {
            let command = Command::Operate { key: key.to_vec(), operations, expect: Expect::Anything };
            match self.command(command).await? {
                Outcome::Operated { .. } => {}
                Outcome::OperateRefused {
                    refusal:
                        refusal @ (Refusal::TooLarge { .. } | Refusal::TooManyMembers | Refusal::TooManySiblings),
                    ..
                } => {
                    return Ok(Some(refusal.to_string()));
                }
                Outcome::OperateRefused { refusal, .. } => {
                    return Err(invalid(format!(
                        "the value of {} cannot be restored: {refusal}",
                        key.escape_ascii()
                    )));
                }
                _ => return Err(unexpected()),
            }
        }
        Ok(None)
    }
}
