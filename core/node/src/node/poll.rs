//! The order in which the parts work in one poll.
//!
//! A poll skips each part whose queues are empty. It looks at the queues themselves, so no flag can be forgotten.

use types::Now;
use wire::message::NodeHeartbeat;

use super::Node;
use crate::{
    api::{Fatal, NodeEvent, Output},
    catalog::cluster_version::with_release,
    lanes::Lanes,
    tasks::Turn,
};

/// Most further rounds of one poll for tasks and copiers. A local replica answers a step within its round.
const TASK_ROUNDS_MAX: usize = 4;

impl Node {
    /// Does all work that has become possible, and appends what the driver must carry out.
    /// Call it after every round of [`Node::handle`].
    ///
    /// # Errors
    /// [`Fatal`]: stop the process and keep the files.
    pub fn poll(&mut self, now: Now, out: &mut Vec<Output>) -> Result<(), Fatal> {
        self.poll_on(now, None, out)
    }

    /// Like [`Node::poll`]. With `lanes`, the driver's threads work on several Raft groups at once.
    ///
    /// # Errors
    /// [`Fatal`]: stop the process and keep the files.
    pub fn poll_on(
        &mut self,
        now: Now,
        lanes: Option<&mut dyn Lanes>,
        out: &mut Vec<Output>,
    ) -> Result<(), Fatal> {
        let (own, now) = (now, self.corrected(now));
        self.clock.set_wall(now);
        self.tasks.set_time(now);
        self.router.advance_to_us(now.mono_ms.saturating_mul(1_000));
        self.follow_space(now);
        self.follow_and_route(now)?;
        if self.poll_lanes(now, lanes)? {
            self.follow_and_route(now)?;
        }
        // Only steps that begin from here on cause a second round.
        self.router.take_more_to_do();
        self.poll_raft(now)?;
        let reconciles = self.poll_fallbacks(now)?;
        if self.router.take_more_to_do() || reconciles {
            self.route(now)?;
            self.poll_raft(now)?;
        }
        self.drive_reshards(now)?;
        for _ in 0..TASK_ROUNDS_MAX {
            if !self.poll_tasks(now)? {
                break;
            }
            self.route(now)?;
            self.poll_raft(now)?;
        }
        if self.engines.paxos.has_work() {
            self.with_engines(now, |engines, context| engines.paxos.poll(context))?;
        }
        if self.catalog.take_changed() {
            self.follow_catalog(now)?;
            self.router.routes.hasten_sweep();
            self.follow_routes(now);
        }
        let (store, raft) = (self.disk.store(), &mut self.engines.raft);
        self.catalog.create_configured_keyspaces(&self.config, &self.directory, store, raft, &mut self.clock);
        self.admit_known(now);
        self.expire(now);
        self.poll_tasks(now)?;
        if !self.tasks.is_empty() {
            self.resume_due_tasks(Turn::PollEnd);
        }
        if !self.watches.is_idle() || !self.change_reads.is_idle() {
            self.serve_watches(now)?;
        }
        if self.outbox.has_denials() {
            self.admit_known(now);
        }
        self.poll_disk(now)?;
        self.poll_scrub(now);
        let (raft, leaderless, router) = (&self.engines.raft, &self.engines.leaderless, &self.router);
        self.peers.release_stopping(|peer, lists| {
            raft.is_any_led_by(peer)
                || lists
                    .groups_of(peer)
                    .any(|group| raft.serving(&self.config, &self.directory, group).is_none())
                || router.awaits_outcome_from(peer)
                || leaderless.awaits_outcome_from(peer)
        });
        if self.peers.owes_heartbeats(now, self.directory.topology().peers_of(self.config.node), &self.outbox)
        {
            self.send_heartbeats(own, now);
        }
        self.outbox.flush(self.config.own(), &mut self.clock, out);
        out.extend(self.disk.take_batches().into_iter().map(Output::Write));
        Ok(())
    }

    /// `own` has this node's own wall clock, and `now` the corrected one.
    fn send_heartbeats(&mut self, own: Now, now: Now) {
        let storage = self.steering.reports.storage_for_heartbeats(self.config.node);
        let heartbeat = |to| {
            let heartbeat = NodeHeartbeat {
                boot: self.boot,
                storage: storage.clone(),
                report: self.steering.reports.for_heartbeat(self.config.node),
                ..self.disk.heartbeat(now, &self.config)
            };
            with_release(&self.config, self.wall_clocks.add_to(heartbeat, own, to))
        };
        let peers = self.directory.topology().peers_of(self.config.node);
        self.peers.send_heartbeats(now, peers, heartbeat, &mut self.outbox);
    }

