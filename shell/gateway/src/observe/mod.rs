//! The one place where a client's request ends. Its duration and phases go to the counters, the receipt, the list of
//! slow requests and the exporter of spans.
//!
//! A fast request needs no allocation and no lock here, unless it is traced or asks for its phases.

mod calls;
mod spans;
mod subject;
mod whereabouts;

use std::{
    borrow::Cow,
    sync::{Arc, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use access::Api;
use host::{
    log_limit::LogLimit,
    run::{Observer, RequestTimes},
};
use node::{
    CatalogOp, Op, Reply, Request,
    api::{ForwardedSpan, Journey, failure_code},
    catalog::lost_positions,
    shared_keep_alives,
};
use tokio::time::Instant;
use types::{ErrorCode, Phase, Phases, Problem, SessionToken, SpanIds, receipt::SESSION_DROPPED};

pub use calls::TimedCall;
pub use spans::{RequestSpan, Tracer};
pub(crate) use whereabouts::Locator;

use crate::{
    caller::Caller,
    gate::waits,
    slow::{SlowList, SlowRequest, unwanted},
    traffic::CountedRequest,
};
use subject::Subject;

/// The error of a request whose client left before the response.
const CANCELLED: &str = "CANCELLED";

/// The receivers of all observations.
#[derive(Debug)]
pub(crate) struct Recorders {
    pub(crate) slow: Arc<SlowList>,
    pub(crate) locator: Locator,
    tracer: Option<Arc<dyn Tracer>>,
    logged: LogLimit,
}

impl Recorders {
    pub(crate) fn new(slow: Arc<SlowList>, locator: Locator, tracer: Option<Arc<dyn Tracer>>) -> Recorders {
        Recorders { slow, locator, tracer, logged: LogLimit::default() }
    }

    /// Whether a response hides from its session that a recovery has lost writes of that session.
    fn passes_lost(&self, sent: &SessionToken, returned: &SessionToken) -> bool {
        let view = self.locator.view.get().filter(|_| lost_positions::has_jumped(sent, returned));
        view.is_some_and(|view| lost_positions::passes_lost(&view.facts().borrow(), sent, returned))
    }
}

impl Observer for Recorders {
    fn on_abandoned(&self, deadline: Instant, Journey { phases, destination }: Journey) {
        self.slow.complete(deadline, phases, |keyspace| self.locator.locate(keyspace, destination));
    }

    fn on_forwarded(&self, ForwardedSpan { parent, keyspace, phases, error }: ForwardedSpan) {
        let Some(tracer) = &self.tracer else { return };
        tracer.export(RequestSpan {
            ids: SpanIds { span: fastrand::u64(1..), ..parent },
            parent: Some(parent.span),
            call: None,
            keyspace,
            user: None,
            took_us: phases.total_us(),
            phases,
            error,
        });
    }
}

/// A request between its arrival at the gateway and its response. Dropping it before its end counts as a cancellation.
pub(crate) struct Observation<'a> {
    recorders: Cow<'a, Arc<Recorders>>,
    caller: Cow<'a, Caller>,
    /// `None` for the server's own work, and after the end.
    api: Option<Api>,
    begun: Instant,
    pub(crate) deadline: Instant,
    /// Time before the request went to the node, if it had to wait.
    admission_us: u64,
    pub(crate) times: RequestTimes,
    subject: Subject,
    /// The session as the client has sent it, if it names any writes.
    session: Option<SessionToken>,
    /// Set if the request is exported.
    span: Option<Box<SpanIds>>,
    /// Whether the client has asked to wait, so that the duration says nothing about the cluster.
    may_wait: bool,
    is_long_poll: bool,
    /// Whether the wait is for replicas.
    counts_copies: bool,
    /// Set for a client's request for data, which the gate has allowed.
    pub(crate) traffic: Option<CountedRequest>,
}

impl<'a> Observation<'a> {
    /// Starts the clock. Nothing is recorded without [`Observation::begin`].
    #[inline]
    pub(crate) fn new(
        recorders: Cow<'a, Arc<Recorders>>,
        caller: Cow<'a, Caller>,
        time_limit: Duration,
    ) -> Observation<'a> {
        let begun = Instant::now();
        Observation {
            recorders,
            caller,
            api: None,
            begun,
            deadline: begun + time_limit,
            admission_us: 0,
            times: RequestTimes::default(),
            subject: Subject::EMPTY,
            session: None,
            span: None,
            may_wait: false,
            is_long_poll: false,
            counts_copies: false,
            traffic: None,
        }
    }

    /// Notes a request of this API, and adds its span if it is sampled.
    pub(crate) fn begin(&mut self, api: Option<Api>, request: &mut Request) {
        if api.is_none() {
            return;
        }
        self.session = (request.options.session.groups() > 0).then(|| request.options.session.clone());
        (self.api, self.may_wait) = (api, waits(&request.op) || matches!(request.op, Op::Copies(_)));
        self.is_long_poll = request.op.is_long_poll();
        self.subject.set(request);
        self.counts_copies = matches!(request.op, Op::Copies(_));
        if let Op::Catalog(op) = &request.op {
            // After its steps, a change waits until this node follows it, and a new keyspace waits for its leaders.
            self.times.rest = if matches!(op, CatalogOp::Create(_)) { Phase::Leader } else { Phase::Apply };
        }
        let Some(tracer) = &self.recorders.tracer else { return };
        let given = self.caller.trace();
        let trace = given.map_or_else(|| fastrand::u128(1..), |given| given.id);
        if tracer.samples(trace, given.map(|given| (given.parent, given.sampled))) {
            let span = given.and_then(|given| given.take_step()).unwrap_or_else(|| fastrand::u64(1..));
            self.span = Some(Box::new(SpanIds { trace, span }));
            // Keep-alives share one request to the leader only if they have no options.
            if shared_keep_alives::lease_of(request).is_none() {
                request.options.span = self.span.clone();
            }
        }
    }

    /// Counts all time so far as admission.
    pub(crate) fn waited(&mut self) {
        self.admission_us = self.begun.elapsed().as_micros() as u64;
    }

    /// Records the request's end.
    pub(crate) fn end(&mut self, mut result: Result<&mut Reply, &Problem>) {
        let Some(api) = self.api.take() else { return };
        // Any node on the request's way can have dropped a position.
        if let (Ok(reply), Some(sent)) = (&mut result, &self.session)
            && (!reply.receipt.session.covers(sent)
                || self.recorders.passes_lost(sent, &reply.receipt.session))
        {
            reply.receipt.hint = Some(SESSION_DROPPED.to_owned());
        }
        let (took, problem) = (self.begun.elapsed(), result.as_ref().err().copied());
        let problem = problem.filter(|problem| failure_code(Err(problem), self.is_long_poll).is_some());
        if let Some(traffic) = self.traffic.take() {
            traffic.end((!self.may_wait).then_some(took), problem);
        }
        if !(self.caller.wants_phases()
            || self.span.is_some()
            || self.caller.steps.is_some()
            || took >= self.recorders.slow.threshold)
        {
            return;
        }
        let RequestTimes { journey: Journey { mut phases, .. }, rest } = self.times;
        // The gate refuses a request with this error after it has waited for a majority to confirm the users.
        let lacks_majority =
            phases.total_us() == 0 && problem.is_some_and(|problem| problem.code == ErrorCode::NoQuorum);
        phases.add_us(if lacks_majority { Phase::Leader } else { Phase::Admission }, self.admission_us);
        if self.may_wait {
            // A leader that has not responded has not reported its part of the wait.
            let awaited = if self.counts_copies { Phase::Quorum } else { Phase::Forward };
            phases.0[awaited as usize] = 0;
        }
        phases.fill(if self.may_wait { Phase::Wait } else { rest }, took.as_micros() as u64);
        if let Some(steps) = &self.caller.steps {
            let mut steps = steps.lock().unwrap_or_else(PoisonError::into_inner);
            phases.times_us().for_each(|(phase, time_us)| steps.phases.add_us(phase, time_us));
            steps.last_error = problem.map(|problem| problem.code);
        }
        let error = failure_code(result.as_deref().map_err(|problem| *problem), self.is_long_poll);
        self.record(api, took, phases, error);
        if let (Ok(reply), true) = (result, self.caller.wants_phases()) {
            reply.receipt.phases_us = Some(Box::new(phases));
        }
    }

    fn is_slow(&self, took: Duration, phases: Phases) -> bool {
        let delay = if self.may_wait { Duration::from_micros(unwanted(phases).total_us()) } else { took };
        delay >= self.recorders.slow.threshold && self.caller.steps.is_none()
    }

    #[cold]
    fn record(&self, api: Api, took: Duration, phases: Phases, error: Option<&'static str>) {
        let (Recorders { slow, locator, tracer, logged }, given) = (&**self.recorders, self.caller.trace());
        let (operation, user, took_us) =
            (self.subject.operation, self.caller.user(), took.as_micros() as u64);
        if let (Some(tracer), Some(&ids)) = (tracer, self.span.as_deref()) {
            let (parent, call) = (given.map(|given| given.parent), Some((api, operation)));
            let keyspace = self.subject.keyspace();
            tracer.export(RequestSpan { ids, parent, call, keyspace, user, took_us, phases, error });
        }
        if !self.is_slow(took, phases) {
            return;
        }
        let keyspace = self.subject.keyspace();
        let name = self.subject.name();
        let destination = self.times.journey.destination.or_else(|| {
            let key = name.as_ref().filter(|name| operation == "get" && !name.is_truncated)?;
            locator.destination_of(&keyspace, &key.bytes)
        });
        let whereabouts = locator.locate(&keyspace, destination);
        if let Some(omitted) = logged.admit(std::time::Instant::now()) {
            let cause = unwanted(phases).longest().map(Phase::name);
            tracing::info!(
                operation,
                ?keyspace,
                shard = whereabouts.shard,
                peer = whereabouts.peer,
                ?took,
                cause,
                omitted,
                "a request was slow; see `quorate slow`"
            );
        }
        let trace = given.map(|given| given.id).or(self.span.as_ref().map(|ids| ids.trace));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        slow.push(SlowRequest {
            number: 0,
            time_ms: now.saturating_sub(took).as_millis() as u64,
            took_us,
            api,
            user: user.map(str::to_owned),
            address: self.caller.address(),
            operation: operation.to_owned(),
            keyspace,
            name,
            trace: trace.map(|id| format!("{id:032x}")),
            error: error.map(str::to_owned),
            phases,
            whereabouts,
            awaits_phases: (error == Some(CANCELLED)).then_some(self.deadline),
        });
    }
}

impl Drop for Observation<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(api) = self.api {
            if let Some(traffic) = self.traffic.take().filter(|_| !self.may_wait) {
                traffic.cancel(self.begun.elapsed());
            }
            // An API drops a wait when the client's time is over, or when another of its waits has ended.
            self.record(api, self.begun.elapsed(), Phases::default(), (!self.may_wait).then_some(CANCELLED));
        }
    }
}
