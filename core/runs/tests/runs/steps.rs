//! Starts, claims, steps, retries and undo steps.

use keyspace::{Command, Compare, Keys, Relation, Target, Txn, TxnOp, TxnOutcome, TxnResult};
use runs::{Action, Commit, NewRun, NewStep, State, StepKind, StepState, Verdict, limits};
use types::ErrorCode;

use crate::world::*;

/// Lets the worker of the running run lose its job, which another worker claims.
fn take_over(world: &World) -> (Job, runs::Reply) {
    world.pass(LEASE_MS + 1);
    world.pass(HOUR_MS);
    world.begin("order")
}

#[test]
fn a_replay_gets_the_input_and_the_steps_of_a_lost_worker() {
    let (world, lost) = begun();
    world.commit(&lost, Commit { progress: Some("50".to_owned()), ..value("charge", "42") });
    let (job, reply) = take_over(&world);
    let run = reply.run.as_ref().unwrap();
    assert_eq!((run.input.as_str(), run.version), ("\"tea\"", 7));
    assert_eq!(recorded(&reply, "charge").value.as_deref(), Some("42"));
    assert_eq!(world.leave(&job, returning("\"sent\"")).ended, Some(State::Completed));

    let found = done(runs::results(&world, "order", &["1".to_owned(), "2".to_owned()])).unwrap();
    assert_eq!(found.runs[0].1.as_deref(), Some("\"sent\""));
    assert_eq!(found.runs[0].0.progress.as_deref(), Some("50"));
    assert_eq!(found.missing, ["2"]);
}

#[test]
fn an_id_starts_one_run_alone_and_in_a_transaction() {
    let world = World::new();
    assert!(done(runs::declare(&world, "order")).unwrap());
    let start_in_txn = |input: &str| {
        let run = NewRun { input: Some(input.to_owned()), ..new_run("1") };
        let (start, wakeup) = runs::start_in_txn("order", run).unwrap();
        let txn = Txn { then: vec![start], ..Txn::default() };
        let outcome = world.apply(&Command::StreamTxn { txn, streams: vec![wakeup].into() });
        let Some(TxnOutcome::Done { results, .. }) = outcome.txn() else { panic!("{outcome:?}") };
        matches!(results[0], TxnResult::Txn { succeeded: true, .. })
    };
    assert!(start_in_txn("1"));
    assert!(!start_in_txn("2"));
    assert!(!world.start("order", "1"));
    assert_eq!(world.status("order", "1").created_ms, None);

    // The second transaction has appended a wakeup too, which waits while the first owns the run.
    let jobs = world.take("order");
    assert_eq!(jobs.len(), 2);
    assert_eq!(world.send(&jobs[0], jobs[0].claim()).unwrap().run.unwrap().input, "1");
    assert!(matches!(world.send(&jobs[1], jobs[1].claim()).unwrap().verdict, Verdict::Snooze { .. }));
    assert_eq!(world.status("order", "1").created_ms, Some(1_000));
    world.leave(&jobs[0], returning("1"));
    world.pass(HOUR_MS);
    let surplus = world.take_one("order");
    assert_eq!(world.send(&surplus, surplus.claim()).unwrap().verdict, Verdict::Ack);
    assert!(!world.start("order", "1"));
    assert_eq!(world.state("order", "1"), State::Completed);
}

#[test]
fn the_writes_of_a_step_take_effect_once() {
    let (world, stale) = begun();
    let reserve = stale.commit(adding(StepKind::Transaction, "reserve", "tea", -1));
    for _ in 0..2 {
        assert_eq!(world.send(&stale, reserve.clone()).unwrap().verdict, Verdict::Continue);
    }
    assert_eq!(world.value("tea").as_deref(), Some("-1"));

    let (job, _) = take_over(&world);
    let pay = || adding(StepKind::Transaction, "pay", "cash", 5);
    assert_eq!(code(world.send(&stale, stale.commit(pay()))), ErrorCode::Fenced);
    assert_eq!(code(world.send(&stale, stale.claim())), ErrorCode::Fenced);
    assert_eq!(world.value("cash"), None);
    world.commit(&job, pay());
    assert_eq!(code(world.send(&job, job.commit(pay()))), ErrorCode::InvalidArgument);
    assert_eq!(world.value("cash").as_deref(), Some("5"));

    // After a restore, a worker knows of a commit that the run lacks.
    job.applied.set(job.applied.get() + 1);
    assert_eq!(code(world.send(&job, job.commit(value("ship", "1")))), ErrorCode::Fenced);
}

