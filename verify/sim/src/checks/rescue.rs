//! `recovery_loses_only_what_it_says`: the loss of a majority of the disks, and the checks of the recovery.
//!
//! An operator runs the product's recovery on the surviving disks. The plan is compared with the content of these disks,
//! and with everything that the lost nodes had committed. The cluster then grows to three nodes. A lost node returns
//! meanwhile, and must exit.
//!
//! The clients of a swarm continue in a new [era](crate::swarm::eras). Other clients stop with the loss, and the operator
//! writes each Paxos key, whose clients know no eras.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use keyspace::{Command, Expect, Outcome};
use node::{
    Op, ReplyBody, Request,
    recovery::{self, GroupPlan, Plan, PlanRequest, RecoveryError, StoppedNode},
};
use storage::{Files, Identity, ReadRows, Row, Store, StoreOptions};
use types::{
    GroupId, LogPosition, Members, NodeId, Replica,
    topology::{PlacedReplica, ReplicaState},
};

use crate::{
    checks::{healed::Stage, invariants::CheckOutcome, moves::lasting_learners},
    clients::paxos,
    faults::{End, topology::Attempt},
    world::{
        World,
        event::Queue,
        failure::Violation,
        plan::{MS, PROGRESS_US},
    },
};

/// The result that a request after the recovery must have.
#[derive(Clone, Debug)]
pub(super) enum Expectation {
    /// A write gets a higher revision than this one.
    RevisionAbove(u64),
    /// A read of a set finds these marks, unless their loss was accepted and listed.
    Marks(Vec<String>),
}

/// The remaining checks after a recovery.
#[derive(Debug)]
pub(crate) struct Rescue {
    requests: VecDeque<(Request, Expectation)>,
    attempt: Option<Attempt>,
    /// Virtual time by which all requests must have succeeded, and the cluster must have grown.
    by_us: u64,
}

fn untrue(message: String) -> Violation {
    Violation::safety("recovery_loses_only_what_it_says", message)
}

fn put(keyspace: &str, key: &str) -> Request {
    let value = b"after the recovery".to_vec();
    Request::new(
        keyspace,
        Op::Command(Command::Put { key: key.into(), value, expect: Expect::Anything, lease: None }),
    )
}

impl World {
    /// Recovers the cluster from a minority of the voters.
    pub(crate) fn lose_majority(&mut self) -> Result<(), Violation> {
        if !self.may_destroy() {
            return Ok(());
        }
        let survivors = match self.operators.straggler.take() {
            Some((node, _)) => self.intact_members().into_iter().filter(|member| *member == node).collect(),
            None => self.draw_survivors(),
        };
        self.recover_from(survivors)
    }

    /// Cuts the power of all machines.
    pub(super) fn stop_all(&mut self) {
        for node in 0..self.machines() {
            self.end(NodeId(node), End::Power);
        }
    }

    /// Stops all nodes, and recovers the cluster from these nodes. If they need no recovery, all nodes start again.
    pub(super) fn recover_from(&mut self, mut survivors: Vec<NodeId>) -> Result<(), Violation> {
        let machines: Vec<NodeId> = (0..self.machines()).map(NodeId).collect();
        let stated = self.stated_copies();
        self.stop_all();
        let Some(plan) = self.plan_recovery(&mut survivors)? else {
            machines.into_iter().for_each(|node| self.start_later(node, 100 * MS));
            return Ok(());
        };
        self.note(format_args!("nodes {survivors:?} survive: {:?}", plan.raft_groups));
        self.counts.add("recoveries", 1);
        self.observe_loss_in_switch(&survivors);
        for (group, planned) in &plan.raft_groups {
            self.check_plan(*group, planned, &self.sources(*group, &plan)).unless_left_out()?;
        }
        self.check_losses(&plan, &stated)?;
        let has_paxos = plan.keyspaces.iter().any(|keyspace| keyspace.name == paxos::NAME);
        let (requests, kept) =
            (if has_paxos { self.paxos_writes() } else { VecDeque::new() }, self.kept_state(&plan));
        let indexes =
            plan.raft_groups.iter().map(|(group, it)| (*group, self.kept_index(*group, it))).collect();
        for node in machines {
            if survivors.contains(&node) {
                self.apply_plan(node, &plan)?;
                self.check_rows(node, &plan, &indexes).unless_left_out()?;
            } else {
                self.take_away(node);
            }
        }
        if self.plan.swarm.is_some() {
            self.begin_era(&plan, kept)?;
        }
        self.continue_from(&plan, requests)
    }

