//! Starts the threads and the peer transport of a recovered node, and stops them in order.

use std::{collections::BTreeMap, sync::Arc, thread, time::Duration};

use bytes::Bytes;
use node::{Input, Node, Roster};
use storage::{Files, wal::Wal};
use tokio::{
    sync::{mpsc, watch},
    task::{JoinSet, spawn_blocking},
};
use types::{ClusterId, NodeId};
use wire::{PeerBody, PeerMessage, message::ChannelMessage};

use super::{
    Clock, Members, NodeLink, NodeView, block_thread,
    clock::AgreedClock,
    inbox::Inbox,
    job_threads::JobQueues,
    lanes, log_thread, node_thread,
    observer::Observer,
    rounds, stop, store_thread,
    survivors::{self, SurvivorLinks},
};
use crate::{
    liveness::Liveness,
    metrics::Metrics,
    peer::{self, Disks, EventSink, PeerEvent, PeerListener, PeerOptions, PeerTimeouts, PeerTransport},
    timeline::{Recorder, Timeline},
    tls::PeerTls,
};

/// A node as it was recovered from its data directory.
pub struct RecoveredNode {
    /// The node, with its state store.
    pub node: Node,
    /// The write-ahead log.
    pub wal: Wal,
    /// The disks of this node and its peers.
    pub roster: Roster,
    /// The data directory.
    pub files: Arc<dyn Files>,
    /// The clock that the node was recovered with.
    pub clock: Clock,
}

/// Settings of a host.
pub struct HostOptions {
    /// This node.
    pub node: NodeId,
    /// Most requests of clients that wait for the node.
    pub pending_requests_max: usize,
    /// Number of lanes.
    pub lanes: usize,
    /// Interval of the node's timer.
    pub tick: Duration,
    /// The round trip from which a link is slow.
    pub slow_link: Duration,
    /// Receives the phases of requests without a waiting client.
    pub observer: Arc<dyn Observer>,
    /// `None` in a single-node cluster.
    pub peers: Option<PeerNetwork>,
}

/// The means to reach the other members.
pub struct PeerNetwork {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The port at which the others reach this node.
    pub listener: PeerListener,
    /// This node's certificate.
    pub tls: PeerTls,
    /// `host:port` of each other node in the configuration.
    pub addresses: BTreeMap<NodeId, String>,
    /// `host:port` of members whose numbers are unknown. Only a node without data dials them.
    pub join: Vec<String>,
    /// Whether messages are compressed. With `None`, only those between the two sides are.
    pub compress: Option<bool>,
    /// Receives the messages that clients of other nodes have published. It must not block.
    pub published: Arc<dyn Fn(NodeId, ChannelMessage) + Send + Sync>,
    /// Receives the messages of other nodes about users, with their senders. It must not block.
    pub access: Arc<dyn Fn(NodeId, Bytes) + Send + Sync>,
}

impl PeerNetwork {
    pub(super) fn start(self, node: NodeId, disks: Arc<Disks>, events: EventSink) -> PeerTransport {
        let PeerNetwork { cluster, listener, tls, addresses: peers, join, compress, .. } = self;
        let options =
            PeerOptions { node, cluster, peers, disks, tls, compress, timeouts: PeerTimeouts::default() };
        let mut transport = peer::start(listener, options, events);
        join.into_iter().for_each(|address| transport.seek(address));
        transport
    }
}

/// A running node with its threads and peers.
pub struct Host {
    link: NodeLink,
    members: Arc<Members>,
    transport: Option<PeerTransport>,
    inbox: Arc<Inbox>,
    has_replayed: watch::Receiver<bool>,
    /// The node's thread is first, since it owns the senders of the other threads' channels.
    threads: Vec<thread::JoinHandle<()>>,
    /// These tasks end with the host.
    _tasks: JoinSet<()>,
}

