//! The rows that a pass visits, in order. Its memory is that of the dirty keys, of one page of rows, and of the keys
//! that have collections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use storage::{ReadRows, Row, StoreError};
use stream::passes::StreamPass;
use types::{limits::RESERVED_KEY_PREFIX, rows::RaftRow};

use super::images::{Images, RowRole, SourceView, lease_in};
use super::sender::PassError;
use crate::features::reshard::leases::stands_for_expiry;
use crate::rows::leases;
use crate::rows::redis::{Piece, Pieces};

/// Most rows, and most of their bytes, that one scan reads ahead.
const PAGE: (usize, usize) = (256, 1024 * 1024);

/// The views of a pass. The first pass, and a comparison, have no old view.
#[derive(Clone, Copy)]
pub(super) struct Views<'a> {
    pub old: Option<&'a SourceView>,
    pub new: &'a SourceView,
}

/// A row as the new shards have it, and as they shall have it.
#[derive(Debug)]
pub(super) struct RowPair {
    pub key: Vec<u8>,
    pub old: Option<Row>,
    pub new: Option<Row>,
    /// The key whose collection has the row, if the row is a piece.
    pub owner: Option<Bytes>,
    /// Whether the new shards have the old view's rows around this row.
    pub is_dirty: bool,
}

#[derive(Debug)]
enum Task {
    /// The rows of a range that the old view has and the new shards lose, or that the new view adds.
    Range {
        start: Vec<u8>,
        end: Vec<u8>,
        is_removed: bool,
        owner: Option<Bytes>,
    },
    Dirty {
        key: Vec<u8>,
        owner: Option<Bytes>,
    },
    /// A row whose pieces have no tasks yet.
    Loaded(RowPair),
    Ready(RowPair),
}

fn ranges(
    ranges: Vec<(Vec<u8>, Vec<u8>)>,
    is_removed: bool,
    owner: Option<Bytes>,
) -> impl Iterator<Item = Task> {
    ranges.into_iter().map(move |(start, end)| Task::Range { start, end, is_removed, owner: owner.clone() })
}

/// The rest of a pass.
#[derive(Debug, Default)]
pub(super) struct Walk {
    tasks: VecDeque<Task>,
    /// The key of each collection in the new shards, since a page names only its collection.
    owners: BTreeMap<u64, Bytes>,
    dirty_pieces: BTreeMap<u64, Vec<Piece>>,
}

impl Walk {
    pub fn is_done(&self) -> bool {
        self.tasks.is_empty()
    }

    /// The number of planned tasks. In a later pass, most of them are one row.
    pub fn tasks(&self) -> u64 {
        self.tasks.len() as u64
    }

    /// Plans a visit of the idempotency records.
    pub fn plan_records(&mut self) {
        let kind = RaftRow::IdempotencyKey;
        self.tasks.extend(ranges(vec![(kind.key(&[]), kind.end())], false, None));
    }

    /// Plans a visit of all rows that have an image. The records come first, so that a witness has them early.
    pub fn plan_all(&mut self) {
        self.plan_records();
        let keys = (Vec::new(), RESERVED_KEY_PREFIX.to_vec());
        let reserved = [RaftRow::Lease, RaftRow::Stream].map(|kind| (kind.key(&[]), kind.end()));
        self.tasks.extend(ranges([keys].into_iter().chain(reserved).collect(), false, None));
    }

    /// Plans a visit of the rows whose images these dirty keys may have changed. Each row is visited once.
    pub fn plan_dirty(
        &mut self,
        images: &mut Images,
        [old, new]: [&SourceView; 2],
        dirty_keys: BTreeSet<Vec<u8>>,
    ) -> Result<(), PassError> {
        let mut rows = BTreeSet::new();
        let mut of_streams = Vec::new();
        self.dirty_pieces.clear();
        for key in dirty_keys {
            match RowRole::of(&key) {
                (RowRole::Key | RowRole::IdempotencyRecord, _) => drop(rows.insert(key)),
                (RowRole::Stream, _) => of_streams.push(key),
                (RowRole::KeyRecord, own) => drop(rows.insert(own.to_vec())),
                (RowRole::OutcomeChunk, [length, rest @ ..]) => {
                    rows.extend(
                        rest.get(..usize::from(*length)).map(|own| RaftRow::IdempotencyKey.key(&[own])),
                    );
                }
                (RowRole::Lease, suffix) => {
                    // The deadlines of the keys follow such a lease.
                    if let Some(id) = lease_in(suffix)
                        && new.lease(id)?.is_some_and(|lease| stands_for_expiry(id, lease.until_ms))
                    {
                        rows.extend(leases::keys(new.rows(), new.group, id)?);
                    }
                    rows.insert(key);
                }
                (RowRole::Place, _) => {
                    for view in [old, new] {
                        rows.extend(view.get(&key)?.and_then(|row| leases::key_of_place(&key, &row.value)));
                    }
                }
                (RowRole::Piece, _) => {
                    if let Some((collection, piece)) =
                        Piece::of_key(&key).filter(|_| !has_bug!(ChangedPageNotNoted))
                        && let Some(owner) = self.owners.get(&collection)
                    {
                        rows.insert(owner.to_vec());
                        self.dirty_pieces.entry(collection).or_default().push(piece);
                    }
                }
                (RowRole::Restore, _) => return Err(PassError::Outdated("a restore has changed the shard")),
                (RowRole::OutcomeChunk | RowRole::Stays, _) => {}
            }
        }
        let StreamPass { removed, changed, added } = images
            .streams
            .begin_next([old.rows(), new.rows()], of_streams)?
            .ok_or(PassError::Outdated("a restore or a change of `spread` has moved a stream"))?;
        self.tasks.extend(ranges(removed, true, None));
        self.tasks.extend(rows.into_iter().chain(changed).map(|key| Task::Dirty { key, owner: None }));
        self.tasks.extend(ranges(added, false, None));
        Ok(())
    }