    /// Draws at most half of the voters, and some of the other members.
    fn draw_survivors(&mut self) -> Vec<NodeId> {
        let (mut voters, mut others) = (self.unclaimed_members(true), self.unclaimed_members(false));
        let most = self.oracle.membership.newest().goal_voters().len() as u64 / 2;
        let dice = &mut self.operators.dice;
        others.retain(|node| !voters.contains(node) && dice.chance(500));
        let count = if dice.chance(700) { most } else { dice.between(1, most) };
        while voters.len() as u64 > count {
            voters.remove(dice.below(voters.len() as u64) as usize);
        }
        voters.into_iter().chain(others).filter(|node| self.hosts[node.0 as usize].rot.is_none()).collect()
    }

    /// Opens a survivor's disk, and records its content as the next start would.
    pub(crate) fn open_disk(&mut self, node: NodeId) -> Result<StoppedNode, Violation> {
        let (identity, host) = (Identity { cluster: self.cluster, node }, &mut self.hosts[node.0 as usize]);
        // The crash also ends the faults that were waiting for a disk operation.
        host.stop(&mut self.operators.dice, true, None);
        host.files.set_capacity(None);
        let files: Arc<dyn Files> = Arc::new(host.files.clone());
        let log = storage::wal::read(&*files, &identity)
            .map_err(|error| Violation::crash("log_opens", format!("node {node}: {error}")))?;
        let store = Store::open(files, StoreOptions { cache_bytes: self.plan.limits.store_cache_bytes })
            .map_err(|error| Violation::crash("store_opens", format!("node {node}: {error}")))?;
        let kept = host.durable.recover(&std::mem::take(&mut host.interrupted), &log);
        (host.durable, _) = kept.map_err(|message| Violation::safety("durable_log_survives", message))?;
        for group in store.groups() {
            let state = store.checkpointed(group);
            host.durable.stored(group, LogPosition { index: state.applied_index, term: state.applied_term });
        }
        let start = host.labels.own.as_ref().expect("a member has started").starts.last();
        Ok(StoppedNode { identity, replica: host.replica, founders: self.plan.founders(), start, log, store })
    }

    /// Inspects the survivors, and plans. A survivor that the others do not know yet counts as lost. Returns `None` if
    /// no survivor is left, or if no recovery is needed.
    pub(super) fn plan_recovery(&mut self, survivors: &mut Vec<NodeId>) -> Result<Option<Plan>, Violation> {
        loop {
            let mut inspections = Vec::new();
            for node in survivors.iter() {
                let inspected = recovery::inspect(self.open_disk(*node)?, &mut |_| {});
                inspections
                    .push(inspected.map_err(|error| untrue(format!("inspecting node {node}: {error}")))?);
            }
            let request = PlanRequest {
                lost: (0..self.machines()).map(NodeId).filter(|node| !survivors.contains(node)).collect(),
                wall_ms: self.now(NodeId(0)).wall_ms,
                undone: 0,
                #[cfg(feature = "planted")]
                planted: self.options.planted,
            };
            match recovery::plan(&inspections, &request) {
                Ok(plan) => return Ok(Some(plan)),
                Err(RecoveryError::HasQuorum | RecoveryError::NoSurvivor) => return Ok(None),
                Err(RecoveryError::NotMember(unknown)) => survivors.retain(|node| *node != unknown),
                Err(error) => return Err(untrue(format!("planning for {survivors:?}: {error}"))),
            }
        }
    }

    /// Applies the plan to a survivor. Sometimes the power fails meanwhile, and the operator repeats the command.
    fn apply_plan(&mut self, node: NodeId, plan: &Plan) -> Result<(), Violation> {
        if self.operators.dice.chance(400) {
            let disk = self.open_disk(node)?;
            self.hosts[node.0 as usize].files.halt_after(self.operators.dice.below(30));
            let is_interrupted = recovery::apply(disk, plan, &mut |_| {}).is_err();
            self.counts.add("recoveries_interrupted", is_interrupted.into());
        }
        let applied = recovery::apply(self.open_disk(node)?, plan, &mut |_| {});
        applied.map(|_| ()).map_err(|error| untrue(format!("applying to node {node}: {error}")))
    }

    /// Returns the highest committed index of a group that the source's disk has.
    pub(crate) fn kept_index(&self, group: GroupId, planned: &GroupPlan) -> u64 {
        let log = &self.hosts[planned.source.node.0 as usize].durable;
        let is_kept = |index: &u64| {
            self.oracle.committed_term(group, *index).is_some_and(|term| log.holds(group, *index, term))
        };
        // No entry lies in the gap of an earlier recovery.
        let first =
            Some(self.oracle.membership.first_index(group)).filter(|first| *first <= planned.last_index);
        let first = first.unwrap_or(0);
        (first + 1..=planned.last_index).rev().find(is_kept).unwrap_or(first)
    }

