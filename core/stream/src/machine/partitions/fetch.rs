//! A fetch in two steps: the node finds the blocks, and any thread reads them.

use std::collections::BTreeMap;

use bytes::Bytes;
use storage::{Store, segments::BlockRead};
use types::GroupId;

use super::schema::{BLOCK_BYTES, BlockRow, Log};
use crate::machine::base::{Read, Rows, Step, require, split};
use crate::machine::catalog;
use crate::{
    Fetch, FetchPart, FetchResults, FetchedBatches, Refusal, Stream, batch::Header, limits::FETCH_BYTES_MAX,
};

/// Most blocks of one fetch.
const BLOCKS_MAX: usize = 2_048;

/// The results of a fetch between nodes, their partitions, `useful_bytes` and `is_cut`.
type LoadedFetch = (FetchResults, Vec<u32>, u64, bool);

/// The blocks of a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocatedBlocks {
    parts: Vec<Result<Part, Refusal>>,
    max_bytes: u64,
    /// Bytes that loading holds in memory.
    bytes: u64,
    /// Estimate of the bytes that the reader gets.
    useful_bytes: u64,
    blocks: usize,
    /// Whether a limit has left out records.
    is_cut: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Part {
    /// The part's result, still without its batches.
    fetched: FetchedBatches,
    partition: u32,
    from: u64,
    until: u64,
    max_bytes: u64,
    sources: Vec<Source>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    Memory(Vec<Bytes>),
    /// A block, and the offset at which it ends. If the fetch wants only a part of it, another is likely to want the rest.
    Disk {
        read: BlockRead,
        end: u64,
        is_partial: bool,
    },
}

/// Finds the blocks of a fetch, without reading segments.
pub fn locate(store: &Store, group: GroupId, fetch: &Fetch) -> Read<LocatedBlocks> {
    let mut search = Search { store, group, located: LocatedBlocks::empty(fetch.max_bytes), stream: None };
    let rows = Rows::new(store, group);
    for part in &fetch.parts {
        let part = split(search.part(&rows, part, fetch.committed))?;
        search.located.parts.push(part);
    }
    Ok(search.located)
}

struct Search<'a> {
    store: &'a Store,
    group: GroupId,
    located: LocatedBlocks,
    /// The stream of the previous part.
    stream: Option<Stream>,
}

