//! Batches of Kafka producers. Sequence numbers make a retry harmless, and keep a producer's batches in order.
//!
//! Guarantee G-STREAM-ONCE: a repeated batch is stored once.

use bytes::Bytes;

use super::{
    Machine, Step,
    log::{check_size, header_of},
    require,
    schema::{Guest, ProducedBatch, ProducerRow, RECENT_BATCHES, Sequence, Timer, USE_NOTED_MS, key},
    within,
};
use crate::{
    BatchPosition, Partition, Producer, Refusal, Stream,
    limits::{PRODUCER_IDLE_MS, SHARDED_PRODUCER_IDLE_MS, TRANSACTIONAL_IDLE_MS},
};

/// Idle time after which a producer makes room for a new one at the limit, in milliseconds.
const PRODUCER_EVICTED_MS: u64 = 15 * 60 * 1_000;
/// Producers that one search for an idle producer examines.
const EXAMINED_MAX: usize = 256;

/// The producer of consecutive batches of one entry. Its row lists the partitions of its transaction, so reading and
/// writing the row for each batch would take quadratic time.
struct Sender {
    row: ProducerRow,
    is_registered: bool,
    is_unsaved: bool,
    /// Read at the first transactional batch outside shard 0.
    guest: Option<Guest>,
}

/// Whether a sequence number is in the half of all numbers that follows another number.
fn is_ahead(number: i32, other: i32) -> bool {
    number.wrapping_sub(other) & i32::MAX <= i32::MAX / 2
}

impl ProducerRow {
    pub(super) fn new(id: i64, returned: bool) -> ProducerRow {
        ProducerRow {
            producer: Producer { id, epoch: 0 },
            used_ms: 0,
            returned,
            transactional_id: None,
            timeout_ms: 0,
            open: None,
            ended: None,
            previous: None,
            timed_out: false,
            connection: (0, 0),
            group_connection: (0, 0),
        }
    }
}

