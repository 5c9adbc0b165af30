//! Raft keyspaces with `on_partition = degrade`: the fallback of a replica that has no majority.
//!
//! Guarantee G-DEGRADE: a request that names a guarantee gets it or is rejected. Only a request that names none is
//! served by a degraded replica, and its receipt says so. Such a replica grants no revision, lease or lock, and no
//! other response includes a provisional write.
//!
//! | module | step |
//! |---|---|
//! | `isolation` | decides when a replica is degraded |
//! | `requests`, `writes` | serve reads from the `view`, and accept writes |
//! | `log` | keeps the accepted writes on this node's disk |
//! | `exchange` | copies them to the other replicas of the side, and later to the leader |
//! | `reconcile` | proposes them at the leader; [`keyspace::provisional`] decides each |
//! | `lookup` | reads outcomes, differences and reservations |
//! | `drain` | releases the reservations of a node that leaves |

mod drain;
mod exchange;
mod isolation;
mod log;
mod lookup;
#[cfg(feature = "planted")]
pub(crate) mod planted;
mod reconcile;
mod refusals;
mod requests;
mod view;
mod writes;

use std::collections::BTreeMap;

use keyspace::provisional::{Records, Totals};
use storage::{ReadRows, wal::RecoveredGroup};
use types::{Contract, Degraded, GroupId, Members, NodeId, Now, Role, topology::NodeState};
use wire::message::ProvisionalSync;

pub use self::log::{stored_disk, stored_writes};
pub use crate::api::provisional::{
    Lookup, LookupAnswer, ProvisionalAck, ProvisionalStatus, UnreachableNode, WriteState,
};
pub(crate) use refusals::{refuse_by_contract, refuse_reservation};
pub(crate) use requests::{Step, may_degrade};

use crate::{
    api::{Fatal, NodeEvent},
    engine::{EngineContext, ReceiptFacts},
};

/// State of this node's Raft replica of a shard, for one call.
#[derive(Debug)]
pub(crate) struct Replica {
    pub leader: Option<NodeId>,
    /// Whether the node is a full member, and its replica is not known to differ.
    pub is_sound: bool,
    /// Whether the replica lacks entries whose responses this node has passed on.
    pub is_behind: bool,
    /// The replica's state in its group's goal.
    pub state: Option<NodeState>,
    /// Whether the replica is a voter by the members that it has applied.
    pub has_vote: bool,
    /// Whether the replica has these members again after a crash.
    pub are_members_durable: bool,
    /// Facts for the receipt of a read from the replica.
    pub facts: ReceiptFacts,
}

/// The fallback of one shard on this node.
#[derive(Debug)]
pub(crate) struct Fallback {
    group: GroupId,
    keyspace: String,
    shard: u32,
    /// The members that the Raft replica has applied.
    members: Members,
    /// The revision of the goal that `exchange` reflects.
    goal_revision: u64,
    /// The replica's state in the goal; `None` once it is removed.
    state: Option<NodeState>,
    releases: drain::Releases,
    isolation: isolation::Isolation,
    log: log::PendingLog,
    view: view::Cache,
    exchange: exchange::Exchange,
    reconciler: reconcile::Reconciler,
    /// Accepted writes that wait for disks, by the number of their request.
    unanswered: BTreeMap<u64, writes::PendingResponse>,
    /// Requests that wait for this replica to catch up, with the end of each wait.
    waits: BTreeMap<u64, u64>,
    /// The applied index of the replica that `log`, `view` and `totals` reflect.
    applied_index: u64,
    /// The greatest applied index so far. A replica is back at its last checkpoint while it installs a snapshot.
    highest_index: u64,
    totals: Totals,
    /// Time since which writes have been pending with a known leader, and none was reconciled.
    stalled_since_ms: Option<u64>,
    /// Time until which spends wait for a leader after the start. Only a peer can tell that this disk is an old copy,
    /// which has forgotten spends.
    unconfirmed_until_ms: u64,
}

impl Fallback {
    /// Follows the switch of a reshard.
    pub(crate) fn rename(&mut self, name: &str) {
        name.clone_into(&mut self.keyspace);
    }

    /// Starts with the shard's provisional writes on disk.
    pub fn start(
        context: &mut EngineContext<'_>,
        (keyspace, shard, group): (String, u32, GroupId),
        log: Option<RecoveredGroup>,
    ) -> Result<Fallback, Fatal> {
        Ok(Fallback {
            group,
            keyspace,
            shard,
            members: Members::default(),
            goal_revision: 0,
            state: None,
            releases: drain::Releases::default(),
            isolation: isolation::Isolation::new(context.now),
            log: log::PendingLog::open(context, group, log)?,
            view: view::Cache::default(),
            exchange: exchange::Exchange::default(),
            reconciler: reconcile::Reconciler::default(),
            unanswered: BTreeMap::new(),
            waits: BTreeMap::new(),
            applied_index: 0,
            highest_index: 0,
            totals: Totals::default(),
            stalled_since_ms: None,
            unconfirmed_until_ms: context.now.mono_ms + requests::WAIT_MS,
        })
    }

