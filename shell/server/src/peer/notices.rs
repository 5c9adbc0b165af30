//! Lets commit notices wait for the next message to the same peer. A commit notice is an append without entries.
//!
//! In a steady stream of writes, the next append follows each notice within microseconds. A notice that leaves alone
//! then costs a write to the socket and a wake-up of the follower, and delays that append. Notices therefore wait while
//! nearly all recent notices were followed quickly. The last notice of such a stream leaves with a timer.
//!
//! A delay is safe for Raft. It only makes the follower apply the entries later.

use std::time::{Duration, Instant};

use wire::{PeerBody, PeerMessage, message::RaftKind};

/// Time in which a message must follow a notice, and the period of the timer. tokio may add a millisecond to a timer.
pub const WAIT: Duration = Duration::from_millis(1);
/// Credit that notices need to wait. A notice earns 1 if a message follows in time, and otherwise costs this amount.
/// In the long run, fewer than 1 % of the notices thus wait in vain, even if a client writes only after it has seen its
/// last write on a follower.
const CREDIT_MIN: u32 = 128;
/// Limit of the credit, so that a stream survives a few pauses of its client.
const CREDIT_MAX: u32 = 8 * CREDIT_MIN;
/// Time without a notice that ends a stream, and stops the timer.
const STREAM_END: Duration = Duration::from_millis(10);

/// Recent commit notices for one peer.
#[derive(Default)]
pub struct Notices {
    /// Time of the last notice that came after another kind of message.
    last_at: Option<Instant>,
    /// Whether only notices were queued since then.
    is_last: bool,
    credit: u32,
    /// Whether the connection's task will empty the queue within [`WAIT`].
    has_timer: bool,
    /// Whether the queue has a message that must not wait.
    has_urgent: bool,
}

impl Notices {
    /// Records the messages of one round, which are added to the queue.
    pub fn on_queued(&mut self, now: Instant, messages: &[PeerMessage]) {
        let are_notices = messages.iter().all(is_notice);
        self.has_urgent |= !are_notices;
        match (std::mem::replace(&mut self.is_last, are_notices), are_notices) {
            (false, true) => self.last_at = Some(now),
            (true, false) if self.is_within(now, WAIT) => self.credit = CREDIT_MAX.min(self.credit + 1),
            (true, false) => self.credit = self.credit.saturating_sub(CREDIT_MIN),
            (true, true) | (false, false) => {}
        }
    }

    /// Records that the queue is empty.
    pub fn on_drained(&mut self) {
        self.has_urgent = false;
    }

    /// Whether the queued messages may wait for the next message or the timer.
    pub fn may_wait(&self) -> bool {
        self.has_timer && !self.has_urgent && self.credit >= CREDIT_MIN
    }

    /// Whether the connection's task has to wake up and start its timer.
    pub fn needs_timer(&self) -> bool {
        !self.has_timer && self.credit >= CREDIT_MIN
    }

    /// Decides whether the connection's task now waits with a timer.
    pub fn start_timer(&mut self, now: Instant) -> bool {
        if !self.is_within(now, STREAM_END) {
            self.credit = 0;
        }
        self.has_timer = self.credit >= CREDIT_MIN;
        self.has_timer
    }

    fn is_within(&self, now: Instant, time: Duration) -> bool {
        self.last_at.is_some_and(|at| now < at + time)
    }
}

fn is_notice(message: &PeerMessage) -> bool {
    let Some(PeerBody::Raft(raft)) = &message.body else { return false };
    raft.kind() == RaftKind::Append && raft.entries.is_empty()
}

#[cfg(test)]
pub(super) mod tests {
    use wire::message::RaftMessage;

    use super::*;

    pub fn append(entries: usize) -> PeerMessage {
        let entries = vec![Default::default(); entries];
        let raft = RaftMessage { kind: RaftKind::Append.into(), entries, ..Default::default() };
        PeerMessage { group: 1, body: Some(PeerBody::Raft(raft)), ..Default::default() }
    }

    const QUICK: Duration = Duration::from_micros(100);

    /// Counts the notices that wait among 10,000 writes. `pause` gives the time from a notice to the next append.
    fn waiting(notices: &mut Notices, now: &mut Instant, mut pause: impl FnMut(bool) -> Duration) -> usize {
        let write = |_: &u32| {
            notices.on_queued(*now, &[append(0), append(1)]);
            assert!(!notices.may_wait(), "entries never wait");
            notices.on_drained();
            notices.start_timer(*now);
            *now += QUICK;
            notices.on_queued(*now, &[append(0)]);
            *now += pause(notices.may_wait());
            notices.may_wait()
        };
        (0..10_000).filter(write).count()
    }

    #[test]
    fn notices_wait_only_in_a_steady_stream() {
        let (mut notices, mut now) = (Notices::default(), Instant::now());
        assert_eq!(waiting(&mut notices, &mut now, |_| 2 * WAIT), 0);
        assert!(waiting(&mut notices, &mut now, |_| QUICK) > 9_800);
        assert!(!notices.start_timer(now + STREAM_END), "an idle connection has no timer");
        assert!(!notices.may_wait() && !notices.needs_timer());
    }

    #[test]
    fn a_client_that_waits_for_each_write_on_a_follower_is_seldom_delayed() {
        let pause = |waits| if waits { WAIT + QUICK } else { QUICK };
        assert!(waiting(&mut Notices::default(), &mut Instant::now(), pause) < 100);
    }
}
