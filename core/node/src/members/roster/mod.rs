//! Disks of the cluster's members. They decide whose connections are accepted, and whether this node may vote.
//!
//! A node that lost its disk, or runs on an old copy of it, has forgotten votes and acknowledgements. Each node
//! therefore remembers the disk and the last start of every peer. A peer on another disk, or on a disk that does not
//! know that start, is refused. The refused node stops taking part as soon as one peer has notified it, and returns
//! only on an empty disk, which the cluster admits (`quorate node replace`).
//!
//! Guarantee G-DISK: a node on an empty disk or an old copy never regains the right to vote that it had on its original
//! disk.
//!
//! A node without data takes part only once every other member has said that it is new as well, or knows this node's
//! disk. Nodes whose disks are not mounted therefore elect no leader of an empty cluster. A new node that has met the
//! cluster tells the other new nodes. An operator can excuse members that do not answer (`founding`).
//!
//! Any other disk is admitted under a new replica ID (`admission`). A node that is configured to join never founds a
//! cluster.
//!
//! A running node also *marks* its disk: it records a further start with the same boot ID, and then tells its peers.
//!
//! Not promised: a copy that was made since the last start or mark that a peer knows of is not recognized by that peer. If all
//! founders lose their disks, they form a second cluster unless a later node reaches them first. A later node and a
//! founder then refuse each other. The node has learned the founders' disks at its admission.

mod admission;
mod founding;
mod mismatch;
mod replacement;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use storage::{OwnDisk, PeerRecords};
use types::{KnownStart, NodeId, ReplicaId, StartHistory, Topology, disk::Contradiction, versions};
use wire::{Hello, Introduction, joining::InvitationClaim};

pub use crate::api::participation::Participation;
pub use admission::TOKEN_REFUSED_MS_MIN;
pub use mismatch::Mismatch;
pub use replacement::{DiskKnowledge, GroupReport, ReplacementError, Report};

/// Number of peers beyond which the roster keeps no refused hello of a further node.
const PEERS_MAX: usize = 2 * types::limits::NODES_MAX;

/// One peer's disk, as this node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerDisk {
    /// The last start that was accepted.
    pub known: Option<KnownStart>,
    /// Why the peer is refused now, or refuses this node, and since when.
    pub mismatch: Option<(Mismatch, u64)>,
    /// The peer's last introduction.
    pub said: Option<Introduction>,
    /// The release that the peer last reported.
    pub release: Option<String>,
    /// The address in the peer's last hello, unless that hello showed a fault of the peer or was an applicant's.
    pub address: Option<String>,
}

/// The members' disks, as one node knows them.
#[derive(Debug)]
pub struct Roster {
    node: NodeId,
    own: OwnDisk,
    address: Option<String>,
    records: PeerRecords,
    /// Whether the disk had entries, votes or rows when the node started, or the node may hold a first election.
    has_begun: bool,
    /// The members that keep this node from a first election; `None` unless it waits for such an election.
    awaited: Option<BTreeSet<NodeId>>,
    /// Members that have reported, since this node started, that they are new or know this disk.
    heard: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, PeerDisk>,
    topology: Arc<Topology>,
    cluster_version: u32,
    wall_ms: u64,
    /// The invitation in this node's join token.
    claim: Option<InvitationClaim>,
    #[cfg(feature = "planted")]
    planted: Option<types::Planted>,
}

