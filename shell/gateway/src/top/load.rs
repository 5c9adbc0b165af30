//! Samples of the operations of this node's clients in the last minute.
//!
//! Each slice of time counts its first operations exactly, and then samples ever fewer. A request's chance grows with
//! its operations, so a sample of a batch stands for no more of them than any other sample.
//! A request that is no sample takes no lock, and writes no shared memory.

use std::{
    cell::Cell,
    collections::{BTreeMap, VecDeque},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use access::{Action, Api, Kind, Need, Span};
use host::run::NodeView;
use node::{Op, RedisOp, Request};
use quorate_api::top::{ActiveUser, Busiest, Busy, LoadEstimate, TOP_ROWS_MAX, UsedKey, UsedKind, UsedShard};
use types::{
    SYSTEM_KEYSPACE, Sharding,
    limits::{GROUPS_MAX, KEY_BYTES_MAX, RUN_KEY_PREFIX},
};

use super::tally::{Counts, Tally};
use crate::{caller::Caller, gate::visit_needs};

/// Length of a slice.
pub(crate) const SLICE: Duration = Duration::from_secs(10);
/// Number of slices, the current slice included.
const SLICES: usize = 6;
/// Most keys, and most users, in a slice.
const NAMES_MAX: usize = 256;
/// Number of sampled operations after which the rate of samples halves. One request adds at most about as many.
const SAMPLES_PER_RATE: u64 = 64;
/// The rate falls to one of 512 operations.
const HALVINGS_MAX: u32 = 9;
/// A request of this size is always a sample. Its operations share the cost.
const LARGE_BATCH: u64 = 64;
/// Rows of each list in a node's report. A row that is not among one node's first can be so in the sum.
const REPORTED_ROWS: usize = 2 * TOP_ROWS_MAX as usize;

/// A random number of 32 bits. Samples at fixed distances would miss keys that clients use in turn.
#[inline]
fn random() -> u64 {
    thread_local!(static STATE: Cell<u64> = const { Cell::new(0) });
    let state = STATE.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    STATE.set(state);
    state >> 32
}

/// Counts by subject and keyspace.
type Tallies<T, const CAPACITY: usize> = Tally<(T, String), CAPACITY>;

#[derive(Debug, Default)]
struct Slice {
    /// Estimated number of operations.
    operations: u64,
    keys: Tallies<UsedKey, NAMES_MAX>,
    users: Tallies<ActiveUser, NAMES_MAX>,
    shards: Tallies<UsedShard, { GROUPS_MAX as usize }>,
    keyspaces: Tallies<(), { GROUPS_MAX as usize }>,
}

/// The recent operations of a node's clients.
#[derive(Debug)]
pub(crate) struct Load {
    /// Number of operations that a sample stands for, which is a power of two.
    weight: AtomicU64,
    /// The slices with their starts, the newest first.
    slices: Mutex<VecDeque<(Instant, Slice)>>,
}

impl Load {
    pub(crate) fn new(now: Instant) -> Load {
        Load { weight: AtomicU64::new(1), slices: Mutex::new([(now, Slice::default())].into()) }
    }

    fn slices(&self) -> MutexGuard<'_, VecDeque<(Instant, Slice)>> {
        self.slices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a new slice, and forgets the oldest.
    pub(crate) fn advance(&self, now: Instant) {
        let mut slices = self.slices();
        slices.truncate(SLICES - 1);
        slices.push_front((now, Slice::default()));
        self.weight.store(1, Ordering::Relaxed);
    }

    /// Counts a request that the gate has allowed.
    #[inline]
    pub(crate) fn count(&self, view: &NodeView, caller: &Caller, request: &Request) {
        if let Some(weight) = self.draw(batch_size(request))
            && let Some(contract) = view.contract(&request.keyspace)
        {
            self.sample(caller, request, contract.sharding(), weight);
        }
    }

    /// The number of requests that a request of this size stands for, if it is a sample.
    #[inline]
    fn draw(&self, size: u64) -> Option<u64> {
        if size >= LARGE_BATCH {
            return Some(1);
        }
        let weight = (self.weight.load(Ordering::Relaxed) / size.next_power_of_two()).max(1);
        (random() & (weight - 1) == 0).then_some(weight)
    }

    #[cold]
    fn sample(&self, caller: &Caller, request: &Request, sharding: Sharding, weight: u64) {
        let keyspace = &request.keyspace;
        // A blocking command is counted when it runs.
        let is_wait = matches!(request.op, Op::Redis(RedisOp::Wait { .. } | RedisOp::Leave { .. }));
        if is_wait || keyspace == SYSTEM_KEYSPACE {
            return;
        }
        let operations = operations_of(request);
        let writes = operations.iter().filter(|operation| operation.is_write).count() as u64;
        let all = match operations.len() as u64 {
            0 => counts_of(matches!(request.op, Op::Command(_) | Op::Once(..)), weight),
            count => [(count - writes) * weight, writes * weight],
        };
        let user = ActiveUser {
            name: caller.user().unwrap_or(caller.name()).to_owned(),
            logged_in: caller.user().is_some(),
            api: caller.api().map_or("", Api::name).to_owned(),
        };
        let stride =
            (operations.len() as u64).div_ceil(SAMPLES_PER_RATE).max(self.weight.load(Ordering::Relaxed));
        let mut slices = self.slices();
        let slice = &mut slices[0].1;
        slice.users.add((user, keyspace.clone()), all);
        slice.keyspaces.add(((), keyspace.clone()), all);
        // One operation stands for each run, so the keys' counts add up to the request's.
        for run in operations.chunks(stride as usize) {
            let operation = &run[random() as usize % run.len()];
            let ((kind, name), counts) =
                (operation.target(), counts_of(operation.is_write, weight * run.len() as u64));
            // The node rejects a longer key. The keys of runs are hidden, and their queue's row names the function.
            if name.len() <= KEY_BYTES_MAX && !name.starts_with(&RUN_KEY_PREFIX) {
                slice.keys.add((UsedKey { kind, key: Some(name.into()) }, keyspace.clone()), counts);
            }
            let only =
                if kind == UsedKind::Range { request.options.shard } else { Some(sharding.shard_of(name)) };
            for shard in
                only.map_or(0..sharding.shards, |only| only..sharding.shards.min(only.saturating_add(1)))
            {
                slice.shards.add((UsedShard { shard }, keyspace.clone()), counts);
            }
        }
        slice.operations += all[0] + all[1];
        let halvings = (slice.operations / SAMPLES_PER_RATE + 1).ilog2();
        self.weight.store(1 << HALVINGS_MAX.min(halvings), Ordering::Relaxed);
    }

    /// The operations in one keyspace, or in all.
    pub(crate) fn report(&self, now: Instant, keyspace: Option<&str>) -> Busiest {
        let slices = self.slices();
        let seconds = now.saturating_duration_since(slices[slices.len() - 1].0).as_secs_f64().max(1.0);
        let (mut report, mut totals) = (Busiest::default(), Vec::new());
        for (_, slice) in slices.iter() {
            report.keys.extend(rows_of(&slice.keys, keyspace, seconds));
            report.shards.extend(rows_of(&slice.shards, keyspace, seconds));
            report.users.extend(rows_of(&slice.users, keyspace, seconds));
            totals.extend(rows_of(&slice.keyspaces, keyspace, seconds));
        }
        drop(slices);
        totals.iter().for_each(|total| add_estimate(&mut report.estimate, total.estimate));
        Busiest {
            keys: busiest_rows(report.keys, REPORTED_ROWS),
            shards: busiest_rows(report.shards, REPORTED_ROWS),
            users: busiest_rows(report.users, REPORTED_ROWS),
            ..report
        }
    }
}

fn counts_of(is_write: bool, weight: u64) -> Counts {
    if is_write { [0, weight] } else { [weight, 0] }
}

fn rows_of<T: Clone + Ord, const CAPACITY: usize>(
    tally: &Tallies<T, CAPACITY>,
    only: Option<&str>,
    seconds: f64,
) -> impl Iterator<Item = Busy<T>> {
    let selected = tally.iter().filter(move |((_, keyspace), _)| only.is_none_or(|only| only == keyspace));
    selected.map(move |((subject, keyspace), [reads, writes])| Busy {
        keyspace: keyspace.clone(),
        subject: subject.clone(),
        estimate: LoadEstimate { reads, writes, per_s: (reads + writes) as f64 / seconds },
    })
}

pub(crate) fn add_estimate(sum: &mut LoadEstimate, part: LoadEstimate) {
    sum.reads = sum.reads.saturating_add(part.reads);
    sum.writes = sum.writes.saturating_add(part.writes);
    sum.per_s += part.per_s;
}

/// Adds the rows of each subject, and returns the `limit` busiest.
pub(crate) fn busiest_rows<T: Ord>(rows: Vec<Busy<T>>, limit: usize) -> Vec<Busy<T>> {
    let mut sums = BTreeMap::new();
    for Busy { keyspace, subject, estimate } in rows {
        add_estimate(sums.entry((keyspace, subject)).or_default(), estimate);
    }
    let mut rows: Vec<Busy<T>> = sums
        .into_iter()
        .map(|((keyspace, subject), estimate)| Busy { keyspace, subject, estimate })
        .collect();
    rows.sort_by(|one, other| other.estimate.per_s.total_cmp(&one.estimate.per_s));
    rows.truncate(limit);
    rows
}

/// A read or write of keys, or of a stream.
struct Operation<'a> {
    kind: Kind,
    span: Span<'a>,
    is_write: bool,
}

