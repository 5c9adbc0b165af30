//! Admissions and removals, as the rosters of two nodes decide them.

use types::{
    ClusterId, DiskId,
    topology::{ChangeFacts, NodeAddresses, TopologyChange},
};
use wire::Features;

use super::*;
use crate::api::Input;

const FOUNDERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const NEW: NodeId = NodeId(3);
const CLAIM: InvitationClaim = InvitationClaim { id: 77, revision: 1 };

fn disk(number: u8, members: &[NodeId]) -> OwnDisk {
    OwnDisk { starts: StartHistory::first(DiskId([number; 16]), 1), members: members.to_vec() }
}

fn founder(node: u8) -> Roster {
    Roster::new(NodeId(node.into()), disk(node, &FOUNDERS), None, None, true, false)
}

fn emptied(node: u8, first_election: bool) -> Roster {
    Roster::new(NodeId(node.into()), disk(10 + node, &FOUNDERS), None, None, false, first_election)
}

fn joiner(number: u8) -> Roster {
    Roster::new(NEW, disk(number, &[]), Some("d:1".into()), None, false, false).invited(Some(CLAIM))
}

fn restarted(roster: &Roster, has_data: bool) -> Roster {
    let own = OwnDisk { starts: roster.own.starts.next(2), ..roster.own.clone() };
    Roster::new(roster.node, own, None, Some(roster.records.clone()), has_data, false)
}

fn hello(from: &Roster, to: NodeId) -> Hello {
    Hello {
        protocol_min: 1,
        protocol_max: 1,
        features: Features::NONE,
        cluster: ClusterId([1; 16]),
        node: from.node,
        build: String::new(),
        boot: from.starts().last().boot,
        introduction: Some(from.introduce(to)),
    }
}

/// The decisions of the dialer and of the acceptor.
fn meet(dialer: &mut Roster, acceptor: &mut Roster) -> [Result<(), Mismatch>; 2] {
    let there = acceptor.check_peer(0, dialer.node, &hello(dialer, acceptor.node));
    [dialer.check_peer(0, acceptor.node, &hello(acceptor, dialer.node)), there]
}

fn edit(member: &mut Roster, edit: impl FnOnce(&mut Topology)) {
    let mut next = member.topology().clone();
    edit(&mut next);
    next.revision += 1;
    member.follow(&Arc::new(next), versions::FLOOR);
}

fn change(member: &mut Roster, change: &TopologyChange) {
    let facts = ChangeFacts { reachable: [NodeId(0), NodeId(1)].into(), ..ChangeFacts::default() };
    edit(member, |topology| *topology = topology.changed(change, &facts).unwrap());
}

fn remove(member: &mut Roster, node: NodeId) {
    edit(member, |topology| assert!(topology.nodes.remove(&node).is_some()));
}

fn inviting() -> Roster {
    let mut member = founder(0);
    let addresses = NodeAddresses { peer: Some("d:1".into()), ..NodeAddresses::default() };
    change(
        &mut member,
        &TopologyChange::Add { node: NEW, addresses, is_learner: false, invitation: CLAIM.id },
    );
    member
}

fn admit(member: &mut Roster, new: &mut Roster) {
    let waits = [Err(Mismatch::Applicant { peer: new.node }), Err(Mismatch::Invited { node: new.node })];
    assert_eq!(meet(member, new), waits);
    assert_ne!(new.standing(), Participation::Member);
    let Some(Input::Applicant { node, disk, invitation }) = member.applicant(&hello(new, member.node)) else {
        panic!("the node is an applicant");
    };
    change(member, &TopologyChange::Bind { node, disk, invitation });
    assert_eq!(meet(member, new), [Ok(()), Ok(())]);
    assert_eq!((new.standing(), new.founders()), (Participation::Member, &FOUNDERS[..]));
    assert_eq!(Some(new.replica()), member.topology().replica_of(node));
}