#[test]
fn only_the_compares_of_the_user_make_a_conflict() {
    let (world, job) = begun();
    let if_version = |version| {
        let compare = Compare {
            keys: Keys::One("tea".into()),
            target: Target::Version(version),
            relation: Relation::Equal,
        };
        let txn =
            Txn { compares: vec![compare], then: vec![TxnOp::put("tea", "sold")], otherwise: Vec::new() };
        Commit { txn: Some((txn, stream::TxnPart::default())), ..with(step(StepKind::Transaction, "sell")) }
    };
    assert_eq!(world.commit(&job, if_version(3)).verdict, Verdict::Conflict);
    assert_eq!((world.status("order", "1").steps, world.value("tea")), (0, None));
    world.before_write(|world| assert!(world.signal("1", "early", "1")));
    assert_eq!(world.commit(&job, if_version(0)).verdict, Verdict::Continue);
    assert_eq!(world.value("tea").as_deref(), Some("sold"));
}

#[test]
fn the_runs_of_a_request_share_an_entry_and_fail_alone() {
    let world = World::new();
    done(runs::declare(&world, "order")).unwrap();
    let entries_of = |request: &dyn Fn()| {
        let before = world.entries.get();
        request();
        world.entries.get() - before
    };
    let all = || (0..100).map(|number| new_run(&number.to_string())).collect();
    assert_eq!(entries_of(&|| drop(done(runs::start(&world, "order", all())).unwrap())), 1);
    let jobs = world.take("order");
    let claims = || jobs.iter().map(Job::claim).collect();
    assert_eq!(entries_of(&|| drop(done(runs::work(&world, "order", claims())).unwrap())), 1);
    let ends = || {
        let mut commits: Vec<_> = jobs.iter().map(|job| job.commit(ending(value("only", "1")))).collect();
        commits[3].token += 1;
        let replies = done(runs::work(&world, "order", commits)).unwrap();
        assert_eq!(Vec::from_iter((0..100).filter(|number: &usize| replies[*number].is_err())), [3]);
    };
    assert_eq!(entries_of(&ends), 1);
    let counts = done(runs::counts(&world, "order")).unwrap();
    assert_eq!((counts.of(State::Completed), counts.of(State::Running)), (99, 1));
}

#[test]
fn the_writes_of_several_steps_share_an_entry_and_fail_alone() {
    let world = World::new();
    done(runs::start(&world, "order", (0..4).map(|number| new_run(&number.to_string())).collect())).unwrap();
    let jobs = world.take("order");
    done(runs::work(&world, "order", jobs.iter().map(Job::claim).collect())).unwrap();
    let send = |commits: Vec<Commit>| {
        let before = world.entries.get();
        let operations = jobs.iter().zip(commits).map(|(job, commit)| job.commit(commit)).collect();
        let replies = done(runs::work(&world, "order", operations)).unwrap();
        let verdicts = Vec::from_iter(replies.into_iter().map(|reply| reply.unwrap().verdict));
        for (job, verdict) in jobs.iter().zip(&verdicts) {
            job.applied.set(job.applied.get() + u32::from(*verdict == Verdict::Continue));
        }
        (verdicts, world.entries.get() - before)
    };
    let add =
        |name: &str, keys: [&str; 4]| Vec::from(keys.map(|key| adding(StepKind::Transaction, name, key, 1)));
    let counters = || ["a", "b", "c", "d"].map(|key| world.value(key).unwrap()).join(" ");
    assert_eq!(send(add("apart", ["a", "b", "c", "d"])), (vec![Verdict::Continue; 4], 1));
    assert_eq!(send(add("twice", ["a", "b", "c", "a"])), (vec![Verdict::Continue; 4], 2));
    assert_eq!(counters(), "3 2 2 1");

    // The second and the third step have read old versions.
    let mut commits = add("compared", ["a", "b", "c", "d"]);
    for (number, key, version) in [(1, "a", 0), (2, "c", 1), (3, "d", 1)] {
        let compare = Compare {
            keys: Keys::One(key.into()),
            target: Target::Version(version),
            relation: Relation::Equal,
        };
        commits[number].txn.as_mut().unwrap().0.compares.push(compare);
    }
    assert_eq!(send(commits).0, [Verdict::Continue, Verdict::Conflict, Verdict::Conflict, Verdict::Continue]);
    assert_eq!(counters(), "4 2 2 2");
}

