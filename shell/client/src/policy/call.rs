//! One call with all its attempts, governed by all policies together. It sends nothing: [`Call::poll`] returns the
//! next action, and the caller reports the outcome. The client drives it with sockets and a clock, the simulator
//! with neither.

use std::time::Duration;

use super::{Failure, Fault, Policies, Repeat, breaker::BreakerPermit, failure::Outcome};
use crate::Applied;

/// Shortest remaining time for an attempt. Nodes reject requests with less.
pub const ATTEMPT_MIN: Duration = Duration::from_millis(50);
/// Shortest remaining time for which an expired wait is repeated. A shorter attempt can expire before its write
/// commits, and would then report a missing quorum.
pub const WAIT_MIN: Duration = Duration::from_millis(200);

/// Longest time limit. A longer limit could overflow a clock.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// A wait that a node has asked for. The retry after it needs no budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestedWait {
    /// The node has refused the request, and named the failure's `retry_after`.
    RetryAfter,
    /// A reshard has paused the keyspace. That is no fault of the node.
    Reshard,
}

/// An attempt: the node to use, and the time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Number of the attempt, from 1.
    pub number: u32,
    /// The node.
    pub node: usize,
    /// Time limit from now on.
    pub wait: Duration,
}

/// Reason why a call failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The last failure allowed no further attempt: it is final, or there was no permission, time or budget.
    Failed,
    /// The deadline passed.
    DeadlinePassed,
    /// Too many calls to the same keyspace are running or waiting.
    CrowdedOut,
    /// No circuit breaker allows a request before the deadline.
    BrokenOff,
}

/// Result of a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending<E> {
    /// Reason why no further attempt was made.
    pub reason: Reason,
    /// Whether the change was applied by any attempt.
    pub applied: Applied,
    /// The most informative failure, if there was any.
    pub error: Option<E>,
    /// Number of attempts.
    pub attempts: u32,
    /// The node that had not responded by the deadline, if that is more informative than `error`.
    pub unanswered: Option<usize>,
}

/// The next action of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<E> {
    /// Send the request, report its result, and poll again immediately.
    Send(Attempt),
    /// Poll again when an attempt has ended, or at this time.
    Wait(Duration),
    /// Poll again when an attempt has ended, when another call has left the bulkhead, or at this time.
    Queue(Duration),
    /// The call has failed.
    End(Ending<E>),
}

#[derive(Clone, Copy, Debug)]
struct Flight {
    number: u32,
    node: usize,
    sent_at: Duration,
    permit: BreakerPermit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BulkheadPosition {
    Outside,
    Waiting,
    Inside,
}

/// State of one call. `E` is the caller's own data about a failure.
#[derive(Debug)]
pub struct Call<E> {
    repeat: Repeat,
    room: usize,
    place: BulkheadPosition,
    deadline: Duration,
    /// Longest wait at one node, for a call that waits for an event.
    patience: Option<Duration>,
    attempts: u32,
    asked: Vec<usize>,
    /// The node that gets the first attempt, if it is healthy.
    preferred: Option<usize>,
    flights: Vec<Flight>,
    hedged: bool,
    resume_at: Duration,
    /// Whether no further attempt may be made.
    given_up: bool,
    requested_wait: Option<RequestedWait>,
    outcome: Outcome,
    reported_failure: Option<(Failure, E)>,
}

impl<E> Call<E> {
    /// A call through the bulkhead `room`, with a time limit.
    pub fn new(
        policies: &mut Policies,
        now: Duration,
        deadline: Duration,
        repeat: Repeat,
        room: usize,
    ) -> Call<E> {
        policies.counters.calls += 1;
        policies.retries.on_call();
        if repeat == Repeat::Read {
            policies.hedges.on_call();
        }
        Call {
            repeat,
            room,
            place: BulkheadPosition::Outside,
            deadline: now + deadline.min(TIME_MAX),
            patience: None,
            attempts: 0,
            asked: Vec::new(),
            preferred: None,
            flights: Vec::new(),
            hedged: false,
            resume_at: now,
            given_up: false,
            requested_wait: None,
            outcome: Outcome(Applied::NotApplied),
            reported_failure: None,
        }
    }

