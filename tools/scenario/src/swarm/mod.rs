//! Swarm testing: each seed turns on a subset of the features, so that every feature meets every other.

mod exclusions;
mod features;

use std::collections::BTreeSet;

use serde::Deserialize;

pub use exclusions::{CHANGES, EXCLUSIONS, Exclusion, Obstacle, SEPARATE};
pub use features::{Class, Feature};

/// Chances of a class of faults, in a thousand. Most seeds get few features, since one feature can suppress another.
const DENSITIES: [u64; 4] = [80, 120, 180, 300];

/// The features of a scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Swarm {
    /// The features of every seed.
    pub features: BTreeSet<Feature>,
    /// Whether the seeds draw no further features.
    pub exact: bool,
    /// Number of promotions that may follow the first, each after a failback. The faults last longer for each.
    pub further_promotions: u8,
    /// Number of weeks by which all clocks leap together, while jobs wait under default settings.
    pub weeks: u8,
}

impl Swarm {
    /// Draws the features of a seed. `number_of` returns the seed's random number for a name.
    pub fn draw(&self, number_of: &dyn Fn(&str) -> u64) -> BTreeSet<Feature> {
        let density = DENSITIES[(number_of("density") % DENSITIES.len() as u64) as usize];
        let is_drawn = |feature: &Feature| {
            let per_mille = match (feature, feature.class()) {
                (Feature::LastingOutage, _) => 500,
                (Feature::LargeValues, _) => density / 5,
                // Most seeds with jobs should have no keys, since only these check the order by ready time.
                (Feature::FlowControl, _) => density,
                // A run takes dozens of requests.
                (Feature::Runs, _) => density,
                (Feature::Reshard | Feature::Restore | Feature::Recovery, _) | (_, Class::Shared) => {
                    200 + density
                }
                (Feature::HeldKeys | Feature::PartialBackup, _) => 100 + density,
                // These need further keyspaces, which take the most time.
                (Feature::Bursts | Feature::EditedNodes | Feature::DamagedSegments, _) => density / 5,
                // Three further nodes double the time of a seed.
                (Feature::Standby | Feature::Switch | Feature::Promotion, _) => density / 3,
                _ if SEPARATE.contains(feature) => density / 5,
                _ => density,
            };
            !self.exact && number_of(feature.name()) % 1_000 < per_mille
        };
        let mut drawn = Vec::from_iter(Feature::ALL.iter().copied().filter(is_drawn));
        drawn.sort_by_key(|feature| number_of(feature.name()));
        let mut swarm = self.clone();
        for feature in drawn {
            swarm.add(&[feature]);
        }
        swarm.features.into_iter().flat_map(Feature::with_needs).collect()
    }

    /// Adds all of these features, or none if an exclusion forbids one.
    pub fn add(&mut self, features: &[Feature]) {
        let fits = |new: &Feature| {
            self.features.iter().chain(features).all(|old| Exclusion::separating(*new, *old).is_none())
        };
        if features.iter().all(fits) {
            self.features.extend(features);
        }
    }

    /// Checks that the simulator can run the features together.
    ///
    /// # Errors
    /// The first excluded pair, with its reason.
    pub fn check(&self) -> Result<(), String> {
        for one in &self.features {
            for other in &self.features {
                if let Some(row) = Exclusion::separating(*one, *other) {
                    return Err(format!(
                        "swarm.features: \"{one}\" cannot run beside \"{other}\". {}",
                        row.reason
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the table as it is written in a scenario file.
    pub fn to_toml(&self) -> String {
        let names = Vec::from_iter(self.features.iter().map(|feature| feature.name()));
        let further = match self.further_promotions {
            0 => String::new(),
            count => format!("further_promotions = {count}\n"),
        };
        let weeks = if self.weeks == 0 { String::new() } else { format!("weeks = {}\n", self.weeks) };
        format!("[swarm]\nfeatures = {names:?}\nexact = {}\n{further}{weeks}", self.exact)
    }
}
