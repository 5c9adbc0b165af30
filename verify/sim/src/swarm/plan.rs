//! Turns the features of a seed into the settings of its world.

use std::collections::BTreeSet;

use scenario::{
    Fault, Placement, Scenario, Span,
    swarm::{Class, EXCLUSIONS, Feature, Obstacle, SEPARATE, Swarm},
};
use types::{
    Contract, Timing,
    contract::{self, Ack, KeyHash, OnPartition, Read, Replication},
};

use super::outage::OUTAGE_US;
use crate::{
    checks::invariants::OmittedInvariants,
    faults::kinds,
    world::{
        dice::{Dice, number_of},
        plan::{CLOCK_DRIFT_PPM, Plan, SECOND},
    },
};

/// Number of shards with which the shared keyspace begins, if it has several.
const SHARED_SHARDS: u32 = 3;
/// Usual time until the standby side has its first cut.
const STANDBY_JOINS_US: u64 = 2 * SECOND;
/// Usual time of a failback and the switches around it.
const FAILBACK_US: u64 = 8 * SECOND;

/// The features of a world. Each choice has its own random numbers, so the removal of a feature changes no other.
#[derive(Clone, Debug)]
pub struct SwarmPlan {
    /// The features, with their needs.
    pub features: BTreeSet<Feature>,
    /// Number of promotions that may follow the first.
    pub further_promotions: u8,
    /// Number of weeks by which all clocks leap.
    pub weeks: u8,
    salt: u64,
}

/// Returns a contract with the setting that a feature needs.
pub(crate) fn with_setting(base: Contract, feature: Feature) -> Contract {
    match feature {
        Feature::HeldKeys => Contract { shards: SHARED_SHARDS, ..base },
        Feature::Slots => Contract { hash: KeyHash::Slots, ..base },
        Feature::LeaderAck | Feature::EarlyWrites | Feature::EarlyAcks => {
            Contract { ack: Ack::Leader, ..base }
        }
        Feature::LeaseReads => Contract { lease_reads: true, ..base },
        Feature::Quota => Contract { quota_bytes: Some(1 << 24), ..base },
        Feature::Balanced => Contract { placement: contract::Placement::Balanced, replicas: Some(3), ..base },
        Feature::Paxos => Contract { replication: Replication::Paxos, ..base },
        Feature::Leaderless | Feature::Increments => {
            Contract { replication: Replication::Leaderless, read: Read::Causal, ..base }
        }
        Feature::Degrade => Contract { on_partition: OnPartition::Degrade, ..base },
        _ => base,
    }
}

impl SwarmPlan {
    pub(crate) fn draw(swarm: &Swarm, salt: u64) -> SwarmPlan {
        let features = swarm.draw(&|name| number_of(name, salt));
        SwarmPlan { features, further_promotions: swarm.further_promotions, weeks: swarm.weeks, salt }
    }

    /// Returns the generator of one choice or client.
    pub(crate) fn dice(&self, name: &str) -> Dice {
        Dice::new(number_of(name, self.salt))
    }

    /// Returns the first contract of the shared keyspace.
    pub(crate) fn contract(&self) -> Contract {
        let settings = self
            .features
            .iter()
            .filter(|feature| matches!(feature.class(), Class::Contract | Class::Cluster));
        settings.copied().fold(Contract::default(), with_setting)
    }

    /// Returns the nodes' timing. Most seeds have the default timeouts with half as many ticks and heartbeats, which
    /// would otherwise be half of all events.
    pub(crate) fn timing(&self) -> Timing {
        let (usual, factor) = (Timing::default(), self.dice("timing").pick(&[1, 2, 2, 2, 2]));
        Timing { tick_ms: usual.tick_ms * factor, election_ticks: usual.election_ticks / factor, ..usual }
    }

