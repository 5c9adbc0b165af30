//! Compares the planner's predictions with real nodes: sets up faults, sends every operation to every node, both
//! when the faults begin and some time later, and compares each response.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, IdempotencyKey, LeaseCommand, LeaseQuery, Query, QueryAnswer, Txn, TxnOp};
use node::{Acquire, CatalogOp, LockLease, Op, Options as Terms, ReplyBody, WatchEvent};
use planner::{Faults, Operation, Outcome, Plan};
use types::{
    LeaseId, NodeId, SessionToken,
    contract::{Ack, Read},
};

use super::{
    Lab, acknowledged,
    compare::{Circumstances, compare},
    get, put, read,
};
use crate::world::Options;

/// Parameters of an experiment.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Seed of the world.
    pub seed: u64,
    /// Number of nodes.
    pub nodes: u64,
    /// The faults.
    pub faults: Faults,
    /// Whether the planner knows which node leads.
    pub leader_known: bool,
    /// Whether the last check lets one node more fail than the failure budget allows, instead of exactly as many as
    /// it allows.
    pub beyond_budget: bool,
}

/// Number of responses that matched the prediction, by kind of prediction.
pub type MatchCounts = BTreeMap<&'static str, u64>;

/// A lease that lives longer than the experiment.
const LEASE: LeaseId = LeaseId(7);
/// Time limit of a request at the moment of the faults: longer than any election or rejection.
const AT_ONCE_TIMEOUT_MS: u64 = 9_000;
/// Time limit of a request after the elections are over: longer than the slowest response.
const SETTLED_TIMEOUT_MS: u64 = 3_000;
/// A staleness bound that a proof from before the faults meets throughout the experiment.
const LONG_BOUND_MS: u64 = 60_000;
/// A staleness bound that no proof from before the faults meets after the elections are over.
const SHORT_BOUND_MS: u64 = 1_000;

/// A request that waits to be compared with its prediction.
struct PendingProbe {
    node: NodeId,
    asked: Operation,
    token: u64,
    when: Circumstances,
    /// The key that the request writes, if any.
    writes: Option<String>,
}

/// The leader that is reported to the planner, and the actual leader.
struct LeaderKnowledge<'a> {
    faults: &'a Faults,
    reported_leader: Option<NodeId>,
    leader: Option<NodeId>,
    /// Whether a leader certainly exists, or certainly does not.
    led: bool,
}

struct Experiment<'a> {
    setup: &'a Setup,
    lab: Lab,
    /// A session with writes that every replica has.
    known: SessionToken,
    /// A session with writes made since the faults.
    beyond: SessionToken,
    confirmed: MatchCounts,
}

/// Sets up the faults, sends requests, and compares the responses with the predictions.
///
/// # Errors
/// The first response that differs from its prediction, or a broken invariant.
pub fn confirm(setup: &Setup, options: &Options) -> Result<MatchCounts, String> {
    let lab = Lab::new(setup.seed, setup.nodes, options)?;
    let (known, beyond) = (SessionToken::default(), SessionToken::default());
    let mut experiment = Experiment { setup, lab, known, beyond, confirmed: MatchCounts::new() };
    experiment.run().map_err(|reason| format!("{setup:?}: {reason}"))?;
    Ok(experiment.confirmed)
}

