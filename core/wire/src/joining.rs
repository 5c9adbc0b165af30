//! The parts of a [hello](crate::hello) by which a node joins a cluster, or learns that it was removed. The hellos of a
//! cluster whose nodes have never changed have none of them.

use types::{DiskId, ReplicaId};

/// The invitation that a join token names.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct InvitationClaim {
    /// The invitation's random number.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// A revision of the topology that has the invitation. A member with an earlier revision cannot judge the claim.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
}

/// An invitation that no disk has used.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct OpenInvitation {
    /// The invitation's random number; 0 if it needs no token.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// Whether the invitation has expired, by the sender's clock.
    #[prost(bool, tag = "2")]
    pub is_expired: bool,
}

impl OpenInvitation {
    /// Whether the invitation is meant for a node with this claim. A node without a token needs only its certificate.
    pub fn is_for(&self, claim: Option<InvitationClaim>) -> bool {
        self.id == 0 || claim.is_none_or(|claim| claim.id == self.id)
    }
}

/// The part of the sender's topology that concerns the receiver's node number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopologyExcerpt {
    /// Revision of the topology.
    pub revision: u64,
    /// The cluster's version, which a new node must support.
    pub cluster_version: u32,
    /// The ID for the next disk that is bound. A lower ID that is not bound was removed.
    pub next_replica: ReplicaId,
    /// The replica that is bound under the receiver's number.
    pub replica: Option<ReplicaId>,
    /// That replica's disk, unless it is a founder's.
    pub disk: Option<DiskId>,
    /// The invitation under the receiver's number.
    pub invitation: Option<OpenInvitation>,
}

/// An encoded [`TopologyExcerpt`]. Field numbers are never reused.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ExcerptBody {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(uint32, tag = "2")]
    cluster_version: u32,
    #[prost(uint64, tag = "3")]
    next_replica: u64,
    #[prost(uint64, tag = "4")]
    replica: u64,
    #[prost(bytes = "vec", tag = "5")]
    disk_id: Vec<u8>,
    #[prost(message, optional, tag = "6")]
    invitation: Option<OpenInvitation>,
}

impl ExcerptBody {
    pub(crate) fn of(excerpt: &TopologyExcerpt) -> ExcerptBody {
        ExcerptBody {
            revision: excerpt.revision,
            cluster_version: excerpt.cluster_version,
            next_replica: excerpt.next_replica.0,
            replica: excerpt.replica.map_or(0, |replica| replica.0),
            disk_id: excerpt.disk.map(|disk| disk.0.to_vec()).unwrap_or_default(),
            invitation: excerpt.invitation,
        }
    }

    pub(crate) fn excerpt(&self) -> Result<TopologyExcerpt, &'static str> {
        let disk = match self.disk_id.as_slice() {
            [] => None,
            id => Some(DiskId(id.try_into().map_err(|_| "a disk id has 16 bytes")?)),
        };
        Ok(TopologyExcerpt {
            revision: self.revision,
            cluster_version: self.cluster_version,
            next_replica: ReplicaId(self.next_replica),
            replica: (self.replica != 0).then_some(ReplicaId(self.replica)),
            disk,
            invitation: self.invitation,
        })
    }
}
