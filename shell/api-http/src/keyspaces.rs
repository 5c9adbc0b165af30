//! Keyspaces and their contracts: create, alter, delete, show and list. A contract's entity tag is its version.

mod check;
mod reshard;
mod reshard_plan;
pub(crate) mod reshard_report;

use std::collections::BTreeSet;

use access::Need;
use axum::{
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use gateway::Scope;
use node::{CatalogAnswer, CatalogOp, ContractChange, KeyspaceInfo};
use quorate_api::keyspaces::{
    self as api, Keyspace, KeyspaceAltered, KeyspaceCreated, KeyspaceDeleted, KeyspaceDetails, Keyspaces,
};
use tokio::time::Instant;
use types::{
    Contract, ErrorCode, Receipt,
    contract::{Ack, Changes, KeyHash, check_name},
};

use super::{HttpProblem, RequestState, body, conditions, options, params, path, receipt};
use crate::{
    nodes::unchecked_view,
    route::{
        Content, Parameter, READ_ERRORS, Route, WRITE_ERRORS,
        parameters::{DEADLINE, IF_MATCH, KEYSPACE, READ, SESSION},
    },
};

const READ_OF_CATALOG: Parameter = READ
    .described("With `eventual`, this node responds from its own replica, without contacting a majority.");

const IF_VERSION: Parameter = IF_MATCH.described(
    "With `*`, the request is applied only if the keyspace exists. With a version such as `\"2\"`, the request is \
     applied only if the keyspace's contract has that version.",
);

const KEEP_ACCESS: Parameter = Parameter::query(
    "keep_access",
    crate::route::parameters::flag,
    "Keep the keyspace's grants, users and roles for a new keyspace of this name.",
);

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/keyspaces/{keyspace}";
    let change = |route: Route| {
        route.parameters(&[KEYSPACE, IF_VERSION, DEADLINE]).errors(WRITE_ERRORS).errors(&[409])
    };
    let list_summary = "List all keyspaces with their contracts. By default, this read is linearizable";
    let show_summary = "Show a keyspace's contract, and explain how the keyspace behaves under failures";
    let create_summary = "Create a keyspace, unless it already exists with the same contract. With the header \
        `If-Match`, the request instead replaces the contract of an existing keyspace";
    let contract = "The contract. Omitted fields get their default values. If the request has no body, all fields get \
        their default values.";
    let alter_summary = "Change fields of a keyspace's contract while the keyspace is in use";
    let altered = "The contract was changed, and the new contract is in effect on this node.";
    let deleted = "The keyspace was deleted. The body describes the keyspace as it was before the deletion.";
    let mut routes = vec![
        check::route(),
        Route::new(Method::GET, "/v1/keyspaces", list, "listKeyspaces", list_summary)
            .parameters(&[READ_OF_CATALOG, SESSION, DEADLINE])
            .response(200, Content::json::<Keyspaces>("All keyspaces, sorted by name."))
            .errors(&[400, 429, 500, 503, 504]),
        Route::new(Method::GET, path, show, "getKeyspace", show_summary)
            .parameters(&[KEYSPACE, READ_OF_CATALOG, SESSION, DEADLINE])
            .response(200, Content::json::<KeyspaceDetails>("The keyspace."))
            .errors(READ_ERRORS),
        change(Route::new(Method::PUT, path, create, "createKeyspace", create_summary))
            .optional_body(Content::json::<api::Contract>(contract))
            .response(
                200,
                Content::json::<KeyspaceCreated>("The keyspace existed already, and has this contract."),
            )
            .response(
                201,
                Content::json::<KeyspaceCreated>("The keyspace was created, and can be used on this node."),
            ),
        change(Route::new(Method::PATCH, path, alter, "alterKeyspace", alter_summary))
            .body(Content::json::<api::Contract>("The fields to change; null unsets a field."))
            .response(200, Content::json::<KeyspaceAltered>(altered)),
        change(Route::new(
            Method::DELETE,
            path,
            delete,
            "deleteKeyspace",
            "Delete a keyspace with all its data, the grants on it, and the users and roles that it owns",
        ))
        .parameters(&[KEEP_ACCESS])
        .response(200, Content::json::<KeyspaceDeleted>(deleted)),
    ];
    routes.extend(reshard::routes());
    routes
}

