//! The [messages](crate::message) by which nodes decide a key without a leader.

/// Number of an attempt to decide a key (Rystsov, "CASPaxos"). Zeros mean none.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct WireBallot {
    /// Counter, which is compared first.
    #[prost(uint64, tag = "1")]
    pub counter: u64,
    /// The proposer.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// Boot number of the proposer.
    #[prost(fixed64, tag = "3")]
    pub boot: u64,
}

/// Kinds of requests to an acceptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum PaxosKind {
    /// Never sent; an unknown number decodes to it.
    Unspecified = 0,
    /// Asks for the accepted ballot.
    Look = 1,
    /// Phase 1: asks for a promise.
    Prepare = 2,
    /// Phase 2: asks to accept a register.
    Accept = 3,
    /// Prepares the removal of a deleted key: the acceptor accepts the register if it is newer, and rejects older
    /// ballots from then on.
    Settle = 4,
    /// Removes the register. It has no response.
    Forget = 5,
}

/// A request to every acceptor of a key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PaxosAsk {
    /// A [`PaxosKind`].
    #[prost(enumeration = "PaxosKind", tag = "1")]
    pub kind: i32,
    /// Number chosen by the sender, which the response repeats.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// Boot number of the sender, which the response repeats too.
    #[prost(fixed64, tag = "3")]
    pub boot: u64,
    /// The key.
    #[prost(bytes = "bytes", tag = "4")]
    pub key: bytes::Bytes,
    /// The ballot, except in a look.
    #[prost(message, optional, tag = "5")]
    pub ballot: Option<WireBallot>,
    /// In a prepare: the ballot whose register the sender has. In an accept: the ballot that is promised with it.
    #[prost(message, optional, tag = "6")]
    pub other: Option<WireBallot>,
    /// The register of an accept or settle (`paxos::Register`).
    #[prost(bytes = "bytes", tag = "7")]
    pub register: bytes::Bytes,
    /// The [generation](types::Topology::generation) whose quorum the sender collects.
    #[prost(uint64, tag = "8")]
    pub generation: u64,
    /// Revision of the sender's topology.
    #[prost(uint64, tag = "9")]
    pub topology_revision: u64,
}

/// An acceptor's response to a [`PaxosAsk`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct PaxosReply {
    /// Number in the request.
    #[prost(uint64, tag = "1")]
    pub round: u64,
    /// Boot number in the request.
    #[prost(fixed64, tag = "2")]
    pub boot: u64,
    /// The kind of the request. A look has the same response as a prepare.
    #[prost(enumeration = "PaxosKind", tag = "3")]
    pub kind: i32,
    /// Set in a rejection: the higher ballot that was promised.
    #[prost(message, optional, tag = "4")]
    pub refused: Option<WireBallot>,
    /// The accepted ballot, in response to a look or a prepare.
    #[prost(message, optional, tag = "5")]
    pub accepted: Option<WireBallot>,
    /// That ballot's register, in response to a prepare, unless the sender has it.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub register: Option<bytes::Bytes>,
    /// The key in the request.
    #[prost(bytes = "bytes", tag = "7")]
    pub key: bytes::Bytes,
}
