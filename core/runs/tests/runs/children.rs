//! Children, and their gathering.

use std::ops::Range;

use runs::{Commit, NewStep, Operation, State, StepKind, StepState, Verdict};
use types::ErrorCode;

use crate::world::*;

fn children(function: &str, numbers: Range<u32>) -> Commit {
    let child = |number: u32| NewStep {
        function: Some(function.to_owned()),
        ..step(StepKind::Child, &number.to_string())
    };
    Commit { steps: numbers.map(child).collect(), ..Commit::default() }
}

fn gather(name: &str, numbers: Range<u32>) -> Commit {
    with(NewStep {
        children: numbers.map(|number| number.to_string()).collect(),
        ..step(StepKind::Gather, name)
    })
}

/// A claimed run `1`, and the jobs of its claimed children.
fn family(count: u32) -> (World, Job, Vec<Job>) {
    let world = World::new();
    world.start("order", "1");
    let (parent, _) = world.begin("order");
    for first in (0..count).step_by(100) {
        world.commit(&parent, children("mail", first..count.min(first + 100)));
    }
    let mut jobs = world.take("mail");
    jobs.sort_by_key(|job| job.id.rsplit('~').next().unwrap().parse::<u32>().unwrap());
    assert_eq!(jobs.len(), count as usize);
    send_all(&world, jobs.iter().map(Job::claim).collect(), Verdict::Continue);
    (world, parent, jobs)
}

fn send_all(world: &World, operations: Vec<Operation>, verdict: Verdict) {
    for reply in done(runs::work(world, "mail", operations)).unwrap() {
        assert_eq!(reply.unwrap().verdict, verdict);
    }
}

#[test]
fn only_the_last_of_a_thousand_children_wakes_their_parent() {
    let (world, parent, jobs) = family(1_000);
    world.leave(&parent, gather("all", 0..1_000));
    for some in jobs.chunks(300) {
        assert!(world.take("order").is_empty());
        send_all(&world, some.iter().map(|job| job.commit(returning("7"))).collect(), Verdict::Ack);
    }
    let (_, reply) = world.begin("order");
    assert_eq!(recorded(&reply, "all").state, StepState::Completed);
    assert_eq!(reply.steps.iter().filter(|step| step.value.as_deref() == Some("7")).count(), 1_000);
    let status = world.status("order", "1");
    assert_eq!((status.children, status.children_ended, status.children_failed), (1_000, 1_000, 0));
    assert_eq!(world.status("mail", "1~order~5").parent.unwrap().id, "1");
}

#[test]
fn a_child_that_is_not_awaited_wakes_its_parent_early_but_never_late() {
    let (world, parent, jobs) = family(3);
    world.leave(&parent, gather("two", 0..2));
    world.leave(&jobs[2], returning("2"));
    world.leave(&jobs[0], returning("0"));
    let early = world.take_one("order");
    assert_eq!(world.send(&early, early.claim()).unwrap().verdict, Verdict::Ack);
    world.leave(&jobs[1], returning("1"));
    let (parent, reply) = world.begin("order");
    assert_eq!(recorded(&reply, "two").state, StepState::Completed);
    let reply = world.commit(&parent, gather("rest", 2..3));
    assert_eq!((reply.verdict, recorded(&reply, "2").value.as_deref()), (Verdict::Continue, Some("2")));
}

