//! Shards that are closed to clients during a [reshard](crate::catalog::reshard).
//!
//! An old shard is closed from its entry `Freeze` on. Only a leader appends, and it knows every such entry in its log. So
//! no write follows that entry, apart from the parts of transactions that were decided before it. Reads stop too, since
//! a node that has not learned of the switch would otherwise serve old data. A replica of a new shard is closed until
//! it has applied the entry `Open`, which follows the whole copy, and its node has followed the switch.
//!
//! A closed shard runs no timer that changes data. Its leader thaws it once the reshard is cancelled. A recovery can
//! lose the entry `Open` of a switched shard. The leader then opens the shard with the keys that it has.

use keyspace::{
    Command, LeaseCommand, Outcome, Query, Restore, Terms, Txn,
    entry::encode_entry,
    lease::GuestCommand,
    reshard::passes::{self, PassStep},
    restore::{self, FreezeRow, FreezeStep},
};
use storage::{ReadRows, StoreError};
use stream::{Change, RestoreStep, RuleSet};
use types::{
    Entry, Role,
    lease::{CHOSEN_LEASES_END, LEASE_ID_MAX},
    limits::SHARDS_MAX,
    shard::split_successor,
};

use crate::{
    api::{Op, Request, space_level::SpaceLevel},
    directory::{Keyspace, revisions_skipped},
    engine::EngineContext,
    raft::replica::LocalReplica,
};

/// A replica's part in a reshard.
#[derive(Debug, Default)]
pub(crate) struct Freeze {
    /// Invariant: it matches the replica's applied rows.
    row: FreezeRow,
    /// Whether the shard is from a reshard, and whether it still belongs to the successor.
    is_copy: bool,
    is_hidden: bool,
    /// Whether the shard gets its data in passes. Until it opens, its rows are no state that another command could use.
    is_live: bool,
    /// The term in which this node leads and has searched its log; 0 at other nodes.
    led_term: u64,
    /// The index of the last unapplied step in that leader's log.
    unapplied: Option<u64>,
    /// The last term in which this node has proposed to record the end of the pause in a new shard.
    resumed_term: u64,
}

/// Whether a command closes its shard.
pub(crate) fn freezes(command: &Command) -> bool {
    matches!(command, Command::Restore { restore: Restore::Freeze { step: FreezeStep::Freeze, .. }, .. })
}

