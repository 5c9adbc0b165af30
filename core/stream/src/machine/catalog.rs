//! The list of streams.

use super::{
    Machine, Step, require,
    rows::Rows,
    schema::{Log, Place, Timer, key},
    within,
};
use crate::{ChangeResult, Contract, Partition, Refusal, RuleSet, Stream, TopicDefaults};

/// Partitions, segments, queues of jobs, and delayed records, of a deleted stream that one timer removes.
const DISMANTLED_PER_STEP: usize = 256;
/// Streams along which a change of `dead_letter` searches for a circle. It bounds the time of the entry.
const LETTER_HOPS_MAX: usize = 256;

impl Rows<'_> {
    pub fn stream(&self, name: &str) -> Step<Stream> {
        if let Some(stream) = self.get(&key::stream(name))? {
            return Ok(stream);
        }
        require(self.shard() == 0, Refusal::OtherShard)?;
        self.check_not_hidden(name)?;
        Err(Refusal::NoStream(name.to_owned()).into())
    }

    fn check_not_hidden(&self, name: &str) -> Step {
        require(self.get(&key::hidden(name))?.is_none(), Refusal::Restoring(name.to_owned()))
    }

    /// Refuses a `dead_letter` whose own letters lead back to the stream, where a rejected job would multiply.
    fn check_letters_end(&self, name: &str, mut target: Option<String>) -> Step {
        for _ in 0..LETTER_HOPS_MAX {
            let Some(other) = target.filter(|other| other != name) else { break };
            target = self.get(&key::stream(&other))?.and_then(|stream| stream.contract.dead_letter);
            if target.as_deref() == Some(name) {
                let message =
                    format!("dead_letter would form a circle, since the letters of {other:?} go to {name:?}");
                return Err(Refusal::Invalid(message).into());
            }
        }
        Ok(())
    }

    /// `None` if the stream was deleted, or is hidden.
    pub fn stream_by_id(&self, id: u64) -> Step<Option<Stream>> {
        let Some(name) = self.get(&key::stream_name(id))? else { return Ok(None) };
        Ok(self.get(&key::stream(&name))?)
    }

    pub fn log(&self, place: Place) -> Step<Log> {
        Ok(self.get(&key::log(place))?.unwrap_or(Log { place, ..Log::default() }))
    }

    /// A partition of this shard.
    pub fn partition(&self, at: &Partition) -> Step<(Stream, Log)> {
        let stream = self.stream(&at.stream)?;
        let log = self.log(self.own_place(&stream, at.partition)?)?;
        Ok((stream, log))
    }
}

pub(super) fn place_of(stream: &Stream, partition: u32) -> Step<Place> {
    let partitions = stream.contract.partitions;
    require(partition < partitions, Refusal::NoPartition { partition, partitions })?;
    Ok((stream.id, partition))
}

