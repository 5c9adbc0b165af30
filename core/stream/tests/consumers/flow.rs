//! Flow control: fairness between keys, and the limits of keys and queues.

use stream::FlowChange::{Concurrency, Fair, KeyBreaker, KeyConcurrency, KeyOrder, KeyRate, Paused, Rate};
use stream::batch::Codec;
use stream::consume::Streams;
use stream::consume::jobs::{self, QueueCounts, Work};
use stream::*;
use types::rows::StreamRow;

use super::{
    jobs::{attempts, offsets, request, take, work},
    keyed::*,
    queues::{describe, restored, with},
    replica::{Replica, at, done, record},
};

const HOUR_MS: u64 = 60 * 60 * 1_000;

#[test]
fn the_first_take_already_passes_a_flood() {
    let replica = queue(&[]);
    add(&replica, &format!("{}b-", "a".repeat(1_000)));
    assert_eq!(attempts(&take(&replica, 4)), [(0, 1), (1_000, 1), (1_001, 1), (1, 1)]);
    add(&replica, "c");
    assert_eq!(keys(&take(&replica, 2)), "ca");
}

#[test]
fn an_idle_request_soon_asks_again_only_if_a_job_waits_for_a_slot() {
    let cases = [
        (KeyOrder(Some(true)), "aa", [5, 10, 20, 40, 80, 100]),
        (Concurrency(Some(1)), "--", [5, 10, 20, 40, 80, 100]),
        (KeyOrder(Some(true)), "a", [100; 6]),
    ];
    for (limit, letters, expected_ms) in cases {
        let replica = queue(&[limit]);
        add(&replica, letters);
        assert_eq!(take(&replica, 9).len(), 1);
        let sources = vec![JobSource { stream: at().stream, bounds: None }];
        let (names, states) = ([at().stream], done(jobs::queues(&replica, "g", sources)).unwrap());
        let mut waiter = jobs::Waiter::default();
        let mut wait_ms = || {
            let before_ms = replica.now_ms();
            done(waiter.wait(&replica, &names, &states, HOUR_MS, || std::future::ready(()))).unwrap();
            replica.now_ms() - before_ms
        };
        assert_eq!(wait_ms(), 0, "the first wait is for the turn");
        assert_eq!(expected_ms.map(|_| wait_ms()), expected_ms, "{letters}");
    }
}

#[test]
fn a_slow_request_that_meets_the_first_key_still_gets_jobs() {
    let replica = queue(&[]);
    add(&replica, "aab");
    replica.command_ms.set(400);
    assert_eq!(attempts(&take(&replica, 2)), [(0, 1), (2, 1)]);
}

#[test]
fn equal_keys_take_turns() {
    let replica = queue(&[]);
    add(&replica, "aaabbbccc");
    assert_eq!(String::from_iter((0..9).map(|_| finish(&replica, 1))), "abcabcabc");
}

#[test]
fn a_slow_key_gets_no_more_than_its_share_of_the_workers() {
    let replica = queue(&[]);
    add(&replica, "aaaaaaaabbbbbbbb");
    let first = take(&replica, 2);
    assert_eq!(keys(&first), "ab");
    report(&replica, &first[1..], JobAction::Ack);
    assert_eq!(String::from_iter((0..8).map(|_| finish(&replica, 1))), "bbbbbbba");
}

#[test]
fn jobs_with_different_keys_keep_their_order() {
    let replica = queue(&[]);
    add(&replica, "hgfedcba");
    assert_eq!([3, 3, 3].map(|max| finish(&replica, max)), ["hgf", "edc", "ba"]);
    assert_eq!(replica.count_rows(StreamRow::JobKeys), 0, "keys without jobs have no rows");
}

#[test]
fn one_fetch_reads_the_adjacent_jobs_of_different_keys() {
    let replica = queue(&[Fair(true)]);
    let value = "x".repeat(1_000);
    (0..200).for_each(|number| replica.append(&[record(&number.to_string(), Some(&value))], Codec::None));
    assert_eq!(take(&replica, 1).len(), 1);
    replica.fetch_ms.set(100);
    let before_ms = replica.now_ms();
    assert_eq!((offsets(&take(&replica, 100)), replica.now_ms() - before_ms), (Vec::from_iter(1..101), 100));
}

