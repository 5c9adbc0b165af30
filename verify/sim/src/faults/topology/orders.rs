//! The operators who change the cluster's nodes. They send their commands through any node, and repeat each command
//! until it succeeds or is refused for good. After the faults, they complete every change that was begun.

use std::collections::{BTreeMap, VecDeque};

use node::{CatalogAnswer, CatalogOp, Input, Op, Reply, ReplyBody, Request, TopologyOp};
use scenario::Fault;
use types::{
    Applied, ErrorCode, NodeId, Problem, Topology,
    topology::{Departure, NodeState, TopologyChange},
};
use wire::joining::InvitationClaim;

use crate::{
    checks::{healed::Stage, invariants::CheckOutcome, rescue::Rescue},
    faults::placement::{Growth, Outages, PlacerOrders, Shortage},
    world::{World, dice::Dice, event::Event, failure::Violation, plan::MS},
};

/// Time between two turns, in each of which every process also dials its contacts.
const TURN_US: u64 = 80 * MS;
const TIMEOUT_MS: u64 = 1_000;

/// A request of an operator that waits for its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    node: NodeId,
    boot: u64,
    token: u64,
}

/// The remaining commands of one operator, of which there is at least one.
#[derive(Debug)]
struct Order {
    steps: VecDeque<TopologyChange>,
    attempt: Option<Attempt>,
}

/// The operators of a world, and their open orders.
#[derive(Debug)]
pub(crate) struct Operators {
    pub dice: Dice,
    orders: Vec<Order>,
    /// The fault that destroys several disks in the next turn.
    pub doom: Option<Fault>,
    /// A voter that stays down until this time, and is then the only survivor.
    pub straggler: Option<(NodeId, u64)>,
    /// Whether that fault has happened.
    pub has_lost_disks: bool,
    /// Whether a refusal has made an operator accept a loss of data.
    pub has_accepted_loss: bool,
    /// Whether a refusal since the last turn has advised a recovery.
    is_recovery_advised: bool,
    /// The checks after the loss of several disks.
    pub rescue: Option<Rescue>,
    /// The open commands about placed keyspaces.
    pub placer: PlacerOrders,
    /// The nodes that stay down for a long time.
    pub outages: Outages,
    /// The disk that stays full.
    pub shortage: Option<Shortage>,
    /// The state of a cluster's growth, until the cluster has shrunk again.
    pub growth: Option<Growth>,
}

impl Operators {
    pub fn new(dice: Dice) -> Operators {
        Operators {
            dice,
            orders: Vec::new(),
            doom: None,
            straggler: None,
            has_lost_disks: false,
            has_accepted_loss: false,
            is_recovery_advised: false,
            rescue: None,
            placer: PlacerOrders::default(),
            outages: Outages::default(),
            shortage: None,
            growth: None,
        }
    }

    /// Returns the number of open orders.
    pub fn count(&self) -> usize {
        self.orders.len()
    }

    /// Returns the commands that have not succeeded yet.
    pub fn open_steps(&self) -> impl Iterator<Item = &TopologyChange> {
        self.orders.iter().flat_map(|order| &order.steps)
    }

    /// Gives up all orders.
    pub fn cancel_orders(&mut self) {
        self.orders.clear();
    }

    /// Takes the next step that the refusal of an order's command names for a lost disk.
    fn follow_advice(&mut self, number: usize, refusal: &Problem) {
        self.is_recovery_advised |= refusal.next_step.contains("stop all nodes and use `quorate recover`");
        if let TopologyChange::Remove(_, Departure { accepts_data_loss, .. })
        | TopologyChange::ReplaceDisk { accepts_data_loss, .. } = &mut self.orders[number].steps[0]
            && refusal.next_step.contains("--accept-data-loss")
        {
            (*accepts_data_loss, self.has_accepted_loss) = (true, true);
        }
    }

    /// Whether an open order concerns a node.
    pub fn names(&self, asked: NodeId) -> bool {
        self.open_steps().any(|step| match step {
            TopologyChange::Replace { node, with, .. } => [*node, *with].contains(&asked),
            TopologyChange::Add { node, .. }
            | TopologyChange::AddData { node, .. }
            | TopologyChange::AddStandby { node, .. }
            | TopologyChange::Bind { node, .. }
            | TopologyChange::ReplaceDisk { node, .. }
            | TopologyChange::Promote(node)
            | TopologyChange::CancelRemoval(node)
            | TopologyChange::Remove(node, _)
            | TopologyChange::Update(node, _) => *node == asked,
            TopologyChange::AddNext { .. } | TopologyChange::Switch(_) => false,
        })
    }
}

