//! Consensus on one key without a leader: CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs",
//! 2018), as pure state machines. Time and randomness are arguments; messages to send and records to store are
//! returned as values.
//!
//! An [`Acceptor`] keeps a key's [`Register`] on each holder. The node that receives a change is its [`Proposer`].
//! It asks a majority to promise a [`Ballot`], takes the register with the highest ballot that any of them had
//! accepted, applies the change, and asks a majority to accept the result. There is no log and no election.
//!
//! Guarantee G-PAXOS: each operation on a key takes effect at one instant between its call and its response, even
//! if messages are lost, repeated or late and any minority of the nodes is down. A change takes effect at most
//! once, however often the proposer retries. This requires that acceptors make promises and accepted registers
//! durable before they respond.
//!
//! Progress is not guaranteed while several nodes change the same key all the time. A rejected proposer waits for a
//! random time, up to [`BACKOFF_MS_MAX`]. A node combines all its clients' waiting requests for a key into one
//! turn, so there are never more competing proposers than nodes.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

mod acceptor;
mod api;
mod ballot;
mod floor;
mod proposer;
mod register;
mod traces;

pub use acceptor::{Acceptor, BallotRejection};
pub use api::{AcceptorRequest, AcceptorState, Answer, Operation, Output, Reply, Response};
pub use ballot::{Ballot, Ballots, COUNTER_MAX};
pub use floor::Floor;
pub use proposer::{BACKOFF_MS_MAX, Proposer, ProposerContext, REPEAT_MS};
pub use register::{
    Change, ChangeOutcome, IdempotencyTerms, KEY_BYTES_MAX, RECOVERY_JUMP, REMEMBERED_MAX, Register,
    RegisterError, VALUE_BYTES_MAX, restored,
};
pub use traces::{AUTOMATIC_TRACES_MAX, TRACES_MAX};
