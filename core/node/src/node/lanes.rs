//! The node's side of [lanes](crate::lanes): it queues their inputs, lends them their state, and takes it back.

use std::{mem, sync::Arc};

use types::{GroupId, Now};
use wire::PeerBody;

use super::Node;
use crate::{
    api::{Fatal, Op, Request, participation::Participation, redis::RedisOp},
    disk::space::Space,
    engine::SPARE_ITEMS_MAX,
    guests,
    lanes::{Lane, LaneInput, Lanes, Parts, SharedState, counts_pending},
    members::Peers,
    outbox::Outbox,
    request::lock_names,
    router::routing::{is_for_fallback, only_group_of},
};

/// Each lane's groups that can be lent now, and its amount of work.
struct Plan {
    groups: Vec<Vec<GroupId>>,
    work: Vec<usize>,
}

impl Node {
    /// The group of a client's request, if a lane can handle the request. Lanes cannot check a session's positions, so
    /// that happens here.
    pub(super) fn lane_group_of_request(&self, now: Now, request: &mut Request) -> Option<GroupId> {
        if self.config.lanes == 1 || self.standing != Participation::Member || counts_pending(request) {
            return None;
        }
        // Only the node sees all waits, of which this request ends one.
        if matches!(request.op, Op::Redis(RedisOp::Leave { .. })) {
            return None;
        }
        if lock_names::has_any(request) || guests::needs_task(&self.directory, request).is_some() {
            return None;
        }
        self.directory.shorten(&mut request.options.session);
        if !self.checks.waiting.is_empty() || !self.has_real_positions(now, request) {
            return None;
        }
        only_group_of(&self.directory, request)
            .filter(|group| self.has_replica(*group) && !is_for_fallback(&self.engines, request, *group))
    }

    /// The group of a peer's message, if a lane can handle the message.
    pub(super) fn lane_group_of_message(&self, group: GroupId, body: &PeerBody) -> Option<GroupId> {
        let group = match body {
            _ if self.config.lanes == 1 => return None,
            PeerBody::Forward(forward) if forward.is_for_replica => return None,
            PeerBody::Raft(_) | PeerBody::Forward(_) => group,
            PeerBody::ForwardReply(reply) => self.router.forwarded_by_lane(reply.id)?,
            _ => return None,
        };
        (group != GroupId::META && self.engines.raft.get(group).is_some()).then_some(group)
    }

    pub(super) fn queue(&mut self, group: GroupId, input: LaneInput) {
        // Only active groups are lent.
        self.engines.raft.activate(group);
        self.queues[self.config.lane_of(group)].push((group, input));
    }

    /// Handles all queued inputs without lanes, so that the next input does not overtake them.
    pub(super) fn handle_queued(&mut self, now: Now) -> Result<(), Fatal> {
        self.handle_queued_if(now, |_, _| true)
    }

    fn handle_queued_if(&mut self, now: Now, picks: impl Fn(usize, GroupId) -> bool) -> Result<(), Fatal> {
        for lane in 0..self.queues.len() {
            if self.queues[lane].is_empty() {
                continue;
            }
            let mut queue = mem::take(&mut self.queues[lane]);
            for (group, input) in queue.extract_if(.., |(group, _)| picks(lane, *group)) {
                match input {
                    LaneInput::Client { token, request, deadline_ms } => {
                        self.receive_request(now, token, request, deadline_ms);
                    }
                    LaneInput::Peer { from, body } => self.on_peer_body(now, from, group, body)?,
                }
            }
            queue.shrink_to(SPARE_ITEMS_MAX);
            self.queues[lane] = queue;
        }
        Ok(())
    }

    /// Handles all queued inputs, on lanes if there is enough work for them. Returns whether anything was done.
    pub(super) fn poll_lanes(&mut self, now: Now, lanes: Option<&mut dyn Lanes>) -> Result<bool, Fatal> {
        if self.config.lanes == 1 {
            return Ok(false);
        }
        let queued: usize = self.queues.iter().map(Vec::len).sum();
        // A lane knows only its own requests, so the node enforces their limit.
        let fits = self.router.len() + queued < self.config.limits.pending_requests_max;
        if let Some(lanes) = lanes.filter(|_| fits)
            && let plan = self.plan()
            && lanes.is_worth(&plan.work)
            && let Some(space) = self.disk.lend().2.for_lane()
        {
            self.handle_queued_if(now, |lane, group| plan.groups[lane].binary_search(&group).is_err())?;
            self.run_lanes(now, lanes, plan, &space)?;
            return Ok(true);
        }
        self.handle_queued(now).map(|()| queued > 0)
    }

