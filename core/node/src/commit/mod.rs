//! A leader's work for transactions across shards (`core/node/ACROSS-SHARDS.md`).
//!
//! Guarantee G-ACROSS: such a transaction takes effect at its Decide, while all its parts hold their keys. A part is
//! therefore released only once no Decide can count it, and a decision is forgotten only once all its parts are finished.
//!
//! | module | job |
//! |---|---|
//! | `attempt` | carries out one request at the leader of its home |
//! | `boarding` | gets that request its votes, alone or in a convoy |
//! | `convoys` | chooses the requests that prepare together |
//! | `votes` | sends their Prepares and Releases |
//! | `copies` | lets the repetitions of a request wait for it |
//! | `settler` | finishes and forgets a shard's decisions, and asks about its old parts |
//! | `inquiry` | answers that question at the home |

pub mod attempt;
mod boarding;
mod convoys;
pub mod copies;
pub mod inquiry;
pub mod settler;
mod votes;

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{
    Command, Outcome,
    commit::{Assigned, AttemptId, StepOutcome, StepRefusal},
};
use types::{GroupId, Problem, contract::Ack, limits::CONVOY_SEATS, unexpected};

use self::{boarding::Ballot, convoys::Convoys};
use crate::{
    api::{Op, Options, Reply, ReplyBody, Request},
    raft::group::Group,
    request::{TaskId, steps},
    status::OpenTransactions,
    tasks::{Shared, Task},
};

/// Timeout of a step that no client waits for, in milliseconds.
const STEP_TIMEOUT_MS: u64 = 2_000;

/// The confirmed Finishes of a decision, by shard. A shard that has lost its part in a recovery has no numbers.
type Finishes = BTreeMap<u32, Option<Assigned>>;

/// The knowledge that this node's tasks share. None of it needs to survive a crash or a change of leaders.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    last_number: u64,
    /// The attempts that may still propose a Decide, or wait for their Finishes.
    running: BTreeSet<AttemptId>,
    /// The attempts with premises that may still propose a Decide. It reads the decisions of their convoys.
    undecided: BTreeSet<AttemptId>,
    convoys: Convoys,
    /// The attempts that a convoy has made for other tasks, until these take them.
    ballots: BTreeMap<TaskId, Ballot>,
    /// The Finishes of ended attempts, until a settler takes them.
    finished: BTreeMap<AttemptId, Finishes>,
    /// The groups with a settler, each with its last report.
    settlers: BTreeMap<GroupId, OpenTransactions>,
}

impl Ledger {
    /// Names attempts with consecutive numbers, and returns the first. An attempt runs from before its first Prepare,
    /// so no shard asks about it earlier.
    fn begin(&mut self, group: GroupId, term: u64, boot: u64, count: usize) -> AttemptId {
        let mut first = AttemptId { group, term, boot, number: self.last_number + 1 };
        self.last_number = first.number;
        if count > 1 {
            assert!(count as u64 <= CONVOY_SEATS, "a convoy has {count} attempts");
            first.number = first.number.next_multiple_of(CONVOY_SEATS);
            self.last_number = first.convoy().end().number;
        }
        self.running.extend((first.number..).take(count).map(|number| AttemptId { number, ..first }));
        first
    }

    /// Whether a Decide may still depend on this attempt's decision.
    fn is_premise(&self, attempt: AttemptId) -> bool {
        self.undecided.range(attempt.convoy()).next().is_some()
    }

    /// Whether a client may still wait for an attempt of this node.
    pub fn has_attempts(&self) -> bool {
        !self.running.is_empty()
    }

    /// Notes the start of a group's settler. Returns false if the group has one.
    pub fn begin_settler(&mut self, group: GroupId) -> bool {
        !self.settlers.contains_key(&group)
            && self.settlers.insert(group, OpenTransactions::default()).is_none()
    }

    /// Drops the Finishes that no settler will take, since this node no longer leads.
    pub fn drop_unsettled(&mut self) {
        self.finished.retain(|attempt, _| self.settlers.contains_key(&attempt.group));
    }

    pub fn open_transactions(&self, group: GroupId) -> OpenTransactions {
        self.settlers.get(&group).cloned().unwrap_or_default()
    }
}

/// A task of this node as the leader of one shard, in one term.
pub(crate) struct ShardLeader {
    pub task: Task,
    pub ledger: Shared<Ledger>,
    pub keyspace: String,
    pub group: GroupId,
    pub term: u64,
}

impl ShardLeader {
    fn shard(&self) -> u32 {
        shard_of(self.group)
    }

    fn group_of(&self, shard: u32) -> GroupId {
        GroupId::of_keyspace(self.group.create_revision()).shard(shard)
    }

    /// A request that needs only a majority, whatever the contract says.
    fn request(&self, command: Command) -> Request {
        let options = Options { ack: Some(Ack::Quorum), ..Options::default() };
        Request { keyspace: self.keyspace.clone(), op: Op::Command(command), options }
    }

    fn send(&mut self, shard: u32, request: Request) -> u64 {
        self.task.send_to(Some(self.group_of(shard)), request)
    }

    /// The next result of these steps, with its shard. Results for earlier attempts are dropped.
    async fn next_result(&mut self, open: &mut BTreeMap<u64, u32>) -> Option<(u32, Result<Reply, Problem>)> {
        while !open.is_empty() {
            let (step, result) = self.task.receive().await;
            if let Some(shard) = open.remove(&step) {
                return Some((shard, result));
            }
        }
        None
    }

    /// Reads the shard's replica; `None` if it no longer leads in the term.
    async fn read<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&Group) -> T + Send + 'static,
    ) -> Option<T> {
        let (group, term) = (self.group, self.term);
        self.task
            .read(move |local| local.raft.get(group).filter(|group| group.leads_in(term)).map(read))
            .await
    }
}

fn shard_of(group: GroupId) -> u32 {
    group.shard_number().unwrap_or(0)
}

/// The outcome in the answer to a step.
fn step_outcome(body: ReplyBody) -> Result<StepOutcome, Problem> {
    let ReplyBody::Outcome(Outcome::Step { outcome, .. }) = body else { return Err(unexpected()) };
    match *outcome {
        StepOutcome::Refused(StepRefusal::OutOfOrder) => Err(steps::restart()),
        StepOutcome::Refused(refusal) => Err(refusal.problem()),
        outcome => Ok(outcome),
    }
}

/// The numbers in the answer to a Finish, and the answer's receipt.
fn finish_of(Reply { body, receipt }: Reply) -> Result<(Option<Assigned>, types::Receipt), Problem> {
    let StepOutcome::Finished(assigned) = step_outcome(body)? else { return Err(unexpected()) };
    Ok((assigned, receipt))
}

fn numbers_of(finishes: &Finishes) -> BTreeMap<u32, Assigned> {
    finishes.iter().filter_map(|(shard, assigned)| Some((*shard, assigned.clone()?))).collect()
}
