//! A shard's records about provisional writes: rows with reserved keys under the letter `x`.
//!
//! The constants here decide the effect of log entries, and so never change.

use storage::{GroupState, ReadRows, StoreError, WriteRows};
use types::{GroupId, clock::Dot, rows::ProvisionalRow};

use super::{
    Decision, ProvisionalOutcome,
    codec::{decode_numbers, encode_numbers},
};
use crate::{
    Command, Effect, IdempotencyKey, IdempotencyTerms, Outcome,
    apply::{self, Bounds},
    records,
    remembered::{self, IdempotencyTable, Summary},
};

/// Number of the newest decisions that a shard keeps, besides those of listed differences.
pub const OUTCOMES_MAX: u64 = 100_000;

/// Sums over a shard's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of the last decision.
    pub decisions: u64,
    /// Listed differences, held writes included.
    pub differences: u64,
    /// Size of these differences in bytes.
    pub difference_bytes: u64,
    /// Held writes.
    pub held: u64,
    /// Size of the held writes' differences in bytes.
    pub held_bytes: u64,
    /// Reservations with a remaining amount.
    pub reservations: u64,
}

impl Totals {
    fn encode(self) -> Vec<u8> {
        let Totals { decisions, differences, difference_bytes, held, held_bytes, reservations } = self;
        encode_numbers([decisions, differences, difference_bytes, held, held_bytes, reservations])
    }
}

/// Read access to a shard's records. Every method fails if the store cannot be read or a record is damaged.
#[derive(Clone, Copy)]
pub struct Records<'a> {
    pub(super) rows: &'a dyn ReadRows,
    pub(super) group: GroupId,
}

