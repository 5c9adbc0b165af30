//! The replicas of a group, and the copies that count for a request.

use types::{NodeId, Replica, topology::Holders};

/// The replicas of a group, as one of them knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// This replica's node.
    pub own: NodeId,
    /// The replicas whose copies count.
    pub holders: Holders,
    /// The other replicas that run, including learners and leaving nodes, but no lost disks.
    pub peers: Vec<Replica>,
    /// Those peers that hold the group or have held it. No other peer has changes of its own.
    pub writers: Vec<NodeId>,
    /// Whether the group began on this replica. Any other replica copies the data before it serves clients.
    pub is_first_holder: bool,
}

impl Placement {
    /// The placement of a group whose replicas have never changed.
    pub(crate) fn fixed(peers: &[NodeId]) -> Placement {
        // No message names this replica, so any number that no peer has can stand for it.
        let own = NodeId(u64::MAX);
        Placement {
            own,
            holders: Holders::fixed(peers.iter().copied().chain([own]).collect()),
            peers: peers.iter().copied().map(Replica::founder).collect(),
            writers: peers.to_vec(),
            is_first_holder: true,
        }
    }

    /// Number of holders that have a copy. This replica has one, and `has` tells for the peers.
    pub(crate) fn copies(&self, has: impl Fn(NodeId) -> bool) -> u32 {
        self.holders.all().filter(|node| *node == self.own || has(*node)).count() as u32
    }

    /// Whether a request for `asked` copies needs a peer's copy. A single copy is a quorum of a single holder, so a
    /// former holder cannot provide that copy.
    pub(crate) fn needs_peer(&self, asked: u32) -> bool {
        asked > 1 || (!self.holders.contains(self.own) && self.holders.count() == 1)
    }

    /// Whether these copies meet a request for `asked` copies. While the data moves, a request for more than one copy
    /// also needs a majority of each set.
    pub(crate) fn suffices(&self, asked: u32, has: impl Fn(NodeId) -> bool) -> bool {
        let needs_quorum = asked > 1 && self.holders.is_joint();
        self.copies(&has) >= asked
            && (!needs_quorum || self.holders.is_quorum(|node| node == self.own || has(node)))
    }
}

/// The numbers of copies that stand for the levels `all` and `quorum` in a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyCounts {
    /// Number of holders.
    pub all: u32,
    /// Fewest copies in a quorum.
    pub quorum: u32,
}

impl CopyCounts {
    /// The counts of these holders.
    pub fn of(holders: &Holders) -> CopyCounts {
        let all = holders.count();
        // A single replica that moves to another node has two majorities of one.
        CopyCounts { all, quorum: holders.quorum_size().max(all.min(2)) }
    }

    /// The number of copies that has the same level by the counts `to`. An ambiguous number gets the stricter level.
    pub(crate) fn convert(self, copies: u32, to: CopyCounts) -> u32 {
        match copies {
            _ if self == to => copies,
            _ if copies >= self.all => to.all,
            0..=1 => copies,
            _ => to.quorum,
        }
    }
}
