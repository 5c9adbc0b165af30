//! The queues to the node's thread, one bounded queue for each kind of sender.
//!
//! Clients' requests wait in a queue that is [fair](crate::admission) between them, and are rejected beyond its
//! limits. Peers' messages wait for space, and meanwhile nothing more is read from the peers. Reports of the node's
//! own log and store threads are never rejected; the node's requests to these threads bound their number.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use node::senders::{PassOrder, SenderLoan};
use node::{
    ComparisonResult, Input, NodeStatus, Reply, Request, WatchRequest,
    api::Journey,
    backup::{ShardView, ViewOutcome},
    key_sizes::SizeScan,
};
use prost::Message;
use storage::{GroupState, ScrubJob, ShrinkResult};
use tokio::sync::{Notify, Semaphore, oneshot};
use types::{NodeId, Problem, SessionToken};
use wire::PeerMessage;

use super::{sharing::Carrier, watch_queue};
use crate::{
    admission::{self, FairQueue, Outcome, QueueKey},
    metrics::Metrics,
};

/// Limit of peers' waiting messages, in bytes: some hundred milliseconds of a fast network.
pub const PEER_BYTES_MAX: u32 = 64 * 1024 * 1024;
/// Maximum number of messages taken at once. It bounds how long a tick waits behind a full queue.
pub const BATCH_MAX: usize = 4_096;
/// Maximum number of client requests taken at once. It bounds how long a new request waits behind others.
const REQUESTS_MAX: usize = 256;
/// Backlog after a round of the task, in messages, at which the node's thread takes over.
const BACKLOG_MIN: usize = 64;
/// A deadline that moves by less does not wake the thread. The node counts whole milliseconds.
const DEADLINE_SLACK: Duration = Duration::from_millis(2);
/// Time for which the node counts as busy after concurrent requests, in µs.
const BUSY_US: u64 = 10_000;

/// A message for the node's thread.
#[derive(Debug)]
pub(crate) enum NodeMessage {
    /// Input from the log and store threads, and about lost connections.
    Input(Box<Input>),
    /// A peer's message, with the number of bytes that it occupies in the queue.
    Peer(NodeId, PeerMessage, u32),
    /// A client's request.
    Client(ClientRequest),
    /// Starts a watch. Its events are sent to `events`, with the token.
    Watch { token: u64, request: WatchRequest, events: watch_queue::Sender },
    /// Requests the node's status.
    Status(oneshot::Sender<NodeStatus>),
    /// Requests the data needed to verify a keyspace's checkpoint, with the expected state. With `verify` the
    /// checkpoint is of the current state.
    Scrub { keyspace: String, shard: u32, verify: bool, reply: oneshot::Sender<Result<Scrub, Problem>> },
    /// Requests the replacement of this node's replica of a keyspace with a snapshot from its leader.
    Rebuild { keyspace: String, reply: oneshot::Sender<Result<(), Problem>> },
    /// Requests that unused space of the state file is returned.
    Shrink(oneshot::Sender<ShrinkResult>),
    /// Requests a shard in a checkpoint that includes a session's state and the entry at `index`.
    View { keyspace: String, shard: u32, session: SessionToken, index: Option<u64>, reply: ViewReply },
    /// Requests a shard as of the fork with this cut and index.
    Fork {
        keyspace: String,
        shard: u32,
        fork: (u64, u64),
        reply: oneshot::Sender<Result<ShardView, Problem>>,
    },
    /// Requests the sender of an old shard in a reshard.
    Sender { order: PassOrder, reply: oneshot::Sender<Result<SenderLoan, Problem>> },
    /// Requests one step of a scan for the largest keys.
    ScanSizes { keyspace: String, scan: Box<SizeScan>, reply: ScanReply },
    /// Requests the transfer of this node's leadership of a keyspace to a member.
    TransferLeadership { keyspace: String, to: NodeId, reply: oneshot::Sender<Result<(), Problem>> },
    /// Requests the transfer of everything that this node leads. The response comes once other nodes lead it.
    PrepareStop(oneshot::Sender<()>),
}

