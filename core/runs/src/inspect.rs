//! The reads of runs: their statuses, steps and results, and their lists and counts.

use keyspace::{COUNT_UNLIMITED, KeyRange, Query, QueryAnswer, prefix_range};
use types::limits::RANGE_ITEMS_MAX;
use types::{Problem, unexpected};

use crate::batches::{Guess, apply_each, apply_one};
use crate::draft::{Draft, Planned, Run};
use crate::keys::{self, Part, RunKeys};
use crate::limits::{self, check_count, check_function, check_size, invalid};
use crate::queue::functions;
use crate::records::{self, StepRecord};
use crate::store::{Listing, is_shard_stopped, page};
use crate::{Counts, Details, Filter, Function, Results, State, Status, Step, Store};

/// Size of the results at which a response is full, in bytes.
const RESULTS_BYTES: u64 = 2 * 1024 * 1024;
/// Most pages of one state's count in a shard. Each reads up to 16,384 keys that its replica has not counted before.
const COUNT_PAGES_MAX: usize = 16;

pub(crate) fn status_of(draft: &mut Draft<'_>, run: &Run) -> Planned<Status> {
    let header = &run.header;
    let (mut ended, mut failed) = (0, 0);
    if header.children > 0 {
        let counters = [Part::Ended, Part::Failed].map(|part| run.keys.part(part));
        draft.need(counters.clone())?;
        (ended, failed) = (draft.number(&counters[0])?, draft.number(&counters[1])?);
    }
    let failure = header.halt.as_ref().or(header.error.as_ref());
    let wait = header.wait.as_ref().filter(|_| header.state == State::Waiting);
    Ok(Status {
        function: header.name.function.clone(),
        id: header.name.id.clone(),
        state: header.state,
        key: header.key.clone(),
        version: header.version,
        progress: header.progress.clone(),
        error: failure.map(|failure| failure.message.clone()),
        failed_step: failure.and_then(|failure| failure.step.clone()),
        waits_for: wait.map(|wait| wait.step.clone()),
        due_ms: wait.and_then(|wait| wait.due_ms),
        cancel_requested: header.is_cancelled,
        steps: header.steps,
        children: header.children,
        children_ended: u32::try_from(ended).unwrap_or(0),
        children_failed: u32::try_from(failed).unwrap_or(0),
        parent: header.parent.as_ref().map(|parent| parent.name.clone()),
        created_ms: Some(header.created_ms).filter(|time_ms| *time_ms > 0),
        ended_ms: header.state.has_ended().then_some(header.ended_ms),
    })
}

/// The status of a run, with its result if the header has it, and with the result's size.
type Summary = (Status, Option<String>, u64);

fn summary(draft: &mut Draft<'_>, keys: &RunKeys, (): &()) -> Planned<Option<Summary>> {
    let Some(run) = draft.run(keys)? else { return Ok(None) };
    Ok(Some((status_of(draft, &run)?, run.header.result, run.header.result_bytes)))
}

async fn summaries<S: Store>(store: &S, runs: &[(RunKeys, ())]) -> Result<Vec<Option<Summary>>, Problem> {
    let found = apply_each(store, runs, summary, Guess::Nothing).await;
    found.into_iter().map(|summary| summary.map(Option::flatten)).collect()
}

/// An input or a result with a key of its own.
pub(crate) fn text_in(draft: &mut Draft<'_>, keys: &RunKeys, part: &Part) -> Planned<Option<String>> {
    draft.get(&keys.part(*part))
}

/// A page of a run's steps from a name on, and the name at which the next page begins.
pub(crate) async fn steps_from<S: Store>(
    store: &S,
    keys: &RunKeys,
    name: &str,
) -> Result<(Vec<Step>, Option<String>), Problem> {
    let prefix = keys.part(Part::Step);
    let range = KeyRange { start: keys.named(Part::Step, name), ..prefix_range(&prefix) };
    let (items, next) = page(store, range, RANGE_ITEMS_MAX, Listing::Values).await?;
    let mut steps = Vec::new();
    for item in items {
        steps.push(records::decode::<StepRecord>(&item.row.value)?.step);
    }
    let name_in =
        |key: Vec<u8>| String::from_utf8_lossy(key.get(prefix.len()..).unwrap_or_default()).into_owned();
    Ok((steps, next.map(name_in)))
}

