//! The mode of access control, its settings, and the question whether a user has a permission.

use std::collections::BTreeSet;

use access::{ANONYMOUS, Action, Change, Need, Policy, ROOT, Record, User, personal_role};
use axum::{Json, body::Body, http::Method};
use gateway::access::{EnableOptions, UnknownClient};
use quorate_api::access::{
    self as api, AccessChecked, AccessEnabled, AccessQuestion, AccessSettings, AccessStatus, EnableAccess,
    GrantReason,
};

use super::{Call, ChangeResult, changing, failing, grants, not_found, numbers, reading, rejected};
use crate::{
    HttpProblem,
    route::{Content, Route},
};

pub(super) fn routes() -> Vec<Route> {
    let update_summary = "Change the settings of access control";
    let enable_summary = "Make the cluster's users the only way in, permanently";
    let check_summary = "Answer whether a user has a permission, and why";
    vec![
        reading(Route::new(Method::GET, "/v1/access", show, "getAccess", "Show the state of access control"))
            .response(200, Content::json::<AccessStatus>("The state.")),
        changing(Route::new(Method::PATCH, "/v1/access", update, "updateAccess", update_summary))
            .body(Content::json::<AccessSettings>("")),
        failing(Route::new(Method::POST, "/v1/access/enable", enable, "enableAccess", enable_summary))
            .body(Content::json::<EnableAccess>(""))
            .response(200, Content::json::<AccessEnabled>("The result of the change, or of the dry run.")),
        reading(Route::new(Method::POST, "/v1/access/check", check, "checkAccess", check_summary))
            .body(Content::json::<AccessQuestion>(""))
            .response(200, Content::json::<AccessChecked>("The answer, also if the permission is missing."))
            .errors(&[422]),
    ]
}

/// `GET /v1/access`.
async fn show(call: Call) -> Result<Json<AccessStatus>, HttpProblem> {
    // A check would list the caller among the clients that `access enable` locks out.
    if !call.node.may(&Need::Cluster(Action::Monitor)) {
        call.node.check(&[Need::Cluster(Action::Monitor)]).await?;
    }
    let record = call.node.users().await?;
    Ok(Json(AccessStatus {
        enforced: record.is_enforced,
        stale_s: record.stale_after_s(),
        users: record.users.len() as u64,
        roles: record.roles.len() as u64,
        warnings: call.state.access_warnings(),
    }))
}

/// `PATCH /v1/access`.
async fn update(call: Call, body: Body) -> ChangeResult {
    let AccessSettings { stale_s } = call.document(body).await?;
    call.change(vec![Change::StaleAfter(stale_s)]).await
}

/// `POST /v1/access/enable`.
async fn enable(call: Call, body: Body) -> Result<Json<AccessEnabled>, HttpProblem> {
    let EnableAccess { merge, reject_unknown, dry_run } = call.document(body).await?;
    let options = EnableOptions { merge, reject_unknown, is_dry_run: dry_run };
    let enabled = call.node.enable_access(options).await.map_err(rejected)?;
    Ok(Json(AccessEnabled {
        enforced: enabled.is_enforced,
        imported: enabled.imported,
        locked_out: enabled.locked_out.into_iter().map(unknown_client).collect(),
        silent: numbers(&enabled.silent),
        unconfirmed: numbers(&enabled.unconfirmed),
    }))
}

fn unknown_client(client: UnknownClient) -> api::UnknownClient {
    let UnknownClient { node, api, address, certificate, last_seen_ms } = client;
    api::UnknownClient { api: api.name().to_owned(), address, certificate, node: node.0, last_seen_ms }
}

/// `POST /v1/access/check`.
async fn check(call: Call, body: Body) -> Result<Json<AccessChecked>, HttpProblem> {
    let AccessQuestion { user, permission } = call.document(body).await?;
    let is_subject = user.is_none() && call.state.caller.expires_ms().is_some();
    let user = user.unwrap_or_else(|| call.state.caller.user().unwrap_or(ANONYMOUS).to_owned());
    let permission = grants::of_body(permission)?;
    permission.check().map_err(rejected)?;
    let (words, needs) = (permission.to_string(), grants::needs(permission)?);
    let mut record = call.node.users().await?;
    if is_subject {
        // In this copy of the record, a user with the subject's roles stands for the subject.
        record.roles.remove(&personal_role(&user));
        record.users.insert(
            user.clone(),
            User { roles: call.node.bound_roles().into_iter().collect(), ..User::default() },
        );
    }
    if user != ANONYMOUS && !record.users.contains_key(&user) {
        return Err(not_found("user", &user));
    }
    // The other users would only make the policy expensive to compile.
    record.users.retain(|name, _| *name == user);
    Ok(Json(answer(record, user, is_subject, &words, &needs)))
}

/// Whether the user has all needs of a permission. `words` describes the permission.
fn answer(record: Record, user: String, is_subject: bool, words: &str, needs: &[Need<'_>]) -> AccessChecked {
    let denied = |user, detail, next_step| AccessChecked {
        user,
        allowed: false,
        detail,
        next_step: Some(next_step),
        because: Vec::new(),
    };
    if record.users.get(&user).is_some_and(|stored| stored.is_disabled) {
        let detail = format!("the user {user:?} is disabled");
        return denied(user, detail, "ask an administrator to enable the user".to_owned());
    }
    let (policy, mut reasons) = (Policy::new(record), BTreeSet::new());
    for need in needs {
        let found = policy.explain(&user, need);
        if found.is_empty() {
            let denial = match is_subject {
                true => access::subject_denial(&user, need),
                false => access::denial(Some(user.as_str()).filter(|user| *user != ANONYMOUS), need),
            };
            return denied(user, denial.message, denial.next_step);
        }
        reasons.extend(found);
    }
    let roles: BTreeSet<&str> = reasons.iter().map(|(role, _)| role.as_str()).collect();
    let noun = if roles.len() == 1 { "role" } else { "roles" };
    let detail = format!("{user:?} has {words} through the {noun} {}", Vec::from_iter(roles).join(", "));
    let granted = reasons.into_iter().filter(|(role, _)| role != ROOT);
    let because = granted.map(|(role, grant)| GrantReason { role, grant: grants::in_body(&grant) }).collect();
    AccessChecked { user, allowed: true, detail, next_step: None, because }
}
