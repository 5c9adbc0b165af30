//! Queries by which operators inspect producers and their transactions.

use bytes::Buf;

use super::{
    Step,
    rows::Rows,
    schema::{Place, ProducerRow, key},
};
use crate::{Answer, Partition, Producer, ProducerInfo, TransactionInfo, TransactionState};

/// Rows that one page examines. It bounds the time for which a query occupies the node.
const PAGE_ROWS: usize = 512;

impl ProducerRow {
    /// `None` for a producer without a transactional ID.
    fn into_info(self, clock_ms: u64) -> Option<TransactionInfo> {
        let state = match (&self.open, self.ended) {
            (Some(open), _) => TransactionState::Open {
                age_ms: (clock_ms + self.timeout_ms).saturating_sub(open.timeout.due_ms),
            },
            (None, Some((_, true))) => TransactionState::Committed,
            (None, None) if !self.timed_out => TransactionState::Empty,
            (None, _) => TransactionState::Aborted,
        };
        Some(TransactionInfo {
            id: self.transactional_id?,
            producer: self.producer,
            timeout_ms: self.timeout_ms,
            state,
        })
    }
}

/// The producer and the partition in a key of [`key::sequence`].
pub(super) fn owner_of(key: &[u8]) -> (i64, Place) {
    let mut numbers = &key[key.len() - 3 * size_of::<u64>()..];
    (numbers.get_i64(), (numbers.get_u64(), numbers.get_u64() as u32))
}

impl Rows<'_> {
    pub fn transactions(&self, after: Option<&str>) -> Step<Answer> {
        let first = after.map_or_else(|| key::transactional(""), |id| key::transactional(id).next());
        let (rows, clock_ms) = (self.take(first.onwards(0), PAGE_ROWS)?, self.clock_ms()?);
        let mut transactions = Vec::new();
        for (_, producer) in &rows {
            transactions.extend(self.get(&key::producer(*producer))?.and_then(|row| row.into_info(clock_ms)));
        }
        Ok(Answer::Transactions { transactions, more: rows.len() == PAGE_ROWS })
    }

    pub fn transaction(&self, id: &str) -> Step<Option<(TransactionInfo, Vec<Partition>)>> {
        let Some(producer) = self.get(&key::transactional(id))? else { return Ok(None) };
        let Some(row) = self.get(&key::producer(producer))? else { return Ok(None) };
        let mut partitions = Vec::new();
        for (stream, number) in row.open.iter().flat_map(|open| &open.partitions) {
            partitions
                .extend(self.get(&key::stream_name(*stream))?.map(|name| Partition::new(name, *number)));
        }
        Ok(row.into_info(self.clock_ms()?).map(|info| (info, partitions)))
    }

    /// The rows are ordered by producer, so the pages pass over the rows of all partitions.
    pub fn producers(&self, wanted: &[Place], after: Option<(i64, Place)>) -> Step<Answer> {
        let first =
            after.map_or_else(|| key::sequence(0, (0, 0)), |(id, place)| key::sequence(id, place).next());
        let rows = self.take(first.onwards(0), PAGE_ROWS)?;
        let (more, mut last, mut producers) = (rows.len() == PAGE_ROWS, None, Vec::new());
        for (key, sequence) in rows {
            let (id, place) = *last.insert(owner_of(&key.into_bytes()));
            let (Ok(_), Some(batch)) = (wanted.binary_search(&place), sequence.recent.last()) else {
                continue;
            };
            let log = self.log(place)?;
            producers.push(ProducerInfo {
                partition: place,
                producer: Producer { id, epoch: sequence.epoch },
                last_sequence: batch.next.wrapping_sub(1) & i32::MAX,
                appended_ms: if batch.offset < log.start {
                    None
                } else {
                    self.appended_ms(&log, batch.offset)?
                },
                open_from: log.open.iter().find(|(producer, _)| *producer == id).map(|(_, first)| *first),
            });
        }
        Ok(Answer::Producers { producers, next: last.filter(|_| more) })
    }
}
