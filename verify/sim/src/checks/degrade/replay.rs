//! An independent replay of a shard's committed log. It computes every value, outcome, difference and reservation from
//! the rules in `docs/concepts/degrade.md`. Of the product it uses only the decoder of entries.

use std::collections::{BTreeMap, VecDeque};

use keyspace::{
    Command, Expect, IdempotencyKey, LogCommand, Outcome, Terms,
    entry::decode_entry,
    provisional::{
        Decision, ProvisionalCommand, ProvisionalOutcome, Reason, ReservationSpend, Verdict, Write,
    },
};
use types::{Entry, NodeId, clock::Dot, contract::Reconcile};
use values::{Operation, Refusal};

use super::content::{Content, MinimumError, Origin};

/// A key's value with the revision that wrote it.
#[derive(Clone, Debug, PartialEq)]
pub struct Version {
    pub revision: u64,
    pub content: Content,
}

/// State of a shard after an entry.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub revision: u64,
    pub rows: BTreeMap<Vec<u8>, Version>,
    /// Numbers of the decisions on the list of differences, ascending.
    pub listed: Vec<u64>,
    /// Remaining amounts by counter, node and disk.
    pub reserved: BTreeMap<(Vec<u8>, NodeId, u64), u64>,
}

/// A replayed entry.
#[derive(Debug, Default)]
pub struct Step {
    pub term: u64,
    /// Virtual time at which a node first knew the entry to be committed, in microseconds.
    pub committed_us: u64,
    /// The command and its outcome; `None` if the entry changes nothing that the replay follows.
    pub done: Option<(Command, Outcome)>,
    pub state: State,
}

/// A decision with its circumstances.
#[derive(Debug)]
pub struct DecisionRecord {
    pub decision: Decision,
    /// Index of the entry.
    pub index: u64,
    pub write: Write,
    /// The key before the decision.
    pub found: Option<Version>,
}

/// The use of an idempotency key.
#[derive(Clone, Debug)]
pub struct KeyUse {
    pub key: IdempotencyKey,
    pub index: u64,
    pub command: Command,
    pub outcome: Outcome,
}

/// The replay of one shard.
#[derive(Debug, Default)]
pub struct Replay {
    /// The steps by the index of their entry. The first is the empty shard.
    pub steps: Vec<Step>,
    /// All decisions in their order.
    pub decided: Vec<DecisionRecord>,
    /// Every use of an idempotency key, also the forgotten ones.
    pub used: Vec<KeyUse>,
    remembered: VecDeque<KeyUse>,
    /// Index up to which keys may be forgotten; `None` before the first command about provisional writes.
    forgotten: Option<u64>,
    /// Revision up to which the history is compacted.
    floor: u64,
    /// Places of each write's decisions in `decided`.
    places: BTreeMap<Dot, Vec<usize>>,
    /// Entries after a gap, with the time of their commit.
    early: BTreeMap<u64, (Entry, u64)>,
    state: State,
    /// Terms of the entry that is being replayed.
    terms: Terms,
}

impl Replay {
    /// Creates the replay of a shard whose revisions begin above `revision`.
    pub fn above(revision: u64) -> Replay {
        let state = State { revision, ..State::default() };
        Replay { steps: vec![Step { state: state.clone(), ..Step::default() }], state, ..Replay::default() }
    }

    /// Replays a committed entry, and the entries that waited for it.
    pub fn on_commit(&mut self, now_us: u64, entry: &Entry) {
        if entry.index >= self.next_index() {
            self.early.entry(entry.index).or_insert_with(|| (entry.clone(), now_us));
        }
        while let Some((entry, committed_us)) = self.early.remove(&self.next_index()) {
            let done = decode_entry(&entry.data).ok().and_then(|LogCommand { terms, command }| {
                self.terms = terms;
                self.run_once(&command).map(|outcome| (command, outcome))
            });
            self.steps.push(Step { term: entry.term, committed_us, done, state: self.state.clone() });
        }
    }

    /// Returns the index of the first entry that is not replayed.
    pub fn next_index(&self) -> u64 {
        self.steps.len() as u64
    }

