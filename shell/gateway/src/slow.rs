//! The slow requests of this node's clients. The list is in memory, and has no values.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use access::{Action, Api, Kind, Need, Span};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use types::{Phase, Phases};

/// Most slow requests that a node keeps. A further request replaces the oldest.
pub const SLOW_REQUESTS_MAX: usize = 256;
/// Longest part of a key that a slow request keeps.
pub(crate) const SLOW_KEY_BYTES_MAX: usize = 128;

/// A request that has reached the threshold.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowRequest {
    /// Number of slow requests before this request since the node's start.
    pub number: u64,
    /// The request's start, in milliseconds since 1970.
    pub time_ms: u64,
    /// The request's duration.
    pub took_us: u64,
    /// The client's API.
    pub api: Api,
    /// The user who has logged in.
    pub user: Option<String>,
    /// The client's address.
    pub address: Option<SocketAddr>,
    /// The kind of request, or its first Redis command.
    pub operation: String,
    /// The request's keyspace.
    pub keyspace: String,
    /// The first name in the request; `None` without a name, or if the reader may not read it.
    pub name: Option<RequestName>,
    /// The trace's ID in hexadecimal.
    pub trace: Option<String>,
    /// The error's code, or `CANCELLED` if the client has left.
    pub error: Option<String>,
    /// The phases. A cancelled request has none until the node has ended it.
    pub phases: Phases,
    /// The shard and the peers that the request waited for.
    #[serde(default)]
    pub whereabouts: Whereabouts,
    /// The deadline of a cancelled request that lacks its phases.
    #[serde(skip)]
    pub(crate) awaits_phases: Option<Instant>,
}

/// The place at which a request spent its time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Whereabouts {
    /// The shard of the request, or of its last step.
    pub shard: Option<u32>,
    /// The other node that served the request, or leads its shard.
    pub peer: Option<u64>,
    /// Round trips of the slow links to that node, or else to the shard's replicas, in milliseconds.
    pub slow_links: BTreeMap<u64, u64>,
}

/// The phases without the wait that the client has asked for.
pub fn unwanted(mut phases: Phases) -> Phases {
    phases.0[Phase::Wait as usize] = 0;
    phases
}

/// A key, a stream, a group or a transactional ID.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestName {
    pub(crate) kind: Kind,
    /// The name, or its beginning.
    pub bytes: Vec<u8>,
    /// Whether the name is longer.
    pub is_truncated: bool,
}

impl RequestName {
    /// The permission to see the name. A truncated name needs it for all names with that beginning.
    pub(crate) fn need<'a>(&'a self, keyspace: &'a str) -> Need<'a> {
        let bytes = self.bytes.as_slice().into();
        let span = if self.is_truncated { Span::Prefix(bytes) } else { Span::One(bytes) };
        Need::Named { action: Action::Read, keyspace: keyspace.into(), kind: self.kind, span }
    }
}

/// The slow requests of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowReport {
    /// The duration from which a request is slow.
    pub threshold_ms: u64,
    /// Number of slow requests since the node's start.
    pub total: u64,
    /// The requests that are kept, the last to end first.
    pub requests: VecDeque<SlowRequest>,
}

#[derive(Debug)]
pub(crate) struct SlowList {
    pub(crate) threshold: Duration,
    report: Mutex<SlowReport>,
    /// Number of listed requests that await their phases. Without any, the node's rounds need no lock.
    awaiting: AtomicUsize,
}

impl SlowList {
    pub(crate) fn new(threshold_ms: u64) -> SlowList {
        let report = Mutex::new(SlowReport { threshold_ms, total: 0, requests: VecDeque::new() });
        SlowList { threshold: Duration::from_millis(threshold_ms), report, awaiting: AtomicUsize::new(0) }
    }

    fn lock(&self) -> MutexGuard<'_, SlowReport> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a request under the next number.
    pub(crate) fn push(&self, request: SlowRequest) {
        let SlowReport { total, requests, .. } = &mut *self.lock();
        requests.truncate(SLOW_REQUESTS_MAX - 1);
        requests.push_front(SlowRequest { number: *total, ..request });
        *total += 1;
        self.count_awaiting(requests);
    }

    fn count_awaiting(&self, requests: &VecDeque<SlowRequest>) {
        self.awaiting.store(
            requests.iter().filter(|request| request.awaits_phases.is_some()).count(),
            Ordering::Relaxed,
        );
    }

    /// Gives its phases and whereabouts to the cancelled request with this deadline, if it is listed.
    pub(crate) fn complete(
        &self,
        deadline: Instant,
        mut phases: Phases,
        locate: impl FnOnce(&str) -> Whereabouts,
    ) {
        if self.awaiting.load(Ordering::Relaxed) == 0 {
            return;
        }
        let requests = &mut self.lock().requests;
        if let Some(request) = requests.iter_mut().find(|request| request.awaits_phases == Some(deadline)) {
            request.whereabouts = locate(&request.keyspace);
            phases.fill(Phase::Admission, request.took_us);
            (request.phases, request.took_us, request.awaits_phases) = (phases, phases.total_us(), None);
            self.awaiting.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn clear(&self, api: Api) {
        let requests = &mut self.lock().requests;
        requests.retain(|request| request.api != api);
        self.count_awaiting(requests);
    }

    pub(crate) fn report(&self) -> SlowReport {
        self.lock().clone()
    }
}
