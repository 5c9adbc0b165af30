//! Runs the commands of a program in order.
//!
//! A command that exceeds a limit has no effect. In a transaction, no command has an effect then. In a pipeline, the
//! command is left for the next program unless it is the first, so each command can use the whole of each limit.

use bytes::Bytes;
use keyspace::program::Change;
use storage::StoreError;
use types::{ErrorCode, Problem};

use super::{
    Context, Program, ProgramOutcome, ProgramResult, ScriptContext, command_of, script, wait::WAIT_KEYS_MAX,
    watch,
};
use crate::{
    Answer, Command, Failure, Fallback, KEYS_MAX, Reply, View,
    view::{Caller, Fault, Observations, Savepoint, too_large},
};

/// Work in microseconds after which a pipeline stops, so that other clients are served.
const PIPELINE_WORK: u64 = 10_000;
/// Size of the replies, and of the changes after the first command's, at which a pipeline stops.
const PIPELINE_BYTES: usize = 1024 * 1024;
/// Largest size of a program's replies. A reply can repeat a value many times.
const REPLIES_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Runs a program that has passed [`Program::check_commands`]. Without an engine, each script replies with an error.
///
/// # Errors
/// If the store cannot be read.
pub fn run(
    program: &Program,
    context: Context<'_>,
    scripts: Option<ScriptContext<'_>>,
) -> Result<ProgramOutcome, StoreError> {
    let mut view = View::of(context);
    view.observed = Observations::new(context.events, program.usage);
    (view.observed.is_part_of_flush, view.defers_large_values) =
        (program.is_part_of_flush, program.defers_large_values);
    let ran = run_all(&mut view, context, program, scripts);
    let needs_more_time = matches!(ran, Err(Fault::TrialEnded));
    let transient_keys = if ran.is_ok() { view.transient_keys() } else { Vec::new() };
    let (result, changes) = match ran {
        Ok((result, changes)) => (Ok(result), changes),
        Err(Fault::Store(error)) => return Err(error),
        Err(Fault::Deferred(bytes)) => {
            (Ok(ProgramResult { deferred_bytes: Some(bytes), ..ProgramResult::default() }), Vec::new())
        }
        Err(Fault::Refused(problem)) => (Err(problem), Vec::new()),
        Err(fault @ Fault::TrialEnded) => (Err(too_large(fault.failure().to_string())), Vec::new()),
        Err(Fault::Stopped(failure)) => {
            let message = format!("a script of the transaction was stopped ({failure})");
            let next_step = "do less work in one script";
            (Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)), Vec::new())
        }
    };
    let work = view.work_before(&changes);
    let whole_bytes = if changes.is_empty() { 0 } else { view.whole_bytes() };
    Ok(ProgramOutcome { result, changes, transient_keys, needs_more_time, work, whole_bytes })
}

fn run_all(
    view: &mut View<'_>,
    context: Context<'_>,
    program: &Program,
    mut scripts: Option<ScriptContext<'_>>,
) -> Result<(ProgramResult, Vec<Change>), Fault> {
    if context.limits.is_trial && program.has_many_keys() {
        return Err(Fault::TrialEnded);
    }
    let watch_failed = watch::has_failed(view, context, program)?;
    let commands = if watch_failed { &[] } else { &program.commands[..] };
    let (mut replies, mut reply_bytes) = (Vec::new(), 0);
    let (mut changes, mut first_bytes) = (None, None);
    for (position, arguments) in commands.iter().enumerate() {
        let start = view.begin();
        let reply = run_one(view, program, scripts.as_mut(), start, arguments).unwrap_or_else(Reply::from);
        let bytes = reply.bytes();
        reply_bytes += bytes;
        if reply_bytes > REPLIES_BYTES_MAX {
            view.refuse(too_large(format!("the replies have more than {REPLIES_BYTES_MAX} bytes together")));
        }
        let is_within_limits = view.charge_bytes(bytes).is_ok();
        // Further changes of a long value add nothing to its entry.
        let added_bytes = view.written_bytes() - *first_bytes.get_or_insert(view.written_bytes());
        let is_full = view.work() >= PIPELINE_WORK || added_bytes + reply_bytes >= PIPELINE_BYTES;
        let is_last = position + 1 == commands.len() || (is_full && !program.is_atomic);
        if is_last && is_within_limits {
            changes = view.changes(context.limits).map_err(|problem| view.refuse(problem)).ok();
        }
        match view.take_fault() {
            Ok(()) => replies.push(reply.encoded(program.protocol)),
            Err(fault) if program.is_atomic || matches!(fault, Fault::Store(_)) => return Err(fault),
            Err(fault @ (Fault::TrialEnded | Fault::Deferred(_))) if position == 0 => return Err(fault),
            // The sender may have another way to run the command.
            Err(Fault::Refused(problem))
                if position == 0
                    && (!command_of(arguments).is_some_and(Command::is_script)
                        || Fallback::of(&problem) == Some(Fallback::Flushes)) =>
            {
                return Err(Fault::Refused(problem));
            }
            Err(fault) => {
                view.roll_back(start);
                if position == 0 || matches!(fault, Fault::Stopped(_)) {
                    replies.push(Reply::from(fault.failure()).encoded(program.protocol));
                }
                break;
            }
        }
        if is_last {
            break;
        }
    }
    let changes = changes.map_or_else(|| view.changes(context.limits), Ok).map_err(Fault::Refused)?;
    let published = std::mem::take(&mut view.published);
    let denied = std::mem::take(&mut view.denied);
    let usage = view.observed.take_usage(&changes);
    Ok((
        ProgramResult {
            replies,
            published,
            watch_failed,
            wait: view.wait.take(),
            denied,
            usage,
            deferred_bytes: None,
        },
        changes,
    ))
}

fn run_one(
    view: &mut View<'_>,
    program: &Program,
    scripts: Option<&mut ScriptContext<'_>>,
    start: Savepoint,
    arguments: &[Bytes],
) -> Answer {
    const UNKNOWN: Failure = Failure::known("ERR unknown command, or wrong number of arguments");
    view.caller = if program.is_lone() { Caller::Lone } else { Caller::Batch };
    view.protocol = program.protocol;
    view.charge_items(arguments.len() as u64)?;
    let command = command_of(arguments).ok_or(UNKNOWN)?;
    if command.is_script() {
        return script::eval(view, program, scripts, start, command, arguments);
    }
    program.check_flush(view, command)?;
    let keys = command.keys_of(arguments).count();
    let limit = if command.may_block(arguments) { WAIT_KEYS_MAX } else { KEYS_MAX };
    if keys > limit {
        return Err(
            view.refuse(too_large(format!("the command names {keys} keys, and the limit is {limit}")))
        );
    }

    view.run_command(start, command, command.in_program().ok_or(UNKNOWN)?, arguments)
}