#[test]
fn jobs_without_a_key_keep_their_order_beside_many_keys() {
    let mixed = String::from_iter(('a'..='l').flat_map(|letter| ['-', letter]));
    for max in [1, 4] {
        let replica = queue(&[Fair(true)]);
        add(&replica, &mixed);
        assert_eq!(String::from_iter((0..24).map(|_| finish(&replica, max))), mixed);
    }
}

#[test]
fn a_flood_without_keys_gets_half_of_the_starts_and_of_the_workers() {
    let replica = queue(&[Fair(true)]);
    add(&replica, &format!("{}abcdefghijkl", "-".repeat(1_000)));
    assert_eq!(String::from_iter((0..6).map(|_| finish(&replica, 1))), "-a-b-c");
    // The jobs without a key are slow, and keep their workers.
    let (slow, quick): (Vec<_>, Vec<_>) =
        take(&replica, 4).into_iter().partition(|job| job.record.key.is_none());
    assert_eq!((keys(&slow), keys(&quick)), ("--".to_owned(), "de".to_owned()));
    report(&replica, &quick, JobAction::Ack);
    assert_eq!([(); 3].map(|()| finish(&replica, 2)), ["fg", "hi", "jk"]);
}

#[test]
fn a_take_without_a_choice_between_keys_has_one_entry() {
    let replica = queue(&[]);
    add(&replica, "-----");
    assert_eq!(entries(&replica, || assert_eq!(keys(&take(&replica, 1)), "-")), 1);
    assert_eq!((counts(&replica).flow, finish(&replica, 9)), (FlowState::default(), "----".to_owned()));
    add(&replica, "aab");
    assert_eq!([finish(&replica, 2), finish(&replica, 2)], ["ab", "a"]);
    add(&replica, "a");
    assert_eq!(entries(&replica, || assert_eq!(keys(&take(&replica, 1)), "a")), 1);
    add(&replica, "ab");
    assert_eq!(entries(&replica, || assert_eq!(keys(&take(&replica, 1)), "b")), 2);
}

#[test]
fn without_fairness_jobs_come_as_they_became_ready() {
    let replica = queue(&[Fair(false)]);
    add(&replica, "aaabb");
    assert_eq!(keys(&take(&replica, 2)), "aa");
    set(&replica, None, &[Fair(true)]);
    assert_eq!(finish(&replica, 1), "b");
    set(&replica, None, &[Fair(false)]);
    add(&replica, "c");
    assert_eq!(finish(&replica, 9), "abc");
}

#[test]
fn a_round_labels_once_for_all_its_workers() {
    let replica = queue(&[KeyConcurrency(Some(1))]);
    add(&replica, "aab");
    let busy = |take_id| {
        let holder = JobHolder { member: "a".into(), take_id: Some(take_id) };
        Work { has_transactions: true, holder, ..request(1) }
    };
    let works = [1, 2, 3].map(busy);
    let mut taken = Vec::new();
    let round = || {
        let shares = done(jobs::work_together(&replica, &works, &mut None)).unwrap();
        for (share, work) in shares.into_iter().zip(&works) {
            taken.push(keys(&done(share.complete(&replica, work)).unwrap().jobs));
        }
    };
    assert_eq!(entries(&replica, round), 2);
    assert_eq!(taken, ["a", "b", ""]);
    assert_eq!(keys(&work(&replica, &Work { is_repeated: true, ..busy(2) })), "b");
}

#[test]
fn a_key_runs_no_more_jobs_than_its_limit_and_a_blocked_queue_logs_nothing() {
    let replica = queue(&[KeyConcurrency(Some(2))]);
    add(&replica, "aaaaa---b");
    let mut taken = take(&replica, 9);
    taken.sort_by_key(|job| job.record.offset);
    assert_eq!(keys(&taken), "aa---b");
    assert_eq!(entries(&replica, || assert_eq!(take(&replica, 9), [])), 0);
    report(&replica, &taken[..1], JobAction::Ack);
    assert_eq!(offsets(&take(&replica, 9)), [2]);
    set(&replica, Some('a'), &[KeyConcurrency(Some(3))]);
    assert_eq!(offsets(&take(&replica, 9)), [3]);
}

