//! The handshake: the first bytes on a connection, in each direction.
//!
//! ```text
//! offset  bytes  field
//!      0      4  magic   "QRTE": garbage is recognised at its first byte
//!      4      4  length  of the body, little-endian; 1 to BODY_BYTES_MAX
//!      8      4  crc32   little-endian, over length and body
//!     12      n  body    protobuf, see [`Hello`]
//! ```
//!
//! How versions evolve: this layout and the meaning of the body's fields never change; fields may be added, and a
//! node skips fields that it does not know. Everything after the hello may change with the protocol number. A build
//! speaks a range of numbers, and both sides use the highest that they share; a release still speaks the number of
//! the release before it, so that a cluster is upgraded one node at a time. An optional feature is a [`Features`]
//! bit and needs no new number.

use prost::Message;
use types::{ClusterId, DiskId, KnownStart, NodeId, ReplicaId, StartHistory};

use crate::{
    Features,
    joining::{ExcerptBody, InvitationClaim, TopologyExcerpt},
};

/// The first bytes of every connection.
pub const MAGIC: [u8; 4] = *b"QRTE";
/// Length of the header before the body.
pub const HEADER_BYTES: usize = 12;
/// Largest hello, in bytes, including its header. Current ones take about a tenth.
pub const HELLO_BYTES_MAX: usize = 1024;
/// Largest body, in bytes.
pub const BODY_BYTES_MAX: usize = HELLO_BYTES_MAX - HEADER_BYTES;
/// Longest peer address that is sent, in bytes. A longer one is omitted.
const ADDRESS_BYTES_MAX: usize = 128;
/// Longest list of members that is sent, in bytes. A longer one is omitted, and not compared.
const MEMBERS_BYTES_MAX: usize = 400;
/// Longest name of a build, in bytes.
pub const BUILD_BYTES_MAX: usize = 64;
/// Oldest supported protocol.
pub const PROTOCOL_MIN: u32 = 1;
/// Newest supported protocol.
pub const PROTOCOL_MAX: u32 = 1;

/// Introduction of a node, with the protocols that it supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Oldest supported protocol.
    pub protocol_min: u32,
    /// Newest supported protocol; at least `protocol_min`.
    pub protocol_max: u32,
    /// Offered features.
    pub features: Features,
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's number.
    pub node: NodeId,
    /// The node's release, for people; at most [`BUILD_BYTES_MAX`] bytes.
    pub build: String,
    /// Random number of the process's start, which distinguishes a restart from a new connection.
    pub boot: u64,
    /// Information about the node's disk. Releases before 0.2 send none.
    pub introduction: Option<Introduction>,
}

/// A node's information about its disk, and its records of others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The node's disk, and its starts there.
    pub starts: StartHistory,
    /// Address at which peers reach the node, from its own configuration.
    pub address: Option<String>,
    /// Highest supported cluster version.
    pub cluster_version: u32,
    /// The cluster's founders in the disk's record, sorted; empty if they are unknown, or too many to be sent.
    pub members: Vec<NodeId>,
    /// Whether the node is new: it has not heard from all members yet that the cluster has formed with its disk.
    pub is_new: bool,
    /// The last known start of the node that receives this hello.
    pub knows: Option<KnownStart>,
    /// The ID under which the disk was admitted, or [`ReplicaId::UNADMITTED`]; `None` for a founder.
    pub replica: Option<ReplicaId>,
    /// The invitation in the token of a node that waits to be admitted.
    pub invitation: Option<InvitationClaim>,
    /// The sender's topology, as far as it concerns the receiver; `None` if the sender knows of no change.
    pub topology: Option<TopologyExcerpt>,
    /// For a receiver whose disk was admitted: the last known starts of the remaining founders, as many as fit.
    pub founder_starts: Vec<(NodeId, KnownStart)>,
    /// Whether the node is new, and has met a member of a cluster that exists already. Releases before 0.7 send false.
    pub has_met_cluster: bool,
}

/// Protocol and features that two hellos agreed on, for the connection's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// The highest protocol that both support.
    pub protocol: u32,
    /// The features that both offer.
    pub features: Features,
}

