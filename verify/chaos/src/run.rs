//! One run: start the cluster, run clients and inject faults, heal, check progress, read everything once more,
//! check the histories. The scenario bounds its time, and the limits of its histories bound memory and disk space.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use scenario::Fault;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};

use crate::{
    ChaosError,
    checkers::{CHANGES, CONVERGENCE, PROCESSES, PROGRESS},
    client_pool::{self, ClientContext, ClientPool, KEYSPACE},
    clock::Clock,
    cluster::{self, Cluster, ClusterNeeds, Doors},
    door::{Door, Etcd, Http, Quorate},
    faults::{self, CHANGE_WITHIN, FaultRecord, Injector, PlannedFault, kind},
    finale,
    measure::{Measure, SecondStats},
    network::{Effect, Place},
    observer::{LinkMark, Observer, Sample, StatusClient, is_ready},
    plan::{self, ClientApi, Links, RunPlan, RunRequest, SkippedPart, Target},
    record::Counts,
    threads,
    verdict::{self, Validity, Verdict},
    work::ClientSettings,
};

/// Longest time in which a cluster must start, before the first fault.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// The results of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The worst verdict.
    pub word: Validity,
    /// All verdicts.
    pub verdicts: Vec<Verdict>,
    /// Name of the scenario.
    pub scenario: String,
    /// Description of the scenario.
    pub about: String,
    /// Name of the tested system.
    pub system: String,
    /// Number of nodes that founded the cluster.
    pub nodes: usize,
    /// Kind of the links between nodes; `None` if this program did not create them.
    pub links: Option<Links>,
    /// The seed of all random choices.
    pub seed: u64,
    /// The command that repeats the run.
    pub again: String,
    /// The planned faults.
    pub planned: Vec<PlannedFault>,
    /// The faults that happened.
    pub happened: Vec<FaultRecord>,
    /// Parts of the scenario that were left out.
    pub skipped: Vec<SkippedPart>,
    /// Number of clients of each history.
    pub clients: BTreeMap<String, usize>,
    /// Number of operations in each history.
    pub counts: BTreeMap<String, Counts>,
    /// Throughput and latency in each second.
    pub seconds: Vec<SecondStats>,
    /// Observed states of each machine.
    pub samples: Vec<Vec<Sample>>,
    /// Changes of the links.
    pub marks: Vec<LinkMark>,
    /// Time at which the last fault ended, in milliseconds.
    pub healed_ms: u64,
    /// Time at which the last read ended, in milliseconds.
    pub ended_ms: u64,
    /// Number of starts of each node.
    pub starts: Vec<u32>,
    /// Whether the user ended the run early.
    pub interrupted: bool,
    /// Directory of the histories, if they were kept.
    pub kept: Option<PathBuf>,
    /// Behaviour of the clients.
    pub settings: ClientSettings,
}

/// Channel for progress messages, one line each.
pub type ProgressSender = mpsc::UnboundedSender<String>;

/// Runs a scenario against real processes. `stop` counts the user's interrupts: the first ends the faults early,
/// the second ends the run at once.
///
/// # Errors
/// If the run was impossible. Then nothing is left of it.
pub async fn run(
    request: RunRequest,
    say: ProgressSender,
    stop: watch::Receiver<u32>,
) -> Result<Outcome, ChaosError> {
    let scratch = tempfile::Builder::new()
        .prefix("quorate-chaos-")
        .tempdir()
        .map_err(ChaosError::file(std::env::temp_dir()))?;
    let started = OnceLock::new();
    let mut at_once = stop.clone();
    let outcome = tokio::select! {
        outcome = supervised(request, say, stop, scratch.path(), &started) => outcome,
        _ = at_once.wait_for(|times| *times >= 2) => Err(ChaosError::Interrupted),
    };
    if let Some(cluster) = started.into_inner() {
        cluster.stop(false).await;
        cluster.network.remove();
    }
    if let Ok(Outcome { kept: Some(kept), .. }) = &outcome
        && kept == scratch.path()
    {
        // The directory is kept for an investigation: it contains histories, logs and data.
        let _ = scratch.keep();
    }
    outcome
}