    /// Marks a call that waits for an event, such as a lock, for up to `patience` at each node. Its latency then
    /// says nothing about the nodes.
    pub fn patient(self, patience: Duration) -> Call<E> {
        Call { patience: Some(patience), ..self }
    }

    /// Continues a change that earlier attempts, outside this call, may have applied.
    pub fn after(self, earlier: Applied) -> Call<E> {
        Call { outcome: Outcome(earlier), ..self }
    }

    pub(crate) fn prefer(&mut self, node: Option<usize>) {
        self.preferred = node;
    }

    /// Returns the next action. `random` selects between nodes.
    pub fn poll(&mut self, policies: &mut Policies, now: Duration, random: f64) -> Step<E> {
        if self.given_up && self.flights.is_empty() {
            return self.end(policies, now, Reason::Failed);
        }
        if now >= self.deadline || self.flights.is_empty() && now + ATTEMPT_MIN > self.deadline {
            if !self.flights.is_empty() && self.repeat != Repeat::Read {
                self.outcome
                    .learn(&Failure { applied: Applied::Unknown, ..Failure::not_applied(Fault::Silent) });
            }
            return self.end(policies, now, Reason::DeadlinePassed);
        }
        if self.place != BulkheadPosition::Inside && !self.enter(policies, now) {
            return match self.place {
                BulkheadPosition::Waiting => Step::Queue(self.deadline),
                _ => self.end(policies, now, Reason::CrowdedOut),
            };
        }
        match self.flights.first() {
            None if self.resume_at > now => Step::Wait(self.resume_at),
            None => self.send(policies, now, random),
            Some(first) => match self.hedge_at(policies, first.sent_at) {
                Some(at) if at > now => Step::Wait(at.min(self.deadline)),
                Some(_) if policies.nodes.has_other(now, &self.asked) && policies.hedges.take() => {
                    (self.hedged, policies.counters.hedges) = (true, policies.counters.hedges + 1);
                    self.send(policies, now, random)
                }
                Some(_) => {
                    self.hedged = true;
                    Step::Wait(self.deadline)
                }
                None => Step::Wait(self.deadline),
            },
        }
    }

    /// Reports that this attempt succeeded, which ends the call.
    pub fn on_answer(&mut self, policies: &mut Policies, now: Duration, number: u32) {
        if let Some(at) = self.flights.iter().position(|flight| flight.number == number) {
            let flight = self.flights.remove(at);
            let took = now.saturating_sub(flight.sent_at);
            let latency_sample = if self.patience.is_some() { None } else { Some(took) };
            policies.nodes.on_answer(flight.node, flight.permit, now, latency_sample);
            policies.rooms[self.room].bulkhead.on_answer();
            if let (Repeat::Read, Some(took), Some(hedge)) =
                (self.repeat, latency_sample, &mut policies.hedge)
            {
                hedge.on_latency(took);
            }
            let first = self.flights.iter().all(|other| other.number < number);
            policies.counters.hedges_won += u64::from(self.hedged && !self.flights.is_empty() && first);
        }
        self.close(policies, now);
    }

    /// Sets the wait that the next [failure](Call::on_failure) asks for.
    pub fn on_requested_wait(&mut self, wait: Option<RequestedWait>) {
        self.requested_wait = wait;
    }

