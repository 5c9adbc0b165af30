//! The restore of producers and consumer groups. Their idle times begin anew, so that their clients can return.
//!
//! A producer or a group that the keyspace already has stays, since it may have fenced the one in the backup. It gets
//! the backup's sequence numbers or offsets in the restored streams.

use backup::stream_records::{
    GroupRecord, OffsetRecord, ProducerEpoch, ProducerRecord, RecentBatch, SequenceRecord, UsedStream,
};

use super::check;
use crate::{
    CommittedOffset, GroupSummary, Producer, Refusal, RuleSet,
    limits::{METADATA_BYTES_MAX, NAME_BYTES_MAX},
    machine::{
        Machine, Step,
        claims::DELIVERY_RANGES_MAX,
        recovery::emptied_membership,
        schema::{ProducedBatch, ProducerRow, Progress, RECENT_BATCHES, Sequence, key},
    },
};

/// Highest restored generation of a Kafka group. It leaves room for further rebalances.
const GENERATION_MAX: i32 = 1 << 30;

fn producer_of(ProducerEpoch { id, epoch }: ProducerEpoch) -> Step<Producer> {
    Ok(Producer { id, epoch: i16::try_from(epoch).map_err(Refusal::inconsistent)? })
}

fn check_name(name: &str) -> Step {
    check((1..=NAME_BYTES_MAX).contains(&name.len()), "a name is empty or too long")
}

