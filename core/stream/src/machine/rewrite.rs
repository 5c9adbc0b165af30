//! Replacement of closed segments by a compacted segment. Its batches come through the log, so all replicas have the
//! same bytes whatever compressor their release has.

use bytes::Bytes;

use super::{
    Machine, Step,
    log::{header_of, segments_from},
    require,
    rows::Rows,
    schema::{Log, Segment, key},
};
use crate::{Cleanup, Partition, Refusal, RuleSet, Stream};

impl Machine<'_> {
    pub(super) fn begin_rewrite(&mut self, at: &Partition) -> Step<u64> {
        let mut log = self.rewritable_log(at)?;
        let segment = self.new_segment(0);
        if let Some(unfinished) = log.rewrite.replace(segment) {
            self.purge_file(unfinished.file);
        }
        self.save_log(&log);
        Ok(segment.file)
    }

    pub(super) fn rewrite(&mut self, at: &Partition, file: u64, position: u64, batches: Vec<Bytes>) -> Step {
        let mut log = self.rewritable_log(at)?;
        let mut segment = take_rewritten(&mut log, file)?;
        require(segment.bytes == position, Refusal::Taken)?;
        for batch in batches {
            let header = header_of(&batch)?;
            require(segment.end <= header.base_offset && header.end() <= log.stable(), misplaced())?;
            if segment.bytes == 0 {
                segment.start = header.base_offset;
            }
            let wall_ms = self.rows.appended_ms(&log, header.base_offset)?.unwrap_or(self.wall_ms);
            self.write_batch(&mut segment, &header, batch, wall_ms)?;
        }
        log.rewrite = Some(segment);
        self.save_log(&log);
        Ok(())
    }

    pub(super) fn end_rewrite(
        &mut self,
        at: &Partition,
        file: u64,
        replaces: &[(u64, u64)],
        purged: bool,
    ) -> Step {
        let (stream, mut log) = self.rows.partition(at)?;
        require(stream.contract.cleanup.contains(&Cleanup::Compact), Refusal::Taken)?;
        let old = self.rows.replaced_segments(&log, replaces)?;
        let new = match old[..] {
            [only] if only.file == file => only,
            _ => self.replace_segments(&mut log, file, &old)?,
        };
        let compacted_ms = old.iter().map(|old| old.compacted_ms.unwrap_or(self.head.clock_ms)).max();
        let new = Segment { compacted_ms, purged, ..new };
        if purged {
            // Forget the aborted transactions, since their markers are gone. A reader that learns of an aborted
            // transaction drops the producer's records until it finds the marker.
            let aborted = key::aborted(log.place, new.start).until(key::aborted(log.place, new.end));
            self.rows.take(aborted, usize::MAX)?.into_iter().for_each(|(key, _)| self.rows.delete(key));
        }
        types::mark!("segment_compacted");
        self.rows.put(key::segment(log.place, new.end), &new);
        self.save_log(&log);
        Ok(())
    }

    /// Removes segments, and returns the log's rewritten segment in their place. The caller saves that segment and the log.
    pub(super) fn replace_segments(&mut self, log: &mut Log, file: u64, old: &[Segment]) -> Step<Segment> {
        let (new, first, last) = (take_rewritten(log, file)?, old[0], old[old.len() - 1]);
        require(first.start <= new.start && new.end == last.end, misplaced())?;
        old.iter().for_each(|old| self.remove_segment(log, old));
        log.bytes += new.bytes;
        Ok(Segment { start: first.start, appended_ms: last.appended_ms, ..new })
    }

    fn rewritable_log(&self, at: &Partition) -> Step<Log> {
        let (Stream { contract, .. }, log) = self.rows.partition(at)?;
        let is_queue = self.rules >= RuleSet::Sixth && contract.keeps_unfinished();
        require(is_queue || contract.cleanup.contains(&Cleanup::Compact), Refusal::Taken).map(|()| log)
    }
}

impl Rows<'_> {
    /// The consecutive closed segments with these ends and files.
    pub(super) fn replaced_segments(&self, log: &Log, replaces: &[(u64, u64)]) -> Step<Vec<Segment>> {
        let (first_end, _) = replaces.first().ok_or_else(misplaced)?;
        let old = self.take(segments_from(log, first_end.saturating_sub(1)), replaces.len())?;
        require(old.iter().map(|(_, old)| (old.end, old.file)).eq(replaces.iter().copied()), Refusal::Taken)?;
        Ok(old.into_iter().map(|(_, old)| old).collect())
    }
}

fn take_rewritten(log: &mut Log, file: u64) -> Result<Segment, Refusal> {
    log.rewrite.take().filter(|segment| segment.file == file).ok_or(Refusal::Taken)
}

fn misplaced() -> Refusal {
    Refusal::Invalid(
        "the compacted batches do not have the offsets of the segments that they replace".to_owned(),
    )
}
