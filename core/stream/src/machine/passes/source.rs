//! The changes of new shards that stand for the rows of one old shard.
//!
//! Invariant: a row's changes depend only on the row, as long as any new shard has them. A later pass can therefore
//! derive from the earlier view what it has sent.

use std::collections::{BTreeMap, BTreeSet};

use storage::{
    ReadRows, StoreError,
    segments::{Block, KEY_PREFIX, block_key},
};
use types::{GroupId, Now, rows::StreamRow};

use super::{Counters, StreamChange};
use crate::{
    Route, Stream, assigned_id, by_shard_clock,
    machine::{
        delayed::{
            schema::{DelayedRow, Label, UNIQUE_JOB},
            time_and_number,
        },
        rows::{Key, Range, Rows, Value, decode},
        schema::{BlockRow, LAST_BLOCK, Log, Place, Segment, SpreadRow, Timer, TimerId, key},
        timers::TICK_EVERY_MS,
    },
};

/// Ranges of keys, each from its start to before its end.
pub type KeyRanges = Vec<(Vec<u8>, Vec<u8>)>;

/// The work of a later pass on streams, in this order.
#[derive(Debug, Default)]
pub struct StreamPass {
    /// The rows of the earlier view that leave the new shards.
    pub removed: KeyRanges,
    /// The keys whose rows may differ between the views.
    pub changed: Vec<Vec<u8>>,
    /// The rows of the new view that the new shards lack.
    pub added: KeyRanges,
}

/// The numbers of a shard's streams, and of their clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamTotals {
    /// In other shards than shard 0, only the spread streams count.
    pub streams: u64,
    /// The consumer groups.
    pub groups: u64,
    /// Kafka's producers.
    pub producers: u64,
}

/// Reads a shard's totals.
pub fn totals(rows: &dyn ReadRows, group: GroupId) -> Result<StreamTotals, StoreError> {
    let head = Rows::new(rows, group).get(&key::head())?.unwrap_or_default();
    Ok(StreamTotals { streams: head.streams, groups: head.groups, producers: head.producers })
}

/// A stream that a view has shown. It stays known after its deletion, since its rows disappear only later.
#[derive(Clone, Copy, Debug)]
struct KnownStream {
    route: Route,
    continues_below: i64,
}

/// The knowledge of one old shard's sender about its streams.
#[derive(Debug)]
pub struct StreamSource {
    group: GroupId,
    /// The numbers of the old and of the new shards.
    sources: u32,
    shards: u32,
    streams: BTreeMap<u64, KnownStream>,
    /// The new shard and the new number of each segment's file.
    files: BTreeMap<u64, (u32, u64)>,
    files_numbered: u64,
    /// The files that only the earlier view has.
    removed_files: Vec<u64>,
    /// The distance from this shard's clock to that of shard 0. It is never too short, so no record ages early.
    offset_ms: i64,
}

fn kind_of(key: &[u8]) -> Option<StreamRow> {
    StreamRow::of(key.strip_prefix(&KEY_PREFIX)?)
}

