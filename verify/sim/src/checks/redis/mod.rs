//! Checks of Redis programs: of the clients' histories at the end, and of waiters, expiry and pages after polls.

mod counter;
mod expiry;
mod pages;
mod waiters;

use std::collections::BTreeMap;

use check::{BUDGET_DEFAULT, CheckResult, History, QueueHistory, check_linearizable, check_queues};
use node::LongJobKind;
use types::{GroupId, NodeId, Role};

use crate::{
    checks::invariants::CheckOutcome,
    clients::redis::KEYSPACE,
    faults::kinds::{Family, family},
    machine::host::Host,
    world::{
        World,
        failure::{Verdict, Violation},
        plan::{NetworkPlan, Plan, SECOND},
    },
};

/// The histories and checkers that the Redis clients report to.
#[derive(Debug)]
pub struct RedisChecks {
    pub registers: History,
    pub queues: QueueHistory,
    pub counter: counter::Counter,
    pub waiters: waiters::Waiters,
    pub expiry: expiry::Expiry,
    /// The second of virtual time in which each node's pages were last checked.
    pages_checked_s: BTreeMap<NodeId, u64>,
}

impl RedisChecks {
    pub fn new(plan: &Plan) -> RedisChecks {
        RedisChecks {
            registers: History::new(),
            queues: QueueHistory::new(),
            counter: counter::Counter::default(),
            waiters: waiters::Waiters::new(plan),
            expiry: expiry::Expiry::new(plan),
            pages_checked_s: BTreeMap::new(),
        }
    }
}

impl World {
    fn redis_group(&self) -> Option<GroupId> {
        self.plan.redis.then(|| self.oracle.catalog.group(KEYSPACE))?
    }

    /// Checks waiters, expiry and pages after a node's poll.
    pub(crate) fn check_redis_replica(&self, node: NodeId) -> Result<(), Violation> {
        let Some(group) = self.redis_group() else { return Ok(()) };
        let (host, mut checks) = (&self.hosts[node.0 as usize], self.redis.borrow_mut());
        let holds_writes =
            |host: &Host| self.plan.long_program_us_max > SECOND / 100 && runs_long_program(host);
        let loses_messages = self.may_lose_messages();
        if loses_messages || !self.is_calm(group) || self.hosts.iter().any(holds_writes) {
            checks.waiters.disturb(self.now_us, loses_messages);
        } else {
            checks.waiters.check(self.now_us).unless_left_out()?;
        }
        let raft = host.process.as_ref().and_then(|process| process.node.raft(group));
        let Some((raft, line)) = raft.zip(self.oracle.past.of(group)) else { return Ok(()) };
        checks.expiry.on_term(self.oracle.last_term(group));
        checks.expiry.on_clocks(self.shop.wrong_clocks.get().count_ones(), raft.members().quorum_size());
        checks.expiry.on_rows(self.now_us, line.rows(), group, raft.commit_index()).unless_left_out()?;
        if raft.role() == Role::Leader && !host.full {
            checks.expiry.on_leader(self.now_us, raft).unless_left_out()?;
        }
        let second = self.now_us / SECOND;
        if !raft.is_installing() && checks.pages_checked_s.insert(node, second) != Some(second) {
            check_pages(host, group)?;
        }
        Ok(())
    }

    /// Whether a frame that is sent now may be lost or much delayed, without a broken connection that nodes notice.
    fn may_lose_messages(&self) -> bool {
        let NetworkPlan { loss_per_mille, reorder_per_mille, corrupt_per_mille, .. } = self.plan.network;
        loss_per_mille + reorder_per_mille + corrupt_per_mille > 0
            || self.shop.outage.borrow().is_some()
            || self.injector.active(self.now_us).any(|fault| family(fault) == Some(Family::Network))
    }

    /// Whether only clocks have faults, and all nodes follow the group's newest leader.
    fn is_calm(&self, group: GroupId) -> bool {
        let term = self.oracle.last_term(group);
        let follows = |host: &Host| {
            let leader = host.process.as_ref().and_then(|process| process.node.leader_of(group));
            !host.paused && leader.is_some_and(|(_, known)| known == term)
        };
        self.injector.active(self.now_us).all(|fault| family(fault) == Some(Family::Clock))
            && self.hosts.iter().filter(|host| !host.gone).all(follows)
    }

    /// Checks that the pages of all dropped collections are removed. Returns a text otherwise.
    pub(crate) fn pages_are_reclaimed(&self) -> Result<(), String> {
        let Some(group) = self.redis_group() else { return Ok(()) };
        match self.oracle.past.of(group).map(|line| keyspace::program::dropped(line.rows(), group)) {
            Some(Ok(dropped)) if !dropped.is_empty() => {
                Err(format!("the collections {dropped:?} are not removed"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the last rows of the replicas, and the clients' histories.
    pub(crate) fn check_redis(&mut self) -> Result<Verdict, Violation> {
        let Some(group) = self.redis_group() else { return Ok(Verdict::Passed) };
        self.hosts.iter().filter(|host| !host.gone).try_for_each(|host| check_pages(host, group))?;
        let (checks, mut verdict) = (self.redis.borrow(), Verdict::Passed);
        self.counts.add("operations_judged", checks.registers.ops().len() as u64);
        self.counts.add("queue_operations_judged", checks.queues.entries().len() as u64);
        self.counts.add("blocking_pops_judged", checks.waiters.judged);
        self.counts.add("expiries_judged", checks.expiry.expired());
        match check_queues(&checks.queues) {
            CheckResult::Valid => {}
            CheckResult::Unknown { reason } => verdict = Verdict::Unknown(reason),
            CheckResult::Invalid(found) => {
                Err(Violation::safety("queue_conserves", found.explanation)).unless_left_out()?
            }
        }
        match check_linearizable(&checks.registers, BUDGET_DEFAULT / 4) {
            check::Verdict::Valid => {}
            check::Verdict::Unknown { reason } => verdict = Verdict::Unknown(reason),
            check::Verdict::Invalid(found) => {
                Err(Violation::safety("linearizable", found.explanation)).unless_left_out()?
            }
        }
        Ok(verdict)
    }
}

/// Whether the shard's writes may be waiting for a program on this machine.
fn runs_long_program(host: &Host) -> bool {
    host.process.iter().flat_map(|process| &process.long_jobs).any(|job| job.kind() == LongJobKind::Program)
}

/// Checks a replica's rows. Other invariants cover a store that cannot be read.
fn check_pages(host: &Host, group: GroupId) -> Result<(), Violation> {
    let found =
        host.process.as_ref().and_then(|process| pages::disagreement(process.node.rows(), group).ok()?);
    let violation =
        found.map(|found| Violation::safety("pages_are_owned", format!("node {}: {found}", host.id)));
    violation.map_or(Ok(()), Err).unless_left_out()
}