/// `GET /v1/keyspaces`.
async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let scope = read_scope(String::new(), &uri, &headers)?;
    let (answer, receipt) = state.node()?.catalog(scope, CatalogOp::List).await?;
    let keyspaces = answer.into_listed()?.into_iter().map(described).collect();
    let body = Keyspaces { keyspaces, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// `GET /v1/keyspaces/{keyspace}`.
async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let scope = read_scope(path::keyspace_alone(&uri)?, &uri, &headers)?;
    let (found, receipt) = state.node()?.keyspace(scope).await?;
    let explanation = explained(planner::explain(&found.contract, receipt.acks.of));
    let body =
        KeyspaceDetails { keyspace: described(found), explanation, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// Largest contract in bytes of JSON; a contract has a few short fields.
const CONTRACT_BYTES_MAX: usize = 64 * 1024;

/// The hash of a new balanced keyspace whose request names none. In a stored contract, no hash means `xxh3`.
const BALANCED_HASH: KeyHash = KeyHash::Slots;

/// `PUT /v1/keyspaces/{keyspace}`.
async fn create(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    let name = path::keyspace_alone(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let bytes = body::read(&state, &headers, body, deadline, CONTRACT_BYTES_MAX).await?.bytes;
    let contract = if bytes.is_empty() { Contract::default() } else { parse(&bytes)? };
    let time_left = || deadline.saturating_duration_since(Instant::now());
    let condition = conditions::of_contract(&headers)?;
    if condition.is_some() && contract.ack == Ack::All {
        refuse_silent_replicas(&state, &name, time_left()).await?;
    }
    let op = |hash| match condition {
        None => CatalogOp::Create(Contract { hash, ..contract }),
        Some(version) => {
            CatalogOp::Alter { to: ContractChange::Whole(Contract { hash, ..contract }), version }
        }
    };
    let lacks_hash = contract.is_placed()
        && serde_json::from_slice::<serde_json::Value>(&bytes).is_ok_and(|named| named["hash"].is_null());
    let hash = match lacks_hash {
        true => state.node()?.contract(&name).map(|stored| stored.hash),
        false => Some(contract.hash),
    };
    let mut answered = ask(&state, name.clone(), op(hash.unwrap_or(BALANCED_HASH)), time_left()).await;
    let is_refusal =
        |problem: &HttpProblem| matches!(problem.code(), ErrorCode::Conflict | ErrorCode::InvalidArgument);
    if hash.is_none() && answered.as_ref().is_err_and(is_refusal) {
        // The keyspace may exist with the other hash, although this node has not learned of it yet.
        let other = ask(&state, name, op(KeyHash::Xxh3), time_left()).await;
        if !other.as_ref().is_err_and(is_refusal) {
            answered = other;
        }
    }
    let (answer, receipt) = answered?;
    let (keyspace, created) = match answer {
        CatalogAnswer::Created { keyspace, created } => (keyspace, created),
        answer => (answer.into_altered()?.0, false),
    };
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    let body =
        KeyspaceCreated { keyspace: described(keyspace), created, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(status, body, &receipt))
}

/// `PATCH /v1/keyspaces/{keyspace}`.
async fn alter(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    params::Query::of(&uri)?.end("none")?;
    let name = path::keyspace_alone(&uri)?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let version = conditions::of_contract(&headers)?.flatten();
    let bytes = body::read(&state, &headers, body, deadline, CONTRACT_BYTES_MAX).await?.bytes;
    let changes = parse_changes(&bytes)?;
    let time_left = || deadline.saturating_duration_since(Instant::now());
    if changes.apply(Contract::default()).ack == Ack::All {
        refuse_silent_replicas(&state, &name, time_left()).await?;
    }
    let op = CatalogOp::Alter { to: ContractChange::But(changes), version };
    let (answer, receipt) = ask(&state, name, op, time_left()).await?;
    let (keyspace, changes) = answer.into_altered()?;
    let body =
        KeyspaceAltered { keyspace: described(keyspace), changes, receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

/// Refuses a change to `ack = all` after which the keyspace's writes would wait for a silent replica.
async fn refuse_silent_replicas(
    state: &RequestState,
    name: &str,
    time_limit: std::time::Duration,
) -> Result<(), HttpProblem> {
    // Other callers learn nothing of the replicas: the change itself refuses them.
    if !state.node()?.may(&Need::Admin(name.into())) {
        return Ok(());
    }
    let facts = unchecked_view(state, time_limit).await?.facts;
    let shards = facts.shards.iter().filter(|shard| shard.keyspace == name && shard.contract.ack != Ack::All);
    let replicas = shards.flat_map(|shard| shard.current.iter().copied());
    let silent = BTreeSet::from_iter(replicas.filter(|node| !facts.reachable.contains(node)));
    if silent.is_empty() {
        return Ok(());
    }
    let nodes = if silent.len() == 1 { "node" } else { "nodes" };
    let numbers = Vec::from_iter(silent.iter().map(|node| node.0.to_string())).join(", ");
    let problem = types::Problem::not_applied(
        ErrorCode::Conflict,
        format!("with ack = all, the writes of keyspace {name} would wait for the silent {nodes} {numbers}"),
        "first repair or remove the nodes, which `quorate status` shows",
    );
    Err(HttpProblem::from(problem).with_status(StatusCode::CONFLICT))
}

/// `DELETE /v1/keyspaces/{keyspace}`.
async fn delete(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let keeps_access = query.flag(KEEP_ACCESS.name)?;
    query.end(KEEP_ACCESS.name)?;
    let name = path::keyspace_alone(&uri)?;
    let version = conditions::of_contract(&headers)?.flatten();
    let op = CatalogOp::Delete { version };
    let time_limit = params::time_limit(&headers)?;
    let deleted = ask(&state, name.clone(), op, time_limit).await;
    // A repetition completes a deletion that was interrupted here.
    let is_gone = deleted.as_ref().err().is_none_or(|problem| problem.code() == ErrorCode::KeyspaceNotFound);
    if is_gone && !keeps_access {
        let node = state.node()?;
        // The end of the grants is last, since it may end the caller's own credential.
        let ending = async {
            if check_name(&name).is_ok() {
                backup_service::end_generation(&node, name.clone(), Instant::now() + time_limit).await?;
            }
            node.end_access_to(&name).await
        };
        ending.await.map_err(|problem| {
            let message = format!("the keyspace is gone, but its grants may remain: {}", problem.message);
            types::Problem::unknown(problem.code, message, "repeat the deletion before you reuse the name")
        })?;
    }
    let (answer, receipt) = deleted?;
    let keyspace = answer.into_deleted()?;
    let body = KeyspaceDeleted { keyspace: described(keyspace), receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, body, &receipt))
}

fn parse(bytes: &[u8]) -> Result<Contract, HttpProblem> {
    serde_json::from_slice(bytes).map_err(|error| {
        let step = "send a JSON object with the fields that differ from their defaults, or no body";
        HttpProblem::invalid(format!("the contract is invalid: {error}"), step)
    })
}

fn parse_changes(bytes: &[u8]) -> Result<Changes, HttpProblem> {
    serde_json::from_slice(bytes).map_err(|error| {
        let step = "send a JSON object with the fields to change; null unsets a field";
        HttpProblem::invalid(format!("the changes are invalid: {error}"), step)
    })
}

/// A read of the catalog, at the level that the request names.
fn read_scope(keyspace: String, uri: &Uri, headers: &HeaderMap) -> Result<Scope, HttpProblem> {
    let mut query = params::Query::of(uri)?;
    let options = options::of_read(&mut query, headers)?;
    query.end("read")?;
    Ok(Scope::new(keyspace, params::time_limit(headers)?).with(options))
}

/// Changes the catalog.
async fn ask(
    state: &RequestState,
    keyspace: String,
    op: CatalogOp,
    time_limit: std::time::Duration,
) -> Result<(CatalogAnswer, Receipt), HttpProblem> {
    let conditional =
        matches!(op, CatalogOp::Alter { version: Some(_), .. } | CatalogOp::Delete { version: Some(_) });
    state.node()?.catalog(Scope::new(keyspace, time_limit), op).await.map_err(|problem| {
        // The request is well formed, but the contract is impossible, or contradicts the existing one.
        let status = match problem.code {
            ErrorCode::Conflict if !conditional => Some(StatusCode::CONFLICT),
            ErrorCode::InvalidArgument => Some(StatusCode::UNPROCESSABLE_ENTITY),
            _ => None,
        };
        let problem = HttpProblem::from(problem);
        match status {
            Some(status) => problem.with_status(status),
            None => problem,
        }
    })
}

fn described(KeyspaceInfo { name, group, version, contract, .. }: KeyspaceInfo) -> Keyspace {
    Keyspace { name, group: group.0, version, contract: settings(contract) }
}

/// The settings of a contract that are set.
pub(crate) fn settings(contract: Contract) -> api::Contract {
    serde_json::from_value(serde_json::json!(contract)).expect("both types have the same JSON")
}

fn explained(explanation: planner::Explanation) -> api::Explanation {
    api::Explanation {
        replicas: explanation.replicas,
        majority: explanation.majority,
        failures_survived: explanation.failures_survived,
        failures_survived_with_one_slow: explanation.failures_survived_with_one_slow,
        one_failure: explanation.one_failure,
        two_failures: explanation.two_failures,
        partition: explanation.partition,
        slow_node: explanation.slow_node,
        notes: explanation.notes,
    }
}

#[cfg(test)]
mod tests {
    use types::contract::{Collections, KeyHash, OnPartition, Read};

    use super::*;

    /// Requests are parsed as the core's contract, so a response must be the same JSON.
    #[test]
    fn a_contract_in_a_response_is_the_json_of_the_cores_contract() {
        let full = Contract {
            on_partition: OnPartition::Degrade,
            read: Read::Bounded(1_500),
            quota_bytes: Some(1),
            disk_quota_bytes: Some(3),
            requests_per_s: Some(2),
            at_least: Some(4),
            collections: Collections::Paged,
            redis_database: true,
            hash: KeyHash::Slots,
            ..Contract::default()
        };
        for contract in [Contract::default(), full.resolved(3)] {
            assert!(settings(contract).unknown.is_empty());
            let shared = serde_json::to_string(&settings(contract)).unwrap();
            assert_eq!(shared, serde_json::to_string(&contract).unwrap());
        }
    }
}