impl Experiment<'_> {
    fn run(&mut self) -> Result<(), String> {
        let first = self.lab.leader().ok_or("nobody leads")?;
        self.prepare(first)?;
        let faults = self.setup.faults.clone();
        let reported_leader = self.setup.leader_known.then_some(first);
        let plan = self.lab.case(&faults, reported_leader).plan().map_err(|error| error.to_string())?;
        let early = self.write_early(first)?;

        let began_us = self.lab.now_us();
        self.lab.inflict(&faults);
        let at_once = self.ask_at_once()?;
        let settled_ms = 5_500 + plan.election_within_ms.unwrap_or(0);
        self.lab.run_ms(settled_ms)?;
        let leader = self.lab.leader().filter(|leader| plan.leaders.contains(leader));
        self.check_leader(&plan, leader)?;
        let led = plan.led || plan.leaders.is_empty();
        let known = LeaderKnowledge { faults: &faults, reported_leader, leader, led };
        self.lab.run_ms(AT_ONCE_TIMEOUT_MS.saturating_sub(settled_ms) + 500)?;
        for waits in &at_once {
            self.check(&known, waits)?;
        }

        let watches = self.watch_all()?;
        self.lab.run_ms(500)?;
        let news = self.write_news(leader)?;
        self.check_watches(&known, &watches, news)?;
        let since_ms = (self.lab.now_us() - began_us) / 1_000;
        let asked = self.ask_everything(since_ms, news)?;
        self.lab.run_ms(SETTLED_TIMEOUT_MS + 500)?;
        let mut written: Vec<String> = vec!["base".into()];
        for waits in &asked {
            self.check(&known, waits)?;
            let done = self.lab.response(waits.token).is_some_and(|response| response.result.is_ok());
            let kept = !matches!(waits.asked, Operation::Write(Ack::None | Ack::Leader));
            written.extend(waits.writes.iter().filter(|_| done && kept).cloned());
        }
        let may_lose_early = plan.losses.iter().any(|loss| loss.ack == Ack::Leader && loss.possible);
        if !may_lose_early {
            written.extend(early);
        }
        self.check_kept(leader, &written)?;
        self.check_budget(&faults, &plan)
    }

    fn count(&mut self, kind: &'static str) {
        *self.confirmed.entry(kind).or_default() += 1;
    }

    /// Prepares the cluster: every replica has a write and knows its own age, a lease exists, and one write was
    /// acknowledged early.
    fn prepare(&mut self, leader: NodeId) -> Result<(), String> {
        let done =
            |response: super::Response| response.result.map_err(|problem| format!("at first: {problem}"));
        let grant = LeaseCommand::Grant { id: Some(LEASE), ttl_ms: 120_000, beside: Vec::new(), owner: None };
        done(self.lab.call(leader, Op::Command(Command::Lease(grant)), Terms::default())?)?;
        done(self.lab.call(leader, Op::Command(put("first")), acknowledged(Ack::Leader))?)?;
        let base = done(self.lab.call(leader, Op::Command(put("base")), Terms::default())?)?;
        self.known = base.receipt.session;
        self.lab.run_ms(500)?;
        for _ in 0..2 {
            for node in self.lab.running() {
                let bounded = read(Read::Bounded(LONG_BOUND_MS), SessionToken::default());
                done(self.lab.call(node, get("base"), bounded)?)?;
            }
            self.lab.run_ms(300)?;
        }
        Ok(())
    }

    /// Writes that the leader acknowledges alone, just before the faults.
    fn write_early(&mut self, leader: NodeId) -> Result<Vec<String>, String> {
        let mut written = Vec::new();
        for number in 0..3 {
            let key = format!("early{number}");
            let token = self.lab.ask(leader, Op::Command(put(&key)), acknowledged(Ack::Leader), 5_000)?;
            written.push((key, token));
        }
        self.lab.run_ms(1)?;
        let accepted = |token: u64| self.lab.response(token).is_some_and(|response| response.result.is_ok());
        Ok(written.into_iter().filter(|(_, token)| accepted(*token)).map(|(key, _)| key).collect())
    }

    fn ask_at_once(&mut self) -> Result<Vec<PendingProbe>, String> {
        let mut asked = Vec::new();
        let when = Circumstances { since_ms: 0, timeout_ms: AT_ONCE_TIMEOUT_MS, settled: false, news: false };
        for node in self.lab.running() {
            let operations = [
                Operation::Write(Ack::Quorum),
                Operation::Strong,
                Operation::Causal,
                Operation::Bounded(LONG_BOUND_MS),
                Operation::Eventual,
                Operation::KeepAlive,
                Operation::Keyspaces,
            ];
            for operation in operations {
                let (mut op, terms, _) = self.request(node, operation, "at-once");
                let mut operation = operation;
                if let Op::Command(command) = op {
                    // Clients repeat a request to a lost leader only if it is a read or has an idempotency key.
                    let key = IdempotencyKey::new(format!("at-once-{node}").into_bytes());
                    op = Op::Once(key.map_err(|error| format!("{error:?}"))?, command);
                    operation = Operation::Strong;
                }
                let token = self.lab.ask(node, op, terms, when.timeout_ms)?;
                asked.push(PendingProbe { node, asked: operation, token, when, writes: None });
            }
        }
        Ok(asked)
    }

    fn ask_everything(&mut self, since_ms: u64, news: bool) -> Result<Vec<PendingProbe>, String> {
        let mut asked = Vec::new();
        let when = Circumstances { since_ms, timeout_ms: SETTLED_TIMEOUT_MS, settled: true, news };
        for node in self.lab.running() {
            let more = [Operation::Bounded(LONG_BOUND_MS), Operation::Bounded(SHORT_BOUND_MS)];
            for operation in Operation::all(Read::Strong).into_iter().chain(more) {
                if operation == Operation::Watch || (operation == Operation::CausalBeyond && !news) {
                    continue;
                }
                let (op, terms, writes) = self.request(node, operation, "settled");
                let token = self.lab.ask(node, op, terms, when.timeout_ms)?;
                asked.push(PendingProbe { node, asked: operation, token, when, writes });
            }
        }
        Ok(asked)
    }

    /// Returns the operation and its options, and the key that the operation would write.
    fn request(&self, node: NodeId, asked: Operation, label: &str) -> (Op, Terms, Option<String>) {
        let fresh = SessionToken::default();
        let key = format!("{label}/{node}/{asked}");
        match asked {
            Operation::Write(ack) => (Op::Command(put(&key)), acknowledged(ack), Some(key)),
            Operation::Transaction => {
                let then = vec![TxnOp::put(key.clone(), key.clone())];
                let txn = Txn { compares: Vec::new(), then, otherwise: Vec::new() };
                (Op::from(txn), Terms::default(), Some(key))
            }
            Operation::Strong => (get("base"), read(Read::Strong, fresh), None),
            Operation::Causal => (get("base"), read(Read::Causal, self.known.clone()), None),
            Operation::CausalBeyond => (get("news"), read(Read::Causal, self.beyond.clone()), None),
            Operation::Bounded(ms) => (get("base"), read(Read::Bounded(ms), fresh), None),
            Operation::Eventual => (get("news"), read(Read::Eventual, fresh), None),
            Operation::Lock => {
                let (name, under) = (key.into_bytes(), LockLease::Lease(LEASE));
                (Op::Acquire(Acquire { name, under, value: None, keep_place: false }), Terms::default(), None)
            }
            Operation::KeepAlive => {
                (Op::Query(Query::Lease(LeaseQuery::KeepAlive { id: LEASE })), Terms::default(), None)
            }
            Operation::Keyspaces => (Op::Catalog(CatalogOp::List), Terms::default(), None),
            Operation::Watch => unreachable!("watches are not requests"),
        }
    }

    /// Checks that the leader is one of the predicted nodes.
    fn check_leader(&mut self, plan: &Plan, leader: Option<NodeId>) -> Result<(), String> {
        let open = plan.nodes.iter().flat_map(|node| &node.answers);
        let open = open.into_iter().any(|answer| matches!(answer.outcome, Outcome::Depends { .. }));
        if leader.is_none() && !plan.leaders.is_empty() && !open {
            return Err(format!("{:?} may lead, and nobody does", plan.leaders));
        }
        self.count(if leader.is_some() { "a leader is found" } else { "no leader is found" });
        Ok(())
    }

    /// Returns the prediction for a request. If it depends on the leader, it includes the consequences of the
    /// actual leader.
    fn predicted(
        &self,
        known: &LeaderKnowledge<'_>,
        node: NodeId,
        asked: Operation,
    ) -> Result<Outcome, String> {
        let case = self.lab.case(known.faults, known.reported_leader);
        let outcome = case.outcome(node, asked);
        // The list of keyspaces is in a group with its own leader.
        let Some(leader) = known.leader.filter(|_| asked != Operation::Keyspaces) else { return Ok(outcome) };
        let led = case.led(Some(leader), node, asked);
        let down = outcome == Outcome::Down;
        if !down && outcome.clone().or(led.clone()) != outcome {
            return Err(format!(
                "node {node}, {asked}: {outcome:?} does not say {led:?}, with node {leader}"
            ));
        }
        Ok(led)
    }

    fn check(&mut self, known: &LeaderKnowledge<'_>, waits: &PendingProbe) -> Result<(), String> {
        let PendingProbe { node, asked, token, when, .. } = *waits;
        let mut outcome = self.predicted(known, node, asked)?;
        // Until the election is settled, the former leader may still have answered.
        let open = matches!(
            self.lab.case(known.faults, known.reported_leader).outcome(node, asked),
            Outcome::Depends { .. }
        );
        let too_soon = !when.settled && (open || !known.led);
        if matches!(outcome, Outcome::Depends { .. }) || (too_soon && outcome != Outcome::Down) {
            self.count("open");
            return Ok(());
        }
        if asked != Operation::Keyspaces {
            self.lab.case(known.faults, known.reported_leader).wait_first(&mut outcome);
        }
        compare(asked, &outcome, self.lab.response(token), when)
            .map_err(|reason| format!("node {node}, {asked}, {when:?}: predicted {outcome:?}, {reason}"))?;
        self.count(kind(&outcome, when));
        Ok(())
    }

    fn watch_all(&mut self) -> Result<Vec<(NodeId, u64)>, String> {
        let mut watches = Vec::new();
        for node in self.lab.running() {
            watches.push((node, self.lab.watch(node, "news")?));
        }
        Ok(watches)
    }

    /// Writes something that sides without a leader cannot know. Returns whether the write succeeded.
    fn write_news(&mut self, leader: Option<NodeId>) -> Result<bool, String> {
        let Some(leader) = leader else { return Ok(false) };
        let response = self.lab.call(leader, Op::Command(put("news")), Terms::default())?;
        let reply =
            response.result.map_err(|problem| format!("the leader {leader} refuses a write: {problem}"))?;
        self.beyond = reply.receipt.session;
        self.lab.run_ms(1_200)?;
        Ok(true)
    }

    fn check_watches(
        &mut self,
        known: &LeaderKnowledge<'_>,
        watches: &[(NodeId, u64)],
        news: bool,
    ) -> Result<(), String> {
        for (node, token) in watches {
            let outcome = self.predicted(known, *node, Operation::Watch)?;
            let events = self.lab.watched(*token);
            let started = matches!(events.first(), Some(WatchEvent::Started { .. }));
            let notified = events.iter().any(|event| matches!(event, WatchEvent::Changed(_)));
            let ended = events.iter().any(|event| matches!(event, WatchEvent::Ended(_)));
            let fits = match outcome {
                Outcome::Served { .. } => notified == news,
                Outcome::Silent => !notified,
                Outcome::Depends { .. } => notified == news,
                _ => false,
            };
            if !started || ended || !fits {
                return Err(format!(
                    "node {node}, watch: predicted {outcome:?}, news {news}, told {events:?}"
                ));
            }
            self.count(if news && outcome == Outcome::Silent {
                "a watch is told nothing"
            } else {
                "a watch"
            });
        }
        Ok(())
    }

    /// Checks that acknowledged writes still exist.
    fn check_kept(&mut self, leader: Option<NodeId>, written: &[String]) -> Result<(), String> {
        let Some(leader) = leader else { return Ok(()) };
        for key in written {
            let response = self.lab.call(leader, get(key), read(Read::Strong, SessionToken::default()))?;
            let reply = response
                .result
                .map_err(|problem| format!("the leader {leader} refuses a read: {problem}"))?;
            match &reply.body {
                ReplyBody::Answer(QueryAnswer::Get { row: Some(_), .. }) => self.count("a write is kept"),
                _ => return Err(format!("{key} was acknowledged, and nothing of it was to be lost")),
            }
        }
        Ok(())
    }

    /// Checks the predicted failure budget: the cluster survives the loss of any set of nodes of this size, and
    /// some set with one more node stops it.
    fn check_budget(&mut self, faults: &Faults, plan: &Plan) -> Result<(), String> {
        let Some(budget) = plan.budget.majority else { return Ok(()) };
        let running = self.lab.running();
        let more = budget as usize + usize::from(self.setup.beyond_budget);
        let mut choices = subsets(&running, more);
        if self.setup.beyond_budget {
            let stops = |choice: &BTreeSet<NodeId>| self.leaders_after(faults, choice);
            // If slow nodes are left, they may find no leader, or keep their former leader.
            let open = choices.iter().any(|choice| stops(choice).is_some_and(|led| !led));
            choices.retain(|choice| stops(choice).is_none());
            if choices.is_empty() && open {
                self.count("open");
                return Ok(());
            }
        }
        if choices.is_empty() {
            // No budget covers the loss of all remaining nodes.
            return if more >= running.len() { Ok(()) } else { Err(format!("no {more} more stop it")) };
        }
        let choice = choices[self.setup.seed as usize % choices.len()].clone();
        self.lab.inflict(&Faults { lost: choice.clone(), ..Faults::default() });
        self.lab.run_ms(6_000 + 4 * plan.election_within_ms.unwrap_or(0))?;
        let mut served = false;
        for node in self.lab.running() {
            let response =
                self.lab.call(node, Op::Command(put(&format!("budget/{node}"))), Terms::default())?;
            served |= response.result.is_ok();
        }
        if served == self.setup.beyond_budget {
            return Err(format!("budget {budget}, {choice:?} lost beside: writes served: {served}"));
        }
        self.count(if served { "the budget holds" } else { "one beyond the budget stops it" });
        Ok(())
    }

    /// Whether a leader certainly exists after these further losses. `None` if no node can lead.
    fn leaders_after(&self, faults: &Faults, lost: &BTreeSet<NodeId>) -> Option<bool> {
        let mut faults = faults.clone();
        faults.lost.extend(lost);
        faults.slow.retain(|node, _| !lost.contains(node));
        let plan = self.lab.case(&faults, None).plan().ok()?;
        (!plan.leaders.is_empty()).then_some(plan.led)
    }
}

