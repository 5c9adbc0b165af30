//! Encoding of transactions and their outcomes: a sequence of Protocol Buffers messages, each after its length. A
//! header says how many parts follow it. A nested transaction is a part followed by a header and parts of its own.
//! Parts are read one by one, so a few bytes cannot claim many parts.

use prost::Message;
use types::limits::{TXN_KEYS_MAX, TXN_READ_BYTES_MAX};

use super::messages::{
    CompareBody, OpBody, OpKind, OutcomeHead, RefusalKind, RelationKind, ResultBody, TargetKind, TxnHead,
};
use super::{
    Compare, Keys, PutLease, PutValue, RangeDigest, Relation, Target, Txn, TxnOp, TxnOutcome, TxnRefusal,
    TxnResult,
};
use crate::codec::DecodeError;
use crate::command::{Item, KeyRange};
use crate::history::NotReadable;
use crate::messages::{ItemBody, RowBody, lease_from_wire, lease_to_wire};

/// Most parts of a decoded transaction. It is above every limit that ever applied to proposals. Releases before
/// cluster version 2 decode 4,096.
const PARTS_MAX: usize = 3 * TXN_KEYS_MAX as usize;
/// Most results and items of a decoded outcome. Each item counts 64 bytes against the read limit.
const RESULTS_MAX: usize = PARTS_MAX + TXN_READ_BYTES_MAX as usize / 64;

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
    let mut parts = Parts { what, body, left: PARTS_MAX, strict: true };
    let txn = parts.txn(1)?;
    parts.end()?;
    Ok(txn)
}

/// Appends an outcome.
pub(crate) fn encode_outcome(outcome: &TxnOutcome, data: &mut Vec<u8>) {
    match outcome {
        TxnOutcome::Done { revision, succeeded, results } => {
            let head = OutcomeHead {
                revision: *revision,
                succeeded: *succeeded,
                results: results.len() as u32,
                ..OutcomeHead::default()
            };
            append(data, &head);
            encode_results(results, data);
        }
        TxnOutcome::Refused { revision, refusal } => {
            let head = OutcomeHead { revision: *revision, ..OutcomeHead::default() };
            let (kind, key) = match refusal {
                TxnRefusal::NotReadable(NotReadable { asked, floor, .. }) => {
                    let (refusal, asked, floor) = (RefusalKind::NotReadable as i32, *asked, *floor);
                    append(data, &OutcomeHead { refusal, asked, floor, ..head });
                    return;
                }
                TxnRefusal::KeyNotFound { key } => (RefusalKind::KeyNotFound, key.clone()),
                TxnRefusal::DeletesTooMany => (RefusalKind::DeletesTooMany, Vec::new()),
                TxnRefusal::TooManyKeys => (RefusalKind::TooManyKeys, Vec::new()),
                TxnRefusal::TooManyBytes => (RefusalKind::TooManyBytes, Vec::new()),
                TxnRefusal::SupersedesTooMuch => (RefusalKind::SupersedesTooMuch, Vec::new()),
                TxnRefusal::OutcomeTooLarge => (RefusalKind::OutcomeTooLarge, Vec::new()),
                TxnRefusal::NotANumber { key } => (RefusalKind::NotANumber, key.clone()),
                TxnRefusal::Overflow { key } => (RefusalKind::Overflow, key.clone()),
            };
            let refusal = kind as i32;
            append(data, &OutcomeHead { refusal, key, ..head });
        }
    }
}

