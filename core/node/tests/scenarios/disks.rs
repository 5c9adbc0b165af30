//! Members that meet each other on new, lost and copied disks, and with different lists of members.

use std::sync::Arc;

use node::{Mismatch, Participation, Roster, roster::DiskKnowledge};
use storage::{OwnDisk, PeerRecords, peer_records::Admission};
use types::{ClusterId, DiskId, NodeId, ReplicaId, StartHistory, versions};
use wire::{Features, Hello};

/// A machine: its disk's identity and records, and its running process.
struct Machine {
    id: NodeId,
    members: Vec<NodeId>,
    disk: Option<(OwnDisk, PeerRecords)>,
    has_data: bool,
    roster: Option<Roster>,
}

/// Machines, and the number of the last start of any.
struct Machines {
    all: Vec<Machine>,
    boots: u64,
    #[cfg(feature = "planted")]
    planted: Option<types::Planted>,
}

impl Machines {
    fn new() -> Machines {
        let members: Vec<NodeId> = (0..3).map(NodeId).collect();
        let machine = |id: &NodeId| Machine {
            id: *id,
            members: members.clone(),
            disk: None,
            has_data: false,
            roster: None,
        };
        Machines {
            all: members.iter().map(machine).collect(),
            boots: 0,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// Three machines that have begun together and hold data.
    fn begun() -> Machines {
        Machines::new().begin()
    }

    fn begin(mut self) -> Machines {
        let machines = &mut self;
        (0..3).for_each(|node| machines.start(node));
        machines.all_meet();
        machines.all.iter_mut().for_each(|machine| machine.has_data = true);
        self
    }

    fn start(&mut self, node: usize) {
        self.boots += 1;
        let boot = self.boots;
        let machine = &mut self.all[node];
        let (own, records) = match machine.disk.take() {
            Some((own, records)) => (OwnDisk { starts: own.starts.next(boot), ..own }, Some(records)),
            None => {
                let starts = StartHistory::first(DiskId([boot as u8; 16]), boot);
                (OwnDisk { starts, members: machine.members.clone() }, None)
            }
        };
        let roster = Roster::new(machine.id, own.clone(), None, records, machine.has_data, false);
        #[cfg(feature = "planted")]
        let roster = roster.with(self.planted);
        machine.disk = Some((own, roster.records().clone()));
        machine.roster = Some(roster);
    }

    fn stop(&mut self, node: usize) {
        self.all[node].roster = None;
    }

    fn empty(&mut self, node: usize) {
        self.stop(node);
        (self.all[node].disk, self.all[node].has_data) = (None, false);
    }

    /// One machine dials the other. Returns each side's verdict.
    fn meet(&mut self, one: usize, other: usize, now_ms: u64) -> [Result<(), Mismatch>; 2] {
        let there = self.hears(other, one, now_ms);
        let here = self.hears(one, other, now_ms);
        [here, there]
    }

    fn hears(&mut self, who: usize, from: usize, now_ms: u64) -> Result<(), Mismatch> {
        let introduction = self.all[from].roster.as_ref().unwrap().introduce(NodeId(who as u64));
        let hello = Hello {
            protocol_min: 1,
            protocol_max: 1,
            features: Features::NONE,
            cluster: ClusterId([1; 16]),
            node: NodeId(from as u64),
            build: "test".into(),
            boot: introduction.starts.last().boot,
            introduction: Some(introduction),
        };
        let machine = &mut self.all[who];
        let roster = machine.roster.as_mut().unwrap();
        let result = roster.check_peer(now_ms, NodeId(from as u64), &hello);
        machine.disk.as_mut().unwrap().1 = roster.records().clone();
        result
    }

    fn all_meet(&mut self) {
        for (one, other) in [(0, 1), (1, 2), (0, 2), (1, 0), (2, 1), (2, 0)] {
            assert_eq!(self.meet(one, other, 0), [Ok(()), Ok(())]);
        }
    }

    fn standing(&self, node: usize) -> Participation {
        self.all[node].roster.as_ref().unwrap().standing()
    }
}

/// Whether two nodes without data wait for the third.
fn two_wait_for_the_third(mut machines: Machines) -> bool {
    machines.start(0);
    machines.start(1);
    assert_eq!(machines.meet(0, 1, 0), [Ok(()), Ok(())]);
    let wait = [0, 1].map(|node| machines.standing(node)) == [Participation::Waiting; 2];
    machines.start(2);
    machines.all_meet();
    assert_eq!([0, 1, 2].map(|node| machines.standing(node)), [Participation::Member; 3], "all are new");
    wait
}

#[test]
fn new_nodes_begin_once_all_are_there() {
    assert!(two_wait_for_the_third(Machines::new()));
}

#[test]
fn two_emptied_disks_do_not_begin_anew() {
    let mut machines = Machines::begun();
    machines.stop(0);
    for node in [1, 2] {
        machines.empty(node);
        machines.start(node);
    }
    assert_eq!(machines.meet(1, 2, 0), [Ok(()), Ok(())], "neither knows better");
    machines.start(0);
    for node in [1, 2] {
        let refused = [Err(Mismatch::PeerDisk { peer: NodeId(node as u64) }), Err(own_disk(node))];
        assert_eq!(machines.meet(0, node, 0), refused);
        assert_eq!(machines.standing(node), Participation::Refused);
    }
    assert_eq!(machines.standing(0), Participation::Member);
}

fn own_disk(node: usize) -> Mismatch {
    Mismatch::OwnDisk { by: NodeId(0), node: NodeId(node as u64) }
}

#[test]
fn an_old_copy_is_refused_however_often_it_starts() {
    let mut machines = Machines::begun();
    let copy = machines.all[2].disk.clone();
    machines.stop(2);
    machines.start(2);
    assert_eq!(machines.meet(2, 0, 0), [Ok(()), Ok(())]);
    machines.stop(2);
    machines.all[2].disk = copy;
    for _ in 0..3 {
        machines.start(2);
        let [here, there] = machines.meet(2, 0, 0);
        assert_eq!(there, Err(Mismatch::PeerCopy { peer: NodeId(2) }));
        assert_eq!(here, Err(Mismatch::OwnCopy { by: NodeId(0), node: NodeId(2) }));
        assert_eq!(machines.standing(2), Participation::Refused);
        // Another peer missed the later start; the copy remembers that it was refused.
        assert_eq!(machines.meet(2, 1, 0), [Ok(()), Ok(())]);
        assert_eq!(machines.standing(2), Participation::Refused);
    }
}

/// Whether a node that was configured with itself alone is refused.
fn alone_is_refused(mut machines: Machines) -> bool {
    machines.all[2].members = vec![NodeId(2)];
    (0..3).for_each(|node| machines.start(node));
    machines.meet(0, 2, 0).iter().all(|result| matches!(result, Err(Mismatch::Members { .. })))
}

#[test]
fn other_members_are_refused() {
    assert!(alone_is_refused(Machines::new()));
}

/// Whether a member is refused, by both sides, after its disk was emptied.
fn emptied_is_refused(mut machines: Machines) -> bool {
    machines.empty(1);
    machines.start(1);
    machines.meet(0, 1, 0).iter().all(Result::is_err)
}

/// Whether a member is refused, by both sides, on a copy that lacks its last start.
fn copy_is_refused(mut machines: Machines) -> bool {
    let copy = machines.all[1].disk.clone();
    machines.start(1);
    assert_eq!(machines.meet(0, 1, 0), [Ok(()), Ok(())]);
    machines.all[1].disk = copy;
    machines.start(1);
    machines.meet(0, 1, 0).iter().all(Result::is_err)
}

#[test]
fn emptied_and_copied_disks_are_refused() {
    assert!(emptied_is_refused(Machines::begun()));
    assert!(copy_is_refused(Machines::begun()));
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_of_rosters_are_noticed() {
    let with = |bug| Machines { planted: Some(bug), ..Machines::new() };
    assert!(!two_wait_for_the_third(with(types::Planted::EmptyVotesAtOnce)), "the bug was not noticed");
    let begun = |bug| with(bug).begin();
    assert!(!emptied_is_refused(begun(types::Planted::OtherDiskAccepted)), "the bug was not noticed");
    assert!(!copy_is_refused(begun(types::Planted::OldCopyAccepted)), "the bug was not noticed");
    assert!(!alone_is_refused(with(types::Planted::MembersNotCompared)), "the bug was not noticed");
}

#[test]
fn a_member_knows_the_empty_disk_that_it_refuses() {
    let mut machines = Machines::begun();
    let start = |machines: &Machines| machines.all[1].roster.as_ref().unwrap().starts().last();
    let seen = |machines: &Machines| machines.all[0].roster.as_ref().unwrap().seen(6_000, NodeId(1));
    assert_eq!(seen(&machines), DiskKnowledge::Accepted(start(&machines)));
    machines.empty(1);
    machines.start(1);
    assert!(machines.meet(0, 1, 5_000).iter().all(Result::is_err));
    assert_eq!(
        seen(&machines),
        DiskKnowledge::Refused { start: start(&machines), is_new: true, for_ms: 1_000 }
    );
}

#[test]
fn an_image_from_before_a_mark_is_an_old_copy() {
    let mut machines = Machines::begun();
    let image = machines.all[2].disk.clone();
    let own = machines.all[2].roster.as_ref().unwrap().markable_disk().unwrap();
    let marked = OwnDisk { starts: own.starts.next(own.starts.last().boot), ..own };
    machines.all[0].roster.as_mut().unwrap().on_mark(NodeId(2), marked.starts.last());
    machines.all[2].disk.as_mut().unwrap().0 = marked.clone();
    machines.all[2].roster.as_mut().unwrap().on_own_mark(marked);
    assert_eq!(machines.meet(2, 0, 0), [Ok(()), Ok(())]);
    machines.all[2].disk = image;
    machines.start(2);
    assert_eq!(machines.meet(2, 0, 0)[1], Err(Mismatch::PeerCopy { peer: NodeId(2) }));
    assert_eq!(machines.all[2].roster.as_ref().unwrap().markable_disk(), None);
}

#[test]
fn a_retired_number_is_refused_although_its_machine_claims_a_later_admission() {
    for is_retired in [false, true] {
        let mut machines = Machines::begun();
        let member = machines.all[0].roster.as_mut().unwrap();
        let mut topology = member.topology().clone();
        topology.revision += 1;
        topology.nodes.remove(&NodeId(2));
        topology.retired.extend(is_retired.then_some(NodeId(2)));
        member.follow(&Arc::new(topology), versions::NEWEST);
        let claim = Admission { replica: ReplicaId(99), founders: machines.all[2].members.clone() };
        machines.all[2].disk.as_mut().unwrap().1.admission = Some(claim);
        machines.start(2);
        let refusal = is_retired.then_some(Mismatch::PeerRemoved { peer: NodeId(2) });
        assert_eq!(machines.hears(0, 2, 0).err(), refusal);
    }
}