impl<'a> Records<'a> {
    /// The records of a group.
    pub fn of(rows: &'a dyn ReadRows, group: GroupId) -> Records<'a> {
        Records { rows, group }
    }

    /// Whether the shard has applied any [`super::ProvisionalCommand`].
    pub fn is_open(self) -> Result<bool, StoreError> {
        Ok(self.forgotten_chosen_index()?.is_some())
    }

    /// Sums over the records.
    pub fn totals(self) -> Result<Totals, StoreError> {
        let [decisions, differences, difference_bytes, held, held_bytes, reservations] =
            self.numbers(&ProvisionalRow::Totals.key([]))?.unwrap_or_default();
        Ok(Totals { decisions, differences, difference_bytes, held, held_bytes, reservations })
    }

    /// Number of a writer's writes that are reconciled. They are reconciled in order.
    pub fn reconciled(self, writer: u64) -> Result<u64, StoreError> {
        Ok(self.numbers(&ProvisionalRow::Writers.key([writer]))?.map_or(0, |[number]| number))
    }

    /// The decision about a write; `None` if there is none yet, or it is no longer kept.
    pub fn decision(self, write: Dot) -> Result<Option<Decision>, StoreError> {
        let Some([number]) = self.numbers(&ProvisionalRow::Writes.key([write.actor, write.counter]))? else {
            return Ok(None);
        };
        match self.numbered(ProvisionalRow::Decisions, number)? {
            None => self.numbered(ProvisionalRow::Differences, number),
            decision => Ok(decision),
        }
    }

    /// The next `limit` decisions after a number, among the newest [`OUTCOMES_MAX`].
    pub fn decisions(self, after: u64, limit: usize) -> Result<Vec<Decision>, StoreError> {
        self.scan(ProvisionalRow::Decisions, (after.saturating_add(1), u64::MAX), limit, |_| true)
    }

    /// The effect of a command whose idempotency key the shard remembers; `None` if the key is not remembered.
    pub fn repetition(self, key: &IdempotencyKey, command: &Command) -> Result<Option<Effect>, StoreError> {
        remembered::repetition(self.rows, self.group, key, command)
    }

    /// An upper bound for the indexes of entries whose chosen idempotency keys were forgotten; `None` unless the shard
    /// [is open](Records::is_open).
    pub(super) fn forgotten_chosen_index(self) -> Result<Option<u64>, StoreError> {
        Ok(self.numbers(&ProvisionalRow::Forgotten.key([]))?.map(|[index]| index))
    }

    /// An upper bound for the indexes of entries whose idempotency keys of either kind were forgotten; `None` unless the
    /// shard [is open](Records::is_open).
    pub fn forgotten_index(self) -> Result<Option<u64>, StoreError> {
        let automatic = Summary::of(self.rows, self.group)?.forgotten_automatic_index();
        Ok(self.forgotten_chosen_index()?.map(|chosen| chosen.max(automatic)))
    }

    /// Whether the shard may have forgotten a use of this idempotency key in an entry after an index.
    pub(super) fn may_have_forgotten(self, key: &IdempotencyKey, index: u64) -> Result<bool, StoreError> {
        let forgotten =
            if key.is_automatic() { self.forgotten_index()? } else { self.forgotten_chosen_index()? };
        Ok(forgotten > Some(index))
    }

    /// The provisional write that made a revision.
    pub(super) fn author(self, revision: u64) -> Result<Option<Dot>, StoreError> {
        Ok(self
            .numbers(&ProvisionalRow::Revisions.key([revision]))?
            .map(|[actor, counter]| Dot { actor, counter }))
    }

    pub(super) fn numbered(self, table: ProvisionalRow, number: u64) -> Result<Option<Decision>, StoreError> {
        self.decoded(&table.key([number]), Decision::decode)
    }

    /// The first `limit` wanted decisions with numbers from `first` to `last`.
    pub(super) fn scan(
        self,
        table: ProvisionalRow,
        (first, last): (u64, u64),
        limit: usize,
        is_wanted: impl Fn(&Decision) -> bool,
    ) -> Result<Vec<Decision>, StoreError> {
        let mut found = Vec::new();
        if first <= last {
            self.rows.scan(self.group, &table.key([first]), Some(&table.key([last, 0])), &mut |_, row| {
                let decision = Decision::decode(&row.value);
                if decision.as_ref().is_none_or(&is_wanted) {
                    found.push(decision);
                }
                found.len() < limit
            })?;
        }
        found.into_iter().collect::<Option<_>>().ok_or_else(|| self.damaged())
    }

    pub(super) fn numbers<const N: usize>(self, key: &[u8]) -> Result<Option<[u64; N]>, StoreError> {
        self.decoded(key, decode_numbers)
    }

    fn decoded<T>(self, key: &[u8], decode: fn(&[u8]) -> Option<T>) -> Result<Option<T>, StoreError> {
        let row = self.rows.get(self.group, key)?;
        row.map(|row| decode(&row.value).ok_or_else(|| self.damaged())).transpose()
    }

    pub(super) fn damaged(self) -> StoreError {
        self.corrupt("a record about provisional writes cannot be decoded".into())
    }

    fn corrupt(self, reason: String) -> StoreError {
        StoreError::Corrupt { file: format!("the state of group {}", self.group), reason }
    }
}

/// A shard while one [`super::ProvisionalCommand`] is applied to it.
pub(super) struct Shard<'a> {
    rows: &'a mut dyn WriteRows,
    group: GroupId,
    state: &'a mut GroupState,
    pub bounds: Bounds<'a>,
    /// Stored by [`Shard::close`].
    pub totals: Totals,
}

