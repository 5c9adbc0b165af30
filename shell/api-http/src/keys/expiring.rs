//! A put with a time to live. It runs as a transaction of its one key, or in a leaderless keyspace as typed operations.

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

use crate::{HttpProblem, route::Parameter};

pub(super) const TTL: Parameter = Parameter::query(
    "ttl_ms",
    || json!({"type": "integer", "minimum": 1, "maximum": LEASE_TTL_MS_MAX}),
    "Time after which the key is deleted, in milliseconds, unless a later put replaces it. This parameter cannot be \
     combined with `lease`.",
);

/// The command for a put whose key expires, and the handle that sends it.
pub(super) fn command(
    node: NodeHandle,
    keyspace: &str,
    put: Command,
    ttl_ms: u64,
    fence: Option<&Fence>,
) -> Result<(NodeHandle, Command), HttpProblem> {
    put.validate()?;
    let Command::Put { key, value, expect, lease: None } = put else {
        let both = HttpProblem::invalid("the put has both lease and ttl_ms", "send only one of them");
        return Err(both.with_status(StatusCode::UNPROCESSABLE_ENTITY));
    };
    if !(1..=LEASE_TTL_MS_MAX).contains(&ttl_ms) {
        let message = format!("ttl_ms is {ttl_ms}, and not within 1 to {LEASE_TTL_MS_MAX}");
        return Err(HttpProblem::invalid(message, "use such a time, or omit it for a key that stays"));
    }
    // A Paxos keyspace refuses these operations, and names the time to live as the reason.
    if node.contract(keyspace).is_some_and(|contract| contract.replication != Replication::Raft) {
        let operations = vec![Operation::Assign { value }, Operation::Expire { ttl_ms }];
        return Ok((node, Command::Operate { key, operations, expect }));
    }
    let (value, lease) = (PutValue::Given(value), PutLease::Ttl(ttl_ms));
    let then = vec![TxnOp::Put { key: key.clone(), value, lease, prev: false }];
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
