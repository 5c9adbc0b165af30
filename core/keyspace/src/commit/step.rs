//! The log entries of the commit, and their outcomes. Their encoding follows the order of fields and variants.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stream::{Markers, RecordPosition};
use types::{
    ErrorCode, GroupId, Hlc, Problem, SessionToken,
    limits::{PARTS_BYTES_MAX, PARTS_MAX, SHARDS_MAX},
};

use super::{Layout, Part, Vote, embedded};
use crate::{
    Command, Outcome,
    codec::{FORMAT_VERSION, kind},
    entry::command_in,
};

/// The first timestamp of a request. Older requests have precedence at holds.
pub type Age = Hlc;

/// The name of one try to commit a request. It is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AttemptId {
    /// The home.
    pub group: GroupId,
    /// The term of the home's leader, which runs the attempt.
    pub term: u64,
    /// That node's boot number.
    pub boot: u64,
    /// A counter of that node.
    pub number: u64,
}

impl AttemptId {
    /// The name of the decision that ends a Kafka transaction. No leader has term 0.
    pub fn of_markers(group: GroupId, markers: &Markers) -> AttemptId {
        AttemptId { group, term: 0, boot: markers.producer.id.cast_unsigned(), number: markers.transaction }
    }
}

/// One value for each branch of a transaction. Any other command is the first branch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branches<T> {
    /// The value if all compares hold.
    pub then: T,
    /// The value if a compare fails.
    pub otherwise: T,
}

impl<T> Branches<T> {
    /// The value for this result of the compares.
    pub fn get(&self, succeeded: bool) -> &T {
        if succeeded { &self.then } else { &self.otherwise }
    }

    pub(super) fn get_mut(&mut self, succeeded: bool) -> &mut T {
        if succeeded { &mut self.then } else { &mut self.otherwise }
    }
}

/// An entry of the commit. Only nodes send it, never a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Stores a part with its holds, and votes. A repetition gets an equivalent vote with the same index.
    Prepare {
        /// The attempt.
        attempt: AttemptId,
        /// The request's age.
        #[serde(with = "embedded::age")]
        age: Age,
        /// The shard's part.
        part: Part,
    },
    /// Decides an attempt at its home. It must enter the log at most once.
    Decide(Box<Decide>),
    /// Runs a branch of a part, and drops the holds. A repetition returns the same numbers until the part is released.
    Finish {
        /// The attempt.
        attempt: AttemptId,
        /// Index of the Prepare whose vote was counted. A delayed copy of that Prepare may have stored another part.
        index: u64,
        /// Whether all compares held.
        succeeded: bool,
        /// See [`Step::needs_clocks`].
        needs_clocks: bool,
    },
    /// Drops open or finished parts that no decision needs.
    Release {
        /// The attempts of the parts.
        attempts: Vec<AttemptId>,
    },
    /// Drops decisions whose parts are finished, and completes their idempotency records.
    Forget {
        /// Each attempt, with the numbers that its shards have assigned.
        decisions: Vec<(AttemptId, BTreeMap<u32, Assigned>)>,
    },
    /// The Finish of a Kafka transaction, whose records take the place of a part.
    Mark(Markers),
    /// Asks the home's leader about old parts. It never enters a log: the leader sends a Release for the abandoned parts.
    Ask {
        /// The shard with the parts.
        asker: u32,
        /// The attempts of the parts.
        attempts: Vec<AttemptId>,
    },
}

/// The home's part of an attempt, with the votes of the other shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    /// The attempt. The entry decides only in the attempt's term.
    pub attempt: AttemptId,
    /// The request's age.
    #[serde(with = "embedded::age")]
    pub age: Age,
    /// The home's part.
    pub part: Part,
    /// The votes by shard. They have results only under an idempotency key.
    pub votes: BTreeMap<u32, Vote>,
    /// Whether each other shard has voted. Otherwise the entry only looks up its idempotency key.
    pub is_complete: bool,
    pub(super) layout: Layout,
    /// Size of the rows that the other shards add to the response.
    pub(super) read_bytes: Branches<u64>,
    /// Whether the votes have their results. Long results are omitted, since no idempotency record could take them.
    pub(super) has_results: Branches<bool>,
    /// The fingerprint of the whole request.
    pub fingerprint: [u8; 16],
    /// The streams of the whole request. They tell how much of a first try has outlasted a restore.
    pub(super) streams: BTreeSet<String>,
}

/// A committed transaction whose writes other shards may still lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The attempt.
    pub attempt: AttemptId,
    /// Index of the deciding entry.
    pub index: u64,
    /// Whether all compares held.
    pub succeeded: bool,
    /// The index of each shard's Prepare.
    pub prepared: BTreeMap<u32, u64>,
    /// The shards that need a Finish.
    pub writers: BTreeSet<u32>,
    /// See [`Step::needs_clocks`].
    pub needs_clocks: bool,
    /// The end of a Kafka transaction, which has no Prepares.
    pub markers: Option<Markers>,
}