impl<'a> Shard<'a> {
    /// Begins a command. The first command starts the record of forgotten idempotency keys.
    pub fn open(
        rows: &'a mut dyn WriteRows,
        group: GroupId,
        state: &'a mut GroupState,
        bounds: Bounds<'a>,
    ) -> Result<Shard<'a>, StoreError> {
        let totals = Records::of(rows, group).totals()?;
        let mut shard = Shard { rows, group, state, bounds, totals };
        if !shard.records().is_open()? {
            let index = Summary::of(shard.rows, group)?.forgotten_chosen_index();
            shard.put(&ProvisionalRow::Forgotten.key([]), encode_numbers([index]))?;
        }
        Ok(shard)
    }

    pub fn close(mut self) -> Result<(), StoreError> {
        self.put(&ProvisionalRow::Totals.key([]), self.totals.encode())
    }

    pub fn records(&self) -> Records<'_> {
        Records::of(self.rows, self.group)
    }

    pub fn revision(&self) -> u64 {
        self.state.revision
    }

    /// A key's modification revision; 0 if the key does not exist.
    pub fn key_revision(&self, key: &[u8]) -> Result<u64, StoreError> {
        Ok(self.rows.meta(self.group, key)?.map_or(0, |row| row.mod_revision))
    }

    pub fn outcome(&self, outcome: ProvisionalOutcome) -> Outcome {
        Outcome::Provisional { revision: self.revision(), outcome }
    }

    /// Runs a client's command. An entry has one revision, so at most one command may take effect.
    pub fn run(&mut self, command: Command, bounds: Bounds<'_>) -> Result<Outcome, StoreError> {
        apply::run(self.rows, self.group, self.state, command, bounds)
    }

    /// Remembers an outcome under an idempotency key, with the time and limits of the entry.
    pub fn remember(
        &mut self,
        key: &IdempotencyKey,
        command: &Command,
        outcome: &Outcome,
    ) -> Result<(), StoreError> {
        let Some(once) = self.bounds.once else { return Ok(()) };
        let once = IdempotencyTerms { key: key.clone(), ..*once };
        self.remembered().record(&once, command, outcome)
    }

    /// Records the next decision, and drops the oldest one beyond [`OUTCOMES_MAX`].
    pub fn record(&mut self, decision: &Decision) -> Result<(), StoreError> {
        let Dot { actor, counter } = decision.id.dot;
        self.totals.decisions = decision.number;
        self.put(&ProvisionalRow::Decisions.key([decision.number]), decision.encode())?;
        self.put(&ProvisionalRow::Writes.key([actor, counter]), encode_numbers([decision.number]))?;
        let oldest = decision.number.saturating_sub(OUTCOMES_MAX);
        let Some(oldest) = self.records().numbered(ProvisionalRow::Decisions, oldest)? else { return Ok(()) };
        self.delete(&ProvisionalRow::Decisions.key([oldest.number]))?;
        self.drop_if_unused(&oldest)
    }

    /// Removes the index rows that refer to a decision, unless it is still among the newest decisions or the
    /// differences.
    pub fn drop_if_unused(&mut self, decision: &Decision) -> Result<(), StoreError> {
        let dot = decision.id.dot;
        if self.records().decision(dot)?.is_some() {
            return Ok(());
        }
        if self.records().author(decision.revision)? == Some(dot) {
            self.delete(&ProvisionalRow::Revisions.key([decision.revision]))?;
        }
        self.delete(&ProvisionalRow::Writes.key([dot.actor, dot.counter]))
    }

    pub fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<(), StoreError> {
        records::put(self.rows, self.group, self.state, key, value)
    }

    pub fn delete(&mut self, key: &[u8]) -> Result<(), StoreError> {
        records::delete(self.rows, self.group, self.state, key).map(drop)
    }

    fn remembered(&mut self) -> IdempotencyTable<'_> {
        IdempotencyTable::of(self.rows, self.group, self.bounds.position.index, self.state)
    }
}

/// Notes that the idempotency key of the entry at `index` is forgotten. It does nothing in a shard that never applied a
/// [`super::ProvisionalCommand`], so logs of earlier releases keep their effect.
pub(crate) fn note_forgotten(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    index: u64,
) -> Result<(), StoreError> {
    if Records::of(rows, group).forgotten_chosen_index()?.is_some_and(|known| known < index) {
        records::put(rows, group, state, &ProvisionalRow::Forgotten.key([]), encode_numbers([index]))?;
    }
    Ok(())
}

/// Moves the numbers of a stopped shard's next decisions ahead, so that no cursor from before a recovery passes them.
/// They jump `by` a distance, and at least to the `floor`.
///
/// # Errors
/// If the store cannot be read.
pub fn skip_decisions(
    rows: &mut dyn WriteRows,
    group: GroupId,
    by: u64,
    floor: u64,
) -> Result<(), StoreError> {
    let (mut state, mut totals) = (rows.state(group), Records::of(rows, group).totals()?);
    totals.decisions = (totals.decisions + by).max(floor);
    records::put(rows, group, &mut state, &ProvisionalRow::Totals.key([]), totals.encode())?;
    rows.set_state(group, state);
    Ok(())
}
