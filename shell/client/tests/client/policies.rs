//! Invariants of each policy under random events at random times.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proptest::{collection::vec, prelude::*};
use quorate::{
    Applied,
    policy::{
        Backoff, Breaker, BreakerSettings, BreakerState, Bulkhead, BulkheadSettings, Cache, CacheSettings,
        Coalesce, Follow, Gather, GatherSettings, Hedge, HedgeSettings, OutlierSettings, Outliers,
        RetryBudget,
        balance::{self, Load},
        cache::Found,
        nodes::Nodes,
    },
};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Reads use their own zone as long as it has a healthy node that was not tried yet. Writes ignore zones.
#[test]
fn readers_prefer_their_zone() {
    let picked = |prepare: &dyn Fn(&mut Nodes), asked: &[usize], near: bool| -> BTreeSet<usize> {
        let draw = |random: u32| {
            let mut nodes = Nodes::new(5, BreakerSettings::default(), OutlierSettings::default());
            (0..3).for_each(|node| nodes.set_far(node, true));
            prepare(&mut nodes);
            nodes
                .pick(Duration::ZERO, asked, false, near, f64::from(random) / 100.0)
                .expect("all are willing")
                .0
        };
        (0..100).map(draw).collect()
    };
    assert_eq!(picked(&|_| {}, &[], true), [3, 4].into());
    assert_eq!(picked(&|_| {}, &[3], true), [4].into());
    assert_eq!(picked(&|nodes| nodes.rest(3, ms(1)), &[4], true), [0, 1, 2].into());
    assert!(picked(&|_| {}, &[], false).len() > 2);
}