#[test]
fn a_higher_limit_reaches_more_keys_than_one_entry_visits() {
    let replica = queue(&[KeyConcurrency(Some(1))]);
    let all = Vec::from_iter((0..1_800).map(|number| record(&(number % 600).to_string(), None)));
    replica.append(&all, Codec::Lz4);
    assert_eq!(offsets(&take(&replica, 1_000)), Vec::from_iter(0..600));
    set(&replica, None, &[KeyConcurrency(Some(2))]);
    replica.settle();
    assert_eq!(take(&replica, 1_000).len(), 600);
    assert_eq!(counts(&replica).flow.keys[WaitReason::Concurrency as usize], 600);

    let (mut from, mut pages) = (Some(KeyCursor::default()), Vec::new());
    while let Some(cursor) = from {
        let query = JobQuery::Keys { stream: at().stream, from: cursor, reason: None, limit: 250 };
        let Answer::Jobs(JobAnswer::Keys { keys, next }) = ask(&replica, query) else { panic!("no keys") };
        pages.push(keys.len());
        from = next;
    }
    assert_eq!(pages, [250, 250, 100]);
}

#[test]
fn an_ended_lease_is_renewed_only_into_a_free_slot() {
    for limit in [KeyConcurrency(Some(1)), Concurrency(Some(1))] {
        let replica = queue(&[limit]);
        add(&replica, "aa");
        let first = work(&replica, &request(9));
        replica.pass(1_000);
        let second = take(&replica, 9);
        assert_eq!((offsets(&first), offsets(&second)), (vec![0], vec![1]));
        assert_eq!(report(&replica, &first, JobAction::Renew), [JobOutcome::Fenced]);
        report(&replica, &second, JobAction::Ack);
        assert_eq!(report(&replica, &first, JobAction::Renew), [JobOutcome::Applied]);
    }
}

#[test]
fn the_cancellation_of_a_running_job_frees_its_slot() {
    let replica = queue(&[KeyConcurrency(Some(1))]);
    add(&replica, "aa");
    let stream_id = take(&replica, 9)[0].stream_id;
    change(&replica, JobChange::Cancel { at: at(), stream_id, offset: 0 }).unwrap();
    assert_eq!(offsets(&take(&replica, 9)), [1]);
}

#[test]
fn a_long_backlog_of_a_key_keeps_its_order_while_its_middle_changes() {
    let replica = queue(&[KeyConcurrency(Some(100))]);
    set(&replica, Some('b'), &[Paused(true)]);
    add(&replica, &"ab".repeat(100));
    let (first, mut left) = (take(&replica, 100), Vec::from_iter((0..200_u64).step_by(2)));
    assert_eq!(offsets(&first), left);
    let delay_ms = |offset: u64| 1_000 + offset * 37 % 200;
    for job in first.chunks(1) {
        report(&replica, job, JobAction::Snooze { delay_ms: delay_ms(job[0].record.offset) });
    }
    for offset in left.extract_if(.., |offset| (50..120).contains(&(delay_ms(*offset) - 1_000))) {
        change(&replica, JobChange::Cancel { at: at(), stream_id: first[0].stream_id, offset }).unwrap();
    }
    replica.check_invariants();
    replica.pass(2_000);
    left.sort_by_key(|offset| delay_ms(*offset));
    assert_eq!(Vec::from_iter(left.iter().flat_map(|_| offsets(&take(&replica, 1)))), left);
}

#[test]
fn a_restore_keeps_the_slots_and_the_pauses_of_keys() {
    let original = queue(&[KeyConcurrency(Some(1))]);
    set(&original, Some('c'), &[Paused(true)]);
    add(&original, "aab");
    let taken = take(&original, 9);
    let replica = restored(&original);
    add(&replica, "c");
    assert_eq!((keys(&taken), take(&replica, 9)), ("ab".to_owned(), vec![]));
    report(&replica, &taken, JobAction::Ack);
    assert_eq!(offsets(&take(&replica, 9)), [1]);
}

