//! `waiters_are_served`: blocked clients are served in order, and none waits for a second beside an element.
//!
//! Faults can delay a wake for any time. So the checker counts only *calm* time, in which no fault is active and all
//! nodes follow one leader. A wait that began under an earlier leader counts, unless the network may have lost it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use crate::world::{
    failure::Violation,
    plan::{MS, Plan, SECOND},
};

/// An open request of a blocked client. All times are in virtual microseconds.
#[derive(Debug)]
struct OpenWait {
    queue: &'static str,
    sent_us: u64,
    /// The time at which the client's command first blocked.
    blocked_us: u64,
    /// The time at which a later command got an element.
    overtaken_us: Option<u64>,
}

/// The blocked clients and the available elements, as the clients know them.
#[derive(Debug, Default)]
pub struct Waiters {
    /// The elements that pops have returned.
    pub received: BTreeSet<String>,
    /// Number of blocking pops whose place in the order was checked against another waiter.
    pub judged: u64,
    /// Longest time in which a calm cluster passes on a request and its response.
    transit_us: u64,
    calm_since_us: u64,
    waits: BTreeMap<u64, OpenWait>,
    /// Elements with their queues and the times of their acknowledgements.
    available: Vec<(&'static str, String, u64)>,
    /// The time from which no pop with an unknown outcome can take an element.
    certain_since_us: Option<u64>,
}

impl Waiters {
    pub fn new(plan: &Plan) -> Waiters {
        let transit_us = 100 * MS + 32 * (plan.network.latency_us + plan.network.jitter_us + plan.write_us);
        Waiters { transit_us, certain_since_us: Some(0), ..Waiters::default() }
    }

    /// Restarts the calm time. If messages may be lost, the leader may not know the open waits.
    pub fn disturb(&mut self, now_us: u64, loses_messages: bool) {
        self.calm_since_us = now_us;
        self.waits.retain(|_, wait| {
            wait.overtaken_us = None;
            !loses_messages
        });
    }

    pub fn on_wait(&mut self, sent_us: u64, queue: &'static str, token: u64, blocked_us: u64) {
        self.waits.insert(token, OpenWait { queue, sent_us, blocked_us, overtaken_us: None });
    }

    pub fn on_wait_end(&mut self, token: u64) {
        self.waits.remove(&token);
    }

    /// Records a push, with the times of its request and its acknowledgement.
    pub fn on_pushed(&mut self, span_us: Range<u64>, queue: &'static str, element: String) {
        if self.certain_since_us.is_some_and(|since_us| since_us <= span_us.start) {
            self.available.push((queue, element, span_us.end));
        }
    }

    pub fn on_unknown_pop(&mut self) {
        self.certain_since_us = None;
        self.available.clear();
    }

    /// Records that a blocking command from `began_us` has got an element.
    pub fn on_served(&mut self, now_us: u64, queue: &str, began_us: u64) {
        let mut is_judged = false;
        for wait in self.waits.values_mut().filter(|wait| wait.queue == queue) {
            let is_queued = wait.sent_us.max(self.calm_since_us) + self.transit_us <= now_us;
            is_judged |= is_queued;
            if is_queued && wait.blocked_us < began_us {
                // The earlier waiter's wake for another element may still be on its way.
                wait.overtaken_us.get_or_insert(now_us);
            }
        }
        self.judged += u64::from(is_judged);
    }

    /// Checks the open waits at a calm moment.
    pub fn check(&mut self, now_us: u64) -> Result<(), Violation> {
        if self.calm_since_us + self.transit_us <= now_us {
            self.certain_since_us.get_or_insert(now_us + self.transit_us);
        }
        self.available.retain(|(_, element, _)| !self.received.contains(element));
        for (token, wait) in &self.waits {
            let since_us = wait.sent_us.max(self.calm_since_us);
            let message = match self.available.iter().find(|(queue, ..)| *queue == wait.queue) {
                _ if wait.overtaken_us.is_some_and(|at_us| at_us + self.transit_us < now_us) => {
                    format!("request {token} still waits, and a later command was served: {wait:?}")
                }
                Some((_, element, pushed_us)) if since_us.max(*pushed_us) + SECOND < now_us => {
                    format!("request {token} has waited for 1 s beside {element}: {wait:?}")
                }
                _ => continue,
            };
            return Err(Violation::safety("waiters_are_served", message));
        }
        Ok(())
    }
}
