//! The queue of messages for one peer's connection.

use std::{
    collections::VecDeque,
    io, mem,
    sync::{Arc, Mutex, MutexGuard, Weak, atomic::Ordering},
    time::{Duration, Instant},
};

use tokio::{
    sync::{self, Notify},
    time::timeout_at,
};
use wire::{PeerBody, PeerMessage, frame::message_bytes, message::MERGE_BYTES_MAX};

use super::{LinkMetrics, notices::Notices, sender::Sender};

/// Limit of the messages that wait for one peer, in bytes: a few full frames. With a longer queue, messages would
/// only be older when they arrive.
pub const QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Limit of the number of messages that wait for one peer.
pub const QUEUE_MESSAGES_MAX: usize = 16_384;
/// Size at which a batch ends. So a long queue is sent in several frames, and the receiver handles the first while
/// the next is on its way.
const BATCH_BYTES: usize = 1024 * 1024;
/// A response of this size waits apart from the other messages. It is the size of a long response's parts.
const LONG_BYTES_MIN: usize = 1024 * 1024;
/// No further long response is queued while these bytes of them wait: four of the longest replies of the Redis API.
const LONG_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Limit of the waiting low-priority messages, in bytes: twice the buffer of a Redis subscriber.
const SPARE_BYTES_MAX: usize = 8 * types::limits::FRAME_BYTES_MAX;
/// Overhead that is counted for each of them.
const SPARE_BYTES: usize = 128;
/// Size of one batch of low-priority messages, which bounds how long other messages wait for it.
const SPARE_BATCH_BYTES: usize = 64 * 1024;

/// Limit of the queued messages that [`SendQueue::send_here`] writes itself, in bytes. More would take longer than to
/// wake the connection's task.
const HERE_BYTES_MAX: usize = 16 * 1024;

/// A bounded queue, closed while there is no connection. When it is full, new messages are dropped.
///
/// Invariant: `bytes` is the sum of the queued messages' sizes, `long_bytes` that of the long responses, and
/// `spare_bytes` that of the low-priority messages.
/// The queue is empty while closed. Only the holder of the sender's lock takes messages, which keeps them in order.
pub struct SendQueue {
    state: Mutex<State>,
    wake: Notify,
    metrics: Arc<LinkMetrics>,
}

#[derive(Default)]
struct State {
    /// `None` while the queue is closed. The connection's task owns the sender, so the connection ends with the task.
    sender: Option<Weak<sync::Mutex<Sender>>>,
    messages: VecDeque<(usize, PeerMessage)>,
    bytes: usize,
    /// Long responses and their parts. Each batch takes one, so they neither delay nor displace the other messages.
    long: VecDeque<(usize, PeerMessage)>,
    long_bytes: usize,
    /// Low-priority messages, sent when there are no others.
    spare: VecDeque<(usize, PeerMessage)>,
    spare_bytes: usize,
    notices: Notices,
}

/// The number of the request, if a message is a long response or a part of one.
fn long_response(message: &PeerMessage) -> Option<u64> {
    match message.body.as_ref()? {
        PeerBody::ForwardReply(reply) => (reply.reply.len() >= LONG_BYTES_MIN).then_some(reply.id),
        PeerBody::LeaderlessResponse(part) => (part.has_more || part.position > 0).then_some(part.id),
        _ => None,
    }
}

impl SendQueue {
    /// A closed queue.
    pub fn new(metrics: Arc<LinkMetrics>) -> SendQueue {
        SendQueue { state: Mutex::default(), wake: Notify::new(), metrics }
    }

