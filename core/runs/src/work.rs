//! A worker's request: the transactions of its operations, and then the reads of the steps that they return.

use types::{ErrorCode, Problem};

use crate::batches::{Guess, after_effects, apply_each, apply_one};
use crate::claims::{Decision, claim, fenced};
use crate::control::cancel_descendants;
use crate::draft::{Draft, Planned};
use crate::inspect::{steps_from, text_in};
use crate::keys::{Part, RunKeys, hash_of};
use crate::limits::{self, check_count, check_function, check_size};
use crate::store::{is_shard_stopped, join};
use crate::{Action, ClaimedRun, Operation, Reply, Store, Verdict, commits};

/// Size of the inputs and steps at which a response is full, in bytes. The other operations are then sent again.
const RESPONSE_BYTES: usize = 8 * 1024 * 1024;
/// Most operations that read at once. Each can exceed the response's size by a page and an input.
const READS_AT_ONCE: usize = 16;
/// Wait of a wakeup whose operation needs a stopped shard, in milliseconds. Any job waits as long after an outage.
const STOPPED_SNOOZE_MS: u64 = 5_000;

/// Applies a worker's operations on the runs of a function. Each succeeds or fails alone, and is safe to repeat.
///
/// # Errors
/// `INVALID_ARGUMENT` for the function's name or the number of operations. Nothing is applied then.
pub async fn work<S: Store>(
    store: &S,
    function: &str,
    operations: Vec<Operation>,
) -> Result<Vec<Result<Reply, Problem>>, Problem> {
    check_function(function)?;
    check_count("operations", operations.len(), limits::RUNS_MAX)?;
    let mut items = Vec::new();
    for operation in operations {
        items.push((RunKeys::of(function, &operation.id), operation));
    }
    let settled = apply_each(store, &items, decide, Guess::Nothing).await;

    let (mut replies, mut unfinished) = (Vec::<Result<Reply, Problem>>::new(), Vec::new());
    for ((keys, operation), settled) in items.into_iter().zip(settled) {
        let mut decision = match settled {
            Ok(decision) => decision.unwrap_or_else(|| Decision::of(Verdict::Conflict)),
            Err(problem) => {
                replies.push(Err(problem));
                continue;
            }
        };
        let mut lacks_input = false;
        if let Some((version, input)) = decision.claimed.take() {
            lacks_input = input.is_none();
            let idempotency_prefix = hash_of(&[store.keyspace(), function, operation.id.as_str()]);
            decision.reply.run =
                Some(ClaimedRun { input: input.unwrap_or_default(), version, idempotency_prefix });
        }
        if lacks_input || decision.steps_from.is_some() || decision.cancels_children {
            unfinished.push((replies.len(), keys, decision, lacks_input));
            let message = "the response has no room for the run's steps";
            replies.push(Err(Problem::unknown(ErrorCode::Overloaded, message, "send the operation again")));
        } else {
            decision.reply.steps.extend(decision.decided);
            replies.push(Ok(decision.reply));
        }
    }

    let mut bytes = 0;
    while !unfinished.is_empty() && bytes < RESPONSE_BYTES {
        let later = unfinished.split_off(READS_AT_ONCE.min(unfinished.len()));
        let (mut numbers, mut reads) = (Vec::new(), Vec::new());
        for (number, keys, decision, lacks_input) in std::mem::replace(&mut unfinished, later) {
            numbers.push(number);
            reads.push(complete(store, keys, decision, lacks_input));
        }
        let completed = join(reads).await;
        for (number, reply) in numbers.into_iter().zip(completed) {
            bytes += reply.as_ref().map_or(0, size_of_reply);
            replies[number] = reply.map_err(after_effects);
        }
    }
    // A handler repeats a failed operation, so the runs of one stopped shard would soon occupy all handlers. The outcome
    // may be unknown, as after a worker's crash: the next claim reads it, or fences the operation.
    for reply in &mut replies {
        if reply.as_ref().is_err_and(|problem| is_shard_stopped(store, problem)) {
            *reply = Ok(Decision::of(Verdict::Snooze { delay_ms: STOPPED_SNOOZE_MS }).reply);
        }
    }
    Ok(replies)
}

fn decide(draft: &mut Draft<'_>, keys: &RunKeys, operation: &Operation) -> Planned<Decision> {
    match &operation.action {
        Action::Claim(arguments) => claim(draft, keys, operation, *arguments),
        Action::Commit(commit) => {
            commits::check(commit)?;
            commits::commit(draft, keys, operation, commit)
        }
        Action::StepsAfter(name) => {
            check_size(
                "steps_after",
                Some(name),
                limits::UNDO_PREFIX.len() + limits::RUN_NAME_BYTES_MAX + 1,
            )?;
            let header = draft.run(keys)?.ok_or_else(fenced)?.header;
            if !header
                .owner
                .is_some_and(|owner| (owner.offset, owner.token) == (operation.offset, operation.token))
            {
                return Err(fenced().into());
            }
            Ok(Decision { steps_from: Some(name.clone()), ..Decision::for_owner(&header) })
        }
    }
}

/// Adds the values that the transaction has not read. Only the owner and the children change them, so a later read will do.
async fn complete<S: Store>(
    store: &S,
    keys: RunKeys,
    decision: Decision,
    lacks_input: bool,
) -> Result<Reply, Problem> {
    let Decision { mut reply, steps_from: from, decided, cancels_children, .. } = decision;
    if cancels_children {
        cancel_descendants(store, keys.clone()).await?;
    }
    if let Some(run) = reply.run.as_mut().filter(|_| lacks_input) {
        run.input = apply_one(store, (keys.clone(), Part::Input), text_in).await?.ok_or_else(fenced)?;
    }
    if let Some(from) = from {
        (reply.steps, reply.next) = steps_from(store, &keys, &from).await?;
    }
    if let Some(decided) = decided {
        reply.steps.retain(|step| step.name != decided.name);
        reply.steps.push(decided);
    }
    Ok(reply)
}

fn size_of_reply(reply: &Reply) -> usize {
    reply.run.as_ref().map_or(0, |run| run.input.len()) + stream::encoded_bytes(&reply.steps)
}
