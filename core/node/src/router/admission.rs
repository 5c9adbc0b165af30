//! Checks of a request that arrives, before it waits for its group.

use keyspace::{Command, Query};
use types::{ErrorCode, GroupId, Problem, versions};

use super::waiting::Origin;
use crate::{
    api::{Op, Request},
    leaderless,
    members::roster::Standing,
    node::Node,
    problems,
    raft::early_acks,
};

impl Node {
    /// Admits a request, or refuses it at once.
    /// `group`: the one that it came by.
    pub(crate) fn take_request(
        &mut self,
        origin: Origin,
        request: Request,
        group: Option<GroupId>,
        deadline_ms: u64,
        attempts: u32,
    ) {
        if self.standing == Standing::Refused {
            return self.reply(origin, Err(problems::disk_refused(self.config.node)));
        }
        let valid = match &request.op {
            Op::Command(command) | Op::Once(_, command) => {
                command.validate().and_then(|()| refuse_newer(command, self.cluster_version()))
            }
            // A leader of an earlier release could not decode the query.
            Op::Query(query @ Query::Stream(_)) => query
                .validate()
                .and_then(|()| refuse_version("request", versions::FOURTH, self.cluster_version())),
            Op::Fetch(fetch) => fetch.validate().map_err(Problem::from),
            Op::Query(query) => query.validate(),
            Op::Superseded { .. } | Op::Provisional(_) => Ok(()),
            Op::Each(ops) => leaderless::validate(ops),
            Op::Copies(_) => Ok(()),
            Op::Lost(op) => {
                let Origin::Client { token } = origin else { unreachable!("only clients ask for it") };
                return self.take_lost(token, op, deadline_ms);
            }
            Op::Catalog(op) => {
                let Origin::Client { token } = origin else { unreachable!("only clients ask for it") };
                return self.take_catalog(
                    token,
                    request.keyspace,
                    op.clone(),
                    request.options.read,
                    deadline_ms,
                );
            }
            Op::Acquire(acquire) => {
                let Origin::Client { token } = origin else { unreachable!("only clients ask for it") };
                let (acquire, options) = (acquire.clone(), request.options);
                return self.take_acquire(token, request.keyspace, acquire, options, deadline_ms);
            }
        };
        let valid = valid.and_then(|()| request.options.validate()).and_then(|()| {
            if self.router.directory.is_leaderless(&request.keyspace) {
                Ok(())
            } else {
                early_acks::validate(&request)
            }
        });
        self.clock.observe(request.options.session.hlc());
        let limit = self.config.limits.pending_requests_max;
        if let Err(problem) = valid {
            self.reply(origin, Err(problem));
        } else if self.router.requests.len() >= limit {
            self.reply(origin, Err(problems::overloaded("requests waiting on this node", limit)));
        } else if !self.gather(origin, &request, deadline_ms) {
            let answered = self.answer_ack_none(origin, &request, attempts);
            let origin = if answered { Origin::Nobody } else { origin };
            self.router.requests.insert(origin, request, group, deadline_ms, attempts);
        }
    }
}

/// Refuses a command that nodes of an earlier release could not read from a log, given the cluster's version.
pub(crate) fn refuse_newer(command: &Command, version: u32) -> Result<(), Problem> {
    refuse_version("command", command.cluster_version(), version)
}

/// Refuses a command or a contract that needs a newer cluster version.
pub(crate) fn refuse_version(what: &str, needed: u32, version: u32) -> Result<(), Problem> {
    if needed <= version {
        return Ok(());
    }
    Err(Problem::not_applied(
        ErrorCode::UnsupportedVersion,
        format!("the {what} needs cluster version {needed}, and the cluster is at {version}"),
        "once all nodes run this release, finalize the upgrade: quorate upgrade finalize",
    ))
}
