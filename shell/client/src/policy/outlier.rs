//! Outlier ejection: a node that is much slower than the others gets no requests for a while, even if all its
//! responses are good. A majority of the nodes always remains in use.

use std::time::Duration;

/// Conditions for ejecting a slow node, and its duration.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct OutlierSettings {
    /// Factor between the node's latency and the others' median.
    pub times: f64,
    /// Latency below which no node is ejected.
    pub floor: Duration,
    /// Minimum number of responses for a decision.
    pub count_min: u32,
    /// Duration of the first ejection. It doubles with each consecutive one, up to [`eject_max`](Self::eject_max).
    pub eject: Duration,
    /// Longest duration.
    pub eject_max: Duration,
}

impl Default for OutlierSettings {
    fn default() -> OutlierSettings {
        OutlierSettings {
            times: 4.0,
            floor: Duration::from_millis(10),
            count_min: 10,
            eject: Duration::from_secs(2),
            eject_max: Duration::from_secs(30),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Node {
    latency_ms: f64,
    count: u32,
    ejected_until: Duration,
    times_in_a_row: u32,
    is_retired: bool,
}

/// Latencies and ejections of all nodes.
#[derive(Clone, Debug)]
pub struct Outliers {
    settings: OutlierSettings,
    nodes: Vec<Node>,
}

impl Outliers {
    /// The state of new nodes.
    pub fn new(settings: OutlierSettings, count: usize) -> Outliers {
        Outliers { settings, nodes: vec![Node::default(); count] }
    }

    /// Sets for each node whether it has left the cluster. Such a node is neither compared nor counted.
    pub(super) fn set_retired(&mut self, retired: &[bool]) {
        self.nodes.resize(retired.len(), Node::default());
        for (node, is_retired) in self.nodes.iter_mut().zip(retired) {
            if node.is_retired != *is_retired {
                *node = Node { is_retired: *is_retired, ..Node::default() };
            }
        }
    }

    /// Whether the node is ejected now.
    pub fn is_ejected(&self, node: usize, now: Duration) -> bool {
        self.nodes[node].ejected_until > now
    }

    /// Records a latency. Returns whether the node is ejected because of it.
    pub fn on_latency(&mut self, node: usize, now: Duration, took: Duration) -> bool {
        let known = &mut self.nodes[node];
        if known.is_retired {
            return false;
        }
        let took_ms = took.as_secs_f64() * 1_000.0;
        known.count += 1;
        known.latency_ms += (took_ms - known.latency_ms) / f64::from(known.count.min(8));
        if known.count < self.settings.count_min || known.ejected_until > now {
            return false;
        }
        let latency_ms = known.latency_ms;
        let slow = self.others_ms(node).is_some_and(|others_ms| latency_ms > others_ms * self.settings.times)
            && latency_ms > self.settings.floor.as_secs_f64() * 1_000.0;
        if !slow {
            self.nodes[node].times_in_a_row = 0;
            return false;
        }
        let ejected = (0..self.nodes.len()).filter(|other| self.is_ejected(*other, now)).count();
        let in_use = self.nodes.iter().filter(|other| !other.is_retired).count();
        if ejected >= (in_use - 1) / 2 {
            return false;
        }
        let known = &mut self.nodes[node];
        let time = self.settings.eject.saturating_mul(1 << known.times_in_a_row.min(16));
        let ejected_until = now + time.min(self.settings.eject_max);
        *known = Node { times_in_a_row: known.times_in_a_row + 1, ejected_until, ..Node::default() };
        true
    }

    /// Median latency of the other nodes, in milliseconds.
    fn others_ms(&self, node: usize) -> Option<f64> {
        let others = self.nodes.iter().enumerate().filter(|(other, known)| *other != node && known.count > 0);
        let mut others: Vec<f64> = others.map(|(_, known)| known.latency_ms).collect();
        others.sort_by(f64::total_cmp);
        others.get(others.len().saturating_sub(1) / 2).copied()
    }
}
