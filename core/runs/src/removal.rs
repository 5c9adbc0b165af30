//! The deletion of runs.
//!
//! A run that has begun is never deleted before its end, since it may have steps to undo. One that was cancelled before it
//! began is deleted on request, even if a full quota had no room for its end. A run goes only after its descendants, so
//! each child has its parent, and a new run with the same ID meets no old child.

use types::{ErrorCode, Problem};

use crate::Store;
use crate::batches::{Guess, after_effects, apply_each};
use crate::draft::{Draft, Planned};
use crate::ends::{End, finish};
use crate::inspect::children_of;
use crate::keys::{Part, RunKeys};
use crate::limits::check_function;

/// The bound of an operator's deletion.
const ON_REQUEST: u64 = u64::MAX;

/// The conditions of a deletion.
#[derive(Clone, Copy)]
pub(crate) struct Terms {
    /// The time before which the run must have ended, or [`ON_REQUEST`].
    pub ended_before_ms: u64,
    /// Number of the run's children that are known to be deleted.
    pub cleared: u32,
    /// Whether the run is only checked.
    pub is_trial: bool,
}

pub(crate) enum Removal {
    Deleted,
    Absent,
    /// These children must go first.
    HasChildren(u32),
    /// The run, or one of its children, is unfinished or has ended too recently.
    Kept(String),
}

/// Deletes an ended run with its descendants. Returns whether it existed.
///
/// # Errors
/// `CONFLICT` if any of these runs is unfinished.
pub async fn delete<S: Store>(store: &S, function: &str, id: &str) -> Result<bool, Problem> {
    check_function(function)?;
    let mut deleted = 0;
    let kept = delete_tree(store, RunKeys::of(function, id), ON_REQUEST, &mut deleted).await;
    let problem = match kept {
        Ok(None) => return Ok(deleted > 0),
        Ok(Some(id)) => Problem::not_applied(
            ErrorCode::Conflict,
            format!("the run {id:?} has not ended"),
            "cancel that run, and wait for its end",
        ),
        Err(problem) => problem,
    };
    Err(if deleted > 0 { after_effects(problem) } else { problem })
}

enum Task {
    Delete(Vec<(RunKeys, Terms)>),
    /// Deletes so many children of a run, and then the run.
    Clear(RunKeys, u32),
}

/// Deletes a run with its descendants, and adds their number. Returns the ID of a run that prevents it.
pub(crate) async fn delete_tree<S: Store>(
    store: &S,
    root: RunKeys,
    ended_before_ms: u64,
    deleted: &mut u64,
) -> Result<Option<String>, Problem> {
    // The trial finds an unfinished descendant before any of its relatives is gone.
    let trial = Terms { ended_before_ms, cleared: 0, is_trial: true };
    match walk(store, root.clone(), trial, &mut 0).await? {
        None => walk(store, root, Terms { is_trial: false, ..trial }, deleted).await,
        kept => Ok(kept),
    }
}

async fn walk<S: Store>(
    store: &S,
    root: RunKeys,
    terms: Terms,
    deleted: &mut u64,
) -> Result<Option<String>, Problem> {
    let mut tasks = vec![Task::Delete(vec![(root, terms)])];
    while let Some(task) = tasks.pop() {
        let runs = match task {
            Task::Delete(runs) => runs,
            Task::Clear(parent, cleared) => {
                let children = children_of(store, &parent, terms).await?;
                tasks.push(Task::Delete(vec![(parent, Terms { cleared, ..terms })]));
                children
            }
        };
        let removals = apply_each(store, &runs, remove, Guess::Nothing).await;
        *deleted +=
            removals.iter().filter(|removal| matches!(removal, Ok(Some(Removal::Deleted)))).count() as u64;
        for ((keys, _), removal) in runs.into_iter().zip(removals) {
            match removal? {
                Some(Removal::HasChildren(children)) => tasks.push(Task::Clear(keys, children)),
                Some(Removal::Kept(id)) => return Ok(Some(id)),
                Some(Removal::Deleted | Removal::Absent) | None => {}
            }
        }
    }
    Ok(None)
}

pub(crate) fn remove(draft: &mut Draft<'_>, keys: &RunKeys, terms: &Terms) -> Planned<Removal> {
    let Some(mut run) = draft.run(keys)? else { return Ok(Removal::Absent) };
    let header = &run.header;
    let has_ended = header.state.has_ended();
    let may_go = if terms.ended_before_ms == ON_REQUEST {
        has_ended || header.is_cancelled && header.version.is_none()
    } else {
        // The counter saves each sweep the walk to an unfinished child.
        let has_open_child =
            header.children > 0 && draft.number(&keys.part(Part::Ended))? < i64::from(header.children);
        has_ended && header.ended_ms < terms.ended_before_ms && !has_open_child
    };
    if !may_go {
        return Ok(Removal::Kept(header.name.id.clone()));
    }
    if header.children > terms.cleared {
        return Ok(Removal::HasChildren(header.children));
    }
    if !terms.is_trial {
        if !has_ended {
            // A parent must learn of the end. That report is smaller than the keys of the child.
            finish(draft, &mut run, End::Unwound)?;
        }
        draft.remove(run)?;
    }
    Ok(Removal::Deleted)
}
