//! A map: each field holds a register, a counter or a set. A field exists as long as it has any content. A removal
//! removes everything that it has seen of the field, so a concurrent change of the field wins.
//!
//! When operations are applied in order, a field keeps its kind until it is removed. Merging can find a field that
//! was concurrently created with two kinds: both stay, and reads show both. A field that was set to a number can be
//! incremented. Its value is the sum of the number in its register and its counter, so that concurrent additions
//! all count.

use std::collections::BTreeMap;

use types::clock::{Dot, VersionVector};

use crate::{
    Kind,
    counter::Counter,
    dots::{ALL, Selection},
    operation::Refusal,
    register::Register,
    set::{Set, merge_by_key},
    value::{Edit, Stamp, number},
};

/// Content of a field: at most one of each kind, and usually only one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Field {
    /// The register in the field.
    pub register: Option<Register>,
    /// The counter in the field.
    pub counter: Option<Counter>,
    /// The set in the field.
    pub set: Option<Set>,
    /// A counter that has floors but no increments. `counter` is then `None`.
    removed: Option<Counter>,
}

/// Fields by name. An entry with nothing but floors is no field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Map(pub(crate) BTreeMap<Vec<u8>, Field>);

impl Field {
    /// A field with those of the parts that are not empty.
    pub(crate) fn new(register: Register, counter: Counter, set: Set) -> Field {
        let register = Some(register).filter(|register| !register.0.is_empty());
        let mut field = Field { register, set: Some(set).filter(|set| !set.is_empty()), ..Field::default() };
        field.change_counter(|empty| *empty = counter);
        field
    }

    pub(crate) fn exists(&self) -> bool {
        self.register.is_some() || self.counter.is_some() || self.set.is_some()
    }

    pub(crate) fn is_gone(&self) -> bool {
        !self.exists() && self.removed.is_none()
    }

    /// The counter, even if it has only floors.
    pub(crate) fn increments(&self) -> Option<&Counter> {
        self.counter.as_ref().or(self.removed.as_ref())
    }

    /// Changes the counter, which is created and dropped as necessary.
    pub(crate) fn change_counter<T>(&mut self, change: impl FnOnce(&mut Counter) -> T) -> T {
        let mut counter = self.counter.take().or(self.removed.take()).unwrap_or_default();
        let changed = change(&mut counter);
        if !counter.is_empty() {
            self.counter = Some(counter);
        } else if !counter.runs.is_gone() {
            self.removed = Some(counter);
        }
        changed
    }

    /// Removes the selected content, as the operation `by`.
    fn remove(&mut self, by: Dot, selected: Selection<'_>) {
        self.register.take_if(|register| {
            register.0.remove(selected);
            register.0.is_empty()
        });
        self.change_counter(|counter| counter.remove(by, selected));
        self.set.take_if(|set| {
            set.remove(selected);
            set.is_empty()
        });
    }

    /// Checks that the field is empty, or of this kind only.
    fn check(&self, name: &[u8], kind: Kind) -> Result<(), Refusal> {
        let others = [
            (Kind::Register, self.register.is_some()),
            (Kind::Counter, self.counter.is_some()),
            (Kind::Set, self.set.is_some()),
        ];
        match others.into_iter().find(|(other, there)| *there && *other != kind) {
            Some((is, _)) => Err(Refusal::FieldIs { field: name.to_vec(), is }),
            None => Ok(()),
        }
    }

    /// The number in a field: the one that was set, plus the added amounts. The field must have no text and no set.
    ///
    /// # Errors
    /// If it has no number, or one beyond 64 bits.
    pub fn number(&self) -> Result<i64, Refusal> {
        if self.set.is_some() {
            return Err(Refusal::NotANumber);
        }
        let base = number(self.register.as_ref().and_then(Register::get))?;
        let counted = self.counter.as_ref().map_or(0, Counter::get);
        i64::try_from(i128::from(base) + counted).map_err(|_| Refusal::Overflow)
    }

