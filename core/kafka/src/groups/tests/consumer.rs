//! Rules of the consumer protocol of KIP-848.

use super::{ConsumerGroupHeartbeatRequest as Beat, *};

const NOTHING: Parts = Parts::new();

impl Broker {
    /// The member's epoch and assignment.
    pub(super) fn beat(&mut self, beat: Beat) -> Result<(i32, Parts), Code> {
        match self.ask(Request::Consumer(beat)) {
            Reply::Consumer(own) if own.error_code == Code::NONE => {
                Ok((own.member_epoch, assigned(&own).unwrap_or_default()))
            }
            reply => Err(code(&reply)),
        }
    }
}

fn fixed(member: &str, epoch: i32) -> Beat {
    Beat { instance_id: Some("i".into()), ..beat(member, epoch, &NOTHING) }
}

fn matching(member: &str, pattern: &str) -> Beat {
    Beat {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(pattern.into()),
        ..beat(member, 0, &NOTHING)
    }
}

/// Member x must revoke one of two partitions for member y.
fn revoking() -> (Broker, Parts, Parts) {
    let mut broker = Broker::new([2, 0, 0]);
    let (_, both) = broker.beat(beat("x", 0, &NOTHING)).unwrap();
    assert_eq!(broker.beat(beat("y", 0, &NOTHING)), Ok((2, NOTHING)));
    let (epoch, kept) = broker.beat(beat("x", 1, &both)).unwrap();
    assert_eq!((epoch, kept.len()), (1, 1));
    (broker, both, kept)
}

#[test]
fn a_partition_moves_after_its_revocation() {
    let (mut broker, both, kept) = revoking();
    broker.fail_over();
    assert_eq!(broker.beat(beat("y", 2, &NOTHING)), Ok((2, NOTHING)));
    assert_eq!(broker.group.check_commit(0, committer("x", 1)), Ok(()));
    for _ in 0..2 {
        assert_eq!(broker.beat(beat("x", 1, &kept)), Ok((2, kept.clone())));
    }
    assert_eq!(broker.beat(beat("y", 2, &NOTHING)), Ok((2, &both - &kept)));
    assert_eq!(broker.group.check_commit(0, committer("x", 1)), Err(Code::STALE_MEMBER_EPOCH));
    assert_eq!(broker.group.check_fetch("x", 1), Err(Code::STALE_MEMBER_EPOCH));
    assert_eq!(broker.beat(beat("x", 1, &both)), Err(Code::FENCED_MEMBER_EPOCH));
}

#[test]
fn a_member_that_does_not_revoke_is_removed_despite_heartbeats() {
    let (mut broker, both, _) = revoking();
    broker.pass(REBALANCE_MS - 1);
    broker.beat(beat("x", 1, &both)).unwrap();
    broker.pass(1);
    assert_eq!(broker.departures(), [Departure::NoRevocation]);
    assert_eq!(broker.beat(beat("y", 2, &NOTHING)), Ok((3, both)));
}

#[test]
fn a_static_member_passes_its_partitions_to_its_successor() {
    let mut broker = Broker::new([2, 0, 0]);
    let first = broker.beat(fixed("x", 0));
    assert_eq!(broker.beat(fixed("y", 0)), Err(Code::UNRELEASED_INSTANCE_ID));
    assert_eq!(broker.beat(fixed("x", -2)), Ok((-2, NOTHING)));
    assert_eq!(broker.beat(fixed("y", 0)), first);
    assert_eq!(broker.beat(fixed("x", 1)), Err(Code::FENCED_INSTANCE_ID));
}

#[test]
fn expressions_match_whole_names_and_follow_the_topics() {
    let mut broker = Broker::new([1, 1, 1]);
    for (pattern, expected) in
        [("a", [1, 0, 0]), ("a|ab", [1, 1, 0]), (r"(?i)^\w?B$", [0, 1, 1]), ("(^a.*)", [1, 1, 0])]
    {
        assert_eq!(
            Vec::from_iter(broker.beat(matching("x", pattern)).unwrap().1),
            all_parts(expected),
            "{pattern}"
        );
    }
    broker.alter([1, 1, 5]);
    assert_eq!(broker.beat(matching("x", "(^a.*)")).unwrap().0, 4);
    broker.fail_over();
    broker.alter([0, 2, 5]);
    let next = Beat { member_epoch: 4, subscribed_topic_regex: None, ..matching("x", "") };
    assert_eq!(broker.beat(next), Ok((5, [(2, 0), (2, 1)].into())));
}

