//! Users, and the caller's own identity.

use std::collections::BTreeSet;

use access::{ANONYMOUS, Api, Change, Limits, Need, Record, User, UserEdit, personal_role};
use axum::{
    Json,
    body::Body,
    http::{Method, StatusCode},
};
use quorate_api::access::{
    self as api, CertificateName, Identity, NewUser, SecretText, UserLimits, UserUpdate, Users,
};
use serde_json::json;

use super::{Call, ChangeResult, changing, confirmed, grants, invalid, not_found, reading, rejected, tokens};
use crate::{
    HttpProblem, kafka_users,
    route::{Content, Parameter, Route},
};

const USER: Parameter = Parameter::path(
    "user",
    || json!({"type": "string", "minLength": 1, "example": "ann"}),
    "Name of the user, percent-encoded.",
);

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/users/{user}";
    let remove_summary = "Remove a user, with the user's credentials and personal role";
    vec![
        reading(Route::new(Method::GET, "/v1/whoami", whoami, "whoAmI", "Show the caller's user and grants"))
            .response(200, Content::json::<Identity>("The caller.")),
        reading(Route::new(Method::GET, "/v1/users", list, "listUsers", "List the users"))
            .response(200, Content::json::<Users>("The users that the caller may see.")),
        changing(Route::new(Method::POST, "/v1/users", add, "addUser", "Add a user"))
            .body(Content::json::<NewUser>("")),
        reading(Route::new(Method::GET, path, show, "getUser", "Show a user"))
            .parameters(&[USER])
            .response(200, Content::json::<api::User>("The user.")),
        changing(Route::new(Method::PATCH, path, update, "updateUser", "Change a user"))
            .parameters(&[USER])
            .body(Content::json::<UserUpdate>("")),
        changing(Route::new(Method::DELETE, path, remove, "removeUser", remove_summary)).parameters(&[USER]),
    ]
}

/// `GET /v1/whoami`.
async fn whoami(call: Call) -> Result<Json<Identity>, HttpProblem> {
    let (record, name) = (call.node.users().await?, call.state.caller.account());
    let own = name.and_then(|name| record.users.get(name));
    let roles: Vec<String> =
        own.iter().flat_map(|user| user.roles.iter().cloned()).chain(call.node.bound_roles()).collect();
    let implied = [Some(ANONYMOUS.to_owned()), name.map(personal_role)];
    let held = roles.iter().chain(implied.iter().flatten()).filter_map(|role| record.roles.get(role));
    let held: BTreeSet<_> = held.flat_map(|role| &role.grants).collect();
    Ok(Json(Identity {
        user: call.state.caller.user().map(str::to_owned),
        root: call.node.may(&Need::Root),
        grants: held.into_iter().map(grants::in_body).collect(),
        roles,
        enforced: record.is_enforced,
        revision: call.node.access_revision(),
    }))
}

/// `GET /v1/users`.
async fn list(call: Call) -> Result<Json<Users>, HttpProblem> {
    let record = call.node.users().await?;
    Ok(Json(Users { users: record.users.iter().map(|(name, user)| in_body(name, user)).collect() }))
}

/// `GET /v1/users/{user}`.
async fn show(call: Call) -> Result<Json<api::User>, HttpProblem> {
    let (name, record) = (call.name(2)?, call.node.users().await?);
    record.users.get(&name).map(|user| Json(in_body(&name, user))).ok_or_else(|| not_found("user", &name))
}

/// `POST /v1/users`.
async fn add(call: Call, body: Body) -> ChangeResult {
    let NewUser { name, owner, roles, password, scram, certificates, limits } =
        call.secret_document(body).await?;
    check_new_name(&name)?;
    let update = UserUpdate {
        password: password.map(Some),
        scram,
        add_roles: roles,
        add_certificates: certificates,
        limits,
        ..UserUpdate::default()
    };
    let edits = UserEdits::of(&call, update).await?;
    let mut changes = vec![Change::AddUser { user: name.clone(), owner }];
    changes.extend(edits.changes(&name, &Record::default()));
    call.change(changes).await
}

/// Refuses a name that HTTP cannot carry. The other APIs and older releases may have added such a user, so only a new
/// name is checked.
fn check_new_name(name: &str) -> Result<(), HttpProblem> {
    let reason = match name {
        "." | ".." => "HTTP clients remove it from a path",
        _ if name.contains(':') => "a login with a password ends the name at its first colon",
        _ => return Ok(()),
    };
    let message = format!("{name:?} is not valid as the name of a user, because {reason}");
    Err(HttpProblem::invalid(message, "choose another name").with_status(StatusCode::UNPROCESSABLE_ENTITY))
}