    /// Returns a write's decisions: a held write may have two.
    pub fn decisions_of(&self, write: Dot) -> impl Iterator<Item = &DecisionRecord> {
        self.places.get(&write).into_iter().flatten().map(|place| &self.decided[*place])
    }

    /// Returns a write's last decision up to an index.
    pub fn decided_by(&self, write: Dot, index: u64) -> Option<&DecisionRecord> {
        self.decisions_of(write).filter(|decided| decided.index <= index).last()
    }

    fn decision(&self, write: Dot) -> Option<Decision> {
        self.decisions_of(write).last().map(|decided| decided.decision)
    }

    fn run_once(&mut self, command: &Command) -> Option<Outcome> {
        // A key that no client sent with the command only brings the leader's limits into the entry.
        let is_clients = |key: &IdempotencyKey| {
            !matches!(command, Command::Provisional(ProvisionalCommand::Reconcile { .. }))
                && !key.as_bytes().starts_with(b"p-")
        };
        let key = self.terms.once.as_ref().map(|once| once.key.clone()).filter(is_clients);
        if let Some(used) = self.recall(key.as_ref()) {
            return (used.command == *command).then(|| used.outcome.clone());
        }
        let outcome = match command {
            Command::Provisional(command) => self.run_provisional(command),
            Command::Put { .. } | Command::Delete { .. } | Command::Operate { .. } => {
                self.change(command, None)
            }
            Command::Compact { revision, .. } => {
                self.floor = self.floor.max(*revision);
                return None;
            }
            Command::CompactBefore { revision, .. } => {
                self.floor = self.floor.max(revision - 1);
                return None;
            }
            _ => return None,
        };
        if !matches!(outcome, Outcome::OverQuota { .. }) {
            self.remember(key, command, &outcome);
        }
        Some(outcome)
    }

    fn recall(&self, key: Option<&IdempotencyKey>) -> Option<&KeyUse> {
        self.remembered.iter().find(|used| Some(&used.key) == key)
    }

    /// Remembers a key. No run is as long as its time to live, so only the number of keys makes the shard forget.
    fn remember(&mut self, key: Option<IdempotencyKey>, command: &Command, outcome: &Outcome) {
        let Some(key) = key.filter(|key| self.recall(Some(key)).is_none()) else { return };
        let used =
            KeyUse { key, index: self.next_index(), command: command.clone(), outcome: outcome.clone() };
        self.used.push(used.clone());
        self.remembered.push_back(used);
        if self.terms.once.as_ref().is_some_and(|once| self.remembered.len() as u64 > once.retention.keys_max)
        {
            self.forgotten = self.forgotten.and(self.remembered.pop_front().map(|oldest| oldest.index));
        }
    }

    fn key_revision(&self, key: &[u8]) -> u64 {
        self.state.rows.get(key).map_or(0, |version| version.revision)
    }

    /// Whether a shard can prove that a key is unchanged since `revision`, when it was at `key_revision`.
    fn is_unchanged(&self, key: &[u8], revision: u64, key_revision: u64) -> bool {
        let mut later = self.steps.iter().filter(|step| step.state.revision >= revision);
        later.all(|step| step.state.rows.get(key).map_or(0, |version| version.revision) == key_revision)
            && (key_revision > 0 || self.floor <= revision)
    }

    /// Runs a put, a delete or operations, which may be those of a provisional write.
    fn change(&mut self, command: &Command, write: Option<Dot>) -> Outcome {
        let (Command::Put { key, expect, .. }
        | Command::Delete { key, expect }
        | Command::Operate { key, expect, .. }) = command
        else {
            unreachable!("{command:?} changes no value");
        };
        let (revision, current) = (self.state.revision, self.key_revision(key));
        let holds = match *expect {
            Expect::Anything => true,
            Expect::Absent => current == 0,
            Expect::Present => current > 0,
            Expect::Revision(expected) => current == expected,
        };
        if !holds {
            return Outcome::Conflict { revision, current };
        }
        let old = self.state.rows.get(key).map(|version| &version.content);
        match Content::after(old, command, self.terms.at_least, Origin { revision: revision + 1, write }) {
            Ok(content) => self.set(key, content),
            Err(MinimumError(at_least)) => {
                Outcome::OperateRefused { revision, refusal: Refusal::BelowMinimum { at_least } }
            }
        }
    }

