//! Unions, intersections and differences of sets and sorted sets.
//!
//! An intersection reads its smallest input, and a difference its first. Larger inputs are only probed.

use super::{
    Scored,
    members::{BY_NAME, Form, Members},
    sample::ITEMS_PER_DESCENT,
    score_of,
    work::Step,
};
use crate::{Failure, value::CollectionKind, view::View};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetOperation {
    Union,
    Inter,
    Diff,
}

impl SetOperation {
    /// The resulting members, in the order of their names. `fold` gets a member's result so far, the index of an input
    /// and the member's score there, in the order of the inputs. The members of a plain set have the score 1.
    pub fn apply(
        self,
        view: &mut View<'_>,
        inputs: &[Members<'_>],
        fold: &dyn Fn(Option<f64>, usize, f64) -> f64,
    ) -> Result<Vec<Scored>, Failure> {
        let base = match self {
            SetOperation::Union => return union(view, inputs, fold),
            SetOperation::Inter => smallest(inputs),
            SetOperation::Diff => 0,
        };
        let mut kept =
            Vec::from_iter(inputs[base].all(view)?.into_iter().map(|(name, value)| (name, value, None)));
        for (index, input) in inputs.iter().enumerate() {
            let is_read = index != base && input.len() / ITEMS_PER_DESCENT < kept.len() as u64 / 2;
            let mut read =
                is_read.then(|| input.all(view)).transpose()?.map(|all| all.into_iter().peekable());
            Step::CopyMember.charge(view, kept.len() as u64)?;
            for (name, base_value, result) in std::mem::take(&mut kept) {
                let value = match &mut read {
                    None if index == base => Some(base_value.clone()),
                    None => input.get(view, &name)?,
                    Some(read) => {
                        while read.next_if(|other| other.0 < name).is_some() {}
                        read.next_if(|other| other.0 == name).map(|other| other.1)
                    }
                };
                match value {
                    Some(value) if self == SetOperation::Inter || index == base => {
                        kept.push((name, base_value, Some(fold(result, index, score_in(input, &value)?))));
                    }
                    None if self == SetOperation::Diff => kept.push((name, base_value, result)),
                    _ => {}
                }
            }
        }
        Ok(kept.into_iter().filter_map(|(name, _, result)| Some((name, result?))).collect())
    }
}

/// The size of an intersection, up to a limit.
pub(crate) fn count_common(view: &mut View<'_>, inputs: &[Members<'_>], limit: u64) -> Result<u64, Failure> {
    let base = smallest(inputs);
    let mut names = match inputs[base].form {
        Form::Paged(collection) if limit < collection.count => {
            collection.tree(BY_NAME).cursor(0..u64::MAX, false)
        }
        _ => {
            return Ok(limit.min(SetOperation::Inter.apply(view, inputs, &|_, _, score| score)?.len() as u64));
        }
    };
    let mut count = 0;
    'names: while count < limit
        && let Some(item) = names.next(view)?
    {
        for (index, input) in inputs.iter().enumerate() {
            if index != base && !input.contains(view, &item.name)? {
                continue 'names;
            }
        }
        count += 1;
    }
    Ok(count)
}

fn union(
    view: &mut View<'_>,
    inputs: &[Members<'_>],
    fold: &dyn Fn(Option<f64>, usize, f64) -> f64,
) -> Result<Vec<Scored>, Failure> {
    let mut all = Vec::new();
    for (index, input) in inputs.iter().enumerate() {
        Step::CopyMember.charge(view, input.len())?;
        Step::TakeMember.charge(view, input.len().saturating_mul(inputs.len().ilog2().into()))?;
        for (name, value) in input.all(view)? {
            all.push((name, index, score_in(input, &value)?));
        }
    }
    // The stable sort merges the sorted inputs, and keeps their order for each name.
    all.sort_by(|one, other| one.0.cmp(&other.0));
    let mut results: Vec<Scored> = Vec::new();
    for (name, index, score) in all {
        match results.last_mut() {
            Some((last, result)) if *last == name => *result = fold(Some(*result), index, score),
            _ => results.push((name, fold(None, index, score))),
        }
    }
    Ok(results)
}

fn smallest(inputs: &[Members<'_>]) -> usize {
    (0..inputs.len()).min_by_key(|index| inputs[*index].len()).unwrap_or(0)
}

fn score_in(input: &Members<'_>, value: &[u8]) -> Result<f64, Failure> {
    if input.kind == CollectionKind::Set { Ok(1.0) } else { score_of(value) }
}
