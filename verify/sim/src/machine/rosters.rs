//! Records that machines keep of each other's disks, with the same decisions as in servers. Two processes meet
//! once, as in a handshake, and exchange frames only if both accept the other's disk. A refused disk stays refused.
//! Only the operators of a world whose nodes change replace a disk.

use node::{Input, NodeConfig, Participation, Roster};
use storage::{OwnDisk, PeerRecords, own_disk::check_members};
use types::{DiskId, NodeId, StartHistory};
use wire::{Features, Hello};

use crate::{
    checks::invariants::CheckOutcome,
    machine::host::Host,
    world::{World, failure::Violation, plan::MS},
};

/// The identity stored on a disk, and what the disk records about other disks. Both are lost, copied and restored
/// with the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Labels {
    pub own: Option<OwnDisk>,
    pub records: Option<PeerRecords>,
}

impl Host {
    /// Returns the disk's record with one more start, and the roster of the new process. Once the cluster's nodes have
    /// changed, the roster also decides the node's replica ID and its founders.
    pub(crate) fn next_roster(&self, config: &mut NodeConfig, has_data: bool) -> (OwnDisk, Roster) {
        let own = match self.labels.own.clone() {
            Some(OwnDisk { starts, members }) => OwnDisk { starts: starts.next(self.boot), members },
            None => {
                let mut id = [0; 16];
                id[..8].copy_from_slice(&self.id.0.to_le_bytes());
                id[8..].copy_from_slice(&self.boot.to_le_bytes());
                let members = if self.join.is_some() { Vec::new() } else { config.founders.clone() };
                OwnDisk { starts: StartHistory::first(DiskId(id), self.boot), members }
            }
        };
        let roster = Roster::new(self.id, own.clone(), None, self.labels.records.clone(), has_data, false);
        let roster = roster.invited(self.join);
        #[cfg(feature = "planted")]
        let roster = roster.with(config.planted);
        if self.join.is_some() || roster.records().has_changed {
            (config.replica, config.founders) = (roster.replica(), roster.founders().to_vec());
        }
        (own, roster)
    }

    /// Records the start of a process on the disk.
    pub(crate) fn enrol(&mut self, now_us: u64, own: OwnDisk, mut roster: Roster) {
        if let Some(process) = &self.process {
            roster.follow(process.node.topology(), process.node.cluster_version());
        }
        (self.labels.own, self.replica) = (Some(own), roster.replica());
        self.roster = Some(roster);
        self.heed(now_us, Participation::Member);
    }

    /// Stores the roster's changes on the disk, and tells the node if its standing has changed.
    pub(super) fn heed(&mut self, now_us: u64, before: Participation) {
        let Some(roster) = &self.roster else { return };
        self.labels.records = Some(roster.records().clone());
        let (standing, now) = (roster.standing(), self.clock.now(now_us));
        if let Some(process) = self.process.as_mut().filter(|_| standing != before) {
            process.node.handle(now, Input::Standing(standing)).expect("it reads and writes nothing");
        }
    }

    /// Returns the hello that this machine's present or last process sends to a node.
    pub(super) fn hello(&self, to: NodeId) -> Option<Hello> {
        let introduction = self.roster.as_ref()?.introduce(to);
        Some(Hello {
            protocol_min: 1,
            protocol_max: 1,
            features: Features::NONE,
            cluster: types::ClusterId([0; 16]),
            node: self.id,
            build: String::new(),
            boot: introduction.starts.last().boot,
            introduction: Some(introduction),
        })
    }

    /// Whether another node remembers a start of this machine that this machine's disk does not know.
    fn contradicts(&self, other: &Host) -> bool {
        let known = other.labels.records.as_ref().and_then(|records| records.known.get(&self.id));
        known.is_some_and(|known| match &self.labels.own {
            Some(own) => own.starts.check(known).is_err(),
            None => true,
        })
    }
}

