//! `sleep_delays_nothing`: a replica that has slept notices a failure within the longest election timeout.
//!
//! A follower must give up its leader that long after the last message which that node sent as the leader. A leader
//! must step down that long after it last heard a quorum. Elections and refusals begin with these two events. The
//! checker counts each node's ticks, and does not read the leader lists.

use std::collections::BTreeMap;

use node::{Input, Node};
use types::{GroupId, NodeId, Now, Timing, limits::VOTE_REFUSAL_MS};
use wire::{PeerBody, PeerMessage};

use crate::world::failure::Violation;

/// Ticks by which a replica may exceed the timeout.
const LATE_TICKS: u64 = 2;

/// Checks the timeouts of replicas that have slept.
#[derive(Debug, Default)]
pub struct SleepTimeouts {
    /// By node and number of its start.
    processes: BTreeMap<(NodeId, u64), ObservedProcess>,
    /// The number of the start behind the random number in a node's heartbeats.
    starts: BTreeMap<(NodeId, u64), u64>,
    /// By group and term: the number of the leader's start, and its clock at its first tick after the leadership.
    leaderships: BTreeMap<(GroupId, u64), (u64, u64)>,
}

#[derive(Debug, Default)]
struct ObservedProcess {
    ticks: u64,
    /// The tick of each peer's last message.
    heard: BTreeMap<NodeId, u64>,
    /// The sender, its start and its clock for each heartbeat since the last tick.
    heartbeats: Vec<(NodeId, u64, u64)>,
    /// The groups and terms that the node led at its last tick.
    led: Vec<(GroupId, u64)>,
    sleepers: BTreeMap<GroupId, Sleeper>,
}

/// A replica that has slept, while its leader, term and log stay the same.
#[derive(Debug)]
struct Sleeper {
    state: (NodeId, u64, u64),
    /// The tick of the leader's last message.
    heard: u64,
}

impl SleepTimeouts {
    /// Follows a message that a node sends in one of its starts.
    pub fn on_send(&mut self, (node, start): (NodeId, u64), message: &PeerMessage) {
        if let Some(PeerBody::NodeHeartbeat(heartbeat)) = &message.body {
            self.starts.insert((node, heartbeat.boot), start);
        }
    }

    /// Follows the arrival of a peer's message.
    pub fn on_input(&mut self, at: (NodeId, u64), input: &Input) {
        let Input::Peer { from, message } = input else { return };
        let process = self.processes.entry(at).or_default();
        process.heard.insert(*from, process.ticks);
        if let Some(PeerBody::NodeHeartbeat(heartbeat)) = &message.body {
            let start = self.starts.get(&(*from, heartbeat.boot));
            process.heartbeats.extend(start.map(|start| (*from, *start, heartbeat.mono_ms)));
        } else if let Some(PeerBody::Raft(raft)) = &message.body
            && let Some(sleeper) = process.sleepers.get_mut(&GroupId(message.group))
            && (sleeper.state.0, sleeper.state.1) == (*from, raft.term)
        {
            sleeper.heard = process.ticks;
        }
    }

    /// Checks a node's replicas after a tick.
    ///
    /// # Errors
    /// If a replica still believes in its leader, or in its own leadership.
    pub fn after_tick(
        &mut self,
        (id, start): (NodeId, u64),
        now: Now,
        node: &Node,
        timing: &Timing,
    ) -> Result<(), Violation> {
        let process = self.processes.entry((id, start)).or_default();
        let heartbeats = std::mem::take(&mut process.heartbeats);
        let mut before = std::mem::take(&mut process.sleepers);
        self.leaderships.extend(process.led.drain(..).map(|led| (led, (start, now.mono_ms))));
        process.ticks += 1;
        let (ticks, limit) =
            (process.ticks, timing.election_max_ms().max(VOTE_REFUSAL_MS) / timing.tick_ms + LATE_TICKS);
        for group in node.groups() {
            let Some((raft, leader)) = node.raft(group).and_then(|raft| Some((raft, raft.leader()?))) else {
                continue;
            };
            let (term, state) = (raft.term(), (leader, raft.term(), raft.last_index()));
            if leader == id {
                process.led.push((group, term));
                self.leaderships.insert((group, term), (start, u64::MAX));
            }
            let known = before.remove(&group).filter(|known| known.state == state && raft.is_settled());
            let Some(mut sleeper) =
                known.or(node.is_asleep(group).then_some(Sleeper { state, heard: ticks }))
            else {
                continue;
            };
            let (led_in, ended_ms) = self.leaderships.get(&(group, term)).copied().unwrap_or_default();
            if heartbeats
                .iter()
                .any(|&(from, sent_in, sent_ms)| (from, sent_in) == (leader, led_in) && sent_ms <= ended_ms)
            {
                sleeper.heard = ticks - 1;
            }
            let is_heard =
                |peer| peer == id || process.heard.get(&peer).is_some_and(|heard| ticks <= heard + limit);
            let is_late = if leader == id {
                !raft.members().is_quorum(is_heard)
            } else {
                ticks > sleeper.heard + limit
            };
            // A replica that is rebuilt leaves the campaign to others.
            if is_late && !node.status(now).groups.iter().any(|at| at.group == group && at.rebuilding) {
                let message = format!(
                    "group {group}: node {id} has slept, and still takes node {leader} for the leader of term {term} \
                     after {limit} ticks without a sign of that"
                );
                return Err(Violation::liveness("sleep_delays_nothing", message));
            }
            process.sleepers.insert(group, sleeper);
        }
        Ok(())
    }
}
