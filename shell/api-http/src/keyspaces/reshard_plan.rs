//! The preview and the start of a reshard. Both ask all nodes, so a reshard that cannot finish never copies.

use access::{Action, Need};
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Uri},
};
use backup_service::ServerCalls;
use backups::capacity::Capacity;
use gateway::{NodeHandle, Scope};
use node::catalog::{
    DataKind, ReshardFacts, ReshardOp, ReshardProgress, ReshardSettings,
    reshard::{STANDBY_NEXT_STEP, already_running, check_movable, check_totals},
};
use quorate_api::{
    health::HealthState,
    reshard::{DroppedKind, ReplicaSize, ReshardJob, ReshardPlan, ReshardRequest},
};
use survey::words::{self, counted};
use tokio::time::Instant;
use types::{
    Contract, ErrorCode, Feature, Problem,
    contract::KeyHash,
    limits::{LEASES_MAX, SHARDS_MAX},
    versions,
};

use super::{
    CONTRACT_BYTES_MAX,
    reshard::{ask, refused},
    reshard_report,
};
use crate::{HttpProblem, RequestState, body, health, params, path};

/// A valid request, with the keyspace's contracts before and after it.
struct Wanted {
    node: NodeHandle,
    name: String,
    request: ReshardRequest,
    old: Contract,
    new: Contract,
    facts: ReshardFacts,
    is_being_restored: bool,
}

