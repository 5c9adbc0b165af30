//! The nodes of a cluster as a client knows them, and the choice of the next node: preferably one that is not known
//! to be bad, that this call has not tried yet, and that responds fast. If no node meets all conditions, the choice
//! relaxes them one by one.

use std::{collections::BTreeMap, time::Duration};

use super::{
    balance::{self, Load},
    breaker::{Breaker, BreakerPermit, BreakerSettings, BreakerState},
    outlier::{OutlierSettings, Outliers},
};

/// An event of a node, for logs and timelines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Its circuit breaker has changed its state.
    Breaker {
        /// The node.
        node: usize,
        /// The new state.
        state: BreakerState,
    },
    /// It is much slower than the others, and gets no requests for a while.
    Ejected {
        /// The node.
        node: usize,
    },
}

/// Maximum number of stored events; beyond it the oldest are dropped.
const EVENTS_MAX: usize = 256;

/// State of all nodes, as the client knows them.
#[derive(Clone, Debug)]
pub struct Nodes {
    breakers: Vec<Breaker>,
    loads: Vec<Load>,
    outliers: Outliers,
    /// Time until which each node asked for a pause.
    resting_until: Vec<Duration>,
    /// The nodes that have left an attempt unanswered, each with the time of that attempt or of its last probe.
    silent: BTreeMap<usize, Duration>,
    /// Whether each node is known to be in another zone than the client.
    far: Vec<bool>,
    /// Whether each node has left the cluster. It keeps its number, since requests to it may still run.
    retired: Vec<bool>,
    /// Settings for the breakers of further nodes.
    breaker: BreakerSettings,
    /// The node that comes first, if nodes are used in their order.
    first: Option<usize>,
    events: Vec<Event>,
}

impl Nodes {
    /// The state of new nodes.
    pub fn new(count: usize, breaker: BreakerSettings, outlier: OutlierSettings) -> Nodes {
        Nodes {
            breakers: vec![Breaker::new(breaker); count],
            loads: vec![Load::default(); count],
            outliers: Outliers::new(outlier, count),
            resting_until: vec![Duration::ZERO; count],
            silent: BTreeMap::new(),
            far: vec![false; count],
            retired: vec![false; count],
            breaker,
            first: None,
            events: Vec::new(),
        }
    }

    /// With `in_order`, the node that responded last comes first, and the others follow in their order. Otherwise
    /// the load decides.
    pub fn in_order(self, in_order: bool) -> Nodes {
        Nodes { first: in_order.then_some(0), ..self }
    }

    /// Sets the numbers of the nodes that get requests. New nodes take the numbers from [`Nodes::count`] on.
    pub(crate) fn set_in_use(&mut self, nodes: &[usize]) {
        let count = nodes.iter().map(|node| node + 1).fold(self.count(), usize::max);
        self.breakers.resize(count, Breaker::new(self.breaker));
        self.loads.resize(count, Load::default());
        self.resting_until.resize(count, Duration::ZERO);
        self.far.resize(count, false);
        self.retired = (0..count).map(|node| !nodes.contains(&node)).collect();
        self.outliers.set_retired(&self.retired);
    }

    /// The numbers of the nodes that get requests.
    pub(crate) fn in_use(&self) -> impl Iterator<Item = usize> {
        (0..self.count()).filter(|node| !self.retired[*node])
    }

    /// Number of nodes, including those that have left the cluster.
    pub fn count(&self) -> usize {
        self.breakers.len()
    }

    /// State of the node's circuit breaker.
    pub fn breaker(&self, node: usize) -> BreakerState {
        self.breakers[node].state()
    }

    /// Takes the events since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Selects the next node, with a permission of its breaker. With `probe`, a node whose breaker needs a probe
    /// comes first. With `near`, healthy nodes in the client's own zone come before the others.
    ///
    /// # Errors
    /// The time of the next check, if no node may be used.
    pub fn pick(
        &mut self,
        now: Duration,
        asked: &[usize],
        probe: bool,
        near: bool,
        random: f64,
    ) -> Result<(usize, BreakerPermit), Duration> {
        self.pick_preferring(None, now, asked, probe, near, random)
    }

