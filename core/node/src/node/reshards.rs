//! The node's side of [reshards](crate::catalog::reshard): it lends the senders, and lists the reshards. As the meta
//! group's leader, it runs their jobs.

use types::{ErrorCode, Now, Problem, Role, shard::split_successor};

use super::Node;
use crate::{
    api::{Fatal, catalog::RunningReshard, participation::Participation, reshard::ReshardJob},
    backup,
    catalog::reshard_job::{
        self,
        steps::{self, StepFacts},
    },
    directory::Keyspace,
    problems,
    request::TaskKind,
    senders::{PassOrder, SenderLoan},
};

impl Node {
    /// Lends the sender of an old shard, with the work of an order.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the order can be repeated here, and `CONFLICT` if the reshard is over or has to begin again.
    pub fn lend_sender(&mut self, now: Now, order: &PassOrder) -> Result<SenderLoan, Problem> {
        if self.standing == Participation::Refused {
            return Err(problems::disk_refused(self.config.node));
        }
        let (name, shard) = (order.keyspace.as_str(), order.shard);
        let (_, group) =
            backup::readable_replica(&self.config, &self.directory, &self.engines, (name, shard))?;
        // The installation may already have removed segments of the replica's rows.
        if self.engines.raft.get(group).is_some_and(|replica| replica.is_installing()) {
            let message = "this node's replica is installing a snapshot";
            return Err(Problem::not_applied(ErrorCode::Unavailable, message, "retry, or use another node"));
        }
        let reached_ms = self.reached_wall_ms(now).unwrap_or(now.wall_ms);
        self.senders.lend(
            (now, reached_ms),
            (&self.directory, &self.engines.raft, self.disk.lend().0),
            group,
            order,
        )
    }

    /// The reshards and restores that have new shards, by this node's replica of the meta group.
    pub fn reshards(&self) -> Vec<RunningReshard> {
        let running = |(name, successor): (&str, &Keyspace)| {
            let (keyspace, number) = split_successor(name)?;
            // A read error stops the node at its next tick.
            let store = self.disk.store();
            let job = reshard_job::owner_of(store, keyspace, number).ok().flatten();
            Some(RunningReshard {
                keyspace: keyspace.to_owned(),
                number,
                shards: successor.contract.shards,
                is_paused: self.directory.is_pausing(keyspace),
                progress: job.map(|job| job.progress(&reshard_job::reports(store, &job).unwrap_or_default())),
            })
        };
        self.directory.successors().filter_map(running).collect()
    }

    /// The running reshard or the last one of each keyspace, by this node's replica of the meta group.
    pub fn reshard_jobs(&self) -> Vec<ReshardJob> {
        reshard_job::all(self.disk.store()).unwrap_or_default()
    }

    /// Begins the next step of each reshard, if this node leads the meta group.
    pub(super) fn drive_reshards(&mut self, now: Now) -> Result<(), Fatal> {
        let meta = self.engines.raft.meta().raft();
        if meta.role() != Role::Leader {
            return Ok(());
        }
        let (term, revision) = (meta.term(), self.facts_revision());
        if !self.reshard_driver.is_due(now, term, revision) {
            return Ok(());
        }
        let reachable = self.reachable(now);
        for (job, step, result) in self.reshard_driver.steps(now, self.disk.store(), &reachable)? {
            let leader =
                |shard| Some(self.leader_of(job.group.shard(shard))?.0).filter(|it| reachable.contains(it));
            let leaders = (0..job.from_shards).map(leader).collect();
            let facts = StepFacts { now, placer: self.placer_facts(now), leaders };
            let id =
                self.tasks.spawn(TaskKind::Catalog, now.mono_ms + step.time_limit_ms(), |task| async move {
                    let ended = steps::run(task, job, step, facts).await;
                    result.with(|result| *result = Some(ended));
                });
            self.tasks.defer(id);
        }
        Ok(())
    }
}
