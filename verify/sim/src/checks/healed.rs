//! Checks after the faults: the healed cluster must make progress. Every keyspace accepts a write and serves a read
//! through every node, all replicas converge to one state, and the last reads complete the history.

use std::collections::BTreeMap;

use node::lost_writes::{LostItem, LostWrite};
use storage::StoreError;
use types::{GroupId, shard::split_successor, versions};

use crate::{
    checks::{
        invariants::CheckOutcome,
        placement::{is_holder, raft_groups},
    },
    clients::{Task, TaskOp, shared, transactions::TOGETHER},
    world::{
        World,
        event::Event,
        failure::Violation,
        plan::{CONFIGURED, KEYSPACES, MS, PLAIN, SHARDED},
    },
};

const LOOK_EVERY_US: u64 = 50 * MS;
/// Longest pause of a client from the probes on. Slow clients would miss the deadlines of the stages by themselves.
const FINALE_THINK_US_MAX: u64 = 40 * MS;
/// The shortest distance between regions that a world can draw.
const FINALE_DISTANCE_US_MAX: u64 = 2_000;

/// Stage of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Faults are injected.
    Chaos,
    /// Operators complete their changes of the cluster's nodes.
    Moving {
        /// Virtual time at which the stage must be over, in microseconds.
        by_us: u64,
    },
    /// The cluster has lost several disks at once; see [`crate::checks::rescue`].
    Rescued,
    /// Clients write and read through every node.
    Probing {
        /// Virtual time at which the stage must be over, in microseconds.
        by_us: u64,
    },
    /// Replicas catch up.
    Settling {
        /// Virtual time at which the stage must be over, in microseconds.
        by_us: u64,
    },
    /// Clients read every key once more.
    Reading {
        /// Virtual time at which the stage must be over, in microseconds.
        by_us: u64,
    },
    /// The run is over.
    Done,
}

impl World {
    pub(crate) fn begin_finale(&mut self) {
        let left = self.remaining_nodes();
        self.paxos_clients.begin_last(&left);
        self.leaderless_clients.begin_last(&left);
        for node in left.into_iter().filter(|_| self.plan.has_usual_keyspaces()) {
            for keyspace in CONFIGURED..KEYSPACES.len() {
                let (key, errand) = (String::new(), TaskOp::Create);
                self.clients.tasks.push_front(Task { node, keyspace, key, errand });
            }
            for keyspace in 0..PLAIN {
                for errand in [TaskOp::Write, TaskOp::Read] {
                    let key = format!("probe{node}");
                    self.clients.tasks.push_back(Task { node, keyspace, key, errand });
                }
            }
        }
        self.plan.think_us = self.plan.think_us.min(FINALE_THINK_US_MAX);
        // The clients' own pauses between the probes are no delay of the cluster.
        let pauses_us = self.clients.tasks.len() as u64 * self.plan.think_us / self.plan.clients.max(1);
        self.stage = Stage::Probing { by_us: self.now_us + self.plan.progress_us + pauses_us };
        self.queue.push(self.now_us + LOOK_EVERY_US, Event::Converge);
    }