/// Channel for the response to a [`NodeMessage::ScanSizes`], with the time of the step.
pub(crate) type ScanReply = oneshot::Sender<Result<(Box<SizeScan>, Duration), Problem>>;

/// Channel for the response to a [`NodeMessage::View`].
pub(crate) type ViewReply = oneshot::Sender<Result<ViewOutcome, Problem>>;

/// The result of a request, with its journey.
pub(crate) type TimedResult = (Result<Reply, Problem>, Journey);

/// A client's request, and the channel for its response.
#[derive(Debug)]
pub(crate) struct ClientRequest {
    pub(crate) request: Box<Request>,
    pub(crate) deadline_ms: u64,
    /// The deadline as the caller stated it.
    pub(crate) deadline: tokio::time::Instant,
    pub(crate) reply: oneshot::Sender<TimedResult>,
    /// Set for a request whose confirmation of the leader other requests can share.
    pub(crate) carrier: Option<Carrier>,
}

/// The data needed to verify a shard's checkpoint.
#[derive(Debug)]
pub struct Scrub {
    /// Reads the checkpoint, and computes its state.
    pub job: ScrubJob,
    /// The state that the checkpoint must have.
    pub expected: GroupState,
    /// The last comparison of the replicas.
    pub compared: Option<ComparisonResult>,
}

/// Reason why a message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The queue for its kind is full.
    Full,
    /// The node is stopping.
    Closed,
}

/// The queues to the node's thread.
#[derive(Debug)]
pub(crate) struct Inbox {
    clients_max: usize,
    started: Instant,
    metrics: Arc<Metrics>,
    peer_room: Semaphore,
    /// End of the time in which the node is [busy](Inbox::is_busy), in µs since `started`.
    busy_until_us: AtomicU64,
    queue: Mutex<Queue>,
    wake_thread: Condvar,
    wake_task: Notify,
}

#[derive(Debug)]
struct Queue {
    messages: VecDeque<NodeMessage>,
    /// Number of client messages in `messages`: requests about the node, and watches.
    clients: usize,
    requests: FairQueue<ClientRequest>,
    /// The runner that takes the next messages; `None` while both the task and the thread wait.
    taker: Option<Taker>,
    /// Whether the node's task runs. Without it, the thread takes all messages.
    has_task: bool,
    /// The time at which the thread runs a round without any message.
    deadline: Instant,
    closed: bool,
}

/// The two runners of the node's rounds ([`super::node_thread`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taker {
    Task,
    Thread,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.requests.len() == 0
    }
}

impl Inbox {
    /// An inbox for at most `clients_max` waiting client requests.
    pub(crate) fn new(clients_max: usize, metrics: Arc<Metrics>) -> Inbox {
        let requests = FairQueue::new(clients_max);
        let queue = Queue {
            messages: VecDeque::new(),
            clients: 0,
            requests,
            taker: None,
            has_task: false,
            deadline: Instant::now(),
            closed: false,
        };
        Inbox {
            clients_max,
            started: Instant::now(),
            metrics,
            peer_room: Semaphore::new(PEER_BYTES_MAX as usize),
            busy_until_us: AtomicU64::new(0),
            queue: Mutex::new(queue),
            wake_thread: Condvar::new(),
            wake_task: Notify::new(),
        }
    }

    /// Queues a report of the node's own threads. It is ignored after the node has stopped.
    pub(crate) fn push_input(&self, input: Input) {
        self.push(self.lock(), NodeMessage::Input(Box::new(input)));
    }

    /// Like [`Inbox::push_input`]. If no runner is awake, it wakes none and returns true. The caller then takes the
    /// task's turn, and ends it with [`Inbox::task_done`].
    pub(crate) fn push_input_and_claim(&self, input: Input) -> bool {
        let mut queue = self.lock();
        let claims = queue.taker.is_none() && !queue.closed;
        queue.taker.get_or_insert(Taker::Task);
        self.push(queue, NodeMessage::Input(Box::new(input)));
        claims
    }