/// Decodes an outcome that [`encode_outcome`] wrote. Fields of newer versions are ignored.
pub(crate) fn decode_outcome(what: &'static str, body: &[u8]) -> Result<TxnOutcome, DecodeError> {
    let mut parts = Parts { what, body, left: RESULTS_MAX, strict: false };
    let head: OutcomeHead = parts.next()?;
    let refusal = match RefusalKind::try_from(head.refusal) {
        Ok(RefusalKind::None) => {
            let results = parts.results(head.results, 1)?;
            parts.end()?;
            return Ok(TxnOutcome::Done { revision: head.revision, succeeded: head.succeeded, results });
        }
        Ok(RefusalKind::DeletesTooMany) => TxnRefusal::DeletesTooMany,
        Ok(RefusalKind::TooManyKeys) => TxnRefusal::TooManyKeys,
        Ok(RefusalKind::TooManyBytes) => TxnRefusal::TooManyBytes,
        Ok(RefusalKind::SupersedesTooMuch) => TxnRefusal::SupersedesTooMuch,
        Ok(RefusalKind::OutcomeTooLarge) => TxnRefusal::OutcomeTooLarge,
        Ok(RefusalKind::KeyNotFound) => TxnRefusal::KeyNotFound { key: head.key },
        Ok(RefusalKind::NotReadable) => {
            let OutcomeHead { revision, asked, floor, .. } = head;
            TxnRefusal::NotReadable(NotReadable { asked, revision, floor })
        }
        Ok(RefusalKind::NotANumber) => TxnRefusal::NotANumber { key: head.key },
        Ok(RefusalKind::Overflow) => TxnRefusal::Overflow { key: head.key },
        Err(_) => return Err(parts.malformed("a refusal of an unknown kind")),
    };
    parts.end()?;
    Ok(TxnOutcome::Refused { revision: head.revision, refusal })
}

fn encode_results(results: &[TxnResult], data: &mut Vec<u8>) {
    for result in results {
        append(data, &ResultBody::from(result));
        match result {
            TxnResult::Range { items, .. } | TxnResult::Deleted { prev: items, .. } => {
                items.iter().for_each(|item| append(data, &ItemBody::from(item)))
            }
            TxnResult::Txn { results, .. } => encode_results(results, data),
            _ => {}
        }
    }
}

fn append(data: &mut Vec<u8>, message: &impl Message) {
    prost::encode_length_delimiter(message.encoded_len(), data).expect("a Vec takes all");
    message.encode_raw(data);
}

/// The remaining parts.
struct Parts<'a> {
    what: &'static str,
    body: &'a [u8],
    left: usize,
    strict: bool,
}

