//! The passes of one old shard.
//!
//! Two comparisons meet in the digests that the sender has computed from its changes. Each pass ends with a step in
//! which a new shard compares them with the digest of the rows that it has stored. And one scan of a whole view shows
//! that the dirty keys have missed nothing. Later passes compare the number of keys instead.

use std::collections::{BTreeSet, VecDeque};

use storage::{Checkpoint, ReadRows, StoreError};
use stream::passes::{StreamChange, StreamSource};
use types::{GroupId, Sharding, rows::RaftRow};

use super::copies::RecordCopies;
use super::images::{Image, Images, RowRole, SourceView};
use super::step::{Batch, PassChange};
use super::walk::{RowPair, Views, Walk};
use crate::features::idempotency::Summary;
use crate::features::reshard::{DroppedData, leases::highest_id};
use crate::rows::{leases, restore::lease_floor};

/// Size in bytes at which a batch of the largest size is complete.
const BATCH_BYTES: usize = 256 * 1024;

/// The choices for all passes of a sender.
#[derive(Clone, Copy, Debug)]
pub struct SenderSetup {
    /// An ID that no other sender of the shard has.
    pub id: u64,
    /// The kinds of data that stay behind.
    pub dropped: DroppedData,
    /// Most changes of a batch. A replica applies a batch between its clients' requests, so this bounds their delay.
    pub batch_changes: usize,
}

/// The reason why a sender cannot continue. None of them passes, so the reshard has to begin again.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PassError {
    /// The replica cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A block of a stream is damaged or missing, at this place.
    #[error("a block of a stream is damaged or missing on this node: {0}")]
    Damaged(String),
    /// The dirty keys cannot describe a change.
    #[error("{0}")]
    Outdated(&'static str),
    /// A comparison has failed, which is a bug.
    #[error("{0}")]
    Differs(String),
}

/// The kinds of a sender's work, in their order. The catch-ups repeat, also after the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassKind {
    /// Sends all rows.
    First,
    /// Sends the dirty rows.
    CatchUp,
    /// Reads all rows of the last view again, and sends nothing.
    Comparison,
    /// Sends the dirty rows of a frozen view.
    Last,
    /// Sends the state that needs the last passes of all old shards.
    Close,
}

/// The state of a sender's current work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SenderProgress {
    /// The work.
    pub kind: PassKind,
    /// The number of passes that have begun.
    pub passes: u64,
    /// The rows that the work has visited.
    pub rows: u64,
    /// An estimate of all its rows.
    pub rows_planned: u64,
    /// The size of its changes so far.
    pub bytes: u64,
    /// Whether the new shards have confirmed all of it.
    pub is_done: bool,
    /// Whether the scan of a whole view has matched.
    pub is_compared: bool,
}

/// The changes for one new shard.
#[derive(Debug, Default)]
struct Outbox {
    /// The complete batches that the shard has not confirmed, each with its size in percent of a full batch.
    complete: VecDeque<(Vec<PassChange>, usize)>,
    /// The number of the earlier batches.
    confirmed: u64,
    filling: Vec<PassChange>,
    filling_bytes: usize,
    /// The size of all changes of the sender's current work.
    work_bytes: u64,
    /// Most changes of a batch.
    batch_changes: usize,
    /// The digest that the shard has after all these changes.
    digest: u128,
    /// The part of that digest for idempotency records that the old shard no longer has, less the digest of those that
    /// it has left to another sender.
    forgotten: u128,
    /// The digest of the rows that a comparison has read so far.
    scanned: u128,
}

impl Outbox {
    fn push(&mut self, change: PassChange) {
        let bytes = stream::encoded_bytes(&change);
        if self.filling.len() >= self.batch_changes || self.filling_bytes + bytes > BATCH_BYTES {
            self.flush();
        }
        self.filling_bytes += bytes;
        self.work_bytes += bytes as u64;
        self.filling.push(change);
    }

    fn flush(&mut self) {
        let changes = std::mem::take(&mut self.filling);
        let bytes = std::mem::take(&mut self.filling_bytes);
        let percent = (100 * changes.len() / self.batch_changes).max(100 * bytes / BATCH_BYTES);
        self.complete.extend((!changes.is_empty()).then_some((changes, percent)));
    }
}

