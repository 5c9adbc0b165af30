//! Derives the timeline's events from the core's events, and from samples of the node's state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use node::{META_NAME, Node, NodeEvent, SpaceLevel, catalog::ReshardStage};
use types::{GroupId, Members, NodeId, Now, Replica, Topology, topology::NodeState};

use super::{Event, Kind, Timeline};
use crate::{metrics::Metrics, peer::crosses_sides};

/// Time between two samples.
const SAMPLE_EVERY_MS: u64 = 100;
/// Shortest silence or pause that is recorded.
const SILENCE_MS_MIN: u64 = 1_000;
/// Shortest silence of a peer that has sent too few messages for a suspicion.
const UNSUSPECTED_SILENCE_MS_MIN: u64 = 5_000;
/// Time after which a link that is no longer slow is recorded, so that a link near the threshold has few events.
const LINK_OK_AFTER_MS: u64 = 30_000;

/// The last known state of a node, whose changes become events. Dropping it closes the timeline.
pub(crate) struct Recorder {
    timeline: Timeline,
    own: NodeId,
    tick_ms: u64,
    /// `None` while the node replays its log, whose changes an earlier run has recorded.
    last: Option<Sample>,
    keyspaces: BTreeMap<GroupId, String>,
    degraded: BTreeSet<GroupId>,
    peers: BTreeMap<NodeId, PeerSilence>,
    /// The round trip from which a link is slow.
    slow_link: Duration,
    /// The peers whose links are recorded as slow, and the monotonic time at which each link was last slow.
    slow_peers: BTreeMap<NodeId, u64>,
    /// A revision of the meta group, and its reshards by their keyspaces and IDs, each with whether it runs.
    reshards: (u64, BTreeMap<(String, u64), bool>),
}

struct Sample {
    now: Now,
    cluster_version: u32,
    topology: Arc<Topology>,
    without_leader: BTreeSet<GroupId>,
}

struct PeerSilence {
    /// Monotonic time at which the present silence began.
    since_ms: u64,
    is_recorded: bool,
}

impl Recorder {
    pub(crate) fn new(timeline: Timeline, own: NodeId, tick: Duration, slow_link: Duration) -> Recorder {
        Recorder {
            timeline,
            own,
            tick_ms: tick.as_millis() as u64,
            last: None,
            keyspaces: BTreeMap::from([(GroupId::META, META_NAME.to_owned())]),
            degraded: BTreeSet::new(),
            peers: BTreeMap::new(),
            slow_link,
            slow_peers: BTreeMap::new(),
            reshards: (0, BTreeMap::new()),
        }
    }

    /// Follows an event of the core.
    pub(crate) fn note(&mut self, wall_ms: u64, event: &NodeEvent) {
        let new = |kind, text: &str| Event::new(wall_ms, kind, text);
        let (group, event) = match event {
            NodeEvent::GroupStarted { group, keyspace } => {
                self.keyspaces.insert(*group, keyspace.clone());
                return;
            }
            NodeEvent::GroupStopped { group, keyspace } => {
                self.keyspaces.remove(group);
                if !self.degraded.remove(group) {
                    return;
                }
                (None, new(Kind::Restored, "deleted its degraded replica of").in_shard(keyspace, *group))
            }
            NodeEvent::Role { group, leader: Some(leader), .. } if *leader == self.own => {
                (Some(group), new(Kind::Elected, "was elected leader of"))
            }
            NodeEvent::Role { group, leader: Some(leader), .. } => {
                (Some(group), new(Kind::Follows, &format!("follows node {} in", leader.0)).about(*leader))
            }
            NodeEvent::Degraded { group, degraded: Some(_), .. } if self.degraded.insert(*group) => {
                (Some(group), new(Kind::Degraded, "serves without a majority in"))
            }
            NodeEvent::Degraded { group, degraded: None, .. } if self.degraded.remove(group) => {
                (Some(group), new(Kind::Restored, "is no longer degraded in"))
            }
            NodeEvent::Room { room, free_bytes } => {
                let (kind, text) = match room {
                    SpaceLevel::Everything => (Kind::DiskFree, "has disk space for puts again"),
                    SpaceLevel::Nothing => (Kind::DiskFull, "has a full disk, and rejects all writes"),
                    _ => (Kind::DiskFull, "has a nearly full disk, and rejects puts"),
                };
                (None, new(kind, &format!("{text} ({} MiB free)", free_bytes >> 20)))
            }
            NodeEvent::LogIsSlow { group, to, .. } => {
                let text = format!("has a slow log, and asks node {} to lead", to.0);
                (Some(group), new(Kind::SlowLog, &text).about(*to))
            }
            NodeEvent::FileDamaged { file, .. } => {
                match file.shard.as_ref().zip(storage::segments::parse_name(&file.name)) {
                    Some(((keyspace, _), (group, _))) => {
                        let text = format!("found damage in {} of", file.name);
                        (None, new(Kind::Damaged, &text).in_shard(keyspace, group))
                    }
                    None => (None, new(Kind::Damaged, &format!("found damage in {}", file.name))),
                }
            }
            NodeEvent::BlockRepaired { file, .. } => (
                None,
                new(Kind::Damaged, &format!("repaired a damaged block of {file} from another replica")),
            ),
            NodeEvent::ReplicasDiffer { group, .. } => {
                (Some(group), new(Kind::Damaged, "found replicas with different states in"))
            }
            NodeEvent::SnapshotInstalled { group, .. } => {
                (Some(group), new(Kind::Snapshot, "installed a snapshot of"))
            }
            NodeEvent::ReplicaAdded { group, .. } => {
                (Some(group), new(Kind::Moved, "began to copy a shard of"))
            }
            NodeEvent::ReplicaErased { group, keyspace, .. } => {
                (None, new(Kind::Moved, "erased its replica of a shard of").in_shard(keyspace, *group))
            }
            // A joint configuration is only a step towards the next members.
            NodeEvent::MembersChanged { group, members }
                if self.last.is_some() && members.outgoing.is_empty() =>
            {
                (Some(group), new(Kind::Moved, &describe_members(members)))
            }
            NodeEvent::Topology(topology) => {
                if let Some(last) = &mut self.last {
                    let before = std::mem::replace(&mut last.topology, topology.clone());
                    self.note_topology(wall_ms, &before, topology);
                }
                return;
            }
            _ => return,
        };
        let event = match group.map(|group| (*group, self.keyspaces.get(group))) {
            Some((group, Some(keyspace))) => event.in_shard(keyspace, group),
            Some((group, None)) => event.in_shard(&format!("group {}", group.0), group),
            None => event,
        };
        self.timeline.add_of(group.copied().as_slice(), event);
    }

