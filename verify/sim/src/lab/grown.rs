//! Compares predictions and verdicts of health with a cluster that has data nodes, zones, full disks and users.
//!
//! Simulated nodes have no gateway, so the experiment plays its part: with users, it admits a write or a strong read
//! only at a node that can read their record from the meta group.

use std::collections::BTreeSet;

use node::{CatalogOp, FactOp, NodeStatus, Op, Options as Terms, api::placer::PlacerOp};
use planner::{Case, Faults, Operation, Outcome};
use types::{
    Contract, NodeId, SessionToken,
    contract::{Ack, KeyHash, Placement, Read},
    topology::{Conditions, Impairment, NodeState, Service, ShardHealth, ShardReplicas},
};

use super::{
    Lab, MatchCounts, Response, acknowledged,
    compare::{Circumstances, compare},
    get, put, quiet, read,
};
use crate::world::{Options, dice::Dice, placement_plan::PlacementPlan, plan::Plan};

const KEYSPACE: &str = "orders";
/// Time after which the faults' elections and rejections are over.
const SETTLE_MS: u64 = 8_000;
const TIMEOUT_MS: u64 = 3_000;
/// The operations, each with the service that its success shows.
const OPERATIONS: [(Operation, Service); 5] = [
    (Operation::Eventual, Service::StaleReads),
    (Operation::Strong, Service::Reads),
    (Operation::Write(Ack::Leader), Service::Everything),
    (Operation::Write(Ack::Quorum), Service::Everything),
    (Operation::Write(Ack::All), Service::Everything),
];

/// A fact that the predictions are not given. Its absence must fail some experiments, which proves the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Withheld {
    /// That the cluster has users.
    Users,
    /// That disks are full.
    FullDisks,
}

struct GrownExperiment {
    lab: Lab,
    dice: Dice,
    /// The balanced keyspace's shards before the faults.
    shards: Vec<ShardReplicas>,
    /// The zones and the users.
    layout: Conditions,
    faults: Faults,
    withheld: Option<Withheld>,
    confirmed: MatchCounts,
}

/// One operation at one node.
struct Probe {
    shard: usize,
    node: NodeId,
    asked: Operation,
    /// The service that the response shows at least.
    shown: Service,
    response: Response,
}

/// Runs the experiment of a seed: some faults, and then the loss of a further node or zone.
///
/// # Errors
/// The first difference from a prediction or from a node's verdict, or a broken invariant.
pub fn confirm_grown(
    seed: u64,
    withheld: Option<Withheld>,
    options: &Options,
) -> Result<MatchCounts, String> {
    let mut dice = Dice::new(seed ^ 0x6772_6f77);
    let lab = grow(seed, &mut dice, options)?;
    let NodeStatus { mut shards, conditions, .. } = status(&lab, NodeId(0))?;
    let users_in = shards.first().filter(|_| seed.is_multiple_of(2)).cloned();
    shards.retain(|shard| shard.keyspace == KEYSPACE);
    let layout = Conditions { zones: conditions.zones, users_in, ..Conditions::default() };
    let mut experiment = GrownExperiment {
        lab,
        dice,
        shards,
        layout,
        faults: Faults::default(),
        withheld,
        confirmed: MatchCounts::new(),
    };
    experiment.run().map_err(|reason| format!("grown seed {seed}, {:?}: {reason}", experiment.faults))?;
    Ok(experiment.confirmed)
}

/// Starts three voters and some data nodes, with a balanced keyspace. The placer is held, since plans ignore repairs.
fn grow(seed: u64, dice: &mut Dice, options: &Options) -> Result<Lab, String> {
    let (zones, data_nodes) = (dice.pick(&[2, 3, 3]), dice.pick(&[2, 3]));
    let placement = PlacementPlan {
        replicas: None,
        hash: KeyHash::Xxh3,
        zones,
        data_nodes,
        repair_after_s: 3_600,
        idle_shards: 0,
        growth: None,
    };
    let mut lab = Lab::of_plan(seed, Plan { placement: Some(placement), ..quiet(3) }, options)?;
    lab.world.start_operators();
    lab.world.start_placement();
    while lab.world.oracle.membership.newest().in_state(NodeState::Data).count() < data_nodes as usize {
        if lab.now_us() > 60_000_000 {
            return Err("the data nodes have not joined within a minute".into());
        }
        lab.run_ms(500)?;
    }
    lab.run_ms(1_000)?;
    lab.nodes = lab.running().into_iter().collect();
    let held = lab.call(NodeId(0), Op::Catalog(CatalogOp::Placer(PlacerOp::Hold(true))), Terms::default())?;
    held.result.map_err(|problem| problem.to_string())?;
    lab.create(
        KEYSPACE,
        Contract { placement: Placement::Balanced, replicas: Some(3), shards: 4, ..Contract::default() },
    )?;
    for shard in 0..lab.contract.shards {
        let write = Op::Command(put(&key_in(&lab, shard, "base")));
        lab.call(NodeId(0), write, acknowledged(Ack::All))?.result.map_err(|problem| problem.to_string())?;
    }
    lab.run_ms(1_000)?;
    Ok(lab)
}