impl Operation<'_> {
    fn target(&self) -> (UsedKind, &[u8]) {
        match &self.span {
            Span::One(name) if self.kind == Kind::Streams => (UsedKind::Stream, name),
            Span::One(key) => (UsedKind::Key, key),
            Span::Range(key, Some(end)) if end.strip_suffix(&[0]) == Some(&key[..]) => (UsedKind::Key, key),
            Span::Range(start, _) => (UsedKind::Range, start),
            Span::Prefix(prefix) => prefix
                .strip_suffix(b"/")
                .map_or((UsedKind::Range, &prefix[..]), |name| (UsedKind::Lock, name)),
        }
    }
}

/// About the number of a request's operations, without collecting them.
fn batch_size(request: &Request) -> u64 {
    // Finding the keys of a Redis command takes a lookup and an allocation.
    if let Op::Redis(RedisOp::Run { program, .. }) = &request.op {
        return program.commands.iter().map(|arguments| arguments.len() as u64 / 2).sum();
    }
    let mut size = 0;
    visit_needs(request, &mut |need| size += u64::from(matches!(need, Need::Named { .. })));
    size
}

/// The operations of a request, from its permissions. A write that also needs `read` is one operation.
fn operations_of(request: &Request) -> Vec<Operation<'_>> {
    let (mut operations, mut follows_write) = (Vec::<Operation<'_>>::new(), false);
    visit_needs(request, &mut |need| {
        if let Need::Named { action, kind: kind @ (Kind::Keys | Kind::Streams), span, .. } = need {
            let is_write = action != Action::Read;
            if is_write || !follows_write || operations.last().is_none_or(|last| last.span != span) {
                operations.push(Operation { kind, span, is_write });
            }
            follows_write = is_write;
        }
    });
    operations
}

