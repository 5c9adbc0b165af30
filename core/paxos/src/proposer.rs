//! The proposer of one key on one node: runs the operations of this node's clients, in turns.
//!
//! A turn includes all waiting operations. A turn with reads only asks every acceptor for its accepted ballot: if a
//! majority names the same ballot and this node has its register, that register is the result. Any other turn
//! prepares a ballot and has the next register accepted, which also completes a change that another proposer left
//! half done. Acceptors that accept a register also promise the proposer's next ballot, so a proposer without
//! competition needs one round trip.
//!
//! A rejected proposer does not know whether another proposer will still adopt its register. Every register names,
//! for each node, the ballot of that node's last change. So the next attempt finds out, and no change is applied
//! twice.
//!
//! A turn collects the quorum of one [generation](Holders::generation). In a new generation it begins again, like a
//! rejected turn but without a wait. The proposer's node need not be an acceptor.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand_core::Rng;
use types::{NodeId, topology::Holders};

use crate::{
    Ballot, Ballots,
    api::{AcceptorRequest, AcceptorState, Answer, Operation, Output, Reply, Response},
    ballot::COUNTER_MAX,
    register::{ChangeOutcome, Register, RegisterError},
};

/// Longest wait after a rejection, in milliseconds. Each wait is random, with a bound that doubles from 20 ms to
/// this.
pub const BACKOFF_MS_MAX: u64 = 640;
/// Bound of the first wait: about the duration of a round on a fast network, including syncs.
const BACKOFF_MS_MIN: u64 = 20;
/// Time without a response after which a request is sent again, in milliseconds. It doubles each time, up to eight
/// times this.
pub const REPEAT_MS: u64 = 200;
/// Number of consecutive reads without agreement after which a read completes the pending change itself.
const LOOKS_MAX: u32 = 2;
/// Maximum number of attempts with an undecided outcome. At the limit, the clients are notified that the outcome of
/// their changes is unknown.
const TRIES_MAX: usize = 64;

/// The node's state at a call of a proposer.
pub struct ProposerContext<'a> {
    /// Time of the monotonic clock.
    pub now_ms: u64,
    /// Time of the wall clock, used only for forgetting idempotency keys.
    pub wall_ms: u64,
    /// The acceptors.
    pub holders: &'a Holders,
    /// Changes get revisions above this number ([`crate::RECOVERY_JUMP`]).
    pub revisions_above: u64,
    /// This node.
    pub node: NodeId,
    /// Source of ballots, shared by all proposers of the node.
    pub ballots: &'a mut Ballots,
    /// Number of the node's last round, shared by all its proposers.
    pub rounds: &'a mut u64,
    /// Random numbers for the waits after rejections.
    pub random: &'a mut dyn Rng,
    /// Planted bug: a read returns the newest register that it found, even if no majority has it.
    #[cfg(feature = "planted")]
    pub reads_unfinished: bool,
}

/// The proposer of one key.
#[derive(Debug, Default)]
pub struct Proposer {
    waiting: Vec<QueuedOperation>,
    turn: Option<Turn>,
    /// The generation of `turn` and `lead`.
    generation: u64,
    /// The ballot that a majority promised in advance, and the ballot that it accepted.
    lead: Option<(Ballot, Ballot)>,
    /// Highest known counter.
    counter: u64,
    /// Registers that were sent to acceptors and may still be adopted, with the result of each change in them.
    tries: Vec<Attempt>,
    /// Number of consecutive turns without a decision.
    failures: u32,
    /// Time since which no majority has responded during a turn.
    unanswered_since_ms: Option<u64>,
}

#[derive(Debug)]
struct QueuedOperation {
    id: u64,
    operation: Operation,
    turns: u32,
}

#[derive(Clone, Debug)]
struct Attempt {
    ballot: Ballot,
    outcomes: BTreeMap<u64, ChangeOutcome>,
}

#[derive(Debug)]
struct Turn {
    round: u64,
    /// Numbers of the operations that arrived before the turn began. Only these may get its result.
    ids: Vec<u64>,
    phase: Phase,
    question: AcceptorRequest,
    /// Acceptors that have not responded yet.
    silent: Vec<NodeId>,
    /// Acceptors that have rejected the request.
    refusing: Vec<NodeId>,
    repeat_at_ms: u64,
    repeat_after_ms: u64,
    /// Time at which another turn begins, unless late responses complete this one before.
    give_up_at_ms: Option<u64>,
}

