//! A shard's knowledge of the other shards: which partitions are its own, and which changes the others still lack.

use super::{
    Machine, Step,
    catalog::place_of,
    require,
    rows::Rows,
    schema::{Log, Place, ShardRow, key},
    within,
};
use crate::{
    Backlog, Contract, EarlierRoute, NameState, Partition, Refusal, RuleSet, SPREAD, Stream,
    limits::UNCOPIED_MAX,
};

/// Time for which earlier routes matter, in milliseconds: the longest `idempotency_ttl_s`.
const ROUTES_KEPT_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Most earlier routes of a name. Beyond it, every shard counts as a route.
const EARLIER_ROUTES_MAX: usize = 64;
/// Most deleted streams with the same hash of their names whose shards are remembered.
const LAST_SHARDS_MAX: usize = 8;

impl Rows<'_> {
    pub fn shard_row(&self) -> Step<ShardRow> {
        Ok(self.get(&key::shard())?.unwrap_or(ShardRow::new(1)))
    }

    pub fn is_spread(&self, stream: &Stream) -> Step<bool> {
        Ok(stream.contract.spread().is_some() && stream.is_spread(self.shard_row()?.shards))
    }

    /// Whether this shard has a partition's records.
    pub fn owns(&self, stream: &Stream, partition: u32) -> Step<bool> {
        Ok(stream.contract.spread().is_none()
            || stream.shard_of(partition, self.shard_row()?.shards) == self.shard())
    }

    /// A partition of this shard. Only shard 0 knows that a partition does not exist.
    pub fn own_place(&self, stream: &Stream, partition: u32) -> Step<Place> {
        require(self.shard() == 0 || partition < stream.contract.partitions, Refusal::OtherShard)?;
        let place = place_of(stream, partition)?;
        require(self.owns(stream, partition)?, Refusal::OtherShard)?;
        Ok(place)
    }

    /// A partition of any shard, for the progress of groups.
    pub fn any_partition(&self, at: &Partition) -> Step<(Stream, Log)> {
        let stream = self.stream(&at.stream)?;
        let log = self.known_log(&stream, place_of(&stream, at.partition)?)?;
        Ok((stream, log))
    }

    /// The log of a partition. That of another shard appears empty, at its last known start.
    pub fn known_log(&self, stream: &Stream, place: Place) -> Step<Log> {
        if self.owns(stream, place.1)? {
            return self.log(place);
        }
        let start = self.get(&key::start(place))?.unwrap_or_default().offset;
        Ok(Log { place, start, end: start, ..Log::default() })
    }

    /// A stream, if it has the ID and the number of partitions by which the sender chose this shard. Two zeros stand for
    /// no stream.
    pub fn routed(&self, name: &str, expected: (u64, u32)) -> Step<Option<Stream>> {
        let stream = self.get(&key::stream(name))?;
        let found = stream.as_ref().map_or((0, 0), |stream| (stream.id, stream.contract.partitions));
        require(found == expected, Refusal::OtherShard).map(|()| stream)
    }

    /// Gives a contract its setting `spread`, if the keyspace has several shards. `old` is the stream that is altered.
    pub fn settle_spread(&self, contract: &mut Contract, old: Option<&Stream>) -> Step {
        let shards = self.shard_row()?.shards;
        if shards == 1 {
            return Ok(());
        }
        let is_valid = contract.spread().is_some() || !contract.hints.contains_key(SPREAD);
        require(is_valid, Refusal::Invalid(format!("{SPREAD} must be true or false")))?;
        let before = old.map(|old| old.is_spread(shards));
        let is_spread = contract.spread().or(before).unwrap_or(true);
        let fixed = format!("spread ({SPREAD}) is fixed when a stream is created; create another stream");
        require(before.is_none_or(|before| before == is_spread), Refusal::Invalid(fixed))?;
        contract.set_spread(is_spread);
        Ok(contract.validate_hints()?)
    }

    pub fn name_state(&self, name: &str) -> Step<NameState> {
        let shards = self.shard_row()?.shards;
        let route = self.get(&key::stream(name))?.map(|stream| stream.route(shards));
        let mut row = self.get(&key::routes(name))?.unwrap_or_default();
        // A backup has no routes, so any shard may have the key of an append from before the restore.
        // A reshard gives all keys to every shard, so a retry finds its key without a search.
        if shards > 1
            && let Some(restore) = self.get(&key::restore())?
            && self.clock_ms()? - restore.clock_ms <= ROUTES_KEPT_MS
            && self.get(&key::reshard())? != Some(restore.id)
        {
            row.earlier = (0..shards).map(EarlierRoute::Shard).collect();
            row.settled_at_ms = row.settled_at_ms.max(restore.clock_ms);
        }
        Ok(NameState {
            route,
            settled_ms: if row.unconfirmed.is_some() { 0 } else { self.clock_ms()? - row.settled_at_ms },
            earlier: row.earlier.into_iter().collect(),
            is_copied: self.get(&key::uncopied(name))?.is_none(),
        })
    }

    pub fn backlog(&self, log: &Log, offset: u64) -> Step<Backlog> {
        let from = offset.max(log.start);
        let oldest_ms = if from < log.records_end { self.appended_ms(log, from)? } else { None };
        Ok(Backlog { bounds: log.bounds(), lag: self.lag(log, from)?, oldest_ms })
    }

    pub fn backlogs(&self, offsets: &[(Place, u64)]) -> Step<Vec<Backlog>> {
        let backlog = |&(place, offset): &(Place, u64)| {
            require(self.get(&key::stream_name(place.0))?.is_some(), Refusal::OtherShard)?;
            self.backlog(&self.log(place)?, offset)
        };
        offsets.iter().map(backlog).collect()
    }
}

