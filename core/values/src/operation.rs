//! The operations on typed values, their results, and their errors.

use types::{
    ErrorCode, Problem, Reason,
    clock::Dot,
    limits::{LEASE_TTL_MS_MAX, VALUE_BYTES_MAX},
    phrases::IDEMPOTENCY_KEY,
};

use crate::{
    Kind,
    score::Score,
    siblings::{Context, SIBLINGS_MAX},
    value::{MEMBER_BYTES_MAX, MEMBERS_MAX},
};

/// Most operations on one key at once. Each changes at least one member, or the whole value.
pub const OPERATIONS_MAX: usize = MEMBERS_MAX;

/// A change of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets a register, or adds a sibling.
    Assign {
        /// The new value.
        value: Vec<u8>,
    },
    /// Adds to a counter, or to a register with a decimal whole number. It is not safe to repeat.
    Add {
        /// The amount.
        by: i64,
    },
    /// Sets a counter to 0.
    Reset,
    /// Adds members to a set.
    Insert {
        /// The members.
        members: Vec<Vec<u8>>,
    },
    /// Removes members from a set or sorted set. It is no error if they do not exist.
    Remove {
        /// The members.
        members: Vec<Vec<u8>>,
    },
    /// Sets the register in a field of a map.
    Put {
        /// The field.
        field: Vec<u8>,
        /// The new value.
        value: Vec<u8>,
    },
    /// Removes a field of a map with all its content.
    RemoveField {
        /// The field.
        field: Vec<u8>,
    },
    /// Applies an operation to the counter or set in a field of a map, which is created if necessary.
    Within {
        /// The field.
        field: Vec<u8>,
        /// [`Operation::Add`], [`Operation::Reset`], [`Operation::Insert`] or [`Operation::Remove`].
        operation: Box<Operation>,
    },
    /// Sets the score of a member of a sorted set, and adds the member if necessary.
    Score {
        /// The member.
        member: Vec<u8>,
        /// The score.
        score: Score,
    },
    /// Adds to a member's score in a sorted set, which is 0 if the member does not exist. It is not safe to repeat.
    AddScore {
        /// The member.
        member: Vec<u8>,
        /// The amount.
        by: Score,
    },
    /// Replaces the siblings that the client has read.
    Replace {
        /// The replaced siblings.
        read: Context,
        /// The new value; `None`: no value.
        value: Option<Vec<u8>>,
    },
    /// Deletes the key after a time, unless a later operation changes that. For any kind of value in a leaderless
    /// keyspace.
    Expire {
        /// The time in milliseconds, from this operation on.
        ttl_ms: u64,
    },
    /// Removes the key's expiry. For any kind of value in a leaderless keyspace.
    Persist,
    /// Sets a field of a map, whatever its content was.
    SetField {
        /// The field.
        field: Vec<u8>,
        /// The new value.
        value: Vec<u8>,
    },
    /// Adds to the number in a field of a map, whether it was set or counted. It is not safe to repeat.
    AddToField {
        /// The field.
        field: Vec<u8>,
        /// The amount.
        by: i64,
    },
    /// Deletes the key at a given time, unless a later operation changes that. For any kind of value in a
    /// leaderless keyspace.
    ExpireAt {
        /// The time in milliseconds since the Unix epoch.
        at_ms: u64,
    },
    /// Gives the content that the same command adds its own expiry, instead of the key's. Other content keeps its
    /// time. It is the first operation of its command. Only restores of leaderless keyspaces use it, from cluster
    /// version 7 on.
    AddUntil {
        /// The time in milliseconds since the Unix epoch; `None`: the content has no time of its own.
        at_ms: Option<u64>,
    },
}