/// A sentence about an obstacle, and the next step that removes it.
type Obstacle = (String, &'static str);

const FREE_SPACE: &str = "free space on that node's disk, or enlarge it";
const START_NODES: &str = "repair the nodes that `quorate status` names";

/// The obstacles of a reshard.
struct Obstacles {
    /// The refusal at a limit of the cluster, which has a next step of its own.
    limit: Option<Problem>,
    /// Those that `force` does not override, since the reshard would only wait or fail.
    certain: Vec<Obstacle>,
    doubtful: Vec<Obstacle>,
    /// That which only `without_standby` overrides.
    standby: Option<String>,
    /// The limit of idempotency keys. Only the copy shows how many different keys the old shards have.
    records_max: Option<u64>,
}

impl Wanted {
    async fn read(
        state: &RequestState,
        uri: &Uri,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Wanted, HttpProblem> {
        let (node, name, time_limit) = (state.node()?, path::keyspace(uri)?, params::time_limit(headers)?);
        params::Query::of(uri)?.end("none")?;
        let facts = ask(state, uri, headers, ReshardOp::Show).await?.into_reshard()?;
        let bytes =
            body::read(state, headers, body, Instant::now() + time_limit, CONTRACT_BYTES_MAX).await?.bytes;
        let invalid = |message: String| HttpProblem::invalid(message, "see GET /v1/openapi.json");
        let request: ReshardRequest = serde_json::from_slice(&bytes)
            .map_err(|error| invalid(format!("the body is invalid: {error}")))?;
        if !(1..=SHARDS_MAX).contains(&request.shards) {
            return Err(invalid(format!("shards is {}, and must be from 1 to {SHARDS_MAX}", request.shards)));
        }
        let known = |name: &str| KeyHash::ALL.iter().copied().find(|hash| hash.name() == name);
        let unknown = || invalid("hash is neither \"slots\" nor \"xxh3\"".to_owned());
        let hash = request.hash.as_deref().map(|name| known(name).ok_or_else(unknown)).transpose()?;
        let (info, _) = node.keyspace(Scope::new(name.clone(), time_limit)).await?;
        let old = info.contract;
        check_movable(&name, &old)?;
        versions::require("a reshard", Feature::ReshardJobs.since(), node.cluster_version())?;
        let new = backups::plan::with_shards(old, request.shards, hash);
        let calls = ServerCalls::new(node.clone());
        let target = calls.target(name.clone(), String::new(), Instant::now() + time_limit);
        let is_being_restored = target.is_unfinished(&info).await?;
        Ok(Wanted { node, name, request, old, new, facts, is_being_restored })
    }

    async fn plan(&self) -> Result<(ReshardPlan, Obstacles), Problem> {
        let Wanted { node, name, request, new, facts, .. } = self;
        let (mut states, silent) = node.peer_reshard_states(name).await?;
        let own = node.reshard_state(name, facts).await?;
        states.insert(own.node, own);
        let capacity = Capacity { states, silent: silent.iter().map(|node| node.0).collect() };
        let status = node.under(vec![Need::Admin(name.clone().into())]).status().await?;
        let (keeps, (mut least, mut most)) = (|kind| !request.drop.contains(&kind), capacity.size());
        if !keeps(DroppedKind::IdempotencyKeys) {
            (least.records, most.records) = (0, 0);
        }
        let (shards, spare_bytes) = (capacity.shards(), capacity.spare_bytes(*new));

        let keyspaces =
            health::in_body(&status.shards, &status.conditions, &[]).into_iter().flat_map(|it| it.keyspaces);
        let problems = keyspaces.filter(|it| it.name == *name).flat_map(|it| it.problems);
        let outages = problems.filter(|it| it.state == HealthState::Outage && !it.nodes.is_empty());
        let (mut certain, mut doubtful) =
            (Vec::from_iter(outages.map(|it| (it.message, START_NODES))), broken_clients(&capacity, *new));
        if self.is_being_restored {
            let sentence =
                format!("a restore of keyspace {name} is unfinished, and could not continue in new shards");
            doubtful.push((sentence, "wait for its end, or repeat `quorate restore` if it no longer runs"));
        }
        let leases: u64 = shards.iter().map(|it| it.leases).sum();
        if keeps(DroppedKind::Leases) && leases > LEASES_MAX * u64::from(new.shards) {
            let sentence =
                format!("the keyspace has {leases} leases, and a shard holds at most {LEASES_MAX}");
            certain.push((sentence, "use more shards, or pass --drop leases"));
        }
        certain.extend(unmovable(&shards, request));
        let of_space = if spare_bytes == Some(0) { &mut certain } else { &mut doubtful };
        of_space.extend(capacity.lack_of_space(least, *new).map(|it| (it, FREE_SPACE)));
        // Old shards may have copies of the same keys, so only the fullest shard gives a lower bound.
        let chosen = shards.iter().map(|it| it.chosen_idempotency_keys).max().unwrap_or(0);
        let excess = capacity.excess_of_records(chosen).filter(|_| keeps(DroppedKind::IdempotencyKeys));
        doubtful.extend(excess.map(|it| (it, "raise that limit, or pass --drop idempotency-keys")));
        let appends =
            capacity.refused_appends(least, *new).filter(|_| shards.iter().any(|it| it.streams > 0));
        doubtful.extend(appends.map(|it| (it, FREE_SPACE)));
        let has_degraded = status.groups.iter().any(|it| it.keyspace == *name && it.provisional.is_some());
        if has_degraded && !silent.is_empty() {
            let nodes = words::nodes(&silent);
            let sentence =
                format!("the silent {nodes} may have provisional writes, which a reshard would lose");
            doubtful.push((sentence, START_NODES));
        }
        let standby = facts.standby_obstacle.as_ref().filter(|_| !request.without_standby);
        let standby = standby.map(|obstacle| {
            format!("the standby side cannot store the new shards of keyspace {name}: {obstacle}")
        });
        let limit = check_totals(name, new.shards, facts.totals).err();
        let advised = limit.iter().map(|it| format!("{}; {}", it.message, it.next_step));
        let advised =
            advised.chain(standby.iter().map(|obstacle| format!("{obstacle}; {STANDBY_NEXT_STEP}")));

        let plan = ReshardPlan {
            keyspace: name.clone(),
            shards: new.shards,
            hash: new.hash.name().to_owned(),
            keys: most.keys,
            bytes: most.bytes,
            idempotency_keys: most.records,
            disk_bytes: capacity.disk_bytes(most, *new),
            spare_bytes,
            estimated_seconds: most.copy_time(*new).as_secs(),
            effects: [losses(&shards, request), effects(*new)].concat(),
            obstacles: certain.iter().chain(&doubtful).map(|it| it.0.clone()).chain(advised).collect(),
            silent_nodes: capacity.silent.clone(),
        };
        let records_max =
            capacity.records_max().filter(|_| keeps(DroppedKind::IdempotencyKeys) && !request.force);
        Ok((plan, Obstacles { limit, certain, doubtful, standby, records_max }))
    }

    /// Refuses a reshard that cannot finish, or would break clients. Returns the settings of its job.
    async fn check(&self) -> Result<ReshardSettings, Problem> {
        let Wanted { name, old, new, .. } = self;
        if let Some((successor, true)) = &self.facts.successor {
            return Err(running("restore", name, successor.contract.shards));
        } else if new == old || new.shards == 1 && old.shards == 1 {
            let message = format!("keyspace {name} already has {}", counted(old.shards.into(), "shard"));
            return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, "name other shards"));
        }
        let Obstacles { limit, certain, doubtful, standby, records_max } = self.plan().await?.1;
        let (code, obstacles) = if let Some(problem) = limit {
            return Err(Problem { message: format!("nothing was changed: {}", problem.message), ..problem });
        } else if !certain.is_empty() {
            (ErrorCode::Conflict, [certain, doubtful].concat())
        } else if !doubtful.is_empty() && !self.request.force {
            let problem = refusal(ErrorCode::Conflict, doubtful);
            return Err(Problem {
                next_step: format!("{}; or accept the risk with --force", problem.next_step),
                ..problem
            });
        } else if let Some(obstacle) = standby {
            (ErrorCode::Unavailable, vec![(obstacle, STANDBY_NEXT_STEP)])
        } else {
            return Ok(self.settings(records_max));
        };
        Err(refusal(code, obstacles))
    }

    fn settings(&self, records_max: Option<u64>) -> ReshardSettings {
        let kind = |kind: &DroppedKind| match kind {
            DroppedKind::IdempotencyKeys => DataKind::IdempotencyKeys,
            DroppedKind::Leases => DataKind::Leases,
            DroppedKind::Streams => DataKind::Streams,
            DroppedKind::ProvisionalWrites => DataKind::ProvisionalWrites,
            DroppedKind::Reservations => DataKind::Reservations,
        };
        let mut settings = ReshardSettings::new(self.new.sharding());
        settings.idempotency_keys_max = records_max;
        settings.drop = self.request.drop.iter().map(kind).collect();
        (settings.without_standby, settings.pause_max_ms) =
            (self.request.without_standby, self.request.pause_max_ms);
        settings
    }
}

