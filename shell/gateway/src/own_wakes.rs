//! Polls a connection again at once if it is woken during its own poll.
//!
//! The parts of a connection's task wake each other, for example when a call sends data. tokio would queue the task
//! again, and wake an idle worker thread to take it. That wake-up costs more CPU time than a small response.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;

/// Maximum number of polls in a row. Other tasks get their turn after that.
const POLLS_MAX: usize = 4;

/// States of the future: it waits for a wake-up, it is being polled, or it was woken since its last poll began.
const WAITING: u8 = 0;
const POLLED: u8 = 1;
const WOKEN: u8 = 2;

/// The waker of the future.
struct Wakes {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Wakes {
    fn wake(self: Arc<Wakes>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Wakes>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == WAITING {
            self.task.wake();
        }
    }
}

/// Wraps a future, so that wake-ups during its poll do not reach the scheduler. The future can therefore not
/// yield to other tasks by waking itself.
pub fn absorbed<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> + Unpin {
    let wakes = Arc::new(Wakes { state: AtomicU8::new(WAITING), task: AtomicWaker::new() });
    let waker = Waker::from(wakes.clone());
    poll_fn(move |task| {
        wakes.task.register(task.waker());
        for _ in 0..POLLS_MAX {
            wakes.state.swap(POLLED, Ordering::AcqRel);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready()
                || wakes.state.compare_exchange(POLLED, WAITING, Ordering::AcqRel, Ordering::Acquire).is_ok()
            {
                return polled;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, pin::pin, sync::atomic::AtomicUsize};

    use futures_util::FutureExt;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Task>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn the_task_is_woken_only_between_polls_or_after_many_own_wakes() {
        let (own_wakes_left, kept) = (Cell::new(POLLS_MAX + 2), Cell::new(None));
        let future = pin!(poll_fn(|context| {
            if let Some(left) = own_wakes_left.get().checked_sub(1) {
                own_wakes_left.set(left);
                context.waker().wake_by_ref();
            }
            kept.set(Some(context.waker().clone()));
            Poll::<()>::Pending
        }));
        let (mut future, task) = (absorbed(future), Arc::new(Task::default()));
        let mut poll = || {
            let _ = future.poll_unpin(&mut Context::from_waker(&task.clone().into()));
            (own_wakes_left.get(), task.0.swap(0, Ordering::Relaxed))
        };
        assert_eq!(poll(), (2, 1));
        assert_eq!(poll(), (0, 0));
        for _ in 0..2 {
            kept.take().unwrap().wake();
            assert_eq!(poll(), (0, 1));
        }
    }
}
