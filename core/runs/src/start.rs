//! The start of a run: alone, in a user's transaction, or as a child.
//!
//! Guarantee G-RUN-ID: an ID starts one run while that run is kept.

use keyspace::TxnOp;
use stream::TxnStep;
use types::{Problem, unexpected};

use crate::batches::{Guess, apply_all};
use crate::draft::{Changes, Draft, Planned, Run, Stop};
use crate::inspect::status_of;
use crate::keys::{Part, RunKeys};
use crate::limits::{self, check_count, check_function, check_id_part, check_name, check_size};
use crate::queue::{queue_name, wakeup};
use crate::records::{Header, Parent};
use crate::snapshot::{Missing, Snapshot};
use crate::{NULL, NewRun, Status, Store};

/// Starts runs, and creates their queue if necessary. Each result says whether its run is new.
///
/// # Errors
/// `INVALID_ARGUMENT` before any run starts, and `CONFLICT` if another stream has the queue's name. After another error, some runs may have started.
pub async fn start<S: Store>(
    store: &S,
    function: &str,
    runs: Vec<NewRun>,
) -> Result<Vec<(bool, Status)>, Problem> {
    check_count("runs", runs.len(), limits::RUNS_MAX)?;
    let mut items = Vec::new();
    for run in runs {
        check(function, &run)?;
        items.push((RunKeys::of(function, &run.id), run));
    }
    apply_all(store, &items, start_one, Guess::NewRuns).await
}

fn start_one(draft: &mut Draft<'_>, keys: &RunKeys, new: &NewRun) -> Planned<(bool, Status)> {
    match draft.run(keys)? {
        Some(run) if !has_bug!(SecondStartResets) => Ok((false, status_of(draft, &run)?)),
        _ => {
            let run = create(draft, keys, new, None)?;
            Ok((true, status_of(draft, &run)?))
        }
    }
}

/// The start of a run as a nested transaction, which succeeds if the run is new, and the append of its wakeup. Neither has
/// a time in it, so a repeated request has the same fingerprint. The caller must [declare](crate::declare) the queue.
///
/// # Errors
/// `INVALID_ARGUMENT`, with the limit.
pub fn start_in_txn(function: &str, run: NewRun) -> Result<(TxnOp, TxnStep), Problem> {
    check(function, &run)?;
    let keys = RunKeys::of(function, &run.id);
    let (mut snapshot, earlier, mut missing) = (Snapshot::default(), Changes::default(), Missing::default());
    snapshot.keys.insert(keys.part(Part::Header), None);
    snapshot.queues.insert(queue_name(function), None);
    let mut draft = Draft::new(0, &snapshot, &earlier, &mut missing);
    match create(&mut draft, &keys, &run, None) {
        Ok(_) => {}
        Err(Stop::Refused(problem)) => return Err(problem),
        Err(Stop::Missing) => unreachable!("a start reads only the header and the queue"),
    }
    if has_bug!(SecondStartResets) {
        draft.compare_nothing();
    }
    let (txn, mut steps) = draft.own.into_txn();
    Ok((TxnOp::Txn(txn), steps.pop().ok_or_else(unexpected)?))
}

fn check(function: &str, run: &NewRun) -> Result<(), Problem> {
    check_function(function)?;
    check_id_part("the run's ID", &run.id, limits::ID_BYTES_MAX)?;
    check_size("traceparent", run.traceparent.as_deref(), limits::TRACEPARENT_BYTES_MAX)?;
    check_arguments(run.input.as_deref(), run.key.as_deref())
}

pub(crate) fn check_arguments(input: Option<&str>, key: Option<&str>) -> Result<(), Problem> {
    key.map_or(Ok(()), |key| check_name("the run's key", key, limits::RUN_KEY_BYTES_MAX))?;
    check_size("the input", input, limits::RUN_VALUE_BYTES_MAX)
}

/// Writes a run that does not exist, and appends its wakeup.
pub(crate) fn create(
    draft: &mut Draft<'_>,
    keys: &RunKeys,
    new: &NewRun,
    parent: Option<Parent>,
) -> Planned<Run> {
    let input = new.input.as_deref().unwrap_or(NULL);
    let header = Header {
        name: keys.name.clone().expect("a new run has a name"),
        key: new.key.clone(),
        traceparent: new.traceparent.clone(),
        input: draft.place(keys, Part::Input, input),
        bytes: input.len() as u64,
        parent,
        created_ms: draft.now_ms,
        ..Header::default()
    };
    draft.check_queue(queue_name(&header.name.function))?;
    draft.push(wakeup(&header));
    let mut run = Run::new(keys.clone(), header);
    draft.save(&mut run)?;
    Ok(run)
}
