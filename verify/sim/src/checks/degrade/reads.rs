//! Reads from the keyspace that degrades. A read shows exactly a committed state, or, if its receipt says so, that
//! state with the pending writes of its node on top.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Query, QueryAnswer, provisional::Write};
use storage::Row;
use types::{Guarantee, clock::Dot, contract::Read};
use values::ReadResult;

use super::{
    content::{Content, Origin},
    replay::{State, Version},
    require,
    responses::Response,
};
use crate::world::{
    failure::Violation,
    plan::{CLOCK_DRIFT_PPM, MS, SECOND},
};

type Rows = BTreeMap<Vec<u8>, Version>;

impl Response<'_> {
    /// Checks this shard's part of a read. Returns whether the part includes a provisional write.
    pub(super) fn check_read(&self, query: &Query, answer: &QueryAnswer) -> Result<bool, Violation> {
        let Some(found) = self.rows(answer) else { return Ok(false) };
        let steps = &self.shard.replay.steps;
        let state = match query {
            Query::At { revision, .. } => {
                &steps[steps.partition_point(|step| step.state.revision < *revision)].state
            }
            _ => &steps[self.index as usize].state,
        };
        // Other shards of a range may be the degraded ones.
        let is_degraded = self.receipt.degraded.is_some() && self.receipt.shards.is_none();
        if is_degraded {
            self.check_session()?;
        }
        if self.receipt.degraded.is_none() {
            self.check_pending_count()?;
        }
        let is_marked = self.receipt.delivered == Guarantee::Provisional;
        let pendings = self.pendings().filter(|_| self.receipt.degraded.is_some());
        let views: Vec<_> =
            pendings.chain((!is_degraded).then(Vec::new)).map(|pending| self.view(state, &pending)).collect();
        if let Some((_, has_pending)) =
            views.iter().find(|(rows, has_pending)| *rows == found && (is_marked || !has_pending))
        {
            let has_revision = is_marked && self.receipt.revision.is_some();
            require(!has_revision, || Violation::safety("nothing_granted", self.against("no majority")))?;
            return self.check_age().map(|()| *has_pending);
        }
        let message = self.against(&views);
        let key = self.sent.key().unwrap_or_default();
        let revision = state.rows.get(key).map_or(state.revision, |version| version.revision);
        require(false, || match self.pendings().any(|pending| self.view(state, &pending).0 == found) {
            true => Violation::safety("provisional_stays_apart", message),
            false if self.receipt.degraded.is_some() => {
                Violation::safety("provisional_reads_see_their_side", message)
            }
            false => self
                .shard
                .mismatch(steps.partition_point(|step| step.state.revision < revision) as u64, message),
        })?;
        Ok(is_marked)
    }

    /// Checks the receipt's count of pending writes. It includes the session's own undecided writes, and may include
    /// the undecided writes of others, which the session may have read.
    fn check_pending_count(&self) -> Result<(), Violation> {
        let is_undecided = |dot: &Dot| self.shard.replay.decided_by(*dot, self.index).is_none();
        let own = self.sent.own_writes.iter().filter(|id| id.shard as usize == self.number);
        // A repeated request returns the same ID again.
        let least = own.map(|id| id.dot).filter(is_undecided).collect::<BTreeSet<_>>().len();
        let count = self.receipt.pending.unwrap_or(0) as usize;
        // The count of a range over several shards is the sum of its parts.
        let is_at_most_all = count <= least
            || self.receipt.shards.is_some()
            || count <= self.shard.writes.keys().filter(|dot| is_undecided(dot)).count();
        require(least <= count && is_at_most_all, || {
            Violation::safety("pending_writes_are_counted", self.against(least))
        })
    }

    /// Returns this shard's rows in an answer; `None` if the requested revision cannot be read.
    fn rows(&self, answer: &QueryAnswer) -> Option<Rows> {
        let contract = &self.world.degraders.contract;
        let stored = |row: &Row| Version {
            revision: row.mod_revision,
            content: Content::of_bytes(contract.values, &row.value),
        };
        let version = match answer {
            QueryAnswer::Get { row, .. } => row.as_ref().map(stored),
            QueryAnswer::Value { row, .. } => row.as_ref().and_then(|row| match &row.shown {
                ReadResult::Value(value) => {
                    Some(Version { revision: row.mod_revision, content: Content::of_value(value) })
                }
                _ => None,
            }),
            QueryAnswer::Range { items, .. } => {
                let own = items
                    .iter()
                    .filter(|item| contract.sharding().shard_of(&item.key) as usize == self.number);
                return Some(own.map(|item| (item.key.clone(), stored(&item.row))).collect());
            }
            _ => return None,
        };
        Some(self.sent.key().map(<[u8]>::to_vec).zip(version).into_iter().collect())
    }

    /// Returns the requested rows of a state with pending writes on top, and whether any of these is to such a row.
    fn view(&self, state: &State, pending: &[&Write]) -> (Rows, bool) {
        let is_read = |key: &[u8]| self.sent.key().is_none_or(|read| read == key);
        let (mut rows, mut used, mut has_pending) = (state.rows.clone(), BTreeSet::new(), false);
        for write in pending.iter().filter(|write| write.draw.is_none()) {
            has_pending |= is_read(write.key());
            let old = rows.remove(write.key()).map(|version| version.content);
            let is_first = write.idempotency_key.as_ref().is_none_or(|key| used.insert(key));
            let at_least = self.world.degraders.contract.at_least;
            let new = Content::after(old.as_ref(), &write.command, at_least, Origin::default())
                .ok()
                .filter(|_| is_first);
            rows.extend(
                new.unwrap_or(old).map(|content| (write.key().to_vec(), Version { revision: 0, content })),
            );
        }
        rows.retain(|key, _| is_read(key));
        (rows, has_pending)
    }

    /// Checks the first change that a read misses against the level that it named and the age in its receipt.
    fn check_age(&self) -> Result<(), Violation> {
        let (level, receipt) = (self.sent.request.options.read, self.receipt);
        let has_level = match level {
            Some(Read::Strong) => receipt.delivered == Guarantee::Linearizable,
            Some(Read::Causal) => receipt.delivered <= Guarantee::Causal,
            Some(Read::Bounded(ms)) => receipt.staleness_ms.is_some_and(|age_ms| age_ms <= ms),
            Some(Read::Eventual) | None => true,
        };
        require(has_level, || Violation::safety("named_levels_hold", self.against(level)))?;
        let later = &self.shard.replay.steps[self.index as usize..];
        let Some(missed) = later.iter().find(|step| step.state.revision > later[0].state.revision) else {
            return Ok(());
        };
        if receipt.delivered == Guarantee::Linearizable {
            return require(missed.committed_us >= self.sent.sent_us, || {
                Violation::safety("named_levels_hold", self.against(missed))
            });
        }
        // A read of several shards has the ages of its parts, which may wait for each other.
        let read_us = if receipt.shards.is_some() { self.sent.sent_us } else { self.world.now_us };
        let drift_ppm =
            Some(self.world.plan.clock_drift_ppm).filter(|ppm| *ppm > CLOCK_DRIFT_PPM).unwrap_or(0);
        let age_us = receipt.staleness_ms.map(|ms| ms * MS * (SECOND + 2 * drift_ppm) / SECOND);
        require(age_us.is_none_or(|age_us| missed.committed_us + age_us >= read_us), || {
            Violation::safety("answers_are_no_older_than_they_say", self.against(missed))
        })
    }
}
