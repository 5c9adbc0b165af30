//! A stream that keeps reading while its writes are blocked.
//!
//! Many clients send a whole pipeline before they read the first reply. Once the replies have filled the socket's
//! buffers, such a client and the node would wait for each other. The node therefore stores the rest of the pipeline.
//! It does the same during a blocking command, since the end of the stream can only be seen behind all input.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::coop::unconstrained,
};

const CHUNK_BYTES: usize = 64 * 1024;
/// Most bytes that one connection stores. At either limit, reading pauses until the client accepts replies.
const CONNECTION_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most bytes that all connections store together.
const ALL_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The memory that all connections share for reading ahead.
#[derive(Clone, Debug)]
pub(crate) struct ReadAheadMemory(Arc<Semaphore>);

impl ReadAheadMemory {
    pub(crate) fn new() -> ReadAheadMemory {
        ReadAheadMemory(Arc::new(Semaphore::new(ALL_BYTES_MAX / CHUNK_BYTES)))
    }

    /// Waits for the room of one chunk.
    async fn enter(self) -> OwnedSemaphorePermit {
        self.0.acquire_owned().await.expect("the semaphore is never closed")
    }
}

/// A stream, with the bytes that were read ahead.
pub(super) struct ReadAhead<S> {
    stream: S,
    room: ReadAheadMemory,
    /// Waits for room while all of it is in use.
    entering: Option<BoxFuture<'static, OwnedSemaphorePermit>>,
    /// The byte that [`has_input`](ReadAhead::has_input) has read. It precedes all chunks.
    peeked: Option<u8>,
    chunks: VecDeque<Chunk>,
    /// The end of the stream, or its error. It follows the last chunk.
    end: Option<io::Result<()>>,
}

struct Chunk {
    bytes: Box<[u8]>,
    filled: usize,
    taken: usize,
    _room: OwnedSemaphorePermit,
}

impl<S: AsyncRead + Unpin> ReadAhead<S> {
    pub(super) fn new(stream: S, room: ReadAheadMemory) -> ReadAhead<S> {
        ReadAhead { stream, room, entering: None, peeked: None, chunks: VecDeque::new(), end: None }
    }

    /// Whether bytes have arrived that were not read yet. It does not wait.
    pub(super) async fn has_input(&mut self) -> bool {
        // A task that has used up its share of the thread would see no input.
        unconstrained(poll_fn(|context| Poll::Ready(self.peek(context)))).await
    }

