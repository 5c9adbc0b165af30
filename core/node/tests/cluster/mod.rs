//! Nodes on in-memory disks, joined by queues: every output is carried out at once, time moves only
//! when a test says so.

pub mod nodes;
pub mod programs;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use keyspace::{Command, Expect, Query};
use node::{
    Fatal, Input, Lane, Lanes, LongJob, Node, NodeConfig, NodeEvent, Op, Output, Participation, Reply,
    Request, Timing, WatchEvent,
};
use storage::{Files, Identity, MemFiles, ShrinkResult, Store, StoreOptions, Wal, WalOptions};
use types::{ClusterId, GroupId, Limits, NodeId, Now, Problem, ReplicaId, Role, WriteBatch, versions};
use wire::{PeerBody, PeerMessage};

pub const CLUSTER: ClusterId = ClusterId([7; 16]);

pub type Answer = Result<Reply, Problem>;

pub struct Machine {
    pub node: Node,
    pub wal: Wal,
    pub files: MemFiles,
    /// Answers by token.
    pub answers: BTreeMap<u64, Answer>,
    /// Events that watches received, by token.
    pub watched: BTreeMap<u64, Vec<WatchEvent>>,
    pub disconnected: Vec<String>,
    /// Indexes from which the log must keep entries, as the node last reported them.
    pub retained: BTreeMap<GroupId, u64>,
    /// Batches that a slow disk has not written yet, while [`Cluster::slow`] has the node.
    unwritten: Vec<WriteBatch>,
    /// Jobs that have not ended, while [`Cluster::busy`] has the node.
    pub long_jobs: Vec<LongJob>,
    /// A checkpoint that takes [`Cluster::checkpoint_ms`], and the time of its end.
    checkpoint: Option<(storage::CheckpointDone, u64)>,
}

/// Number of lanes in a cluster with [`SequentialLanes`].
const LANES: usize = 3;

/// Runs one lane after the other.
pub struct SequentialLanes {
    /// Whether the last lane runs first.
    pub backwards: bool,
    /// Number of entries that the lanes have applied.
    pub entries: u64,
}

impl Lanes for SequentialLanes {
    fn is_worth(&mut self, work: &[usize]) -> bool {
        work.iter().any(|work| *work > 0)
    }

    fn run(&mut self, mut lanes: Vec<Lane>) -> Vec<Lane> {
        if self.backwards {
            lanes.reverse();
        }
        self.entries += lanes.iter_mut().map(Lane::run).sum::<u64>();
        lanes
    }
}

pub struct Cluster {
    pub machines: BTreeMap<NodeId, Machine>,
    pub now: Now,
    /// Lead of each node's wall clock over `now`, in milliseconds; 0 for nodes that are not listed.
    pub ahead_ms: BTreeMap<NodeId, u64>,
    /// Pairs (from, to) whose messages vanish.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Nodes whose incoming messages stay in the network.
    pub delayed: BTreeSet<NodeId>,
    /// Every message is delivered this many times.
    pub copies: usize,
    /// Every message but consensus and heartbeats, including those that vanished.
    pub sent: Vec<(NodeId, NodeId, PeerMessage)>,
    /// Whether chunks of snapshots vanish.
    pub catch_snapshots: bool,
    /// Whether installations of snapshots never end.
    pub stall_installs: bool,
    /// Time that a node's checkpoints take.
    pub checkpoint_ms: BTreeMap<NodeId, u64>,
    /// Whether comparisons of replicas vanish.
    pub catch_comparisons: bool,
    /// A group whose messages vanish.
    pub mute: Option<GroupId>,
    /// A node, and a group whose messages to that node vanish.
    pub deaf: Option<(NodeId, GroupId)>,
    /// Nodes whose log is paused.
    pub slow: BTreeSet<NodeId>,
    /// Nodes whose long jobs do not end.
    pub busy: BTreeSet<NodeId>,
    /// Sync time that each node's log reports, in microseconds; 100 for nodes that are not listed.
    pub sync_us: BTreeMap<NodeId, u64>,
    /// Nodes whose disk has no room for checkpoints.
    pub full: BTreeSet<NodeId>,
    /// Leadership transfers because of a slow log: time, old leader and group.
    pub slow_hand_overs: Vec<(u64, NodeId, GroupId)>,
    /// The newest cluster version that each node knows from its next start on. Nodes that are not listed know all
    /// versions.
    pub knows: BTreeMap<NodeId, u32>,
    /// For how long all nodes have to run a newer version until it is finalized.
    pub finalize_after_s: u64,
    /// Results of requests to shorten a state file, with their nodes.
    pub shrunk: Vec<(NodeId, ShrinkResult)>,
    /// Whether a node has reported a leaderless value that is too long to replicate.
    pub saw_too_long: bool,
    /// Number of times that a node has reported replicas that differ.
    pub differences: usize,
    /// The lanes of all nodes.
    pub lanes: Option<SequentialLanes>,
    /// Numbers of voters that any group has had after a change of its members.
    pub voter_counts: BTreeSet<usize>,
    limits: Limits,
    /// All nodes that have ever run.
    members: Vec<NodeId>,
    founders: Vec<NodeId>,
    /// The replica IDs of the nodes that do not have a founder's ID.
    replicas: BTreeMap<NodeId, ReplicaId>,
    applicants: BTreeMap<NodeId, nodes::Applicant>,
    network: VecDeque<(NodeId, NodeId, PeerMessage)>,
    last_token: u64,
    boots: u64,
    #[cfg(feature = "planted")]
    planted: Option<types::Planted>,
}