/// Whether an operator gives up a command after this refusal. A destroyed disk and a new machine are never given up.
fn is_given_up(step: &TopologyChange, problem: &Problem) -> bool {
    let is_optional = match step {
        TopologyChange::Remove(_, departure) | TopologyChange::Replace { departure, .. } => {
            !departure.is_lost
        }
        step => matches!(
            step,
            TopologyChange::Promote(_) | TopologyChange::CancelRemoval(_) | TopologyChange::Switch(_)
        ),
    };
    is_optional && problem.code == ErrorCode::InvalidArgument
}

impl World {
    /// Schedules the first turn, in a world whose nodes change.
    pub(crate) fn start_operators(&mut self) {
        if self.changes_nodes() {
            self.queue.push(self.now_us + TURN_US, Event::OperatorTurn);
        }
    }

    /// Whether the faults are over, and nodes still join or leave.
    pub(crate) fn awaits_moves(&self) -> bool {
        matches!(self.stage, Stage::Moving { .. })
    }

    /// Lets an operator run these commands, one after another.
    pub(crate) fn order(&mut self, steps: Vec<TopologyChange>) {
        if !steps.is_empty() {
            self.note(format_args!("an operator begins {steps:?}"));
            self.operators.orders.push(Order { steps: steps.into(), attempt: None });
        }
    }

    pub(crate) fn on_operator_turn(&mut self) -> Result<(), Violation> {
        self.start_operators();
        match self.operators.doom.take().filter(|_| self.in_chaos()) {
            Some(Fault::TwoDisksLost) => return self.lose_two_disks(),
            Some(Fault::RegionLoss) => return self.lose_region(),
            Some(_) => return self.lose_majority(),
            None => {}
        }
        let may_recover = self.stage == Stage::Rescued
            || self.operators.has_lost_disks && self.shop.recovery.get().is_none();
        if std::mem::take(&mut self.operators.is_recovery_advised) && may_recover {
            return self.recover_as_advised();
        }
        for node in (0..self.machines()).map(NodeId) {
            self.dial(node)?;
            self.exit_if_due(node)?;
        }
        let mut continued = Ok(());
        for number in 0..self.operators.orders.len() {
            continued = continued.and_then(|()| self.continue_order(number));
        }
        self.operators.orders.retain(|order| !order.steps.is_empty());
        continued?;
        self.on_placement_turn()?;
        if self.shop.is_regrowing.get() {
            self.regrow();
            self.shop.is_regrowing.set(self.moves_have_ended().is_err());
        }
        match self.stage {
            Stage::Moving { by_us } => {
                if !self.awaits_repair(by_us)? && self.complete_moves(by_us)? {
                    self.begin_finale();
                }
                Ok(())
            }
            Stage::Rescued => self.continue_rescue(),
            _ => Ok(()),
        }
    }

    /// Sends a request through any node that runs. Returns `None` if no node runs.
    pub(crate) fn ask_any(&mut self, request: Request) -> Result<Option<Attempt>, Violation> {
        let mut nodes = self.remaining_nodes();
        nodes.retain(|node| self.is_awake(*node));
        if nodes.is_empty() {
            return Ok(None);
        }
        let (node, token) = (self.operators.dice.pick(&nodes), self.book.token(self.now_us));
        let (boot, deadline_ms) = (self.hosts[node.0 as usize].boot, self.now(node).mono_ms + TIMEOUT_MS);
        self.note(format_args!("an operator asks node {node} ({token}): {:?}", request.op));
        self.input_or_stop(node, Input::Client { token, request, deadline_ms })?;
        Ok(Some(Attempt { node, boot, token }))
    }

    /// Returns the result of an attempt, once it has ended.
    pub(crate) fn result_of(&mut self, attempt: Attempt) -> Option<Result<Reply, Problem>> {
        let host = &self.hosts[attempt.node.0 as usize];
        let has_stopped = host.process.is_none() || host.boot != attempt.boot;
        let stopped = || {
            let problem =
                Problem::not_applied(ErrorCode::Unavailable, "the node has stopped", "repeat the command");
            Err(Problem { applied: Applied::Unknown, ..problem })
        };
        let result = self.book.take_response(attempt.token).map(|response| response.result);
        result.or_else(|| has_stopped.then(stopped))
    }

