//! Reachability: which replicas can communicate, which of them can lead, and how many more can fail.

use std::collections::BTreeSet;

use types::{NodeId, Timing};

use crate::faults::Faults;

/// Most nodes for which a partition without clear sides is planned, since all combinations of failures are tried
/// then.
pub const UNEVEN_NODES_MAX: usize = 14;

/// A replica set under faults.
#[derive(Clone, Debug)]
pub(crate) struct Reachability<'a> {
    pub replicas: &'a BTreeSet<NodeId>,
    pub faults: &'a Faults,
    pub timing: Timing,
    /// Leader when the faults began, if it is known.
    pub leader: Option<NodeId>,
}

/// Possible leaders some time after the faults began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leaders {
    /// The possible leaders.
    pub who: Vec<NodeId>,
    /// Whether there may be no leader, because the candidates are too slow to win an election.
    pub maybe_none: bool,
    /// Least additional delay of the votes for a new leader; `None` if no election is needed.
    pub election: Option<u64>,
}

impl Reachability<'_> {
    /// Number of replicas in a majority.
    pub fn majority(&self) -> usize {
        self.replicas.len() / 2 + 1
    }

    fn is_up(&self, node: NodeId) -> bool {
        !self.faults.is_down(node)
    }

    /// Whether two running nodes can communicate.
    pub fn linked(&self, one: NodeId, other: NodeId) -> bool {
        self.faults.links(one, other)
    }

    /// Additional delay of a message and its response between two nodes.
    pub fn delay_ms(&self, one: NodeId, other: NodeId) -> u64 {
        let slow = |node| self.faults.slow.get(&node).copied().unwrap_or(0);
        if one == other { 0 } else { slow(one) + slow(other) }
    }

    /// Additional delays of the replicas that this one can reach, including itself, in ascending order.
    pub fn circle(&self, node: NodeId) -> Vec<u64> {
        let linked = self.replicas.iter().filter(|other| self.linked(node, **other));
        let mut delays: Vec<u64> = linked.map(|other| self.delay_ms(node, *other)).collect();
        delays.sort_unstable();
        delays
    }

    /// Additional delay of a majority's responses if this replica led; `None` if it reaches no majority.
    fn majority_ms(&self, node: NodeId) -> Option<u64> {
        let circle = self.circle(node);
        circle.get(self.majority() - 1).copied().filter(|_| self.replicas.contains(&node))
    }

    /// Whether votes with this delay can still win an election.
    fn in_time(&self, delay_ms: u64) -> bool {
        self.timing.elected_within_ms(delay_ms).is_some()
    }

    /// The possible leaders.
    pub fn leaders(&self) -> Leaders {
        let steady = |node: &NodeId| self.majority_ms(*node).is_some_and(|delay_ms| self.in_time(delay_ms));
        // A leader continues while its heartbeats reach the replicas that it needs in time.
        if let Some(leader) = self.leader.filter(steady) {
            return Leaders { who: vec![leader], maybe_none: false, election: None };
        }
        let who: Vec<NodeId> =
            self.replicas.iter().copied().filter(|node| self.majority_ms(*node).is_some()).collect();
        let fastest_ms = who.iter().filter_map(|node| self.majority_ms(*node)).min();
        let maybe_none = fastest_ms.is_some_and(|delay_ms| !self.in_time(delay_ms));
        let election = fastest_ms.filter(|_| !self.replicas.iter().all(steady));
        Leaders { who, maybe_none, election }
    }

    /// Running nodes in groups that can communicate, directly or through others. The largest group is first.
    pub fn sides(&self) -> Vec<Vec<NodeId>> {
        let mut left: BTreeSet<NodeId> =
            self.replicas.iter().copied().filter(|node| self.is_up(*node)).collect();
        let mut sides = Vec::new();
        while let Some(first) = left.pop_first() {
            let mut side = vec![first];
            let mut at = 0;
            while at < side.len() {
                let near: Vec<NodeId> =
                    left.iter().copied().filter(|node| self.linked(side[at], *node)).collect();
                near.iter().for_each(|node| _ = left.remove(node));
                side.extend(near);
                at += 1;
            }
            side.sort_unstable();
            sides.push(side);
        }
        sides.sort_by_key(|side| (std::cmp::Reverse(side.len()), side[0]));
        sides
    }

    /// Whether two nodes can communicate fast enough to elect a leader.
    fn elects(&self, one: NodeId, other: NodeId) -> bool {
        self.linked(one, other) && self.in_time(self.delay_ms(one, other))
    }

    /// Whether all nodes of a side can communicate directly.
    fn is_whole(&self, side: &[NodeId]) -> bool {
        side.iter().all(|one| side.iter().all(|other| self.linked(*one, *other)))
    }

    /// Whether the nodes of every side can all communicate directly, so that no node sees more of the cluster than its
    /// neighbours.
    pub fn is_even(&self) -> bool {
        self.sides().iter().all(|side| self.is_whole(side))
    }

    /// Whether a node is too slow to elect a leader with some other node.
    fn is_too_slow(&self, node: NodeId) -> bool {
        self.replicas.iter().any(|other| self.linked(node, *other) && !self.elects(node, *other))
    }

    /// Number of further nodes that may fail, in the worst case, while some majority can communicate; `None`: none
    /// can now. The nodes in `without` count as failed.
    pub fn budget(&self, without: &BTreeSet<NodeId>) -> Option<u32> {
        let sides = self.sides();
        let slow = |node: &NodeId| self.is_too_slow(*node);
        let few = self.replicas.len() <= UNEVEN_NODES_MAX;
        // In a large cluster, nodes that are too slow for some other node count as failed.
        let counts = |node: &&NodeId| !without.contains(node) && (few || !slow(node));
        let rest = |side: &Vec<NodeId>| side.iter().filter(counts).count();
        let largest = sides.iter().map(rest).max().unwrap_or(0);
        let in_time = sides.iter().flatten().all(|node| !slow(node));
        if self.is_even() && (in_time || !few) {
            return largest.checked_sub(self.majority()).map(|more| more as u32);
        }
        let nodes: Vec<NodeId> = sides.concat().into_iter().filter(|node| !without.contains(node)).collect();
        let stopped = |failed: &u32| {
            let left: Vec<NodeId> = nodes
                .iter()
                .enumerate()
                .filter(|(at, _)| failed & (1 << at) == 0)
                .map(|(_, node)| *node)
                .collect();
            let circle = |leader: NodeId| left.iter().filter(|node| self.elects(leader, **node)).count();
            !left.iter().any(|leader| circle(*leader) >= self.majority())
        };
        let fewest = (0..1_u32 << nodes.len()).filter(stopped).map(u32::count_ones).min();
        fewest.and_then(|fewest| fewest.checked_sub(1))
    }
}
