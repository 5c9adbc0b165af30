//! The features that real processes can have, and the choices of a seed.

use std::collections::BTreeSet;

use scenario::{
    Fault,
    swarm::{
        Class, EXCLUSIONS,
        Feature::{self, *},
        Obstacle, Swarm,
    },
};

use crate::{
    cluster::{ClusterNeeds, SwarmNodes},
    faults::{
        changes::SPARES,
        kind::{self, Support},
    },
};

/// Chances of a feature, in a hundred. They exceed the simulator's, because a seed takes much longer.
const DENSITIES: [u8; 3] = [15, 25, 40];
/// The features that need spare machines.
pub const NODE_CHANGES: [Feature; 3] = [Joins, Removals, LostNodes];
/// Time for which a node is silent until the placer replaces its replicas, with the feature `repairs`.
pub const REPAIR_AFTER_S: u64 = 6;

/// Returns the reason why no machine can run the feature in a swarm of real processes.
pub fn obstacle(feature: Feature) -> Option<&'static str> {
    match feature {
        Payments | Holders | ExpiringLeases | Producer | KafkaTransactions | Jobs | Schedules | RedisList
        | EarlyWrites | FlowControl | Runs => None,
        HeldKeys | Slots | LeaderAck | LeaseReads | Quota | Balanced | LastingOutage => None,
        Reshard | BackupCut | PartialBackup | Restore | Rewind | Recovery | RecoverRun | Repairs => None,
        _ if injectable(feature).next().is_some() => None,
        Threads => Some("the load is too light for a second thread; use `quorate chaos run threads`"),
        _ if matches!(feature.class(), Class::Workload(_)) => {
            Some("only the simulator's swarm has clients in other keyspaces")
        }
        _ => Some("only the simulator has the means"),
    }
}

fn injectable(feature: Feature) -> impl Iterator<Item = Fault> {
    let fits =
        |fault: &Fault| kind::support(*fault) == Support::Direct && kind::not_by_relays(*fault).is_none();
    feature.faults().iter().copied().filter(fits)
}

/// Returns a feature with all that it needs. Only a balanced keyspace loses some of its shards in an outage.
pub fn with_needs(feature: Feature) -> BTreeSet<Feature> {
    let more: &[Feature] = if feature == PartialBackup { &[LastingOutage, Balanced, HeldKeys] } else { &[] };
    more.iter().copied().chain([feature]).flat_map(Feature::with_needs).collect()
}

/// Returns the reason why no seed has both features. The gaps of the simulator do not apply here.
pub fn exclusion(one: Feature, other: Feature) -> Option<&'static str> {
    if [(one, other), (other, one)].iter().any(|(a, b)| *a == FullDisks && NODE_CHANGES.contains(b)) {
        return Some("A new node cannot start on a full disk.");
    }
    let mut refusals = EXCLUSIONS.iter().filter(|row| row.obstacle == Obstacle::Refused);
    refusals.find(|row| row.has(one, other)).map(|row| row.reason)
}

/// Draws the features of a seed. Each seed has at least one kind of client.
pub fn draw(swarm: &Swarm, available: &[Feature], seed: u64) -> BTreeSet<Feature> {
    let density = DENSITIES[dice(seed, "density").usize(..DENSITIES.len())];
    let mut features = BTreeSet::from_iter(swarm.features.iter().copied().flat_map(with_needs));
    let mut rolls = Vec::from_iter(available.iter().map(|new| (dice(seed, new.name()).u8(..100), *new)));
    rolls.sort_unstable();
    for (roll, new) in rolls {
        let chance = match (new, new.class()) {
            (Reshard | Restore, _) | (_, Class::Shared) => 30 + density,
            (Recovery | LastingOutage | Crashes | Partitions, _) => 10 + density,
            // These features need further nodes, which take the most time.
            (PartialBackup | Moves | Repairs | Joins | Removals | LostNodes, _) => density * 2 / 3,
            _ => density,
        };
        if !swarm.exact && roll < chance && features.iter().all(|old| exclusion(*old, new).is_none()) {
            features.extend(with_needs(new));
        }
    }
    if !features.iter().any(|feature| feature.class() == Class::Shared) {
        features.insert(Payments);
    }
    features
}

