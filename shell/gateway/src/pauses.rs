//! Responses that a client may stop reading for long, such as a backup on its way to a slow destination.
//!
//! The kernel closes a connection whose client takes no data for the API's write timeout. A handler can raise that limit
//! until the client's next request.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// The time in milliseconds that is added to a connection's limits. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AllowedPause(Arc<AtomicU32>);

impl AllowedPause {
    /// Lets the client pause for this long within the response. The request must have been read completely.
    pub fn set(&self, pause: Duration) {
        self.0.store(u32::try_from(pause.as_millis()).unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    pub(crate) fn ms(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A socket whose write timeout follows an [`AllowedPause`].
pub(crate) struct PausableSocket {
    stream: TcpStream,
    write_timeout_ms: u32,
    pause: AllowedPause,
    /// The pause that the kernel's timeout includes.
    applied_ms: u32,
}

impl PausableSocket {
    /// Wraps a socket that has this write timeout.
    pub fn new(stream: TcpStream, write_timeout_ms: u32, pause: AllowedPause) -> PausableSocket {
        PausableSocket { stream, write_timeout_ms, pause, applied_ms: 0 }
    }

    fn for_writing(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        let pause_ms = self.pause.ms();
        if std::mem::replace(&mut self.applied_ms, pause_ms) != pause_ms {
            sockopt::set_tcp_user_timeout(&self.stream, self.write_timeout_ms.saturating_add(pause_ms))?;
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for PausableSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if self.applied_ms > 0 && buffer.filled().len() > before {
            self.pause.set(Duration::ZERO);
        }
        read
    }
}

impl AsyncWrite for PausableSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.for_writing()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.for_writing()?.poll_write_vectored(context, slices)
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