/// The sender of one old shard. After an error, it is of no further use.
#[derive(Debug)]
pub struct Sender {
    id: u64,
    images: Images,
    copies: RecordCopies,
    view: SourceView,
    /// The view of the pass before, until the current pass has visited all its rows.
    old: Option<SourceView>,
    /// The shard's clock at its last view before the freeze; 0 without such a view.
    open_ms: u64,
    walk: Walk,
    /// The dirty keys of the current pass, until it is planned.
    unplanned: Option<BTreeSet<Vec<u8>>>,
    outboxes: Vec<Outbox>,
    /// The number of the shard's keys, as the passes have counted them.
    keys: u64,
    progress: SenderProgress,
}

impl Sender {
    /// Begins the first pass. The store must have tracked dirty keys since the view.
    pub fn new(setup: SenderSetup, view: SourceView, from: Sharding, to: Sharding) -> Sender {
        let SenderSetup { id, dropped, batch_changes } = setup;
        let streams = StreamSource::new(view.group, from.shards, to.shards);
        let earlier_pause = Some(view.freeze).filter(|row| !row.is_frozen);
        Sender {
            id,
            images: Images { from, to, dropped, streams, earlier_pause },
            copies: RecordCopies::new(view.group, from),
            open_ms: earlier_pause.map_or(0, |_| view.clock_ms),
            view,
            old: None,
            walk: Walk::default(),
            unplanned: Some(BTreeSet::new()),
            outboxes: (0..to.shards).map(|_| Outbox { batch_changes, ..Outbox::default() }).collect(),
            keys: 0,
            progress: SenderProgress {
                kind: PassKind::First,
                passes: 1,
                rows: 0,
                rows_planned: 0,
                bytes: 0,
                is_done: false,
                is_compared: false,
            },
        }
    }

    /// The state of the current work.
    pub fn progress(&self) -> SenderProgress {
        let is_sent = self.outboxes.iter().all(|outbox| outbox.complete.is_empty());
        let bytes = self.outboxes.iter().map(|outbox| outbox.work_bytes).sum();
        SenderProgress { bytes, is_done: self.progress.is_done && is_sent, ..self.progress }
    }

    fn begin(&mut self, kind: PassKind) {
        assert!(self.progress().is_done, "a sender has one piece of work at a time");
        self.outboxes.iter_mut().for_each(|outbox| outbox.work_bytes = 0);
        self.progress = SenderProgress { kind, rows: 0, rows_planned: 0, is_done: false, ..self.progress };
    }

    /// Begins a later pass, with the dirty keys since the last view. The last pass needs a frozen view and a
    /// comparison.
    pub fn begin_pass(&mut self, view: SourceView, dirty_keys: BTreeSet<Vec<u8>>, is_last: bool) {
        assert!(!is_last || view.freeze.is_frozen && self.progress.is_compared, "the last pass is too early");
        self.begin(if is_last { PassKind::Last } else { PassKind::CatchUp });
        let misses_keys = self.progress.passes == 1 && has_bug!(NotesBeginAfterView);
        self.progress.passes += 1;
        if !view.freeze.is_frozen {
            self.open_ms = view.clock_ms;
        }
        self.old = Some(std::mem::replace(&mut self.view, view));
        self.unplanned = Some(if misses_keys { BTreeSet::new() } else { dirty_keys });
    }

    /// Begins the scan of the last view.
    pub fn begin_comparison(&mut self) {
        self.begin(PassKind::Comparison);
        self.outboxes.iter_mut().for_each(|outbox| outbox.scanned = 0);
        self.unplanned = Some(BTreeSet::new());
    }

    /// Begins the last work, after the last passes of all old shards.
    pub fn begin_close(&mut self) {
        assert_eq!(self.progress.kind, PassKind::Last, "the last pass precedes the close");
        self.begin(PassKind::Close);
    }

    /// Whether the next call of [`Sender::work`] first needs [`Sender::follow_stream_clock`].
    pub fn needs_stream_clock(&self) -> Result<bool, StoreError> {
        let is_pass = self.unplanned.is_some() && self.progress.kind != PassKind::Comparison;
        Ok(is_pass && self.images.streams.needs_clock(self.view.rows())?)
    }

    /// Takes old shard 0's answer to [`stream::Query::Clock`].
    pub fn follow_stream_clock(&mut self, first_shard_ms: u64) -> Result<(), StoreError> {
        self.images.streams.follow_clock(self.view.rows(), first_shard_ms)
    }

    /// Whether the current work is shorter with a [witness](Sender::set_witness).
    pub fn wants_witness(&self) -> bool {
        self.progress.kind == PassKind::First && self.copies.may_exist()
    }

    /// Takes the rows of any new shard of this reshard, or releases them. The first pass leaves out the idempotency
    /// records that they have.
    pub fn set_witness(&mut self, witness: Option<(Checkpoint, GroupId)>) {
        self.copies.witness = witness;
    }

