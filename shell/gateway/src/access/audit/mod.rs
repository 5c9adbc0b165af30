//! The audit log: one JSON record for each event, in a stream of the system keyspace.
//! `docs/operating/security.md` describes the records.
//!
//! The record of an administrative call is committed before the call runs. All other records are buffered, and
//! appended at most once. Their loss leaves a `gap` record. A cluster has no audit stream until its users first change.

mod append;
mod buffer;
mod event;
mod marker;

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
    mem,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use access::Credential;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use host::{log_limit::LogLimit, run::NodeLink};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use types::{Applied, ErrorCode, NodeId, Problem};

pub use self::event::{Event, Outcome};
use self::{
    append::{AppendId, Batch},
    buffer::{Buffer, Moment},
    marker::Marker,
};
use crate::{caller::Caller, tasks::spawn_blocking};

/// Pause between two flushes of the buffer.
const FLUSH_PAUSE: Duration = Duration::from_millis(250);
/// Time limit of one append. It includes the first election of a new system keyspace.
const APPEND_TIME_LIMIT: Duration = Duration::from_secs(10);
/// Time for which a stopping node tries to append its last records.
const CLOSE_TIME_LIMIT: Duration = Duration::from_secs(2);
/// Time within which equal logins have one record, in milliseconds.
const LOGIN_PERIOD_MS: u64 = 10 * 60 * 1_000;
/// Most logins that are remembered. The buffer counts the repetitions of further logins.
const LOGINS_MAX: usize = 65_536;

/// The writer of one node's audit records.
#[derive(Debug)]
pub struct Audit {
    node: NodeId,
    link: OnceLock<NodeLink>,
    began: Instant,
    /// Whether the cluster has stored users, and therefore an audit log.
    is_active: AtomicBool,
    is_closed: AtomicBool,
    /// Signals that one of the two flags was set.
    changed: Notify,
    buffer: Mutex<Buffer>,
    /// The batch whose append has not been confirmed. Its lock admits one flush at a time.
    unconfirmed: tokio::sync::Mutex<Option<Batch>>,
    /// Hashes of the recorded logins, and the number of their period.
    logins: RwLock<(u64, HashSet<u64>)>,
    hasher: RandomState,
    batches: AtomicU64,
    marker: Marker,
    warnings: LogLimit,
}

impl Audit {
    /// The writer of a node that does not run yet.
    pub(crate) fn new(node: NodeId, data_dir: &Path) -> Audit {
        Audit {
            node,
            link: OnceLock::new(),
            began: Instant::now(),
            is_active: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            changed: Notify::new(),
            buffer: Mutex::new(Buffer::new(node)),
            unconfirmed: tokio::sync::Mutex::default(),
            logins: RwLock::default(),
            hasher: RandomState::new(),
            batches: AtomicU64::new(1),
            marker: Marker::new(data_dir),
            warnings: LogLimit::default(),
        }
    }

    /// Appends through this node from now on. Reports a gap if the node's last run did not append all its records.
    pub(crate) fn open(&self, link: NodeLink) {
        assert!(self.link.set(link).is_ok(), "a server starts its node once");
        if self.marker.exists() {
            self.buffer().add(self.now(), buffer::gap("restart".to_owned()));
            self.activate();
        }
    }

    /// Sends records to the stream from now on, since the cluster has stored users.
    pub(crate) fn activate(&self) {
        if !self.is_active.swap(true, Ordering::Relaxed) {
            self.changed.notify_one();
        }
    }

    /// Buffers the record of an event. Without an audit log, only the failures of calls are kept, in the node's log.
    pub(crate) fn note(&self, event: Event) {
        if self.is_active.load(Ordering::Relaxed) {
            self.buffer().add(self.now(), event);
        } else if matches!(event.outcome, Outcome::Failed | Outcome::Unknown) {
            log(&self.encode(&event));
        }
    }