/// `PATCH /v1/users/{user}`.
async fn update(call: Call, body: Body) -> ChangeResult {
    let (name, update): (_, UserUpdate) = (call.name(2)?, call.secret_document(body).await?);
    if update == UserUpdate::default() {
        return Err(invalid("the document changes nothing"));
    }
    let password = update.password.clone().flatten().map(|SecretText(text)| text);
    let edits = UserEdits::of(&call, update).await?;
    let changed =
        call.node.change_users_with_password(password.as_deref(), |record| Ok(edits.changes(&name, record)));
    Ok(confirmed(changed.await.map_err(rejected)?))
}

/// `DELETE /v1/users/{user}`.
async fn remove(call: Call) -> ChangeResult {
    call.change(vec![Change::RemoveUser(call.name(2)?)]).await
}

/// The changes of one user, with the password hashed.
struct UserEdits {
    /// The edits that do not depend on the user's current state.
    fixed: Vec<UserEdit>,
    add_certificates: BTreeSet<(Api, String)>,
    remove_certificates: BTreeSet<(Api, String)>,
    limits: Option<UserLimits>,
}

impl UserEdits {
    async fn of(call: &Call, update: UserUpdate) -> Result<UserEdits, HttpProblem> {
        let UserUpdate {
            password,
            scram,
            add_roles,
            remove_roles,
            add_certificates,
            remove_certificates,
            disabled,
            limits,
            owner,
        } = update;
        let (add_certificates, remove_certificates) =
            (certificates(add_certificates)?, certificates(remove_certificates)?);
        let mut fixed: Vec<UserEdit> = remove_roles.into_iter().map(UserEdit::RemoveRole).collect();
        fixed.extend(owner.map(UserEdit::Owner));
        fixed.extend(add_roles.into_iter().map(UserEdit::AddRole));
        fixed.extend(disabled.map(UserEdit::Disabled));
        match password {
            Some(Some(SecretText(password))) if password.is_empty() => {
                return Err(invalid("the password is empty"));
            }
            Some(Some(SecretText(password))) => {
                fixed.push(UserEdit::Password(Some(call.state.hash_password(password.as_bytes()).await?)));
                if scram {
                    fixed.push(UserEdit::Scram(Some(kafka_users::scram(password).await?.to_secret())));
                }
            }
            _ if scram => return Err(invalid("`scram` needs a password in the same request")),
            Some(None) => fixed.push(UserEdit::Password(None)),
            None => {}
        }
        Ok(UserEdits { fixed, add_certificates, remove_certificates, limits })
    }

    fn changes(&self, name: &str, record: &Record) -> Vec<Change> {
        let (user, mut edits) = (record.users.get(name), self.fixed.clone());
        if !self.add_certificates.is_empty() || !self.remove_certificates.is_empty() {
            let old = user.iter().flat_map(|user| user.certificates.difference(&self.remove_certificates));
            edits.push(UserEdit::Certificates(old.chain(&self.add_certificates).cloned().collect()));
        }
        if let Some(new) = self.limits {
            let old = user.map(|user| user.limits).unwrap_or_default();
            edits.push(UserEdit::Limits(Limits {
                requests_per_s: new.requests_per_s.or(old.requests_per_s).filter(|limit| *limit > 0),
                bytes_per_s: new.bytes_per_s.or(old.bytes_per_s).filter(|limit| *limit > 0),
                connections: new.connections.or(old.connections).filter(|limit| *limit > 0),
            }));
        }
        edits.into_iter().map(|edit| Change::EditUser { user: name.to_owned(), edit }).collect()
    }
}

fn certificates(names: Vec<CertificateName>) -> Result<BTreeSet<(Api, String)>, HttpProblem> {
    names
        .into_iter()
        .map(|CertificateName { api, name }| Ok((api.parse::<Api>().map_err(rejected)?, name)))
        .collect()
}

fn in_body(name: &str, user: &User) -> api::User {
    let Limits { requests_per_s, bytes_per_s, connections } = user.limits;
    let certificate =
        |(api, name): &(Api, String)| CertificateName { api: api.name().to_owned(), name: name.clone() };
    let only_at = user.password.as_ref().and_then(|password| password.only_at);
    api::User {
        name: name.to_owned(),
        owner: user.owner.clone(),
        disabled: user.is_disabled,
        roles: user.roles.iter().cloned().collect(),
        password: user.password.is_some(),
        password_only_at: only_at.map(|api| api.name().to_owned()),
        scram: user.scram.is_some(),
        certificates: user.certificates.iter().map(certificate).collect(),
        tokens: tokens::of_user(name, user).collect(),
        limits: UserLimits { requests_per_s, bytes_per_s, connections },
    }
}
