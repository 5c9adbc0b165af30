//! The writes that a recovery has lost, as the disk of a lost node still has them.
//!
//! Guarantee G-OLD-DISKS: the list has each key and record of that disk whose write the recovery did not keep. Where the
//! plan leaves a doubt, the list also has writes that were kept, and a note says so.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{
    Command, KeyRange, TermLookup,
    history::{self, Events, PageRequest},
    program::MARK,
    provisional::{self, Records},
};
use storage::{ReadRows, Store, StoreError};
use stream::{Fetch, FetchPart, Partition, batch::Record};
use types::{GroupId, contract::Replication, limits::RESERVED_KEY_PREFIX, shard::split_successor};

use super::{
    Plan, RecoveryError, StoppedState,
    marks::{LogMark, OpenRecords, key_hash},
    plan::recoveries,
};
use crate::{catalog::KeyspaceInfo, degrade::stored_writes};

/// Most events and bytes that are read at once.
const PAGE: (usize, usize) = (4_096, 4 * 1024 * 1024);
/// The note about values that begin with [`MARK`].
const ENCODED: &str = "Redis' collections and large values are listed in their stored form, which may lack their \
                       content; `quorate backup --data-dir` saves them";

/// A write that a recovery has lost, or a limit of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A change of a key.
    Key {
        /// The key.
        key: Vec<u8>,
        /// The revision of the change.
        revision: u64,
        /// The new value; `None` for a deletion.
        value: Option<Vec<u8>>,
    },
    /// A record of a stream.
    Record {
        /// The stream and the partition.
        at: Partition,
        /// The record, with its old offset.
        record: Record,
    },
    /// A provisional write that this disk has not seen reconciled.
    Provisional {
        /// The key.
        key: Vec<u8>,
        /// The client's command.
        command: Command,
    },
    /// A sentence about the writes that the list lacks, or that it may have wrongly.
    Note(String),
}

/// The receiver of the losses, each with its keyspace and its shard. It returns whether to continue.
pub type LossVisitor<'a> = dyn FnMut(&str, u32, Loss) -> bool + 'a;

impl StoppedState {
    /// Visits the writes on this disk that a plan has not kept, by keyspace and shard.
    ///
    /// # Errors
    /// If the plan has not removed this node, or the disk cannot be read.
    pub fn visit_losses(&self, plan: &Plan, visit: &mut LossVisitor<'_>) -> Result<(), RecoveryError> {
        super::apply::check_plan(plan, &self.cluster)?;
        let earlier = plan.inspections.iter().map(|found| recoveries(&found.topology)).max();
        let has_applied = self.recoveries == recoveries(&plan.topology);
        if plan.topology.nodes.contains_key(&self.node()) && (has_applied || Some(self.recoveries) == earlier)
        {
            return Err(RecoveryError::NotLost(self.node()));
        }
        if Some(self.recoveries) != earlier {
            return Err(RecoveryError::OtherRecovery(self.node()));
        }
        let mut continues = true;
        let mut visit = |name: &str, shard, loss| {
            continues = continues && visit(name, shard, loss);
            continues
        };
        if self.has_later_meta(plan)? {
            let note = "users, roles or other settings changed after the kept state; repeat these changes";
            visit(crate::META_NAME, 0, Loss::Note(note.to_owned()));
        }
        for kept in plan.summaries().iter().filter(|kept| split_successor(&kept.name).is_none()) {
            let note = match self.keyspaces().iter().find(|own| own.name == kept.name) {
                None => "the recovery has this keyspace, and this disk does not",
                Some(own) if own.contract != kept.contract => {
                    "the recovery has another contract than this disk"
                }
                Some(_) => continue,
            };
            visit(&kept.name, 0, Loss::Note(note.to_owned()));
        }
        for keyspace in self.keyspaces().iter().filter(|keyspace| split_successor(&keyspace.name).is_none()) {
            self.visit_keyspace(plan, keyspace, &mut |shard, loss| visit(&keyspace.name, shard, loss))?;
        }
        Ok(())
    }

    fn has_later_meta(&self, plan: &Plan) -> Result<bool, StoreError> {
        let kept = plan.raft_groups[&GroupId::META].last_revision;
        Ok(crate::catalog::facts::all(&self.store)?.values().any(|fact| fact.revision > kept))
    }

