//! Reasons why a request about streams had no effect.

use serde::{Deserialize, Serialize};
use types::{ErrorCode, Problem, Reason, phrases};

use crate::Partition;
use crate::limits::{DELAYED_BYTES_MAX, SCHEDULE_BYTES_MAX};

/// A refusal. It converts to a [`Problem`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("the leader has changed")]
    OtherTerm,
    #[error("stream {0:?} does not exist")]
    NoStream(String),
    #[error("partition {partition} does not exist: the stream has {partitions}, numbered from 0")]
    NoPartition { partition: u32, partitions: u32 },
    #[error("stream {0:?} exists already")]
    Exists(String),
    #[error("the stream's contract is at version {0}")]
    OtherVersion(u64),
    #[error("{0}")]
    Invalid(String),
    #[error("the limit of {limit} {what} is reached")]
    Limit { what: String, limit: u64 },
    #[error("the batch has {bytes} bytes, more than the limit of {limit}")]
    TooLarge { bytes: u64, limit: u64 },
    #[error("offset {offset} is outside the partition, which starts at {start} and ends at {end}")]
    OutOfRange { offset: u64, start: u64, end: u64 },
    #[error("the batch is out of order: the producer's next sequence number is {expected}")]
    OutOfOrder { expected: i32 },
    #[error("the producer is unknown, or does not belong to the transactional ID")]
    UnknownProducer,
    #[error("a producer with a newer epoch has replaced this producer")]
    ProducerFenced,
    #[error("the transaction timed out, and was aborted")]
    TimedOut,
    #[error("the request does not fit the state of the producer's transaction")]
    TransactionState,
    #[error("a newer connection has used the transactional ID")]
    StaleConnection,
    #[error("group {0:?} does not exist")]
    NoGroup(String),
    #[error("the group has Kafka members or an open transaction")]
    GroupBusy,
    #[error("another request changed the partition first")]
    Taken,
    #[error("the lease of these records has ended")]
    Fenced,
    #[error("the group has already committed offset {committed}")]
    Backwards { committed: u64 },
    #[error(
        "the stream has delivery = exactly_once, so only a transaction that compares the offset can commit it"
    )]
    NeedsTransaction,
    #[error("{0} cannot be read on this node, which requests the block from another replica")]
    Damaged(String),
    #[error("stream {0:?} is being restored from a backup")]
    Restoring(String),
    #[error("no restore of this backup's streams has begun")]
    NoRestore,
    #[error("the backup's streams are inconsistent: {0}")]
    Inconsistent(String),
    #[error("stream {0:?} was replaced by another stream of that name since the poll")]
    Recreated(String),
    #[error("the partition is in another shard, or a shard has not received the stream's last change")]
    OtherShard,
    #[error(
        "{what} needs a stream in one shard until the cluster's upgrade is finalized, but {stream:?} is spread; finalize \
         it, or create the stream with spread = false (for Kafka: quorate.spread=false)"
    )]
    Spread { stream: String, what: String },
    /// Only the client's node makes this refusal, for a part of a fetch.
    #[error("the partition is in shard {0}, which has no leader")]
    ShardStopped(u32),
    #[error(
        "a recovery or restore has lost the records before offset {next}, or has moved them to later offsets"
    )]
    InGap { next: u64 },
    /// `is_shared` is the kind that the group has.
    #[error("group {group:?} is {}", if *.is_shared { "a shared group, whose workers take single jobs" } else { "an ordered group, whose consumers read whole partitions" })]
    OtherKind { group: String, is_shared: bool },
    #[error("the job is finished, or the token is not its newest")]
    JobFenced,
    #[error("the delayed records from before the upgrade are still getting their IDs")]
    Unindexed,
    /// An `Invalid` about a delayed record or a schedule.
    #[error("{0}")]
    InvalidDelay(String),
    #[error("stream {stream:?} does not declare the group {group:?}; its groups are {declared:?}")]
    Undeclared { group: String, stream: String, declared: Vec<String> },
    #[error("stream {stream:?} declares the shared group {group:?}, whose finished jobs would run again")]
    Declared { group: String, stream: String },
    #[error(
        "the queue is full: unfinished jobs keep partition {partition} of stream {stream:?} above its retention_bytes of {limit}"
    )]
    QueueFull { stream: String, partition: u32, limit: u64 },
    #[error("a client has replaced {0:?} since its tag was read")]
    Replaced(String),
    #[error(
        "limits, order and pauses of keys need one partition, since more partitions would move or split the keys of stream {0:?}"
    )]
    KeysNeedOnePartition(String),
    /// Only the dispatcher gets it, and passes the offset on to shard 0.
    #[error("shard 0 does not know the unique job {name:?} at offset {offset}")]
    UntrackedJob { at: Partition, name: String, offset: u64 },
}

impl Refusal {
    /// The refusal of a use that needs one shard below cluster version 10.
    pub fn spread(stream: &str, what: &str) -> Refusal {
        Refusal::Spread { stream: stream.to_owned(), what: what.to_owned() }
    }

    /// Makes the next step name the rules of delayed records.
    pub(crate) fn about_delay(self) -> Refusal {
        if let Refusal::Invalid(text) = self { Refusal::InvalidDelay(text) } else { self }
    }

