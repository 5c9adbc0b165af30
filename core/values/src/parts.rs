//! Sets, maps and sorted sets in parts: each member or field is a value of its own. A store can keep the parts
//! separately, so that a change reads and writes only the parts that it names.

use std::collections::BTreeSet;

use crate::{
    Kind,
    expiry::Expiry,
    map::Map,
    operation::Operation,
    set::Set,
    sorted_set::SortedSet,
    value::{Body, Value},
};

/// Size of a value's other pieces, besides those that were loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnloadedSize {
    /// Number of members, or of fields and the members in them.
    pub members: usize,
    /// Their size in bytes, as [`crate::codec::limited_bytes`] counts it.
    pub bytes: usize,
}

/// Whether values of a kind have pieces.
pub(crate) fn has_pieces(kind: Kind) -> bool {
    matches!(kind, Kind::Set | Kind::Map | Kind::SortedSet)
}

impl Operation {
    /// The members or fields that these operations may change; `None`: the whole value.
    pub fn names(operations: &[Operation]) -> Option<BTreeSet<Vec<u8>>> {
        let names: Option<Vec<Vec<Vec<u8>>>> = operations.iter().map(Operation::concerns).collect();
        Some(names?.into_iter().flatten().collect())
    }
}

impl Value {
    /// The names of its members or fields, including removed ones that have left floors.
    pub fn names(&self) -> BTreeSet<Vec<u8>> {
        match &self.body {
            Body::Register(_) | Body::Counter(_) | Body::Siblings(_) => BTreeSet::new(),
            Body::Set(set) => set.0.keys().cloned().collect(),
            Body::Map(map) => map.0.keys().cloned().collect(),
            Body::SortedSet(set) => set.0.keys().cloned().collect(),
        }
    }

    /// A member or field with its content; `None` if it does not exist.
    pub fn piece(&self, name: &[u8]) -> Option<Value> {
        let body = match &self.body {
            Body::Register(_) | Body::Counter(_) | Body::Siblings(_) => return None,
            Body::Set(set) => Body::Set(Set([set.0.get_key_value(name)?].map(owned).into())),
            Body::Map(map) => Body::Map(Map([map.0.get_key_value(name)?].map(owned).into())),
            Body::SortedSet(set) => {
                Body::SortedSet(SortedSet([set.0.get_key_value(name)?].map(owned).into()))
            }
        };
        let mut piece = Value { seen: Default::default(), body, expiry: Expiry::default() };
        piece.trim();
        Some(piece)
    }

    /// The value's expiry record, without any member or field.
    pub fn frame(&self) -> Value {
        let mut frame = Value { expiry: self.expiry.clone(), ..Value::new(self.kind()) };
        frame.trim();
        frame
    }

    /// Adds a missing piece of the same value.
    ///
    /// # Panics
    /// If the piece is of another kind, or if too many replicas changed the value, which is impossible for its own
    /// pieces.
    pub fn add_piece(&mut self, piece: Value) {
        self.seen.join(&piece.seen).expect("the whole value has seen no fewer actors");
        match (&mut self.body, piece.body) {
            (Body::Set(all), Body::Set(piece)) => all.0.extend(piece.0),
            (Body::Map(all), Body::Map(piece)) => all.0.extend(piece.0),
            (Body::SortedSet(all), Body::SortedSet(piece)) => all.0.extend(piece.0),
            (all, piece) => panic!("{piece:?} is no piece of {all:?}"),
        }
    }
}

fn owned<V: Clone>((name, piece): (&Vec<u8>, &V)) -> (Vec<u8>, V) {
    (name.clone(), piece.clone())
}

#[cfg(test)]
mod tests {
    use types::{Hlc, clock::Dot};

    use super::*;
    use crate::{Stamp, codec::encode_value};

    #[test]
    fn a_value_is_its_frame_and_its_pieces() {
        let name = |number: u64| number.to_string().into_bytes();
        let operations: Vec<Operation> = (0..40)
            .map(|number| Operation::Put { field: name(number), value: name(number * number) })
            .chain([Operation::Expire { ttl_ms: 7 }])
            .collect();
        let mut value = Value::new(Kind::Map);
        for (counter, operation) in (1..).zip(operations.chunks(3)) {
            let stamp = Stamp { at: Hlc::at_ms(counter), dot: Dot { actor: counter % 3 + 1, counter } };
            value.apply(operation, stamp).unwrap();
        }
        value.trim();
        let mut again = value.frame();
        assert!(again.is_empty() && !again.is_gone());
        for name in value.names() {
            again.add_piece(value.piece(&name).unwrap());
        }
        assert_eq!(encode_value(&again), encode_value(&value));
        assert_eq!(value.piece(b"none"), None);
    }
}