    /// Like [`Nodes::pick`]. If `preferred` is among the best candidates, it wins regardless of its load.
    pub(crate) fn pick_preferring(
        &mut self,
        preferred: Option<usize>,
        now: Duration,
        asked: &[usize],
        probe: bool,
        near: bool,
        random: f64,
    ) -> Result<(usize, BreakerPermit), Duration> {
        let willing: Vec<usize> =
            self.in_use().filter(|node| self.breakers[*node].opens_at(now).is_none()).collect();
        if willing.is_empty() {
            let times = self.in_use().filter_map(|node| self.breakers[node].opens_at(now));
            return Err(times.min().unwrap_or(now));
        }
        let fresh = |node: &usize| !asked.contains(node);
        let responds = |node: &usize| !self.silent.contains_key(node);
        let well = |node: &usize| {
            responds(node) && !self.outliers.is_ejected(*node, now) && self.resting_until[*node] <= now
        };
        let probes = |node: &usize| {
            probe && fresh(node) && responds(node) && self.breakers[*node].state() != BreakerState::Closed
        };
        let is_near = |node: &usize| near && !self.far[*node];
        let rules: [&dyn Fn(&usize) -> bool; 7] = [
            &probes,
            &|node| is_near(node) && fresh(node) && well(node),
            &|node| fresh(node) && well(node),
            &|node| fresh(node) && responds(node),
            &fresh,
            &well,
            &|_| true,
        ];
        let candidates = rules.iter().map(|rule| willing.iter().copied().filter(|node| rule(node)));
        let candidates = candidates.map(Iterator::collect::<Vec<_>>).find(|found| !found.is_empty());
        let candidates = candidates.unwrap_or_default();
        let node = match self.first {
            Some(first) => {
                candidates.into_iter().min_by_key(|node| (node + self.count() - first) % self.count())
            }
            None if preferred.is_some_and(|node| candidates.contains(&node) && fresh(&node)) => preferred,
            None => balance::pick(&candidates, &self.loads, now, random),
        };
        let node = node.ok_or(now)?;
        let permit = self.watched(node, |breaker| breaker.try_acquire(now)).ok_or(now)?;
        self.loads[node].on_send(now);
        Ok((node, permit))
    }

    /// Whether a node that was not tried yet would be available now.
    pub fn has_other(&self, now: Duration, asked: &[usize]) -> bool {
        let other = |node: &usize| !asked.contains(node) && self.breakers[*node].opens_at(now).is_none();
        self.in_use().any(|node| other(&node))
    }

    /// Records a valid response. `took` is its latency, if that says something about the node.
    pub fn on_answer(&mut self, node: usize, permit: BreakerPermit, now: Duration, took: Option<Duration>) {
        self.loads[node].on_end();
        self.first = self.first.map(|_| node);
        self.watched(node, |breaker| breaker.on_result(permit, now, took.unwrap_or_default(), false));
        if let Some(took) = took {
            self.learn(node, now, took);
        }
    }

    /// Records a failure of the node after this time.
    pub fn on_failure(&mut self, node: usize, permit: BreakerPermit, now: Duration, took: Duration) {
        self.watched(node, |breaker| breaker.on_result(permit, now, took, true));
        self.on_silence(node, now, took);
    }

    /// Records that the caller no longer waits for the node, which was asked `asked_for` ago.
    pub fn on_abandoned(&mut self, node: usize, permit: BreakerPermit, now: Duration, asked_for: Duration) {
        self.watched(node, |breaker| breaker.on_abandoned(permit));
        self.on_silence(node, now, asked_for);
    }

    /// Records that a response would have taken at least this long. Only a long time counts, since a quick
    /// rejection must not make a node look fast.
    fn on_silence(&mut self, node: usize, now: Duration, waited: Duration) {
        self.loads[node].on_end();
        if self.loads[node].is_news(waited) {
            self.learn(node, now, waited);
        }
    }

    /// Sets whether the node is in another zone than the client. Nodes of unknown zone count as near, so that their
    /// zones are discovered.
    pub fn set_far(&mut self, node: usize, far: bool) {
        self.far[node] = far;
    }

    /// Records that the node asked for a pause.
    pub fn rest(&mut self, node: usize, until: Duration) {
        self.resting_until[node] = self.resting_until[node].max(until);
    }

    pub(crate) fn begin_silence(&mut self, node: usize, now: Duration) {
        self.silent.entry(node).or_insert(now);
        self.first = self.first.map(|first| if first == node { (node + 1) % self.count() } else { first });
    }

    pub(crate) fn end_silence(&mut self, node: usize) {
        self.silent.remove(&node);
    }

    /// A silent node whose probe is due. The only node needs no probe, since it gets all calls.
    pub(crate) fn take_probe(&mut self, now: Duration, interval: Duration) -> Option<usize> {
        let silent = self.silent.iter().filter(|(node, _)| !self.retired[**node] && self.count() > 1);
        let (_, node) =
            silent.map(|(node, at)| (*at, *node)).min().filter(|(at, _)| *at + interval <= now)?;
        self.silent.insert(node, now);
        Some(node)
    }

    fn learn(&mut self, node: usize, now: Duration, took: Duration) {
        self.loads[node].on_latency(now, took);
        if self.outliers.on_latency(node, now, took) {
            self.tell(Event::Ejected { node });
        }
    }

    fn watched<T>(&mut self, node: usize, change: impl FnOnce(&mut Breaker) -> T) -> T {
        let before = self.breakers[node].changes();
        let result = change(&mut self.breakers[node]);
        if self.breakers[node].changes() != before {
            self.tell(Event::Breaker { node, state: self.breakers[node].state() });
        }
        result
    }

    fn tell(&mut self, event: Event) {
        if self.events.len() == EVENTS_MAX {
            self.events.remove(0);
        }
        self.events.push(event);
    }
}
