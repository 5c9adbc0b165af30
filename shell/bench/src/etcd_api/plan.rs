//! The settings that all clients of a benchmark share, and the requests that they build from them.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use bytes::Bytes;
use cli_support::client::tls::Tls;
use etcd::pb::etcdserverpb as pb;
use quorate::wire::Endpoint;

/// Size of the random data whose slices are the values, so that consecutive puts write different values.
const POOL_BYTES: usize = 2 * 1_024 * 1_024;

/// Settings of a benchmark, shared by all threads.
#[derive(Debug)]
pub struct Plan {
    /// Addresses of the servers.
    pub endpoints: Vec<Endpoint>,
    /// TLS for https:// endpoints.
    pub tls: Option<Tls>,
    /// Time limit of a request.
    pub timeout: Duration,
    /// Common prefix of all keys.
    pub prefix: String,
    /// Number of different keys.
    pub keys: u32,
    /// Bytes of each value.
    pub value_bytes: usize,
    /// Maximum number of connections.
    pub connections: u32,
    /// Maximum number of threads.
    pub threads: u32,
    /// Load before each measurement.
    pub warm_up: Duration,
    /// Duration of each measurement.
    pub seconds: Duration,
    /// Requests per second of all clients together, if their rate is fixed.
    pub rate: Option<f64>,
    /// Processes whose resources are measured.
    pub server_pids: Vec<u32>,
    /// Modification revision of each key, as the last transaction saw it.
    seen: Vec<AtomicI64>,
    pool: Bytes,
}

impl Plan {
    /// Settings with new random data.
    pub fn new(endpoints: Vec<Endpoint>, prefix: String, keys: u32, value_bytes: usize) -> Plan {
        Plan {
            endpoints,
            tls: None,
            timeout: Duration::from_secs(5),
            prefix,
            keys,
            value_bytes,
            connections: 1,
            threads: 1,
            warm_up: Duration::ZERO,
            seconds: Duration::from_secs(1),
            rate: None,
            server_pids: Vec::new(),
            seen: (0..keys).map(|_| AtomicI64::new(0)).collect(),
            pool: (0..POOL_BYTES).map(|_| fastrand::u8(..)).collect(),
        }
    }

    /// A random key.
    pub fn any(&self) -> u32 {
        fastrand::u32(..self.keys)
    }

    /// The name of a key.
    pub fn key(&self, number: u32) -> Bytes {
        format!("{}{number:08}", self.prefix).into()
    }

    /// A value.
    pub fn value(&self) -> Bytes {
        let at = fastrand::usize(..=POOL_BYTES - self.value_bytes);
        self.pool.slice(at..at + self.value_bytes)
    }

    /// A request that writes a key.
    pub fn put(&self, number: u32) -> pb::PutRequest {
        pb::PutRequest { key: self.key(number), value: self.value(), ..Default::default() }
    }

    /// A request that reads a key.
    pub fn range(&self, number: u32, serializable: bool) -> pb::RangeRequest {
        pb::RangeRequest { key: self.key(number), serializable, ..Default::default() }
    }

    /// A request that writes a key if it has the last known revision, and otherwise reads it.
    pub fn compare_and_swap(&self, number: u32) -> pb::TxnRequest {
        use pb::{
            compare::{CompareResult, CompareTarget, TargetUnion},
            request_op::Request,
        };
        let seen = self.seen[number as usize].load(Ordering::Relaxed);
        let op = |request| vec![pb::RequestOp { request: Some(request) }];
        pb::TxnRequest {
            compare: vec![pb::Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                key: self.key(number),
                target_union: Some(TargetUnion::ModRevision(seen)),
                ..Default::default()
            }],
            success: op(Request::RequestPut(self.put(number))),
            failure: op(Request::RequestRange(self.range(number, false))),
        }
    }

    /// Stores the revision that a transaction saw. Returns whether it differed from the last known one.
    pub fn swapped(&self, number: u32, answer: &pb::TxnResponse) -> bool {
        use pb::response_op::Response;
        let wrote = answer.header.as_ref().map(|header| header.revision);
        let read = answer.responses.first().and_then(|op| match &op.response {
            Some(Response::ResponseRange(range)) => range.kvs.first().map(|kv| kv.mod_revision),
            _ => None,
        });
        let revision = if answer.succeeded { wrote } else { read };
        self.seen[number as usize].store(revision.unwrap_or(0), Ordering::Relaxed);
        !answer.succeeded
    }
}
