//! Cleans segments: surveys each, joins small neighbours into runs, and rewrites each run that would change.

use std::mem;
use std::sync::Arc;

use super::Pass;
use super::keys::Keys;
use super::output::Output;
use super::sieve::{Sieve, Survey};
use crate::consume::Streams;
use crate::consume::scan::unreadable;
use crate::limits::REWRITE_SEGMENTS_MAX;
use crate::{Change, Contract, SegmentInfo};

/// Consecutive segments that become one.
struct Run {
    /// The sieve as it was before the first segment.
    sieve: Sieve,
    segments: Vec<(SegmentInfo, Survey)>,
}

impl Run {
    fn accepts(&self, next: &Survey, is_last: bool, contract: &Contract) -> bool {
        let Some((last, survey)) = self.segments.last() else { return true };
        let segment_bytes = contract.segment_bytes;
        // A run gets the age of its last segment, so each pass would postpone the retention of the older records.
        let is_aging = contract.retention_ms().is_some();
        // A run gets the compaction time of its last segment, so a newer segment would postpone the expiry.
        let is_expiring = survey.expires && last.compacted_for_ms.is_some();
        // The state forgets aborted transactions only in a purged run. An abort that outlived its marker would
        // hide the producer's next transaction.
        let prevents_purge = next.expires && self.segments.iter().any(|(_, survey)| survey.ends_abort);
        // A partition's last segment would keep the tombstones of the whole run.
        let prevents_expiry = is_last && self.segments.iter().any(|(_, survey)| survey.expires);
        let is_worth_copying = |survey: &Survey| survey.changes || survey.bytes < segment_bytes / 2;
        let bytes: u64 = self.segments.iter().map(|(_, survey)| survey.bytes).sum();
        !is_aging
            && !is_expiring
            && !prevents_purge
            && !prevents_expiry
            && is_worth_copying(survey)
            && is_worth_copying(next)
            && bytes + next.bytes <= segment_bytes
            && self.segments.len() < REWRITE_SEGMENTS_MAX
    }
}

impl<S: Streams> Pass<'_, S> {
    /// Cleans the segments that end at or below `end`. `keys` must cover those that were never compacted.
    pub(super) async fn clean(&self, end: u64, keys: Arc<Keys>) -> Result<(), S::Error> {
        let mut sieve = Sieve::new(keys);
        let mut run = Run { sieve: sieve.clone(), segments: Vec::new() };
        for segment in self.segments(end).await? {
            let before = sieve.clone();
            sieve.begin_segment(self.has_expired(&segment));
            let mut scan = self.scan(segment.start..segment.end);
            while let Some((_, batches)) = scan.next().await? {
                sieve = self.streams.compute(move || sieve.examine(&batches)).await.map_err(unreadable)?;
            }
            if !run.accepts(&sieve.survey(), segment.end == end, &self.stream.contract) {
                self.replace(mem::replace(&mut run, Run { sieve: before, segments: Vec::new() })).await?;
            }
            run.segments.push((segment, sieve.survey()));
        }
        self.replace(run).await
    }

    async fn replace(&self, run: Run) -> Result<(), S::Error> {
        let purged = run.segments.iter().all(|(_, survey)| !survey.expires);
        let replaces = run.segments.iter().map(|(segment, _)| (segment.end, segment.file)).collect();
        let file = match run.segments[..] {
            [] => return Ok(()),
            [(only, Survey { changes: false, .. })] => {
                if only.compacted_for_ms.is_some() && only.purged == purged {
                    return Ok(());
                }
                // A segment that replaces itself is not copied: it is only marked as compacted or purged.
                only.file
            }
            [.., (last, _)] => self.copy(run, last.end).await?,
        };
        let end = Change::EndRewrite { at: self.at.clone(), file, replaces, purged };
        self.streams.command(end.into()).await??;
        Ok(())
    }

    /// Copies the remaining records into a new segment, and returns its file.
    async fn copy(&self, Run { mut sieve, segments }: Run, end: u64) -> Result<u64, S::Error> {
        let mut output = Output::begin(self.streams, &self.at).await?;
        for (segment, _) in segments {
            sieve.begin_segment(self.has_expired(&segment));
            let mut scan = self.scan(segment.start..segment.end);
            while let Some((_, batches)) = scan.next().await? {
                let kept;
                (sieve, kept) =
                    self.streams.compute(move || sieve.sift(&batches, end)).await.map_err(unreadable)?;
                output.extend(kept).await?;
            }
        }
        output.finish().await
    }
}