fn status(lab: &Lab, node: NodeId) -> Result<NodeStatus, String> {
    let process = lab.world.hosts[node.0 as usize].process.as_ref().ok_or("a node has stopped")?;
    Ok(process.node.status(lab.world.now(node)))
}

fn key_in(lab: &Lab, shard: u32, prefix: &str) -> String {
    let mut keys = (0..u32::MAX).map(|number| format!("{prefix}/{number}"));
    keys.find(|key| lab.contract.sharding().shard_of(key.as_bytes()) == shard).expect("each shard has keys")
}

impl GrownExperiment {
    fn run(&mut self) -> Result<(), String> {
        let nodes = self.lab.running();
        let [lost, full, apart] = [250, 400, 400].map(|per_mille| {
            let per_mille = self.dice.pick(&[0, per_mille]);
            BTreeSet::from_iter(nodes.iter().copied().filter(|_| self.dice.chance(per_mille)))
        });
        let pairs = nodes.iter().flat_map(|one| nodes.iter().map(move |other| (*one, *other)));
        let cut = pairs.filter(|(one, other)| one < other && apart.contains(one) != apart.contains(other));
        self.faults = Faults { lost, full, cut: cut.collect(), ..Faults::default() };
        self.lab.inflict(&self.faults);
        let before = self.check()?;

        let (node, is_zone) = (self.dice.pick(&nodes), self.dice.chance(500));
        let zone = self.layout.zones[&node].clone();
        let fails = |other: &NodeId| *other == node || (is_zone && self.layout.zones[other] == zone);
        let further =
            Faults { lost: self.lab.running().into_iter().filter(fails).collect(), ..Faults::default() };
        self.lab.inflict(&further);
        self.faults.lost.extend(&further.lost);
        for (before, after) in before.iter().zip(self.check()?) {
            let (kind, survives) = match before.spare_nodes {
                Some(_) if is_zone && before.vital_zones.contains(&zone) => {
                    ("a vital zone stops a shard", false)
                }
                Some(_) if is_zone => ("a shard survives a zone", true),
                Some(1..) => ("a shard survives a node", true),
                _ => continue,
            };
            if survives != (after.service == Service::Everything) {
                return Err(format!("{before:?} became {after:?} without {:?}", further.lost));
            }
            self.count(kind);
        }
        Ok(())
    }

    fn count(&mut self, kind: &'static str) {
        *self.confirmed.entry(kind).or_default() += 1;
    }

    /// Compares the present faults' predictions with the responses, and returns the confirmed verdicts.
    fn check(&mut self) -> Result<Vec<ShardHealth>, String> {
        let Conditions { zones, users_in, .. } = self.layout.clone();
        let mut assumed = Conditions { zones, users_in, ..self.faults.conditions(self.lab.nodes.clone()) };
        match self.withheld {
            Some(Withheld::Users) => assumed.users_in = None,
            Some(Withheld::FullDisks) => assumed.full.clear(),
            None => {}
        }
        self.lab.run_ms(SETTLE_MS)?;
        let probes = self.probe()?;
        let mut verdicts = Vec::new();
        for (number, shard) in self.shards.clone().iter().enumerate() {
            let probes = Vec::from_iter(probes.iter().filter(|probe| probe.shard == number));
            let in_shard = |reason| format!("shard {number} on {:?}: {reason}", shard.current);
            self.check_plan(shard, &assumed, &probes).map_err(in_shard)?;
            self.check_own_views(shard, &probes).map_err(in_shard)?;
            let health = assumed.health(shard);
            let best = probes.iter().map(|probe| probe.shown).max().unwrap_or(Service::Nothing);
            if health.service != best {
                return Err(in_shard(format!("predicted {health:?}, and it serves {best:?}")));
            }
            self.count(match health.impairment {
                _ if best == Service::Everything => "a shard serves everything",
                Some(Impairment::NoMeta) => "a shard stops with the voters",
                Some(Impairment::NoSpace) => "a shard is full",
                _ => "a shard has no quorum",
            });
            verdicts.push(health);
        }
        Ok(verdicts)
    }

