//! The requests of workers, where offsets and records differ.

use std::collections::BTreeSet;

use stream::batch::Codec;
use stream::consume::{
    Streams,
    jobs::{self, Job, Work},
};
use stream::*;

use super::{
    replica::{ALL, Replica, at, done, record},
    restore::{finish, send},
};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

pub fn request(max: u64) -> Work {
    Work {
        group: "g".into(),
        results: Vec::new(),
        streams: vec![at().stream],
        holder: JobHolder { member: "a".into(), take_id: None },
        is_repeated: false,
        max,
        bytes: 1 << 20,
        wait_ms: 0,
        lease_ms: 1_000,
        has_transactions: false,
        is_sharded: false,
    }
}

pub fn work(replica: &Replica, work: &Work) -> Vec<Job> {
    done(jobs::work(replica, work, || std::future::ready(()))).unwrap().jobs
}

fn report(replica: &Replica, jobs: &[Job], action: &JobAction) {
    let named = |job: &Job| JobToken { at: at(), offset: job.record.offset, token: job.span.token };
    work(
        replica,
        &Work { results: jobs.iter().map(|job| (named(job), action.clone())).collect(), ..request(0) },
    );
}

pub fn attempts(jobs: &[Job]) -> Vec<(u64, u32)> {
    jobs.iter().map(|job| (job.record.offset, job.span.attempts)).collect()
}

/// The waiting, running, retrying, dying and dead jobs.
fn counts(replica: &Replica) -> [u64; 5] {
    done(jobs::job_counts(replica, "g")).unwrap().0[0].counts.0
}

pub fn with_jobs(count: usize, contract: Contract) -> Replica {
    let (replica, _) = Replica::with(contract);
    replica.rules.set(RuleSet::Sixth);
    add(&replica, count);
    replica
}

/// Appends jobs without a key.
fn add(replica: &Replica, count: usize) {
    replica.append(&vec![NewRecord { key: None, ..record("", Some("v")) }; count], Codec::None);
}

/// A take whose leases outlast the test.
pub fn take(replica: &Replica, max: u64) -> Vec<Job> {
    work(replica, &Work { lease_ms: limits::LEASE_MS_MAX, ..request(max) })
}

pub fn offsets(jobs: &[Job]) -> Vec<u64> {
    jobs.iter().map(|job| job.record.offset).collect()
}

#[test]
fn new_released_and_retried_jobs_come_in_the_order_in_which_they_became_ready() {
    let replica = with_jobs(8, Contract::default());
    let first = take(&replica, 4);
    for job in &first[..3] {
        replica.pass(1_000);
        add(&replica, 1);
        report(&replica, std::slice::from_ref(job), &JobAction::Snooze { delay_ms: 500 });
        assert_eq!(offsets(&take(&replica, 1)), [job.record.offset + 4]);
    }
    replica.pass(1_000);
    report(&replica, &first[3..], &JobAction::Release);
    replica.pass(1);
    add(&replica, 1);
    let order = [1, 3, 9].map(|max| offsets(&take(&replica, max)));
    assert_eq!(order, [vec![7], vec![8, 0, 9], vec![1, 10, 2, 3, 11]]);
}

#[test]
fn a_hole_among_the_new_jobs_keeps_the_turns_of_the_others() {
    let replica = with_jobs(8, Contract::default());
    let first = take(&replica, 1);
    for _ in 0..6 {
        replica.pass(1_000);
        add(&replica, 1);
        take(&replica, 1);
    }
    let (stream_id, holes) = (first[0].stream_id, vec![7..9, 9..11]);
    let skip = JobChange::Skip { at: at(), stream_id, offsets: holes, token: None };
    replica.change(Change::Jobs { group: "g".into(), change: skip });
    replica.pass(1);
    report(&replica, &first, &JobAction::Release);
    assert_eq!(offsets(&take(&replica, 9)), [11, 12, 13, 0]);
}

#[test]
fn the_cancellation_of_a_new_job_keeps_the_turns_of_the_jobs_before_it() {
    let replica = with_jobs(4, Contract::default());
    let first = take(&replica, 1);
    replica.pass(1_000);
    report(&replica, &first, &JobAction::Release);
    replica.pass(1_000);
    let cancel = JobChange::Cancel { at: at(), stream_id: first[0].stream_id, offset: 3 };
    replica.change(Change::Jobs { group: "g".into(), change: cancel });
    assert_eq!(offsets(&take(&replica, 9)), [1, 2, 0]);
}