    /// Reports that this attempt failed. `random` determines the pause.
    pub fn on_failure(
        &mut self,
        policies: &mut Policies,
        now: Duration,
        number: u32,
        failure: Failure,
        error: E,
        random: f64,
    ) {
        let Some(at) = self.flights.iter().position(|flight| flight.number == number) else { return };
        let flight = self.flights.remove(at);
        let took = now.saturating_sub(flight.sent_at);
        let retry_after = failure.retry_after.filter(|_| policies.settings.heed_retry_after);
        let failure = Failure { retry_after, ..failure };
        let wait = self.requested_wait.take();
        let is_paused = wait == Some(RequestedWait::Reshard);
        if is_paused {
            policies.nodes.on_answer(flight.node, flight.permit, now, None);
            let next_refusal = policies.settings.backoff.max.saturating_add(policies.settings.attempt_max);
            policies.rooms[self.room].paused_until = now.saturating_add(next_refusal);
        } else if failure.fault.is_of_the_node() {
            policies.nodes.on_failure(flight.node, flight.permit, now, took);
        } else {
            let latency_sample = if self.patience.is_some() { None } else { Some(took) };
            policies.nodes.on_answer(flight.node, flight.permit, now, latency_sample);
        }
        if matches!(failure.fault, Fault::Overloaded | Fault::Silent) {
            policies.rooms[self.room].bulkhead.on_overload(now);
        }
        if let (true, Some(rest)) = (failure.fault.is_of_the_node() && !is_paused, failure.retry_after) {
            policies.nodes.rest(flight.node, now + rest);
        }
        if self.repeat != Repeat::Read {
            self.outcome.learn(&failure);
        }
        // The last attempt of a refused change may be too short to get the reason again.
        let hides_reason = |before: &Failure| {
            (before.fault, failure.fault) == (Fault::Unavailable, Fault::Temporary)
                && failure.applied == Applied::NotApplied
                && self.repeat != Repeat::Read
                && self.patience.is_none()
        };
        let replaces = |before: &Failure| tells_more(self.repeat, before, &failure) && !hides_reason(before);
        if self.reported_failure.as_ref().is_none_or(|(before, _)| replaces(before)) {
            self.reported_failure = Some((failure, error));
        }
        if failure.fault == Fault::Final {
            self.abandon(policies, now);
        }
        if !failure.may_repeat(self.repeat) {
            self.given_up = true;
        } else if self.flights.is_empty() && !self.given_up {
            if is_paused {
                self.wait_for_reshard(policies, now, random);
            } else {
                self.plan_another(policies, now, &failure, wait.is_some() && retry_after.is_some(), random);
            }
        }
    }

    /// Ends the call, also if its caller no longer waits. A second call has no effect.
    pub fn close(&mut self, policies: &mut Policies, now: Duration) {
        self.abandon(policies, now);
        match std::mem::replace(&mut self.place, BulkheadPosition::Outside) {
            BulkheadPosition::Inside => policies.rooms[self.room].bulkhead.leave(),
            BulkheadPosition::Waiting => policies.rooms[self.room].waiting -= 1,
            BulkheadPosition::Outside => {}
        }
        self.given_up = true;
    }

    /// Abandons all running attempts.
    fn abandon(&mut self, policies: &mut Policies, now: Duration) {
        for flight in self.flights.drain(..) {
            let asked_for = now.saturating_sub(flight.sent_at);
            policies.nodes.on_abandoned(flight.node, flight.permit, now, asked_for);
        }
    }

    fn enter(&mut self, policies: &mut Policies, now: Duration) -> bool {
        let settings = policies.settings.bulkhead;
        let room = &mut policies.rooms[self.room];
        if room.bulkhead.enter() {
            room.waiting -= u32::from(self.place == BulkheadPosition::Waiting);
            self.place = BulkheadPosition::Inside;
            return true;
        }
        if self.place == BulkheadPosition::Outside
            && (room.waiting < settings.waiting_max || now < room.paused_until)
        {
            room.waiting += 1;
            self.place = BulkheadPosition::Waiting;
            policies.counters.queued += 1;
        }
        false
    }

