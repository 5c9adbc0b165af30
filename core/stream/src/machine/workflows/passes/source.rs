//! The changes of new shards that stand for the rows of one old shard.
//!
//! Invariant: a row's changes depend only on the row, as long as any new shard has them. A later pass can therefore
//! derive from the earlier view what it has sent.

use std::collections::{BTreeMap, BTreeSet};

use storage::ReadRows;
use storage::segments::{Block, KEY_PREFIX};
use types::{GroupId, Now, rows::StreamRow};

use super::{Counters, StreamChange};
use crate::machine::base::{Head, Key, Place, Read, Rows, TICK_EVERY_MS, Timer, by_shard_clock};
use crate::machine::base::{decode, number_in, place_in};
use crate::machine::partitions::{self, Relocation};
use crate::machine::{catalog, delayed};
use crate::{Route, Stream};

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

/// The number of a shard's streams. In other shards than shard 0, only the spread streams count.
pub fn stream_count(rows: &dyn ReadRows, group: GroupId) -> Read<u64> {
    Ok(Head::read(&Rows::new(rows, group))?.streams)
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
    relocation: Relocation,
    files_numbered: u64,
    /// The files that only the earlier view has.
    removed_files: Vec<u64>,
}

fn kind_of(key: &[u8]) -> Option<StreamRow> {
    StreamRow::of(key.strip_prefix(&KEY_PREFIX)?)
}

fn row(key: Vec<u8>, value: Vec<u8>) -> StreamChange {
    StreamChange::Row { key: key.into(), value: Some(value.into()) }
}

impl StreamSource {
    /// The knowledge before the first pass, for one of `sources` old shards, and `shards` new shards.
    pub fn new(group: GroupId, sources: u32, shards: u32) -> StreamSource {
        let relocation = Relocation::default();
        StreamSource {
            group,
            sources,
            shards,
            streams: [].into(),
            relocation,
            files_numbered: 0,
            removed_files: Vec::new(),
        }
    }

    fn source(&self) -> u32 {
        self.group.shard_number().unwrap_or(0)
    }

    /// Whether the pass over a view first needs [`StreamSource::follow_clock`].
    pub fn needs_clock(&self, rows: &dyn ReadRows) -> Read<bool> {
        Ok(self.source() > 0 && self.relocation.files.is_empty() && stream_count(rows, self.group)? > 0)
    }

    /// Relates a view's clock to shard 0's answer to [`crate::Query::Clock`], which is at most one tick old.
    pub fn follow_clock(&mut self, rows: &dyn ReadRows, first_shard_ms: u64) -> Read {
        let own_ms = Head::read(&Rows::new(rows, self.group))?.clock_ms;
        self.relocation.offset_ms = (first_shard_ms + TICK_EVERY_MS).cast_signed() - own_ms.cast_signed();
        Ok(())
    }

    /// Learns the streams and the files of the first view.
    pub fn begin_first(&mut self, rows: &dyn ReadRows) -> Read {
        let rows = Rows::new(rows, self.group);
        for stream in catalog::streams(&rows)? {
            self.learn(&rows, stream)?;
        }
        partitions::visit_files(&rows, |place, file| self.add_file(place, file))
    }

