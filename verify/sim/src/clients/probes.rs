//! A client that repeats one unusual case in rounds, beside the other clients. It repeats each step until the step
//! succeeds. The last round begins after the faults, and must end in time.
//!
//! Guarantees checked from outside: G-WALL, G-POSITIONS and G-LONG.

use keyspace::{Command, Expect, Keys, Query};
use node::{Input, Op, Options, Request, WatchEvent, WatchRequest};
use scenario::Probe;
use types::{GroupId, NodeId, SessionToken, contract::Ack, limits::WATCH_BUFFER_BYTES_MAX};
use values::Operation;

use super::leaderless::{registers, siblings};
use crate::{
    checks::invariants::CheckOutcome,
    lab::Response,
    world::{
        World,
        event::Event,
        failure::Violation,
        plan::{KEYSPACES, MS, SECOND},
    },
};

/// Start of the first round, in microseconds. By then all nodes have compared their clocks.
pub const FIRST_ROUND_US: u64 = 2_500 * MS;
const TURN_US: u64 = 50 * MS;
const TIMEOUT_MS: u64 = 2_000;
/// Time after the faults by which the last round must have ended, in microseconds.
const LAST_ROUND_US: u64 = 17 * SECOND;
const TTL_US: u64 = 4 * SECOND;
/// Largest error of a key's life, in microseconds. A clock that is wrong by about a second is not corrected, and it can
/// be wrong in opposite directions at the write and at the expiry.
const LIFE_ERROR_US: u64 = 3 * SECOND;
/// A log index, a counter and a revision of the meta group that no world reaches.
const FOREIGN: u64 = 5_000_000;
/// Length of each long sibling: more than the smallest segment of the log holds.
const SIBLING_BYTES: usize = 30_000;

/// A step of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    SetWithExpiry,
    /// Reads the key until it is gone.
    AwaitExpiry,
    ForeignWrite,
    ForeignWatch,
    ForeignLeaderlessRead,
    AddLongSibling,
    /// Writes another key of the shard to all replicas.
    WriteBeside,
}

fn steps(probe: Probe) -> &'static [Step] {
    match probe {
        Probe::WrongClock => &[Step::SetWithExpiry, Step::AwaitExpiry],
        Probe::ForeignSession => &[Step::ForeignWrite, Step::ForeignWatch, Step::ForeignLeaderlessRead],
        Probe::LongValue => &[Step::AddLongSibling, Step::AddLongSibling, Step::WriteBeside],
    }
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    token: u64,
    boot: u64,
    sent_us: u64,
}

/// Progress of the probing client.
#[derive(Debug, Default)]
pub struct Prober {
    /// Whether the last round has not ended yet.
    pub is_busy: bool,
    is_last_round: bool,
    round: u64,
    step: usize,
    attempt: Option<Attempt>,
    /// Times at which the round's write with an expiry was sent and acknowledged.
    set_us: (u64, u64),
}

impl World {
    pub(crate) fn start_prober(&mut self) {
        if self.plan.probe.is_some() {
            self.prober.is_busy = true;
            self.queue.push(FIRST_ROUND_US, Event::ProbeTurn);
        }
    }

    pub(crate) fn on_probe_turn(&mut self) -> Result<(), Violation> {
        let probe = self.plan.probe.expect("only such a world has these turns");
        let step = steps(probe)[self.prober.step];
        // Every second round uses the first node, whose clock may be wrong.
        let node = NodeId(self.prober.round % 2 * (self.prober.round % self.plan.nodes));
        if self.now_us > self.plan.healed_us() + LAST_ROUND_US {
            self.prober.is_busy = false;
            let message = format!("{step:?} of round {} does not succeed at node {node}", self.prober.round);
            return Err(match probe {
                Probe::WrongClock => Violation::liveness("lives_ignore_a_wrong_clock", message),
                Probe::ForeignSession => Violation::liveness("foreign_positions_are_dropped", message),
                Probe::LongValue => Violation::liveness("one_key_stops_no_others", message),
            });
        }
        let host = &self.hosts[node.0 as usize];
        let boot = host.boot;
        let turn = match self.prober.attempt.filter(|attempt| attempt.boot == boot) {
            _ if host.process.is_none() || host.paused => Ok(()),
            Some(attempt) => self.look_at_attempt(probe, step, node, attempt),
            None => {
                let token = self.book.token(self.now_us);
                self.prober.attempt = Some(Attempt { token, boot, sent_us: self.now_us });
                let input = self.probe_input(step, node, token);
                self.input_or_stop(node, input)
            }
        };
        if self.prober.is_busy {
            self.queue.push(self.now_us + TURN_US, Event::ProbeTurn);
        }
        turn
    }

