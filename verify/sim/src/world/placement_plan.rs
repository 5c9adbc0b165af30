//! The part of a plan about placed keyspaces, zones and data nodes.

use node::{CatalogOp, Op, Request};
use scenario::{Fault, Kind, Scenario};
use types::contract::{KeyHash, Placement};

use crate::{
    faults::kinds::{Family, changes_nodes, family},
    world::{
        dice::Dice,
        plan::{KEYSPACES, Plan, SHARDED},
    },
};

/// Silence after which replicas are replaced, unless the scenario says otherwise. Some crashes and cuts last longer.
const REPAIR_AFTER_S: u64 = 3;

/// The values that a seed has drawn from a [`scenario::Placement`].
#[derive(Clone, Copy, Debug)]
pub struct PlacementPlan {
    /// Number of replicas with which keyspaces are placed; `None` if no keyspace is.
    pub replicas: Option<u32>,
    /// The hash of the keyspaces that ordinary clients create.
    pub hash: KeyHash,
    /// Number of zones; 0 if no machine has a zone.
    pub zones: u64,
    /// Number of data nodes that join at the start.
    pub data_nodes: u64,
    /// Silence after which the placer replaces a node's replicas.
    pub repair_after_s: u64,
    /// Number of shards that no client uses.
    pub idle_shards: u64,
    /// Number of nodes to which the cluster grows, before it shrinks again.
    pub growth: Option<u64>,
}

impl PlacementPlan {
    pub(super) fn draw(dice: &mut Dice, wanted: &scenario::Placement) -> PlacementPlan {
        let hash = dice.pick(&[KeyHash::Xxh3, KeyHash::Slots]);
        let mut pick = |list: &Option<Vec<u64>>| list.as_ref().map(|list| dice.pick(list));
        PlacementPlan {
            replicas: pick(&wanted.replicas).map(|replicas| replicas as u32),
            hash,
            zones: pick(&wanted.zones).unwrap_or(0),
            data_nodes: pick(&wanted.data_nodes).unwrap_or(0),
            repair_after_s: pick(&wanted.repair_after_s).unwrap_or(REPAIR_AFTER_S),
            idle_shards: wanted.idle_shards.unwrap_or(0),
            growth: wanted.growth,
        }
    }
}

impl Plan {
    /// Whether a keyspace stays on the voters until the fault `place_keyspace` converts it.
    pub(crate) fn is_placed_late(&self, name: &str) -> bool {
        self.faults.contains(&Fault::PlaceKeyspace)
            && [self.stream_keyspace(), KEYSPACES[SHARDED]].contains(&name)
    }

    /// Gives the world's placement and hash to the keyspace that a request creates.
    pub(crate) fn with_placement(&self, mut request: Request) -> Request {
        if let (Some(placement), Op::Catalog(CatalogOp::Create(contract))) = (self.placement, &mut request.op)
        {
            contract.hash = placement.hash;
            if placement.replicas.is_some() && !self.is_placed_late(&request.keyspace) {
                (contract.placement, contract.replicas) = (Placement::Balanced, placement.replicas);
            }
        }
        request
    }
}

/// Checks that a scenario's faults and workloads fit its placement.
pub(super) fn fits(scenario: &Scenario) -> Result<(), String> {
    let placement = scenario.placement.clone().unwrap_or_default();
    let faults = || scenario.faults.kinds.iter().flatten().copied();
    let has = |kind| scenario.workload.kinds.as_ref().is_some_and(|kinds| kinds.contains(&kind));
    let least = |list: &Option<Vec<u64>>| list.iter().flatten().copied().min().unwrap_or(0);
    let replicas = placement.replicas.iter().flatten().copied().max();
    let moves = faults().any(|fault| family(fault) == Some(Family::Placement));
    let grows = placement.growth.is_some();
    let contradictions = [
        (
            scenario.placement.is_some()
                && (scenario.faults.kinds.is_none() || scenario.cluster.nodes.is_none()),
            "placement requires cluster.nodes and faults.kinds",
        ),
        (
            replicas.is_none() && (moves || grows || placement.idle_shards.is_some()),
            "faults of placement, idle shards and growth require placement.replicas",
        ),
        (
            replicas > Some(least(&scenario.cluster.nodes) + least(&placement.data_nodes)),
            "placement.replicas exceeds the smallest number of nodes",
        ),
        (replicas.is_some() && has(Kind::Degrade), "placement.replicas: a placed keyspace cannot degrade"),
        (
            placement.data_nodes.is_some() && least(&scenario.cluster.nodes) == 1,
            "placement.data_nodes: a sole founder has to start first; use the fault add_data_node",
        ),
        (
            grows
                && (least(&placement.zones) < 3
                    || placement.data_nodes.is_some()
                    || faults().any(changes_nodes)),
            "placement.growth requires three zones, and no other change of the nodes",
        ),
    ];
    contradictions.into_iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, text)| Err(text.into()))
}