    fn set(&mut self, key: &[u8], content: Option<Content>) -> Outcome {
        let State { revision, rows, .. } = &mut self.state;
        let Some(content) = content else {
            let existed = rows.remove(key).is_some();
            *revision += u64::from(existed);
            return Outcome::Deleted { revision: *revision, existed };
        };
        let size = |key: &[u8], content: &Content| (key.len() + content.bytes()) as u64;
        let bytes: u64 = rows.iter().map(|(key, version)| size(key, &version.content)).sum();
        let after = bytes + size(key, &content) - rows.get(key).map_or(0, |old| size(key, &old.content));
        if let Some(quota_bytes) = self.terms.quota_bytes.filter(|quota| after > bytes.max(*quota)) {
            return Outcome::OverQuota { revision: *revision, bytes, quota_bytes };
        }
        *revision += 1;
        rows.insert(key.to_vec(), Version { revision: *revision, content });
        written(*revision)
    }

    fn add(&mut self, key: &[u8], by: i64) -> Outcome {
        let (key, operations) = (key.to_vec(), vec![Operation::Add { by }]);
        self.change(&Command::Operate { key, operations, expect: Expect::Anything }, None)
    }

    fn outcome(&self, outcome: ProvisionalOutcome) -> Outcome {
        Outcome::Provisional { revision: self.state.revision, outcome }
    }

    fn run_provisional(&mut self, command: &ProvisionalCommand) -> Outcome {
        self.forgotten.get_or_insert(self.remembered.front().map_or(0, |oldest| oldest.index));
        let outcome = match command {
            ProvisionalCommand::Reconcile { write, rule } => {
                self.reconcile(write, write.rule.unwrap_or(*rule))
            }
            ProvisionalCommand::Decide { id, apply, if_revision: None } => self.decide(id.dot, *apply),
            ProvisionalCommand::Decide { .. } => unreachable!("no simulated client sends a condition"),
            ProvisionalCommand::Undo { id } => return self.undo(id.dot),
            ProvisionalCommand::Acknowledge { first, last, .. } => {
                let is_held =
                    |number: u64| self.decided[number as usize - 1].decision.verdict == Verdict::Held;
                let leaves = |number: &mut u64| (*first..=*last).contains(number) && !is_held(*number);
                let differences = self.state.listed.extract_if(.., leaves).count() as u64;
                ProvisionalOutcome::Acknowledged { differences, more: false }
            }
            ProvisionalCommand::Reserve { key, amount, holder: Some(holder) } => {
                self.terms.at_least.get_or_insert(0);
                let outcome = self.add(key, -(*amount as i64));
                if failure(&outcome).is_some() {
                    return outcome;
                }
                let remaining =
                    self.state.reserved.entry((key.clone(), holder.node, holder.disk)).or_default();
                *remaining += amount;
                ProvisionalOutcome::Reserved { remaining: *remaining }
            }
            _ => ProvisionalOutcome::Unchanged,
        };
        self.outcome(outcome)
    }

