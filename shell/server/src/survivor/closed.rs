//! A node without its groups: it inspects its disk, and applies the plan that its coordinator sends.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use host::{
    disk::{DataDir, RECOVERY_FILE, requests},
    run::{SurvivorLinks, guard},
};
use offline::{Inspection, Plan, name_nodes};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};
use types::{ErrorCode, GroupId, NodeId, Problem, Topology};

use super::{
    Attempt, Closure, Message,
    command::{self, RecoveryOrder, RecoveryOutcome, Report, Request},
    coordinator::Coordination,
    on_disk, refusal,
};

/// Interval at which the node looks for requests and results.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Interval at which messages and reports are repeated.
const REPEAT_EVERY: Duration = Duration::from_secs(1);

/// A closed survivor.
pub(crate) struct ClosedNode {
    pub(super) id: NodeId,
    pub(super) data_dir: PathBuf,
    /// A step on the disk keeps the lock, also if the server stops meanwhile.
    locked: Arc<DataDir>,
    pub(super) links: SurvivorLinks,
    pub(super) closure: Closure,
    /// The step that uses the disk. There is one at a time.
    running: JoinSet<StepResult>,
    pub(super) inspection: Option<Result<Box<Inspection>, String>>,
    pub(super) applied: Option<Result<(), String>>,
}

enum StepResult {
    Inspected(Result<Box<Inspection>, String>),
    Applied(Result<(), String>),
}

/// Whether the attempt has ended for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Wait,
    Open,
}

impl Closure {
    /// The error for the clients of a closed node.
    pub(crate) fn refusal(&self) -> Problem {
        let Attempt { coordinator, lost, .. } = &self.attempt;
        Problem::not_applied(
            ErrorCode::Unavailable,
            format!("this node is closed for a recovery from the loss of {}", name_nodes(lost)),
            format!("wait until an operator completes `quorate recover run` on node {coordinator}"),
        )
    }
}

impl ClosedNode {
    pub(crate) fn new(
        id: NodeId,
        (data_dir, locked): (PathBuf, Arc<DataDir>),
        links: SurvivorLinks,
        closure: Closure,
    ) -> ClosedNode {
        ClosedNode {
            id,
            data_dir,
            locked,
            links,
            closure,
            running: JoinSet::new(),
            inspection: None,
            applied: None,
        }
    }