#[test]
fn jobs_that_reach_no_worker_keep_their_place_in_front() {
    let replica = with_jobs(6, Contract::default());
    replica.pass(1_000);
    for offset in 0..6 {
        assert_eq!(attempts(&work(&replica, &Work { bytes: 1, ..request(3) })), [(offset, 1)]);
        replica.pass(1);
    }
}

#[test]
fn one_fetch_reads_all_retries_of_a_batch_in_the_order_of_their_turns() {
    let replica = with_jobs(1_000, Contract::default());
    report(&replica, &take(&replica, 1_000), &JobAction::Fail { error: String::new(), delay_ms: None });
    replica.pass(1_000);
    // A slow fetch ends the reading, but not before the decoded records are used.
    replica.fetch_ms.set(2_000);
    let before_ms = replica.now_ms();
    let mut jobs = work(&replica, &Work { bytes: 100 * record_bytes(), ..request(1_000) });
    assert_eq!((jobs.len(), replica.now_ms() - before_ms), (100, 2_000));
    jobs.extend(take(&replica, 1_000));
    assert_eq!((BTreeSet::from_iter(offsets(&jobs)).len(), replica.now_ms() - before_ms), (1_000, 4_000));
    assert!(jobs.iter().all(|job| job.span.attempts == 2) && !offsets(&jobs[..100]).is_sorted());
}

/// The decoded size of a record of [`add`].
fn record_bytes() -> usize {
    size_of::<batch::Record>() + "v".len()
}

#[test]
fn a_take_on_a_slow_disk_answers_with_some_jobs_and_the_others_lose_no_attempt() {
    let replica = with_jobs(1, Contract::default());
    (0..5).for_each(|_| replica.append(&[record("k", Some(&"x".repeat(200_000)))], Codec::None));
    let all = work(&replica, &Work { bytes: 8 << 20, ..request(6) });
    report(&replica, &all[..1], &JobAction::Ack);
    report(&replica, &all[1..], &JobAction::Fail { error: String::new(), delay_ms: Some(0) });
    replica.fetch_ms.set(1_000);
    let takes = [(); 5].map(|()| attempts(&take(&replica, 9)));
    assert_eq!(takes, [1, 2, 3, 4, 5].map(|offset| vec![(offset, 2)]));
}

/// A queue whose ready jobs lie in every second of 40 batches, and these jobs.
fn with_scattered_jobs() -> (Replica, Vec<Job>) {
    let replica = with_jobs(1, Contract::default());
    let batch = vec![NewRecord { key: None, ..record("", Some(&"x".repeat(200))) }; 200];
    (0..40).for_each(|_| replica.append(&batch, Codec::None));
    let mut scattered = Vec::new();
    while let jobs @ [_, ..] = &take(&replica, 1_000)[..] {
        let (kept, others): (Vec<_>, Vec<_>) =
            jobs.iter().cloned().partition(|job| job.record.offset % 400 == 7);
        report(&replica, &others, &JobAction::Ack);
        scattered.extend(kept);
    }
    report(&replica, &scattered, &JobAction::Release);
    replica.fetch_ms.set(100);
    (replica, scattered)
}

#[test]
fn two_fetches_read_the_scattered_jobs_of_a_take() {
    let (replica, scattered) = with_scattered_jobs();
    let before_ms = replica.now_ms();
    let jobs = work(&replica, &Work { bytes: 4 << 20, ..request(100) });
    assert_eq!((offsets(&jobs), replica.now_ms() - before_ms), (offsets(&scattered), 200));
}

#[test]
fn two_fetches_read_the_scattered_batches_of_a_share_consumer() {
    let (replica, scattered) = with_scattered_jobs();
    let sources = vec![JobSource { stream: at().stream, bounds: None }];
    let take = Some(Take { sources, max: 100, holder: request(1).holder, is_repeated: false });
    let change = JobChange::Work { reports: Vec::new(), lease_ms: 1_000, take };
    let (worked, _) = replica.change(Change::Jobs { group: "g".into(), change }).worked().unwrap();
    let mut budget = jobs::BatchBudget { max_bytes: 4 << 20, used_bytes: 0, record_bytes: 100 };
    let before_ms = replica.now_ms();
    let read =
        done(jobs::read_batches(&replica, "g", worked.taken, &mut budget)).unwrap().remove(0).1.unwrap();
    let firsts = read.batches.iter().map(|bytes| batch::Header::parse(bytes).unwrap().base_offset);
    assert_eq!(Vec::from_iter(firsts.map(|first| first + 6)), offsets(&scattered));
    assert_eq!(Vec::from_iter(read.spans.iter().map(|span| span.offsets.start)), offsets(&scattered));
    assert_eq!(replica.now_ms() - before_ms, 200);
}

