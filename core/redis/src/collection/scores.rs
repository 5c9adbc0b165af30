//! The order of a sorted set's members: by score, then by name.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use super::{
    members::{BY_NAME, BY_SCORE, Form, Members, build, name_hash},
    work::Step,
};
use crate::{
    Failure,
    tree::{DAMAGED, Item},
    view::View,
    whole::{Scored, Whole},
};

const SIGN: u64 = 1 << 63;
/// Most remaining members for which a removal builds new pages, instead of deleting each removed member.
const REBUILT_MAX: u64 = 4_096;

/// The value of a member with this score.
pub(crate) fn score_value(score: f64) -> Bytes {
    Bytes::copy_from_slice(&score.to_be_bytes())
}

/// The score in the value of a member.
pub(crate) fn score_of(value: &[u8]) -> Result<f64, Failure> {
    value.try_into().map(f64::from_be_bytes).map_err(|_| DAMAGED)
}

/// Sorts members by score. They must be in the order of their names, which equal scores keep.
pub(crate) fn sort_by_score(view: &mut View<'_>, members: &mut [Scored]) -> Result<(), Failure> {
    Step::CopyMember.charge(view, members.len() as u64)?;
    members.sort_by_cached_key(|(_, score)| ordinal(*score));
    Ok(())
}

/// An integer with the order of the score. Both zeros have the same integer.
fn ordinal(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// The item of a member in the tree of scores.
pub(super) fn score_item(name: &Bytes, value: &[u8]) -> Result<Item, Failure> {
    Ok(Item { number: ordinal(score_of(value)?), name: name.clone(), value: Bytes::new() })
}

fn scored(Item { number, name, .. }: Item) -> Scored {
    (name, f64::from_bits(if number & SIGN == 0 { !number } else { number ^ SIGN }))
}

impl Members<'_> {
    /// The score of a member.
    pub fn score(&self, view: &mut View<'_>, name: &[u8]) -> Result<Option<f64>, Failure> {
        self.get(view, name)?.map(|value| score_of(&value)).transpose()
    }

    /// Number of members before the place of this score and name.
    pub fn rank(&self, view: &mut View<'_>, score: f64, name: &[u8]) -> Result<u64, Failure> {
        let number = ordinal(score);
        match &self.form {
            Form::Paged(collection) => collection.tree(BY_SCORE).rank(view, number, name),
            Form::Whole(whole) => {
                let members = self.sorted_whole(view, whole)?;
                Ok(members.partition_point(|other| (ordinal(other.1), &other.0[..]) < (number, name)) as u64)
            }
        }
    }

    /// The members at those ranks that exist.
    pub fn by_rank(
        &self,
        view: &mut View<'_>,
        ranks: Range<u64>,
        is_reverse: bool,
    ) -> Result<Vec<Scored>, Failure> {
        match &self.form {
            Form::Paged(collection) => Ok(collection
                .tree(BY_SCORE)
                .range(view, ranks, is_reverse)?
                .into_iter()
                .map(scored)
                .collect()),
            Form::Whole(whole) => {
                let ranks = ranks.start as usize..ranks.end.min(self.len()) as usize;
                let members = self.sorted_whole(view, whole)?.get(ranks).unwrap_or_default();
                Step::TakeMember.charge(view, members.len() as u64)?;
                Ok(if is_reverse { members.iter().rev().cloned().collect() } else { members.to_vec() })
            }
        }
    }

    /// Removes the members at these ranks, which must exist.
    pub fn remove_ranks(&mut self, view: &mut View<'_>, ranks: Range<u64>) -> Result<(), Failure> {
        if ranks.is_empty() {
            return Ok(());
        }
        let remaining = self.len().checked_sub(ranks.end - ranks.start).ok_or(DAMAGED)?;
        match self.form {
            _ if remaining == 0 => self.clear(),
            Form::Whole(_) => {
                let removed = self.by_rank(view, ranks, false)?;
                self.remove(view, removed.iter().map(|(name, _)| name))?;
            }
            Form::Paged(old) if remaining <= REBUILT_MAX && self.len() > 4 * REBUILT_MAX => {
                let before = self.by_rank(view, 0..ranks.start, false)?;
                let kept = before.into_iter().chain(self.by_rank(view, ranks.end..u64::MAX, false)?);
                let kept = kept.map(|(name, score)| (name, score_value(score))).collect();
                self.form = match old.journal {
                    Some(_) => Form::Whole(Whole::of(self.kind, kept).into()),
                    None => Form::Paged(build(view, self.kind, kept)?),
                };
            }
            Form::Paged(ref mut collection) => {
                Step::SortMember.charge(view, ranks.end - ranks.start)?;
                let removed = collection.tree(BY_SCORE).range(view, ranks.clone(), false)?;
                let mut keys =
                    Vec::from_iter(removed.iter().map(|item| (name_hash(&item.name), &item.name[..])));
                keys.sort_unstable();
                collection.tree(BY_NAME).delete_all(view, &keys)?;
                collection.tree(BY_SCORE).remove(view, ranks)?;
                // All scores have the same size.
                let score = score_value(0.0);
                for item in &removed {
                    collection.note_edit(view, &item.name, Some(&score), None);
                }
                collection.count = remaining;
            }
        }
        self.is_changed = true;
        Ok(())
    }

    fn sorted_whole<'w>(&self, view: &mut View<'_>, whole: &'w Whole) -> Result<&'w [Scored], Failure> {
        if let Some(sorted) = whole.by_score.get() {
            return Step::SearchPage.charge(view, 1).map(|()| &sorted[..]);
        }
        let members = self.all(view)?.into_iter().map(|(name, value)| Ok((name, score_of(&value)?)));
        let mut members = members.collect::<Result<Vec<_>, Failure>>()?;
        sort_by_score(view, &mut members)?;
        Ok(whole.by_score.get_or_init(|| Arc::from(members)))
    }
}