    /// Buffers the record of a successful login, once for each credential, address and period.
    pub(crate) fn note_login(&self, caller: &Caller) {
        if !self.is_active.load(Ordering::Relaxed) {
            return;
        }
        let serial = match caller.credential() {
            Credential::None => return,
            Credential::Password(serial)
            | Credential::Scram(serial)
            | Credential::Token(serial)
            | Credential::Issued(serial) => *serial,
            Credential::Certificate(..) => self.hasher.hash_one(caller.certificate_name()),
            Credential::File => 0,
        };
        let credential = (mem::discriminant(caller.credential()), serial);
        let address = caller.address().map(|address| address.ip());
        if self.is_first_login(self.hasher.hash_one((caller.api(), address, caller.user(), credential))) {
            self.note(Event::new(caller, event::LOGIN, String::new(), Outcome::Allowed));
        }
    }

    fn is_first_login(&self, login: u64) -> bool {
        let period = self.mono_ms() / LOGIN_PERIOD_MS;
        {
            let logins = self.logins.read().unwrap_or_else(PoisonError::into_inner);
            if logins.0 >= period && logins.1.contains(&login) {
                return false;
            }
        }
        let mut logins = self.logins.write().unwrap_or_else(PoisonError::into_inner);
        if logins.0 < period {
            *logins = (period, HashSet::new());
        }
        logins.1.len() >= LOGINS_MAX || logins.1.insert(login)
    }

    /// Commits the record of a call that is about to run. After an error, the call must not run.
    pub(crate) fn record(&self, event: Event) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let record = self.encode(&event);
            if !event.creates_log && !self.is_active.load(Ordering::Relaxed) {
                log(&record);
                return Ok(());
            }
            match self.append(&Batch::of_call(self.next_id(), record.clone())).await {
                Ok(()) => {
                    // The stream exists now, so it also gets the failure of a first change.
                    self.activate();
                    Ok(())
                }
                Err(problem) if problem.code == ErrorCode::NoSpace && event.frees_space => {
                    log(&record);
                    self.note(event);
                    Ok(())
                }
                Err(problem) => {
                    // The first record may still be committed.
                    if problem.applied != Applied::NotApplied {
                        self.note(event.with_outcome(Outcome::Failed));
                    }
                    let message = format!("the audit log cannot record the call: {}", problem.message);
                    Err(Problem { applied: Applied::NotApplied, message, ..problem })
                }
            }
        })
    }

    /// Appends the buffered records until the log is closed.
    pub(crate) async fn run(self: Arc<Audit>) {
        while !self.is_active.load(Ordering::Relaxed) && !self.is_closed.load(Ordering::Relaxed) {
            self.changed.notified().await;
        }
        let mut is_marked = false;
        loop {
            let mut unconfirmed = self.unconfirmed.lock().await;
            if self.is_closed.load(Ordering::Relaxed) {
                return;
            }
            if !is_marked {
                is_marked = self.change_marker(Marker::create).await;
            }
            if let Err(problem) = self.flush(&mut unconfirmed).await {
                self.warn(&problem.message, "audit records wait in memory, since their append failed");
            }
            drop(unconfirmed);
            sleep(FLUSH_PAUSE).await;
        }
    }

    /// Appends the last records of a stopping node. If that fails, the node's next start reports a gap.
    pub(crate) fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.is_closed.store(true, Ordering::Relaxed);
            self.changed.notify_one();
            if !self.is_active.load(Ordering::Relaxed) {
                return;
            }
            self.buffer().end_period();
            let flush = async { self.flush(&mut *self.unconfirmed.lock().await).await };
            if let Ok(Ok(())) = timeout(CLOSE_TIME_LIMIT, flush).await {
                self.change_marker(Marker::remove).await;
            } else {
                tracing::warn!("the last audit records were not appended; the next start records a gap");
                self.change_marker(Marker::create).await;
            }
        })
    }

    /// Appends batches until the buffer is empty. A batch that fails is sent again first.
    async fn flush(&self, unconfirmed: &mut Option<Batch>) -> Result<(), Problem> {
        loop {
            if let Some(batch) = unconfirmed.as_ref() {
                self.append(batch).await?;
                *unconfirmed = None;
            }
            let records = self.take_batch();
            if records.is_empty() {
                return Ok(());
            }
            *unconfirmed = Some(Batch::of_buffer(self.next_id(), records));
        }
    }

    fn take_batch(&self) -> Vec<Bytes> {
        let mut buffer = self.buffer();
        buffer.advance(self.now());
        buffer.take_batch()
    }

    async fn append(&self, batch: &Batch) -> Result<(), Problem> {
        let link = self.link.get().ok_or_else(|| {
            let next_step = "wait until GET /readyz returns 200, or use another node";
            Problem::not_applied(ErrorCode::Unavailable, "this node is still starting", next_step)
        })?;
        batch.append(link, Instant::now() + APPEND_TIME_LIMIT).await
    }

    fn next_id(&self) -> AppendId {
        // The hasher has random keys, so its hashes distinguish the starts of this node.
        let (start, number) = (self.hasher.hash_one("start"), self.batches.fetch_add(1, Ordering::Relaxed));
        AppendId { node: self.node, start, number }
    }

    /// Returns whether the change succeeded.
    async fn change_marker(&self, change: fn(&Marker) -> std::io::Result<()>) -> bool {
        let marker = self.marker.clone();
        let result = spawn_blocking(move || change(&marker)).await.unwrap_or_else(|error| Err(error.into()));
        if let Err(error) = &result {
            self.warn(&error.to_string(), "the file audit.open in the data directory cannot be changed");
        }
        result.is_ok()
    }

    fn warn(&self, error: &str, message: &str) {
        if let Some(left_out) = self.warnings.admit(std::time::Instant::now()) {
            tracing::warn!(error, left_out, "{message}");
        }
    }

    fn encode(&self, event: &Event) -> Bytes {
        event.encode(self.node, self.now().wall_ms, 1)
    }

    fn buffer(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mono_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn now(&self) -> Moment {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Moment { wall_ms: wall.as_millis() as u64, mono_ms: self.mono_ms() }
    }
}

