//! Queues that carry the events of watches from the node to the APIs. The watches' credit bounds their length.
//!
//! One write can wake thousands of queues, and the CPU's cache has evicted each queue since its last event. A queue is
//! therefore one lock around a short buffer, which touches less memory than a channel.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker, ready},
};

use node::WatchEvent;
use tokio::task::coop;

/// Events for which an empty queue keeps its memory.
const KEPT_EVENTS: usize = 4;

/// An event with the token of its watch.
pub(super) type Delivery = (u64, WatchEvent);

#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<Delivery>,
    /// The receiver's task, while it waits.
    waker: Option<Waker>,
    senders: usize,
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Receives the events of several watches in one sequence.
#[derive(Debug, Default)]
pub(super) struct Receiver(Arc<Mutex<Queue>>);

/// The node's end of a queue, for one watch.
#[derive(Debug)]
pub(crate) struct Sender(Arc<Mutex<Queue>>);

impl Receiver {
    /// The sender for another watch.
    pub(super) fn sender(&self) -> Sender {
        lock(&self.0).senders += 1;
        Sender(self.0.clone())
    }

    /// The next event. `None` while the queue is empty and has no sender.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        // The node can refill the queue from another thread, so a receiver must yield at times.
        let budget = ready!(coop::poll_proceed(context));
        let mut queue = lock(&self.0);
        if let Some(delivery) = queue.events.pop_front() {
            budget.made_progress();
            return Poll::Ready(Some(delivery));
        }
        if queue.senders == 0 {
            return Poll::Ready(None);
        }
        queue.events.shrink_to(KEPT_EVENTS);
        if !queue.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            queue.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }

    /// The next event, if it has arrived and meets the condition.
    pub(super) fn next_if(&mut self, condition: impl FnOnce(&Delivery) -> bool) -> Option<Delivery> {
        lock(&self.0).events.pop_front_if(|delivery| condition(delivery))
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let mut queue = lock(&self.0);
        queue.senders -= 1;
        if queue.senders == 0
            && let Some(waker) = queue.waker.take()
        {
            drop(queue);
            waker.wake();
        }
    }
}

/// The senders of a node's watches.
#[derive(Debug, Default)]
pub(super) struct Senders {
    by_token: BTreeMap<u64, Sender>,
    /// Consecutive events of one watch. They enter the queue together, so that the grouping of events in responses does
    /// not depend on the timing of threads.
    run: Vec<Delivery>,
    wakers: Vec<Waker>,
}

impl Senders {
    pub(super) fn insert(&mut self, token: u64, sender: Sender) {
        self.by_token.insert(token, sender);
    }

    pub(super) fn remove(&mut self, token: u64) {
        self.by_token.remove(&token);
    }

    /// Adds an event of the current round. Its receiver may not see it before [`Senders::flush`].
    pub(super) fn send(&mut self, token: u64, event: WatchEvent) {
        if self.run.last().is_some_and(|(last, _)| *last != token) {
            self.end_run();
        }
        self.run.push((token, event));
    }

    /// Wakes the receivers of the round's events. A connection then finds the events of all its streams, and sends them
    /// in one write.
    pub(super) fn flush(&mut self) {
        self.end_run();
        self.wakers.drain(..).for_each(Waker::wake);
    }

    fn end_run(&mut self) {
        let Some((token, last)) = self.run.last() else { return };
        let (token, has_ended) = (*token, matches!(last, WatchEvent::Ended(_)));
        // A client that no longer receives events ends its watch itself.
        if let Some(Sender(queue)) = self.by_token.get(&token) {
            let mut queue = lock(queue);
            queue.events.extend(self.run.drain(..));
            self.wakers.extend(queue.waker.take());
        }
        self.run.clear();
        if has_ended {
            self.remove(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        task::Wake,
    };

    use types::{ErrorCode, Problem};

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Wakes>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Wakes {
        fn take(&self) -> usize {
            self.0.swap(0, Ordering::Relaxed)
        }

        /// The token of the next event.
        fn poll(self: &Arc<Wakes>, receiver: &mut Receiver) -> Poll<Option<u64>> {
            let polled = receiver.poll_next(&mut Context::from_waker(&self.clone().into()));
            polled.map(|delivery| delivery.map(|(token, _)| token))
        }
    }

    #[test]
    fn a_round_wakes_the_newest_task_once_and_keeps_the_order() {
        let (mut receiver, mut senders) = (Receiver::default(), Senders::default());
        (1..=2).for_each(|token| senders.insert(token, receiver.sender()));
        let [old, new] = [(); 2].map(|()| Arc::new(Wakes::default()));
        assert!(old.poll(&mut receiver).is_pending() && new.poll(&mut receiver).is_pending());
        for token in [2, 2, 3, 1] {
            senders.send(token, WatchEvent::Progress(7));
        }
        assert_eq!(new.take(), 0);
        senders.flush();
        assert_eq!((old.take(), new.take()), (0, 1));
        assert!(receiver.next_if(|(token, _)| *token == 1).is_none());
        assert_eq!(
            [(); 3].map(|()| new.poll(&mut receiver)),
            [2, 2, 1].map(|token| Poll::Ready(Some(token)))
        );
        assert!(new.poll(&mut receiver).is_pending());
    }

    #[test]
    fn a_queue_ends_with_its_last_sender_and_can_get_new_senders() {
        let (mut receiver, mut senders) = (Receiver::default(), Senders::default());
        let task = Arc::new(Wakes::default());
        senders.insert(1, receiver.sender());
        senders.send(1, WatchEvent::Ended(Problem::not_applied(ErrorCode::Unavailable, "ended", "retry")));
        senders.flush();
        assert_eq!([(); 2].map(|()| task.poll(&mut receiver)), [Some(1), None].map(Poll::Ready));

        senders.insert(2, receiver.sender());
        assert!(task.poll(&mut receiver).is_pending());
        drop(senders);
        assert_eq!((task.take(), task.poll(&mut receiver)), (1, Poll::Ready(None)));
    }
}