/// Reasons why a connection was rejected at its hello. No message was exchanged. The connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The bytes do not begin like a hello, so another program is using this port.
    #[error(
        "this is not a Quorate peer: its first bytes are not a hello; check that the address is a node's peer port"
    )]
    NotHello,
    /// The announced length is 0, or above the limit.
    #[error("the hello has a body of {bytes} bytes; 1 to {BODY_BYTES_MAX} are allowed")]
    BadLength {
        /// The announced length in bytes.
        bytes: u32,
    },
    /// The hello was damaged on the way.
    #[error("the hello fails its checksum: it was damaged on the way")]
    BadChecksum,
    /// The body violates the protocol.
    #[error("the hello is malformed: {what}")]
    Malformed {
        /// Description of the problem.
        what: &'static str,
    },
    /// The peer belongs to another cluster.
    #[error(
        "the peer belongs to cluster {theirs}, this node to {ours}; check the peer's address and data directory"
    )]
    WrongCluster {
        /// This node's cluster.
        ours: ClusterId,
        /// The peer's cluster.
        theirs: ClusterId,
    },
    /// The peer is another node than its address or certificate says.
    #[error(
        "the peer says it is node {got}, expected node {expected}; check the peer's address and certificate"
    )]
    WrongNode {
        /// The expected node.
        expected: NodeId,
        /// The node in the hello.
        got: NodeId,
    },
    /// No protocol is supported by both.
    #[error(
        "no common protocol: this node speaks {} to {}, the peer {} to {}; upgrade the older one, one release at a time",
        ours.0, ours.1, theirs.0, theirs.1
    )]
    NoCommonVersion {
        /// Oldest and newest protocol that this node supports.
        ours: (u32, u32),
        /// Oldest and newest protocol that the peer supports.
        theirs: (u32, u32),
    },
}

/// The encoded body. Field numbers are never reused.
#[derive(Clone, PartialEq, prost::Message)]
struct Body {
    #[prost(uint32, tag = "1")]
    protocol_min: u32,
    #[prost(uint32, tag = "2")]
    protocol_max: u32,
    #[prost(uint64, tag = "3")]
    features: u64,
    #[prost(bytes = "vec", tag = "4")]
    cluster_id: Vec<u8>,
    #[prost(uint64, tag = "5")]
    node_id: u64,
    #[prost(string, tag = "6")]
    build: String,
    #[prost(fixed64, tag = "7")]
    boot_id: u64,
    #[prost(bytes = "vec", tag = "8")]
    disk_id: Vec<u8>,
    #[prost(uint64, tag = "9")]
    start_count: u64,
    #[prost(string, tag = "10")]
    peer_address: String,
    #[prost(uint32, tag = "11")]
    cluster_version: u32,
    #[prost(fixed64, repeated, tag = "12")]
    earlier_boots: Vec<u64>,
    #[prost(uint64, repeated, tag = "13")]
    members: Vec<u64>,
    #[prost(bool, tag = "14")]
    is_new: bool,
    #[prost(bytes = "vec", tag = "15")]
    known_disk_id: Vec<u8>,
    #[prost(uint64, tag = "16")]
    known_start_count: u64,
    #[prost(fixed64, tag = "17")]
    known_boot_id: u64,
    #[prost(uint64, tag = "18")]
    replica: u64,
    #[prost(message, optional, tag = "19")]
    invitation: Option<InvitationClaim>,
    #[prost(message, optional, tag = "20")]
    topology: Option<ExcerptBody>,
    #[prost(message, repeated, tag = "21")]
    founder_starts: Vec<FounderStart>,
    #[prost(bool, tag = "22")]
    has_met_cluster: bool,
}

/// An encoded item of [`Introduction::founder_starts`].
#[derive(Clone, PartialEq, prost::Message)]
struct FounderStart {
    #[prost(uint64, tag = "1")]
    node_id: u64,
    #[prost(bytes = "vec", tag = "2")]
    disk_id: Vec<u8>,
    #[prost(uint64, tag = "3")]
    start_count: u64,
    #[prost(fixed64, tag = "4")]
    boot_id: u64,
}