impl Parts<'_> {
    fn malformed(&self, reason: &str) -> DecodeError {
        DecodeError::Malformed { what: self.what, reason: reason.to_owned() }
    }

    fn next<M: Message + Default>(&mut self) -> Result<M, DecodeError> {
        let Some(left) = self.left.checked_sub(1) else {
            return Err(self.malformed("more parts than any transaction has"));
        };
        self.left = left;
        let before = self.body;
        let message = M::decode_length_delimited(&mut self.body)
            .map_err(|error| DecodeError::Malformed { what: self.what, reason: error.to_string() })?;
        let read = &before[..before.len() - self.body.len()];
        if self.strict && message.encode_length_delimited_to_vec() != read {
            return Err(DecodeError::NotCanonical { what: self.what });
        }
        Ok(message)
    }

    fn end(&self) -> Result<(), DecodeError> {
        if self.body.is_empty() { Ok(()) } else { Err(self.malformed("bytes after its last part")) }
    }

    fn check_depth(&self, depth: usize) -> Result<(), DecodeError> {
        if depth > Txn::DEPTH_MAX { Err(self.malformed("transactions nest too deep")) } else { Ok(()) }
    }

    fn txn(&mut self, depth: usize) -> Result<Txn, DecodeError> {
        self.check_depth(depth)?;
        let head: TxnHead = self.next()?;
        let mut txn = Txn::default();
        for _ in 0..head.compares {
            let body: CompareBody = self.next()?;
            txn.compares.push(compare(body).ok_or_else(|| self.malformed("a compare that makes no sense"))?);
        }
        for (count, ops) in [(head.then, &mut txn.then), (head.otherwise, &mut txn.otherwise)] {
            for _ in 0..count {
                let body: OpBody = self.next()?;
                let op = op(body).ok_or_else(|| self.malformed("an operation that makes no sense"))?;
                ops.push(match op {
                    TxnOp::Txn(_) => TxnOp::Txn(self.txn(depth + 1)?),
                    op => op,
                });
            }
        }
        Ok(txn)
    }

    fn results(&mut self, count: u32, depth: usize) -> Result<Vec<TxnResult>, DecodeError> {
        self.check_depth(depth)?;
        let mut results = Vec::new();
        for _ in 0..count {
            let body: ResultBody = self.next()?;
            let ResultBody { create_revision, version, value, keys, succeeded, next, count, .. } = body;
            let row = body.row.map(Into::into);
            results.push(match OpKind::try_from(body.kind) {
                Ok(OpKind::Put) => TxnResult::Put { create_revision, version, prev: row },
                Ok(OpKind::Increment) => TxnResult::Increment { value, create_revision, version },
                Ok(OpKind::Get) => TxnResult::Get { row },
                Ok(OpKind::Range) => TxnResult::Range { items: self.items(body.items)?, next, count },
                Ok(OpKind::Delete) => TxnResult::Deleted { keys, prev: self.items(body.items)? },
                Ok(OpKind::Txn) => {
                    TxnResult::Txn { succeeded, results: self.results(body.results, depth + 1)? }
                }
                Err(_) => return Err(self.malformed("a result of an unknown kind")),
            });
        }
        Ok(results)
    }

    fn items(&mut self, count: u32) -> Result<Vec<Item>, DecodeError> {
        let mut items = Vec::new();
        for _ in 0..count {
            let item: ItemBody = self.next()?;
            items.push(item.into_item().ok_or_else(|| self.malformed("an item without a row"))?);
        }
        Ok(items)
    }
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
        };
        let relation = match compare.relation {
            Relation::Equal => RelationKind::Equal,
            Relation::NotEqual => RelationKind::NotEqual,
            Relation::Greater => RelationKind::Greater,
            Relation::Less => RelationKind::Less,
        };
        let (target, relation) = (target as i32, relation as i32);
        CompareBody { key, end, range, target, relation, number, value }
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
    };
    let relation = match RelationKind::try_from(body.relation).ok()? {
        RelationKind::Equal => Relation::Equal,
        RelationKind::NotEqual => Relation::NotEqual,
        RelationKind::Greater => Relation::Greater,
        RelationKind::Less => Relation::Less,
    };
    let compare = Compare { keys: keys_from_wire(body.key, body.end, body.range), target, relation };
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
                let (kind, key, prev) = (OpKind::Put as i32, key.clone(), *prev);
                OpBody {
                    kind,
                    key,
                    value,
                    lease,
                    keep_value,
                    keep_lease,
                    prev,
                    ttl_ms,
                    keep_any_lease,
                    ..body
                }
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

impl From<&TxnResult> for ResultBody {
    fn from(result: &TxnResult) -> ResultBody {
        let body = ResultBody::default();
        match result {
            TxnResult::Put { create_revision, version, prev } => ResultBody {
                kind: OpKind::Put as i32,
                create_revision: *create_revision,
                version: *version,
                row: prev.as_ref().map(RowBody::from),
                ..body
            },
            TxnResult::Increment { value, create_revision, version } => ResultBody {
                kind: OpKind::Increment as i32,
                create_revision: *create_revision,
                version: *version,
                value: *value,
                ..body
            },
            TxnResult::Get { row } => {
                ResultBody { kind: OpKind::Get as i32, row: row.as_ref().map(RowBody::from), ..body }
            }
            TxnResult::Range { items, next, count } => ResultBody {
                kind: OpKind::Range as i32,
                items: items.len() as u32,
                next: next.clone(),
                count: *count,
                ..body
            },
            TxnResult::Deleted { keys, prev } => {
                ResultBody { kind: OpKind::Delete as i32, keys: *keys, items: prev.len() as u32, ..body }
            }
            TxnResult::Txn { succeeded, results } => ResultBody {
                kind: OpKind::Txn as i32,
                succeeded: *succeeded,
                results: results.len() as u32,
                ..body
            },
        }
    }
}