    /// Completes once the closure is removed. The node must then start again. `topology` is that of the last checkpoint.
    pub(crate) async fn until_open(mut self, topology: &Topology) -> io::Result<()> {
        let has_plan = |plan: &Plan| topology.stages.starts_with(&plan.topology.stages);
        let was_applied = self.closure.plan.as_ref().is_some_and(has_plan);
        match self.closure.plan {
            // A crash may have come before the last part of the step.
            Some(_) if was_applied => self.apply(),
            Some(_) => {}
            None => self.inspect(),
        }
        let leads = self.closure.attempt.coordinator == self.id;
        let mut coordination = leads.then(|| Coordination::new(&self.closure.attempt, was_applied));
        let (mut looks, mut repeat_at) = (interval(LOOK_EVERY), Instant::now());
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut request = None;
            let mut next = tokio::select! {
                (from, message) = Message::receive(&mut self.links) => {
                    self.on_message(from, message, coordination.as_mut()).await
                }
                Some(result) = self.running.join_next() => {
                    self.on_result(result.expect("a panic ends the process"));
                    Next::Wait
                }
                _ = looks.tick() => {
                    request = command::take_request(&self.data_dir).await;
                    Next::Wait
                }
            };
            let repeats = Instant::now() >= repeat_at;
            if repeats {
                repeat_at = Instant::now() + REPEAT_EVERY;
            }
            if next == Next::Wait {
                next = match &mut coordination {
                    Some(coordination) => coordination.advance(&mut self, request, repeats).await,
                    None => self.follow(request, repeats).await,
                };
            }
            if next == Next::Open {
                return self.remove_closure().await;
            }
        }
    }

    pub(super) async fn remove_closure(&self) -> io::Result<()> {
        on_disk(&self.data_dir, |data_dir| requests::remove_if_present(data_dir, RECOVERY_FILE)).await
    }

    fn inspect(&mut self) {
        let locked = self.locked.clone();
        self.running.spawn_blocking(move || {
            let inspected = guard("inspection", || offline::inspect_locked(&locked, &mut |_| {}));
            StepResult::Inspected(
                inspected.map(Box::new).map_err(|error| format!("cannot be inspected: {error}")),
            )
        });
    }

    /// Begins to apply the stored plan, unless a step runs or has succeeded.
    pub(super) fn apply(&mut self) {
        let is_due = self.running.is_empty() && self.applied != Some(Ok(()));
        let Some(plan) = self.closure.plan.as_ref().filter(|_| is_due).cloned() else { return };
        let locked = self.locked.clone();
        self.applied = None;
        self.running.spawn_blocking(move || {
            let applied = guard("recovery", || offline::apply_locked(&locked, &plan, &mut |_| {}));
            StepResult::Applied(applied.map(drop).map_err(|error| format!("cannot apply the plan: {error}")))
        });
    }

    /// Makes a plan durable. From then on, the node opens only with that plan.
    pub(super) async fn store_plan(&mut self, plan: Plan) -> Result<(), String> {
        let closure = Closure { attempt: self.closure.attempt.clone(), plan: Some(plan) };
        let stored = on_disk(&self.data_dir, |data_dir| closure.store(data_dir).map(|()| closure));
        self.closure = stored.await.map_err(|error| format!("cannot store the plan: {error}"))?;
        Ok(())
    }

    /// Whether a survivor has started with the stored plan applied. It then refuses the messages of the others.
    pub(super) fn has_restarted(&self, node: NodeId) -> bool {
        let revision = self.closure.plan.as_ref().map(|plan| plan.raft_groups[&GroupId::META].revision);
        revision.is_some_and(|revision| self.links.topology_revision_of(node) >= revision)
    }

    fn on_result(&mut self, result: StepResult) {
        match result {
            StepResult::Inspected(result) => {
                self.inspection = Some(result);
                self.send_inspection();
            }
            StepResult::Applied(result) => {
                match &result {
                    Ok(()) => tracing::warn!("this node has applied the plan of the recovery"),
                    Err(reason) => tracing::error!("this node {reason}"),
                }
                self.send_to_coordinator(&Message::Applied {
                    id: self.closure.attempt.id,
                    result: result.clone(),
                });
                self.applied = Some(result);
            }
        }
    }

    fn send_to_coordinator(&self, message: &Message) {
        if self.closure.attempt.coordinator != self.id {
            message.send(&self.links, self.closure.attempt.coordinator);
        }
    }

    fn send_inspection(&self) {
        let (id, Some(result)) = (self.closure.attempt.id, self.inspection.clone()) else { return };
        let too_long =
            || Message::Inspected { id, result: Err("has an inspection that fits no message".to_owned()) };
        self.send_to_coordinator(
            &Some(Message::Inspected { id, result }).filter(Message::fits).unwrap_or_else(too_long),
        );
    }

    async fn on_message(
        &mut self,
        from: NodeId,
        message: Message,
        coordination: Option<&mut Coordination>,
    ) -> Next {
        let Attempt { id: own, coordinator, .. } = self.closure.attempt;
        let is_ours = |id: u64| id == own && from == coordinator;
        let busy = || format!("is closed for a recovery that node {coordinator} coordinates");
        let response = match (message, coordination) {
            (Message::Check { attempt, .. }, _) => Message::Checked { id: attempt.id, result: Err(busy()) },
            (Message::Close { attempt, .. }, _) if is_ours(attempt.id) => {
                self.send_inspection();
                return Next::Wait;
            }
            // The coordinator has cancelled the earlier attempt, and this node has missed that.
            (Message::Close { .. }, _) if from == coordinator && self.closure.plan.is_none() => {
                return Next::Open;
            }
            (Message::Close { attempt, .. }, _) => Message::Inspected { id: attempt.id, result: Err(busy()) },
            (Message::Apply { attempt: Attempt { id, .. }, plan }, _) if is_ours(id) => {
                let stored = if self.closure.plan.is_some() { Ok(()) } else { self.store_plan(*plan).await };
                self.apply();
                let Some(result) = stored.err().map(Err).or_else(|| self.applied.clone()) else {
                    return Next::Wait;
                };
                Message::Applied { id, result }
            }
            (Message::Over { id }, _) if is_ours(id) => {
                let is_due = self.closure.plan.is_none() || self.applied == Some(Ok(()));
                return if is_due { Next::Open } else { Next::Wait };
            }
            (Message::Waiting { id, .. }, _) if id != own => Message::Over { id },
            (message, Some(coordination)) => {
                coordination.on_message(own, from, message);
                return Next::Wait;
            }
            (_, None) => return Next::Wait,
        };
        response.send(&self.links, from);
        Next::Wait
    }

    /// The turn of a survivor that does not coordinate.
    async fn follow(&mut self, request: Option<Request>, repeats: bool) -> Next {
        let attempt @ &Attempt { id, coordinator, .. } = &self.closure.attempt;
        if let Some(Request { number, order, .. }) = request {
            let is_alone = self.closure.plan.is_none() && !self.links.is_connected(coordinator);
            if is_alone && matches!(order, RecoveryOrder::Cancel) {
                let cancelled = RecoveryOutcome::Cancelled { is_changed: true };
                command::answer(&self.data_dir, number, Report::Ended(Ok(cancelled))).await;
                return Next::Open;
            }
            let otherwise = match is_alone {
                true => "use --cancel on each survivor, and begin again",
                false => "stop the survivors, and begin with `quorate recover inspect`",
            };
            let next_step =
                format!("run the command on node {coordinator}; if that node is lost too, {otherwise}");
            let problem = refusal(format!("node {coordinator} coordinates a recovery"), &next_step);
            command::answer(&self.data_dir, number, Report::Ended(Err(problem))).await;
        }
        if repeats {
            self.send_to_coordinator(&Message::Waiting { id, result: attempt.check_lost(&self.links) });
        }
        if self.applied == Some(Ok(())) && self.has_restarted(coordinator) { Next::Open } else { Next::Wait }
    }
}
