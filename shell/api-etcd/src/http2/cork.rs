//! Collects the data that a connection writes while it is polled, and sends it in one system call.
//!
//! h2 writes each response of 256 bytes or more separately, and flushes after it. Here a write only adds to a
//! buffer, and a flush does nothing: [`Cork::release`] sends the buffer at the end of each poll of the connection's
//! task. A full buffer is sent immediately. If the client does not read, further writes wait, as without the buffer.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Size of the buffer.
const HELD_BYTES_MAX: usize = 64 * 1024;
/// Capacity that an empty buffer keeps, so that idle connections need little memory.
const KEPT_BYTES: usize = 16 * 1024;

/// A stream whose writes wait for [`Cork::release`].
pub(super) struct Corked<S>(Shared<S>);

/// Sends the data that a [`Corked`] stream holds.
pub(super) struct Cork<S>(Shared<S>);

/// h2 owns the stream for reading and writing, and the connection's task sends the data at the end. Both happen in
/// this task, so neither ever waits for the lock.
type Shared<S> = Arc<Mutex<BufferedStream<S>>>;

struct BufferedStream<S> {
    stream: S,
    buffer: Vec<u8>,
    /// Length of the buffer's beginning that was already sent.
    sent: usize,
    /// Whether the stream may hold data itself, as TLS does.
    is_unflushed: bool,
    /// Whether bytes have arrived since the last [`Cork::take_has_read`].
    has_read: bool,
    /// Error of a release, for the connection's next write or flush.
    failed: Option<io::Error>,
}

/// Splits a stream into the part for the connection and the part that sends the connection's data.
pub(super) fn corked<S>(stream: S) -> (Corked<S>, Cork<S>) {
    let held = BufferedStream {
        stream,
        buffer: Vec::new(),
        sent: 0,
        is_unflushed: false,
        has_read: false,
        failed: None,
    };
    let shared = Arc::new(Mutex::new(held));
    (Corked(shared.clone()), Cork(shared))
}

fn lock<S>(shared: &Shared<S>) -> MutexGuard<'_, BufferedStream<S>> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<S> Clone for Corked<S> {
    fn clone(&self) -> Corked<S> {
        Corked(self.0.clone())
    }
}