    fn plan(&self) -> Plan {
        let work_of = |queue: &Vec<(_, LaneInput)>| queue.iter().map(|(_, input)| input.work()).sum();
        let work = self.queues.iter().map(work_of).collect();
        let mut plan = Plan { groups: vec![Vec::new(); self.config.lanes], work };
        for group in self.engines.raft.active().filter(|group| group.may_be_lent()) {
            let lane = self.config.lane_of(group.id());
            plan.groups[lane].push(group.id());
            plan.work[lane] += group.work(!self.queues[lane].is_empty());
        }
        plan
    }

    fn run_lanes(&mut self, now: Now, lanes: &mut dyn Lanes, plan: Plan, space: &Space) -> Result<(), Fatal> {
        types::mark!("lanes_ran");
        let shared = Arc::new(SharedState {
            now,
            boot: self.boot,
            config: self.config.clone(),
            cluster_version: self.cluster_version(),
            directory: mem::take(&mut self.directory),
            peers: mem::replace(&mut self.peers, Peers::new(&self.config.timing)),
            pending_requests: self.router.len() + self.queues.iter().map(Vec::len).sum::<usize>(),
            allowance: self.disk.allowance(now, &self.config.limits),
        });
        let lent = self.lend(&shared, plan, space);
        let count = lent.len();
        let mut ended: Vec<_> = lanes.run(lent).into_iter().map(Lane::end).collect();
        assert_eq!(ended.len(), count, "the driver returns every lane");
        let shared = Arc::into_inner(shared).expect("all lanes have ended");
        (self.directory, self.peers) = (shared.directory, shared.peers);
        ended.sort_by_key(|(parts, _)| parts.number);
        let (parts, results): (Vec<_>, Vec<_>) = ended.into_iter().unzip();
        // A lane that failed may be in the middle of an entry, so its rows cannot be taken back.
        results.into_iter().collect::<Result<(), Fatal>>()?;
        self.take_back(now, parts)
    }

    fn lend(&mut self, shared: &Arc<SharedState>, plan: Plan, space: &Space) -> Vec<Lane> {
        let busy = plan.groups.into_iter().enumerate().filter(|(lane, _)| plan.work[*lane] > 0);
        let (numbers, groups): (Vec<_>, Vec<_>) = busy.unzip();
        types::planted!(let first_numbers = self.router.lend_ids().clone());
        let (store, log, _) = self.disk.lend();
        let lend = |((number, groups), rows): ((usize, &Vec<GroupId>), _)| {
            let inputs = mem::take(&mut self.queues[number]);
            // Each input is at most one request, and a lane forwards only first attempts, which keep their numbers.
            let count = inputs.len() as u64;
            let router = self.router.lend(number, count);
            types::planted!(let router = crate::planted::share_numbers(&self.config, router, &first_numbers));
            let parts = Parts {
                number,
                inputs,
                router,
                raft: self.engines.raft.lend(shared.now, number, groups),
                rows,
                log: log.for_lane(),
                space: space.clone(),
                clock: self.clock.fork(),
                outbox: Outbox::default(),
                passed_on: Vec::new(),
            };
            Lane::new(shared.clone(), parts, plan.work[number])
        };
        numbers.into_iter().zip(&groups).zip(store.lend(&groups)).map(lend).collect()
    }

    /// Takes back the state of all lanes, and only then carries out their effects, which may concern any group.
    fn take_back(&mut self, now: Now, lanes: Vec<Parts>) -> Result<(), Fatal> {
        let (mut engines, mut effects) = (Vec::new(), Vec::new());
        for mut lane in lanes {
            let (store, log, _) = self.disk.lend();
            store.take_back(lane.rows);
            log.append(lane.log);
            self.router.take_back(lane.number, lane.router);
            self.clock.join(lane.clock);
            self.outbox.append(lane.outbox);
            lane.inputs.shrink_to(SPARE_ITEMS_MAX);
            self.queues[lane.number] = lane.inputs;
            effects.append(&mut lane.passed_on);
            engines.push((lane.number, lane.raft));
        }
        self.with_engines(now, |own, context| {
            context.effects.append(&mut effects);
            engines.into_iter().try_for_each(|(lane, lent)| own.raft.take_back(context, lane, lent))
        })
    }
}
