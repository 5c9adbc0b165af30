//! Plan of a run: a scenario with the caller's settings. Everything that the scenario leaves open is drawn from the
//! seed, and settings that real processes cannot have are reported.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use scenario::{Fault, Kind, Scenario, Span};
use types::limits::VOTERS_MAX;

use crate::{
    ChaosError,
    checkers::Checkers,
    faults::{
        Palette,
        changes::SPARES,
        kind::{self, Support},
    },
    network::Effect,
    work::ClientSettings,
};

/// Longest time with faults.
pub const CHAOS_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// Time in which every node must serve requests after the last fault, unless the scenario says otherwise.
const PROGRESS_WITHIN: Duration = Duration::from_secs(20);
/// Shortest pause between two faults of a lane, in milliseconds. Without it, no election would ever end.
const GAP_MS_MIN: u64 = 400;

/// The system to test.
#[derive(Clone, Debug)]
pub enum Target {
    /// A cluster of this `quorate` binary, which the run starts.
    Quorate {
        /// The program.
        binary: PathBuf,
        /// The API that clients use.
        entrance: ClientApi,
    },
    /// A cluster of this `etcd` binary, which the run starts.
    StartEtcd {
        /// The program.
        binary: PathBuf,
    },
    /// A running etcd cluster.
    Etcd {
        /// Addresses of its members for clients.
        endpoints: Vec<SocketAddr>,
        /// IDs of its processes in the order of the endpoints, if faults may affect them.
        pids: Vec<u32>,
    },
}

/// The API of Quorate that clients use. Other systems have only one API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientApi {
    /// Quorate's own API, over HTTP.
    #[default]
    Http,
    /// The etcd API.
    Etcd,
}

/// Kind of the links between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Links {
    /// Relays on 127.0.0.1, which need no special permission.
    #[default]
    Proxy,
    /// The kernel's links between network namespaces, which only root can create.
    Namespaces,
}

/// The caller's request for a run.
#[derive(Clone, Debug)]
pub struct RunRequest {
    /// The scenario.
    pub scenario: Scenario,
    /// Number of nodes; `None` for the scenario's number.
    pub nodes: Option<usize>,
    /// Time with faults; `None` for the scenario's time.
    pub chaos: Option<Duration>,
    /// Seed of all random choices.
    pub seed: u64,
    /// Directory for the histories.
    pub history: Option<PathBuf>,
    /// Largest number of search steps for the order of a key's operations.
    pub budget: u64,
    /// The system to test.
    pub target: Target,
    /// Kind of the links between nodes.
    pub links: Links,
    /// The command that repeats the run, for the report.
    pub again: String,
}

/// A part of the scenario that is left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedPart {
    /// Name of the part.
    pub what: String,
    /// The reason.
    pub why: String,
    /// A similar fault that is used instead, if there is one.
    pub instead: Option<Fault>,
}

/// Parameters of a run, with all random choices made.
#[derive(Clone, Debug)]
pub struct RunPlan {
    /// Number of nodes that found the cluster.
    pub nodes: usize,
    /// Parameters of the faults, before it is known which ones the machine permits.
    pub palette: Palette,
    /// Kinds of operation, as far as this program has clients for them.
    pub kinds: Vec<Kind>,
    /// Whether the nodes have several lanes, and each history has its own keyspace.
    pub threads: bool,
    /// Number of clients with registers.
    pub clients: usize,
    /// Behaviour of the clients.
    pub settings: ClientSettings,
    /// Permanent disturbances of the links between nodes, until all faults are healed.
    pub network: Vec<Effect>,
    /// Time in which every node must serve requests after the last fault.
    pub progress_within: Duration,
    /// The selected checkers.
    pub checkers: Checkers,
    /// Parts of the scenario that are left out.
    pub skipped: Vec<SkippedPart>,
}

/// Kinds of operation that this program has clients for.
pub const KINDS: [Kind; 7] = [
    Kind::Registers,
    Kind::Transactions,
    Kind::Sessions,
    Kind::Locks,
    Kind::Counters,
    Kind::Watches,
    Kind::Streams,
];

