//! Restores sections of a backup into a keyspace. Sections are independent, and each may be sent twice.
//!
//! A keyspace that has keys is not restored into, unless the keys came from the same backup, whose restore was
//! interrupted. A record in the cluster's own group, `restore/KEYSPACE`, names the backup and the group until the
//! restore has ended.

use std::time::Duration;

use backup::{Kind, Section, SectionError, Shard, Subject, Users};
use futures_util::{StreamExt, TryStreamExt, future::BoxFuture};
use keyspace::{Command, LeaseOutcome, Outcome, Query, Restore};
use node::{CatalogOp, Fact, FactOp, KeyspaceInfo, Op, Options};
use quorate_api::backup::SectionRestored;
use types::{
    ErrorCode, Problem,
    contract::{Read, Replication},
    lease::{CHOSEN_LEASES_END, LEASE_ID_MAX},
    limits::SHARDS_MAX,
    shard::client_name,
    unexpected,
};

use crate::{
    calls::{NodeCalls, WriteCount},
    offsets,
    plan::saved_contract,
    runs,
    state::{idempotency, keys, leaderless, leases, paxos, provisional, redis, streams},
};

/// Keys of one section that are written concurrently in a Paxos or leaderless keyspace, where each is a request.
pub(crate) const KEYS_AT_ONCE: usize = 32;
/// Keyspaces, streams or groups that are examined concurrently.
const LOOKUPS_AT_ONCE: usize = 32;
/// Lease IDs that a restore skips with each revision. A recovery skips the IDs of a revision and of an index in each shard.
const LEASE_IDS_PER_REVISION: u64 = 2 * SHARDS_MAX as u64;
/// Interval for checking whether the old history has been removed.
const HISTORY_PAUSE: Duration = Duration::from_millis(20);

/// Destination of a section.
#[derive(Clone)]
pub struct Target<'a> {
    /// The node, with the caller's permissions.
    pub node: &'a dyn NodeCalls,
    /// The keyspace's name in this cluster.
    pub keyspace: String,
    /// The shard's number.
    pub shard: u32,
    /// ID of the backup.
    pub backup: String,
    /// Whether existing users and streams are replaced.
    pub replace: bool,
    /// Whether shard 0 is known to have been read before the other shards, as `quorate backup` reads it.
    pub is_read_in_order: bool,
    /// The deadline for the whole section, by [`NodeCalls::now`].
    pub deadline: Duration,
    /// Whether requests need only the permission for a restore.
    pub is_admin: bool,
    /// The writes so far.
    pub writes: WriteCount,
}

/// Restores the records of a section.
///
/// # Errors
/// If the records are invalid here, or the keyspace has other keys. It is safe to send the section again.
/// After any write of the section, the outcome is unknown.
pub fn restore_shard<'a>(
    target: &'a Target<'a>,
    section: Section,
) -> BoxFuture<'a, Result<SectionRestored, Problem>> {
    Box::pin(async move {
        let mut report = SectionRestored::default();
        report.records =
            take(target, section, &mut report).await.map_err(|problem| target.writes.of_section(problem))?;
        Ok(report)
    })
}

async fn take(target: &Target<'_>, owned: Section, report: &mut SectionRestored) -> Result<u64, Problem> {
    let (section, skipped) = (&owned, &mut report.skipped);
    let info = target.info().await?;
    let replication = info.contract.replication;
    if target.shard >= info.contract.shards {
        return Err(invalid(format!(
            "the keyspace has {} shards, and no shard {}",
            info.contract.shards, target.shard
        )));
    }
    match section.kind() {
        Kind::Shard => return take_head(target, &info, section).await.map(|()| 1),
        Kind::End => {
            report.changes = target.finish(&info).await?;
            return Ok(1);
        }
        _ => target.check_begun(&info).await?,
    }
    match section.kind().subject() {
        Subject::EtcdUsers => {
            let Users { value } = section.record().map_err(damaged)?;
            report.changes = target.node.restore_etcd_users(target, &value).await?;
            Ok(1)
        }
        Subject::Keys => keys::restore(target, &info, section, skipped).await,
        Subject::ShardEnd if replication == Replication::Paxos => {
            paxos::raise_floor(target, &info, section).await.map(|()| 1)
        }
        Subject::ShardEnd => Ok(1),
        Subject::Idempotency if replication == Replication::Paxos => {
            Box::pin(paxos::restore_idempotency(target, &info, section, skipped)).await
        }
        Subject::Superseded if replication == Replication::Leaderless => {
            leaderless::restore_superseded(target, section).await
        }
        Subject::Superseded => Err(unsupported(replication)),
        _ if replication != Replication::Raft => Err(unsupported(replication)),
        Subject::Leases => leases::restore(target, info.contract.shards, section).await,
        Subject::Redis => redis::restore(target, &info, section).await,
        Subject::Idempotency => idempotency::restore(target, section).await,
        Subject::Streams => {
            if target.shard == 0 && info.contract.shards > 1 {
                Box::pin(offsets::note(target, section)).await?;
            }
            streams::restore(target, info.contract.shards, owned).await
        }
        Subject::Provisional => provisional::restore(target, &info.contract, section, skipped).await,
        Subject::LeaseTimes => leases::restore_times(target, section).await,
        Subject::Frame | Subject::Cluster => Err(misplaced()),
    }
}