/// The refusal because of another reshard or restore, which has this number of new shards.
fn running(work: &str, name: &str, shards: u32) -> Problem {
    let message = format!("a {work} of keyspace {name} into {} is running", counted(shards.into(), "shard"));
    Problem { message, ..already_running(name) }
}

fn refusal(code: ErrorCode, obstacles: Vec<Obstacle>) -> Problem {
    let (sentences, mut steps): (Vec<String>, Vec<&str>) = obstacles.into_iter().unzip();
    steps.dedup();
    Problem::not_applied(code, format!("nothing was changed: {}", sentences.join("; ")), steps.join("; "))
}

/// An obstacle for each kind of data that cannot move, and that the request does not drop.
fn unmovable(shards: &[&ReplicaSize], request: &ReshardRequest) -> Vec<Obstacle> {
    let writes: u64 = shards.iter().map(|it| it.provisional_writes).sum();
    let reservations: u64 = shards.iter().map(|it| it.reservations).sum();
    let kinds = [
        (DroppedKind::ProvisionalWrites, writes, "provisional write", "provisional-writes"),
        (DroppedKind::Reservations, reservations, "reservation", "reservations"),
    ];
    let kept = kinds.into_iter().filter(|(kind, count, ..)| *count > 0 && !request.drop.contains(kind));
    kept.map(|(_, count, noun, word)| {
        format!("{} cannot move to other shards, so the reshard needs --drop {word}", counted(count, noun))
    })
    .map(|sentence| (sentence, "pass --drop if that data may be lost"))
    .collect()
}

