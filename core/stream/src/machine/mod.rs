//! The replicated state machine of a keyspace's streams.
//!
//! A command reads rows, and stages its changes in a [`Machine`]. The caller writes them only if the command
//! succeeds, so a refusal changes nothing. The effect depends on nothing but the rows and the entry.
//!
//! Guarantee G-EFFECT: a transaction's offsets are committed if and only if its other effects are.

mod ahead;
mod append;
mod catalog;
mod claims;
mod consumed;
mod copies;
mod declarations;
mod delayed;
mod export;
mod gaps;
mod groups;
mod guests;
mod held;
mod holds;
mod inspection;
mod jobs;
mod journal;
mod locate;
mod log;
mod losses;
pub mod passes;
mod producers;
mod queries;
mod reclaim;
mod recovery;
mod restore;
mod retention;
mod rewrite;
mod rows;
mod schema;
mod shards;
mod steps;
mod timers;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use storage::{ReadRows, StoreError, segments::SegmentChange};
use types::{GroupId, Now};

pub use consumed::{TrimPage, due_trims};
pub use copies::{ListState, copy_of_changes, list_state, new_starts, next_copy};
pub use delayed::{DispatchPage, dispatch_page, dispatch_times};
pub use export::export;
pub use held::answer_without_held;
pub use holds::Hold;
pub use locate::{LocatedBlocks, locate};
pub use losses::{DelayedRecord, WrittenStreams};
pub use queries::answer;
pub use recovery::{EMPTIED_MEMBERSHIP, Gaps, PartitionEnd, partition_ends, stream_names};
pub use steps::TxnEffects;
pub use timers::{by_shard_clock, needs_clock, wants_tick};

use crate::{Change, ChangeResult, Command, Markers, Refusal, RuleSet};
use ahead::OffsetLimit;
use rows::Rows;
use schema::{Head, ShardRow, key};

/// The end of a command or query before its result.
#[derive(Debug, thiserror::Error)]
enum MachineError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Store(#[from] StoreError),
}

type Step<T = ()> = Result<T, MachineError>;

/// Separates a refusal, which is a result, from a failure of the store.
fn split<T>(step: Step<T>) -> Result<Result<T, Refusal>, StoreError> {
    match step {
        Ok(result) => Ok(Ok(result)),
        Err(MachineError::Refused(refusal)) => Ok(Err(refusal)),
        Err(MachineError::Store(error)) => Err(error),
    }
}

fn require(holds: bool, refusal: Refusal) -> Step {
    if holds { Ok(()) } else { Err(refusal.into()) }
}

/// Refuses a count above its limit.
fn within(count: u64, limit: u64, what: &str) -> Step {
    if count <= limit { Ok(()) } else { Err(Refusal::Limit { what: what.to_owned(), limit }.into()) }
}

/// Whether the applied entries have assigned this number of a segment file, or a higher number.
///
/// # Errors
/// If the rows cannot be read.
pub fn has_assigned_file(rows: &dyn ReadRows, group: GroupId, file: u64) -> Result<bool, StoreError> {
    Ok(Rows::new(rows, group).get(&key::head())?.is_some_and(|head| file <= head.last_id))
}

/// The changes of one entry.
#[derive(Debug, Default)]
pub struct Writes {
    /// New values by key; `None` removes the row.
    pub rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Changes of segments, in order.
    pub segments: Vec<SegmentChange>,
    /// The ends of Kafka transactions that other shards need. The caller stores them as decisions.
    pub markers: Vec<Markers>,
}

/// The application of one entry.
pub struct Machine<'a> {
    rows: Rows<'a>,
    head: Head,
    wall_ms: u64,
    /// New IDs are above this number.
    ids_from: u64,
    rules: RuleSet,
    /// Cached row of the group whose offset this entry used last. A group with many streams is costly to decode.
    last_group: Option<schema::Group>,
    /// Whether that row has streams that the stored row lacks.
    is_group_unsaved: bool,
    segments: Vec<SegmentChange>,
    touched: BTreeSet<(u64, u32)>,
    markers: Vec<Markers>,
    /// Whether the entry finishes a part of a transaction, which no limit may refuse.
    is_decided: bool,
    /// Whether the entry's transaction consumes records, so that no full queue refuses its appends.
    is_consuming: bool,
    /// Whether a prepared part has the key of a [`Hold`].
    is_held: &'a dyn Fn(&[u8]) -> bool,
}