    fn merged(&self, seen: &VersionVector, other: &Field, others_seen: &VersionVector) -> Option<Field> {
        let mut register = self.register.clone().unwrap_or_default();
        register.merge(seen, other.register.as_ref().unwrap_or(&Register::default()), others_seen);
        let mut counter = self.increments().cloned().unwrap_or_default();
        counter.merge(seen, other.increments().unwrap_or(&Counter::default()), others_seen);
        let mut set = self.set.clone().unwrap_or_default();
        set.merge(seen, other.set.as_ref().unwrap_or(&Set::default()), others_seen);
        Some(Field::new(register, counter, set)).filter(|field| !field.is_gone())
    }
}

impl Map {
    /// The field with this name, if it exists.
    pub fn field(&self, name: &[u8]) -> Option<&Field> {
        self.0.get(name).filter(|field| field.exists())
    }

    /// All fields, in the order of their names.
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &Field)> {
        self.0.iter().filter(|(_, field)| field.exists()).map(|(name, field)| (name.as_slice(), field))
    }

    /// Number of fields, plus the members of their sets.
    pub fn len(&self) -> usize {
        self.fields().map(|(_, field)| 1 + field.set.as_ref().map_or(0, Set::len)).sum()
    }

    /// Whether it has no fields.
    pub fn is_empty(&self) -> bool {
        self.fields().next().is_none()
    }

    pub(crate) fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.values().flat_map(|field| {
            let register = field.register.iter().flat_map(|register| register.0.dots());
            let counter = field.counter.iter().flat_map(Counter::dots);
            register.chain(counter).chain(field.set.iter().flat_map(Set::dots))
        })
    }

    /// Changes the register in a field, which is created if necessary. Also returns whether it existed.
    pub(crate) fn register<T>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Register) -> T,
    ) -> Result<(T, bool), Refusal> {
        let field = self.0.entry(name.to_vec()).or_default();
        field.check(name, Kind::Register)?;
        let existed = field.register.is_some();
        Ok((change(field.register.get_or_insert_default()), existed))
    }

    /// Changes the counter in a field, in the same way.
    pub(crate) fn counter<T>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Counter) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let field = self.0.entry(name.to_vec()).or_default();
        field.check(name, Kind::Counter)?;
        let changed = field.change_counter(change)?;
        if field.is_gone() {
            self.0.remove(name);
        }
        Ok(changed)
    }

    /// Changes the set in a field, in the same way. A field whose set has no members is removed.
    pub(crate) fn set<T>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Set) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let field = self.0.entry(name.to_vec()).or_default();
        field.check(name, Kind::Set)?;
        let changed = change(field.set.get_or_insert_default())?;
        field.set.take_if(|set| set.is_empty());
        if field.is_gone() {
            self.0.remove(name);
        }
        Ok(changed)
    }

    /// Sets a field's register, and removes its other content. Returns whether the field existed.
    pub(crate) fn replace(&mut self, name: &[u8], value: Vec<u8>, stamp: Stamp) -> bool {
        let existed = self.remove_field(name, stamp.dot);
        self.0.entry(name.to_vec()).or_default().register.get_or_insert_default().assign(value, stamp);
        existed
    }

    /// Adds to the number in a field, which is 0 if the field does not exist. Returns the sum.
    pub(crate) fn add(&mut self, name: &[u8], by: i64, edit: Edit) -> Result<i64, Refusal> {
        let field = self.0.entry(name.to_vec()).or_default();
        let sum = field.number()?.checked_add(by).ok_or(Refusal::Overflow)?;
        field.change_counter(|counter| counter.add(by, edit))?;
        Ok(sum)
    }

    /// Removes a field, as the operation `by`. Returns whether it existed.
    pub(crate) fn remove_field(&mut self, name: &[u8], by: Dot) -> bool {
        let Some(field) = self.0.get_mut(name) else { return false };
        let existed = field.exists();
        field.remove(by, ALL);
        if field.is_gone() {
            self.0.remove(name);
        }
        existed
    }

    /// Removes the selected content of all fields, as the operation `by`.
    pub(crate) fn remove(&mut self, by: Dot, selected: Selection<'_>) {
        self.0.retain(|_, field| {
            field.remove(by, selected);
            !field.is_gone()
        });
    }

    pub(crate) fn merge(&mut self, seen: &VersionVector, other: &Map, others_seen: &VersionVector) {
        merge_by_key(&mut self.0, &other.0, |mine, theirs| mine.merged(seen, theirs, others_seen));
    }
}
