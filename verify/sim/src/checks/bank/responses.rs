//! Compares the responses to clients with the results of the reference.

use keyspace::{
    Command, Fence, Item, LeaseOutcome, Outcome, Query, QueryAnswer, Txn, TxnOp, TxnOutcome, TxnResult,
};
use node::{Reply, ReplyBody};
use storage::Row;
use types::{Applied, LeaseId, NodeId, Problem};

use super::{Fork, Ledger, REFERENCE, WriteId, id_of, is_rejection};
use crate::{
    checks::{invariants::CheckOutcome, past::Line},
    world::failure::Violation,
};

/// A client's write, with all its tries.
#[derive(Debug)]
pub(super) struct Write {
    pub command: Command,
    pub fence: Option<Fence>,
    /// Position among all writes, in the order of their first tries.
    number: usize,
    /// Number of tries that may take effect, as far as the client knows.
    tries: u32,
    /// The reference's outcome, once the write has run.
    expected: Option<Outcome>,
    /// Number of later writes that ran first.
    overtaken_by: usize,
    is_accepted: bool,
    pub met_hold: bool,
}

/// A strong read, with its result in each state of the reference since it was sent.
#[derive(Debug)]
pub(crate) struct OpenRead {
    txn: Txn,
    possible: Vec<TxnOutcome>,
}

impl OpenRead {
    pub(super) fn observe(&mut self, reference: &Line) {
        match keyspace::answer(reference.rows(), REFERENCE, &Query::Txn(self.txn.clone())) {
            Ok(QueryAnswer::Txn(outcome)) => self.possible.push(outcome),
            other => unreachable!("the reference answers a transaction with {other:?}"),
        }
    }
}

fn unserializable(message: String) -> Result<(), Violation> {
    Err(Violation::safety("strictly_serializable", message))
}

impl Ledger {
    /// Records a try of a write. Returns the write's ID, and whether an earlier try has already run.
    pub fn begin_write(&mut self, command: &Command, fence: Option<&Fence>) -> (WriteId, bool) {
        let (id, number) = (id_of(command), self.writes.len());
        let write = self.writes.entry(id).or_insert_with(|| Write {
            command: command.clone(),
            fence: fence.cloned(),
            number,
            tries: 0,
            expected: None,
            overtaken_by: 0,
            is_accepted: false,
            met_hold: false,
        });
        write.tries += 1;
        (id, write.expected.is_some())
    }

    pub(super) fn on_run(&mut self, id: WriteId, expected: Outcome) -> Result<(), Violation> {
        let number = self.writes[&id].number;
        let overtaken_by =
            self.writes.values().filter(|other| other.number > number && other.expected.is_some()).count();
        let write = self.writes.get_mut(&id).expect("it was just found");
        if write.expected.is_some() {
            let message = format!("{:?} runs a second time", write.command);
            return Err(Violation::safety("one_effect_per_request", message)).unless_left_out();
        }
        (write.expected, write.overtaken_by) = (Some(expected), overtaken_by);
        write.check_possible().unless_left_out()
    }

    /// Checks the end of a try, given the result of [`Ledger::begin_write`].
    pub fn end_write(
        &mut self,
        (id, had_run): (WriteId, bool),
        result: &Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        let outcome = match result {
            Ok(Reply { body: ReplyBody::Outcome(outcome), .. }) => Some(outcome),
            Ok(Reply { body: ReplyBody::Accepted, .. }) => {
                return self.on_early_write(id, |write| write.is_accepted = true);
            }
            Ok(reply) => return Err(Violation::safety("answers_fit", format!("a write got {reply:?}"))),
            Err(problem) if problem.applied == Applied::NotApplied => None,
            Err(_) => return Ok(()),
        };
        let Write { command, expected, .. } = &self.writes[&id];
        let message = || format!("{command:?} got {outcome:?}, and one shard gives {expected:?}");
        match outcome {
            Some(found)
                if expected.as_ref().is_some_and(|expected| self.is_outcome(command, expected, found)) =>
            {
                Ok(())
            }
            Some(_) if had_run => Err(Violation::safety("retries_get_the_first_response", message())),
            Some(Outcome::Lease(LeaseOutcome::NotFound { id, .. })) if self.leases.contains_key(id) => {
                unserializable(format!("{command:?} misses the existing lease {id}"))
            }
            Some(found) if !is_rejection(found) => unserializable(message()),
            _ => {
                let write = self.writes.get_mut(&id).expect("it was just found");
                write.tries -= 1;
                write.check_possible()
            }
        }
    }