impl Host {
    /// Starts the node. It needs a tokio runtime with time and I/O enabled.
    pub fn start(
        recovered: RecoveredNode,
        options: HostOptions,
        metrics: Arc<Metrics>,
    ) -> (Host, SurvivorLinks) {
        let RecoveredNode { mut node, wal, roster, files, clock } = recovered;
        let inbox = Arc::new(Inbox::new(options.pending_requests_max, metrics.clone()));
        let disks = {
            let inbox = inbox.clone();
            let tell = Box::new(move |input| inbox.push_input(input));
            Arc::new(Disks::new(files.clone(), roster, tell))
        };
        let members = Arc::new(Members::new(options.node, disks.clone()));
        let (to_survivors, arrivals) = SurvivorLinks::channel();
        let transport = options.peers.map(|network| {
            let events = event_sink(&network, &members, &inbox, to_survivors);
            network.start(options.node, disks.clone(), events)
        });
        let peers = transport.as_ref().map(PeerTransport::handle);
        let survivors = SurvivorLinks::of_open(disks, peers.clone(), arrivals);
        if let Some(peers) = &peers {
            metrics.add_peers(peers.metrics());
        }
        let liveness = Liveness::new(options.tick);
        let (store, store_thread) =
            store_thread::start(inbox.clone(), metrics.clone(), liveness.store.clone());
        let facts = watch::Sender::new(node.facts().map(Arc::new).unwrap_or_default());
        let contracts =
            watch::Sender::new(rounds::contracts_of(&node, &rounds::Catalog::default()).unwrap_or_default());
        let leaderless = watch::Sender::default();
        let is_slowing = watch::Sender::new(false);
        let topology = watch::Sender::new(node.topology().clone());
        let (blocks, block_thread) = peers.clone().map(block_thread::start).unzip();
        let (timeline, timeline_thread) = Timeline::open(files.clone(), clock.now().wall_ms);
        let view = NodeView {
            topology: topology.subscribe(),
            facts: facts.subscribe(),
            contracts: contracts.subscribe(),
            leaderless: leaderless.subscribe(),
            is_slowing: is_slowing.subscribe(),
            degradation: Default::default(),
            leadership: Default::default(),
            liveness: liveness.clone(),
            timeline,
            clock: AgreedClock::new(clock),
        };
        node.set_time_source(Arc::new(view.clock.clone()));
        node.start_scrub(clock.now(), wal.durable_frames());
        let (jobs, job_threads) = JobQueues::start(&inbox);
        let link = NodeLink::new(inbox.clone(), clock, view.clone(), metrics.clone());
        let runner = node_thread::Runner::new(link.shared().clone(), inbox.clone(), peers.clone());
        let (log, log_thread) = log_thread::start(log_thread::LogThread {
            wal,
            files,
            node: runner.clone(),
            metrics: metrics.clone(),
            progress: liveness.log,
        });
        let parts = rounds::Parts {
            id: options.node,
            node,
            lanes: lanes::LaneThreads::start(options.lanes, &metrics.lanes),
            clock,
            tick: options.tick,
            observer: options.observer,
            inbox: inbox.clone(),
            log,
            store,
            jobs,
            peers: peers.clone(),
            blocks,
            topology,
            facts,
            contracts,
            metrics,
            leaderless,
            is_slowing,
            degradation: view.degradation,
            leadership: view.leadership,
            agreed_clock: view.clock,
            recorder: Recorder::new(view.timeline, options.node, options.tick, options.slow_link),
        };
        let (replayed, has_replayed) = watch::channel(false);
        let node_thread = runner.start(parts, liveness.event_loop, replayed);
        members.connect(link.clone(), peers);
        let mut tasks = JoinSet::new();
        tasks.spawn(members.clone().follow(link.view().clone()));
        tasks.spawn(members.clone().catch_up(link.clone()));
        tasks.spawn(members.clone().mark_forever());
        let threads = [node_thread, log_thread, store_thread, timeline_thread]
            .into_iter()
            .chain(block_thread)
            .chain(job_threads)
            .collect();
        (Host { link, members, transport, inbox, has_replayed, threads, _tasks: tasks }, survivors)
    }

