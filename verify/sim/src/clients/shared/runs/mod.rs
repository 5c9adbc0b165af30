//! Durable functions: a starter, an operator and some workers, which all run the code of `core/runs`.
//! `checks/runs.rs` judges their history.

mod finale;
mod program;
mod store;
mod worker;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use keyspace::{Command, Outcome, Txn, TxnOp, TxnOutcome, TxnResult};
use runs::{Details, NewRun, State, Step, Store};
use scenario::swarm::Feature;
use stream::{
    Answer, JobAnswer, JobChange, JobQuery, JobState, Partition, Query,
    consume::{Streams, jobs::change_jobs},
};
use types::{Applied, Problem};

use super::{Customer, consumer::Connection};
use crate::{
    checks::{
        jobs::Times,
        runs::{RunHistory, Sighting},
    },
    world::World,
};
use program::Program;
use store::NodeStore;

const FUNCTION: &str = "order";
const CHILD_FUNCTION: &str = "part";
const FUNCTIONS: [&str; 2] = [FUNCTION, CHILD_FUNCTION];
/// The function of each worker.
const WORKERS: [&str; 3] = [FUNCTION, FUNCTION, CHILD_FUNCTION];
/// The prefix of the keys that count the writes of each step.
const COUNTERS: &str = "ran/";
/// Most runs without their children. With the keys of all other clients, their keys must fit into one page.
const RUNS_MAX: usize = 12;

/// The knowledge that the clients share.
#[derive(Default)]
struct Runs {
    /// The runs that the starter has tried to start, in that order.
    started: RefCell<Vec<String>>,
    /// By ID, so a parent precedes its children.
    programs: RefCell<BTreeMap<String, Rc<Program>>>,
    histories: RefCell<BTreeMap<String, RunHistory>>,
}

impl World {
    pub(super) fn spawn_run_clients(&mut self) {
        let runs = Rc::new(Runs::default());
        for (number, function) in (2..).zip(WORKERS) {
            let runs = runs.clone();
            self.spawn_feature(Feature::Runs, number, async move |client| {
                worker::run(&client, &runs, function).await;
            });
        }
        let of_operator = runs.clone();
        self.spawn_feature(Feature::Runs, 1, move |client| operate(client, of_operator));
        self.spawn_feature(Feature::Runs, 0, move |client| produce(client, runs));
    }
}

/// Starts runs during the faults. Then finishes the remaining runs, and checks the history.
async fn produce(client: Customer, runs: Rc<Runs>) {
    while client.begin_round().await {
        if client.chance(700) {
            runs.start(&client).await;
        }
        client.think().await;
    }
    while Rc::strong_count(&runs) > 1 {
        client.back_off().await;
    }
    finale::run(&client, &runs).await;
}

async fn operate(client: Customer, runs: Rc<Runs>) {
    while client.begin_round().await {
        runs.disturb(&client).await;
        hurry(&client, client.pick(&WORKERS)).await;
        client.think().await;
    }
}

/// Sends a signal with a new value. Returns whether the run has such a signal now, or needs none.
async fn signal(client: &Customer, store: &NodeStore<'_>, id: &str, name: &str) -> bool {
    runs::signal(store, FUNCTION, id, name, Some(client.unique().to_string())).await.is_ok()
}

/// Ends the waits of a function's jobs. The backoff after some ended leases would outlast the world.
async fn hurry(client: &Customer, function: &str) -> Option<()> {
    let (connection, queue) = (Connection::new(client), runs::queue_name(function));
    let at = Partition::new(queue.as_str(), 0);
    let query = JobQuery::Spans { at: at.clone(), state: JobState::Retrying, from: (0, 0) };
    let Answer::Jobs(JobAnswer::Spans { jobs, .. }) =
        connection.query(Query::Jobs { group: queue.clone(), query }).await.ok()?
    else {
        return None;
    };
    for offset in jobs.spans.iter().flat_map(|span| span.offsets.clone()) {
        change_jobs(&connection, &queue, JobChange::Run { at: at.clone(), offset }).await.ok()?.ok()?;
    }
    Some(())
}

/// Starts a run together with a write of the user. Returns whether the run is new.
async fn start_in_transaction(store: &NodeStore<'_>, run: NewRun) -> Option<bool> {
    runs::declare(store, FUNCTION).await.ok()?;
    let (start, wakeup) = runs::start_in_txn(FUNCTION, run).expect("the run is within the limits");
    let txn = Txn { then: vec![start, TxnOp::Increment { key: "bought".into(), by: 1 }], ..Txn::default() };
    match store.write(Command::StreamTxn { txn, streams: vec![wakeup].into() }).await.ok()? {
        Outcome::StreamTxn { txn: TxnOutcome::Done { results, .. }, .. }
        | Outcome::Across { txn: TxnOutcome::Done { results, .. }, .. } => {
            Some(matches!(results.first(), Some(TxnResult::Txn { succeeded: true, .. })))
        }
        _ => None,
    }
}

