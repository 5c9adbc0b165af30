//! Encoding of transactions: a sequence of Protocol Buffers messages, each after its length. A
//! header says how many parts follow it. A nested transaction is a part followed by a header and parts of its own.
//! Parts are read one by one, so a few bytes cannot claim many parts.

use super::messages::{CompareBody, OpBody, RelationKind, TargetKind, TxnHead};
use super::{Compare, Keys, Member, PutLease, PutValue, Relation, Target, Txn, TxnOp};
use crate::outcome::txn_codec::{DECODED_PARTS_MAX, OpKind, Parts};
use crate::rows::encoding::{DecodeError, append, lease_from_wire, lease_to_wire};
use crate::rows::{digest::RangeDigest, range::KeyRange};

/// Appends a transaction.
pub(crate) fn encode_txn(txn: &Txn, data: &mut Vec<u8>) {
    let Txn { compares, then, otherwise } = txn;
    let head = TxnHead {
        compares: compares.len() as u32,
        then: then.len() as u32,
        otherwise: otherwise.len() as u32,
    };
    append(data, &head);
    compares.iter().for_each(|compare| append(data, &CompareBody::from(compare)));
    for op in then.iter().chain(otherwise) {
        append(data, &OpBody::from(op));
        if let TxnOp::Txn(txn) = op {
            encode_txn(txn, data);
        }
    }
}

/// Decodes a transaction that [`encode_txn`] wrote; any other input is an error.
pub(crate) fn decode_txn(what: &'static str, body: &[u8]) -> Result<Txn, DecodeError> {
    let mut parts = Parts { what, body, left: DECODED_PARTS_MAX, strict: true };
    let txn = next_txn(&mut parts, 1)?;
    parts.end()?;
    Ok(txn)
}

fn next_txn(parts: &mut Parts<'_>, depth: usize) -> Result<Txn, DecodeError> {
    parts.check_depth(depth)?;
    let head: TxnHead = parts.next()?;
    let mut txn = Txn::default();
    for _ in 0..head.compares {
        let body: CompareBody = parts.next()?;
        txn.compares.push(compare(body).ok_or_else(|| parts.malformed("a compare that makes no sense"))?);
    }
    for (count, ops) in [(head.then, &mut txn.then), (head.otherwise, &mut txn.otherwise)] {
        for _ in 0..count {
            let body: OpBody = parts.next()?;
            let op = op(body).ok_or_else(|| parts.malformed("an operation that makes no sense"))?;
            ops.push(match op {
                TxnOp::Txn(_) => TxnOp::Txn(next_txn(parts, depth + 1)?),
                op => op,
            });
        }
    }
    Ok(txn)
}

/// Fields of a key or range.
fn keys_to_wire(keys: &Keys) -> (Vec<u8>, Option<Vec<u8>>, bool) {
    match keys {
        Keys::One(key) => (key.clone(), None, false),
        Keys::Range(range) => (range.start.clone(), range.end.clone(), true),
    }
}

fn keys_from_wire(key: Vec<u8>, end: Option<Vec<u8>>, range: bool) -> Keys {
    if range { Keys::Range(KeyRange { start: key, end }) } else { Keys::One(key) }
}

impl From<&Compare> for CompareBody {
    fn from(compare: &Compare) -> CompareBody {
        let (key, end, range) = keys_to_wire(&compare.keys);
        let (target, number, value) = match &compare.target {
            Target::Version(version) => (TargetKind::Version, *version, Vec::new()),
            Target::CreateRevision(revision) => (TargetKind::CreateRevision, *revision, Vec::new()),
            Target::ModRevision(revision) => (TargetKind::ModRevision, *revision, Vec::new()),
            Target::Value(value) => (TargetKind::Value, 0, value.clone()),
            Target::Lease(lease) => (TargetKind::Lease, *lease, Vec::new()),
            Target::Number(number) => (TargetKind::Number, number.cast_unsigned(), Vec::new()),
            Target::Digest(digest) => (TargetKind::Digest, 0, digest.0.to_vec()),
            Target::UnusedIdempotencyKey => (TargetKind::UnusedIdempotencyKey, 0, Vec::new()),
            Target::Boundary => (TargetKind::Boundary, 0, Vec::new()),
            Target::Members(members) => (TargetKind::Members, 0, stream::encode(members, Vec::new())),
        };
        let relation = match compare.relation {
            Relation::Equal => RelationKind::Equal,
            Relation::NotEqual => RelationKind::NotEqual,
            Relation::Greater => RelationKind::Greater,
            Relation::Less => RelationKind::Less,
        };
        CompareBody { key, end, range, target: target as i32, relation: relation as i32, number, value }
    }
}

