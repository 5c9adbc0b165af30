//! A leader's part in the [cuts of the standby side](crate::standby): its pause, and its positions.

use keyspace::{Command, commit::Step};
use storage::ReadRows;
use stream::Change;
use types::{Role, limits::STANDBY_PAUSE_MS_MAX};

use super::group::Group;
use crate::{
    api::cuts::{PauseId, ShardPosition, ShardProgress},
    engine::EngineContext,
    goal::Goal,
};

/// The last pause of the commands that depend on other shards.
#[derive(Debug, Default)]
pub(super) struct DependentPause {
    id: PauseId,
    until_ms: u64,
    /// Whether a command has waited since the last call of [`DependentPause::take_release`].
    has_held: bool,
}

impl DependentPause {
    /// Whether a command must stay out of the log for now.
    #[inline]
    pub fn delays(&mut self, now_ms: u64, command: &Command) -> bool {
        let delays = now_ms < self.until_ms && !is_independent(command);
        self.has_held |= delays;
        delays
    }

    /// Whether commands have waited for a pause that has ended.
    #[inline]
    pub fn take_release(&mut self, now_ms: u64) -> bool {
        self.has_held && now_ms >= self.until_ms && std::mem::take(&mut self.has_held)
    }
}

/// Whether a command's effect needs no entry of another shard. A Prepare has no effect without its decision.
fn is_independent(command: &Command) -> bool {
    types::planted!(if passes_by_bug(command) {
        return true;
    });
    match command {
        Command::Put { .. } | Command::Delete { .. } | Command::Operate { .. } | Command::Txn(_) => true,
        Command::Step { step, .. } => matches!(**step, Step::Prepare { .. }),
        Command::Stream(command) => {
            matches!(
                command.change,
                Change::Append { .. } | Change::AppendRouted { .. } | Change::Produce { .. }
            )
        }
        _ => false,
    }
}

#[cfg(feature = "planted")]
fn passes_by_bug(command: &Command) -> bool {
    use types::Planted::{ForgetPassesPause, MarkerPassesPause};
    match command {
        Command::Step { step, .. } if matches!(**step, Step::Mark(_)) => MarkerPassesPause.is_planted(),
        Command::Step { .. } => ForgetPassesPause.is_planted(),
        Command::Stream(command) => {
            matches!(command.change, Change::End { .. }) && MarkerPassesPause.is_planted()
        }
        _ => false,
    }
}

impl Group {
    /// Begins a pause, if this node leads.
    pub(super) fn pause_dependents(&mut self, now_ms: u64, time_ms: u64) -> Option<PauseId> {
        let pause = &mut self.dependent_pause;
        (self.raft.role() == Role::Leader).then(|| {
            pause.id = PauseId { term: self.raft.term(), number: pause.id.number + 1 };
            pause.until_ms = now_ms + time_ms.min(STANDBY_PAUSE_MS_MAX);
            pause.id
        })
    }

    /// The progress at a confirmed strong read, which `ends` a pause. A pause counts only if it has lasted until now.
    pub(super) fn locate(
        &mut self,
        context: &EngineContext<'_>,
        ends: Option<PauseId>,
    ) -> Option<ShardProgress> {
        let pause = &mut self.dependent_pause;
        if let Some(id) = ends {
            let until_ms = (id == pause.id).then(|| std::mem::take(&mut pause.until_ms))?;
            if context.now.mono_ms >= until_ms || !self.leads_in(id.term) {
                return None;
            }
        }
        let state = context.store.state(self.id());
        let applied =
            ShardPosition { index: state.applied_index, term: state.applied_term, revision: state.revision };
        // A recovery that has lost the rest of a reshard's copy would open the shard as it is.
        (self.raft.role() == Role::Leader && !self.is_partial_copy())
            .then(|| ShardProgress { applied, standby_index: self.standby_index(self.goal(context)) })
    }

    /// The index that a majority of the standby replicas has stored, as far as this leader knows.
    pub(crate) fn standby_index(&self, goal: Goal<'_>) -> u64 {
        let is_member = |node| {
            let member = self.raft.members().all().find(|member| member.node == node);
            member.is_some_and(|member| goal.state_of(member).is_some())
        };
        let stored = |node| self.raft.progress(node).filter(|_| is_member(node)).map_or(0, |at| at.matched);
        let mut indexes = Vec::from_iter(goal.standby_nodes().map(stored));
        indexes.sort_unstable_by(|one, other| other.cmp(one));
        // The replicas that the placer has yet to add count too.
        let wanted = goal.standby_nodes_wanted().max(indexes.len());
        indexes.get(wanted / 2).copied().unwrap_or(0)
    }
}