    /// Waits until the node has applied the committed entries of its log. Until then, its [view](NodeView) is that of the
    /// last checkpoint, and lacks the newer keyspaces, contracts and users.
    pub async fn until_replayed(&self) {
        let mut has_replayed = self.has_replayed.clone();
        // The wait fails only if the node's thread has failed, which ends the process.
        drop(has_replayed.wait_for(|has_replayed| *has_replayed).await);
    }

    /// The way to the node.
    pub fn link(&self) -> &NodeLink {
        &self.link
    }

    /// The members of the cluster.
    pub fn members(&self) -> &Arc<Members> {
        &self.members
    }

    /// The peer transport; `None` in a single-node cluster.
    pub fn transport(&self) -> Option<&PeerTransport> {
        self.transport.as_ref()
    }

    /// Transfers everything that this node leads to other nodes. Clients and peers are still served meanwhile. A write
    /// waits for the next leader, but not for an election.
    pub async fn prepare_stop(&self) {
        // A peer that stops at the same time does not answer, and must not delay this node.
        let _ = tokio::time::timeout(stop::MARK_MAX, self.members.mark()).await;
        self.link.prepare_stop(stop::TRANSFER_MAX).await;
    }

    /// Disconnects the peers, and waits until the threads have ended.
    pub async fn stop(self) {
        if let Some(transport) = self.transport {
            transport.stop().await;
        }
        self.link.timeline().note_stop(self.link.view().wall_ms());
        self.inbox.close();
        let joined = spawn_blocking(|| self.threads.into_iter().try_for_each(thread::JoinHandle::join));
        let ended = joined.await.is_ok_and(|threads| threads.is_ok());
        assert!(ended, "a thread that panics ends the process");
    }
}

/// Passes each event of the transport to its receiver.
fn event_sink(
    network: &PeerNetwork,
    members: &Arc<Members>,
    inbox: &Arc<Inbox>,
    survivors: mpsc::Sender<survivors::Arrival>,
) -> EventSink {
    let (deliver, access) = (network.published.clone(), network.access.clone());
    let (inbox, members) = (inbox.clone(), members.clone());
    Arc::new(move |events| {
        let (inbox, deliver, members) = (inbox.clone(), deliver.clone(), members.clone());
        let (access, survivors) = (access.clone(), survivors.clone());
        Box::pin(async move {
            for event in events {
                match event {
                    PeerEvent::Message {
                        from,
                        message: PeerMessage { body: Some(PeerBody::Published(published)), .. },
                    } => deliver(from, published),
                    PeerEvent::Message {
                        from,
                        message:
                            PeerMessage { group: survivors::GROUP, body: Some(PeerBody::Members(bytes)), .. },
                    } => drop(survivors.try_send((from, bytes))),
                    PeerEvent::Message {
                        from,
                        message: PeerMessage { body: Some(PeerBody::Members(bytes)), .. },
                    } => members.arrived(from, &bytes),
                    PeerEvent::Message {
                        from,
                        message: PeerMessage { body: Some(PeerBody::Question(bytes)), .. },
                    } => access(from, bytes),
                    PeerEvent::Message { from, message } => inbox.push_peer(from, message).await,
                    PeerEvent::Up(peer) => tracing::info!(%peer, "connected to peer"),
                    PeerEvent::Down(peer) => {
                        tracing::warn!(%peer, "lost the connection to peer");
                        inbox.push_input(Input::PeerDown(peer));
                    }
                    // Reported after the peer's last messages, which may have arrived after the other connection's
                    // end.
                    PeerEvent::Silent(peer) => inbox.push_input(Input::PeerDown(peer)),
                }
            }
        })
    })
}