    fn note_topology(&self, wall_ms: u64, before: &Topology, after: &Topology) {
        for node in BTreeSet::from_iter(before.node_ids().chain(after.node_ids())) {
            let change = describe_node(after, node);
            if change == describe_node(before, node) {
                continue;
            }
            let text = format!("learned that node {} {change}", node.0);
            self.timeline.add(Event::new(wall_ms, Kind::Membership, text).about(node));
        }
        if before.is_switching() != after.is_switching() {
            let step = if after.is_switching() { "begun" } else { "ended" };
            let text = format!("learned that the switch of the primary and the standby side has {step}");
            self.timeline.add(Event::new(wall_ms, Kind::Membership, text));
        }
        if before.is_moving != after.is_moving {
            let step = if after.is_moving { "begun" } else { "ended" };
            let text = format!("learned that the handover to the new set of nodes has {step}");
            self.timeline.add(Event::new(wall_ms, Kind::Moved, text));
        }
    }

    /// Records the changes for which the core has no event. Call it in each round, after the ticks.
    pub(crate) fn sample(&mut self, now: Now, node: &Node, metrics: &Metrics) {
        if self.last.as_ref().is_some_and(|last| now.mono_ms < last.now.mono_ms + SAMPLE_EVERY_MS) {
            return;
        }
        let now = node.corrected(now);
        self.sample_reshards(now, node);
        let (cluster_version, without_leader) = (node.cluster_version(), node.shards_without_leader(now));
        let Some(last) = &mut self.last else {
            let (topology, without_leader) = (node.topology().clone(), BTreeSet::new());
            self.last = Some(Sample { now, cluster_version, topology, without_leader });
            return;
        };
        let gap_ms = now.mono_ms - last.now.mono_ms;
        let was_paused = gap_ms >= SILENCE_MS_MIN + SAMPLE_EVERY_MS + self.tick_ms;
        if was_paused {
            let text = format!("was paused or overloaded for {}", seconds(gap_ms));
            let began = Event::new(now.wall_ms.saturating_sub(gap_ms), Kind::Paused, text);
            self.timeline.add(Event { last_ms: now.wall_ms, ..began });
        }
        if cluster_version > last.cluster_version {
            let text = format!("uses cluster version {cluster_version}");
            // A restart applies the upgrade again if its commit was not on disk.
            if !self.timeline.state().rings.events().any(|event| event.text == text) {
                self.timeline.add(Event::new(now.wall_ms, Kind::Upgraded, text));
            }
        }
        for (group, keyspace) in
            without_leader.iter().filter(|(group, _)| !last.without_leader.contains(group))
        {
            let event = Event::new(now.wall_ms, Kind::NoLeader, "finds no leader of");
            self.timeline.add_of(&[*group], event.in_shard(keyspace, *group));
        }
        let without_leader = without_leader.into_keys().collect();
        (last.now, last.cluster_version, last.without_leader) = (now, cluster_version, without_leader);
        // The messages that arrived during a pause may still be unread.
        if !was_paused {
            self.sample_peers(now, node);
            self.sample_links(now, &metrics.round_trips());
        }
    }

