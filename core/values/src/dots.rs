//! Pieces of state by dot, at most one for each actor, and the merge of two replicas' pieces.

use std::collections::BTreeMap;

use types::clock::{Dot, VersionVector};

/// Chooses pieces by their dots.
pub(crate) type Selection<'a> = &'a dyn Fn(Dot) -> bool;

/// Chooses every piece.
pub(crate) const ALL: Selection<'static> = &|_| true;

/// Pieces in ascending order of actors. Each actor has at most one: that of its last operation here, unless it was
/// removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dots<V>(Vec<(Dot, V)>);

impl<V> Default for Dots<V> {
    fn default() -> Dots<V> {
        Dots(Vec::new())
    }
}

impl<V: Clone> Dots<V> {
    /// A single piece, which replaces all others.
    pub fn replaced_by(dot: Dot, piece: V) -> Dots<V> {
        Dots(vec![(dot, piece)])
    }

    /// Replaces the actor's own piece.
    pub fn put(&mut self, dot: Dot, piece: V) {
        match self.0.binary_search_by_key(&dot.actor, |(own, _)| own.actor) {
            Ok(at) => self.0[at] = (dot, piece),
            Err(at) => self.0.insert(at, (dot, piece)),
        }
    }

    /// Removes the selected pieces.
    pub fn remove(&mut self, selected: Selection<'_>) {
        self.0.retain(|(dot, _)| !selected(*dot));
    }

    /// Appends a decoded piece. Returns whether it was in order, after those of lower actors.
    pub fn push(&mut self, dot: Dot, piece: V) -> bool {
        let rises = self.0.last().is_none_or(|(last, _)| last.actor < dot.actor);
        self.0.push((dot, piece));
        rises
    }

    pub fn get(&self, actor: u64) -> Option<&V> {
        self.0.iter().find(|(dot, _)| dot.actor == actor).map(|(_, piece)| piece)
    }

    pub fn iter(&self) -> impl Iterator<Item = &(Dot, V)> {
        self.0.iter()
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.iter().map(|(dot, _)| *dot)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Merges the pieces of both sides. A piece that one side lacks is kept if that side has not seen its dot.
    pub fn merged(&self, seen: &VersionVector, other: &Dots<V>, others_seen: &VersionVector) -> Dots<V> {
        let kept = |of: &Dots<V>, against: &Dots<V>, known: &VersionVector| -> Vec<(Dot, V)> {
            let stays =
                |dot: &Dot| !known.contains(*dot) || against.0.iter().any(|(theirs, _)| theirs == dot);
            of.0.iter().filter(|(dot, _)| stays(dot)).cloned().collect()
        };
        let mut all = kept(self, other, others_seen);
        all.extend(kept(other, self, seen));
        // If both sides kept a piece of an actor, it has the same dot: a side with a later dot has seen the earlier
        // one.
        all.sort_by_key(|(dot, _)| (dot.actor, std::cmp::Reverse(dot.counter)));
        all.dedup_by_key(|(dot, _)| dot.actor);
        Dots(all)
    }
}

/// Merges pieces of which an actor can have several. A piece that one side lacks is kept if that side has not seen its
/// dot.
pub(crate) fn merge_by_dot<K: Ord + Copy, V: Clone>(
    mine: &mut BTreeMap<K, V>,
    seen: &VersionVector,
    theirs: &BTreeMap<K, V>,
    others_seen: &VersionVector,
    dot_of: impl Fn(&K) -> Dot,
) {
    mine.retain(|key, _| !others_seen.contains(dot_of(key)) || theirs.contains_key(key));
    let new = theirs.iter().filter(|(key, _)| !seen.contains(dot_of(key)));
    mine.extend(new.map(|(key, piece)| (*key, piece.clone())));
}
