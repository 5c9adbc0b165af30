//! A value: its body, with the history of operations that it has seen. Applies operations and merges replicas.

use std::collections::BTreeSet;

use types::{
    Hlc,
    clock::{Dot, VersionVector, VersionVectorError},
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
};

use crate::{
    Kind,
    codec::{encode_value, limited_bytes},
    counter::Counter,
    dots::{ALL, Selection},
    expiry::{Expiry, InheritedExpiry},
    map::Map,
    operation::{Answer, Operation, Refusal},
    parts::UnloadedSize,
    register::Register,
    set::Set,
    siblings::{Context, Siblings},
    sorted_set::{MemberScore, SortedSet},
};

/// Most members of a set or sorted set, and most fields of a map plus the members in them. An operation reads and
/// writes the whole value, and others wait for it.
pub const MEMBERS_MAX: usize = 16_384;
/// Longest name of a member or field, in bytes: the same as for keys.
pub const MEMBER_BYTES_MAX: usize = KEY_BYTES_MAX;

/// Time and identity of an operation, which merging needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// Timestamp. Of concurrent assignments the one with the greater timestamp wins. [`Hlc::ZERO`] if the dots
    /// alone define the order.
    pub at: Hlc,
    /// Dot of the operation. Operations that are applied together share it.
    pub dot: Dot,
}

impl Stamp {
    /// Stamp of an operation in a group's log at this revision. Later revisions win.
    pub fn of_revision(group: u64, revision: u64) -> Stamp {
        Stamp { at: Hlc::ZERO, dot: Dot { actor: group, counter: revision } }
    }
}

/// The way in which operations record increments and expiry times. Without concurrency both give the same results, up
/// to the rounding of scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// A counter has one total for each actor, and an increment of a score is an assignment. These are the rules of
    /// Raft keyspaces, whose log orders all operations, and of leaderless replicas before cluster version 7.
    Plain,
    /// A removal takes away exactly the increments that it has seen, increments of a score add up, and additions
    /// inherit the key's expiry.
    Concurrent,
}

/// The circumstances of operations that are applied together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Edit {
    pub stamp: Stamp,
    pub rules: Rules,
    /// The actor's runs up to this counter end at another time than a new increment, so they are not continued.
    pub closed: u64,
}

/// Content of a value, by kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// See [`Register`].
    Register(Register),
    /// See [`Counter`].
    Counter(Counter),
    /// See [`Set`].
    Set(Set),
    /// See [`Map`].
    Map(Map),
    /// See [`SortedSet`].
    SortedSet(SortedSet),
    /// See [`Siblings`].
    Siblings(Siblings),
}

/// A typed value: its content, with the operations that it has seen. Two values are equal if both are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    pub(crate) seen: VersionVector,
    pub(crate) body: Body,
    pub(crate) expiry: Expiry,
}

impl Value {
    /// A value without any operations.
    pub fn new(kind: Kind) -> Value {
        let body = match kind {
            Kind::Register => Body::Register(Register::default()),
            Kind::Counter => Body::Counter(Counter::default()),
            Kind::Set => Body::Set(Set::default()),
            Kind::Map => Body::Map(Map::default()),
            Kind::SortedSet => Body::SortedSet(SortedSet::default()),
            Kind::Siblings => Body::Siblings(Siblings::default()),
        };
        Value { seen: VersionVector::default(), body, expiry: Expiry::default() }
    }

    /// The kind of the value.
    pub fn kind(&self) -> Kind {
        match self.body {
            Body::Register(_) => Kind::Register,
            Body::Counter(_) => Kind::Counter,
            Body::Set(_) => Kind::Set,
            Body::Map(_) => Kind::Map,
            Body::SortedSet(_) => Kind::SortedSet,
            Body::Siblings(_) => Kind::Siblings,
        }
    }

    /// The content.
    pub fn body(&self) -> &Body {
        &self.body
    }

    /// The operations that the value has seen.
    pub fn seen(&self) -> &VersionVector {
        &self.seen
    }