proptest! {
    /// In any mix of calls and retries there are at most `calls * percent / 100 + burst` retries.
    #[test]
    fn the_budget_is_never_exceeded(burst in 0..20u32, percent in 0..50u32, steps in vec(any::<bool>(), 0..500)) {
        let mut budget = RetryBudget::new(burst, percent);
        let (mut calls, mut taken) = (0, 0);
        for is_call in steps {
            if is_call {
                budget.on_call();
                calls += 1;
            } else {
                taken += u32::from(budget.take());
            }
            prop_assert!(taken * 100 <= calls * percent + burst * 100);
        }
    }

    /// Pauses use their whole range, which doubles up to its maximum.
    #[test]
    fn pauses_are_within_a_range_that_doubles(failures in 1..100u32, random in 0.0..1.0f64) {
        let backoff = Backoff::default();
        let range = backoff.pause(failures, 1.0);
        prop_assert!(range <= backoff.max && backoff.pause(failures, random) <= range);
        prop_assert_eq!(backoff.pause(failures + 1, 1.0), (range * 2).min(backoff.max));
        prop_assert_eq!(backoff.pause(failures, 0.0), Duration::ZERO);
    }

    /// For any sequence of writes and responses, each write is sent once, soon and in order, in a batch of limited
    /// size. A single write does not wait.
    #[test]
    fn writes_travel_together_and_wait_for_no_longer_than_that(steps in vec((0..1_500u64, 0..4u8), 0..300)) {
        let settings = GatherSettings::default();
        let mut gather = Gather::new(settings);
        let (mut now, mut joined, mut sent, mut under_way) = (Duration::ZERO, Vec::new(), 0, 0);
        for (pause, what) in steps {
            let next = now + Duration::from_micros(pause);
            // The driver calls on time.
            let due = gather.due_at().filter(|due_at| *due_at <= next);
            now = due.unwrap_or(next);
            let batch = match due {
                Some(_) => gather.on_time(now),
                None if what > 0 => {
                    joined.push(now);
                    let batch = gather.join(now, joined.len() - 1);
                    prop_assert!(under_way > 0 || batch == [joined.len() - 1], "it was alone");
                    batch
                }
                None if under_way > 0 => {
                    under_way -= 1;
                    gather.on_answer()
                }
                None => Vec::new(),
            };
            prop_assert!(due.is_none() || !batch.is_empty());
            prop_assert!(batch.len() <= settings.writes_max);
            under_way += usize::from(!batch.is_empty());
            for write in batch {
                prop_assert_eq!(write, sent);
                prop_assert!(now <= joined[write] + settings.delay_max);
                sent += 1;
            }
            prop_assert!(sent == joined.len() || gather.due_at().is_some(), "forgotten");
        }
    }

    /// Nodes begin at the requested position or earlier, repeat events, omit irrelevant ones, and fail at any time.
    /// Each change is still delivered once and in order, and none is missing.
    #[test]
    fn a_watch_receives_every_revision_once(
        changes in prop::collection::btree_set(1..200u64, 0..60),
        lives in vec((0..5u64, 0..80usize, -1..3i64, 0..3_000u64), 1..60),
    ) {
        let (mut follow, mut now) = (Follow::new(Duration::ZERO, Some(1), ms(60_000), Backoff::default()), Duration::ZERO);
        let mut delivered = Vec::new();
        for (early, events, skips, lasts) in lives {
            let asked = follow.next().unwrap();
            // A node that begins too late is detected.
            let from = if skips > 1 { asked + 1 } else { asked.saturating_sub(early).max(1) };
            prop_assert_eq!(follow.on_started(now, from), from <= asked);
            if from <= asked {
                let next: Vec<u64> = changes.range(from..).copied().take(events).collect();
                delivered.extend(next.into_iter().filter(|revision| follow.on_told(*revision)));
            }
            now += ms(lasts);
            now = follow.on_lost(now, 0.5).expect("it is served again and again");
        }
        let expected: Vec<u64> = changes.range(..follow.next().unwrap()).copied().collect();
        prop_assert_eq!(delivered, expected);
    }

    /// For any responses, an open breaker allows nothing, and a half-open one allows at most its probes. The time
    /// between two openings is at least the configured one.
    #[test]
    fn a_breaker_never_flaps_faster_than_it_stays_open(
        steps in vec((0..400u64, 0..4u8, any::<prop::sample::Index>()), 0..600),
    ) {
        let settings = BreakerSettings::default();
        let mut breaker = Breaker::new(settings);
        let (mut now, mut permits, mut opened) = (Duration::ZERO, Vec::new(), None::<Duration>);
        let mut probes = 0;
        for (pause, what, which) in steps {
            now += ms(pause);
            let before = breaker.state();
            if what < 2 {
                let permit = breaker.try_acquire(now);
                if before == BreakerState::Open && opened.is_some_and(|at| now < at + settings.open_for) {
                    prop_assert!(permit.is_none(), "open");
                }
                probes = if before == breaker.state() { probes } else { 0 };
                if breaker.state() == BreakerState::HalfOpen && permit.is_some() {
                    probes += 1;
                    prop_assert!(probes <= settings.probes, "half open");
                }
                permits.extend(permit);
            } else if !permits.is_empty() {
                let permit = permits.remove(which.index(permits.len()));
                breaker.on_result(permit, now, ms(pause), what == 3);
            }
            if breaker.state() == BreakerState::Open && before != BreakerState::Open {
                prop_assert!(opened.is_none_or(|at| now >= at + settings.open_for), "flaps");
                opened = Some(now);
            }
        }
    }

    /// The limit stays within its bounds, and the number of running calls within the limit.
    #[test]
    fn a_bulkhead_keeps_its_bounds(steps in vec((0..100u64, 0..4u8), 0..1000)) {
        let mut settings = BulkheadSettings::default();
        (settings.min, settings.first, settings.max) = (2, 5, 20);
        let mut bulkhead = Bulkhead::new(settings);
        let mut now = Duration::ZERO;
        for (pause, what) in steps {
            now += ms(pause);
            match what {
                0 | 1 => {
                    let entered = bulkhead.enter();
                    prop_assert!(!entered || bulkhead.inside() <= bulkhead.limit());
                }
                2 if bulkhead.inside() > 0 => {
                    bulkhead.on_answer();
                    bulkhead.leave();
                }
                _ => bulkhead.on_overload(now),
            }
            prop_assert!((settings.min..=settings.max).contains(&bulkhead.limit()));
        }
    }

    /// Whichever nodes are slow, a majority is never ejected.
    #[test]
    fn most_nodes_are_asked(count in 1..8usize, steps in vec((0..50u64, any::<prop::sample::Index>(), 0..5000u64), 0..600)) {
        let mut outliers = Outliers::new(OutlierSettings::default(), count);
        let mut now = Duration::ZERO;
        for (pause, node, took) in steps {
            now += ms(pause);
            outliers.on_latency(node.index(count), now, ms(took));
            let ejected = (0..count).filter(|node| outliers.is_ejected(*node, now)).count();
            prop_assert!(ejected * 2 < count);
        }
    }

    /// The selected node is one of the candidates, and never the single worst one.
    #[test]
    fn the_worst_node_is_not_picked(costs in vec(1..1000u64, 2..8), random in 0.0..1.0f64) {
        let now = ms(1);
        let mut loads = vec![Load::default(); costs.len()];
        for (load, cost) in loads.iter_mut().zip(&costs) {
            load.on_latency(now, ms(*cost));
        }
        let candidates: Vec<usize> = (0..costs.len()).collect();
        let picked = balance::pick(&candidates, &loads, now, random).expect("there are candidates");
        let worst = costs.iter().max().copied().unwrap_or_default();
        let worsts = costs.iter().filter(|cost| **cost == worst).count();
        prop_assert!(worsts > 1 || costs[picked] < worst);
    }

    /// The delay is one of the observed latencies, or the minimum.
    #[test]
    fn hedges_wait_as_long_as_most_reads_take(took in vec(0..100u64, 0..300)) {
        let settings = HedgeSettings::default();
        let mut hedge = Hedge::new(settings);
        took.iter().for_each(|took| hedge.on_latency(ms(*took)));
        match hedge.after() {
            None => prop_assert!(took.len() < 20),
            Some(after) => {
                prop_assert!(after >= settings.after_min);
                prop_assert!(after == settings.after_min || took.iter().any(|took| ms(*took) == after));
            }
        }
    }

    /// No result is older than allowed for its use, ages are correct, and there are never too many entries.
    #[test]
    fn a_cache_never_lies_about_age(steps in vec((0..50u64, 0..10u8, any::<bool>()), 0..400)) {
        let mut settings = CacheSettings::default();
        (settings.fresh, settings.while_revalidating, settings.if_error) = (ms(20), ms(60), ms(200));
        settings.entries_max = 5;
        let mut cache = Cache::new(settings);
        let mut now = ms(1000);
        for (pause, key, put) in steps {
            now += ms(pause);
            // The value is the time at which it was valid.
            if put {
                cache.put(now - ms(pause), key, now - ms(pause));
            }
            prop_assert!(cache.len() <= settings.entries_max);
            match cache.get(now, &key) {
                Found::Fresh(value, age) => prop_assert!(age < settings.fresh && now - value == age),
                Found::Aging(value, age) => prop_assert!(age < settings.while_revalidating && now - value == age),
                Found::Missing => {}
            }
            if let Some((value, age)) = cache.get_after_error(now, &key) {
                prop_assert!(age < settings.if_error && now - value == age);
            }
        }
    }

    /// Every reader gets one result, and a strong reader that of a request sent after it arrived. At most one
    /// request is running at a time.
    #[test]
    fn shared_reads_are_new_enough(steps in vec((0..3u8, any::<bool>(), any::<bool>()), 0..300)) {
        let mut reads: Coalesce<u8, u32> = Coalesce::default();
        let (mut time, mut asked_at, mut notified) = (0, BTreeMap::new(), BTreeSet::new());
        let mut strong_readers = BTreeSet::new();
        let mut answer = |reads: &mut Coalesce<u8, u32>, asked_at: &mut BTreeMap<u8, u32>, key: u8, time: u32, strong: &BTreeSet<u32>| {
            let (waiting, again) = reads.on_answer(&key);
            let began = if again { asked_at.insert(key, time) } else { asked_at.remove(&key) };
            waiting
                .into_iter()
                .all(|reader| notified.insert(reader) && (!strong.contains(&reader) || began >= Some(reader)))
        };
        for (key, joins, strong) in steps {
            time += 1;
            if joins {
                if strong {
                    strong_readers.insert(time);
                }
                if reads.join(key, strong, time) {
                    prop_assert!(asked_at.insert(key, time).is_none());
                }
            } else if asked_at.contains_key(&key) {
                prop_assert!(answer(&mut reads, &mut asked_at, key, time, &strong_readers));
            }
        }
        while let Some(key) = asked_at.keys().next().copied() {
            time += 1;
            prop_assert!(answer(&mut reads, &mut asked_at, key, time, &strong_readers));
        }
    }

    /// Sessions behave like the cluster's own tokens.
    #[test]
    fn sessions_join_as_the_clusters_do(one in session(), other in session()) {
        let join = |one: &str, other: &str| {
            let (mut ours, mut theirs) = (one.parse::<quorate::Session>().unwrap(), one.parse::<types::SessionToken>().unwrap());
            ours.join(&other.parse().unwrap());
            theirs.join(&other.parse().unwrap());
            (ours.to_string(), theirs.to_string())
        };
        let (ours, theirs) = join(&one, &other);
        prop_assert_eq!(ours, theirs);
    }
}

fn session() -> impl Strategy<Value = String> {
    let pairs = || prop::collection::btree_map(1..9u64, 1..99u64, 0..4);
    let text = |pairs: &BTreeMap<u64, u64>| {
        pairs.iter().map(|(of, index)| format!("{of}:{index}")).collect::<Vec<_>>().join(",")
    };
    (pairs(), pairs(), 0..3u64).prop_map(move |(seen, vector, wall_ms)| {
        let vector = if vector.is_empty() { String::new() } else { format!(";77={}", text(&vector)) };
        let hlc = if wall_ms == 0 { String::new() } else { format!("@{wall_ms}.00007") };
        format!("{}{vector}{hlc}", text(&seen))
    })
}

/// The client knows every code of the nodes, and agrees on whether the operation was applied.
#[test]
fn all_codes_of_the_cluster_are_known() {
    for code in types::ErrorCode::ALL {
        assert_eq!(quorate::Code::from_name(code.name()).name(), code.name());
    }
    let said = serde_json::to_string(&types::Applied::Unknown).unwrap();
    assert_eq!(serde_json::from_str::<Applied>(&said).unwrap(), Applied::Unknown);
}
