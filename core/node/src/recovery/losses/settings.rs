//! The lost changes of state without a history: streams, their starts, committed offsets and leases. The list has the
//! differences between the disk's last state and its [`Baseline`].

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{LeaseRecord, lease};
use serde_json::{Value, json};
use storage::{Store, StoreError};
use stream::{Partition, WrittenStreams};
use types::{GroupId, LeaseId};

use super::{
    Loss, LostShard, Subject,
    records::{Fingerprint, fingerprint},
};
use crate::catalog::facts::{self, Fact};

/// A group's state without a history, at the last entry that the recovery is known to have kept.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    settings: BTreeMap<Subject, Value>,
    leases: BTreeSet<LeaseId>,
    /// The delayed records by their numbers.
    pub delayed: BTreeMap<u64, Fingerprint>,
    /// The facts of the meta group.
    pub facts: BTreeMap<String, Fact>,
}

impl Baseline {
    pub fn of(store: &Store, group: GroupId) -> Result<Baseline, StoreError> {
        if group == GroupId::META {
            return Ok(Baseline { facts: facts::all(store)?, ..Baseline::default() });
        }
        let (streams, mut delayed) = (WrittenStreams::of(store, group)?, BTreeMap::new());
        streams.visit_delayed(&mut |it| {
            delayed.insert(it.number, fingerprint(it.stream_id, it.at.partition, &it.record));
            true
        })?;
        let leases = held_leases(store, group)?.into_keys().collect();
        Ok(Baseline { settings: settings(&streams, None)?, leases, delayed, facts: BTreeMap::new() })
    }
}

/// With an ID, the offsets from before it are left out.
fn settings(
    streams: &WrittenStreams<'_>,
    after_id: Option<u64>,
) -> Result<BTreeMap<Subject, Value>, StoreError> {
    let mut all = BTreeMap::from_iter(streams.defaults()?.map(|it| (Subject::TopicDefaults, json!(it))));
    for stream in streams.streams()? {
        all.insert(
            Subject::Stream { stream: stream.name },
            json!({"id": stream.id, "contract": stream.contract}),
        );
    }
    for (Partition { stream, partition }, start) in streams.starts()? {
        all.insert(Subject::Start { stream, partition }, json!({"start": start}));
    }
    for (group, Partition { stream, partition }, committed) in streams.offsets(after_id)? {
        let value = json!({"next": committed.next, "metadata": committed.metadata});
        all.insert(Subject::Offset { group, stream, partition }, value);
    }
    Ok(all)
}

/// The leases that clients hold. The others stand for the expiries of keys, or for leases of other shards.
fn held_leases(store: &Store, group: GroupId) -> Result<BTreeMap<LeaseId, LeaseRecord>, StoreError> {
    let mut held = BTreeMap::new();
    lease::leases(store, group, None, &mut |id, record| {
        if !record.is_guest() && !record.is_of_deadline() && record.until_ms.is_none() {
            held.insert(id, record);
        }
        true
    })?;
    Ok(held)
}

impl LostShard<'_> {
    pub(super) fn visit_settings(&mut self) -> Result<(), StoreError> {
        let after_id = self.boundary.from.last_id().filter(|_| self.boundary.baseline.is_none());
        let own = settings(&WrittenStreams::of(self.store, self.group)?, after_id)?;
        let (none, doubt) = (BTreeMap::new(), self.doubt(self.boundary.may_keep_change()));
        let kept = self.boundary.baseline.as_ref().map_or(&none, |baseline| &baseline.settings);
        if self.boundary.baseline.is_none() {
            self.note(
                "the disk's checkpoint is newer than the kept state, so all streams are listed, and the removals of \
                 streams, offsets and leases are missing; a listed record may be a kept delayed record that fell due",
            );
        }
        for subject in BTreeSet::from_iter(own.keys().chain(kept.keys())) {
            let value = own.get(subject);
            if let (Subject::Stream { stream }, Some(old)) = (subject, kept.get(subject))
                && value.is_none_or(|new| new["id"] != old["id"])
            {
                self.note(format!(
                    "the kept stream {stream:?} was deleted, so its lost records are not listed"
                ));
            }
            if value != kept.get(subject)
                && !(self.visit)(Loss::Setting { subject: subject.clone(), value: value.cloned(), doubt })
            {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn visit_leases(&mut self) -> Result<(), StoreError> {
        let (boundary, own) = (self.boundary, held_leases(self.store, self.group)?);
        // The recovery ends the leases of the entries that it renumbers.
        let renumbered = boundary.planned.map_or(0, |planned| planned.renumbered_entries());
        let safe_index = boundary.shared_index.min(boundary.last_index().saturating_sub(renumbered));
        let granted = own.iter().filter(|(_, record)| record.granted > safe_index).map(|(id, record)| {
            let value = json!({"ttl_ms": record.ttl_ms});
            (id, Some(value), record.granted <= boundary.last_index())
        });
        let kept = boundary.baseline.iter().flat_map(|baseline| &baseline.leases);
        let ended = kept.filter(|id| !own.contains_key(id)).map(|id| (id, None, boundary.may_keep_change()));
        for (id, value, may_be_kept) in granted.chain(ended) {
            let (subject, doubt) = (Subject::Lease { lease: id.to_string() }, self.doubt(may_be_kept));
            if !(self.visit)(Loss::Setting { subject, value, doubt }) {
                break;
            }
        }
        Ok(())
    }
}
