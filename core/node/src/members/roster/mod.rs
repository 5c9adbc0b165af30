//! Disks of the cluster's members. They decide whose connections are accepted, and whether this node may vote.
//!
//! A node that lost its disk, or runs on an old copy of it, has forgotten votes and acknowledgements. Each node
//! therefore remembers the disk and the last start of every peer. A peer on another disk, or on a disk that does not
//! know that start, is refused. The refused node stops taking part as soon as one peer has notified it, and is accepted
//! again once the others have recorded its disk (`quorate node replace`).
//!
//! Guarantee G-DISK: a node on an empty disk or an old copy never regains the right to vote that it had on its original
//! disk.
//!
//! A node without data takes part only once every other member has said that it is new as well, or knows this node's
//! disk. Nodes whose disks are not mounted therefore elect no leader of an empty cluster.
//!
//! Not promised: a copy that was made since the last start that a peer knows of is not recognized by that peer.

mod mismatch;
mod replacement;

use std::collections::{BTreeMap, BTreeSet};

use storage::{OwnDisk, PeerRecords};
use types::{KnownStart, NodeId, StartHistory, disk::Contradiction, versions};
use wire::{Hello, Introduction};

pub use crate::api::participation::Participation;
pub use mismatch::Mismatch;
pub use replacement::{DiskKnowledge, GroupReport, REFUSED_MS_MIN, Replacement, ReplacementError, Report};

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
}

/// The members' disks, as one node knows them.
#[derive(Debug)]
pub struct Roster {
    node: NodeId,
    own: OwnDisk,
    address: Option<String>,
    records: PeerRecords,
    /// Whether the disk had entries, votes or rows when the node started, or the node was configured not to wait.
    has_begun: bool,
    /// Members that have reported, since this node started, that they are new or know this disk.
    heard: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, PeerDisk>,
    #[cfg(feature = "planted")]
    planted: Option<raft_group::Planted>,
}

impl Roster {
    /// Roster of a node that starts. `records` are its stored records, if it has any. `has_data` is whether its log or
    /// state has anything. `first_election` lets it take part although members are missing.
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
        let peers = own.members.iter().filter(|member| **member != node);
        let peers = peers.map(|peer| {
            let known = records.known.get(peer).copied();
            (*peer, PeerDisk { known, ..PeerDisk::default() })
        });
        Roster {
            node,
            address,
            has_begun: has_data || first_election,
            heard: BTreeSet::new(),
            peers: peers.collect(),
            records,
            own,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// The same roster with a planted bug.
    #[cfg(feature = "planted")]
    pub fn with(self, planted: Option<raft_group::Planted>) -> Roster {
        Roster { planted, ..self }
    }

    /// Checks that a disk's history of starts includes the remembered start.
    fn check(&self, starts: &StartHistory, known: &KnownStart) -> Result<(), Contradiction> {
        match starts.check(known) {
            Err(Contradiction::OtherDisk)
                if types::has_bug!(self.planted == Some(raft_group::Planted::OtherDiskAccepted)) =>
            {
                Ok(())
            }
            Err(Contradiction::OldCopy)
                if types::has_bug!(self.planted == Some(raft_group::Planted::OldCopyAccepted)) =>
            {
                Ok(())
            }
            checked => checked,
        }
    }

    /// Whether a peer was configured with the same members. A peer that has too many members does not list them.
    fn has_our_members(&self, said: &Introduction) -> bool {
        types::planted!(if self.planted == Some(raft_group::Planted::MembersNotCompared) {
            return true;
        });
        said.members.is_empty() || said.members == self.own.members
    }

    /// This node's introduction to a peer.
    pub fn introduce(&self, to: NodeId) -> Introduction {
        Introduction {
            starts: self.own.starts.clone(),
            address: self.address.clone(),
            cluster_version: versions::NEWEST,
            members: self.own.members.clone(),
            is_new: self.is_new(),
            knows: self.records.known.get(&to).copied(),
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
            Err(mismatch) if mismatch.is_own() && said.is_some_and(|said| said.knows.is_some()) => {
                self.records.refused_by.insert(peer);
            }
            Err(_) => {}
        }
        let entry = self.peers.entry(peer).or_default();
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
        let Some(said) = said else {
            // The peer cannot report whether it is new.
            return if self.is_new() { Err(Mismatch::Silent { peer }) } else { Ok(()) };
        };
        if !self.has_our_members(said) {
            let (ours, theirs) = (self.own.members.clone(), said.members.clone());
            return Err(Mismatch::Members { peer, ours, theirs });
        }
        // Disks may still change while both nodes are new.
        let both_new = self.is_new() && said.is_new;
        let knows_us = match said.knows.as_ref().map(|known| self.check(&self.own.starts, known)) {
            Some(Ok(())) => true,
            Some(Err(Contradiction::OldCopy)) if !both_new => {
                return Err(Mismatch::OwnCopy { by: peer, node: self.node });
            }
            Some(Err(Contradiction::OtherDisk)) if !both_new => {
                return Err(Mismatch::OwnDisk { by: peer, node: self.node });
            }
            _ => false,
        };
        if self.is_new() && !said.is_new && !knows_us {
            return Err(Mismatch::OwnDisk { by: peer, node: self.node });
        }
        if !both_new {
            self.compare_disk(peer, said)?;
        }
        self.records.known.insert(peer, said.starts.last());
        if knows_us {
            self.records.refused_by.remove(&peer);
        }
        self.heard.insert(peer);
        let mut others = self.own.members.iter().filter(|member| **member != self.node);
        self.records.formed |= others.all(|member| self.heard.contains(member));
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
            (Some((_, since_ms)), Some(said)) => DiskKnowledge::Refused {
                start: said.starts.last(),
                is_new: said.is_new,
                for_ms: now_ms.saturating_sub(*since_ms),
            },
            (_, _) => known.map_or(DiskKnowledge::Nothing, DiskKnowledge::Accepted),
        }
    }

    /// Accepts a peer's replaced disk: this start, on an empty disk, is the peer's from now on. Call it only after
    /// [`Replacement::check`].
    pub fn accept(&mut self, peer: NodeId, start: KnownStart) {
        self.records.known.insert(peer, start);
        if let Some(disk) = self.peers.get_mut(&peer) {
            (disk.known, disk.mismatch) = (Some(start), None);
        }
    }

    /// Whether this node has no data, and has not learned that the cluster has formed.
    fn is_new(&self) -> bool {
        !self.records.formed && !self.has_begun
    }

    /// Whether this node takes part.
    pub fn standing(&self) -> Participation {
        if !self.records.refused_by.is_empty() {
            Participation::Refused
        } else if self.is_new()
            && !types::has_bug!(self.planted == Some(raft_group::Planted::EmptyVotesAtOnce))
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

    /// The other members.
    pub fn peers(&self) -> &BTreeMap<NodeId, PeerDisk> {
        &self.peers
    }

    /// Why this node does not take part, if a peer or its own state says so.
    pub fn refusal(&self) -> Option<String> {
        let mismatches = self.peers.values().filter_map(|peer| Some(&peer.mismatch.as_ref()?.0));
        let own = mismatches.filter(|mismatch| mismatch.is_own()).map(ToString::to_string).next();
        let by = self.records.refused_by.first();
        own.or_else(|| Some(Mismatch::OwnCopy { by: *by?, node: self.node }.to_string()))
    }
}
