//! Rules of the classic protocol.

use super::*;

impl Broker {
    pub(super) fn joined(&mut self, ticket: Ticket) -> JoinGroupResponse {
        let Some(Reply::Join(response)) = self.reply(ticket) else { panic!("the join waits") };
        response
    }

    pub(super) fn join(&mut self, version: i16, request: JoinGroupRequest) -> JoinGroupResponse {
        let ticket = self.send(version, Request::Join(request));
        self.joined(ticket)
    }

    /// Lets the rebalance timeout pass while a member sends only heartbeats.
    fn stall(&mut self, member: &str, generation: i32, expected: Code) {
        for _ in 0..4 {
            assert_eq!(self.code(heartbeat(member, generation)), expected);
            self.pass(REBALANCE_MS / 4);
        }
    }
}

fn share(member: &str, assignment: impl Into<Bytes>) -> Vec<MemberAssignment> {
    vec![MemberAssignment { member_id: member.into(), assignment: assignment.into() }]
}

/// A stable group in generation 1, and its only member.
fn stable(instance: Option<&str>) -> (Broker, String) {
    let mut broker = Broker::new([1, 0, 0]);
    let id = broker.join(3, join("", instance)).member_id;
    assert_eq!(broker.code(sync(&id, 1, share(&id, "all"))), Code::NONE);
    (broker, id)
}

#[test]
fn a_lost_member_id_leaves_nothing_behind() {
    let mut broker = Broker::new([1, 0, 0]);
    let first = broker.join(4, join("", None));
    assert_eq!(first.error_code, Code::MEMBER_ID_REQUIRED);
    broker.pass(SESSION_MS);
    assert_eq!(broker.join(4, join(&first.member_id, None)).error_code, Code::UNKNOWN_MEMBER_ID);
    assert!(broker.disk.is_empty());
}

#[test]
fn the_first_rebalance_gathers_members_who_vote_for_a_protocol() {
    let mut broker = Broker { group: Group::load(&[], 0, 0, 3_000).unwrap(), ..Broker::new([1, 0, 0]) };
    let tickets = [["z", "y", "x"], ["z", "x", "y"], ["w", "x", "y"]].map(|names| {
        broker.pass(2_999);
        let protocols = names.map(|name| protocol(name, "a")).into();
        broker.send(3, Request::Join(JoinGroupRequest { protocols, ..join("", None) }))
    });
    broker.pass(3_000);
    let responses = tickets.map(|ticket| broker.joined(ticket));
    assert!(responses.iter().all(|own| own.generation_id == 1 && own.protocol_name == "x"));
    assert_eq!(responses.map(|own| own.members.len()), [3, 0, 0]);
}

#[test]
fn only_new_metadata_of_a_follower_starts_a_cooperative_round() {
    let (mut broker, leader) = stable(None);
    let ticket = broker.send(3, Request::Join(join("", None)));
    assert_eq!(broker.group.check_commit(0, committer(&leader, 1)), Ok(()));
    broker.join(3, join(&leader, None));
    let follower = broker.joined(ticket).member_id;
    assert_eq!(broker.group.check_commit(0, committer(&leader, 1)), Err(Code::ILLEGAL_GENERATION));
    assert_eq!(broker.group.check_commit(0, committer(&leader, 2)), Err(Code::REBALANCE_IN_PROGRESS));
    broker.ask(sync(&leader, 2, Vec::new()));
    assert_eq!(broker.join(3, join(&follower, None)).generation_id, 2);
    let protocols = vec![protocol("range", "b")];
    broker.send(3, Request::Join(JoinGroupRequest { protocols, ..join(&follower, None) }));
    assert_eq!(broker.code(heartbeat(&leader, 2)), Code::REBALANCE_IN_PROGRESS);
    assert_eq!(broker.group.subscribed(&broker.topics), Some(["a".into(), "b".into()].into()));
}

#[test]
fn members_that_stall_are_removed_despite_heartbeats() {
    let (mut broker, first) = stable(None);
    let ticket = broker.send(3, Request::Join(join("", None)));
    broker.stall(&first, 1, Code::REBALANCE_IN_PROGRESS);
    let second = broker.joined(ticket);
    assert_eq!(second.leader, second.member_id);
    broker.stall(&second.member_id, 2, Code::NONE);
    assert_eq!(broker.departures(), [Departure::NoJoin, Departure::NoSync]);
}

