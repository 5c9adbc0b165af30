//! Operations that run later than they were requested, on a value that others have changed meanwhile.
//!
//! A removal affects only content that its writer had seen, so a concurrent addition wins.

use types::clock::Dot;

use crate::{Body, Counter, Field, Operation, Set, Value};

/// Knowledge that a writer had of the operation behind a dot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// The writer saw the operation and its result.
    Seen,
    /// The writer saw the operation, which itself ran later than it was requested. A sum with its dot may include
    /// amounts that the writer never saw.
    Rebased,
    /// The writer did not see the operation.
    Unseen,
}

type VisibilityFn<'a> = dyn FnMut(Dot) -> Visibility + 'a;

impl Value {
    /// The operations without their effects on content that their writer had not seen.
    pub fn rebase(
        &self,
        operations: &[Operation],
        sight: &mut dyn FnMut(Dot) -> Visibility,
    ) -> Vec<Operation> {
        operations.iter().filter_map(|operation| rebase(&self.body, operation, sight)).collect()
    }
}

impl Operation {
    /// Whether the operation neither removes nor replaces any content.
    pub fn only_adds(&self) -> bool {
        match self {
            Operation::Add { .. }
            | Operation::AddToField { .. }
            | Operation::AddScore { .. }
            | Operation::Insert { .. } => true,
            Operation::Within { operation, .. } => operation.only_adds(),
            _ => false,
        }
    }
}

fn rebase(body: &Body, operation: &Operation, sight: &mut VisibilityFn<'_>) -> Option<Operation> {
    match (body, operation) {
        (Body::Counter(counter), _) => on_counter(counter, operation, sight),
        (Body::Set(set), _) => Some(on_set(set, operation, sight)),
        (Body::SortedSet(set), Operation::Remove { members }) => {
            let is_seen =
                |member: &&Vec<u8>| set.0.get(*member).is_none_or(|score| are_seen(score.dots(), sight));
            Some(Operation::Remove { members: members.iter().filter(is_seen).cloned().collect() })
        }
        (Body::Map(map), Operation::RemoveField { field }) => {
            map.field(field).is_none_or(|field| is_field_seen(field, sight)).then(|| operation.clone())
        }
        (Body::Map(map), Operation::Within { field, operation }) => {
            let operation = match map.field(field) {
                Some(Field { counter: Some(counter), .. }) => on_counter(counter, operation, sight)?,
                Some(Field { set: Some(set), .. }) => on_set(set, operation, sight),
                _ => (**operation).clone(),
            };
            Some(Operation::Within { field: field.clone(), operation: Box::new(operation) })
        }
        _ => Some(operation.clone()),
    }
}

fn on_counter(counter: &Counter, operation: &Operation, sight: &mut VisibilityFn<'_>) -> Option<Operation> {
    (*operation != Operation::Reset || is_sum_seen(counter, sight)).then(|| operation.clone())
}

fn on_set(set: &Set, operation: &Operation, sight: &mut VisibilityFn<'_>) -> Operation {
    let mut seen = |members: &[Vec<u8>]| {
        let is_seen = |member: &&Vec<u8>| set.0.get(*member).is_none_or(|dots| are_seen(dots.dots(), sight));
        members.iter().filter(is_seen).cloned().collect()
    };
    match operation {
        Operation::Remove { members } => Operation::Remove { members: seen(members) },
        // A member that another writer added keeps that writer's dot, which protects it from later removals.
        Operation::Insert { members } => Operation::Insert { members: seen(members) },
        other => other.clone(),
    }
}

fn is_field_seen(field: &Field, sight: &mut VisibilityFn<'_>) -> bool {
    field.register.iter().all(|register| are_seen(register.0.dots(), sight))
        && field.set.iter().all(|set| are_seen(set.dots(), sight))
        && field.counter.iter().all(|counter| is_sum_seen(counter, sight))
}

fn is_sum_seen(counter: &Counter, sight: &mut VisibilityFn<'_>) -> bool {
    counter.dots().all(|dot| sight(dot) == Visibility::Seen)
}

fn are_seen(mut dots: impl Iterator<Item = Dot>, sight: &mut VisibilityFn<'_>) -> bool {
    dots.all(|dot| sight(dot) != Visibility::Unseen)
}