#[test]
fn labels_from_behind_the_gap_of_a_recovery_follow_their_records() {
    let replica = queue(&[KeyConcurrency(Some(1))]);
    add(&replica, "a");
    let first = take(&replica, 9);
    replica.recover(|| {
        add(&replica, "ab");
        change(&replica, labels(&replica, "ab")).unwrap();
    });
    let second = take(&replica, 9);
    assert_eq!((keys(&second), offsets(&second)), ("b".to_owned(), vec![1_001]));
    report(&replica, &first, JobAction::Ack);
    assert_eq!(offsets(&take(&replica, 9)), [1_000]);
}

#[test]
fn the_running_jobs_of_earlier_rules_count_for_a_new_limit() {
    let (replica, _) = Replica::with(Contract::default());
    replica.rules.set(RuleSet::Fifth);
    add(&replica, "aaab");
    assert_eq!(keys(&take(&replica, 2)), "aa");
    replica.rules.set(RuleSet::Sixth);
    set(&replica, None, &[KeyConcurrency(Some(2))]);
    assert_eq!(keys(&take(&replica, 9)), "b");
}

#[test]
fn under_order_a_retrying_or_dead_job_blocks_only_its_key() {
    let replica = queue(&[KeyOrder(Some(true))]);
    add(&replica, "aab");
    let first = take(&replica, 9);
    assert_eq!(offsets(&first), [0, 2]);
    report(&replica, &first[..1], fail(1_000));
    assert_eq!(take(&replica, 9), []);
    replica.pass(1_000);
    report(&replica, &take(&replica, 9), JobAction::Reject { error: "no".into() });
    assert_eq!(take(&replica, 9), []);
    let blocked = listed(&replica).remove(0);
    assert_eq!(
        (blocked.reason, blocked.oldest, blocked.counts.0),
        (WaitReason::Order, Some(0), [1, 0, 0, 0, 1])
    );
    change(&replica, JobChange::Return { stream: at().stream, job: None }).unwrap();
    for offset in 0..2 {
        let taken = take(&replica, 9);
        assert_eq!(offsets(&taken), [offset]);
        report(&replica, &taken, JobAction::Ack);
    }
}

#[test]
fn labels_that_come_twice_or_after_a_reset_change_nothing() {
    let replica = queue(&[]);
    add(&replica, "ab");
    let both = labels(&replica, "ab");
    change(&replica, both.clone()).unwrap();
    assert_eq!(finish(&replica, 1), "a");
    change(&replica, both.clone()).unwrap();
    assert_eq!(finish(&replica, 9), "b");
    replica.change(Change::Reset { group: "g".into(), offsets: vec![(at(), 0)], backwards: true });
    let cursor = change(&replica, both).unwrap();
    assert!(matches!(cursor, ChangeResult::Labelled(LabelCursor { offset: 0, .. })), "{cursor:?}");
}

#[test]
fn the_work_of_a_failed_reader_goes_to_another_request() {
    let replica = queue(&[KeyConcurrency(Some(1))]);
    add(&replica, "a");
    let sources = vec![JobSource { stream: at().stream, bounds: None }];
    let lost = Take { sources, max: 1, holder: request(1).holder, is_repeated: false };
    let result = change(&replica, JobChange::Work { reports: Vec::new(), lease_ms: 1_000, take: Some(lost) });
    let (worked, key_work) = result.unwrap().worked().unwrap();
    assert_eq!((worked.taken.len(), key_work.offers.len()), (0, 1));
    assert_eq!(work(&replica, &Work { wait_ms: 1, ..request(1) }), []);
    assert_eq!(counts(&replica).flow.unlabelled, 1);
    // A request without a wait must not say that no job is ready, so it outlasts the other reader.
    assert_eq!((finish(&replica, 1), replica.now_ms()), ("a".to_owned(), 1_001));
}