/// All children of a run, each with the same arguments of an operation.
pub(crate) async fn children_of<S: Store, T: Copy>(
    store: &S,
    keys: &RunKeys,
    arguments: T,
) -> Result<Vec<(RunKeys, T)>, Problem> {
    let (mut children, mut from) = (Vec::new(), Some(String::new()));
    while let Some(name) = from {
        let (steps, next) = steps_from(store, keys, &name).await?;
        for step in steps {
            if let Some(child) = step.child {
                children.push((RunKeys::of(&child.function, &child.id), arguments));
            }
        }
        from = next;
    }
    Ok(children)
}

/// A run with its values, and a page of its steps.
///
/// # Errors
/// `KEY_NOT_FOUND` for an unknown ID.
pub async fn show<S: Store>(
    store: &S,
    function: &str,
    id: &str,
    after: Option<&str>,
) -> Result<Details, Problem> {
    check_function(function)?;
    check_size("after", after, limits::UNDO_PREFIX.len() + limits::RUN_NAME_BYTES_MAX + 1)?;
    let keys = RunKeys::of(function, id);
    let mut details = apply_one(store, (keys.clone(), ()), details).await?;
    if details.run.steps > 0 {
        (details.steps, details.next) = steps_from(store, &keys, after.unwrap_or_default()).await?;
    }
    Ok(details)
}

fn details(draft: &mut Draft<'_>, keys: &RunKeys, (): &()) -> Planned<Details> {
    draft.need([Part::Header, Part::Input, Part::Output].map(|part| keys.part(part)))?;
    let run = draft.existing(keys)?;
    let status = status_of(draft, &run)?;
    let input = run.header.input.or(text_in(draft, keys, &Part::Input)?).unwrap_or_default();
    let result = run.header.result.or(text_in(draft, keys, &Part::Output)?);
    Ok(Details { run: status, input, result, steps: Vec::new(), next: None })
}

/// Those of some runs that have ended, as far as their results fit into a response. It does not wait.
///
/// # Errors
/// `INVALID_ARGUMENT` for too many IDs. A stopped shard is an error only if the other shards have nothing to report.
pub async fn results<S: Store>(store: &S, function: &str, ids: &[String]) -> Result<Results, Problem> {
    check_function(function)?;
    check_count("IDs", ids.len(), limits::RUNS_MAX)?;
    let mut runs = Vec::new();
    for id in ids {
        runs.push((RunKeys::of(function, id), ()));
    }
    let found = apply_each(store, &runs, summary, Guess::Nothing).await;
    let (mut all, mut bytes, mut outage) = (Results::default(), 0, None);
    let (mut statuses, mut long) = (Vec::new(), Vec::new());
    for ((id, (keys, ())), summary) in ids.iter().zip(runs).zip(found) {
        let summary = match summary {
            Err(problem) if is_shard_stopped(store, &problem) => {
                outage = Some(problem);
                continue;
            }
            summary => summary?.flatten(),
        };
        match summary {
            None => all.missing.push(id.clone()),
            Some((status, result, result_bytes)) if status.state.has_ended() && bytes < RESULTS_BYTES => {
                bytes += result_bytes;
                if status.state == State::Completed && result.is_none() {
                    statuses.push(status);
                    long.push((keys, Part::Output));
                } else {
                    all.runs.push((status, result));
                }
            }
            Some(_) => {}
        }
    }
    let texts = apply_each(store, &long, text_in, Guess::Nothing).await;
    for (status, text) in statuses.into_iter().zip(texts) {
        match text?.flatten() {
            Some(result) => all.runs.push((status, Some(result))),
            None => all.missing.push(status.id),
        }
    }
    match outage {
        Some(problem) if all.runs.is_empty() && all.missing.is_empty() => Err(problem),
        _ => Ok(all),
    }
}

