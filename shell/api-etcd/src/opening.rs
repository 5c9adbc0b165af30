//! Detects from the first bytes of a connection whether it uses HTTP/1.1 or HTTP/2. No other time limit applies
//! before these bytes arrive, so they have a limit here. A silent client is disconnected.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use etcd::authority::PREFACE;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// A stream that returns its first bytes again after they were inspected.
#[derive(Debug)]
pub(super) struct PeekedStream<S> {
    first: [u8; PREFACE.len()],
    read_again: usize,
    length: usize,
    stream: S,
}

impl<S: AsyncRead + Unpin> PeekedStream<S> {
    /// Returns once the protocol is certain; `None` if the client disconnected before.
    pub(super) async fn of(mut stream: S) -> io::Result<Option<PeekedStream<S>>> {
        let (mut first, mut length) = ([0; PREFACE.len()], 0);
        while length < first.len() && first[..length] == PREFACE[..length] {
            match stream.read(&mut first[length..]).await? {
                0 => return Ok(None),
                more => length += more,
            }
        }
        Ok(Some(PeekedStream { first, read_again: 0, length, stream }))
    }

    pub(super) fn is_http2(&self) -> bool {
        self.first == *PREFACE
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PeekedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let again = &this.first[this.read_again..this.length];
        if again.is_empty() {
            return Pin::new(&mut this.stream).poll_read(context, buffer);
        }
        let count = again.len().min(buffer.remaining());
        buffer.put_slice(&again[..count]);
        this.read_again += count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PeekedStream<S> {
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
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn the_opening_bytes_are_read_again() {
        let http1 = b"POST /v3/kv/range HTTP/1.1\r\n\r\n".to_vec();
        let http2 = [&PREFACE[..], b"and frames"].concat();
        for said in [b"P".to_vec(), http1, http2] {
            // One byte at a time, so that every position can be the end of the first read.
            let (mut client, server) = duplex(1);
            let saying = said.clone();
            let client = tokio::spawn(async move {
                client.write_all(&saying).await.unwrap();
                client.write_all(b"!").await.unwrap();
            });
            let mut opened = PeekedStream::of(server).await.unwrap().unwrap();
            let mut heard = Vec::new();
            opened.read_to_end(&mut heard).await.unwrap();
            assert_eq!(heard, [&said[..], b"!"].concat());
            client.await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_client_that_goes_away_is_no_connection() {
        for said in ["", "PRI * HTTP/2.0\r\n"] {
            let (mut client, server) = duplex(64);
            client.write_all(said.as_bytes()).await.unwrap();
            drop(client);
            assert!(PeekedStream::of(server).await.unwrap().is_none(), "{said:?}");
        }
    }
}