async fn supervised(
    request: RunRequest,
    say: ProgressSender,
    mut stop: watch::Receiver<u32>,
    scratch: &Path,
    started: &OnceLock<Arc<Cluster>>,
) -> Result<Outcome, ChaosError> {
    let mut drawn = plan::draw(&request)?;
    let histories_dir = match &request.history {
        Some(dir) => dir.clone(),
        None => scratch.join("histories"),
    };
    std::fs::create_dir_all(&histories_dir).map_err(ChaosError::file(&histories_dir))?;

    let wants = |fault: fn(Fault) -> bool| drawn.palette.faults.iter().any(|kind| fault(*kind));
    let wanted = ClusterNeeds {
        clocks: wants(kind::needs_clocks),
        disks: wants(|fault| fault == Fault::DiskFull),
        links: request.links,
        entrance: ClientApi::Http,
        threads: drawn.threads,
        spares: drawn.palette.nodes - drawn.nodes,
    };
    let dir = scratch.to_owned();
    // The prefix is unique to this run, so its keys do not affect others.
    let mut etcd = Etcd::new(&format!("quorate-chaos-{:016x}/", fastrand::u64(..)));
    let cluster = match &request.target {
        Target::Quorate { binary, entrance } => {
            cluster::start(
                binary,
                dir,
                drawn.nodes,
                request.seed,
                ClusterNeeds { entrance: *entrance, ..wanted },
            )
            .await?
        }
        Target::StartEtcd { binary } => {
            cluster::start_etcd(binary, dir, drawn.nodes, request.seed, wanted).await?
        }
        Target::Etcd { endpoints, pids } => cluster::join_etcd(endpoints, pids).await?,
    };
    let cluster = Arc::new(cluster);
    let cluster = Arc::clone(started.get_or_init(|| cluster));
    let is_quorate = matches!(request.target, Target::Quorate { .. });
    let by_http = matches!(request.target, Target::Quorate { entrance: ClientApi::Http, .. });
    let looking =
        if is_quorate { StatusClient::Quorate(Http::default()) } else { StatusClient::Etcd(etcd.clone()) };
    let ready = |address: SocketAddr| {
        let looking = looking.clone();
        async move { is_ready(&looking, address).await }
    };
    tokio::select! {
        ready = cluster.wait_ready(READY_WITHIN, ready) => ready?,
        _ = stop.wait_for(|times| *times >= 1) => return Err(ChaosError::Interrupted),
    }
    let system = match (is_quorate, by_http) {
        (true, true) => format!("quorate {}", env!("CARGO_PKG_VERSION")),
        (true, false) => format!("quorate {} through its etcd API", env!("CARGO_PKG_VERSION")),
        (false, _) => {
            let said = etcd.status(cluster.direct[0]).await;
            format!("etcd {}", said.map(|said| said.version).unwrap_or_default())
        }
    };
    if !by_http {
        // No link is disturbed yet.
        etcd.begins_now(cluster.doors[0]).await;
    }
    without_what_is_not_there(&mut drawn, &cluster);
    let planned = faults::draw(&drawn.palette, request.seed);
    let _ = say.send(format!("{system}: {} nodes serve; {} faults are planned", drawn.nodes, planned.len()));

    let clock = Clock::start();
    let measure = Arc::new(Measure::new(clock));
    let (faults_over, faults_are_over) = watch::channel(false);
    let (all_done, all_is_done) = watch::channel(false);
    let observer = Arc::new(Observer::new(looking.clone(), Arc::clone(&cluster), clock));
    let (fault_said, mut fault_says) = mpsc::unbounded_channel();
    let injector = Injector::new(
        Arc::clone(&cluster),
        Arc::clone(&observer),
        clock,
        faults_are_over.clone(),
        fault_said,
    );

    let mut beside = JoinSet::new();
    beside.spawn(Arc::clone(&observer).run(all_is_done.clone()));
    beside.spawn(injector.clone().watch_over_processes(all_is_done.clone()));
    let mut counting = JoinSet::new();
    if drawn.threads {
        counting.spawn(threads::count_entries(Arc::clone(&cluster), all_is_done.clone()));
    }
    let line = say.clone();
    beside.spawn(async move {
        while let Some(words) = fault_says.recv().await {
            let _ = line.send(format!("{:7.1} s  {words}", clock.elapsed().as_secs_f64()));
        }
    });

    let context = ClientContext {
        door: match by_http {
            true => Door::Quorate(Quorate::new(KEYSPACE)),
            false => Door::Etcd(etcd.clone()),
        },
        doors: Doors::new(cluster.doors.clone(), cluster.nodes.clone()),
        settings: drawn.settings.clone(),
        dir: histories_dir,
        clock,
        measure: Arc::clone(&measure),
        keeps_hlc: !drawn.palette.faults.iter().any(|fault| kind::sets_clocks_far(*fault)),
        threads: drawn.threads,
    };
    let mut pool = ClientPool::new(context, request.seed);
    pool.begin(&drawn.kinds, drawn.clients)?;

    let all_ways = faults::pairs(cluster.size()).flat_map(|(a, b)| {
        let ways = drawn.network.iter().map(move |effect| (Place::Node(a), Place::Node(b), *effect));
        ways.collect::<Vec<_>>()
    });
    let always = cluster.network.apply(all_ways.collect()).await;
    let of_lane =
        |lane: usize| planned.iter().filter(|planned| planned.lane == lane).cloned().collect::<Vec<_>>();
    let (mut lanes, mut changing) = (JoinSet::new(), JoinSet::new());
    for lane in 0..drawn.palette.together {
        lanes.spawn(injector.clone().run(of_lane(lane)));
    }
    changing.spawn(injector.clone().run(of_lane(drawn.palette.lane_of_changes())));
    let interrupted = timeout(drawn.palette.total, stop.wait_for(|times| *times >= 1)).await.is_ok();
    let _ = faults_over.send(true);
    while lanes.join_next().await.is_some() {}
    cluster.network.lift(always).await;
    injector.heal().await;
    if timeout(CHANGE_WITHIN, changing.join_next()).await.is_err() {
        let _ = say.send(format!("a change of the nodes did not end within {CHANGE_WITHIN:?}"));
        changing.shutdown().await;
    }
    let healed_ms = clock.ms();
    let within = drawn.progress_within;
    let _ = say.send(format!(
        "{:7.1} s  all faults are healed; progress is required within {within:?}",
        secs(healed_ms)
    ));

    let mut verdicts = Vec::new();
    let findings = pool.progress(within).await?;
    let asks = "after the last fault, a write and a read succeed through every node within the time limit";
    let checkers = drawn.checkers;
    if checkers.has(PROGRESS) {
        verdicts.push(Verdict::of_findings(PROGRESS, asks, &findings));
    }
    if checkers.has(CHANGES) && drawn.palette.has_changes() {
        verdicts.push(injector.operator().verdict());
    }

    pool.end().await;
    pool.read_all().await?;
    let converged = match is_quorate {
        _ if !checkers.has(CONVERGENCE) => Ok(Duration::ZERO),
        true => {
            let nodes = cluster.present().into_iter().map(|node| (node, cluster.direct[node])).collect();
            finale::converge(&Http::default(), &nodes, &client_pool::keyspaces(drawn.threads), within).await
        }
        false => {
            let keys = pool.register_keys();
            finale::converge_etcd(&etcd, &cluster.direct, &keys, within).await
        }
    };
    let findings: Vec<String> = converged.err().into_iter().collect();
    let asks = match is_quorate {
        true => "all replicas reach the same state, and the data on each disk matches its state hash",
        false => "all nodes reach the same values, as local reads show",
    };
    if checkers.has(CONVERGENCE) {
        verdicts.push(Verdict::of_findings(CONVERGENCE, asks, &findings));
    }
    let ended_ms = clock.ms();
    if matches!(request.target, Target::Etcd { .. }) && !etcd.clear(cluster.direct[0]).await {
        let _ = say.send("the written keys could not be removed: they begin with quorate-chaos-".to_owned());
    }

    // The nodes stop before the checkers run, since those need the processors.
    let _ = all_done.send(true);
    let on_helpers = counting.join_all().await.pop();
    if let Some(entries) = on_helpers {
        let _ = say
            .send(format!("{:7.1} s  helper threads applied at least {entries} entries", secs(clock.ms())));
    }
    let mut starts = Vec::new();
    for node in &cluster.nodes {
        starts.push(node.starts().await);
    }
    let late = cluster.stop(true).await;
    let mut problems = injector.problems();
    problems.extend(late.iter().map(|node| format!("node {node} did not stop within 60 s of SIGTERM")));
    let asks = "no node exits by itself, and all nodes start and stop on request";
    if cluster.nodes.is_empty() {
        let (what, why) = (format!("judge: {PROCESSES}"), "the processes are not known".to_owned());
        drawn.skipped.push(SkippedPart { what, why, instead: None });
    } else if checkers.has(PROCESSES) {
        verdicts.push(Verdict::of_findings(PROCESSES, asks, &problems));
    }
    beside.shutdown().await;

    let counts = pool.counts();
    let operations: u64 = counts.values().map(|counts| counts.invoked).sum();
    let _ = say.send(format!("{:7.1} s  {operations} operations are checked", secs(clock.ms())));
    for case in pool.cases()? {
        let (checkers, budget) = (checkers.clone(), request.budget);
        let checked =
            tokio::task::spawn_blocking(move || verdict::check_case(&case, &checkers, budget)).await;
        verdicts.extend(checked.map_err(|error| ChaosError::start(format!("a checker failed: {error}")))?);
    }

    if verdicts.is_empty() {
        verdicts.push(Verdict::of_nobody());
    }
    verdicts.extend(on_helpers.map(threads::verdict));
    let word = verdict::overall(&verdicts);
    let happened = injector.happened();
    let kept = match (&request.history, word) {
        (Some(dir), _) => Some(dir.clone()),
        (None, Validity::Valid) => None,
        (None, _) => Some(scratch.to_owned()),
    };
    Ok(Outcome {
        word,
        verdicts,
        scenario: request.scenario.name,
        about: request.scenario.about,
        system,
        nodes: drawn.nodes,
        links: (!matches!(request.target, Target::Etcd { .. })).then_some(request.links),
        seed: request.seed,
        again: request.again,
        planned,
        happened,
        skipped: drawn.skipped,
        clients: pool.clients(),
        counts,
        seconds: measure.seconds(),
        samples: observer.samples(),
        marks: observer.marks(),
        healed_ms,
        ended_ms,
        starts,
        interrupted,
        kept,
        settings: drawn.settings,
    })
}