#[test]
fn no_request_finds_the_queue_idle_while_a_blocked_backlog_hides_a_job() {
    let replica = queue(&[]);
    set(&replica, Some('a'), &[Paused(true)]);
    set(&replica, Some('b'), &[Paused(true)]);
    add(&replica, &format!("{}c", "ab".repeat(2_000)));
    replica.command_ms.set(300);
    let ask = |_| done(jobs::work(&replica, &request(1), || std::future::ready(()))).unwrap();
    let (earlier, decided) = (0..20).map(ask).enumerate().find(|(_, result)| !result.is_undecided).unwrap();
    assert!(earlier > 0, "one request has read all keys");
    assert_eq!(keys(&decided.jobs), "c");
    replica.command_ms.set(0);
    report(&replica, &decided.jobs, JobAction::Ack);
    assert_eq!(ask(0), jobs::WorkResult::default());
}

#[test]
fn a_trim_removes_jobs_with_and_without_labels() {
    let replica = queue(&[KeyConcurrency(Some(1))]);
    add(&replica, "aaa");
    let first = take(&replica, 9);
    add(&replica, "bba");
    replica.change(Change::Trim { at: at(), before: Some(4) });
    assert_eq!((offsets(&take(&replica, 9)), counts(&replica).removed), (vec![4], 3));
    report(&replica, &first, JobAction::Ack);
    assert_eq!(offsets(&take(&replica, 9)), [5]);
}

#[test]
fn a_bucket_holds_the_jobs_of_one_second_and_retries_count() {
    let replica = queue(&[KeyRate(rate(2, 1))]);
    add(&replica, "aaaaa");
    replica.pass(HOUR_MS);
    let first = take(&replica, 9);
    assert_eq!(first.len(), 2);
    report(&replica, &first, fail(0));
    let counts = [499, 1, 1_000, 5_000].map(|ms| {
        replica.pass(ms);
        finish(&replica, 9).len()
    });
    assert_eq!(counts, [0, 1, 2, 2]);
}

#[test]
fn a_key_without_jobs_keeps_its_row_only_until_its_bucket_is_full() {
    let original = queue(&[KeyRate(rate(1, 10))]);
    add(&original, "a");
    assert_eq!(finish(&original, 9), "a");
    for replica in [restored(&original), original] {
        add(&replica, "a");
        replica.pass(9_999);
        assert_eq!(finish(&replica, 9), "");
        replica.pass(1);
        assert_eq!(finish(&replica, 9), "a");
        replica.pass(11_000);
        assert_eq!(replica.count_rows(StreamRow::JobKeys), 0);
    }
}

#[test]
fn the_limits_of_a_queue_cover_all_its_partitions() {
    let replica = with(Contract { partitions: 2, ..contract() });
    set(&replica, None, &[Concurrency(Some(3)), Rate(rate(5, 1))]);
    for partition in 0..2 {
        let batch = batch::encode(&Vec::from_iter(&records("----------")), 0);
        replica.produce(Partition::new("s", partition), batch);
    }
    assert_eq!(finish(&replica, 9), "---");
    let mut running = take(&replica, 9);
    assert_eq!((running.len(), counts(&replica).flow.reason), (2, Some(WaitReason::Rate)));
    replica.pass(1_000);
    running.extend(take(&replica, 9));
    assert_eq!((running.len(), counts(&replica).flow.reason), (3, Some(WaitReason::Concurrency)));
    report(&replica, &running, JobAction::Ack);
    set(&replica, None, &[Paused(true)]);
    assert_eq!(entries(&replica, || assert_eq!(take(&replica, 9), [])), 0);
    assert_eq!((counts(&replica).due_for_ms, counts(&replica).unread_ms), (0, None), "no worker is missing");
    set(&replica, None, &[Paused(false)]);
    assert_eq!(finish(&replica, 9), "---");
}

#[test]
fn an_open_breaker_lets_one_job_probe_after_each_backoff() {
    let original = queue(&[KeyBreaker(Some(2))]);
    add(&original, "aaaaaa");
    report(&original, &take(&original, 2), fail(HOUR_MS));
    let replica = restored(&original);
    let open = listed(&replica).remove(0);
    assert_eq!((open.reason, open.due_in_ms, open.failures), (WaitReason::Breaker, Some(1_000), 2));
    let probe_after = |ms: u64| {
        replica.pass(ms - 1);
        assert_eq!(take(&replica, 9), []);
        replica.pass(1);
        let probes = take(&replica, 9);
        assert_eq!((probes.len(), take(&replica, 9).len()), (1, 0));
        probes
    };
    report(&replica, &probe_after(1_000), fail(HOUR_MS));
    let job = token(&probe_after(2_000)[0]);
    replica.transact(vec![TxnStep::Ack { group: "g".into(), job }]).unwrap();
    assert_eq!(attempts(&take(&replica, 9)), [(4, 1), (5, 1)]);
}

