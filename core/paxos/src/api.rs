//! Inputs and outputs of a proposer, and its messages to acceptors.

use bytes::Bytes;
use storage::Row;
use types::NodeId;

use crate::{
    Ballot,
    register::{Change, ChangeOutcome},
};

/// A client's operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the key.
    Read,
    /// Changes the key.
    Change(Change),
    /// Has a majority accept the current register under a new ballot.
    Anew,
}

/// State of this node's own acceptor for the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptorState {
    /// The highest promised ballot.
    pub promised: Ballot,
    /// The accepted ballot.
    pub accepted: Ballot,
    /// That ballot's register.
    pub register: Bytes,
}

/// Request to every acceptor of the key, including this node's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcceptorRequest {
    /// Asks for the accepted ballot.
    Look,
    /// Phase 1: asks for a promise.
    Prepare {
        /// The ballot.
        ballot: Ballot,
        /// The ballot whose register the proposer already has, so that it need not be sent.
        known: Ballot,
    },
    /// Phase 2: asks to accept a register.
    Accept {
        /// The ballot.
        ballot: Ballot,
        /// The proposer's next ballot, which is promised at the same time.
        next: Ballot,
        /// The ballot's register.
        register: Bytes,
    },
    /// Prepares the removal of a key that was deleted with this ballot: the acceptor accepts the register if it is
    /// newer than its own, and raises its floor.
    Settle {
        /// The ballot.
        ballot: Ballot,
        /// The register without a value.
        register: Bytes,
    },
    /// Removes the register if it still has this ballot, after every acceptor has settled.
    Forget {
        /// The ballot.
        ballot: Ballot,
    },
}

/// An acceptor's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Response to [`AcceptorRequest::Look`], and promise in response to [`AcceptorRequest::Prepare`].
    Holds {
        /// The accepted ballot.
        accepted: Ballot,
        /// Its register, in response to a prepare, unless the proposer has it.
        register: Option<Bytes>,
    },
    /// Response to [`AcceptorRequest::Accept`] and [`AcceptorRequest::Settle`].
    Accepted,
    /// Rejection because of a higher promised ballot.
    Refused {
        /// The promised ballot.
        promised: Ballot,
    },
}

/// Result for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// Result of a read, and of [`Operation::Anew`].
    Found {
        /// The key's revision, which continues after a deletion.
        revision: u64,
        /// The key's row, if it exists.
        row: Option<Row>,
    },
    /// Result of a change.
    Changed(ChangeOutcome),
}

/// A result, with the state that it is based on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The number that came with the operation.
    pub id: u64,
    /// The result.
    pub response: Response,
    /// Number of acceptors that are known to have the register.
    pub acks: u32,
    /// The oldest idempotency key of a register that has no room for more, with the wall-clock time of its use.
    pub next_evicted: Option<(keyspace::IdempotencyKey, u64)>,
    /// Number of turns that it took.
    pub turns: u32,
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Sends a request to these acceptors. Every response must be passed to [`crate::Proposer::on_reply`] with the
    /// number of the round.
    Ask {
        /// Number of the round.
        round: u64,
        /// The acceptors.
        to: Vec<NodeId>,
        /// The request.
        question: AcceptorRequest,
    },
    /// Responds to a client.
    Answer(Answer),
    /// Tells a client that the outcome of its change is unknown, since it was rejected too often.
    GiveUp {
        /// Number of the operation.
        id: u64,
    },
}