fn sighting_of(state: State) -> Sighting {
    if state.has_ended() { Sighting::Ended(state) } else { Sighting::Unfinished }
}

impl Runs {
    fn program(&self, id: &str) -> Rc<Program> {
        self.programs.borrow().get(id).expect("each run has a program before its start").clone()
    }

    fn note(&self, id: &str, sightings: impl IntoIterator<Item = Sighting>, times_us: &Times) {
        let mut histories = self.histories.borrow_mut();
        let history = histories.entry(id.to_owned()).or_default();
        history.sightings.extend(sightings.into_iter().map(|sighting| (sighting, times_us.clone())));
    }

    fn note_steps(&self, id: &str, steps: &[Step], times_us: &Times) {
        let ended = steps.iter().filter(|step| step.state.is_final());
        self.note(
            id,
            ended.map(|it| Sighting::Step(it.name.clone(), (it.state, it.value.clone()))),
            times_us,
        );
    }

    /// One of the newest runs, which are probably unfinished.
    fn recent(&self, client: &Customer) -> Option<String> {
        self.started.borrow().iter().nth_back(client.below(4) as usize).cloned()
    }

    /// Starts a new run, or repeats a start with another input.
    async fn start(&self, client: &Customer) -> Option<()> {
        let is_repeated = client.chance(250);
        if !is_repeated && self.started.borrow().len() == RUNS_MAX {
            return None;
        }
        let store = NodeStore::reach(client).await?;
        let id = if is_repeated { self.recent(client)? } else { self.add(client) };
        let (input, sent_us) = (client.unique().to_string(), client.now_us());
        let key = client.chance(300).then(|| format!("customer{}", client.below(2)));
        let run = NewRun { id: id.clone(), input: Some(input.clone()), key, ..NewRun::default() };
        let (is_created, state) = if client.chance(400) {
            (start_in_transaction(&store, run).await?, None)
        } else {
            let (is_created, status) = runs::start(&store, FUNCTION, vec![run]).await.ok()?.pop()?;
            (is_created, Some(status.state))
        };
        let created = is_created.then_some([Sighting::Created, Sighting::Input(input)]).into_iter().flatten();
        self.note(&id, created.chain(state.map(sighting_of)), &(sent_us..client.now_us()));
        Some(())
    }

    /// Draws a new run, and returns its ID.
    fn add(&self, client: &Customer) -> String {
        let id = client.unique().to_string();
        for (id, program) in Program::draw(client, &id) {
            self.histories.borrow_mut().insert(id.clone(), RunHistory::default());
            self.programs.borrow_mut().insert(id, Rc::new(program));
        }
        self.started.borrow_mut().push(id.clone());
        id
    }

    /// Signals, resumes, cancels or reads a run.
    async fn disturb(&self, client: &Customer) -> Option<()> {
        let id = self.recent(client)?;
        let store = NodeStore::reach(client).await?;
        match client.below(100) {
            0..40 => {
                let signals = self.program(&id).signals();
                let name = signals.get(client.below(signals.len() as u64) as usize)?;
                signal(client, &store, &id, name).await;
            }
            // An unfinished run only gets a further wakeup, which comes too early for its wait.
            40..70 => {
                let is_resumed = match runs::resume(&store, FUNCTION, &id).await {
                    Ok((is_resumed, _)) => is_resumed,
                    Err(problem) => problem.applied != Applied::NotApplied,
                };
                self.histories.borrow_mut().get_mut(&id)?.may_be_resumed |= is_resumed;
            }
            70..82 => drop(runs::cancel(&store, FUNCTION, &id).await),
            _ => drop(self.show(client, &store, &id).await),
        }
        Some(())
    }

    /// Reads a run, and notes the response.
    async fn show(&self, client: &Customer, store: &NodeStore<'_>, id: &str) -> Result<Details, Problem> {
        let (function, sent_us) = (self.program(id).function, client.now_us());
        let details = runs::show(store, function, id, None).await?;
        let times_us = sent_us..client.now_us();
        self.note(id, [Sighting::Input(details.input.clone()), sighting_of(details.run.state)], &times_us);
        self.note_steps(id, &details.steps, &times_us);
        Ok(details)
    }
}
