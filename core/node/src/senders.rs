//! The [senders](Sender) of reshards on this node, between the pieces of their work.
//!
//! A piece borrows a sender, works on another thread, and returns it. The node takes each view together with the store's
//! notes, and gives both to the sender at once, so a failed piece loses neither. A sender ends with its successor.
//!
//! Guarantee G-DEADLINE: the new shards convert deadlines by the clock of the sender's replica, and a correction of that
//! clock dirties no key. A sender therefore waits for a clock that is up to date, and fails if it is corrected.

use std::collections::BTreeMap;

use keyspace::{
    clock, program,
    reshard::passes::{PassError, PassKind, Sender, SenderSetup, SourceView, is_tracked},
    restore::FreezeRow,
};
use storage::{ReadRows, Store, StoreError};
use types::{ErrorCode, GroupId, Now, Problem, shard::successor_name};

pub use crate::api::catalog::ShardContents;
use crate::{catalog::reshard_steps::is_over, directory::Directory, raft::RaftGroups, tasks::Shared};

/// Most memory for the notes of one shard, in bytes: about three million changed rows.
const NOTES_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Most time that the clock of a sender's replica may lack, in milliseconds. The copied deadlines are later by as much.
const CLOCK_LAG_MS_MAX: u64 = 500;

/// The work that a sender begins, unless it has unfinished work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassGoal {
    /// The first pass, or a further pass.
    CatchUp,
    /// The scan of a whole view, unless one has matched.
    Comparison,
    /// The last pass, once the replica has applied this index after the freeze.
    Last(u64),
    /// The close, after the last passes of all shards.
    Close,
}

/// A request for the sender of an old shard.
#[derive(Clone, Debug)]
pub struct PassOrder {
    /// The keyspace.
    pub keyspace: String,
    /// The number of the reshard.
    pub number: u64,
    /// The old shard.
    pub shard: u32,
    /// The next work.
    pub goal: PassGoal,
    /// It counts only for a new sender.
    pub setup: SenderSetup,
}

#[derive(Debug)]
enum Slot {
    Idle(Box<Sender>),
    Lent,
    Failed(PassError),
}

/// A borrowed sender. It returns to its node when the loan is dropped.
#[derive(Debug)]
pub struct SenderLoan {
    slot: Shared<Slot>,
    /// `None` after a failure.
    sender: Option<Box<Sender>>,
    /// The name of the new shards.
    pub successor: String,
    /// The old shard's clock when the loan began.
    pub clock_ms: u64,
    /// The replica's data at that time.
    pub contents: ShardContents,
}

impl SenderLoan {
    /// The sender.
    ///
    /// # Panics
    /// After [`SenderLoan::fail`].
    pub fn sender(&mut self) -> &mut Sender {
        self.sender.as_mut().expect("a failed sender is not used")
    }

    /// Ends the sender. Later requests get the same error.
    pub fn fail(&mut self, error: PassError) -> Problem {
        self.sender = None;
        let problem = failure(&error);
        self.slot.with(|slot| *slot = Slot::Failed(error));
        problem
    }
}

impl Drop for SenderLoan {
    fn drop(&mut self) {
        if let Some(mut sender) = self.sender.take() {
            // A witness keeps files that merges have replaced.
            sender.set_witness(None);
            self.slot.with(|slot| *slot = Slot::Idle(sender));
        }
    }
}

fn failure(error: &PassError) -> Problem {
    match error {
        PassError::Differs(difference) => Problem::not_applied(
            ErrorCode::Corrupt,
            format!("the new shards differ from the old shards, which is a bug: {difference}"),
            "cancel the reshard, which leaves the old shards whole, and report the bug",
        ),
        error => {
            let message = format!("this node cannot continue the copy of the shard: {error}");
            Problem::not_applied(ErrorCode::Conflict, message, "begin the reshard again")
        }
    }
}

fn not_yet(message: &str) -> Problem {
    Problem::not_applied(ErrorCode::Unavailable, message.to_owned(), "repeat the request at this node")
}

/// Whether a replica has deadlines, and its clock has lost time that its applied entries do not make up for, as after a
/// start. The time of day has reached `reached_ms`.
fn is_clock_behind(
    store: &Store,
    group: GroupId,
    clock_ms: u64,
    reached_ms: u64,
) -> Result<bool, StoreError> {
    let totals = program::totals(store, group)?;
    let wall_ms = clock::deadline_clock(store, group)?.and_then(|it| it.wall_ms_at(clock_ms));
    Ok(totals.deadlines + totals.expiring_hashes > 0
        && wall_ms.is_some_and(|wall_ms| reached_ms.saturating_sub(wall_ms) > CLOCK_LAG_MS_MAX))
}

/// The sender of an old shard.
#[derive(Debug)]
struct ShardSender {
    /// The first group of its successor.
    successor: GroupId,
    /// The lead of the clock of deadlines in its first view.
    lead_ms: u64,
    slot: Shared<Slot>,
}

/// The senders of a node, by their old shards.
#[derive(Debug, Default)]
pub(crate) struct Senders(BTreeMap<GroupId, ShardSender>);