impl Roster {
    /// Roster of a node that starts. `records` are its stored records, if it has any. `has_data` is whether its log or
    /// state has anything. `first_election` lets it take part once each other member has agreed or is
    /// [absent](Roster::on_absent). A disk without members waits to be admitted.
    pub fn new(
        node: NodeId,
        own: OwnDisk,
        address: Option<String>,
        records: Option<PeerRecords>,
        has_data: bool,
        first_election: bool,
    ) -> Roster {
        // Directories of earlier releases have no records.
        let mut records = records.unwrap_or(PeerRecords { formed: has_data, ..PeerRecords::default() });
        records.formed |= own.members == [node];
        let others = own.members.iter().copied().filter(|member| *member != node);
        let mut roster = Roster {
            node,
            address,
            has_begun: has_data,
            awaited: (first_election && !own.members.is_empty() && !has_data && !records.formed)
                .then(|| others.collect()),
            heard: BTreeSet::new(),
            peers: BTreeMap::new(),
            topology: Arc::new(Topology::founding(own.founders(&records))),
            cluster_version: versions::FLOOR,
            wall_ms: 0,
            claim: None,
            records,
            own,
            #[cfg(feature = "planted")]
            planted: None,
        };
        roster.list_peers();
        roster
    }

    /// The same roster with a planted bug.
    #[cfg(feature = "planted")]
    pub fn with(mut self, planted: Option<types::Planted>) -> Roster {
        if planted == Some(types::Planted::FirstNodeFoundsAgain)
            && self.replica() == ReplicaId::UNADMITTED
            && self.node == NodeId(0)
        {
            (self.own.members, self.records.formed) = (vec![self.node], true);
            self.topology = Arc::new(Topology::founding(&self.own.members));
        }
        Roster { planted, ..self }
    }

    /// Checks that a disk's history of starts includes the remembered start.
    fn check(&self, starts: &StartHistory, known: &KnownStart) -> Result<(), Contradiction> {
        match starts.check(known) {
            Err(Contradiction::OtherDisk)
                if types::has_bug!(self.planted == Some(types::Planted::OtherDiskAccepted)) =>
            {
                Ok(())
            }
            Err(Contradiction::OldCopy)
                if types::has_bug!(self.planted == Some(types::Planted::OldCopyAccepted)) =>
            {
                Ok(())
            }
            checked => checked,
        }
    }

    /// Whether a peer has the same founders. A peer that has too many members does not list them.
    fn has_our_members(&self, said: &Introduction) -> bool {
        types::planted!(if self.planted == Some(types::Planted::MembersNotCompared) {
            return true;
        });
        said.members.is_empty() || said.members == self.founders()
    }

    /// This node's introduction to a peer.
    pub fn introduce(&self, to: NodeId) -> Introduction {
        let is_founder = self.records.admission.is_none() && !self.own.members.is_empty();
        let recorded = || self.topology.nodes.get(&self.node)?.addresses.peer.clone();
        Introduction {
            starts: self.own.starts.clone(),
            address: self.address.clone().or_else(recorded),
            cluster_version: versions::NEWEST,
            members: self.founders().to_vec(),
            is_new: self.is_new(),
            knows: self.records.known.get(&to).copied(),
            replica: (!is_founder).then(|| self.replica()),
            invitation: self.claim.filter(|_| self.is_new()),
            topology: self.excerpt(to),
            founder_starts: self.founder_starts(to),
            has_met_cluster: self.is_new() && self.records.has_changed,
        }
    }

    /// Checks and records a peer's introduction. Changes of [`Roster::records`] must be durable before anything is sent
    /// to the peer or accepted from it, and before [`Roster::standing`] is acted upon.
    ///
    /// # Errors
    /// Why no message may be exchanged with it.
    pub fn check_peer(&mut self, now_ms: u64, peer: NodeId, hello: &Hello) -> Result<(), Mismatch> {
        let said = hello.introduction.as_ref();
        let result = self.compare(peer, said);
        match &result {
            Ok(()) => {}
            // A peer that knows nothing of this node may have only just started, so the next hello decides.
            Err(Mismatch::OwnDisk { .. } | Mismatch::OwnCopy { .. } | Mismatch::OwnFounding { .. })
                if said.is_some_and(|said| said.knows.is_some()) =>
            {
                self.records.refused_by.insert(peer);
            }
            Err(_) => {}
        }
        self.on_answer(peer, said, result.is_ok());
        let is_listed = self.peers.contains_key(&peer) || self.topology.invitations.contains_key(&peer);
        let is_kept = match &result {
            Ok(()) => true,
            Err(Mismatch::PeerRemoved { .. } | Mismatch::Stranger { .. }) => false,
            Err(mismatch) => is_listed || (mismatch.is_own() && self.peers.len() < PEERS_MAX),
        };
        if !is_kept {
            return result;
        }
        let entry = self.peers.entry(peer).or_default();
        if result.as_ref().err().is_none_or(Mismatch::is_own) {
            entry.address = said.and_then(|said| said.address.clone());
        }
        entry.known = self.records.known.get(&peer).copied();
        entry.said = said.cloned();
        entry.release = Some(hello.build.clone());
        entry.mismatch = result.clone().err().map(|mismatch| match entry.mismatch.take() {
            Some((before, since_ms)) if before == mismatch => (before, since_ms),
            _ => (mismatch, now_ms),
        });
        result
    }

