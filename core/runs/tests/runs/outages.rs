//! A keyspace with two shards, of which one has stopped.

use keyspace::{Command, Outcome, Placement, Query, QueryAnswer};
use runs::{State, StepKind, StepState, Store, Verdict};
use stream::JobAction;
use types::{ErrorCode, Problem, Sharding};

use crate::world::*;

const SHARDING: Sharding = Sharding::xxh3(2);

enum Outage<'a> {
    /// Shard 1 refuses all reads.
    Known(&'a World),
    /// Each write is applied, and its shard stops before the response.
    DuringWrite(&'a World),
}

fn no_quorum() -> Problem {
    Problem::unknown(ErrorCode::NoQuorum, "the shard has no leader", "start its nodes")
}

impl Outage<'_> {
    fn world(&self) -> &World {
        let (Outage::Known(world) | Outage::DuringWrite(world)) = self;
        world
    }
}

impl Store for Outage<'_> {
    fn keyspace(&self) -> &str {
        self.world().keyspace()
    }

    fn sharding(&self) -> Sharding {
        SHARDING
    }

    fn wall_ms(&self) -> u64 {
        self.world().wall_ms()
    }

    async fn read(&self, query: Query) -> Result<QueryAnswer, Problem> {
        match (self, query.placement(SHARDING)?) {
            (Outage::Known(_), Placement::One(1) | Placement::All) => Err(no_quorum()),
            _ => self.world().read(query).await,
        }
    }

    async fn write(&self, command: Command) -> Result<Outcome, Problem> {
        let outcome = self.world().write(command).await;
        if matches!(self, Outage::Known(_)) { outcome } else { Err(no_quorum()) }
    }
}

fn id_in(shard: u32) -> String {
    let is_there = |id: &String| SHARDING.shard_of(runs::tag_of(id).as_bytes()) == shard;
    (0..100).map(|number| number.to_string()).find(is_there).unwrap()
}

#[test]
fn a_stopped_shard_snoozes_its_wakeups_while_other_runs_end() {
    let (world, ids) = (World::new(), [id_in(0), id_in(1)]);
    for id in &ids {
        world.start("order", id);
    }
    let (jobs, outage) = (world.take("order"), Outage::Known(&world));
    let replies = done(runs::work(&outage, "order", jobs.iter().map(Job::claim).collect())).unwrap();
    let verdicts = Vec::from_iter(replies.into_iter().map(|reply| reply.unwrap().verdict));
    assert!(matches!(verdicts[..], [Verdict::Continue, Verdict::Snooze { .. }]), "{verdicts:?}");
    assert_eq!(code(done(runs::results(&outage, "order", &ids))), ErrorCode::NoQuorum);

    done(runs::work(&outage, "order", vec![jobs[0].commit(returning("1"))])).unwrap();
    let results = done(runs::results(&outage, "order", &ids)).unwrap();
    assert_eq!((results.runs.len(), results.missing.len()), (1, 0));
    assert_eq!((&results.runs[0].0.id, results.runs[0].0.state), (&ids[0], State::Completed));
}

#[test]
fn a_run_with_steps_and_children_needs_only_its_own_shard() {
    let (world, id) = (World::new(), id_in(0));
    world.start("order", &id);
    let (job, _) = world.begin("order");
    let child = runs::NewStep { function: Some("mail".to_owned()), ..step(StepKind::Child, "receipt") };
    world.commit(&job, with(child));
    world.leave(&job, with(step(StepKind::Wait, "address")));

    let outage = Outage::Known(&world);
    assert_eq!(done(runs::show(&outage, "order", &id, None)).unwrap().steps.len(), 2);
    assert!(done(runs::cancel(&outage, "order", &id)).unwrap().0);
    assert_eq!(world.state("mail", &format!("{id}~order~receipt")), State::Cancelled);
    let job = world.take_one("order");
    let reply = done(runs::work(&outage, "order", vec![job.claim()])).unwrap().remove(0).unwrap();
    assert_eq!((reply.verdict, reply.steps.len()), (Verdict::Continue, 2));
    world.leave(&job, ending(raising("cancelled", None)));
    assert!(done(runs::delete(&outage, "order", &id)).unwrap());
}

#[test]
fn the_claim_after_a_snooze_finds_a_commit_whose_outcome_was_unknown() {
    let (world, job) = begun();
    let commit = job.commit(adding(StepKind::Transaction, "charge", "sum", 1));
    let reply =
        done(runs::work(&Outage::DuringWrite(&world), "order", vec![commit.clone()])).unwrap().remove(0);
    let Verdict::Snooze { delay_ms } = reply.unwrap().verdict else { panic!("the handler is not freed") };
    world.report(&job, JobAction::Snooze { delay_ms });
    world.pass(LEASE_MS);
    assert_eq!(recorded(&world.begin("order").1, "charge").state, StepState::Completed);
    assert_eq!(code(world.send(&job, commit)), ErrorCode::Fenced);
    assert_eq!(world.value("sum").as_deref(), Some("1"));
}
