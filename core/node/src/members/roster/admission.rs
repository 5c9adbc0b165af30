//! The roster's part in changes of the topology: it admits this node, finds applicants, and recognizes removed nodes.
//!
//! A hello carries the [excerpt](TopologyExcerpt) of the sender's topology that concerns the receiver, and the receiver
//! draws the conclusion. Bindings and removals are committed facts, so a single peer's hello proves them, however far
//! that peer lags.

use std::{collections::BTreeMap, sync::Arc};

use storage::peer_records::Admission;
use types::{
    KnownStart, NodeId, Replica, ReplicaId, Topology, disk::Contradiction, topology::Stage, versions,
};
use wire::{
    Hello, Introduction,
    joining::{InvitationClaim, OpenInvitation, TopologyExcerpt},
};

use super::{Mismatch, Participation, Roster};
use crate::api::Input;

/// Time for which a refusal of this node's token must last until the node exits, in milliseconds. A member with a newer
/// topology can overrule the refusal meanwhile.
pub const TOKEN_REFUSED_MS_MIN: u64 = 2_000;

impl Roster {
    /// The same roster for a node that was started with a join token.
    pub fn invited(self, claim: Option<InvitationClaim>) -> Roster {
        Roster { claim: claim.filter(|claim| claim.id != 0), ..self }
    }

    /// The ID of this node's replicas, for [`NodeConfig`](crate::NodeConfig).
    pub fn replica(&self) -> ReplicaId {
        self.own.replica(self.node, &self.records)
    }

    /// The nodes that founded the cluster, for [`NodeConfig`](crate::NodeConfig).
    pub fn founders(&self) -> &[NodeId] {
        self.own.founders(&self.records)
    }

    /// Follows the node's topology, unless the roster knows a newer one. Changes of [`Roster::records`] must be made
    /// durable, and connections that [`Roster::is_outdated`] names must be closed.
    pub fn follow(&mut self, topology: &Arc<Topology>, cluster_version: u32) {
        self.cluster_version = cluster_version;
        if topology.revision <= self.topology.revision {
            return;
        }
        self.topology = topology.clone();
        self.records.has_changed = true;
        self.records.is_removed |= topology.is_removed(Replica { node: self.node, id: self.replica() });
        let replicas = &mut self.records.replicas;
        let recorded = |node: NodeId| replicas.get(&node).copied().unwrap_or(ReplicaId::of_founder(node));
        self.records.known.retain(|&node, _| !topology.is_removed(Replica { node, id: recorded(node) }));
        replicas.retain(|node, _| self.records.known.contains_key(node));
        self.peers.retain(|node, peer| {
            peer.known = self.records.known.get(node).copied();
            peer.known.is_some()
                || topology.nodes.contains_key(node)
                || topology.invitations.contains_key(node)
        });
        self.list_peers();
    }

    /// Sets the time by which invitations expire, in milliseconds since the Unix epoch.
    pub fn set_wall_ms(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
    }

    /// The topology that the roster follows.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// The nodes to dial, with the addresses in the topology and in their hellos. They are the bound nodes, the invited
    /// nodes, and the accepted peers that are newer than the topology. A [new](Roster::is_new) node also dials the
    /// nodes of its configuration.
    pub fn contacts(&self) -> BTreeMap<NodeId, Vec<String>> {
        let bound = self.topology.nodes.iter().map(|(node, record)| (node, &record.addresses.peer));
        let invited = self.topology.invitations.iter().map(|(node, open)| (node, &open.addresses.peer));
        let met = self.peers.iter().map(|(node, peer)| (node, &peer.address));
        let mut contacts: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
        for (node, address) in invited.chain(bound).chain(met).filter(|(node, _)| **node != self.node) {
            let addresses = contacts.entry(*node).or_default();
            if let Some(address) = address.as_ref().filter(|address| !addresses.contains(address)) {
                addresses.push(address.clone());
            }
        }
        contacts
    }

    /// Whether the sender of a hello was removed, or another disk has its number now.
    pub fn is_outdated(&self, hello: &Hello) -> bool {
        self.topology.is_retired(hello.node)
            || hello.introduction.as_ref().is_some_and(|said| self.is_superseded(hello.node, said))
    }

    /// The input that binds the disk of a hello's sender, if the sender is invited. Call it only for a connection that
    /// this node has dialled, so that no disk is bound which the members cannot reach.
    pub fn applicant(&self, hello: &Hello) -> Option<Input> {
        let (node, said) = (hello.node, hello.introduction.as_ref()?);
        let open =
            self.open_invitation(node).filter(|open| !open.is_expired && open.is_for(said.invitation))?;
        let can_join = said.is_new && said.cluster_version >= self.cluster_version;
        let can_bind = self.standing() == Participation::Member && !self.topology.nodes.contains_key(&node);
        (can_join && can_bind).then(|| Input::Applicant {
            node,
            disk: said.starts.disk(),
            invitation: open.id,
        })
    }

