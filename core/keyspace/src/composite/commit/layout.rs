//! The way back from the results of parts to the response that one shard would have given.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use storage::Row;
use types::shard::NO_REVISION;

use crate::features::txn::ROW_BYTES;
use crate::outcome::step::{Assigned, Branches, CompareResult};
use crate::outcome::txn::{TxnOutcome, TxnResult, visit_revisions};
use crate::outcome::{Outcome, lease::LeaseOutcome};
use crate::rows::{digest::RangeDigest, item::Item};

/// The rule that merges the outcomes of a request's parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Layout {
    /// The response is the home's outcome.
    Home,
    /// The parts are shares of a transaction.
    Txn(TxnLayout),
    /// Each part removes keys of one lease, and the response counts all of them.
    LeaseEnd,
}

/// The shards of a transaction's compares, operations and appends. Each part keeps their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnLayout {
    pub(super) compares: Vec<Source>,
    pub(super) ops: Branches<Vec<Source>>,
    /// `None` for a transaction without streams.
    pub(super) appends: Option<Branches<Vec<u32>>>,
    /// The shard of all keys, whose revision the response has; `None` if the keys are in several shards.
    pub(super) key_shard: Option<u32>,
}

/// The shards that evaluate a compare or an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Source {
    One(u32),
    /// A range. Its page has at most `limit` items, or any number for 0.
    All {
        limit: u32,
    },
    /// The boundary between two members, which has no result. Written from cluster version 13 on.
    Boundary,
}

impl Source {
    /// Takes the next element from the list of each of these shards.
    fn take<I: Iterator>(self, lists: &mut BTreeMap<u32, I>) -> impl Iterator<Item = (u32, I::Item)> {
        let shards = if let Source::One(shard) = self { shard..=shard } else { 0..=u32::MAX };
        lists.range_mut(shards).filter_map(|(shard, list)| Some((*shard, list.next()?)))
    }
}

impl Layout {
    /// Whether all compares of keys hold. As in one shard, a refusal counts only if all earlier compares hold.
    pub(super) fn keys_hold<'a>(
        &self,
        by_shard: impl Iterator<Item = (u32, &'a [CompareResult])>,
    ) -> Result<bool, &'a Outcome> {
        let Layout::Txn(layout) = self else { return Ok(true) };
        let mut lists = by_shard.map(|(shard, results)| (shard, results.iter())).collect();
        for source in &layout.compares {
            let mut holds = false;
            let mut refusal = None;
            let mut sum = RangeDigest::default();
            for (_, result) in source.take(&mut lists) {
                match result {
                    CompareResult::Holds(false) => return Ok(false),
                    CompareResult::Holds(true) | CompareResult::Empty(true) => holds = true,
                    CompareResult::Share { found, given } => {
                        sum = sum + *found;
                        holds = sum == *given;
                    }
                    CompareResult::Empty(false) => {}
                    CompareResult::Refused(outcome) => refusal = refusal.or(Some(outcome)),
                }
            }
            if !refusal.map_or(Ok(holds), Err)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The refusal of a part, as an outcome of the whole request.
    pub(super) fn refusal(&self, outcome: Outcome) -> Outcome {
        match (self, outcome) {
            (Layout::Txn(TxnLayout { appends: Some(_), .. }), Outcome::Txn(txn)) => {
                Outcome::StreamTxn { txn, appended: Vec::new() }
            }
            (_, outcome) => outcome,
        }
    }
}

/// The outcomes of a request's parts in the branch that was chosen.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Draft {
    pub layout: Layout,
    pub succeeded: bool,
    pub home: u32,
    pub own: Outcome,
    /// The other shards' outcomes, with provisional revisions and offsets.
    pub tried: BTreeMap<u32, Outcome>,
}

impl Draft {
    /// The response. Shards without assigned numbers keep their provisional numbers.
    pub fn complete(self, assigned: &BTreeMap<u32, Assigned>) -> Outcome {
        let Draft { layout, succeeded, home, mut own, mut tried } = self;
        match layout {
            Layout::Home => own,
            Layout::LeaseEnd => {
                for outcome in tried.values() {
                    if let (
                        Outcome::Lease(LeaseOutcome::Ended { keys: all, .. }),
                        Outcome::Lease(LeaseOutcome::Ended { keys, .. }),
                    ) = (&mut own, outcome)
                    {
                        *all = all.saturating_add(*keys);
                    }
                }
                own
            }
            Layout::Txn(layout) => {
                for (shard, outcome) in &mut tried {
                    if let Some(assigned) = assigned.get(shard) {
                        let taken = layout.revisions_taken(succeeded, *shard, outcome);
                        assign(outcome, assigned, taken);
                    }
                }
                tried.insert(home, own);
                layout.merge(succeeded, tried)
            }
        }
    }
}

impl TxnLayout {
    /// The number of revisions that a part with this outcome takes: one for each member that writes in the shard.
    fn revisions_taken(&self, succeeded: bool, shard: u32, outcome: &Outcome) -> u64 {
        let Some(TxnOutcome::Done { results, .. }) = outcome.txn() else { return 0 };
        let (mut results, mut taken) = (results.iter(), 0);
        for member in self.ops.get(succeeded).split(|source| *source == Source::Boundary) {
            let own = member.iter().filter(|source| !matches!(source, Source::One(other) if *other != shard));
            let written = own.zip(&mut results).filter(|(_, result)| has_written(result)).count();
            taken += u64::from(written > 0);
        }
        taken
    }

