//! Checks of a request that arrives, before it waits for its group.

use types::{Problem, versions};

use super::Router;
use crate::{
    api::{NodeConfig, Op, Request, redis::RedisOp},
    directory::Directory,
    leaderless, problems,
    raft::early_acks,
    request::versions::refuse_newer,
};

/// Most waits of blocked clients on a node. They do not count as pending requests.
const WAITS_MAX: usize = 65_536;

impl Router {
    /// Refuses a request that is invalid, or that exceeds the limit of waiting requests.
    pub fn check(
        &self,
        config: &NodeConfig,
        directory: &Directory,
        cluster_version: u32,
        request: &Request,
    ) -> Result<(), Problem> {
        match &request.op {
            Op::Command(command) | Op::Once(_, command) => {
                command.validate().and_then(|()| refuse_newer(command, cluster_version))
            }
            // A leader of an earlier release could not decode the query.
            Op::Query(query) => query
                .validate()
                .and_then(|()| versions::require("the request", query.cluster_version(), cluster_version)),
            Op::Fetch(fetch) => fetch.validate().map_err(Problem::from),
            Op::Superseded { .. } | Op::Provisional(_) | Op::Backup(_) => Ok(()),
            // These reads have their own limits.
            Op::Replica(_) => return request.options.validate(),
            Op::Each(ops) => leaderless::validate(ops),
            Op::Redis(RedisOp::Run { program, .. }) => program.validate(),
            Op::Redis(RedisOp::Wait { .. }) if self.waiting.waits() >= WAITS_MAX => {
                Err(problems::overloaded("blocked clients on this node", WAITS_MAX))
            }
            Op::Copies(_) | Op::Redis(_) => Ok(()),
            Op::Lost(_) | Op::Script(_) | Op::Catalog(_) | Op::Acquire(_) => {
                unreachable!("it was turned into other requests")
            }
        }?;
        request.options.validate()?;
        if !directory.is_leaderless(&request.keyspace) {
            early_acks::validate(request)?;
        }
        let limit = config.limits.pending_requests_max;
        if self.len() >= limit && !request.op.ends_holds() {
            return Err(problems::overloaded("requests waiting on this node", limit));
        }
        Ok(())
    }
}