    /// The input that gives the node its replica ID, once the disk is admitted. The node needs it after the
    /// [records](Roster::records) are durable, and before its new [standing](Roster::standing).
    pub fn admitted(&self) -> Option<Input> {
        let Admission { replica, founders } = self.records.admission.clone()?;
        Some(Input::Admitted { replica, founders })
    }

    /// Why the process must exit: this node was removed, or cannot join with its token or its release.
    pub fn exit_reason(&self, now_ms: u64) -> Option<Mismatch> {
        if self.records.is_removed {
            return Some(Mismatch::Removed { node: self.node });
        }
        let revisions =
            self.peers.values().filter_map(|peer| Some((peer.said.as_ref()?.topology?.revision, peer)));
        let newest = revisions.clone().map(|(revision, _)| revision).max()?;
        let mut mismatches = revisions
            .filter(|(revision, _)| *revision == newest)
            .filter_map(|(_, peer)| peer.mismatch.as_ref());
        let lasts = |since_ms: u64| now_ms.saturating_sub(since_ms) >= TOKEN_REFUSED_MS_MIN;
        let found = mismatches.find(|(mismatch, since_ms)| mismatch.is_final() && lasts(*since_ms));
        found.map(|(mismatch, _)| mismatch.clone())
    }

    /// Gives every bound node an entry among the peers.
    pub(super) fn list_peers(&mut self) {
        for node in self.topology.peers_of(self.node).chain(self.records.replicas.keys().copied()) {
            self.peers.entry(node).or_default().known = self.records.known.get(&node).copied();
        }
    }

    fn open_invitation(&self, node: NodeId) -> Option<OpenInvitation> {
        let open = self.topology.invitations.get(&node)?;
        Some(OpenInvitation { id: open.id, is_expired: open.ends_ms <= self.wall_ms })
    }

    pub(super) fn excerpt(&self, to: NodeId) -> Option<TopologyExcerpt> {
        let record = self.topology.nodes.get(&to);
        (self.topology.revision > 0).then(|| TopologyExcerpt {
            revision: self.topology.revision,
            cluster_version: self.cluster_version,
            next_replica: self.topology.next_replica,
            replica: record.map(|record| record.replica),
            disk: record.and_then(|record| record.disk),
            invitation: self.open_invitation(to),
        })
    }

    /// The founders' disks, for an admitted node. That node may never meet a founder's first disk, and would then
    /// accept the founder of a second cluster.
    pub(super) fn founder_starts(&self, to: NodeId) -> Vec<(NodeId, KnownStart)> {
        if self.topology.nodes.get(&to).is_none_or(|record| record.disk.is_none()) {
            return Vec::new();
        }
        let start_of = |node: NodeId| match node == self.node {
            true => Some(self.own.starts.last()),
            false => {
                self.records.known.get(&node).copied().filter(|_| !self.records.replicas.contains_key(&node))
            }
        };
        let founders = self.topology.nodes.iter().filter(|(_, record)| record.disk.is_none());
        founders.filter_map(|(node, _)| Some((*node, start_of(*node)?))).collect()
    }

    /// Decides whether this node, which has no data, is a member. Nothing is decided among founders without a topology.
    pub(super) fn apply_to(&mut self, by: NodeId, said: &Introduction) -> Result<(), Mismatch> {
        let node = self.node;
        let is_unadmitted = self.replica() == ReplicaId::UNADMITTED;
        let Some(excerpt) = said.topology else {
            return if is_unadmitted { Err(Mismatch::NotInvited { by, node }) } else { Ok(()) };
        };
        // The founders must not form the cluster a second time.
        self.records.has_changed = true;
        if excerpt.cluster_version > versions::NEWEST {
            return Err(Mismatch::OwnRelease { required: excerpt.cluster_version });
        }
        let remembered = said.knows.map(|known| self.check(&self.own.starts, &known));
        if remembered == Some(Err(Contradiction::OldCopy)) {
            return Err(Mismatch::OwnCopy { by, node });
        }
        let is_own_disk = excerpt.disk == Some(self.own.starts.disk()) && !said.members.is_empty();
        if let Some(replica) = excerpt.replica.filter(|_| is_own_disk) {
            self.admit(Admission { replica, founders: said.members.clone() }, &said.founder_starts);
            return Ok(());
        }
        if excerpt.replica == Some(self.replica()) && excerpt.disk.is_none() && remembered == Some(Ok(())) {
            // The cluster has formed with this disk, and some founders may be gone.
            self.records.formed = true;
            return Ok(());
        }
        let open = excerpt.invitation.filter(|open| open.is_for(self.claim));
        let is_judged = self.claim.is_some_and(|claim| claim.revision <= excerpt.revision);
        Err(match (open, excerpt.replica) {
            (Some(open), _) if !open.is_expired => Mismatch::Invited { node },
            (Some(open), _) if is_judged && open.id != 0 => Mismatch::TokenExpired { node },
            (None, Some(_)) if is_judged => Mismatch::TokenUsed { node },
            (None, None) if is_judged => Mismatch::TokenUnknown { node },
            (_, Some(_)) => Mismatch::OwnDisk { by, node },
            (_, None) => Mismatch::NotInvited { by, node },
        })
    }

