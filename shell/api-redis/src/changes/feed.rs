//! The changes of one keyspace, from a watch of each shard.
//!
//! A watch skips no revision, but it is silent while its node is cut off. While clients cache keys, a strong read
//! therefore proves regularly that each watch is current. A shard without such a proof loses its cached keys.

use std::{
    future::pending,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use gateway::{NodeHandle, Scope};
use keyspace::{KeyRange, Keys, Query};
use node::{BackgroundStep, Options, WatchEvent, WatchRequest};
use tokio::{
    sync::watch,
    task::coop::consume_budget,
    time::{Instant, sleep, sleep_until, timeout},
};
use types::{
    ErrorCode, NodeId, SessionToken, Sharding,
    contract::{Read, Replication},
    limits::WATCH_BUFFER_BYTES_MAX,
};

use super::{lock, setting::setting, table::TrackingTable};
use crate::Channels;

/// Time between the beginnings of a shard's proofs, unless a proof takes longer.
const PROVE_EVERY: Duration = Duration::from_secs(1);
/// Time limit of a proof. A change waits for at most two proofs: the running proof, and the next.
const PROOF_TIME_LIMIT: Duration = Duration::from_secs(2);
/// Longest time for which clients wait for the shards of a feed that starts.
const START_WAIT: Duration = Duration::from_secs(5);
/// Pause after a failed read or watch.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The source of one keyspace's events and invalidations.
#[derive(Debug)]
pub(super) struct Feed {
    pub(super) node_id: NodeId,
    pub(super) keyspace: Arc<str>,
    /// The databases that name the keyspace.
    pub(super) numbers: Vec<u32>,
    /// Whether the keyspace is a database only if its contract says so.
    may_be_foreign: bool,
    pub(super) channels: Arc<Channels>,
    demand: watch::Sender<Demand>,
    table: Mutex<TrackingTable>,
    /// Signals that a position in the table has changed.
    advanced: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Demand {
    uses: usize,
    phase: Phase,
    /// Whether a subscriber expects the changes of a shard that has no watch yet.
    has_early_subscriber: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Starting,
    /// A shard has no watch, but clients wait for it no longer.
    Overdue,
    /// The feed reports all later changes.
    Complete,
}

/// Keeps a feed running.
#[derive(Debug)]
pub(super) struct FeedUse(pub(super) Arc<Feed>);

impl FeedUse {
    pub(super) fn new(feed: &Arc<Feed>) -> FeedUse {
        feed.demand.send_modify(|demand| demand.uses += 1);
        FeedUse(feed.clone())
    }
}

impl Drop for FeedUse {
    fn drop(&mut self) {
        self.0.demand.send_modify(|demand| demand.uses -= 1);
    }
}

/// A keyspace in this node's replica of the catalog.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    Absent,
    /// The keyspace has no history, or is no database.
    Unwatchable,
    Shards(Sharding),
}

impl Feed {
    pub(super) fn new(
        node_id: NodeId,
        keyspace: &str,
        numbers: Vec<u32>,
        may_be_foreign: bool,
        channels: Arc<Channels>,
    ) -> Feed {
        let keyspace: Arc<str> = keyspace.into();
        let table = Mutex::new(TrackingTable::new(keyspace.clone()));
        let (demand, advanced) = Default::default();
        Feed { node_id, keyspace, numbers, may_be_foreign, channels, demand, table, advanced }
    }

    pub(super) fn table(&self) -> MutexGuard<'_, TrackingTable> {
        lock(&self.table)
    }

    /// Waits briefly for the start of a feed in use, and returns whether the feed reports all later changes.
    ///
    /// Caches can ignore the result: the table registers no key of a shard without a watch.
    pub(super) async fn ready(&self) -> bool {
        let mut demand = self.demand.subscribe();
        let started = demand.wait_for(|demand| demand.phase != Phase::Starting || demand.uses == 0);
        matches!(timeout(START_WAIT, started).await, Ok(Ok(demand)) if demand.phase == Phase::Complete)
    }

    /// Ensures that the current subscribers get all later changes, or are disconnected when a late watch begins.
    pub(super) async fn admit_subscribers(&self) {
        if !self.ready().await {
            self.demand.send_modify(|demand| {
                demand.has_early_subscriber |= demand.uses > 0 && demand.phase != Phase::Complete;
            });
        }
    }

    /// Waits until a revision's changes are delivered. Returns false as soon as the shard has no watch.
    pub(super) async fn reached(&self, shard: u32, revision: u64) -> bool {
        let mut advanced = self.advanced.subscribe();
        loop {
            let Some(position) = self.table().position(shard) else { return false };
            if position >= revision {
                return true;
            }
            // Waiting cannot fail, since `self` has the sender.
            let _ = advanced.changed().await;
        }
    }

    pub(super) fn run<'a>(&'a self, node: &'a NodeHandle) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut demand = self.demand.subscribe();
            while demand.wait_for(|demand| demand.uses > 0).await.is_ok() {
                tokio::select! {
                    () = self.follow(node) => {}
                    () = self.unused() => {}
                }
                self.reset(None);
            }
        })
    }

    /// Completes when the last use ends. The feed ceases to be ready in the same step, so a new use waits for the
    /// next start.
    async fn unused(&self) {
        let mut changes = self.demand.subscribe();
        let stop = |demand: &mut Demand| {
            if demand.uses == 0 {
                *demand = Demand::default();
            }
            demand.uses == 0
        };
        while !self.demand.send_if_modified(stop) {
            let _ = changes.changed().await;
        }
    }

    /// Notes that a watch has begun, or that the keyspace needs none. A watch that skips the earlier changes
    /// disconnects the subscribers that expect them.
    fn note_start(&self, is_complete: bool, skips_changes: bool) {
        // One step, so that each subscriber either counts as early or sees this watch.
        self.demand.send_modify(|demand| {
            if skips_changes && std::mem::take(&mut demand.has_early_subscriber) {
                self.channels.disconnect_event_subscribers();
            }
            if is_complete {
                (demand.phase, demand.has_early_subscriber) = (Phase::Complete, false);
            }
        });
    }

    /// Reports a step that the feed repeats. A keyspace that is gone or paused has no changes, so that is no failure.
    fn note_failure(&self, node: &NodeHandle, code: ErrorCode) {
        if code != ErrorCode::KeyspaceNotFound && !node.is_probably_paused(&self.keyspace) {
            node.background_failures().note(BackgroundStep::RedisChanges, Some(&*self.keyspace), None, &code);
        }
    }

    fn reset(&self, sharding: Option<Sharding>) {
        self.table().reset(sharding);
        self.advanced.send_replace(());
    }

    fn layout(&self, node: &NodeHandle) -> Layout {
        match node.contract(&self.keyspace) {
            None => Layout::Absent,
            Some(contract) if self.may_be_foreign && !contract.redis_database => Layout::Unwatchable,
            Some(contract) if contract.replication != Replication::Raft => Layout::Unwatchable,
            Some(contract) => Layout::Shards(contract.sharding()),
        }
    }

    /// Follows the keyspace through its creation, reshards and deletion.
    async fn follow(&self, node: &NodeHandle) {
        let (mut view, mut is_absent) = ((**node).clone(), false);
        loop {
            let (layout, is_new) = (self.layout(node), std::mem::take(&mut is_absent));
            let replaced = async { while view.contracts_changed().await && self.layout(node) == layout {} };
            let followed = async {
                match layout {
                    Layout::Shards(sharding) => return self.follow_shards(node, sharding, is_new).await,
                    Layout::Unwatchable => {}
                    Layout::Absent => {
                        self.confirm_absence(node).await;
                        is_absent = true;
                    }
                }
                self.note_start(true, false);
                pending().await
            };
            let overdue = async {
                sleep(START_WAIT).await;
                self.demand.send_modify(|demand| {
                    if demand.phase == Phase::Starting {
                        demand.phase = Phase::Overdue;
                    }
                });
                pending::<()>().await;
            };
            tokio::select! {
                () = replaced => {}
                () = followed => {}
                () = overdue => {}
            }
            let had_subscribers = setting(node).0.is_on() && self.channels.has_event_subscribers();
            self.demand.send_modify(|demand| {
                demand.phase = Phase::Starting;
                // A keyspace that becomes a database is not watched from its beginning.
                demand.has_early_subscriber |= had_subscribers && layout == Layout::Unwatchable;
            });
            if let Layout::Shards(_) = layout {
                // Changes may be missing from here on, and no client may overlook that.
                self.reset(None);
                if setting(node).0.is_on() {
                    self.channels.disconnect_event_subscribers();
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Completes once the cluster lacks the keyspace. A node that only lags must not report its whole history as new.
    async fn confirm_absence(&self, node: &NodeHandle) {
        loop {
            match node.keyspace(Scope::new(&*self.keyspace, PROOF_TIME_LIMIT)).await {
                Err(problem) if problem.code == ErrorCode::KeyspaceNotFound => return,
                Err(problem) => self.note_failure(node, problem.code),
                Ok(_) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Completes when any watch ends.
    async fn follow_shards(&self, node: &NodeHandle, sharding: Sharding, is_new: bool) {
        self.reset(Some(sharding));
        let mut tasks = FuturesUnordered::new();
        for shard in 0..sharding.shards {
            tasks.push(self.watch(node, shard, is_new).boxed());
            tasks.push(self.prove(node, shard).boxed());
        }
        tasks.next().await;
    }

    /// Watches a shard from now on, or a new keyspace from its beginning.
    async fn watch(&self, node: &NodeHandle, shard: u32, is_new: bool) {
        let after =
            if is_new { node.revisions_from(&self.keyspace) } else { self.revision(node, shard).await };
        let request = WatchRequest {
            keyspace: self.keyspace.to_string(),
            keys: Keys::Range(KeyRange::default()),
            shard: Some(shard),
            from: Some(after + 1),
            prev: false,
            outline: true,
            session: SessionToken::default(),
            buffer_bytes: WATCH_BUFFER_BYTES_MAX,
        };
        let mut watch = match node.watch(request).await {
            Ok(watch) => watch,
            Err(problem) => return self.note_failure(node, problem.code),
        };
        while let Some(event) = watch.next().await {
            match &event {
                WatchEvent::Started { from, .. } => {
                    let is_complete = self.table().begin(shard, from - 1, is_new);
                    self.note_start(is_complete, !is_new);
                }
                WatchEvent::Changed(changes) => {
                    let keys = changes.key_events().iter().map(|event| &event.key);
                    // The watch also has the keys of durable functions.
                    let keys = keys.filter(|key| redis::can_exist(key));
                    self.table().advance(shard, changes.revision, keys);
                    self.publish(node, shard, changes).await;
                }
                WatchEvent::Progress(revision) | WatchEvent::Reached(revision) => {
                    self.table().advance(shard, *revision, std::iter::empty());
                }
                WatchEvent::Ended(problem) => self.note_failure(node, problem.code),
            }
            self.advanced.send_replace(());
            watch.taken(event.bytes());
            consume_budget().await;
        }
    }

    async fn prove(&self, node: &NodeHandle, shard: u32) {
        let mut began = Instant::now();
        loop {
            sleep_until(began + PROVE_EVERY).await;
            began = Instant::now();
            if !self.table().is_cached(shard) || access::has_bug!(TrackingTrustsSilence) {
                continue;
            }
            let proof = async { self.reached(shard, self.revision(node, shard).await).await };
            if timeout(PROOF_TIME_LIMIT, proof).await != Ok(true) {
                self.table().distrust(shard);
                self.note_failure(node, ErrorCode::Unavailable);
            }
        }
    }

    /// A revision that includes all writes which were committed before the call.
    async fn revision(&self, node: &NodeHandle, shard: u32) -> u64 {
        loop {
            let options = Options { shard: Some(shard), read: Some(Read::Strong), ..Options::default() };
            // A narrow range waits for no transaction that holds other keys.
            let range = KeyRange { start: vec![0], end: Some(vec![0, 0]) };
            let scope = Scope::new(&*self.keyspace, PROOF_TIME_LIMIT).with(options);
            let query = Query::Range { range, limit: 1, keys_only: true, descending: false };
            match node.query(scope, query).await {
                Ok((answer, _)) => return answer.revision(),
                Err(problem) => self.note_failure(node, problem.code),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
