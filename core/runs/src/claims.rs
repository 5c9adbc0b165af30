//! The claim, by which a job becomes the only owner of a run.
//!
//! A job is finished without a claim only if the run has ended, or waits with another way to be woken.

use types::{ErrorCode, Problem};

use crate::draft::{Draft, Planned, Run};
use crate::keys::RunKeys;
use crate::queue::queue_name;
use crate::records::{Header, Owner};
use crate::{Claim, Operation, Reply, State, Step, Verdict, waits};

/// Wait of a wakeup whose run has another owner, in milliseconds. It stays, since the owner may be about to wait for it.
const BUSY_SNOOZE_MS: u64 = 1_000;

/// The outcome of a worker's operation, before the reads and changes that follow its transaction.
#[derive(Debug, Default)]
pub(crate) struct Decision {
    pub reply: Reply,
    /// For a claim: the version, and the input unless it has a key of its own.
    pub claimed: Option<(u32, Option<String>)>,
    /// The name from which on the reply needs a page of steps.
    pub steps_from: Option<String>,
    /// The step whose outcome the node has decided.
    pub decided: Option<Step>,
    /// Whether the run's descendants must be cancelled, in case the cancellation's own request has failed.
    pub cancels_children: bool,
}

impl Decision {
    pub fn of(verdict: Verdict) -> Decision {
        Decision { reply: Reply { verdict, ..Reply::default() }, ..Decision::default() }
    }

    /// The decision for the run's last owner.
    pub fn for_owner(header: &Header) -> Decision {
        let mut decision =
            Decision::of(match (header.state, header.owner.and_then(|owner| owner.backoff_ms)) {
                (State::Running, _) => Verdict::Continue,
                (State::Waiting, Some(delay_ms)) => Verdict::Fail { delay_ms },
                _ => Verdict::Ack,
            });
        decision.reply.stopping = header.is_stopping();
        decision
    }
}

pub(crate) fn fenced() -> Problem {
    Problem::not_applied(
        ErrorCode::Fenced,
        "the job does not own the run any more, or the run was restored to an earlier state",
        "stop the function, and snooze its job",
    )
}

pub(crate) fn claim(
    draft: &mut Draft<'_>,
    keys: &RunKeys,
    job: &Operation,
    claim: Claim,
) -> Planned<Decision> {
    let Some(mut run) = draft.run(keys)?.filter(|run| !run.header.state.has_ended()) else {
        return Ok(Decision::of(Verdict::Ack));
    };
    let is_running = run.header.state == State::Running;
    match run.header.owner {
        Some(owner) if owner.offset == job.offset && owner.token >= job.token => {
            let is_repeated = is_running && owner.token == job.token;
            return if is_repeated { Ok(claimed(&run, None)) } else { Err(fenced().into()) };
        }
        Some(owner) if is_running => {
            let queue = queue_name(&run.header.name.function);
            if has_bug!(LostOwnerBlocks)
                || owner.offset != job.offset && draft.is_job_held(queue, owner.offset)?
            {
                types::mark!("run_wakeup_snoozed");
                return Ok(Decision::of(Verdict::Snooze { delay_ms: BUSY_SNOOZE_MS }));
            }
            types::mark!("run_taken_over");
        }
        _ => {}
    }
    let mut decided = None;
    if let Some(step) = run.header.wait.as_ref().map(|wait| wait.step.clone()) {
        decided = waits::resume(draft, &mut run, &step)?;
        if decided.is_none() {
            draft.save(&mut run)?;
            return Ok(Decision::of(Verdict::Ack));
        }
    }
    let header = &mut run.header;
    if header.created_ms == 0 {
        header.created_ms =
            if claim.timestamp_ms == 0 { draft.now_ms } else { claim.timestamp_ms.min(draft.now_ms) };
    }
    header.state = State::Running;
    header.version = header.version.or(Some(claim.version));
    header.owner =
        Some(Owner { offset: job.offset, token: job.token, attempt: claim.attempt, ..Owner::default() });
    draft.save(&mut run)?;
    Ok(claimed(&run, decided))
}

fn claimed(run: &Run, decided: Option<Step>) -> Decision {
    let header = &run.header;
    Decision {
        claimed: Some((header.version.unwrap_or(0), header.input.clone())),
        steps_from: (header.steps > 0).then(String::new),
        decided,
        cancels_children: header.is_cancelled && header.children > 0,
        ..Decision::for_owner(header)
    }
}
