//! Values that merging has made longer than a client may write them.
//!
//! Guarantee G-LONG: a long value replicates like any other, so it never stops the replication of other keys.
//!
//! - A change that is too long for a message is not buffered for the peers. They fetch its effect by anti-entropy.
//! - An anti-entropy response that is too long for a message is sent in chunks, each on request ([`LongResponses`]).
//! - A record that is too long for the log is written in pieces. They wait in rows until the record is complete, so a
//!   checkpoint between two pieces loses none.
//! - A key accepts no further sibling beside [`SIBLINGS_BYTES_MAX`] of others. Other kinds of values cannot grow by
//!   writes once they are above the limit.

use std::collections::BTreeMap;

use types::{NodeId, limits::VALUE_BYTES_MAX, rows::LeaderlessRow};
use values::{Body, Operation, Refusal};

use crate::{
    conditions::Conditions,
    message::Message,
    record::Change,
    rows::{ReplicaFailure, Rows},
    state::State,
};

/// Longest anti-entropy response, in bytes: the longest value that a node's store can hold.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 * VALUE_BYTES_MAX;
/// Most bytes of siblings that a new sibling may leave in place.
const SIBLINGS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest chunk of a response, and longest piece of a record, in bytes.
const CHUNK_BYTES_MAX: usize = 1024 * 1024;
/// Time for which a long response is kept after the last request for a chunk, in milliseconds.
const KEEP_MS: u64 = 10_000;

/// A value above [`VALUE_BYTES_MAX`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongValue {
    /// Key of the value.
    pub key: Vec<u8>,
    /// Length of its encoding.
    pub bytes: u64,
}

impl Conditions {
    /// The length of the chunks into which this many bytes are split; `None` if they stay whole.
    pub(crate) fn chunk_bytes(&self, bytes: usize) -> Option<usize> {
        (bytes > self.bytes_max).then(|| (self.bytes_max / 2).clamp(1, CHUNK_BYTES_MAX))
    }
}

/// An encoded response whose chunks a peer requests.
#[derive(Clone, Debug)]
struct LongResponse {
    question: u64,
    bytes: Vec<u8>,
    chunk_bytes: usize,
    used_ms: u64,
}

/// The last long response to each peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct LongResponses(BTreeMap<NodeId, LongResponse>);

impl LongResponses {
    pub fn insert(&mut self, now_ms: u64, to: NodeId, question: u64, bytes: Vec<u8>, chunk_bytes: usize) {
        self.0.insert(to, LongResponse { question, bytes, chunk_bytes, used_ms: now_ms });
    }

    /// The chunk at a position of a response; `None` if there is no such response or position.
    pub fn chunk(&mut self, now_ms: u64, to: NodeId, question: u64, position: u64) -> Option<Message> {
        let response = self.0.get_mut(&to).filter(|response| response.question == question)?;
        let rest = response.bytes.get(usize::try_from(position).ok()?..)?;
        let bytes = rest.chunks(response.chunk_bytes).next()?.to_vec();
        response.used_ms = now_ms;
        Some(Message::Chunk { question, position, is_last: bytes.len() == rest.len(), bytes })
    }

    pub fn tick(&mut self, now_ms: u64) {
        self.0.retain(|_, response| now_ms - response.used_ms < KEEP_MS);
    }
}

/// Number of stored pieces of a record that is not complete yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pieces(u64);

fn piece_row(number: u64) -> Vec<u8> {
    [&[LeaderlessRow::RecordPiece as u8][..], &number.to_be_bytes()].concat()
}

impl Pieces {
    pub fn open<R: Rows>(rows: &R) -> Result<Pieces, ReplicaFailure<R::Error>> {
        let mut count = 0;
        let mut visit = |_: &[u8], _: &[u8]| {
            count += 1;
            true
        };
        rows.range(
            &[LeaderlessRow::RecordPiece as u8],
            Some(&[LeaderlessRow::RecordPiece as u8 + 1]),
            &mut visit,
        )
        .map_err(ReplicaFailure::Rows)?;
        Ok(Pieces(count))
    }

    pub fn push<R: Rows>(&mut self, rows: &mut R, bytes: Vec<u8>) {
        rows.put(&piece_row(self.0), bytes);
        self.0 += 1;
    }

    /// The encoded record.
    pub fn joined<R: Rows>(&self, rows: &R) -> Result<Vec<u8>, ReplicaFailure<R::Error>> {
        let mut record = Vec::new();
        for number in 0..self.0 {
            record.extend(rows.get(&piece_row(number)).map_err(ReplicaFailure::Rows)?.unwrap_or_default());
        }
        Ok(record)
    }

    pub fn clear<R: Rows>(&mut self, rows: &mut R) {
        (0..std::mem::take(&mut self.0)).for_each(|number| rows.delete(&piece_row(number)));
    }
}

/// Lengths of the values above [`VALUE_BYTES_MAX`], by key. Each takes far more disk space than its key takes memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct LongValues(BTreeMap<Vec<u8>, u64>);

impl LongValues {
    /// Records the current length of a value.
    pub fn set(&mut self, key: &[u8], bytes: u64) {
        if bytes > VALUE_BYTES_MAX as u64 {
            self.0.insert(key.to_vec(), bytes);
        } else {
            self.0.remove(key);
        }
    }

    /// Number of long values, and the longest of them.
    pub fn longest(&self) -> Option<(u64, LongValue)> {
        let (key, bytes) = self.0.iter().max_by_key(|(_, bytes)| **bytes)?;
        Some((self.0.len() as u64, LongValue { key: key.clone(), bytes: *bytes }))
    }
}

impl State {
    /// Refuses a change that adds a sibling beside too many bytes of others. A write that replaces a sibling by a
    /// shorter one shortens the value, but concurrent writes of that kind would let it grow forever.
    pub fn refuse_growth<R: Rows>(
        &self,
        rows: &R,
        key: &[u8],
        change: &Change,
    ) -> Result<Option<Refusal>, ReplicaFailure<R::Error>> {
        let is_long = self.long.0.get(key).is_some_and(|bytes| *bytes > SIBLINGS_BYTES_MAX as u64);
        let (true, Change::Operate(operations)) = (is_long, change) else { return Ok(None) };
        let Some(value) = self.value(rows, key)? else { return Ok(None) };
        let Body::Siblings(siblings) = value.body() else { return Ok(None) };
        let (mut kept, mut added) = (siblings.values(), None);
        for operation in operations {
            if let Operation::Replace { read, .. } = operation {
                kept.retain(|(write, _)| !read.dots().any(|dot| dot == write.dot));
            }
            if let Operation::Assign { value } | Operation::Replace { value: Some(value), .. } = operation {
                added = Some(value.len());
            }
        }
        let kept: usize = kept.iter().map(|(_, sibling)| sibling.len()).sum();
        let too_large = |added: usize| Refusal::TooLarge { bytes: (kept + added) as u64 };
        Ok(added.filter(|_| kept > SIBLINGS_BYTES_MAX).map(too_large))
    }
}