fn kind(outcome: &Outcome, when: Circumstances) -> &'static str {
    match outcome {
        Outcome::Served { added_ms_min: 1.., .. } => "waits for a slow node",
        Outcome::Served { wait_ms: 1.., .. } if !when.settled => "served after an election",
        Outcome::Served { .. } => "served",
        Outcome::Until { ms } if when.since_ms > *ms => "too stale",
        Outcome::Until { .. } => "served while proved",
        Outcome::Silent => "a watch is told nothing",
        Outcome::Refused { within_ms: None, .. } => "applied, and not acknowledged",
        Outcome::Refused { .. } if when.settled => "refused at once",
        Outcome::Refused { .. } => "refused within the bound",
        Outcome::Depends { .. } | Outcome::Down => "open",
    }
}

/// Returns all subsets with this number of nodes.
fn subsets(nodes: &[NodeId], count: usize) -> Vec<BTreeSet<NodeId>> {
    let masks = 0..1_u32 << nodes.len();
    let chosen = |mask: u32| {
        let picked = nodes.iter().enumerate().filter(move |(at, _)| mask & (1 << at) != 0);
        picked.map(|(_, node)| *node).collect::<BTreeSet<_>>()
    };
    masks.filter(|mask| mask.count_ones() as usize == count).map(chosen).collect()
}
