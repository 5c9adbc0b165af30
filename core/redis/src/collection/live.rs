//! The *live* fields of a hash whose due fields are not deleted yet.
//!
//! A read of such a hash costs at most as much as before the expiry. If few fields are live, it visits only these.

use super::{
    Collection, Member,
    deadlines::{BY_DEADLINE, BY_FIELD},
    members::{BY_NAME, Form, Members, name_hash},
    sample::ITEMS_PER_DESCENT,
    work::Step,
};
use crate::{
    Failure,
    tree::{DAMAGED, Item},
    view::View,
};

impl Members<'_> {
    /// The members that are not due.
    pub(super) fn without_due(
        &self,
        view: &mut View<'_>,
        members: Vec<Member>,
    ) -> Result<Vec<Member>, Failure> {
        let (Form::Paged(collection), 1..) = (&self.form, self.due) else { return Ok(members) };
        if (members.len() as u64) < self.due / ITEMS_PER_DESCENT {
            let mut kept = Vec::new();
            for member in members {
                if !self.is_due(view, &member.0)? {
                    kept.push(member);
                }
            }
            return Ok(kept);
        }
        Step::TakeMember.charge(view, self.due)?;
        let mut due = collection.tree(BY_DEADLINE).range(view, 0..self.due, false)?;
        due.iter_mut().for_each(|item| item.number = name_hash(&item.name));
        due.sort_unstable_by(|one, other| one.key().cmp(&other.key()));
        // The members are in the same order.
        let mut due = due.iter().peekable();
        let is_live = |(name, _): &Member| {
            let key = (name_hash(name), &name[..]);
            while due.next_if(|item| item.key() < key).is_some() {}
            due.peek().is_none_or(|item| item.key() != key)
        };
        Ok(members.into_iter().filter(is_live).collect())
    }

    /// The live fields at these positions, in an order that has the expiring fields first. `None` if no field is due,
    /// or if a pass over all fields costs less.
    pub(super) fn search_live(
        &self,
        view: &mut View<'_>,
        positions: impl ExactSizeIterator<Item = usize>,
    ) -> Result<Option<Vec<Member>>, Failure> {
        let (&Form::Paged(collection), 1..) = (&self.form, self.due) else { return Ok(None) };
        let with_deadline = collection.tree(BY_DEADLINE).len(view)?;
        let expiring = with_deadline.checked_sub(self.due).ok_or(DAMAGED)?;
        let lasting = self.len().checked_sub(expiring).ok_or(DAMAGED)?;
        let descents = 2 * expiring + u64::from(with_deadline.ilog2() + 2) * lasting;
        let cost = ITEMS_PER_DESCENT * descents.div_ceil(self.len().max(1));
        if cost.saturating_mul(positions.len() as u64) > collection.count + self.due {
            return Ok(None);
        }
        let field_at = |position: usize| {
            let item = match (position as u64).checked_sub(expiring) {
                Some(index) => collection.lasting_field(view, index, with_deadline)?,
                None => {
                    let name = collection.tree(BY_DEADLINE).get(view, self.due + position as u64)?.name;
                    collection.tree(BY_NAME).find(view, name_hash(&name), &name)?.ok_or(DAMAGED)?
                }
            };
            Ok((item.name, item.value))
        };
        positions.map(field_at).collect::<Result<_, _>>().map(Some)
    }
}

impl Collection {
    /// The field with this index among those without a deadline. No tree lists them. But the trees of all fields and of
    /// the fields with a deadline have the same order, so the difference of a field's ranks counts them.
    fn lasting_field(self, view: &mut View<'_>, index: u64, with_deadline: u64) -> Result<Item, Failure> {
        // Bounds of the number of fields with a deadline that precede the wanted field.
        let (mut least, mut most) = (0, with_deadline);
        while least < most {
            let middle = least.midpoint(most);
            let Item { number, name, .. } = self.tree(BY_FIELD).get(view, middle)?;
            if self.tree(BY_NAME).rank(view, number, &name)? <= middle + index {
                least = middle + 1;
            } else {
                most = middle;
            }
        }
        self.tree(BY_NAME).get(view, least + index)
    }
}