    /// Sends an order's next command, or takes the response to it.
    fn continue_order(&mut self, number: usize) -> Result<(), Violation> {
        let order = &mut self.operators.orders[number];
        if let TopologyChange::ReplaceDisk { node, new_disk, .. } = &mut order.steps[0] {
            // Without the disk's ID, a repeated command could remove the new disk too.
            *new_disk = self.hosts[node.0 as usize].labels.own.as_ref().map(|own| own.starts.disk());
            if new_disk.is_none() {
                return Ok(());
            }
        }
        let change = order.steps[0].clone();
        let Some(attempt) = order.attempt else {
            let op = TopologyOp::Change {
                change,
                is_dry_run: false,
                addresses: BTreeMap::new(),
                retires_numbers: false,
            };
            let request = Request::new("", Op::Catalog(CatalogOp::Topology(Box::new(op))));
            self.operators.orders[number].attempt = self.ask_any(request)?;
            return Ok(());
        };
        let Some(result) = self.result_of(attempt) else { return Ok(()) };
        self.operators.orders[number].attempt = None;
        let is_done = match result {
            Ok(Reply { body: ReplyBody::Catalog(CatalogAnswer::Topology(answer)), .. }) => {
                self.check_answer(&answer.topology).unless_left_out()?;
                let is_cancelled = answer.is_changed && matches!(change, TopologyChange::CancelRemoval(_));
                self.counts.add("removals_cancelled", is_cancelled.into());
                self.on_accepted(&change, &answer.topology)
            }
            Ok(reply) => {
                return Err(Violation::safety("answers_fit", format!("{change:?} got {:?}", reply.body)));
            }
            Err(problem) => {
                self.counts.add("changes_refused", (problem.applied == Applied::NotApplied).into());
                self.operators.follow_advice(number, &problem);
                // A switch waits for the changes that operators complete only without other orders.
                let is_late = matches!(change, TopologyChange::Switch(_)) && !self.in_chaos();
                // A switch may have moved a new node to the other side, before its invitation was repeated.
                let has_joined = match &change {
                    TopologyChange::Add { node, .. }
                    | TopologyChange::AddData { node, .. }
                    | TopologyChange::AddStandby { node, .. } => {
                        self.oracle.membership.newest().state_of(self.hosts[node.0 as usize].own()).is_some()
                    }
                    _ => false,
                };
                is_given_up(&change, &problem)
                    || has_joined && problem.code == ErrorCode::Conflict && self.plan.has_standby()
                    || is_late && problem.applied == Applied::NotApplied
            }
        };
        if is_done {
            self.operators.orders[number].steps.pop_front();
        }
        Ok(())
    }

    /// Checks that an operator was shown the topology that the nodes have at that revision. Otherwise one operator's
    /// change has overwritten that of another.
    fn check_answer(&self, shown: &Topology) -> Result<(), Violation> {
        match self.oracle.membership.topologies().find(|known| known.revision == shown.revision) {
            Some(known) if known != shown => {
                Err(Violation::safety("answers_fit", format!("{shown:?} is {known:?}")))
            }
            _ => Ok(()),
        }
    }

    /// Continues after an accepted command. Returns whether the step is complete: a command that invites a disk is
    /// repeated until the disk is bound, which renews an expired invitation.
    fn on_accepted(&mut self, change: &TopologyChange, topology: &Topology) -> bool {
        match change {
            TopologyChange::Add { node, .. }
            | TopologyChange::AddData { node, .. }
            | TopologyChange::AddStandby { node, .. } => {
                let host = &mut self.hosts[node.0 as usize];
                if let Some(invitation) = topology.invitations.get(node) {
                    host.join = Some(InvitationClaim { id: invitation.id, revision: topology.revision });
                    if std::mem::take(&mut host.gone) {
                        self.start_later(*node, 20 * MS);
                    }
                }
                topology.nodes.contains_key(node)
            }
            TopologyChange::ReplaceDisk { node, new_disk, .. } => {
                topology.nodes.get(node).is_some_and(|record| record.disk == *new_disk)
            }
            _ => true,
        }
    }

    /// Promotes the remaining learners, and withdraws unused invitations. Returns whether all moves have ended.
    pub(crate) fn complete_moves(&mut self, by_us: u64) -> Result<bool, Violation> {
        let topology = self.oracle.membership.newest().clone();
        if self.operators.orders.is_empty() {
            for learner in
                topology.in_state(NodeState::Learner).filter(|learner| !topology.is_data(learner.node))
            {
                // The machines of two regions can be more than the limit of voters.
                self.order(vec![match topology.has_place(topology.nodes[&learner.node].promotion) {
                    true => TopologyChange::Promote(learner.node),
                    false => TopologyChange::Remove(learner.node, Departure::default()),
                }]);
            }
            for node in topology.invitations.keys().filter(|node| !topology.nodes.contains_key(node)) {
                self.order(vec![TopologyChange::Remove(*node, Departure::default())]);
            }
        }
        self.add_missing_node();
        // A removed node that knows none of the present nodes cannot learn of its removal.
        for node in (0..self.machines()).map(NodeId) {
            let is_stray = self.is_awake(node) && topology.is_removed(self.hosts[node.0 as usize].own());
            let is_known = |peer: &NodeId| topology.nodes.contains_key(peer);
            if is_stray && !self.operators.names(node) && !self.contacts(node).iter().any(is_known) {
                self.take_away(node);
            }
        }
        let Err(unfinished) = self.moves_have_ended() else { return Ok(true) };
        if self.now_us > by_us {
            // No later check makes sense, even if this invariant is left out.
            self.stage = Stage::Done;
            return Err(Violation::liveness("moves_end", unfinished));
        }
        Ok(false)
    }
}