    fn admit(&mut self, admission: Admission, founder_starts: &[(NodeId, KnownStart)]) {
        self.topology = Arc::new(Topology::founding(&admission.founders));
        self.records.admission = Some(admission);
        self.records.formed = true;
        // The earlier records and refusals belong to a founder that this node is not.
        self.records.known = founder_starts.iter().copied().collect();
        self.records.refused_by.clear();
        self.peers.clear();
        self.list_peers();
    }

    /// Refuses a founder that has begun a second cluster on another disk. Its topology says nothing about this node.
    pub(super) fn check_peer_founding(&self, peer: NodeId, said: &Introduction) -> Result<(), Mismatch> {
        let has_founded = !said.is_new && said.replica.is_none();
        let known = self.records.known.get(&peer).filter(|_| !self.records.replicas.contains_key(&peer));
        let is_other_disk =
            known.is_some_and(|known| self.check(&said.starts, known) == Err(Contradiction::OtherDisk));
        if has_founded && is_other_disk && self.records.admission.is_some() {
            return Err(Mismatch::PeerFounding { peer });
        }
        Ok(())
    }

    /// The other side of [`Roster::check_peer_founding`].
    pub(super) fn check_own_founding(&self, by: NodeId, said: &Introduction) -> Result<(), Mismatch> {
        let has_founded = !self.is_new() && self.records.admission.is_none();
        let is_other_disk = said
            .knows
            .is_some_and(|known| self.check(&self.own.starts, &known) == Err(Contradiction::OtherDisk));
        if has_founded && is_other_disk && said.replica.is_some() {
            return Err(Mismatch::OwnFounding { by });
        }
        Ok(())
    }

    /// Records that this node was removed, if the peer's topology says so. A removed peer is not believed, because it
    /// may be a founder of a second cluster.
    pub(super) fn check_own_place(&mut self, peer: NodeId, said: &Introduction) -> Result<(), Mismatch> {
        let own = self.replica();
        let lacks_own = |excerpt: TopologyExcerpt| own < excerpt.next_replica && excerpt.replica != Some(own);
        self.records.is_removed |= said.topology.is_some_and(lacks_own) && !self.is_superseded(peer, said);
        if self.records.is_removed { Err(Mismatch::Removed { node: self.node }) } else { Ok(()) }
    }

    /// Refuses a peer without data that has to be admitted first. Only a founder needs no admission: before the first
    /// change, or on the disk that this node knows.
    pub(super) fn check_new_peer(&self, peer: NodeId, said: &Introduction) -> Result<(), Mismatch> {
        let (disk, record) = (said.starts.disk(), self.topology.nodes.get(&peer));
        let is_known = record.is_some_and(|record| record.disk.is_none())
            && self.records.known.get(&peer).is_some_and(|known| known.disk == disk);
        if said.replica.is_none() && (is_known || !self.records.has_changed) {
            return Ok(());
        }
        let is_invited = self.open_invitation(peer).is_some_and(|open| open.is_for(said.invitation));
        Err(if said.cluster_version < self.cluster_version {
            Mismatch::PeerRelease { peer, required: self.cluster_version }
        } else if is_invited || record.is_some_and(|record| record.disk == Some(disk)) {
            Mismatch::Applicant { peer }
        } else if record.is_some() {
            Mismatch::PeerDisk { peer }
        } else {
            Mismatch::Stranger { peer }
        })
    }

    /// Refuses a peer that is neither bound in this node's topology, nor newer than that topology.
    pub(super) fn check_peer_place(&self, peer: NodeId, said: &Introduction) -> Result<(), Mismatch> {
        if said.replica.is_none() && !self.founders().contains(&peer) {
            return Err(Mismatch::Stranger { peer });
        }
        if self.is_superseded(peer, said) {
            return Err(Mismatch::PeerRemoved { peer });
        }
        // Such a survivor would take its old log for a part of the recovered history.
        let replica = Replica { node: peer, id: said.replica.unwrap_or(ReplicaId::of_founder(peer)) };
        let revision = Some(said.topology.map_or(0, |excerpt| excerpt.revision));
        let is_missed = |stage: &Stage| {
            stage.is_recovery && stage.replicas.contains(&replica) && revision < stage.from_revision
        };
        if self.topology.stages.iter().any(is_missed) {
            return Err(Mismatch::PeerUnrecovered { peer });
        }
        let record = self.topology.nodes.get(&peer).filter(|record| Some(record.replica) == said.replica);
        let is_other_disk =
            record.and_then(|record| record.disk).is_some_and(|disk| disk != said.starts.disk());
        if is_other_disk || said.replica == Some(ReplicaId::UNADMITTED) {
            return Err(Mismatch::PeerDisk { peer });
        }
        Ok(())
    }

    /// A number is bound again only after its earlier replica is removed, so a later ID proves that removal.
    fn is_superseded(&self, peer: NodeId, said: &Introduction) -> bool {
        let replica = Replica { node: peer, id: said.replica.unwrap_or(ReplicaId::of_founder(peer)) };
        self.topology.is_removed(replica) || said.replica < self.records.replicas.get(&peer).copied()
    }
}
