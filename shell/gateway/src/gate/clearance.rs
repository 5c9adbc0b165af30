//! The way of a request through the gate: limits, proof, permissions, guards, and then the audit record.

use access::{Action, Limits, Need, Rights};
use futures_util::future::BoxFuture;
use keyspace::{Command, KeyRange, LeaseCommand, LeaseOutcome, Outcome as CommandOutcome, Query};
use node::{Op, RedisAnswer, Reply, ReplyBody, Request};
use stream::Change;
use tokio::time::Instant;
use types::{Applied, Contract, Problem, SYSTEM_KEYSPACE, contract::Read};

use super::{
    AUDITED_NEEDS_MAX, PROOF_WAIT, Pass, calls, first_missing,
    guards::{self, Removal},
    is_audited, lists, needs,
    programs::scripts_of,
    sizes, text_of,
};
use crate::access::{
    Strictness,
    audit::{Event, Outcome},
};

/// The duties of the gate after it has admitted a request.
#[derive(Debug)]
pub(crate) struct Clearance {
    pass: Pass,
    keyspace: String,
    deadline: Instant,
    /// Whether the response counts for the user's limits.
    is_charged: bool,
    /// The permissions that a waiting request must keep, and whether it may have an effect.
    waiting: Option<(Vec<Need<'static>>, bool)>,
    /// The request, if its response is filtered.
    list: Option<Request>,
    /// The audit record of an administrative request.
    event: Option<Event>,
}

impl Pass {
    /// Whether a request is allowed, and needs no [`Clearance`]. For `root` it allocates nothing.
    pub(crate) fn is_plain(&self, request: &Request) -> bool {
        let op = &request.op;
        if self.caller.is_server()
            || access::has_bug!(SharedReadUnchecked) && matches!(op, Op::Query(Query::Get { .. }))
        {
            return true;
        }
        let is_special = matches!(op, Op::Catalog(_))
            || request.keyspace == SYSTEM_KEYSPACE
            || op.step().is_some()
            || calls::waits(op)
            || calls::administrative_action(op).is_some()
            || guards::removal(op).is_some();
        let is_plain = |rights: &Rights| {
            let is_allowed = || match &self.under {
                Some(under) => under.iter().all(|need| rights.allows(need)),
                None => {
                    !lists::is_filtered(op)
                        && needs::examine(rights, request, None) == needs::Findings::default()
                }
            };
            rights.limits() == Limits::default()
                && !is_audited(rights, calls::is_write(op))
                && (rights.is_root() || scripts_of(op).is_empty() && is_allowed())
        };
        !is_special
            && self.gate.access.is_fresh(&self.caller, Strictness::Strict)
            && self.with_rights_in_use(is_plain).unwrap_or(false)
    }

    /// Admits a request that is not plain. It counts as `turns` requests for the user's limit.
    pub(crate) async fn clear(
        &self,
        request: &mut Request,
        turns: u64,
        deadline: Instant,
    ) -> Result<Clearance, Problem> {
        let (op, keyspace) = (&request.op, request.keyspace.as_str());
        let time_left = || deadline.saturating_duration_since(Instant::now());
        let _ = self.with_rights_in_use(|_| ());
        // The limits come first, so that a rejected request costs little, and denied requests count too.
        let is_charged = !calls::is_upkeep(op);
        if is_charged {
            self.charge(turns, || sizes::of_op(op), time_left()).await?;
        }
        let contract = self.gate.link.view().contract(keyspace);
        self.gate.access.require(&self.caller, calls::strictness(request, contract), time_left()).await?;
        let fixed = guards::screen(request).map_err(|problem| self.refuse_request(request, problem))?;
        let replaced = if fixed.is_some() { Some(fixed.as_slice()) } else { self.under.as_deref() };
        match replaced {
            Some(needs) => self.demand(calls::action(op), &|rights| first_missing(rights, needs)).await?,
            None => self.check_request(request, contract, deadline).await?,
        }
        self.guard(request, deadline).await?;
        self.note_removal(request, deadline).await?;

        let event = calls::administration(request).map(|call| call.event(&self.caller));
        match &event {
            Some(_) if access::has_bug!(AuditRowAfterChange) => {}
            Some(event) => self.gate.audit.record(event.clone()).await?,
            None => self.note_use(calls::is_write(op), || used_by(request)),
        }
        let waiting = calls::waits(op).then(|| {
            (replaced.map_or_else(|| needs::collect(request, usize::MAX), <[_]>::to_vec), calls::is_write(op))
        });
        let list = lists::is_filtered(op).then(|| request.clone());
        if replaced.is_none() {
            self.restrict_revocation(request)?;
        }
        self.restrict_scripts(request)?;
        Ok(Clearance {
            pass: self.clone(),
            keyspace: request.keyspace.clone(),
            deadline,
            is_charged,
            waiting,
            list,
            event,
        })
    }