    /// Returns the number of writes that were sent after this write, and ran before it.
    pub fn overtaken_by(&self, id: WriteId) -> usize {
        self.writes[&id].overtaken_by
    }

    /// Notes a fact about a write with an early acknowledgement. The entry and the response come in either order.
    pub(super) fn on_early_write(&mut self, id: WriteId, note: fn(&mut Write)) -> Result<(), Violation> {
        let Some(write) = self.writes.get_mut(&id) else { return Ok(()) };
        note(write);
        if write.is_accepted && write.met_hold {
            let message =
                format!("{:?} was acknowledged, and its committed entry has met a hold", write.command);
            return Err(Violation::safety("acknowledged_writes_stay", message)).unless_left_out();
        }
        Ok(())
    }

    fn is_outcome(&self, command: &Command, expected: &Outcome, found: &Outcome) -> bool {
        match (command, expected, found) {
            (Command::Put { key, .. }, &Outcome::Put { revision, create_revision, version }, _) => {
                let [revision, create_revision] =
                    [revision, create_revision].map(|own| self.revision_in_shard(key, own));
                *found == Outcome::Put { revision, create_revision, version }
            }
            (
                Command::Txn(txn),
                Outcome::Txn(own),
                Outcome::Txn(result) | Outcome::Across { txn: result, .. },
            ) => {
                let revision_of = |at: usize| match found {
                    Outcome::Across { mod_revisions, .. } => mod_revisions.get(at).copied(),
                    _ => Some(found.revision()),
                };
                let has_revisions = branch(txn, own).iter().enumerate().all(|(at, op)| match op {
                    TxnOp::Put { key, .. } | TxnOp::Increment { key, .. } => {
                        revision_of(at) == Some(self.revision_in_shard(key, expected.revision()))
                    }
                    _ => true,
                });
                has_revisions && self.translated(txn, own.clone()) == without_revision(result.clone())
            }
            _ => false,
        }
    }

    /// Gives a result of the reference the revisions of the shards.
    fn translated(&self, txn: &Txn, mut outcome: TxnOutcome) -> TxnOutcome {
        let number = |key: &[u8], revision: &mut u64| *revision = self.revision_in_shard(key, *revision);
        let row = |key: &[u8], row: &mut Row| {
            number(key, &mut row.create_revision);
            number(key, &mut row.mod_revision);
        };
        let ops = branch(txn, &outcome);
        if let TxnOutcome::Done { results, .. } = &mut outcome {
            for pair in ops.iter().zip(results) {
                match pair {
                    (TxnOp::Put { key, .. }, TxnResult::Put { create_revision, prev, .. }) => {
                        number(key, create_revision);
                        prev.iter_mut().for_each(|prev| row(key, prev));
                    }
                    (TxnOp::Increment { key, .. }, TxnResult::Increment { create_revision, .. }) => {
                        number(key, create_revision)
                    }
                    (TxnOp::Get { key }, TxnResult::Get { row: Some(found) }) => row(key, found),
                    (_, TxnResult::Range { items, .. } | TxnResult::Deleted { prev: items, .. }) => {
                        items.iter_mut().for_each(|item| row(&item.key, &mut item.row));
                    }
                    _ => {}
                }
            }
        }
        without_revision(outcome)
    }

    /// Begins to collect the possible results of a strong read, which is equivalent to this transaction.
    pub fn begin_read(&mut self, number: u64, txn: Txn) {
        let mut read = OpenRead { txn, possible: Vec::new() };
        read.observe(&self.reference);
        self.reads.insert(number, read);
    }

    pub fn end_read(&mut self, number: u64) -> OpenRead {
        self.reads.remove(&number).expect("the read has begun")
    }

    /// Checks that a read has the result of one instant between its request and its response.
    pub fn check_read(&self, read: OpenRead, found: TxnOutcome) -> Result<(), Violation> {
        let found = without_revision(found);
        self.check_instant(read, &found, |possible| *possible == found)
    }

    /// Like [`Ledger::check_read`], for the items of a range before the key `next`.
    pub fn check_list(
        &self,
        read: OpenRead,
        found: &[Item],
        next: Option<&Vec<u8>>,
    ) -> Result<(), Violation> {
        self.check_instant(read, &found, |possible| match possible {
            TxnOutcome::Done { results, .. } if let [TxnResult::Range { items, .. }] = &results[..] => {
                items.iter().filter(|item| next.is_none_or(|next| item.key < *next)).eq(found)
            }
            _ => false,
        })
    }

