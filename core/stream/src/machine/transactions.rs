//! Transactions of Kafka producers. One entry of shard 0 commits all offsets, writes its own markers, and decides those
//! of [other shards](super::guests). A transaction therefore cannot end in only some of its partitions.
//!
//! Guarantee G-STREAM-TXN: readers of committed records get all of a transaction or nothing.

use super::{
    Machine, OffsetLimit, Step, require,
    schema::{AbortedTxn, Log, Place, ProducerRow, Timer, Transaction, key},
    within,
};
use crate::{
    ChangeResult, Commit, Contract, Partition, Producer, Refusal, RuleSet, Transactional, batch,
    limits::PRODUCER_IDLE_MS,
};

/// Most open transactions with an offset of the same group and partition.
const STAGED_MAX: u64 = 64;

impl ProducerRow {
    /// Refuses every producer but the current one.
    pub fn check(&self, producer: Producer) -> Step {
        if producer == self.producer {
            return Ok(());
        }
        require(!self.timed_out || self.previous != Some(producer), Refusal::TimedOut)?;
        require(producer.id == self.producer.id, Refusal::UnknownProducer)?;
        Err(Refusal::ProducerFenced.into())
    }
}

impl Log {
    pub fn has_open(&self, producer: i64) -> bool {
        self.open.iter().any(|(id, _)| *id == producer)
    }

    /// Notes that a producer's transaction has the next batch. Returns whether that is its first batch in the partition.
    pub fn begin_transaction(&mut self, producer: i64, rules: RuleSet) -> Step<bool> {
        if self.has_open(producer) {
            return Ok(false);
        }
        within(
            self.open.len() as u64 + 1,
            rules.limits().open_transactions,
            "open transactions of a partition",
        )?;
        self.open.push((producer, self.end));
        Ok(true)
    }
}