    /// Checks the own permissions of a request that is sent as a part of another, which has other permissions.
    pub(crate) async fn check_ahead(&self, request: &Request, deadline: Instant) -> Result<(), Problem> {
        let contract = self.gate.link.view().contract(&request.keyspace);
        let time_left = deadline.saturating_duration_since(Instant::now());
        self.gate.access.require(&self.caller, calls::strictness(request, contract), time_left).await?;
        self.check_request(request, contract, deadline).await
    }

    /// Adds the caller's grants to the revocation of a lease, since a key can be bound to the lease after the check.
    fn restrict_revocation(&self, request: &mut Request) -> Result<(), Problem> {
        if let Op::Command(Command::Lease(command)) | Op::Once(_, Command::Lease(command)) = &mut request.op
            && let LeaseCommand::Revoke { id } = *command
        {
            let ranges = self.with_rights(|rights| rights.key_ranges(Action::Write, &request.keyspace))?;
            let ranges =
                ranges.into_iter().map(|range| KeyRange { start: range.start, end: range.end }).collect();
            *command = LeaseCommand::RevokeWithin { id, ranges };
        }
        Ok(())
    }

    fn refuse_request(&self, request: &Request, problem: Problem) -> Problem {
        self.refuse(calls::action(&request.op), calls::resource(request), problem)
    }

    /// Checks a request's own permissions.
    async fn check_request(
        &self,
        request: &Request,
        contract: Option<Contract>,
        deadline: Instant,
    ) -> Result<(), Problem> {
        let examine = |rights: &Rights| {
            if rights.is_root() {
                needs::Findings::default()
            } else {
                needs::examine(rights, request, contract)
            }
        };
        self.demand(calls::action(&request.op), &|rights| examine(rights).missing).await?;
        let leases = self.with_rights(examine)?.leases;
        for lease in leases {
            self.check_use_of(&request.keyspace, lease, calls::is_upkeep(&request.op), deadline).await?;
        }
        Ok(())
    }

    /// An unchecked request of the gate, which precedes the caller's request.
    pub(super) async fn look_up(&self, request: Request, deadline: Instant) -> Result<Reply, Problem> {
        let key = self.caller.queue_key(&request.keyspace);
        // A keep-alive can depend on the lookup, so it must not wait behind the caller's other requests.
        let key = if matches!(request.op, Op::Query(Query::Lease(_))) { key.apart() } else { key };
        let kept = self.keep(&request);
        let mut result = self.gate.link.answer(Box::new(request), key, 0, deadline).await;
        if let Some(kept) = kept {
            result = Box::pin(kept.outlast_pause(result, key, 0, deadline)).await;
        }
        result.map_err(not_applied)
    }

    /// Rejects a request that removes protected data, or changes more of the audit stream than its retention.
    async fn guard(&self, request: &Request, deadline: Instant) -> Result<(), Problem> {
        let keyspace = request.keyspace.as_str();
        let refusal = match calls::stream_change_of(&request.op) {
            Some(Change::Alter { stream, contract, .. }) if keyspace == SYSTEM_KEYSPACE => {
                let before = self.contract_of(keyspace, stream, deadline).await?;
                (!guards::differ_only_in_retention(&before, contract)).then(guards::system_keyspace)
            }
            Some(Change::Alter { stream, contract, .. }) => {
                match self.protection(keyspace, Removal::Stream(stream)) {
                    Some(problem) => {
                        let before = self.contract_of(keyspace, stream, deadline).await?;
                        guards::removes_sooner(&before, contract).then_some(problem)
                    }
                    None => None,
                }
            }
            _ => match calls::command_of(&request.op) {
                Some(Command::Rewind(rewind)) => match self.protection(keyspace, Removal::Keys) {
                    Some(problem) => self.is_emptied_by(keyspace, rewind, deadline).await?.then_some(problem),
                    None => None,
                },
                _ => guards::removal(&request.op).and_then(|removal| self.protection(keyspace, removal)),
            },
        };
        refusal.map_or(Ok(()), |problem| Err(self.refuse_request(request, problem)))
    }

    /// The error for a removal, if a protection forbids it.
    fn protection(&self, keyspace: &str, removal: Removal<'_>) -> Option<Problem> {
        self.gate.with_policies(|policies| {
            guards::protection(policies.record(), keyspace, removal).map(guards::protected)
        })
    }

