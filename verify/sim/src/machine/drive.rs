//! Runs one node as the server does: passes it events, and carries out its outputs in order.

use std::collections::BTreeMap;

use node::{Fatal, Input, Lanes, LongJobKind, NodeEvent, Output};
use types::{Applied, NodeId, Now, Role};
use wire::{PeerMessage, message::RaftKind};

use super::{inputs::InputSummary, summaries::EventSummary};
use crate::{
    checks::{
        invariants::{CheckOutcome, is_left_out},
        promises, receipts,
    },
    clients::{
        degrade::DegradeClients, increments::IncrementClients, leaderless::LeaderlessClients,
        paxos::PaxosClients, procedure::Procedures, streams::StreamClients,
    },
    machine::{
        network::{Frame, LostDirection},
        process::{JobDone, LogResult, StopReason, StoreJob, store_stop},
    },
    world::{
        World,
        event::{Event, ProcessEvent},
        failure::Violation,
        plan::MS,
        trace::{Content, entry_data},
    },
};

/// Longest duration of one turn of a node's loop. Events that arrive during the turn are handled before the next
/// poll.
const TURN_US_MAX: u64 = 300;

impl World {
    pub(crate) fn on_process(
        &mut self,
        node: NodeId,
        boot: u64,
        what: ProcessEvent,
    ) -> Result<(), Violation> {
        let host = &self.hosts[node.0 as usize];
        if host.process.is_none() || host.boot != boot {
            return Ok(());
        }
        let disk_work = matches!(what, ProcessEvent::LogDone | ProcessEvent::JobDone);
        if disk_work && host.stalled_until_us > self.now_us {
            self.counts.add("disk_work_stalled", 1);
            self.queue.push(host.stalled_until_us, Event::Process { node, boot, what });
            return Ok(());
        }
        let worked = match what {
            _ if disk_work && self.halts_in_work(node, what) => Ok(()),
            ProcessEvent::Tick => {
                let tick_us = self.hosts[node.0 as usize].clock.virtual_us(self.plan.timing.tick_ms * MS);
                self.schedule(node, ProcessEvent::Tick, tick_us);
                self.check_cold_rot(node).unless_left_out()?;
                self.watch_space(node).and_then(|()| self.input(node, Input::Tick))
            }
            ProcessEvent::Poll => self.poll(node),
            ProcessEvent::LogDone => self.on_log_done(node),
            ProcessEvent::LogRetry => self.watch_space(node).map(|()| self.begin_write(node)),
            ProcessEvent::JobDone => self.on_job_done(node),
            ProcessEvent::LongJobDone => self.on_long_job_done(node),
        };
        worked.or_else(|stop| self.on_stop(node, stop))
    }

    /// Delivers messages from a peer.
    pub(crate) fn deliver(&mut self, frame: &Frame, messages: Vec<PeerMessage>) -> Result<(), Violation> {
        let (to, from) = (frame.to, frame.from);
        for node in [to, from] {
            let traffic = &mut self.hosts[node.0 as usize].traffic;
            traffic.messages += messages.len() as u64;
            traffic.bytes += frame.bytes.len() as u64;
        }
        for message in messages {
            if self.hosts[to.0 as usize].process.is_none() {
                return Ok(());
            }
            let unaffected = self.state_of_stranger(to, &message);
            self.input_or_stop(to, Input::Peer { from, message })?;
            if let Some((group, before)) = unaffected {
                self.check_unaffected(to, group, before).unless_left_out()?;
            }
        }
        Ok(())
    }

    pub(crate) fn on_peer_down(&mut self, node: NodeId, peer: NodeId) -> Result<(), Violation> {
        self.input_or_stop(node, Input::PeerDown(peer))
    }

