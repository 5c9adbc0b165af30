//! Groups whose members change their protocol one at a time.

use super::{ConsumerGroupHeartbeatRequest as Beat, *};

const NOTHING: Parts = Parts::new();

fn both() -> Parts {
    [(1, 0), (1, 1)].into()
}

impl Broker {
    /// Joins and syncs. Returns the generation and the assignment.
    fn rejoin(&mut self, member: &str, owned: &Parts) -> (i32, Parts) {
        let joined = self.join(5, join_owning(member, None, owned));
        assert_eq!((joined.error_code, joined.leader.as_str()), (Code::NONE, ""));
        let Reply::Sync(response) = self.ask(sync(member, joined.generation_id, Vec::new())) else {
            panic!()
        };
        (joined.generation_id, synced(response))
    }

    fn is_classic(&self) -> bool {
        self.group.describe_classic().is_some()
    }
}

/// A stable classic group in generation 1, and its only member.
fn classic(instance: Option<&str>, owned: &Parts, assigned: &Parts) -> (Broker, String) {
    let mut broker = Broker::new([2, 0, 0]);
    let id = broker.join(3, join_owning("", instance, owned)).member_id;
    assert_eq!(broker.code(sync(&id, 1, vec![share_of(&id, assigned)])), Code::NONE);
    (broker, id)
}

/// The classic member has both partitions, and must give one to member x.
fn mixed() -> (Broker, String) {
    let (mut broker, id) = classic(None, &NOTHING, &both());
    assert_eq!(broker.beat(beat("x", 0, &NOTHING)), Ok((3, NOTHING)));
    (broker, id)
}

#[test]
fn a_partition_moves_once_its_classic_owner_has_given_it_up() {
    let (mut broker, id) = mixed();
    broker.fail_over();
    assert_eq!(broker.code(heartbeat(&id, 1)), Code::REBALANCE_IN_PROGRESS);
    let (generation, kept) = broker.rejoin(&id, &both());
    assert_eq!((generation, kept.len()), (1, 1));
    assert_eq!(broker.beat(beat("x", 3, &NOTHING)), Ok((3, NOTHING)));
    assert_eq!(broker.group.check_commit(0, committer(&id, 1)), Ok(()));
    assert_eq!(broker.rejoin(&id, &kept), (3, kept.clone()));
    assert_eq!(broker.beat(beat("x", 3, &NOTHING)), Ok((3, &both() - &kept)));
    assert_eq!(broker.group.check_commit(0, committer(&id, 1)), Err(Code::ILLEGAL_GENERATION));
    assert_eq!((broker.code(heartbeat(&id, 3)), broker.group.state()), (Code::NONE, State::Stable));
    let members = broker.group.describe_consumer(&broker.topics).unwrap().members;
    assert_eq!(Vec::from_iter(members.iter().map(|member| member.member_type)), [0, 1]);
}

#[test]
fn an_unfinished_cooperative_revocation_outlasts_the_conversion() {
    let (mut broker, id) = classic(None, &both(), &[(1, 0)].into());
    for epoch in [0, 3] {
        assert_eq!(broker.beat(beat("x", epoch, &NOTHING)), Ok((3, NOTHING)));
    }
    assert_eq!(broker.rejoin(&id, &[(1, 0)].into()), (3, [(1, 0)].into()));
    assert_eq!(broker.beat(beat("x", 3, &NOTHING)), Ok((3, [(1, 1)].into())));
}

#[test]
fn the_group_becomes_classic_again_without_fencing_a_member() {
    let (mut broker, id) = mixed();
    assert_eq!(broker.beat(beat("x", -1, &NOTHING)), Ok((-1, NOTHING)));
    assert!(!broker.is_classic(), "the member does not have the newest epoch");
    assert_eq!(broker.group.check_commit(0, committer(&id, 1)), Ok(()));
    assert_eq!(broker.join(5, join_owning(&id, None, &both())).generation_id, 4);
    assert!(broker.is_classic());
    assert_eq!(broker.code(sync(&id, 4, Vec::new())), Code::REBALANCE_IN_PROGRESS);
    assert_eq!(broker.group.check_commit(0, committer(&id, 4)), Ok(()));
    let joined = broker.join(5, join_owning(&id, None, &both()));
    assert_eq!((joined.generation_id, joined.leader), (5, id));
    assert_eq!(broker.disk[0], 0);
}

#[test]
fn a_static_member_restarts_with_the_other_protocol() {
    let (mut broker, id) = classic(Some("i"), &NOTHING, &both());
    let fixed = |epoch| Beat { instance_id: Some("i".into()), ..beat("x", epoch, &NOTHING) };
    assert_eq!(broker.beat(fixed(0)), Ok((2, both())));
    assert_eq!(broker.group.check_commit(0, committer(&id, 1)), Err(Code::UNKNOWN_MEMBER_ID));
    assert_eq!(broker.beat(fixed(-2)), Ok((-2, NOTHING)));
    assert_eq!(broker.join(5, join_owning("", Some("i"), &NOTHING)).generation_id, 2);
    assert!(broker.is_classic());
    assert_eq!(broker.departures(), [Departure::Replaced, Departure::Replaced]);
}

