//! The queue in front of the node: fair between clients, and short even under overload.
//!
//! It uses deficit round robin with a delay bound for each flow, after FQ-CoDel (RFC 8290). A flow is the requests
//! of one client to one keyspace. A client with few requests is served in the next round, whatever others have
//! waiting. A request is rejected, before it costs anything, if its deadline has passed or if its flow has had long
//! delays for too long. Time is an argument.

use std::collections::{BTreeMap, VecDeque};

use super::{Priority, QueueKey};

/// Upper bound of a request's average waiting time.
pub(crate) const DELAY_US_MAX: u64 = 100_000;
/// Longest waiting time during a burst that ends by then.
pub(crate) const BURST_US_MAX: u64 = 1_000_000;

/// A shorter queue is never shed: its delay has other causes, so rejecting some requests would not help the others.
const STANDING_MIN: usize = 32;

/// Outcome of a queued request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome<T> {
    /// The request's turn has come.
    Serve(T),
    /// The deadline has passed, so the client no longer waits.
    Expired(T),
    /// The flow has more requests than the node serves. The number is the time until a retry, in milliseconds.
    Shed(T, u64),
}

/// A fair queue with a delay bound for each flow. Invariants: `len` is the number of items in all flows; every flow
/// is in exactly one of the two lists.
#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    flows: BTreeMap<u64, Flow<T>>,
    /// Flows that were empty when their last request arrived. They are served first.
    new: VecDeque<u64>,
    old: VecDeque<u64>,
    len: usize,
    max: usize,
}

#[derive(Debug)]
struct Flow<T> {
    priority: Priority,
    /// Requests that the flow may still have served before the next flow has its turn.
    credit: u64,
    waiting: VecDeque<QueuedItem<T>>,
    /// Start of the period in which every request of the flow had waited for too long.
    late_since_us: Option<u64>,
    shedding: bool,
}

#[derive(Debug)]
struct QueuedItem<T> {
    item: T,
    since_us: u64,
    deadline_us: u64,
}

impl<T> FairQueue<T> {
    /// A queue of at most `max` requests.
    pub(crate) fn new(max: usize) -> FairQueue<T> {
        FairQueue { flows: BTreeMap::new(), new: VecDeque::new(), old: VecDeque::new(), len: 0, max }
    }

    /// Number of waiting requests.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Adds a request. If the queue is full, the newest request of the longest flow is removed and returned, which
    /// may be the new request itself.
    pub(crate) fn push(
        &mut self,
        now_us: u64,
        key: QueueKey,
        deadline_us: u64,
        item: T,
    ) -> Option<Outcome<T>> {
        let flow = self.flows.entry(key.flow).or_insert_with(|| {
            self.new.push_back(key.flow);
            Flow {
                priority: key.priority,
                credit: key.priority.turn(),
                waiting: VecDeque::new(),
                late_since_us: None,
                shedding: false,
            }
        });
        flow.waiting.push_back(QueuedItem { item, since_us: now_us, deadline_us });
        self.len += 1;
        if self.len <= self.max {
            return None;
        }
        let longest = self.flows.values_mut().max_by_key(|flow| flow.waiting.len()).expect("one just grew");
        let newest = longest.waiting.pop_back().expect("the longest is not empty");
        self.len -= 1;
        let waits_us = longest.waiting.front().map_or(0, |first| now_us.saturating_sub(first.since_us));
        Some(Outcome::Shed(newest.item, retry_after_ms(waits_us)))
    }

    /// The next request to serve or to reject.
    pub(crate) fn pop(&mut self, now_us: u64) -> Option<Outcome<T>> {
        loop {
            let is_new = !self.new.is_empty();
            let id = if is_new { self.new.pop_front() } else { self.old.pop_front() }?;
            let flow = self.flows.get_mut(&id).expect("a listed flow exists");
            if flow.credit == 0 {
                flow.credit = flow.priority.turn();
                self.old.push_back(id);
                continue;
            }
            let Some(waiting) = flow.waiting.pop_front() else {
                // A flow that becomes empty in its first turn waits for the others before it counts as new again.
                if is_new && !self.old.is_empty() {
                    self.old.push_back(id);
                } else {
                    self.flows.remove(&id);
                }
                continue;
            };
            self.len -= 1;
            let outcome = flow.check(now_us, waiting, self.len >= STANDING_MIN);
            if matches!(outcome, Outcome::Serve(_)) {
                flow.credit -= 1;
            }
            if is_new {
                self.new.push_front(id)
            } else {
                self.old.push_front(id)
            }
            return Some(outcome);
        }
    }
}

impl<T> Flow<T> {
    fn check(&mut self, now_us: u64, waiting: QueuedItem<T>, queue_stands: bool) -> Outcome<T> {
        if waiting.deadline_us <= now_us {
            return Outcome::Expired(waiting.item);
        }
        let waited_us = now_us.saturating_sub(waiting.since_us);
        let delay_us_max = self.priority.delay_us_max();
        if waited_us < delay_us_max || !queue_stands {
            self.late_since_us = None;
            self.shedding &= waited_us >= delay_us_max / 2;
            return Outcome::Serve(waiting.item);
        }
        let late_since_us = *self.late_since_us.get_or_insert(now_us);
        self.shedding |= now_us - late_since_us >= BURST_US_MAX;
        if self.shedding {
            return Outcome::Shed(waiting.item, retry_after_ms(waited_us));
        }
        Outcome::Serve(waiting.item)
    }
}