#[test]
fn the_snooze_of_a_job_without_a_label_still_stops_its_key() {
    let original = queue(&[]);
    add(&original, "a");
    report(&original, &take(&original, 1), JobAction::SnoozeKey { delay_ms: 5_000 });
    for replica in [restored(&original), original] {
        add(&replica, "ab");
        assert_eq!(finish(&replica, 9), "b");
        replica.pass(4_999);
        assert_eq!((finish(&replica, 9).len(), listed(&replica)[0].reason), (0, WaitReason::Snooze));
        replica.pass(1);
        assert_eq!(attempts(&take(&replica, 9)), [(1, 1), (0, 1)]);
    }
}

#[test]
fn a_pause_outlasts_a_reset_and_goes_with_its_stream() {
    let replica = queue(&[]);
    set(&replica, Some('a'), &[Paused(true)]);
    add(&replica, "aab");
    assert_eq!(finish(&replica, 9), "b");
    replica.pass(HOUR_MS);
    let QueueCounts { flow, due_for_ms, unread_ms, .. } = counts(&replica);
    assert_eq!(
        (flow.keys[WaitReason::Pause as usize], flow.overrides, due_for_ms, unread_ms),
        (1, 1, 0, None)
    );
    replica.change(Change::Reset { group: "g".into(), offsets: vec![(at(), 0)], backwards: true });
    assert_eq!(finish(&replica, 9), "b");
    let overrides = ask(&replica, JobQuery::Overrides { stream: at().stream, after: JobKey::default() });
    let paused = KeyLimits { is_paused: true, ..KeyLimits::default() };
    assert_eq!(overrides.into_overrides().unwrap(), (vec![(key('a'), paused)], false));
    let sources = vec![JobSource { stream: at().stream, bounds: None }];
    assert_eq!(ask(&replica, JobQuery::Queues { sources }).into_queues().unwrap()[0][0].ready, 0);
    replica.change(Change::Delete { stream: at().stream, version: None });
    replica.settle();
    assert_eq!(replica.count_rows(StreamRow::JobKeys), 0);
}

#[test]
fn the_cancellation_of_a_key_finds_its_unread_jobs_and_spares_the_running() {
    let replica = queue(&[]);
    add(&replica, "aaa");
    let first = take(&replica, 3);
    report(&replica, &first[1..2], fail(HOUR_MS));
    report(&replica, &first[2..], JobAction::Reject { error: "no".into() });
    add(&replica, &"ab".repeat(900));
    assert_eq!((cancel(&replica, 'a'), cancel(&replica, 'a')), (902, 0));
    assert_eq!(finish(&replica, 1_000), "b".repeat(900));
    assert_eq!(report(&replica, &first[..1], JobAction::Ack), [JobOutcome::Applied]);
    assert_eq!(counts(&replica).counts.sum(), 0);
}

#[test]
fn settings_that_contradict_each_other_are_refused() {
    let replica = queue(&[KeyOrder(Some(true))]);
    for (of, invalid) in [
        (None, Concurrency(Some(0))),
        (None, KeyConcurrency(Some(0))),
        (None, KeyBreaker(Some(0))),
        (None, Rate(rate(0, 1))),
        (None, KeyRate(rate(1, 0))),
        (None, KeyConcurrency(Some(2))),
        (Some('a'), KeyConcurrency(Some(2))),
        (None, Fair(false)),
        (Some('a'), Concurrency(Some(1))),
        (Some('-'), Paused(true)),
    ] {
        let refused = change(&replica, setting(of, &[invalid]));
        assert!(matches!(refused, Err(Refusal::Invalid(_))), "{of:?} with {invalid:?}: {refused:?}");
    }
    let split = Err(Refusal::KeysNeedOnePartition(at().stream));
    let grow = || {
        let Stream { name, id, version, contract } = describe(&replica).0;
        let contract = Contract { partitions: 2, ..contract }.into();
        done(replica.command(Change::Alter { stream: name, id, version, contract }.into())).unwrap()
    };
    assert_eq!(grow(), split);
    set(&replica, None, &[KeyOrder(Some(false))]);
    grow().unwrap();
    assert_eq!(change(&replica, setting(None, &[KeyRate(rate(1, 1))])), split);
    assert_eq!(change(&replica, setting(Some('a'), &[Paused(true)])), split);
}