impl Machine<'_> {
    /// Refuses a use of a spread stream under the rules that had no transactions across shards.
    pub(super) fn check_spread(&self, stream: &Stream, what: &str) -> Step {
        if self.rules < RuleSet::Third && self.rows.is_spread(stream)? {
            return Err(Refusal::spread(&stream.name, what).into());
        }
        Ok(())
    }

    /// Refuses a new stream while another shard may still accept records for a deleted stream of its name.
    pub(super) fn check_name_is_free(&self, name: &str) -> Step {
        require(self.rows.get(&key::uncopied(name))?.is_none(), Refusal::OtherShard)?;
        within(
            self.rows.shard_row()?.uncopied + 1,
            UNCOPIED_MAX,
            "changed streams that a shard has not received",
        )
    }

    /// The ID of a new stream. It selects the shards of the last stream of that name: a leader epoch is a shard's term,
    /// and Kafka's clients ignore a leader whose epoch is below one that they have seen for the name and the partition.
    pub(super) fn next_stream_id(&mut self, name: &str) -> Step<u64> {
        let (id, shards) = (self.next_id(), self.rows.shard_row()?.shards);
        let deleted = self.rows.get(&key::last_shards(name))?.unwrap_or_default();
        if let Some((_, shard)) = deleted.iter().find(|(other, _)| other == name) {
            self.head.last_id = id.next_multiple_of(shards.into()) + u64::from(*shard);
        }
        Ok(self.head.last_id)
    }

    pub(super) fn note_last_shard(&mut self, stream: &Stream) -> Step {
        if self.rules >= RuleSet::Third && self.rows.shard() == 0 && self.rows.is_spread(stream)? {
            let key = key::last_shards(&stream.name);
            let mut deleted = self.rows.get(&key)?.unwrap_or_default();
            deleted.retain(|(other, _)| *other != stream.name);
            deleted.insert(0, (stream.name.clone(), stream.shard_of(0, self.rows.shard_row()?.shards)));
            deleted.truncate(LAST_SHARDS_MAX);
            self.rows.put(key, &deleted);
        }
        Ok(())
    }

    /// Counts a change of the list of streams. If the stream is spread, the other shards lack the change.
    pub(super) fn count_change(&mut self, stream: &Stream) -> Step {
        self.head.version += 1;
        if self.rows.shard() > 0 || !self.rows.is_spread(stream)? {
            return Ok(());
        }
        let mut row = ShardRow { version: self.head.version, ..self.rows.shard_row()? };
        row.uncopied += u64::from(self.rows.get(&key::uncopied(&stream.name))?.is_none());
        self.rows.put(key::uncopied(&stream.name), &(stream.name.clone(), row.version));
        self.rows.put(key::shard(), &row);
        Ok(())
    }

    /// Notes the route of a stream that the next change of the list deletes, or gives more partitions.
    pub(super) fn end_route(&mut self, old: &Stream) -> Step {
        let shards = self.rows.shard_row()?.shards;
        if shards == 1 || self.rows.shard() > 0 {
            return Ok(());
        }
        let route = match old.is_spread(shards) {
            true => EarlierRoute::Spread(old.shard_of(0, shards), old.contract.partitions),
            false => EarlierRoute::Shard(0),
        };
        self.note_route(&old.name, route)
    }

    pub(super) fn note_route(&mut self, name: &str, route: EarlierRoute) -> Step {
        let shards = self.rows.shard_row()?.shards;
        let mut row = self.rows.get(&key::routes(name))?.unwrap_or_default();
        if row.unconfirmed.is_none() && self.head.clock_ms - row.settled_at_ms > ROUTES_KEPT_MS {
            row.earlier.clear();
        }
        row.earlier.insert(route);
        if let EarlierRoute::Spread(..) = route {
            row.unconfirmed = Some(self.head.version + 1);
        }
        if row.earlier.len() > EARLIER_ROUTES_MAX {
            row.earlier = (0..shards).map(EarlierRoute::Shard).collect();
        }
        row.settled_at_ms = self.head.clock_ms;
        self.rows.put(key::routes(name), &row);
        Ok(())
    }

    /// Notes that all shards have the list of streams up to a version.
    pub(super) fn confirm_copies(&mut self, version: u64) -> Step {
        let mut shard = self.rows.shard_row()?;
        for (uncopied, (name, changed)) in self.rows.take(key::uncopied("").onwards(0), usize::MAX)? {
            if changed > version {
                continue;
            }
            self.rows.delete(uncopied);
            shard.uncopied -= 1;
            self.rows.put(key::shard(), &shard);
            if let Some(mut row) = self.rows.get(&key::routes(&name))?
                && row.unconfirmed.is_some_and(|ended| ended <= version)
            {
                (row.unconfirmed, row.settled_at_ms) = (None, self.head.clock_ms);
                self.rows.put(key::routes(&name), &row);
            }
        }
        Ok(())
    }
}