    /// Applies all operations in order, under one dot that the value has not seen and by [`Rules::Plain`]. Returns
    /// their results, with the value's new encoding.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn apply(
        &mut self,
        operations: &[Operation],
        stamp: Stamp,
    ) -> Result<(Vec<Answer>, Vec<u8>), Refusal> {
        self.apply_beside(UnloadedSize::default(), operations, stamp, Rules::Plain)
    }

    /// Like [`Value::apply`], by any rules and for a part of a value's pieces. The operations must not name any of the
    /// others, and a value that [has orphans](Value::has_orphans) must be whole.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn apply_beside(
        &mut self,
        rest: UnloadedSize,
        operations: &[Operation],
        stamp: Stamp,
        rules: Rules,
    ) -> Result<(Vec<Answer>, Vec<u8>), Refusal> {
        let mut after = self.clone();
        after.seen.add(stamp.dot).map_err(|_| Refusal::TooManyActors)?;
        // A write of a register or a sibling has its own expiry, and no increments to merge.
        let rules = if matches!(self.kind(), Kind::Register | Kind::Siblings) { Rules::Plain } else { rules };
        let inherits = rules == Rules::Concurrent && operations.iter().any(Operation::adds_content);
        let (closed, own_end_ms) = match operations.first() {
            _ if !inherits => (0, None),
            Some(Operation::AddUntil { at_ms }) => (stamp.dot.counter.saturating_sub(1), *at_ms),
            _ => (after.inherit_expiry(stamp.dot), None),
        };
        let edit = Edit { stamp, rules, closed };
        let apply = |operation: &Operation| match after.keep_time(rest, operation, edit) {
            Some(answer) => Ok(answer),
            None => after.body.apply(operation, edit),
        };
        let answers: Result<Vec<Answer>, Refusal> = operations.iter().map(apply).collect();
        let answers = answers?;
        if let Some(ends_ms) = own_end_ms {
            after.expiry.inherited.insert(stamp.dot, InheritedExpiry { at: stamp.at, ends_ms });
        }
        let members_before = self.body.members();
        if after.body.members() + rest.members > MEMBERS_MAX.max(members_before + rest.members) {
            return Err(Refusal::TooManyMembers);
        }
        let encoded = encode_value(&after);
        // Merging can produce values above the limit. Operations that shorten such a value are allowed.
        let bytes = limited_bytes(&after, &encoded);
        if bytes + rest.bytes > VALUE_BYTES_MAX && bytes >= limited_bytes(self, &encode_value(self)) {
            return Err(Refusal::TooLarge { bytes: (bytes + rest.bytes) as u64 });
        }
        *self = after;
        Ok((answers, encoded))
    }

    /// Merges everything that another replica's value has seen. Replicas of a keyspace have the same kind, so
    /// different kinds are a bug in the caller.
    ///
    /// # Errors
    /// If too many replicas changed the value; nothing was changed.
    ///
    /// # Panics
    /// If the kinds differ.
    pub fn merge(&mut self, other: &Value) -> Result<(), VersionVectorError> {
        let nothing = VersionVector::default();
        self.merge_of(&nothing, other, &nothing)
    }

    /// Merges the values of two stores that each have one history for all their keys. A piece that a value lacks,
    /// and whose dot its store has seen, was removed there. So the values need not contain that history; see
    /// [`Value::trim`].
    ///
    /// # Errors
    /// If too many replicas changed the value; nothing was changed.
    ///
    /// # Panics
    /// If the kinds differ.
    pub fn merge_of(
        &mut self,
        history: &VersionVector,
        other: &Value,
        others_history: &VersionVector,
    ) -> Result<(), VersionVectorError> {
        let mut both = self.seen.clone();
        both.join(&other.seen)?;
        let (mut seen, mut others_seen) = (self.seen.clone(), other.seen.clone());
        seen.join(history)?;
        others_seen.join(others_history)?;
        let (seen, others_seen) = (&seen, &others_seen);
        match (&mut self.body, &other.body) {
            (Body::Register(mine), Body::Register(theirs)) => mine.merge(seen, theirs, others_seen),
            (Body::Counter(mine), Body::Counter(theirs)) => mine.merge(seen, theirs, others_seen),
            (Body::Set(mine), Body::Set(theirs)) => mine.merge(seen, theirs, others_seen),
            (Body::Map(mine), Body::Map(theirs)) => mine.merge(seen, theirs, others_seen),
            (Body::SortedSet(mine), Body::SortedSet(theirs)) => mine.merge(seen, theirs, others_seen),
            (Body::Siblings(mine), Body::Siblings(theirs)) => mine.merge(seen, theirs, others_seen),
            (mine, theirs) => panic!("{mine:?} and {theirs:?} are no copies of one value"),
        }
        self.expiry.merge(seen, &other.expiry, others_seen);
        self.seen = both;
        Ok(())
    }

    /// Removes all content that the value has seen, as one operation. Returns whether there was any.
    ///
    /// # Errors
    /// If too many replicas changed the value; nothing was changed.
    pub fn clear(&mut self, dot: Dot) -> Result<bool, VersionVectorError> {
        self.seen.add(dot)?;
        let existed = !self.is_empty();
        self.body.remove(dot, ALL);
        self.expiry = Expiry::default();
        Ok(existed)
    }

    /// Whether the value has no content.
    pub fn is_empty(&self) -> bool {
        match &self.body {
            Body::Register(register) => register.0.is_empty(),
            Body::Counter(counter) => counter.is_empty(),
            Body::Set(set) => set.is_empty(),
            Body::Map(map) => map.is_empty(),
            Body::SortedSet(set) => set.is_empty(),
            Body::Siblings(siblings) => siblings.is_empty(),
        }
    }

    /// Whether the value has no content, no floors and no expiry record. Floors remain for a while after a deletion. An
    /// expiry record remains if one client set the expiry of a key while another deleted it. Replicas have to agree on
    /// both.
    pub fn is_gone(&self) -> bool {
        self.is_empty() && self.expiry.is_empty() && !self.body.has_runs()
    }

    /// Reduces the seen operations to those of the current content, if the store's history has the others. Equal
    /// contents then have equal encodings.
    pub fn trim(&mut self) {
        let mut seen = VersionVector::default();
        for dot in self.body.dots().into_iter().chain(self.body.floor_dots()).chain(self.expiry.dots()) {
            seen.add(dot).expect("the value has seen no fewer actors");
        }
        self.seen = seen;
    }
}