#[cfg(test)]
mod tests {
    use keyspace::Query;

    use super::*;

    #[test]
    fn batches_count_by_their_operations() {
        let (start, caller) = (Instant::now(), Caller::server("test"));
        let load = Load::new(start);
        for (key, size, requests, error_max) in [
            ("single", 1, 2_000, 800),
            ("pipeline", 100, 50, 0),
            ("large", 1_000, 200, 0),
            ("small", 10, 20_000, 40_000),
        ] {
            let gets = (0..size).map(|_| Op::Query(Query::Get { key: key.to_owned().into() }));
            let request = Request::new(key, Op::Each(gets.collect()));
            for weight in (0..requests).filter_map(|_| load.draw(batch_size(&request))) {
                load.sample(&caller, &request, Sharding::xxh3(4), weight);
            }
            let Busiest { estimate, keys, .. } = load.report(start, Some(key));
            assert!(estimate.reads.abs_diff(size * requests) <= error_max, "{key}: {estimate:?}");
            assert_eq!(keys[0].estimate.reads, estimate.reads, "{key}");
        }
    }

    #[test]
    fn a_hot_key_is_found_among_a_million_by_few_samples_and_then_forgotten() {
        let (start, caller) = (Instant::now(), Caller::server("test"));
        let (load, mut samples) = (Load::new(start), 0);
        for number in 0..1_000_000 {
            let Some(weight) = load.draw(1) else { continue };
            let key = if number % 8 == 0 { "hot".to_owned() } else { number.to_string() };
            load.sample(
                &caller,
                &Request::new("k", Op::Query(Query::Get { key: key.into() })),
                Sharding::xxh3(4),
                weight,
            );
            samples += 1;
        }
        let Busiest { estimate, keys, shards, .. } = load.report(start + SLICE, None);
        assert!(samples < 3_000, "{samples}");
        assert_eq!(keys[0].subject.key, Some(b"hot"[..].into()));
        assert_eq!(shards[0].subject.shard, Sharding::xxh3(4).shard_of(b"hot"));
        assert!((100_000..150_000).contains(&keys[0].estimate.reads), "{:?}", keys[0]);
        assert!((90_000.0..110_000.0).contains(&estimate.per_s), "{estimate:?}");
        assert_eq!(load.report(start, Some("other")), Busiest::default());
        (0..SLICES).for_each(|_| load.advance(start));
        assert_eq!((load.report(start, None), load.draw(1)), (Busiest::default(), Some(1)));
    }
}
