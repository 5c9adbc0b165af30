//! Requests for [cuts](crate::cuts), their steps, and their answers.

use std::{fmt, str::FromStr};

use keyspace::{Item, QueryAnswer, commit::Vote};
use serde::{Deserialize, Serialize};
use types::{ErrorCode, NodeId, Problem, limits::SHARDS_MAX};

/// One revision for each shard that a request covers, written as in `17,4,9`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position(pub Vec<u64>);

impl Position {
    /// The revisions of all shards of a keyspace.
    ///
    /// # Errors
    /// `COMPACTED` if the position has another number of shards.
    pub fn of_all(&self, shards: u32) -> Result<&[u64], Problem> {
        if self.0.len() == shards as usize {
            return Ok(&self.0);
        }
        Err(Problem::not_applied(
            ErrorCode::Compacted,
            format!(
                "the position is from other keys, or from before a change of the shards: its number of revisions is {}, not {shards}",
                self.0.len()
            ),
            "list the keys again, and use the position of that list",
        ))
    }

    /// The revision of one shard, from the position of that shard or of the whole keyspace.
    ///
    /// # Errors
    /// As for [`Position::of_all`].
    pub fn of_shard(&self, shard: u32, shards: u32) -> Result<u64, Problem> {
        match self.0[..] {
            [only] => Ok(only),
            _ => Ok(self.of_all(shards)?[shard as usize]),
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut revisions = self.0.iter();
        revisions.next().map_or(Ok(()), |first| write!(f, "{first}"))?;
        revisions.try_for_each(|revision| write!(f, ",{revision}"))
    }
}

impl FromStr for Position {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Position, Problem> {
        let revision = |digits: &str| digits.parse::<u64>().ok().filter(|_| !digits.starts_with('+'));
        // The last piece of a longer position has a comma, and so is no number.
        let revisions: Option<Vec<u64>> = text.splitn(SHARDS_MAX as usize, ',').map(revision).collect();
        revisions.map(Position).ok_or_else(|| {
            Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("a position must be 1 to {SHARDS_MAX} whole numbers with commas between them, such as 17,4,9"),
                "use the position of a list, or the id of a watch's event, unchanged",
            )
        })
    }
}

/// The role of a query in a cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CutOption {
    /// A client's range that needs its position. A range in several shards gets a [`CutReply::Page`], and other
    /// requests ignore the option.
    List(ListMoment),
    /// A strong query that a node sends to one shard.
    Step(ShardStep),
}

/// The state that a list reads. A weak list reads each shard at a moment of its own, unless it names a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListMoment {
    /// The keys of the page show no half transaction.
    Page,
    /// The keys of the whole range show no half transaction at the page's position.
    Range,
    /// The page's position is one instant for the whole range.
    Snapshot,
    /// The keys as they were at a position.
    At(Position),
}

/// An operation on the cut of a Raft keyspace for a backup. `cut` is a random number, and new for each cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupOp {
    /// Asks whether the keyspace has had a transaction across shards.
    IsCrossed,
    /// Makes a replica of each shard keep a fork, for [`Node::forked_shard`](crate::Node::forked_shard).
    Fork {
        /// The cut's ID.
        cut: u64,
    },
    /// Restarts the time for which this node keeps its forks.
    Keep {
        /// The cut's ID.
        cut: u64,
    },
    /// Drops this node's forks.
    Release {
        /// The cut's ID.
        cut: u64,
    },
}

/// The answer to a [`BackupOp`], or to a query with a [`CutOption`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CutReply {
    /// A page of a range in several shards.
    Page {
        /// The keys, in order.
        items: Vec<Item>,
        /// Start of the next page; `None` after the last.
        next: Option<Vec<u8>>,
        /// The revisions of the page; `None` if it cannot be read again at them.
        position: Option<Position>,
    },
    /// To [`BackupOp::IsCrossed`].
    Crossed(bool),
    /// To [`BackupOp::Fork`].
    Forked {
        /// The node that keeps each shard's fork.
        nodes: Vec<NodeId>,
        /// The log index of each fork.
        indexes: Vec<u64>,
    },
    /// To [`BackupOp::Keep`] and [`BackupOp::Release`]: the number of forks that this node had.
    Forks(u32),
    /// To a step.
    Shard(Box<ShardReply>),
}

/// A step of a cut. Only the node can construct it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStep(pub(crate) StepKind);

/// The encoding of this type and of [`Finding`] is postcard's, so a variant is only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StepKind {
    /// Answers the query.
    Read,
    /// Answers the query, unless its keys are as they were at a revision. Of a range, only the keys of the page that ends
    /// at `end` count.
    Confirm { revision: u64, end: Option<Vec<u8>> },
    /// Pauses new decisions for this long, or ends that pause with 0. Reports the decisions.
    PauseDecisions { cut: u64, ms: u64 },
    /// Keeps a fork, in place of that of an earlier round.
    Fork { cut: u64, round: u32 },
    /// Pauses the commands that depend on other shards for this long, in place of an earlier such pause.
    PauseDependents { ms: u64 },
    /// Reports the position in the log, and ends this pause.
    Locate { ends: Option<PauseId> },
    /// Reports the position, also of a new shard that is still being filled.
    LocateCopy,
}

/// A shard's answer to a step. The receipt has its revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardReply {
    pub(crate) is_crossed: bool,
    pub(crate) finding: Finding,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Finding {
    /// The earlier answer still holds.
    Unchanged,
    /// The answer to a range.
    Answer(#[serde(with = "encoded_answer")] QueryAnswer),
    /// The answer to a part of a transaction.
    Vote(Vote),
    /// The index of the last decision, and whether all decisions are finished.
    Decisions { last_index: u64, is_settled: bool },
    /// The index of the kept fork; `None` while the replica installs a snapshot, or is closed for a reshard.
    Forked(Option<u64>),
    /// The pause that has begun; `None` if the replica no longer leads.
    Paused(Option<PauseId>),
    /// The position; `None` if the replica no longer leads, or the pause had ended.
    Located(Option<ShardProgress>),
}

/// The name of a leader's pause. No later pause of its group has the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PauseId {
    pub term: u64,
    pub number: u64,
}

/// A committed entry of a shard, with the revision after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardPosition {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// The shard's revision.
    pub revision: u64,
}

/// How far a shard has come on both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardProgress {
    /// The leader's applied entry.
    pub applied: ShardPosition,
    /// The index that a majority of the standby replicas has stored; 0 without such replicas.
    pub standby_index: u64,
}

mod encoded_answer {
    use bytes::Bytes;
    use keyspace::{
        QueryAnswer,
        codec::{decode_answer, encode_answer},
    };
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(answer: &QueryAnswer, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&encode_answer(answer))
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<QueryAnswer, D::Error> {
        decode_answer(&Bytes::deserialize(from)?).map_err(D::Error::custom)
    }
}
