//! Consumer groups and their committed offsets.
//!
//! Guarantee G-OFFSET: a committed offset goes back only on request.

use bytes::Bytes;

use super::{
    Machine, OffsetLimit, Step,
    claims::is_overtaken,
    require,
    retention::REVIEW_PAUSE_MS,
    rows::Rows,
    schema::{Group, Place, Progress, Timer, USE_NOTED_MS, key},
    within,
};
use crate::{
    ChangeResult, Cleanup, Commit, CommittedOffset, Delivery, GroupSummary, OffsetCompare, Partition,
    Refusal, Relation, RuleSet, Stream,
    limits::{GROUP_EMPTY_MS, GROUP_IDLE_MS},
};

impl Rows<'_> {
    pub fn group(&self, name: &str) -> Step<Group> {
        match self.get(&key::group(name))? {
            Some(group) if !self.is_vacant(&group)? => Ok(group),
            _ => Err(Refusal::NoGroup(name.to_owned()).into()),
        }
    }

    /// The group, if it exists. Refused while Kafka members own its partitions.
    pub fn native_group(&self, name: &str) -> Step<Option<Group>> {
        let group = self.get(&key::group(name))?;
        require(group.as_ref().is_none_or(|group| group.summary.members == 0), Refusal::GroupBusy)?;
        Ok(group)
    }

    pub fn progress(&self, group: u64, place: Place) -> Step<Progress> {
        Ok(self.get(&key::progress(group, place))?.unwrap_or(Progress {
            group,
            place,
            ..Progress::default()
        }))
    }

    /// Whether the partition may still have records at or below the committed offset.
    fn is_in_data(&self, progress: &Progress) -> Step<bool> {
        // A shared group has also finished jobs above its committed offset.
        let (place, next) = (progress.place, self.queue_or_empty(progress.group, progress.place)?.next);
        if let Some(log) = self.get(&key::log(place))? {
            return Ok(log.start <= next && log.start < log.end);
        }
        let Some(stream) = self.stream_by_id(place.0)? else { return Ok(false) };
        // The noted start may be old, so an offset above it counts even if the partition was empty then.
        let start = self.get(&key::start(place))?.unwrap_or_default();
        Ok(!self.owns(&stream, place.1)?
            && (start.offset < next || start.offset == next && start.has_records))
    }

    /// Whether the group's next poll fails because records were removed.
    fn has_missed_records(&self, progress: &Progress) -> Step<bool> {
        let Some(stream) = self.stream_by_id(progress.place.0)? else { return Ok(false) };
        Ok(is_overtaken(progress, &stream.contract, self.known_log(&stream, progress.place)?.start))
    }

    /// A group's committed offset, or 0.
    pub fn committed(&self, name: &str, place: Place) -> Step<u64> {
        self.get(&key::group(name))?.map_or(Ok(0), |group| Ok(self.progress(group.id, place)?.next()))
    }
}