    fn compare(&mut self, peer: NodeId, said: Option<&Introduction>) -> Result<(), Mismatch> {
        // The holder of such a certificate can write any hello.
        if self.topology.is_retired(peer) {
            return Err(Mismatch::PeerRemoved { peer });
        }
        let Some(said) = said.filter(|said| said.cluster_version >= versions::FLOOR) else {
            return Err(Mismatch::BelowFloor { peer });
        };
        if self.is_new() {
            self.apply_to(peer, said)?;
        }
        if said.is_new {
            self.check_new_peer(peer, said)?;
        }
        if self.is_new() && said.has_met_cluster {
            self.heard.remove(&peer);
            return Err(Mismatch::Founded { by: peer, node: self.node });
        }
        if !self.has_our_members(said) {
            let (ours, theirs) = (self.founders().to_vec(), said.members.clone());
            return Err(Mismatch::Members { peer, ours, theirs });
        }
        self.check_peer_founding(peer, said)?;
        self.check_own_place(peer, said)?;
        self.check_own_founding(peer, said)?;
        self.check_peer_place(peer, said)?;
        // The records of a lagging node are about the disk that had this number before.
        let excuses_lag = !types::has_bug!(self.planted == Some(types::Planted::LaggingPeerRefusesNewDisk));
        let is_admitted = self.records.admission.is_some() && excuses_lag;
        let is_successor = said.replica > self.records.replicas.get(&peer).copied() && excuses_lag;
        // Disks may still change while both nodes are new.
        let both_new = self.is_new() && said.is_new;
        let knows_us = match said.knows.as_ref().map(|known| self.check(&self.own.starts, known)) {
            Some(Ok(())) => true,
            Some(Err(Contradiction::OldCopy)) if !both_new => {
                return Err(Mismatch::OwnCopy { by: peer, node: self.node });
            }
            Some(Err(Contradiction::OtherDisk)) if !both_new && !is_admitted => {
                return Err(Mismatch::OwnDisk { by: peer, node: self.node });
            }
            _ => false,
        };
        if self.is_new() && !said.is_new && !knows_us {
            return Err(Mismatch::OwnDisk { by: peer, node: self.node });
        }
        if !both_new && !is_successor {
            self.compare_disk(peer, said)?;
        }
        self.records.known.insert(peer, said.starts.last());
        if let Some(replica) = said.replica {
            self.records.replicas.insert(peer, replica);
            self.records.has_changed = true;
        }
        if knows_us {
            self.records.refused_by.remove(&peer);
        }
        self.heard.insert(peer);
        let mut others = self.own.members.iter().filter(|member| **member != self.node);
        self.records.formed |= !self.records.has_changed && others.all(|member| self.heard.contains(member));
        Ok(())
    }

