//! The peers that the failure detector suspects, however regular their messages are.

use node::{Timing, suspicion::Suspicion};
use proptest::prelude::*;
use types::{NodeId, Now};

const PEER: NodeId = NodeId(1);

fn at(mono_ms: u64) -> Now {
    Now { mono_ms, wall_ms: 0 }
}

/// A detector that received messages with these pauses between them, and the time of the last message.
fn after(pauses_ms: &[u64]) -> (Suspicion, u64) {
    let mut suspicion = Suspicion::new(&Timing::default());
    let mut now_ms = 1_000;
    suspicion.on_message(at(now_ms), PEER);
    for pause_ms in pauses_ms {
        now_ms += pause_ms;
        suspicion.on_message(at(now_ms), PEER);
    }
    (suspicion, now_ms)
}

proptest! {
    /// A steady peer on a network that adds up to 60 ms: none of its pauses counts as a failure. Once silent, it is
    /// suspected before any follower campaigns.
    #[test]
    fn the_regular_are_suspected_in_time(pauses_ms in prop::collection::vec(60_u64..120, 8..200)) {
        let (suspicion, last_ms) = after(&pauses_ms);
        prop_assert!(!suspicion.suspects(at(last_ms + 120), PEER));
        prop_assert!(suspicion.suspects(at(last_ms + Timing::default().election_min_ms()), PEER));
    }

    /// The same for a busy peer: falling idle is no failure.
    #[test]
    fn the_busy_may_fall_idle(pauses_ms in prop::collection::vec(0_u64..60, 200..400)) {
        let (suspicion, last_ms) = after(&pauses_ms);
        prop_assert!(!suspicion.suspects(at(last_ms + 120), PEER));
        prop_assert!(suspicion.suspects(at(last_ms + Timing::default().election_min_ms()), PEER));
    }

    /// A silent peer is suspected within four seconds, however irregular its messages were.
    #[test]
    fn the_silent_are_suspected(pauses_ms in prop::collection::vec(60_u64..20_000, 8..200)) {
        let (suspicion, last_ms) = after(&pauses_ms);
        prop_assert!(suspicion.suspects(at(last_ms + 4_000), PEER));
    }

    /// A longer silence is never less suspicious, and one message ends the suspicion.
    #[test]
    fn suspicion_grows_until_a_word(
        pauses_ms in prop::collection::vec(60_u64..1_000, 8..100),
        silences_ms in prop::collection::vec(0_u64..5_000, 2..20),
    ) {
        let (mut suspicion, last_ms) = after(&pauses_ms);
        let mut silences_ms = silences_ms;
        silences_ms.sort_unstable();
        let phis: Vec<_> = silences_ms.iter().map(|silent_ms| suspicion.phi(at(last_ms + silent_ms), PEER)).collect();
        prop_assert!(phis.is_sorted(), "{phis:?}");
        let now_ms = last_ms + 5_000;
        suspicion.on_message(at(now_ms), PEER);
        prop_assert!(!suspicion.suspects(at(now_ms), PEER));
    }
}

#[test]
fn a_peer_with_few_heartbeats_is_not_suspected() {
    let (suspicion, last_ms) = after(&[60; 7]);
    let known = suspicion.status(at(last_ms + 60_000), PEER);
    assert_eq!((known.silent_ms, known.phi, known.suspected), (Some(60_000), None, false));
    let unheard = suspicion.status(at(last_ms), NodeId(2));
    assert_eq!((unheard.silent_ms, unheard.phi, unheard.suspected), (None, None, false));
}

/// A machine that is paused for 300 ms every second is suspected for that once, not every second.
#[test]
fn a_peer_that_often_pauses_is_not_suspected_every_time() {
    let second: Vec<u64> = [300].into_iter().chain([60; 12]).collect();
    let (calm, last_ms) = after(&[60; 64]);
    assert!(calm.suspects(at(last_ms + 300), PEER));
    let (used_to_it, last_ms) = after(&second.repeat(5));
    assert!(!used_to_it.suspects(at(last_ms + 300), PEER));
}

#[test]
fn a_node_suspects_nobody_for_its_own_pause() {
    let (mut suspicion, last_ms) = after(&[60; 64]);
    suspicion.on_tick(at(last_ms));
    let woken_ms = last_ms + 5_000;
    suspicion.on_tick(at(woken_ms));
    assert!(!suspicion.suspects(at(woken_ms), PEER));
    for tick in 1..=20 {
        suspicion.on_tick(at(woken_ms + 20 * tick));
    }
    assert!(suspicion.suspects(at(woken_ms + 400), PEER), "from then on its silence counts");
}
