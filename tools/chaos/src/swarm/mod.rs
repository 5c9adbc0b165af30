//! A swarm on real processes. Each seed draws features from the simulator's table, and starts its own cluster. Clients
//! of three APIs share one keyspace, and continue through faults and through the real commands of an operator.
//!
//! A slow or failed request is no violation. The checks of liveness repeat it for as long as the caller's patience.

mod audits;
mod clients;
mod commands;
mod kafka;
mod ledger;
mod liveness;
mod outage;
mod pairs;
mod plan;
mod recovery;
mod rules;
mod runs;
mod stages;
mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    time::Duration,
};

use futures_util::future::LocalBoxFuture;
use scenario::swarm::{Feature, Swarm};

pub use self::{
    pairs::{Pair, PairCount},
    rules::{Check, Finding},
};
use self::{plan::SeedPlan, world::World};
use crate::{
    ChaosError,
    cluster::{self, FakeClocks, Site, SmallDisks},
    live::ProgressSender,
};

/// The caller's request for a swarm.
#[derive(Clone, Debug)]
pub struct SwarmRequest {
    /// The features of every seed.
    pub swarm: Swarm,
    /// The `quorate` program of the nodes and of the operator.
    pub binary: PathBuf,
    /// The Python interpreter of the Kafka clients.
    pub python: PathBuf,
    /// Time after which a step that no fault hinders counts as stuck.
    pub patience: Duration,
    /// The first port that the nodes try.
    pub first_port: Option<u16>,
}

/// The results of one seed.
#[derive(Debug)]
pub struct SeedOutcome {
    /// The violations, at most one for each check and feature.
    pub findings: Vec<Finding>,
    /// Number of acknowledged writes of each kind of client.
    pub writes: BTreeMap<Feature, usize>,
    /// Number of reads of all writes of a client.
    pub audits: usize,
    /// Number of faults, and of commands that succeeded.
    pub actions: BTreeMap<Feature, usize>,
    /// Directory with the history, the logs and the data, if the seed has findings.
    pub kept: Option<PathBuf>,
}

/// Runs seeds, and counts the pairs of features that have met.
#[derive(Debug)]
pub struct SwarmRunner {
    request: SwarmRequest,
    lacking: BTreeMap<Feature, String>,
    pairs: BTreeMap<Pair, PairCount>,
}

/// Returns the reason why a release is too old for a feature, by a command that came with the feature.
fn lacking_command(binary: &std::path::Path, command: &str) -> Option<String> {
    let help = std::process::Command::new(binary).args(command.split(' ')).arg("--help").output();
    let is_unknown = help.is_ok_and(|help| !help.status.success());
    is_unknown.then(|| format!("the tested release has no `quorate {command}`"))
}

impl SwarmRunner {
    /// Finds the features that this machine can run.
    ///
    /// # Errors
    /// If the request names a feature that cannot run, or two features that exclude each other.
    pub fn new(request: SwarmRequest) -> Result<SwarmRunner, ChaosError> {
        let scratch = scratch()?;
        let no_kafka = kafka::obstacle(&request.python);
        let obstacle = |feature| match feature {
            Feature::Producer | Feature::KafkaTransactions => no_kafka.clone(),
            Feature::RecoverRun => lacking_command(&request.binary, "recover run"),
            Feature::Jobs => lacking_command(&request.binary, "jobs"),
            Feature::FlowControl => lacking_command(&request.binary, "jobs limit"),
            Feature::Schedules => lacking_command(&request.binary, "stream ensure"),
            Feature::Runs => lacking_command(&request.binary, "runs"),
            Feature::WrongClocks => FakeClocks::new(scratch.path(), 0).err(),
            Feature::FullDisks => SmallDisks::mount(&[scratch.path().join("disk")], 1).err(),
            _ => plan::obstacle(feature).map(str::to_owned),
        };
        let lacking = Feature::ALL.iter().filter_map(|feature| {
            Some((*feature, plan::with_needs(*feature).into_iter().find_map(obstacle)?))
        });
        let lacking = BTreeMap::from_iter(lacking);
        for one in &request.swarm.features {
            if let Some(why) = lacking.get(one) {
                return Err(ChaosError::usage(format!("the feature {one} cannot run: {why}")));
            }
            for other in &request.swarm.features {
                if let Some(why) = plan::exclusion(*one, *other) {
                    return Err(ChaosError::usage(format!("{one} cannot run beside {other}. {why}")));
                }
            }
        }
        let mut runner = SwarmRunner { request, lacking, pairs: BTreeMap::new() };
        runner.pairs = pairs::table(&runner.available());
        Ok(runner)
    }

