//! A shard's parts and decisions: their rows, and the index of their holds in memory.
//!
//! The rows decide every effect, and the index is derived from them. `core/storage/STORE.md` has the layout.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize, Serializer, de::DeserializeOwned};
use storage::{GroupState, ReadRows, StoreError};
use types::GroupId;
use types::limits::{PARTS_BYTES_MAX, PARTS_MAX};
use types::rows::{CommitRow, RaftRow};

use super::step::{Age, Step};
use super::{layout::Draft, part::Part};
use crate::dispatch::command::Command;
use crate::features::{idempotency::Shift, txn::Member};
use crate::keys::bounds::{CommitFacts, Reservations};
use crate::keys::holds::{Access, Footprint, HoldIndex};
use crate::outcome::Outcome;
use crate::outcome::step::{Assigned, AttemptId, Branches, Decision, Seats};
use crate::rows::range::prefix_range;
use crate::rows::records::{Records, damaged_state};

/// Length of each row of a record, except the last.
pub(crate) const COMMIT_CHUNK_BYTES: usize = 256 * 1024;

/// The row that exists once a shard has had a part or a decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    is_crossed: bool,
    last_decision_index: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PartRecord {
    pub attempt: AttemptId,
    /// Index of the Prepare.
    pub index: u64,
    pub stage: Stage,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(from = "StoredStage<Box<OpenPart>, Assigned>")]
pub(super) enum Stage {
    Open(Box<OpenPart>),
    Finished(Assigned),
}

/// The encoding of a [`Stage`]. A struct of the first release cannot get a further field.
#[derive(Serialize, Deserialize)]
enum StoredStage<O, F> {
    Open(O),
    Finished(F),
    /// Written from cluster version 12 on.
    OpenSeeingPagedValues(O),
    /// Written from cluster version 13 on.
    OpenFollowing {
        open: O,
        sees_paged_values: bool,
        follows: Branches<Seats>,
    },
}

impl Serialize for Stage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match self {
            Stage::Open(open) if open.follows.all() != 0 => StoredStage::OpenFollowing {
                open,
                sees_paged_values: open.sees_paged_values,
                follows: open.follows,
            },
            Stage::Open(open) if open.sees_paged_values => StoredStage::OpenSeeingPagedValues(open),
            Stage::Open(open) => StoredStage::Open(open),
            Stage::Finished(assigned) => StoredStage::Finished(assigned),
        };
        stored.serialize(serializer)
    }
}

