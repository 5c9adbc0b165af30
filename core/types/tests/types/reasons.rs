//! Released programs read the phrases of messages, and newer programs read the reasons.

use types::{ErrorCode, Problem, Reason, phrases};

#[test]
fn the_phrases_are_those_that_released_programs_search_for() {
    assert_eq!(phrases::IDEMPOTENCY_KEY, "idempotency key");
    assert_eq!(phrases::LEADERLESS_CANNOT, "replication = leaderless cannot");
    assert_eq!(
        phrases::STREAM_RESULT_TOO_LONG,
        "the result is too long for an idempotency key; omit the key"
    );
    assert_eq!(phrases::PAUSED, "is paused while it gets other shards");
    assert_eq!(phrases::SWITCHED, "got other shards while the request waited");
    assert_eq!(phrases::BEFORE_HOLDERS, "; the replicas are on nodes ");
    assert_eq!(phrases::OUTCOME_UNKNOWN, "OUTCOME UNKNOWN");
    assert_eq!(phrases::PLACER, "placer: ");
    assert_eq!(phrases::CHANGE_WAITS, "the change of nodes waits");
    assert_eq!(phrases::LAST_BACKUP, "the last backup");
    assert_eq!(phrases::SLOW_LINK, "slow link to");
    assert_eq!(phrases::SUSPECTS, " suspects ");
    assert_eq!(phrases::EVENT_NODE, "node ");
    assert_eq!(phrases::AFTER_CRASH, "; its last run recorded no orderly stop");
}

#[test]
fn an_unknown_reason_counts_as_none() {
    assert_eq!(Reason::received(Some("several_shards")), Reason::SeveralShards);
    assert_eq!([Reason::received(Some("of_a_later_release")), Reason::received(None)], [Reason::Other; 2]);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "released programs")]
fn a_message_cannot_lose_the_phrase_of_its_reason() {
    let _ = Problem::not_applied(ErrorCode::InvalidArgument, "not here", "").because(Reason::Leaderless);
}