    /// The next row; `None` at the end of the pass.
    pub fn next(&mut self, images: &Images, views: Views<'_>) -> Result<Option<RowPair>, StoreError> {
        while let Some(task) = self.tasks.pop_front() {
            let tasks = match task {
                Task::Ready(pair) => return Ok(Some(pair)),
                Task::Loaded(pair) if RowRole::of(&pair.key).0 != RowRole::Key => return Ok(Some(pair)),
                Task::Loaded(pair) => match self.pieces_of(images, views, &pair)? {
                    [None, None] => return Ok(Some(pair)),
                    pieces => self.with_pieces(pair, pieces),
                },
                Task::Dirty { key, owner } => {
                    let old = views.old.map_or(Ok(None), |view| view.get(&key))?;
                    let new = views.new.get(&key)?;
                    vec![Task::Loaded(RowPair { key, old, new, owner, is_dirty: true })]
                }
                Task::Range { start, end, is_removed, owner } => {
                    let view = views.old.filter(|_| is_removed).unwrap_or(views.new);
                    read_page(view, (start, end), is_removed, owner)?
                }
            };
            tasks.into_iter().rev().for_each(|task| self.tasks.push_front(task));
        }
        Ok(None)
    }

    /// The pieces that a key has in the new shards before and after its visit.
    fn pieces_of(
        &self,
        images: &Images,
        views: Views<'_>,
        pair: &RowPair,
    ) -> Result<[Option<Pieces>; 2], StoreError> {
        let of = |view: Option<&SourceView>, row: &Option<Row>| {
            let Some((view, row)) = view.zip(row.as_ref()) else { return Ok(None) };
            match view.record(&pair.key)?.collection {
                Some(collection) if !images.of(view, &pair.key, row.clone(), None)?.is_empty() => {
                    Pieces::of(view.rows(), view.group, collection).map(Some)
                }
                _ => Ok(None),
            }
        };
        Ok([of(views.old, &pair.old)?, of(Some(views.new), &pair.new)?])
    }

    /// A collection that keeps its key and its journal needs only its dirty pieces. Any other is replaced whole.
    fn with_pieces(&mut self, pair: RowPair, [old, new]: [Option<Pieces>; 2]) -> Vec<Task> {
        let owner = Bytes::copy_from_slice(&pair.key);
        if let Some(kept) = new.filter(|_| old == new) {
            let dirty = self.dirty_pieces.remove(&kept.collection).into_iter().flatten();
            let task =
                |piece: Piece| Task::Dirty { key: piece.key(kept.collection), owner: Some(owner.clone()) };
            return [Task::Ready(pair)]
                .into_iter()
                .chain(dirty.filter(|it| kept.includes(*it)).map(task))
                .collect();
        }
        // The new name of a renamed key may come first.
        if let Some(old) = old.filter(|old| self.owners.get(&old.collection) == Some(&owner)) {
            self.owners.remove(&old.collection);
        }
        self.owners.extend(new.map(|new| (new.collection, owner.clone())));
        let of = |pieces: Option<Pieces>, is_removed| {
            ranges(pieces.map(Pieces::ranges).unwrap_or_default(), is_removed, Some(owner.clone()))
        };
        of(old, true).chain([Task::Ready(pair)]).chain(of(new, false)).collect()
    }
}

/// The tasks for the first rows of a range, and for its rest.
fn read_page(
    view: &SourceView,
    (start, end): (Vec<u8>, Vec<u8>),
    is_removed: bool,
    owner: Option<Bytes>,
) -> Result<Vec<Task>, StoreError> {
    let mut tasks = Vec::new();
    let mut bytes = 0;
    let mut rest = None;
    view.rows().scan(view.group, &start, Some(&end), &mut |key, row| {
        bytes += row.value.len();
        let (old, new) = if is_removed { (Some(row), None) } else { (None, Some(row)) };
        tasks.push(Task::Loaded(RowPair {
            key: key.to_vec(),
            old,
            new,
            owner: owner.clone(),
            is_dirty: false,
        }));
        if tasks.len() >= PAGE.0 || bytes >= PAGE.1 {
            rest = Some([key, &[0]].concat());
        }
        rest.is_none()
    })?;
    tasks.extend(rest.filter(|start| *start < end).map(|start| Task::Range {
        start,
        end,
        is_removed,
        owner,
    }));
    Ok(tasks)
}