    /// Visits up to `rows` rows. It stops earlier once this many batches are complete.
    pub fn work(&mut self, rows: u64, batches: usize) -> Result<(), PassError> {
        if let Some(dirty_keys) = self.unplanned.take() {
            self.plan(dirty_keys)?;
        }
        for _ in 0..rows {
            let complete: usize = self.outboxes.iter().map(|outbox| outbox.complete.len()).sum();
            if self.progress.is_done || complete >= batches {
                break;
            }
            match self.walk.next(&self.images, Views { old: self.old.as_ref(), new: &self.view })? {
                Some(pair) => self.visit(pair)?,
                None => self.end_walk()?,
            }
        }
        Ok(())
    }

    fn plan(&mut self, dirty_keys: BTreeSet<Vec<u8>>) -> Result<(), PassError> {
        assert!(self.walk.is_done(), "the last walk has ended");
        if let Some(old) = &self.old {
            self.walk.plan_dirty(&mut self.images, [old, &self.view], dirty_keys)?;
            self.progress.rows_planned = self.walk.tasks();
            return Ok(());
        }
        let rows = self.view.rows();
        let group = self.view.group;
        if self.progress.kind == PassKind::First {
            self.images.streams.begin_first(rows)?;
        }
        self.walk.plan_all();
        self.progress.rows_planned =
            rows.state(group).keys + Summary::of(rows, group)?.keys() + leases::count(rows, group)?;
        Ok(())
    }

    /// Sends the difference between two images of a row.
    fn visit(&mut self, RowPair { key, old, new, owner, is_dirty }: RowPair) -> Result<(), PassError> {
        let role = RowRole::of(&key).0;
        let is_scan = self.progress.kind == PassKind::Comparison;
        let is_first = self.progress.kind == PassKind::First;
        if is_first && role == RowRole::IdempotencyRecord && !self.copies.is_due(&key) {
            return Ok(());
        }
        self.progress.rows += 1;
        self.progress.rows_planned = self.progress.rows_planned.max(self.progress.rows);
        if role == RowRole::Key && !is_scan {
            self.keys = self.keys + u64::from(new.is_some()) - u64::from(old.is_some());
            if new.is_none() && has_bug!(PassMissesDeletion) {
                return Ok(());
            }
        }
        let stream_value = new.as_ref().filter(|_| role == RowRole::Stream).map(|row| row.value.clone());
        let image = |view: Option<&SourceView>, row: Option<_>| match view.zip(row) {
            Some((view, row)) => self.images.of(view, &key, row, owner.as_ref()),
            None => Ok(Image::new()),
        };
        let mut before = image(self.old.as_ref(), old)?;
        let after = image(Some(&self.view), new)?;
        if is_scan {
            for (shard, change) in after {
                let outbox = &mut self.outboxes[shard as usize];
                outbox.scanned = outbox.scanned.wrapping_add(change.digest());
            }
            return Ok(());
        }
        if is_first
            && let Some((_, change)) = after.first()
            && self.copies.is_witnessed(change)?
        {
            let digest = change.digest();
            for (shard, _) in &after {
                let outbox = &mut self.outboxes[*shard as usize];
                outbox.forgotten = outbox.forgotten.wrapping_sub(digest);
            }
            return Ok(());
        }
        for (shard, mut change) in after {
            let is_same_state =
                |(other, old): &(u32, PassChange)| *other == shard && old.removal() == change.removal();
            let replaced = before.iter().position(is_same_state).map(|at| before.swap_remove(at).1);
            if replaced.as_ref() == Some(&change) {
                continue;
            }
            replaced.iter().for_each(|old| self.subtract(shard, old));
            match &mut change {
                PassChange::Record { replaces, .. } => *replaces = is_dirty,
                PassChange::Stream(StreamChange::Block { batches, .. }) => {
                    *batches = self
                        .unsent_batches(&key, stream_value.as_deref().unwrap_or_default(), is_dirty)?
                        .into();
                }
                _ => {}
            }
            let outbox = &mut self.outboxes[shard as usize];
            outbox.digest = outbox.digest.wrapping_add(change.digest());
            outbox.push(change);
        }
        for (shard, old) in before {
            self.subtract(shard, &old);
            old.removal().into_iter().for_each(|removal| self.outboxes[shard as usize].push(removal));
        }
        Ok(())
    }

