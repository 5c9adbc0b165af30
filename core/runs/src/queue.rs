//! The queue of a function, with the wakeups and the timers of its runs.
//!
//! A wakeup carries only the run's ID, so a surplus wakeup is harmless.

use keyspace::{Command, Outcome};
use stream::{Change, Contract, DelayedChange, Due, NewRecord, Query, Refusal, TxnStep};
use types::{ErrorCode, Problem};

use crate::draft::{Draft, Planned, Run};
use crate::keys::RunKeys;
use crate::limits::check_function;
use crate::records::Header;
use crate::store::{Store, ask_streams, refusal_of};
use crate::{Function, State};

/// Beginning of the name of a function's stream. The group of its workers has the same name, so that a grant on the group
/// concerns one function.
pub const QUEUE_PREFIX: &str = "_runs.";

/// The name of a function's stream, and of its group.
pub fn queue_name(function: &str) -> String {
    format!("{QUEUE_PREFIX}{function}")
}

/// Creates a function's queue unless it exists. Returns whether it was created.
///
/// # Errors
/// `CONFLICT` if another stream has its name.
pub async fn declare<S: Store>(store: &S, function: &str) -> Result<bool, Problem> {
    check_function(function)?;
    let name = queue_name(function);
    if has_queue(store, &name).await? {
        return Ok(false);
    }
    let contract = Box::new(Contract { groups: vec![name.clone()], ..Contract::default() });
    match store.write(Command::Stream(Change::Create { stream: name.clone(), contract }.into())).await? {
        Outcome::Stream { result: Ok(_), .. } => Ok(true),
        Outcome::Stream { result: Err(Refusal::Exists(_)), .. } => {
            has_queue(store, &name).await.map(|_| false)
        }
        outcome => Err(refusal_of(outcome)),
    }
}

/// Whether a queue exists. Another stream with its name is a `CONFLICT`.
pub(crate) async fn has_queue<S: Store>(store: &S, name: &str) -> Result<bool, Problem> {
    let (stream, _) = match ask_streams(store, Query::Stream { stream: name.to_owned() }).await {
        Err(problem) if problem.code == ErrorCode::StreamNotFound => return Ok(false),
        answer => answer?.into_stream()?,
    };
    if stream.contract.names_group(name) {
        return Ok(true);
    }
    Err(Problem::not_applied(
        ErrorCode::Conflict,
        format!("the stream {name:?} is not the queue of a function, since it lacks the group of its name"),
        format!("use another name for the function, or run quorate stream alter {name} --groups {name}"),
    ))
}

/// The functions that have a queue, by name.
///
/// # Errors
/// Those of the store.
pub async fn functions<S: Store>(store: &S) -> Result<Vec<Function>, Problem> {
    let (mut all, mut after) = (Vec::new(), QUEUE_PREFIX.to_owned());
    loop {
        let query = Query::Streams { after: Some(after.clone()) };
        let (streams, more) = ask_streams(store, query).await?.into_streams()?;
        let is_last = !more || streams.is_empty();
        for stream in streams {
            let Some(name) = stream.name.strip_prefix(QUEUE_PREFIX) else { return Ok(all) };
            if stream.contract.names_group(&stream.name) && check_function(name).is_ok() {
                all.push(Function { name: name.to_owned(), retention_s: stream.contract.retention_s });
            }
            after = stream.name;
        }
        if is_last {
            return Ok(all);
        }
    }
}

fn record(header: &Header, due: Due) -> NewRecord {
    let mut record = NewRecord {
        partition: Some(0),
        key: header.key.clone().map(Into::into),
        value: Some(header.name.id.clone().into()),
        due,
        ..NewRecord::default()
    };
    if let Some(traceparent) = &header.traceparent {
        record.headers.push(("traceparent".into(), Some(traceparent.clone().into())));
    }
    record
}

pub(crate) fn wakeup(header: &Header) -> TxnStep {
    TxnStep::Append { stream: queue_name(&header.name.function), record: record(header, Due::Now) }
}

/// Makes a waiting run queued. The caller saves it.
pub(crate) fn wake(draft: &mut Draft<'_>, run: &mut Run) {
    if run.header.state == State::Waiting {
        run.header.state = State::Queued;
        draft.push(wakeup(&run.header));
    }
}

/// Appends a wakeup for an unfinished run, in case its own was lost. Returns whether it has.
pub(crate) fn remind(draft: &mut Draft<'_>, keys: &RunKeys, (): &()) -> Planned<bool> {
    let Some(run) = draft.run(keys)?.filter(|run| !run.header.state.has_ended()) else { return Ok(false) };
    draft.push(wakeup(&run.header));
    Ok(true)
}

/// Puts the timer of a run's wait anew, if the wait has a deadline. The delay is relative, so a leader whose clock is
/// ahead does not fire it again and again. A longer wait than a record can have takes several timers.
pub(crate) fn set_timer(draft: &mut Draft<'_>, run: &mut Run) {
    let Some(due_ms) = run.header.due_ms() else { return };
    let delay_ms = due_ms.saturating_sub(draft.now_ms).min(stream::limits::DELAY_MS_MAX);
    let record = record(&run.header, Due::After { delay_ms, not_before_ms: 0 });
    let change = DelayedChange::Put { name: run.keys.digest.clone(), record, replaces: true };
    change_timer(draft, run, change, true);
}

/// Whether a step puts a timer.
pub(crate) fn puts_timer(step: &TxnStep) -> bool {
    matches!(step, TxnStep::Delayed { change: DelayedChange::Put { .. }, .. })
}

/// Removes the timer of a run's wait, which would otherwise count towards the limit of named records until its time.
pub(crate) fn stop_timer(draft: &mut Draft<'_>, run: &mut Run) {
    if run.header.wait.as_ref().is_some_and(|wait| wait.has_timer) {
        let change = DelayedChange::Cancel { id: run.keys.digest.clone() };
        change_timer(draft, run, change, false);
    }
}

fn change_timer(draft: &mut Draft<'_>, run: &mut Run, change: DelayedChange, has_timer: bool) {
    draft.push(TxnStep::Delayed { stream: queue_name(&run.header.name.function), change });
    if let Some(wait) = &mut run.header.wait {
        wait.has_timer = has_timer;
    }
}