impl Freeze {
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.row.is_frozen
            || self.unapplied.is_some()
            || self.is_copy && (self.is_hidden || self.row.reshard == 0)
    }

    /// The reshard whose freeze this replica has applied.
    pub fn frozen_for(&self) -> Option<u64> {
        self.row.is_frozen.then_some(self.row.reshard)
    }

    /// Whether a request must be refused.
    #[inline]
    pub fn refuses(&self, op: &Op) -> bool {
        self.is_closed() && !self.passes(op)
    }

    fn passes(&self, op: &Op) -> bool {
        let is_restored = self.is_hidden && !self.is_live;
        match op {
            Op::Command(Command::Restore { restore: Restore::Freeze { .. }, .. }) => true,
            Op::Command(Command::Restore { restore: Restore::Pass(_), .. }) => self.is_hidden && self.is_live,
            // Nodes ask for a leader's position with the empty transaction.
            Op::Query(Query::Txn(txn)) if *txn == Txn::default() => true,
            Op::Query(Query::Stream(stream::Query::Clock)) => true,
            Op::Query(_) => {
                is_restored
                    || types::has_bug!(self.row.is_frozen && types::Planted::FrozenShardReads.is_planted())
            }
            Op::Command(Command::Stream(command)) => {
                is_restored
                    && matches!(
                        command.change,
                        Change::Restore { .. } | Change::Copy { .. } | Change::Copied { .. }
                    )
            }
            Op::Command(
                Command::Restore { .. }
                | Command::Provisional(_)
                | Command::Lease(LeaseCommand::Guest(GuestCommand::Restore { .. })),
            ) => is_restored,
            op => op.ends_holds(),
        }
    }

    /// Notes that this leader has proposed a step, at or before this index.
    pub fn proposed(&mut self, index: u64) {
        self.unapplied = Some(index);
    }

    /// Follows the switch.
    pub fn reveal(&mut self) {
        self.is_hidden = false;
    }

    /// The last step that this replica has applied.
    pub fn row(&self) -> FreezeRow {
        self.row
    }

    /// Whether this replica of a new shard may still lack part of the copy.
    pub(crate) fn is_partial_copy(&self) -> bool {
        self.is_copy && self.row.reshard == 0
    }

    /// Reads the replica's row, after a start, a snapshot, or a step.
    pub fn load(&mut self, context: &EngineContext<'_>, replica: &LocalReplica) -> Result<(), StoreError> {
        self.row = FreezeRow::of(context.store, replica.id())?;
        let lineage = context.directory.get(replica.name()).and_then(|own| own.lineage);
        (self.is_copy, self.is_live) = (lineage.is_some(), lineage.is_some_and(|lineage| lineage.is_live));
        self.is_hidden = split_successor(replica.name()).is_some();
        Ok(())
    }

    /// Follows an applied entry that has an outcome.
    pub fn follow_outcome(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        entry: &Entry,
        outcome: &Outcome,
    ) -> Result<(), StoreError> {
        // A freeze that waits for decisions has a conflict as its outcome.
        let is_step = matches!(outcome, Outcome::Restored { .. })
            || matches!(outcome, Outcome::Conflict { .. }) && FreezeStep::is_freeze(&entry.data);
        if is_step { self.load(context, replica) } else { Ok(()) }
    }

    /// Begins a turn: finds the steps that a new leader has inherited, and thaws the shard if that is due.
    pub fn begin_turn(&mut self, context: &EngineContext<'_>, replica: &mut LocalReplica) {
        let (raft, applied) = (&replica.raft, replica.raft.applied_index());
        let led_term = if raft.role() == Role::Leader { raft.term() } else { 0 };
        if std::mem::replace(&mut self.led_term, led_term) != led_term {
            let is_step =
                |index: &u64| led_term > 0 && raft.data_at(*index).is_some_and(FreezeStep::is_freeze);
            self.unapplied = (applied + 1..=raft.last_index()).rfind(is_step);
        }
        self.unapplied.take_if(|index| *index <= applied);
        let FreezeRow { reshard, is_frozen, .. } = self.row;
        if !is_frozen && (!self.row.awaits_resume() || self.is_hidden || self.resumed_term == led_term) {
            return;
        }
        // This node would have stopped a frozen shard after a switch.
        if self.unapplied.is_none()
            && (!is_frozen || context.directory.has_cancelled(replica.name(), reshard))
            && context.room() >= SpaceLevel::Freeing
            && let clock_ms @ Some(_) = replica.clock_ms(context)
        {
            let command = FreezeStep::Resume.at(replica.id().shard_number().unwrap_or(0), reshard);
            let entry = encode_entry(&Terms { clock_ms, ..Terms::default() }, &command);
            match replica.raft.propose(vec![entry.into()]) {
                Ok(proposed) if is_frozen => self.unapplied = Some(proposed.first_index),
                Ok(_) => self.resumed_term = led_term,
                Err(_) => {}
            }
        }
    }

    /// Ends the copy of a switched shard wherever it has stopped, by a restore without data.
    ///
    /// The switch follows the commit of `Open`. So a leader without that entry is either deposed, and commits nothing, or
    /// follows a recovery.
    pub fn open_lost_copy(
        &mut self,
        context: &EngineContext<'_>,
        replica: &mut LocalReplica,
    ) -> Result<(), StoreError> {
        let is_due = self.is_partial_copy()
            && !self.is_hidden
            && replica.raft.role() == Role::Leader
            && replica.raft.applied_index() == replica.raft.last_index()
            && context.room() >= SpaceLevel::Freeing
            && !types::has_bug!(types::Planted::RecoveredCopyStaysPaused.is_planted());
        let Some(keyspace) = is_due.then(|| context.directory.get(replica.name())).flatten() else {
            return Ok(());
        };
        let clock_ms @ Some(_) = replica.clock_ms(context) else { return Ok(()) };
        let entries = empty_restore(context, replica, keyspace, clock_ms)?;
        if replica.raft.propose(entries.into_iter().map(Into::into).collect()).is_ok() {
            self.proposed(replica.raft.last_index());
        }
        Ok(())
    }

    /// Whether a reshard refuses an arriving request. A follower leaves all requests but fetches to its leader.
    #[inline]
    pub fn is_paused_for(
        &self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        request: &Request,
    ) -> Result<bool, StoreError> {
        let (op, directory) = (&request.op, context.directory);
        match op {
            Op::Fetch(_) => {
                Ok(self.is_closed() || directory.may_have_switched(replica.name(), &request.options.session))
            }
            _ if self.is_closed() => Ok(replica.raft.role() == Role::Leader && !self.passes(op)),
            Op::Command(Command::Stream(command))
                if directory.is_pausing(replica.name()) && replica.raft.role() == Role::Leader =>
            {
                // The last pass would have to send a rewritten segment whole. And Kafka's open transactions may end before
                // the freeze, which would abort them.
                Ok(matches!(command.change, Change::EndRewrite { .. } | Change::Reclaim { .. })
                    || replica.id().shard_number() == Some(0)
                        && stream::begins_transaction(context.store, replica.id(), &command.change)?)
            }
            _ => Ok(false),
        }
    }
}