#[test]
fn refused_heartbeats_change_nothing() {
    let mut broker = Broker::new([1, 0, 0]);
    let joining = || beat("x", 0, &NOTHING);
    let huge = Some(vec!["t".repeat(limits::CONSUMER_BYTES_MAX)]);
    for (request, expected) in [
        (beat("x", 1, &NOTHING), Code::UNKNOWN_MEMBER_ID),
        (beat("", 0, &NOTHING), Code::INVALID_REQUEST),
        (beat("x", 0, &[(1, 0)].into()), Code::INVALID_REQUEST),
        (Beat { server_assignor: Some("other".into()), ..joining() }, Code::UNSUPPORTED_ASSIGNOR),
        (Beat { subscribed_topic_names: huge, ..joining() }, Code::GROUP_MAX_SIZE_REACHED),
        (matching("x", "("), Code::INVALID_REGULAR_EXPRESSION),
        (matching("x", "(a{1000}){1000}"), Code::INVALID_REGULAR_EXPRESSION),
        (matching("x", ".*a.{1000}.{1000}"), Code::INVALID_REGULAR_EXPRESSION),
    ] {
        assert_eq!(broker.beat(request), Err(expected));
        assert!(broker.disk.is_empty());
    }
    for number in 0..=limits::PATTERNS_MAX {
        let name = number.to_string();
        assert_eq!(broker.beat(matching(&name, &name)).is_ok(), number < limits::PATTERNS_MAX);
    }
}

#[test]
fn changes_during_a_store_share_the_next_store() {
    let mut broker = Broker::new([1, 0, 0]);
    let begun = ["x", "y", "z"].map(|member| {
        broker.send(1, Request::Consumer(beat(member, 0, &NOTHING)));
        broker.group.begin_store().is_some()
    });
    assert_eq!((begun, broker.group.replies().len()), ([true, false, false], 0));
    broker.group.stored();
    assert_eq!(broker.group.replies().len(), 1);
    broker.store();
    assert_eq!(broker.group.replies().len(), 2);
    broker.send(1, Request::Consumer(beat("z", 3, &NOTHING)));
    assert_eq!((broker.group.begin_store(), broker.group.replies().len()), (None, 1));
}

#[test]
fn the_stored_format_is_fixed() {
    let mut broker = Broker::new([1, 0, 0]);
    broker.beat(Beat { server_assignor: Some("range".into()), ..fixed("x", 0) }).unwrap();
    let group: &[u8] = b"\x01\x02\x02\x01\x01\x01\x02\x01\x01x";
    let profile = b"\x01\x01i\0\x01c\x02/h\xa0\x9c\x01\x01\x01\x03\x01a\x02ab\x01b\0";
    assert_eq!(broker.disk, [group, profile, b"\x02\0\x01\x01\0\x01\x01\0\0"].concat());
}

#[test]
fn an_expression_skips_the_streams_that_its_member_may_not_read() {
    let mut broker = Broker::new([1, 1, 1]);
    let hiding = |member, member_epoch, hidden: &[i64]| Beat {
        member_epoch,
        hidden_streams: hidden.to_vec(),
        ..matching(member, ".*")
    };
    assert_eq!(broker.beat(hiding("x", 0, &[2, 3])), Ok((1, [(1, 0)].into())));
    assert_eq!(broker.beat(hiding("y", 0, &[1, 3])), Ok((2, [(2, 0)].into())));
    // A stream moves to the other member, while the group's streams stay the same.
    assert_eq!(broker.beat(hiding("y", 2, &[3])), Ok((2, [(2, 0)].into())));
    assert_eq!(broker.beat(hiding("x", 1, &[1, 2, 3])), Ok((3, NOTHING)));
    assert_eq!(broker.beat(hiding("y", 2, &[3])), Ok((3, [(1, 0), (2, 0)].into())));
    broker.fail_over();
    assert_eq!(broker.beat(hiding("y", 3, &[3])), Ok((3, [(1, 0), (2, 0)].into())));
}