fn secs(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

/// Leaves out the faults that the machine does not permit, and records them.
fn without_what_is_not_there(drawn: &mut RunPlan, cluster: &Cluster) {
    let namespaces = cluster.network.namespaces();
    let no_delay = namespaces.and_then(|namespaces| namespaces.cannot_delay()).map(str::to_owned);
    let no_rate = namespaces.and_then(|namespaces| namespaces.cannot_narrow()).map(str::to_owned);
    let why_not = |fault: Fault| match (&cluster.clocks, &cluster.disks) {
        (Err(why), _) if kind::needs_clocks(fault) => Some(why.clone()),
        (_, Err(why)) if fault == Fault::DiskFull => Some(why.clone()),
        _ if kind::is_late(fault) => no_delay.clone(),
        _ if fault == Fault::Throttle => no_rate.clone(),
        _ => None,
    };
    let (kept, left): (Vec<Fault>, Vec<Fault>) =
        drawn.palette.faults.iter().partition(|fault| why_not(**fault).is_none());
    drawn.palette.faults = kept;
    for fault in left {
        let why = why_not(fault).unwrap_or_default();
        drawn.skipped.push(SkippedPart { what: fault.name().to_owned(), why, instead: None });
    }
    let not_always = |effect: &Effect| match effect {
        Effect::Late { .. } => no_delay.clone(),
        Effect::Narrow { .. } => no_rate.clone(),
        _ => None,
    };
    for why in drawn.network.iter().filter_map(not_always) {
        drawn.skipped.push(SkippedPart { what: "network: latency and rate".to_owned(), why, instead: None });
    }
    drawn.network.retain(|effect| not_always(effect).is_none());
}
