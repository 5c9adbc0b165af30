//! The table of the pairs of features that have overlapped in many seeds.

use std::{collections::BTreeMap, fmt};

use scenario::swarm::{Exclusion, Feature, Obstacle, Swarm};

use crate::world::dice::Dice;

/// Most missing pairs that one seed aims at.
const PAIRS_PER_SEED: usize = 2;
/// Most seeds of a round that aim at one pair.
const SEEDS_PER_PAIR: usize = 3;

/// The number of seeds in which the second feature got state while the first had some.
#[derive(Clone, Debug, Default)]
pub struct Pairs(pub BTreeMap<(Feature, Feature), u64>);

fn all() -> impl Iterator<Item = [Feature; 2]> {
    let features = || Feature::ALL.iter().copied();
    features()
        .flat_map(move |one| features().filter(move |other| one < *other).map(move |other| [one, other]))
}

fn required() -> impl Iterator<Item = [Feature; 2]> {
    all().filter(|[one, other]| Exclusion::of(*one, *other).is_none())
}

impl Pairs {
    /// Returns the number of seeds for each order of a pair.
    fn seeds(&self, [one, other]: [Feature; 2]) -> [u64; 2] {
        [(one, other), (other, one)].map(|order| self.0.get(&order).copied().unwrap_or(0))
    }

    /// Returns the pairs with neither an overlap nor an exclusion.
    pub fn unexplained(&self) -> Vec<[Feature; 2]> {
        required().filter(|pair| self.seeds(*pair) == [0, 0]).collect()
    }

    /// Adds the pairs of further seeds.
    pub(crate) fn merge(&mut self, other: &Pairs) {
        for (pair, seeds) in &other.0 {
            *self.0.entry(*pair).or_default() += seeds;
        }
    }

    /// Spreads some of the missing pairs over the swarms of the next seeds.
    pub(crate) fn aim(&self, swarms: &mut [Swarm], mut dice: Dice) {
        let (mut missing, count) = (self.unexplained(), swarms.len());
        missing.sort_by_cached_key(|_| dice.next());
        let tries =
            (missing.len() * SEEDS_PER_PAIR).min(count).max(missing.len()).min(count * PAIRS_PER_SEED);
        for (number, pair) in missing.iter().cycle().take(tries).enumerate() {
            swarms[number % count].add(pair);
        }
    }
}

impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut totals = BTreeMap::<&str, u64>::new();
        writeln!(f, "{:20} {:20} {:>8} {:>8}", "A", "B", "A first", "B first")?;
        for pair @ [one, other] in all() {
            let seeds @ [forth, back] = self.seeds(pair);
            let state = match (Exclusion::of(one, other).map(|row| row.obstacle), seeds) {
                (Some(Obstacle::Refused), _) => "refused by the product",
                (Some(_), _) => "missing in the simulator",
                (None, [0, 0]) => "not reached",
                (None, [0, _] | [_, 0]) => "overlapped in one order",
                (None, _) => "overlapped in both orders",
            };
            *totals.entry(state).or_default() += 1;
            writeln!(f, "{one:20} {other:20} {forth:8} {back:8}  {state}")?;
        }
        let totals = Vec::from_iter(totals.iter().map(|(state, count)| format!("{count} {state}")));
        write!(f, "pairs: {}", totals.join(", "))
    }
}
