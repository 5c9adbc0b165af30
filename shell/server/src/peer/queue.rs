//! The queue of messages for one peer's connection.

use std::{
    collections::VecDeque,
    mem,
    sync::{Arc, Mutex, MutexGuard, atomic::Ordering},
};

use tokio::sync::Notify;
use wire::{PeerBody, PeerMessage, frame::message_bytes, message::MERGE_BYTES_MAX};

use super::LinkMetrics;

/// Limit of the messages that wait for one peer, in bytes: a few full frames. With a longer queue, messages would
/// only be older when they arrive.
pub const QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Limit of the number of messages that wait for one peer.
pub const QUEUE_MESSAGES_MAX: usize = 16_384;
/// Size at which a batch ends. So a long queue is sent in several frames, and the receiver handles the first while
/// the next is on its way.
const BATCH_BYTES: usize = 1024 * 1024;
/// Limit of the waiting low-priority messages, in bytes.
const SPARE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Overhead that is counted for each of them.
const SPARE_BYTES: usize = 128;
/// Size of one batch of low-priority messages, which bounds how long other messages wait for it.
const SPARE_BATCH_BYTES: usize = 64 * 1024;

/// A bounded queue, closed while there is no connection. When it is full, new messages are dropped.
///
/// Invariant: `bytes` is the sum of the queued messages' sizes, and `spare_bytes` that of the low-priority ones.
/// The queue is empty while closed.
pub struct SendQueue {
    state: Mutex<State>,
    wake: Notify,
    metrics: Arc<LinkMetrics>,
}

#[derive(Default)]
struct State {
    open: bool,
    messages: VecDeque<(usize, PeerMessage)>,
    bytes: usize,
    /// Low-priority messages, sent when there are no others.
    spare: VecDeque<(usize, PeerMessage)>,
    spare_bytes: usize,
}

impl SendQueue {
    /// A closed queue.
    pub fn new(metrics: Arc<LinkMetrics>) -> SendQueue {
        SendQueue { state: Mutex::default(), wake: Notify::new(), metrics }
    }

    /// Queues messages, or drops and counts them. The parts of a long message are queued all or not at all: on a slow
    /// link, incomplete repetitions would otherwise keep the queue full.
    pub fn push(&self, messages: Vec<PeerMessage>) {
        let mut dropped = 0;
        {
            let mut state = self.state();
            let mut takes_parts = false;
            for message in messages {
                let part =
                    if let Some(PeerBody::LeaderlessPart(part)) = &message.body { Some(part) } else { None };
                if part.is_some_and(|part| part.position == 0) {
                    takes_parts = state.bytes + MERGE_BYTES_MAX + BATCH_BYTES <= QUEUE_BYTES_MAX;
                }
                if part.is_some() && !takes_parts || !state.push(message) {
                    dropped += 1;
                }
            }
        }
        self.metrics.messages_dropped.add(dropped);
        self.wake.notify_one();
    }

    /// Queues a low-priority message.
    pub fn push_spare(&self, message: PeerMessage) {
        if self.state().push_spare(message) {
            self.wake.notify_one();
        } else {
            self.metrics.messages_dropped.add(1);
        }
    }

    /// Opens the queue for a new connection.
    pub fn open(&self) {
        self.state().open = true;
        self.metrics.connected.store(true, Ordering::Relaxed);
    }

    /// Drops the queued messages, and closes the queue after the connection has ended.
    pub fn close(&self) {
        let State { messages, spare, .. } = mem::take(&mut *self.state());
        let dropped = messages.len() + spare.len();
        self.metrics.messages_dropped.add(dropped as u64);
        self.metrics.connected.store(false, Ordering::Relaxed);
    }

    /// Waits for messages, and takes the oldest ones, about enough for a frame. Only one caller at a time.
    pub async fn take(&self) -> Vec<PeerMessage> {
        loop {
            let batch = self.state().take();
            if !batch.is_empty() {
                return batch;
            }
            self.wake.notified().await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the queue")
    }
}

impl State {
    fn push(&mut self, message: PeerMessage) -> bool {
        let bytes = match message_bytes(&message) {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::error!(%error, group = message.group, "a message to a peer is dropped");
                return false;
            }
        };
        let fits = self.messages.len() < QUEUE_MESSAGES_MAX && self.bytes + bytes <= QUEUE_BYTES_MAX;
        if !self.open || !fits {
            return false;
        }
        self.bytes += bytes;
        self.messages.push_back((bytes, message));
        true
    }

    fn push_spare(&mut self, message: PeerMessage) -> bool {
        let Ok(bytes) = message_bytes(&message) else { return false };
        let bytes = bytes + SPARE_BYTES;
        if !self.open || self.spare_bytes + bytes > SPARE_BYTES_MAX {
            return false;
        }
        self.spare_bytes += bytes;
        self.spare.push_back((bytes, message));
        true
    }

    fn take(&mut self) -> Vec<PeerMessage> {
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        if self.messages.is_empty() {
            while batch_bytes < SPARE_BATCH_BYTES
                && let Some((bytes, message)) = self.spare.pop_front()
            {
                batch_bytes += bytes;
                batch.push(message);
            }
            self.spare_bytes -= batch_bytes;
            return batch;
        }
        while batch_bytes < BATCH_BYTES
            && let Some((bytes, message)) = self.messages.pop_front()
        {
            batch_bytes += bytes;
            batch.push(message);
        }
        self.bytes -= batch_bytes;
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_long_message_are_queued_all_or_not_at_all() {
        let queue = SendQueue::new(Arc::default());
        queue.open();
        let part = |number: u64| {
            let (position, data) = (number << 22, vec![0; 1 << 22].into());
            let part = wire::message::LeaderlessPart { id: 1, position, is_last: number == 4, data };
            PeerMessage { body: Some(PeerBody::LeaderlessPart(part)), ..PeerMessage::default() }
        };
        queue.push((0..5).chain(0..5).map(part).collect());
        assert_eq!(queue.state().messages.len(), 5);
    }
}