#[test]
fn a_classic_member_that_stalls_is_removed_despite_heartbeats() {
    for (joins, why) in [(false, Departure::NoJoin), (true, Departure::NoSync)] {
        let (mut broker, id) = mixed();
        let generation =
            if joins { broker.join(5, join_owning(&id, None, &NOTHING)).generation_id } else { 1 };
        for _ in 0..4 {
            assert_ne!(broker.code(heartbeat(&id, generation)), Code::UNKNOWN_MEMBER_ID);
            broker.pass(REBALANCE_MS / 4);
        }
        assert_eq!(broker.departures(), [why]);
        assert_eq!(broker.beat(beat("x", 3, &NOTHING)), Ok((4, both())));
    }
}

#[test]
fn a_refused_heartbeat_leaves_the_group_classic() {
    let refusal = |mut broker: Broker, beat| {
        broker.store();
        let (before, code) = (broker.disk.clone(), broker.beat(beat).unwrap_err());
        assert!(broker.is_classic() && broker.disk == before);
        code
    };
    let joining = || beat("x", 0, &NOTHING);
    let (broker, _) = classic(None, &NOTHING, &both());
    assert_eq!(
        refusal(broker, Beat { server_assignor: Some("other".into()), ..joining() }),
        Code::UNSUPPORTED_ASSIGNOR
    );
    let (mut broker, _) = classic(None, &NOTHING, &both());
    broker.send(3, Request::Join(join("", None)));
    assert_eq!(refusal(broker, joining()), Code::COORDINATOR_LOAD_IN_PROGRESS);

    let with_data = ConsumerAssignment { user_data: "tasks".into(), ..Default::default() };
    let with_data = Bytes::from(Writer::new(0, false).nested(&with_data));
    for (protocol_type, name, assignment) in [
        ("connect", "range", Bytes::new()),
        ("consumer", "stream", with_data),
        ("consumer", "range", "?".into()),
    ] {
        let (mut broker, protocols) = (Broker::new([2, 0, 0]), vec![protocol(name, "a")]);
        let request = JoinGroupRequest { protocol_type: protocol_type.into(), protocols, ..join("", None) };
        let member_id = broker.join(3, request).member_id;
        broker.ask(sync(&member_id.clone(), 1, vec![MemberAssignment { member_id, assignment }]));
        assert_eq!(refusal(broker, joining()), Code::GROUP_ID_NOT_FOUND);
    }
}

#[test]
fn only_compatible_classic_members_join() {
    let (mut broker, id) = mixed();
    let with = |protocols| JoinGroupRequest { protocols, ..join("", None) };
    let opaque = |metadata: Vec<u8>| with(vec![Protocol { name: "range".into(), metadata: metadata.into() }]);
    for (request, expected) in [
        (
            JoinGroupRequest { protocol_type: "connect".into(), ..join("", None) },
            Code::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (with(vec![protocol("other", "a")]), Code::INCONSISTENT_GROUP_PROTOCOL),
        (opaque(vec![0]), Code::INCONSISTENT_GROUP_PROTOCOL),
        (opaque(vec![0; limits::CONSUMER_BYTES_MAX]), Code::GROUP_MAX_SIZE_REACHED),
        (join("x", None), Code::UNKNOWN_MEMBER_ID),
        (join("", None), Code::MEMBER_ID_REQUIRED),
    ] {
        assert_eq!(broker.join(5, request).error_code, expected);
    }
    assert_eq!(broker.code(heartbeat("x", 3)), Code::UNKNOWN_MEMBER_ID);
    assert_eq!(broker.beat(beat(&id, 1, &both())), Err(Code::UNKNOWN_MEMBER_ID));
    assert_eq!(broker.beat(beat("x", 3, &NOTHING)), Ok((3, NOTHING)));
}

#[test]
fn the_stored_format_is_fixed() {
    let mut broker = Broker::new([1, 0, 0]);
    broker.beat(beat("x", 0, &NOTHING)).unwrap();
    let id = broker.join(3, join("", None)).member_id;
    let profile = b"\0\x01c\x02/h\x90\x4e\xa0\x9c\x01\x01\x05range\x09\0\0\0\0\0\x01\0\x01a";
    assert!(broker.disk.ends_with(&[b"\x01\x14", id.as_bytes(), profile, b"\x05range"].concat()));
    assert!(broker.disk.starts_with(b"\x02\x04\x04\x01\x01\x01\x02\x02\x14"));
    assert!((1..broker.disk.len()).all(|length| Group::load(&broker.disk[..length], 0, 0, 0).is_err()));
}
