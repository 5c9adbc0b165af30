//! Transactions that read more than one step of a node may read.
//!
//! The transaction's *outline* evaluates the compares and makes the changes, but reads almost nothing. The results are
//! then read from the history. A transaction changes no key twice, so an operation sees the keys of earlier changes as
//! they are after the transaction, and all other keys as they were before it.

use std::sync::Arc;

use bytes::Bytes;
use keyspace::{KeyRange, Txn, TxnOp};

use crate::{
    keys,
    pb::etcdserverpb::{
        RangeRequest, RangeResponse, TxnRequest, TxnResponse, request_op::Request, response_op::Response,
    },
};

/// Reduces each read to its first key, without the value, and drops the previous values. The transaction still takes
/// the same branches in the same shard.
pub fn reduce(txn: &mut Txn) {
    for op in txn.then.iter_mut().chain(&mut txn.otherwise) {
        match op {
            TxnOp::Get { key } => {
                let range = keys::range(key, &[]);
                *op = TxnOp::Range { range, limit: 1, keys_only: true, count: false, at: None };
            }
            TxnOp::Range { limit, keys_only, count, .. } => (*limit, *keys_only, *count) = (1, true, false),
            TxnOp::Txn(nested) => reduce(nested),
            TxnOp::Put { prev, .. } | TxnOp::Delete { prev, .. } => *prev = false,
            TxnOp::Increment { .. } => {}
        }
    }
}

/// The changes of a transaction.
#[derive(Debug)]
struct Changes {
    /// The changed ranges in the order of their starts, each with the position of its operation.
    ranges: Vec<(KeyRange, usize)>,
    /// The keyspace's revision after the transaction.
    after: u64,
}

/// A result that the outline has left out.
#[derive(Debug)]
pub struct OmittedRead<'a> {
    /// The range whose response is the result.
    pub request: RangeRequest,
    /// Position of the operation in the transaction.
    position: usize,
    changes: Arc<Changes>,
    result: &'a mut Response,
}

impl OmittedRead<'_> {
    /// The parts of the range in key order, each with the keyspace's revision that has its keys.
    pub fn parts(&self) -> Vec<(RangeRequest, u64)> {
        let (request, Changes { ranges, after }) = (&self.request, &*self.changes);
        let before = after - u64::from(!ranges.is_empty());
        let KeyRange { mut start, end } = keys::range(&request.key, &request.range_end);
        let earlier = ranges.iter().filter(|(_, position)| *position < self.position);
        let bounds =
            earlier.flat_map(|(range, _)| [(Some(&range.start), before), (range.end.as_ref(), *after)]);
        let mut parts = Vec::new();
        for (bound, revision) in bounds.chain([(None, before)]) {
            match bound.filter(|bound| end.as_ref().is_none_or(|end| *bound < end)) {
                Some(bound) if *bound <= start => {}
                Some(bound) => {
                    let key = std::mem::replace(&mut start, bound.clone()).into();
                    parts.push((
                        RangeRequest { key, range_end: bound.clone().into(), ..request.clone() },
                        revision,
                    ));
                }
                None => {
                    parts.push((RangeRequest { key: start.into(), ..request.clone() }, revision));
                    break;
                }
            }
        }
        parts
    }

    /// Puts the range's response into the transaction's response.
    pub fn complete(self, mut found: RangeResponse) {
        match self.result {
            Response::ResponseRange(range) => *range = RangeResponse { header: range.header, ..found },
            Response::ResponsePut(put) => put.prev_kv = found.kvs.pop(),
            Response::ResponseDeleteRange(delete) => delete.prev_kvs = found.kvs,
            Response::ResponseTxn(_) => unreachable!("only the operations of a transaction read"),
        }
    }
}

/// The results that the response to an outline lacks. `after` is the keyspace's revision after the outline.
pub fn omitted_reads<'a>(
    request: &'a TxnRequest,
    response: &'a mut TxnResponse,
    after: u64,
) -> Vec<OmittedRead<'a>> {
    let of_keys = |key: &Bytes, end: &Bytes| RangeRequest {
        key: key.clone(),
        range_end: end.clone(),
        ..RangeRequest::default()
    };
    let (mut ranges, mut reads) = (Vec::new(), Vec::new());
    for (position, (operation, result)) in operations(request, response).into_iter().enumerate() {
        let (request, is_read) = match operation {
            Request::RequestRange(range) => (range.clone(), true),
            Request::RequestPut(put) => (of_keys(&put.key, &Bytes::new()), put.prev_kv),
            Request::RequestDeleteRange(delete) => (of_keys(&delete.key, &delete.range_end), delete.prev_kv),
            Request::RequestTxn(_) => continue,
        };
        if is_change(result) {
            ranges.push((keys::range(&request.key, &request.range_end), position));
        }
        if is_read {
            reads.push((request, position, result));
        }
    }
    ranges.sort_by(|(one, _), (other, _)| one.start.cmp(&other.start));
    let changes = Arc::new(Changes { ranges, after });
    reads
        .into_iter()
        .map(|(request, position, result)| OmittedRead {
            request,
            position,
            changes: changes.clone(),
            result,
        })
        .collect()
}

/// The operations that have run, in their order, each with its part of the response.
fn operations<'a>(
    request: &'a TxnRequest,
    response: &'a mut TxnResponse,
) -> Vec<(&'a Request, &'a mut Response)> {
    let ops = if response.succeeded { &request.success } else { &request.failure };
    let mut found = Vec::new();
    for (op, result) in ops.iter().zip(&mut response.responses) {
        match (&op.request, &mut result.response) {
            (Some(Request::RequestTxn(nested)), Some(Response::ResponseTxn(result))) => {
                found.extend(operations(nested, result))
            }
            (Some(request), Some(result)) => found.push((request, result)),
            _ => {}
        }
    }
    found
}

fn is_change(result: &Response) -> bool {
    match result {
        Response::ResponsePut(_) => true,
        Response::ResponseDeleteRange(delete) => delete.deleted > 0,
        Response::ResponseRange(_) | Response::ResponseTxn(_) => false,
    }
}