#[test]
fn an_invited_node_is_admitted_and_restarts_without_its_token() {
    let (mut member, mut new) = (inviting(), joiner(9));
    assert_eq!((new.replica(), new.standing()), (ReplicaId::UNADMITTED, Participation::Waiting));
    assert_eq!(member.contacts()[&NEW], ["d:1"]);
    admit(&mut member, &mut new);
    let mut again = restarted(&new, true);
    assert_eq!((again.replica(), meet(&mut again, &mut member)), (ReplicaId(4), [Ok(()), Ok(())]));
}

#[test]
fn a_node_without_a_token_waits_for_its_invitation() {
    let mut new = Roster::new(NEW, disk(9, &[]), None, None, false, true);
    let refused =
        [Err(Mismatch::NotInvited { by: NodeId(0), node: NEW }), Err(Mismatch::Stranger { peer: NEW })];
    assert_eq!(meet(&mut new, &mut founder(0)), refused);
    assert_eq!((new.standing(), new.exit_reason(u64::MAX)), (Participation::Waiting, None));
    admit(&mut inviting(), &mut new);
}

#[test]
fn a_token_admits_one_disk_within_its_time() {
    let exit = |member: &mut Roster| {
        let mut new = joiner(8);
        assert!(meet(&mut new, member).iter().all(Result::is_err));
        assert!(member.applicant(&hello(&new, member.node)).is_none());
        assert_eq!(new.exit_reason(TOKEN_REFUSED_MS_MIN - 1), None);
        new.exit_reason(TOKEN_REFUSED_MS_MIN)
    };
    assert_eq!(exit(&mut founder(1)), None, "a member that lags cannot judge the token");
    let mut member = inviting();
    member.set_wall_ms(types::limits::INVITATION_MS);
    assert_eq!(exit(&mut member), Some(Mismatch::TokenExpired { node: NEW }));
    member.set_wall_ms(0);
    admit(&mut member, &mut joiner(9));
    assert_eq!(exit(&mut member), Some(Mismatch::TokenUsed { node: NEW }));
    remove(&mut member, NEW);
    assert_eq!(exit(&mut member), Some(Mismatch::TokenUnknown { node: NEW }));
}

#[test]
fn a_peer_below_the_floor_is_refused() {
    let mut member = inviting();
    let mut old = hello(&joiner(9), member.node);
    let refused = Err(Mismatch::BelowFloor { peer: NEW });
    old.introduction.as_mut().unwrap().cluster_version = versions::FLOOR - 1;
    assert_eq!(member.check_peer(0, NEW, &old), refused);
    old.introduction = None;
    assert_eq!(member.check_peer(0, NEW, &old), refused);
}

#[test]
fn a_node_of_an_older_release_is_not_bound() {
    let (mut member, mut new) = (inviting(), joiner(9));
    let required = versions::NEWEST + 1;
    member.cluster_version = required;
    let refused =
        [Err(Mismatch::PeerRelease { peer: NEW, required }), Err(Mismatch::OwnRelease { required })];
    assert_eq!(meet(&mut member, &mut new), refused);
    assert!(member.applicant(&hello(&new, member.node)).is_none());
    assert_eq!(new.exit_reason(TOKEN_REFUSED_MS_MIN), Some(Mismatch::OwnRelease { required }));
}

#[test]
fn a_lagging_node_accepts_and_dials_a_newer_node() {
    let (mut new, mut lagging) = (joiner(9), founder(1));
    admit(&mut inviting(), &mut new);
    assert_eq!(meet(&mut new, &mut lagging), [Ok(()), Ok(())]);
    assert_eq!(lagging.contacts()[&NEW], ["d:1"]);
}