/// Writes a record to the node's log instead of the stream.
fn log(record: &[u8]) {
    tracing::info!(target: "audit", record = %String::from_utf8_lossy(record), "an administrative call");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial() -> Event {
        Event::of_node("read", "k".to_owned(), Outcome::Denied)
    }

    #[tokio::test]
    async fn a_cluster_without_users_buffers_nothing_and_waits_for_no_append() {
        let directory = tempfile::tempdir().unwrap();
        let audit = Audit::new(NodeId(0), directory.path());
        audit.note(denial());
        assert!(audit.take_batch().is_empty());
        let call = denial().with_outcome(Outcome::Allowed);
        assert_eq!(audit.record(call.clone()).await, Ok(()));
        let rejected = audit.record(call.creating_the_log()).await.unwrap_err();
        assert_eq!((rejected.code, rejected.applied), (ErrorCode::Unavailable, Applied::NotApplied));
        audit.close().await;
        assert!(!audit.marker.exists());
    }

    #[tokio::test]
    async fn only_a_stop_with_unsent_records_leaves_the_marker() {
        let directory = tempfile::tempdir().unwrap();
        for has_unsent in [true, false] {
            let audit = Audit::new(NodeId(0), directory.path());
            audit.activate();
            if has_unsent {
                audit.note(denial());
            }
            audit.close().await;
            assert_eq!(audit.marker.exists(), has_unsent);
        }
    }

    #[tokio::test]
    async fn a_login_is_new_only_once() {
        let audit = Audit::new(NodeId(0), Path::new(""));
        assert_eq!([1, 1, 2, 1].map(|login| audit.is_first_login(login)), [true, false, true, false]);
    }
}