impl Search<'_> {
    fn part(&mut self, rows: &Rows<'_>, asked: &FetchPart, committed: bool) -> Step<Part> {
        let &FetchPart { ref at, offset, max_bytes } = asked;
        let stream = self.stream.take().filter(|stream| stream.name == at.stream);
        let stream = self.stream.insert(stream.map_or_else(|| catalog::stream(rows, &at.stream), Ok)?);
        let log = Log::read(rows, catalog::own_place(rows, stream, at.partition)?)?;
        let bounds = log.bounds();
        let Log { start, end, .. } = log;
        require((start..=end).contains(&offset), Refusal::OutOfRange { offset, start, end })?;
        let fetched = FetchedBatches {
            id: stream.id,
            bounds,
            batches: Vec::new(),
            aborted: Vec::new(),
            appended_ms: None,
        };
        let until = if committed { bounds.stable } else { bounds.end };
        types::planted!(let until = bounds.end.min(until + u64::from(has_bug!(LastStableOffsetIncluded))));
        let mut part =
            Part { fetched, partition: at.partition, from: offset, until, max_bytes, sources: Vec::new() };
        let useful_max = self.located.useful_bytes.saturating_add(max_bytes).min(self.located.max_bytes);
        let useful_before = self.located.useful_bytes;
        let mut next = offset;
        while next < until && self.has_room(useful_max) {
            let Some(segment) = log.segment_at(rows, next)? else { break };
            rows.scan(segment.blocks_from(next), |_, row| {
                // A block is read and verified as a whole, and the next fetch would read this block again.
                let useful = self.located.useful_bytes;
                if useful - useful_before >= u64::from(BLOCK_BYTES)
                    && useful + u64::from(row.block.bytes) > useful_max
                {
                    return false;
                }
                self.add(&mut part, &row, useful_max);
                next = row.span.end;
                next < until && self.has_room(useful_max)
            })?;
            if next < segment.end {
                break;
            }
        }
        self.located.is_cut |= next < until;
        if committed && next > offset {
            part.fetched.aborted = super::aborted(rows, log.place, offset, Some(next.min(until)))?;
        }
        Ok(part)
    }

    /// The first block always has room, so that a reader gets past a batch that exceeds its limits.
    fn has_room(&self, useful_max: u64) -> bool {
        let LocatedBlocks { bytes, useful_bytes, blocks, .. } = self.located;
        blocks == 0 || useful_bytes < useful_max && bytes < FETCH_BYTES_MAX && blocks < BLOCKS_MAX
    }

    fn add(&mut self, part: &mut Part, BlockRow { block, span }: &BlockRow, useful_max: u64) {
        part.fetched.appended_ms.get_or_insert(span.wall_ms_at(part.from));
        let read = self.store.block(self.group, *block);
        let from = part.from.max(span.start);
        // The block's last batches may still be in memory. A reader that begins among them needs no file.
        let begun = read
            .tail()
            .partition_point(|batch| Header::parse(batch).is_ok_and(|head| head.base_offset <= from));
        let (source, bytes, skipped) = match begun.checked_sub(1) {
            Some(first) => {
                let batches = &read.tail()[first..];
                let bytes = batches.iter().map(|batch| batch.len() as u64).sum::<u64>();
                (Source::Memory(batches.to_vec()), bytes, 0)
            }
            None => {
                let bytes = u64::from(block.bytes);
                let is_partial = from > span.start || self.located.useful_bytes + bytes > useful_max;
                let source = match read.kept() {
                    Some(whole) => Source::Memory(vec![whole]),
                    None => Source::Disk { read, end: span.end, is_partial },
                };
                (source, bytes, span.before(from, bytes - 1))
            }
        };
        part.sources.push(source);
        self.located.blocks += 1;
        self.located.bytes += bytes;
        self.located.useful_bytes += bytes - skipped;
    }
}

impl LocatedBlocks {
    /// Joins the results of a fetch that was split by shard. `shards` has the shard of each part of the whole fetch.
    /// Returns `None` if a part is missing, or was refused with `OtherShard`.
    pub fn join(
        results: BTreeMap<u32, LocatedBlocks>,
        shards: &[u32],
        max_bytes: u64,
    ) -> Option<LocatedBlocks> {
        let mut whole = LocatedBlocks::empty(max_bytes);
        let mut parts = BTreeMap::new();
        for (shard, located) in results {
            whole.bytes += located.bytes;
            whole.useful_bytes += located.useful_bytes;
            whole.blocks += located.blocks;
            whole.is_cut |= located.is_cut;
            parts.insert(shard, located.parts.into_iter());
        }
        for shard in shards {
            let part = parts.get_mut(shard)?.next();
            whole.parts.push(part.filter(|part| !matches!(part, Err(Refusal::OtherShard)))?);
        }
        Some(whole)
    }

    /// The result of a fetch without parts.
    pub fn empty(max_bytes: u64) -> LocatedBlocks {
        let max_bytes = max_bytes.min(FETCH_BYTES_MAX);
        LocatedBlocks { parts: Vec::new(), max_bytes, bytes: 0, useful_bytes: 0, blocks: 0, is_cut: false }
    }

    /// The result of a fetch whose parts are all refused.
    pub fn refused(parts: usize, refusal: Refusal) -> LocatedBlocks {
        LocatedBlocks { parts: vec![Err(refusal); parts], ..LocatedBlocks::empty(0) }
    }

    /// The memory that the loaded batches take, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether [`LocatedBlocks::load`] reads files.
    pub fn reads_disk(&self) -> bool {
        let mut sources = self.parts.iter().flatten().flat_map(|part| &part.sources);
        sources.any(|source| matches!(source, Source::Disk { .. }))
    }

    /// Whether a fetch that waits for `min_bytes` can be answered now.
    pub fn ends_wait(&self, min_bytes: u64) -> bool {
        self.useful_bytes >= min_bytes || self.is_cut || self.parts.iter().any(Result::is_err)
    }