impl Machine<'_> {
    /// The group with this name, or a new group, which the caller must save.
    pub(super) fn group_or_new(&mut self, name: &str) -> Step<Group> {
        if let Some(group) = self.rows.get(&key::group(name))? {
            return Ok(group);
        }
        within(self.head.groups + 1, self.rules.limits().groups, "consumer groups of a keyspace")?;
        self.head.groups += 1;
        let (name, expiry) = (name.to_owned(), self.arm(GROUP_IDLE_MS, Timer::Group(name.to_owned())));
        Ok(Group {
            name,
            id: self.next_id(),
            summary: GroupSummary::default(),
            streams: Vec::new(),
            used_ms: 0,
            expiry,
        })
    }

    pub(super) fn save_group(&mut self, group: &mut Group) {
        group.used_ms = self.head.clock_ms;
        self.rows.put(key::group(&group.name), group);
    }

    /// Notes that an ordered group uses a stream, and returns its progress in a partition.
    pub(super) fn use_group(&mut self, name: &str, stream: &Stream, place: Place) -> Step<Progress> {
        match self.last_group.as_ref().filter(|last| last.name == name) {
            Some(group) => group.check_kind(false)?,
            None => self.rows.get(&key::group(name))?.map_or(Ok(()), |group| group.check_kind(false))?,
        }
        self.use_any_group(name, stream, place)
    }

    /// Like [`Machine::use_group`], for either kind of group.
    pub(super) fn use_any_group(&mut self, name: &str, stream: &Stream, place: Place) -> Step<Progress> {
        if self.last_group.as_ref().is_some_and(|last| last.name != name) {
            self.release_group();
        }
        let mut group = self.last_group.take().map_or_else(|| self.group_or_new(name), Ok)?;
        if let Err(at) = group.streams.binary_search_by_key(&stream.id, |(id, _)| *id) {
            group.streams.insert(at, (stream.id, stream.contract.partitions));
            // The list is pruned and saved only when it has doubled, so that the cost per stream stays constant. A new
            // group is thus saved at once.
            self.is_group_unsaved = !group.streams.len().is_power_of_two();
            if !self.is_group_unsaved {
                self.forget_deleted_streams(&mut group)?;
                self.save_group(&mut group);
            }
        } else if self.head.clock_ms >= group.used_ms + USE_NOTED_MS {
            self.save_group(&mut group);
        }
        self.rows.progress(self.last_group.insert(group).id, place)
    }

    /// Ends the use of the cached group.
    pub(super) fn release_group(&mut self) {
        if let Some(mut group) = self.last_group.take()
            && std::mem::take(&mut self.is_group_unsaved)
        {
            self.save_group(&mut group);
        }
    }

    fn forget_deleted_streams(&mut self, group: &mut Group) -> Step {
        for (id, partitions) in std::mem::take(&mut group.streams) {
            match self.rows.get(&key::stream_name(id))? {
                Some(_) => group.streams.push((id, partitions)),
                None => self.purge(key::progress(group.id, (id, 0)).onwards(2))?,
            }
        }
        Ok(())
    }

    pub(super) fn save_progress(&mut self, mut progress: Progress) {
        progress.stamp = self.next_id();
        self.rows.put(key::progress(progress.group, progress.place), &progress);
    }

    /// Commits an offset. The caller saves the progress.
    pub(super) fn set_offset(
        &mut self,
        stream: &Stream,
        progress: &mut Progress,
        offset: CommittedOffset,
    ) -> Step {
        if offset.next < progress.next() {
            self.void_claim(progress);
        }
        progress.deliveries.retain(|(end, _)| *end > offset.next);
        // The end of an open transaction must not undo this commit.
        progress.staged.retain(|(_, staged)| staged.next >= offset.next);
        if progress.claim.is_some_and(|(_, until)| until <= offset.next) {
            self.end_lease(progress);
        }
        (progress.committed, progress.committed_wall_ms) = (Some(offset), Some(self.wall_ms));
        if !stream.contract.cleanup.contains(&Cleanup::Consumed) {
            return Ok(());
        }
        if self.rows.owns(stream, progress.place.1)? {
            let mut log = self.rows.log(progress.place)?;
            self.review_in(&mut log, REVIEW_PAUSE_MS);
            self.save_log(&log);
        } else {
            self.rows.put(key::consumed(progress.place), &progress.place);
        }
        Ok(())
    }

    pub(super) fn set_next(&mut self, stream: &Stream, progress: &mut Progress, next: u64) -> Step {
        self.set_offset(stream, progress, CommittedOffset { next, ..CommittedOffset::default() })
    }

    pub(super) fn commit(
        &mut self,
        group: &str,
        Commit { at, offset }: Commit,
        reset: bool,
        limit: OffsetLimit,
    ) -> Step {
        let (stream, log) = self.rows.committable(group, &at, offset.next, limit)?;
        require(reset || stream.contract.delivery != Delivery::ExactlyOnce, Refusal::NeedsTransaction)?;
        let mut progress = self.use_group(group, &stream, log.place)?;
        if reset && self.rules >= RuleSet::Fourth {
            // As in Kafka, the later write wins.
            progress.staged.clear();
        }
        self.set_offset(&stream, &mut progress, offset)?;
        self.save_progress(progress);
        Ok(())
    }

    pub(super) fn offset_holds(&self, compare: &OffsetCompare) -> Step<bool> {
        let (_, log) = self.rows.any_partition(&compare.at)?;
        let order = self.rows.committed(&compare.group, log.place)?.cmp(&compare.value);
        Ok(match compare.relation {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::Greater => order.is_gt(),
        })
    }

    /// `is_guarded`: the transaction has compared the committed offset. Without that, two consumers whose records
    /// overlap could both commit.
    pub(super) fn commit_in_transaction(
        &mut self,
        group: &str,
        at: &Partition,
        (next, limit): (u64, OffsetLimit),
        is_guarded: bool,
    ) -> Step {
        let (stream, log) = self.rows.committable(group, at, next, limit)?;
        let mut progress = self.use_group(group, &stream, log.place)?;
        let committed = progress.next();
        // The end of that Kafka transaction would set the offset back.
        require(progress.staged.is_empty(), Refusal::GroupBusy)?;
        let once = stream.contract.delivery == Delivery::ExactlyOnce;
        require(is_guarded || !once, Refusal::NeedsTransaction)?;
        if once {
            // A Kafka member may have the same records, and its transaction compares no offset.
            self.rows.native_group(group)?;
        }
        let least = committed + u64::from(once);
        require(next >= least, Refusal::Backwards { committed })?;
        if committed < next && next < log.end {
            require(!self.rows.ends_in_gap(log.place, next)?, Refusal::InGap { next })?;
        }
        self.set_next(&stream, &mut progress, next)?;
        self.renew_lease(&mut progress);
        self.save_progress(progress);
        Ok(())
    }

    pub(super) fn reset(&mut self, group: &str, offsets: &[(Partition, u64)], backwards: bool) -> Step {
        self.rows.native_group(group)?;
        for (at, next) in offsets {
            let (stream, log) = self.rows.committable(group, at, *next, OffsetLimit::End)?;
            let mut progress = self.use_any_group(group, &stream, log.place)?;
            require(progress.staged.is_empty(), Refusal::GroupBusy)?;
            require(
                backwards || *next >= progress.next(),
                Refusal::Backwards { committed: progress.next() },
            )?;
            let next = self.reset_queue(&progress, *next, backwards)?;
            self.void_claim(&mut progress);
            self.set_next(&stream, &mut progress, next)?;
            self.save_progress(progress);
        }
        Ok(())
    }

    pub(super) fn delete_offsets(&mut self, name: &str, partitions: Vec<Partition>) -> Step<ChangeResult> {
        let mut group = self.rows.group(name)?;
        let mut streams = std::collections::BTreeSet::new();
        let results = self.each(partitions, |machine, at| {
            let (stream, log) = machine.rows.any_partition(&at)?;
            machine.check_deletable(&group, &stream)?;
            let mut progress = machine.rows.progress(group.id, log.place)?;
            require(progress.staged.is_empty(), Refusal::GroupBusy)?;
            machine.end_lease(&mut progress);
            if let Some(queue) = machine.rows.get(&key::queue(group.id, log.place))? {
                machine.remove_queue(&queue)?;
            }
            machine.rows.delete(key::progress(group.id, log.place));
            streams.insert((stream.id, stream.contract.partitions));
            Ok(())
        })?;
        for (id, partitions) in streams {
            let Ok(at) = group.streams.binary_search_by_key(&id, |(id, _)| *id) else { continue };
            match self.rows.first(key::progress(group.id, (id, 0)).onwards(2))? {
                Some(_) => group.streams[at] = (id, partitions),
                None => drop(group.streams.remove(at)),
            }
        }
        self.save_group(&mut group);
        Ok(ChangeResult::Each(results))
    }

    pub(super) fn store_group(&mut self, name: &str, summary: GroupSummary, membership: &Bytes) -> Step {
        let mut group = self.group_or_new(name)?;
        match summary.is_shared() {
            true => self.make_shared(&mut group)?,
            false => group.check_kind(false)?,
        }
        let mut group = Group { summary, ..group };
        self.rows.put(key::membership(group.id), membership);
        if group.streams.is_empty() && group.summary.members == 0 {
            self.cancel(Some(group.expiry));
            group.expiry = self.arm(USE_NOTED_MS + GROUP_EMPTY_MS, Timer::Group(name.to_owned()));
        }
        self.save_group(&mut group);
        Ok(())
    }

    pub(super) fn delete_group(&mut self, name: &str) -> Step {
        let group = self.rows.group(name)?;
        let staged =
            self.rows.find(key::progress(group.id, (0, 0)).onwards(1), |own| !own.staged.is_empty())?;
        require(group.summary.members == 0 && staged.is_none(), Refusal::GroupBusy)?;
        if let Some(stream) = self.rows.declaring_stream(&group)? {
            self.check_deletable(&group, &stream)?;
        }
        self.vacate_group(&group)
    }

    pub(super) fn remove_group(&mut self, group: &Group) -> Step {
        self.head.groups -= 1;
        self.cancel(Some(group.expiry));
        self.rows.delete(key::group(&group.name));
        self.rows.delete(key::membership(group.id));
        if self.rows.get(&key::settings(group.id))?.is_some() {
            self.rows.delete(key::settings(group.id));
        }
        for (id, _) in group.streams.iter().filter(|_| group.summary.is_shared()) {
            for (_, queue) in self.rows.take(key::queue(group.id, (*id, 0)).onwards(2), usize::MAX)? {
                self.remove_queue(&queue)?;
            }
        }
        self.purge(key::progress(group.id, (0, 0)).onwards(1))
    }

    /// Deletes an idle group, unless it is declared or has settings, or a new group of its name would repeat or miss records.
    pub(super) fn expire_group(&mut self, name: &str) -> Step {
        let Some(mut group) = self.rows.get(&key::group(name))? else { return Ok(()) };
        let idle_ms = if group.streams.is_empty() { GROUP_EMPTY_MS } else { GROUP_IDLE_MS };
        let left_ms = (group.used_ms + USE_NOTED_MS + idle_ms).saturating_sub(self.head.clock_ms);
        let is_idle = left_ms == 0 && group.summary.members == 0;
        if is_idle && self.rows.get(&key::settings(group.id))?.is_none() && !self.needs_offsets(&group)? {
            return self.remove_group(&group);
        }
        self.forget_deleted_streams(&mut group)?;
        group.expiry = self.arm(left_ms.max(GROUP_IDLE_MS / 7), Timer::Group(name.to_owned()));
        self.rows.put(key::group(name), &group);
        Ok(())
    }

    fn needs_offsets(&self, group: &Group) -> Step<bool> {
        if self.rules >= RuleSet::Sixth && self.rows.declaring_stream(group)?.is_some() {
            return Ok(true);
        }
        let polls =
            self.rules >= RuleSet::Sixth && group.summary.kind.is_empty() && !group.summary.is_shared();
        for (_, progress) in self.rows.take(key::progress(group.id, (0, 0)).onwards(1), usize::MAX)? {
            if self.rows.is_in_data(&progress)? || polls && self.rows.has_missed_records(&progress)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