#[test]
fn no_end_of_a_child_falls_between_a_read_and_a_write() {
    // The child ends, or fails, during the gather.
    for (end, state) in
        [(returning("1"), StepState::Completed), (ending(raising("lost", None)), StepState::Failed)]
    {
        let (world, parent, jobs) = family(2);
        let end = jobs[0].commit(end);
        world.before_write(move |world| send_all(world, vec![end], Verdict::Ack));
        let reply = world.commit(&parent, gather("all", 0..if state == StepState::Failed { 2 } else { 1 }));
        assert_eq!((reply.verdict, recorded(&reply, "all").state), (Verdict::Continue, state));
    }

    // The gather begins during the child's end.
    let (world, parent, jobs) = family(1);
    world.before_write(move |world| drop(world.leave(&parent, gather("all", 0..1))));
    world.leave(&jobs[0], returning("1"));
    assert_eq!(recorded(&world.begin("order").1, "all").state, StepState::Completed);

    // Two children end at once, and each has read that it is not the last.
    let (world, parent, jobs) = family(2);
    world.leave(&parent, gather("all", 0..2));
    let other = jobs[1].commit(returning("1"));
    world.before_write(move |world| send_all(world, vec![other], Verdict::Ack));
    world.leave(&jobs[0], returning("0"));
    assert_eq!(recorded(&world.begin("order").1, "all").state, StepState::Completed);
}

#[test]
fn a_failed_child_fails_the_gather_and_both_can_be_resumed() {
    let (world, parent, jobs) = family(2);
    world.leave(&parent, gather("all", 0..2));
    world.leave(&jobs[1], ending(raising("no route", None)));
    let (parent, reply) = world.begin("order");
    assert_eq!(recorded(&reply, "all").error.as_deref(), Some("the child \"1\" has failed: no route"));
    world.leave(&parent, ending(raising("no route", Some("all"))));
    assert_eq!(world.status("order", "1").children_failed, 1);

    world.leave(&jobs[0], returning("0"));
    assert!(done(runs::resume(&world, "mail", "1~order~1")).unwrap().0);
    assert_eq!(code(done(runs::delete(&world, "order", "1"))), ErrorCode::Conflict);
    assert_eq!(world.state("mail", "1~order~0"), State::Completed, "a refused deletion deletes no sibling");
    world.leave(&world.begin("mail").0, returning("1"));
    assert!(done(runs::resume(&world, "order", "1")).unwrap().0);
    let (parent, _) = world.begin("order");
    let reply = world.commit(&parent, gather("all", 0..2));
    let all = recorded(&reply, "all");
    assert_eq!((all.state, all.error.as_deref()), (StepState::Completed, None));
    let status = world.status("order", "1");
    assert_eq!((status.children_ended, status.children_failed), (2, 0));
}

#[test]
fn a_cancellation_reaches_all_descendants() {
    let (world, parent, jobs) = family(2);
    world.leave(&jobs[0], ending(children("print", 0..1)));
    assert!(done(runs::cancel(&world, "order", "1")).unwrap().0);
    let ends = [("mail".to_owned(), State::Completed), ("print".to_owned(), State::Cancelled)];
    assert_eq!(*world.ends.borrow(), ends);
    assert_eq!(world.state("mail", "1~order~0"), State::Completed);
    assert_eq!(world.state("print", "1~order~0~mail~0"), State::Cancelled);
    assert!(world.send(&jobs[1], jobs[1].check()).unwrap().stopping);
    assert!(world.commit(&parent, children("mail", 2..3)).stopping);
    assert_eq!(world.status("order", "1").children, 2, "a cancelled run starts no child");

    world.leave(&parent, ending(raising("cancelled", None)));
    assert_eq!(code(done(runs::delete(&world, "order", "1"))), ErrorCode::Conflict);
    world.leave(&jobs[1], ending(raising("cancelled", None)));
    assert!(done(runs::delete(&world, "order", "1")).unwrap());
    assert_eq!(world.keys(), 0);
}

#[test]
fn a_parent_keeps_the_result_of_a_deleted_child() {
    let (world, parent, jobs) = family(1);
    world.leave(&jobs[0], returning("\"sent\""));
    world.leave(&parent, delayed(StepKind::Sleep, "month", 30 * DAY_MS));
    world.pass(30 * DAY_MS);
    assert_eq!(world.sweep("mail").deleted, 1);
    let (parent, _) = world.begin("order");
    assert_eq!(recorded(&world.commit(&parent, gather("all", 0..1)), "0").value.as_deref(), Some("\"sent\""));
}
