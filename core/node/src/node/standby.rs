//! The node's part in the [standby side](crate::standby). As the meta group's leader, it takes the cuts. As a standby
//! node, it keeps its checkpoints behind them.
//!
//! A recovery replays the log from the checkpoint, so only a checkpoint is irreversible. A standby node freezes its
//! memtable as usual, and writes it once cuts cover the frozen entries of all keyspaces with several shards.

use storage::ReadRows;
use types::{GroupId, Now, Role, contract::Replication, topology::NodeState};

use super::Node;
use crate::{
    api::{Fatal, Output},
    catalog::standby::{StandbyCuts, Statement},
    standby::{self, CutTaker},
    status::StandbyStatus,
};

/// Time after which the meta group and this node's leaders no longer wait with a held checkpoint, in milliseconds.
const OTHERS_WAIT_MS_MAX: u64 = 2_000;

/// One node's knowledge of the standby side.
#[derive(Debug, Default)]
pub(super) struct StandbyState {
    /// The cuts in this node's replica of the meta group, as of the last tick.
    cuts: StandbyCuts,
    taker: Option<CutTaker>,
    /// The shards and indexes of the held checkpoint that no cut covers yet.
    uncovered: Vec<(GroupId, u64)>,
    held_since_ms: u64,
    /// Bytes of the entries in the held checkpoint. They add up over the holds that were given up.
    held_log_bytes: u64,
}

impl Node {
    pub(super) fn tick_standby(&mut self, now: Now) -> Result<(), Fatal> {
        let (store, topology) = (self.disk.store(), self.directory.topology());
        if topology.nodes.values().all(|record| record.promotion.standby.is_none()) {
            self.standby.taker = None;
            return Ok(());
        }
        self.standby.cuts.follow(store)?;
        let meta = self.engines.raft.meta().raft();
        let term = meta.term();
        let leads = meta.role() == Role::Leader && store.state(GroupId::META).applied_term == term;
        self.standby.taker.take_if(|taker| !leads || taker.term != term);
        // A keyspace that the directory lacks could have writes from before the next stated time.
        if leads
            && topology.standby_side().next().is_some()
            && self.catalog.followed_revision(store).is_some()
        {
            let taker =
                self.standby.taker.get_or_insert_with(|| CutTaker::new(term, self.standby.cuts.clone()));
            taker.record(now, &self.directory, &mut self.engines.raft);
            taker.begin_cuts(now, &self.directory, &mut self.tasks);
        }
        Ok(())
    }

    /// The time before which the standby side has every write, as far as this node knows.
    pub(super) fn standby_time_ms(&self) -> Option<u64> {
        let topology = self.directory.topology();
        // A promotion accepts joining nodes too, which may be a majority and have nothing.
        if topology.joining_standby().next().is_some() {
            return None;
        }
        let side = Vec::from_iter(topology.standby_side());
        // A read error stops the node at its next tick.
        let Statement { time_ms, disks } = Statement::read(self.disk.store()).ok().flatten()?;
        // A reshard that did not wait for the standby side has erased the older copy.
        let is_erased = standby::served(&self.directory, &self.standby.cuts)
            .any(|(_, own, cut)| own.lineage.is_some() && cut.is_none());
        (!is_erased && !disks.is_empty() && disks == side).then_some(time_ms)
    }

    pub(super) fn standby_status(&self, now: Now) -> Option<StandbyStatus> {
        let (topology, cuts) = (self.directory.topology(), &self.standby.cuts);
        let nodes = Vec::from_iter(
            topology.nodes.iter().filter(|(_, it)| it.promotion.standby.is_some()).map(|(node, _)| *node),
        );
        if nodes.is_empty() {
            return None;
        }
        let served = || standby::served(&self.directory, cuts);
        let is_beyond = |group: GroupId| {
            let index = self.disk.store().checkpointed(group).applied_index;
            self.waits_for_cuts(group) && cuts.position(group).is_none_or(|cut| cut.index < index)
        };
        let is_switching = topology.is_switching();
        let partial = served().filter(|(_, own, cut)| {
            own.contract.shards > 1 && (is_switching || cut.is_none() || own.groups().any(is_beyond))
        });
        let groups = served().flat_map(|(_, own, _)| own.groups()).chain([GroupId::META]);
        let spare = groups.map(|group| self.directory.goal(group).spare_standby_nodes()).min().unwrap_or(0);
        types::planted!(let spare = match types::Planted::TimeNeedsNoMajority.is_planted() {
            true => nodes.len() - 1,
            false => spare,
        });
        let uncopied = self.directory.iter().filter(|(_, own)| own.contract.replication != Replication::Raft);
        let time_ms = self.standby_time_ms();
        Some(StandbyStatus {
            nodes_needed: nodes.len() - spare,
            joining: topology.joining_standby().collect(),
            nodes,
            is_switching,
            time_ms,
            lag_ms: time_ms.map(|time_ms| now.wall_ms.saturating_sub(time_ms)),
            slowest: served()
                .min_by_key(|(.., cut)| cut.and_then(|cut| cut.time_ms))
                .map(|(name, ..)| name.to_owned()),
            partial: partial.map(|(name, ..)| name.to_owned()).collect(),
            uncopied: uncopied.map(|(name, _)| name.to_owned()).collect(),
        })
    }