impl Body {
    /// Number of members, or of fields and the members in them.
    pub fn members(&self) -> usize {
        match self {
            Body::Register(_) | Body::Counter(_) | Body::Siblings(_) => 0,
            Body::Set(set) => set.len(),
            Body::Map(map) => map.len(),
            Body::SortedSet(set) => set.len(),
        }
    }

    /// Dots of all content.
    pub(crate) fn dots(&self) -> BTreeSet<Dot> {
        match self {
            Body::Register(register) => register.0.dots().collect(),
            Body::Counter(counter) => counter.dots().collect(),
            Body::Set(set) => set.dots().collect(),
            Body::Map(map) => map.dots().collect(),
            Body::SortedSet(set) => set.0.values().flat_map(MemberScore::dots).collect(),
            Body::Siblings(siblings) => siblings.dots().collect(),
        }
    }

    /// Removes the selected content, as the operation `by`.
    pub(crate) fn remove(&mut self, by: Dot, selected: Selection<'_>) {
        match self {
            Body::Register(register) => register.0.remove(selected),
            Body::Counter(counter) => counter.remove(by, selected),
            Body::Set(set) => set.remove(selected),
            Body::Map(map) => map.remove(by, selected),
            Body::SortedSet(set) => set.remove(by, selected),
            Body::Siblings(siblings) => siblings.0.retain(|dot, _| !selected(*dot)),
        }
    }