#[test]
fn a_step_is_retried_after_its_backoff_and_a_resumption_repeats_it() {
    let (world, job) = begun();
    let failure = || attempt_failed(StepKind::Step, "charge", 2);
    let Verdict::Fail { delay_ms } = world.commit(&job, failure()).verdict else { panic!("no backoff") };
    assert!((500..=1_000).contains(&delay_ms), "{delay_ms}");
    assert_eq!(world.status("order", "1").waits_for.as_deref(), Some("charge"));
    assert!(world.signal("1", "charge", "1"));
    assert!(world.take("order").is_empty(), "a signal shortens no backoff");

    world.pass(delay_ms);
    let (job, reply) = world.begin("order");
    assert_eq!(
        (recorded(&reply, "charge").state, recorded(&reply, "charge").attempts),
        (StepState::Waiting, 1)
    );
    let reply = world.commit(&job, failure());
    assert_eq!((reply.verdict, recorded(&reply, "charge").state), (Verdict::Continue, StepState::Failed));
    assert_eq!(world.leave(&job, ending(raising("no route", Some("charge")))).ended, Some(State::Failed));

    assert_eq!(done(runs::resume(&world, "order", "1")).unwrap(), (true, State::Queued));
    let (job, reply) = world.begin("order");
    assert!(!reply.stopping && !recorded(&reply, "charge").state.is_final(), "{reply:?}");
    assert_eq!((recorded(&reply, "charge").attempts, recorded(&reply, "charge").error.as_deref()), (0, None));
    world.pass(10);
    world.leave(&job, ending(value("charge", "1")));
    assert_eq!(world.state("order", "1"), State::Completed);
    let charge = done(runs::show(&world, "order", "1", None)).unwrap().steps.remove(0);
    assert_eq!((charge.attempts, charge.error, charge.ended_ms), (1, None, Some(charge.started_ms)));
    assert_eq!(code(done(runs::resume(&world, "order", "1"))), ErrorCode::Conflict);
}

#[test]
fn the_failures_of_many_attempts_never_make_the_wakeup_dead() {
    let (world, mut job) = begun();
    for _ in 0..120 {
        assert_ne!(
            world.commit(&job, attempt_failed(StepKind::Step, "charge", 200)).verdict,
            Verdict::Continue
        );
        world.pass(HOUR_MS);
        job = world.begin("order").0;
    }
    world.leave(&job, ending(value("charge", "1")));
    assert_eq!(done(runs::show(&world, "order", "1", None)).unwrap().steps[0].attempts, 121);
}

#[test]
fn a_failed_undo_step_halts_the_run_until_it_is_resumed() {
    let (world, job) = begun();
    world.commit(&job, adding(StepKind::Transaction, "reserve", "tea", -1));
    let undo = || adding(StepKind::Undo, "undo:reserve", "tea", 1);
    assert_eq!(code(world.send(&job, job.commit(undo()))), ErrorCode::InvalidArgument);
    assert!(world.commit(&job, raising("no money", None)).stopping);
    assert_eq!(code(world.send(&job, job.commit(value("ship", "1")))), ErrorCode::InvalidArgument);
    assert_eq!(
        world.leave(&job, attempt_failed(StepKind::Undo, "undo:reserve", 1)).ended,
        Some(State::Failed)
    );
    assert_eq!(world.status("order", "1").failed_step.as_deref(), Some("undo:reserve"));

    assert!(done(runs::resume(&world, "order", "1")).unwrap().0);
    let (job, reply) = world.begin("order");
    assert!(reply.stopping);
    world.commit(&job, undo());
    world.leave(&job, returning("\"ignored\""));
    let status = world.status("order", "1");
    assert_eq!((status.state, status.error.as_deref()), (State::Failed, Some("no money")));
    assert_eq!(world.value("tea").as_deref(), Some("0"));
    assert_eq!(code(done(runs::resume(&world, "order", "1"))), ErrorCode::Conflict);
}