/// Draws the parameters that the scenario leaves open.
///
/// # Errors
/// If the scenario names an unknown checker, or the run would take too long.
pub fn draw(request: &RunRequest) -> Result<RunPlan, ChaosError> {
    let scenario = &request.scenario;
    let mut dice = fastrand::Rng::with_seed(request.seed ^ 0x7363_656e_6172_696f);
    let one_of = |dice: &mut fastrand::Rng, list: &Option<Vec<u64>>, default: u64| match list.as_deref() {
        Some(list @ [_, ..]) => list[dice.usize(0..list.len())],
        _ => default,
    };
    let within = |dice: &mut fastrand::Rng, span: Option<Span>, from: u64, to: u64| {
        let Span { from, to } = span.unwrap_or(Span { from, to });
        dice.u64(from..=to.max(from))
    };
    let drawn_nodes = one_of(&mut dice, &scenario.cluster.nodes, 3) as usize;
    let nodes = match &request.target {
        Target::Etcd { endpoints, .. } => endpoints.len(),
        _ => request.nodes.unwrap_or(drawn_nodes),
    };
    let clients = within(&mut dice, scenario.workload.clients, 4, 8) as usize;
    let keys = within(&mut dice, scenario.workload.keys, 3, 6) as usize;
    let value_bytes = one_of(&mut dice, &scenario.workload.value_bytes, 200) as usize;
    let think = Duration::from_millis(within(&mut dice, scenario.workload.think_ms, 10, 30));
    let chaos_s = within(&mut dice, scenario.duration.chaos_s, 60, 60);
    let total = request.chaos.unwrap_or(Duration::from_secs(chaos_s));
    if total > CHAOS_MAX {
        return Err(ChaosError::usage(format!("a run has at most {} hours", CHAOS_MAX.as_secs() / 3600)));
    }
    let checkers = Checkers::named(&scenario.checkers.names);
    let checkers = checkers.map_err(|words| ChaosError::usage(format!("checkers.names: {words}")))?;
    let (faults, mut skipped) = faults_of(scenario, nodes);
    if let left_out @ [_, ..] = checkers.left_out().as_slice() {
        let what = format!("judges: {}", left_out.join(", "));
        let why = "the scenario names others under [checkers]".to_owned();
        skipped.push(SkippedPart { what, why, instead: None });
    }
    let faults = of_links(faults, request.links, &mut skipped);
    let faults = of_target(faults, &request.target, &mut skipped);
    let has_changes = faults.iter().any(|fault| kind::changes_nodes(*fault));
    let faults = kept(faults, |fault| kind::not_beside_changes(fault).filter(|_| has_changes), &mut skipped);
    let every = scenario.faults.every_ms.unwrap_or(Span { from: 800, to: 4_000 });
    let gap = |ms: u64| Duration::from_millis(ms.max(GAP_MS_MIN));
    let palette = Palette {
        faults,
        gap: (gap(every.from), gap(every.to.max(every.from + 1_000))),
        lasting: scenario.faults.lasting_ms.map(|lasting| (gap(lasting.from), gap(lasting.to))),
        together: scenario.faults.together.unwrap_or(1).clamp(1, 8) as usize,
        total,
        nodes: if has_changes { nodes + SPARES } else { nodes },
    };
    let asked = scenario.workload.kinds.clone().unwrap_or_else(|| KINDS.to_vec());
    let has = |kind: &Kind| match request.target {
        Target::Quorate { entrance: ClientApi::Http, .. } => KINDS.contains(kind),
        _ => matches!(kind, Kind::Registers | Kind::Transactions | Kind::Locks | Kind::Watches),
    };
    let (kinds, left): (Vec<Kind>, Vec<Kind>) = asked.iter().partition(|kind| has(kind));
    for kind in left {
        let why = match KINDS.contains(&kind) {
            true if kind == Kind::Counters => "etcd's API has no idempotency keys: nothing may be sent again",
            true if kind == Kind::Streams => "etcd's API has no streams",
            true => "etcd's API has no sessions that are carried from member to member",
            false => "only the simulator has clients of this kind",
        };
        let what = format!("workload: {}", format!("{kind:?}").to_lowercase());
        skipped.push(SkippedPart { what, why: why.to_owned(), instead: None });
    }
    // Without a kind of operation there would be nothing to check.
    let kinds = if kinds.is_empty() { vec![Kind::Registers] } else { kinds };
    let has_keyspaces =
        matches!(request.target, Target::Quorate { entrance: ClientApi::Http, .. }) && kinds.len() > 1;
    if scenario.cluster.threads && !has_keyspaces {
        let why = "lanes need several keyspaces, so several kinds of clients of the HTTP API".to_owned();
        skipped.push(SkippedPart { what: "cluster: threads".to_owned(), why, instead: None });
    }
    skipped.extend(not_of_links(scenario, request.links));
    let ms = |us: u64| Duration::from_micros(us);
    let delay = ms(one_of(&mut dice, &scenario.network.latency_us, 0));
    let jitter = ms(one_of(&mut dice, &scenario.network.jitter_us, 0));
    let bytes_per_s = one_of(&mut dice, &scenario.network.bytes_per_s, 0);
    let mut network = Vec::new();
    if !(delay + jitter).is_zero() {
        network.push(Effect::Late { delay, jitter });
    }
    if bytes_per_s > 0 {
        network.push(Effect::Narrow { bytes_per_s });
    }
    if let (Links::Namespaces, Some(span)) = (request.links, scenario.network.loss_per_mille) {
        let per_mille = within(&mut dice, Some(span), 0, 0) as u16;
        if per_mille > 0 {
            network.push(Effect::Lossy { per_mille });
        }
    }
    Ok(RunPlan {
        nodes,
        palette,
        kinds,
        threads: scenario.cluster.threads && has_keyspaces,
        clients,
        settings: ClientSettings {
            keys,
            value_bytes,
            think,
            hot_key_per_mille: scenario.workload.hot_key_per_mille.unwrap_or(0) as u16,
        },
        network,
        progress_within: scenario.duration.progress_within_s.map_or(PROGRESS_WITHIN, Duration::from_secs),
        checkers,
        skipped,
    })
}