    /// Returns the survivors, except those that rightly erase their replica of a group.
    fn sources(&self, group: GroupId, plan: &Plan) -> Vec<NodeId> {
        let is_erasing = |own: &PlacedReplica| {
            let retired = self.hosts[own.member.node.0 as usize].retired.get(&group);
            own.state == ReplicaState::Erasing
                && retired.is_some_and(|logs| logs.contains_key(&own.member.id))
        };
        let kept =
            plan.inspections.iter().filter(|found| !found.own_replicas.get(&group).is_some_and(is_erasing));
        kept.map(|found| found.replica.node).collect()
    }

    fn check_plan(&self, group: GroupId, planned: &GroupPlan, survivors: &[NodeId]) -> Result<(), Violation> {
        let logs = || survivors.iter().map(|node| &self.hosts[node.0 as usize].durable);
        let best = logs().map(|log| log.last_term_and_index(group)).max().unwrap_or_default();
        let known =
            logs().map(|log| log.hard_state(group).commit.min(log.last_index(group))).max().unwrap_or(0);
        let committed = self.oracle.all_committed().get(&group).copied().unwrap_or(0);
        let (kept, line) = (self.kept_index(group, planned), self.oracle.past.of(group));
        let revision = line.map_or(0, |line| line.revision());
        let last_revision =
            line.filter(|_| kept == planned.last_index).and_then(|line| line.revision_after(kept));
        let claims = [
            (
                planned.is_cut || (planned.last_term, planned.last_index) == best,
                "the source has the best log",
            ),
            (planned.is_cut || kept >= known, "every entry is kept that a survivor knows to be committed"),
            (!planned.has_quorum || kept == committed, "a quorum loses no committed entry"),
            (planned.last_index - kept <= planned.unconfirmed_entries, "uncommitted entries are counted"),
            (last_revision.is_none_or(|found| found == planned.last_revision), "the last revision is true"),
            (planned.index > committed && planned.revision >= revision, "no index or revision is used again"),
            (planned.term >= self.oracle.last_term(group), "no term is used again"),
        ];
        let Some((_, claim)) = claims.into_iter().find(|(holds, _)| !holds) else { return Ok(()) };
        Err(untrue(format!(
            "group {group}: it is false that {claim}: {planned:?}; the best log ends at {best:?}; of {committed} \
             committed entries with revision {revision}, survivors know of {known} and the source has {kept}"
        )))
    }

