//! Sleeps, signals, timeouts and cancellations.

use runs::{State, StepKind, StepState, Verdict};
use stream::JobAction;

use crate::world::*;

#[test]
fn a_signal_ends_a_wait_and_removes_its_timer() {
    let (world, job) = begun();
    world.leave(&job, delayed(StepKind::Wait, "address", DAY_MS));
    assert!(world.has_timer());
    assert!(world.signal("1", "other", "1"));
    assert!(world.take("order").is_empty());
    assert!(world.signal("1", "address", "\"Oslo\""));
    assert!(!world.signal("1", "address", "\"Rome\""));
    let (job, reply) = world.begin("order");
    assert_eq!(recorded(&reply, "address").value.as_deref(), Some("\"Oslo\""));
    assert!(!world.has_timer());

    // An early signal needs no wakeup, and a repetition of the commit gets it too.
    let wait = job.commit(with(step(StepKind::Wait, "other")));
    for _ in 0..2 {
        let reply = world.send(&job, wait.clone()).unwrap();
        assert_eq!(
            (reply.verdict, recorded(&reply, "other").value.as_deref()),
            (Verdict::Continue, Some("1"))
        );
    }
}

#[test]
fn a_signal_between_the_read_and_the_write_of_a_wait_counts() {
    let (world, job) = begun();
    world.before_write(|world| assert!(world.signal("1", "address", "1")));
    let reply = world.commit(&job, with(step(StepKind::Wait, "address")));
    assert_eq!((reply.verdict, recorded(&reply, "address").state), (Verdict::Continue, StepState::Completed));
}

#[test]
fn a_timeout_stays_after_a_late_signal() {
    let (world, job) = begun();
    world.leave(&job, delayed(StepKind::Wait, "address", HOUR_MS));
    world.pass(HOUR_MS);
    let (job, reply) = world.begin("order");
    assert_eq!(recorded(&reply, "address").state, StepState::TimedOut);
    assert!(world.signal("1", "address", "1"));
    world.leave(&job, delayed(StepKind::Sleep, "nap", 1));
    world.pass(1);
    let (job, reply) = world.begin("order");
    assert_eq!(recorded(&reply, "address").state, StepState::TimedOut);

    // Only a resumption lets the wait see that signal.
    world.leave(&job, ending(raising("no address", Some("address"))));
    assert!(done(runs::resume(&world, "order", "1")).unwrap().0);
    let (job, _) = world.begin("order");
    let reply = world.commit(&job, delayed(StepKind::Wait, "address", HOUR_MS));
    assert_eq!(recorded(&reply, "address").state, StepState::Completed);
}

#[test]
fn a_timer_that_comes_early_is_set_again() {
    // The first sleep meets a node whose clock is behind, and the second is longer than a record can wait.
    for (sleep_ms, lag_ms, first_ms) in [(HOUR_MS, 5_000, HOUR_MS), (500 * DAY_MS, 0, 366 * DAY_MS)] {
        let (world, job) = begun();
        world.leave(&job, delayed(StepKind::Sleep, "nap", sleep_ms));
        world.lag_ms.set(lag_ms);
        world.pass(first_ms);
        let early = world.take_one("order");
        assert_eq!(world.send(&early, early.claim()).unwrap().verdict, Verdict::Ack);
        world.pass(sleep_ms + lag_ms - first_ms - 1);
        assert!(world.take("order").is_empty());
        world.pass(1);
        assert_eq!(recorded(&world.begin("order").1, "nap").state, StepState::Completed);
    }
}

#[test]
fn a_test_moves_deadlines_with_their_timers() {
    let (world, job) = begun();
    world.leave(&job, delayed(StepKind::Sleep, "nap", 3 * HOUR_MS));
    assert_eq!(done(runs::advance(&world, "order", 2 * HOUR_MS)).unwrap(), 1);
    assert!(world.take("order").is_empty());
    world.pass(HOUR_MS);
    let (job, _) = world.begin("order");
    world.leave(&job, delayed(StepKind::Sleep, "night", DAY_MS));
    assert_eq!(done(runs::advance(&world, "order", u64::MAX)).unwrap(), 1);
    assert_eq!(recorded(&world.begin("order").1, "night").state, StepState::Completed);
    assert!(!world.has_timer());
}

#[test]
fn a_cancellation_reaches_a_run_in_each_state() {
    let cancel = |world: &World| done(runs::cancel(world, "order", "1")).unwrap();
    let world = World::new();
    world.start("order", "1");
    assert_eq!(cancel(&world), (true, State::Cancelled));
    assert_eq!(cancel(&world), (false, State::Cancelled));
    let job = world.take_one("order");
    assert_eq!(world.send(&job, job.claim()).unwrap().verdict, Verdict::Ack);

    let (world, job) = begun();
    assert!(!world.send(&job, job.check()).unwrap().stopping);
    assert_eq!(cancel(&world), (true, State::Running));
    let entries = world.entries.get();
    assert!(world.send(&job, job.check()).unwrap().stopping);
    assert_eq!(world.entries.get(), entries, "a check writes nothing");
    let reply = world.commit(&job, delayed(StepKind::Sleep, "nap", HOUR_MS));
    assert_eq!((reply.verdict, recorded(&reply, "nap").state), (Verdict::Continue, StepState::Cancelled));

    let (world, job) = begun();
    world.leave(&job, delayed(StepKind::Wait, "address", DAY_MS));
    assert_eq!(cancel(&world), (true, State::Queued));
    let (job, reply) = world.begin("order");
    assert!(reply.stopping && !world.has_timer());
    world.commit(&job, raising("cancelled", None));
    // The backoff of an undo step outlasts the cancellation.
    assert!(matches!(
        world.commit(&job, attempt_failed(StepKind::Undo, "undo:a", 5)).verdict,
        Verdict::Fail { .. }
    ));
    world.pass(HOUR_MS);
    let (job, _) = world.begin("order");
    assert_eq!(world.leave(&job, ending(with(step(StepKind::Undo, "undo:a")))).ended, Some(State::Cancelled));
}

#[test]
fn a_cancellation_wakes_a_running_run_only_if_no_worker_has_it() {
    let (world, _) = begun();
    assert!(done(runs::cancel(&world, "order", "1")).unwrap().0);
    assert!(world.take("order").is_empty());

    let (world, denied) = begun();
    world.report(&denied, JobAction::Fail { error: "denied".to_owned(), delay_ms: Some(HOUR_MS) });
    assert_eq!(done(runs::cancel(&world, "order", "1")).unwrap(), (true, State::Running));
    let (job, reply) = world.begin("order");
    assert!(reply.stopping);
    assert_eq!(world.leave(&job, ending(raising("cancelled", None))).ended, Some(State::Cancelled));
}

#[test]
fn a_sleep_beyond_the_limit_of_timers_ends_once_it_is_overdue() {
    let (world, job) = begun();
    world.is_out_of_timers.set(true);
    world.leave(&job, delayed(StepKind::Sleep, "nap", HOUR_MS));
    assert!(!world.has_timer());
    world.pass(HOUR_MS - 1);
    assert_eq!(world.wake_lost(), 0);
    world.pass(runs::limits::OVERDUE_MS + 2);
    assert_eq!(world.wake_lost(), 1);
    assert_eq!(recorded(&world.begin("order").1, "nap").state, StepState::Completed);
}