    /// Follows roles before it routes, so that requests released by a change of leaders find the new leader at once.
    fn follow_and_route(&mut self, now: Now) -> Result<(), Fatal> {
        self.with_engines(now, |engines, context| engines.raft.follow_roles(context));
        self.follow_routes(now);
        self.admit_known(now);
        if !self.checks.waiting.is_empty() {
            self.submit_waiting(now);
        }
        self.poll_tasks(now)?;
        self.route(now)
    }

    /// Continues the tasks that wait for a round, the copiers and the dispatchers. Returns whether they submitted requests.
    fn poll_tasks(&mut self, now: Now) -> Result<bool, Fatal> {
        let has_steps = !self.tasks.is_empty() && self.resume_due_tasks(Turn::Round);
        let mut own = Vec::new();
        if self.copiers.is_due() {
            own = self.copiers.poll(now, &self.directory, &self.engines.raft, self.disk.store())?;
        }
        if self.dispatchers.is_due(now) {
            own.extend(self.dispatchers.poll(now, &self.directory, &self.engines.raft, self.disk.store())?);
        }
        if own.is_empty() {
            return Ok(has_steps);
        }
        self.submit_all(own);
        Ok(true)
    }

    /// Gives each active group its turn. A turn may activate a later group.
    fn poll_raft(&mut self, now: Now) -> Result<(), Fatal> {
        if self.engines.raft.meta().commands_waiting() > 0 {
            // A client's request may have waited for the first election. It must not precede the cluster's version.
            self.catalog.record_first_version(&self.config, self.disk.store(), &mut self.engines.raft);
        }
        let mut last = None;
        while let Some(group) = self.engines.raft.next_active(last) {
            self.with_engines(now, |engines, context| engines.poll_raft(context, group))?;
            last = Some(group);
        }
        Ok(())
    }

    /// Returns whether a fallback submitted requests.
    fn poll_fallbacks(&mut self, now: Now) -> Result<bool, Fatal> {
        let (standing, mut submitted) = (self.standing, false);
        for group in self.engines.due_fallbacks() {
            submitted |=
                self.with_engines(now, |engines, context| engines.poll_fallback(context, standing, group))?;
        }
        Ok(submitted)
    }

    /// Begins the disk's jobs that are due: removal of deleted rows, merges, a checkpoint, and shortening of the state file.
    fn poll_disk(&mut self, now: Now) -> Result<(), Fatal> {
        // The store's jobs end in order, so a snapshot cannot be installed behind a held checkpoint.
        if self.disk.drop_overtaken_checkpoint() {
            self.engines.raft.checkpoint_failed();
        }
        // No removal begins during a checkpoint, and a busy node may begin each checkpoint as the last one ends.
        self.disk.reclaim(now, &mut self.outbox);
        let shards = self
            .directory
            .values()
            .flat_map(|keyspace| keyspace.groups().map(move |group| (&keyspace.contract, group)));
        if self.disk.sweep_wants_checkpoint(now, &self.config, shards) {
            self.engines.raft.request_checkpoint();
        }
        let (logged_bytes, is_requested) =
            (self.engines.logged_bytes(), self.engines.raft.wants_checkpoint());
        if self.disk.plan_checkpoint(now, &self.config.limits, logged_bytes, is_requested) {
            self.begin_checkpoint(now);
        }
        self.release_checkpoint(now);
        // The scrub's checkpoint would prevent a compaction in place. The shrink comes before the scrub's next step.
        if !self.is_scrubbing()
            && !self.disk.holds_checkpoint()
            && self.disk.shrink_when_due(now, &self.config, || self.engines.raft.ids(), &mut self.outbox)?
        {
            self.engines.raft.request_checkpoint();
        }
        Ok(())
    }

    /// Whether the running checkpoint must end as soon as possible. Otherwise the driver may slow it down, in favour of
    /// requests.
    pub fn awaits_checkpoint(&self) -> bool {
        self.disk.awaits_checkpoint()
    }

    /// Releases the log entries that the last checkpoint covers.
    pub(super) fn on_checkpointed(&mut self) {
        let (applied, mut needed) = self.engines.checkpointed(self.disk.store(), &self.config.limits);
        let dropped = self.disk.drop_from_log(|group| self.engines.raft.owes_lost_writes(group));
        needed.extend(dropped.into_iter().map(|group| (group, u64::MAX)));
        self.outbox.push(Output::Retain(needed));
        self.outbox.event(NodeEvent::Checkpointed { applied });
    }

    pub(super) fn follow_space(&mut self, now: Now) {
        if self.disk.follow_space(&self.config, &mut self.peers, &mut self.outbox) {
            self.engines.raft.room_changed(now);
        }
    }
}
