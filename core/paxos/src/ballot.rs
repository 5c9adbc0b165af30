//! Ballots: numbers of attempts to decide, totally ordered across all nodes.

use types::NodeId;

/// Number of one attempt of one proposer. All attempts have different ballots, even after a restart, since the boot
/// number is part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// Counter, higher than all that the proposer had heard of; at most [`COUNTER_MAX`].
    pub counter: u64,
    /// The proposer.
    pub node: NodeId,
    /// Random boot number of the proposer.
    pub boot: u64,
}

/// Highest counter that is accepted from a peer, so that higher ones always remain.
pub const COUNTER_MAX: u64 = 1 << 62;

impl Ballot {
    /// The ballot before every attempt, when nothing was promised or accepted.
    pub const NONE: Ballot = Ballot { counter: 0, node: NodeId(0), boot: 0 };

    /// Length of [`Ballot::to_bytes`].
    pub const BYTES: usize = 24;

    /// The stored form: three little-endian numbers.
    pub fn to_bytes(self) -> [u8; Ballot::BYTES] {
        let mut bytes = [0; Ballot::BYTES];
        bytes[..8].copy_from_slice(&self.counter.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.node.0.to_le_bytes());
        bytes[16..].copy_from_slice(&self.boot.to_le_bytes());
        bytes
    }

    /// The reverse of [`Ballot::to_bytes`].
    pub fn from_bytes(bytes: [u8; Ballot::BYTES]) -> Ballot {
        let number =
            |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes are a number"));
        Ballot { counter: number(0), node: NodeId(number(8)), boot: number(16) }
    }

    /// The same proposer's next ballot.
    pub fn next(self) -> Ballot {
        Ballot { counter: self.counter + 1, ..self }
    }
}

impl Default for Ballot {
    fn default() -> Ballot {
        Ballot::NONE
    }
}

/// Source of one node's ballots since its start, for all its keys. No ballot is used twice.
#[derive(Clone, Debug)]
pub struct Ballots {
    last: Ballot,
}

impl Ballots {
    /// Creates the source for this node. `boot` is a random number that differs for each start of the node.
    pub fn new(node: NodeId, boot: u64) -> Ballots {
        Ballots { last: Ballot { counter: 0, node, boot } }
    }

    /// An unused ballot above this counter.
    pub(crate) fn above(&mut self, counter: u64) -> Ballot {
        self.last.counter = self.last.counter.max(counter) + 1;
        self.last
    }

    /// Records that a ballot that was promised in advance is now used.
    pub(crate) fn used(&mut self, ballot: Ballot) {
        self.last.counter = self.last.counter.max(ballot.counter);
    }
}
