//! Answers to queries, from one state of the rows.

use serde::Serialize;
use storage::{ReadRows, StoreError};
use types::GroupId;

use super::{
    Step,
    log::{blocks_from, segments_from},
    rows::{Key, Rows, Value},
    schema::{Log, Place, Segment, key},
    split,
};
use crate::{
    Answer, Backlog, CommittedOffset, GroupOffset, Overview, Partition, Query, Refusal, SegmentInfo, Stream,
    limits::PAGE_BYTES_MAX,
};

/// Most items of a page. It bounds the time for which a query occupies the node.
const PAGE_ITEMS_MAX: usize = 1_024;

/// Answers a query. The caller has made sure that the rows are fresh enough.
pub fn answer(
    rows: &dyn ReadRows,
    group: GroupId,
    query: &Query,
) -> Result<Result<Answer, Refusal>, StoreError> {
    split(Rows::new(rows, group).answer(query))
}

/// A page that is being filled.
struct Page<T> {
    items: Vec<T>,
    bytes: usize,
    more: bool,
}

impl<T: Serialize> Page<T> {
    fn new() -> Page<T> {
        Page { items: Vec::new(), bytes: 0, more: false }
    }

    /// Returns whether the item had room.
    fn add(&mut self, item: T) -> bool {
        self.more = self.items.len() == PAGE_ITEMS_MAX || self.bytes >= PAGE_BYTES_MAX;
        if !self.more {
            self.bytes += crate::encoded_bytes(&item);
            self.items.push(item);
        }
        !self.more
    }
}

