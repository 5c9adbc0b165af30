//! Inputs and outputs of a replica.

use types::{
    NodeId,
    clock::{VersionVector, VersionVectorError},
};
use values::{Kind, codec::CodecError};

use crate::requests::{Refused, Reply, Request};

/// Bounds of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of own changes that are kept for peers that are away: the hinted handoff.
    pub outbox_bytes_max: usize,
    /// Bytes of changes on their way to one peer.
    pub window_bytes: usize,
    /// Bytes of others' changes that wait for their causes.
    pub waiting_bytes_max: usize,
    /// Bytes of values in one answer to a comparison; a single value may be longer.
    pub answer_bytes: usize,
    /// Clients' requests that wait.
    pub requests_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        const MIB: usize = 1024 * 1024;
        Limits {
            outbox_bytes_max: 16 * MIB,
            window_bytes: MIB,
            waiting_bytes_max: 4 * MIB,
            answer_bytes: MIB,
            requests_max: 16_384,
        }
    }
}

/// Configuration of a replica; it does not change while the replica runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The nodes of the other replicas.
    pub peers: Vec<NodeId>,
    /// Kind of the values.
    pub kind: Kind,
    /// See [`Limits`].
    pub limits: Limits,
    /// Actor id under which the replica counts its changes if it has no log yet. It is random, so that no replica ever
    /// had it, not even a replica whose disk was lost.
    pub new_actor: u64,
    /// A bug to run with, in builds made to prove that it is caught.
    #[cfg(feature = "planted")]
    pub planted: Option<crate::Planted>,
}

/// An event for a replica.
#[derive(Debug)]
pub enum Input<'a> {
    /// Time passed. Some ten times a second.
    Tick,
    /// A message came.
    Message {
        /// Sender.
        from: NodeId,
        /// The message, as it was sent.
        bytes: &'a [u8],
    },
    /// A client asks.
    Request {
        /// Number under which the answer will come.
        id: u64,
        /// The request.
        request: Request,
        /// Time of the answer at the latest, on the monotonic clock.
        deadline_ms: u64,
    },
    /// More records are on disk, in the order in which they were given.
    Written {
        /// Number of records.
        records: usize,
    },
}

/// Work that a replica wants done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Append this to the replica's log, and sync it.
    Log(Vec<u8>),
    /// Send this. It may be lost.
    Send {
        /// To this node's replica.
        to: NodeId,
        /// The message.
        bytes: Vec<u8>,
    },
    /// Answer a client.
    Reply {
        /// See [`Input::Request`].
        id: u64,
        /// The answer.
        reply: Result<Reply, Refused>,
    },
    /// A message was rejected.
    BadMessage {
        /// The sender.
        from: NodeId,
        /// The reason.
        error: MessageError,
    },
}

/// Why a message was rejected. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The bytes are not an encoding that this build writes.
    #[error("{0}")]
    Codec(#[from] CodecError),
    /// The message would add more replicas than a version vector can hold.
    #[error("{0}")]
    Vector(#[from] VersionVectorError),
    /// The sender knows changes of this replica that this replica lacks, so this replica's disk was restored to an
    /// earlier state. Empty this replica's data directory and restart it: it then fetches everything from its peers.
    #[error(
        "it has {theirs} changes of this replica, which has made only {ours}: an old copy of this replica's disk may have been restored"
    )]
    KnowsMore {
        /// Number of changes that this replica has made.
        ours: u64,
        /// Number of this replica's changes that the sender knows.
        theirs: u64,
    },
    /// The answer does not fit its question.
    #[error("an answer does not fit its question")]
    Unfit,
}

/// Status of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The changes whose effects its values have.
    pub seen: VersionVector,
    /// Further changes on which values may depend. Empty unless values are being fetched from another replica.
    pub missing: VersionVector,
    /// Hash of all keys and values. It is equal on replicas that have seen the same changes, miss nothing, and agree on
    /// whether large values are kept in parts.
    pub hash: u128,
    /// Whether large values are kept in parts.
    pub parts: bool,
    /// Keys that have a value.
    pub keys: u64,
    /// Digest of the list of superseded writes: equal on replicas with equal lists.
    pub listed: u64,
    /// Siblings beyond the first of each key. They remain until a client resolves them.
    pub siblings: u64,
}