    fn apply(&mut self, operation: &Operation, edit: Edit) -> Result<Answer, Refusal> {
        let stamp = edit.stamp;
        match (self, operation) {
            (Body::Register(register), Operation::Assign { value }) => {
                let existed = register.get().is_some();
                register.assign(value.clone(), stamp);
                Ok(Answer::Assigned { existed })
            }
            (Body::Register(register), Operation::Add { by }) => {
                let sum = number(register.get())?.checked_add(*by).ok_or(Refusal::Overflow)?;
                register.assign(sum.to_string().into_bytes(), stamp);
                Ok(Answer::Count { value: sum })
            }
            (Body::Counter(counter), operation) => on_counter(counter, operation, edit),
            (Body::Set(set), operation) => on_set(set, operation, stamp),
            (Body::Map(map), Operation::Put { field, value }) => {
                let ((), existed) = map.register(field, |register| register.assign(value.clone(), stamp))?;
                Ok(Answer::Assigned { existed })
            }
            (Body::Map(map), Operation::RemoveField { field }) => {
                Ok(Answer::Removed { members: u32::from(map.remove_field(field, stamp.dot)) })
            }
            (Body::Map(map), Operation::SetField { field, value }) => {
                Ok(Answer::Assigned { existed: map.replace(field, value.clone(), stamp) })
            }
            (Body::Map(map), Operation::AddToField { field, by }) => {
                Ok(Answer::Count { value: map.add(field, *by, edit)? })
            }
            (Body::Map(map), Operation::Within { field, operation }) => match &**operation {
                Operation::Add { .. } | Operation::Reset => {
                    map.counter(field, |counter| on_counter(counter, operation, edit))
                }
                _ => map.set(field, |set| on_set(set, operation, stamp)),
            },
            (Body::SortedSet(set), Operation::Score { member, score }) => {
                let existed = set.put(member, *score, stamp);
                Ok(Answer::Scored { score: *score, existed })
            }
            (Body::SortedSet(set), Operation::AddScore { member, by }) => {
                let (score, existed) = set.add(member, *by, edit)?;
                Ok(Answer::Scored { score, existed })
            }
            (Body::SortedSet(set), Operation::Remove { members }) => {
                let removed = members.iter().filter(|member| set.remove_member(member, stamp.dot)).count();
                Ok(Answer::Removed { members: removed as u32 })
            }
            (Body::Siblings(siblings), Operation::Assign { value }) => {
                siblings.write(&Context::default(), Some(value), stamp)
            }
            (Body::Siblings(siblings), Operation::Replace { read, value }) => {
                siblings.write(read, value.as_deref(), stamp)
            }
            (Body::Siblings(_), _) => Err(Refusal::WrongKind { kind: Kind::Siblings }),
            (Body::Register(_), _) => Err(Refusal::WrongKind { kind: Kind::Register }),
            (Body::Map(_), _) => Err(Refusal::WrongKind { kind: Kind::Map }),
            (Body::SortedSet(_), _) => Err(Refusal::WrongKind { kind: Kind::SortedSet }),
        }
    }
}

fn on_counter(counter: &mut Counter, operation: &Operation, edit: Edit) -> Result<Answer, Refusal> {
    match operation {
        Operation::Add { by } => Ok(Answer::Count { value: counter.add(*by, edit)? }),
        Operation::Reset => {
            counter.remove(edit.stamp.dot, ALL);
            Ok(Answer::Count { value: 0 })
        }
        _ => Err(Refusal::WrongKind { kind: Kind::Counter }),
    }
}

fn on_set(set: &mut Set, operation: &Operation, stamp: Stamp) -> Result<Answer, Refusal> {
    match operation {
        Operation::Insert { members } => {
            let inserted = members.iter().filter(|member| set.insert(member, stamp)).count();
            Ok(Answer::Inserted { members: inserted as u32 })
        }
        Operation::Remove { members } => {
            let removed = members.iter().filter(|member| set.remove_member(member)).count();
            Ok(Answer::Removed { members: removed as u32 })
        }
        _ => Err(Refusal::WrongKind { kind: Kind::Set }),
    }
}

/// The decimal whole number in a register; 0 if there is no register.
///
/// # Errors
/// [`Refusal::NotANumber`].
pub fn number(bytes: Option<&[u8]>) -> Result<i64, Refusal> {
    match bytes {
        None => Ok(0),
        Some(bytes) => {
            let digits = bytes.strip_prefix(b"-").unwrap_or(bytes);
            let text = std::str::from_utf8(bytes).ok();
            let text = text.filter(|_| !digits.is_empty() && digits.iter().all(u8::is_ascii_digit));
            text.and_then(|text| text.parse().ok()).ok_or(Refusal::NotANumber)
        }
    }
}