#[test]
fn the_largest_values_come_back_whole() {
    let world = World::new();
    let (input, large) = ("1".repeat(limits::RUN_VALUE_BYTES_MAX), "2".repeat(limits::STEP_BYTES_MAX));
    done(runs::start(&world, "order", vec![NewRun { input: Some(input.clone()), ..new_run("1") }])).unwrap();
    let (lost, _) = world.begin("order");
    for name in ["a", "b", "c"] {
        world.commit(&lost, value(name, &large));
    }
    let (job, mut reply) = take_over(&world);
    assert!(reply.run.as_ref().unwrap().input == input);
    let mut steps = Vec::new();
    while let Some(next) = reply.next.take() {
        steps.append(&mut reply.steps);
        reply = world.send(&job, job.operation(Action::StepsAfter(next))).unwrap();
    }
    assert!(!steps.is_empty(), "one page has not all steps");
    steps.append(&mut reply.steps);
    assert!(steps.len() == 3 && steps.iter().all(|step| step.value.as_ref() == Some(&large)));
    world.leave(&job, Commit { result: Some(input.clone()), ..ending(value("d", &large)) });
    assert!(done(runs::results(&world, "order", &["1".to_owned()])).unwrap().runs[0].1 == Some(input));
}

#[test]
fn bad_input_is_refused_without_an_effect() {
    let (world, job) = begun();
    let long = "1".repeat(limits::RUN_VALUE_BYTES_MAX + 1);
    for (function, run) in [
        ("order", new_run("")),
        ("order", new_run("a~b")),
        ("order", new_run("a\nb")),
        ("order", new_run(&"x".repeat(256))),
        ("order", NewRun { input: Some(long.clone()), ..new_run("2") }),
        ("order", NewRun { key: Some(String::new()), ..new_run("2") }),
        ("a{b}", new_run("2")),
        ("..", new_run("2")),
    ] {
        assert_eq!(
            code(done(runs::start(&world, function, vec![new_run("3"), run]))),
            ErrorCode::InvalidArgument
        );
    }
    let plain = || step(StepKind::Step, "a");
    for commit in [
        value("", "1"),
        value("a", &"1".repeat(limits::STEP_BYTES_MAX + 1)),
        returning(&long),
        Commit { steps: vec![plain(), plain()], ..Commit::default() },
        Commit { steps: vec![step(StepKind::Wait, "w"), plain()], ..Commit::default() },
        ending(with(step(StepKind::Wait, "w"))),
        with(step(StepKind::Sleep, "s")),
        delayed(StepKind::Sleep, "s", u64::MAX),
        attempt_failed(StepKind::Step, "a", 0),
        adding(StepKind::Step, "a", "tea", 1),
        with(step(StepKind::Child, "c")),
        with(NewStep { function: Some("mail".to_owned()), ..step(StepKind::Child, "c~d") }),
    ] {
        assert_eq!(code(world.send(&job, job.commit(commit))), ErrorCode::InvalidArgument);
    }
    assert_eq!(world.status("order", "1").steps, 0);
    assert_eq!(code(done(runs::show(&world, "order", "3", None))), ErrorCode::KeyNotFound);
    assert_eq!(code(done(runs::signal(&world, "order", "3", "paid", None))), ErrorCode::KeyNotFound);
}

#[test]
fn a_run_at_its_limit_of_steps_can_still_undo_them() {
    let (world, job) = begun();
    for first in (0..limits::STEPS_MAX).step_by(100) {
        let steps = (first..first + 100).map(|number| step(StepKind::Step, &number.to_string())).collect();
        world.commit(&job, Commit { steps, ..Commit::default() });
    }
    assert_eq!(code(world.send(&job, job.commit(value("more", "1")))), ErrorCode::InvalidArgument);
    world.commit(&job, raising("too many steps", None));
    world.leave(&job, ending(with(step(StepKind::Undo, "undo:0"))));
    assert_eq!(world.state("order", "1"), State::Failed);
}