impl<'a> Machine<'a> {
    /// Begins an entry of a term, which its leader proposed at `now`.
    pub fn begin(
        rows: &'a dyn ReadRows,
        group: GroupId,
        term: u64,
        now: Now,
    ) -> Result<Machine<'a>, StoreError> {
        let rows = Rows::new(rows, group);
        let mut head = rows.get(&key::head())?.unwrap_or_else(|| Head::new(now.wall_ms));
        (head.clock_ms, head.term, head.mono_ms) = (head.clock_at(term, now), term, now.mono_ms);
        Ok(Machine {
            rows,
            head,
            wall_ms: now.wall_ms,
            ids_from: 0,
            rules: RuleSet::default(),
            last_group: None,
            is_group_unsaved: false,
            segments: Vec::new(),
            touched: BTreeSet::new(),
            markers: Vec::new(),
            is_decided: false,
            is_consuming: false,
            is_held: &|_| false,
        })
    }

    /// Keeps new IDs and fencing tokens above a number, up to which deleted keyspaces may have used them.
    pub fn with_ids_from(mut self, ids_from: u64) -> Machine<'a> {
        (self.ids_from, self.head.last_id) = (ids_from, self.head.last_id.max(ids_from));
        self
    }

    /// Applies the entry under the rules that it names.
    pub fn with_rules(self, rules: RuleSet) -> Machine<'a> {
        Machine { rules, ..self }
    }

    /// Applies the entry beside the holds of prepared parts. A tick passes the delayed records that these may change.
    pub fn with_holds(self, is_held: &'a dyn Fn(&[u8]) -> bool) -> Machine<'a> {
        Machine { is_held, ..self }
    }

    /// Applies the entry in a keyspace with this number of shards. The rows keep the number for ticks and queries.
    pub fn with_shards(mut self, shards: u32) -> Result<Machine<'a>, StoreError> {
        if shards > 1
            && let row @ ShardRow { shards: 1, .. } =
                self.rows.get(&key::shard())?.unwrap_or(ShardRow::new(1))
        {
            self.rows.put(key::shard(), &ShardRow { shards, ..row });
        }
        Ok(self)
    }

    /// Runs a command.
    pub fn run(mut self, command: Command) -> Result<Result<(ChangeResult, Writes), Refusal>, StoreError> {
        if command.term.is_some_and(|term| term != self.head.term) {
            return Ok(Err(Refusal::OtherTerm));
        }
        Ok(split(self.change(command.change))?.map(|changed| (changed, self.finish())))
    }

    fn change(&mut self, change: Change) -> Step<ChangeResult> {
        require(self.rows.shard() == 0 || change.suits_every_shard(), Refusal::OtherShard)?;
        let done = |()| ChangeResult::Done;
        match change {
            Change::Tick => self.run_timers().and_then(|()| self.tick_delayed()).map(done),
            Change::Expire => self.run_timers().map(done),
            Change::Create { stream, contract } => self.create(stream, *contract),
            Change::Alter { stream, id, version, contract } => self.alter(&stream, (id, version), *contract),
            Change::Delete { stream, version } => self.delete(&stream, version).map(done),
            Change::Trim { at, before } => {
                self.trim(&at, before).map(|start| ChangeResult::Trimmed { start })
            }
            Change::Append { stream, records } => self.append(&stream, &records).map(ChangeResult::Appended),
            Change::Produce { batches, joins } => self.produce(batches, joins).map(ChangeResult::Produced),
            Change::NewProducer => self.new_producer().map(|row| ChangeResult::Producer(row.producer)),
            Change::InitTransactions { id, timeout_ms, current } => {
                self.init_transactions(id, timeout_ms, current).map(ChangeResult::Producer)
            }
            Change::Join { by, partitions } => self.join(&by, &partitions).map(done),
            Change::Stage { by, group, offsets, joins } => {
                self.stage(&by, &group, offsets, joins, OffsetLimit::End)
            }
            Change::StageAhead { by, group, offsets, joins } => {
                self.stage(&by, &group, offsets, joins, OffsetLimit::ByContract)
            }
            Change::End { by, commit, bumps } => self.end(&by, commit, bumps).map(ChangeResult::Producer),
            Change::Commit { group, offsets, reset } => self
                .each(offsets, |machine, commit| machine.commit(&group, commit, reset, OffsetLimit::End))
                .map(ChangeResult::Each),
            Change::CommitAhead { group, offsets, reset } => self
                .each(offsets, |machine, commit| {
                    machine.commit(&group, commit, reset, OffsetLimit::ByContract)
                })
                .map(ChangeResult::Each),
            Change::Reset { group, offsets, backwards } => self.reset(&group, &offsets, backwards).map(done),
            Change::DeleteOffsets { group, partitions } => self.delete_offsets(&group, partitions),
            Change::StoreGroup { group, summary, membership } => {
                self.store_group(&group, summary, &membership).map(done)
            }
            Change::DeleteGroup { group } => self.delete_group(&group).map(done),
            Change::Claim { group, at, token, until, purpose } => {
                self.claim(&group, &at, token, until, purpose)
            }
            Change::Settle { group, at, token, next, retry_in_ms } => {
                self.settle(&group, &at, token, next, retry_in_ms).map(done)
            }
            Change::BeginRewrite { at } => {
                self.begin_rewrite(&at).map(|file| ChangeResult::Rewriting { file })
            }
            Change::Rewrite { at, file, position, batches } => {
                self.rewrite(&at, file, position, batches).map(done)
            }
            Change::EndRewrite { at, file, replaces, purged } => {
                self.end_rewrite(&at, file, &replaces, purged).map(done)
            }
            Change::Restore { backup, step } => self.restore(backup, step),
            Change::AppendRouted { stream, id, partitions, any, records } => {
                self.append_routed(&stream, (id, partitions), any, &records).map(ChangeResult::Appended)
            }
            Change::Copy { version, removed, changed } => self.copy(version, &removed, changed).map(done),
            Change::Copied { version } => self.confirm_copies(version).map(done),
            Change::NoteStarts { starts } => self.note_starts(&starts).map(done),
            Change::NoteEnds { ends } => self.note_ends(&ends).map(done),
            Change::Recall { streams, id, partitions, .. } => {
                self.rows.routed(streams.first().ok_or(Refusal::Taken)?, (id, partitions))?;
                Err(Refusal::Taken.into())
            }
            Change::Enlist { producer, partitions, joins } => {
                self.enlist(producer, &partitions, joins).map(ChangeResult::Permits)
            }
            Change::SetDefaults { old, new } => self.set_defaults(&old, &new).map(done),
            Change::Jobs { group, change } => self.change_jobs(&group, change),
            Change::Declare { group, streams } => {
                self.shared_or_new(&group)?;
                self.declare(&group, &streams).map(done)
            }
            Change::Reclaim { of, step } => self.reclaim(&of, step).map(done),
            Change::Admit(permit) => self.admit(permit).map(done),
            Change::Mark(markers) => self.mark(markers).map(done),
        }
    }

    /// Runs parts that succeed or fail by themselves. `run` must refuse before its first change.
    fn each<P, T>(
        &mut self,
        parts: Vec<P>,
        mut run: impl FnMut(&mut Self, P) -> Step<T>,
    ) -> Step<Vec<Result<T, Refusal>>> {
        parts.into_iter().map(|part| Ok(split(run(self, part))?)).collect()
    }

    /// A number above all that the keyspace's streams have used.
    fn next_id(&mut self) -> u64 {
        self.head.last_id += 1;
        self.head.last_id
    }

    fn finish(mut self) -> Writes {
        self.release_group();
        self.rows.put(key::head(), &self.head);
        self.segments.extend(
            self.touched.into_iter().map(|(stream, partition)| SegmentChange::Touch(stream, partition)),
        );
        Writes { rows: self.rows.into_staged(), segments: self.segments, markers: self.markers }
    }
}

