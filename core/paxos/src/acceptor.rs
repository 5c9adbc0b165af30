//! The acceptor of a key: the ballot that a node has promised, and the register that it has accepted.

use crate::Ballot;

/// State that an acceptor must never forget. Its accepted register is stored beside it.
///
/// Invariant: `accepted <= promised`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Acceptor {
    /// Highest promised ballot. The acceptor rejects all lower ballots.
    pub promised: Ballot,
    /// Ballot of its register; [`Ballot::NONE`] if it has none.
    pub accepted: Ballot,
}

/// Error of an acceptor that has promised a higher ballot. It has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BallotRejection {
    /// The promised ballot.
    pub promised: Ballot,
}

impl Acceptor {
    /// Phase 1: promises to take part in no lower ballot. The response is `accepted` with its register, once the
    /// promise is durable.
    ///
    /// # Errors
    /// [`BallotRejection`] if a higher ballot was promised.
    pub fn prepare(&mut self, ballot: Ballot) -> Result<(), BallotRejection> {
        if ballot < self.promised {
            return Err(BallotRejection { promised: self.promised });
        }
        self.promised = ballot;
        self.check_invariants();
        Ok(())
    }

    /// Phase 2: accepts the ballot's register, and promises `next`, the same proposer's next ballot. The response
    /// may be sent once both are durable. Returns whether the register is new.
    ///
    /// `next` is promised even if the register is not new: a request to settle a deletion can bring the register
    /// first, without that promise. The proposer skips phase 1 of `next` on the strength of this response.
    ///
    /// # Errors
    /// [`BallotRejection`] if a higher ballot was promised.
    pub fn accept(&mut self, ballot: Ballot, next: Ballot) -> Result<bool, BallotRejection> {
        let is_new = ballot != self.accepted;
        if is_new && ballot < self.promised {
            return Err(BallotRejection { promised: self.promised });
        }
        self.accepted = ballot;
        self.promised = self.promised.max(ballot).max(next);
        self.check_invariants();
        Ok(is_new)
    }

    /// Length of [`Acceptor::to_bytes`].
    pub const BYTES: usize = 2 * Ballot::BYTES;

    /// The stored form: both ballots.
    pub fn to_bytes(&self) -> [u8; Acceptor::BYTES] {
        let mut bytes = [0; Acceptor::BYTES];
        bytes[..Ballot::BYTES].copy_from_slice(&self.promised.to_bytes());
        bytes[Ballot::BYTES..].copy_from_slice(&self.accepted.to_bytes());
        bytes
    }

    /// The reverse of [`Acceptor::to_bytes`]; `None` if the bytes are invalid.
    pub fn from_bytes(bytes: &[u8]) -> Option<Acceptor> {
        let (promised, accepted) = bytes.split_first_chunk::<{ Ballot::BYTES }>()?;
        let accepted = accepted.try_into().ok()?;
        Some(Acceptor { promised: Ballot::from_bytes(*promised), accepted: Ballot::from_bytes(accepted) })
    }

    fn check_invariants(&self) {
        assert!(self.accepted <= self.promised, "what was accepted was promised");
    }
}
