//! Lists, deletions and the sweeper.

use keyspace::{Command, KeyRange, Query, QueryAnswer};
use runs::{Filter, NewRun, State, StepKind, StepState, Swept};
use stream::{Change, Contract, JobAction};
use types::ErrorCode;

use crate::world::*;

/// The IDs of all pages.
fn listed(world: &World, filter: Filter) -> Vec<String> {
    let (mut ids, mut after) = (Vec::new(), None);
    loop {
        let (page, next) =
            done(runs::list(world, "order", Filter { after, limit: 2, ..filter.clone() })).unwrap();
        ids.extend(page.into_iter().map(|run| run.id));
        after = next;
        if after.is_none() {
            return ids;
        }
    }
}

#[test]
fn lists_filter_by_state_and_key() {
    let world = World::new();
    for (id, key) in [("1", "{ann}"), ("2", "bob"), ("3", "{ann}"), ("4", "{ann}"), ("5", "bob")] {
        done(runs::start(&world, "order", vec![NewRun { key: Some(key.to_owned()), ..new_run(id) }]))
            .unwrap();
        world.pass(1);
    }
    world.start("order2", "6");
    done(runs::cancel(&world, "order", "4")).unwrap();
    let (queued, of_ann) = (Some(State::Queued), || Some("{ann}".to_owned()));
    assert_eq!(listed(&world, Filter::default()), ["5", "3", "2", "1", "4"]);
    assert_eq!(listed(&world, Filter { state: queued, ..Filter::default() }), ["5", "3", "2", "1"]);
    assert_eq!(listed(&world, Filter { key: of_ann(), ..Filter::default() }), ["4", "3", "1"]);
    assert_eq!(listed(&world, Filter { key: of_ann(), state: queued, ..Filter::default() }), ["3", "1"]);

    let (_, next) = done(runs::list(&world, "order", Filter { limit: 1, ..Filter::default() })).unwrap();
    for after in [next, Some("zz".to_owned()), Some("ä".to_owned())] {
        let foreign = Filter { after, limit: 1, ..Filter::default() };
        assert_eq!(code(done(runs::list(&world, "order2", foreign))), ErrorCode::InvalidArgument);
    }
}

#[test]
fn a_waiting_run_outlasts_deletions_and_the_retention() {
    let world = World::new();
    world.start("order", "waits");
    world.leave(&world.begin("order").0, with(step(StepKind::Wait, "address")));
    let keys = world.keys();
    done(runs::start(&world, "order", vec![NewRun { key: Some("ann".to_owned()), ..new_run("ends") }]))
        .unwrap();
    assert!(world.signal("ends", "unused", "1"));
    world.leave(&world.begin("order").0, ending(value("only", "1")));
    assert_eq!(code(done(runs::delete(&world, "order", "waits"))), ErrorCode::Conflict);

    world.pass(7 * DAY_MS);
    assert_eq!(world.sweep("order"), Swept::default());
    world.pass(400 * DAY_MS);
    assert_eq!(world.sweep("order"), Swept { deleted: 1, ..Swept::default() });
    assert_eq!(world.keys(), keys);
    assert!(!done(runs::delete(&world, "order", "ends")).unwrap());
    assert!(world.signal("waits", "address", "1"));
    assert_eq!(recorded(&world.begin("order").1, "address").state, StepState::Completed);
    assert!(world.start("order", "ends"));
}

#[test]
fn a_count_that_stops_early_says_so() {
    let world = World::new();
    done(runs::start(&world, "order", (0..40).map(|number| new_run(&number.to_string())).collect())).unwrap();
    for (page, expected) in [(3, (40, false)), (2, (32, true))] {
        world.count_keys_max.set(page);
        let counts = done(runs::counts(&world, "order")).unwrap();
        assert_eq!((counts.of(State::Queued), counts.is_partial), expected);
    }
}

