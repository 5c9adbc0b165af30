//! The keys that a request names, whether or not it is valid.
//!
//! The gateway derives a request's permissions from its translation. An invalid request has no translation, and its
//! caller must still be denied first.

use access::{Action, Need, Span};

use crate::{
    keys::TO_THE_LAST,
    pb::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, request_op::Request},
};

/// Takes an action, a key and a range end.
type Visitor<'a> = dyn FnMut(Action, &[u8], &[u8]) + 'a;

/// A request with keys.
pub trait KeyRequest {
    /// Calls `visit` with each action, key and range end.
    fn visit(&self, visit: &mut Visitor<'_>);

    /// The permissions for these keys. An empty key needs none, since it has an error of its own.
    fn needs(&self, keyspace: &str) -> Vec<Need<'static>> {
        let mut needs = Vec::new();
        self.visit(&mut |action, key, range_end| {
            if !key.is_empty() {
                needs.push(Need::keys(action, keyspace, span(key, range_end)).into_owned());
            }
        });
        needs
    }
}

/// The keys that a key and a range end name. A reversed range stands for its start.
pub fn span<'a>(key: &'a [u8], range_end: &'a [u8]) -> Span<'a> {
    match range_end {
        TO_THE_LAST => Span::Range(key.into(), None),
        end if end <= key => Span::One(key.into()),
        end => Span::Range(key.into(), Some(end.into())),
    }
}

impl KeyRequest for RangeRequest {
    fn visit(&self, visit: &mut Visitor<'_>) {
        visit(Action::Read, &self.key, &self.range_end);
    }
}

impl KeyRequest for PutRequest {
    fn visit(&self, visit: &mut Visitor<'_>) {
        if self.prev_kv {
            visit(Action::Read, &self.key, &[]);
        }
        visit(Action::Write, &self.key, &[]);
    }
}

impl KeyRequest for DeleteRangeRequest {
    fn visit(&self, visit: &mut Visitor<'_>) {
        if self.prev_kv {
            visit(Action::Read, &self.key, &self.range_end);
        }
        visit(Action::Write, &self.key, &self.range_end);
    }
}

impl KeyRequest for TxnRequest {
    fn visit(&self, visit: &mut Visitor<'_>) {
        for compare in &self.compare {
            visit(Action::Read, &compare.key, &compare.range_end);
        }
        for request in self.success.iter().chain(&self.failure).filter_map(|op| op.request.as_ref()) {
            match request {
                Request::RequestRange(range) => range.visit(visit),
                Request::RequestPut(put) => put.visit(visit),
                Request::RequestDeleteRange(delete) => delete.visit(visit),
                // The decoder limits the nesting.
                Request::RequestTxn(txn) => txn.visit(visit),
            }
        }
    }
}
