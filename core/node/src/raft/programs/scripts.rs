//! The script engines of a node: one for each lane, created for its first program.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Mutex, PoisonError},
};

use redis::{Reply, ScriptCall, ScriptCommands, Scripts, Stopped};
use types::GroupId;

use crate::api::{NodeConfig, redis::RedisStatus};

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

    /// The engine for a group's scripts; `None` if this node runs no scripts.
    pub(super) fn of<'a>(
        &'a mut self,
        config: &NodeConfig,
        group: GroupId,
        counts: &'a mut RedisStatus,
    ) -> Option<CountedScripts<'a>> {
        let create = config.scripts?;
        let engine = self.0.entry(config.lane_of(group)).or_insert_with(|| Mutex::new(create()));
        Some(CountedScripts {
            engine: engine.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut(),
            counts,
            #[cfg(feature = "planted")]
            hides_stops: config.has_bug(types::Planted::StoppedScriptCommits),
        })
    }
}

/// An engine whose runs are counted for the status.
pub(super) struct CountedScripts<'a> {
    engine: &'a mut dyn Scripts,
    counts: &'a mut RedisStatus,
    #[cfg(feature = "planted")]
    hides_stops: bool,
}

impl Scripts for CountedScripts<'_> {
    fn run(&mut self, call: ScriptCall<'_>, commands: &mut ScriptCommands<'_>) -> Result<Reply, Stopped> {
        let result = self.engine.run(call, commands);
        self.counts.scripts += 1;
        self.counts.scripts_stopped += u64::from(result.is_err());
        types::planted!(if self.hides_stops {
            return Ok(result.unwrap_or_else(|Stopped(failure)| failure.into()));
        });
        result
    }

    fn take_work(&mut self) -> u64 {
        self.engine.take_work()
    }
}