    fn send(&mut self, policies: &mut Policies, now: Duration, random: f64) -> Step<E> {
        let reads = self.repeat == Repeat::Read;
        let probe = reads && self.attempts == 0;
        let picked = policies.nodes.pick_preferring(self.preferred, now, &self.asked, probe, reads, random);
        let (node, permit) = match picked {
            Ok(picked) => picked,
            Err(again) if again + ATTEMPT_MIN > self.deadline => {
                return self.end(policies, now, Reason::BrokenOff);
            }
            Err(again) => return Step::Wait(again.max(now + ATTEMPT_MIN / 10)),
        };
        self.attempts += 1;
        policies.counters.requests += 1;
        self.flights.push(Flight { number: self.attempts, node, sent_at: now, permit });
        self.asked.push(node);
        let left = self.deadline - now;
        let wait = if self.repeat == Repeat::Once {
            left
        } else {
            let first = policies.settings.attempt_first;
            let most =
                first.saturating_mul(1 << (self.attempts - 1).min(30)).min(policies.settings.attempt_max);
            left.min(self.patience.unwrap_or(most))
        };
        Step::Send(Attempt { number: self.attempts, node, wait })
    }

    fn hedge_at(&self, policies: &Policies, sent_at: Duration) -> Option<Duration> {
        let may = self.repeat == Repeat::Read && self.patience.is_none() && !self.hedged && !self.given_up;
        Some(sent_at + policies.hedge.as_ref().filter(|_| may)?.after()?)
    }

    fn wait_for_reshard(&mut self, policies: &mut Policies, now: Duration, random: f64) {
        let last = self.deadline.saturating_sub(WAIT_MIN);
        self.asked.clear();
        self.resume_at = last.min(now + policies.settings.backoff.pause(self.attempts, random));
        self.given_up = now >= last;
        policies.counters.retries += u64::from(!self.given_up);
    }

    fn plan_another(
        &mut self,
        policies: &mut Policies,
        now: Duration,
        failure: &Failure,
        is_free: bool,
        random: f64,
    ) {
        let all_asked = policies.nodes.in_use().all(|node| self.asked.contains(&node));
        if all_asked {
            self.asked.clear();
        }
        // The next attempt at another node is immediate, unless that node is probably in the same state.
        let everywhere = failure.fault == Fault::Overloaded || all_asked;
        let pause = if everywhere || failure.fault == Fault::Temporary {
            policies.settings.backoff.pause(self.attempts, random)
        } else {
            Duration::ZERO
        };
        let pushback = failure.retry_after.filter(|_| everywhere).unwrap_or_default();
        self.resume_at = now + pause + pushback;
        let waited = self.patience.is_some() && failure.fault == Fault::Temporary;
        let shortest = if waited { WAIT_MIN } else { ATTEMPT_MIN };
        self.given_up = self.resume_at + shortest > self.deadline || !(is_free || policies.may_retry());
        policies.counters.retries += u64::from(is_free && !self.given_up);
    }

    fn end(&mut self, policies: &mut Policies, now: Duration, reason: Reason) -> Step<E> {
        policies.counters.crowded_out += u64::from(reason == Reason::CrowdedOut);
        policies.counters.broken_off += u64::from(reason == Reason::BrokenOff);
        let silence = Failure { applied: Applied::Unknown, ..Failure::not_applied(Fault::Silent) };
        let tells = self
            .reported_failure
            .as_ref()
            .is_none_or(|(before, _)| tells_more(self.repeat, before, &silence));
        let unanswered = self.flights.last().filter(|_| tells).map(|flight| flight.node);
        self.close(policies, now);
        let error = self.reported_failure.take().map(|(_, error)| error);
        Step::End(Ending { reason, applied: self.outcome.0, error, attempts: self.attempts, unanswered })
    }
}

/// Whether failure `now` is more informative for the caller than `before`. A node's own report is more informative
/// than silence. For a change, an attempt of unknown outcome is always more informative.
fn tells_more(repeat: Repeat, before: &Failure, now: &Failure) -> bool {
    let silent = |failure: &Failure| matches!(failure.fault, Fault::Silent | Fault::Unreachable);
    if repeat != Repeat::Read && before.applied != now.applied && !now.decided {
        return now.applied != Applied::NotApplied;
    }
    !silent(now) || silent(before)
}