    /// Delivers a client's request.
    pub(crate) fn on_request(&mut self, node: NodeId, token: u64) -> Result<(), Violation> {
        self.oracle.membership.on_request(self.now_us, token);
        if PaxosClients::owns(token) {
            return self.on_paxos_request(node, token);
        }
        if LeaderlessClients::owns(token) {
            return self.on_leaderless_request(node, token);
        }
        if IncrementClients::owns(token) {
            return self.on_increment_request(node, token);
        }
        if DegradeClients::owns(token) {
            return self.on_degrader_request(node, token);
        }
        if StreamClients::owns(token) {
            return self.on_stream_request(node, token);
        }
        if Procedures::owns(token) {
            return self.on_procedure_request(node, token);
        }
        if self.delay_read(node, token) {
            return Ok(());
        }
        let now = self.now(node);
        let host = &self.hosts[node.0 as usize];
        let running = host.process.is_some();
        let Some(waiting) = self.clients.waiting(token) else { return Ok(()) };
        if self.network.loses(waiting.client, node, LostDirection::Requests) {
            self.counts.add("requests_lost", 1);
            // The client waited in vain and does not know whether the request took effect.
            self.lose(token, Applied::Unknown);
            return Ok(());
        }
        if !running {
            self.lose(token, Applied::NotApplied);
            return Ok(());
        }
        waiting.delivered = Some(host.boot);
        self.times.on_request(token);
        let (request, timeout_ms) =
            (self.degraders.with_named_level(waiting.request.clone()), waiting.timeout_ms);
        self.queue.push(self.overdue_us(node, timeout_ms), Event::Overdue { node, token });
        let deadline_ms = now.mono_ms + timeout_ms;
        let request = self.plan.with_placement(request);
        if self.read_without_poll(node, token, &request)? {
            return Ok(());
        }
        self.input_or_stop(node, Input::Client { token, request, deadline_ms })
    }

    pub(crate) fn input_or_stop(&mut self, node: NodeId, input: Input) -> Result<(), Violation> {
        if let Input::Client { token, .. } = &input
            && self.is_awake(node)
        {
            self.observe_request(*token);
        }
        self.input(node, input).or_else(|stop| self.on_stop(node, stop))
    }

    pub(crate) fn now(&self, node: NodeId) -> Now {
        self.hosts[node.0 as usize].clock.now(self.now_us)
    }

    /// Passes an event to a node and schedules a poll of the node.
    fn input(&mut self, node: NodeId, input: Input) -> Result<(), StopReason> {
        let now = self.now(node);
        let host = &mut self.hosts[node.0 as usize];
        let Some(process) = &mut host.process else { return Ok(()) };
        let wall_ms = process.node.corrected(now).wall_ms;
        self.times.on_clock(node, host.boot, wall_ms);
        self.standby.on_clock(self.now_us, wall_ms);
        self.trace.line(self.now_us, format_args!("node {node} <- {}", InputSummary(&input)));
        if let Input::Client { token, .. } = &input {
            process.arrivals_ms.insert(*token, now.mono_ms);
        }
        let is_tick = matches!(input, Input::Tick);
        self.oracle.sleep.on_input((node, host.boot), &input);
        process.node.handle(now, input).map_err(fatal)?;
        if is_tick {
            let checked =
                self.oracle.sleep.after_tick((node, host.boot), now, &process.node, &self.plan.timing);
            checked.unless_left_out().map_err(StopReason::Broken)?;
        }
        if !process.poll_due {
            process.poll_due = true;
            let delay = self.dice.below(TURN_US_MAX);
            self.schedule(node, ProcessEvent::Poll, delay);
        }
        Ok(())
    }

