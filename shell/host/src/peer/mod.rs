//! The transport between nodes: mutually authenticated connections that carry frames of messages.
//!
//! Every node connects to every peer. It only sends on connections that it opened, and only receives on those that
//! it accepted. So each pair has two one-way connections, either side can restart alone, and no rule is needed to
//! choose between two simultaneous connections.
//!
//! Guarantees: [`PeerHandle::send`] never blocks. All queues are bounded. Messages of one connection arrive in
//! order, unchanged, from the node that the peer's certificate names, or not at all. Delivery is not guaranteed:
//! messages are dropped when a queue is full and when a connection ends, so that no stale message is sent after a
//! reconnect. Raft and clients' retries repeat lost messages. After a reconnect, the last messages of the old
//! connection may arrive after the first ones of the new connection.

mod acceptor;
mod backoff;
mod dialer;
mod dialers;
mod disks;
mod handshake;
mod inbound;
mod links;
mod metrics;
mod notices;
mod queue;
mod resolver;
mod round_trip;
mod sender;
mod version;

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    net::TcpListener,
    sync::{Notify, watch},
    task::JoinSet,
    time::timeout,
};
use types::{ClusterId, NodeId, Topology};
use wire::{
    Features, Hello, PeerMessage,
    hello::{PROTOCOL_MAX, PROTOCOL_MIN},
};

pub use disks::Disks;
pub use handshake::{Refusal, RefusalKind};
pub use metrics::{Counter, LinkMetrics, PeerMetrics};
pub use queue::{QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX};
pub use version::ask_version;

use crate::{log_limit::LogLimit, tls::PeerTls};
use dialers::Dialers;
use inbound::Inbound;
use links::Links;

/// Time that [`PeerTransport::stop`] allows for closing connections cleanly.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Options of one node's transport.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// This node.
    pub node: NodeId,
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The other nodes in the configuration, as `host:port`. The roster decides which nodes are dialled, and knows
    /// further addresses. Host names are resolved again for each connection.
    pub peers: BTreeMap<NodeId, String>,
    /// Records that this node and its peers keep of each other's disks.
    pub disks: Arc<Disks>,
    /// Certificates and keys.
    pub tls: PeerTls,
    /// Whether to compress all links or none. With `None`, only the links between the two sides are compressed.
    pub compress: Option<bool>,
    /// Time limits.
    pub timeouts: PeerTimeouts,
}

/// Time limits and retry intervals of the transport.
#[derive(Clone, Copy, Debug)]
pub struct PeerTimeouts {
    /// Time for which an attempt waits for the lookup of a host name, and for a connection to each of its addresses.
    pub connect: Duration,
    /// Time limit for TLS and both hellos, from the first byte.
    pub handshake: Duration,
    /// Time limit for the network to accept more bytes of a frame.
    pub write: Duration,
    /// Time limit for the peer's operating system to acknowledge sent data. Then the connection is closed: TCP
    /// repeats lost data at growing intervals, so a link could stay silent for seconds after its network healed.
    pub confirm: Duration,
    /// Bound of the first random wait before a new connection attempt. It doubles with each attempt.
    pub backoff_min: Duration,
    /// Largest bound of these waits.
    pub backoff_max: Duration,
}

impl Default for PeerTimeouts {
    fn default() -> PeerTimeouts {
        PeerTimeouts {
            connect: Duration::from_secs(1),
            handshake: Duration::from_secs(5),
            write: Duration::from_secs(5),
            confirm: Duration::from_secs(3),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
        }
    }
}

/// Events of the transport.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "all but a few events are messages; a box for each costs more")]
pub enum PeerEvent {
    /// A message of a peer arrived.
    Message {
        /// The sender, from its certificate.
        from: NodeId,
        /// The message.
        message: PeerMessage,
    },
    /// The node can now send to this peer.
    Up(NodeId),
    /// The node can no longer send to this peer. Queued messages are dropped.
    Down(NodeId),
    /// The connection on which the peer sent has ended. All its messages have been reported.
    Silent(NodeId),
}