    fn reconcile(&mut self, write: &Write, rule: Reconcile) -> ProvisionalOutcome {
        let (dot, base) = (write.id.dot, &write.base);
        let is_decided = |dot: Dot| dot.counter == 0 || self.places.contains_key(&dot);
        let mut causes = base.pending.dots().chain([Dot { counter: dot.counter - 1, ..dot }]);
        if is_decided(dot) || !causes.all(is_decided) {
            return ProvisionalOutcome::Unchanged;
        }
        let previous = base.follows.and_then(|dot| self.decision(dot));
        let expected = previous.map_or(base.key_revision, |previous| previous.key_revision);
        let conflict = match previous.map(|previous| previous.verdict) {
            Some(Verdict::Held | Verdict::Refused(_)) => Some(Reason::AfterRefused),
            _ => (self.key_revision(write.key()) != expected).then_some(Reason::Changed),
        };
        let has_unseen = conflict.is_some() || previous.is_some_and(|previous| previous.has_unseen);
        let whole = Some(write.command.clone());
        let merged = match self.state.rows.get(write.key()) {
            Some(found) if has_unseen => found.content.sparing_unseen(&write.command, base),
            _ => whole.clone(),
        };
        // A predecessor may leave the key as expected, and yet with content that the writer never saw.
        let adds =
            |operation: &Operation| matches!(operation, Operation::Add { .. } | Operation::Insert { .. });
        let only_adds =
            matches!(&write.command, Command::Operate { operations, .. } if operations.iter().all(adds));
        let meets_unseen = has_unseen && !only_adds || rule == Reconcile::Merge && merged != whole;
        let conflict = conflict.or(meets_unseen.then_some(Reason::Changed));
        let (command, verdict) = match (conflict.filter(|_| write.draw.is_none()), rule) {
            (None, _) => (whole, Verdict::Applied),
            (Some(_), Reconcile::Apply) => (whole, Verdict::AppliedOver),
            (Some(_), Reconcile::Merge) if merged.is_some() => (merged, Verdict::Merged),
            (Some(_), Reconcile::Hold) => (None, Verdict::Held),
            (Some(reason), _) => (None, Verdict::Refused(reason)),
        };
        let is_undisturbed = previous.is_none_or(|previous| previous.is_undisturbed)
            && self.is_unchanged(
                write.key(),
                previous.map_or(base.revision, |previous| previous.revision),
                expected,
            );
        self.conclude(write, command, verdict, has_unseen, is_undisturbed)
    }

    fn decide(&mut self, write: Dot, apply: bool) -> ProvisionalOutcome {
        let Some(held) = self.decision(write) else { return ProvisionalOutcome::Unchanged };
        if held.verdict != Verdict::Held {
            return ProvisionalOutcome::Stays(held);
        }
        self.state.listed.retain(|number| *number != held.number);
        let write = self.decided[held.number as usize - 1].write.clone();
        let verdict = if apply { Verdict::AppliedOver } else { Verdict::Refused(Reason::Declined) };
        let is_unchanged = self.is_unchanged(write.key(), held.revision, held.key_revision);
        self.conclude(&write, apply.then(|| write.command.clone()), verdict, true, is_unchanged)
    }

    /// Runs the command that a rule chose for a write, unless the write's idempotency key forbids that, and records the
    /// decision. A repetition would have changed the key, so forgotten records do not matter while it `is_unchanged`.
    fn conclude(
        &mut self,
        write: &Write,
        command: Option<Command>,
        verdict: Verdict,
        has_unseen: bool,
        is_unchanged: bool,
    ) -> ProvisionalOutcome {
        let (key, found) = (write.idempotency_key.as_ref(), self.state.rows.get(write.key()).cloned());
        let earlier = self.recall(key).cloned();
        let may_be_forgotten =
            key.is_some() && write.draw.is_none() && self.forgotten > Some(write.base.index);
        let verdict = match (&earlier, command) {
            (Some(used), _) if used.command == write.command => {
                failure(&used.outcome).map_or(Verdict::Repeated, Verdict::Refused)
            }
            _ if verdict == Verdict::Refused(Reason::Declined) => verdict,
            (Some(_), _) => Verdict::Refused(Reason::KeyReused),
            _ if may_be_forgotten && !is_unchanged => Verdict::Refused(Reason::KeyForgotten),
            (None, Some(command)) => self.run_write(write, &command).map_or(verdict, Verdict::Refused),
            (None, None) => verdict,
        };
        let (revision, key_revision) =
            match earlier.filter(|_| verdict == Verdict::Repeated).map(|used| used.outcome) {
                Some(Outcome::Deleted { revision, .. }) => (revision, 0),
                Some(outcome) => (outcome.revision(), outcome.revision()),
                None => (self.state.revision, self.key_revision(write.key())),
            };
        // A put or a delete leaves nothing of the value that it met.
        let has_unseen = has_unseen && matches!(write.command, Command::Operate { .. });
        let number = self.decided.len() as u64 + 1;
        let is_undisturbed = is_unchanged && self.decision(write.id.dot).is_none();
        let decision =
            Decision { id: write.id, number, verdict, revision, key_revision, has_unseen, is_undisturbed };
        if !matches!(verdict, Verdict::Applied | Verdict::Repeated) {
            self.state.listed.push(number);
        }
        self.places.entry(write.id.dot).or_default().push(self.decided.len());
        self.decided.push(DecisionRecord { decision, index: self.next_index(), write: write.clone(), found });
        ProvisionalOutcome::Decided(decision)
    }