    fn visit_keyspace(
        &self,
        plan: &Plan,
        keyspace: &KeyspaceInfo,
        visit: &mut dyn FnMut(u32, Loss) -> bool,
    ) -> Result<(), StoreError> {
        if keyspace.contract.replication != Replication::Raft {
            let note =
                "the keyspace has no log, so its losses are not listed; `quorate backup --data-dir` saves it";
            visit(0, Loss::Note(note.to_owned()));
            return Ok(());
        }
        if !plan.raft_groups.contains_key(&keyspace.group) {
            let note =
                "the keyspace was created or resharded after the kept state, so all its content is listed";
            visit(0, Loss::Note(note.to_owned()));
        }
        let groups = (0..keyspace.contract.shards).map(|shard| keyspace.group.shard(shard));
        let marks = groups.map(|group| self.kept_mark(plan, group)).collect::<Result<Vec<_>, _>>()?;
        for (shard, mark) in (0..).zip(&marks) {
            let (group, visit) = (keyspace.group.shard(shard), &mut |loss| visit(shard, loss));
            let Some(own) = self.shard(&keyspace.name, shard) else {
                visit(Loss::Note(
                    "this disk has no copy of the shard; list the losses of another disk too".into(),
                ));
                continue;
            };
            let term = self.store.state(group).applied_term;
            if own.unconfirmed_entries > 0
                && plan.raft_groups.get(&group).is_some_and(|it| term < it.last_term)
            {
                let note = format!(
                    "the last {} entries of this disk are from an earlier leader, and are not listed; with ack = leader, \
                     they may have been acknowledged, and `quorate backup --data-dir` saves them",
                    own.unconfirmed_entries
                );
                visit(Loss::Note(note));
            }
            if plan.raft_groups.get(&group).is_some_and(|planned| planned.last_index != mark.position.index) {
                let note =
                    format!("the first writes after revision {} may have been kept", mark.position.revision);
                visit(Loss::Note(note));
            }
            let mut is_explained = false;
            let visit = &mut |loss: Loss| {
                let is_encoded =
                    matches!(&loss, Loss::Key { value: Some(value), .. } if value.starts_with(MARK));
                if is_encoded && !std::mem::replace(&mut is_explained, true) {
                    visit(Loss::Note(ENCODED.to_owned()));
                }
                visit(loss)
            };
            let mut shard = LostShard { store: &self.store, group, kept: mark, keyspace: &marks, visit };
            shard.visit_keys(self.revisions_from[&keyspace.group])?;
            shard.visit_records()?;
            shard.visit_provisional()?;
        }
        Ok(())
    }

    /// The last mark of a shard that the plan has kept, and that is in this disk's past.
    fn kept_mark(&self, plan: &Plan, group: GroupId) -> Result<LogMark, StoreError> {
        let Some(planned) = plan.raft_groups.get(&group) else { return Ok(LogMark::default()) };
        let committed = planned.last_index - planned.unconfirmed_entries.min(planned.last_index);
        let is_own = planned.last_index <= self.store.state(group).applied_index
            && keyspace::term_of(&self.store, group, planned.last_index)?
                == TermLookup::Term(planned.last_term);
        // The source's unconfirmed entries may be those of a deposed leader.
        let last_index = if is_own { planned.last_index } else { committed };
        let marks = plan.inspections.iter().flat_map(|found| {
            let own = found.raft_groups.get(&group).into_iter().flat_map(|own| &own.marks);
            own.filter(move |mark| {
                let is_last =
                    (mark.position.index, mark.position.term) == (planned.last_index, planned.last_term);
                mark.position.index <= last_index && (is_last || found.replica == planned.source)
            })
        });
        Ok(marks.max_by_key(|mark| mark.position.index).cloned().unwrap_or_default())
    }
}

/// One shard of the old disk.
struct LostShard<'a> {
    store: &'a Store,
    group: GroupId,
    kept: &'a LogMark,
    /// The kept marks of all shards. The recovered cluster finishes the transactions that they have decided.
    keyspace: &'a [LogMark],
    visit: &'a mut dyn FnMut(Loss) -> bool,
}