#[test]
fn a_late_undo_of_the_first_try_leaves_a_repeated_take_its_jobs() {
    let replica = with_jobs(2, Contract::default());
    let take = Work { holder: JobHolder { member: "a".into(), take_id: Some(7) }, ..request(2) };
    let first = work(&replica, &take);
    assert_eq!(attempts(&work(&replica, &Work { is_repeated: true, ..take })), [(0, 1), (1, 1)]);
    report(&replica, &first, &JobAction::Undo { due_ms: first[0].span.due_ms });
    assert_eq!((counts(&replica), attempts(&work(&replica, &request(2)))), ([0, 2, 0, 0, 0], vec![]));
}

#[test]
fn markers_and_aborted_records_are_no_jobs_and_an_open_transaction_waits() {
    let (replica, _) = Replica::with(Contract::default());
    replica.end(replica.begin("t", &vec![record("k", None); 500]), false);
    replica.end(replica.begin("t", &[record("k", None)]), true);
    let open = replica.begin("t", &[record("k", None)]);
    let first = work(&replica, &request(1));
    assert_eq!((attempts(&first), attempts(&work(&replica, &request(9)))), (vec![(501, 1)], vec![]));
    replica.end(open, true);
    let second = work(&replica, &request(9));
    assert_eq!((attempts(&second), counts(&replica)), (vec![(503, 1)], [0, 2, 0, 0, 0]));
}

#[test]
fn jobs_that_do_not_fit_into_the_response_lose_no_attempt() {
    let replica = with_jobs(3, Contract::default());
    for offset in 0..3 {
        assert_eq!(attempts(&work(&replica, &Work { bytes: 1, ..request(3) })), [(offset, 1)]);
    }
}

#[test]
fn the_backoff_doubles_up_to_its_limit_and_separates_the_jobs_of_a_take() {
    let hints = [(BACKOFF, "10000"), (BACKOFF_MAX, "30000")].map(|(name, ms)| (name.into(), ms.into()));
    let replica = with_jobs(100, Contract { hints: hints.into(), ..Contract::default() });
    let long = Work { lease_ms: limits::LEASE_MS_MAX, ..request(100) };
    let mut jobs = work(&replica, &long);
    for backoff_ms in [10_000, 20_000, 30_000, 30_000] {
        report(&replica, &jobs, &JobAction::Fail { error: String::new(), delay_ms: None });
        let take_after = |ms| {
            replica.pass(ms);
            work(&replica, &long)
        };
        assert_eq!(take_after(backoff_ms / 2 - 1), []);
        jobs = take_after(backoff_ms / 4);
        assert!((20..80).contains(&jobs.len()), "{} jobs", jobs.len());
        jobs.extend(take_after(backoff_ms / 4 + 1));
        assert_eq!(jobs.len(), 100);
    }
}

#[test]
fn a_restore_keeps_many_scattered_jobs_even_if_its_sections_repeat() {
    let (original, copy) = (with_jobs(1_000, Contract::default()), Replica::empty(0));
    copy.rules.set(RuleSet::Sixth);
    let (even, odd): (Vec<_>, Vec<_>) =
        work(&original, &request(900)).into_iter().partition(|job| job.record.offset % 2 == 0);
    report(&original, &even, &JobAction::Ack);
    report(&original, &odd, &JobAction::Fail { error: "e".repeat(512), delay_ms: Some(DAY_MS) });
    for section in original.export(&BTreeSet::new()) {
        (0..2).for_each(|_| send(&copy, &section).unwrap());
    }
    finish(&copy).unwrap();
    assert_eq!(counts(&copy), [100, 0, 450, 0, 0]);
    copy.pass(DAY_MS - 1);
    assert_eq!(
        attempts(&work(&copy, &request(1_000))),
        Vec::from_iter((900..1_000).map(|offset| (offset, 1)))
    );
    copy.pass(1);
    assert_eq!(
        attempts(&work(&copy, &request(1_000))),
        Vec::from_iter((1..900).step_by(2).map(|offset| (offset, 2)))
    );
}

