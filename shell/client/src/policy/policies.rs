//! State that all calls of a client share: settings, knowledge of the nodes, budgets and bulkheads.

use std::time::Duration;

use super::{
    Backoff, BreakerSettings, Bulkhead, BulkheadSettings, GatherSettings, Hedge, HedgeSettings,
    OutlierSettings, RetryBudget, nodes::Nodes,
};

/// Hedges that may be sent at once: the number of reads that wait at a node when it pauses.
const HEDGES_BURST: u32 = 50;

/// Settings of all policies. The defaults are suitable for most programs.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Settings {
    /// Default time limit of a call with all its attempts.
    pub deadline: Duration,
    /// Longest wait for the first node, if another may be tried. It doubles with each attempt.
    pub attempt_first: Duration,
    /// Longest wait for one node, if another may be tried. A node without a majority reports that after 2.5 s.
    pub attempt_max: Duration,
    /// Whether calls go to the node that answered last, and then to the others in the order in which they were named.
    /// Otherwise calls are spread over all nodes.
    pub in_order: bool,
    /// Pauses between attempts.
    pub backoff: Backoff,
    /// Whether a retry waits for as long as the nodes suggest.
    pub heed_retry_after: bool,
    /// Number of retries in percent of the calls. A retry after a wait that a node has asked for does not count.
    pub retry_percent: u32,
    /// Number of additional retries at once.
    pub retry_burst: u32,
    /// Circuit breaker of each node.
    pub breaker: BreakerSettings,
    /// Ejection of nodes that are slower than the others.
    pub outlier: OutlierSettings,
    /// Bulkheads of each keyspace, for reads and for writes.
    pub bulkhead: BulkheadSettings,
    /// Hedging of reads; `None` disables it.
    pub hedge: Option<HedgeSettings>,
    /// Batching of small concurrent writes; `None` sends each alone.
    pub gather: Option<GatherSettings>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            deadline: Duration::from_secs(10),
            attempt_first: Duration::from_secs(3),
            attempt_max: Duration::from_secs(3),
            in_order: false,
            backoff: Backoff::default(),
            heed_retry_after: true,
            retry_percent: 10,
            retry_burst: 100,
            breaker: BreakerSettings::default(),
            outlier: OutlierSettings::default(),
            bulkhead: BulkheadSettings::default(),
            hedge: Some(HedgeSettings::default()),
            gather: None,
        }
    }
}

/// Statistics of the policies since the client was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Calls that began.
    pub calls: u64,
    /// Requests sent, including retries and hedges.
    pub requests: u64,
    /// Requests sent again after a failure.
    pub retries: u64,
    /// Retries that the empty budget prevented.
    pub retries_refused: u64,
    /// Reads that were also sent to a second node.
    pub hedges: u64,
    /// Hedges whose response came first.
    pub hedges_won: u64,
    /// Calls that waited for their bulkhead.
    pub queued: u64,
    /// Calls that their bulkhead rejected.
    pub crowded_out: u64,
    /// Calls that failed because no circuit breaker allowed a request.
    pub broken_off: u64,
    /// Reads that used the response to an identical read.
    pub coalesced: u64,
    /// Requests that batching saved.
    pub calls_saved: u64,
    /// Results from a cache.
    pub from_cache: u64,
    /// Results from a cache because the cluster did not respond.
    pub degraded: u64,
}

/// State that all calls of a client share.
#[derive(Clone, Debug)]
pub struct Policies {
    pub(super) settings: Settings,
    pub(super) nodes: Nodes,
    pub(super) retries: RetryBudget,
    pub(super) hedges: RetryBudget,
    pub(super) hedge: Option<Hedge>,
    pub(super) rooms: Vec<QueuedBulkhead>,
    pub(crate) counters: Counters,
}

#[derive(Clone, Debug)]
pub(super) struct QueuedBulkhead {
    pub bulkhead: Bulkhead,
    /// Number of waiting calls.
    pub waiting: u32,
    /// Time until which a reshard is taken to pause the keyspace. Only their deadlines then limit the waiting calls.
    pub paused_until: Duration,
}

impl QueuedBulkhead {
    fn new(settings: BulkheadSettings) -> QueuedBulkhead {
        QueuedBulkhead { bulkhead: Bulkhead::new(settings), waiting: 0, paused_until: Duration::ZERO }
    }
}

impl Policies {
    /// Policies for this number of nodes and initial bulkheads.
    pub fn new(settings: Settings, nodes: usize, rooms: usize) -> Policies {
        let mut policies = Policies {
            settings,
            nodes: Nodes::new(nodes, settings.breaker, settings.outlier).in_order(settings.in_order),
            retries: RetryBudget::new(settings.retry_burst, settings.retry_percent),
            hedges: RetryBudget::new(HEDGES_BURST, settings.hedge.map_or(0, |hedge| hedge.budget_percent)),
            hedge: settings.hedge.map(Hedge::new),
            rooms: Vec::new(),
            counters: Counters::default(),
        };
        policies.rooms.resize_with(rooms, || QueuedBulkhead::new(settings.bulkhead));
        policies
    }

    /// Takes a token for a retry from the budget.
    pub fn may_retry(&mut self) -> bool {
        let may = self.retries.take();
        let counted = if may { &mut self.counters.retries } else { &mut self.counters.retries_refused };
        *counted += 1;
        may
    }

    /// Adds a bulkhead, and returns its number.
    pub fn add_room(&mut self) -> usize {
        self.rooms.push(QueuedBulkhead::new(self.settings.bulkhead));
        self.rooms.len() - 1
    }

    /// Adds a bulkhead that always has the highest limit, for calls that wait for events or must not wait at all.
    pub(crate) fn add_wide_room(&mut self) -> usize {
        let settings = self.settings.bulkhead;
        self.rooms.push(QueuedBulkhead::new(BulkheadSettings { min: settings.max, ..settings }));
        self.rooms.len() - 1
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// State of the nodes.
    pub fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// State of the nodes, for taking their events.
    pub fn nodes_mut(&mut self) -> &mut Nodes {
        &mut self.nodes
    }

    /// A bulkhead.
    pub fn bulkhead(&self, room: usize) -> &Bulkhead {
        &self.rooms[room].bulkhead
    }

    /// The statistics.
    pub fn counters(&self) -> Counters {
        self.counters
    }
}