    /// Returns the features that no seed draws, each with the reason.
    pub fn lacking(&self) -> &BTreeMap<Feature, String> {
        &self.lacking
    }

    /// Returns all other features.
    pub fn available(&self) -> Vec<Feature> {
        Feature::ALL.iter().copied().filter(|feature| !self.lacking.contains_key(feature)).collect()
    }

    /// Returns each pair of the available features, with its counts in the seeds so far.
    pub fn pairs(&self) -> &BTreeMap<Pair, PairCount> {
        &self.pairs
    }

    /// Returns the features of a seed.
    pub fn features(&self, seed: u64) -> BTreeSet<Feature> {
        plan::draw(&self.request.swarm, &self.available(), seed)
    }

    /// Runs a seed, and reports its steps on `say`. The seed ends early once `stop` completes.
    ///
    /// # Errors
    /// If the cluster does not start, or the seed was stopped. Then nothing is left of it.
    pub fn run<'a>(
        &'a mut self,
        seed: u64,
        say: ProgressSender,
        stop: LocalBoxFuture<'a, ()>,
    ) -> LocalBoxFuture<'a, Result<SeedOutcome, ChaosError>> {
        Box::pin(async move {
            let (scratch, plan) = (scratch()?, SeedPlan { seed, features: self.features(seed) });
            let site = Site { dir: scratch.path().to_owned(), client_ports: None };
            let needs = plan.needs(self.request.first_port);
            let cluster = cluster::start(&self.request.binary, site, plan.nodes(), seed, needs).await?;
            let world = World::new(self.request.clone(), plan, cluster, scratch.path().to_owned(), say);
            let ended = tokio::select! {
                ended = Box::pin(world.run()) => ended,
                () = stop => Err(ChaosError::Interrupted),
            };
            world.cluster.stop(false).await;
            ended?;

            let (ledger, mut findings) = (world.ledger.take(), world.findings.take());
            findings.extend(rules::check(&ledger));
            let mut known = BTreeSet::new();
            findings.retain(|finding| known.insert((finding.check, finding.feature)));
            pairs::count(&mut self.pairs, &world.periods.take());
            let mut kept = None;
            if !findings.is_empty() {
                for (name, text) in [("history.txt", ledger.to_string()), ("steps.log", world.steps.take())] {
                    let path = scratch.path().join(name);
                    fs::write(&path, text).map_err(ChaosError::file(&path))?;
                }
                kept = Some(scratch.keep());
            }
            let (writes, audits) = (ledger.acknowledged(), ledger.audits.len());
            Ok(SeedOutcome { findings, writes, audits, actions: world.actions.take(), kept })
        })
    }
}

/// Returns the features that real processes can have, if the machine has their tools.
pub fn swarm_features() -> Vec<Feature> {
    let can_run =
        |feature: &Feature| plan::with_needs(*feature).into_iter().all(|need| plan::obstacle(need).is_none());
    Feature::ALL.iter().copied().filter(can_run).collect()
}

fn scratch() -> Result<tempfile::TempDir, ChaosError> {
    tempfile::Builder::new()
        .prefix("quorate-chaos-")
        .tempdir()
        .map_err(ChaosError::file(std::env::temp_dir()))
}