/// The entries of a restore without data, which ends with `Open`.
fn empty_restore(
    context: &EngineContext<'_>,
    replica: &LocalReplica,
    keyspace: &Keyspace,
    clock_ms: Option<u64>,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let (group, shard) = (replica.id(), replica.id().shard_number().unwrap_or(0));
    // The jump of a recovery by release 0.5.0 does not cover the numbers that reshards have skipped.
    let skipped = revisions_skipped(context.directory.first_term(replica.name()));
    let revision = context.store.state(group).revision.saturating_add(skipped);
    let sharding = Some(keyspace.contract.sharding()).filter(|sharding| sharding.shards > 1);
    // Later turns repeat this step until it is complete, and then continue with the other steps.
    if passes::is_receiving(context.store, group)? {
        let abandon = Command::Restore { shard, restore: Restore::Pass(PassStep::Abandon { revision }) };
        return Ok(vec![encode_entry(&Terms { sharding, ..Terms::default() }, &abandon)]);
    }
    let of_keys = |restore| encode_entry(&Terms::default(), &Command::Restore { shard, restore });
    let mut entries = vec![of_keys(Restore::Begin { revision, replaces: false })];
    // The copy's own floor is exact.
    if restore::lease_floor(context.store, group)? == 0 {
        let ids = revision.saturating_sub(keyspace.revisions_from).saturating_mul(SHARDS_MAX.into());
        let floor = CHOSEN_LEASES_END.saturating_add(ids).min(CHOSEN_LEASES_END.midpoint(LEASE_ID_MAX));
        entries.push(of_keys(Restore::LeaseFloor(floor)));
    }
    let terms = Terms {
        now: Some(context.now),
        clock_ms,
        // A reshard skips as many IDs of streams as revisions.
        ids_from: Some(revision),
        sharding,
        stream_rules: RuleSet::of_cluster(context.cluster_version),
        ..Terms::default()
    };
    // This step removes the streams that the copy has left hidden, whose records may be incomplete.
    let begin = RestoreStep::Begin { run: 0, last_id: 0, producer_base: 0, clock_ms: 0 };
    for step in [begin, RestoreStep::Finish] {
        let change = Change::Restore { backup: "recovery".into(), step };
        entries.push(encode_entry(&terms, &Command::Stream(change.into())));
    }
    // `Open` has no effect while `End` has work left. A later turn then repeats all steps.
    let open = Restore::Freeze { step: FreezeStep::Open, reshard: group.create_revision() };
    entries.extend([Restore::End, open].map(of_keys));
    Ok(entries)
}