    /// Compares the keys of a recovered source with their past at the `kept` indexes. Only a renumbered or uncommitted entry
    /// may change a key, and gives it an unused revision.
    fn check_rows(
        &mut self,
        node: NodeId,
        plan: &Plan,
        kept: &BTreeMap<GroupId, u64>,
    ) -> Result<(), Violation> {
        let store = self.open_disk(node)?.store;
        for (&group, planned) in plan.raft_groups.iter().filter(|(_, it)| it.source.node == node) {
            let Some(line) = self.oracle.past.of(group).filter(|_| group != GroupId::META) else { continue };
            let revision = line.revision_after(kept[&group]).filter(|_| line.has_keys_after(kept[&group]));
            let Some(revision) = revision else { continue };
            let is_renumbered = !planned.has_quorum && planned.unconfirmed_entries > 0;
            for key in line.keys() {
                let whole = |row| keyspace::with_whole_value(&store, group, key, row);
                let found = store.get(group, key).and_then(|row| row.map(whole).transpose());
                let found = found.map_err(|error| Violation::crash("store_works", error.to_string()))?;
                let due = line.at(key, revision);
                let is_later = found.as_ref().is_none_or(|found| found.mod_revision > line.revision());
                // A lease ends if its ID may have been assigned twice.
                let is_same =
                    |due: &Row| found.as_ref().map_or(due.lease.is_some(), |found| found.value == due.value);
                let may_change =
                    kept[&group] < planned.last_index || is_renumbered && due.is_some_and(is_same);
                if found.as_ref() != due && !(is_later && may_change) {
                    return Err(untrue(format!(
                        "group {group}: {} is {found:?}, not {due:?}",
                        key.escape_ascii()
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns a write of each Paxos key, which must get a new revision.
    pub(super) fn paxos_writes(&self) -> VecDeque<(Request, Expectation)> {
        let mut writes = VecDeque::new();
        for (key, revision) in self.paxos_clients.known() {
            writes.push_back((put(paxos::NAME, key), Expectation::RevisionAbove(*revision)));
        }
        writes
    }

    /// Ends all faults while no node runs. Outside a swarm, the clients end too, and these requests are the last checks.
    pub(super) fn begin_rescue(&mut self, requests: VecDeque<(Request, Expectation)>) {
        self.calm_all();
        (self.operators.placer, self.operators.outages) = Default::default();
        self.operators.has_lost_disks = true;
        if self.plan.swarm.is_some() {
            return self.queue.drop_frames();
        }
        self.operators.rescue =
            Some(Rescue { requests, attempt: None, by_us: self.now_us + 2 * PROGRESS_US });
        self.queue = Queue::default();
        self.stage = Stage::Rescued;
    }

    /// Ends all faults, and starts the survivors and one lost node.
    fn continue_from(
        &mut self,
        plan: &Plan,
        requests: VecDeque<(Request, Expectation)>,
    ) -> Result<(), Violation> {
        let revision = plan.raft_groups[&GroupId::META].revision;
        let topology = plan.topology.clone().at_revision(revision).map_err(|reason| untrue(reason.into()))?;
        let members = |group: GroupId, planned: &GroupPlan| {
            let mut all: Vec<Replica> = match plan.placements.get(&group) {
                Some(row) => row
                    .replicas
                    .iter()
                    .filter(|it| it.state != ReplicaState::Erasing)
                    .map(|it| it.member)
                    .collect(),
                None => {
                    topology.goal_voters().into_iter().chain(lasting_learners(&topology, group)).collect()
                }
            };
            all.sort_unstable();
            let (voters, learners) = all.into_iter().partition(|member| member.node == planned.source.node);
            Members {
                index: planned.index,
                topology_revision: revision,
                voters,
                outgoing: Vec::new(),
                learners,
            }
        };
        let groups: BTreeMap<_, _> =
            plan.raft_groups.iter().map(|(group, planned)| (*group, members(*group, planned))).collect();
        self.oracle.membership.on_recovery(revision, groups);
        self.oracle.placements.on_recovery(revision);
        self.hosts.iter_mut().for_each(|host| host.retired.clear());
        self.operators.cancel_orders();
        self.begin_rescue(requests);
        self.on_newer_topology(Arc::new(topology))?;
        self.repair_everything();
        self.restart_removed();
        if self.stage == Stage::Rescued {
            self.start_operators();
        }
        Ok(())
    }

    /// Adds a node if the recovered cluster has too few.
    pub(crate) fn regrow(&mut self) {
        if self.oracle.membership.newest().nodes.len() < 3
            && self.operators.count() == 0
            && let Some((_, add)) = self.addition(false)
        {
            self.order(vec![add]);
        }
        self.add_missing_node();
    }

    /// Sends and checks the next request, and lets the cluster grow. The run ends once both are done.
    pub(crate) fn continue_rescue(&mut self) -> Result<(), Violation> {
        let Some(rescue) = &self.operators.rescue else { return Ok(()) };
        let (mut attempt, by_us, next) = (rescue.attempt, rescue.by_us, rescue.requests.front().cloned());
        self.regrow();
        let Some((request, expectation)) = next else {
            if self.complete_moves(by_us)? && !self.awaits_placer(by_us)? {
                self.stage = Stage::Done;
            }
            return Ok(());
        };
        let result = attempt.and_then(|attempt| self.result_of(attempt));
        if self.now_us > by_us {
            self.stage = Stage::Done;
            let message = format!("{request:?} does not succeed: {result:?}");
            return Err(Violation::liveness("recovery_loses_only_what_it_says", message));
        }
        let mut is_done = false;
        match result {
            Some(Ok(reply)) => {
                if let Expectation::Marks(due) = &expectation {
                    self.check_marks(due, &reply.body).unless_left_out()?;
                } else if !expectation.is_met_by(&reply.body) {
                    Err(untrue(format!("{request:?} got {:?}, not {expectation:?}", reply.body)))
                        .unless_left_out()?;
                }
                (attempt, is_done) = (None, true);
            }
            None if attempt.is_some() => {}
            Some(Err(_)) | None => attempt = self.ask_any(request)?,
        }
        let rescue = self.operators.rescue.as_mut().expect("it was just found");
        rescue.attempt = attempt;
        if is_done {
            rescue.requests.pop_front();
        }
        Ok(())
    }
}

impl Expectation {
    fn is_met_by(&self, body: &ReplyBody) -> bool {
        match (self, body) {
            (Expectation::RevisionAbove(used), ReplyBody::Outcome(Outcome::Put { revision, .. })) => {
                revision > used
            }

            _ => false,
        }
    }
}
