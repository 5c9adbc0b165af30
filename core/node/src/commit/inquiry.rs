//! The home's answer to a shard that asks about old parts: it releases those that no decision will ever need.

use keyspace::commit::{AttemptId, Step};
use types::Problem;

use super::ShardLeader;
use crate::{api::Reply, problems, request::steps};

/// Interval at which an inquiry checks the applied index, in milliseconds.
const CHECK_EVERY_MS: u64 = 10;

/// Releases the unneeded parts of these attempts in the shard `asker`.
pub(crate) async fn run(
    mut home: ShardLeader,
    asker: u32,
    mut attempts: Vec<AttemptId>,
) -> Result<Reply, Problem> {
    let deposed = || problems::not_leader(None);
    types::planted!(if types::Planted::RunningReadLast.is_planted() {
        attempts = undecided(&mut home, asker, attempts).await.ok_or_else(deposed)?;
        home.task.sleep(100).await;
        home.ledger.with(|ledger| attempts.retain(|attempt| !ledger.running.contains(attempt)));
        return release(home, asker, attempts).await;
    });
    types::planted!(if types::Planted::DeposedHomeAnswers.is_planted()
        && attempts.iter().all(|attempt| attempt.term > home.term)
    {
        return release(home, asker, attempts).await;
    });
    // An attempt of this term that does not run proposes nothing more, and a Decide has no effect in a later term. So
    // the outcome of every ended attempt up to this term is final once this log is committed up to its present end. That
    // holds even if this leader has been deposed, which therefore only must not judge the attempts of later terms.
    let is_known = |attempt: &AttemptId| attempt.group == home.group && attempt.term <= home.term;
    home.ledger
        .with(|ledger| attempts.retain(|attempt| is_known(attempt) && !ledger.running.contains(attempt)));
    let last_index = home.read(|group| group.raft().last_index()).await.ok_or_else(deposed)?;
    while home.read(|group| group.raft().applied_index()).await.ok_or_else(deposed)? < last_index
        && !types::has_bug!(types::Planted::RunningEndsAtDeadline.is_planted())
    {
        if home.task.left_ms() == 0 {
            return Err(problems::deadline_not_applied());
        }
        home.task.sleep(CHECK_EVERY_MS).await;
    }
    let attempts = undecided(&mut home, asker, attempts).await.ok_or_else(deposed)?;
    release(home, asker, attempts).await
}

/// The attempts without a decision that needs the shard's part.
async fn undecided(
    home: &mut ShardLeader,
    shard: u32,
    mut attempts: Vec<AttemptId>,
) -> Option<Vec<AttemptId>> {
    home.read(move |group| {
        attempts.retain(|attempt| {
            group.commits().decision(*attempt).is_none_or(|decision| !decision.writers.contains(&shard))
        });
        attempts
    })
    .await
}

async fn release(mut home: ShardLeader, shard: u32, attempts: Vec<AttemptId>) -> Result<Reply, Problem> {
    if attempts.is_empty() {
        return Err(steps::restart());
    }
    let request = home.request(Step::Release { attempts }.at(shard));
    home.task.call_at(home.group_of(shard), request).await
}
