//! Exports one shard as sections, read from a durable checkpoint while the node keeps working.
//!
//! The data of a Raft shard is from one revision that includes everything acknowledged before the backup was
//! requested. The data of a leaderless shard is this node's replica at one moment, with all that it depends on. The
//! keys of a Paxos shard are read one by one, each at its newest revision.
//!
//! Memory is bounded by one section and the bytes on their way to the client. The checkpoint is released when the
//! client stops reading.

use std::{io, time::Duration};

use access::Need;
use backup::{
    IdempotencyRecord, Kind, Lease, LeaseTime, Row, Section, SectionBuilder, Shard, ShardEnd, Users,
};
use bytes::Bytes;
use futures_util::future::join_all;
use gateway::NodeHandle;
use keyspace::{LeaseAnswer, LeaseQuery, Query, QueryAnswer, lease, restore};
use node::{
    Op, Options, Reply, ReplyBody, Request,
    backup::{ShardView, ViewOutcome, no_checkpoint},
};
use storage::{ReadRows, StoreError};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, mpsc},
    time::{Instant, sleep},
};
use types::{
    ErrorCode, LeaseId, Problem, SessionToken,
    contract::{Read, Replication},
};

/// Sections that wait for the client to receive them.
const SECTIONS_WAITING_MAX: usize = 4;
/// Time in which a client has to receive a section. The state file grows meanwhile.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for checking whether a checkpoint has been written.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Concurrent requests to the cluster.
const AT_ONCE: usize = 64;
/// Time limit of one request, and time for which an unavailable request is retried.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
const ASK_AGAIN_FOR: Duration = Duration::from_secs(30);
/// Errors that a retry does not change.
const FINAL_ERRORS: [ErrorCode; 5] = [
    ErrorCode::InvalidArgument,
    ErrorCode::KeyspaceNotFound,
    ErrorCode::Corrupt,
    ErrorCode::Unauthenticated,
    ErrorCode::PermissionDenied,
];

/// Data for a client: sections, or an error if the backup ends early.
pub(crate) type Stream = mpsc::Receiver<io::Result<Bytes>>;

/// Reason for an incomplete shard.
enum Stopped {
    /// The client disconnected, or does not receive its data.
    Disconnected,
    /// The node failed, or the client lost its permission.
    Failed(Problem),
}

impl From<StoreError> for Stopped {
    fn from(error: StoreError) -> Stopped {
        let step = "ask another node; verify this one with GET /v1/keyspaces/{keyspace}/hash?verify=true";
        Stopped::Failed(Problem::not_applied(ErrorCode::Corrupt, error.to_string(), step))
    }
}

/// Starts to send a shard with these users of the etcd API, and returns once the checkpoint exists from which it is
/// read.
///
/// # Errors
/// If there is no such shard, no replica of it on this node, or no checkpoint within the time limit.
pub(crate) async fn stream(
    node: &NodeHandle,
    keyspace: String,
    shard: u32,
    users: Option<Vec<u8>>,
    time_limit: Duration,
    place: OwnedSemaphorePermit,
) -> Result<Stream, Problem> {
    let deadline = Instant::now() + time_limit;
    let node = &node.under(vec![Need::Copy(keyspace.clone().into())]);
    let is_raft = node.contract(&keyspace).is_none_or(|contract| contract.replication == Replication::Raft);
    // Everything that was acknowledged before this read is in the log up to the index in its session.
    let session = if is_raft {
        let query = LeaseQuery::List { shard, after: None, limit: 1 };
        ask(node, &keyspace, Query::Lease(query), deadline).await?.receipt.session
    } else {
        SessionToken::default()
    };
    let mut index = None;
    let view = loop {
        match node.view_shard(keyspace.clone(), shard, session.clone(), index).await? {
            ViewOutcome::Now(view) => break view,
            ViewOutcome::Later(_) if Instant::now() >= deadline => return Err(no_checkpoint()),
            ViewOutcome::Later(entry) => index = Some(entry),
        }
        sleep(LOOK_EVERY).await;
    };
    if view.contract.replication == Replication::Leaderless && view.lacks_causes().unwrap_or(false) {
        return Err(Problem::not_applied(
            ErrorCode::TooStale,
            "this node is copying values from another node, and still lacks changes that they depend on",
            "retry in a moment, or use another node",
        ));
    }
    let (to, stream) = mpsc::channel(SECTIONS_WAITING_MAX);
    let shipment = Shipment {
        node: node.clone(),
        keyspace,
        shard,
        view: *view,
        users,
        runtime: Handle::current(),
        to,
        sum: ShardEnd::default(),
    };
    tokio::task::spawn_blocking(move || {
        let _place = place;
        shipment.run();
    });
    Ok(stream)
}