/// A sentence about each kind of data that the request drops.
fn losses(shards: &[&ReplicaSize], request: &ReshardRequest) -> Vec<String> {
    let total = |noun: &str, of: fn(&ReplicaSize) -> u64| counted(shards.iter().copied().map(of).sum(), noun);
    // Several shards may count the same idempotency key. The first shard knows all streams.
    let bound = if shards.len() > 1 { "up to " } else { "" };
    let loss = |kind: &DroppedKind| match kind {
        DroppedKind::IdempotencyKeys => format!(
            "dropped: {bound}{}; a retry of an earlier request takes effect again",
            total("idempotency key", |it| it.idempotency_keys)
        ),
        DroppedKind::Leases => {
            format!(
                "dropped: {}; leased keys are missing, and all locks are free",
                total("lease", |it| it.leases)
            )
        }
        DroppedKind::Streams => format!(
            "dropped: {}; all records, offsets, jobs and schedules are missing; unfinished runs continue once their \
             workers start again",
            counted(shards.first().map_or(0, |it| it.streams), "stream")
        ),
        DroppedKind::ProvisionalWrites => format!(
            "dropped: {}; pending and held writes are never applied, and outcomes are unknown",
            total("provisional write", |it| it.provisional_writes)
        ),
        DroppedKind::Reservations => format!(
            "dropped: {}; the amounts stay subtracted from their counters",
            total("reservation", |it| it.reservations)
        ),
    };
    request.drop.iter().map(loss).collect()
}

/// An obstacle for each kind of client that would break under the new contract.
fn broken_clients(capacity: &Capacity, new: Contract) -> Vec<Obstacle> {
    let etcd: u64 = capacity.states.values().map(|it| it.etcd_connections).sum();
    let watches: u64 = capacity.states.values().map(|it| it.watches_without_position).sum();
    let lines = [
        (etcd > 0 && new.shards > 1).then(|| {
            format!(
                "the etcd API has {}, and refuses calls on keys in several shards",
                counted(etcd, "connection")
            )
        }),
        (watches > 0).then(|| {
            format!(
                "{} would be refused or miss changes, for lack of after=POSITION",
                counted(watches, "watcher")
            )
        }),
    ];
    let steps = ["give etcd's clients a keyspace with one shard", "let the watchers pass after=POSITION"];
    lines.into_iter().zip(steps).filter_map(|(line, step)| line.map(|line| (line, step))).collect()
}

/// The changes that clients see under the new contract.
fn effects(new: Contract) -> Vec<String> {
    let has_several = new.shards > 1;
    let all = [
        (true, "the history is gone: open and resumed watches end with COMPACTED, and must list again"),
        (true, "the switch disconnects the subscribers of Redis' keyspace notifications, if these are on"),
        (true, "a client may give up its lock if the pause outlasts its lease"),
        (has_several, "revisions of different keys are not comparable"),
        (
            has_several,
            "refused: a list, watch or compaction with one revision for all shards; it needs a position",
        ),
        (
            has_several,
            "refused: Redis' scripts, transactions and commands with keys in several shards; they need a {tag}",
        ),
        (has_several, "refused: the etcd API's calls on keys, watches, leases and locks in this keyspace"),
        (has_several, "refused: nested transactions with keys in several shards"),
        (has_several, "refused: an untagged lock with a brace in its name"),
        (
            !new.sharding().has_slots(),
            "refused: all commands at the Redis Cluster port; they need --hash slots",
        ),
        (has_several && new.quota_bytes.is_some(), "each shard has an equal part of the quota"),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, effect)| effect.to_owned()).collect()
}

pub(super) async fn preview(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ReshardPlan>, HttpProblem> {
    Ok(Json(Wanted::read(&state, &uri, &headers, body).await?.plan().await?.0))
}

pub(super) async fn start(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ReshardJob>, HttpProblem> {
    let needs = [Need::Cluster(Action::Operate), Need::Admin(path::keyspace(&uri)?.into())];
    state.node()?.check(&needs).await?;
    let wanted = Wanted::read(&state, &uri, &headers, body).await?;
    let job = match &wanted.facts.job {
        // A running reshard has passed the checks, and its shards take space now.
        Some((job, progress)) if job.stage.is_running() => {
            match job.settings.sharding() == wanted.new.sharding() {
                true => reshard_report::job(job, *progress),
                false => {
                    return Err(refused(running("reshard", &wanted.name, job.settings.sharding().shards)));
                }
            }
        }
        _ => {
            let settings = wanted.check().await.map_err(refused)?;
            let started = ask(&state, &uri, &headers, ReshardOp::Start(settings)).await?.into_started()?;
            reshard_report::job(&started, ReshardProgress::default())
        }
    };
    Ok(Json(job))
}