    pub(crate) fn inconsistent(problem: impl ToString) -> Refusal {
        Refusal::Inconsistent(problem.to_string())
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Problem {
        use ErrorCode::{Compacted, Conflict, Fenced, InvalidArgument};
        let reason = match &refusal {
            Refusal::Invalid(text) if text == phrases::STREAM_RESULT_TOO_LONG => Reason::IdempotencyKey,
            _ => Reason::Other,
        };
        let (code, next_step) = match refusal {
            Refusal::OtherTerm => (ErrorCode::NotLeader, "send the request to the new leader"),
            Refusal::NoStream(_) => (
                ErrorCode::StreamNotFound,
                "check the name with quorate stream list; quorate stream create adds one",
            ),
            Refusal::NoGroup(_) => (ErrorCode::GroupNotFound, "list the groups: quorate stream groups"),
            Refusal::NoPartition { .. } => (InvalidArgument, "use an existing partition"),
            Refusal::Exists(_) => (Conflict, "use another name, or change it: quorate stream alter NAME"),
            Refusal::OtherVersion(_) => (Conflict, "read the contract again: quorate stream show NAME"),
            Refusal::Invalid(_) => (InvalidArgument, "correct the request"),
            Refusal::InvalidDelay(_) => {
                (InvalidArgument, "correct the request; docs/reference/schedules.md has the rules")
            }
            Refusal::TooLarge { limit, .. }
                if [DELAYED_BYTES_MAX, SCHEDULE_BYTES_MAX].contains(&(limit as usize)) =>
            {
                (
                    InvalidArgument,
                    "send fewer or smaller records; batch_bytes_max raises the limit, but not above 1 MiB for a delayed \
                 record, and 64 KiB for a schedule",
                )
            }
            Refusal::TooLarge { limit, .. } if limit == types::limits::TXN_BYTES_MAX as u64 => (
                InvalidArgument,
                "send fewer or smaller records; batch_bytes_max raises the limit, but not above 2 MiB in a transaction",
            ),
            Refusal::Limit { .. } => {
                (ErrorCode::QuotaExceeded, "remove unused ones, or use another keyspace")
            }
            Refusal::TooLarge { .. } => {
                (InvalidArgument, "send fewer or smaller records, or raise batch_bytes_max")
            }
            Refusal::OutOfRange { offset, start, .. } if offset < start => (Compacted, "read from earliest"),
            Refusal::OutOfRange { .. } => (InvalidArgument, "use an offset up to the partition's end"),
            Refusal::OutOfOrder { .. } => (Conflict, "send the earlier batches first"),
            Refusal::UnknownProducer | Refusal::ProducerFenced | Refusal::TimedOut => {
                (Fenced, "start a new producer")
            }
            Refusal::TransactionState => (Conflict, "abort the transaction, and begin another"),
            Refusal::StaleConnection => (Conflict, "send the request on a new connection"),
            Refusal::GroupBusy => (Conflict, "stop the group's Kafka clients first, or use another group"),
            Refusal::OtherKind { is_shared: false, .. } => (
                Conflict,
                "a group that has only been reset becomes shared with its first take. Otherwise use another name for \
                 the group. If it has read by mistake, delete it: quorate stream delete-group GROUP",
            ),
            Refusal::OtherKind { .. } => (Conflict, "use another name for the group; a group keeps its kind"),
            Refusal::Undeclared { .. } => (
                Conflict,
                "correct the group's name. A further group gets every stored job: to add one, name all groups in \
                 quorate stream alter STREAM --groups",
            ),
            Refusal::Declared { .. } => (
                Conflict,
                "stop its workers, and first remove it from the contract: quorate stream alter STREAM --groups",
            ),
            Refusal::QueueFull { .. } => (
                ErrorCode::QuotaExceeded,
                "let the workers finish jobs, cancel jobs, or raise retention_bytes; quorate jobs show GROUP counts them",
            ),
            Refusal::KeysNeedOnePartition(_) => (
                Conflict,
                "use a stream with one partition, or remove the limits and pauses of keys in each of its groups",
            ),
            Refusal::JobFenced => (Fenced, "drop the job: another worker may have it, or has finished it"),
            Refusal::Replaced(_) => (Conflict, "read it again, and decide again"),
            Refusal::Taken | Refusal::UntrackedJob { .. } => (Conflict, "send the request again"),
            Refusal::Fenced => (Fenced, "poll again: another member may have got these records"),
            Refusal::Recreated(_) | Refusal::InGap { .. } => {
                (Fenced, "discard the polled records, and poll again")
            }
            Refusal::Backwards { .. } => (
                Conflict,
                "continue from that offset; to go back: quorate stream reset GROUP STREAM --to POSITION --backwards",
            ),
            Refusal::NeedsTransaction => (
                InvalidArgument,
                "compare committed_offset for equality, and use commit_offset, in the transaction with the effect",
            ),
            Refusal::Unindexed => (
                ErrorCode::Unavailable,
                "send the request again in some seconds; the step waits while the leader's disk is full",
            ),
            Refusal::Damaged(_) => (ErrorCode::Unavailable, "send the request again, or to another node"),
            Refusal::Restoring(_) => (
                Conflict,
                "wait for quorate restore, run it again if it was interrupted, or delete the stream",
            ),
            Refusal::OtherShard => (
                ErrorCode::Unavailable,
                "send the request again; quorate status shows a shard without a leader",
            ),
            Refusal::Spread { .. } => {
                (InvalidArgument, "upgrade all nodes, and run quorate upgrade finalize")
            }
            Refusal::ShardStopped(_) => {
                (ErrorCode::NoQuorum, "use the other partitions; quorate status shows the missing nodes")
            }
            Refusal::NoRestore => (Conflict, "send the shard's sections in the order of the backup"),
            Refusal::Inconsistent(_) => (
                InvalidArgument,
                "run the restore again; if it fails again, restore another backup with --replace",
            ),
        };
        Problem::not_applied(code, refusal.to_string(), next_step).because(reason)
    }
}
