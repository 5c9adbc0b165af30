//! The checks of durable functions, on the responses about one run, and on its steps and their writes at the end.

use std::collections::BTreeMap;

use runs::{State, StepState};

use super::jobs::Times;
use crate::{swarm::eras::KeptState, world::failure::Violation};

/// The final state and the value of a step.
pub(crate) type StepOutcome = (StepState, Option<String>);

/// A fact that a response has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sighting {
    Created,
    Input(String),
    Unfinished,
    Ended(State),
    Step(String, StepOutcome),
}

/// The responses about one run, in their order.
#[derive(Debug, Default)]
pub(crate) struct RunHistory {
    pub sightings: Vec<(Sighting, Times)>,
    /// Whether an operator may have resumed the run after a failure. Its failures are then not final.
    pub may_be_resumed: bool,
}

/// A run after its end.
#[derive(Debug)]
pub(crate) struct EndedRun {
    pub state: State,
    pub steps: BTreeMap<String, StepOutcome>,
}

/// A history with the circumstances of its world.
pub(crate) struct RunChecker<'a> {
    pub id: &'a str,
    pub history: &'a RunHistory,
    pub eras: &'a [KeptState],
}

impl RunChecker<'_> {
    /// The facts that must stay true: no era has lost them, and no resumption has taken them back.
    fn lasting(&self) -> impl Iterator<Item = &(Sighting, Times)> {
        self.history.sightings.iter().filter(|(sighting, times_us)| {
            let is_failure = matches!(
                sighting,
                Sighting::Ended(State::Failed) | Sighting::Step(_, (StepState::Failed, _))
            );
            !(is_failure && self.history.may_be_resumed
                || self.eras.iter().any(|era| era.may_have_lost(times_us)))
        })
    }

    fn describe(&self, finding: &str) -> String {
        format!("run {} {finding}: {:?}; eras: {:?}", self.id, self.history, self.eras)
    }

    /// Compares each fact with the earlier ones.
    pub fn contradictions(&self) -> Vec<Violation> {
        let (lasting, mut violations) = (Vec::from_iter(self.lasting()), Vec::new());
        for (place, (later, later_us)) in lasting.iter().enumerate() {
            for (earlier, earlier_us) in &lasting[..place] {
                let message = || self.describe(&format!("shows {later:?} after {earlier:?}"));
                let is_another_run = match (earlier, later) {
                    (Sighting::Created, Sighting::Created) => true,
                    (Sighting::Input(_), Sighting::Input(_)) | (Sighting::Ended(_), Sighting::Ended(_)) => {
                        earlier != later
                    }
                    (Sighting::Ended(_), Sighting::Unfinished) => earlier_us.end < later_us.start,
                    _ => false,
                };
                if is_another_run {
                    violations.push(Violation::safety("ids_start_one_run", message()));
                }
                if let (Sighting::Step(one, _), Sighting::Step(other, _)) = (earlier, later)
                    && one == other
                    && earlier != later
                {
                    violations.push(Violation::safety("replays_see_one_outcome", message()));
                }
            }
        }
        violations
    }

    /// Checks that a run which the keyspace lacks at the end was never seen.
    pub fn check_missing(&self) -> Result<(), Violation> {
        match self.lasting().next() {
            Some(_) => Err(Violation::safety("ids_start_one_run", self.describe("is gone"))),
            None => Ok(()),
        }
    }

    /// Checks that an ended run still has each outcome that a response has shown.
    pub fn check_steps(&self, run: &EndedRun) -> Result<(), Violation> {
        let is_lost = |it: &Sighting| matches!(it, Sighting::Step(name, _) if !run.steps.contains_key(name));
        self.lasting().find(|(sighting, _)| is_lost(sighting)).map_or(Ok(()), |(lost, _)| {
            Err(Violation::safety("replays_see_one_outcome", self.describe(&format!("has lost {lost:?}"))))
        })
    }

    /// Checks the key that a transactional step increments. `run` is `None` unless the run has ended.
    pub fn check_writes(&self, step: &str, count: i64, run: Option<&EndedRun>) -> Result<(), Violation> {
        // A late resumption may let a failed run continue after its read.
        let run = run.filter(|run| !(run.state == State::Failed && self.history.may_be_resumed));
        let is_recorded = run.map(|run| matches!(run.steps.get(step), Some((StepState::Completed, _))));
        if is_recorded.map_or(count <= 1, |is_recorded| count == i64::from(is_recorded)) {
            return Ok(());
        }
        let finding = format!("has applied the writes of {step} {count} times, and ends as {run:?}");
        Err(Violation::safety("steps_write_once", self.describe(&finding)))
    }
}
