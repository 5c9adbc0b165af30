//! The cut of a keyspace for the [standby side](crate::standby): a position in each shard's log, such that each entry in
//! the cut has its causes in the cut too.
//!
//! 1. Each leader pauses the commands that depend on other shards.
//! 2. Each leader answers a strong read with its position, and continues. It refuses if its pause has ended.
//!
//! A dependent entry in the cut was proposed before round 1 ended. Its causes were committed by then, so round 2 covers
//! them. The cut may have open decisions, which settlers finish as after a crash.

use types::{GroupId, Problem, limits::STANDBY_PAUSE_MS_MAX};

use super::{ShardRead, as_step, empty_query};
use crate::{
    api::cuts::{Finding, ShardPosition, ShardProgress, StepKind},
    directory::Keyspace,
    tasks::Task,
};

/// Shortest limit of a pause, in milliseconds.
const PAUSE_MS_MIN: u64 = 50;
/// Ratio of that limit to the time of a strong read of all shards.
const READS_PER_PAUSE: u64 = 4;
/// Timeout of each step, in milliseconds.
const STEP_TIMEOUT_MS: u64 = 2_000;
/// Shortest and longest interval of the questions whether the standby side has the cut, in milliseconds.
const ASK_EVERY_MS: (u64, u64) = (50, 1_000);

/// One attempt at a cut of a Raft keyspace.
pub(crate) struct StandbyCut {
    task: Task,
    name: String,
    groups: Vec<GroupId>,
}

impl StandbyCut {
    pub fn new(mut task: Task, name: &str, keyspace: &Keyspace) -> StandbyCut {
        task.bind(keyspace.group);
        StandbyCut { task, name: name.to_owned(), groups: keyspace.groups().collect() }
    }

    /// Takes a cut, and waits until the standby side has stored it. `None` if a shard does not answer, or has another
    /// leader. If no shard has changed, the `last` cut is still current.
    pub async fn take(mut self, last: Vec<ShardPosition>) -> Option<Vec<ShardPosition>> {
        let begun_ms = self.task.now_ms();
        // No shard pauses unless all shards answer.
        let mut shards = self.locate(self.groups.clone()).await?;
        if shards.len() > 1 && !shards.iter().map(|shard| shard.applied).eq(last) {
            let limit_ms = READS_PER_PAUSE * (self.task.now_ms() - begun_ms);
            shards = self.locate_in_pause(limit_ms.clamp(PAUSE_MS_MIN, STANDBY_PAUSE_MS_MAX)).await?;
        }
        let cut = Vec::from_iter(shards.iter().map(|shard| shard.applied));
        types::planted!(if types::Planted::CutBeforeStored.is_planted() {
            return Some(cut);
        });
        let mut awaited = Vec::from_iter(self.groups.iter().copied().zip(cut.iter().copied()));
        loop {
            let mut stored = shards.iter().map(|shard| shard.standby_index);
            awaited.retain(|(_, position)| stored.next() < Some(position.index));
            if awaited.is_empty() {
                types::mark!("standby_cut_stored");
                return Some(cut);
            }
            let waited_ms = self.task.now_ms() - begun_ms;
            self.task.sleep((waited_ms / 4).clamp(ASK_EVERY_MS.0, ASK_EVERY_MS.1)).await;
            shards = self.locate(awaited.iter().map(|(group, _)| *group).collect()).await?;
        }
    }

    /// The progress of shards that may lack a part of their copy; `None` if one has no leader.
    pub async fn lags(
        task: &mut Task,
        name: &str,
        groups: &[GroupId],
    ) -> Result<Option<Vec<ShardProgress>>, Problem> {
        let steps = groups.iter().map(|group| (*group, as_step(empty_query(name), StepKind::LocateCopy)));
        let reads = ShardRead::of_all(task.call_all(steps.collect()).await?)?;
        Ok(reads.into_iter().map(|read| progress_in(read.finding)).collect())
    }

    async fn locate(&mut self, groups: Vec<GroupId>) -> Option<Vec<ShardProgress>> {
        let steps = groups.into_iter().map(|group| (group, StepKind::Locate { ends: None })).collect();
        self.ask(steps).await?.into_iter().map(progress_in).collect()
    }

    /// A pause whose second round is lost ends by itself.
    async fn locate_in_pause(&mut self, ms: u64) -> Option<Vec<ShardProgress>> {
        let steps = self.groups.iter().map(|group| (*group, StepKind::PauseDependents { ms })).collect();
        let pause_in = |finding| if let Finding::Paused(pause) = finding { pause } else { None };
        let pauses = Vec::from_iter(self.ask(steps).await?.into_iter().map(pause_in));
        let steps =
            self.groups.iter().zip(&pauses).map(|(group, ends)| (*group, StepKind::Locate { ends: *ends }));
        let found = self.ask(steps.collect()).await.filter(|_| pauses.iter().all(Option::is_some))?;
        found.into_iter().map(progress_in).collect()
    }

    async fn ask(&mut self, steps: Vec<(GroupId, StepKind)>) -> Option<Vec<Finding>> {
        self.task.set_deadline(self.task.now_ms() + STEP_TIMEOUT_MS);
        let steps = steps.into_iter().map(|(group, kind)| (group, as_step(empty_query(&self.name), kind)));
        let reads = ShardRead::of_all(self.task.call_all(steps.collect()).await.ok()?).ok()?;
        Some(reads.into_iter().map(|read| read.finding).collect())
    }
}

fn progress_in(finding: Finding) -> Option<ShardProgress> {
    if let Finding::Located(progress) = finding { progress } else { None }
}