impl Operation {
    /// The operation's name in the API.
    pub fn name(&self) -> &'static str {
        match self {
            Operation::Assign { .. } => "set",
            Operation::Add { .. } => "increment",
            Operation::Reset => "reset",
            Operation::Insert { .. } => "add",
            Operation::Remove { .. } => "remove",
            Operation::Put { .. } => "put",
            Operation::RemoveField { .. } => "remove_field",
            Operation::Within { .. } => "within",
            Operation::Score { .. } => "score",
            Operation::AddScore { .. } => "increment_score",
            Operation::Replace { value: Some(_), .. } => "set with a context",
            Operation::Replace { value: None, .. } => "unset",
            Operation::Expire { .. } => "expire",
            Operation::Persist => "persist",
            Operation::SetField { .. } => "set_field",
            Operation::AddToField { .. } => "increment_field",
            Operation::ExpireAt { .. } => "expire_at",
            Operation::AddUntil { .. } => "add_until",
        }
    }

    /// Names of the operations on a kind of value.
    pub fn names_of(kind: Kind) -> &'static str {
        match kind {
            Kind::Register => "set, increment",
            Kind::Counter => "increment, reset",
            Kind::Set => "add, remove",
            Kind::Map => "put, remove_field, within",
            Kind::SortedSet => "score, increment_score, remove",
            Kind::Siblings => "set, unset",
        }
    }

    /// Whether the operation applies to this kind of value.
    pub fn is_of(&self, kind: Kind) -> bool {
        match self {
            Operation::Assign { .. } => matches!(kind, Kind::Register | Kind::Siblings),
            Operation::Replace { .. } => kind == Kind::Siblings,
            Operation::Expire { .. } | Operation::ExpireAt { .. } | Operation::Persist => true,
            Operation::AddUntil { .. } => !matches!(kind, Kind::Register | Kind::Siblings),
            Operation::Add { .. } => matches!(kind, Kind::Register | Kind::Counter),
            Operation::Reset => kind == Kind::Counter,
            Operation::Insert { .. } => kind == Kind::Set,
            Operation::Remove { .. } => matches!(kind, Kind::Set | Kind::SortedSet),
            Operation::Put { .. }
            | Operation::RemoveField { .. }
            | Operation::Within { .. }
            | Operation::SetField { .. }
            | Operation::AddToField { .. } => kind == Kind::Map,
            Operation::Score { .. } | Operation::AddScore { .. } => kind == Kind::SortedSet,
        }
    }

    /// Whether the operation adds or assigns any content.
    pub(crate) fn adds_content(&self) -> bool {
        match self {
            Operation::Reset
            | Operation::Remove { .. }
            | Operation::RemoveField { .. }
            | Operation::Replace { value: None, .. }
            | Operation::Expire { .. }
            | Operation::ExpireAt { .. }
            | Operation::AddUntil { .. }
            | Operation::Persist => false,
            Operation::Within { operation, .. } => operation.adds_content(),
            _ => true,
        }
    }

    /// Whether only restores use the operation.
    pub fn is_of_restore(&self) -> bool {
        matches!(self, Operation::AddUntil { .. })
    }

    /// Whether it may be inside [`Operation::Within`].
    pub(crate) fn may_be_within(&self) -> bool {
        matches!(
            self,
            Operation::Add { .. } | Operation::Reset | Operation::Insert { .. } | Operation::Remove { .. }
        )
    }

    /// Size of the members, fields and values in bytes, and the number of members and fields.
    fn size(&self) -> (usize, usize) {
        let all = |members: &[Vec<u8>]| (members.iter().map(Vec::len).sum(), members.len());
        match self {
            Operation::Assign { value } | Operation::Replace { value: Some(value), .. } => (value.len(), 0),
            Operation::Add { .. }
            | Operation::Reset
            | Operation::Replace { value: None, .. }
            | Operation::Expire { .. }
            | Operation::ExpireAt { .. }
            | Operation::AddUntil { .. }
            | Operation::Persist => (0, 0),
            Operation::Insert { members } | Operation::Remove { members } => all(members),
            Operation::Put { field, value } | Operation::SetField { field, value } => {
                (field.len() + value.len(), 1)
            }
            Operation::RemoveField { field } | Operation::AddToField { field, .. } => (field.len(), 1),
            Operation::Within { field, operation } => {
                let (bytes, names) = operation.size();
                (field.len() + bytes, names + 1)
            }
            Operation::Score { member, .. } | Operation::AddScore { member, .. } => (member.len(), 1),
        }
    }

    fn longest_name(&self) -> usize {
        match self {
            Operation::Assign { .. }
            | Operation::Add { .. }
            | Operation::Reset
            | Operation::Replace { .. }
            | Operation::Expire { .. }
            | Operation::ExpireAt { .. }
            | Operation::AddUntil { .. }
            | Operation::Persist => 0,
            Operation::Insert { members } | Operation::Remove { members } => {
                members.iter().map(Vec::len).max().unwrap_or(0)
            }
            Operation::Put { field, .. }
            | Operation::RemoveField { field }
            | Operation::SetField { field, .. }
            | Operation::AddToField { field, .. } => field.len(),
            Operation::Within { field, operation } => field.len().max(operation.longest_name()),
            Operation::Score { member, .. } | Operation::AddScore { member, .. } => member.len(),
        }
    }

    /// Checks the limits of the operations of one request.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` names the limit and the actual value.
    pub fn validate(operations: &[Operation]) -> Result<(), Problem> {
        let refuse = |message: String, next_step: &str| {
            Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step))
        };
        if !(1..=OPERATIONS_MAX).contains(&operations.len()) {
            let message = format!("{} operations, the limits are 1 to {OPERATIONS_MAX}", operations.len());
            return refuse(message, "send them in several requests");
        }
        let sizes = operations.iter().map(Operation::size);
        let (bytes, names) = sizes.fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1));
        if bytes > VALUE_BYTES_MAX || names > MEMBERS_MAX {
            let message = format!(
                "the operations have {bytes} bytes and {names} members, more than the limits of {VALUE_BYTES_MAX} and \
                 {MEMBERS_MAX}"
            );
            return refuse(message, "send them in several requests");
        }
        let longest = operations.iter().map(Operation::longest_name).max().unwrap_or(0);
        if longest > MEMBER_BYTES_MAX {
            let message = format!(
                "a member or field of {longest} bytes is longer than the limit of {MEMBER_BYTES_MAX}"
            );
            return refuse(message, "use a shorter one");
        }
        let lasts = |operation: &Operation| match operation {
            Operation::Expire { ttl_ms } => (1..=LEASE_TTL_MS_MAX).contains(ttl_ms),
            _ => true,
        };
        if !operations.iter().all(lasts) {
            return refuse(
                format!("a time to live is not within 1 to {LEASE_TTL_MS_MAX} ms"),
                "use a time within these limits; persist removes it",
            );
        }
        let nested = |operation: &Operation| match operation {
            Operation::Within { operation, .. } => operation.may_be_within(),
            _ => true,
        };
        if !operations.iter().all(nested) {
            return refuse(
                "a field supports only increment, reset, add and remove".into(),
                "to set a field, use put; a map cannot contain maps",
            );
        }
        Ok(())
    }
}

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Result of [`Operation::Assign`], [`Operation::Put`], [`Operation::SetField`], [`Operation::Expire`],
    /// [`Operation::ExpireAt`] and [`Operation::Persist`].
    Assigned {
        /// Whether there was a previous value. For `Persist`: whether there was an expiry.
        existed: bool,
    },
    /// Result of [`Operation::Add`], [`Operation::AddToField`] and [`Operation::Reset`].
    Count {
        /// The new number.
        value: i64,
    },
    /// Result of [`Operation::Insert`].
    Inserted {
        /// Number of new members.
        members: u32,
    },
    /// Result of [`Operation::Remove`] and [`Operation::RemoveField`].
    Removed {
        /// Number of removed members or fields.
        members: u32,
    },
    /// Result of [`Operation::Score`] and [`Operation::AddScore`].
    Scored {
        /// The new score.
        score: Score,
        /// Whether the member existed.
        existed: bool,
    },
    /// Result of an operation on siblings.
    Beside {
        /// The new number of siblings. If it is above one, a client should resolve them.
        siblings: u32,
        /// Dot of the write, if it set a value. The writing client already knows that value.
        written: Option<Dot>,
    },
}

