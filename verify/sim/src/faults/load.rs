//! Load of clients on a cluster, and internal activity of a cluster, as faults.

use scenario::Fault;
use types::NodeId;

use super::{End, steps::StepFaults};
use crate::{
    machine::network::LostDirection,
    world::{
        World,
        event::{Event, Recovery},
        plan::{MS, SECOND},
    },
};

/// Number of operations in a thousand that use the hot key.
const HOT_PER_MILLE: u64 = 900;
/// Ratio of a log file's size to the longest usual value. Some values are four times as long as a usual value.
const HUGE_PER_SEGMENT: u64 = 8;
/// Factor by which the store's jobs take longer during compaction under load.
const BUSY_JOBS: u64 = 10;
/// Factor by which clients pause less during compaction under load.
const BUSY_CLIENTS: u64 = 10;

/// Duration of the partition around a voter, and of the cut between the voter and the leader that it elected. The
/// other nodes can elect another leader meanwhile.
const CUT_AT_VOTE_US: u64 = 3 * SECOND;

/// The loads that are active, and crashes that wait for their moment.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// Clients that reach no node and will all retry at once.
    storm: Option<Vec<usize>>,
    /// Whether watching clients read nothing.
    pub(crate) unread: bool,
    /// Whether compaction under load is active.
    pub(crate) compacting: bool,
    /// Whether power is lost at the next snapshot.
    snapshot_crash: bool,
    /// Whether the next snapshot's links are cut.
    snapshot_cut: bool,
    /// The node that crashes once its vote has decided an election.
    voter_crash: Option<NodeId>,
    pub(crate) steps: StepFaults,
}

impl World {
    /// Starts a load. Returns whether it was possible.
    pub(super) fn harm_by_load(&mut self, kind: Fault, node: NodeId) -> bool {
        match kind {
            Fault::LeaderTransfer => {
                // A leader without free space transfers leadership; after that it gets free space again.
                let Some(leader) = self.any_leader() else { return false };
                let host = &mut self.hosts[leader.0 as usize];
                host.full = true;
                host.files.set_capacity(Some(host.files.used_bytes()));
                self.later(200 * MS, Recovery::Space(leader));
            }
            Fault::SnapshotCrash => {
                if std::mem::replace(&mut self.load.snapshot_crash, true) {
                    return false;
                }
                // A node that is away for a while needs a snapshot.
                self.end(node, End::Kill);
                self.start_later(node, SECOND);
            }
            Fault::SnapshotCut => {
                if std::mem::replace(&mut self.load.snapshot_cut, true) {
                    return false;
                }
                self.end(node, End::Kill);
                self.start_later(node, SECOND);
            }
            Fault::CompactionUnderLoad => {
                self.load.compacting = true;
                self.later(SECOND, Recovery::Calm(kind));
            }
            Fault::BetweenSteps => return !std::mem::replace(&mut self.load.steps.is_armed, true),
            Fault::HotKey => {
                self.clients.hot_key_per_mille = HOT_PER_MILLE;
                self.later(2 * SECOND, Recovery::Calm(kind));
            }
            Fault::HugeValue => {
                let longest = self.plan.limits.segment_bytes / HUGE_PER_SEGMENT;
                self.clients.value_bytes = longest.max(self.plan.value_bytes);
                self.later(SECOND, Recovery::Calm(kind));
            }
            Fault::SlowConsumer => {
                self.load.unread = true;
                self.later(3 * SECOND, Recovery::Calm(kind));
            }
            Fault::RetryStorm => {
                if self.load.storm.is_some() {
                    return false;
                }
                self.load.storm = Some(Vec::new());
                let nodes = (0..self.machines()).map(NodeId);
                let pairs =
                    nodes.flat_map(|node| (0..self.clients.count()).map(move |client| (client, node)));
                let cut: Vec<_> = pairs
                    .flat_map(|(c, n)| [(c, n, LostDirection::Requests), (c, n, LostDirection::Answers)])
                    .collect();
                for (client, node, lost) in &cut {
                    self.network.cut_off(*client, *node, *lost);
                }
                self.later(SECOND, Recovery::Storm(cut));
            }
            Fault::VoterCrash => {
                if self.load.voter_crash.is_some() {
                    return false;
                }
                // One node joins two sides, so neither side can elect a leader without that node's vote.
                let Some(voter) = self.bridge(CUT_AT_VOTE_US) else { return false };
                self.load.voter_crash = Some(voter);
                if let Some(leader) = self.any_leader() {
                    self.end_and_restart(leader, End::Kill);
                }
            }
            kind => unreachable!("{kind} is no load"),
        }
        true
    }