/// The group's revision when a stream was created or restored; `None` if the stream does not exist.
pub fn create_revision(rows: &dyn ReadRows, group: GroupId, stream: &str) -> Result<Option<u64>, StoreError> {
    Ok(rows.meta(group, &key::stream(stream).into_bytes())?.map(|row| row.create_revision))
}

/// Whether a change in shard 0 would open a transaction of a Kafka producer.
pub fn begins_transaction(rows: &dyn ReadRows, group: GroupId, change: &Change) -> Result<bool, StoreError> {
    let producer = match change {
        Change::Join { by, .. }
        | Change::Stage { by, joins: true, .. }
        | Change::StageAhead { by, joins: true, .. } => Some(by.producer.id),
        Change::Enlist { producer, joins: true, .. } => Some(producer.id),
        Change::Produce { batches, joins: true } => {
            let header = batches.first().and_then(|(_, batch)| log::header_of(batch).ok());
            header.filter(|header| header.is_transactional()).map(|header| header.producer_id)
        }
        _ => None,
    };
    let Some(id) = producer else { return Ok(false) };
    Ok(Rows::new(rows, group).get(&key::producer(id))?.is_some_and(|row| row.open.is_none()))
}

/// Whether a stream's contract has `ack = all`.
pub fn needs_all_replicas(rows: &dyn ReadRows, group: GroupId, stream: &str) -> Result<bool, StoreError> {
    let stream = Rows::new(rows, group).get(&key::stream(stream))?;
    Ok(stream.is_some_and(|stream| stream.contract.ack == Some(crate::Ack::All)))
}

/// The stream that gets a stream's dead letters.
pub fn dead_letter_stream(
    rows: &dyn ReadRows,
    group: GroupId,
    stream: &str,
) -> Result<Option<String>, StoreError> {
    Ok(Rows::new(rows, group).get(&key::stream(stream))?.and_then(|stream| stream.contract.dead_letter))
}