    fn peek(&mut self, context: &mut Context<'_>) -> bool {
        if self.chunks.iter().any(|chunk| chunk.taken < chunk.filled) {
            return true;
        }
        if self.peeked.is_none() && self.end.is_none() {
            let mut byte = [0];
            let mut buffer = ReadBuf::new(&mut byte);
            match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => self.peeked = Some(buffer.filled()[0]),
                Poll::Ready(end) => self.end = Some(end),
            }
        }
        self.peeked.is_some()
    }

    /// Returns the result of a write. If the write is blocked, all available input is stored first.
    fn after<T>(&mut self, written: Poll<T>, context: &mut Context<'_>) -> Poll<T> {
        if written.is_ready() {
            self.entering = None;
        } else {
            self.store_input(context);
        }
        written
    }

    /// Completes when the client has closed the connection. Earlier input is stored.
    pub(super) async fn closed(&mut self) {
        poll_fn(|context| {
            self.store_input(context);
            if self.end.is_some() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Whether reading has paused at a limit, so that the end of the connection would go unnoticed.
    pub(super) fn is_paused(&self) -> bool {
        self.entering.is_some() || self.chunks.len() == CONNECTION_BYTES_MAX / CHUNK_BYTES
    }

    fn store_input(&mut self, context: &mut Context<'_>) {
        while self.end.is_none() && self.poll_room(context).is_ready() {
            let chunk = self.chunks.back_mut().expect("there is room");
            let mut buffer = ReadBuf::new(&mut chunk.bytes[chunk.filled..]);
            match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
                Poll::Pending => break,
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => chunk.filled += buffer.filled().len(),
                Poll::Ready(end) => self.end = Some(end),
            }
        }
        self.chunks.pop_back_if(|chunk| chunk.filled == 0);
    }

    /// Completes when the last chunk is not full. At the connection's limit, only the blocked write wakes the task.
    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.chunks.back().is_some_and(|chunk| chunk.filled < CHUNK_BYTES) {
            return Poll::Ready(());
        }
        if self.chunks.len() == CONNECTION_BYTES_MAX / CHUNK_BYTES {
            return Poll::Pending;
        }
        let entering = self.entering.get_or_insert_with(|| self.room.clone().enter().boxed());
        let room = ready!(entering.poll_unpin(context));
        self.entering = None;
        self.chunks.push_back(Chunk { bytes: vec![0; CHUNK_BYTES].into(), filled: 0, taken: 0, _room: room });
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(byte) = self.peeked.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        while let Some(chunk) = self.chunks.front_mut() {
            let stored = &chunk.bytes[chunk.taken..chunk.filled];
            if stored.is_empty() {
                self.chunks.pop_front();
                continue;
            }
            let count = stored.len().min(buffer.remaining());
            buffer.put_slice(&stored[..count]);
            chunk.taken += count;
            return Poll::Ready(Ok(()));
        }
        match self.end.take() {
            Some(end) => Poll::Ready(end),
            None => Pin::new(&mut self.stream).poll_read(context, buffer),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.after(written, context)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.after(flushed, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, Ordering},
        task::{Wake, Waker},
    };

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    const PIPE_BYTES: usize = 50_000;

    /// Sends as much of `input` as a connection accepts whose client does not read. Returns the accepted length.
    fn send_unread(room: &ReadAheadMemory, input: &[u8]) -> (usize, DuplexStream, ReadAhead<DuplexStream>) {
        let (mut client, server) = duplex(PIPE_BYTES);
        let (mut server, mut sent) = (ReadAhead::new(server, room.clone()), 0);
        while let Some(Ok(count @ 1..)) = client.write(&input[sent..]).now_or_never() {
            sent += count;
            assert!(server.write_all(&[0; PIPE_BYTES + 1]).now_or_never().is_none());
        }
        (sent, client, server)
    }

    #[test]
    fn stored_input_keeps_its_order_and_its_end() {
        let input: Vec<u8> = (0..5 * CHUNK_BYTES + 7).map(|at| (at % 251) as u8).collect();
        let (sent, mut client, mut server) = send_unread(&ReadAheadMemory::new(), &input);
        assert_eq!(sent, input.len());
        client.shutdown().now_or_never().unwrap().unwrap();
        assert!(server.write(&[0]).now_or_never().is_none());
        let mut read = Vec::new();
        server.read_to_end(&mut read).now_or_never().unwrap().unwrap();
        assert_eq!(read, input);
    }

    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<WakeFlag>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn reading_pauses_at_the_limits_and_resumes_when_there_is_room() {
        let (room, input) = (ReadAheadMemory::new(), vec![0; 2 * CONNECTION_BYTES_MAX]);
        let mut full: Vec<_> =
            (0..ALL_BYTES_MAX / CONNECTION_BYTES_MAX).map(|_| send_unread(&room, &input)).collect();
        assert!(full.iter().all(|(sent, ..)| *sent == CONNECTION_BYTES_MAX + PIPE_BYTES));
        let (sent, mut client, mut server) = send_unread(&room, &input);
        assert_eq!(sent, PIPE_BYTES);
        let woken = Arc::new(WakeFlag(AtomicBool::new(false)));
        let waker = Waker::from(woken.clone());
        let mut is_blocked =
            || Pin::new(&mut server).poll_write(&mut Context::from_waker(&waker), &[0]).is_pending();
        assert!(is_blocked() && client.write(&[0]).now_or_never().is_none());
        full.pop();
        assert!(woken.0.load(Ordering::Relaxed));
        assert!(is_blocked() && client.write(&[0]).now_or_never().is_some());
    }
}