impl Cluster {
    pub fn new(size: u64, limits: Limits) -> Cluster {
        let mut cluster = Cluster::unborn(size, limits);
        cluster.begin();
        cluster
    }

    /// A cluster whose nodes run a release that knows no cluster version above this one.
    pub fn knowing(version: u32, size: u64, limits: Limits) -> Cluster {
        let mut cluster = Cluster::unborn(size, limits);
        cluster.knows = cluster.members.iter().map(|node| (*node, version)).collect();
        cluster.begin();
        cluster
    }

    /// A cluster whose nodes all have this bug.
    #[cfg(feature = "planted")]
    pub fn planted(size: u64, limits: Limits, bug: types::Planted) -> Cluster {
        let mut cluster = Cluster::unborn(size, limits);
        cluster.planted = Some(bug);
        cluster.begin();
        cluster
    }

    /// Restarts all nodes with several lanes.
    pub fn with_lanes(mut self, backwards: bool) -> Cluster {
        self.lanes = Some(SequentialLanes { backwards, entries: 0 });
        for node in self.members.clone() {
            let files = self.kill(node);
            self.boot(node, files);
        }
        self
    }

    fn begin(&mut self) {
        for node in self.members.clone() {
            self.boot(node, MemFiles::new());
        }
    }

    fn unborn(size: u64, limits: Limits) -> Cluster {
        let members: Vec<NodeId> = (0..size).map(NodeId).collect();
        Cluster {
            machines: BTreeMap::new(),
            now: Now { mono_ms: 1_000, wall_ms: 1_700_000_000_000 },
            ahead_ms: BTreeMap::new(),
            cut: BTreeSet::new(),
            delayed: BTreeSet::new(),
            copies: 1,
            sent: Vec::new(),
            catch_snapshots: false,
            stall_installs: false,
            checkpoint_ms: BTreeMap::new(),
            catch_comparisons: false,
            mute: None,
            deaf: None,
            slow: BTreeSet::new(),
            busy: BTreeSet::new(),
            sync_us: BTreeMap::new(),
            full: BTreeSet::new(),
            slow_hand_overs: Vec::new(),
            knows: BTreeMap::new(),
            finalize_after_s: versions::FINALIZE_AFTER_S,
            shrunk: Vec::new(),
            saw_too_long: false,
            differences: 0,
            lanes: None,
            voter_counts: BTreeSet::new(),
            limits,
            founders: members.clone(),
            members,
            replicas: BTreeMap::new(),
            applicants: BTreeMap::new(),
            network: VecDeque::new(),
            last_token: 0,
            boots: 0,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// Recovers a node from a disk.
    pub fn recover(&mut self, id: NodeId, files: &MemFiles) -> Result<(Node, Wal), Fatal> {
        self.boots += 1;
        let disk: Arc<dyn Files> = Arc::new(files.clone());
        let identity = Identity { cluster: CLUSTER, node: id };
        // Filling segments of the default size with zeros would take half of the time of these tests.
        let is_default = self.limits.segment_bytes == Limits::default().segment_bytes;
        let segment_bytes = if is_default { 2 << 20 } else { self.limits.segment_bytes };
        let options = WalOptions {
            segment_bytes,
            entry_reserve_bytes: segment_bytes / 8,
            boot_nonce: self.boots,
            #[cfg(feature = "planted")]
            planted: None,
        };
        let (wal, recovered) = Wal::open(disk.clone(), &identity, options).expect("the log opens");
        let store = Store::open(disk, StoreOptions { cache_bytes: 1 << 20 }).expect("the store opens");
        let replica = self.replicas.get(&id).copied().unwrap_or(ReplicaId::of_founder(id));
        let config = NodeConfig {
            cluster: CLUSTER,
            node: id,
            replica,
            founders: if replica == ReplicaId::UNADMITTED { Vec::new() } else { self.founders.clone() },
            keyspaces: vec!["default".into()],
            timing: Timing::default(),
            limits: self.limits,
            lanes: if self.lanes.is_some() { LANES } else { 1 },
            newest_version: self.knows.get(&id).copied().unwrap_or(versions::NEWEST),
            finalize_after_s: self.finalize_after_s,
            repair_after_s: types::timing::REPAIR_AFTER_S,
            zones: BTreeMap::new(),
            seed: 1_000 * self.boots + id.0,
            scripts: Some(node::ScriptsFactory::new(|_| Box::new(programs::SlowScripts::default()))),
            #[cfg(feature = "planted")]
            planted: self.planted,
        };
        Node::recover(self.now, config, recovered, store).map(|node| (node, wal))
    }

    pub fn boot(&mut self, id: NodeId, files: MemFiles) {
        let (node, wal) = self.recover(id, &files).expect("the node recovers");
        let machine = Machine {
            node,
            wal,
            files,
            answers: BTreeMap::new(),
            watched: BTreeMap::new(),
            disconnected: Vec::new(),
            retained: BTreeMap::new(),
            unwritten: Vec::new(),
            long_jobs: Vec::new(),
            checkpoint: None,
        };
        self.machines.insert(id, machine);
        if self.applicants.contains_key(&id) {
            self.hand_input(id, Input::Standing(Participation::Waiting));
        }
        self.settle();
    }

    /// Ends the process. Its unsynced data is lost.
    pub fn kill(&mut self, id: NodeId) -> MemFiles {
        let machine = self.machines.remove(&id).expect("it runs");
        for other in self.machines.values_mut() {
            other.node.handle(self.now, Input::PeerDown(id)).expect("no node fails");
        }
        self.network.retain(|(from, to, _)| *from != id && *to != id);
        machine.files
    }

    /// The readings of a node's clocks.
    pub fn now_at(&self, node: NodeId) -> Now {
        Now { wall_ms: self.now.wall_ms + self.ahead_ms.get(&node).unwrap_or(&0), ..self.now }
    }

    /// Lets time pass, tick by tick.
    pub fn run_ms(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds / 20 {
            self.now.mono_ms += 20;
            self.now.wall_ms += 20;
            self.exchange_hellos();
            for id in self.members.clone() {
                let now = self.now_at(id);
                let Some(machine) = self.machines.get_mut(&id) else { continue };
                machine.node.handle(now, Input::Tick).expect("no node fails");
            }
            self.settle();
        }
    }

    /// Carries out everything until nothing is left to do at this instant.
    pub fn settle(&mut self) {
        loop {
            let ids: Vec<NodeId> = self.machines.keys().copied().collect();
            let mut worked = false;
            for id in ids {
                worked |= self.poll(id);
            }
            worked |= self.deliver();
            if !worked {
                return;
            }
        }
    }

    /// Hands the messages in the network to their nodes, and does not poll yet. Returns whether there were any.
    pub fn deliver(&mut self) -> bool {
        let mut worked = false;
        for (from, to, message) in std::mem::take(&mut self.network) {
            let now = self.now_at(to);
            if self.delayed.contains(&to) {
                self.network.push_back((from, to, message));
            } else if let Some(machine) = self.machines.get_mut(&to) {
                machine.node.handle(now, Input::Peer { from, message }).expect("no node fails");
                worked = true;
            }
        }
        worked
    }

    /// Polls one node once, and carries out its outputs. Returns whether there were any.
    pub fn poll(&mut self, id: NodeId) -> bool {
        let now = self.now_at(id);
        let machine = self.machines.get_mut(&id).expect("its id was listed");
        let mut outputs = Vec::new();
        let mut unwritten = std::mem::take(&mut machine.unwritten);
        if !self.slow.contains(&id) {
            outputs.extend(unwritten.drain(..).map(Output::Write));
        }
        machine.unwritten = unwritten;
        if !self.busy.contains(&id) {
            outputs.extend(machine.long_jobs.drain(..).map(Output::LongJob));
        }
        if let Some((done, _)) = machine.checkpoint.take_if(|(_, end_ms)| *end_ms <= now.mono_ms) {
            machine.node.handle(now, Input::CheckpointDone(Some(done))).expect("no node fails");
        }
        let lanes = self.lanes.as_mut().map(|lanes| lanes as &mut dyn Lanes);
        machine.node.poll_on(now, lanes, &mut outputs).expect("no node fails");
        let worked = !outputs.is_empty();
        for output in outputs {
            let output = match output {
                Output::SendBlock(response) => {
                    let (to, message) = response.load();
                    Output::Send { to, message }
                }
                output => output,
            };
            if let Output::Send { to, message } = &output
                && !matches!(message.body, Some(PeerBody::Raft(_) | PeerBody::NodeHeartbeat(_)))
            {
                self.sent.push((id, *to, message.clone()));
            }
            match output {
                Output::Send {
                    message: PeerMessage { body: Some(PeerBody::SnapshotChunk(_)), .. }, ..
                } if self.catch_snapshots => {}
                Output::Send { message: PeerMessage { body: Some(PeerBody::Compare(_)), .. }, .. }
                    if self.catch_comparisons => {}
                Output::Send { message, .. } if wire::frame::message_bytes(&message).is_err() => {}
                Output::Send { message, .. } if Some(GroupId(message.group)) == self.mute => {}
                // Responses to forwarded requests name the meta group, whichever group they are from.
                Output::Send { to, message }
                    if Some((to, GroupId(message.group))) == self.deaf
                        && !matches!(message.body, Some(PeerBody::ForwardReply(_))) => {}
                Output::Send { .. } if self.applicants.contains_key(&id) => {}
                Output::Send { to, message } if !self.cut.contains(&(id, to)) => {
                    for _ in 0..self.copies {
                        self.network.push_back((id, to, message.clone()));
                    }
                }
                Output::Send { .. } => {}
                Output::SendBlock(_) => unreachable!("the block was loaded"),
                Output::Write(batch) if self.slow.contains(&id) => machine.unwritten.push(batch),
                Output::Write(batch) => {
                    let seq = batch.seq;
                    machine.wal.append(&[batch]).expect("the log takes it");
                    let took_us = self.sync_us.get(&id).copied().unwrap_or(100);
                    machine.node.handle(now, Input::Written { seq, took_us }).expect("no node fails");
                }
                Output::Checkpoint(_) if self.full.contains(&id) => {
                    machine.node.handle(self.now, Input::CheckpointDone(None)).expect("no node fails");
                }
                Output::Checkpoint(job) if self.checkpoint_ms.contains_key(&id) => {
                    machine.checkpoint =
                        Some((job.run().expect("it is written"), now.mono_ms + self.checkpoint_ms[&id]));
                }
                Output::Checkpoint(job) => {
                    let done = job.run().expect("the checkpoint is written");
                    machine.node.handle(self.now, Input::CheckpointDone(Some(done))).expect("no node fails");
                }
                Output::Install(_) if self.stall_installs => {}
                Output::Install(job) => {
                    let done = job.run().expect("the snapshot is installed");
                    machine.node.handle(self.now, Input::InstallDone(done)).expect("no node fails");
                }
                Output::Reclaim(job) => {
                    let done = job.run().expect("the rows are removed");
                    machine.node.handle(self.now, Input::ReclaimDone(Some(done))).expect("no node fails");
                }
                Output::Shrink(job) => {
                    let done = job.run().expect("the file is read and copied");
                    machine.node.handle(self.now, Input::ShrinkDone(done)).expect("no node fails");
                }
                Output::LongJob(job) if self.busy.contains(&id) => machine.long_jobs.push(job),
                Output::LongJob(job) => {
                    machine.node.handle(now, Input::LongJobDone(job.run())).expect("no node fails")
                }
                Output::Retain(needed) => {
                    machine.wal.retain(&needed).expect("the log frees segments");
                    machine.retained = needed;
                }
                Output::Span(_) => unreachable!("no request is traced"),
                Output::Reply { token, result, .. } => {
                    assert!(machine.answers.insert(token, result).is_none(), "one answer per request");
                }
                Output::Watch { token, event } => machine.watched.entry(token).or_default().push(event),
                Output::Disconnect { reason, .. } => machine.disconnected.push(reason),
                Output::Event(NodeEvent::LogIsSlow { group, .. }) => {
                    self.slow_hand_overs.push((self.now.mono_ms, id, group));
                }
                Output::Event(NodeEvent::Shrunk { asked: true, shrunk }) => self.shrunk.push((id, shrunk)),
                Output::Event(NodeEvent::ValueTooLong { .. }) => self.saw_too_long = true,
                Output::Event(NodeEvent::ReplicasDiffer { .. }) => self.differences += 1,
                Output::Event(NodeEvent::MembersChanged { members, .. }) => {
                    self.voter_counts.insert(members.voters.len());
                }
                Output::Event(_) => {}
            }
        }
        worked
    }

    pub fn leader(&self) -> Option<NodeId> {
        let group = self.machines.values().find_map(|machine| machine.node.keyspace_group("default").ok())?;
        let leads =
            |machine: &&Machine| machine.node.raft(group).is_some_and(|raft| raft.role() == Role::Leader);
        self.machines.values().filter(leads).map(|machine| machine.node.status(self.now).node).next_back()
    }

    /// Lets time pass until there is a leader.
    pub fn elect(&mut self) -> NodeId {
        for _ in 0..500 {
            self.run_ms(20);
            if let Some(leader) = self.leader() {
                self.run_ms(200);
                return leader;
            }
        }
        panic!("no leader within 10 s");
    }

    pub fn group(&self) -> GroupId {
        self.machines.values().next().expect("a node runs").node.keyspace_group("default").expect("it exists")
    }

    /// Hands a request to a node; its answer appears under the token.
    pub fn ask(&mut self, at: NodeId, op: Op, timeout_ms: u64) -> u64 {
        self.ask_keyspace(at, "default", op, timeout_ms)
    }

    pub fn ask_keyspace(&mut self, at: NodeId, keyspace: &str, op: Op, timeout_ms: u64) -> u64 {
        self.ask_request(at, Request::new(keyspace, op), timeout_ms)
    }

    pub fn ask_request(&mut self, at: NodeId, request: Request, timeout_ms: u64) -> u64 {
        self.last_token += 1;
        let token = self.last_token;
        let (now, deadline_ms) = (self.now_at(at), self.now.mono_ms + timeout_ms);
        let machine = self.machines.get_mut(&at).expect("it runs");
        machine.node.handle(now, Input::Client { token, request, deadline_ms }).expect("no node fails");
        self.settle();
        token
    }

    /// Hands a message to a node, as if it came from the network, and does not poll yet.
    pub fn inject(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        let machine = self.machines.get_mut(&to).expect("it runs");
        machine.node.handle(self.now, Input::Peer { from, message }).expect("no node fails");
    }

    /// Cuts a node off, both ways.
    pub fn isolate(&mut self, node: NodeId) {
        for other in self.members.iter().filter(|other| **other != node) {
            self.cut.extend([(node, *other), (*other, node)]);
        }
    }

    /// Notifies a node that its disk is full, or that it has room again.
    pub fn log_space(&mut self, at: NodeId, has_room: bool) {
        self.disk_free(at, if has_room { 1 << 40 } else { 0 });
    }

    /// Notifies a node of its disk's free space.
    pub fn disk_free(&mut self, at: NodeId, free_bytes: u64) {
        let machine = self.machines.get_mut(&at).expect("it runs");
        let input = Input::Space { free_bytes, capacity_bytes: 1 << 40, log_is_full: false };
        machine.node.handle(self.now, input).expect("no node fails");
        self.settle();
    }

    pub fn answer(&self, at: NodeId, token: u64) -> Option<&Answer> {
        self.machines[&at].answers.get(&token)
    }

    /// Asks and waits, at most the time that the request may take.
    pub fn call(&mut self, at: NodeId, op: Op) -> Answer {
        let token = self.ask(at, op, 5_000);
        for _ in 0..251 {
            if let Some(answer) = self.answer(at, token) {
                return answer.clone();
            }
            self.run_ms(20);
        }
        panic!("no answer by the deadline");
    }
}

pub fn put(key: &str, value: &str) -> Op {
    Op::Command(Command::Put { key: key.into(), value: value.into(), expect: Expect::Anything, lease: None })
}

pub fn get(key: &str) -> Op {
    Op::Query(Query::Get { key: key.into() })
}