    /// Records that several client requests are in progress.
    pub(crate) fn note_concurrent_requests(&self) {
        self.busy_until_us.store(self.now_us() + BUSY_US, Ordering::Relaxed);
    }

    /// Whether several client requests were in progress lately.
    pub(crate) fn is_busy(&self) -> bool {
        self.now_us() < self.busy_until_us.load(Ordering::Relaxed)
    }

    /// Queues a peer's message, and waits for space. The message is dropped if the node has stopped, as on a
    /// network.
    pub(crate) async fn push_peer(&self, from: NodeId, message: PeerMessage) {
        // A message of any size fits into an empty queue.
        let bytes = u32::try_from(message.encoded_len()).unwrap_or(u32::MAX).min(PEER_BYTES_MAX);
        if let Ok(room) = self.peer_room.acquire_many(bytes).await {
            room.forget();
            self.push(self.lock(), NodeMessage::Peer(from, message, bytes));
        }
    }

    /// Queues a client's request. Unless this returns an error, the request gets a response.
    pub(crate) fn push_request(
        &self,
        key: QueueKey,
        time_limit: Duration,
        request: ClientRequest,
    ) -> Result<(), Refused> {
        let mut queue = self.lock();
        if queue.closed {
            return Err(Refused::Closed);
        }
        let now_us = self.now_us();
        let refused = queue.requests.push(now_us, key, now_us + time_limit.as_micros() as u64, request);
        self.wake(queue, Taker::Task);
        if let Some(refused) = refused {
            self.refuse(refused);
        }
        Ok(())
    }

    /// Queues a client's watch, or a request about the node.
    pub(crate) fn push_client(&self, message: NodeMessage) -> Result<(), Refused> {
        let mut queue = self.lock();
        if queue.closed {
            return Err(Refused::Closed);
        }
        if queue.clients >= self.clients_max {
            return Err(Refused::Full);
        }
        queue.clients += 1;
        self.push(queue, message);
        Ok(())
    }

    /// Sets the time of the next round that no message causes.
    pub(crate) fn set_deadline(&self, deadline: Instant) {
        let mut queue = self.lock();
        if deadline + DEADLINE_SLACK < std::mem::replace(&mut queue.deadline, deadline) {
            self.wake_thread.notify_one();
        }
    }

    /// Blocks the node's thread until it has to take messages, at most until the deadline. Returns false when the inbox
    /// is closed and empty.
    pub(crate) fn wait(&self) -> bool {
        let mut queue = self.lock();
        if queue.is_empty() {
            queue.taker = None;
            // The task could move the deadline on forever, and only the thread records progress.
            let until = queue.deadline;
            while queue.taker != Some(Taker::Thread)
                && !queue.closed
                && let Some(time_limit) = until.min(queue.deadline).checked_duration_since(Instant::now())
            {
                queue = self
                    .wake_thread
                    .wait_timeout(queue, time_limit)
                    .unwrap_or_else(PoisonError::into_inner)
                    .0;
            }
        }
        queue.taker = Some(Taker::Thread);
        !queue.closed || !queue.is_empty()
    }

    /// Lets the node's task take messages.
    pub(crate) fn task_started(&self) {
        self.lock().has_task = true;
    }

    /// Completes when a message has arrived for the node's task, which then calls [`Inbox::task_done`].
    pub(crate) async fn task_wanted(&self) {
        self.wake_task.notified().await;
    }

    /// Ends the turn of the node's task. If readers kept the task from running a round, the thread takes over. The
    /// thread waits for these readers, and no further reads start meanwhile. Returns whether messages are left.
    pub(crate) fn task_done(&self, ran: bool) -> bool {
        let mut queue = self.lock();
        let has_messages = !queue.is_empty();
        if queue.taker == Some(Taker::Task) {
            queue.taker = None;
            if has_messages {
                let few = queue.messages.len() + queue.requests.len() < BACKLOG_MIN;
                self.wake(queue, if ran && few { Taker::Task } else { Taker::Thread });
            }
        }
        has_messages
    }