fn faults_of(scenario: &Scenario, nodes: usize) -> (Vec<Fault>, Vec<SkippedPart>) {
    let (mut faults, mut skipped) = (Vec::new(), Vec::new());
    for named in scenario.faults.kinds.clone().unwrap_or_else(kind::by_default) {
        let mut skip = |why: &str, instead| {
            skipped.push(SkippedPart { what: named.name().to_owned(), why: why.to_owned(), instead });
        };
        let fault = match kind::support(named) {
            Support::Direct => named,
            Support::Nearest(fault, why) => {
                skip(why, Some(fault));
                fault
            }
            Support::Never(why) => {
                skip(why, None);
                continue;
            }
        };
        if nodes < kind::nodes_min(fault) {
            skip(&format!("it needs at least {} nodes", kind::nodes_min(fault)), None);
        } else if kind::changes_nodes(fault) && nodes > VOTERS_MAX {
            skip(&format!("it needs at most {VOTERS_MAX} nodes"), None);
        } else if !faults.contains(&fault) {
            faults.push(fault);
        }
    }
    (faults, skipped)
}

/// Returns the faults that links of this kind can have, and records the others.
fn of_links(faults: Vec<Fault>, links: Links, skipped: &mut Vec<SkippedPart>) -> Vec<Fault> {
    let why_not = |fault: Fault| match links {
        Links::Proxy => kind::not_by_relays(fault),
        Links::Namespaces => kind::not_by_namespaces(fault),
    };
    kept(faults, why_not, skipped)
}

fn kept(
    faults: Vec<Fault>,
    why_not: impl Fn(Fault) -> Option<&'static str>,
    skipped: &mut Vec<SkippedPart>,
) -> Vec<Fault> {
    let mut kept = Vec::new();
    for fault in faults {
        match why_not(fault) {
            None => kept.push(fault),
            Some(why) => {
                skipped.push(SkippedPart {
                    what: fault.name().to_owned(),
                    why: why.to_owned(),
                    instead: None,
                });
            }
        }
    }
    kept
}