    /// Records that the old shard no longer has the state of an earlier change.
    fn subtract(&mut self, shard: u32, old: &PassChange) {
        let outbox = &mut self.outboxes[shard as usize];
        match old {
            PassChange::Record { .. } => outbox.forgotten = outbox.forgotten.wrapping_add(old.digest()),
            _ => outbox.digest = outbox.digest.wrapping_sub(old.digest()),
        }
    }

    fn unsent_batches(&self, key: &[u8], value: &[u8], is_dirty: bool) -> Result<Vec<u8>, PassError> {
        let old = self.old.as_ref().filter(|_| is_dirty).map(|view| view.rows() as &dyn ReadRows);
        let (block, sent_bytes) = self.images.streams.batches_of(old, key, value)?;
        let pieces = self.view.rows().block(self.view.group, block).load().map_err(PassError::Damaged)?;
        Ok(pieces.concat().split_off(sent_bytes.min(block.bytes as usize)))
    }

    fn end_walk(&mut self) -> Result<(), PassError> {
        if self.progress.kind == PassKind::First && self.copies.turn_to_rest() {
            self.walk.plan_records();
            return Ok(());
        }
        match self.progress.kind {
            PassKind::Comparison => {
                let differs =
                    |outbox: &Outbox| outbox.scanned.wrapping_add(outbox.forgotten) != outbox.digest;
                if let Some(shard) = self.outboxes.iter().position(differs) {
                    return Err(PassError::Differs(format!(
                        "the passes have missed rows of new shard {shard}"
                    )));
                }
                self.progress.is_compared = true;
            }
            PassKind::Close => self.close()?,
            kind => {
                let keys = self.view.rows().state(self.view.group).keys;
                if keys != self.keys {
                    return Err(PassError::Differs(format!(
                        "the passes have seen {} of {keys} keys",
                        self.keys
                    )));
                }
                self.old = None;
                self.images.streams.end_pass();
                for outbox in &mut self.outboxes {
                    let digest = outbox.digest.to_le_bytes();
                    outbox.push(PassChange::Compare { digest, is_last: kind == PassKind::Last });
                }
            }
        }
        self.outboxes.iter_mut().for_each(Outbox::flush);
        self.progress.is_done = true;
        Ok(())
    }

    fn close(&mut self) -> Result<(), StoreError> {
        let rows = self.view.rows();
        let group = self.view.group;
        let mut queued = Vec::new();
        // A lock has a tag in its stored name exactly if the keyspace has several shards.
        if (self.images.from.shards == 1) != (self.images.to.shards == 1) {
            rows.scan(group, &RaftRow::Queue.key(&[]), Some(&RaftRow::Queue.end()), &mut |key, row| {
                queued.extend(leases::key_of_place(key, &row.value));
                true
            })?;
        }
        for key in queued {
            for (shard, change) in self.images.of_place(&self.view, &key)? {
                self.outboxes[shard as usize].push(change);
            }
        }
        let state = rows.state(group);
        let lease_floor = highest_id(
            state.revision,
            state.applied_index,
            lease_floor(rows, group)?,
            self.images.from.shards,
        );
        let streams = self.images.streams.close(rows, self.open_ms)?.filter(|_| !self.images.dropped.streams);
        let open_ms = if self.images.earlier_pause.is_some() { self.open_ms } else { self.view.clock_ms };
        for outbox in &mut self.outboxes {
            streams.iter().for_each(|change| outbox.push(PassChange::Stream(change.clone())));
            outbox.push(PassChange::Close { lease_floor, open_ms });
        }
        Ok(())
    }

    /// The first unconfirmed batches of different new shards, up to about the size of `full` full batches. `clock_ms`
    /// is the old shard's clock now.
    pub fn batches(&self, clock_ms: u64, full: usize) -> Vec<(u32, Batch)> {
        let group = self.view.group;
        let sources = self.images.from.shards;
        let source = group.shard_number().unwrap_or(0);
        let revision = self.view.rows().state(group).revision;
        let mut batches = Vec::new();
        let mut total_percent = 0;
        for (shard, outbox) in (0..).zip(&self.outboxes) {
            if let Some((changes, percent)) = outbox.complete.front().filter(|_| total_percent < 100 * full) {
                let changes = changes.clone();
                let number = outbox.confirmed;
                batches.push((
                    shard,
                    Batch { source, sources, sender: self.id, number, revision, clock_ms, changes },
                ));
                total_percent += percent;
            }
        }
        batches
    }

    /// Records that a new shard has applied its first unconfirmed batch.
    pub fn confirm(&mut self, shard: u32) {
        let outbox = &mut self.outboxes[shard as usize];
        outbox.complete.pop_front().expect("a confirmed batch was sent");
        outbox.confirmed += 1;
    }
}
