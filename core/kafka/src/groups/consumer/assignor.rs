//! The assignors, which give each partition to one of its subscribers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A stream's ID and the index of a partition.
pub(super) type Part = (u64, i32);
pub(super) type Parts = BTreeSet<Part>;

/// Most passes over all partitions for balance. Equal subscriptions need one.
const PASSES_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Assignor {
    /// Evens out the number of partitions, and moves as few as it can.
    Uniform,
    /// Splits each topic into ranges, so that equal indexes of equally large topics have one owner.
    Range,
}

/// The input of an assignor. Members are numbered, and members with equal subscriptions form a class.
#[derive(Debug, Default)]
pub(super) struct AssignorInput<'a> {
    /// For each member: its class and its last target.
    pub(super) members: Vec<(usize, &'a Parts)>,
    /// For each stream: the number of partitions, and the classes that subscribe to it.
    pub(super) topics: BTreeMap<u64, (i32, BTreeSet<usize>)>,
}

impl Assignor {
    pub(super) fn named(name: &str) -> Option<Assignor> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The target of each member.
    pub(super) fn assign(self, demand: &AssignorInput<'_>) -> Vec<Parts> {
        match self {
            Assignor::Uniform => uniform(demand),
            Assignor::Range => range(demand),
        }
    }
}

fn range(demand: &AssignorInput<'_>) -> Vec<Parts> {
    let mut targets = vec![Parts::new(); demand.members.len()];
    for (&stream, (partitions, classes)) in &demand.topics {
        let members = demand.members.iter().zip(&mut targets);
        let subscribers: Vec<_> = members.filter(|((class, _), _)| classes.contains(class)).collect();
        let mut rest = 0..*partitions;
        for (unserved, (_, target)) in (1..=subscribers.len()).rev().zip(subscribers) {
            let share = rest.len().div_ceil(unserved);
            target.extend(rest.by_ref().take(share).map(|index| (stream, index)));
        }
    }
    targets
}

fn uniform(demand: &AssignorInput<'_>) -> Vec<Parts> {
    let mut loads = TargetBuilder::kept(demand);
    let kept: Parts = loads.targets.iter().flatten().copied().collect();
    let mut topics: Vec<_> = demand.topics.iter().collect();
    topics.sort_by_key(|(_, (_, classes))| classes.len());
    for (&stream, (partitions, _)) in topics {
        for part in (0..*partitions).map(|index| (stream, index)).filter(|part| !kept.contains(part)) {
            let (_, member) = loads.lightest(stream);
            loads.edit(member, |target| target.insert(part));
        }
    }
    for _ in 0..PASSES_MAX {
        if !loads.level() {
            break;
        }
    }
    loads.targets
}

/// Targets under construction.
struct TargetBuilder<'a> {
    demand: &'a AssignorInput<'a>,
    targets: Vec<Parts>,
    /// For each class: the number of partitions of each member, and the member.
    classes: Vec<BTreeSet<(usize, usize)>>,
}

impl<'a> TargetBuilder<'a> {
    /// Each member keeps the partitions that it still subscribes to.
    fn kept(demand: &'a AssignorInput<'a>) -> TargetBuilder<'a> {
        let mut loads = TargetBuilder {
            demand,
            targets: Vec::new(),
            classes: vec![BTreeSet::new(); demand.members.len()],
        };
        for (member, (class, last)) in demand.members.iter().enumerate() {
            let wanted =
                |stream| demand.topics.get(stream).is_some_and(|(_, classes)| classes.contains(class));
            let target: Parts = last.iter().filter(|&(stream, _)| wanted(stream)).copied().collect();
            loads.classes[*class].insert((target.len(), member));
            loads.targets.push(target);
        }
        loads
    }

    /// The load of the subscriber with the fewest partitions, and that subscriber.
    fn lightest(&self, stream: u64) -> (usize, usize) {
        let (_, classes) = &self.demand.topics[&stream];
        *classes
            .iter()
            .filter_map(|class| self.classes[*class].first())
            .min()
            .expect("a member subscribes to it")
    }

    fn edit(&mut self, member: usize, edit: impl FnOnce(&mut Parts) -> bool) {
        let (class, target) = (&mut self.classes[self.demand.members[member].0], &mut self.targets[member]);
        class.remove(&(target.len(), member));
        edit(target);
        class.insert((target.len(), member));
    }

    /// Offers each partition once to a lighter subscriber, always from the heaviest member. Returns whether any moved.
    fn level(&mut self) -> bool {
        let mut offers: Vec<Vec<Part>> =
            self.targets.iter().map(|own| own.iter().copied().collect()).collect();
        // Offers in the order of indexes spread each topic over the receivers.
        offers.iter_mut().for_each(|own| own.sort_by_key(|(_, index)| *index));
        let mut donors: BTreeSet<_> = self.classes.iter().flatten().copied().collect();
        let mut moved = false;
        while let Some((_, donor)) = donors.pop_last() {
            let Some(part) = offers[donor].pop() else { continue };
            let (load, receiver) = self.lightest(part.0);
            if load + 1 < self.targets[donor].len() {
                self.edit(donor, |target| target.remove(&part));
                self.edit(receiver, |target| target.insert(part));
                moved = true;
            }
            donors.insert((self.targets[donor].len(), donor));
        }
        moved
    }
}