#[test]
fn a_founder_returns_on_a_new_disk_and_its_old_disk_is_removed() {
    let (mut member, mut lagging, mut old) = (founder(0), founder(1), founder(2));
    assert_eq!(
        [meet(&mut member, &mut old), meet(&mut lagging, &mut old)],
        [[Ok(()), Ok(())], [Ok(()), Ok(())]]
    );
    let mut emptied = Roster::new(old.node, disk(9, &FOUNDERS), None, None, false, false);
    assert_eq!(meet(&mut member, &mut emptied)[0], Err(Mismatch::PeerDisk { peer: old.node }));
    change(
        &mut member,
        &TopologyChange::ReplaceDisk { node: old.node, new_disk: None, accepts_data_loss: false },
    );
    remove(&mut member, old.node);
    admit(&mut member, &mut emptied);

    let of_old_disk = hello(&old, lagging.node);
    assert!(!lagging.is_outdated(&of_old_disk));
    assert_eq!(meet(&mut lagging, &mut emptied), [Ok(()), Ok(())]);
    assert!(lagging.is_outdated(&of_old_disk));

    let removed = Mismatch::Removed { node: old.node };
    assert_eq!(
        meet(&mut old, &mut member),
        [Err(removed.clone()), Err(Mismatch::PeerRemoved { peer: NodeId(2) })]
    );
    assert_eq!(restarted(&old, true).exit_reason(0), Some(removed));
}

#[test]
fn a_node_that_its_own_topology_has_removed_exits() {
    let mut member = founder(0);
    remove(&mut member, NodeId(0));
    assert_eq!(member.standing(), Participation::Refused);
    assert_eq!(member.exit_reason(0), Some(Mismatch::Removed { node: NodeId(0) }));
}

#[test]
fn a_copy_from_before_the_admission_is_not_admitted_again() {
    let (mut member, mut new) = (inviting(), joiner(9));
    admit(&mut member, &mut new);
    assert_eq!(meet(&mut restarted(&new, true), &mut member), [Ok(()), Ok(())]);
    let mut copy = joiner(9);
    assert_eq!(meet(&mut copy, &mut member)[0], Err(Mismatch::OwnCopy { by: NodeId(0), node: NEW }));
    assert_eq!((copy.replica(), copy.standing()), (ReplicaId::UNADMITTED, Participation::Refused));
}

#[test]
fn emptied_founders_that_know_of_a_change_do_not_form_the_cluster_again() {
    let empty = |node: u8| emptied(node, false);
    let (mut member, mut new, mut first) = (inviting(), joiner(9), empty(1));
    admit(&mut member, &mut new);
    new.follow(&member.topology, versions::FLOOR);
    assert!(meet(&mut new, &mut first).iter().all(Result::is_err));
    // The other two would be a majority.
    let [mut second, mut third] = [0, 2].map(empty);
    assert_eq!(meet(&mut second, &mut third), [Ok(()), Ok(())]);
    for other in [&mut second, &mut third] {
        let [here, there] = meet(&mut first, other);
        assert!(here.is_err());
        assert_eq!(there, Err(Mismatch::Founded { by: first.node, node: other.node }));
    }
    assert_eq!([first, second, third].map(|founder| founder.standing()), [Participation::Waiting; 3]);
}

#[test]
fn a_first_election_waits_only_for_an_attempt_to_reach_each_member() {
    let [mut first, mut second, mut late] = [0, 1, 2].map(|node| emptied(node, true));
    first.on_absent(late.node);
    assert_eq!(first.standing(), Participation::Waiting);
    first.on_absent(second.node);
    assert_eq!(first.standing(), Participation::Member);
    assert_eq!(meet(&mut second, &mut first), [Ok(()), Ok(())]);
    assert_eq!(second.standing(), Participation::Waiting);
    second.on_absent(late.node);
    assert_eq!(second.standing(), Participation::Member);
    // The first hello of a member that has begun does not know the late founder yet.
    assert!(meet(&mut first, &mut late)[1].is_err());
    assert_eq!(
        [meet(&mut late, &mut first), meet(&mut late, &mut second)],
        [[Ok(()), Ok(())], [Ok(()), Ok(())]]
    );
    assert_eq!(late.standing(), Participation::Member);
}

