//! The node's side of [cuts](crate::cuts): it begins their tasks, and hands out the forks of backups.

use types::{Acks, ErrorCode, Guarantee, Now, Problem, contract::Read, limits::FORK_IDLE_MS_MAX};

use super::Node;
use crate::{
    api::{Reply, ReplyBody, Request},
    backup::{self, ShardView},
    cuts::{self, BackupOp, CutReply, ReadContext, backup::BackupCut},
    engine::ReceiptFacts,
    problems,
    request::{TaskId, TaskKind},
    request_path::RequestPath,
    router::routing::refuse_by_contract,
};

impl Node {
    /// A shard as of the fork that [`BackupOp::Fork`] has reported for this node.
    ///
    /// # Errors
    /// If this node does not have the fork.
    pub fn forked_shard(&self, name: &str, shard: u32, cut: u64, index: u64) -> Result<ShardView, Problem> {
        backup::view_of_fork(&self.config, &self.directory, &self.engines, (name, shard), (cut, index))
    }

    /// Begins a query that [needs a task](cuts::needs_task). `client` has the request's token and deadline.
    pub(super) fn begin_read(&mut self, client: (u64, u64), request: Request) -> Result<TaskId, Problem> {
        let (config, directory, version) = (&self.config, &self.directory, self.cluster_version());
        let keyspace = cuts::needs_task(directory, &request).expect("the query needs a task").clone();
        self.clock.observe(request.options.session.hlc());
        self.router.check(config, directory, version, &request)?;
        refuse_by_contract(directory, &request).map_or(Ok(()), Err)?;
        let age = cuts::has_cuts(&keyspace).then(|| self.clock.answer_hlc(config));
        let context =
            ReadContext { keyspace, age, is_strong: directory.read_level(&request) == Read::Strong };
        self.tasks.begin(config, TaskKind::Range, client, |task| cuts::read(task, context, request))
    }

    pub(super) fn begin_backup(
        &mut self,
        now: Now,
        client: (u64, u64),
        request: Request,
        op: BackupOp,
    ) -> Result<TaskId, Problem> {
        let (config, version, name) = (&self.config, self.cluster_version(), &request.keyspace);
        let keyspace = self.directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
        self.router.check(config, &self.directory, version, &request)?;
        let (groups, forks) = (Vec::from_iter(keyspace.groups()), &mut self.engines.raft.forks);
        let shards = |task| BackupCut::new(task, name.clone(), keyspace);
        let answer = match (op, cuts::has_cuts(keyspace)) {
            (BackupOp::IsCrossed, true) => {
                return self.tasks.begin(config, TaskKind::Range, client, |task| shards(task).find_crossed());
            }
            (BackupOp::Fork { cut }, true) => {
                return self.tasks.begin(config, TaskKind::Range, client, |task| shards(task).fork(cut));
            }
            (BackupOp::IsCrossed, false) => CutReply::Crossed(false),
            (BackupOp::Fork { .. }, false) => {
                return Err(Problem::not_applied(
                    ErrorCode::InvalidArgument,
                    "a cut needs replication = raft",
                    "back up the shards without a cut: the keyspace has no transactions across shards",
                ));
            }
            (BackupOp::Keep { cut }, _) => {
                CutReply::Forks(forks.keep(cut, &groups, now.mono_ms + FORK_IDLE_MS_MAX))
            }
            (BackupOp::Release { cut }, _) => CutReply::Forks(forks.keep(cut, &groups, now.mono_ms)),
        };
        forks.expire(now.mono_ms);
        let acks = Acks { required: 0, got: 0, of: self.directory.topology().size(), durable: 0 };
        let hlc = self.answer_hlc();
        let receipt =
            self.receipt(hlc, &request, 1, ReceiptFacts::new(Guarantee::Eventual, Guarantee::Eventual, acks));
        let reply = Reply { body: ReplyBody::Cut(answer), receipt };
        self.tasks.begin(&self.config, TaskKind::Range, client, |_| std::future::ready(Ok(reply)))
    }
}
