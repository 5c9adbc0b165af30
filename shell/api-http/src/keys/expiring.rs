//! A put that sets or keeps an expiry. It runs as a transaction of its one key, or in a leaderless keyspace as typed
//! operations.

use access::{Action, Kind, Need, Span};
use axum::http::StatusCode;
use gateway::NodeHandle;
use keyspace::{
    Command, Compare, Expect, Fence, KeyRange, Keys, Outcome, PutLease, PutValue, Relation, Target, Txn,
    TxnOp, TxnOutcome, TxnResult,
};
use node::ReplyBody;
use serde_json::json;
use types::{contract::Replication, limits::LEASE_TTL_MS_MAX};
use values::Operation;

use crate::{
    HttpProblem,
    params::Query,
    route::{Parameter, parameters::flag},
};

pub(super) const TTL: Parameter = Parameter::query(
    "ttl_ms",
    || json!({"type": "integer", "minimum": 1, "maximum": LEASE_TTL_MS_MAX}),
    "Time after which the key is deleted, in milliseconds, unless a later put replaces it. This parameter cannot be \
     combined with `lease`.",
);

pub(super) const KEEP_TTL: Parameter = Parameter::query(
    "keep_ttl",
    flag,
    "Let an existing key of a Raft keyspace keep its deadline or its lease. This parameter cannot be combined with \
     `lease` or `ttl_ms`.",
);

/// The expiry that a put's parameters ask for.
pub(super) fn parameter(query: &mut Query) -> Result<Option<PutLease>, HttpProblem> {
    match (query.known("ttl_ms")?, query.flag("keep_ttl")?) {
        (Some(_), true) => Err(both("ttl_ms", "keep_ttl")),
        (None, true) => Ok(Some(PutLease::KeepIfAny)),
        (ttl_ms, false) => Ok(ttl_ms.map(PutLease::Ttl)),
    }
}

fn both(one: &str, other: &str) -> HttpProblem {
    HttpProblem::invalid(format!("the put has both {one} and {other}"), "send only one of them")
        .with_status(StatusCode::UNPROCESSABLE_ENTITY)
}

/// The command for a put whose key expires, and the handle that sends it.
pub(super) fn command(
    node: NodeHandle,
    keyspace: &str,
    put: Command,
    lease: PutLease,
    fence: Option<&Fence>,
) -> Result<(NodeHandle, Command), HttpProblem> {
    put.validate()?;
    let Command::Put { key, value, expect, lease: None } = put else {
        return Err(both("lease", if lease == PutLease::KeepIfAny { "keep_ttl" } else { "ttl_ms" }));
    };
    if let PutLease::Ttl(ttl_ms) = lease
        && !(1..=LEASE_TTL_MS_MAX).contains(&ttl_ms)
    {
        let message = format!("ttl_ms is {ttl_ms}, and not within 1 to {LEASE_TTL_MS_MAX}");
        return Err(HttpProblem::invalid(message, "use such a time, or omit it for a key that stays"));
    }
    // A Paxos keyspace refuses these operations, and names the time to live as the reason.
    if node.contract(keyspace).is_some_and(|contract| contract.replication != Replication::Raft) {
        let PutLease::Ttl(ttl_ms) = lease else {
            let next_step = "omit it; in a leaderless keyspace, read the expiry and send the rest as ttl_ms";
            let problem = HttpProblem::invalid("keep_ttl needs replication = raft", next_step);
            return Err(problem.with_status(StatusCode::UNPROCESSABLE_ENTITY));
        };
        let operations = vec![Operation::Assign { value }, Operation::Expire { ttl_ms }];
        return Ok((node, Command::Operate { key, operations, expect }));
    }
    let then = vec![TxnOp::Put { key: key.clone(), value: PutValue::Given(value), lease, prev: false }];
    let (relation, revision) = match expect {
        Expect::Anything => return Ok((node, Command::Txn(Txn { then, ..Txn::default() }))),
        Expect::Absent => (Relation::Equal, 0),
        Expect::Present => (Relation::Greater, 0),
        Expect::Revision(revision) => (Relation::Equal, revision),
    };
    let compares =
        vec![Compare { keys: Keys::One(key.clone()), target: Target::ModRevision(revision), relation }];
    let only_key = KeyRange { start: key.clone(), end: Some([&key[..], &[0]].concat()) };
    let otherwise = vec![TxnOp::range(only_key, 1, true)];
    // The client learns only a revision, so it needs the permissions of any conditional put.
    let need =
        |action, span| Need::Named { action, keyspace: keyspace.to_owned().into(), kind: Kind::Keys, span };
    let mut needs = vec![need(Action::Write, Span::One(key.into()))];
    needs
        .extend(fence.map(|fence| need(Action::Read, Span::Prefix([&fence.name[..], b"/"].concat().into()))));
    Ok((node.under(needs), Command::Txn(Txn { compares, then, otherwise })))
}

/// The reply to such a command as that of a put. Other replies stay as they are.
pub(super) fn as_put(body: ReplyBody) -> ReplyBody {
    ReplyBody::Outcome(match body {
        ReplyBody::Outcome(Outcome::Operated { revision, create_revision, version, .. }) => {
            Outcome::Put { revision, create_revision, version }
        }
        ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { revision, ref results, .. })) => match results[..]
        {
            [TxnResult::Put { create_revision, version, .. }] => {
                Outcome::Put { revision, create_revision, version }
            }
            [TxnResult::Range { ref items, .. }] => {
                Outcome::Conflict { revision, current: items.first().map_or(0, |item| item.row.mod_revision) }
            }
            _ => return body,
        },
        _ => return body,
    })
}