    /// Catches up with the Raft replica. It precedes every other call with a [`EngineContext`].
    pub fn follow(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        members: &Members,
    ) -> Result<(), Fatal> {
        if self.members != *members {
            self.members.clone_from(members);
        }
        if std::mem::replace(&mut self.state, replica.state) != replica.state {
            self.releases = drain::Releases::default();
        }
        let goal_revision = context.goal(self.group).revision();
        if std::mem::replace(&mut self.goal_revision, goal_revision) != goal_revision {
            // A peer's number may stand for another disk now.
            self.exchange = exchange::Exchange::default();
        }
        let applied_index = context.store.state(self.group).applied_index;
        if applied_index != self.applied_index {
            self.applied_index = applied_index;
            self.highest_index = self.highest_index.max(applied_index);
            self.totals = self.records(context).totals()?;
            self.view.clear();
            if self.log.drop_reconciled(context)? {
                self.stalled_since_ms = None;
            }
        }
        let is_due = replica.leader.is_some() && self.log.len() > 0;
        self.stalled_since_ms = is_due.then(|| self.stalled_since_ms.unwrap_or(context.now.mono_ms));
        let may_degrade =
            replica.leader.is_none() && replica.is_sound && replica.has_vote && !self.is_leaving();
        let after_ms = self.contract(context).degrade_after_ms.filter(|_| may_degrade);
        if self.isolation.follow(context, members, after_ms) {
            let (group, keyspace, degraded) = (self.group, self.keyspace.clone(), self.degraded().cloned());
            context.event(NodeEvent::Degraded { group, keyspace, degraded });
        }
        Ok(())
    }

    /// Takes a peer's message.
    pub fn step(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        from: NodeId,
        sync: &ProvisionalSync,
    ) -> Result<(), Fatal> {
        types::planted!(let sync = &planted::sync(context, sync));
        self.isolation.on_message(context.now, from, sync);
        self.on_sync(context, replica, from, sync)
    }

    /// The write-ahead log has the provisional log's entries up to this one on disk.
    pub fn written(&mut self, index: u64) {
        self.log.written(index);
    }

    /// Does all work that has become possible. Returns whether it gave requests to the router.
    pub fn poll(&mut self, context: &mut EngineContext<'_>, replica: &Replica) -> Result<bool, Fatal> {
        self.waits.retain(|_, until_ms| context.now.mono_ms < *until_ms + requests::WAIT_MS);
        self.log.sweep(context)?;
        self.send_syncs(context, replica)?;
        self.answer_accepted(context, replica);
        Ok(replica.facts.role == Role::Leader && self.reconcile(context)?)
    }

    /// Whether the fallback needs a poll only after a call or a turn of its Raft group. Its remaining timers rely on
    /// these turns: a group without a leader has a turn in every poll, and a leader has one after every tick.
    pub fn is_idle(&self) -> bool {
        self.waits.is_empty()
            && self.unanswered.is_empty()
            && self.log.is_idle()
            && self.exchange.is_idle()
            && self.reconciler.is_idle()
    }

    /// A request was answered.
    pub fn forget(&mut self, id: u64) {
        self.unanswered.remove(&id);
    }

    /// Time and reason of the degradation, while it lasts.
    pub fn degraded(&self) -> Option<&Degraded> {
        self.isolation.degraded()
    }

    /// Entry bytes since the last checkpoint began.
    pub fn bytes(&self) -> u64 {
        self.log.logged_bytes()
    }

    /// A checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.log.checkpoint_begins();
    }

    /// Stops the fallback of a deleted keyspace. Returns the event that names the writes which are lost with it.
    pub fn stop(self) -> Option<NodeEvent> {
        let writes: Vec<_> = self.log.after(None).map(|write| write.id).collect();
        let Fallback { group, keyspace, .. } = self;
        (!writes.is_empty()).then_some(NodeEvent::ProvisionalDropped { group, keyspace, writes })
    }

    pub fn status(&self, now: Now) -> ProvisionalStatus {
        ProvisionalStatus {
            degraded: self.degraded().cloned(),
            pending: self.log.len(),
            pending_bytes: self.log.bytes(),
            stalled_ms: self.stalled_since_ms.map_or(0, |since_ms| now.mono_ms.saturating_sub(since_ms)),
            held: self.totals.held,
            differences: self.totals.differences,
            decisions: self.totals.decisions,
        }
    }

    /// Whether this replica leaves its shard, or has left.
    fn is_leaving(&self) -> bool {
        !matches!(self.state, Some(NodeState::Learner | NodeState::Active))
    }

    fn contract(&self, context: &EngineContext<'_>) -> Contract {
        context.directory.get(&self.keyspace).map(|keyspace| keyspace.contract).unwrap_or_default()
    }

    fn records<'a>(&self, context: &'a EngineContext<'_>) -> Records<'a> {
        Records::of(context.store, self.group)
    }
}