/// Begins the restore of a shard.
async fn take_head(target: &Target<'_>, info: &KeyspaceInfo, section: &Section) -> Result<(), Problem> {
    let head: Shard = section.record().map_err(damaged)?;
    let is_raft = info.contract.replication == Replication::Raft;
    // A head that a client has made itself has no contract.
    let text = Some(head.whole_contract.as_ref().unwrap_or(&head.contract)).filter(|text| !text.is_empty());
    if let Some(text) = text {
        saved_contract(&target.keyspace, text)?;
    }
    target.node.admit_restore(target, is_raft).await?;
    match target.begin(info).await {
        // A client that empties a keyspace cannot reach its runs. A late copy of a backup's own head deletes nothing.
        Err(problem)
            if problem.code == ErrorCode::Conflict && target.replace && is_raft && text.is_none() =>
        {
            Box::pin(runs::delete_if_alone(target, info.contract.shards)).await?;
            Box::pin(target.begin(info)).await?;
        }
        begun => begun?,
    }
    target.adopt_generation(&head).await?;
    if !is_raft {
        return Ok(());
    }
    if head.local.is_some() {
        target.note(|notes| notes.local_copies.extend([(target.shard, head.node)])).await?;
    }
    let least = head.restored_revision().map_err(inconsistent)?;
    // A repeated section names a later time, but must begin the restore with the same revision.
    let continued = target.restore_time().continued(head.revision);
    if continued > least {
        target.restore(Restore::SkipTo(continued)).await?;
    }
    let first = target.begin_shard(least).await?;
    // Clients may have leases from after the backup, whose IDs a new cluster would assign again.
    let entries = if text.is_some() { head.revision.saturating_add(head.index) } else { 0 };
    let assigned = entries.saturating_mul(info.contract.shards.into());
    let saved_floor =
        head.lease_floor.max(if assigned > 0 { CHOSEN_LEASES_END.saturating_add(assigned) } else { 0 });
    if saved_floor > 0 {
        // IDs count a shard's entries from its floor, so the saved floor would assign them again. The floor of a client's
        // own head already covers the revisions up to `least`.
        let skipped = first.saturating_sub(if text.is_some() { head.revision } else { least });
        let raised = saved_floor.saturating_add(skipped.saturating_mul(LEASE_IDS_PER_REVISION));
        let floor = raised.min(CHOSEN_LEASES_END.midpoint(LEASE_ID_MAX)).max(head.lease_floor);
        target.restore(Restore::LeaseFloor(floor)).await?;
    }
    Ok(())
}

/// Runs lookups concurrently, and returns their results in order. A repeated request begins its lookups again, so all
/// must fit into one deadline.
pub async fn look_up_all<T>(
    lookups: Vec<impl Future<Output = Result<T, Problem>>>,
) -> Result<Vec<T>, Problem> {
    futures_util::stream::iter(lookups).buffered(LOOKUPS_AT_ONCE).try_collect().await
}

fn unsupported(replication: Replication) -> Problem {
    invalid(format!("a keyspace with replication = {replication} has no such records"))
}

pub(crate) fn misplaced() -> Problem {
    invalid("a section of this kind belongs to no keyspace".to_owned())
}