impl Body {
    /// Without a disk id there is no introduction, as in the greeting that only asks for a peer's version.
    fn introduction(&self) -> Result<Option<Introduction>, &'static str> {
        if self.disk_id.is_empty() {
            return Ok(None);
        }
        let disk = |bytes: &[u8]| bytes.try_into().map(DiskId).map_err(|_| "a disk id has 16 bytes");
        let boots = [&[self.boot_id], self.earlier_boots.as_slice()].concat();
        let starts = StartHistory::new(disk(&self.disk_id)?, self.start_count, boots);
        let knows = match self.known_disk_id.as_slice() {
            [] => None,
            id => {
                Some(KnownStart { disk: disk(id)?, count: self.known_start_count, boot: self.known_boot_id })
            }
        };
        if !self.members.is_sorted() {
            return Err("its members are not sorted");
        }
        let mut founder_starts = Vec::new();
        for start in &self.founder_starts {
            let known =
                KnownStart { disk: disk(&start.disk_id)?, count: start.start_count, boot: start.boot_id };
            founder_starts.push((NodeId(start.node_id), known));
        }
        Ok(Some(Introduction {
            founder_starts,
            starts: starts.ok_or("its start count does not fit its starts")?,
            address: Some(self.peer_address.clone()).filter(|address| !address.is_empty()),
            cluster_version: self.cluster_version,
            members: self.members.iter().copied().map(NodeId).collect(),
            is_new: self.is_new,
            has_met_cluster: self.has_met_cluster,
            knows,
            replica: (self.replica != 0).then_some(ReplicaId(self.replica)),
            invitation: self.invitation,
            topology: self.topology.as_ref().map(ExcerptBody::excerpt).transpose()?,
        }))
    }

    fn introduce(&mut self, introduction: &Introduction) {
        let Introduction {
            starts,
            address,
            cluster_version,
            members,
            is_new,
            knows,
            replica,
            invitation,
            topology,
            founder_starts,
            has_met_cluster,
        } = introduction;
        self.replica = replica.map_or(0, |replica| replica.0);
        self.invitation = *invitation;
        self.topology = topology.as_ref().map(ExcerptBody::of);
        self.disk_id = starts.disk().0.to_vec();
        self.start_count = starts.count();
        self.earlier_boots = starts.boots()[1..].to_vec();
        self.peer_address = address.clone().filter(|it| it.len() <= ADDRESS_BYTES_MAX).unwrap_or_default();
        self.cluster_version = *cluster_version;
        let bytes: usize = members.iter().map(|node| prost::length_delimiter_len(node.0 as usize)).sum();
        if bytes <= MEMBERS_BYTES_MAX {
            self.members = members.iter().map(|node| node.0).collect();
        }
        (self.is_new, self.has_met_cluster) = (*is_new, *has_met_cluster);
        if let Some(KnownStart { disk, count, boot }) = knows {
            (self.known_disk_id, self.known_start_count, self.known_boot_id) =
                (disk.0.to_vec(), *count, *boot);
        }
        for (node, KnownStart { disk, count, boot }) in founder_starts {
            self.founder_starts.push(FounderStart {
                node_id: node.0,
                disk_id: disk.0.to_vec(),
                start_count: *count,
                boot_id: *boot,
            });
            if self.encoded_len() > BODY_BYTES_MAX {
                self.founder_starts.pop();
                break;
            }
        }
    }
}