impl LostShard<'_> {
    fn visit_keys(&mut self, revisions_from: u64) -> Result<(), StoreError> {
        let (store, group, kept) = (self.store, self.group, self.kept.position.revision);
        let floor = history::floor(store, group)?.revision;
        if floor > kept {
            self.visit_compacted(floor, revisions_from)?;
        }
        // A held key's next change is the Finish of its part.
        let decisions =
            BTreeMap::from_iter(self.keyspace.iter().flat_map(|mark| mark.decisions.iter().copied()));
        let decided =
            self.kept.parts.iter().filter_map(|(attempt, keys)| keys[usize::from(!*decisions.get(attempt)?)]);
        let mut finishing: BTreeSet<u64> = decided.filter(|_| floor <= kept).collect();
        let (range, mut from) = (KeyRange::default(), floor.max(kept) + 1);
        let wanted = PageRequest { range: &range, prev: false, events_max: PAGE.0, bytes_max: PAGE.1 };
        while from <= store.state(group).revision
            && let Events::Page { revisions, next } = history::events(store, group, from, wanted)?
        {
            for history::Revision { revision, events, .. } in revisions {
                if events.iter().filter(|event| finishing.remove(&key_hash(&event.key))).count() > 0 {
                    continue;
                }
                for event in events {
                    let value = event.put.map(|version| version.value.to_vec());
                    if !(self.visit)(Loss::Key { key: event.key.to_vec(), revision, value }) {
                        return Ok(());
                    }
                }
            }
            from = next;
        }
        Ok(())
    }

    /// Visits the keys whose last change is lost, and is no longer in the history.
    fn visit_compacted(&mut self, floor: u64, revisions_from: u64) -> Result<(), StoreError> {
        let (store, group, kept) = (self.store, self.group, self.kept.position.revision);
        let mut keys = Vec::new();
        store.scan_meta(group, &[], Some(&RESERVED_KEY_PREFIX), &mut |key, row| {
            keys.extend((kept < row.mod_revision && row.mod_revision <= floor).then(|| key.to_vec()));
            true
        })?;
        // A new keyspace's history begins above its first revision.
        if floor > revisions_from || !keys.is_empty() {
            let note = format!(
                "the history begins after revision {floor}, so earlier deletions and overwritten values are missing"
            );
            (self.visit)(Loss::Note(note));
        }
        for key in keys {
            let Some(row) = store.get(group, &key)? else { continue };
            let row = keyspace::with_whole_value(store, group, &key, row)?;
            if !(self.visit)(Loss::Key { key, revision: row.mod_revision, value: Some(row.value) }) {
                break;
            }
        }
        Ok(())
    }

    fn visit_records(&mut self) -> Result<(), StoreError> {
        types::planted!(if types::Planted::LossesOmitRecords.is_planted() {
            return Ok(());
        });
        let names = stream::stream_names(self.store, self.group)?;
        if self.kept.ends.keys().any(|stream| !names.contains_key(stream)) {
            let note = "the recovery has a stream that this disk does not; its later records are not listed";
            (self.visit)(Loss::Note(note.to_owned()));
        }
        for stream::PartitionEnd { stream, partition, end, .. } in
            stream::partition_ends(self.store, self.group)?
        {
            let Some(name) = names.get(&stream) else { continue };
            let kept_end =
                self.kept.ends.get(&stream).and_then(|ends| ends.get(&partition)).copied().unwrap_or(0);
            // The recovery has aborted the open transactions, with their kept records.
            let is_committed = |open: &OpenRecords| {
                let mut decided = self.keyspace.iter().flat_map(|mark| &mark.committing);
                decided
                    .any(|(producer, number)| (*producer, Some(*number)) == (open.producer, open.transaction))
            };
            let open =
                self.kept.open.iter().filter(|open| (open.stream, open.partition) == (stream, partition));
            let aborted = open.filter(|open| !is_committed(open)).map(|open| (open.producer, open.offset));
            self.visit_partition(&Partition::new(name, partition), kept_end..end, &aborted.collect())?;
        }
        Ok(())
    }

    /// Visits the records at these offsets, and the earlier records of some producers from their offsets on.
    fn visit_partition(
        &mut self,
        at: &Partition,
        lost: std::ops::Range<u64>,
        aborted: &BTreeMap<i64, u64>,
    ) -> Result<(), StoreError> {
        let mut offset = aborted.values().copied().fold(lost.start, u64::min);
        while offset < lost.end {
            let max_bytes = PAGE.1 as u64;
            let parts = vec![FetchPart { at: at.clone(), offset, max_bytes }];
            let mut fetch = Fetch { parts, min_bytes: 0, wait_ms: 0, max_bytes, committed: true };
            let mut fetched = stream::locate(self.store, self.group, &fetch)?.load().remove(0);
            // A transaction that this disk has not seen end may have been committed.
            if fetched.as_ref().is_ok_and(|fetched| fetched.batches.is_empty()) {
                fetch.committed = false;
                fetched = stream::locate(self.store, self.group, &fetch)?.load().remove(0);
            }
            let (stream, partition) = (&at.stream, at.partition);
            let mut next = offset;
            let records = match fetched {
                Err(stream::Refusal::OutOfRange { start, .. }) if offset < start => {
                    next = start;
                    Err(format!("retention has removed the records before offset {next}"))
                }
                Err(refusal) => Err(format!("the records from offset {offset} on cannot be read: {refusal}")),
                Ok(fetched) => stream::consume::visible_records(fetched, &mut next)
                    .map_err(|error| format!("the records from offset {offset} on cannot be read: {error}")),
            };
            match records {
                Err(cause) => drop((self.visit)(Loss::Note(format!(
                    "stream {stream:?}, partition {partition}: {cause}"
                )))),
                Ok(records) => {
                    for (producer, record) in
                        records.into_iter().filter(|(_, record)| record.offset >= offset)
                    {
                        let first = aborted.get(&producer).map_or(lost.start, |first| lost.start.min(*first));
                        if record.offset >= first && !(self.visit)(Loss::Record { at: at.clone(), record }) {
                            return Ok(());
                        }
                    }
                }
            }
            offset = if next > offset { next } else { lost.end };
        }
        Ok(())
    }

    fn visit_provisional(&mut self) -> Result<(), StoreError> {
        let records = Records::of(self.store, self.group);
        for write in stored_writes(self.store, self.group)? {
            if records.reconciled(write.id.dot.actor)? < write.id.dot.counter {
                let key = provisional::key_of(&write.command).unwrap_or_default().to_vec();
                (self.visit)(Loss::Provisional { key, command: write.command });
            }
        }
        Ok(())
    }
}
