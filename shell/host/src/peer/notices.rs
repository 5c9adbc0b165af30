//! Lets commit notices wait for the next message to the same peer. A commit notice is an append without entries.
//!
//! In a steady stream of writes, the next append follows each notice within microseconds. A notice that leaves alone
//! then costs a write to the socket and a wake-up of the follower, and delays that append. Notices therefore wait while
//! nearly all recent notices were followed quickly. The last notice of such a stream leaves with a timer.
//!
//! A delay is safe for Raft. It only makes the follower apply the entries later.

use std::time::{Duration, Instant};

use wire::{PeerBody, PeerMessage, message::RaftKind};

/// Time in which an append must follow a notice, and the longest wait of a notice. tokio's timer may add a millisecond.
const WAIT: Duration = Duration::from_millis(1);
/// Credit that notices need to wait. A notice earns 1 if an append follows in time, and otherwise costs this amount. In
/// the long run, fewer than 1 % of the notices thus wait in vain, even if a client reads each write on a follower.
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
    /// Whether the connection's task will look at the queue within [`WAIT`].
    has_timer: bool,
    /// Whether the queue has a message that must not wait.
    has_urgent: bool,
}

impl Notices {
    /// Records the messages of one round, which are added to the queue.
    pub fn on_queued(&mut self, now: Instant, messages: &[PeerMessage]) {
        let are_notices = messages.iter().all(|message| entries_of(message) == Some(0));
        let has_entries = messages.iter().any(|message| entries_of(message) > Some(0));
        self.has_urgent |= !are_notices;
        match (std::mem::replace(&mut self.is_last, are_notices), are_notices) {
            (false, true) => self.last_at = Some(now),
            (true, false) if has_entries && self.is_within(now, WAIT) => {
                self.credit = CREDIT_MAX.min(self.credit + 1);
            }
            // Another kind of message may answer a read that the follower forwarded because it lacked the notice.
            (true, false) => self.credit = self.credit.saturating_sub(CREDIT_MIN),
            (true, true) | (false, false) => {}
        }
    }

    /// Records that the queue is empty.
    pub fn on_drained(&mut self) {
        self.has_urgent = false;
    }

    /// Whether the queued messages may wait for the next message or the timer.
    pub fn may_wait(&self, now: Instant) -> bool {
        self.has_timer && !self.has_urgent && self.credit >= CREDIT_MIN && self.is_within(now, WAIT)
    }

    /// Whether the connection's task has to wake up and start its timer.
    pub fn needs_timer(&self) -> bool {
        !self.has_timer && self.credit >= CREDIT_MIN
    }

    /// Returns the time at which the connection's task has to look at the queue again; `None` if it needs no timer.
    pub fn start_timer(&mut self, now: Instant) -> Option<Instant> {
        if !self.is_within(now, STREAM_END) {
            self.credit = 0;
        }
        self.has_timer = self.credit >= CREDIT_MIN;
        let waits_since = self.last_at.filter(|_| self.is_last && self.is_within(now, WAIT));
        self.has_timer.then(|| waits_since.unwrap_or(now) + WAIT)
    }

    fn is_within(&self, now: Instant, time: Duration) -> bool {
        self.last_at.is_some_and(|at| now < at + time)
    }
}

/// Number of entries in an append; `None` for any other message.
fn entries_of(message: &PeerMessage) -> Option<usize> {
    let Some(PeerBody::Raft(raft)) = &message.body else { return None };
    (raft.kind() == RaftKind::Append).then_some(raft.entries.len())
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

    /// Counts the notices that wait among 10,000 writes. `then` runs between a notice and the next append.
    fn waiting(
        notices: &mut Notices,
        now: &mut Instant,
        then: impl Fn(&mut Notices, &mut Instant, bool),
    ) -> usize {
        let write = |_: &u32| {
            notices.on_queued(*now, &[append(0), append(1)]);
            assert!(!notices.may_wait(*now), "entries never wait");
            notices.on_drained();
            notices.start_timer(*now);
            *now += QUICK;
            notices.on_queued(*now, &[append(0)]);
            let waits = notices.may_wait(*now);
            then(notices, now, waits);
            *now += QUICK;
            waits
        };
        (0..10_000).filter(write).count()
    }

    #[test]
    fn notices_wait_only_in_a_steady_stream() {
        let (mut notices, mut now) = (Notices::default(), Instant::now());
        assert_eq!(waiting(&mut notices, &mut now, |_, now, _| *now += WAIT), 0);
        assert!(waiting(&mut notices, &mut now, |_, _, _| {}) > 9_800);
        assert_eq!(notices.start_timer(now + STREAM_END), None, "an idle connection has no timer");
        assert!(!notices.needs_timer());
    }

    #[test]
    fn a_client_that_watches_each_write_on_a_follower_is_seldom_delayed() {
        let until_sent = |notices: &mut Notices, now: &mut Instant, _| {
            while notices.may_wait(*now) {
                *now = notices.start_timer(*now).unwrap();
            }
        };
        assert!(waiting(&mut Notices::default(), &mut Instant::now(), until_sent) < 100);
    }

    #[test]
    fn a_client_that_reads_each_write_on_a_follower_is_seldom_forwarded() {
        let read = |notices: &mut Notices, now: &mut Instant, waits| {
            if waits {
                let response = Some(PeerBody::ForwardReply(Default::default()));
                notices.on_queued(*now, &[PeerMessage { body: response, ..Default::default() }]);
            }
        };
        assert!(waiting(&mut Notices::default(), &mut Instant::now(), read) < 100);
    }
}
