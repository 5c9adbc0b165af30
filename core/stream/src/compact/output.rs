//! The segment that a rewrite is filling. Its batches go through the log.

use std::mem;

use bytes::Bytes;

use crate::batch::{self, BatchError, RecordRef};
use crate::consume::scan::StoredBatch;
use crate::consume::{Streams, mismatch};
use crate::limits::{COMMAND_BYTES_MAX, LARGE_BATCH_BYTES_MAX};
use crate::{Change, ChangeResult, Partition};

/// Most bytes of a `Rewrite` with several batches. Other writes of the keyspace wait behind each entry.
const ENTRY_BYTES: usize = 512 * 1024;
/// Largest batch that fits into a command, beside the name of its stream.
const REPACKED_BYTES_MAX: usize = COMMAND_BYTES_MAX - 1024;
/// The same for a batch that was larger before, which proves that the cluster has large commands.
const LARGE_REPACKED_BYTES_MAX: usize = LARGE_BATCH_BYTES_MAX + 256 * 1024;

pub(super) struct Output<'a, S> {
    streams: &'a S,
    at: &'a Partition,
    file: u64,
    position: u64,
    unsent: Vec<Bytes>,
    unsent_bytes: usize,
}

impl<'a, S: Streams> Output<'a, S> {
    pub(super) async fn begin(streams: &'a S, at: &'a Partition) -> Result<Self, S::Error> {
        let begin = Change::BeginRewrite { at: at.clone() };
        let ChangeResult::Rewriting { file } = streams.command(begin.into()).await?? else {
            return Err(mismatch());
        };
        Ok(Output { streams, at, file, position: 0, unsent: Vec::new(), unsent_bytes: 0 })
    }

    pub(super) async fn extend(&mut self, batches: Vec<Bytes>) -> Result<(), S::Error> {
        for batch in batches {
            if self.unsent_bytes + batch.len() > ENTRY_BYTES {
                self.send().await?;
            }
            self.unsent_bytes += batch.len();
            self.unsent.push(batch);
        }
        Ok(())
    }

    /// Sends the last batches, and returns the segment's file.
    pub(super) async fn finish(mut self) -> Result<u64, S::Error> {
        self.send().await.map(|()| self.file)
    }

    async fn send(&mut self) -> Result<(), S::Error> {
        let (file, position, batches) = (self.file, self.position, mem::take(&mut self.unsent));
        self.position += mem::take(&mut self.unsent_bytes) as u64;
        if !batches.is_empty() {
            let rewrite = Change::Rewrite { at: self.at.clone(), file, position, batches };
            self.streams.command(rewrite.into()).await??;
        }
        Ok(())
    }
}

/// A batch with the `kept` records that `keeps` selects. The batch that ends at `end` stays even without records, so
/// that readers advance to `end`.
pub(super) fn reduced(
    stored: &StoredBatch,
    kept: u32,
    end: u64,
    keeps: impl Fn(&RecordRef<'_>) -> bool,
) -> Result<Option<Bytes>, BatchError> {
    let bytes_max =
        if stored.bytes.len() > REPACKED_BYTES_MAX { LARGE_REPACKED_BYTES_MAX } else { REPACKED_BYTES_MAX };
    Ok(match kept {
        0 => (stored.header.end() == end).then(|| batch::emptied(&stored.header).into()),
        // A copy, since a slice would keep its whole fetch in memory.
        all if all == stored.header.records => Some(Bytes::copy_from_slice(&stored.bytes)),
        _ => Some(batch::repack_within(&stored.bytes, bytes_max, keeps)?.into()),
    })
}