/// Sends a query to the cluster, and retries while it is unavailable.
async fn ask(node: &NodeHandle, keyspace: &str, query: Query, deadline: Instant) -> Result<Reply, Problem> {
    loop {
        let options = Options { read: Some(Read::Strong), ..Options::default() };
        let request = Request { keyspace: keyspace.to_owned(), op: Op::Query(query.clone()), options };
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        match node.request(request, ASK_TIMEOUT.min(left)).await {
            Err(problem) if !FINAL_ERRORS.contains(&problem.code) && Instant::now() < deadline => {
                sleep(Duration::from_millis(problem.retry_after_ms.unwrap_or(100))).await;
            }
            answered => return answered,
        }
    }
}

/// A shard that is being sent to a client.
struct Shipment {
    node: NodeHandle,
    keyspace: String,
    shard: u32,
    view: ShardView,
    users: Option<Vec<u8>>,
    runtime: Handle,
    to: mpsc::Sender<io::Result<Bytes>>,
    sum: ShardEnd,
}

impl Shipment {
    fn run(mut self) {
        if let Err(Stopped::Failed(problem)) = self.send_all() {
            tracing::warn!(
                keyspace = self.keyspace,
                shard = self.shard,
                problem = problem.message,
                "a backup was not sent completely"
            );
            // A client that has disconnected needs no error.
            let _ = self.to.blocking_send(Err(io::Error::other(problem.message)));
        }
    }

    fn send_all(&mut self) -> Result<(), Stopped> {
        let replication = self.view.contract.replication;
        let state = self.view.rows.state(self.view.group);
        let head = Shard {
            keyspace: self.keyspace.clone(),
            contract: serde_json::to_string(&self.view.contract).expect("a contract is plain data"),
            nodes: self.view.nodes,
            shard: self.shard,
            revision: if replication == Replication::Raft { state.revision } else { 0 },
            node: self.view.node.0,
        };
        self.send(Some(Section::of(Kind::Shard, &head)))?;
        let users = self.users.take().map(|value| Section::of(Kind::Users, &Users { value }));
        self.send(users)?;
        match replication {
            Replication::Raft => {
                let leases = self.send_leases()?;
                self.send_rows()?;
                self.send_once()?;
                self.send_times(&leases)?;
            }
            Replication::Leaderless => self.send_values()?,
            Replication::Paxos => self.send_decided()?,
        }
        let end = Section::of(Kind::ShardEnd, &self.sum);
        self.send(Some(end))
    }

    fn send(&self, section: Option<Section>) -> Result<(), Stopped> {
        let Some(section) = section else { return Ok(()) };
        // A long backup ends with its permission.
        self.runtime
            .block_on(self.node.check(&[Need::Copy(self.keyspace.as_str().into())]))
            .map_err(Stopped::Failed)?;
        let sent = self.to.send_timeout(Ok(section.encode().into()), CLIENT_TIMEOUT);
        self.runtime.block_on(sent).map_err(|_| Stopped::Disconnected)
    }

    fn send_leases(&self) -> Result<Vec<LeaseId>, Stopped> {
        let (mut filling, mut ids) = (SectionBuilder::new(Kind::Leases), Vec::new());
        loop {
            let mut full = None;
            lease::leases(&self.view.rows, self.view.group, ids.last().copied(), &mut |id, record| {
                ids.push(id);
                full = filling.push(&Lease { id: id.0, ttl_ms: record.ttl_ms, until_ms: record.until_ms });
                full.is_none()
            })?;
            if full.is_none() {
                self.send(filling.finish())?;
                return Ok(ids);
            }
            self.send(full)?;
        }
    }