impl Hello {
    /// Encodes the hello.
    ///
    /// # Panics
    /// If `build` exceeds [`BUILD_BYTES_MAX`], the protocol range is empty, or the introduction is of another boot.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.build.len() <= BUILD_BYTES_MAX, "the build text is too long");
        assert!(self.protocol_min <= self.protocol_max, "the protocol range is empty");
        let mut body = Body {
            protocol_min: self.protocol_min,
            protocol_max: self.protocol_max,
            features: self.features.0,
            cluster_id: self.cluster.0.to_vec(),
            node_id: self.node.0,
            build: self.build.clone(),
            boot_id: self.boot,
            ..Body::default()
        };
        if let Some(introduction) = &self.introduction {
            assert_eq!(introduction.starts.last().boot, self.boot, "an introduction is of this boot");
            body.introduce(introduction);
        }
        let body = body.encode_to_vec();
        let length = u32::try_from(body.len()).expect("a hello is short").to_le_bytes();
        let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&length);
        bytes.extend_from_slice(&checksum(length, &body).to_le_bytes());
        bytes.extend_from_slice(&body);
        assert!(bytes.len() <= HELLO_BYTES_MAX);
        bytes
    }

    /// Decodes a hello at the beginning of `received`. Returns it with its length; the following bytes belong to
    /// the first frame. `None` means that more bytes are needed, at most [`HELLO_BYTES_MAX`] in total.
    ///
    /// # Errors
    /// [`HelloError::NotHello`] at the first byte that differs from the magic number, `BadLength`, `BadChecksum`,
    /// `Malformed`.
    pub fn decode(received: &[u8]) -> Result<Option<(Hello, usize)>, HelloError> {
        let begun = received.len().min(MAGIC.len());
        if received[..begun] != MAGIC[..begun] {
            return Err(HelloError::NotHello);
        }
        let Some((header, rest)) = received.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let length: [u8; 4] = header[4..8].try_into().expect("four bytes");
        let crc: [u8; 4] = header[8..12].try_into().expect("four bytes");
        let bytes = u32::from_le_bytes(length);
        if bytes == 0 || bytes as usize > BODY_BYTES_MAX {
            return Err(HelloError::BadLength { bytes });
        }
        let Some(body) = rest.get(..bytes as usize) else {
            return Ok(None);
        };
        if checksum(length, body) != u32::from_le_bytes(crc) {
            return Err(HelloError::BadChecksum);
        }
        Ok(Some((Hello::from_body(body)?, HEADER_BYTES + body.len())))
    }

    fn from_body(body: &[u8]) -> Result<Hello, HelloError> {
        let malformed = |what| HelloError::Malformed { what };
        let body = Body::decode(body).map_err(|_| malformed("its body cannot be decoded"))?;
        let introduction = body.introduction().map_err(malformed)?;
        let cluster = body.cluster_id.try_into().map_err(|_| malformed("a cluster id has 16 bytes"))?;
        if body.protocol_min > body.protocol_max {
            return Err(malformed("its protocol range is empty"));
        }
        if body.build.len() > BUILD_BYTES_MAX {
            return Err(malformed("its build text is too long"));
        }
        Ok(Hello {
            protocol_min: body.protocol_min,
            protocol_max: body.protocol_max,
            features: Features(body.features),
            cluster: ClusterId(cluster),
            node: NodeId(body.node_id),
            build: body.build,
            boot: body.boot_id,
            introduction,
        })
    }
}

/// Protocol and features of a connection between `ours` and `theirs`. Both sides compute the same result.
/// `expected` is the node that was called, or the one in the peer's certificate.
///
/// # Errors
/// [`HelloError`] `WrongCluster`, `WrongNode`, `NoCommonVersion`, in this order.
pub fn negotiate(ours: &Hello, theirs: &Hello, expected: NodeId) -> Result<Session, HelloError> {
    if theirs.cluster != ours.cluster {
        return Err(HelloError::WrongCluster { ours: ours.cluster, theirs: theirs.cluster });
    }
    if theirs.node != expected {
        return Err(HelloError::WrongNode { expected, got: theirs.node });
    }
    let protocol = ours.protocol_max.min(theirs.protocol_max);
    if protocol < ours.protocol_min.max(theirs.protocol_min) {
        return Err(HelloError::NoCommonVersion {
            ours: (ours.protocol_min, ours.protocol_max),
            theirs: (theirs.protocol_min, theirs.protocol_max),
        });
    }
    Ok(Session { protocol, features: ours.features & theirs.features })
}

fn checksum(length: [u8; 4], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&length);
    hasher.update(body);
    hasher.finalize()
}