#[test]
fn a_sweep_continues_behind_the_runs_that_their_children_keep() {
    let world = World::new();
    let child = runs::NewStep { function: Some("mail".to_owned()), ..step(StepKind::Child, "reminder") };
    for first in [0, 700, 1_400] {
        let parents = (first..first + 700).map(|number| new_run(&number.to_string())).collect();
        done(runs::start(&world, "order", parents)).unwrap();
        let jobs = world.take("order");
        done(runs::work(&world, "order", jobs.iter().map(Job::claim).collect())).unwrap();
        let ends = jobs.iter().map(|job| job.commit(ending(with(child.clone())))).collect();
        done(runs::work(&world, "order", ends)).unwrap();
    }
    world.pass(1);
    world.start("order", "last");
    done(runs::cancel(&world, "order", "last")).unwrap();
    world.pass(8 * DAY_MS);
    assert_eq!([(); 2].map(|()| world.sweep("order").deleted), [0, 1]);
    assert_eq!(done(runs::counts(&world, "order")).unwrap().of(State::Completed), 2_100);
}

#[test]
fn under_a_full_quota_runs_are_cancelled_and_deleted() {
    let world = World::new();
    world.start("order", "sleeps");
    world.leave(&world.begin("order").0, delayed(StepKind::Sleep, "nap", HOUR_MS));
    world.start("order", "parent");
    let (parent, _) = world.begin("order");
    for name in ["a", "b"] {
        let child = runs::NewStep { function: Some("mail".to_owned()), ..step(StepKind::Child, name) };
        world.commit(&parent, with(child));
    }
    world.start("order", "unstarted");
    world.quota_bytes.set(Some(1));

    assert!(done(runs::cancel(&world, "mail", "parent~order~a")).unwrap().0);
    assert!(done(runs::delete(&world, "mail", "parent~order~a")).unwrap());
    assert_eq!(world.status("order", "parent").children_failed, 1, "the parent learns of the child's end");
    for id in ["sleeps", "parent", "unstarted"] {
        assert_eq!(code(done(runs::delete(&world, "order", id))), ErrorCode::Conflict);
        assert!(done(runs::cancel(&world, "order", id)).unwrap().0);
    }
    assert_eq!(world.sweep("order"), Swept::default());
    assert!(done(runs::delete(&world, "order", "unstarted")).unwrap());
    for begun in ["sleeps", "parent"] {
        assert_eq!(
            code(done(runs::delete(&world, "order", begun))),
            ErrorCode::Conflict,
            "it may have undos"
        );
        assert!(done(runs::force_delete(&world, "order", begun)).unwrap());
    }
    assert_eq!((world.keys(), world.has_timer()), (0, false));
    assert_eq!(code(world.send(&parent, parent.commit(value("late", "1")))), ErrorCode::Fenced);
}

#[test]
fn a_dead_wakeup_fails_its_run_until_it_is_resumed() {
    let world = World::new();
    world.start("order", "1");
    let (job, _) = world.begin("order");
    world.commit(&job, value("charge", "1"));
    world.report(&job, JobAction::Reject { error: "out of memory".to_owned() });
    assert_eq!(world.sweep("order").failed, 1);
    assert_eq!(world.sweep("order"), Swept::default());
    let status = world.status("order", "1");
    assert!(status.state == State::Failed && status.error.unwrap().ends_with("out of memory"));
    assert!(done(runs::resume(&world, "order", "1")).unwrap().0);
    let (_, reply) = world.begin("order");
    assert!(!reply.stopping && recorded(&reply, "charge").state == StepState::Completed);
}

