//! A sorted set: members with scores, ordered by score, then by the bytes of the member. A member exists as long as
//! an assignment or an increment of its score does. The score is the assignment with the greatest stamp, plus the
//! increments that no assignment or removal has seen.

use std::collections::BTreeMap;

use types::{
    Hlc,
    clock::{Dot, VersionVector},
};

use crate::{
    dots::{ALL, Dots, Selection},
    operation::Refusal,
    runs::Runs,
    score::Score,
    set::merge_by_key,
    value::{Edit, Rules, Stamp},
};

/// Members with their scores. An entry with nothing but floors is no member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortedSet(pub(crate) BTreeMap<Vec<u8>, MemberScore>);

/// The assignments and increments of one member's score.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberScore {
    pub assigned: Dots<(Hlc, Score)>,
    pub added: Runs<Score>,
}

impl MemberScore {
    pub fn exists(&self) -> bool {
        !self.assigned.is_empty() || !self.added.live.is_empty()
    }

    pub fn is_gone(&self) -> bool {
        self.assigned.is_empty() && self.added.is_gone()
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.assigned.dots().chain(self.added.dots())
    }

    /// The score. All replicas add the runs in the same order, so they round alike.
    fn get(&self) -> Option<Score> {
        let last = self.assigned.iter().max_by_key(|(dot, (at, _))| Stamp { at: *at, dot: *dot });
        let assigned = last.map(|(_, (_, score))| *score).unwrap_or_default();
        let added = self.added.amounts().map(|(total, removed)| total.get() - removed.get());
        self.exists().then(|| added.fold(assigned, Score::saturating_plus))
    }

    fn remove(&mut self, by: Dot, selected: Selection<'_>) {
        self.assigned.remove(selected);
        self.added.remove(by, selected);
    }
}

impl SortedSet {
    /// A member's score; `None` if the member does not exist.
    pub fn score(&self, member: &[u8]) -> Option<Score> {
        self.0.get(member).and_then(MemberScore::get)
    }

    /// Members with their scores, in ascending order.
    pub fn by_score(&self) -> Vec<(&[u8], Score)> {
        let mut all: Vec<(&[u8], Score)> =
            self.0.iter().filter_map(|(member, score)| Some((member.as_slice(), score.get()?))).collect();
        all.sort_by(|one, other| (one.1, one.0).cmp(&(other.1, other.0)));
        all
    }

    /// Number of members with a lower score, or with the same score and lower bytes; `None` if the member does not
    /// exist.
    pub fn rank(&self, member: &[u8]) -> Option<u64> {
        let own = (self.score(member)?, member);
        let before = self.0.iter().filter_map(|(member, score)| Some((score.get()?, member.as_slice())));
        Some(before.filter(|other| *other < own).count() as u64)
    }

    /// Number of members.
    pub fn len(&self) -> usize {
        self.0.values().filter(|score| score.exists()).count()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        !self.0.values().any(MemberScore::exists)
    }

    /// Sets a member's score. Returns whether the member existed.
    pub(crate) fn put(&mut self, member: &[u8], score: Score, stamp: Stamp) -> bool {
        let entry = self.0.entry(member.to_vec()).or_default();
        let existed = entry.exists();
        entry.remove(stamp.dot, ALL);
        entry.assigned.put(stamp.dot, (stamp.at, score));
        existed
    }

    /// Adds to a member's score, which is 0 if the member does not exist. Returns the new score, and whether the member
    /// existed.
    pub(crate) fn add(&mut self, member: &[u8], by: Score, edit: Edit) -> Result<(Score, bool), Refusal> {
        let before = self.score(member);
        let sum = before.unwrap_or_default().plus(by).map_err(|_| Refusal::ScoreNotFinite)?;
        if edit.rules == Rules::Plain {
            return Ok((sum, self.put(member, sum, edit.stamp)));
        }
        let entry = self.0.entry(member.to_vec()).or_default();
        entry.added.add(edit, |total| total.plus(by).ok()).ok_or(Refusal::ScoreNotFinite)?;
        Ok((entry.get().unwrap_or(sum), before.is_some()))
    }

    /// Removes a member, as the operation `by`. Returns whether it existed.
    pub(crate) fn remove_member(&mut self, member: &[u8], by: Dot) -> bool {
        let Some(entry) = self.0.get_mut(member) else { return false };
        let existed = entry.exists();
        entry.remove(by, ALL);
        if entry.is_gone() {
            self.0.remove(member);
        }
        existed
    }

    /// Removes the selected assignments and increments of all members, as the operation `by`.
    pub(crate) fn remove(&mut self, by: Dot, selected: Selection<'_>) {
        self.0.retain(|_, entry| {
            entry.remove(by, selected);
            !entry.is_gone()
        });
    }

    pub(crate) fn merge(&mut self, seen: &VersionVector, other: &SortedSet, others_seen: &VersionVector) {
        merge_by_key(&mut self.0, &other.0, |mine, theirs| {
            let assigned = mine.assigned.merged(seen, &theirs.assigned, others_seen);
            let mut merged = MemberScore { assigned, added: mine.added.clone() };
            merged.added.merge(seen, &theirs.added, others_seen);
            (!merged.is_gone()).then_some(merged)
        });
    }
}