impl Machine<'_> {
    pub(super) fn new_producer(&mut self) -> Step<ProducerRow> {
        let mut row = ProducerRow::new(self.next_producer_id(), false);
        self.register(&mut row)?;
        Ok(row)
    }

    pub(super) fn next_producer_id(&mut self) -> i64 {
        (self.head.producer_base + self.next_id()) as i64
    }

    pub(super) fn register(&mut self, row: &mut ProducerRow) -> Step {
        let limit = self.rules.limits().producers;
        if self.head.producers >= limit {
            self.evict_producer(row.producer.id)?;
        }
        within(self.head.producers + 1, limit, "producers of a keyspace")?;
        self.add_producer(row);
        Ok(())
    }

    /// Adds a producer, whatever the limit.
    pub(super) fn add_producer(&mut self, row: &mut ProducerRow) {
        self.head.producers += 1;
        self.arm(PRODUCER_IDLE_MS, Timer::Producer(row.producer.id));
        self.save_producer(row);
    }

    pub(super) fn save_producer(&mut self, row: &mut ProducerRow) {
        row.used_ms = self.head.clock_ms;
        self.rows.put(key::producer(row.producer.id), row);
    }

    pub(super) fn produce(
        &mut self,
        batches: Vec<(Partition, Bytes)>,
        joins: bool,
    ) -> Step<Vec<Result<BatchPosition, Refusal>>> {
        let mut last = None;
        let results =
            self.each(batches, |machine, (at, batch)| machine.produce_batch(&at, batch, joins, &mut last))?;
        self.save_sender(last);
        Ok(results)
    }

    /// Makes the producer with this ID the `last` sender.
    fn sender_of_batch<'s>(&mut self, id: i64, last: &'s mut Option<Sender>) -> Step<&'s mut Sender> {
        self.save_sender(last.take_if(|last| last.row.producer.id != id));
        if let Some(sender) = last {
            return Ok(sender);
        }
        let known = self.rows.get(&key::producer(id))?;
        let is_registered = known.is_some();
        let row = known.unwrap_or_else(|| ProducerRow::new(id, true));
        Ok(last.insert(Sender { row, is_registered, is_unsaved: false, guest: None }))
    }

    /// Whether a producer's first known batch in a partition may have any sequence number.
    ///
    /// A shard sees only a part of a spread stream's batches, so a missing row does not prove that the producer was
    /// idle. Its batch may have overtaken the first. Only a recovery lifts the check there.
    fn may_start_anywhere(&self, row: &ProducerRow, stream: &Stream) -> Step<bool> {
        let is_forgotten = if self.rows.is_spread(stream)? {
            row.producer.id <= self.rows.shard_row()?.forgotten
                || row.returned && has_bug!(NewProducerStartsAnywhere)
        } else {
            row.returned
        };
        Ok(is_forgotten || self.is_older_than(row.producer.id, stream)?)
    }

    /// Whether a producer may continue the sequence numbers that it used in a deleted stream with the same name.
    fn is_older_than(&self, id: i64, stream: &Stream) -> Step<bool> {
        if self.rows.shard() > 0 {
            return Ok(self.rows.get(&key::spread(stream.id))?.is_some_and(|row| id < row.continues_below));
        }
        Ok(self.number_of(id) < self.rows.get(&key::deleted(&stream.name))?.unwrap_or(0).min(stream.id))
    }

    /// The number from which shard 0 made a producer's ID.
    fn number_of(&self, id: i64) -> u64 {
        (id as u64).saturating_sub(self.head.producer_base)
    }

    fn save_sender(&mut self, sender: Option<Sender>) {
        if let Some(Sender { mut row, is_unsaved: true, .. }) = sender {
            self.save_producer(&mut row);
        }
    }

    fn produce_batch(
        &mut self,
        at: &Partition,
        batch: Bytes,
        joins: bool,
        last: &mut Option<Sender>,
    ) -> Step<BatchPosition> {
        let (stream, mut log) = self.rows.partition(at)?;
        check_size(batch.len(), stream.contract.message_bytes_max().min(self.rules.limits().batch_bytes))?;
        let header = header_of(&batch)?;
        if header.is_control() {
            return Err(Refusal::Invalid("a producer cannot send a control batch".to_owned()).into());
        }
        if header.is_transactional() {
            self.check_spread(&stream, "a transaction")?;
        }
        let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
        if producer.id < 0 && !header.is_transactional() {
            self.rows.check_queue_room(&stream, at.partition)?;
            return self.append_batch(&stream.contract, &mut log, batch.into());
        }
        let Sender { row, is_registered, is_unsaved, guest } = self.sender_of_batch(producer.id, last)?;
        let is_host = self.rows.shard() > 0;
        if is_host && header.is_transactional() {
            if guest.is_none() {
                *guest = self.rows.get(&key::guest(producer.id))?;
            }
            require(
                guest.as_ref().is_none_or(|guest| producer.epoch >= guest.epoch),
                Refusal::ProducerFenced,
            )?;
        } else if is_host {
            require(!log.has_open(producer.id), Refusal::TransactionState)?;
        } else if row.transactional_id.is_some() {
            row.check(producer)?;
            require(header.is_transactional() || row.open.is_none(), Refusal::TransactionState)?;
        } else {
            let may_exist = self.number_of(producer.id) <= self.head.last_id;
            require(may_exist && !header.is_transactional(), Refusal::UnknownProducer)?;
        }

        // Sequence numbers wrap to 0 after the highest i32.
        let first = header.base_sequence;
        let next = first.wrapping_add_unsigned(header.last_offset_delta).wrapping_add(1) & i32::MAX;
        let key = key::sequence(producer.id, log.place);
        let known = self.rows.get(&key)?;
        let last_offset = known.as_ref().and_then(|sequence| Some(sequence.recent.last()?.offset));
        let (mut recent, expected) = match known {
            Some(sequence) if sequence.epoch > producer.epoch => return Err(Refusal::ProducerFenced.into()),
            Some(Sequence { epoch, recent }) if epoch == producer.epoch => {
                let expected = recent.last().map_or(0, |last| last.next);
                (recent, expected)
            }
            None if self.may_start_anywhere(row, &stream)? => (Vec::new(), first),
            _ => (Vec::new(), 0),
        };
        if let Some(&ProducedBatch { offset, append_ms, .. }) =
            recent.iter().find(|sent| (sent.first, sent.next) == (first, next))
            && !has_bug!(DuplicateIsAGap)
        {
            types::mark!("batch_repeated");
            return Ok(BatchPosition { offset, start: log.start, append_ms, duplicate: true });
        }
        if first != expected {
            // Clients treat a refusal as fatal, so the producer may continue after batches that a recovery has lost.
            let may_skip = match last_offset.filter(|_| is_ahead(first, expected)) {
                Some(offset) => self.rows.precedes_recovery(log.place, offset)?,
                None => false,
            };
            require(may_skip, Refusal::OutOfOrder { expected })?;
        }
        self.rows.check_queue_room(&stream, at.partition)?;

        if is_host && header.is_transactional() {
            let is_admitted = guest.as_ref().is_some_and(|guest| guest.admits(producer, log.place));
            require(is_admitted || has_bug!(BatchWithoutJoin), Refusal::TransactionState)?;
            log.begin_transaction(producer.id, self.rules)?;
        }
        if !is_host && header.is_transactional() {
            *is_unsaved |= self.write_in_transaction(row, &mut log, joins)?;
        } else if !*is_registered {
            self.register(row)?;
            *is_registered = true;
        } else if self.head.clock_ms >= row.used_ms + USE_NOTED_MS {
            self.save_producer(row);
        }
        let produced = self.append_batch(&stream.contract, &mut log, batch.into())?;
        if recent.len() == RECENT_BATCHES {
            recent.remove(0);
        }
        recent.push(ProducedBatch { first, next, offset: produced.offset, append_ms: produced.append_ms });
        self.rows.put(key, &Sequence { epoch: producer.epoch, recent });
        Ok(produced)
    }

    pub(super) fn expire_producer(&mut self, id: i64) -> Step {
        if let Some(row) = self.rows.get(&key::producer(id))? {
            let idle_ms = if row.transactional_id.is_some() {
                TRANSACTIONAL_IDLE_MS
            } else if self.rows.shard_row()?.shards > 1 {
                SHARDED_PRODUCER_IDLE_MS
            } else {
                PRODUCER_IDLE_MS
            };
            let left_ms = (row.used_ms + USE_NOTED_MS + idle_ms).saturating_sub(self.head.clock_ms);
            if left_ms > 0 || row.open.is_some() || self.rows.has_open_guest(id)? {
                self.arm(left_ms.max(USE_NOTED_MS), Timer::Producer(id));
                return Ok(());
            }
        }
        self.forget_producer(id)
    }

    /// Makes room for a new producer, under the rules that limit their number.
    fn evict_producer(&mut self, new_id: i64) -> Step {
        let is_idle = |row: &ProducerRow| {
            row.open.is_none() && self.head.clock_ms >= row.used_ms + USE_NOTED_MS + PRODUCER_EVICTED_MS
        };
        // Search the oldest producers first. They may all be in use, so a second search starts at a pseudo-random ID.
        let (lowest, used) = match self.rows.first(key::producer(0).onwards(0))? {
            Some(first) if self.rows.shard() > 0 => {
                (first.producer.id as u64, new_id.abs_diff(first.producer.id))
            }
            _ => (self.head.producer_base + self.ids_from, self.head.last_id - self.ids_from),
        };
        let anywhere = lowest + self.head.clock_ms.wrapping_mul(0x9e37_79b9_7f4a_7c15) % used.max(1);
        let (is_sharded, mut idle) = (self.rows.shard_row()?.shards > 1, Vec::new());
        for from in [0, anywhere as i64] {
            let rows = self.rows.take(key::producer(from).onwards(0), EXAMINED_MAX)?;
            for (_, row) in rows {
                if is_idle(&row) && !self.rows.has_open_guest(row.producer.id)? {
                    idle.push((row.used_ms, row.producer.id));
                }
            }
            if !is_sharded && !idle.is_empty() {
                break;
            }
        }
        // A spread stream refuses a forgotten producer, so the longest idle time decides there.
        let evicted = if is_sharded { idle.iter().min() } else { idle.first() };
        evicted.map_or(Ok(()), |&(_, id)| self.forget_producer(id))
    }

    pub(super) fn forget_producer(&mut self, id: i64) -> Step {
        if let Some(row) = self.rows.get(&key::producer(id))? {
            self.head.producers -= 1;
            self.rows.delete(key::producer(id));
            if let Some(name) = &row.transactional_id {
                self.rows.delete(key::transactional(name));
            }
        }
        // The sequence numbers are deleted in this entry, not later, since the producer may return in the next entry.
        let sequences = self.rows.take(key::sequence(id, (0, 0)).onwards(1), usize::MAX)?;
        sequences.into_iter().for_each(|(key, _)| self.rows.delete(key));
        Ok(())
    }
}
