//! `runs_are_woken`: after the faults, every run gets its signals and a worker, and must end. Then the history
//! is checked.

use std::collections::{BTreeMap, BTreeSet};

use runs::{Details, Function, limits::RUN_DELAY_MS_MAX};
use scenario::swarm::Feature;
use types::ErrorCode;

use super::{COUNTERS, FUNCTIONS, Runs, hurry, signal, store::NodeStore, worker::Worker};
use crate::{
    checks::runs::{EndedRun, RunChecker},
    clients::shared::{Customer, consumer::Connection, users::number_in},
    world::failure::Violation,
};

/// Rounds without a failed request after which a run is stuck. They take about 14 s, which is thrice the
/// waits of any run.
const ROUNDS_MAX: u32 = 200;
/// The retention of ended runs, which no world reaches with right clocks.
const RETENTION_S: u64 = 7 * 86_400;

/// The knowledge that holds in one era.
#[derive(Default)]
struct Progress {
    era: usize,
    /// The runs that have ended; `None` for a run that does not exist.
    ended: BTreeMap<String, Option<EndedRun>>,
    /// The runs that have all their signals.
    signalled: BTreeSet<String>,
    rounds: u32,
}

pub(super) async fn run(client: &Customer, runs: &Runs) {
    let mut workers = FUNCTIONS.map(|function| Worker::new(client, runs, function));
    let mut progress = Progress::default();
    loop {
        client.begin_round().await;
        // Such a recovery may have kept only a part of a reshard's copy, and so only some keys of a run.
        if runs.started.borrow().is_empty() || client.shop.may_have_lost_all() {
            return;
        }
        if progress.era != client.era() {
            progress = Progress { era: client.era(), ..Progress::default() };
        }
        if let Some(unfinished) = work_once(client, runs, &mut workers, &mut progress).await {
            progress.rounds += 1;
            if (unfinished.is_none() || progress.rounds > ROUNDS_MAX)
                && let Some(counters) = read_counters(client).await.filter(|_| !client.is_cut())
            {
                check(client, runs, &progress, &counters);
                if let Some(details) = unfinished {
                    let message =
                        format!("a run does not end: {details:?}; eras: {:?}", client.shop.eras.borrow());
                    client.require(Err(Violation::liveness("runs_are_woken", message)));
                }
                return;
            }
        }
        client.back_off().await;
    }
}

/// Works until no job is ready, and reads the runs. Returns an unfinished run if there is one, and
/// `None` after a failure.
async fn work_once(
    client: &Customer,
    runs: &Runs,
    workers: &mut [Worker<'_>],
    progress: &mut Progress,
) -> Option<Option<Details>> {
    let store = NodeStore::reach(client).await?;
    for (function, worker) in FUNCTIONS.into_iter().zip(workers) {
        if worker.drain().await.is_none() {
            // The queue may be missing.
            drop(runs::declare(&store, function).await);
            return None;
        }
        hurry(client, function).await?;
        mend(client, &store, function).await?;
    }
    let mut unfinished = None;
    let ids = Vec::from_iter(runs.programs.borrow().keys().cloned());
    for id in ids {
        // A child may not exist before its parent's end. The other runs are read again only when their turn has come.
        let is_early = id.contains('~') || progress.signalled.contains(&id);
        if progress.ended.contains_key(&id) || unfinished.is_some() && is_early {
            continue;
        }
        match runs.show(client, &store, &id).await {
            Ok(details) if details.run.state.has_ended() => {
                let steps = details.steps.into_iter().filter(|step| step.state.is_final());
                let steps = steps.map(|step| (step.name, (step.state, step.value))).collect();
                progress.ended.insert(id, Some(EndedRun { state: details.run.state, steps }));
            }
            Ok(details) => {
                if !progress.signalled.contains(&id) {
                    for name in runs.program(&id).signals() {
                        signal(client, &store, &id, &name).await.then_some(())?;
                    }
                    progress.signalled.insert(id);
                }
                unfinished.get_or_insert(details);
            }
            Err(problem) if problem.code == ErrorCode::KeyNotFound => drop(progress.ended.insert(id, None)),
            Err(_) => return None,
        }
    }
    Some(unfinished)
}

/// Replaces the wakeups that a world may lack without a bug. Other worlds get no help, since it would
/// hide lost wakeups.
async fn mend(client: &Customer, store: &NodeStore<'_>, function: &str) -> Option<()> {
    // Even if such an era keeps transactions whole, a worker may finish a job for a change that the era has lost.
    let has_losses = client.shop.eras.borrow().iter().any(|era| !era.is_whole);
    let has_wrong_clocks = client.plan.has(Feature::WrongClocks);
    if has_losses {
        let retention_s = (!has_wrong_clocks).then_some(RETENTION_S);
        let swept = Function { name: function.to_owned(), retention_s };
        runs::sweep(store, &Connection::new(client), &swept, &mut runs::SweepCursor::default()).await.ok()?;
        runs::Search::default().advance(store, &Connection::new(client), function).await.ok()?;
    }
    // The sweeper replaces a timer only after a minute, and a wrong clock may have set a deadline in ten years.
    if has_losses || has_wrong_clocks {
        runs::advance(store, function, RUN_DELAY_MS_MAX).await.ok()?;
    }
    Some(())
}

async fn read_counters(client: &Customer) -> Option<BTreeMap<Vec<u8>, i64>> {
    let items = client.list(COUNTERS).await?;
    items.into_iter().map(|item| Some((item.key, number_in(&item.row.value)?))).collect()
}

fn check(client: &Customer, runs: &Runs, progress: &Progress, counters: &BTreeMap<Vec<u8>, i64>) {
    let (histories, eras) = (runs.histories.borrow(), client.shop.eras.borrow());
    for (id, history) in histories.iter() {
        let (checker, ended) = (RunChecker { id, history, eras: &eras }, progress.ended.get(id));
        checker.contradictions().into_iter().for_each(|violation| client.require(Err(violation)));
        match ended {
            Some(Some(run)) => client.require(checker.check_steps(run)),
            Some(None) => client.require(checker.check_missing()),
            None => {}
        }
        let program = runs.program(id);
        for (step, key) in program.counters() {
            let count = counters.get(&key).copied().unwrap_or(0);
            client.require(checker.check_writes(&step, count, ended.and_then(Option::as_ref)));
        }
    }
}