#[derive(Debug)]
enum Phase {
    /// Accepted ballots so far.
    Looking { own: AcceptorState, accepted: Vec<(NodeId, Ballot)> },
    /// This node's accepted ballot, the promises so far, and the register of the highest accepted ballot among them.
    /// If no ballot was accepted, the register is that of the highest [`crate::Floor`].
    Preparing { own: Ballot, accepted: Vec<(NodeId, Ballot)>, highest: Ballot, register: Bytes },
    /// The register, and the results of its changes.
    Accepting { register: Register, outcomes: BTreeMap<u64, ChangeOutcome>, acks: u32 },
}

impl Proposer {
    /// Adds an operation with a unique number. [`Proposer::poll`] starts it.
    pub fn ask(&mut self, id: u64, operation: Operation) {
        self.waiting.push(QueuedOperation { id, operation, turns: 0 });
    }

    /// Drops an operation that no client waits for. Returns whether it may have been applied, or may still be.
    pub fn forget(&mut self, id: u64) -> bool {
        let tried = self.may_have_happened(id);
        self.waiting.retain(|waiting| waiting.id != id);
        if self.waiting.is_empty() {
            // No client waits for the outcome of these attempts.
            self.tries.clear();
            self.turn = None;
        }
        tried
    }

    /// Whether a change was sent to acceptors.
    pub fn may_have_happened(&self, id: u64) -> bool {
        self.tries.iter().any(|tried| tried.outcomes.contains_key(&id))
    }