    /// Takes up to [`BATCH_MAX`] messages and [`REQUESTS_MAX`] requests.
    pub(crate) fn take(&self, batch: &mut Vec<NodeMessage>) {
        let begin = batch.len();
        let mut queue = self.lock();
        let count = queue.messages.len().min(BATCH_MAX);
        batch.extend(queue.messages.drain(..count));
        for message in &batch[begin..] {
            match message {
                NodeMessage::Input(_) => {}
                NodeMessage::Peer(_, _, bytes) => self.peer_room.add_permits(*bytes as usize),
                _ => queue.clients -= 1,
            }
        }
        let (now_us, before, mut refused) = (self.now_us(), batch.len(), Vec::new());
        while batch.len() - before < REQUESTS_MAX
            && let Some(next) = queue.requests.pop(now_us)
        {
            match next {
                Outcome::Serve(request) => batch.push(NodeMessage::Client(request)),
                next => refused.push(next),
            }
        }

        drop(queue);
        refused.into_iter().for_each(|refused| self.refuse(refused));
    }

    fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// Responds to a request that does not reach the node. The client may have stopped waiting.
    fn refuse(&self, outcome: Outcome<ClientRequest>) {
        let (request, problem) = match outcome {
            Outcome::Serve(_) => unreachable!("it goes to the node"),
            Outcome::Expired(request) => {
                self.metrics.admission.expired.inc();
                (request, admission::expired())
            }
            Outcome::Shed(request, retry_after_ms) => {
                self.metrics.admission.shed.inc();
                (request, admission::overloaded(retry_after_ms))
            }
        };
        let _ = request.reply.send((Err(problem), Journey::default()));
    }

