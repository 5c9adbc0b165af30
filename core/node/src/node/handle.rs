//! Dispatch of inputs to the parts of the node.

use types::{GroupId, Hlc, NodeId, Now, Replica, ReplicaId};
use wire::{PeerBody, PeerMessage};

use super::Node;
use crate::{
    api::{
        Fatal, Input,
        long_jobs::{JobResult, LongJobDone},
        participation::Participation,
    },
    lanes::LaneInput,
    problems,
    request_path::RequestPath,
    router::forwarding,
    tasks::Turn,
};

impl Node {
    /// Handles one input.
    ///
    /// # Errors
    /// [`Fatal`]: stop the process and keep the files.
    pub fn handle(&mut self, now: Now, input: Input) -> Result<(), Fatal> {
        let now = self.corrected(now);
        self.clock.set_wall(now);
        self.tasks.set_time(now);
        self.router.advance_to_us(now.mono_ms.saturating_mul(1_000));
        if !matches!(
            input,
            Input::Client { .. } | Input::Peer { .. } | Input::Written { .. } | Input::WatchCredit { .. }
        ) {
            self.handle_queued(now)?;
        }
        match input {
            Input::Tick => self.on_tick(now)?,
            Input::Standing(standing) => self.standing = standing,
            // This node's answer could depend on a vote that it has forgotten.
            Input::Peer { .. } if self.standing != Participation::Member => {}
            Input::Peer { from, message } => {
                self.clock.observe(Hlc(message.hlc));
                self.on_peer(now, from, message)?;
            }
            Input::PeerDown(peer) => self.on_peer_down(now, peer),
            Input::EmptyPeer { peer, newest_version, release } => {
                self.catalog.on_release(now, peer, newest_version, &release);
            }
            Input::Admitted { replica, founders } => self.on_admitted(now, replica, founders)?,
            Input::Applicant { node, disk, invitation } => self.on_applicant(now, node, disk, invitation),
            Input::Client { token, mut request, deadline_ms } => {
                match self.lane_group_of_request(now, &mut request) {
                    Some(group) => self.queue(group, LaneInput::Client { token, request, deadline_ms }),
                    None => {
                        self.handle_queued(now)?;
                        self.receive_request(now, token, request, deadline_ms);
                    }
                }
            }
            Input::Watch { token, request } => self.receive_watch(now, token, request),
            Input::WatchCredit { token, bytes } => self.watches.credit(token, bytes),
            Input::WatchAsk { token } => {
                if !self.unknown.ask(token) {
                    self.watches.ask(token);
                }
            }
            Input::Unwatch { token } => {
                self.unknown.unwatch(token);
                self.watches.remove(token);
            }
            Input::Written { seq, took_us } => {
                for (group, ready) in self.disk.on_written(now, seq, took_us) {
                    self.with_engines(now, |engines, context| engines.written(context, group, ready))?;
                }
            }
            Input::Space { free_bytes, capacity_bytes, log_is_full } => {
                self.on_space(now, free_bytes, capacity_bytes, log_is_full)
            }
            Input::CheckpointDone(Some(done)) => {
                self.disk.finish_checkpoint(now, done);
                self.on_checkpointed();
            }
            Input::CheckpointDone(None) => {
                self.disk.abort_checkpoint(now);
                self.engines.raft.checkpoint_failed();
            }
            Input::InstallDone(done) => {
                if !self.with_engines(now, |engines, context| engines.raft.on_install_done(context, done))? {
                    // The keyspace may have been deleted during the installation, which left rows to remove.
                    self.find_deleted();
                }
            }
            Input::LongJobDone(LongJobDone { result: Ok(JobResult::Scrub(done)), .. }) => {
                self.on_scrub_done(now, *done)
            }
            Input::LongJobDone(done) => {
                self.with_engines(now, |engines, context| engines.raft.on_long_job_done(context, done))?;
            }
            Input::ReclaimDone(done) => {
                self.disk.on_reclaim_done(now, done, &mut self.outbox);
                self.list_damaged_files(now);
            }
            Input::ShrinkDone(done) => self.disk.on_shrink_done(now, done, &mut self.outbox)?,
        }
        Ok(())
    }

    fn on_tick(&mut self, now: Now) -> Result<(), Fatal> {
        self.peers.on_tick(now);
        self.peers.set_wall_bounds(self.wall_clocks.bounds(now, &self.config, self.directory.topology()));
        types::planted!(if self.config.has_bug(types::Planted::SuspicionElects) {
            for peer in self.peers_heard(now).into_iter().filter(|peer| peer.suspected) {
                self.on_peer_down(now, peer.node);
            }
        });
        self.disk.on_tick();
        let log_sync_us = self.disk.log_sync_us(now, &self.config);
        let changed = self.peers.take_changed_peers();
        self.with_engines(now, |engines, context| {
            engines.raft.wake_due(context, &changed);
            engines.maintain(context, log_sync_us)
        })?;
        let upgrade =
            self.catalog.tick_upgrade(now, &self.config, self.directory.topology(), &self.engines.raft);
        self.submit_all(upgrade);
        self.catalog.cancel_abandoned(now, &self.directory, self.disk.store(), &mut self.engines.raft)?;
        self.tick_replicas(now)?;
        self.tick_topology(now)?;
        self.router.repeat_unanswered(now);
        self.watches.on_tick();
        self.copiers.on_tick();
        self.start_settlers();
        self.change_reads.on_tick();
        self.tick_sessions(now);
        self.engines.paxos.tick();
        let trusts_clock = self.wall_clocks.are_compared(now, self.directory.topology());
        self.with_engines(now, |engines, context| engines.leaderless.tick(context, trusts_clock))?;
        self.resume_due_tasks(Turn::Tick);
        let takes_part = self.standing == Participation::Member;
        self.with_engines(now, |engines, context| engines.raft.tick(context, takes_part, log_sync_us))?;
        if let Some(list) =
            self.with_engines(now, |engines, context| engines.raft.due_leader_list(context, takes_part))
        {
            self.peers.list_leaderships(list);
        }
        Ok(())
    }

