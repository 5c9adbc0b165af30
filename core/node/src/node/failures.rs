//! Collects the failures of the node's background work for the driver. Each part repeats its own step, so nothing in the
//! node depends on this list.

use keyspace::Outcome;
use stream::Refusal;
use types::{ErrorCode, GroupId, Problem, Reason};

use super::Node;
use crate::{
    api::{
        Journey, Reply, ReplyBody,
        background::{BackgroundStep, StepFailure},
    },
    request::{Origin, steps},
};

/// Most failures that wait for the driver. Further ones are dropped, so a driver need not take them at all.
const FAILURES_MAX: usize = 1_024;

/// The failures since the driver last took them, each with a group of its keyspace.
pub(super) type Failures = Vec<(BackgroundStep, Option<GroupId>, ErrorCode)>;

impl Node {
    /// Takes the failures of background work since the last call, for the log and the metrics.
    pub fn take_failures(&mut self) -> impl Iterator<Item = StepFailure> {
        let directory = &self.directory;
        self.failures.drain(..).map(|(step, group, code)| {
            let found =
                directory.iter().find(|(_, keyspace)| keyspace.groups().any(|own| Some(own) == group));
            StepFailure { step, keyspace: found.map(|(name, _)| name.to_owned()), code }
        })
    }

    /// Notes the result of one of the node's own requests, if it is a failure of background work.
    pub(super) fn note_result(&mut self, origin: Origin, result: &Result<Reply, Problem>, journey: &Journey) {
        if let Some((step, group)) = self.step_of(origin, journey)
            && let Some(code) = failure_of(result)
            && self.failures.len() < FAILURES_MAX
        {
            self.failures.push((step, group, code));
        }
    }

    fn step_of(&self, origin: Origin, journey: &Journey) -> Option<(BackgroundStep, Option<GroupId>)> {
        Some(match origin {
            Origin::Dispatch { first, .. } => (BackgroundStep::Dispatch, Some(first)),
            Origin::Copy { first, .. } => (BackgroundStep::StreamList, Some(first)),
            Origin::Trim { first, .. } => (BackgroundStep::Trim, Some(first)),
            Origin::Reconcile { group } => (BackgroundStep::Reconciliation, Some(group)),
            Origin::LostReport { group } => (BackgroundStep::LostWrites, group),
            Origin::LostBound { group } => (BackgroundStep::LostWrites, Some(group)),
            Origin::Upgrade => (BackgroundStep::Upgrade, None),
            Origin::Background { step, group } => (step, group),
            Origin::Task { id, .. } => {
                (self.tasks.background_step(id)?, journey.destination.map(|destination| destination.group))
            }
            // A client gets the error, or the effect on its own request.
            Origin::Client { .. }
            | Origin::Peer(_)
            | Origin::Watch(_)
            | Origin::Search { .. }
            | Origin::Probe { .. }
            | Origin::ReadIndex { .. }
            | Origin::KeyspaceList { .. }
            | Origin::Nobody => return None,
        })
    }
}

/// The cause of a failure. A step that has lost a race or met a reshard, or whose leader or keyspace is gone, has not
/// failed.
fn failure_of(result: &Result<Reply, Problem>) -> Option<ErrorCode> {
    let code = match result {
        Err(problem) if !steps::is_restart(problem) && problem.reason != Reason::Reshard => problem.code,
        Ok(Reply { body: ReplyBody::Outcome(Outcome::Stream { result: Err(refusal), .. }), .. })
            if !matches!(refusal, Refusal::Taken | Refusal::UntrackedJob { .. }) =>
        {
            Problem::from(refusal.clone()).code
        }
        _ => return None,
    };
    (!matches!(code, ErrorCode::NotLeader | ErrorCode::KeyspaceNotFound)).then_some(code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::keyspace_paused;

    #[test]
    fn a_paused_keyspace_is_no_failure() {
        assert_eq!(failure_of(&Err(keyspace_paused("shop"))), None);
        let outage = Problem::not_applied(ErrorCode::Unavailable, "the node stops", "retry");
        assert_eq!(failure_of(&Err(outage)), Some(ErrorCode::Unavailable));
    }
}