#[test]
fn a_job_that_kills_its_worker_is_the_only_one_that_dies() {
    let replica = with_jobs(4, Contract { attempts_max: Some(3), ..Contract::default() });
    for _ in 0..20 {
        let mut jobs = work(&replica, &request(4));
        jobs.extend(work(&replica, &request(4)));
        if jobs.iter().all(|job| job.record.offset > 0) {
            report(&replica, &jobs, &JobAction::Ack);
        }
        (0..2).for_each(|_| replica.pass(10_000));
    }
    assert_eq!(counts(&replica), [0, 0, 0, 0, 1]);
}

/// Rejects a job that fits into no letter, and a small job.
fn with_large_rejection(rules: RuleSet) -> Replica {
    let replica = Replica::empty(0);
    replica.rules.set(rules);
    replica.change(Change::Create { stream: "dead".into(), contract: Contract::default().into() });
    let (cleanup, groups, dead_letter) = (vec![Cleanup::Consumed], vec!["g".into()], Some("dead".into()));
    let contract = Contract { attempts_max: Some(1), dead_letter, cleanup, groups, ..Contract::default() };
    replica.change(Change::Create { stream: at().stream, contract: contract.into() });
    replica.append(&[record("k", Some(&"x".repeat(5 << 20))), record("k", None)], Codec::Lz4);
    let jobs = work(&replica, &Work { bytes: 8 << 20, ..request(2) });
    report(&replica, &jobs, &JobAction::Reject { error: "no".into() });
    assert_eq!(attempts(&work(&replica, &request(2))), []);
    (0..6).for_each(|_| replica.pass(10_000));
    replica
}

#[test]
fn a_job_that_fits_into_no_letter_is_retried_while_a_letter_would_replace_it() {
    let replica = with_large_rejection(RuleSet::Fifth);
    assert_eq!(attempts(&work(&replica, &request(2))), [(0, 2)]);
    assert_eq!(counts(&replica), [0, 1, 0, 0, 0], "the small job is a dead letter");
}

#[test]
fn a_job_that_fits_into_no_letter_dies_and_returns_whole() {
    let replica = with_large_rejection(RuleSet::Sixth);
    assert_eq!((work(&replica, &request(2)), counts(&replica)), (vec![], [0, 0, 0, 0, 2]));
    let letters = done(consume::read(&replica, &Partition::new("dead", 0), 0, ALL)).unwrap().records;
    let is_reference =
        |letter: &batch::Record| letter.headers.iter().any(|(name, _)| name == "quorate-omitted");
    assert_eq!(Vec::from_iter(letters.iter().map(is_reference)), [true, false]);
    assert_eq!(give_back(&replica, None), (2, false));
    assert_eq!(take(&replica, 1)[0].record.value.as_ref().unwrap().len(), 5 << 20);
}

/// Returns dead jobs. The result is their number, and whether more are dead.
fn give_back(replica: &Replica, job: Option<(u32, u64)>) -> (u64, bool) {
    match replica
        .change(Change::Jobs { group: "g".into(), change: JobChange::Return { stream: at().stream, job } })
    {
        ChangeResult::JobsReturned { count, more } => (count, more),
        other => panic!("{other:?}"),
    }
}

fn fail() -> JobAction {
    JobAction::Fail { error: "no".into(), delay_ms: Some(0) }
}

#[test]
fn a_job_dies_after_a_hundred_failures_by_default_and_nothing_else_counts() {
    let replica = with_jobs(1, Contract::default());
    for attempt in 1..=100 {
        for action in [JobAction::Release, JobAction::Snooze { delay_ms: 0 }, fail()] {
            let jobs = take(&replica, 1);
            assert_eq!(attempts(&jobs), [(0, attempt)]);
            report(&replica, &jobs, &action);
        }
    }
    assert_eq!((take(&replica, 1), counts(&replica)), (vec![], [0, 0, 0, 0, 1]));
}