impl From<StoredStage<Box<OpenPart>, Assigned>> for Stage {
    fn from(stored: StoredStage<Box<OpenPart>, Assigned>) -> Stage {
        match stored {
            StoredStage::Open(open) => Stage::Open(open),
            StoredStage::Finished(assigned) => Stage::Finished(assigned),
            StoredStage::OpenSeeingPagedValues(mut open) => {
                open.sees_paged_values = true;
                Stage::Open(open)
            }
            StoredStage::OpenFollowing { mut open, sees_paged_values, follows } => {
                open.sees_paged_values = sees_paged_values;
                open.follows = follows;
                Stage::Open(open)
            }
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct OpenPart {
    #[serde(with = "super::step::age")]
    pub age: Age,
    pub part: Part,
    pub holds: Footprint,
    pub reserved: Reservations,
    /// The refusals in the first vote. Nothing is reserved for these branches, so a later vote repeats them.
    pub refusals: Branches<Option<Outcome>>,
    /// The [term](crate::Terms::sees_paged_values) of the Prepare. The Finish evaluates nested compares again, and must
    /// get the results of the vote.
    #[serde(skip)]
    pub sees_paged_values: bool,
    /// The parts of the same Prepare whose writes the vote has seen.
    #[serde(skip)]
    pub follows: Branches<Seats>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DecisionRecord {
    pub decision: Decision,
    pub once: DraftRecords,
}

/// The keys of the idempotency records that a Decide has stored, with the response that still lacks its assigned numbers.
/// The first two variants have the encoding of an `Option`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum DraftRecords {
    Nothing,
    One(Vec<u8>, Draft),
    /// A key for each member. Written from cluster version 13 on.
    Merged(Vec<Vec<u8>>, Vec<Member>, Draft),
}

impl DraftRecords {
    /// Each key, with its final outcome.
    pub fn complete(self, assigned: &BTreeMap<u32, Assigned>) -> Vec<(Vec<u8>, Outcome)> {
        match self {
            DraftRecords::Nothing => Vec::new(),
            DraftRecords::One(key, draft) => vec![(key, draft.complete(assigned))],
            DraftRecords::Merged(keys, members, draft) => {
                let whole = draft.complete(assigned);
                keys.into_iter()
                    .zip(members)
                    .filter_map(|(key, member)| Some((key, member.outcome(&whole)?)))
                    .collect()
            }
        }
    }
}

impl DecisionRecord {
    /// A retry must not read provisional numbers, so the decision holds the keys.
    fn holds(&self) -> Footprint {
        let keys: &[Vec<u8>] = match &self.once {
            DraftRecords::Nothing => &[],
            DraftRecords::One(key, _) => std::slice::from_ref(key),
            DraftRecords::Merged(keys, ..) => keys,
        };
        Footprint::of_idempotency_keys(keys, Access::Write)
    }
}

/// The parts and decisions of one shard. It notices when the rows have changed without it, and loads them again.
#[derive(Clone, Debug, Default)]
pub struct CommitState {
    /// The applied index and the state hash of the rows that it describes.
    valid_at: Option<(u64, u128)>,
    head: Option<Head>,
    /// Each record with the length of its encoding.
    parts: BTreeMap<AttemptId, (PartRecord, usize)>,
    decisions: BTreeMap<AttemptId, (DecisionRecord, usize)>,
    holds: HoldIndex<(Age, AttemptId)>,
    reserved: Reservations,
    open_parts: usize,
    open_bytes: usize,
}

impl CommitState {
    /// Reads the state of a group.
    ///
    /// # Errors
    /// If the store cannot be read, or a record is invalid.
    pub fn load(rows: &dyn ReadRows, group: GroupId) -> Result<CommitState, StoreError> {
        let mut loaded = CommitState { head: head(rows, group)?, ..CommitState::default() };
        if loaded.head.is_some() {
            for (record, bytes) in read_all(rows, group, &row_key(CommitRow::Part, &[]))? {
                loaded.index_part(record, bytes);
            }
            for (record, bytes) in read_all(rows, group, &row_key(CommitRow::Decision, &[]))? {
                loaded.index_decision(record, bytes);
            }
        }
        loaded.set_valid_at(&rows.state(group));
        Ok(loaded)
    }

    /// Catches up with the rows. It reads no row after [`crate::apply_with`].
    ///
    /// # Errors
    /// As for [`CommitState::load`].
    pub fn refresh(&mut self, rows: &dyn ReadRows, group: GroupId) -> Result<(), StoreError> {
        self.refresh_at(rows, group, &rows.state(group))
    }

    pub(crate) fn refresh_at(
        &mut self,
        rows: &dyn ReadRows,
        group: GroupId,
        state: &GroupState,
    ) -> Result<(), StoreError> {
        if self.valid_at != Some((state.applied_index, state.state_hash)) {
            *self = CommitState::load(rows, group)?;
        }
        Ok(())
    }

    pub(crate) fn set_valid_at(&mut self, state: &GroupState) {
        self.valid_at = Some((state.applied_index, state.state_hash));
    }

    /// Whether any request could meet a hold.
    #[inline]
    pub fn has_holds(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Whether the shard has neither parts nor decisions.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.parts.is_empty() && self.decisions.is_empty()
    }

    /// See [`is_crossed`].
    pub fn is_crossed(&self) -> bool {
        self.head.is_some_and(|head| head.is_crossed)
    }

    /// Index of the last entry that stored a decision; 0 if there was none.
    pub fn last_decision_index(&self) -> u64 {
        self.head.map_or(0, |head| head.last_decision_index)
    }

    /// The attempts whose holds conflict with a footprint, oldest first. A decision is older than every request.
    pub fn holders(&self, footprint: &Footprint) -> BTreeSet<(Age, AttemptId)> {
        self.holds.conflicts(footprint)
    }

    /// Each part's attempt, the index of its Prepare, and whether it is finished.
    pub fn parts(&self) -> impl Iterator<Item = (AttemptId, u64, bool)> {
        self.parts
            .values()
            .map(|(part, _)| (part.attempt, part.index, matches!(part.stage, Stage::Finished(_))))
    }

    /// Each open part's attempt, with a key that its Finish is certain to change in each branch, the first branch
    /// first. A part of a merged transaction has an item for each of its revisions.
    pub fn changed_keys(&self) -> impl Iterator<Item = (AttemptId, [Option<Vec<u8>>; 2])> {
        self.parts.values().flat_map(|(record, _)| {
            let all =
                if let Stage::Open(open) = &record.stage { open.part.changed_keys() } else { Vec::new() };
            all.into_iter().map(move |keys| (record.attempt, keys))
        })
    }

    /// The open parts that follow other parts of their convoy, with the seats of these.
    pub fn following(&self) -> impl Iterator<Item = (AttemptId, Seats)> {
        self.parts.values().filter_map(|(record, _)| match &record.stage {
            Stage::Open(open) if open.follows.all() != 0 => Some((record.attempt, open.follows.all())),
            _ => None,
        })
    }

    /// The decisions that are not forgotten.
    pub fn decisions(&self) -> impl Iterator<Item = &Decision> {
        self.decisions.values().map(|(record, _)| &record.decision)
    }

    /// The decision of an attempt, until it is forgotten.
    pub fn decision(&self, attempt: AttemptId) -> Option<&Decision> {
        self.decisions.get(&attempt).map(|(record, _)| &record.decision)
    }

    /// Whether a command repeats a Prepare, and so needs no further holds.
    pub(crate) fn has_prepared(&self, command: &Command) -> bool {
        let Command::Step { step, .. } = command else { return false };
        match &**step {
            Step::Prepare { attempt, .. } => self.parts.contains_key(attempt),
            Step::PrepareAll { parts, .. } => {
                parts.iter().any(|(attempt, _)| self.parts.contains_key(attempt))
            }
            _ => false,
        }
    }

    pub(super) fn decisions_in(
        &self,
        attempts: RangeInclusive<AttemptId>,
    ) -> impl Iterator<Item = &Decision> {
        self.decisions.range(attempts).map(|(_, (record, _))| &record.decision)
    }

    /// The open parts that the Prepare at `index` has stored for an attempt's convoy, in the order of their seats.
    fn open_in_convoy(&self, attempt: AttemptId, index: u64) -> impl Iterator<Item = (AttemptId, &OpenPart)> {
        self.parts.range(attempt.convoy()).filter_map(move |(other, (record, _))| match &record.stage {
            Stage::Open(open) if record.index == index => Some((*other, &**open)),
            _ => None,
        })
    }

    /// The open parts whose votes have seen the writes of this part.
    pub(super) fn followers(&self, attempt: AttemptId, index: u64) -> Vec<AttemptId> {
        let open = self.open_in_convoy(attempt, index);
        open.filter(|(_, open)| attempt.is_among(open.follows.all())).map(|(other, _)| other).collect()
    }

    /// The steps that must precede the Finish of a decided attempt, in their order. The attempt's decision proves
    /// that the parts which it follows are decided as guessed.
    pub fn finishes_before(&self, attempt: AttemptId) -> impl Iterator<Item = Step> {
        let own = self.part(attempt).and_then(|record| match &record.stage {
            Stage::Open(open) if open.follows.all() != 0 => Some((record.index, open.follows)),
            _ => None,
        });
        own.into_iter().flat_map(move |(index, follows)| {
            let earlier =
                self.open_in_convoy(attempt, index).filter(move |(other, _)| other.is_among(follows.all()));
            earlier.map(move |(attempt, open)| Step::Finish {
                attempt,
                index,
                succeeded: attempt.is_among(follows.then),
                needs_clocks: open.part.needs_clocks(),
            })
        })
    }

    pub(crate) fn reserved(&self) -> &Reservations {
        &self.reserved
    }

    pub(super) fn part(&self, attempt: AttemptId) -> Option<&PartRecord> {
        self.parts.get(&attempt).map(|(record, _)| record)
    }

    /// Stores the part of an attempt that has none. Returns false if an open part exceeds the limits. A single part
    /// is always accepted, since a retry would not make it smaller.
    pub(super) fn add_part(
        &mut self,
        records: &mut Records<'_>,
        record: PartRecord,
    ) -> Result<bool, StoreError> {
        let data = stream::encode(&record, Vec::new());
        let is_full = self.open_parts >= PARTS_MAX || self.open_bytes + data.len() > PARTS_BYTES_MAX;
        if is_full && self.open_parts > 0 && matches!(record.stage, Stage::Open(_)) {
            return Ok(false);
        }
        self.change_head(records, |_| {})?;
        write(records, CommitRow::Part, record.attempt, &data);
        self.index_part(record, data.len());
        Ok(true)
    }

    pub(super) fn take_part(
        &mut self,
        records: &mut Records<'_>,
        attempt: AttemptId,
    ) -> Result<Option<PartRecord>, StoreError> {
        let Some((record, bytes)) = self.parts.remove(&attempt) else { return Ok(None) };
        if let Stage::Open(open) = &record.stage {
            self.holds.remove((open.age, attempt), &open.holds);
            self.reserved.subtract(&open.reserved);
            self.open_parts -= 1;
            self.open_bytes -= bytes;
        }
        erase(records, CommitRow::Part, attempt, bytes).map(|()| Some(record))
    }

    pub(super) fn add_decision(
        &mut self,
        records: &mut Records<'_>,
        record: DecisionRecord,
    ) -> Result<(), StoreError> {
        self.take_decision(records, record.decision.attempt)?;
        self.change_head(records, |head| {
            *head = Head { is_crossed: true, last_decision_index: record.decision.index }
        })?;
        let data = stream::encode(&record, Vec::new());
        write(records, CommitRow::Decision, record.decision.attempt, &data);
        self.index_decision(record, data.len());
        Ok(())
    }

    pub(super) fn take_decision(
        &mut self,
        records: &mut Records<'_>,
        attempt: AttemptId,
    ) -> Result<Option<DecisionRecord>, StoreError> {
        let Some((record, bytes)) = self.decisions.remove(&attempt) else { return Ok(None) };
        self.holds.remove((Age::ZERO, attempt), &record.holds());
        erase(records, CommitRow::Decision, attempt, bytes).map(|()| Some(record))
    }

    /// Shifts the home's revisions in the drafts of merged transactions. Their Forget would otherwise give the members
    /// their old revisions again.
    pub(crate) fn renumber_merged(
        &mut self,
        records: &mut Records<'_>,
        shift: Shift,
    ) -> Result<(), StoreError> {
        for (attempt, (record, bytes)) in &mut self.decisions {
            let DraftRecords::Merged(_, _, draft) = &mut record.once else { continue };
            shift.outcome(&mut draft.own);
            let data = stream::encode(&*record, Vec::new());
            erase(records, CommitRow::Decision, *attempt, *bytes)?;
            write(records, CommitRow::Decision, *attempt, &data);
            *bytes = data.len();
        }
        Ok(())
    }

    pub(super) fn mark_crossed(&mut self, records: &mut Records<'_>) -> Result<(), StoreError> {
        self.change_head(records, |head| head.is_crossed = true)
    }

    fn change_head(
        &mut self,
        records: &mut Records<'_>,
        change: impl FnOnce(&mut Head),
    ) -> Result<(), StoreError> {
        let mut head = self.head.unwrap_or_default();
        change(&mut head);
        if self.head.replace(head) == Some(head) {
            return Ok(());
        }
        records.put(&row_key(CommitRow::Head, &[]), stream::encode(&head, Vec::new()))
    }

    fn index_part(&mut self, record: PartRecord, bytes: usize) {
        if let Stage::Open(open) = &record.stage {
            self.holds.insert((open.age, record.attempt), &open.holds);
            self.reserved.add(&open.reserved);
            self.open_parts += 1;
            self.open_bytes += bytes;
        }
        let earlier = self.parts.insert(record.attempt, (record, bytes));
        assert!(earlier.is_none(), "an attempt has one part in a shard");
    }

    fn index_decision(&mut self, record: DecisionRecord, bytes: usize) {
        self.holds.insert((Age::ZERO, record.decision.attempt), &record.holds());
        self.decisions.insert(record.decision.attempt, (record, bytes));
    }
}

/// Whether the shard has applied its share of a request that writes to other shards than its home. Only then can
/// independent reads of the shards show half a transaction.
///
/// # Errors
/// If the store cannot be read, or the record is invalid.
pub fn is_crossed(rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError> {
    Ok(head(rows, group)?.is_some_and(|head| head.is_crossed))
}

/// The ends of a Kafka producer's transactions whose markers may be missing.
///
/// # Errors
/// If the store cannot be read, or a record is invalid.
pub fn decisions_of_producer(
    rows: &dyn ReadRows,
    group: GroupId,
    id: i64,
) -> Result<Vec<Decision>, StoreError> {
    let found = read_all::<DecisionRecord>(
        rows,
        group,
        &row_key(CommitRow::Decision, &[group.0, 0, id.cast_unsigned()]),
    )?;
    Ok(found.into_iter().map(|(record, _)| record.decision).collect())
}

/// The command of an attempt's open part.
pub(crate) fn prepared_command(
    rows: &dyn ReadRows,
    group: GroupId,
    attempt: AttemptId,
) -> Result<Option<Command>, StoreError> {
    let mut data = Vec::new();
    while data.len().is_multiple_of(COMMIT_CHUNK_BYTES)
        && let Some(row) =
            rows.get(group, &chunk_key(CommitRow::Part, attempt, data.len() / COMMIT_CHUNK_BYTES))?
    {
        data.extend(row.value);
    }
    Ok(match (!data.is_empty()).then(|| decode(group, &data)).transpose()? {
        Some(PartRecord { stage: Stage::Open(open), .. }) => open.part.command,
        _ => None,
    })
}

fn head(rows: &dyn ReadRows, group: GroupId) -> Result<Option<Head>, StoreError> {
    rows.get(group, &row_key(CommitRow::Head, &[]))?.map(|row| decode(group, &row.value)).transpose()
}

fn row_key(row: CommitRow, numbers: &[u64]) -> Vec<u8> {
    let mut key = RaftRow::Commit.key(&[&[row as u8]]);
    key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    key
}

fn chunk_key(row: CommitRow, AttemptId { group, term, boot, number }: AttemptId, chunk: usize) -> Vec<u8> {
    row_key(row, &[group.0, term, boot, number, chunk as u64])
}

/// Writes a record that does not exist, which saves a search of the state file.
fn write(records: &mut Records<'_>, row: CommitRow, attempt: AttemptId, data: &[u8]) {
    for (number, chunk) in data.chunks(COMMIT_CHUNK_BYTES).enumerate() {
        let key = chunk_key(row, attempt, number);
        records.replace(&key, None, Some(chunk.to_vec()));
    }
}

fn erase(
    records: &mut Records<'_>,
    row: CommitRow,
    attempt: AttemptId,
    bytes: usize,
) -> Result<(), StoreError> {
    (0..bytes.div_ceil(COMMIT_CHUNK_BYTES))
        .try_for_each(|number| records.delete(&chunk_key(row, attempt, number)).map(drop))
}

/// The records whose keys have a prefix, each with the length of its encoding.
fn read_all<T: DeserializeOwned>(
    rows: &dyn ReadRows,
    group: GroupId,
    prefix: &[u8],
) -> Result<Vec<(T, usize)>, StoreError> {
    let mut encoded: Vec<Vec<u8>> = Vec::new();
    rows.scan(group, prefix, prefix_range(prefix).end.as_deref(), &mut |key, row| {
        match encoded.last_mut() {
            // The number of a chunk ends its key, and chunk 0 begins a record.
            Some(data) if !key.ends_with(&0_u64.to_be_bytes()) => data.extend(row.value),
            _ => encoded.push(row.value),
        }
        true
    })?;
    encoded.iter().map(|data| Ok((decode(group, data)?, data.len()))).collect()
}

fn decode<T: DeserializeOwned>(group: GroupId, data: &[u8]) -> Result<T, StoreError> {
    stream::decode(data).map_err(|reason| {
        damaged_state(group, format!("a record of a transaction across shards cannot be decoded: {reason}"))
    })
}

/// `None` within a step, which changes the state itself, and whose own holds must not stop it.
impl CommitFacts for Option<&CommitState> {
    fn holds_key(&self, key: &[u8]) -> bool {
        self.filter(|commits| commits.has_holds()).is_some_and(|commits| {
            let mut footprint = Footprint::default();
            footprint.key(key, Access::Write);
            !commits.holders(&footprint).is_empty()
        })
    }

    fn has_decisions(&self, rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError> {
        Ok(CommitState::load(rows, group)?.decisions().next().is_some())
    }

    fn decisions_of_producer(
        &self,
        rows: &dyn ReadRows,
        group: GroupId,
        id: i64,
    ) -> Result<Vec<Decision>, StoreError> {
        decisions_of_producer(rows, group, id)
    }
}