/// The compare in a body; `None` if the body is invalid.
fn compare(body: CompareBody) -> Option<Compare> {
    let written = body.clone();
    let target = match TargetKind::try_from(body.target).ok()? {
        TargetKind::Version => Target::Version(body.number),
        TargetKind::CreateRevision => Target::CreateRevision(body.number),
        TargetKind::ModRevision => Target::ModRevision(body.number),
        TargetKind::Value => Target::Value(body.value),
        TargetKind::Lease => Target::Lease(body.number),
        TargetKind::Number => Target::Number(body.number.cast_signed()),
        TargetKind::Digest => Target::Digest(RangeDigest(body.value.try_into().ok()?)),
        TargetKind::UnusedIdempotencyKey => Target::UnusedIdempotencyKey,
        TargetKind::Boundary => Target::Boundary,
        TargetKind::Members => {
            let members: Vec<Member> = stream::decode(&body.value).ok()?;
            members.iter().all(Member::is_valid).then_some(Target::Members(members))?
        }
    };
    let relation = match RelationKind::try_from(body.relation).ok()? {
        RelationKind::Equal => Relation::Equal,
        RelationKind::NotEqual => Relation::NotEqual,
        RelationKind::Greater => Relation::Greater,
        RelationKind::Less => Relation::Less,
    };
    let compare = Compare { keys: keys_from_wire(body.key, body.end, body.range), target, relation };
    // A body with a field that its kind does not use would decode like another body, so it is refused.
    (CompareBody::from(&compare) == written).then_some(compare)
}

impl From<&TxnOp> for OpBody {
    fn from(op: &TxnOp) -> OpBody {
        let body = OpBody::default();
        match op {
            TxnOp::Put { key, value, lease, prev } => {
                let (value, keep_value) = match value {
                    PutValue::Given(value) => (value.clone(), false),
                    PutValue::Keep => (Vec::new(), true),
                };
                let keep_any_lease = *lease == PutLease::KeepIfAny;
                let (lease, keep_lease, ttl_ms) = match lease {
                    PutLease::Given(lease) => (lease_to_wire(*lease), false, None),
                    PutLease::Keep => (0, true, None),
                    PutLease::KeepIfAny => (0, false, None),
                    PutLease::Ttl(ttl_ms) => (0, false, Some(*ttl_ms)),
                };
                let body = OpBody { kind: OpKind::Put as i32, key: key.clone(), prev: *prev, ..body };
                OpBody { value, lease, keep_value, keep_lease, ttl_ms, keep_any_lease, ..body }
            }
            TxnOp::Increment { key, by } => {
                OpBody { kind: OpKind::Increment as i32, key: key.clone(), by: *by, ..body }
            }
            TxnOp::Get { key } => OpBody { kind: OpKind::Get as i32, key: key.clone(), ..body },
            TxnOp::Range { range, limit, keys_only, count, at } => OpBody {
                kind: OpKind::Range as i32,
                key: range.start.clone(),
                end: range.end.clone(),
                limit: *limit,
                keys_only: *keys_only,
                count: *count,
                at: *at,
                ..body
            },
            TxnOp::Delete { keys, prev } => {
                let (key, end, range) = keys_to_wire(keys);
                OpBody { kind: OpKind::Delete as i32, key, end, range, prev: *prev, ..body }
            }
            TxnOp::Txn(_) => OpBody { kind: OpKind::Txn as i32, ..body },
        }
    }
}

/// The operation in a body; `None` if the body is invalid. A nested transaction is still empty.
fn op(mut body: OpBody) -> Option<TxnOp> {
    let has_value = body.kind == OpKind::Put as i32 && !body.keep_value;
    // Any key and value of a put are valid, so the check below need not copy them.
    let moved = has_value.then(|| (std::mem::take(&mut body.key), std::mem::take(&mut body.value)));
    let written = body.clone();
    let OpBody { key, end, range, value, by, limit, keys_only, prev, count, at, .. } = body;
    let op = match OpKind::try_from(body.kind).ok()? {
        OpKind::Put => {
            let value = if body.keep_value { PutValue::Keep } else { PutValue::Given(value) };
            let given = body.ttl_ms.map_or(PutLease::Given(lease_from_wire(body.lease)), PutLease::Ttl);
            let lease = if body.keep_lease {
                PutLease::Keep
            } else if body.keep_any_lease {
                PutLease::KeepIfAny
            } else {
                given
            };
            TxnOp::Put { key, value, lease, prev }
        }
        OpKind::Increment => TxnOp::Increment { key, by },
        OpKind::Get => TxnOp::Get { key },
        OpKind::Range => TxnOp::Range { range: KeyRange { start: key, end }, limit, keys_only, count, at },
        OpKind::Delete => TxnOp::Delete { keys: keys_from_wire(key, end, range), prev },
        OpKind::Txn => TxnOp::Txn(Txn::default()),
    };
    (OpBody::from(&op) == written).then_some(match (op, moved) {
        (TxnOp::Put { lease, prev, .. }, Some((key, value))) => {
            TxnOp::Put { key, value: PutValue::Given(value), lease, prev }
        }
        (op, _) => op,
    })
}
