//! `POST /v1/plan`: the prediction of `quorate plan` for the running cluster.

use axum::{
    Json,
    body::Body,
    http::{HeaderMap, StatusCode, Uri},
};
use gateway::tasks::spawn_blocking;
use planner::{Answer, FaultError, Faults, Loss, NodePlan, Plan};
use quorate_api::{
    plan::{KeyspacePrediction, NodePrediction, PlanRequest, PredictedAnswer, PredictedLoss, Prediction},
    strict::Object,
};
use survey::plan::Cluster;
use tokio::time::Instant;
use types::{ErrorCode, NodeId, Problem};

use crate::{HttpProblem, RequestState, body, nodes, params};

/// Largest request, in bytes. It has room for every link of the largest cluster.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

pub(super) async fn predict(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Prediction>, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let bytes = body::read(&state, &headers, body, deadline, REQUEST_BYTES_MAX).await?.bytes;
    let request = parse(if bytes.is_empty() { &b"{}"[..] } else { &bytes[..] })?;
    let node = state.node()?;
    let status = node.status().await?;
    let mut contracts = super::contracts(&node);
    if let Some(name) = &request.keyspace {
        contracts.retain(|known, _| known == name);
        if contracts.is_empty() {
            let (message, step) =
                (format!("keyspace {name:?} does not exist"), "GET /v1/keyspaces lists them");
            return Err(Problem::not_applied(ErrorCode::KeyspaceNotFound, message, step).into());
        }
    }
    let (shards, own_view) = (status.shards.clone(), status.conditions.clone());
    let snapshot = state.api.peer_samples.gather(&state.api, &node, status).await;
    let mut cluster = Cluster { shards, ..Cluster::running(&snapshot.statuses(), contracts) };
    cluster.has_users = own_view.users_in.is_some();
    cluster.full.extend(own_view.full);
    cluster.full_for_appends = own_view.full_for_appends;
    cluster.set_data_nodes(&nodes::data_nodes(&node.topology().borrow()));
    cluster.set_standby(snapshot.standby(), &snapshot.statuses());
    // A partial partition of many keyspaces takes the planner a while.
    let predicted = spawn_blocking(move || prediction(&cluster, &request)).await.map_err(|_| {
        Problem::not_applied(ErrorCode::Unavailable, "the planner ended without a result", "use another node")
    })?;
    predicted.map(Json).map_err(|FaultError { message, next_step }| {
        HttpProblem::invalid(message, next_step).with_status(StatusCode::UNPROCESSABLE_ENTITY)
    })
}

fn parse(bytes: &[u8]) -> Result<PlanRequest, HttpProblem> {
    serde_json::from_slice(bytes).map(|Object(request)| request).map_err(|error| {
        let step = r#"send a document such as {"lose": [2], "cut": [[0, 1]]}"#;
        HttpProblem::invalid(format!("the faults are invalid: {error}"), step)
    })
}

fn prediction(cluster: &Cluster, request: &PlanRequest) -> Result<Prediction, FaultError> {
    let mut faults = Faults::default();
    faults.lost.extend(request.lose.iter().copied().map(NodeId));
    faults.destroyed.extend(request.destroy.iter().copied().map(NodeId));
    for [one, other] in &request.cut {
        faults.split(&format!("{one}/{other}")).map_err(|_| FaultError {
            message: format!("node {one} has no link to itself"),
            next_step: "name two different nodes in each pair of `cut`".to_owned(),
        })?;
    }
    cluster.add_present(&mut faults);
    let shard_risks = cluster.shard_risks(&faults);
    let plans = cluster.plans(&faults)?;
    let has_all = request.keyspace.is_some();
    Ok(Prediction {
        nodes: numbers(&cluster.nodes),
        silent: numbers(&cluster.silent),
        silent_links: cluster.silent_links().map(|(one, other)| [one.0, other.0]).collect(),
        keyspaces: plans.planned.into_iter().map(|(name, plan)| of_keyspace(name, plan, has_all)).collect(),
        not_planned: plans.not_planned,
        shard_risks,
        promotion: cluster.promotion(&faults),
    })
}

/// A plan with all its operations, or only with the contract's default operations.
fn of_keyspace(keyspace: String, plan: Plan, has_all: bool) -> KeyspacePrediction {
    let loss = |Loss { ack, possible, what }| PredictedLoss { ack: ack.to_string(), possible, what };
    let node = |plan: &NodePlan| NodePrediction {
        node: plan.node.0,
        degrades_after_ms: plan.degrades.map(|degrades| degrades.after_ms),
        answers: plan.answers.iter().filter(|answer| has_all || answer.by_contract).map(in_words).collect(),
    };
    KeyspacePrediction {
        keyspace,
        says: plan.says,
        sides: plan.sides.iter().map(numbers).collect(),
        leaders: numbers(&plan.leaders),
        failures_tolerated: plan.budget.majority,
        losses: plan.losses.into_iter().map(loss).collect(),
        nodes: plan.nodes.iter().map(node).collect(),
    }
}

fn in_words(answer: &Answer) -> PredictedAnswer {
    PredictedAnswer {
        operation: answer.asked.to_string(),
        by_contract: answer.by_contract,
        served: answer.outcome.is_served(),
        outcome: answer.outcome.to_string(),
        degraded: answer.degraded.map(|fallback| fallback.to_string()),
    }
}

fn numbers<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<u64> {
    nodes.into_iter().map(|node| node.0).collect()
}