    /// The fetched partitions, each as its stream's ID and its number.
    pub fn partitions(&self) -> Vec<(u64, u32)> {
        self.parts.iter().flatten().map(|part| (part.fetched.id, part.partition)).collect()
    }

    /// Reads and verifies the batches. A part ends before a damaged block, or is refused if that is its first.
    pub fn load(self) -> FetchResults {
        let mut taken = 0;
        self.parts.into_iter().map(|part| part?.load(&mut taken, self.max_bytes)).collect()
    }

    /// Like [`LocatedBlocks::load`], for a reader on another node.
    pub fn load_encoded(self) -> Vec<u8> {
        let partitions =
            self.parts.iter().map(|part| part.as_ref().map_or(0, |part| part.partition)).collect();
        let LocatedBlocks { useful_bytes, is_cut, .. } = self;
        let loaded: LoadedFetch = (self.load(), partitions, useful_bytes, is_cut);
        crate::encode(&loaded, Vec::new())
    }

    /// The blocks in memory that [`LocatedBlocks::load_encoded`] has read. `None` if the bytes are anything else.
    pub fn decode_loaded(encoded: &[u8]) -> Option<LocatedBlocks> {
        let (results, partitions, useful_bytes, is_cut) = crate::decode::<LoadedFetch>(encoded).ok()?;
        let batches = || results.iter().flatten().flat_map(|fetched| &fetched.batches);
        let are_whole =
            batches().all(|batch| Header::parse(batch).is_ok_and(|head| head.bytes == batch.len()));
        if !are_whole || results.len() != partitions.len() {
            return None;
        }
        let bytes = batches().map(|batch| batch.len() as u64).sum::<u64>();
        let blocks = batches().count();
        let parts = results.into_iter().zip(partitions).map(|(result, partition)| {
            result.map(|mut fetched| {
                let sources = vec![Source::Memory(std::mem::take(&mut fetched.batches))];
                Part { fetched, partition, from: 0, until: u64::MAX, max_bytes: u64::MAX, sources }
            })
        });
        let max_bytes = FETCH_BYTES_MAX;
        let useful_bytes = useful_bytes.min(max_bytes);
        Some(LocatedBlocks { parts: parts.collect(), max_bytes, bytes, useful_bytes, blocks, is_cut })
    }
}

impl Part {
    /// `taken` counts the bytes of all parts.
    fn load(self, taken: &mut u64, max_bytes: u64) -> Result<FetchedBatches, Refusal> {
        let max_bytes = max_bytes.min(taken.saturating_add(self.max_bytes));
        let mut fetched = self.fetched;
        for source in self.sources {
            let pieces = match source {
                Source::Memory(batches) => batches,
                Source::Disk { read, end, is_partial } => {
                    match if is_partial { read.load_and_keep() } else { read.load() } {
                        Ok(pieces) => pieces,
                        #[cfg(feature = "planted")]
                        Err(_) if has_bug!(DamageEndsSegment) => {
                            return Ok(crate::planted::cut_off(fetched, self.from));
                        }
                        Err(place) if fetched.batches.is_empty() => {
                            return Err(Refusal::Damaged(format!("{place}, with the offsets below {end},")));
                        }
                        Err(_) => break,
                    }
                }
            };
            for mut piece in pieces {
                while !piece.is_empty() {
                    let header =
                        Header::parse(&piece).map_err(|error| Refusal::Damaged(error.to_string()))?;
                    let batch = piece.split_to(header.bytes);
                    if header.end() <= self.from {
                        continue;
                    }
                    if header.base_offset >= self.until
                        || *taken > 0 && *taken + batch.len() as u64 > max_bytes
                    {
                        return Ok(fetched);
                    }
                    // A batch that a compaction has emptied must not keep out the next: kafka-go needs a record.
                    if header.records > 0 {
                        *taken += batch.len() as u64;
                    }
                    types::planted!(let batch = crate::planted::shifted(batch, &header, fetched.bounds.start));
                    fetched.batches.push(batch);
                }
            }
        }
        Ok(fetched)
    }
}