    fn send_rows(&mut self) -> Result<(), Stopped> {
        let (rows, group) = (self.view.rows.clone(), self.view.group);
        let (mut filling, mut next) = (SectionBuilder::new(Kind::Rows), Some(Vec::new()));
        while let Some(from) = next {
            let mut full = None;
            next = restore::rows(&rows, group, &from, &mut |restored| {
                let restore::RestoredRow { key, row, queued } = restored;
                let row = Row {
                    key,
                    value: row.value,
                    create_revision: row.create_revision,
                    mod_revision: row.mod_revision,
                    version: row.version,
                    lease: row.lease.map_or(0, |lease| lease.0),
                    queued,
                };
                self.sum.count(&row);
                full = filling.push(&row);
                full.is_none()
            })?;
            self.send(full)?;
        }
        self.send(filling.finish())
    }

    fn send_once(&self) -> Result<(), Stopped> {
        let (mut filling, mut from) = (SectionBuilder::new(Kind::Once), None);
        loop {
            let mut full = None;
            from = restore::once(&self.view.rows, self.view.group, from.as_deref(), &mut |once| {
                let restore::RestoredOnce { key, fingerprint, outcome, age_ms } = once;
                let fingerprint = fingerprint.to_le_bytes().to_vec();
                full = filling.push(&IdempotencyRecord { key, fingerprint, outcome, age_ms });
                full.is_none()
            })?;
            self.send(full)?;
            if from.is_none() {
                return self.send(filling.finish());
            }
        }
    }

    /// Only the leader knows the remaining times of leases.
    fn send_times(&self, leases: &[LeaseId]) -> Result<(), Stopped> {
        let mut filling = SectionBuilder::new(Kind::Times);
        for some in leases.chunks(AT_ONCE) {
            let until = Instant::now() + ASK_AGAIN_FOR;
            let query = |id: &LeaseId| Query::Lease(LeaseQuery::Show { id: *id });
            let show = |id: &LeaseId| ask(&self.node, &self.keyspace, query(id), until);
            for (id, reply) in some.iter().zip(self.runtime.block_on(join_all(some.iter().map(show)))) {
                let remaining_ms = match reply.map_err(Stopped::Failed)?.body {
                    ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { remaining_ms, .. })) => {
                        remaining_ms
                    }
                    _ => None,
                };
                // A lease that has expired meanwhile expires again after the restore.
                let time = LeaseTime { id: id.0, remaining_ms: remaining_ms.unwrap_or(0) };
                self.send(filling.push(&time))?;
            }
        }
        self.send(filling.finish())
    }

    fn send_values(&mut self) -> Result<(), Stopped> {
        let view = self.view.clone();
        let (mut filling, mut from) = (SectionBuilder::new(Kind::Rows), None);
        loop {
            let mut full = None;
            from = view.values(from.as_deref(), &mut |key, value| {
                let row = Row { key: key.to_vec(), value: value.to_vec(), ..Row::default() };
                self.sum.count(&row);
                full = filling.push(&row);
                full.is_none()
            })?;
            self.send(full)?;
            if from.is_none() {
                return self.send(filling.finish());
            }
        }
    }

    fn send_decided(&mut self) -> Result<(), Stopped> {
        let (mut filling, mut next) = (SectionBuilder::new(Kind::Rows), Some(Vec::new()));
        while let Some(from) = next {
            let mut keys = Vec::new();
            next = self.view.held_keys(&from, &mut |key| {
                keys.push(key.to_vec());
                keys.len() < AT_ONCE
            })?;
            let until = Instant::now() + ASK_AGAIN_FOR;
            let get = |key: &Vec<u8>| ask(&self.node, &self.keyspace, Query::Get { key: key.clone() }, until);
            let replies = self.runtime.block_on(join_all(keys.iter().map(get)));
            for (key, reply) in keys.into_iter().zip(replies) {
                let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) =
                    reply.map_err(Stopped::Failed)?.body
                else {
                    continue;
                };
                let (value, mod_revision) = (row.value, row.mod_revision);
                let (create_revision, version) = (row.create_revision, row.version);
                let row = Row { key, value, create_revision, mod_revision, version, ..Row::default() };
                self.sum.count(&row);
                self.send(filling.push(&row))?;
            }
        }
        self.send(filling.finish())
    }
}