    pub(crate) fn on_converge(&mut self) -> Result<(), Violation> {
        // The swarm's last audits send hundreds of requests in sequence. Their ways between the regions are no delay of
        // the cluster, so these ways become short when half of the time is over.
        if let Stage::Probing { by_us } = self.stage
            && self.plan.swarm.is_some()
            && self.now_us + self.plan.progress_us / 2 > by_us
        {
            self.network.limit_distance(FINALE_DISTANCE_US_MAX);
        }
        let busy = self.clients.all_waiting().next().is_some()
            || !self.clients.tasks.is_empty()
            || self.clients.any_keyed()
            || self.clients.tallies.any_open()
            || self.paxos_clients.are_busy()
            || self.leaderless_clients.are_busy()
            || self.increment_clients.are_busy()
            || self.degraders.are_busy(self.now_us)
            || self.streams.are_busy()
            || self.procedures.are_busy()
            || self.prober.is_busy
            || self.awaits_outcomes()
            || !self.copies_agree();
        let (by_us, missing) = match self.stage {
            Stage::Probing { by_us } if busy => (by_us, self.open_tasks()),
            Stage::Probing { by_us } => {
                self.stage = Stage::Settling { by_us };
                (by_us, String::new())
            }
            Stage::Settling { by_us }
                if let left @ 1.. = self.oracle.effects.leases(|group| self.runs(group)) =>
            {
                if self.now_us > by_us {
                    let message = format!("{left} leases that nobody renews have not ended");
                    Err(Violation::liveness("dead_leases_end", message)).unless_left_out()?;
                    self.begin_reading(by_us);
                }
                (by_us, String::new())
            }
            Stage::Settling { by_us } if self.awaits_placer(by_us)? => (by_us, String::new()),
            Stage::Settling { by_us } => match self.all_settled() {
                // A stalled disk can make a provisional write durable after the previous stage has ended.
                Ok(()) if self.awaits_outcomes() => (by_us, "a provisional write has no outcome".into()),
                Ok(()) => {
                    self.check_outcomes()?;
                    self.begin_reading(by_us);
                    (by_us, String::new())
                }
                Err(difference) => (by_us, difference),
            },
            Stage::Reading { by_us } if busy => (by_us, self.open_tasks()),
            Stage::Reading { .. } => {
                self.stage = Stage::Done;
                self.oracle.catalog.check_healed(&self.hosts).unless_left_out()?;
                self.check_lost().unless_left_out()?;
                self.check_assigned().unless_left_out()?;
                return self.scrub().unless_left_out();
            }
            Stage::Chaos | Stage::Moving { .. } | Stage::Rescued | Stage::Done => return Ok(()),
        };
        if self.now_us > by_us {
            let stage = self.stage;
            let message = format!("{stage:?}: {missing}");
            Err(Violation::liveness("healed_cluster_comes_together", message)).unless_left_out()?;
            // The stage will never end, and nothing else is left to check.
            self.stage = Stage::Done;
            return Ok(());
        }
        self.queue.push(self.now_us + LOOK_EVERY_US, Event::Converge);
        Ok(())
    }

    fn runs(&self, group: GroupId) -> bool {
        self.hosts
            .iter()
            .filter_map(|host| host.process.as_ref())
            .any(|process| process.node.raft(group).is_some())
    }

    fn begin_reading(&mut self, by_us: u64) {
        self.stage = Stage::Reading { by_us };
        self.clients.tallies.begin_last_reads();
        self.degraders.begin_last_reads(&self.hosts);
        for keyspace in (0..PLAIN).filter(|_| self.plan.has_usual_keyspaces()) {
            let probes = (0..self.machines()).map(|node| format!("probe{node}"));
            let single = |key: &String| keyspace != SHARDED || key != TOGETHER;
            for key in self.clients.keys().into_iter().filter(single).chain(probes) {
                let left = self.remaining_nodes();
                let node = self.dice.pick(&left);
                self.clients.tasks.push_back(Task { node, keyspace, key, errand: TaskOp::Read });
            }
        }
    }

    fn check_lost(&mut self) -> Result<(), Violation> {
        let Some(process) = self.hosts.iter().find_map(|host| host.process.as_ref()) else { return Ok(()) };
        let listed = process
            .node
            .known_lost()
            .map_err(|reason| Violation::safety("lost_writes_are_listed", format!("no list: {reason}")))?;
        let living = raft_groups(&process.node);
        self.early.check_list(&self.oracle, &self.hosts, &listed, &living)?;
        self.counts.add("early_writes_lost", self.early.lost);
        self.counts.add("early_writes_forgotten", self.early.forgotten);
        self.counts.add("early_writes_listed", self.early.listed);
        Ok(())
    }

    fn open_tasks(&self) -> String {
        let waiting = self
            .clients
            .all_waiting()
            .map(|(_, waiting)| format!("{:?} at node {}", waiting.client_op, waiting.node));
        let open = self.clients.tasks.iter().map(|task| format!("{task:?}"));
        waiting.chain(open).chain(self.procedures.unfinished()).collect::<Vec<_>>().join("; ")
    }