    fn poll(&mut self, node: NodeId) -> Result<(), StopReason> {
        let now = self.now(node);
        let host = &mut self.hosts[node.0 as usize];
        let Some(process) = &mut host.process else { return Ok(()) };
        let wall_ms = process.node.corrected(now).wall_ms;
        self.times.on_clock(node, host.boot, wall_ms);
        self.standby.on_clock(self.now_us, wall_ms);
        process.poll_due = false;
        let silent = self.oracle.silent_group(now, node, &process.node);
        let mut outputs = std::mem::take(&mut self.spare_outputs);
        let lanes = self.plan.threads.then_some(&mut self.dice as &mut dyn Lanes);
        let active = (self.plan.idle_shards() > 0).then(|| process.node.active_groups());
        process.node.poll_on(now, lanes, &mut outputs).map_err(fatal)?;
        let groups = self.oracle.groups_to_check(&process.node, active, &outputs);
        // The checks must know the entries applied and committed in this poll before they see its responses.
        let troubles = self.hosts[node.0 as usize].troubles.clone();
        troubles.look(true);
        let seen = self.follow_topology(node).unless_left_out();
        let seen = seen.and_then(|()| self.follow_placements(node, &outputs).unless_left_out());
        let seen = seen.and_then(|()| self.check_degradable(node, &outputs));
        let seen =
            seen.and_then(|()| self.oracle.after_poll(self.now_us, &self.hosts, node.0 as usize, &groups));
        let seen = seen.and_then(|()| self.check_redis_replica(node));
        let seen = seen.and_then(|()| self.follow_commits());
        let seen = seen.and_then(|()| self.follow_standby(node, &groups));
        troubles.look(false);
        seen.unless_left_out().map_err(StopReason::Broken)?;
        self.check_version(node).unless_left_out().map_err(StopReason::Broken)?;
        let mut sends: BTreeMap<NodeId, Vec<PeerMessage>> = BTreeMap::new();
        for output in outputs.drain(..) {
            let output = match output {
                Output::SendBlock(response) => {
                    let (to, message) = response.load();
                    Output::Send { to, message }
                }
                output => output,
            };
            if let (Some(group), Output::Reply { token, result: Ok(reply), .. }) = (silent, &output) {
                let shard = self.answering_shard(*token);
                self.oracle
                    .check_silent(node, group, shard, reply)
                    .unless_left_out()
                    .map_err(StopReason::Broken)?;
            }
            match output {
                Output::Send { to, message } => {
                    if self.oracle.look_inside {
                        let kept = promises::check(&self.hosts[node.0 as usize], to, &message);
                        kept.unless_left_out().map_err(StopReason::Broken)?;
                    }
                    self.oracle.on_send(&message).map_err(StopReason::Broken)?;
                    self.oracle.sleep.on_send((node, self.hosts[node.0 as usize].boot), &message);
                    self.count_message(&message);
                    if !self.load.steps.loses(self.now_us, [node, to], &message) {
                        sends.entry(to).or_default().push(message);
                    }
                }
                output => match self.carry_out(node, output) {
                    Err(StopReason::Broken(broken)) if is_left_out(broken.invariant) => {}
                    carried_out => carried_out?,
                },
            }
        }
        self.spare_outputs = outputs;
        for (to, messages) in sends {
            self.trace.line(self.now_us, format_args!("node {node} -> {to}: {} messages", messages.len()));
            for (delay, frame) in self.network.send(self.now_us, (node, to), &messages, &mut self.counts) {
                let content = Content(|| &frame.bytes);
                self.trace.line(self.now_us, format_args!("  a frame in {delay} us: {content}"));
                self.queue.push(self.now_us + delay, Event::Frame(frame));
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, node: NodeId, output: Output) -> Result<(), StopReason> {
        if let Output::Write(batch) = &output {
            self.check_formats(node, batch).unless_left_out().map_err(StopReason::Broken)?;
        }
        let Some(process) = &mut self.hosts[node.0 as usize].process else { return Ok(()) };
        match output {
            Output::Send { .. } | Output::SendBlock(_) => unreachable!("sends are gathered by the caller"),
            Output::Write(batch) => {
                let (seq, bytes) = (batch.seq.0, batch.entry_bytes());
                let content = Content(|| entry_data(&batch));
                self.trace.line(
                    self.now_us,
                    format_args!("node {node} writes batch {seq} of {bytes} bytes: {content}"),
                );
                self.oracle.on_write(&batch);
                process.write(batch);
                self.begin_write(node);
            }
            Output::Checkpoint(job) => self.push_job(node, StoreJob::Checkpoint(job)),
            Output::Install(job) => self.push_job(node, StoreJob::Install(job)),
            Output::Reclaim(job) => self.push_job(node, StoreJob::Reclaim(job)),
            Output::Shrink(job) => self.push_job(node, StoreJob::Shrink(job)),
            Output::LongJob(job) => {
                let us_max = match job.kind() {
                    LongJobKind::Program => self.plan.long_program_us_max,
                    LongJobKind::Entry => self.plan.long_program_us_max / 10,
                    LongJobKind::Scrub => 50 * MS,
                    // Half a microsecond for each byte. Few snapshots fill a larger chunk.
                    LongJobKind::Snapshot => self.plan.limits.snapshot_chunk_bytes.min(16 * 1024) as u64 / 2,
                };
                process.long_jobs.push(job);
                let delay = self.dice.below(us_max);
                self.schedule(node, ProcessEvent::LongJobDone, delay);
            }
            Output::Retain(first_needed) => {
                process.retain(first_needed.clone())?;
                self.hosts[node.0 as usize].durable.retain(&first_needed);
            }
            Output::Span(_) => unreachable!("no request is traced"),
            Output::Reply { token, result, journey } => {
                if let Some(arrival_ms) = process.arrivals_ms.remove(&token) {
                    let took_ms = self.now(node).mono_ms - arrival_ms;
                    receipts::check_phases(token, journey.phases, took_ms)
                        .unless_left_out()
                        .map_err(StopReason::Broken)?;
                }
                self.on_reply(node, token, result).map_err(StopReason::Broken)?
            }
            Output::Watch { token, event } if self.book.owns(token) => self.book.on_watch(token, event),
            Output::Watch { token, event } if Procedures::owns(token) => {
                self.note(format_args!("node {node} tells watch {token}: {event:?}"));
                self.procedures.on_watch(token, event);
            }
            Output::Watch { token, event } => {
                self.on_watch_event(node, token, &event).map_err(StopReason::Broken)?;
            }
            Output::Disconnect { peer, reason } => {
                // A node that lost data cannot tell its own loss from a leader that claims too much.
                let forgetful = [node, peer].iter().any(|node| self.hosts[node.0 as usize].forgot.is_some());
                self.counts.add("accused_after_forgetting", forgetful.into());
                if self.oracle.look_inside && !forgetful {
                    let message = format!("node {node} disconnects node {peer}: {reason}");
                    let accused = Err(Violation::safety("good_peers_are_not_accused", message));
                    accused.unless_left_out().map_err(StopReason::Broken)?;
                }
                self.queue.push(self.now_us, Event::PeerDown { node, peer });
                self.queue.push(self.now_us, Event::PeerDown { node: peer, peer: node });
            }
            Output::Event(event) => {
                self.note(format_args!("node {node}: {}", EventSummary(&event)));
                match event {
                    NodeEvent::SnapshotSending { group, to, .. } => {
                        self.check_copy(node, group, to).unless_left_out().map_err(StopReason::Broken)?;
                        self.counts.add("snapshots_sent", 1);
                        self.on_snapshot(node, to);
                        if self.plan.swarm.is_some() && self.hosts[node.0 as usize].has_damaged_segments {
                            self.injector.uncopied.insert(to);
                        }
                    }
                    NodeEvent::SnapshotInstalled { group, .. } => {
                        self.counts.add("snapshots_installed", 1);
                        let foreign = &mut self.oracle.foreign;
                        *foreign = foreign.filter(|foreign| (foreign.node, foreign.group) != (node, group));
                    }
                    NodeEvent::ReplicasDiffer { .. } => self.counts.add("differences_found", 1),
                    NodeEvent::Checkpointed { .. } => self.counts.add("checkpoints", 1),
                    NodeEvent::GroupStopped { .. } => self.counts.add("groups_stopped", 1),
                    NodeEvent::GroupReclaimed { .. } => self.counts.add("groups_reclaimed", 1),
                    NodeEvent::LogIsSlow { .. } => self.counts.add("slow_logs_handed_over", 1),
                    NodeEvent::BlockDamaged { .. } => self.counts.add("blocks_damaged", 1),
                    NodeEvent::BlockRepaired { .. } => self.counts.add("blocks_repaired", 1),
                    NodeEvent::FileDamaged { file, .. } => {
                        self.check_reported_damage(node, &file.name).map_err(StopReason::Broken)?;
                    }
                    NodeEvent::Role { group, role, leader, .. } => {
                        let (boot, now_ms) = (self.hosts[node.0 as usize].boot, self.now(node).mono_ms);
                        self.silence.on_role((node, group), boot, leader, now_ms);
                        if role == Role::Leader {
                            self.on_elected(node);
                        }
                    }
                    NodeEvent::RemoteLeader { group, leader, .. } => {
                        let (boot, now_ms) = (self.hosts[node.0 as usize].boot, self.now(node).mono_ms);
                        self.silence.on_role((node, group), boot, leader, now_ms);
                    }
                    NodeEvent::ReplicaAdded { .. } => self.on_replica_added(node),
                    NodeEvent::ReplicaErased { .. } => self.counts.add("replicas_erased", 1),
                    NodeEvent::Topology(topology) => self.on_topology(node, &topology),
                    NodeEvent::MembersChanged { .. } => self.counts.add("members_changed", 1),
                    NodeEvent::GroupStarted { .. }
                    | NodeEvent::ReplicaStopped { .. }
                    | NodeEvent::ValueTooLong { .. }
                    | NodeEvent::Degraded { .. }
                    | NodeEvent::Reconciled { .. } => {}
                    NodeEvent::ProvisionalDropped { writes, .. } => {
                        self.counts.add("provisional_writes_deleted", writes.len() as u64)
                    }
                    NodeEvent::HistoryShortened { group, revision } => {
                        self.oracle.shortened.insert((group, revision));
                    }
                    NodeEvent::Room { .. } => self.counts.add("room_changed", 1),
                    NodeEvent::Shrunk { shrunk, .. } => {
                        self.counts
                            .add("state_files_shortened", (shrunk.after_bytes < shrunk.before_bytes).into());
                    }
                }
            }
        }
        Ok(())
    }

    fn begin_write(&mut self, node: NodeId) {
        let host = &mut self.hosts[node.0 as usize];
        if host.process.as_mut().is_some_and(|process| process.begin_write()) {
            let delay = host.disk_us(&mut self.dice, self.plan.write_us);
            host.writes_since_us = self.now_us;
            self.schedule(node, ProcessEvent::LogDone, delay);
        }
    }

    fn push_job(&mut self, node: NodeId, job: StoreJob) {
        let usual_us = self.job_us();
        let host = &mut self.hosts[node.0 as usize];
        if matches!(job, StoreJob::Install(_))
            && let Some(operations) = host.halt_in_install.take()
        {
            host.halt_in_work = Some(operations);
        }
        if host.process.as_mut().is_some_and(|process| process.push_job(job)) {
            let delay = host.disk_us(&mut self.dice, usual_us);
            self.schedule(node, ProcessEvent::JobDone, delay);
        }
    }

    fn on_log_done(&mut self, node: NodeId) -> Result<(), StopReason> {
        match self.hosts[node.0 as usize].finish_write()? {
            LogResult::Written(batches) => {
                let log = &self.hosts[node.0 as usize].durable;
                self.oracle.on_durable(log, &batches).map_err(StopReason::Broken)?;
                let took_us = self.now_us - self.hosts[node.0 as usize].writes_since_us;
                self.begin_write(node);
                let seq = batches.last().expect("a round has a batch").seq;
                self.input(node, Input::Written { seq, took_us })
            }
            LogResult::NoSpace => {
                self.counts.add("log_full", 1);
                self.schedule(node, ProcessEvent::LogRetry, 50 * MS);
                self.watch_space(node)
            }
        }
    }

    fn on_job_done(&mut self, node: NodeId) -> Result<(), StopReason> {
        let usual_us = self.job_us();
        let host = &mut self.hosts[node.0 as usize];
        let Some(process) = &mut host.process else { return Ok(()) };
        let Some((done, more)) = process.finish_job()? else { return Ok(()) };
        if more {
            let delay = host.disk_us(&mut self.dice, usual_us);
            self.schedule(node, ProcessEvent::JobDone, delay);
        }
        let input = match done {
            JobDone::Checkpoint(done) => Input::CheckpointDone(done),
            JobDone::Reclaim(done) => Input::ReclaimDone(done),
            JobDone::Shrink(done) => Input::ShrinkDone(done),
            JobDone::Install(done) => {
                self.hosts[node.0 as usize].durable.stored(done.group(), done.position());
                Input::InstallDone(done)
            }
        };
        self.input(node, input)
    }

    fn on_long_job_done(&mut self, node: NodeId) -> Result<(), StopReason> {
        let Some(process) = &mut self.hosts[node.0 as usize].process else { return Ok(()) };
        let job = process.long_jobs.swap_remove(self.dice.below(process.long_jobs.len() as u64) as usize);
        self.input(node, Input::LongJobDone(job.run()))
    }

    fn watch_space(&mut self, node: NodeId) -> Result<(), StopReason> {
        let host = &mut self.hosts[node.0 as usize];
        let Some(process) = &mut host.process else { return Ok(()) };
        match process.watch_space(&host.files)? {
            Some(space) => self.input(node, space),
            None => Ok(()),
        }
    }

    fn count_message(&mut self, message: &PeerMessage) {
        match &message.body {
            Some(wire::PeerBody::Forward(_)) => self.counts.add("forwards", 1),
            Some(wire::PeerBody::Raft(raft)) if raft.kind() == RaftKind::TimeoutNow => {
                self.counts.add("handed_over", 1);
            }
            _ => {}
        }
    }
}

pub(super) fn fatal(fatal: Fatal) -> StopReason {
    match fatal {
        Fatal::Store(error) => store_stop(error),
        error @ Fatal::ClusterVersion { .. } => StopReason::TooOld(error.to_string()),
        fatal => StopReason::Broken(Violation::crash("node_goes_on", fatal.to_string())),
    }
}
