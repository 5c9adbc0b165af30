//! Checks and explains a contract before it takes effect. The node answers from its own replica of the catalog.

use std::collections::BTreeMap;

use access::Need;
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, Uri},
};
use gateway::Scope;
use node::Options;
use quorate_api::keyspaces::{self as api, ContractChecked, ContractRefusal};
use tokio::time::Instant;
use types::{
    Contract,
    contract::{FIELDS, Read, check_name},
};

use super::{BALANCED_HASH, CONTRACT_BYTES_MAX, explained, parse_changes, settings};
use crate::{
    HttpProblem, RequestState, body, params,
    route::{
        Content, Parameter, READ_ERRORS, Route,
        parameters::{DEADLINE, flag, text},
    },
};

const NAME: Parameter = Parameter::query("keyspace", text, "Name of the keyspace, which is checked too.");

const ALTER: Parameter = Parameter::query(
    "alter",
    flag,
    "Treat the body as changes of the existing keyspace's contract. By default, the body is the contract of a new \
     keyspace.",
);

pub(super) fn route() -> Route {
    let summary = "Check a contract without applying it, and explain how a keyspace with this contract behaves under \
        failures";
    Route::new(Method::POST, "/v1/contracts/check", check, "checkContract", summary)
        .parameters(&[NAME, ALTER, DEADLINE])
        .body(Content::json::<api::Contract>("The contract, or the fields to change."))
        .response(200, Content::json::<ContractChecked>("The verdict, also if the contract is not valid."))
        .errors(READ_ERRORS)
}

/// `POST /v1/contracts/check`.
async fn check(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ContractChecked>, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let is_change = query.flag("alter")?;
    let name = query.bytes("keyspace").or_else(|| is_change.then(Vec::new));
    let name = name.map(|name| String::from_utf8_lossy(&name).into_owned());
    query.end("keyspace, alter")?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let time_left = || deadline.saturating_duration_since(Instant::now());
    let node = state.node()?;
    node.check(&[Need::Known]).await?;
    let bytes = body::read(&state, &headers, body, deadline, CONTRACT_BYTES_MAX).await?.bytes;
    let changes = parse_changes(&bytes)?;

    let bad_name = name.as_deref().and_then(|name| check_name(name).err());
    let mut existing = None;
    if let Some(keyspace) = name.clone().filter(|_| is_change && bad_name.is_none()) {
        let options = Options { read: Some(Read::Eventual), ..Options::default() };
        let (found, _) = node.keyspace(Scope::new(keyspace, time_left()).with(options)).await?;
        existing = Some(found.contract);
    }
    let topology = node.show_nodes(true, time_left()).await?.0.topology;

    let before = existing.unwrap_or_default();
    let mut wanted = changes.apply(before);
    if existing.is_none() && wanted.is_placed() {
        wanted = changes.apply(Contract { hash: BALANCED_HASH, ..before });
    }
    let nodes = topology.size_for(&wanted);
    let resolved = wanted.resolved(nodes);
    let refusal = bad_name
        .map(|problem| refused(problem.message, problem.next_step))
        .or_else(|| fixed_field(name.as_deref()?, &existing?, &resolved))
        .or_else(|| not_admitted(&wanted, existing, nodes));
    Ok(Json(ContractChecked {
        explanation: refusal.is_none().then(|| explained(planner::explain(&resolved, nodes))),
        refusal,
        changes: before.resolved(topology.size()).differences(&resolved),
        contract: settings(resolved),
        choices: choices(),
    }))
}

fn refused(reason: String, next_step: String) -> ContractRefusal {
    ContractRefusal { reason, next_step, nearest: None }
}

fn fixed_field(name: &str, existing: &Contract, wanted: &Contract) -> Option<ContractRefusal> {
    let (field, reason) = existing.refuses_change(wanted)?;
    Some(refused(
        format!("{field} of keyspace {name:?} cannot be changed: {reason}"),
        "create a keyspace with the other contract, and copy the values to it".to_owned(),
    ))
}

fn not_admitted(wanted: &Contract, existing: Option<Contract>, nodes: u32) -> Option<ContractRefusal> {
    let problem = wanted.admit(nodes).err()?;
    let is_reachable = |nearest: &Contract| {
        existing.is_none_or(|old| old.refuses_change(&nearest.resolved(nodes)).is_none())
    };
    let nearest = wanted.check(nodes).err().map(|refusal| *refusal.nearest).filter(is_reachable);
    Some(ContractRefusal { nearest: nearest.map(settings), ..refused(problem.message, problem.next_step) })
}

fn choices() -> BTreeMap<String, Vec<String>> {
    let owned = |words: &[&str]| words.iter().map(ToString::to_string).collect();
    FIELDS.iter().filter_map(|field| Some((field.name.to_owned(), owned(field.choices()?)))).collect()
}