#[test]
fn a_static_member_restarts_without_a_rebalance_unless_its_topics_change() {
    let (mut broker, first) = stable(Some("i"));
    let second = broker.join(5, join("", Some("i")));
    assert_eq!((second.generation_id, &second.leader, second.members.len()), (1, &first, 0));
    let third = broker.join(9, join("", Some("i")));
    assert!(third.skip_assignment && third.leader == third.member_id);
    broker.fail_over();
    assert!(
        matches!(broker.ask(sync(&third.member_id, 1, Vec::new())), Reply::Sync(own) if own.assignment == "all")
    );
    assert_eq!(broker.join(5, join(&first, Some("i"))).error_code, Code::FENCED_INSTANCE_ID);
    let protocols = vec![protocol("range", "b")];
    assert_eq!(broker.join(5, JoinGroupRequest { protocols, ..join("", Some("i")) }).generation_id, 2);
}

#[test]
fn only_an_empty_group_accepts_resets_and_both_protocols_continue_its_generations() {
    let mut broker = Broker::new([1, 0, 0]);
    let id = broker.join(3, join("", Some("i"))).member_id;
    assert_eq!(broker.code(sync(&id, 1, vec![share_of(&id, &[(1, 0)].into())])), Code::NONE);
    let consumer = Request::Consumer(beat("m", 0, &Parts::new()));
    assert_eq!(broker.group.check_commit(0, committer("", -1)), Err(Code::UNKNOWN_MEMBER_ID));
    assert_eq!(broker.code(leave("", Some("i"))), Code::NONE);
    assert_eq!(broker.group.check_commit(0, committer("", -1)), Ok(()));
    assert!(matches!(broker.ask(consumer), Reply::Consumer(own) if own.member_epoch == 3));
    assert_eq!(broker.code(leave("m", None)), Code::NONE);
    assert_eq!(broker.join(3, join("", None)).generation_id, 5);
}

#[test]
fn refused_joins_do_not_disturb_the_group() {
    let (mut broker, id) = stable(None);
    let huge = Bytes::from(vec![0; limits::CLASSIC_BYTES_MAX]);
    let with = |protocols| JoinGroupRequest { protocols, ..join("", None) };
    for (request, expected) in [
        (JoinGroupRequest { session_timeout_ms: 5_999, ..join("", None) }, Code::INVALID_SESSION_TIMEOUT),
        (
            JoinGroupRequest { protocol_type: "connect".into(), ..join("", None) },
            Code::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (with(Vec::new()), Code::INCONSISTENT_GROUP_PROTOCOL),
        (with(vec![protocol("other", "a")]), Code::INCONSISTENT_GROUP_PROTOCOL),
        (with(vec![protocol("range", "a"); limits::PROTOCOLS_MAX + 1]), Code::INVALID_REQUEST),
        (with(vec![Protocol { name: "range".into(), metadata: huge.clone() }]), Code::GROUP_MAX_SIZE_REACHED),
    ] {
        assert_eq!(broker.join(3, request).error_code, expected);
    }
    assert_eq!(broker.code(heartbeat(&id, 1)), Code::NONE);
    broker.join(3, join(&id, None));
    assert_eq!(broker.code(sync(&id, 2, share(&id, huge))), Code::GROUP_MAX_SIZE_REACHED);
    for _ in 1..limits::MEMBERS_MAX {
        assert_eq!(broker.join(4, join("", None)).error_code, Code::MEMBER_ID_REQUIRED);
    }
    assert_eq!(broker.join(4, join("", None)).error_code, Code::GROUP_MAX_SIZE_REACHED);
}

#[test]
fn the_stored_format_is_fixed() {
    let (broker, id) = stable(Some("i"));
    let group = b"\0\x02\0\x08consumer\x05range\x14";
    let member = b"\x01\x01i\x01c\x02/h\x90\x4e\xa0\x9c\x01\x01\x05range\x09\0\0\0\0\0\x01\0\x01a\x03all";
    assert_eq!(broker.disk, [group, id.as_bytes(), b"\x01\x14", id.as_bytes(), member].concat());
    assert!((1..broker.disk.len()).all(|length| Group::load(&broker.disk[..length], 0, 0, 0).is_err()));
    assert!(
        [2, 3].iter().all(|first| Group::load(&[&[*first], &broker.disk[1..]].concat(), 0, 0, 0).is_err())
    );
}
