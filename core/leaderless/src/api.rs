//! Inputs and outputs of a replica.

use types::{
    NodeId,
    clock::{VersionVector, VersionVectorError},
};
use values::{Kind, codec::CodecError};

use crate::{
    placement::Placement,
    requests::{Reply, Request, RequestError},
};

/// Bounds of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum bytes of this replica's changes that are buffered for unreachable peers (hinted handoff).
    pub outbox_bytes_max: usize,
    /// Maximum bytes of changes in flight to one peer.
    pub window_bytes: usize,
    /// Maximum bytes of other replicas' changes that wait for their dependencies.
    pub waiting_bytes_max: usize,
    /// Maximum bytes of values in one anti-entropy response. A single value may be longer.
    pub answer_bytes: usize,
    /// Maximum number of pending client requests.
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
    /// The nodes of the other replicas, until an [`Input::Placement`] replaces them.
    pub peers: Vec<NodeId>,
    /// Kind of the values.
    pub kind: Kind,
    /// See [`Limits`].
    pub limits: Limits,
    /// Actor id under which the replica counts its changes if it has no log yet. It is random at each start, so that no
    /// replica ever had it, not even a replica whose disk was lost.
    pub new_actor: u64,
    /// A bug to run with, in builds made to prove that it is caught.
    #[cfg(feature = "planted")]
    pub planted: Option<types::Planted>,
}

/// An event for a replica.
#[derive(Debug)]
pub enum Input<'a> {
    /// A timer tick, at least ten times a second.
    Tick {
        /// Nodes that the failure detector reports as unreachable. They only affect how soon changes are recovered.
        away: &'a [NodeId],
    },
    /// A message from a peer.
    Message {
        /// Sender.
        from: NodeId,
        /// The message, as it was sent.
        bytes: &'a [u8],
    },
    /// A client's request.
    Request {
        /// ID of the request, which its reply repeats.
        id: u64,
        /// The request.
        request: Request,
        /// Deadline for the reply, on the monotonic clock.
        deadline_ms: u64,
    },
    /// The group's replicas have changed.
    Placement(Placement),
    /// More log records are durable. Records become durable in the order in which the replica emitted them.
    Written {
        /// Number of records.
        records: usize,
    },
}

/// An action that the caller must perform for the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Append this record to the replica's log, and sync it.
    Log(Vec<u8>),
    /// Send a message to a peer. The message may be lost.
    Send {
        /// Node of the receiving replica.
        to: NodeId,
        /// The message.
        bytes: Vec<u8>,
    },
    /// Answer a client.
    Reply {
        /// See [`Input::Request`].
        id: u64,
        /// The answer.
        reply: Result<Reply, RequestError>,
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
    /// A response does not match its request.
    #[error("an answer does not fit its question")]
    Unfit,
}

/// Status of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Changes that are reflected in the replica's values.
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