    fn run_write(&mut self, write: &Write, command: &Command) -> Option<Reason> {
        let outcome = match write.draw {
            None => self.change(command, Some(write.id.dot)),
            Some(ReservationSpend { disk, amount }) => {
                let reserved = self.state.reserved.get_mut(&(write.key().to_vec(), write.id.node, disk));
                let Some(reserved) = reserved.filter(|reserved| **reserved >= amount) else {
                    return Some(Reason::BelowMinimum);
                };
                *reserved -= amount;
                if matches!(command, Command::Provisional(ProvisionalCommand::Release { .. })) {
                    self.add(write.key(), amount as i64);
                }
                self.outcome(ProvisionalOutcome::Drawn { id: write.id, amount })
            }
        };
        if failure(&outcome).is_none() {
            self.remember(write.idempotency_key.clone(), &write.command, &outcome);
        }
        failure(&outcome)
    }

    fn undo(&mut self, write: Dot) -> Outcome {
        let listed =
            self.decisions_of(write).find(|decided| self.state.listed.contains(&decided.decision.number));
        let Some(DecisionRecord { decision, write, found, .. }) =
            listed.filter(|decided| decided.write.draw.is_none())
        else {
            return self.outcome(ProvisionalOutcome::Unchanged);
        };
        let (decision, write, found) = (*decision, write.clone(), found.clone());
        let current = self.key_revision(write.key());
        let outcome = match decision.verdict {
            Verdict::Held => return self.outcome(ProvisionalOutcome::Stays(decision)),
            _ if current != decision.key_revision => {
                return Outcome::Conflict { revision: self.state.revision, current };
            }
            Verdict::Refused(_) => self.change(&write.command, None),
            _ => self.set(write.key(), found.map(|found| found.content)),
        };
        if failure(&outcome).is_none() {
            self.state.listed.retain(|number| *number != decision.number);
            let has_run = matches!(decision.verdict, Verdict::Refused(_));
            self.remember(write.idempotency_key.filter(|_| has_run), &write.command, &outcome);
        }
        outcome
    }
}

/// Returns the reason why a write with this outcome had no effect.
fn failure(outcome: &Outcome) -> Option<Reason> {
    match outcome {
        Outcome::OverQuota { .. } => Some(Reason::OverQuota),
        Outcome::OperateRefused { .. } => Some(Reason::BelowMinimum),
        _ => None,
    }
}

fn written(revision: u64) -> Outcome {
    Outcome::Put { revision, create_revision: 0, version: 0 }
}

/// Whether two decisions are equal in all that clients see.
pub fn same_decision(one: Decision, other: Decision) -> bool {
    one == Decision { has_unseen: one.has_unseen, is_undisturbed: one.is_undisturbed, ..other }
}

/// Whether a node's outcome is the replay's, which has no versions and no results of operations.
pub fn same_outcome(found: &Outcome, replayed: &Outcome) -> bool {
    use ProvisionalOutcome::{Decided, Stays};
    match (found, replayed) {
        (Outcome::Put { revision, .. } | Outcome::Operated { revision, .. }, _) => {
            written(*revision) == *replayed
        }
        (
            Outcome::Provisional { outcome: Decided(one), .. },
            Outcome::Provisional { outcome: Decided(other), .. },
        )
        | (
            Outcome::Provisional { outcome: Stays(one), .. },
            Outcome::Provisional { outcome: Stays(other), .. },
        ) => same_decision(*one, *other),
        _ => found == replayed,
    }
}