/// The number at a position of a key, after its letter.
fn number_in(key: &[u8], position: usize) -> u64 {
    let bytes = key.get(KEY_PREFIX.len() + 1 + 8 * position..).and_then(<[u8]>::first_chunk);
    bytes.map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn place_in(key: &[u8], position: usize) -> Place {
    (number_in(key, position), number_in(key, position + 1) as u32)
}

fn bounds<T>(range: Range<T>) -> (Vec<u8>, Vec<u8>) {
    (range.start.into_bytes(), range.end.into_bytes())
}

fn row<T: Value>(key: Key<T>, value: &T) -> StreamChange {
    StreamChange::Row { key: key.into_bytes().into(), value: Some(value.encode().into()) }
}

impl StreamSource {
    /// The knowledge before the first pass, for one of `sources` old shards, and `shards` new shards.
    pub fn new(group: GroupId, sources: u32, shards: u32) -> StreamSource {
        let (streams, files, removed_files) = Default::default();
        StreamSource {
            group,
            sources,
            shards,
            streams,
            files,
            files_numbered: 0,
            removed_files,
            offset_ms: 0,
        }
    }

    fn source(&self) -> u32 {
        self.group.shard_number().unwrap_or(0)
    }

    /// Whether the pass over a view first needs [`StreamSource::follow_clock`].
    pub fn needs_clock(&self, rows: &dyn ReadRows) -> Result<bool, StoreError> {
        Ok(self.source() > 0 && self.files.is_empty() && totals(rows, self.group)?.streams > 0)
    }

    /// Relates a view's clock to shard 0's answer to [`crate::Query::Clock`], which is at most one tick old.
    pub fn follow_clock(&mut self, rows: &dyn ReadRows, first_shard_ms: u64) -> Result<(), StoreError> {
        let own_ms = Rows::new(rows, self.group).get(&key::head())?.map_or(0, |head| head.clock_ms);
        self.offset_ms = (first_shard_ms + TICK_EVERY_MS).cast_signed() - own_ms.cast_signed();
        Ok(())
    }

    /// Learns the streams and the files of the first view.
    pub fn begin_first(&mut self, rows: &dyn ReadRows) -> Result<(), StoreError> {
        let rows = Rows::new(rows, self.group);
        for (_, stream) in rows.take(key::stream("").onwards(0), usize::MAX)? {
            self.learn(&rows, stream)?;
        }
        rows.scan(key::log((0, 0)).onwards(0), |_, log| {
            log.active.inspect(|active| self.add_file(log.place, active.file));
            true
        })?;
        rows.scan(key::segment((0, 0), 0).onwards(0), |key, segment| {
            self.add_file(place_in(key, 0), segment.file);
            true
        })
    }

    /// Plans a later pass over the noted rows of streams. `None` if the new shards cannot follow a change: a restore, or a
    /// stream that has changed its setting `spread`.
    pub fn begin_next(
        &mut self,
        [old, new]: [&dyn ReadRows; 2],
        noted: Vec<Vec<u8>>,
    ) -> Result<Option<StreamPass>, StoreError> {
        let views = [old, new].map(|rows| Rows::new(rows, self.group));
        let mut files = [BTreeSet::new(), BTreeSet::new()];
        for key in &noted {
            match kind_of(key) {
                Some(StreamRow::Restore) => return Ok(None),
                Some(StreamRow::Stream) => {
                    if let Some(stream) = views[1].get(&Key::of(key.clone()))?
                        && !self.learn(&views[1], stream)?
                    {
                        return Ok(None);
                    }
                }
                Some(kind @ (StreamRow::Partition | StreamRow::Segment)) => {
                    for (rows, files) in views.iter().zip(&mut files) {
                        let segment = match kind {
                            StreamRow::Segment => rows.get(&Key::<Segment>::of(key.clone()))?,
                            _ => rows.get(&Key::<Log>::of(key.clone()))?.and_then(|log| log.active),
                        };
                        files.extend(segment.map(|segment| (segment.file, place_in(key, 0))));
                    }
                }
                _ => {}
            }
        }
        let ([before, after], mut pass) = (files, StreamPass::default());
        let blocks = |file: u64| bounds(key::block(file, 0).onwards(1));
        for &(file, _) in before.difference(&after) {
            self.removed_files.push(file);
            pass.removed.push(blocks(file));
        }
        for &(file, place) in after.difference(&before) {
            self.add_file(place, file);
            pass.added.push(blocks(file));
        }
        let whole = BTreeSet::from_iter(before.symmetric_difference(&after).map(|(file, _)| *file));
        for key in noted {
            match kind_of(&key) {
                Some(StreamRow::Block) if whole.contains(&number_in(&key, 0)) => {}
                // A moved record keeps its ID, so all removals come first. The additions keep the order of the records.
                Some(StreamRow::Delayed | StreamRow::Named) => {
                    let only = (key.clone(), [key, vec![0]].concat());
                    pass.removed.push(only.clone());
                    pass.added.push(only);
                }
                _ => pass.changed.push(key),
            }
        }
        Ok(Some(pass))
    }

    /// Forgets the files that the new shards no longer have.
    pub fn end_pass(&mut self) {
        for file in self.removed_files.drain(..) {
            self.files.remove(&file);
        }
    }

    /// A stream with its new contract. It spreads unless it has `spread = false`.
    fn moved(&self, mut stream: Stream) -> Stream {
        if self.shards > 1 && stream.contract.spread().is_none() {
            stream.contract.set_spread(true);
        }
        stream
    }

    /// Returns whether the stream's partitions keep their new shards.
    fn learn(&mut self, rows: &Rows<'_>, stream: Stream) -> Result<bool, StoreError> {
        let copy = rows.copy_of(self.moved(stream), &rows.get(&key::head())?.unwrap_or_default())?;
        let route = copy.stream.route(self.shards);
        let new = KnownStream { route, continues_below: copy.continues_below };
        Ok(self.streams.entry(route.id).or_insert(new).route.is_spread == route.is_spread)
    }

    /// The new shard of a partition; `None` if no view has shown its stream.
    fn shard_of(&self, (stream, partition): Place) -> Option<u32> {
        Some(self.streams.get(&stream)?.route.shard_of(partition, self.shards))
    }

    /// Gives a file a number that no other old shard assigns.
    fn add_file(&mut self, place: Place, file: u64) {
        let Some(shard) = self.shard_of(place) else { return };
        self.files_numbered += 1;
        self.files
            .insert(file, (shard, self.files_numbered * u64::from(self.sources) + u64::from(self.source())));
    }

    fn time_ms(&self, own_ms: u64) -> u64 {
        own_ms.saturating_add_signed(self.offset_ms)
    }

    fn moved_segment(&self, segment: Segment) -> Option<Segment> {
        Some(Segment {
            file: self.files.get(&segment.file)?.1,
            opened_ms: self.time_ms(segment.opened_ms),
            appended_ms: self.time_ms(segment.appended_ms),
            compacted_ms: segment.compacted_ms.map(|at_ms| self.time_ms(at_ms)),
            ..segment
        })
    }

    /// The changes that stand for a row, each with its new shard. A block lacks its [batches](StreamSource::batches_of).
    pub fn changes_of(&self, key: &[u8], value: &[u8]) -> Result<Vec<(u32, StreamChange)>, StoreError> {
        use StreamRow::*;
        let Some(kind) = kind_of(key) else { return Ok(Vec::new()) };
        let same = || StreamChange::Row { key: key.to_vec().into(), value: Some(value.to_vec().into()) };
        let of_first_shard = || (self.source() == 0).then(|| (0, same()));
        // The match has no wildcard, so a new kind of row does not compile until it has its way.
        let change = match kind {
            Stream if self.source() == 0 => return Ok(self.stream_changes(decode(key, value)?)),
            // Each new shard gets its copies from shard 0.
            Stream | Name | Spread => None,
            Defaults | Deleted | Group | Membership | Progress | JobQueue | JobSpan | JobTurn => {
                of_first_shard()
            }
            Producer | Transactional => of_first_shard(),
            Timer => match decode::<(TimerId, self::Timer)>(key, value)?.1 {
                self::Timer::Review(_) | self::Timer::Guest(_) | self::Timer::Purge { blocks: true, .. } => {
                    None
                }
                _ => of_first_shard(),
            },
            Aborted | Epoch | Skipped => self.shard_of(place_in(key, 0)).map(|shard| (shard, same())),
            Sequence => {
                let stays = |shard: &u32| *shard != self.source() && has_bug!(SequencesStayBehind);
                self.shard_of(place_in(key, 1)).filter(|shard| !stays(shard)).map(|shard| (shard, same()))
            }
            Partition => {
                let log: Log = decode(key, value)?;
                let active = log.active.and_then(|active| self.moved_segment(active));
                let log = Log { active, rewrite: None, review: None, ..log };
                self.shard_of(log.place).map(|shard| (shard, row(key::log(log.place), &log)))
            }
            Segment => {
                let (place, segment) = (place_in(key, 0), self.moved_segment(decode(key, value)?));
                self.shard_of(place)
                    .zip(segment.map(|segment| row(key::segment(place, segment.end), &segment)))
            }
            Block => {
                let mut block: BlockRow = decode(key, value)?;
                block.span.opened_ms = self.time_ms(block.span.opened_ms);
                self.files.get(&block.block.file).map(|&(shard, file)| {
                    let (key, value) = (block_key(file, number_in(key, 1)).into(), block.encode().into());
                    (shard, StreamChange::Block { key, value, batches: Default::default() })
                })
            }
            Delayed | Named => self.delayed_change(key, decode(key, value)?),
            DelayedId if number_in(key, 0) == UNIQUE_JOB => of_first_shard(),
            // The new shards count and index for themselves.
            Head | Shard | DelayedCounts | DelayedId | DelayedOrder | Consumed | Start | End => None,
            // These rows describe the old shards, and their routes.
            Journal | LastShards | Uncopied => None,
            // The opening aborts all transactions.
            Guest | Hosts => None,
            Restore | Hidden | HiddenPartition | HiddenDelayed => None,
        };
        Ok(Vec::from_iter(change))
    }

    fn stream_changes(&self, stream: Stream) -> Vec<(u32, StreamChange)> {
        let (stream, mut changes) = (self.moved(stream), Vec::new());
        let continues_below = self.streams.get(&stream.id).map_or(0, |known| known.continues_below);
        for shard in (0..self.shards).filter(|shard| *shard == 0 || stream.is_spread(self.shards)) {
            changes.push((shard, row(key::stream(&stream.name), &stream)));
            changes.push((shard, row(key::stream_name(stream.id), &stream.name)));
            if shard > 0 {
                let origin = SpreadRow { continues_below, ..SpreadRow::default() };
                changes.push((shard, row(key::spread(stream.id), &origin)));
            }
        }
        changes
    }

    /// A record from before the fifth set of rules gets the ID that a tick would give it.
    fn delayed_change(&self, key: &[u8], mut row: DelayedRow) -> Option<(u32, StreamChange)> {
        let assigned = || Label { id: assigned_id(row.place.1, time_and_number(key).1), schedule: None };
        let is_named = row.label.get_or_insert_with(assigned).is_named();
        let is_spread = self.streams.get(&row.place.0)?.route.is_spread;
        let shard = if is_named { 0 } else { self.shard_of(row.place)? };
        Some((shard, StreamChange::Delayed { value: row.encode().into(), is_spread, is_removal: false }))
    }

    /// The block in a row, and the number of its bytes that the `old` view has had.
    pub fn batches_of(
        &self,
        old: Option<&dyn ReadRows>,
        key: &[u8],
        value: &[u8],
    ) -> Result<(Block, usize), StoreError> {
        let BlockRow { block, .. } = decode(key, value)?;
        let last =
            old.map(|old| Rows::new(old, self.group).get(&key::block(block.file, LAST_BLOCK))).transpose()?;
        let sent = last.flatten().filter(|last| last.block.position == block.position);
        Ok((block, sent.map_or(0, |last| last.block.bytes as usize)))
    }

    /// The last change for each new shard; `None` without streams. The shard has served until `open_ms` on its clock.
    pub fn close(&self, rows: &dyn ReadRows, open_ms: u64) -> Result<Option<StreamChange>, StoreError> {
        let Some(head) = Rows::new(rows, self.group).get(&key::head())? else { return Ok(None) };
        let counters = (self.source() == 0).then(|| Counters {
            clock_ms: head.clock_at(head.term, by_shard_clock(Now::default(), Some(open_ms))),
            producer_base: head.producer_base,
            version: head.version,
            producers: head.producers,
            groups: head.groups,
        });
        Ok(Some(StreamChange::Close { last_id: head.last_id, counters }))
    }
}