/// Returns the faults that this system can have, and records the others.
fn of_target(faults: Vec<Fault>, target: &Target, skipped: &mut Vec<SkippedPart>) -> Vec<Fault> {
    let why_not = |fault: Fault| match target {
        Target::Quorate { .. } => None,
        _ if kind::changes_nodes(fault) => Some("this command changes only the nodes of Quorate"),
        Target::StartEtcd { .. } if fault == Fault::Corruption => {
            Some("its peers use no TLS here, so they could not detect it")
        }
        Target::StartEtcd { .. } if fault == Fault::DiskFull => Some("etcd exits when its disk is full"),
        Target::StartEtcd { .. } => None,
        Target::Etcd { .. } if matches!(fault, Fault::ClientCut | Fault::LostAnswers) => None,
        Target::Etcd { pids, .. } if fault == Fault::Pause => {
            pids.is_empty().then_some("the processes are not known (use --etcd-pids)")
        }
        Target::Etcd { .. } if kind::needs_processes(fault) => Some(
            "this command did not start the cluster, so it can only pause the processes (use --start-etcd)",
        ),
        Target::Etcd { .. } => {
            Some("this command did not start the cluster, so it cannot disturb the links between peers")
        }
    };
    kept(faults, why_not, skipped)
}

/// Returns the permanent network disturbance of the scenario that links of this kind cannot have.
fn not_of_links(scenario: &Scenario, links: Links) -> Option<SkippedPart> {
    let network = &scenario.network;
    let wants = |span: Option<Span>| span.is_some_and(|span| span.to > 0);
    let lossy = (links == Links::Proxy && wants(network.loss_per_mille))
        || wants(network.duplicate_per_mille)
        || wants(network.reorder_per_mille)
        || wants(network.corrupt_per_mille);
    lossy.then(|| SkippedPart {
        what: "network: loss, duplicates, reordering, corruption of messages".to_owned(),
        why: "TCP repairs them before a node sees them; the simulator injects them into messages".to_owned(),
        instead: None,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn request(scenario: Scenario, nodes: Option<usize>) -> RunRequest {
        RunRequest {
            scenario,
            nodes,
            chaos: None,
            seed: 7,
            history: None,
            budget: 1,
            target: Target::Quorate { binary: PathBuf::new(), entrance: ClientApi::Http },
            links: Links::Proxy,
            again: String::new(),
        }
    }

    #[test]
    fn every_scenario_of_the_simulator_can_be_run_or_says_what_is_skipped() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sim/scenarios");
        for part in ["fast", "slow"] {
            for scenario in scenario::load_folder(&folder.join(part)).expect("they can be read") {
                let name = scenario.name.clone();
                let asked = scenario.faults.kinds.clone().unwrap_or_default().len();
                let drawn =
                    draw(&request(scenario, Some(5))).unwrap_or_else(|error| panic!("{name}: {error}"));
                let done = drawn.palette.faults.len() + drawn.skipped.len();
                assert!(done >= asked.min(1), "{name}: its faults are neither done nor named");
                assert!(!drawn.kinds.is_empty(), "{name}: nothing would be checked");
            }
        }
    }

    #[test]
    fn faults_for_five_nodes_are_skipped_with_three_and_each_kind_of_link_skips_its_own() {
        let scenario = |faults: &str| {
            let text = format!("about = \"a test\"\n[faults]\nkinds = [{faults}]\n");
            scenario::parse("test", &text).expect("it is one")
        };
        let drawn = draw(&request(scenario("\"bridge\", \"kill\""), Some(3))).expect("drawn");
        assert_eq!(drawn.palette.faults, [Fault::Kill]);
        assert_eq!(drawn.skipped[0].what, "bridge");
        let both = scenario("\"half_open\", \"loss\", \"split\"");
        let by_relays = draw(&request(both.clone(), None)).expect("drawn");
        let by_kernel = draw(&RunRequest { links: Links::Namespaces, ..request(both, None) }).expect("drawn");
        assert_eq!(by_relays.palette.faults, [Fault::HalfOpen, Fault::Split]);
        assert_eq!(by_kernel.palette.faults, [Fault::Loss, Fault::Split]);
        assert!(by_relays.skipped[0].what == "loss" && by_kernel.skipped[0].what == "half_open");
    }

    #[test]
    fn through_the_etcd_door_all_faults_are_done_and_work_that_its_clients_have_no_words_for_is_named() {
        let all = || scenario::parse("test", "about = \"a test\"\n").expect("it is one");
        let target = Target::Quorate { binary: PathBuf::new(), entrance: ClientApi::Etcd };
        let http = draw(&request(all(), Some(5))).expect("drawn");
        let etcd = draw(&RunRequest { target, ..request(all(), Some(5)) }).expect("drawn");
        assert_eq!(etcd.palette.faults, http.palette.faults);
        assert_eq!(etcd.kinds, [Kind::Registers, Kind::Transactions, Kind::Locks, Kind::Watches]);
        let named = |what: &str| etcd.skipped.iter().any(|skipped| skipped.what == what);
        assert!(named("workload: sessions") && named("workload: counters"), "{:?}", etcd.skipped);
    }

    #[test]
    fn threads_are_skipped_if_all_clients_share_one_keyspace() {
        for (kinds, entrance, has_threads) in [
            (r#""registers", "locks""#, ClientApi::Http, true),
            (r#""registers", "locks""#, ClientApi::Etcd, false),
            (r#""registers""#, ClientApi::Http, false),
        ] {
            let text = format!("about = 'a test'\ncluster.threads = true\nworkload.kinds = [{kinds}]\n");
            let target = Target::Quorate { binary: PathBuf::new(), entrance };
            let request =
                RunRequest { target, ..request(scenario::parse("test", &text).expect("a scenario"), None) };
            let drawn = draw(&request).expect("drawn");
            assert_eq!(drawn.threads, has_threads);
            assert_eq!(drawn.skipped.iter().any(|skipped| skipped.what == "cluster: threads"), !has_threads);
        }
    }

    #[test]
    fn nodes_change_only_if_the_scenario_says_so_and_the_cluster_allows_it() {
        let parse = |faults: &str| {
            scenario::parse("test", &format!("about = 'a test'\n{faults}")).expect("it is one")
        };
        let usual = draw(&request(parse(""), Some(3))).expect("drawn").palette;
        assert!(!usual.has_changes() && usual.nodes == 3);
        let changing = || parse("faults.kinds = ['add_node', 'kill', 'disk_full']");
        let palette = draw(&request(changing(), Some(3))).expect("drawn").palette;
        assert_eq!((palette.faults, palette.nodes), (vec![Fault::AddNode, Fault::Kill], 3 + SPARES));
        let target = Target::StartEtcd { binary: PathBuf::new() };
        let etcd = RunRequest { target, ..request(changing(), Some(3)) };
        for impossible in [request(changing(), Some(2)), request(changing(), Some(VOTERS_MAX + 1)), etcd] {
            let drawn = draw(&impossible).expect("drawn");
            assert!(!drawn.palette.has_changes() && drawn.skipped.iter().any(|part| part.what == "add_node"));
        }
    }

    #[test]
    fn a_cluster_that_was_not_started_here_is_never_killed() {
        let all = kind::injectable();
        let endpoints = vec!["127.0.0.1:1".parse().expect("an address")];
        for pids in [Vec::new(), vec![1]] {
            let target = Target::Etcd { endpoints: endpoints.clone(), pids: pids.clone() };
            let kept = of_target(all.clone(), &target, &mut Vec::new());
            assert!(
                kept.iter().all(|fault| *fault == Fault::Pause || !kind::needs_processes(*fault)),
                "{kept:?}"
            );
            assert_eq!(kept.contains(&Fault::Pause), !pids.is_empty());
        }
    }
}