    fn sample_reshards(&mut self, now: Now, node: &Node) {
        if node.facts_revision() == self.reshards.0 {
            return;
        }
        let (_, before) = std::mem::replace(&mut self.reshards, (node.facts_revision(), BTreeMap::new()));
        for job in node.reshard_jobs() {
            let add = |at_ms: u64, what: &str, is_failure: bool| {
                let text = format!(
                    "learned of the {what} of a reshard from {} to {} shards in",
                    job.from_shards, job.settings.shards
                );
                let event = Event::new(at_ms, Kind::Reshard, text).in_shard(&job.keyspace, GroupId::META);
                self.timeline.add(Event { is_failure, ..event });
            };
            let (key, is_running) = ((job.keyspace.clone(), job.id), job.stage.is_running());
            // An earlier run of the node has recorded the reshards that the first sample finds.
            let was_running = before.get(&key).copied().or(self.last.is_none().then_some(is_running));
            if was_running.is_none() {
                add(job.started_ms.min(now.wall_ms), "start", false);
            }
            match job.stage {
                _ if was_running == Some(false) => {}
                ReshardStage::Done => add(now.wall_ms, "completion", false),
                ReshardStage::Cancelled => add(now.wall_ms, "cancellation", false),
                ReshardStage::Failed => add(now.wall_ms, "failure", true),
                _ => {}
            }
            self.reshards.1.insert(key, is_running);
        }
    }

    fn sample_links(&mut self, now: Now, round_trips: &BTreeMap<NodeId, Duration>) {
        let add = |kind, peer: NodeId, text: String| {
            self.timeline.add(Event { is_link: true, ..Event::new(now.wall_ms, kind, text).about(peer) });
        };
        for (&peer, took) in round_trips.iter().filter(|(_, took)| **took >= self.slow_link) {
            if self.slow_peers.insert(peer, now.mono_ms).is_none() {
                let took_ms = took.as_millis();
                add(
                    Kind::Paused,
                    peer,
                    format!("has a slow link to node {peer}: a round trip takes {took_ms} ms"),
                );
            }
        }
        self.slow_peers.retain(|peer, slow_ms| {
            // The link to a silent member has not recovered. A distant member has no round trip while its link is fine.
            let is_distant =
                self.last.as_ref().is_some_and(|last| crosses_sides(&last.topology, self.own, *peer));
            let is_silent = self.peers.contains_key(peer) && !round_trips.contains_key(peer) && !is_distant;
            let lasts = is_silent || now.mono_ms < *slow_ms + LINK_OK_AFTER_MS;
            if !lasts {
                add(Kind::Heard, *peer, format!("no longer has a slow link to node {peer}"));
            }
            lasts
        });
    }

    fn sample_peers(&mut self, now: Now, node: &Node) {
        let statuses = node.peers_heard(now);
        let add = |ago_ms: u64, kind, peer, text: String| {
            self.timeline.add(Event::new(now.wall_ms.saturating_sub(ago_ms), kind, text).about(peer));
        };
        self.peers.retain(|peer, silence| {
            let is_member = statuses.iter().any(|status| status.node == *peer);
            if !is_member && silence.is_recorded {
                add(0, Kind::Heard, *peer, format!("no longer waits for the removed node {}", peer.0));
            }
            is_member
        });
        for status in &statuses {
            let peer = status.node;
            let known =
                self.peers.entry(peer).or_insert(PeerSilence { since_ms: now.mono_ms, is_recorded: false });
            let lasted_ms = now.mono_ms - known.since_ms;
            let silent_ms = status.silent_ms.unwrap_or(lasted_ms);
            if known.is_recorded {
                if silent_ms >= SILENCE_MS_MIN {
                    continue;
                }
                add(
                    0,
                    Kind::Heard,
                    peer,
                    format!("hears node {} again after {}", peer.0, seconds(lasted_ms)),
                );
            }
            let limit_ms = if status.suspected { SILENCE_MS_MIN } else { UNSUSPECTED_SILENCE_MS_MIN };
            *known = PeerSilence {
                since_ms: now.mono_ms.saturating_sub(silent_ms),
                is_recorded: silent_ms >= limit_ms,
            };
            if known.is_recorded {
                let side = if node.topology().is_standby(peer) { "standby " } else { "" };
                add(silent_ms, Kind::Silent, peer, format!("does not hear {side}node {}", peer.0));
            }
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.timeline.close();
    }
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1_000.0)
}

fn describe_node(topology: &Topology, node: NodeId) -> &'static str {
    let Some(record) = topology.nodes.get(&node) else { return "is removed" };
    match record.state {
        NodeState::Learner if topology.is_standby(node) => "joins as a standby node",
        NodeState::Learner => "joins as a learner",
        NodeState::Data if topology.is_standby(node) => "is a standby node",
        NodeState::Data => "is a data node",
        NodeState::Active => "is a voter",
        NodeState::Leaving if record.is_demoted() => "hands over its vote, to become a standby node",
        NodeState::Leaving => "leaves",
        NodeState::Lost => "is declared lost",
    }
}

fn describe_members(members: &Members) -> String {
    let list =
        |replicas: &[Replica]| Vec::from_iter(replicas.iter().map(|one| one.node.0.to_string())).join(", ");
    match members.learners.is_empty() {
        true => format!("has the voters {} in", list(&members.voters)),
        false => format!(
            "has the voters {} and the learners {} in",
            list(&members.voters),
            list(&members.learners)
        ),
    }
}