/// Completes when the receiver has space again. Until then nothing more is read from that peer.
pub type Delivery = Pin<Box<dyn Future<Output = ()> + Send>>;
/// Receiver of events. It is called from many tasks, and must not block.
pub type EventSink = Arc<dyn Fn(Vec<PeerEvent>) -> Delivery + Send + Sync>;

/// Error at the start of the transport. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The address cannot be bound.
    #[error(
        "cannot listen for peers on {address}: {source}; stop the process that uses the port, or choose another \
         peer address"
    )]
    Bind {
        /// The address.
        address: SocketAddr,
        /// Error of the operating system.
        source: io::Error,
    },
}

/// A bound peer port. Connections wait in it until the transport starts.
#[derive(Debug)]
pub struct PeerListener {
    listener: TcpListener,
    address: SocketAddr,
}

impl PeerListener {
    /// Binds the port; port 0 takes any free one.
    ///
    /// # Errors
    /// [`PeerError::Bind`], for example if the port is in use.
    pub async fn bind(address: SocketAddr) -> Result<PeerListener, PeerError> {
        let bind = async {
            let listener = TcpListener::bind(address).await?;
            let address = listener.local_addr()?;
            Ok(PeerListener { listener, address })
        };
        bind.await.map_err(|source| PeerError::Bind { address, source })
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// State that all tasks of a transport share.
struct Shared {
    options: PeerOptions,
    links: Links,
    /// The configured addresses, and those that [`PeerTransport::seek`] has identified.
    addresses: Mutex<BTreeMap<NodeId, String>>,
    found_address: Notify,
    inbound: Inbound,
    metrics: Arc<PeerMetrics>,
    events: EventSink,
    refusals_logged: [LogLimit; RefusalKind::ALL.len()],
    accepts_logged: LogLimit,
}

impl Shared {
    /// The nodes to dial, each with its addresses in the order of the attempts.
    fn contacts(&self) -> BTreeMap<NodeId, Vec<String>> {
        let (mut contacts, is_new) = self.options.disks.read(|roster| (roster.contacts(), roster.is_new()));
        for (peer, address) in self.addresses().iter() {
            let known =
                if is_new { Some(contacts.entry(*peer).or_default()) } else { contacts.get_mut(peer) };
            if let Some(known) = known {
                known.retain(|other| other != address);
                // The configuration comes first, since it may name a route that only this node uses.
                known.insert(0, address.clone());
            }
        }
        contacts
    }

    fn addresses(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This node's hello to a peer.
    fn hello(&self, peer: NodeId) -> Hello {
        let introduction = self.options.disks.introduce(peer);
        Hello {
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            features: if self.options.compress == Some(false) { Features::NONE } else { Features::ALL },
            cluster: self.options.cluster,
            node: self.options.node,
            build: env!("CARGO_PKG_VERSION").into(),
            boot: introduction.starts.last().boot,
            introduction: Some(introduction),
        }
    }
}

/// The running transport. Dropping it closes every connection immediately.
pub struct PeerTransport {
    handle: PeerHandle,
    address: SocketAddr,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

/// Starts to connect to every peer, and to accept connections.
///
/// # Panics
/// Outside of a tokio runtime, if the options list this node as its own peer, or if the certificate is another
/// node's.
pub fn start(listener: PeerListener, options: PeerOptions, events: EventSink) -> PeerTransport {
    let identity = options.tls.identity();
    assert_eq!(
        (identity.cluster, identity.node),
        (options.cluster, options.node),
        "another node's certificate"
    );
    assert!(!options.peers.contains_key(&options.node), "a node is not its own peer");
    let metrics = Arc::new(PeerMetrics::default());
    let shared = Arc::new(Shared {
        links: Links::new(metrics.clone()),
        addresses: Mutex::new(options.peers.clone()),
        found_address: Notify::new(),
        inbound: Inbound::default(),
        metrics,
        events,
        refusals_logged: Default::default(),
        accepts_logged: LogLimit::default(),
        options,
    });
    let (stop, stopped) = watch::channel(false);
    let mut tasks = JoinSet::new();
    tasks.spawn(Dialers::start(shared.clone()).run(stopped.clone()));
    tasks.spawn(acceptor::run(shared.clone(), listener.listener, stopped));
    PeerTransport { handle: PeerHandle { shared }, address: listener.address, stop, tasks }
}

/// Whether exactly one of two nodes is on the standby side. A switch swaps the sides at its start.
pub(crate) fn crosses_sides(topology: &Topology, one: NodeId, other: NodeId) -> bool {
    let stands_by = |node| topology.nodes.get(&node).is_some_and(|record| record.promotion.standby.is_some());
    stands_by(one) != stands_by(other)
}

/// Completes when the transport has to stop, or was dropped.
async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

impl PeerTransport {
    /// A handle for sending.
    pub fn handle(&self) -> PeerHandle {
        self.handle.clone()
    }

    /// Finds the node at an address, and dials it there from then on. The search ends when this node has data.
    pub fn seek(&mut self, address: String) {
        self.tasks.spawn(dialer::seek(self.handle.shared.clone(), address, self.stop.subscribe()));
    }

    /// The address at which peers reach this node, if it listens on a single address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes every connection and the port. Queued messages are dropped.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        let all = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(STOP_TIMEOUT, all).await.is_err() {
            self.tasks.shutdown().await;
        }
    }
}

/// Sends messages to peers, from any thread.
#[derive(Clone)]
pub struct PeerHandle {
    shared: Arc<Shared>,
}

impl PeerHandle {
    /// Queues messages for a peer, which are sent in this order, except that long responses let others pass. It never
    /// blocks. A message is dropped and counted if the queue is full, if it is too large for a frame, or if the receiver
    /// is not connected or not a member.
    pub fn send(&self, to: NodeId, messages: Vec<PeerMessage>) {
        self.queue(to, messages);
        self.shared.links.all().get(&to).into_iter().for_each(|link| link.queue.wake());
    }

    /// Like [`PeerHandle::send`], but the messages may stay in the queue until [`PeerHandle::send_queued`] or
    /// [`PeerHandle::send_queued_here`].
    pub fn queue(&self, to: NodeId, messages: Vec<PeerMessage>) {
        match self.shared.links.all().get(&to) {
            Some(link) => link.queue.push(messages),
            None => self.shared.metrics.misaddressed.add(messages.len() as u64),
        }
    }

    /// Lets the connections' tasks send the queued messages. Commit notices may wait for up to 2 ms.
    pub fn send_queued(&self) {
        self.shared.links.all().values().for_each(|link| link.queue.wake());
    }

    /// Like [`PeerHandle::send_queued`], but the calling thread writes short messages itself. It never waits for the
    /// network.
    pub fn send_queued_here(&self) {
        self.shared.links.all().values().for_each(|link| link.queue.send_here());
    }

    /// Sends a message of low importance to every peer. It is sent when no other message waits, and may be dropped.
    pub fn broadcast_spare(&self, message: &PeerMessage) {
        self.shared.links.all().values().for_each(|link| link.queue.push_spare(message.clone()));
    }

    /// Closes the connection on which the peer sends, because its data was invalid. The peer then reconnects.
    pub fn disconnect(&self, peer: NodeId, reason: &str) {
        if let Some(link) = self.shared.links.all().get(&peer) {
            link.metrics.message_errors.add(1);
        }
        self.shared.inbound.close(peer, reason);
    }

    /// Exchanges hellos with a node over a connection of its own, so that a removed node on either end learns of its
    /// removal. `last_address` is tried after the known addresses. The future also completes if the node does not answer.
    pub fn greet(
        &self,
        peer: NodeId,
        last_address: Option<String>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let shared = self.shared.clone();
        let configured = Vec::from_iter(shared.addresses().get(&peer).cloned());
        let mut addresses = shared.contacts().remove(&peer).unwrap_or(configured);
        addresses.extend(last_address);
        addresses.dedup();
        Box::pin(async move { dialer::greet(&shared, peer, &addresses).await })
    }

    /// The transport's counters.
    pub fn metrics(&self) -> Arc<PeerMetrics> {
        self.shared.metrics.clone()
    }
}
