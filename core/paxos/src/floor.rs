//! Minimum ballot and revision of all keys whose registers were removed.
//!
//! A deleted key leaves a register without a value on every acceptor. That register may be removed once nothing
//! older can return (section "Deletes" of the CASPaxos paper). First every acceptor, not just a majority, accepts
//! the empty register if its own is older, and raises its floor above it. Only then does each acceptor remove the
//! register. An acceptor without a register for a key acts as if it had promised the floor's ballot: it rejects a
//! late message with an older ballot, so no value from before the deletion is accepted again. The key's next
//! revision is above the floor's, so no condition on an old revision ever holds.
//!
//! An acceptor whose disk was replaced has lost its floor. A proposer therefore uses the highest floor of a majority,
//! and a majority receives each floor again before a disk is replaced, or new acceptors take over
//! ([`Floor::to_request`]).

use bytes::Bytes;

use types::NodeId;

use crate::{Acceptor, AcceptorRequest, Ballot, Register};

/// Minimum ballot and revision for keys whose registers were removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    /// Highest counter of ballots that are rejected for keys without a register; 0 rejects none.
    counter: u64,
    /// Highest revision that keys without a register may have had.
    revision: u64,
}

impl Floor {
    /// Length of [`Floor::to_bytes`].
    pub const BYTES: usize = 16;

    /// The floor of a new keyspace, whose keys' revisions begin above this one.
    pub fn of_revision(revision: u64) -> Floor {
        Floor { counter: 0, revision }
    }

    /// The acceptor of a key without a register.
    pub fn acceptor(self) -> Acceptor {
        let promised = match self.counter {
            0 => Ballot::NONE,
            counter => Ballot { counter, node: NodeId(u64::MAX), boot: u64::MAX },
        };
        Acceptor { promised, accepted: Ballot::NONE }
    }

    /// The register of such a key.
    pub fn register(self) -> Bytes {
        Register::after(self.revision).encode()
    }

    /// The floor after a deletion with this ballot. It also covers the same proposer's next ballot, which may
    /// already be promised.
    #[must_use]
    pub fn above(self, ballot: Ballot, revision: u64) -> Floor {
        Floor { counter: self.counter.max(ballot.counter + 1), revision: self.revision.max(revision) }
    }

    /// The request of this node that raises another acceptor's floor to this floor. It must be sent for a key that was
    /// never written. `None` if no deletion has raised this floor.
    pub fn to_request(self, node: NodeId) -> Option<AcceptorRequest> {
        let counter = self.counter.checked_sub(1)?;
        Some(AcceptorRequest::Settle { ballot: Ballot { counter, node, boot: 0 }, register: self.register() })
    }

    /// Whether an acceptor may remove the register of a deletion with this ballot. It must have that register or
    /// none, and must have promised nothing above the floor.
    pub fn may_forget(self, ballot: Ballot, acceptor: &Acceptor) -> bool {
        [Ballot::NONE, ballot].contains(&acceptor.accepted) && acceptor.promised <= self.acceptor().promised
    }

    /// The stored form.
    pub fn to_bytes(self) -> [u8; Floor::BYTES] {
        let mut bytes = [0; Floor::BYTES];
        bytes[..8].copy_from_slice(&self.counter.to_le_bytes());
        bytes[8..].copy_from_slice(&self.revision.to_le_bytes());
        bytes
    }

    /// The reverse of [`Floor::to_bytes`]; `None` if the bytes are invalid.
    pub fn from_bytes(bytes: &[u8]) -> Option<Floor> {
        let (counter, revision) = bytes.split_first_chunk::<8>()?;
        let revision = revision.try_into().ok()?;
        Some(Floor { counter: u64::from_le_bytes(*counter), revision: u64::from_le_bytes(revision) })
    }
}
