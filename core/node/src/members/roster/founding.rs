//! The first election of a cluster whose founders do not all run.
//!
//! An operator may let a founder without data take part although members are missing. The order must not outweigh a
//! member that runs, because the founder's disk may only have been emptied. The founder therefore first tries each
//! other member, and stays new while one of them answers for a cluster that exists.

use types::NodeId;
use wire::Introduction;

use super::Roster;

impl Roster {
    /// Whether the first election waits for an attempt to reach this peer.
    pub fn awaits(&self, peer: NodeId) -> bool {
        self.awaited.as_ref().is_some_and(|awaited| awaited.contains(&peer))
    }

    /// Notes that no address of a peer has answered with a hello. The [standing](Roster::standing) may change.
    pub fn on_absent(&mut self, peer: NodeId) {
        self.set_awaited(peer, false);
    }

    /// Notes a member's hello. A member objects if it knows the cluster, and this node cannot accept it.
    pub(super) fn on_answer(&mut self, peer: NodeId, said: Option<&Introduction>, is_accepted: bool) {
        let knows_cluster = said.is_some_and(|said| !said.is_new || said.has_met_cluster);
        if self.own.members.contains(&peer) {
            self.set_awaited(peer, knows_cluster && !is_accepted);
        }
    }

    fn set_awaited(&mut self, peer: NodeId, is_awaited: bool) {
        let Some(awaited) = &mut self.awaited else { return };
        match is_awaited {
            true => awaited.insert(peer),
            false => awaited.remove(&peer),
        };
        if awaited.is_empty() && !self.records.has_changed && self.records.refused_by.is_empty() {
            (self.awaited, self.has_begun) = (None, true);
        }
    }
}