impl Rows<'_> {
    pub(super) fn answer(&self, query: &Query) -> Step<Answer> {
        Ok(match query {
            Query::Version => Answer::Version(self.get(&key::head())?.map_or(0, |head| head.version)),
            Query::Streams { after } => {
                let page = self.by_name(key::stream, after.as_deref(), |stream| Ok(Some(stream)))?;
                Answer::Streams { streams: page.items, more: page.more }
            }
            Query::Stream { stream } => {
                let stream = self.stream(stream)?;
                let bounds =
                    (0..stream.contract.partitions).map(|number| Ok(self.log((stream.id, number))?.bounds()));
                Answer::Stream { partitions: bounds.collect::<Step<_>>()?, stream: Box::new(stream) }
            }
            Query::Groups { after } => {
                let page = self.by_name(key::group, after.as_deref(), |group| {
                    Ok((!self.is_vacant(&group)?).then_some((group.name, group.summary)))
                })?;
                Answer::Groups { groups: page.items, more: page.more }
            }
            Query::Group { group } => {
                let group = self.group(group)?;
                let membership = self.get(&key::membership(group.id))?.unwrap_or_default();
                Answer::Group { summary: group.summary, membership }
            }
            Query::Offsets { group, after } => self.offsets(group, after.unwrap_or_default())?,
            Query::Committed { group, partitions } => {
                Answer::Offsets { offsets: self.offsets_of(group, partitions)?, next: None }
            }
            Query::Offer { group, stream, member } => self.offer(group, stream, member, None, &[])?,
            Query::OfferWithin { group, stream, member, id, bounds } => {
                self.offer(group, stream, member, Some(*id), bounds)?
            }
            Query::Seek { at, time_ms } => Answer::Seek(self.seek(&self.partition(at)?.1, *time_ms)?),
            Query::EpochEnd { at, epoch } => {
                let (_, log) = self.partition(at)?;
                let later = u64::try_from(*epoch).map_or(0, |epoch| epoch + 1);
                let end = self.first(key::epoch(log.place, later).onwards(2))?;
                Answer::EpochEnd(end.unwrap_or(log.end).max(log.start))
            }
            Query::Segments { at, after } => self.segments(at, *after)?,
            Query::SegmentAge { at, offset } => {
                let (segment, now_ms) = (self.segment_at(&self.partition(at)?.1, *offset)?, self.clock_ms()?);
                let dirty = segment.filter(|segment| segment.compacted_ms.is_none());
                Answer::SegmentAge(dirty.map(|segment| now_ms.saturating_sub(segment.opened_ms)))
            }
            Query::Transactions { after } => self.transactions(after.as_deref())?,
            Query::Transaction { id } => Answer::Transaction(self.transaction(id)?),
            Query::Producers { partitions, after } => self.producers(partitions, *after)?,
            Query::Restored { at, segment_end } => Answer::Restored(self.restored_bytes(at, *segment_end)?),
            Query::RestoredId { id } => Answer::RestoredId(self.restored_id(*id)?),
            Query::Bounds { at } => Answer::Bounds(self.partition(at)?.1.bounds()),
            Query::Names { streams } => {
                Answer::Names(streams.iter().map(|name| self.name_state(name)).collect::<Step<_>>()?)
            }
            Query::Backlogs { offsets } => Answer::Backlogs(self.backlogs(offsets)?),
            Query::Admitted { producer, partitions } => {
                Answer::Admitted(self.is_admitted(*producer, partitions)?)
            }
            Query::Changes { since } => self.changes_since(*since)?,
            Query::Clock => Answer::Clock(self.clock_ms()?),
            Query::Overview => {
                let (head, defaults) = (
                    self.get(&key::head())?.unwrap_or_default(),
                    self.get(&key::defaults())?.unwrap_or_default(),
                );
                Answer::Overview(Overview { defaults, producers: head.producers, groups: head.groups })
            }
            Query::EndsInGap { at, next } => {
                Answer::EndsInGap(self.ends_in_any_gap(&self.partition(at)?.1, *next)?)
            }
            Query::Jobs { group, query } => Answer::Jobs(self.answer_about_jobs(group, query)?),
            Query::Unread { at, from } => Answer::Unread(self.unread(&self.partition(at)?.1, *from)?),
            Query::Exhausted { group, at } => self.exhausted(group, at)?,
            Query::Delayed { stream, query } => Answer::Delayed(self.answer_about_delayed(stream, query)?),
            Query::DelayedStreams { limit } => Answer::DelayedStreams(self.delayed_streams(*limit)?),
            Query::Retained { of, after } => Answer::Retained(self.retained(of, *after)?),
            Query::Unfinished { of, from } => Answer::Unfinished(self.unfinished(of, *from)?),
            Query::Stranded => Answer::Stranded(self.stranded()?),
            Query::Copies { with_starts } => Answer::Copies(self.copies(*with_starts)?),
        })
    }

    fn by_name<V: Value, T: Serialize>(
        &self,
        key: fn(&str) -> Key<V>,
        after: Option<&str>,
        item: impl Fn(V) -> Step<Option<T>>,
    ) -> Step<Page<T>> {
        let (mut page, first) = (Page::new(), after.map_or_else(|| key(""), |name| key(name).next()));
        let mut result = Ok(());
        self.scan(first.onwards(0), |_, value| {
            let item = item(value).map_err(|error| result = Err(error));
            item.is_ok_and(|item| item.is_none_or(|item| page.add(item)))
        })?;
        result.map(|()| page)
    }

    fn offsets(&self, name: &str, after: Place) -> Step<Answer> {
        let (mut page, mut last) = (Page::new(), after);
        let (group, streams) =
            self.get(&key::group(name))?.map(|group| (group.id, group.streams)).unwrap_or_default();
        'streams: for (id, first_partitions) in streams.into_iter().filter(|(id, _)| *id >= after.0) {
            let Some(stream) = self.stream_by_id(id)? else { continue };
            for place in
                (0..stream.contract.partitions).map(|number| (id, number)).filter(|place| *place > after)
            {
                let offset = self.offset((group, first_partitions), &stream, place)?;
                if !page.add(offset) {
                    break 'streams;
                }
                last = place;
            }
        }
        Ok(Answer::Offsets { offsets: page.items, next: page.more.then_some(last) })
    }

    fn offsets_of(&self, name: &str, partitions: &[Partition]) -> Step<Vec<GroupOffset>> {
        let mut offsets = Vec::new();
        let Some(group) = self.get(&key::group(name))? else { return Ok(offsets) };
        for at in partitions {
            if let Some(stream) = self.get(&key::stream(&at.stream))?
                && at.partition < stream.contract.partitions
                && let Ok(used) = group.streams.binary_search_by_key(&stream.id, |(id, _)| *id)
            {
                offsets.push(self.offset(
                    (group.id, group.streams[used].1),
                    &stream,
                    (stream.id, at.partition),
                )?);
            }
        }
        Ok(offsets)
    }

    fn offset(
        &self,
        (group, first_partitions): (u64, u32),
        stream: &Stream,
        place: Place,
    ) -> Step<GroupOffset> {
        let (log, progress) = (self.known_log(stream, place)?, self.progress(group, place)?);
        let from = progress.next().max(log.start);
        // A partition that was added after the group first used the stream reports its start as committed. Otherwise a
        // consumer that starts at the end by default would miss the partition's first records.
        let is_added = place.1 >= first_partitions && progress.claim.is_none();
        let Backlog { bounds, lag, oldest_ms } = self.backlog(&log, from)?;
        let offset = GroupOffset {
            at: Partition::new(&stream.name, place.1),
            bounds,
            attempts: progress.delivered(from).1,
            committed: progress
                .committed
                .or(is_added.then(|| CommittedOffset { next: from, ..CommittedOffset::default() })),
            committed_ms: progress.committed_wall_ms,
            staged: !progress.staged.is_empty(),
            owner: progress.lease.and_then(|lease| lease.member),
            lag,
            oldest_ms,
        };
        if has_bug!(OffsetUnloaded) && self.get(&key::head())?.is_some_and(|head| head.term != log.term) {
            return Ok(GroupOffset { committed: Some(CommittedOffset::default()), ..offset });
        }
        Ok(offset)
    }

    fn seek(&self, log: &Log, time_ms: Option<i64>) -> Step<Option<(u64, i64)>> {
        let closed =
            self.take(segments_from(log, log.start), usize::MAX)?.into_iter().map(|(_, segment)| segment);
        let mut segments: Vec<Segment> =
            closed.chain(log.active.filter(|active| active.end > log.start)).collect();
        if let Some(trimmed) = segments.first_mut().filter(|first| first.start < log.start) {
            trimmed.max_timestamp = -1;
            self.scan(blocks_from(trimmed, log.start), |_, row| {
                trimmed.max_timestamp = trimmed.max_timestamp.max(row.span.max_timestamp);
                true
            })?;
        }
        let least =
            time_ms.or_else(|| segments.iter().map(|segment| segment.max_timestamp).max()).unwrap_or(0);
        let Some(segment) = segments.iter().find(|segment| segment.max_timestamp >= least) else {
            return Ok(None);
        };
        let found = self.find(blocks_from(segment, log.start), |row| row.span.max_timestamp >= least)?;
        Ok(found.map(|row| (row.span.start.max(log.start), row.span.max_timestamp)))
    }

    pub(super) fn clock_ms(&self) -> Step<u64> {
        Ok(self.get(&key::head())?.map_or(0, |head| head.clock_ms))
    }

    fn segments(&self, at: &Partition, after: u64) -> Step<Answer> {
        let (stream, log) = self.partition(at)?;
        let (mut page, now_ms, lag_ms) =
            (Page::new(), self.clock_ms()?, stream.contract.min_compaction_lag_ms());
        self.scan(segments_from(&log, after.max(log.start)), |_, segment| {
            let Segment { file, end, bytes, purged, .. } = segment;
            let compacted_for_ms = segment.compacted_ms.map(|at_ms| now_ms.saturating_sub(at_ms));
            let start = segment.start.max(log.start);
            end <= log.stable()
                && now_ms.saturating_sub(segment.appended_ms) >= lag_ms
                && page.add(SegmentInfo { file, start, end, bytes, compacted_for_ms, purged })
        })?;
        Ok(Answer::Segments { segments: page.items, more: page.more })
    }
}
