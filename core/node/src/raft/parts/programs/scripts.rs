//! The script engines of a node: one for each lane, created for its first program. A job has its own engine.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Mutex, PoisonError},
};

use redis::{Context, Program, Reply, ScriptCall, ScriptCommands, ScriptContext, Scripts, Stopped};
use storage::StoreError;
use types::GroupId;

use super::budget::TRIAL_US_MAX;
use crate::api::{NodeConfig, redis::ProgramRun};

/// The engines by lane. Their mutexes are never locked: they only let other threads read the rest of the node.
#[derive(Default)]
pub(crate) struct ScriptEngines(BTreeMap<usize, Mutex<Box<dyn Scripts>>>);

impl fmt::Debug for ScriptEngines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl ScriptEngines {
    /// Takes a lane's engine out until [`ScriptEngines::take_back`].
    pub fn lend(&mut self, lane: usize) -> ScriptEngines {
        ScriptEngines(self.0.remove_entry(&lane).into_iter().collect())
    }

    pub fn take_back(&mut self, lent: ScriptEngines) {
        self.0.extend(lent.0);
    }

    /// The engine for the trials of a group's programs; `None` if this node runs no scripts.
    pub(super) fn of(&mut self, config: &NodeConfig, group: GroupId) -> Option<&mut Box<dyn Scripts>> {
        let factory = config.scripts.as_ref()?;
        let engine = self
            .0
            .entry(config.lane_of(group))
            .or_insert_with(|| Mutex::new(factory.create(TRIAL_US_MAX / 1_000)));
        Some(engine.get_mut().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Runs a program, and counts its scripts.
pub(super) fn run_counted(
    program: &Program,
    context: Context<'_>,
    engine: Option<&mut Box<dyn Scripts>>,
) -> Result<ProgramRun, StoreError> {
    let mut counted = engine.map(|engine| CountedScripts {
        engine: engine.as_mut(),
        runs: 0,
        stops: 0,
        is_trial: context.limits.is_trial,
    });
    let outcome = redis::run(program, context, counted.as_mut().map(|engine| ScriptContext { engine }))?;
    let (scripts, scripts_stopped) = counted.map_or((0, 0), |counted| (counted.runs, counted.stops));
    Ok(ProgramRun { outcome, scripts, scripts_stopped, used: None })
}

/// An engine whose runs are counted for the status.
struct CountedScripts<'a> {
    engine: &'a mut dyn Scripts,
    runs: u64,
    stops: u64,
    is_trial: bool,
}

impl Scripts for CountedScripts<'_> {
    fn run(&mut self, call: ScriptCall<'_>, commands: &mut ScriptCommands<'_>) -> Result<Reply, Stopped> {
        let result = self.engine.run(call, commands);
        // A script that is stopped in a trial counts when it runs again.
        if self.is_trial && result.is_err() {
            return result;
        }
        self.runs += 1;
        self.stops += u64::from(result.is_err());
        types::planted!(if types::Planted::StoppedScriptCommits.is_planted() {
            return Ok(result.unwrap_or_else(|Stopped(failure)| failure.into()));
        });
        result
    }

    fn take_work(&mut self) -> u64 {
        self.engine.take_work()
    }
}