fn dice(seed: u64, name: &str) -> fastrand::Rng {
    let mix = |mut dice: fastrand::Rng, byte| fastrand::Rng::with_seed(dice.u64(..) ^ u64::from(byte));
    name.bytes().fold(fastrand::Rng::with_seed(seed), mix)
}

/// A seed with its features.
#[derive(Debug)]
pub struct SeedPlan {
    pub seed: u64,
    pub features: BTreeSet<Feature>,
}

impl SeedPlan {
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Returns the generator of one choice or client, so the removal of a feature changes no other feature's numbers.
    pub fn dice(&self, name: &str) -> fastrand::Rng {
        dice(!self.seed, name)
    }

    /// Returns the seed's features among these, in a random order.
    pub fn shuffled(&self, features: &[Feature]) -> Vec<Feature> {
        let mut own = Vec::from_iter(features.iter().copied().filter(|feature| self.has(*feature)));
        own.sort_by_key(|feature| self.dice(feature.name()).fork().u64(..));
        own
    }

    /// Returns the kinds of clients.
    pub fn clients(&self) -> Vec<Feature> {
        self.features.iter().copied().filter(|feature| feature.class() == Class::Shared).collect()
    }

    /// Returns the number of founders. A minority of five nodes can stop a shard with three replicas.
    pub fn nodes(&self) -> usize {
        match (self.has(Balanced), self.has(LastingOutage)) {
            (true, true) => 5,
            (true, false) => 4,
            (false, _) => 3,
        }
    }

    /// Whether the nodes' configuration names the keyspace. A restore empties such a keyspace, and deletes any other.
    pub fn is_configured(&self) -> bool {
        // Only its creation can give a single shard another hash.
        self.dice("configured").bool() && (self.has(HeldKeys) || !self.has(Slots))
    }

    fn changes_nodes(&self) -> bool {
        NODE_CHANGES.iter().any(|feature| self.has(*feature))
    }

    /// Returns the faults of a feature that fit the seed's other features, and this number of nodes.
    pub fn faults(&self, feature: Feature, nodes: usize) -> Vec<Fault> {
        let fits = |fault: &Fault| !self.changes_nodes() || kind::not_beside_changes(*fault).is_none();
        injectable(feature).filter(fits).filter(|fault| kind::nodes_min(*fault) <= nodes).collect()
    }

    pub fn needs(&self, first_port: Option<u16>) -> ClusterNeeds {
        let repair_after_s = self.has(Repairs).then_some(REPAIR_AFTER_S);
        ClusterNeeds {
            clocks: self.has(WrongClocks),
            disks: self.has(FullDisks),
            redis: true,
            spares: if self.changes_nodes() { SPARES } else { 0 },
            first_port,
            swarm: Some(SwarmNodes { has_keyspace: self.is_configured(), repair_after_s }),
            ..ClusterNeeds::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_draw_exactly_the_pairs_without_an_exclusion_and_a_printed_seed_repeats() {
        let all = crate::swarm_features();
        let seeds = Vec::from_iter((0..500).map(|seed| draw(&Swarm::default(), &all, seed)));
        for (one, other) in all.iter().flat_map(|one| all.iter().map(move |other| (one, other))) {
            let is_drawn = seeds.iter().any(|features| features.contains(one) && features.contains(other));
            assert_eq!(is_drawn, exclusion(*one, *other).is_none(), "{one} and {other}");
        }
        for features in seeds {
            assert_eq!(
                draw(&Swarm { features: features.clone(), exact: true, ..Swarm::default() }, &all, 0),
                features
            );
        }
    }
}
