//! The deletion of runs.
//!
//! Only force deletes a run that has begun before its end, since it may have steps to undo. No deletion adds bytes, so a
//! full quota refuses none. A run goes only after its descendants, so each child has its parent, and a new run with the
//! same ID meets no old child.

use types::{ErrorCode, Problem};

use crate::Store;
use crate::batches::{Guess, after_effects, apply_each};
use crate::draft::{Draft, Planned};
use crate::ends::{End, finish};
use crate::inspect::children_of;
use crate::keys::{Part, RunKeys};
use crate::limits::check_function;
use crate::queue::stop_timer;

/// The runs that a deletion may remove.
#[derive(Clone, Copy)]
pub(crate) enum Reach {
    /// Those that have ended before this time, in milliseconds since 1970.
    EndedBefore(u64),
    /// Those that have ended, or were cancelled before they began. A full quota may have had no room for that end.
    Ended,
    All,
}

/// The conditions of a deletion.
#[derive(Clone, Copy)]
pub(crate) struct Terms {
    pub reach: Reach,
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
    delete_named(store, function, id, Reach::Ended).await
}

/// Deletes a run with its descendants, in any state and without their undo steps. Returns whether it existed. The next
/// commit of a worker is fenced.
///
/// # Errors
/// Those of the store. Some descendants may be deleted then.
pub async fn force_delete<S: Store>(store: &S, function: &str, id: &str) -> Result<bool, Problem> {
    delete_named(store, function, id, Reach::All).await
}

async fn delete_named<S: Store>(store: &S, function: &str, id: &str, reach: Reach) -> Result<bool, Problem> {
    check_function(function)?;
    let mut deleted = 0;
    let kept = delete_tree(store, RunKeys::of(function, id), reach, &mut deleted).await;
    let problem = match kept {
        Ok(None) => return Ok(deleted > 0),
        Ok(Some(id)) => Problem::not_applied(
            ErrorCode::Conflict,
            format!("the run {id:?} has not ended"),
            "cancel that run and wait for its end, or force the deletion, which undoes no steps",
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
    reach: Reach,
    deleted: &mut u64,
) -> Result<Option<String>, Problem> {
    // The trial finds an unfinished descendant before any of its relatives is gone.
    let trial = Terms { reach, cleared: 0, is_trial: true };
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
    let may_go = match terms.reach {
        Reach::All => true,
        Reach::Ended => has_ended || header.is_cancelled && header.version.is_none(),
        Reach::EndedBefore(time_ms) => {
            // The counter saves each sweep the walk to an unfinished child.
            let has_open_child =
                header.children > 0 && draft.number(&keys.part(Part::Ended))? < i64::from(header.children);
            has_ended && header.ended_ms < time_ms && !has_open_child
        }
    };
    if !may_go {
        return Ok(Removal::Kept(header.name.id.clone()));
    }
    if header.children > terms.cleared {
        return Ok(Removal::HasChildren(header.children));
    }
    if !terms.is_trial {
        if !has_ended {
            stop_timer(draft, &mut run);
            run.header.is_cancelled = true;
            // A parent must learn of the end. That report is smaller than the keys of the child.
            finish(draft, &mut run, End::Unwound)?;
        }
        draft.remove(run)?;
    }
    Ok(Removal::Deleted)
}