impl Machine<'_> {
    pub(super) fn create(&mut self, name: String, mut contract: Contract) -> Step<ChangeResult> {
        require(self.rows.get(&key::stream(&name))?.is_none(), Refusal::Exists(name.clone()))?;
        self.rows.check_not_hidden(&name)?;
        self.check_name_is_free(&name)?;
        self.rows.settle_spread(&mut contract, None)?;
        self.begin_declarations()?;
        self.head.streams += 1;
        within(self.head.streams, self.rules.limits().streams, "streams of a keyspace")?;
        let id = self.next_stream_id(&name)?;
        self.rows.put(key::stream_name(id), &name);
        self.record(Stream { name, id, version: 1, contract }, 0)
    }

    pub(super) fn alter(
        &mut self,
        name: &str,
        expected: (u64, u64),
        mut contract: Contract,
    ) -> Step<ChangeResult> {
        let old = self.rows.stream(name)?;
        require((old.id, old.version) == expected, Refusal::OtherVersion(old.version))?;
        let partitions = old.contract.partitions;
        let shrinks =
            Refusal::Invalid(format!("the stream has {partitions} partitions, and their number only grows"));
        require(contract.partitions >= partitions, shrinks)?;
        if self.rules >= RuleSet::Sixth && contract.dead_letter != old.contract.dead_letter {
            self.rows.check_letters_end(name, contract.dead_letter.clone())?;
        }
        self.check_keeps_jobs(&old.contract, &contract)?;
        self.rows.settle_spread(&mut contract, Some(&old))?;
        let is_spread = self.rows.is_spread(&old)?;
        if !is_spread || self.rules >= RuleSet::Third {
            self.rows.check_reliance(&old, &contract)?;
        }
        if is_spread && contract.partitions > partitions {
            self.end_route(&old)?;
        }
        self.replace_contract(old, contract)
    }

    pub(super) fn replace_contract(&mut self, old: Stream, mut contract: Contract) -> Step<ChangeResult> {
        if self.rules >= RuleSet::Sixth {
            contract.follow(&old.contract);
            contract.validate_hints()?;
        }
        self.review_partitions(old.id)?;
        let partitions = old.contract.partitions;
        let stream = Stream { version: old.version + 1, contract, ..old };
        self.review_elsewhere(&stream)?;
        self.record(stream, partitions)
    }

    /// Schedules a review of a stream's partitions under its new contract.
    pub(super) fn review_partitions(&mut self, id: u64) -> Step {
        for (_, mut log) in self.rows.take(key::log((id, 0)).onwards(1), usize::MAX)? {
            self.review_in(&mut log, 0);
            self.save_log(&log);
        }
        Ok(())
    }

    fn record(&mut self, stream: Stream, partitions_before: u32) -> Step<ChangeResult> {
        if let Some(setting) = stream.contract.setting_of_one_shard() {
            self.check_spread(&stream, setting)?;
        }
        if let Some(name) = &stream.contract.dead_letter {
            require(
                *name != stream.name,
                Refusal::Invalid("dead_letter must name another stream".to_owned()),
            )?;
            let missing = format!("dead_letter must name a stream of the keyspace; create {name:?} first");
            let target = self.rows.get(&key::stream(name))?.ok_or(Refusal::Invalid(missing))?;
            self.check_spread(&target, "dead_letter")?;
        }
        self.head.partitions += u64::from(stream.contract.partitions - partitions_before);
        within(self.head.partitions, self.rules.limits().partitions, "partitions of a keyspace")?;
        self.count_change(&stream)?;
        self.journal(&stream);
        self.rows.put(key::stream(&stream.name), &stream);
        if self.rules >= RuleSet::Sixth {
            self.enrol_groups(&stream)?;
        }
        Ok(ChangeResult::Stream(Box::new(stream)))
    }

    pub(super) fn delete(&mut self, name: &str, version: Option<u64>) -> Step {
        if let Some(hidden) = self.rows.get(&key::hidden(name))? {
            return self.remove_hidden(&hidden.stream);
        }
        let stream = self.rows.stream(name)?;
        require(
            version.is_none_or(|version| version == stream.version),
            Refusal::OtherVersion(stream.version),
        )?;
        let needs_it = |other: &Stream| other.contract.dead_letter.as_deref() == Some(name);
        // Only shard 0 decides. A copy may bring the deletion before the change that allowed it.
        if self.rows.shard() == 0
            && let Some(Stream { name: other, .. }) = self.rows.find(key::stream("").onwards(0), needs_it)?
        {
            let message =
                format!("the stream takes the dead letters of {other:?}; alter or delete that stream first");
            return Err(Refusal::Invalid(message).into());
        }
        self.remove_stream(&stream)?;
        self.journal(&stream);
        self.note_last_shard(&stream)
    }

    pub(super) fn set_defaults(&mut self, old: &TopicDefaults, new: &TopicDefaults) -> Step {
        require(self.rows.get(&key::defaults())?.unwrap_or_default() == *old, Refusal::Taken)?;
        if new.is_empty() {
            self.rows.delete(key::defaults());
        } else {
            self.rows.put(key::defaults(), new);
        }
        Ok(())
    }

    pub(super) fn remove_stream(&mut self, stream: &Stream) -> Step {
        self.rows.delete(key::stream(&stream.name));
        self.rows.delete(key::stream_name(stream.id));
        self.head.streams -= 1;
        self.head.partitions -= u64::from(stream.contract.partitions);
        self.end_route(stream)?;
        self.count_change(stream)?;
        if self.rows.is_spread(stream)? {
            self.rows.delete(key::spread(stream.id));
            self.purge(key::end((stream.id, 0)).onwards(1))?;
            self.purge(key::consumed((stream.id, 0)).onwards(1))?;
            self.purge(key::start((stream.id, 0)).onwards(1))?;
        }
        let deleted_at = self.next_id();
        self.rows.put(key::deleted(&stream.name), &deleted_at);
        self.touched.extend((0..stream.contract.partitions).map(|partition| (stream.id, partition)));
        self.remove_partitions(stream.id)
    }

    /// Begins to remove the partitions of a stream that no longer exists.
    pub(super) fn remove_partitions(&mut self, id: u64) -> Step {
        self.purge(key::aborted((id, 0), 0).onwards(1))?;
        self.purge(key::epoch((id, 0), 0).onwards(1))?;
        self.purge(key::gap((id, 0), 0).onwards(1))?;
        self.purge(key::full((id, 0)).onwards(1))?;
        self.dismantle(id)
    }

    pub(super) fn dismantle(&mut self, id: u64) -> Step {
        let logs = self.rows.take(key::log((id, 0)).onwards(1), DISMANTLED_PER_STEP)?;
        let segments = self.rows.take(key::segment((id, 0), 0).onwards(1), DISMANTLED_PER_STEP)?;
        let queues = self.rows.take(key::queue(0, (id, 0)).onwards(1), DISMANTLED_PER_STEP)?;
        let has_delayed = self.dismantle_delayed(id, DISMANTLED_PER_STEP)?;
        if has_delayed || logs.len().max(segments.len()).max(queues.len()) == DISMANTLED_PER_STEP {
            self.arm(0, Timer::Dismantle(id));
        }
        for (key, log) in logs {
            self.rows.delete(key);
            self.cancel(log.review);
            log.active.iter().chain(&log.rewrite).for_each(|segment| self.purge_file(segment.file));
        }
        for (key, segment) in segments {
            self.rows.delete(key);
            self.purge_file(segment.file);
        }
        queues.iter().try_for_each(|(_, queue)| self.remove_queue(queue))
    }
}