    fn check_instant(
        &self,
        read: OpenRead,
        found: &dyn std::fmt::Debug,
        fits: impl Fn(&TxnOutcome) -> bool,
    ) -> Result<(), Violation> {
        let mut possible =
            Vec::from_iter(read.possible.into_iter().map(|own| self.translated(&read.txn, own)));
        if possible.iter().any(fits) {
            return Ok(());
        }
        possible.dedup();
        unserializable(format!("{:?} got {found:?}; its results while it ran were {possible:?}", read.txn))
    }

    /// Returns the keys that were written together with a row, and the reference's revision of that write.
    pub fn written_with(&self, key: &[u8], row: &Row) -> Option<(u64, Vec<Vec<u8>>)> {
        let shard = self.sharding.shard_of(key);
        let ((_, revision), _) = self
            .applied
            .range((shard, 0)..=(shard, u64::MAX))
            .find(|(_, (own, _))| *own == row.mod_revision)?;
        Some((*revision, self.reference.changes_at(*revision).iter().map(|(key, ..)| key.clone()).collect()))
    }

    /// Checks that a causal read, at the shard's revision `read_at`, includes a revision of the reference.
    pub fn check_causal(&self, key: &[u8], read_at: u64, revision: u64) -> Result<(), Violation> {
        if read_at >= self.revision_in_shard(key, revision) {
            return Ok(());
        }
        let message = format!(
            "{} is read at revision {read_at}, before a transaction whose other write the session has seen",
            key.escape_ascii()
        );
        Err(Violation::safety("causal_reads_see_the_session", message))
    }

    /// Returns a key's version in the reference.
    pub fn version_of(&self, key: &[u8]) -> u64 {
        self.reference.at(key, u64::MAX).map_or(0, |row| row.version)
    }

    /// Returns the reference's revision.
    pub fn revision(&self) -> u64 {
        self.reference.revision()
    }

    /// Checks that the forks of a backup have each revision of the reference up to `before`, and no half of a later one.
    pub fn check_backup(
        &mut self,
        cut: u64,
        before: u64,
        nodes: &[NodeId],
        indexes: &[u64],
    ) -> Result<(), Violation> {
        let forks = (0..).zip(nodes.iter().zip(indexes));
        self.forks.extend(forks.map(|(shard, (&node, &index))| Fork { node, shard, cut, index }));
        for revision in 1..=self.revision() {
            let (with, without): (Vec<u32>, Vec<u32>) =
                self.shards_of(revision).into_iter().partition(|shard| {
                    self.applied
                        .get(&(*shard, revision))
                        .is_some_and(|(_, index)| *index <= indexes[*shard as usize])
                });
            if !without.is_empty() && (revision <= before || !with.is_empty()) {
                let changes = self.reference.changes_at(revision);
                let message = format!("the forks at {indexes:?} lack {changes:?} in the shards {without:?}");
                return Err(Violation::safety("backups_are_whole", message));
            }
        }
        Ok(())
    }

    /// Records that a lease must live until this virtual time.
    pub fn promise(&mut self, lease: LeaseId, until_us: u64) -> Result<(), Violation> {
        self.lifetimes.promise(REFERENCE, lease, until_us)
    }
}

impl Write {
    fn check_possible(&self) -> Result<(), Violation> {
        if self.tries == 0 && self.expected.is_some() {
            let message = format!("{:?} has run, and each try was reported as not applied", self.command);
            return Err(Violation::safety("refused_writes_never_happen", message));
        }
        Ok(())
    }
}

/// The operations that have run.
fn branch<'a>(txn: &'a Txn, outcome: &TxnOutcome) -> &'a [TxnOp] {
    match outcome {
        TxnOutcome::Done { succeeded: true, .. } => &txn.then,
        TxnOutcome::Done { succeeded: false, .. } => &txn.otherwise,
        TxnOutcome::Refused { .. } => &[],
    }
}

/// Several shards have no common revision.
fn without_revision(mut outcome: TxnOutcome) -> TxnOutcome {
    let (TxnOutcome::Done { revision, .. } | TxnOutcome::Refused { revision, .. }) = &mut outcome;
    *revision = 0;
    outcome
}
