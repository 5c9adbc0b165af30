//! Answers of replicas, as clients get them, with the facts for their receipts.

use std::collections::BTreeMap;

use keyspace::{Command, Item, Outcome, Query, QueryAnswer, ValueRow};
use leaderless::{CopyCounts, Reply, RequestError};
use storage::Row;
use types::{
    Acks, Applied, ErrorCode, GroupId, Guarantee, NodeId, Problem, SessionToken, clock::VersionVector,
};
use values::{Answer, Body, Value, codec::encode_value};

use super::{LeaderlessGroups, copies::CopyRequirement, topology};
use crate::{
    api::{Op, ReplyBody, Request},
    engine::{EngineContext, ReceiptFacts},
    problems,
};

/// Copies behind an answer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AckSummary {
    /// Number of disks that have every change; `None` if nothing was changed.
    pub changed: Option<u32>,
    /// Fewest copies that were merged for a read, and the greatest age of the data, in milliseconds; `None`: nothing
    /// was read.
    pub read: Option<(u32, Option<u64>)>,
    /// Number of the key's siblings; `None` if the keyspace has another kind of values.
    pub siblings: Option<u32>,
}

impl AckSummary {
    fn changed(copies: u32) -> AckSummary {
        AckSummary { changed: Some(copies), ..AckSummary::default() }
    }

    /// Summary of two answers together.
    pub fn and(self, other: AckSummary) -> AckSummary {
        let read = match (self.read, other.read) {
            (Some((copies, age_ms)), Some((others, other_age_ms))) => {
                let age_ms = age_ms.zip(other_age_ms).map(|(one, other)| one.max(other));
                Some((copies.min(others), age_ms))
            }
            (one, other) => one.or(other),
        };
        // Each of the answers has its own count of siblings.
        AckSummary { changed: self.changed.into_iter().chain(other.changed).min(), read, siblings: None }
    }
}

/// A replica's response to a request.
pub(super) type ReplicaResult = Result<Reply, RequestError>;

/// Why there is no answer to show.
pub(super) enum AnswerError {
    /// The replica refused the request.
    Refused(RequestError),
    /// The replica's node, or this one, refused the request.
    Problem(Problem),
}

/// A replica's response, as its client gets it.
pub(super) struct Response {
    pub body: ReplyBody,
    pub acks: AckSummary,
    /// Changes that the client has seen now.
    pub context: VersionVector,
}

/// The response to an operation.
pub(super) fn response_to(op: &Op, result: Result<Reply, AnswerError>) -> Result<Response, Problem> {
    let (body, acks, context) = match result {
        Ok(Reply::Changed { answers, changed, copies, context }) => {
            let siblings = answers.iter().rev().find_map(|answer| match answer {
                Answer::Beside { siblings, .. } => Some(*siblings),
                _ => None,
            });
            let outcome = match op {
                Op::Command(Command::Put { .. }) => {
                    Outcome::Put { revision: 0, create_revision: 0, version: 0 }
                }
                Op::Command(Command::Delete { .. }) => Outcome::Deleted { revision: 0, existed: changed },
                _ => Outcome::Operated { revision: 0, create_revision: 0, version: 0, answers },
            };
            (ReplyBody::Outcome(outcome), AckSummary { siblings, ..AckSummary::changed(copies) }, context)
        }
        Ok(Reply::Value { value, copies, age_ms, context }) => {
            let siblings = value.as_ref().and_then(|value| match value.body() {
                Body::Siblings(siblings) => Some(siblings.len() as u32),
                _ => None,
            });
            let acks = AckSummary { changed: None, read: Some((copies, age_ms)), siblings };
            (ReplyBody::Answer(shown(op, value.as_ref())), acks, context)
        }
        Ok(Reply::Listed { items, next, context }) => {
            let keys_only = matches!(op, Op::Query(Query::Range { keys_only: true, .. }));
            let items = items.into_iter().map(|(key, value)| item(key, &value, keys_only)).collect();
            (
                ReplyBody::Answer(QueryAnswer::Range { revision: 0, items, next }),
                AckSummary::default(),
                context,
            )
        }
        Ok(Reply::Counted { count, next, context }) => (
            ReplyBody::Answer(QueryAnswer::Count { revision: 0, count, next }),
            AckSummary::default(),
            context,
        ),
        Ok(Reply::Spread { copies }) => {
            (ReplyBody::Copies(copies), AckSummary::default(), VersionVector::default())
        }
        Err(AnswerError::Refused(RequestError::Operation(refusal))) => {
            let outcome = Outcome::OperateRefused { revision: 0, refusal };
            (ReplyBody::Outcome(outcome), AckSummary::changed(0), VersionVector::default())
        }
        Err(AnswerError::Refused(refused)) => return Err(problem(op, &refused)),
        Err(AnswerError::Problem(problem)) => return Err(problem),
    };
    Ok(Response { body, acks, context })
}

