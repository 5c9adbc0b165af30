//! Increments that replicas make concurrently, and that a removal takes away exactly as far as it has seen them: an
//! observed-reset counter.
//!
//! A *run* is a series of increments by one actor. Only its total is stored, under the dot of its last increment, so
//! its size does not depend on the number of increments. A removal cannot know whether another actor is continuing a
//! run at the same time. It therefore leaves a *floor*: the total that it removed. If the run was continued, the run
//! counts only with its amount above the floor.
//!
//! An actor never continues a run that it knows to be removed. So once the actor has seen the removal, a floor without
//! its run is *spent*, and the actor drops it ([`crate::Value::drop_floors`]).

use std::collections::BTreeMap;

use types::clock::{Dot, VersionVector};

use crate::{
    dots::{Selection, merge_by_dot},
    value::Edit,
};

/// A series of increments by one actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run<A> {
    /// Counter of the first increment's dot, which identifies the run.
    pub first: u64,
    /// Sum of all increments.
    pub total: A,
}

/// The removed part of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor<A> {
    /// Counter of the dot of the last increment that the removal had seen.
    pub through: u64,
    /// The run's total after that increment.
    pub total: A,
}

/// Runs of amounts of type `A`, and their floors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runs<A> {
    /// Runs by the dots of their last increments.
    pub live: BTreeMap<Dot, Run<A>>,
    /// Floors by the dot of their run's first increment, and the dot of their removal.
    pub floors: BTreeMap<(Dot, Dot), Floor<A>>,
}

impl<A: Copy + Default> Runs<A> {
    /// Whether there are neither runs nor floors.
    pub fn is_gone(&self) -> bool {
        self.live.is_empty() && self.floors.is_empty()
    }

    /// The total of each run, with the part of it that was removed.
    pub fn amounts(&self) -> impl Iterator<Item = (A, A)> + '_ {
        let removed = |last, run| self.floor(last, run).map_or_else(A::default, |floor| floor.total);
        self.live.iter().map(move |(last, run)| (run.total, removed(*last, run)))
    }

    /// The floor of the removal that had seen the most of a run.
    fn floor(&self, last: Dot, run: &Run<A>) -> Option<&Floor<A>> {
        let first = Dot { counter: run.first, ..last };
        let floors = self.floors.iter().filter(|((of, _), _)| *of == first);
        floors.map(|(_, floor)| floor).max_by_key(|floor| floor.through)
    }

    /// Continues the actor's latest run, or begins a new one. `plus` adds the increment to a total. Returns `None` if
    /// `plus` does.
    pub fn add(&mut self, edit: Edit, plus: impl Fn(A) -> Option<A>) -> Option<()> {
        let dot = edit.stamp.dot;
        let latest = self.live.iter().rfind(|(last, _)| last.actor == dot.actor);
        // A large floor would cost further increments their range or precision, so a floor closes its run.
        let open =
            latest.filter(|(last, run)| last.counter > edit.closed && self.floor(**last, run).is_none());
        let new = (dot, Run { first: dot.counter, total: A::default() });
        let (last, run) = open.map_or(new, |(last, run)| (*last, *run));
        let total = plus(run.total)?;
        self.live.remove(&last);
        self.live.insert(dot, Run { total, ..run });
        Some(())
    }

    /// Removes the selected runs, as the operation `by`. The runs of other actors leave floors.
    pub fn remove(&mut self, by: Dot, selected: Selection<'_>) {
        for (last, run) in self.live.extract_if(.., |last, _| selected(*last)) {
            let first = Dot { counter: run.first, ..last };
            self.floors.retain(|(of, _), _| *of != first);
            if last.actor != by.actor {
                self.floors.insert((first, by), Floor { through: last.counter, total: run.total });
            }
        }
    }

    /// The actors whose runs have floors but do not exist. An actor can occur several times.
    pub fn spent(&self) -> impl Iterator<Item = u64> + '_ {
        self.floors.keys().filter(|(first, _)| !has_run(&self.live, *first)).map(|(first, _)| first.actor)
    }

    /// Drops the floors of an actor's runs that do not exist.
    pub fn drop_floors(&mut self, actor: u64) {
        self.floors.retain(|(first, _), _| first.actor != actor || has_run(&self.live, *first));
    }

    /// Dots of the runs.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.live.keys().copied()
    }

    /// Dots of the removals that left floors, and of the last increments that these had seen.
    pub fn floor_dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.floors.iter().flat_map(|((first, by), floor)| [*by, Dot { counter: floor.through, ..*first }])
    }

    pub fn merge(&mut self, seen: &VersionVector, other: &Runs<A>, others_seen: &VersionVector) {
        merge_by_dot(&mut self.live, seen, &other.live, others_seen, |last| *last);
        merge_by_dot(&mut self.floors, seen, &other.floors, others_seen, |(_, by)| *by);
    }
}

fn has_run<A>(live: &BTreeMap<Dot, Run<A>>, first: Dot) -> bool {
    live.iter().any(|(last, run)| last.actor == first.actor && run.first == first.counter)
}