#[test]
fn a_job_whose_last_lease_has_ended_accepts_only_a_late_ack() {
    let replica = with_jobs(1, Contract { attempts_max: Some(1), ..Contract::default() });
    let jobs = work(&replica, &request(1));
    replica.pass(1_000);
    for action in [JobAction::Renew, JobAction::Release, JobAction::Snooze { delay_ms: 0 }, fail()] {
        report(&replica, &jobs, &action);
        assert_eq!(counts(&replica), [0, 0, 0, 0, 1], "{action:?}");
    }
    report(&replica, &jobs, &JobAction::Ack);
    assert_eq!((counts(&replica), give_back(&replica, Some((0, 0)))), ([0; 5], (0, false)));
}

#[test]
fn dead_jobs_hold_the_committed_offset_but_wake_nobody_and_have_no_age() {
    let replica = with_jobs(1_000, Contract { attempts_max: Some(1), ..Contract::default() });
    let jobs = take(&replica, 1_000);
    let state = || {
        let source = JobSource { stream: at().stream, bounds: None };
        let queue = done(jobs::queues(&replica, "g", vec![source])).unwrap().remove(0).remove(0);
        (queue.oldest, queue.ready, queue.is_busy)
    };
    jobs[..900].chunks(100).for_each(|jobs| report(&replica, jobs, &fail()));
    assert_eq!(state(), (900, 0, true));
    report(&replica, &jobs[900..], &JobAction::Ack);
    assert_eq!(state(), (1_000, 0, false));
    let query = Query::Committed { group: "g".into(), partitions: vec![at()] };
    let Ok(Answer::Offsets { offsets, .. }) = done(replica.query(query)) else { panic!("no offsets") };
    assert_eq!(offsets[0].committed.as_ref().unwrap().next, 0);
    assert_eq!((give_back(&replica, Some((0, 7))), state().0), ((1, false), 7));
}

#[test]
fn returns_reach_all_dead_jobs_although_the_returned_jobs_die_again() {
    let replica = with_jobs(1_500, Contract::default());
    let reject = || {
        let jobs = take(&replica, 1_000);
        replica.pass(1);
        report(&replica, &jobs, &JobAction::Reject { error: "no".into() });
        jobs.iter().map(|job| (job.record.offset, job.span.attempts)).max()
    };
    assert_eq!([reject(), reject()], [Some((999, 1)), Some((1_499, 1))]);
    assert_eq!((give_back(&replica, None), reject()), ((1_000, true), Some((999, 1))));
    assert_eq!((give_back(&replica, None), reject()), ((1_000, true), Some((1_499, 1))));
}

#[test]
fn a_restore_keeps_dead_jobs_with_their_errors() {
    let (original, copy) =
        (with_jobs(3, Contract { attempts_max: Some(1), ..Contract::default() }), Replica::empty(0));
    report(&original, &take(&original, 2), &fail());
    copy.rules.set(RuleSet::Sixth);
    original.export(&BTreeSet::new()).iter().for_each(|section| send(&copy, section).unwrap());
    finish(&copy).unwrap();
    let dead =
        done(jobs::list_jobs(&copy, ("g", "s"), JobState::Dead, Default::default(), ALL)).unwrap().jobs;
    assert_eq!((attempts(&dead), dead[1].span.error.as_deref()), (vec![(0, 1), (1, 1)], Some("no")));
    assert_eq!((give_back(&copy, None), offsets(&take(&copy, 9))), ((2, false), vec![0, 1, 2]));
}

#[test]
fn counts_without_dead_jobs_keep_their_encoding() {
    assert_eq!(encode(&ByState([1, 2, 3, 4, 0]), Vec::new()), [1, 2, 3, 4]);
    for numbers in [[1, 2, 3, 4, 0], [1, 2, 3, 4, 5], [u64::MAX - 1, 0, 0, 0, 0], [u64::MAX, 0, 0, 0, 9]] {
        assert_eq!(decode(&encode(&(ByState(numbers), 7), Vec::new())), Ok((ByState(numbers), 7)));
    }
}

#[test]
fn an_ordered_group_passes_no_record_without_a_dead_letter_stream() {
    let replica = with_jobs(2, Contract { attempts_max: Some(1), ..Contract::default() });
    let (group, member) = ("ordered".to_owned(), "a".to_owned());
    let poll = consume::Poll {
        group,
        stream: at().stream,
        member,
        lease_ms: 1_000,
        wanted: ALL,
        is_repeated: false,
    };
    for attempt in 1..=3 {
        let claim = done(consume::poll(&replica, &poll)).unwrap().claim.unwrap();
        assert_eq!((claim.attempt, claim.page.records.len()), (attempt, 2));
    }
}