/// A page of a function's runs, and the `after` of the next page. A run that changes its state between two pages may
/// appear in both, or in neither.
///
/// # Errors
/// `INVALID_ARGUMENT` for the limit, or for the cursor of another list.
pub async fn list<S: Store>(
    store: &S,
    function: &str,
    filter: Filter,
) -> Result<(Vec<Status>, Option<String>), Problem> {
    check_function(function)?;
    let Filter { state, key, after, limit } = filter;
    if !(1..=limits::RUNS_MAX).contains(&(limit as usize)) {
        let message = format!("a limit of {limit} runs is not within 1 to {}", limits::RUNS_MAX);
        return Err(invalid(message, "use a limit in this range; the next page starts at `next`"));
    }
    let mut range = prefix_range(&match &key {
        Some(key) => keys::by_key(function, key),
        None => keys::by_state(function, state),
    });
    if let Some(after) = after {
        range = keys::below_cursor(range, &after)?;
    }
    let (items, next) = page(store, range, limit, Listing::KeysBackwards).await?;
    let found = summaries(store, &RunKeys::of_index(&items)).await?;
    let mut runs: Vec<Status> = found.into_iter().flatten().map(|(status, ..)| status).collect();
    runs.retain(|run| state.is_none_or(|state| run.state == state) && (key.is_none() || run.key == key));
    Ok((runs, next.as_deref().map(keys::cursor_of)))
}

/// The functions that have a queue or runs, by name. Runs outlast their queue, and none of them expires without it.
///
/// # Errors
/// Those of the store.
pub async fn all_functions<S: Store>(store: &S) -> Result<Vec<Function>, Problem> {
    let (mut all, mut range) = (functions(store).await?, keys::of_functions(None));
    loop {
        let (items, next) = page(store, range.clone(), 1, Listing::Keys).await?;
        match (items.first(), next) {
            (Some(item), _) => {
                let name = keys::function_in(&item.key);
                range = keys::of_functions(Some(&name));
                if let Err(place) = all.binary_search_by(|function| function.name.cmp(&name)) {
                    all.insert(place, Function { name, retention_s: None });
                }
            }
            (None, Some(next)) => range.start = next,
            (None, None) => return Ok(all),
        }
    }
}

/// The numbers of a function's runs. They come from several reads, whose work is bounded. A replica remembers the ranges
/// that it has counted, so each partial count gets further than the last.
///
/// # Errors
/// Those of the store.
pub async fn counts<S: Store>(store: &S, function: &str) -> Result<Counts, Problem> {
    check_function(function)?;
    let mut counts = Counts::default();
    for state in State::ALL {
        let range = prefix_range(&keys::by_state(function, Some(state)));
        counts.by_state[state as usize] = count(store, range, &mut counts.is_partial).await?;
    }
    counts.overdue = count(store, overdue(function, store.wall_ms()), &mut counts.is_partial).await?;
    Ok(counts)
}

/// The index of the waiting runs whose time has long passed.
pub(crate) fn overdue(function: &str, now_ms: u64) -> KeyRange {
    keys::in_state_before(function, State::Waiting, now_ms.saturating_sub(limits::OVERDUE_MS))
}

async fn count<S: Store>(store: &S, range: KeyRange, is_partial: &mut bool) -> Result<u64, Problem> {
    let mut total = 0;
    for shard in 0..store.sharding().shards {
        let mut rest = Some(range.start.clone());
        for _ in 0..COUNT_PAGES_MAX {
            let Some(start) = rest.take() else { break };
            let query =
                Query::Count { range: KeyRange { start, end: range.end.clone() }, limit: COUNT_UNLIMITED };
            let QueryAnswer::Count { count, next, .. } = store.count_in(shard, query).await? else {
                return Err(unexpected());
            };
            (total, rest) = (total + count, next);
        }
        *is_partial |= rest.is_some();
    }
    Ok(total)
}