    /// Whether nothing waits or is running. Dropping the proposer then only loses the promise for its next ballot.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.turn.is_none()
    }

    /// Time since which a majority has not responded, if that is the case.
    pub fn unanswered_since_ms(&self) -> Option<u64> {
        self.unanswered_since_ms
    }

    /// Latest time for the next call of [`Proposer::poll`], if no response arrives before.
    pub fn wakes_at_ms(&self) -> Option<u64> {
        let turn = self.turn.as_ref()?;
        Some(turn.give_up_at_ms.map_or(turn.repeat_at_ms, |at_ms| at_ms.min(turn.repeat_at_ms)))
    }

    /// Begins the next turn if it is time, and repeats requests without a response. Call it after [`Proposer::ask`]
    /// and [`Proposer::on_reply`], at [`Proposer::wakes_at_ms`], and when the generation changes.
    ///
    /// # Errors
    /// If `own`, which reads this node's acceptor, fails, or returns a register of another version.
    pub fn poll<E: From<RegisterError>>(
        &mut self,
        at: &mut ProposerContext<'_>,
        own: impl FnOnce() -> Result<AcceptorState, E>,
        out: &mut Vec<Output>,
    ) -> Result<(), E> {
        self.follow_generation(at);
        match &mut self.turn {
            Some(turn) if turn.give_up_at_ms.is_some_and(|give_up_at_ms| at.now_ms >= give_up_at_ms) => {
                self.failures += 1;
                self.turn = None;
                if self.tries.len() >= TRIES_MAX {
                    self.give_up(out);
                }
            }
            Some(turn) => {
                turn.repeat(at.now_ms, out);
                return Ok(());
            }
            None => {}
        }
        if self.waiting.is_empty() {
            return Ok(());
        }
        Ok(self.begin(at, own()?, out)?)
    }

    /// Drops the promises and responses of an earlier generation. The attempts stay, since they may still be adopted.
    fn follow_generation(&mut self, at: &ProposerContext<'_>) {
        if self.generation != at.holders.generation {
            (self.generation, self.turn, self.lead) = (at.holders.generation, None, None);
        }
    }

    fn begin(
        &mut self,
        at: &mut ProposerContext<'_>,
        own: AcceptorState,
        out: &mut Vec<Output>,
    ) -> Result<(), RegisterError> {
        self.waiting.iter_mut().for_each(|waiting| waiting.turns += 1);
        self.unanswered_since_ms.get_or_insert(at.now_ms);
        let reads_only = self.waiting.iter().all(|waiting| waiting.operation == Operation::Read);
        // The register of a former acceptor may be older than a deletion that all acceptors have forgotten.
        let is_acceptor = at.holders.contains(at.node);
        let own = if is_acceptor {
            own
        } else {
            AcceptorState { promised: own.promised, ..AcceptorState::default() }
        };
        if reads_only && is_acceptor && self.failures < LOOKS_MAX {
            let phase = Phase::Looking { own, accepted: Vec::new() };
            self.start(at, phase, AcceptorRequest::Look, out);
            return Ok(());
        }
        match self.lead.take().filter(|(_, accepted)| *accepted == own.accepted && !reads_only) {
            Some((ballot, _)) => {
                at.ballots.used(ballot);
                let register = Register::decode(own.register)?;
                self.propose(at, ballot, register, out);
            }
            None => {
                let ballot = at.ballots.above(self.counter.max(own.promised.counter));
                let AcceptorState { accepted: own, register, .. } = own;
                // Acceptors without a register can have different floors. No acceptor has accepted the new ballot,
                // so each one sends its floor's register.
                let known = if own == Ballot::NONE { ballot } else { own };
                let phase = Phase::Preparing { own, accepted: Vec::new(), highest: own, register };
                self.start(at, phase, AcceptorRequest::Prepare { ballot, known }, out);
            }
        }
        Ok(())
    }

    /// Applies the waiting changes to a register, and sends the result.
    fn propose(
        &mut self,
        at: &mut ProposerContext<'_>,
        ballot: Ballot,
        mut register: Register,
        out: &mut Vec<Output>,
    ) {
        // The register records the ballot of this node's last change, which shows whether an earlier attempt was
        // adopted.
        let mark = register.mark_of(at.node);
        let taken_up = self.tries.iter().find(|tried| Some(tried.ballot) == mark);
        let mut outcomes = taken_up.map(|tried| tried.outcomes.clone()).unwrap_or_default();
        let mut changed = false;
        for QueuedOperation { id, operation, .. } in &self.waiting {
            if let (Operation::Change(change), false) = (operation, outcomes.contains_key(id)) {
                let (answer, changes) = register.apply(change, at.wall_ms, at.revisions_above);
                outcomes.insert(*id, answer);
                changed |= changes;
            }
        }
        if changed {
            register.mark(ballot);
            self.tries.push(Attempt { ballot, outcomes: outcomes.clone() });
        }
        let question = AcceptorRequest::Accept { ballot, next: ballot.next(), register: register.encode() };
        self.start(at, Phase::Accepting { register, outcomes, acks: 0 }, question, out);
    }

    fn start(
        &mut self,
        at: &mut ProposerContext<'_>,
        phase: Phase,
        question: AcceptorRequest,
        out: &mut Vec<Output>,
    ) {
        *at.rounds += 1;
        let round = *at.rounds;
        out.push(Output::Ask { round, to: at.holders.all().collect(), question: question.clone() });
        self.turn = Some(Turn {
            round,
            ids: self.waiting.iter().map(|waiting| waiting.id).collect(),
            phase,
            question,
            silent: at.holders.all().collect(),
            refusing: Vec::new(),
            repeat_at_ms: at.now_ms + REPEAT_MS,
            repeat_after_ms: REPEAT_MS,
            give_up_at_ms: None,
        });
    }

    /// Handles an acceptor's response. Late and repeated responses change nothing.
    ///
    /// # Errors
    /// If the response violates the protocol; nothing has changed.
    pub fn on_reply(
        &mut self,
        at: &mut ProposerContext<'_>,
        from: NodeId,
        round: u64,
        reply: Reply,
        out: &mut Vec<Output>,
    ) -> Result<(), RegisterError> {
        self.follow_generation(at);
        let Some(turn) = self.turn.as_mut().filter(|turn| turn.round == round) else { return Ok(()) };
        if !turn.silent.contains(&from) {
            return Ok(());
        }
        match (&mut turn.phase, reply) {
            (_, Reply::Refused { promised }) => {
                if promised.counter > COUNTER_MAX {
                    return Err(RegisterError::new("a ballot beyond the highest"));
                }
                turn.refusing.push(from);
                self.counter = self.counter.max(promised.counter);
                self.back_off(at);
            }
            (Phase::Looking { accepted, .. }, Reply::Holds { accepted: ballot, .. }) => {
                accepted.push((from, ballot))
            }
            (
                Phase::Preparing { accepted, highest, register, .. },
                Reply::Holds { accepted: ballot, register: sent },
            ) => {
                if ballot > *highest {
                    *register = sent.ok_or_else(|| RegisterError::new("a promise without its register"))?;
                    *highest = ballot;
                } else if let Some(floor) = sent.filter(|_| *highest == Ballot::NONE)
                    && Register::decode(floor.clone())?.revision
                        > Register::decode(register.clone())?.revision
                {
                    *register = floor;
                }
                accepted.push((from, ballot));
            }
            (Phase::Accepting { acks, .. }, Reply::Accepted) => *acks += 1,
            _ => return Err(RegisterError::new("an answer to another question")),
        }
        let turn = self.turn.as_mut().expect("it was just there");
        turn.silent.retain(|silent| *silent != from);
        if at.holders.is_quorum(|node| !turn.silent.contains(&node)) {
            self.unanswered_since_ms = None;
        }
        self.decide(at, out)
    }

    /// Gives up every change whose outcome is undecided.
    fn give_up(&mut self, out: &mut Vec<Output>) {
        let tries = std::mem::take(&mut self.tries);
        self.waiting.retain(|QueuedOperation { id, .. }| {
            let open = tries.iter().any(|tried| tried.outcomes.contains_key(id));
            if open {
                out.push(Output::GiveUp { id: *id });
            }
            !open
        });
    }

    /// Schedules the end of a turn that conflicted with another proposer, after a random wait. Late responses may still
    /// complete the turn.
    fn back_off(&mut self, at: &mut ProposerContext<'_>) {
        let bound_ms = (BACKOFF_MS_MIN << self.failures.min(8)).min(BACKOFF_MS_MAX);
        let wait_ms = at.random.next_u64() % bound_ms + 1;
        if let Some(turn) = &mut self.turn {
            turn.give_up_at_ms.get_or_insert(at.now_ms + wait_ms);
        }
    }

    /// Ends the phase if a quorum has responded.
    fn decide(&mut self, at: &mut ProposerContext<'_>, out: &mut Vec<Output>) -> Result<(), RegisterError> {
        let acceptors = at.holders;
        let turn = self.turn.as_mut().expect("an answer belongs to a turn");
        let has_quorum =
            acceptors.is_quorum(|node| !turn.silent.contains(&node) && !turn.refusing.contains(&node));
        // The number of acceptors that have a ballot's register, and whether they are a quorum.
        let agree = |accepted: &[(NodeId, Ballot)], ballot: Ballot| {
            let count = accepted.iter().filter(|(_, own)| *own == ballot).count();
            (count, acceptors.is_quorum(|node| accepted.contains(&(node, ballot))))
        };
        match &mut turn.phase {
            Phase::Looking { own, accepted } => {
                let (holders, is_decided) = agree(accepted, own.accepted);
                if is_decided {
                    let register = Register::decode(own.register.clone())?;
                    self.finish(&register, &BTreeMap::new(), holders as u32, out);
                } else if has_quorum {
                    self.back_off(at);
                }
            }
            Phase::Preparing { own, accepted, highest, register } if has_quorum => {
                let (highest, (holders, is_decided)) = (*highest, agree(accepted, *highest));
                let register = Register::decode(std::mem::take(register))?;
                let AcceptorRequest::Prepare { ballot, .. } = turn.question else {
                    unreachable!("promises answer a prepare")
                };
                let reads_only = self.waiting.iter().all(|waiting| waiting.operation == Operation::Read);
                let decided = is_decided && (*own == highest || !acceptors.contains(at.node));
                types::planted!(let decided = decided || at.reads_unfinished);
                if reads_only && decided {
                    // The register is already decided, and this node's acceptor does not lack it. No other change is
                    // pending that must be completed. The next change of a key without a register must ask for the
                    // floors again.
                    self.lead = (highest != Ballot::NONE).then_some((ballot, highest));
                    self.finish(&register, &BTreeMap::new(), holders as u32, out);
                } else {
                    self.propose(at, ballot, register, out);
                }
            }
            Phase::Accepting { register, outcomes, acks } if has_quorum => {
                let (register, outcomes, acks) = (std::mem::take(register), std::mem::take(outcomes), *acks);
                let AcceptorRequest::Accept { ballot, next, .. } = turn.question else {
                    unreachable!("acceptances answer an accept")
                };
                self.lead = Some((next, ballot));
                // No acceptor can adopt an attempt with a lower ballot any more.
                self.tries.clear();
                self.finish(&register, &outcomes, acks, out);
            }
            _ => {}
        }
        Ok(())
    }

    /// Completes a decided register: responds to the operations that arrived before the turn began, and to every
    /// change in the register.
    fn finish(
        &mut self,
        register: &Register,
        outcomes: &BTreeMap<u64, ChangeOutcome>,
        acks: u32,
        out: &mut Vec<Output>,
    ) {
        let turn = self.turn.take().expect("only a turn ends");
        self.failures = 0;
        self.waiting.retain(|QueuedOperation { id, operation, turns }| {
            let response = match (operation, outcomes.get(id)) {
                (Operation::Read | Operation::Anew, _) if turn.ids.contains(id) => {
                    Response::Found { revision: register.revision, row: register.row() }
                }
                (Operation::Change(_), Some(outcome)) => Response::Changed(outcome.clone()),
                _ => return true,
            };
            let next_evicted = register.next_evicted();
            out.push(Output::Answer(Answer { id: *id, response, acks, next_evicted, turns: *turns }));
            false
        });
    }
}

impl Turn {
    fn repeat(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        if now_ms >= self.repeat_at_ms {
            let (round, to, question) = (self.round, self.silent.clone(), self.question.clone());
            out.push(Output::Ask { round, to, question });
            self.repeat_after_ms = (2 * self.repeat_after_ms).min(8 * REPEAT_MS);
            self.repeat_at_ms = now_ms + self.repeat_after_ms;
        }
    }
}
