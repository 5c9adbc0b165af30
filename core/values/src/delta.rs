//! Deltas: the changes that operations made to a value, for replicas that have everything before them (Almeida,
//! Shoker and Baquero 2018: delta-state CRDTs). A delta is as long as the parts that the operations name, not as
//! the whole value.

use std::collections::{BTreeMap, BTreeSet};

use types::clock::{VersionVector, VersionVectorError};

use crate::{
    Kind,
    map::Map,
    operation::Operation,
    parts::has_pieces,
    set::Set,
    sorted_set::SortedSet,
    value::{Body, Value},
};

/// The changes that operations made to a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The changed members or fields, including removed ones; `None`: the whole value.
    pub(crate) names: Option<BTreeSet<Vec<u8>>>,
    /// The value, limited to these members or fields.
    pub(crate) value: Value,
}

impl Delta {
    /// A delta of the whole value.
    pub fn whole(value: Value) -> Delta {
        Delta { names: None, value }
    }

    /// The changes that these operations have just made to a value.
    pub fn of(value: &Value, operations: &[Operation]) -> Delta {
        Delta::limited(value, Operation::names(operations))
    }

    /// A delta of these members or fields; of the whole value if it has none, or for `None`.
    pub fn limited(value: &Value, names: Option<BTreeSet<Vec<u8>>>) -> Delta {
        match names.filter(|_| has_pieces(value.kind())) {
            Some(names) => {
                let (seen, expiry) = (value.seen.clone(), value.expiry.clone());
                let value = Value { seen, body: value.body.pick(&names), expiry };
                Delta { names: Some(names), value }
            }
            None => Delta::whole(value.clone()),
        }
    }

    /// The kind of the value.
    pub fn kind(&self) -> Kind {
        self.value.kind()
    }

    /// The changed members or fields, including removed ones; `None`: the whole value.
    pub fn names(&self) -> Option<&BTreeSet<Vec<u8>>> {
        self.names.as_ref()
    }

    /// The operations that the value had seen, including these.
    pub fn seen(&self) -> &VersionVector {
        &self.value.seen
    }
}

impl Value {
    /// Merges changes of another replica. `history` is that of this replica's store, and must contain all
    /// operations before the delta.
    ///
    /// # Errors
    /// If too many replicas changed the value; nothing was changed.
    ///
    /// # Panics
    /// If the kinds differ.
    pub fn merge_delta(&mut self, history: &VersionVector, delta: &Delta) -> Result<(), VersionVectorError> {
        let nothing = VersionVector::default();
        let Some(names) = &delta.names else { return self.merge_of(history, &delta.value, &nothing) };
        let (seen, expiry) = (self.seen.clone(), self.expiry.clone());
        let mut part = Value { seen, body: self.body.pick(names), expiry };
        part.merge_of(history, &delta.value, &nothing)?;
        (self.seen, self.expiry) = (part.seen, part.expiry);
        self.body.put_back(names, part.body);
        Ok(())
    }
}

impl Operation {
    /// The members or fields that the operation may change; `None`: the value has none.
    pub(crate) fn concerns(&self) -> Option<Vec<Vec<u8>>> {
        match self {
            Operation::Assign { .. }
            | Operation::Add { .. }
            | Operation::Reset
            | Operation::Replace { .. }
            | Operation::Expire { .. }
            | Operation::ExpireAt { .. }
            | Operation::AddUntil { .. }
            | Operation::Persist => None,
            Operation::Insert { members } | Operation::Remove { members } => Some(members.clone()),
            Operation::Put { field: name, .. }
            | Operation::RemoveField { field: name }
            | Operation::Within { field: name, .. }
            | Operation::SetField { field: name, .. }
            | Operation::AddToField { field: name, .. }
            | Operation::Score { member: name, .. }
            | Operation::AddScore { member: name, .. } => Some(vec![name.clone()]),
        }
    }
}

fn picked<V: Clone>(all: &BTreeMap<Vec<u8>, V>, names: &BTreeSet<Vec<u8>>) -> BTreeMap<Vec<u8>, V> {
    names.iter().filter_map(|name| Some((name.clone(), all.get(name)?.clone()))).collect()
}

fn put_back<V>(all: &mut BTreeMap<Vec<u8>, V>, names: &BTreeSet<Vec<u8>>, part: BTreeMap<Vec<u8>, V>) {
    names.iter().for_each(|name| drop(all.remove(name)));
    all.extend(part);
}

impl Body {
    /// The body with only these members or fields.
    fn pick(&self, names: &BTreeSet<Vec<u8>>) -> Body {
        match self {
            Body::Register(_) | Body::Counter(_) | Body::Siblings(_) => self.clone(),
            Body::Set(set) => Body::Set(Set(picked(&set.0, names))),
            Body::Map(map) => Body::Map(Map(picked(&map.0, names))),
            Body::SortedSet(set) => Body::SortedSet(SortedSet(picked(&set.0, names))),
        }
    }

    /// Replaces these members or fields with those of `part`, which has no others.
    fn put_back(&mut self, names: &BTreeSet<Vec<u8>>, part: Body) {
        match (self, part) {
            (Body::Set(all), Body::Set(part)) => put_back(&mut all.0, names, part.0),
            (Body::Map(all), Body::Map(part)) => put_back(&mut all.0, names, part.0),
            (Body::SortedSet(all), Body::SortedSet(part)) => put_back(&mut all.0, names, part.0),
            (all, part) => *all = part,
        }
    }

    /// Whether it has only these members or fields.
    pub(crate) fn is_within(&self, names: &BTreeSet<Vec<u8>>) -> bool {
        match self {
            Body::Register(_) | Body::Counter(_) | Body::Siblings(_) => false,
            Body::Set(set) => set.0.keys().all(|name| names.contains(name)),
            Body::Map(map) => map.0.keys().all(|name| names.contains(name)),
            Body::SortedSet(set) => set.0.keys().all(|name| names.contains(name)),
        }
    }
}