impl Machine<'_> {
    fn transactional(&self, id: &str) -> Step<Option<ProducerRow>> {
        let Some(producer) = self.rows.get(&key::transactional(id))? else { return Ok(None) };
        Ok(self.rows.get(&key::producer(producer))?)
    }

    fn sender(&self, by: &Transactional) -> Step<ProducerRow> {
        Ok(self.transactional(&by.id)?.ok_or(Refusal::UnknownProducer)?)
    }

    /// Refuses a request that may be a delayed copy from an abandoned connection.
    fn check_connection(&self, newest: &mut (u64, u64), by: &Transactional) -> Step {
        let connection = (self.head.term, by.connection);
        require(connection >= *newest, Refusal::StaleConnection)?;
        *newest = connection;
        Ok(())
    }

    pub(super) fn init_transactions(
        &mut self,
        id: String,
        timeout_ms: u64,
        current: Option<Producer>,
    ) -> Step<Producer> {
        let mut row = match self.transactional(&id)? {
            Some(row) if current.is_some() && current == row.previous => row,
            Some(mut row) => {
                require(current.is_none_or(|current| current == row.producer), Refusal::ProducerFenced)?;
                self.finish_transaction(&mut row, false, true)?;
                self.bump(&mut row);
                ProducerRow { previous: current, connection: (0, 0), group_connection: (0, 0), ..row }
            }
            None => {
                let row = self.new_producer()?;
                self.rows.put(key::transactional(&id), &row.producer.id);
                ProducerRow { transactional_id: Some(id), previous: current, ..row }
            }
        };
        (row.timeout_ms, row.ended) = (timeout_ms, None);
        self.save_producer(&mut row);
        Ok(row.producer)
    }

    /// Gives the producer its next epoch, or a new ID when the epochs are used up.
    pub(super) fn bump(&mut self, row: &mut ProducerRow) {
        (row.previous, row.timed_out) = (Some(row.producer), false);
        row.producer.epoch += 1;
        if row.producer.epoch == i16::MAX {
            self.rows.delete(key::producer(row.producer.id));
            row.producer = Producer { id: self.next_producer_id(), epoch: 0 };
            self.arm(PRODUCER_IDLE_MS, Timer::Producer(row.producer.id));
            let id = row.transactional_id.as_ref().expect("only transactional producers get epochs here");
            self.rows.put(key::transactional(id), &row.producer.id);
        }
    }

    fn open<'r>(&mut self, row: &'r mut ProducerRow) -> &'r mut Transaction {
        (row.ended, row.previous) = (None, None);
        row.open.get_or_insert_with(|| Transaction {
            partitions: Vec::new(),
            offsets: Vec::new(),
            timeout: self.arm(row.timeout_ms, Timer::Transaction(row.producer.id)),
        })
    }

    pub(super) fn add_partition(&mut self, row: &mut ProducerRow, place: Place) -> Step {
        let (parts_max, partitions) = (self.rules.limits().transaction_parts, &mut self.open(row).partitions);
        if let Err(at) = partitions.binary_search(&place) {
            within(partitions.len() as u64 + 1, parts_max, "partitions of a transaction")?;
            partitions.insert(at, place);
        }
        Ok(())
    }

    pub(super) fn join(&mut self, by: &Transactional, partitions: &[Partition]) -> Step {
        let mut row = self.sender(by)?;
        row.check(by.producer)?;
        self.check_connection(&mut row.connection, by)?;
        self.open(&mut row);
        for at in partitions {
            let (stream, log) = self.rows.any_partition(at)?;
            self.check_spread(&stream, "a transaction")?;
            self.add_partition(&mut row, log.place)?;
        }
        self.save_producer(&mut row);
        Ok(())
    }

    /// Admits a transactional batch at the end of a log. The caller appends it. Returns whether the caller has to save
    /// the producer.
    pub(super) fn write_in_transaction(
        &mut self,
        row: &mut ProducerRow,
        log: &mut Log,
        joins: bool,
    ) -> Step<bool> {
        if !log.begin_transaction(row.producer.id, self.rules)? {
            return Ok(false);
        }
        let has_joined =
            row.open.as_ref().is_some_and(|open| open.partitions.binary_search(&log.place).is_ok());
        let adds = !has_joined && (joins || !has_bug!(LateBatchBegins));
        if adds {
            require(joins, Refusal::TransactionState)?;
            self.add_partition(row, log.place)?;
        }
        Ok(adds)
    }

    pub(super) fn stage(
        &mut self,
        by: &Transactional,
        group: &str,
        offsets: Vec<Commit>,
        joins: bool,
        limit: OffsetLimit,
    ) -> Step<ChangeResult> {
        let mut row = self.sender(by)?;
        row.check(by.producer)?;
        if !joins {
            self.check_connection(&mut row.group_connection, by)?;
        }
        require(joins || row.open.is_some(), Refusal::TransactionState)?;
        let open = self.open(&mut row);
        let results = self.each(offsets, |machine, Commit { at, offset }| {
            let (stream, log) = machine.rows.committable(group, &at, offset.next, limit)?;
            let mut progress = machine.use_group(group, &stream, log.place)?;
            progress.staged.retain(|(producer, _)| *producer != by.producer.id);
            within(progress.staged.len() as u64 + 1, STAGED_MAX, "open transactions with the same offset")?;
            if let Err(at) = open.offsets.binary_search(&(progress.group, log.place)) {
                within(
                    open.offsets.len() as u64 + 1,
                    machine.rules.limits().transaction_parts,
                    "offsets of a transaction",
                )?;
                open.offsets.insert(at, (progress.group, log.place));
            }
            progress.staged.push((by.producer.id, offset));
            machine.save_progress(progress);
            Ok(())
        })?;
        self.save_producer(&mut row);
        Ok(ChangeResult::Each(results))
    }

    pub(super) fn end(&mut self, by: &Transactional, commit: bool, bumps: bool) -> Step<Producer> {
        let row = self.transactional(&by.id)?;
        if row.as_ref().is_none_or(|row| row.producer.id != by.producer.id)
            && let Some(producer) = self.ended_before_recovery(by, commit)?
        {
            return Ok(producer);
        }
        let mut row = row.ok_or(Refusal::UnknownProducer)?;
        let is_aborted = bumps && !commit && row.timed_out && row.previous == Some(by.producer);
        if row.ended == Some((by.producer, commit)) || is_aborted {
            types::mark!("transaction_end_repeated");
            return Ok(row.producer);
        }
        row.check(by.producer)?;
        if !bumps && !has_bug!(LateEndEndsNext) {
            self.check_connection(&mut row.connection, by)?;
        }
        // A client of version 2 aborts without knowing whether a batch has opened the transaction.
        require(row.open.is_some() || bumps && !commit, Refusal::TransactionState)?;
        self.finish_transaction(&mut row, commit, bumps)?;
        if bumps {
            self.bump(&mut row);
        }
        row.ended = Some((by.producer, commit));
        self.save_producer(&mut row);
        Ok(row.producer)
    }

    /// The response to the same end, if it took effect before a recovery took the producer's transactional ID.
    fn ended_before_recovery(&self, by: &Transactional, commit: bool) -> Step<Option<Producer>> {
        let row = self.rows.get(&key::producer(by.producer.id))?;
        let row =
            row.filter(|row| row.transactional_id.is_none() && row.ended == Some((by.producer, commit)));
        // An end that has raised no epoch looks like the end of any lost transaction that followed it. A client takes
        // only a fatal error for an unknown outcome.
        require(
            !commit || row.as_ref().is_none_or(|row| row.producer != by.producer),
            Refusal::ProducerFenced,
        )?;
        Ok(row.map(|row| row.producer))
    }

    pub(super) fn time_out(&mut self, producer: i64) -> Step {
        let Some(mut row) = self.rows.get(&key::producer(producer))? else { return Ok(()) };
        types::mark!("transaction_timed_out");
        self.finish_transaction(&mut row, false, true)?;
        self.fence_after_timeout(&mut row);
        Ok(())
    }

    /// Saves a producer whose transaction was aborted without its request.
    pub(super) fn fence_after_timeout(&mut self, row: &mut ProducerRow) {
        self.bump(row);
        row.timed_out = true;
        self.save_producer(row);
    }

    /// Ends a producer's open transaction in a partition, if it has records there.
    pub(super) fn write_marker(
        &mut self,
        contract: &Contract,
        log: &mut Log,
        producer: Producer,
        commit: bool,
    ) -> Step {
        let Some((_, first)) = log.open.extract_if(.., |(id, _)| *id == producer.id).next() else {
            return Ok(());
        };
        let marker = self.append_batch(contract, log, batch::marker(producer, commit, self.wall_ms))?.offset;
        if !commit {
            let aborted = AbortedTxn { producer: producer.id, first, stable: log.stable() };
            self.rows.put(key::aborted(log.place, marker), &aborted);
        }
        Ok(())
    }

    /// Ends a producer's open transaction in those partitions that this shard has.
    pub(super) fn write_markers(&mut self, partitions: &[Place], producer: Producer, commit: bool) -> Step {
        for &place in partitions {
            let Some(stream) = self.rows.stream_by_id(place.0)? else { continue };
            let mut log = self.rows.log(place)?;
            self.write_marker(&stream.contract, &mut log, producer, commit)?;
        }
        Ok(())
    }

    /// Ends the open transaction, if there is one. Its streams and groups may have been deleted. `fences`: the caller
    /// also ends the producer's epoch.
    pub(super) fn finish_transaction(&mut self, row: &mut ProducerRow, commit: bool, fences: bool) -> Step {
        let Some(open) = row.open.take() else { return Ok(()) };
        let producer = row.producer.id;
        self.cancel(Some(open.timeout));
        self.write_markers(&open.partitions, row.producer, commit)?;
        self.dismiss_guests(row.producer, &open, commit, fences)?;
        types::planted!(let commit = commit || has_bug!(StagedOffsetWins));
        for (group, place) in open.offsets {
            let Some(mut progress) = self.rows.get(&key::progress(group, place))? else { continue };
            let staged = progress.staged.extract_if(.., |(id, _)| *id == producer).next();
            if let (true, Some((_, offset)), Some(stream)) =
                (commit, staged, self.rows.stream_by_id(place.0)?)
            {
                self.set_offset(&stream, &mut progress, offset)?;
            }
            self.save_progress(progress);
        }
        Ok(())
    }
}
