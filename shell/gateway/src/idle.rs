//! Time limits of HTTP/1.1 connections: a long one for the pause between two requests, a short one for a request's
//! header.
//!
//! hyper has one limit for both, which starts when it waits for a request. [`HeadTimer`] is the clock of that
//! limit, and shortens it once [`TimedStream`] has seen the first byte of the request. A new connection has to send
//! its first request within the short limit. Bytes of a request that arrived together with the previous one are
//! noticed only when more follow; until then the connection counts as idle.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::pauses::AllowedPause;

/// Time for which an idle connection is kept. It is longer than the intervals of typical clients (Patroni's is 10
/// s), and than the 60 s after which proxies usually close idle connections themselves.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(100);
/// Time limit for a request's headers, and for the start of a connection's first request.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The connection's stream, and the timer for hyper's `header_read_timeout`, which must be [`IDLE_TIMEOUT`].
pub fn limited<S>(stream: S) -> (TimedStream<S>, HeadTimer) {
    with_timer(stream, TokioTimer::new())
}

fn with_timer<S, T>(stream: S, timer: T) -> (TimedStream<S>, HeadTimer<T>) {
    let began = Arc::new(AtomicBool::new(true));
    (
        TimedStream { stream, began: began.clone() },
        HeadTimer { timer, began, is_kept: AtomicBool::new(false), pause: AllowedPause::default() },
    )
}

/// A stream that records when bytes arrive.
#[derive(Debug)]
pub struct TimedStream<S> {
    stream: S,
    began: Arc<AtomicBool>,
}

/// Timer for hyper's limit on request headers. It shortens the limit once a request has begun.
#[derive(Debug)]
pub struct HeadTimer<T = TokioTimer> {
    timer: T,
    /// Whether a byte arrived since hyper began to wait for a request.
    began: Arc<AtomicBool>,
    /// Whether the connection already had a request.
    is_kept: AtomicBool,
    pause: AllowedPause,
}

impl HeadTimer {
    /// Keeps a connection open during an allowed pause: the end of the response may still be in the kernel's buffer.
    pub fn allowing(self, pause: AllowedPause) -> HeadTimer {
        HeadTimer { pause, ..self }
    }
}

struct HeadSleep<T> {
    timer: T,
    sleep: Pin<Box<dyn Sleep>>,
    began: Arc<AtomicBool>,
    is_short: bool,
}

impl<T: Timer + Clone + Send + Sync + Unpin + 'static> Timer for HeadTimer<T> {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    /// Called by hyper each time it begins to wait for a request.
    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        if self.is_kept.swap(true, Ordering::Relaxed) {
            self.began.store(false, Ordering::Relaxed);
        }
        let (timer, began) = (self.timer.clone(), self.began.clone());
        let sleep = timer.sleep_until(deadline + Duration::from_millis(self.pause.ms().into()));
        Box::pin(HeadSleep { timer, sleep, began, is_short: false })
    }

    fn now(&self) -> Instant {
        self.timer.now()
    }
}

impl<T: Timer + Send + Sync + Unpin> Future for HeadSleep<T> {
    type Output = ();

    /// Polled by hyper each time it has read all available data and the headers are incomplete.
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        if !this.is_short && this.began.load(Ordering::Relaxed) {
            this.is_short = true;
            this.timer.reset(&mut this.sleep, this.timer.now() + HEAD_TIMEOUT);
        }
        this.sleep.as_mut().poll(context)
    }
}

impl<T: Timer + Send + Sync + Unpin> Sleep for HeadSleep<T> {}

impl<S: AsyncRead + Unpin> AsyncRead for TimedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.began.store(true, Ordering::Relaxed);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, future::poll_fn, sync::atomic::AtomicU64};

    use axum::http::{Request, Response};
    use hyper::{body::Incoming, server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    /// A clock that the test advances.
    #[derive(Clone)]
    struct Manual(Instant, Arc<AtomicU64>);

    struct Until(Manual, Instant);

    impl Timer for Manual {
        fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
            self.sleep_until(self.now() + duration)
        }

        fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
            Box::pin(Until(self.clone(), deadline))
        }

        fn now(&self) -> Instant {
            self.0 + Duration::from_secs(self.1.load(Ordering::Relaxed))
        }
    }

    impl Future for Until {
        type Output = ();

        fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
            if self.0.now() >= self.1 { Poll::Ready(()) } else { Poll::Pending }
        }
    }

    impl Sleep for Until {}

    /// A connection to a server that answers every request. Each step sends data, and then advances the clock.
    struct Connection {
        client: DuplexStream,
        seconds: Arc<AtomicU64>,
        served: Pin<Box<dyn Future<Output = hyper::Result<()>>>>,
    }

    impl Connection {
        fn open() -> Connection {
            let (client, server) = duplex(4_096);
            let seconds = Arc::new(AtomicU64::new(0));
            let (stream, timer) = with_timer(server, Manual(Instant::now(), seconds.clone()));
            let answer = service_fn(async |_: Request<Incoming>| {
                Ok::<_, Infallible>(Response::new("answer".to_owned()))
            });
            let mut builder = http1::Builder::new();
            builder.timer(timer).header_read_timeout(IDLE_TIMEOUT);
            let served = builder.serve_connection(TokioIo::new(stream), answer);
            Connection { client, seconds, served: Box::pin(served) }
        }

        /// Sends data and lets seconds pass. Returns whether the server keeps the connection.
        async fn is_kept(&mut self, sent: &str, seconds: u64) -> bool {
            self.client.write_all(sent.as_bytes()).await.unwrap();
            let is_kept = self.is_open().await;
            self.seconds.fetch_add(seconds, Ordering::Relaxed);
            is_kept && self.is_open().await
        }

        async fn is_open(&mut self) -> bool {
            poll_fn(|context| Poll::Ready(self.served.as_mut().poll(context).is_pending())).await
        }

        async fn answer(&mut self) -> String {
            let mut answer = [0; 4_096];
            let length = self.client.read(&mut answer).await.unwrap();
            String::from_utf8_lossy(&answer[..length]).into_owned()
        }
    }

    const REQUEST: &str = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";

    #[tokio::test]
    async fn a_pause_between_requests_may_be_long() {
        let mut connection = Connection::open();
        for _ in 0..3 {
            assert!(connection.is_kept(REQUEST, 99).await);
            assert!(connection.answer().await.ends_with("answer"));
        }
        assert!(!connection.is_kept("", 1).await);
    }

    #[tokio::test]
    async fn a_request_has_to_come_at_once() {
        assert!(!Connection::open().is_kept("", 10).await);
        let (half, rest) = REQUEST.split_at(20);
        let mut connection = Connection::open();
        assert!(connection.is_kept("", 5).await);
        assert!(connection.is_kept(half, 4).await);
        assert!(!connection.is_kept("x", 1).await);

        let mut connection = Connection::open();
        assert!(connection.is_kept(REQUEST, 50).await);
        assert!(connection.is_kept(half, 9).await);
        assert!(connection.is_kept(rest, 50).await);
        assert!(connection.is_kept(half, 9).await);
        assert!(!connection.is_kept("x", 1).await);
    }
}