#[test]
fn no_first_election_is_held_while_a_member_answers_for_the_cluster() {
    for has_met in [false, true] {
        let (mut member, mut first, mut second) = (founder(0), emptied(1, true), emptied(2, true));
        if has_met {
            assert_eq!(meet(&mut member, &mut founder(1)), [Ok(()), Ok(())]);
        }
        assert_eq!(meet(&mut first, &mut second), [Ok(()), Ok(())]);
        assert_eq!(first.standing(), Participation::Waiting);
        assert!(meet(&mut first, &mut member).iter().all(Result::is_err));
        first.on_absent(second.node);
        assert_ne!(first.standing(), Participation::Member);
    }
}

#[test]
fn a_survivor_is_refused_until_it_has_the_plan_of_the_recovery() {
    let recover = |survivor: &mut Roster| {
        edit(survivor, |topology| {
            topology.nodes.remove(&NodeId(2));
            let replicas = topology.goal_voters();
            topology.stages.push(types::topology::Stage {
                from_revision: Some(1),
                replicas,
                is_recovery: true,
            });
        });
    };
    let (mut first, mut second) = (founder(0), founder(1));
    recover(&mut first);
    assert_eq!(meet(&mut first, &mut second)[0], Err(Mismatch::PeerUnrecovered { peer: NodeId(1) }));
    recover(&mut second);
    assert_eq!(meet(&mut first, &mut second), [Ok(()), Ok(())]);
}

/// Founder 0 of a cluster that the founders have formed again on empty disks.
fn second_founder() -> Roster {
    let [mut first, others @ ..] = [0, 1, 2].map(|node: u8| {
        Roster::new(NodeId(node.into()), disk(10 + node, &FOUNDERS), None, None, false, false)
    });
    for mut other in others {
        assert_eq!(meet(&mut first, &mut other), [Ok(()), Ok(())]);
    }
    assert_eq!(first.standing(), Participation::Member);
    first
}

#[test]
fn a_second_founding_is_refused_by_both_sides() {
    for has_changed in [false, true] {
        let (mut member, mut later, mut second) = (inviting(), joiner(9), second_founder());
        admit(&mut member, &mut later);
        later.follow(&member.topology, versions::FLOOR);
        if has_changed {
            // The second cluster has used the later node's ID, so its topology calls that node removed.
            edit(&mut second, |topology| topology.next_replica = ReplicaId(9));
        }
        let refused =
            [Err(Mismatch::PeerFounding { peer: NodeId(0) }), Err(Mismatch::OwnFounding { by: NEW })];
        assert_eq!(meet(&mut later, &mut second), refused);
        assert!(second.refusal().is_some_and(|reason| reason.contains("founded twice")));
        assert_eq!(restarted(&second, true).standing(), Participation::Refused);
        assert_eq!(later.standing(), Participation::Member);
    }
}

#[test]
fn a_second_founding_by_removed_founders_removes_no_node() {
    let (mut member, mut later, mut second) = (inviting(), joiner(9), second_founder());
    admit(&mut member, &mut later);
    remove(&mut member, NodeId(0));
    later.follow(&member.topology, versions::FLOOR);
    edit(&mut second, |topology| topology.next_replica = ReplicaId(9));
    // Each topology calls the other side removed, so neither side believes the other.
    let refused = [Err(Mismatch::PeerRemoved { peer: NodeId(0) }), Err(Mismatch::PeerRemoved { peer: NEW })];
    assert_eq!(meet(&mut later, &mut second), refused);
    assert_eq!(later.standing(), Participation::Member);
}

#[test]
fn a_second_founding_is_refused_by_a_node_that_has_never_met_the_founder() {
    let mut member = founder(1);
    assert_eq!(meet(&mut member, &mut founder(0)), [Ok(()), Ok(())]);
    member.follow(&inviting().topology, versions::FLOOR);
    let mut later = joiner(9);
    admit(&mut member, &mut later);
    let refused = [Err(Mismatch::PeerFounding { peer: NodeId(0) }), Err(Mismatch::OwnFounding { by: NEW })];
    assert_eq!(meet(&mut later, &mut second_founder()), refused);
    assert_eq!(meet(&mut later, &mut founder(0)), [Ok(()), Ok(())]);
}