impl Machine<'_> {
    pub(super) fn restore_producer(&mut self, record: ProducerRecord) -> Step {
        let producer = producer_of(ProducerEpoch { id: record.id, epoch: record.epoch })?;
        let id_max = self.head.producer_base + self.head.last_id;
        check(
            u64::try_from(producer.id).is_ok_and(|id| id <= id_max || self.rows.shard() > 0)
                && (0..i16::MAX).contains(&producer.epoch),
            "a producer's ID or epoch is out of range",
        )?;
        check(
            record.timeout_ms <= self.rules.limits().transaction_ms,
            "a transaction's timeout is too long",
        )?;
        let mut exists = self.rows.get(&key::producer(producer.id))?.is_some();
        match &record.transactional_id {
            Some(name) => {
                check_name(name)?;
                exists |= self.rows.get(&key::transactional(name))?.is_some();
            }
            None => check(!record.is_open, "a transaction has no transactional ID")?,
        }
        if !exists {
            if let Some(name) = &record.transactional_id {
                self.rows.put(key::transactional(name), &producer.id);
            }
            let mut row = ProducerRow {
                producer,
                transactional_id: record.transactional_id,
                timeout_ms: record.timeout_ms,
                ended: record.ended_by.map(producer_of).transpose()?.map(|by| (by, record.has_committed)),
                previous: record.previous.map(producer_of).transpose()?,
                timed_out: record.has_timed_out,
                ..ProducerRow::new(producer.id, record.has_returned)
            };
            self.register(&mut row)?;
            // The markers follow when the restore ends. The new epoch keeps the producer from committing.
            if record.is_open {
                self.fence_after_timeout(&mut row);
            }
        }
        if self.rows.get(&key::producer(producer.id))?.is_none() {
            return Ok(());
        }
        record.sequences.into_iter().try_for_each(|sequence| self.restore_sequence(producer.id, sequence))
    }

    fn restore_sequence(&mut self, producer: i64, record: SequenceRecord) -> Step {
        let (_, log) = self.rows.hidden_log(&record.stream, record.partition)?;
        check(
            record.recent.len() <= RECENT_BATCHES && record.recent.iter().all(|batch| batch.offset < log.end),
            "a producer's last batches are too many, or outside their partition",
        )?;
        let batch =
            |RecentBatch { first, next, offset, append_ms }| ProducedBatch { first, next, offset, append_ms };
        let sequence = Sequence {
            epoch: i16::try_from(record.epoch).map_err(Refusal::inconsistent)?,
            recent: record.recent.into_iter().map(batch).collect(),
        };
        self.rows.put(key::sequence(producer, log.place), &sequence);
        Ok(())
    }

    pub(super) fn restore_group(&mut self, record: GroupRecord) -> Step {
        let GroupRecord { name, kind, protocol_type, generation, streams, settings } = record;
        check_name(&name)?;
        check(kind.len() + protocol_type.len() <= 2 * NAME_BYTES_MAX, "a group's protocol type is too long")?;
        let mut group = self.group_or_new(&name)?;
        if GroupSummary::names_shared(&kind, &protocol_type) {
            self.make_shared(&mut group)?;
            if self.rules >= RuleSet::Sixth {
                // It tells the groups of Kafka's share consumers, which declare nothing.
                group.summary.generation = group.summary.generation.max(generation.min(GENERATION_MAX));
            }
        } else if self.rules < RuleSet::Sixth || !kind.is_empty() || !self.is_declared_in(&name, &streams)? {
            // A declared group has no kind before its first use, and may have got one since the backup.
            group.check_kind(false)?;
        }
        self.configure_group(group.id, settings.into_iter().map(|(name, value)| (name, Some(value))))?;
        for UsedStream { stream, partitions } in streams {
            let id = self.rows.hidden(&stream)?.stream.id;
            if let Err(at) = group.streams.binary_search_by_key(&id, |(id, _)| *id) {
                group.streams.insert(at, (id, partitions));
            }
        }
        if group.summary.kind.is_empty() && !kind.is_empty() {
            let generation = generation.clamp(0, GENERATION_MAX);
            group.summary = GroupSummary { kind, protocol_type, generation, members: 0 };
            self.rows.put(key::membership(group.id), &emptied_membership(generation));
        }
        self.save_group(&mut group);
        Ok(())
    }

    fn is_declared_in(&self, group: &str, streams: &[UsedStream]) -> Step<bool> {
        for used in streams {
            if self.rows.hidden(&used.stream)?.stream.contract.names_group(group) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn restore_offset(&mut self, record: OffsetRecord) -> Step {
        let OffsetRecord { group: name, stream, partition, next, metadata, claimed_until, .. } = record;
        check_name(&name)?;
        let (hidden, log) = self.rows.hidden_log(&stream, partition)?;
        let last = self.last_group.take().filter(|last| last.name == name);
        let group = last.map_or_else(|| self.rows.group(&name), Ok)?;
        let has_used = group.streams.binary_search_by_key(&hidden.stream.id, |(id, _)| *id).is_ok();
        check(has_used, "a group has an offset in a stream that it has not used")?;
        check(metadata.len() <= METADATA_BYTES_MAX, "the metadata of an offset is too long")?;
        let is_free = !hidden.stream.contract.relies_on_offsets(&name);
        let log_end = if self.rows.owns(&hidden.stream, partition)? { log.end } else { u64::MAX };
        check(is_free || next.unwrap_or(0) <= log_end, "an offset is beyond the end of its partition")?;
        let deliveries: Vec<_> = record.deliveries.iter().map(|count| (count.end, count.attempts)).collect();
        check(
            deliveries.len() <= DELIVERY_RANGES_MAX
                && deliveries.is_sorted_by(|one, next| one.0 > next.0)
                && deliveries.iter().map(|(end, _)| *end).chain(claimed_until).all(|end| end <= log_end),
            "a group's deliveries are too many, out of order, or outside their partition",
        )?;
        let lacks_jobs =
            "the offset of a shared group lacks its jobs; use the command line of release 0.7.0 or later";
        if self.rules >= RuleSet::Sixth
            && group.summary.is_shared()
            && record.queue.is_none()
            && next.is_none()
        {
            // The backup has only a read without a commit, from before the group's first worker.
            return Ok(());
        }
        check(group.summary.is_shared() == record.queue.is_some(), lacks_jobs)?;
        let taken = record.queue.as_ref().map_or(0, |queue| queue.next);
        check(
            taken <= log_end.min(super::NUMBER_MAX),
            "a group has taken jobs beyond the end of their partition",
        )?;
        // No member knows the new token, so the records of the claim are delivered again.
        let claim = claimed_until.map(|until| (self.next_id(), until));
        let group = self.last_group.insert(group).id;
        let progress = Progress {
            group,
            place: log.place,
            committed: next.map(|next| CommittedOffset { next, leader_epoch: None, metadata }),
            committed_wall_ms: record.committed_wall_ms,
            claim,
            deliveries,
            ..Progress::default()
        };
        record.queue.map_or(Ok(()), |queue| self.restore_queue(&progress, queue))?;
        self.save_progress(progress);
        Ok(())
    }
}