/// Decodes the records of a section.
pub fn all<M: prost::Message + Default>(section: &Section) -> Result<Vec<M>, Problem> {
    section.records().collect::<Result<_, _>>().map_err(damaged)
}

/// The error for a section that cannot be decoded.
pub fn damaged(error: SectionError) -> Problem {
    invalid(error.to_string())
}

/// The error for a section that does not fit its destination.
pub fn invalid(message: String) -> Problem {
    let next_step = "check the file with `quorate restore --dry-run FILE`";
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

/// The error for records that contradict each other.
pub fn inconsistent(message: String) -> Problem {
    let next_step = "the backup is inconsistent; restore another backup with --replace";
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

impl<'a> Target<'a> {
    /// The first shard of a keyspace, for a restore that replaces nothing.
    pub fn new(
        node: &'a dyn NodeCalls,
        keyspace: String,
        backup: String,
        time_limit: Duration,
    ) -> Target<'a> {
        Target {
            node,
            keyspace,
            shard: 0,
            backup,
            replace: false,
            is_read_in_order: false,
            deadline: node.now() + time_limit,
            is_admin: false,
            writes: WriteCount::default(),
        }
    }

    /// The same destination, for requests that need only the permission for a restore.
    pub(crate) fn as_admin(&self) -> Target<'a> {
        Target { is_admin: true, ..self.clone() }
    }

    /// The time limit of the next request.
    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_sub(self.node.now()).max(Duration::from_millis(1))
    }

    pub(crate) fn has_time(&self) -> bool {
        self.node.now() < self.deadline
    }

    /// Restores a step with `count` records, and returns that number.
    pub(crate) async fn restore_counted(&self, count: usize, restore: Restore) -> Result<u64, Problem> {
        self.restore(restore).await.map(|()| count as u64)
    }

    pub(crate) async fn restore(&self, restore: Restore) -> Result<(), Problem> {
        self.restore_step(restore).await.map(drop)
    }

    /// Returns the shard's revision after the step.
    pub(crate) async fn restore_step(&self, restore: Restore) -> Result<u64, Problem> {
        match self.command(Command::Restore { shard: self.shard, restore }).await? {
            Outcome::Restored { revision } => Ok(revision),
            Outcome::Lease(LeaseOutcome::Full { .. }) => {
                Err(invalid("the keyspace has as many leases as it may have".to_owned()))
            }
            Outcome::Conflict { .. } => Err(self.not_begun()),
            _ => Err(unexpected()),
        }
    }

    /// Reads the keyspace's entry in the list of keyspaces.
    ///
    /// # Errors
    /// Also while this node knows only a deleted keyspace of that name, since it would restore into that keyspace.
    pub async fn info(&self) -> Result<KeyspaceInfo, Problem> {
        let info = self.show(None).await?;
        if self.node.knows_fact(&self.mark_name(), &self.mark_value(&info))
            || self.show(Some(Read::Eventual)).await?.group == info.group
        {
            return Ok(info);
        }
        Err(Problem::not_applied(
            ErrorCode::Unavailable,
            format!("this node has not yet learned that the keyspace {:?} was created again", self.keyspace),
            "send the section again, or to another node",
        ))
    }

    async fn show(&self, read: Option<Read>) -> Result<KeyspaceInfo, Problem> {
        let options = Options { read, ..Options::default() };
        let reply = self.request(&self.keyspace, Op::Catalog(CatalogOp::Show), options).await?;
        reply.body.into_catalog()?.into_shown()
    }

    /// Reads or writes the fact that marks the keyspace's restore as running.
    pub(crate) async fn mark(&self, op: FactOp) -> Result<Fact, Problem> {
        self.fact(&self.mark_name(), op).await
    }

    pub(crate) fn mark_name(&self) -> String {
        format!("restore/{}", client_name(&self.keyspace))
    }

    fn mark_value(&self, info: &KeyspaceInfo) -> Vec<u8> {
        format!("{} {}", self.backup, info.group.0).into_bytes()
    }

    /// Whether the restore of any backup has begun in the keyspace's present shards, and has not ended.
    ///
    /// # Errors
    /// If the mark cannot be read.
    pub async fn is_unfinished(&self, info: &KeyspaceInfo) -> Result<bool, Problem> {
        Ok(self.mark(FactOp::Get).await?.value.ends_with(format!(" {}", info.group.0).as_bytes()))
    }

    /// The number of this restore: the revision of the record that marks it as running.
    pub(crate) async fn run(&self) -> Result<u64, Problem> {
        let mark = self.mark(FactOp::Get).await?;
        // If the restore has ended meanwhile, a late copy of its first section must not begin another.
        mark.value
            .starts_with(self.backup.as_bytes())
            .then_some(mark.revision)
            .ok_or_else(|| stream::Refusal::NoRestore.into())
    }

    async fn begin(&self, info: &KeyspaceInfo) -> Result<(), Problem> {
        let (value, known) = (self.mark_value(info), self.check_own_keys(info).await?);
        if known.value != value {
            self.mark(FactOp::Put { value, revision: known.revision }).await?;
        }
        Ok(())
    }

    /// Fails if the keyspace has keys, unless this backup's restore is running. Returns the keyspace's mark.
    pub async fn check_own_keys(&self, info: &KeyspaceInfo) -> Result<Fact, Problem> {
        let known = self.mark(FactOp::Get).await?;
        if known.value != self.mark_value(info) && self.holds_keys(info).await? {
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                format!(
                    "the keyspace {:?} contains keys or runs that are not from this backup",
                    self.keyspace
                ),
                "restore under another name with --as, or replace the keyspace with --replace",
            ));
        }
        Ok(known)
    }

    async fn check_begun(&self, info: &KeyspaceInfo) -> Result<(), Problem> {
        let value = self.mark_value(info);
        // The local copy is cheap to read, and suffices if it has the record. If it does not, it may be stale, so the
        // meta group is asked.
        if self.node.knows_fact(&self.mark_name(), &value) {
            return Ok(());
        }
        if self.mark(FactOp::Get).await?.value == value {
            return Ok(());
        }
        Err(self.not_begun())
    }

    pub(crate) fn not_begun(&self) -> Problem {
        Problem::not_applied(
            ErrorCode::Conflict,
            format!("no restore of this backup into the keyspace {:?} has begun", self.keyspace),
            "send the shard's first section first",
        )
    }

    /// Begins the restore in a shard's group. The rest of its history is removed first: no version that is restored
    /// may exist from before. Returns the shard's revision.
    async fn begin_shard(&self, revision: u64) -> Result<u64, Problem> {
        let replaces = self.replace;
        while self.has_time() {
            let command =
                Command::Restore { shard: self.shard, restore: Restore::Begin { revision, replaces } };
            match self.command(command).await? {
                Outcome::Restored { revision } => return Ok(revision),
                Outcome::Conflict { revision, .. } => {
                    let compact = Command::Compact { revision, shard: Some(self.shard) };
                    self.command(compact).await?;
                    self.node.sleep(HISTORY_PAUSE).await;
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

    /// Ends the restore, and returns a sentence for each offset that was moved back.
    async fn finish(&self, info: &KeyspaceInfo) -> Result<Vec<String>, Problem> {
        let (value, mut moves) = (self.mark_value(info), Vec::new());
        let known = self.mark(FactOp::Get).await?;
        if known.value != value {
            return Ok(moves);
        }
        if info.contract.replication == Replication::Raft {
            for shard in 0..info.contract.shards {
                let end = || self.command(Command::Restore { shard, restore: Restore::End });
                while matches!(end().await?, Outcome::Conflict { current: 1.., .. }) {}
            }
            moves = Box::pin(streams::finish(self, info.contract.shards)).await?;
        }
        self.clear_records(known.revision).await.map(|()| moves)
    }

    /// Whether the keyspace has any key.
    pub async fn holds_keys(&self, info: &KeyspaceInfo) -> Result<bool, Problem> {
        let read = match info.contract.replication {
            Replication::Raft => Read::Strong,
            Replication::Leaderless => Read::Eventual,
            // The keys of a Paxos keyspace cannot be listed. Every node that was present when they were written has
            // them.
            Replication::Paxos => return self.node.counts_keys(self).await,
        };
        let query = Query::Range {
            range: keyspace::KeyRange::default(),
            limit: 1,
            keys_only: true,
            descending: false,
        };
        let options = Options { read: Some(read), ..Options::default() };
        let (items, next) =
            self.request(&self.keyspace, Op::Query(query), options).await?.body.into_range()?;
        Ok(!items.is_empty() || next.is_some())
    }
}
