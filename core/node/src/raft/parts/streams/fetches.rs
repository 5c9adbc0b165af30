//! Fetches: this replica answers them once it has applied what their session has seen, and has enough records.

use std::collections::{BTreeMap, BTreeSet};

use storage::{ReadRows, StoreError};
use stream::limits::FETCHES_WAITING_MAX;
use types::{GroupId, Guarantee, Phase};

use super::Streams;
use crate::{
    api::{Op, ReplyBody},
    engine::{EngineContext, ReceiptFacts},
    problems,
    raft::{
        replica::LocalReplica,
        requests::{ActiveRequest, NextStep, Requests, RoutedRequest, Stage},
    },
};

/// The waiting fetches of a group. An append costs only the fetches of its partition.
#[derive(Debug, Default)]
pub(super) struct Fetches {
    waiting: BTreeMap<u64, BlockedFetch>,
    by_time: BTreeSet<(u64, u64)>,
    by_partition: BTreeSet<((u64, u32), u64)>,
    by_index: BTreeSet<(u64, u64)>,
}

#[derive(Debug, Default)]
struct BlockedFetch {
    /// End of the wait for records.
    until_ms: u64,
    /// The fetch is tried again at this time, on a change of these partitions, or when this index is applied.
    look_ms: u64,
    partitions: Vec<(u64, u32)>,
    index: Option<u64>,
}

impl Fetches {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn insert(&mut self, id: u64, waiting: BlockedFetch) {
        self.by_time.insert((waiting.look_ms, id));
        self.by_partition.extend(waiting.partitions.iter().map(|partition| (*partition, id)));
        self.by_index.extend(waiting.index.map(|index| (index, id)));
        self.waiting.insert(id, waiting);
        debug_assert_eq!(self.by_time.len(), self.waiting.len(), "each fetch has one time");
    }

    /// Removes the fetches that are to be tried again, and returns each with the end of its wait.
    fn take_due(&mut self, now_ms: u64, applied: u64, touched: BTreeSet<(u64, u32)>) -> Vec<(u64, u64)> {
        let reached =
            self.by_time.range(..=(now_ms, u64::MAX)).chain(self.by_index.range(..=(applied, u64::MAX)));
        let mut ids: BTreeSet<u64> = reached.map(|(_, id)| *id).collect();
        for partition in touched {
            ids.extend(self.by_partition.range((partition, 0)..=(partition, u64::MAX)).map(|(_, id)| *id));
        }
        let remove = |id| {
            let waiting = self.waiting.remove(&id)?;
            self.by_time.remove(&(waiting.look_ms, id));
            self.by_index.remove(&(waiting.index.unwrap_or(0), id));
            for partition in waiting.partitions {
                self.by_partition.remove(&(partition, id));
            }
            Some((id, waiting.until_ms))
        };
        ids.into_iter().filter_map(remove).collect()
    }
}

impl Streams {
    /// Makes all fetches due again, since a snapshot has replaced the state.
    pub fn wake_fetches(&mut self) {
        for (id, BlockedFetch { until_ms, .. }) in std::mem::take(&mut self.fetches).waiting {
            self.fetches.insert(id, BlockedFetch { until_ms, ..BlockedFetch::default() });
        }
    }

    /// Keeps a fetch for its group's turn.
    pub fn take_fetch(
        &mut self,
        context: &mut EngineContext<'_>,
        requests: &mut Requests,
        group: GroupId,
        id: u64,
        asked: &RoutedRequest,
        wait_ms: u64,
    ) -> NextStep {
        let fetches = &mut self.fetches;
        if fetches.waiting.len() >= FETCHES_WAITING_MAX {
            context.refuse(id, problems::overloaded("fetches waiting for records", FETCHES_WAITING_MAX));
            return NextStep::Done;
        }
        let left_ms = asked.deadline_ms.saturating_sub(context.late_ms());
        fetches.insert(
            id,
            BlockedFetch { until_ms: context.now.mono_ms + wait_ms.min(left_ms), ..BlockedFetch::default() },
        );
        requests.insert(context.config.lane_of(group), id, ActiveRequest::new(asked, Stage::Fetching));
        NextStep::Kept(if wait_ms > 0 { Phase::Wait } else { Phase::Apply })
    }

    /// Answers the fetches that have their records, or have waited long enough.
    pub fn answer_fetches(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        touched: BTreeSet<(u64, u32)>,
    ) -> Result<(), StoreError> {
        if self.fetches.is_empty() {
            return Ok(());
        }
        let applied = context.store.state(replica.id()).applied_index;
        for (id, until_ms) in self.fetches.take_due(context.now.mono_ms, applied, touched) {
            if let Some(waiting) = Self::try_fetch(context, replica, requests, id, until_ms)? {
                self.fetches.insert(id, waiting);
            }
        }
        Ok(())
    }

    fn try_fetch(
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        id: u64,
        until_ms: u64,
    ) -> Result<Option<BlockedFetch>, StoreError> {
        let Some(ActiveRequest { request, deadline_ms, .. }) = requests.get(id) else { return Ok(None) };
        let Op::Fetch(fetch) = &request.op else { unreachable!("only fetches wait here") };
        if replica.differs().is_some() {
            requests.refuse(context, id, problems::replica_differs(replica.name(), context.config.node));
            return Ok(None);
        }
        let (now_ms, state, seen) = (
            context.now.mono_ms,
            context.store.state(replica.id()),
            request.options.session.seen(replica.id()),
        );
        let waiting = BlockedFetch { until_ms, look_ms: until_ms, ..BlockedFetch::default() };
        if replica.is_new() {
            return Ok(Some(BlockedFetch { look_ms: now_ms + context.config.timing.tick_ms, ..waiting }));
        }
        if seen > state.applied_index {
            return Ok(Some(BlockedFetch { look_ms: *deadline_ms, index: Some(seen), ..waiting }));
        }
        let located = stream::locate(context.store, replica.id(), fetch)?;
        if now_ms < until_ms && !located.ends_wait(fetch.min_bytes) {
            // A fetch that already has some records is retried once per tick, not after each small append.
            return Ok(Some(match located.bytes() {
                0 => BlockedFetch { partitions: located.partitions(), ..waiting },
                _ => {
                    BlockedFetch { look_ms: until_ms.min(now_ms + context.config.timing.tick_ms), ..waiting }
                }
            }));
        }
        let acks = replica.local_acks();
        let facts = ReceiptFacts {
            revision: Some(state.revision),
            staleness_ms: replica.staleness_ms(state.applied_index, context.now),
            role: replica.raft.role(),
            term: replica.raft.term(),
            ..replica
                .facts_at(state.applied_index, ReceiptFacts::new(Guarantee::Causal, Guarantee::Causal, acks))
        };
        requests.remove(id);
        context.answer(id, ReplyBody::Records(located), facts);
        Ok(None)
    }
}