#[test]
fn a_queue_refuses_an_override_beyond_its_limit_and_forgets_none() {
    let replica = queue(&[]);
    let pause = |number: u64, is_paused| {
        let key = Some(JobKey::of(Some(number.to_string().as_bytes())));
        change(&replica, JobChange::SetFlow { stream: at().stream, key, changes: vec![Paused(is_paused)] })
    };
    for number in 0..limits::KEY_OVERRIDES_MAX {
        pause(number, true).unwrap();
    }
    assert!(matches!(pause(u64::MAX, true), Err(Refusal::Limit { .. })));
    pause(0, false).unwrap();
    pause(u64::MAX, true).unwrap();
    assert_eq!(counts(&restored(&replica)).flow.overrides, limits::KEY_OVERRIDES_MAX);
}

#[test]
fn long_keys_stay_text_and_stay_apart() {
    let long = ["a", "b"].map(|end| format!("{}{end}", "€".repeat(100)));
    let short = JobKey::of(Some(long[0].as_bytes()));
    assert!(str::from_utf8(short.0.as_ref().unwrap()).unwrap().starts_with("€€"));
    assert_eq!(JobKey::of(short.0.as_deref()), short);
    let replica = queue(&[]);
    let changes = vec![Paused(true)];
    change(&replica, JobChange::SetFlow { stream: at().stream, key: Some(short), changes }).unwrap();
    replica.append(&long.map(|key| record(&key, None)), Codec::None);
    assert_eq!(offsets(&take(&replica, 9)), [1]);
}

#[test]
fn flow_control_needs_its_cluster_version() {
    let snooze =
        JobReport { at: at(), offsets: 0..1, token: 1, action: JobAction::SnoozeKey { delay_ms: 1 } };
    for change in [
        setting(None, &[Paused(true)]),
        labels(&queue(&[]), ""),
        JobChange::CancelKey { at: at(), stream_id: 1, key: key('a'), before: 1 },
        JobChange::Work { reports: vec![snooze], lease_ms: 1, take: None },
    ] {
        let command = Command::from(Change::Jobs { group: "g".into(), change });
        assert_eq!(command.cluster_version(), types::Feature::FlowControl.since(), "{command:?}");
    }
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_of_flow_control_are_noticed() {
    use types::Planted;
    let tests: [(Planted, fn()); 8] = [
        (Planted::RenewExceedsLimit, an_ended_lease_is_renewed_only_into_a_free_slot),
        (Planted::RestoreDropsLabels, a_restore_keeps_the_slots_and_the_pauses_of_keys),
        (Planted::RetryFreesKey, under_order_a_retrying_or_dead_job_blocks_only_its_key),
        (Planted::IndexAppliedTwice, labels_that_come_twice_or_after_a_reset_change_nothing),
        (Planted::IdleKeyForgetsRate, a_key_without_jobs_keeps_its_row_only_until_its_bucket_is_full),
        (Planted::BreakerProbesTwice, an_open_breaker_lets_one_job_probe_after_each_backoff),
        (Planted::CancelLeaksSlot, the_cancellation_of_a_running_job_frees_its_slot),
        (Planted::TiesFavourLowOffsets, equal_keys_take_turns),
    ];
    for (bug, test) in tests {
        Planted::plant(Some(bug));
        let result = std::panic::catch_unwind(test);
        Planted::plant(None);
        assert!(result.is_err(), "{bug:?} was not noticed");
    }
}
