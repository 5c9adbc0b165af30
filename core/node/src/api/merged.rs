//! The responses to the members of a [merged](keyspace::Merger) transaction.

use keyspace::Member;
use types::{Applied, ErrorCode, Problem, Receipt, shard::NO_REVISION};

use super::{Reply, ReplyBody};

impl Reply {
    /// Divides the result of a merged transaction among its members.
    ///
    /// # Errors
    /// If each member must be sent alone. The error says whether the members may have been applied nevertheless.
    pub fn of_members(result: Result<Reply, Problem>, members: &[Member]) -> Result<Vec<Reply>, Applied> {
        let Reply { body, receipt } = result.map_err(|problem| match problem.code {
            // The records may be those of an earlier attempt, which a node has repeated.
            ErrorCode::IdempotencyKeyReused => Applied::Unknown,
            _ => problem.applied,
        })?;
        let ReplyBody::Outcome(whole) = body else { return Err(Applied::Unknown) };
        let reply_of = |member: &Member| {
            let outcome = member.outcome(&whole).ok_or(Applied::NotApplied)?;
            let revision = Some(outcome.revision()).filter(|revision| *revision != NO_REVISION);
            Ok(Reply { body: ReplyBody::Outcome(outcome), receipt: Receipt { revision, ..receipt.clone() } })
        };
        members.iter().map(reply_of).collect()
    }
}