/// Reasons why operations had no effect, which are found only when they run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The operation does not apply to this kind of value.
    #[error("a {} does not support this operation; its operations are {}", kind, Operation::names_of(*kind))]
    WrongKind {
        /// The value's kind.
        kind: Kind,
    },
    /// The field has content of another kind.
    #[error("the field {} holds a {}, which does not support this operation", field.escape_ascii(), is)]
    FieldIs {
        /// The field.
        field: Vec<u8>,
        /// The kind of its content.
        is: Kind,
    },
    /// The sum exceeds 64 bits.
    #[error("the result is outside the range of 64 bits")]
    Overflow,
    /// A register has no decimal whole number of 64 bits.
    #[error("the key, or its field, does not hold a decimal whole number of 64 bits")]
    NotANumber,
    /// The score would be infinite.
    #[error("the resulting score is not a finite number")]
    ScoreNotFinite,
    /// The value would exceed [`MEMBERS_MAX`].
    #[error("the value would have more than {MEMBERS_MAX} members")]
    TooManyMembers,
    /// The value would exceed [`VALUE_BYTES_MAX`].
    #[error("the value would be encoded in {bytes} bytes, more than the limit of {VALUE_BYTES_MAX}")]
    TooLarge {
        /// Its size in bytes.
        bytes: u64,
    },
    /// The key's bytes are not a value of the keyspace's kind, so they were not written by operations.
    #[error("the key holds no {kind}")]
    NotAValue {
        /// The expected kind.
        kind: Kind,
    },
    /// More replicas changed the value than it can distinguish.
    #[error("too many replicas changed the value")]
    TooManyActors,
    /// The key would exceed [`SIBLINGS_MAX`].
    #[error("the key would have more than {SIBLINGS_MAX} siblings")]
    TooManySiblings,
    /// The result is too long to be kept for an idempotency key.
    #[error("the response is too long to be stored with an {IDEMPOTENCY_KEY}")]
    AnswerTooLong,
    /// The counter would fall below its minimum.
    #[error("the counter would fall below its minimum of {at_least}")]
    BelowMinimum {
        /// The minimum.
        at_least: u64,
    },
}

impl Refusal {
    /// The refusal as an error.
    pub fn problem(&self) -> Problem {
        let reason =
            if matches!(self, Refusal::AnswerTooLong) { Reason::IdempotencyKey } else { Reason::Other };
        Problem::not_applied(ErrorCode::InvalidArgument, self.to_string(), self.next_step()).because(reason)
    }

    /// The next step, as a sentence.
    pub fn next_step(&self) -> &'static str {
        match self {
            Refusal::WrongKind { .. } => "send an operation of the keyspace's kind of values",
            Refusal::FieldIs { .. } => "remove the field first, or use another",
            Refusal::Overflow | Refusal::ScoreNotFinite => "add less",
            Refusal::NotANumber => "write a number to the key first, or use another key",
            Refusal::TooManyMembers | Refusal::TooLarge { .. } => {
                "remove members, or spread them over several keys"
            }
            Refusal::NotAValue { .. } => "delete the key, then send it again",
            Refusal::TooManyActors => "write the value anew under another key",
            Refusal::TooManySiblings => {
                "read the siblings, then replace them by a write with the context of that read"
            }
            Refusal::AnswerTooLong => "send fewer operations at once",
            Refusal::BelowMinimum { .. } => "subtract less, or increment the counter first",
        }
    }
}