    fn compare_disk(&self, peer: NodeId, said: &Introduction) -> Result<(), Mismatch> {
        match self.records.known.get(&peer).map(|known| self.check(&said.starts, known)) {
            Some(Err(Contradiction::OtherDisk)) => Err(Mismatch::PeerDisk { peer }),
            Some(Err(Contradiction::OldCopy)) => Err(Mismatch::PeerCopy { peer }),
            Some(Ok(())) => Ok(()),
            // An existing cluster knows the disks of all its founding members.
            None if said.is_new && self.records.formed => Err(Mismatch::PeerDisk { peer }),
            None => Ok(()),
        }
    }

    /// This node's knowledge of a peer whose disk is to be replaced.
    pub fn seen(&self, now_ms: u64, peer: NodeId) -> DiskKnowledge {
        let Some(PeerDisk { known, mismatch, said, .. }) = self.peers.get(&peer) else {
            return DiskKnowledge::Nothing;
        };
        match (mismatch, said) {
            (Some((Mismatch::Members { .. }, _)), _) => DiskKnowledge::OtherMembers,
            (Some((Mismatch::PeerUnrecovered { .. }, _)), _) => DiskKnowledge::Unrecovered,
            (Some((_, since_ms)), Some(said)) => DiskKnowledge::Refused {
                start: said.starts.last(),
                is_new: said.is_new,
                for_ms: now_ms.saturating_sub(*since_ms),
            },
            (_, _) => known.map_or(DiskKnowledge::Nothing, DiskKnowledge::Accepted),
        }
    }

    /// This node's record of its disk, if the disk may get a mark.
    pub fn markable_disk(&self) -> Option<OwnDisk> {
        (self.standing() == Participation::Member).then(|| self.own.clone())
    }

    /// Continues with a record that has a further mark. The record must be durable.
    pub fn on_own_mark(&mut self, own: OwnDisk) {
        self.own = own;
    }

    /// Records a mark of a peer's accepted start. A disk without that mark is an old copy from now on.
    pub fn on_mark(&mut self, peer: NodeId, mark: KnownStart) {
        let is_earlier = |known: &KnownStart| {
            (known.disk, known.boot) == (mark.disk, mark.boot) && known.count < mark.count
        };
        if self.records.known.get(&peer).is_some_and(is_earlier) {
            self.records.known.insert(peer, mark);
            self.peers.entry(peer).or_default().known = Some(mark);
        }
    }

    /// Whether this node has no data, and has not learned that the cluster has formed.
    pub fn is_new(&self) -> bool {
        !self.records.formed && !self.has_begun
    }

    /// Whether this node takes part.
    pub fn standing(&self) -> Participation {
        if !self.records.refused_by.is_empty() || self.records.is_removed {
            Participation::Refused
        } else if self.replica() == ReplicaId::UNADMITTED
            || (self.is_new() && !types::has_bug!(self.planted == Some(types::Planted::EmptyVotesAtOnce)))
        {
            Participation::Waiting
        } else {
            Participation::Member
        }
    }

    /// Records that must be durable.
    pub fn records(&self) -> &PeerRecords {
        &self.records
    }

    /// This node's starts on its disk.
    pub fn starts(&self) -> &StartHistory {
        &self.own.starts
    }

    /// Where the others reach this node, as it is configured.
    pub fn address(&self) -> Option<&str> {
        self.address.as_deref()
    }

    /// The other members, and the nodes whose hellos concern an admission.
    pub fn peers(&self) -> &BTreeMap<NodeId, PeerDisk> {
        &self.peers
    }

    /// Why this node does not take part, if a peer or its own state says so.
    pub fn refusal(&self) -> Option<String> {
        if self.records.is_removed {
            return Some(Mismatch::Removed { node: self.node }.to_string());
        }
        let mismatches = self.peers.values().filter_map(|peer| Some(&peer.mismatch.as_ref()?.0));
        let own = mismatches.filter(|mismatch| mismatch.is_own()).map(ToString::to_string).next();
        let by = self.records.refused_by.first();
        own.or_else(|| Some(Mismatch::OwnCopy { by: *by?, node: self.node }.to_string()))
    }
}
