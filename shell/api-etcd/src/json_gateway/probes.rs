//! Probes of load balancers and of Kubernetes, with the responses of etcd 3.5: `/health`, and `/livez` and
//! `/readyz` with their individual checks. They need no user, so they give no reasons once access control is
//! enforced.

use std::fmt::Write;

use axum::{
    Extension, Router,
    extract::Query,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use etcd::pb::etcdserverpb::{AlarmMember, AlarmType};
use gateway::ReplicaView;
use node::NodeStatus;
use serde::Serialize;
use tonic::Status;
use types::contract::{Read, Replication};

use super::{
    super::{
        api::{TIME_LIMIT_DEFAULT, status},
        maintenance::alarms,
    },
    JsonGateway,
};

const PLAIN: &str = "text/plain; charset=utf-8";

/// Names and values of the query, in order.
type QueryPairs = Query<Vec<(String, String)>>;

/// Response of `/health`. The value is a string in etcd too.
#[derive(Serialize)]
struct Health {
    health: &'static str,
    reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

/// Routes of the probes.
pub(super) fn routes() -> Router {
    let mut routes = Router::new().route("/health", get(health));
    for (path, checks) in [("/livez", LIVEZ), ("/readyz", READYZ)] {
        let all = move |Extension(gateway): Extension<JsonGateway>, Query(asked): QueryPairs| async move {
            let excluded = values(&asked, "exclude");
            let mut checks = checks.to_vec();
            checks.retain(|check| !excluded.contains(&check.name()));
            run(&gateway, &checks, &asked).await
        };
        routes = routes.route(path, get(all));
        for check in checks {
            let one = move |Extension(gateway): Extension<JsonGateway>, Query(asked): QueryPairs| async move {
                run(&gateway, &[*check], &asked).await
            };
            routes = routes.route(&format!("{path}/{}", check.name()), get(one));
        }
    }
    routes
}

fn values<'a>(asked: &'a [(String, String)], name: &str) -> Vec<&'a str> {
    asked.iter().filter(|(asked, _)| asked == name).map(|(_, value)| value.as_str()).collect()
}

/// Healthy if no alarm is raised, there is a leader, and a key can be read. `serializable=true` checks this member
/// only.
async fn health(Extension(gateway): Extension<JsonGateway>, Query(asked): QueryPairs) -> Response {
    let serializable = values(&asked, "serializable").first() == Some(&"true");
    let reason = match unhealthy(&gateway, serializable, &values(&asked, "exclude")).await {
        Ok(reason) => reason,
        Err(failed) => Some(format!("RANGE ERROR:{}", failed.message())),
    };
    let reason = reason.map(|reason| public(&gateway, reason));
    let is_healthy = reason.is_none();
    let health =
        Health { health: if is_healthy { "true" } else { "false" }, reason: reason.unwrap_or_default() };
    let json = serde_json::to_string(&health).expect("plain data");
    match is_healthy {
        // etcd declares this JSON as plain text.
        true => ([(header::CONTENT_TYPE, PLAIN)], json).into_response(),
        false => failed(json),
    }
}

async fn unhealthy(
    gateway: &JsonGateway,
    serializable: bool,
    excluded: &[&str],
) -> Result<Option<String>, Status> {
    let (known, replica) = node_status(gateway).await?;
    let raised = alarms::raised(&known, &replica);
    let name = |alarm: &AlarmMember| alarm.alarm().as_str_name();
    if let Some(alarm) = raised.iter().find(|alarm| !excluded.contains(&name(alarm))) {
        return Ok(Some(format!("ALARM {}", name(alarm))));
    }
    if !serializable && replica.replication == Replication::Raft && replica.leader.is_none() {
        return Ok(Some("RAFT NO LEADER".to_owned()));
    }
    read(gateway, serializable).await.map(|()| None)
}

/// Runs these checks. `verbose` lists the result of each; a failure always lists them.
async fn run(gateway: &JsonGateway, checks: &[Check], asked: &[(String, String)]) -> Response {
    let (mut report, mut is_well) = (String::new(), true);
    for check in checks {
        let name = check.name();
        let line = match check.run(gateway).await {
            Ok(()) => writeln!(report, "[+]{name} ok"),
            Err(reason) => {
                is_well = false;
                writeln!(report, "[-]{name} failed: {}", public(gateway, reason))
            }
        };
        line.expect("writing to a string does not fail");
    }
    if !is_well {
        return failed(report);
    }
    if values(asked, "verbose").is_empty() {
        report.clear();
    }
    ([(header::CONTENT_TYPE, PLAIN), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")], report + "ok\n")
        .into_response()
}

/// The reason for a failure, as any client may see it.
fn public(gateway: &JsonGateway, reason: String) -> String {
    if gateway.api.gateway().is_enforced() { "reason withheld".to_owned() } else { reason }
}

async fn node_status(gateway: &JsonGateway) -> Result<(NodeStatus, ReplicaView), Status> {
    let known = gateway.api.gateway().probe_status().await;
    gateway.api.with_replica(known.map_err(|problem| status(&problem))?).await
}

/// The format of Go's `http.Error`, which adds a line end.
fn failed(reason: String) -> Response {
    let headers = [(header::CONTENT_TYPE, PLAIN), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (StatusCode::SERVICE_UNAVAILABLE, headers, reason + "\n").into_response()
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }

    async fn run(self, gateway: &JsonGateway) -> Result<(), String> {
        let outcome = match self {
            Check::DataCorruption => match node_status(gateway).await {
                Ok((known, replica)) => {
                    let mut raised = alarms::raised(&known, &replica).into_iter();
                    return match raised.any(|alarm| alarm.alarm() == AlarmType::Corrupt) {
                        true => Err("alarm activated: CORRUPT".to_owned()),
                        false => Ok(()),
                    };
                }
                Err(failed) => Err(failed),
            },
            Check::SerializableRead => read(gateway, true).await,
            Check::LinearizableRead => read(gateway, false).await.and(has_caught_up(gateway).await),
            Check::NonLearner if gateway.api.is_learner() => {
                return Err("this member is a learner".to_owned());
            }
            Check::NonLearner => Ok(()),
        };
        outcome.map_err(|failed| failed.message().to_owned())
    }
}

/// Reads a key. A node with a stopped thread fails the check, although it may still serve reads.
async fn read(gateway: &JsonGateway, serializable: bool) -> Result<(), Status> {
    if let Some(stall) = gateway.api.gateway().stalls().into_iter().next() {
        return Err(Status::unavailable(stall));
    }
    let (api, level) = (&gateway.api, serializable.then_some(Read::Eventual));
    let read = api.gateway().probe_read(api.keyspace(), level, TIME_LIMIT_DEFAULT).await;
    read.map_err(|problem| status(&problem))
}

/// A linearizable read of etcd waits for the member's own replica, whereas this node may forward the read.
async fn has_caught_up(gateway: &JsonGateway) -> Result<(), Status> {
    let members = gateway.api.gateway().known_members();
    let Some(reason) = members.and_then(|members| members.not_caught_up()) else { return Ok(()) };
    let (known, replica) = node_status(gateway).await?;
    let must_catch_up = replica.replication == Replication::Raft && known.disk_has_space;
    if must_catch_up { Err(Status::unavailable(reason)) } else { Ok(()) }
}
