//! Reads of a value, whole or in pages of a stated size.

use types::limits::RANGE_ITEMS_MAX;
use types::{ErrorCode, Problem};

use crate::{
    Kind,
    map::Map,
    score::Score,
    value::{Body, MEMBER_BYTES_MAX, Value},
};

/// The requested part of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// The whole value.
    Whole,
    /// Membership in a set or sorted set, with score and rank.
    Member {
        /// The member.
        member: Vec<u8>,
    },
    /// A page of a set's members, in the order of their bytes.
    Members {
        /// First possible member.
        start: Vec<u8>,
        /// Most members, 1 to [`RANGE_ITEMS_MAX`].
        limit: u32,
    },
    /// One field of a map.
    Field {
        /// The field.
        field: Vec<u8>,
    },
    /// A page of a sorted set's members with their scores, ordered by score.
    Scores {
        /// Lower bound of the scores.
        min: Option<Score>,
        /// Upper bound of the scores.
        max: Option<Score>,
        /// Number of members to skip. Without bounds it is the rank of the first one.
        skip: u64,
        /// Most members, 1 to [`RANGE_ITEMS_MAX`].
        limit: u32,
        /// Whether the order is descending.
        descending: bool,
    },
    /// The key's expiry.
    Expiry,
}

/// Result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadResult {
    /// Result of [`Part::Whole`]. For [`Part::Field`] it is a map with this field only.
    Value(Value),
    /// Result of [`Part::Member`].
    Member {
        /// Whether the member exists.
        present: bool,
        /// Its score in a sorted set.
        score: Option<Score>,
        /// Number of members before it, in ascending order of scores.
        rank: Option<u64>,
    },
    /// Result of [`Part::Members`].
    Members {
        /// The page.
        members: Vec<Vec<u8>>,
        /// Total number of members.
        total: u64,
        /// Start of the next page; `None` after the last.
        next: Option<Vec<u8>>,
    },
    /// Result of [`Part::Scores`].
    Scores {
        /// The page.
        scores: Vec<(Vec<u8>, Score)>,
        /// Number of members within the bounds.
        total: u64,
        /// Number of members to skip for the next page; `None` after the last.
        next: Option<u64>,
    },
    /// Result of [`Part::Expiry`].
    Expiry {
        /// The expiry in milliseconds since the Unix epoch; `None`: the key does not expire.
        at_ms: Option<u64>,
    },
    /// The value has no such part.
    NotOf {
        /// The value's kind.
        kind: Kind,
    },
}

impl Part {
    /// Whether a kind of value has such parts.
    pub fn is_of(&self, kind: Kind) -> bool {
        match self {
            Part::Whole | Part::Expiry => true,
            Part::Member { .. } => matches!(kind, Kind::Set | Kind::SortedSet),
            Part::Members { .. } => kind == Kind::Set,
            Part::Field { .. } => kind == Kind::Map,
            Part::Scores { .. } => kind == Kind::SortedSet,
        }
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` names the limit and the actual value.
    pub fn validate(&self) -> Result<(), Problem> {
        let refuse = |message: String, next_step: &str| {
            Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step))
        };
        let limit = match self {
            Part::Members { limit, .. } | Part::Scores { limit, .. } => *limit,
            _ => 1,
        };
        if !(1..=RANGE_ITEMS_MAX).contains(&limit) {
            let message = format!("a limit of {limit} members is not within 1 to {RANGE_ITEMS_MAX}");
            return refuse(message, "use a limit in this range; the next page starts at `next`");
        }
        let name = match self {
            Part::Member { member: name }
            | Part::Members { start: name, .. }
            | Part::Field { field: name } => name.len(),
            _ => 0,
        };
        // One more byte is allowed, so that `member + 0x00`, the first possible name after `member`, is a valid
        // start.
        if name > MEMBER_BYTES_MAX + 1 {
            let message =
                format!("a member or field of {name} bytes is longer than the limit of {MEMBER_BYTES_MAX}");
            return refuse(message, "use a shorter name");
        }
        Ok(())
    }

    /// Reads this part of a value.
    pub fn of(&self, value: &Value) -> ReadResult {
        match (self, value.body()) {
            (Part::Whole, _) => ReadResult::Value(value.clone()),
            (Part::Expiry, _) => ReadResult::Expiry { at_ms: value.expires().map(|(at_ms, _)| at_ms) },
            (Part::Member { member }, Body::Set(set)) => {
                ReadResult::Member { present: set.contains(member), score: None, rank: None }
            }
            (Part::Member { member }, Body::SortedSet(set)) => {
                let score = set.score(member);
                ReadResult::Member { present: score.is_some(), score, rank: set.rank(member) }
            }
            (Part::Members { start, limit }, Body::Set(set)) => {
                let mut found = set.members_from(start).map(<[u8]>::to_vec);
                let members = found.by_ref().take(*limit as usize).collect();
                ReadResult::Members { members, total: set.len() as u64, next: found.next() }
            }
            (Part::Field { field }, Body::Map(map)) => {
                let found = map.field(field).map(|found| (field.clone(), found.clone()));
                let body = Body::Map(Map(found.into_iter().collect()));
                ReadResult::Value(Value { body, ..value.clone() })
            }
            (Part::Scores { min, max, skip, limit, descending }, Body::SortedSet(set)) => {
                let mut all = set.by_score();
                let within =
                    |score: Score| min.is_none_or(|min| min <= score) && max.is_none_or(|max| score <= max);
                all.retain(|(_, score)| within(*score));
                if *descending {
                    all.reverse();
                }
                let total = all.len() as u64;
                let from = (*skip).min(total) as usize;
                let page = all[from..].iter().take(*limit as usize);
                let scores: Vec<_> = page.map(|(member, score)| (member.to_vec(), *score)).collect();
                let end = (from + scores.len()) as u64;
                ReadResult::Scores { scores, total, next: (end < total).then_some(end) }
            }
            _ => ReadResult::NotOf { kind: value.kind() },
        }
    }
}