    /// Closes the inbox. The node's thread ends after the waiting messages.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.peer_room.close();
        self.wake_thread.notify_all();
    }

    /// Whether the node is stopping.
    pub(crate) fn is_closed(&self) -> bool {
        self.lock().closed
    }

    fn push(&self, mut queue: MutexGuard<'_, Queue>, message: NodeMessage) {
        if !queue.closed {
            queue.messages.push_back(message);
            self.wake(queue, Taker::Task);
        }
    }

    fn wake(&self, mut queue: MutexGuard<'_, Queue>, taker: Taker) {
        if queue.taker.is_none() {
            let taker = if queue.has_task { taker } else { Taker::Thread };
            queue.taker = Some(taker);
            drop(queue);
            match taker {
                Taker::Task => self.wake_task.notify_one(),
                Taker::Thread => self.wake_thread.notify_one(),
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use keyspace::Query;
    use node::Op;
    use types::ErrorCode;

    use super::*;
    use crate::admission::Priority;

    fn inbox(clients_max: usize) -> Inbox {
        Inbox::new(clients_max, Arc::new(Metrics::default()))
    }

    fn status() -> NodeMessage {
        NodeMessage::Status(oneshot::channel().0)
    }

    fn message(bytes: usize) -> PeerMessage {
        let reply = wire::message::ForwardReply { id: 1, reply: vec![0; bytes].into(), ..Default::default() };
        PeerMessage { group: 1, body: Some(wire::PeerBody::ForwardReply(reply)), ..Default::default() }
    }

    #[test]
    fn clients_beyond_the_bound_are_refused_until_some_are_taken() {
        let inbox = inbox(2);
        inbox.push_client(status()).unwrap();
        inbox.push_client(status()).unwrap();
        assert_eq!(inbox.push_client(status()), Err(Refused::Full));
        inbox.push_input(Input::Tick);
        let mut batch = Vec::new();
        assert!(inbox.wait());
        inbox.take(&mut batch);
        assert_eq!(batch.len(), 3);
        inbox.push_client(status()).unwrap();
    }

    #[tokio::test]
    async fn peers_wait_for_room_yet_one_message_always_passes() {
        let inbox = inbox(1);
        inbox.push_peer(NodeId(1), message(PEER_BYTES_MAX as usize)).await;
        let mut second = Box::pin(inbox.push_peer(NodeId(1), message(1)));
        let waits = std::future::poll_fn(|context| Poll::Ready(second.as_mut().poll(context).is_pending()));
        assert!(waits.await);
        inbox.take(&mut Vec::new());
        second.await;
        let mut batch = Vec::new();
        inbox.take(&mut batch);
        assert_eq!(batch.len(), 1);
    }

    #[test]
    fn a_refused_request_is_answered_and_never_reaches_the_node() {
        let inbox = inbox(1);
        let ask = |client: &str, time_limit| {
            let (reply, answer) = oneshot::channel();
            let request = ClientRequest {
                deadline: tokio::time::Instant::now(),
                request: Request::new("a", Op::Query(Query::Get { key: vec![1] })).into(),
                deadline_ms: 0,
                reply,
                carrier: None,
            };
            inbox.push_request(QueueKey::new(client, "a", Priority::Normal), time_limit, request).unwrap();
            answer
        };
        let mut late = ask("one", Duration::ZERO);
        let mut shed = ask("one", Duration::from_secs(9));
        let code =
            |answer: &mut oneshot::Receiver<TimedResult>| answer.try_recv().unwrap().0.unwrap_err().code;
        assert_eq!(code(&mut shed), ErrorCode::Overloaded);
        let mut batch = Vec::new();
        assert!(inbox.wait());
        inbox.take(&mut batch);
        assert_eq!((batch.len(), code(&mut late)), (0, ErrorCode::DeadlineExceeded));
    }

    #[test]
    fn the_task_takes_few_messages_and_the_thread_a_backlog() {
        use futures_util::FutureExt;
        let inbox = inbox(1);
        inbox.task_started();
        let is_task_wanted = || inbox.task_wanted().now_or_never().is_some();
        for (arrivals, stays_with_task) in [(0, false), (1, true), (BACKLOG_MIN, false)] {
            inbox.push_input(Input::Tick);
            assert!(is_task_wanted());
            inbox.take(&mut Vec::new());
            (0..arrivals).for_each(|_| inbox.push_input(Input::Tick));
            inbox.task_done(true);
            assert_eq!(is_task_wanted(), stays_with_task);
            inbox.take(&mut Vec::new());
            inbox.task_done(true);
        }
        inbox.push_input(Input::Tick);
        assert!(!is_task_wanted(), "the thread continues until it waits");
    }

    #[test]
    fn the_thread_takes_the_messages_of_a_task_that_could_not_run() {
        use futures_util::FutureExt;
        let inbox = inbox(1);
        inbox.task_started();
        inbox.push_input(Input::Tick);
        assert!(inbox.task_wanted().now_or_never().is_some());
        inbox.task_done(false);
        assert!(inbox.task_wanted().now_or_never().is_none());
        assert_eq!(inbox.lock().taker, Some(Taker::Thread));
    }

    #[test]
    fn a_thread_claims_the_turn_only_while_no_runner_is_awake() {
        use futures_util::FutureExt;
        let inbox = inbox(1);
        inbox.task_started();
        assert!(inbox.push_input_and_claim(Input::Tick));
        inbox.take(&mut Vec::new());
        assert!(!inbox.push_input_and_claim(Input::Tick));
        assert!(inbox.task_wanted().now_or_never().is_none());
        assert!(inbox.task_done(true));
        assert!(inbox.task_wanted().now_or_never().is_some(), "the task takes the second input");
    }

    #[test]
    fn queued_inputs_are_still_taken_after_the_inbox_closes() {
        let inbox = inbox(1);
        inbox.push_input(Input::Tick);
        inbox.close();
        assert_eq!(inbox.push_client(status()), Err(Refused::Closed));
        let mut batch = Vec::new();
        assert!(inbox.wait());
        inbox.take(&mut batch);
        assert_eq!(batch.len(), 1);
        assert!(!inbox.wait());
    }
}
