//! The socket of a connection, with the limits on memory and time.

use std::{
    future::pending,
    io::{self, ErrorKind, IoSlice},
    mem,
    sync::Arc,
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use gateway::connections::{Socket, Stopped};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, sink},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout, timeout_at},
};

use super::{Close, Response};

const SIZE_BYTES: usize = 4;
/// Size of the read buffer. A larger request gets its own buffer from the shared memory, once it has filled this one.
const BUFFER_BYTES: usize = 64 * 1024;
/// Time limit for the next request, as in Kafka.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time limit for a large request or a response, which hold shared memory. Clients give up after the same time.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which input is discarded before closing. Unread input would reset the connection, and lose responses.
const LINGER: Duration = Duration::from_millis(200);

/// A large request, which holds its share of the memory until its last slice is dropped.
struct LargeRequest {
    bytes: BytesMut,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for LargeRequest {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[SIZE_BYTES..]
    }
}

/// Reads requests and writes responses.
pub(super) struct Frames {
    socket: Box<dyn Socket>,
    buffer: BytesMut,
    memory: Arc<Semaphore>,
    /// Memory and deadline, while the buffer is that of a large request.
    large: Option<(OwnedSemaphorePermit, Instant)>,
    stopped: Stopped,
}

impl Frames {
    pub(super) fn new(socket: Box<dyn Socket>, memory: Arc<Semaphore>, stopped: Stopped) -> Frames {
        Frames { socket, buffer: BytesMut::new(), memory, large: None, stopped }
    }

    /// The next request, without its size. Cancelling the call loses no bytes.
    pub(super) async fn next(&mut self, bytes_max: usize) -> Result<Bytes, Close> {
        let idle_at = Instant::now() + IDLE_TIMEOUT;
        loop {
            let size = self.size().unwrap_or(0);
            Close::if_above(bytes_max, size, "bytes")?;
            if let Some(frame) = self.buffered(&[]) {
                return Ok(frame);
            }
            if self.large.is_none() && self.buffer.len() >= BUFFER_BYTES {
                let memory = self.memory.clone().acquire_many_owned(size as u32).await;
                self.large =
                    Some((memory.expect("the semaphore is never closed"), Instant::now() + TRANSFER_TIMEOUT));
                let start = mem::replace(&mut self.buffer, BytesMut::with_capacity(SIZE_BYTES + size));
                self.buffer.extend_from_slice(&start);
            }
            let deadline = self.large.as_ref().map_or(idle_at, |(_, deadline)| *deadline);
            let mut stopped = self.stopped.clone();
            tokio::select! {
                biased;
                () = stopped.wait() => return Err(Close::Stopping),
                read = timeout_at(deadline, self.read()) => read.map_err(|_| Close::TimedOut)??,
            }
        }
    }

    /// The next request, if it has arrived completely and begins with `prefix`.
    pub(super) fn buffered(&mut self, prefix: &[u8]) -> Option<Bytes> {
        let size = self.size()?;
        if !self.buffer[SIZE_BYTES..].get(..size)?.starts_with(prefix) {
            return None;
        }
        let mut bytes = self.buffer.split_to(SIZE_BYTES + size);
        if let Some((_memory, _)) = self.large.take() {
            // The connection must not keep the large allocation.
            self.buffer = BytesMut::from(&self.buffer[..]);
            return Some(Bytes::from_owner(LargeRequest { bytes, _memory }));
        }
        bytes.advance(SIZE_BYTES);
        Some(bytes.freeze())
    }

    /// Completes when the client disconnects, unless it has filled the buffer with further requests.
    pub(super) async fn disconnected(&mut self) -> Close {
        while self.buffer.len() < BUFFER_BYTES {
            if let Err(error) = self.read().await {
                return error.into();
            }
        }
        pending().await
    }

    fn size(&self) -> Option<usize> {
        self.buffer.first_chunk().map(|size| u32::from_be_bytes(*size) as usize)
    }

    async fn read(&mut self) -> io::Result<()> {
        if self.large.is_none() && self.buffer.capacity() == self.buffer.len() {
            self.buffer.reserve(BUFFER_BYTES - self.buffer.len());
        }
        match self.socket.read_buf(&mut self.buffer).await? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    pub(super) async fn send(&mut self, response: Response) -> Result<(), Close> {
        let mut slices: Vec<_> = response.pieces().iter().map(|piece| IoSlice::new(piece)).collect();
        let write = async {
            let mut unsent = &mut slices[..];
            while !unsent.is_empty() {
                match self.socket.write_vectored(unsent).await? {
                    0 => return Err(ErrorKind::WriteZero.into()),
                    sent => IoSlice::advance_slices(&mut unsent, sent),
                }
            }
            self.socket.flush().await
        };
        Ok(timeout(TRANSFER_TIMEOUT, write).await.map_err(|_| Close::TimedOut)??)
    }

    pub(super) async fn close(mut self) {
        let linger = async {
            self.socket.shutdown().await?;
            copy(&mut self.socket, &mut sink()).await
        };
        // The connection ends either way.
        let _ = timeout(LINGER, linger).await;
    }
}