#[test]
fn runs_outlast_the_deletion_of_their_queue() {
    let world = World::new();
    world.start("order", "sleeps");
    world.leave(&world.begin("order").0, delayed(StepKind::Sleep, "nap", HOUR_MS));
    world.start("order", "runs");
    world.begin("order");
    world.start("order", "queued");
    world.apply(&Command::Stream(Change::Delete { stream: runs::queue_name("order"), version: None }.into()));
    world.pass(2 * HOUR_MS);
    for other in ["mail", "order2"] {
        assert!(done(runs::declare(&world, other)).unwrap());
    }
    let all = done(runs::all_functions(&world)).unwrap();
    let listed = Vec::from_iter(all.iter().map(|it| (it.name.as_str(), it.retention_s.is_some())));
    assert_eq!(listed, [("mail", true), ("order", false), ("order2", true)]);
    assert!(done(runs::declare(&world, "order")).unwrap());
    assert_eq!(done(runs::counts(&world, "order")).unwrap().overdue, 1);
    assert_eq!(world.wake_lost(), 3);
    assert_eq!(world.wake_lost(), 0, "the queue has jobs again");
    for job in world.take("order") {
        world.send(&job, job.claim()).unwrap();
        world.leave(&job, returning("1"));
    }
    assert_eq!(done(runs::counts(&world, "order")).unwrap().of(State::Completed), 3);
}

#[test]
fn only_runs_without_a_wakeup_get_one_beside_a_backlog() {
    let world = World::new();
    for id in ["lost queued", "lost running", "runs", "snoozed"] {
        world.start("order", id);
    }
    for job in world.take("order") {
        if matches!(job.id.as_str(), "lost running" | "runs") {
            world.send(&job, job.claim()).unwrap();
        }
        match job.id.as_str() {
            "runs" => {}
            "snoozed" => world.report(&job, JobAction::Snooze { delay_ms: HOUR_MS }),
            _ => world.report(&job, JobAction::Ack),
        }
    }
    for first in (0..2_500).step_by(500) {
        let backlog = (first..first + 500).map(|number| new_run(&number.to_string())).collect();
        done(runs::start(&world, "order", backlog)).unwrap();
    }
    assert_eq!(world.wake_lost(), 2);
    assert_eq!(world.wake_lost(), 0, "their wakeups are at the end of the backlog");
    let mut ids: Vec<String> = (0..3).flat_map(|_| world.take("order")).map(|job| job.id).collect();
    ids.sort();
    assert_eq!(ids[2_500..], ["lost queued", "lost running"]);
}

#[test]
fn only_the_record_of_a_transaction_marks_the_revision_of_its_writes() {
    let (world, job) = begun();
    world.commit(&job, value("plain", "1"));
    world.commit(&job, adding(StepKind::Transaction, "charge", "sum", 1));
    let query = Query::Range { range: KeyRange::default(), limit: 100, keys_only: false, descending: false };
    let QueryAnswer::Range { items, .. } = world.answer(&query) else { panic!("no page") };
    let marks = items.iter().filter(|item| runs::is_step_with_writes(&item.key, &item.row.value));
    assert_eq!(items[0].key, b"sum");
    assert_eq!(Vec::from_iter(marks.map(|item| item.row.mod_revision)), [items[0].row.mod_revision]);
}

#[test]
fn another_stream_is_no_queue() {
    let world = World::new();
    for stream in ["_runs.taken", "orders"] {
        let contract = Box::new(Contract::default());
        world.apply(&Command::Stream(Change::Create { stream: stream.to_owned(), contract }.into()));
    }
    assert_eq!(code(done(runs::declare(&world, "taken"))), ErrorCode::Conflict);
    assert_eq!(code(done(runs::start(&world, "taken", vec![new_run("1")]))), ErrorCode::Conflict);
    assert_eq!(world.keys(), 0);
    world.start("order", "1");
    let (job, _) = world.begin("order");
    let child = runs::NewStep { function: Some("taken".to_owned()), ..step(StepKind::Child, "c") };
    assert_eq!(code(world.send(&job, job.commit(with(child)))), ErrorCode::Conflict);
    let functions = done(runs::functions(&world)).unwrap();
    assert_eq!(Vec::from_iter(functions.iter().map(|function| function.name.as_str())), ["order"]);
}
