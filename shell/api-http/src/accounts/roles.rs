//! Roles and their grants.

use std::collections::BTreeSet;

use access::{AuditLevel, Change, Need, ROOT, Record, Role};
use axum::{Json, body::Body, http::Method};
use gateway::Scope;
use quorate_api::access::{self as api, RoleUpdate, Roles};
use serde_json::json;
use types::{ErrorCode, Problem};

use super::{Call, ChangeResult, changing, grants, not_found, reading, rejected};
use crate::{
    HttpProblem, params,
    route::{Content, Parameter, Route},
};

const ROLE: Parameter = Parameter::path(
    "role",
    || json!({"type": "string", "minLength": 1, "example": "shop"}),
    "Name of the role, percent-encoded.",
);

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/roles/{role}";
    let update_summary = "Create a role, or change its grants and its level of auditing";
    let remove_summary = "Remove a role, also from its users and tokens";
    vec![
        reading(Route::new(Method::GET, "/v1/roles", list, "listRoles", "List the roles"))
            .response(200, Content::json::<Roles>("The roles that the caller may see.")),
        reading(Route::new(Method::GET, path, show, "getRole", "Show a role"))
            .parameters(&[ROLE])
            .response(200, Content::json::<api::Role>("The role.")),
        changing(Route::new(Method::PATCH, path, update, "updateRole", update_summary))
            .parameters(&[ROLE])
            .body(Content::json::<RoleUpdate>("")),
        changing(Route::new(Method::DELETE, path, remove, "removeRole", remove_summary)).parameters(&[ROLE]),
    ]
}

/// `GET /v1/roles`.
async fn list(call: Call) -> Result<Json<Roles>, HttpProblem> {
    let record = visible(&call).await?;
    Ok(Json(Roles { roles: record.roles.iter().map(|(name, role)| in_body(&record, name, role)).collect() }))
}

/// `GET /v1/roles/{role}`.
async fn show(call: Call) -> Result<Json<api::Role>, HttpProblem> {
    let (name, record) = (call.name(2)?, visible(&call).await?);
    let role = record.roles.get(&name).ok_or_else(|| not_found("role", &name))?;
    Ok(Json(in_body(&record, &name, role)))
}

/// `PATCH /v1/roles/{role}`.
async fn update(call: Call, body: Body) -> ChangeResult {
    let role = call.name(2)?;
    let RoleUpdate { owner, grant, before_creation, revoke, audit } = call.document(body).await?;
    let mut changes = Vec::new();
    // A grant creates its role by itself.
    if owner.is_some() || (grant.is_empty() && revoke.is_empty() && audit.is_none()) {
        changes.push(Change::AddRole { role: role.clone(), owner });
    }
    for grant in revoke {
        changes.push(Change::Revoke { role: role.clone(), grant: grants::of_body(grant)? });
    }
    let mut keyspaces = BTreeSet::new();
    for grant in grant {
        let grant = grants::of_body(grant)?;
        keyspaces.extend(grant.keyspace().map(str::to_owned));
        changes.push(Change::Grant { role: role.clone(), grant });
    }
    if let Some(level) = audit {
        changes.push(Change::Audit { role, level: level.parse::<AuditLevel>().map_err(rejected)? });
    }
    // Other users grant only in keyspaces that they administer, and must not learn which others exist.
    if !before_creation && call.node.may(&Need::Root) {
        refuse_missing(&call, keyspaces).await?;
    }
    call.change(changes).await
}

/// Fails if a keyspace does not exist. A grant on a mistyped name would open the keyspace that somebody creates later.
async fn refuse_missing(call: &Call, keyspaces: BTreeSet<String>) -> Result<(), HttpProblem> {
    for name in keyspaces {
        if call.state.is_redis_database(&name) {
            continue;
        }
        match call.node.keyspace(Scope::new(&name, params::time_limit(&call.headers)?)).await {
            Ok(_) => {}
            Err(problem) if problem.code == ErrorCode::KeyspaceNotFound => {
                let message = format!("the keyspace {name:?} does not exist, so the role is unchanged");
                let next_step = "correct the name, or create the keyspace first; to open the next keyspace of that \
                                 name, pass --before-creation, or `before_creation` in a request";
                return Err(Problem::not_applied(problem.code, message, next_step).into());
            }
            Err(problem) => return Err(rejected(problem)),
        }
    }
    Ok(())
}

/// `DELETE /v1/roles/{role}`.
async fn remove(call: Call) -> ChangeResult {
    call.change(vec![Change::RemoveRole(call.name(2)?)]).await
}

/// The users and roles that the caller may see. The role `root` exists also without an entry.
async fn visible(call: &Call) -> Result<Record, HttpProblem> {
    let mut record = call.node.users().await?;
    if call.node.may(&Need::Root) {
        record.roles.entry(ROOT.to_owned()).or_default();
    }
    Ok(record)
}

fn in_body(record: &Record, name: &str, role: &Role) -> api::Role {
    let users = record.users.iter().filter(|(_, user)| user.roles.contains(name));
    api::Role {
        name: name.to_owned(),
        owner: role.owner.clone(),
        grants: role.grants.iter().map(grants::in_body).collect(),
        audit: role.audit.name().to_owned(),
        users: users.map(|(user, _)| user.clone()).collect(),
    }
}