    fn probe_input(&self, step: Step, node: NodeId, token: u64) -> Input {
        let key = format!("probed{}", self.prober.round).into_bytes();
        let operate =
            |key, operations| Op::Command(Command::Operate { key, operations, expect: Expect::Anything });
        let foreign = || Options { session: self.foreign_session(node), ..Options::default() };
        let (keyspace, op, options) = match step {
            Step::SetWithExpiry => {
                let operations =
                    vec![Operation::Assign { value: vec![1] }, Operation::Expire { ttl_ms: TTL_US / MS }];
                (registers::NAME, operate(key, operations), Options::default())
            }
            Step::AwaitExpiry => (registers::NAME, Op::Query(Query::Get { key }), Options::default()),
            // The key does not exist, so the write changes nothing but the frontier.
            Step::ForeignWrite => {
                let delete =
                    Command::Delete { key: format!("probed{token}").into(), expect: Expect::Anything };
                (KEYSPACES[1], Op::Command(delete), foreign())
            }
            Step::ForeignWatch => {
                let request = WatchRequest {
                    keyspace: KEYSPACES[0].into(),
                    keys: Keys::One(key),
                    shard: None,
                    from: None,
                    prev: false,
                    outline: false,
                    session: self.foreign_session(node),
                    buffer_bytes: WATCH_BUFFER_BYTES_MAX,
                };
                return Input::Watch { token, request };
            }
            Step::ForeignLeaderlessRead => (registers::NAME, Op::Query(Query::Get { key }), foreign()),
            Step::AddLongSibling => {
                let value = vec![self.prober.step as u8; SIBLING_BYTES];
                (siblings::NAME, operate(key, vec![Operation::Assign { value }]), Options::default())
            }
            Step::WriteBeside => {
                let write = operate(b"beside the probed".into(), vec![Operation::Assign { value: vec![1] }]);
                (siblings::NAME, write, Options { ack: Some(Ack::All), ..Options::default() })
            }
        };
        let request = Request { options, ..Request::new(keyspace, op) };
        Input::Client { token, request, deadline_ms: self.now(node).mono_ms + TIMEOUT_MS }
    }

    /// A token with impossible positions in two Raft keyspaces and a leaderless one, and with an unknown group.
    fn foreign_session(&self, node: NodeId) -> SessionToken {
        let process = self.hosts[node.0 as usize].process.as_ref();
        let group = |name: &str| process.and_then(|process| process.node.known_keyspace_group(name));
        let groups = [group(KEYSPACES[0]), group(KEYSPACES[1]), Some(GroupId::of_keyspace(FOREIGN))];
        let mut session: SessionToken = groups.into_iter().flatten().map(|group| (group, FOREIGN)).collect();
        if let Some(group) = group(registers::NAME) {
            session.see_vector(group, &format!("7:{FOREIGN}").parse().expect("it is a vector"));
        }
        session
    }

    /// Continues with the next step if the attempt has succeeded. A failed attempt is repeated in the next turn.
    fn look_at_attempt(
        &mut self,
        probe: Probe,
        step: Step,
        node: NodeId,
        attempt: Attempt,
    ) -> Result<(), Violation> {
        let has_succeeded = if step == Step::ForeignWatch {
            let Some(event) = self.book.take_first_event(attempt.token) else { return Ok(()) };
            self.input_or_stop(node, Input::Unwatch { token: attempt.token })?;
            matches!(event, WatchEvent::Started { .. })
        } else {
            let Some(response) = self.book.take_response(attempt.token) else { return Ok(()) };
            let times_us = (attempt.sent_us, attempt.sent_us + response.after_us);
            self.prober.check(step, times_us, &response).unless_left_out()?;
            response.result.is_ok() && (step != Step::AwaitExpiry || response.found() == Some(false))
        };
        let (in_chaos, prober) = (self.in_chaos(), &mut self.prober);
        prober.attempt = None;
        prober.step += usize::from(has_succeeded);
        if prober.step == steps(probe).len() {
            (prober.is_busy, prober.is_last_round) = (!prober.is_last_round, !in_chaos);
            (prober.round, prober.step) = (prober.round + 1, 0);
            self.counts.add("rounds_probed", 1);
        }
        Ok(())
    }
}

impl Prober {
    /// Checks the response to a request that was sent and answered at these times.
    fn check(
        &mut self,
        step: Step,
        (sent_us, answered_us): (u64, u64),
        response: &Response,
    ) -> Result<(), Violation> {
        let Ok(reply) = &response.result else { return Ok(()) };
        match step {
            Step::SetWithExpiry => self.set_us = (sent_us, answered_us),
            Step::AwaitExpiry => {
                let is_there = response.found() == Some(true);
                let is_early = !is_there && answered_us + LIFE_ERROR_US < self.set_us.0 + TTL_US;
                let is_late = is_there && sent_us > self.set_us.1 + TTL_US + LIFE_ERROR_US;
                if is_early || is_late {
                    let (state, age_ms) =
                        (if is_there { "there" } else { "gone" }, (sent_us - self.set_us.0) / MS);
                    let message =
                        format!("a key with {} ms to live is {state} after {age_ms} ms", TTL_US / MS);
                    return Err(Violation::safety("lives_ignore_a_wrong_clock", message));
                }
            }
            Step::ForeignWrite if reply.receipt.session.iter().any(|(_, index)| index >= FOREIGN) => {
                let message = format!("a write returns the token {}", reply.receipt.session);
                return Err(Violation::safety("foreign_positions_are_dropped", message));
            }
            _ => {}
        }
        Ok(())
    }
}