    /// Queues messages, or drops and counts them. They leave after [`SendQueue::wake`] or [`SendQueue::send_here`].
    ///
    /// The parts of a long message are queued all or not at all: on a slow link, incomplete repetitions would otherwise
    /// keep the queue full.
    pub fn push(&self, messages: Vec<PeerMessage>) {
        let mut dropped = 0;
        {
            let mut state = self.state();
            state.notices.on_queued(Instant::now(), &messages);
            let (mut takes_parts, mut response, mut takes_response) = (false, None, false);
            for message in messages {
                if let Some(id) = long_response(&message) {
                    if response.replace(id) != Some(id) {
                        takes_response = state.long_bytes < LONG_BYTES_MAX;
                    }
                    dropped += u64::from(!(takes_response && state.push_long(message)));
                    continue;
                }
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
    }

    /// Lets the connection's task send the queued messages.
    pub fn wake(&self) {
        if self.state().is_due() {
            self.wake.notify_one();
        }
    }

    /// Sends the queued messages on the calling thread, if they are short and the connection accepts them at once.
    /// Otherwise the connection's task sends them.
    pub fn send_here(&self) {
        let sender = match &*self.state() {
            state if !state.is_due() => return,
            state if state.notices.needs_timer() => None,
            State { bytes: ..=HERE_BYTES_MAX, long_bytes: 0, sender: Some(sender), .. } => sender.upgrade(),
            _ => None,
        };
        let locked = sender.as_ref().and_then(|sender| sender.try_lock().ok());
        if !locked.is_some_and(|mut sender| sender.send_now(|| self.state().take())) {
            self.wake.notify_one();
        }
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
    pub fn open(&self, sender: Weak<sync::Mutex<Sender>>) {
        self.state().sender = Some(sender);
        self.metrics.connected.store(true, Ordering::Relaxed);
    }

    /// Drops the queued messages, and closes the queue after the connection has ended.
    pub fn close(&self) {
        let State { messages, long, spare, .. } = mem::take(&mut *self.state());
        let dropped = messages.len() + long.len() + spare.len();
        self.metrics.messages_dropped.add(dropped as u64);
        self.metrics.connected.store(false, Ordering::Relaxed);
    }

    /// Sends messages until a write fails. `within` limits each part of a frame.
    pub async fn keep_sending(&self, sender: &sync::Mutex<Sender>, within: Duration) -> io::Error {
        loop {
            let mut locked = sender.lock().await;
            let batch = self.state().take();
            let is_drained = batch.is_empty();
            if let Err(error) = locked.send(batch, within).await {
                return error;
            }
            drop(locked);
            if is_drained {
                self.until_due().await;
            }
        }
    }

    /// Waits until the task is woken, or until waiting commit notices have to leave.
    async fn until_due(&self) {
        loop {
            let timer = {
                let mut state = self.state();
                let timer = state.notices.start_timer(Instant::now());
                if state.is_due() {
                    return;
                }
                timer
            };
            let Some(at) = timer else { return self.wake.notified().await };
            if timeout_at(at.into(), self.wake.notified()).await.is_ok() {
                return;
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the queue")
    }
}

impl State {
    /// Whether there are messages that must leave now.
    fn is_due(&self) -> bool {
        !self.long.is_empty() || !self.messages.is_empty() && !self.notices.may_wait(Instant::now())
    }

    fn push(&mut self, message: PeerMessage) -> bool {
        let bytes = match message_bytes(&message) {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::error!(%error, group = message.group, "a message to a peer is dropped");
                return false;
            }
        };
        let fits = self.messages.len() < QUEUE_MESSAGES_MAX && self.bytes + bytes <= QUEUE_BYTES_MAX;
        if self.sender.is_none() || !fits {
            return false;
        }
        self.bytes += bytes;
        self.messages.push_back((bytes, message));
        true
    }

    fn push_long(&mut self, message: PeerMessage) -> bool {
        let Some(bytes) = message_bytes(&message).ok().filter(|_| self.sender.is_some()) else {
            return false;
        };
        self.long_bytes += bytes;
        self.long.push_back((bytes, message));
        true
    }

    fn push_spare(&mut self, message: PeerMessage) -> bool {
        let Ok(bytes) = message_bytes(&message) else { return false };
        let bytes = bytes + SPARE_BYTES;
        if self.sender.is_none() || self.spare_bytes + bytes > SPARE_BYTES_MAX {
            return false;
        }
        self.spare_bytes += bytes;
        self.spare.push_back((bytes, message));
        true
    }

    /// Takes the oldest messages, and the next long response or part.
    fn take(&mut self) -> Vec<PeerMessage> {
        let mut batch = self.take_short();
        if let Some((bytes, message)) = self.long.pop_front() {
            self.long_bytes -= bytes;
            batch.push(message);
        }
        batch
    }

    /// Takes the oldest other messages, about enough for a frame.
    fn take_short(&mut self) -> Vec<PeerMessage> {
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
        if self.messages.is_empty() {
            self.notices.on_drained();
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::{io::AsyncReadExt, task::coop::unconstrained, time::timeout};
    use wire::{Decoder, Features, message::ForwardReply};

    use super::*;
    use crate::peer::notices::tests::append;

    #[tokio::test]
    async fn the_task_sends_what_a_socket_did_not_accept_from_another_thread() {
        let (near, mut far) = tokio::io::duplex(500);
        let sender = Arc::new(sync::Mutex::new(Sender::new(near, Features::NONE, Arc::default())));
        let queue = SendQueue::new(Arc::default());
        queue.open(Arc::downgrade(&sender));
        let messages = [10, 2_000, 10, HERE_BYTES_MAX, 10].map(|bytes| {
            let reply = ForwardReply { id: bytes as u64, reply: vec![7; bytes].into(), ..Default::default() };
            PeerMessage { group: 1, body: Some(PeerBody::ForwardReply(reply)), ..Default::default() }
        });
        let mut sending = Box::pin(queue.keep_sending(&sender, Duration::from_secs(60)));
        assert!((&mut sending).now_or_never().is_none());
        for message in &messages {
            queue.push(vec![message.clone()]);
            queue.send_here();
        }
        assert_eq!(queue.state().messages.len(), 3, "the second message blocks the socket");

        let (mut decoder, mut buffer) = (Decoder::new(Features::NONE), [0; 500]);
        let mut decode = |mut input: &[u8]| -> Vec<_> {
            std::iter::from_fn(|| decoder.decode(&mut input).unwrap()).flatten().collect()
        };
        let filled = far.read(&mut buffer).now_or_never().unwrap().unwrap();
        let mut received = decode(&buffer[..filled]);
        assert_eq!(received, messages[..1], "the first message needs no task");
        while received.len() < messages.len() {
            tokio::select! {
                error = &mut sending => panic!("{error}"),
                filled = far.read(&mut buffer) => received.extend(decode(&buffer[..filled.unwrap()])),
            }
        }
        assert_eq!(received, messages);

        drop(far);
        queue.push(received[..1].to_vec());
        queue.send_here();
        assert_eq!(sending.await.kind(), io::ErrorKind::BrokenPipe, "the task learns of the failed write");
    }

    #[tokio::test]
    async fn a_waiting_commit_notice_leaves_with_the_next_message_or_with_the_timer() {
        let (near, mut far) = tokio::io::duplex(500);
        let sender = Arc::new(sync::Mutex::new(Sender::new(near, Features::NONE, Arc::default())));
        let queue = SendQueue::new(Arc::default());
        queue.open(Arc::downgrade(&sender));
        // Without tokio's budget, the task and the socket make progress in every poll.
        let mut sending = Box::pin(unconstrained(queue.keep_sending(&sender, Duration::from_secs(60))));
        let mut decoder = Decoder::new(Features::NONE);
        let mut receive = async || {
            let mut buffer = [0; 500];
            let filled = unconstrained(far.read(&mut buffer)).await.unwrap();
            let mut input = &buffer[..filled];
            std::iter::from_fn(|| decoder.decode(&mut input).unwrap()).flatten().collect::<Vec<_>>()
        };
        let mut send = |message| {
            queue.push(vec![message]);
            queue.send_here();
            assert!((&mut sending).now_or_never().is_none());
            receive().now_or_never()
        };
        let mut stream = |first: &[PeerMessage]| {
            assert_eq!(send(append(1)).unwrap(), first);
            let waits = (0..100_000).any(|_| send(append(0)).is_none() || send(append(1)).is_none());
            assert!(waits && queue.state().messages.iter().map(|(_, queued)| queued).eq([&append(0)]));
        };
        stream(&[append(1)]);
        stream(&[append(0), append(1)]);

        tokio::select! {
            error = &mut sending => panic!("{error}"),
            last = timeout(Duration::from_secs(60), receive()) => assert_eq!(last.unwrap(), [append(0)]),
        }
    }

    #[test]
    fn long_responses_are_queued_whole_and_let_other_messages_pass() {
        let queue = SendQueue::new(Arc::default());
        queue.open(Weak::new());
        let (data, parts) =
            (bytes::Bytes::from(vec![0; LONG_BYTES_MIN]), LONG_BYTES_MAX / LONG_BYTES_MIN * 3 / 4);
        let part = |id| {
            let reply = ForwardReply { id, reply: data.clone(), ..Default::default() };
            PeerMessage { body: Some(PeerBody::ForwardReply(reply)), ..PeerMessage::default() }
        };
        queue.push((1..=3).flat_map(|id| vec![part(id); parts]).chain([append(1)]).collect());
        assert_eq!(queue.state().long.len(), 2 * parts, "the third response finds the queue full");
        assert!(queue.state().take() == [append(1), part(1)]);
    }

    #[test]
    fn the_parts_of_a_long_message_are_queued_all_or_not_at_all() {
        let queue = SendQueue::new(Arc::default());
        queue.open(Weak::new());
        let part = |number: u64| {
            let (position, data) = (number << 22, vec![0; 1 << 22].into());
            let part = wire::message::LeaderlessPart { id: 1, position, is_last: number == 4, data };
            PeerMessage { body: Some(PeerBody::LeaderlessPart(part)), ..PeerMessage::default() }
        };
        queue.push((0..5).chain(0..5).map(part).collect());
        assert_eq!(queue.state().messages.len(), 5);
    }
}