    /// Sends each operation for each shard to each running node.
    fn probe(&mut self) -> Result<Vec<Probe>, String> {
        let (lab, mut sent) = (&mut self.lab, Vec::new());
        for node in lab.running() {
            let proof =
                lab.ask(node, Op::Catalog(CatalogOp::Fact(FactOp::Revision)), Terms::default(), TIMEOUT_MS)?;
            for shard in 0..lab.contract.shards {
                for (asked, service) in OPERATIONS {
                    let base =
                        |level| (get(&key_in(lab, shard, "base")), read(level, SessionToken::default()));
                    let (op, terms) = match asked {
                        Operation::Write(ack) => {
                            let key = key_in(lab, shard, &format!("{}/{node}/{ack}", lab.now_us()));
                            (Op::Command(put(&key)), acknowledged(ack))
                        }
                        Operation::Strong => base(Read::Strong),
                        _ => base(Read::Eventual),
                    };
                    sent.push((
                        shard as usize,
                        node,
                        asked,
                        service,
                        [proof, lab.ask(node, op, terms, TIMEOUT_MS)?],
                    ));
                }
            }
        }
        lab.run_ms(TIMEOUT_MS + 500)?;
        let mut probes = Vec::new();
        for (shard, node, asked, service, tokens) in sent {
            let [Some(proof), Some(own)] = tokens.map(|token| lab.response(token).cloned()) else {
                return Err(format!("node {node} has not answered {asked}"));
            };
            let needs_proof = self.layout.users_in.is_some() && asked != Operation::Eventual;
            let response = if needs_proof && proof.result.is_err() { proof } else { own };
            let shown = if response.result.is_ok() { service } else { Service::Nothing };
            probes.push(Probe { shard, node, asked, shown, response });
        }
        Ok(probes)
    }

    /// Compares the responses of the shard's replicas with its plan.
    fn check_plan(
        &self,
        shard: &ShardReplicas,
        assumed: &Conditions,
        probes: &[&Probe],
    ) -> Result<(), String> {
        let replicas = shard.all().collect();
        let case = Case { replicas: &replicas, ..self.lab.case(&self.faults, None) };
        let plan = case.plan_shard(shard, assumed).map_err(|error| error.to_string())?;
        let when = Circumstances { since_ms: SETTLE_MS, timeout_ms: TIMEOUT_MS, settled: true, news: false };
        for Probe { node, asked, response, .. } in probes {
            let answers = plan.nodes.iter().filter(|it| it.node == *node).flat_map(|it| &it.answers);
            for outcome in answers.filter(|it| it.asked == *asked).map(|it| &it.outcome) {
                let compared = match (outcome, &response.result) {
                    (Outcome::Depends { codes }, Err(problem)) if !codes.contains(&problem.code) => {
                        Err(problem.to_string())
                    }
                    (Outcome::Depends { .. }, _) => Ok(()),
                    _ => compare(*asked, outcome, Some(response), when),
                };
                compared
                    .map_err(|reason| format!("node {node}, {asked}: predicted {outcome:?}, {reason}"))?;
            }
        }
        Ok(())
    }

    /// Compares the verdict behind each node's probes and metrics with that node's responses.
    fn check_own_views(&self, shard: &ShardReplicas, probes: &[&Probe]) -> Result<(), String> {
        for node in self.lab.running() {
            let own =
                Conditions { users_in: self.layout.users_in.clone(), ..status(&self.lab, node)?.conditions };
            let shown = probes.iter().filter(|probe| probe.node == node).map(|probe| probe.shown).max();
            let health = own.health(shard);
            if Some(health.service) != shown {
                return Err(format!("node {node} reports {health:?}, and serves {shown:?}"));
            }
        }
        Ok(())
    }
}