    /// Ends a load: its parameters have their planned values again.
    pub(super) fn calm(&mut self, kind: Fault) {
        match kind {
            Fault::CompactionUnderLoad => self.load.compacting = false,
            Fault::HotKey => self.clients.hot_key_per_mille = self.plan.hot_key_per_mille,
            Fault::HugeValue => self.clients.value_bytes = self.plan.value_bytes,
            Fault::SlowConsumer => self.load.unread = false,
            kind => unreachable!("{kind} does not pass by itself"),
        }
    }

    /// Ends all loads.
    pub(crate) fn calm_all(&mut self) {
        for kind in [Fault::CompactionUnderLoad, Fault::HotKey, Fault::HugeValue, Fault::SlowConsumer] {
            self.calm(kind);
        }
        self.load.snapshot_crash = false;
        self.load.snapshot_cut = false;
        self.load.voter_crash = None;
        self.load.steps = StepFaults::default();
        self.break_storm();
    }

    /// Lets all waiting clients retry at the same moment.
    pub(super) fn break_storm(&mut self) {
        let waiting = self.load.storm.take().unwrap_or_default();
        self.counts.add("retries_at_once", waiting.len() as u64);
        for client in waiting {
            self.queue.push(self.now_us, Event::Wake(client));
        }
    }

    /// Holds back a client's next operation if a retry storm is active. Returns whether it did.
    pub(crate) fn joins_storm(&mut self, client: usize) -> bool {
        let Some(waiting) = &mut self.load.storm else { return false };
        waiting.push(client);
        true
    }

    /// Returns the length of a client's pause under the present load.
    pub(crate) fn pause_us(&self, usual_us: u64) -> u64 {
        if self.load.compacting { usual_us / BUSY_CLIENTS } else { usual_us }
    }

    /// Returns the duration of a store job under the present load.
    pub(crate) fn job_us(&self) -> u64 {
        if self.load.compacting { self.plan.job_us * BUSY_JOBS } else { self.plan.job_us }
    }

    /// Injects the faults that wait for a snapshot: a cut link, or a loss of power at the sender, at the receiver,
    /// or during the installation.
    pub(crate) fn on_snapshot(&mut self, from: NodeId, to: NodeId) {
        if self.in_chaos() && std::mem::take(&mut self.load.snapshot_cut) {
            // By then a part of the snapshot has arrived and is acknowledged.
            self.later(2 * self.plan.network.latency_us, Recovery::Sever { from, to });
        }
        if !std::mem::take(&mut self.load.snapshot_crash) || !self.in_chaos() {
            return;
        }
        self.counts.add("power_lost_at_snapshot", 1);
        match self.dice.below(3) {
            0 => self.later(5 * MS, Recovery::LosePower(from)),
            1 => self.later(5 * MS, Recovery::LosePower(to)),
            _ => self.hosts[to.0 as usize].halt_in_install = Some(self.dice.below(40)),
        }
    }

    /// Cuts the links of a snapshot: either only the link to the receiver, or all links of the sender, so that the
    /// others elect another leader.
    pub(super) fn sever(&mut self, from: NodeId, to: NodeId) {
        if !self.in_chaos() {
            return;
        }
        self.counts.add("snapshots_cut", 1);
        let to = self.dice.chance(500).then_some(to);
        self.cut_apart(from, to, self.plan.lasting_us.unwrap_or(2 * SECOND));
    }

    /// Crashes the node that decided the election, before it hears from the new leader.
    pub(crate) fn on_elected(&mut self, leader: NodeId) {
        let voter = self.load.voter_crash.filter(|voter| *voter != leader && self.in_chaos());
        let Some(voter) = voter else { return };
        self.load.voter_crash = None;
        let end = if self.dice.chance(500) { End::Kill } else { End::Power };
        if self.end(voter, end) {
            self.counts.add("voters_crashed", 1);
            self.start_later(voter, 20 * MS);
            self.cut_apart(leader, Some(voter), CUT_AT_VOTE_US);
        }
    }
}