    fn all_settled(&self) -> Result<(), String> {
        self.settled()?;
        self.watches_are_complete()?;
        self.pages_are_reclaimed()?;
        self.histories_are_reclaimed()
    }

    /// Checks that all nodes run their groups in the same states, have applied all entries, and hear each other.
    /// Returns a text about the first difference.
    fn settled(&self) -> Result<(), String> {
        let mut states: BTreeMap<GroupId, (u64, u128)> = BTreeMap::new();
        for host in &self.hosts {
            if host.gone {
                continue;
            }
            let Some(process) = &host.process else { return Err(format!("node {} is down", host.id)) };
            let version = process.node.cluster_version();
            // A member that is lost for good never reports the newer release.
            let is_held_back =
                self.plan.swarm.is_some() && !self.changes_nodes() && self.hosts.iter().any(|it| it.gone);
            if version != versions::NEWEST && !is_held_back {
                return Err(format!("node {} is at cluster version {version}", host.id));
            }
            let heard = process.node.peers_heard(self.now(host.id));
            let gone = |node| self.hosts.iter().any(|host| host.gone && host.id == node);
            if let Some(peer) = heard.iter().find(|peer| peer.suspected && !gone(peer.node)) {
                return Err(format!("node {} suspects {peer:?}", host.id));
            }
            let (known, runs) = (raft_groups(&process.node), process.node.groups());
            if !known.iter().filter(|group| is_holder(&process.node, **group)).eq(&runs) {
                return Err(format!("node {} runs {runs:?} of {known:?}", host.id));
            }
            for group in runs {
                let raft = process.node.raft(group).expect("a group that is listed runs").status();
                let state = process.node.group_state(group);
                if raft.leader.is_none() || state.applied_index != raft.last_index {
                    return Err(format!("node {} group {group}: {raft:?}", host.id));
                }
                if let Some(line) = self.oracle.past.of(group).filter(|line| !line.commits().is_idle()) {
                    return Err(format!("group {group} has open transactions: {:?}", line.commits()));
                }
                let own = (state.applied_index, state.state_hash);
                let first = *states.entry(group).or_insert(own);
                if own != first {
                    return Err(format!(
                        "node {} group {group} is at {own:?}, another node at {first:?}",
                        host.id
                    ));
                }
            }
            let listed = process.node.known_lost()?;
            // The items of a resharded keyspace outlive their groups.
            let is_gone =
                |write: &LostWrite| !known.contains(&write.group) && write.keyspace != shared::KEYSPACE;
            let gone = |item: &&LostItem| matches!(item, LostItem::Write(write) if is_gone(write));
            if let Some(item) = listed.iter().find(gone) {
                return Err(format!("node {} lists {item:?} of a deleted keyspace", host.id));
            }
            self.oracle.briefs.settled(host, &process.node)?;
            let keyspaces = process.node.known_keyspaces().map_err(|error| error.to_string())?;
            if let Some(hidden) = keyspaces.iter().find(|keyspace| split_successor(&keyspace.name).is_some())
            {
                return Err(format!("node {} still knows {hidden:?}", host.id));
            }
        }
        Ok(())
    }

    /// Checks that the rows of each node's last checkpoint are intact and match a past state of the group.
    fn scrub(&mut self) -> Result<(), Violation> {
        let mut damage = 0;
        for host in &self.hosts {
            let Some(process) = &host.process else { continue };
            for group in process.node.groups() {
                let found = process.node.scrub(group);
                let known =
                    found.as_ref().is_ok_and(|hash| *hash == 0 || self.oracle.knows_state(group, *hash));
                let named = matches!((&found, &host.damaged), (Err(StoreError::Corrupt { file, .. }), Some(damaged)) if file == damaged);
                if named {
                    damage += 1;
                    continue;
                }
                if !known {
                    return Err(Violation::safety(
                        "checkpoints_hold_past_states",
                        format!("node {} group {group}: {found:x?}", host.id),
                    ));
                }
            }
        }
        self.counts.add("damage_found_by_scrub", damage);
        Ok(())
    }
}