    /// Plans a later pass over the dirty keys of streams. `None` if the new shards cannot follow a change: a restore, or a
    /// stream that has changed its setting `spread`.
    pub fn begin_next(
        &mut self,
        [old, new]: [&dyn ReadRows; 2],
        dirty: Vec<Vec<u8>>,
    ) -> Read<Option<StreamPass>> {
        let views = [old, new].map(|rows| Rows::new(rows, self.group));
        let mut files = [BTreeSet::new(), BTreeSet::new()];
        for key in &dirty {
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
                        files.extend(
                            partitions::file_at(rows, kind, key)?.map(|file| (file, place_in(key, 0))),
                        );
                    }
                }
                _ => {}
            }
        }
        // A file that only one view has is removed or added as a whole. A closed segment keeps its file.
        let [before, after] = files;
        let mut pass = StreamPass::default();
        for &(file, _) in before.difference(&after) {
            self.removed_files.push(file);
            pass.removed.push(partitions::block_keys(file));
        }
        for &(file, place) in after.difference(&before) {
            self.add_file(place, file);
            pass.added.push(partitions::block_keys(file));
        }
        let whole = BTreeSet::from_iter(before.symmetric_difference(&after).map(|(file, _)| *file));
        for key in dirty {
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
            self.relocation.files.remove(&file);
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
    fn learn(&mut self, rows: &Rows<'_>, stream: Stream) -> Read<bool> {
        let copy = catalog::copy_of(rows, self.moved(stream), &Head::read(rows)?)?;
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
        let number = self.files_numbered * u64::from(self.sources) + u64::from(self.source());
        self.relocation.files.insert(file, (shard, number));
    }

    /// The changes that stand for a row, each with its new shard. A block lacks its [batches](StreamSource::batches_of).
    pub fn changes_of(&self, key: &[u8], value: &[u8]) -> Read<Vec<(u32, StreamChange)>> {
        use StreamRow::*;
        let Some(kind) = kind_of(key) else { return Ok(Vec::new()) };
        let same = || row(key.to_vec(), value.to_vec());
        let in_partition =
            |value| self.shard_of(place_in(key, 0)).map(|shard| (shard, row(key.to_vec(), value)));
        let of_first_shard = || (self.source() == 0).then(|| (0, same()));
        // The match has no wildcard, so a new kind of row does not compile until it has its way.
        let change = match kind {
            Stream if self.source() == 0 => return Ok(self.stream_changes(decode(key, value)?)),
            // Each new shard gets its copies from shard 0.
            Stream | Name | Spread => None,
            Defaults | Deleted | Group | Membership | Progress | JobQueue | JobSpan | JobTurn | JobKeys => {
                of_first_shard()
            }
            Producer | Transactional => of_first_shard(),
            Timer => match self::Timer::of_row(key, value)? {
                // The opening arms its own reviews. Guests and the files of removed segments stay behind.
                self::Timer::Review(_) | self::Timer::Guest(_) | self::Timer::Purge { blocks: true, .. } => {
                    None
                }
                _ => of_first_shard(),
            },
            Aborted | Epoch | Skipped => in_partition(value.to_vec()),
            Sequence => {
                let stays = |shard: &u32| *shard != self.source() && has_bug!(SequencesStayBehind);
                self.shard_of(place_in(key, 1)).filter(|shard| !stays(shard)).map(|shard| (shard, same()))
            }
            Partition => in_partition(self.relocation.log(key, value)?),
            Segment => self.relocation.segment(key, value)?.and_then(in_partition),
            Block => (self.relocation.block(key, value)?).map(|(shard, key, value)| {
                (shard, StreamChange::Block { key, value, batches: Default::default() })
            }),
            Delayed | Named => self.delayed_change(delayed::moved_row(key, value)?),
            DelayedId if delayed::is_unique_job(key) => of_first_shard(),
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
        let stream = self.moved(stream);
        let continues_below = self.streams.get(&stream.id).map_or(0, |known| known.continues_below);
        let mut changes = Vec::new();
        for shard in (0..self.shards).filter(|shard| *shard == 0 || stream.is_spread(self.shards)) {
            let rows = catalog::rows_for_shard(&stream, continues_below, shard);
            changes.extend(rows.into_iter().map(|(key, value)| (shard, row(key, value))));
        }
        changes
    }

    /// Named rows stay in shard 0, and the others follow their partitions.
    fn delayed_change(
        &self,
        (place, is_named, value): (Place, bool, Vec<u8>),
    ) -> Option<(u32, StreamChange)> {
        let is_spread = self.streams.get(&place.0)?.route.is_spread;
        let shard = if is_named { 0 } else { self.shard_of(place)? };
        Some((shard, StreamChange::Delayed { value: value.into(), is_spread, is_removal: false }))
    }

    /// The block in a row, and the number of its bytes that the `old` view has had.
    pub fn batches_of(&self, old: Option<&dyn ReadRows>, key: &[u8], value: &[u8]) -> Read<(Block, usize)> {
        partitions::new_batches(old.map(|old| Rows::new(old, self.group)).as_ref(), key, value)
    }

    /// The last change for each new shard; `None` without streams. The shard has served until `open_ms` on its clock.
    pub fn close(&self, rows: &dyn ReadRows, open_ms: u64) -> Read<Option<StreamChange>> {
        let Some(head) = Head::find(&Rows::new(rows, self.group))? else { return Ok(None) };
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
