//! Progress requests of watches, and their responses.
//!
//! Progress requests have two origins. The client requests progress for all watches of its stream at once. This server
//! requests it for each watch that has progress notifications and had no event since the last notification. The node
//! answers the progress request of a watch in order, after all earlier events of the watch. So all events up to the
//! reported revision have been delivered.

use std::collections::{BTreeSet, VecDeque};

/// Progress requests of the client for all watches of a stream.
#[derive(Debug, Default)]
pub(super) struct StreamProgress {
    /// Requests that wait for the current one.
    asked: u32,
    /// Watches, by token, that have not answered the current request.
    open: BTreeSet<u64>,
    /// The lowest revision that watches have reported; `None` without a request.
    least: Option<u64>,
}

impl StreamProgress {
    /// Adds a request of the client. Requests are answered one after the other.
    pub fn ask(&mut self) {
        self.asked = self.asked.saturating_add(1);
    }

    /// Begins the next request if there is one and none is running. Returns whether the node must be asked for the
    /// progress of these watches.
    pub fn begin(&mut self, tokens: impl Iterator<Item = u64>) -> bool {
        if self.least.is_some() || self.asked == 0 {
            return false;
        }
        self.asked -= 1;
        (self.open, self.least) = (tokens.collect(), Some(u64::MAX));
        true
    }

    /// A watch has delivered everything up to this revision.
    pub fn reached(&mut self, token: u64, revision: u64) {
        if self.open.remove(&token) {
            self.least = self.least.map(|least| least.min(revision));
        }
    }

    /// A watch has ended.
    pub fn ended(&mut self, token: u64) {
        self.open.remove(&token);
    }

    /// Completes the current request once all watches have reported. Returns the revision up to which all watches are
    /// complete, or `Some(None)` if no watch could report. Returns `None` while reports are missing or no request is
    /// running.
    pub fn answer(&mut self) -> Option<Option<u64>> {
        if !self.open.is_empty() {
            return None;
        }
        let least = self.least.take()?;
        Some((least != u64::MAX).then_some(least))
    }
}

/// Origin of a progress request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProgressOrigin {
    /// The client, for all watches.
    Stream,
    /// The clock, for this watch.
    Clock,
}

/// Progress requests for one watch.
#[derive(Debug, Default)]
pub(super) struct WatchProgress {
    /// Whether the watch has regular progress notifications.
    pub wanted: bool,
    /// Whether the watch had an event since the last notification was due.
    pub had_event: bool,
    /// Origins of the unanswered requests, in order; at most one of each kind.
    asked: VecDeque<ProgressOrigin>,
}

impl WatchProgress {
    pub fn of(wanted: bool) -> WatchProgress {
        WatchProgress { wanted, ..WatchProgress::default() }
    }

    /// Adds a request. Returns whether the node must be asked.
    pub fn ask(&mut self, who: ProgressOrigin) -> bool {
        let new = !self.asked.contains(&who);
        if new {
            self.asked.push_back(who);
        }
        new
    }

    /// A regular notification is due. Returns whether the node must be asked.
    pub fn turn(&mut self) -> bool {
        let had_event = std::mem::take(&mut self.had_event);
        self.wanted && !had_event && self.ask(ProgressOrigin::Clock)
    }

    /// The node has reported progress. Returns the origin of the answered request.
    pub fn answered(&mut self) -> Option<ProgressOrigin> {
        self.asked.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_as_far_as_the_last_of_its_watches() {
        let mut progress = StreamProgress::default();
        assert!(!progress.begin([1].into_iter()), "nobody asked");
        progress.ask();
        progress.ask();
        assert!(progress.begin([1, 2, 3].into_iter()));
        assert!(!progress.begin([1].into_iter()), "one after the other");
        progress.reached(1, 9);
        progress.reached(3, 7);
        assert_eq!(progress.answer(), None);
        progress.ended(2);
        assert_eq!(progress.answer(), Some(Some(7)));
        assert_eq!(progress.answer(), None);
        assert!(progress.begin(std::iter::empty()));
        assert_eq!(progress.answer(), Some(None), "who watches nothing");
    }

    #[test]
    fn a_watch_that_had_an_event_skips_the_progress_notification() {
        let mut watch = WatchProgress::of(true);
        watch.had_event = true;
        assert!(!watch.turn());
        assert!(watch.turn());
        assert!(!watch.turn(), "it has not been answered");
        assert!(watch.ask(ProgressOrigin::Stream));
        assert_eq!(
            [watch.answered(), watch.answered(), watch.answered()],
            [Some(ProgressOrigin::Clock), Some(ProgressOrigin::Stream), None]
        );
        assert!(!WatchProgress::of(false).turn());
    }
}