    async fn contract_of(
        &self,
        keyspace: &str,
        stream: &str,
        deadline: Instant,
    ) -> Result<stream::Contract, Problem> {
        let query = stream::Query::Stream { stream: stream.to_owned() };
        let mut request = Request::new(keyspace, Op::Query(Query::Stream(query)));
        (request.options.read, request.options.shard) = (Some(Read::Strong), Some(0));
        // The contract does not depend on a held partition.
        request.options.allows_partial = true;
        let result = self.look_up(request, deadline).await?.body.into_stream_answer().map_err(not_applied)?;
        let (stream, _) = result?.into_parts().0.into_stream().map_err(not_applied)?;
        Ok(stream.contract)
    }

    /// Rejects the removal of all keys of a protected keyspace, or that of a protected stream.
    pub(crate) fn check_unprotected<'a>(
        &'a self,
        keyspace: &'a str,
        stream: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            if self.caller.is_server() {
                return Ok(());
            }
            let contract = self.gate.link.view().contract(keyspace);
            self.gate.access.require(&self.caller, calls::strictness_of_write(contract), PROOF_WAIT).await?;
            self.check_not_system("remove data", keyspace)?;
            let refusal = self.protection(keyspace, stream.map_or(Removal::Keys, Removal::Stream));
            refusal.map_or(Ok(()), |problem| {
                Err(self.refuse("remove data", format!("keyspace {keyspace}"), problem))
            })
        })
    }

    /// Rejects a client's use of the system keyspace.
    pub(crate) fn check_not_system(&self, action: &str, keyspace: &str) -> Result<(), Problem> {
        if keyspace != SYSTEM_KEYSPACE || self.caller.is_server() {
            return Ok(());
        }
        Err(self.refuse(action, format!("keyspace {keyspace}"), guards::system_keyspace()))
    }
}

impl Clearance {
    /// Waits for the request's response, and returns the part of it that the caller may see.
    pub(crate) async fn attend(
        mut self,
        response: impl Future<Output = Result<Reply, Problem>>,
    ) -> Result<Reply, Problem> {
        let response = match self.waiting.take() {
            None => response.await,
            Some((needs, may_apply)) => tokio::select! {
                biased;
                problem = self.pass.lost(needs) => {
                    Err(if may_apply { Problem { applied: Applied::Unknown, ..problem } } else { problem })
                }
                response = response => response,
            },
        };
        let mut reply = response.map_err(|problem| self.failed(problem))?;
        self.note_denials(&reply.body);
        if let ReplyBody::Outcome(
            CommandOutcome::Stream { result: Err(_), .. } | CommandOutcome::Conflict { .. },
        ) = reply.body
        {
            self.note(Outcome::Failed);
        } else if access::has_bug!(AuditRowAfterChange) {
            self.note(Outcome::Allowed);
        }
        if let Some(request) = self.list.take() {
            reply = self.pass.filter(request, reply, self.deadline).await?;
        }
        if self.is_charged {
            self.pass.spend(|| sizes::of_reply(&reply.body));
        }
        Ok(reply)
    }

    /// Audits the denials by the shard, which checks the keys that the gate cannot know.
    fn note_denials(&self, body: &ReplyBody) {
        let note = |action: &str, missing: &str| {
            let resource = format!("{missing} in the keyspace {:?}", self.keyspace);
            self.pass.gate.access.note_denial(&self.pass.caller, action, resource);
        };
        match body {
            ReplyBody::Redis(RedisAnswer::Ran(result)) => {
                result.denied.iter().for_each(|it| note("script", it))
            }
            ReplyBody::Outcome(CommandOutcome::Lease(LeaseOutcome::Forbidden { id, .. })) => {
                note("write", &format!("write on the keys of the lease {id}"));
            }
            _ => {}
        }
    }

    /// Audits the failure of an administrative request, and returns its error.
    pub(crate) fn failed(&mut self, problem: Problem) -> Problem {
        self.note(Outcome::of(&problem));
        problem
    }

    fn note(&mut self, outcome: Outcome) {
        if let Some(event) = self.event.take() {
            self.pass.gate.audit.note(event.with_outcome(outcome));
        }
    }
}

/// The permissions and scripts of a request, as the resource of its audit record.
fn used_by(request: &Request) -> String {
    let mut text = text_of(&needs::collect(request, AUDITED_NEEDS_MAX + 1));
    let scripts = scripts_of(&request.op).iter().take(AUDITED_NEEDS_MAX);
    text.extend(scripts.map(|script| format!("; script {}", script.sha.escape_ascii())));
    text.extend((scripts_of(&request.op).len() > AUDITED_NEEDS_MAX).then_some("; and more scripts"));
    text
}

/// The error of a lookup, as that of the request that was not sent because of it.
pub(super) fn not_applied(problem: Problem) -> Problem {
    Problem { applied: Applied::NotApplied, ..problem }
}