impl Senders {
    /// Ends the senders of the reshards that are over.
    pub fn follow(&mut self, directory: &Directory, store: &mut Store) {
        self.0.retain(|group, sender| {
            let is_running = directory.successors().any(|(_, own)| own.group == sender.successor);
            if !is_running {
                store.end_notes(*group);
            }
            is_running
        });
    }

    /// Lends the sender of a replica that can be read, with the work of an order. The time of day has reached
    /// `reached_ms`.
    pub fn lend(
        &mut self,
        (now, reached_ms): (Now, u64),
        (directory, raft, store): (&Directory, &RaftGroups, &mut Store),
        group: GroupId,
        order: &PassOrder,
    ) -> Result<SenderLoan, Problem> {
        let (name, unreadable) =
            (successor_name(&order.keyspace, order.number), |error| failure(&PassError::Store(error)));
        let successor = directory.get(&name).filter(|own| own.lineage.is_some_and(|lineage| lineage.is_live));
        let (Some(old), Some(successor), Some(replica)) =
            (directory.get(&order.keyspace), successor, raft.get(group))
        else {
            return Err(match directory.is_newer_than(order.number) {
                true => is_over(&order.keyspace),
                false => not_yet("this node has not learned of the reshard yet"),
            });
        };
        let clock_ms = replica.replica_clock_ms(now.mono_ms);
        let witness = successor.groups().find(|new| raft.get(*new).is_some());
        let contents = ShardContents::of(store, group, witness).map_err(unreadable)?;
        // The work of the pause follows such passes, and must not wait.
        if order.goal == PassGoal::CatchUp
            && is_clock_behind(store, group, clock_ms, reached_ms).map_err(unreadable)?
        {
            return Err(not_yet("the clock of this node's replica has not made up for an outage yet"));
        }
        let lead_ms = clock::of_deadlines(store, group, 0).map_err(unreadable)?;
        let (first_lead_ms, slot) = match self.0.get(&group) {
            Some(sender) => (sender.lead_ms, sender.slot.clone()),
            None if order.goal == PassGoal::CatchUp => {
                let view = SourceView::take(store, group, now, clock_ms).map_err(unreadable)?;
                store.take_notes(group, NOTES_BYTES_MAX, is_tracked);
                let sender =
                    Sender::new(order.setup, view, old.contract.sharding(), successor.contract.sharding());
                let slot = Shared::new(Slot::Idle(Box::new(sender)));
                self.0.insert(group, ShardSender { successor: successor.group, lead_ms, slot: slot.clone() });
                (lead_ms, slot)
            }
            None => return Err(failure(&PassError::Outdated("it has restarted, or has sent no pass"))),
        };
        let sender = slot.with(|slot| match std::mem::replace(slot, Slot::Lent) {
            Slot::Idle(sender) => Ok(sender),
            Slot::Lent => Err(not_yet("another request works on the shard's pass")),
            Slot::Failed(error) => {
                let problem = failure(&error);
                *slot = Slot::Failed(error);
                Err(problem)
            }
        })?;
        let mut loan = SenderLoan { slot, sender: Some(sender), successor: name, clock_ms, contents };
        if lead_ms.saturating_sub(first_lead_ms) > CLOCK_LAG_MS_MAX {
            return Err(loan.fail(PassError::Outdated("the shard's clock has lost time in an outage")));
        }
        let progress = loan.sender().progress();
        let is_last = matches!(progress.kind, PassKind::Last | PassKind::Close);
        match order.goal {
            _ if !progress.is_done => {}
            PassGoal::Comparison if !progress.is_compared => loan.sender().begin_comparison(),
            PassGoal::Close if progress.kind == PassKind::Last => loan.sender().begin_close(),
            PassGoal::Close if !is_last => {
                return Err(failure(&PassError::Outdated("it has sent no last pass")));
            }
            PassGoal::Last(_) if !progress.is_compared => {
                return Err(failure(&PassError::Outdated("it has made no comparison")));
            }
            PassGoal::CatchUp | PassGoal::Last(_) if !is_last => {
                if let PassGoal::Last(index) = order.goal {
                    let freeze = FreezeRow::of(store, group).map_err(unreadable)?;
                    let is_frozen = freeze.is_frozen && freeze.reshard == successor.group.create_revision();
                    if !is_frozen || store.state(group).applied_index < index {
                        return Err(not_yet("this node's replica has not applied the freeze yet"));
                    }
                }
                let lost = PassError::Outdated(
                    "its replica was replaced, or too many rows have changed in one pass",
                );
                let next = store
                    .take_notes(group, NOTES_BYTES_MAX, is_tracked)
                    .ok_or(lost)
                    .and_then(|notes| Ok((SourceView::take(store, group, now, clock_ms)?, notes)));
                let (view, notes) = next.map_err(|error| loan.fail(error))?;
                loan.contents.notes_percent = 0;
                loan.sender().begin_pass(view, notes, order.goal != PassGoal::CatchUp);
            }
            _ => {}
        }
        if loan.sender().wants_witness() {
            // A fork would be newer, but its copy of a full memtable would stall the clients.
            loan.sender().set_witness(witness.map(|new| (store.checkpoint_of(&[new]), new)));
        }
        Ok(loan)
    }
}
