//! Clients that are written as `async` functions. The world polls them in their turns, so they need no waker.

mod client;
mod pool;

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, Waker},
};

pub(crate) use client::Client;
pub(crate) use pool::Procedures;

/// A client's function, with the result `T`.
pub(super) struct Procedure<T>(Pin<Box<dyn Future<Output = T>>>);

impl<T> Procedure<T> {
    pub fn new(function: impl Future<Output = T> + 'static) -> Procedure<T> {
        Procedure(Box::pin(function))
    }

    /// Runs the function until it waits or ends.
    pub fn resume(&mut self) -> Poll<T> {
        self.0.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }
}

impl<T> fmt::Debug for Procedure<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Procedure")
    }
}

/// Returns control to the world until the client's next turn.
pub(super) async fn next_turn() {
    let mut has_waited = false;
    poll_fn(|_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}
