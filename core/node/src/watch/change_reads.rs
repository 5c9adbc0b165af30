//! Reads that wait at this node's replicas for the [watches of other nodes](super::remote). Each read is a watch that
//! ends with its first events, so it shares the cache and the index of ordinary watches.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use keyspace::{
    KeyRange, Keys,
    history::{self, Revision},
};
use storage::ReadRows;
use types::{GroupId, Now, Problem, SessionToken};

use super::{WatchEvent, WatchRequest, Watches, parts, registry::Watcher};
use crate::{
    api::{
        Fatal, ReplyBody,
        replica::{ChangeRead, Paging, ReplicaAnswer},
    },
    clock::NodeClock,
    engine::Effect,
    problems,
    raft::reads::Replicas,
};

/// The waiting reads, by the numbers of their requests.
#[derive(Debug, Default)]
pub(crate) struct ChangeReads {
    watches: Watches,
    waiting: BTreeMap<u64, WaitingRead>,
    /// End of the wait, and number of each read.
    ends: BTreeSet<(u64, u64)>,
}

#[derive(Debug)]
struct WaitingRead {
    group: GroupId,
    from: u64,
    until_ms: u64,
    paging: Paging,
    /// For a part: the start of its range, and the key at which the replica has narrowed that range.
    part: Option<(Vec<u8>, Option<Vec<u8>>)>,
}

impl WaitingRead {
    /// The answer with the changes before revision `next`.
    fn answer(self, mut next: u64, mut revisions: Vec<Arc<Revision>>, part_bytes: usize) -> ReplicaAnswer {
        let WaitingRead { from, paging, part, .. } = self;
        if let Some(keys) = part {
            return match revisions.into_iter().find(|one| one.revision == from) {
                Some(revision) => {
                    ReplicaAnswer::Part(Box::new(parts::first_part(revision, keys, part_bytes)))
                }
                None => {
                    ReplicaAnswer::Changes { from, next: from, revisions: Vec::new(), is_next_long: true }
                }
            };
        }
        let is_long = |one: &Arc<Revision>| parts::first_part_len(one, part_bytes).is_some();
        let long = revisions.iter().position(is_long).filter(|_| paging == Paging::BeforeLong);
        if let Some(at) = long {
            next = revisions.split_off(at)[0].revision;
        }
        ReplicaAnswer::Changes { from, next, revisions, is_next_long: long.is_some() }
    }
}

impl ChangeReads {
    /// Lets a read wait at a replica that has reached the read's session.
    pub fn insert(
        &mut self,
        now: Now,
        replicas: Replicas<'_>,
        (id, deadline_ms): (u64, u64),
        group: GroupId,
        read: &ChangeRead,
    ) -> Result<(), Problem> {
        let config = replicas.config;
        if self.waiting.len() >= config.limits.watchers_max {
            return Err(problems::overloaded(
                "watches of other nodes at a replica",
                config.limits.watchers_max,
            ));
        }
        let from = read.from.unwrap_or(replicas.store.state(group).revision + 1);
        // The narrower range only saves work. If the store fails, it also fails the read, which stops the node.
        let part = (read.paging == Paging::Part).then(|| {
            let end = history::key_after_part(
                replicas.store,
                group,
                from,
                &read.range,
                parts::part_bytes(&config.limits),
            );
            (read.range.start.clone(), end.ok().flatten())
        });
        let end = part.as_ref().and_then(|(_, end)| end.clone()).or(read.range.end.clone());
        let mut watcher = Watcher::new(WatchRequest {
            keyspace: String::new(),
            keys: Keys::Range(KeyRange { start: read.range.start.clone(), end }),
            shard: None,
            from: Some(from),
            prev: read.prev,
            outline: read.outline,
            session: SessionToken::default(),
            buffer_bytes: read.bytes_max.clamp(1, types::limits::WATCH_BUFFER_BYTES_MAX),
        });
        watcher.begin(from, now.mono_ms);
        let until_ms = now.mono_ms + read.wait_ms.min(deadline_ms.saturating_sub(config.late_ms(now)) / 2);
        self.watches.insert(group, id, watcher);
        self.waiting.insert(id, WaitingRead { group, from, until_ms, paging: read.paging, part });
        self.ends.insert((until_ms, id));
        Ok(())
    }

    pub fn is_idle(&self) -> bool {
        self.ends.is_empty() && self.watches.is_idle()
    }

    pub fn on_tick(&mut self) {
        self.watches.on_tick();
    }

    /// Ends the reads that have events or have waited long enough, and those whose replica no longer serves.
    pub fn serve(
        &mut self,
        now: Now,
        replicas: Replicas<'_>,
        clock: &mut NodeClock,
    ) -> Result<Vec<Effect>, Fatal> {
        let mut effects = Vec::new();
        for group in self.watches.groups() {
            if replicas.serving(group).is_none_or(|replica| replica.differs().is_some()) {
                for (id, _) in self.watches.end_group(group) {
                    self.remove(id);
                    effects.push(Effect::Retry { id });
                }
            }
        }
        let mut ended: BTreeMap<u64, Vec<WatchEvent>> =
            self.ends.range(..=(now.mono_ms, u64::MAX)).map(|(_, id)| (*id, Vec::new())).collect();
        self.watches
            .serve(now, replicas, clock, &mut |id, event| ended.entry(id).or_default().push(event))?;
        for (id, mut events) in ended {
            let Some(read @ WaitingRead { group, .. }) = self.remove(id) else { continue };
            if let Some(WatchEvent::Ended(problem)) =
                events.pop_if(|last| matches!(last, WatchEvent::Ended(_)))
            {
                effects.push(Effect::Refuse { id, problem });
                continue;
            }
            let next = self.watches.suspend(now.mono_ms, group, id).expect("the read's watch has not ended");
            let changed =
                |event| if let WatchEvent::Changed(revision) = event { Some(revision) } else { None };
            let revisions = events.into_iter().filter_map(changed).collect();
            let body =
                ReplyBody::Replica(read.answer(next, revisions, parts::part_bytes(&replicas.config.limits)));
            let facts = Box::new(replicas.raft.watch_facts(replicas.store, replicas.config, now, group));
            effects.push(Effect::Answer { id, body, facts });
        }
        Ok(effects)
    }

    fn remove(&mut self, id: u64) -> Option<WaitingRead> {
        let read = self.waiting.remove(&id)?;
        self.ends.remove(&(read.until_ms, id));
        Some(read)
    }
}