    /// Whether this node leads a group, and slows its writes down for a learner.
    pub fn paces_for_learner(&self, group: GroupId) -> bool {
        self.engines.raft.get(group).is_some_and(|replica| replica.is_pacing_for_learner())
    }

    /// Whether a promotion may have to end this node's replica of a shard at a cut.
    fn waits_for_cuts(&self, group: GroupId) -> bool {
        let own = self.config.node;
        let topology = self.directory.topology();
        topology.is_standby(own)
            && topology.state_of(self.config.own()) != Some(NodeState::Leaving)
            && self.directory.goal(group).is_standby(own)
            && self.engines.raft.get(group).is_some_and(|replica| !replica.is_partial_copy())
    }

    /// Begins a checkpoint, which a standby node may hold.
    pub(super) fn begin_checkpoint(&mut self, now: Now) {
        self.standby.held_log_bytes += self.engines.logged_bytes();
        self.engines.checkpoint_begins();
        self.standby.uncovered = self.unstored_positions();
        self.standby.held_since_ms = now.mono_ms;
        if !self.disk.freeze_checkpoint() {
            self.standby.held_log_bytes = 0;
            self.on_checkpointed();
        }
    }

    /// The applied index of each replica that [waits for cuts](Node::waits_for_cuts), unless the checkpoint has it.
    fn unstored_positions(&self) -> Vec<(GroupId, u64)> {
        if !self.directory.topology().is_standby(self.config.node) {
            return Vec::new();
        }
        let store = self.disk.store();
        let sharded = self.directory.values().filter(|keyspace| keyspace.contract.shards > 1);
        let groups =
            sharded.flat_map(|keyspace| keyspace.groups()).filter(|group| self.waits_for_cuts(*group));
        let positions = groups.map(|group| (group, store.state(group).applied_index));
        positions.filter(|(group, index)| store.checkpointed(*group).applied_index < *index).collect()
    }

    /// Writes the held checkpoint once cuts cover it, or once it cannot wait. Time alone never ends the wait.
    pub(super) fn release_checkpoint(&mut self, now: Now) {
        if !self.disk.holds_checkpoint() {
            return;
        }
        let is_open = |node: &Node, (group, index): (GroupId, u64)| {
            node.waits_for_cuts(group)
                && node.standby.cuts.position(group).is_none_or(|cut| cut.index < index)
        };
        while self.standby.uncovered.last().is_some_and(|last| !is_open(self, *last)) {
            self.standby.uncovered.pop();
        }
        let Some(&(group, _)) = self.standby.uncovered.last() else { return self.write_checkpoint(now) };
        let has_waited = now.mono_ms >= self.standby.held_since_ms + OTHERS_WAIT_MS_MAX;
        let log_bytes = self.standby.held_log_bytes + self.engines.logged_bytes();
        // After a switch or a recovery, this node may still lead a shard. The cuts then wait for its snapshots.
        if self.disk.must_checkpoint(&self.config.limits, log_bytes)
            || has_waited && self.engines.raft.leader_wants_checkpoint()
        {
            types::mark!("checkpoint_passed_cut");
            return self.write_checkpoint(now);
        }
        types::mark!("checkpoint_waits_for_cut");
        // The cuts may in turn wait for a replica that starts only once the meta group is stored.
        let needed = self.directory.topology().revision.max(self.directory.placed.revision);
        let store = self.disk.store();
        let is_late = self.standby.cuts.position(group).is_none() || has_waited;
        let stored = store.checkpointed(GroupId::META).revision;
        if is_late && stored < needed && needed <= store.state(GroupId::META).revision {
            self.disk.replace_by_meta_checkpoint(now, &mut self.outbox);
            self.engines.raft.checkpoint_failed();
        }
    }

    fn write_checkpoint(&mut self, now: Now) {
        self.standby.held_log_bytes = 0;
        let job = self.disk.release_checkpoint(now);
        self.outbox.push(Output::Checkpoint(job));
    }
}