    /// Returns a scenario with the features' workloads, faults and placement.
    pub(crate) fn expand(&self) -> Scenario {
        let mut scenario = Scenario { swarm: Some(Swarm::default()), ..Scenario::default() };
        let Scenario { cluster, placement, workload, faults, network, disk, duration, .. } = &mut scenario;
        let has = |feature| self.features.contains(&feature);
        let kind =
            |feature: &Feature| if let Class::Workload(kind) = feature.class() { Some(kind) } else { None };
        workload.kinds =
            Some(self.features.iter().filter(|it| self.has_own_keyspace(**it)).filter_map(kind).collect());
        faults.kinds = Some(self.features.iter().flat_map(|feature| self.faults_of(*feature)).collect());
        *placement = has(Feature::Balanced).then(|| Placement {
            replicas: Some(vec![3]),
            zones: Some(vec![0, 3]),
            data_nodes: has(Feature::DataNodes).then(|| vec![1]),
            ..Placement::default()
        });
        cluster.threads = has(Feature::Threads);
        cluster.nodes = Some(if has(Feature::Balanced) { vec![4, 5, 5, 5] } else { vec![3, 3, 3, 5] });
        cluster.clock_drift_ppm = Some(vec![CLOCK_DRIFT_PPM]);
        workload.clients = Some(Span { from: 2, to: 2 });
        workload.value_bytes = Some(vec![40, 400]);
        workload.think_ms = Some(Span { from: 150, to: 400 });
        faults.every_ms = Some(Span { from: 150, to: 500 });
        faults.together = Some(8);
        // A reshard has dozens of steps, and would rarely end on a network that is always bad.
        for rate in
            [&mut network.loss_per_mille, &mut network.reorder_per_mille, &mut network.corrupt_per_mille]
        {
            *rate = Some(Span { from: 0, to: if has(Feature::BadLinks) { 10 } else { 0 } });
        }
        network.latency_us = Some(vec![200, 1_000, 2_000]);
        // Checkpoints would take most of the time.
        (disk.overlay_kib, disk.checkpoint_kib) = (Some(vec![16, 64, 64]), Some(vec![32, 128]));
        disk.write_us = Some(vec![150, 1_000, 2_000]);
        duration.chaos_s = Some(Span { from: 6, to: 8 });
        duration.progress_within_s = Some(48);
        scenario
    }

    /// Whether a workload's clients in other keyspaces run. Their checkers know no eras, and they take the most time.
    fn has_own_keyspace(&self, feature: Feature) -> bool {
        let is_demanded_by = |other: &Feature| {
            let is_drawn = !other.faults().is_empty() || self.dice(&format!("own {other}")).chance(120);
            is_drawn && other.with_needs().contains(&feature)
        };
        SEPARATE.contains(&feature)
            || ![Feature::Recovery, Feature::Promotion].iter().any(|loss| self.features.contains(loss))
                && self.features.iter().any(is_demanded_by)
    }

    fn faults_of(&self, feature: Feature) -> impl Iterator<Item = Fault> {
        let is_drawn =
            move |fault: &Fault| *fault == feature.faults()[0] || self.dice(fault.name()).chance(400);
        feature.faults().iter().copied().filter(is_drawn).filter(|fault| kinds::family(*fault).is_some())
    }

    /// Completes a plan that has the settings of [`SwarmPlan::expand`].
    pub(crate) fn install(self, plan: &mut Plan) {
        // A transaction has a request in each shard, and the replay must see each entry at its commit.
        plan.limits.pending_requests_max = plan.limits.pending_requests_max.max(256);
        plan.limits.log_cache_bytes_max = plan.limits.log_cache_bytes_max.max(16 * 1024);
        plan.swarm = Some(self);

        if plan.has(Feature::RedisList) {
            plan.limits.segment_bytes =
                plan.limits.segment_bytes.max(crate::clients::redis::SEGMENT_BYTES_MIN);
        }
        if plan.has(Feature::LargeValues) {
            (plan.limits.segment_bytes, plan.limits.log_cache_bytes_max) = (2 << 20, 4 << 20);
            plan.limits.snapshot_chunk_bytes = 256 << 10;
        }
        if plan.has(Feature::Standby) {
            plan.chaos_us += STANDBY_JOINS_US + plan.further_promotions() * FAILBACK_US;
        }
        if plan.has(Feature::LastingOutage) {
            plan.chaos_us += OUTAGE_US;
        }
    }

    /// Draws the next fault. The removal of a feature changes only the draws that this feature has won.
    pub(crate) fn next_fault(&self, dice: &mut Dice) -> Option<Fault> {
        let (salt, features) =
            (dice.next(), self.features.iter().filter(|feature| !feature.faults().is_empty()));
        let feature = features.max_by_key(|feature| number_of(feature.name(), salt))?;
        self.faults_of(*feature).max_by_key(|fault| number_of(fault.name(), salt))
    }

    /// Returns the invariants that the guarantees do not promise for these features.
    pub(crate) fn left_out(&self) -> OmittedInvariants {
        let mut left_out = OmittedInvariants::NOTHING;
        for row in EXCLUSIONS {
            if let Obstacle::OutsideGuarantees(names) = row.obstacle
                && row.sides.iter().all(|side| side.iter().any(|feature| self.features.contains(feature)))
            {
                names
                    .iter()
                    .try_for_each(|name| left_out.leave_out(name))
                    .expect("exclusions name invariants");
            }
        }
        left_out
    }
}

impl Plan {
    /// Returns the number of promotions that may follow the first.
    pub(crate) fn further_promotions(&self) -> u64 {
        self.swarm.as_ref().map_or(0, |swarm| swarm.further_promotions.into())
    }

    /// Whether the world is of a swarm, and has a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.swarm.as_ref().is_some_and(|swarm| swarm.features.contains(&feature))
    }
}