impl LeaderlessGroups {
    /// Answers a request, or a part of a batch, with the response of a replica: that of the node in `by`, with the
    /// counts by which it answered, or the replica here.
    pub(super) fn answer(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        id: u64,
        by: Option<(NodeId, CopyCounts)>,
        result: Result<Reply, AnswerError>,
    ) {
        if self.majority_lists.take_versions(id, result.as_ref().ok()) {
            return;
        }
        let counts = by.map_or_else(|| topology::counts(context, group), |(_, counts)| counts);
        let Some(request) = self.requests.remove(&id) else {
            return self.part_came(context, group, id, counts, result);
        };
        match response_to(&request.op, result) {
            Ok(Response { body, acks, context: versions }) => {
                let seen = BTreeMap::from([(group, versions)]);
                let facts = ReceiptFacts {
                    served_by: by.map(|(node, _)| node),
                    ..receipt_facts(context, &request, &seen, acks, counts)
                };
                context.answer(id, body, facts);
            }
            Err(problem) => context.refuse(id, problem),
        }
    }
}

/// Facts for the receipt of a request whose client has seen these changes by now.
pub(super) fn receipt_facts(
    context: &EngineContext<'_>,
    request: &Request,
    seen: &BTreeMap<GroupId, VersionVector>,
    acks: AckSummary,
    counts: CopyCounts,
) -> ReceiptFacts {
    let copies = CopyRequirement::new(context, request, counts);
    let requested = request.options.read.unwrap_or(context.directory.contract_of(request).read).guarantee();
    let delivered = if requested == Guarantee::Linearizable { Guarantee::Eventual } else { requested };
    let (required, got) = match acks {
        AckSummary { changed: Some(on), .. } => (copies.written(), on),
        AckSummary { read: Some((merged, _)), .. } => copies.read().map_or((0, 0), |asked| (asked, merged)),
        _ => (0, 0),
    };
    let mut session = SessionToken::default();
    seen.iter().for_each(|(group, seen)| session.see_vector(*group, seen));
    // A count of copies and a refused change have no context.
    let has_context = !matches!(request.op, Op::Copies(_)) && acks.changed != Some(0);
    let is_dropped = |(group, causes): (GroupId, &VersionVector)| {
        seen.get(&group).is_some_and(|seen| causes.dots().any(|dot| !seen.contains(dot)))
    };
    ReceiptFacts {
        drops_causes: delivered == Guarantee::Causal
            && has_context
            && request.options.session.vectors().any(is_dropped),
        staleness_ms: acks.read.and_then(|(_, age_ms)| age_ms),
        siblings: acks.siblings,
        seen: session,
        ..ReceiptFacts::new(requested, delivered, Acks { required, got, of: counts.all, durable: got })
    }
}

/// The answer to a read. Leaderless keyspaces have no revisions, so all revisions are 0.
fn shown(op: &Op, value: Option<&Value>) -> QueryAnswer {
    match op {
        Op::Query(Query::Value { part, .. }) => {
            let row = value.map(|value| ValueRow {
                create_revision: 0,
                mod_revision: 0,
                version: 0,
                shown: part.of(value),
            });
            QueryAnswer::Value { revision: 0, row }
        }
        _ => QueryAnswer::Get { revision: 0, row: value.map(row) },
    }
}

fn row(value: &Value) -> Row {
    let value = match value.body() {
        Body::Register(register) => register.get().unwrap_or_default().to_vec(),
        _ => encode_value(value),
    };
    Row { create_revision: 0, mod_revision: 0, version: 0, lease: None, value }
}

fn item(key: Vec<u8>, value: &Value, keys_only: bool) -> Item {
    let mut row = row(value);
    let value_bytes = row.value.len() as u64;
    if keys_only {
        row.value = Vec::new();
    }
    Item { key, row, value_bytes, redis_only: None, expires: value.expires().is_some() }
}

fn problem(op: &Op, refused: &RequestError) -> Problem {
    const LIST_AGAIN: &str = "use another node, retry later, or list with read=eventual";
    let message = refused.to_string();
    let is_list = matches!(op, Op::Query(Query::Range { .. } | Query::Count { .. }));
    match refused {
        RequestError::Behind { seen } if is_list => Problem::not_applied(
            ErrorCode::TooStale,
            format!("this replica has not received all changes that the list must include: it is at {seen}"),
            LIST_AGAIN,
        ),
        RequestError::FewAnswers { .. } if is_list => {
            Problem::not_applied(ErrorCode::NoQuorum, message, LIST_AGAIN)
        }
        RequestError::Behind { .. } => Problem::not_applied(
            ErrorCode::TooStale,
            message,
            "use a node on the side of the network where the session was, or read without the session",
        ),
        RequestError::Ahead => Problem::not_applied(ErrorCode::TooStale, message, LIST_AGAIN),
        RequestError::FewCopies { .. } => Problem {
            applied: Applied::Applied,
            ..Problem::unknown(
                ErrorCode::DeadlineExceeded,
                message,
                "do not send it again: the other replicas receive it later; quorate status shows which nodes are missing",
            )
        },
        RequestError::Old { .. } => Problem::not_applied(
            ErrorCode::TooStale,
            message,
            "use a longer bound or read=eventual; quorate status shows which nodes are missing",
        ),
        RequestError::FewAnswers { .. } => Problem::not_applied(
            ErrorCode::NoQuorum,
            message,
            "use copies=one, or retry later; quorate status shows which nodes are missing",
        ),
        RequestError::LogSlow => problems::deadline_unknown(),
        RequestError::Overloaded { waiting } => {
            problems::overloaded("requests waiting at this replica", waiting)
        }
        RequestError::Operation(_) => unreachable!("it is an outcome"),
    }
}
