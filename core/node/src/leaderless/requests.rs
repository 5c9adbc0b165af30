//! Requests of clients, translated for a replica. A request that a leaderless keyspace does not support is refused with
//! the reason, and with an alternative.

use keyspace::{Command, Expect, KeyRange, Query, Restore};
use leaderless::{Change, Request as Ask, Span, SupersededRecord};
use types::{
    ErrorCode, GroupId, NodeId, Problem, Reason,
    clock::VersionVector,
    contract::{Read, Values},
    limits::{COUNT_KEYS_MAX, KEY_BYTES_MAX, RANGE_ITEMS_MAX},
    phrases::{IDEMPOTENCY_KEY, LEADERLESS_CANNOT},
};
use values::{Context, MEMBER_BYTES_MAX, Operation, Part};

use super::{
    LeaderlessGroups,
    copies::{CopyRequirement, refuse_side},
    topology,
};
use crate::{
    api::{Op, Request, space_level::SpaceLevel},
    engine::EngineContext,
    problems,
    request::value_kinds::refuse_op,
};

/// Longest key, in bytes. The first row of a value has the key behind a prefix of 4 bytes, and further rows behind 5.
const LEADERLESS_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 4;

impl LeaderlessGroups {
    /// Translates a request, or a part of one, for a replica.
    ///
    /// # Errors
    /// Why the keyspace cannot carry the request out, or not now.
    pub(super) fn to_replica(
        &self,
        context: &EngineContext<'_>,
        group: GroupId,
        request: &Request,
        op: &Op,
    ) -> Result<Ask, Problem> {
        if let Op::Copies(copies) = op {
            return Ok(Ask::Spread { after: request.options.session.vector(group), copies: *copies });
        }
        let contract = context.directory.contract_of(request);
        if let Some(problem) = refuse_op(contract.values, op) {
            return Err(problem);
        }
        let read = request.options.read.unwrap_or(contract.read);
        let (after, age_ms_max) = match read {
            Read::Causal => (request.options.session.vector(group), None),
            Read::Eventual => (VersionVector::default(), None),
            Read::Bounded(ms) => (VersionVector::default(), Some(ms)),
            Read::Strong => {
                let next_step = "use read=causal; to see writes with ack=quorum, use copies=quorum";
                return Err(cannot("serve reads with read = strong", next_step));
            }
        };
        if request.options.fence.is_some() {
            return Err(cannot(
                "check fencing tokens: it has no locks",
                "use a keyspace with replication = raft for data that a lock protects",
            ));
        }
        let after = with_what_was_read(after, op)?;
        let copies = CopyRequirement::new(context, request, topology::counts(context, group));
        let change = |key: &Vec<u8>, change| Ask::Change {
            key: key.clone(),
            change,
            copies: copies.written(),
            after: after.clone(),
        };
        let ask = match op {
            Op::Query(Query::Range { .. } | Query::Count { .. }) if age_ms_max.is_some() => {
                let next_step =
                    "list with read=causal or read=eventual; only reads of single keys support a bound";
                return Err(cannot("bound the age of a list", next_step));
            }
            Op::Query(Query::Value {
                key,
                part: Part::Field { field: name } | Part::Member { member: name },
            }) if contract.values != Values::SortedSet
                && age_ms_max.is_none()
                && copies.read().unwrap_or(1) == 1 =>
            {
                Ask::ReadPart { key: key.clone(), name: name.clone(), after: after.clone() }
            }
            Op::Query(Query::Get { key } | Query::Value { key, .. }) => {
                let copies = copies.read().unwrap_or(1);
                Ask::Read { key: key.clone(), copies, age_ms_max, after: after.clone() }
            }
            Op::Query(Query::Range { range, limit, descending, .. }) => {
                let keys_max = (*limit).clamp(1, RANGE_ITEMS_MAX) as usize;
                Ask::List {
                    span: span(range),
                    keys_max,
                    causal: read == Read::Causal,
                    descending: *descending,
                    after,
                }
            }
            Op::Query(Query::Count { range, limit }) => {
                let keys_max = (*limit).clamp(1, COUNT_KEYS_MAX).into();
                Ask::Count { span: span(range), keys_max, after }
            }
            Op::Command(Command::Put { key, value, expect: Expect::Anything, lease: None }) => {
                change(key, Change::Operate(vec![Operation::Assign { value: value.clone() }]))
            }
            Op::Command(Command::Delete { key, expect: Expect::Anything }) => change(key, Change::Delete),
            Op::Command(Command::Operate { key, operations, expect: Expect::Anything }) => {
                change(key, Change::Operate(operations.clone()))
            }
            Op::Command(Command::Restore { restore: Restore::Superseded(writes), .. }) => {
                let writes = writes.iter().map(|write| restored(write)).collect::<Result<_, _>>()?;
                Ask::Relist { writes, after: after.clone() }
            }
            other => return Err(refuse(other)),
        };
        if let Some(problem) = refuse_side(context, group, request, op) {
            return Err(problem);
        }
        if self.serves(group)
            && let Some(problem) = refuse_for_space(context, &ask)
        {
            return Err(problem);
        }
        if let Some(problem) = refuse_for_copies(context, group, &ask) {
            return Err(problem);
        }
        if let Ask::Change { key, .. } | Ask::Read { key, .. } | Ask::ReadPart { key, .. } = &ask
            && key.len() > LEADERLESS_KEY_BYTES_MAX
        {
            let what = format!("store a key of {} bytes: the limit is {LEADERLESS_KEY_BYTES_MAX}", key.len());
            return Err(cannot(&what, "use a shorter key"));
        }
        Ok(ask)
    }
}