impl Decision {
    /// The Finish for each shard that needs it.
    pub fn finishes(&self) -> impl Iterator<Item = (u32, Command)> {
        let Decision { attempt, succeeded, needs_clocks, .. } = *self;
        self.writers.iter().filter_map(move |&shard| {
            let step = match &self.markers {
                Some(markers) => Step::Mark(markers.clone()),
                None => Step::Finish { attempt, index: *self.prepared.get(&shard)?, succeeded, needs_clocks },
            };
            Some((shard, step.at(shard)))
        })
    }

    /// The positions of all Prepares and of the Decide. A replica that has reached them holds or shows each write.
    pub fn positions(&self) -> SessionToken {
        let first = GroupId::of_keyspace(self.attempt.group.create_revision());
        let prepared = self.prepared.range(..SHARDS_MAX).map(|(shard, index)| (first.shard(*shard), *index));
        prepared.chain([(self.attempt.group, self.index)]).collect()
    }
}

/// The numbers that a Finish has given to a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    /// The shard's revision after the part.
    pub revision: u64,
    /// Positions of the part's records.
    pub appended: Vec<RecordPosition>,
}

/// Outcome of a [`Step`]. A Decide that is refused or deduplicated has the request's own outcome instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    /// The part is prepared.
    Voted(Vote),
    /// The transaction has taken effect.
    Decided {
        /// Whether all compares held.
        succeeded: bool,
        /// Outcome of the home's part.
        own: Outcome,
        /// The stored decision; `None` if no other shard writes.
        decision: Option<Decision>,
    },
    /// The part is finished. `None` if the shard lacks it: it was released after its Finish, or a recovery has lost it.
    Finished(Option<Assigned>),
    /// Outcome of Release, Forget and Ask.
    Done,
    /// A Prepare or a Decide had no effect.
    Refused(StepRefusal),
}

/// Reasons why an attempt cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepRefusal {
    /// The shard has reached a limit on unfinished parts.
    Full,
    /// The shard is being restored.
    Restoring,
    /// A Decide is in another term or lacks votes, or the part of a Prepare is already finished.
    Outdated,
}

impl StepRefusal {
    /// The error for the client.
    pub fn problem(self) -> Problem {
        match self {
            StepRefusal::Full => Problem::not_applied(
                ErrorCode::Overloaded,
                format!(
                    "a shard has {PARTS_MAX} unfinished transactions across shards, or {PARTS_BYTES_MAX} bytes of them"
                ),
                "retry later; `quorate status` names the shards that they wait for",
            ),
            StepRefusal::Restoring => Problem::not_applied(
                ErrorCode::Unavailable,
                "the keyspace is being restored, and accepts no request across shards meanwhile",
                "retry after the restore; if it was interrupted, run `quorate restore` again",
            ),
            StepRefusal::Outdated => Problem::not_applied(
                ErrorCode::Unavailable,
                "the leader of the deciding shard has changed",
                "retry",
            ),
        }
    }
}

impl Step {
    /// The step as a command for a shard.
    pub fn at(self, shard: u32) -> Command {
        Command::Step { shard, step: Box::new(self) }
    }

    /// The part of a Prepare or a Decide.
    pub fn part(&self) -> Option<&Part> {
        match self {
            Step::Prepare { part, .. } => Some(part),
            Step::Decide(decide) => Some(&decide.part),
            _ => None,
        }
    }

    /// Whether the entry needs the terms of a command on streams, since it may change streams or set deadlines.
    pub fn needs_clocks(&self) -> bool {
        matches!(self, Step::Finish { needs_clocks: true, .. } | Step::Mark(_))
            || self.part().is_some_and(Part::needs_clocks)
    }
}

impl Command {
    /// The command in the part of a Prepare or a Decide, and otherwise the command itself.
    pub fn inner(&self) -> &Command {
        let Command::Step { step, .. } = self else { return self };
        step.part().and_then(|part| part.command.as_ref()).unwrap_or(self)
    }
}

impl Outcome {
    /// The outcome of the home's part of a Decide, and otherwise the outcome itself.
    pub fn own(&self) -> &Outcome {
        match self {
            Outcome::Step { outcome, .. } if let StepOutcome::Decided { own, .. } = &**outcome => own,
            _ => self,
        }
    }
}

/// Whether the data of a log entry is a Prepare.
pub fn is_prepare(data: &[u8]) -> bool {
    matches!(command_in(data), Some([FORMAT_VERSION, kind::STEP, 0, ..]))
}