    /// Takes a peer's message. A message that breaks the protocol closes the connection, and never stops this node.
    fn on_peer(&mut self, now: Now, from: NodeId, message: PeerMessage) -> Result<(), Fatal> {
        let sender = Replica { node: from, id: ReplicaId::from_field(message.from_replica, from) };
        if message.body.as_ref().is_some_and(|body| self.is_from_stranger(sender, body)) {
            types::mark!("stranger_ignored");
            return Ok(());
        }
        if self.peers.on_message(now, &self.config, from) {
            self.engines.raft.compare_anew();
        }
        let group = GroupId(message.group);
        let Some(body) = message.body else { return Ok(()) };
        if let Some(group) = self.lane_group_of_message(group, &body) {
            self.queue(group, LaneInput::Peer { from, body });
            return Ok(());
        }
        // These messages are frequent, and independent of the queued inputs.
        if !matches!(body, PeerBody::Raft(_) | PeerBody::Forward(_) | PeerBody::ForwardReply(_)) {
            self.handle_queued(now)?;
        }
        self.on_peer_body(now, from, group, body)
    }

    pub(super) fn on_peer_body(
        &mut self,
        now: Now,
        from: NodeId,
        group: GroupId,
        body: PeerBody,
    ) -> Result<(), Fatal> {
        match body {
            PeerBody::Forward(forward) => {
                if self.engines.raft.get(group).is_none()
                    && self.directory.is_deleted(self.disk.store(), group)
                {
                    forwarding::refuse_deleted(&self.directory, from, group, &forward, &mut self.outbox);
                } else {
                    self.on_forward(now, from, group, &forward);
                }
            }
            PeerBody::ForwardReply(reply) => {
                self.on_forward_reply(now, from, &reply);
            }
            PeerBody::NodeHeartbeat(heartbeat) => {
                self.peers.on_heartbeat(now, from, &heartbeat);
                if let Some(report) = heartbeat.report {
                    self.steering.reports.on_heartbeat(from, report);
                }
                if let Some(storage) = &heartbeat.storage
                    && !self.steering.reports.on_storage(from, storage)
                {
                    self.outbox.disconnect(from, "a list of replicas cannot be decoded");
                }
                self.wall_clocks.on_heartbeat(now, from, &heartbeat);
                self.catalog.on_heartbeat(now, from, &heartbeat);
                self.with_engines(now, |engines, context| {
                    engines.leaderless.on_boot(context, from, heartbeat.boot)
                });
                self.disk.on_peer_room(from, &heartbeat);
            }
            PeerBody::Provisional(sync) => {
                self.start_fallback(now, group)?;
                if self.engines.has_fallback(group) {
                    self.with_fallback(now, group, |fallback, context, replica| {
                        fallback.step(context, replica, from, &sync)
                    })?;
                }
            }
            body => self.with_engines(now, |engines, context| engines.step(context, from, group, body))?,
        }
        Ok(())
    }

    /// The connection to a peer was lost: requests to it may not have arrived, and its answers may be lost.
    pub(super) fn on_peer_down(&mut self, now: Now, peer: NodeId) {
        if self.directory.topology().nodes.contains_key(&peer) {
            self.peers.on_down(peer);
        }
        self.catalog.on_peer_down(peer);
        self.with_engines(now, |engines, context| engines.on_peer_down(context, peer));
        for id in self.router.forwarded_to(peer) {
            types::planted!(if self.config.has_bug(types::Planted::ProgramResentInSameTerm)
                && self.router.awaits_log(id)
            {
                self.router.retry(id, 0);
                continue;
            });
            if !self.router.retry_repeatable(id, 0) && !self.router.awaits_log(id) {
                self.answer(id, Err(problems::leader_lost(peer)));
            }
        }
    }

    fn on_space(&mut self, now: Now, free_bytes: u64, capacity_bytes: u64, log_is_full: bool) {
        types::planted!(if self.config.has_bug(types::Planted::RoomNeverNoticed)
            && self.disk.room() == crate::SpaceLevel::Nothing
        {
            return;
        });
        self.disk.on_space(free_bytes, capacity_bytes, log_is_full, &self.config.limits);
        self.follow_space(now);
    }
}