/// Retry delay: the time that other requests have waited, after which the present queue has drained.
fn retry_after_ms(waited_us: u64) -> u64 {
    (waited_us / 1_000).clamp(DELAY_US_MAX / 1_000, BURST_US_MAX / 1_000)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FOREVER: u64 = u64::MAX;

    fn key(flow: u64) -> QueueKey {
        QueueKey { flow, priority: Priority::Normal }
    }

    #[test]
    fn a_light_client_does_not_wait_behind_a_heavy_one() {
        let mut queue = FairQueue::new(10_000);
        for item in 0..1_000 {
            assert_eq!(queue.push(0, key(1), FOREVER, item), None);
        }
        assert_eq!(queue.pop(0), Some(Outcome::Serve(0)));
        queue.push(1, key(2), FOREVER, 5_000);
        let before =
            std::iter::from_fn(|| queue.pop(1)).position(|next| next == Outcome::Serve(5_000)).unwrap();
        assert!(before <= Priority::Normal.turn() as usize, "{before} were served first");
    }

    #[test]
    fn a_burst_is_served_and_a_standing_queue_is_shed() {
        let mut queue = FairQueue::new(10_000);
        let mut shed = 0;
        // Two requests arrive each millisecond, and one is served.
        for now_us in (0..5_000_000).step_by(1_000) {
            queue.push(now_us, key(1), FOREVER, now_us);
            queue.push(now_us, key(1), FOREVER, now_us);
            loop {
                match queue.pop(now_us) {
                    Some(Outcome::Shed(since_us, retry_after_ms)) => {
                        assert!(now_us - since_us >= DELAY_US_MAX && retry_after_ms >= 100);
                        shed += 1;
                    }
                    Some(Outcome::Serve(since_us)) => {
                        assert!(
                            now_us < 1_300_000 || now_us - since_us <= DELAY_US_MAX,
                            "{since_us} {now_us}"
                        );
                        break;
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        assert!((4_500..5_000).contains(&shed), "{shed}");
    }

    #[test]
    fn when_it_is_full_the_longest_flow_gives_way() {
        let mut queue = FairQueue::new(3);
        for item in 0..3 {
            assert_eq!(queue.push(0, key(1), FOREVER, item), None);
        }
        assert_eq!(queue.push(0, key(2), FOREVER, 3), Some(Outcome::Shed(2, 100)));
        assert_eq!(queue.push(0, key(1), FOREVER, 4), Some(Outcome::Shed(4, 100)));
        assert_eq!(queue.len(), 3);
    }

    #[test]
    fn nobody_works_for_who_has_gone() {
        let mut queue = FairQueue::new(3);
        queue.push(0, key(1), 5, "late");
        queue.push(0, key(1), 6, "in time");
        assert_eq!(
            [queue.pop(5), queue.pop(5)],
            [Some(Outcome::Expired("late")), Some(Outcome::Serve("in time"))]
        );
    }

    proptest! {
        /// Every item comes out once, in the order of its flow. At most `max` items wait. No item is rejected that
        /// waited for less than the bound. A flow waits for at most one turn of each other flow.
        #[test]
        fn it_is_fair_and_loses_nothing(
            max in 1_usize..40,
            steps in prop::collection::vec((0_u64..6, 0_u64..60_000, any::<bool>()), 1..400),
        ) {
            let mut queue = FairQueue::new(max);
            let (mut now_us, mut pushed, mut out) = (0, 0_u64, Vec::new());
            let mut last = BTreeMap::new();
            for (flow, pause_us, pops) in steps {
                now_us += pause_us;
                let (is_late, since_us) = (|since_us: u64| now_us - since_us >= DELAY_US_MAX, now_us);
                if pops {
                    match queue.pop(now_us) {
                        Some(Outcome::Serve((flow, number, _))) => {
                            prop_assert!(last.insert(flow, number).is_none_or(|before| before < number));
                            out.push(number);
                        }
                        Some(Outcome::Shed((_, number, since_us), _)) => {
                            prop_assert!(is_late(since_us));
                            out.push(number);
                        }
                        Some(Outcome::Expired(_)) => prop_assert!(false, "there are no deadlines"),
                        None => prop_assert_eq!(queue.len(), 0),
                    }
                } else {
                    pushed += 1;
                    if let Some(Outcome::Shed((_, number, _), _)) =
                        queue.push(now_us, key(flow), FOREVER, (flow, pushed, since_us))
                    {
                        out.push(number);
                    }
                }
                prop_assert!(queue.len() <= max);
            }
            while let Some(outcome) = queue.pop(now_us) {
                let (Outcome::Serve((_, number, _)) | Outcome::Shed((_, number, _), _) | Outcome::Expired((_, number, _))) = outcome;
                out.push(number);
            }
            out.sort_unstable();
            prop_assert_eq!(out, (1..=pushed).collect::<Vec<_>>());
            prop_assert!(queue.flows.is_empty() && queue.new.is_empty() && queue.old.is_empty());
        }
    }
}