impl<S> Clone for Cork<S> {
    fn clone(&self) -> Cork<S> {
        Cork(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> Cork<S> {
    /// Whether the client has sent anything since the last call.
    pub(super) fn take_has_read(&self) -> bool {
        std::mem::take(&mut lock(&self.0).has_read)
    }

    /// Sends the held data as far as the client takes it. The task is woken when the client takes more.
    pub(super) fn release(&self, context: &mut Context<'_>) {
        let mut held = lock(&self.0);
        if let Poll::Ready(Err(error)) = held.send(context) {
            held.failed = Some(error);
            context.waker().wake_by_ref();
        }
    }
}

impl<S: AsyncWrite + Unpin> BufferedStream<S> {
    /// Completes when all data has been sent.
    fn send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.buffer.len() {
            self.is_unflushed = true;
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, &self.buffer[self.sent..]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += written;
        }
        self.sent = 0;
        self.buffer.clear();
        self.buffer.shrink_to(KEPT_BYTES);
        if self.is_unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Completes when there is room for data of this length in the buffer, or when the buffer is empty.
    fn make_room(&mut self, context: &mut Context<'_>, length: usize) -> Poll<io::Result<()>> {
        if let Some(error) = self.failed.take() {
            return Poll::Ready(Err(error));
        }
        if self.buffer.len() + length > HELD_BYTES_MAX { self.send(context) } else { Poll::Ready(Ok(())) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Corked<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut held = lock(&self.0);
        let read = Pin::new(&mut held.stream).poll_read(context, buffer);
        held.has_read |= read.is_ready();
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut held = lock(&self.0);
        let length = slices.iter().map(|slice| slice.len()).sum();
        ready!(held.make_room(context, length))?;
        if length > HELD_BYTES_MAX {
            held.is_unflushed = true;
            return Pin::new(&mut held.stream).poll_write_vectored(context, slices);
        }
        for slice in slices {
            held.buffer.extend_from_slice(slice);
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Only reports errors; see [`Cork::release`].
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(lock(&self.0).failed.take().map_or(Ok(()), Err))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut held = lock(&self.0);
        ready!(held.send(context))?;
        Pin::new(&mut held.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, DuplexStream, duplex};

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        /// One write of slices with these lengths.
        Write(Vec<usize>),
        Flush,
        /// The end of a poll of the connection's task.
        Release,
    }

    fn step() -> impl Strategy<Value = Step> {
        let length = prop_oneof![4 => 0..2_000_usize, 1 => 0..2 * HELD_BYTES_MAX];
        prop_oneof![
            6 => prop::collection::vec(length, 1..4).prop_map(Step::Write),
            2 => Just(Step::Flush),
            2 => Just(Step::Release),
        ]
    }

    async fn released(cork: &Cork<impl AsyncWrite + Unpin>) {
        poll_fn(|context| {
            cork.release(context);
            Poll::Ready(())
        })
        .await;
    }

    /// Writes all data of one step, as h2 does: the rest of a partial write follows in the next one. Between them,
    /// the task's poll ends.
    async fn write(
        stream: &mut Corked<impl AsyncWrite + Unpin>,
        cork: &Cork<impl AsyncWrite + Unpin>,
        data: &[Vec<u8>],
    ) {
        let mut slices: Vec<_> = data.iter().map(|data| IoSlice::new(data)).collect();
        let mut left = &mut slices[..];
        IoSlice::advance_slices(&mut left, 0);
        while !left.is_empty() {
            let written = poll_fn(|context| {
                let written = Pin::new(&mut *stream).poll_write_vectored(context, left);
                if written.is_pending() {
                    cork.release(context);
                }
                written
            });
            let written = written.await.unwrap();
            IoSlice::advance_slices(&mut left, written);
            assert!(lock(&stream.0).buffer.len() <= HELD_BYTES_MAX);
        }
    }

    /// Runs these steps against a client that reads everything, and returns what it received before the stream was
    /// shut down.
    async fn received(
        steps: &[Step],
        mut client: DuplexStream,
        server: impl AsyncWrite + Unpin,
    ) -> (Vec<u8>, Vec<u8>) {
        let (mut stream, cork) = corked(server);
        let (mut sent, mut number) = (Vec::new(), 0_u8);
        let length: usize =
            steps.iter().map(|step| if let Step::Write(all) = step { all.iter().sum() } else { 0 }).sum();
        let client = tokio::spawn(async move {
            let mut received = vec![0; length];
            client.read_exact(&mut received).await.unwrap();
            (client, received)
        });
        for step in steps {
            match step {
                Step::Write(lengths) => {
                    let data: Vec<Vec<u8>> = lengths
                        .iter()
                        .map(|length| {
                            number = number.wrapping_add(1);
                            (0..*length).map(|at| number ^ at as u8).collect()
                        })
                        .collect();
                    write(&mut stream, &cork, &data).await;
                    sent.extend(data.concat());
                }
                Step::Flush => stream.flush().await.unwrap(),
                Step::Release => released(&cork).await,
            }
        }
        poll_fn(|context| lock(&cork.0).send(context)).await.unwrap();
        let (mut client, received) = client.await.unwrap();
        stream.shutdown().await.unwrap();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        (sent, received)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn writes_arrive_whole_and_in_order(
            steps in prop::collection::vec(step(), 0..30),
            room in 1_000..200_000_usize,
            is_buffered: bool,
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let (client, server) = duplex(room);
            let (sent, received) = runtime.block_on(async {
                // Like TLS, a buffered writer has to be flushed.
                match is_buffered {
                    true => received(&steps, client, BufWriter::new(server)).await,
                    false => received(&steps, client, server).await,
                }
            });
            prop_assert!(sent == received);
        }
    }

    /// Counts writes.
    struct WriteCounter(usize);

    impl AsyncWrite for WriteCounter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0 += 1;
            match self.0 {
                1 => Poll::Ready(Ok(bytes.len())),
                _ => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            }
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn one_poll_is_one_write_and_its_error_reaches_the_connection() {
        let (mut stream, cork) = corked(WriteCounter(0));
        let release = || released(&cork);
        for _ in 0..50 {
            stream.write_all(&[7; 300]).await.unwrap();
            stream.flush().await.unwrap();
        }
        assert_eq!(lock(&cork.0).stream.0, 0);
        release().await;
        release().await;
        assert_eq!(lock(&cork.0).stream.0, 1);
        stream.write_all(&[7; 300]).await.unwrap();
        release().await;
        assert_eq!(stream.flush().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}
