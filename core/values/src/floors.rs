//! The floors in a whole value ([`crate::runs`]): which of them are spent, and their removal.

use std::collections::BTreeSet;

use types::clock::{Dot, VersionVectorError};

use crate::value::{Body, Value};

impl Value {
    /// The actors whose removed increments have left floors, each with the member or field. The name is empty in a
    /// counter. Such a floor is needed only as long as the actor's concurrent increments can arrive.
    pub fn spent_floors(&self) -> BTreeSet<(u64, &[u8])> {
        let mut all = BTreeSet::new();
        match &self.body {
            Body::Counter(counter) => all.extend(counter.runs.spent().map(|actor| (actor, &b""[..]))),
            Body::Map(map) => {
                for (name, field) in &map.0 {
                    let actors = field.increments().into_iter().flat_map(|counter| counter.runs.spent());
                    all.extend(actors.map(|actor| (actor, name.as_slice())));
                }
            }
            Body::SortedSet(set) => {
                for (name, score) in &set.0 {
                    all.extend(score.added.spent().map(|actor| (actor, name.as_slice())));
                }
            }
            Body::Register(_) | Body::Set(_) | Body::Siblings(_) => {}
        }
        all
    }

    /// Drops an actor's spent floors in these members or fields, as one operation. The value must have all increments
    /// that the actor made before it saw their removal: call this on the actor's own replica, or when the actor no
    /// longer exists.
    ///
    /// # Errors
    /// If too many replicas changed the value; nothing was changed.
    pub fn drop_floors(
        &mut self,
        actor: u64,
        names: &BTreeSet<Vec<u8>>,
        dot: Dot,
    ) -> Result<(), VersionVectorError> {
        self.seen.add(dot)?;
        match &mut self.body {
            Body::Counter(counter) => counter.runs.drop_floors(actor),
            Body::Map(map) => map.0.retain(|name, field| {
                if names.contains(name) {
                    field.change_counter(|counter| counter.runs.drop_floors(actor));
                }
                !field.is_gone()
            }),
            Body::SortedSet(set) => set.0.retain(|name, score| {
                if names.contains(name) {
                    score.added.drop_floors(actor);
                }
                !score.is_gone()
            }),
            Body::Register(_) | Body::Set(_) | Body::Siblings(_) => {}
        }
        Ok(())
    }
}

impl Body {
    /// Dots that the floors name.
    pub(crate) fn floor_dots(&self) -> Vec<Dot> {
        match self {
            Body::Counter(counter) => counter.runs.floor_dots().collect(),
            Body::Map(map) => {
                let counters = map.0.values().filter_map(|field| field.increments());
                counters.flat_map(|counter| counter.runs.floor_dots()).collect()
            }
            Body::SortedSet(set) => set.0.values().flat_map(|score| score.added.floor_dots()).collect(),
            Body::Register(_) | Body::Set(_) | Body::Siblings(_) => Vec::new(),
        }
    }

    /// Whether there are any runs or floors.
    pub(crate) fn has_runs(&self) -> bool {
        match self {
            Body::Counter(counter) => !counter.runs.is_gone(),
            Body::Map(map) => {
                map.0.values().filter_map(|field| field.increments()).any(|counter| !counter.runs.is_gone())
            }
            Body::SortedSet(set) => set.0.values().any(|score| !score.added.is_gone()),
            Body::Register(_) | Body::Set(_) | Body::Siblings(_) => false,
        }
    }
}
