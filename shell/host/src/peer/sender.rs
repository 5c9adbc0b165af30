//! The sending side of a connection to a peer: takes messages from the queue, and writes them in frames.
//!
//! The connection's task does most writes. Any other thread may [write without waiting](Sender::send_now), and leaves
//! to the task what the socket does not accept.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io, mem,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use types::rope::Rope;
use wire::{EncodedFrame, Features, FrameBuilder, PeerBody, PeerMessage, Push};

use super::LinkMetrics;

/// Bytes that each write timeout covers, so that a slow link does not count as dead.
///
/// It is not a multiple of the page size. rustls copies each part to the fifth byte of an aligned buffer, and AMD's Zen
/// 3 copies many times slower if the target is a few bytes behind the source within its page.
const WRITE_BYTES: usize = 64 * 1024 - 192;

/// A connection's stream, and the frames that are not completely written to it.
pub struct Sender {
    stream: Pin<Box<dyn AsyncWrite + Send>>,
    features: Features,
    link: Arc<LinkMetrics>,
    unsent: VecDeque<EncodedFrame<Rope>>,
    /// Bytes of the first unsent frame that the stream has accepted.
    written: usize,
}

impl Sender {
    pub fn new(
        stream: impl AsyncWrite + Send + 'static,
        features: Features,
        link: Arc<LinkMetrics>,
    ) -> Sender {
        Sender { stream: Box::pin(stream), features, link, unsent: VecDeque::new(), written: 0 }
    }

    /// Sends a batch after all earlier batches. `within` limits each part of a frame.
    pub async fn send(&mut self, batch: Vec<PeerMessage>, within: Duration) -> io::Result<()> {
        let too_slow = |_| io::Error::new(io::ErrorKind::TimedOut, "the peer does not accept data");
        self.encode(batch);
        while !self.unsent.is_empty() {
            timeout(within, poll_fn(|context| self.poll_part(context))).await.map_err(too_slow)??;
        }
        Ok(())
    }

    /// Sends the batch from `take` without waiting, and returns whether everything is written. Otherwise the caller
    /// must cause a call of [`Sender::send`], which writes the rest or reports the stream's error.
    pub fn send_now(&mut self, take: impl FnOnce() -> Vec<PeerMessage>) -> bool {
        // Messages stay in the queue while the stream is blocked, because only the queue has a limit.
        if !self.unsent.is_empty() {
            return false;
        }
        self.encode(take());
        let mut context = Context::from_waker(Waker::noop());
        while !self.unsent.is_empty() && matches!(self.poll_part(&mut context), Poll::Ready(Ok(()))) {}
        self.unsent.is_empty()
    }

    /// Closes the stream cleanly.
    pub async fn shutdown(&mut self) -> io::Result<()> {
        self.stream.shutdown().await
    }

    /// Encodes a batch as one frame, or as several if it exceeds the limits of a frame.
    fn encode(&mut self, batch: Vec<PeerMessage>) {
        const CHECKED: &str = "its size was checked when it was queued";
        if batch.is_empty() {
            return;
        }
        let unused =
            if self.link.compresses.load(Ordering::Relaxed) { Features::NONE } else { Features::LZ4 };
        let features = Features(self.features.0 & !unused.0);
        let mut frame = FrameBuilder::new(features);
        for mut message in batch {
            if let Some(PeerBody::NodeHeartbeat(heartbeat)) = &mut message.body {
                self.link.round_trip.on_send(heartbeat);
            }
            if frame.push(&message).expect(CHECKED) == Push::Full {
                self.unsent.extend(mem::replace(&mut frame, FrameBuilder::new(features)).finish_in_pieces());
                assert_eq!(frame.push(&message).expect(CHECKED), Push::Added, "an empty frame has room");
            }
        }
        self.unsent.extend(frame.finish_in_pieces());
    }

    /// Writes the next part of the first unsent frame. After the last part, it flushes the stream instead.
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let frame = &self.unsent[0];
        if self.written < frame.bytes.total_bytes() {
            let end = (self.written + 1).next_multiple_of(WRITE_BYTES);
            while self.written < end
                && let Some(piece) = frame.bytes.pieces(self.written).next()
            {
                let part = &piece[..piece.len().min(end - self.written)];
                match ready!(self.stream.as_mut().poll_write(context, part))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    bytes => self.written += bytes,
                }
            }
            return Poll::Ready(Ok(()));
        }
        ready!(self.stream.as_mut().poll_flush(context))?;
        self.link.frames_sent.add(1);
        self.link.messages_sent.add(frame.messages as u64);
        self.link.payload_bytes_sent.add(frame.payload_bytes as u64);
        self.link.bytes_sent.add(frame.bytes.total_bytes() as u64);
        self.unsent.pop_front();
        self.written = 0;
        Poll::Ready(Ok(()))
    }
}
