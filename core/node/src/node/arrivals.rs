//! Clients' requests and watches, from their arrival until this node knows whether their keyspace exists.

use types::Now;

use super::Node;
use crate::{
    api::{
        Op, Request,
        watch::{WatchEvent, WatchRequest},
    },
    problems,
    router::unknown_keyspaces::{Arrival, DeferredRequest},
};

/// Whether an operation relies on this node's list of keyspaces. The others ask the meta group.
pub(super) fn needs_keyspace(op: &Op) -> bool {
    !matches!(op, Op::Catalog(_) | Op::Lost(_) | Op::Script(_))
}

impl Node {
    pub(super) fn receive_request(&mut self, now: Now, token: u64, request: Request, deadline_ms: u64) {
        if self.is_joining() {
            return self.outbox.reply(token, Err(problems::joining(self.config.node)));
        }
        if needs_keyspace(&request.op) && self.awaits_keyspace(now, &request.keyspace) {
            self.unknown.hold_request(now, &self.config, token, request, deadline_ms, &mut self.outbox);
        } else {
            self.submit_checked(now, token, request, deadline_ms);
        }
    }

    pub(super) fn receive_watch(&mut self, now: Now, token: u64, mut request: WatchRequest) {
        if self.is_joining() {
            return self.outbox.notify(token, WatchEvent::Ended(problems::joining(self.config.node)));
        }
        self.directory.shorten(&mut request.session);
        let waits = request.validate().is_ok() && self.awaits_keyspace(now, &request.keyspace);
        if waits && self.unknown.len() < self.config.limits.watchers_max {
            self.unknown.hold_watch(now, token, request);
        } else {
            self.admit_watch(token, request);
        }
    }

    fn awaits_keyspace(&self, now: Now, name: &str) -> bool {
        !self.directory.contains(name)
            && self.unknown.must_wait(
                now,
                &self.config,
                self.catalog.followed_revision(self.disk.store()),
                name,
            )
    }

    /// Admits the waiting requests and watches whose keyspace is known now, and refuses those that cannot wait any
    /// longer.
    pub(super) fn admit_known(&mut self, now: Now) {
        if self.outbox.has_denials() {
            for denial in self.outbox.take_denials() {
                self.unknown.hold_denial(now, &self.config, denial, &mut self.outbox);
            }
        }
        if self.unknown.len() == 0 {
            return;
        }
        let followed = self.catalog.followed_revision(self.disk.store());
        let released = self.unknown.release(now, &self.config, &self.directory, &self.engines.raft, followed);
        for (Arrival { token, deadline_ms, what, .. }, refusal) in released {
            match (what, refusal) {
                (DeferredRequest::Request(request), None) => {
                    self.submit_checked(now, token, *request, deadline_ms);
                }
                (DeferredRequest::Watch(request, asks), None) => {
                    self.admit_watch(token, request);
                    (0..asks).for_each(|_| self.watches.ask(token));
                }
                (DeferredRequest::Request(_), Some(problem)) => self.outbox.reply(token, Err(problem)),
                (DeferredRequest::Watch(..), Some(problem)) => {
                    self.outbox.notify(token, WatchEvent::Ended(problem))
                }
                (DeferredRequest::Denial(mut denial), refusal) => {
                    if refusal.is_some() || self.directory.contains(&denial.keyspace) {
                        denial.problem =
                            problems::keyspace_may_exist(&denial.keyspace, denial.problem.applied);
                    }
                    self.outbox.push(denial.into_output());
                }
            }
        }
        if self.unknown.len() > 0
            && let Some(submission) = self.unknown.request_proof(now, &self.config)
        {
            self.router.insert(submission);
        }
    }

    fn admit_watch(&mut self, token: u64, request: WatchRequest) {
        self.clock.observe(request.session.hlc());
        let (config, directory, raft) = (&self.config, &self.directory, &self.engines.raft);
        if let Err(problem) = self.watches.admit(config, directory, raft, self.standing, token, request) {
            self.outbox.notify(token, WatchEvent::Ended(problem));
        }
    }
}