/// The refusal of a change that this node's disk has no room for.
pub(super) fn refuse_for_space(context: &EngineContext<'_>, ask: &Ask) -> Option<Problem> {
    let node = context.config.node;
    match ask {
        Ask::Change { change: Change::Delete | Change::End, .. } => {
            (context.room() < SpaceLevel::Freeing).then(|| problems::no_space_left(node))
        }
        Ask::Change { .. } | Ask::Relist { .. } => {
            (context.room() < SpaceLevel::Everything).then(|| problems::no_space(&[node]))
        }
        _ => None,
    }
}

/// The refusal of a write that needs more copies than there are replicas with room. It would be applied here, and then
/// fail at its deadline.
fn refuse_for_copies(context: &EngineContext<'_>, group: GroupId, ask: &Ask) -> Option<Problem> {
    let Ask::Change { change: Change::Operate(_), copies: copies @ 2.., .. } = ask else { return None };
    let is_short = |node: &NodeId| context.peer_room(*node) < SpaceLevel::Everything;
    context.directory.topology().peers_of(context.config.node).find(is_short)?;
    let (short, others): (Vec<NodeId>, Vec<NodeId>) =
        context.directory.holders(group).all().partition(is_short);
    (others.len() < *copies as usize).then(|| problems::no_space(&short))
}

/// Adds the siblings that a client has read to the changes that it has seen, so that they are replaced only at a
/// replica that has them.
fn with_what_was_read(mut after: VersionVector, op: &Op) -> Result<VersionVector, Problem> {
    let Op::Command(Command::Operate { operations, .. }) = op else { return Ok(after) };
    let read = operations.iter().filter_map(|operation| match operation {
        Operation::Replace { read, .. } => Some(read),
        _ => None,
    });
    let added: Result<(), _> = read.flat_map(Context::dots).try_for_each(|dot| after.add(dot));
    added.map_err(|error| cannot(&format!("accept this context: {error}"), "read the key again"))?;
    Ok(after)
}

/// An item of the list of superseded writes in a backup.
fn restored(bytes: &[u8]) -> Result<SupersededRecord, Problem> {
    let fits =
        |write: &SupersededRecord| write.part.as_ref().is_none_or(|part| part.len() <= MEMBER_BYTES_MAX);
    SupersededRecord::decode(bytes).ok().filter(fits).ok_or_else(|| {
        cannot("restore a superseded write that is damaged", "restore another backup with --replace")
    })
}

fn span(KeyRange { start, end }: &KeyRange) -> Span {
    Span { start: start.clone(), end: end.clone() }
}

fn refuse(op: &Op) -> Problem {
    let what = match op {
        Op::Once(..) => {
            &format!("support {IDEMPOTENCY_KEY}s: the sides of a partition do not see each other's requests")
        }
        Op::Command(Command::Put { expect: Expect::Anything, .. }) => "bind keys to leases: it has none",
        Op::Command(Command::Put { .. } | Command::Delete { .. } | Command::Operate { .. }) => {
            "check conditions: another side of a partition may write at the same time"
        }
        Op::Query(Query::At { .. } | Query::Rewind(_))
        | Op::Command(Command::Compact { .. } | Command::CompactBefore { .. } | Command::Rewind(_)) => {
            "read the past: it keeps no history"
        }
        Op::Query(Query::Txn(_)) | Op::Command(Command::Txn(_)) => "execute transactions",
        _ => "support leases or locks: both sides of a partition could grant the same lock",
    };
    cannot(
        what,
        "use a keyspace with replication = raft; this one supports reads, lists, counts, and changes and deletes of single keys",
    )
    .because(if matches!(op, Op::Once(..)) { Reason::LeaderlessIdempotencyKey } else { Reason::Leaderless })
}

pub(crate) fn cannot(what: &str, next_step: &str) -> Problem {
    let message = format!("a keyspace with {LEADERLESS_CANNOT} {what}");
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step).because(Reason::Leaderless)
}
