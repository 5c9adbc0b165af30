//! A stream that is polled only after it has woken its task.
//!
//! A connection or a watch is polled twice for each message. Its other sources, such as the server's stop signal,
//! seldom have anything, but polling them reads memory that the cache has lost since the last message.

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{Stream, StreamExt, stream::BoxStream};

/// A stream whose idle polls read one flag. After its end, it keeps returning `None`.
pub struct Seldom<T> {
    stream: Option<BoxStream<'static, T>>,
    signal: Arc<Signal>,
    /// A copy of the signal's `task`, which can be compared without the lock.
    task: Waker,
}

/// The waker of the inner stream.
struct Signal {
    is_due: AtomicBool,
    task: Mutex<Waker>,
}

impl Signal {
    fn task(&self) -> MutexGuard<'_, Waker> {
        self.task.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Signal>) {
        self.is_due.store(true, Ordering::SeqCst);
        self.task().wake_by_ref();
    }
}

impl<T> Seldom<T> {
    /// Wraps a stream.
    pub fn new(stream: impl Stream<Item = T> + Send + 'static) -> Seldom<T> {
        let task = Waker::noop().clone();
        let signal = Arc::new(Signal { is_due: AtomicBool::new(true), task: Mutex::new(task.clone()) });
        Seldom { stream: Some(stream.boxed()), signal, task }
    }
}

impl<T> Stream for Seldom<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let Seldom { stream: slot, signal, task } = &mut *self;
        let Some(stream) = slot else { return Poll::Ready(None) };
        if !task.will_wake(context.waker()) {
            task.clone_from(context.waker());
            signal.task().clone_from(task);
        }
        if !signal.is_due.load(Ordering::SeqCst) {
            return Poll::Pending;
        }
        signal.is_due.store(false, Ordering::SeqCst);
        let polled = stream.poll_next_unpin(&mut Context::from_waker(&Waker::from(signal.clone())));
        match polled {
            Poll::Ready(Some(_)) => signal.is_due.store(true, Ordering::SeqCst),
            Poll::Ready(None) => *slot = None,
            Poll::Pending => {}
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures_util::{FutureExt, stream};
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn an_idle_stream_is_polled_once_and_wakes_its_newest_task() {
        let ((sender, mut receiver), polls) = (mpsc::unbounded_channel(), Arc::new(AtomicUsize::new(0)));
        let counted = polls.clone();
        let mut seldom = Seldom::new(stream::poll_fn(move |context| {
            counted.fetch_add(1, Ordering::Relaxed);
            receiver.poll_recv(context)
        }));
        (0..10).for_each(|_| assert_eq!(seldom.next().now_or_never(), None));
        assert_eq!(polls.load(Ordering::Relaxed), 1);
        tokio::spawn(async move { (0..3).for_each(|item| sender.send(item).unwrap()) });
        assert_eq!(seldom.by_ref().collect::<Vec<_>>().await, [0, 1, 2]);
        assert_eq!(seldom.next().await, None);
    }
}