    /// Merges the outcomes of some or all parts.
    pub(super) fn merge(&self, succeeded: bool, outcomes: BTreeMap<u32, Outcome>) -> Outcome {
        let mut revisions = BTreeMap::new();
        let mut lists = BTreeMap::new();
        let mut records = BTreeMap::new();
        for (shard, outcome) in outcomes {
            let left = self.revisions_taken(succeeded, shard, &outcome);
            let (txn, appended) = match outcome {
                Outcome::Txn(txn) => (txn, Vec::new()),
                Outcome::StreamTxn { txn, appended } => (txn, appended),
                _ => continue,
            };
            if let TxnOutcome::Done { revision, results, .. } = txn {
                revisions.insert(shard, PartRevisions { last: revision, left, member: None });
                lists.insert(shard, results.into_iter());
                records.insert(shard, appended.into_iter());
            }
        }
        let mut results = Vec::new();
        let mut mod_revisions = Vec::new();
        let mut member = 0;
        for &source in self.ops.get(succeeded) {
            if source == Source::Boundary {
                member += 1;
                continue;
            }
            let Some(mut result) = source.take(&mut lists).map(|(_, result)| result).reduce(join) else {
                continue;
            };
            mod_revisions.push(match source {
                Source::One(shard) if has_written(&result) => {
                    revisions.get_mut(&shard).map_or(0, |part| part.of(member))
                }
                _ => 0,
            });
            if let Source::All { limit } = source {
                order(&mut result, limit);
            }
            results.push(result);
        }
        let shards = self.appends.iter().flat_map(|appends| appends.get(succeeded));
        let appended = shards.filter_map(|shard| records.get_mut(shard)?.next()).collect();
        let revision =
            self.key_shard.and_then(|shard| revisions.get(&shard)).map_or(NO_REVISION, |part| part.last);
        let txn = TxnOutcome::Done { revision, succeeded, results };
        match (self.key_shard, &self.appends) {
            (None, _) => Outcome::Across { txn, appended, mod_revisions },
            (Some(_), Some(_)) => Outcome::StreamTxn { txn, appended },
            (Some(_), None) => Outcome::Txn(txn),
        }
    }
}

/// The successive revisions of a part, which the members that write in its shard take in their order.
struct PartRevisions {
    last: u64,
    /// The number of revisions after that of `member`.
    left: u64,
    member: Option<usize>,
}

impl PartRevisions {
    /// The revision of a member that writes. An ordinary transaction is its own only member.
    fn of(&mut self, member: usize) -> u64 {
        if self.member.replace(member) != Some(member) {
            self.left = self.left.saturating_sub(1);
        }
        self.last.saturating_sub(self.left)
    }
}

/// Adds another shard's result for the same range.
fn join(mut all: TxnResult, other: TxnResult) -> TxnResult {
    match (&mut all, other) {
        (
            TxnResult::Range { items, next, count },
            TxnResult::Range { items: more, next: after, count: counted },
        ) => {
            items.extend(more);
            *next = next.take().into_iter().chain(after).min();
            *count = count.zip(counted).map(|(one, other)| one.saturating_add(other));
        }
        (TxnResult::Deleted { keys, prev }, TxnResult::Deleted { keys: deleted, prev: more }) => {
            *keys = keys.saturating_add(deleted);
            prev.extend(more);
        }
        _ => {}
    }
    all
}

/// Sorts joined items, and ends their page. Each shard has returned its first `limit` keys, so none is missing.
fn order(result: &mut TxnResult, limit: u32) {
    if let TxnResult::Range { items, .. } | TxnResult::Deleted { prev: items, .. } = result {
        items.sort_by(|one, other| one.key.cmp(&other.key));
    }
    if let TxnResult::Range { items, next, .. } = result
        && (1..items.len()).contains(&(limit as usize))
    {
        *next = items.drain(limit as usize..).map(|item| item.key).chain(next.take()).min();
    }
}

fn has_written(result: &TxnResult) -> bool {
    match result {
        TxnResult::Put { .. } | TxnResult::Increment { .. } => true,
        TxnResult::Deleted { keys, .. } => *keys > 0,
        TxnResult::Get { .. } | TxnResult::Range { .. } => false,
        TxnResult::Txn { results, .. } => results.iter().any(has_written),
    }
}

/// Replaces the provisional numbers in the outcome of a part that takes this number of revisions.
fn assign(outcome: &mut Outcome, assigned: &Assigned, taken: u64) {
    if let Outcome::StreamTxn { appended, .. } = outcome {
        appended.clone_from(&assigned.appended);
    }
    if let Outcome::Txn(txn) | Outcome::StreamTxn { txn, .. } = outcome
        && let TxnOutcome::Done { revision, results, .. } = txn
    {
        // The provisional revisions of writes are above that of every row which the part has found.
        visit_revisions(results, &mut |shown| {
            if let Some(later) = revision.checked_sub(*shown).filter(|later| *later < taken) {
                *shown = assigned.revision.saturating_sub(later);
            }
        });
        *revision = assigned.revision;
    }
}

/// The size of the rows in an outcome, as the limit on a transaction's reads counts it.
pub(super) fn read_bytes(outcome: &Outcome) -> u64 {
    fn of(result: &TxnResult) -> u64 {
        let of_row = |row: &Row| ROW_BYTES + row.value.len() as u64;
        match result {
            TxnResult::Put { prev: row, .. } | TxnResult::Get { row } => row.as_ref().map_or(0, of_row),
            TxnResult::Range { items, .. } | TxnResult::Deleted { prev: items, .. } => {
                items.iter().map(|Item { key, row, .. }| key.len() as u64 + of_row(row)).sum()
            }
            TxnResult::Txn { results, .. } => results.iter().map(of).sum(),
            TxnResult::Increment { .. } => 0,
        }
    }
    match outcome.txn() {
        Some(TxnOutcome::Done { results, .. }) => results.iter().map(of).sum(),
        _ => 0,
    }
}