impl World {
    /// Returns the members in a node's configuration; `None` if the node refuses to start with them, after which the
    /// operator corrects the list.
    pub(crate) fn configured_members(&mut self, node: NodeId) -> Option<Vec<NodeId>> {
        let all = self.plan.founders();
        let host = &mut self.hosts[node.0 as usize];
        let edited = std::mem::take(&mut host.list_edited);
        // A new disk records whatever list it is first used with: the other nodes refuse it then.
        let Some(own) = host.labels.own.as_ref().filter(|_| edited) else { return Some(all) };
        let alone = vec![node];
        let checked = check_members(&own.members, &alone);
        #[cfg(feature = "planted")]
        if self.options.planted == Some(types::Planted::MembersNotCompared) {
            return Some(alone);
        }
        if checked.is_ok() {
            return Some(alone);
        }
        self.counts.add("edited_lists_refused", 1);
        None
    }

    /// Lets a new process exchange introductions with every founder that it can reach.
    pub(crate) fn meet_all(&mut self, node: NodeId) -> Result<(), Violation> {
        for other in (0..self.plan.nodes).map(NodeId).filter(|other| *other != node) {
            if !self.network.separates(node, other) {
                self.meet(node, other)?;
            }
        }
        Ok(())
    }

    /// Lets a process check the introduction of another node, which may admit its disk. Returns whether the other node
    /// is accepted.
    fn hears(&mut self, node: NodeId, hello: &Hello) -> Result<bool, Violation> {
        let (wall_ms, host) = (self.now(node).wall_ms, &mut self.hosts[node.0 as usize]);
        let Some(roster) = &mut host.roster else { return Ok(false) };
        let before = roster.standing();
        roster.set_wall_ms(wall_ms);
        let accepted = roster.check_peer(self.now_us / MS, hello.node, hello).is_ok();
        // An admitted disk is never an old copy, since only worlds with fixed nodes restore disks.
        if roster.records().admission.is_some() && !roster.records().refused_by.is_empty() {
            let message =
                format!("node {node} is admitted, and refused by {:?}", roster.records().refused_by);
            Err(Violation::liveness("moves_end", message)).unless_left_out()?;
        }
        let is_admitted = std::mem::replace(&mut host.replica, roster.replica()) != roster.replica();
        if let Some(admitted) = roster.admitted().filter(|_| is_admitted) {
            self.counts.add("disks_admitted", 1);
            self.input_or_stop(node, admitted)?;
        }
        self.hosts[node.0 as usize].heed(self.now_us, before);
        Ok(accepted)
    }

    /// Lets two processes exchange introductions, unless they have done so. Returns whether both accept each other,
    /// so that they exchange frames.
    pub(crate) fn meet(&mut self, one: NodeId, other: NodeId) -> Result<bool, Violation> {
        let pair = (one.min(other), one.max(other));
        let [first, second] = [pair.0, pair.1].map(|node| node.0 as usize);
        let boots = (self.hosts[first].boot, self.hosts[second].boot);
        if self.met.get(&pair) == Some(&boots) {
            return Ok(true);
        }
        if self.hosts[first].process.is_none() || self.hosts[second].process.is_none() {
            return Ok(false);
        }
        let Some(hello) = self.hosts[first].hello(pair.1) else { return Ok(false) };
        let there = self.hears(pair.1, &hello)?;
        let Some(hello) = self.hosts[second].hello(pair.0) else { return Ok(false) };
        let here = self.hears(pair.0, &hello)?;
        if there && here {
            self.met.insert(pair, boots);
        } else {
            self.counts.add("meetings_refused", 1);
        }
        Ok(there && here)
    }

    /// Whether all remaining nodes would reject a machine's disk. Such a machine may start at any time.
    pub(crate) fn is_recognized(&self, node: NodeId) -> bool {
        let host = &self.hosts[node.0 as usize];
        self.hosts.iter().filter(|other| other.id != node && !other.gone).all(|other| host.contradicts(other))
    }
}
