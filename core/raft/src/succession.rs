//! The order in which followers campaign after the connection to the leader is lost.
//!
//! When a process ends, its peers' operating systems report the closed connections immediately, long before an
//! election timeout. A follower that has lost its leader this way campaigns as soon as it may (`read_lease`). The
//! others follow one by one, so that they do not split the votes. Pre-votes protect a leader that is alive and only
//! lost a connection: the other nodes hear from it and refuse.
//!
//! A lost connection proves nothing. It makes a node request votes sooner, but never makes a node grant a vote that
//! it would refuse otherwise.

use types::{GroupId, NodeId};

/// A follower's state after the loss of its leader. It is void once the node follows another leader, or none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Succession {
    /// The engine's id of the lost leader; 0 for none.
    lost: u64,
    /// Ticks until this node's turn to campaign, counted from when it is allowed to. `None` after its turn.
    turn_ticks: Option<usize>,
}

impl Succession {
    /// Records that the connection to this leader was lost. The node campaigns `turn_ticks` after it is allowed to.
    pub fn lose(&mut self, leader: u64, turn_ticks: usize) {
        if self.lost != leader {
            *self = Succession { lost: leader, turn_ticks: Some(turn_ticks) };
        }
    }

    /// Records a message from a leader.
    pub fn heard(&mut self) {
        *self = Succession::default();
    }

    /// Whether this leader, whom the node follows, was lost.
    pub fn has_lost(&self, leader: u64) -> bool {
        leader != raft::INVALID_ID && self.lost == leader
    }

    /// Handles a tick at which this node, following this leader, is allowed to campaign. Returns whether it should.
    pub fn tick(&mut self, leader: u64) -> bool {
        if !self.has_lost(leader) {
            return false;
        }
        match self.turn_ticks {
            Some(0) => {
                self.turn_ticks = None;
                true
            }
            Some(ticks) => {
                self.turn_ticks = Some(ticks - 1);
                false
            }
            None => false,
        }
    }
}

/// Number of nodes that campaign before `node` when the group loses this leader in this term. The order differs
/// between groups and terms, so that leaderships are spread, and a node that cannot win is not always first.
pub(crate) fn place(voters: &[NodeId], leader: NodeId, node: NodeId, group: GroupId, term: u64) -> usize {
    let others: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != leader).collect();
    let own = others.iter().position(|voter| *voter == node).unwrap_or(0);
    let first = (group.0.wrapping_add(term) % others.len().max(1) as u64) as usize;
    (own + others.len() - first) % others.len().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_a_turn_of_its_own_and_none_is_always_first() {
        let voters = [0, 1, 2, 5, 9].map(NodeId);
        let mut first = Vec::new();
        for term in 1..=4 {
            let others = voters.iter().filter(|node| node.0 != 2);
            let mut places: Vec<_> =
                others.map(|node| (place(&voters, NodeId(2), *node, GroupId(7), term), node.0)).collect();
            places.sort_unstable();
            assert_eq!(places.iter().map(|(place, _)| *place).collect::<Vec<_>>(), [0, 1, 2, 3]);
            first.push(places[0].1);
        }
        first.sort_unstable();
        assert_eq!(first, [0, 1, 5, 9]);
    }

    #[test]
    fn a_turn_comes_once_and_only_for_the_leader_that_was_lost() {
        let mut succession = Succession::default();
        assert!(!succession.tick(3) && !succession.tick(raft::INVALID_ID));
        succession.lose(3, 1);
        assert!(!succession.tick(4), "another leads by now");
        assert!(!succession.tick(3));
        succession.lose(3, 1);
        assert!(succession.tick(3), "the same loss, reported twice");
        assert!(!succession.tick(3) && succession.has_lost(3));
        succession.heard();
        assert!(!succession.has_lost(3));
    }
}
