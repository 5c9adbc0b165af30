//! The users of the Kafka API. Kafka's own requests cannot create the first user, since they need one.
//!
//! Once access control is enforced, a Kafka user is a user of the cluster who can log in with SCRAM.

use access::{Change, Need, UserEdit};
use axum::{
    Json,
    body::Body,
    http::{HeaderMap, Method, Uri},
};
use gateway::{NodeHandle, kafka_users as users, streams::off_runtime};
use kafka::sasl::{Password, USER_BYTES_MAX};
use quorate_api::kafka_users::{KafkaPassword, KafkaUser, KafkaUserChanged, KafkaUsers, PASSWORD_CHARS_MAX};
use serde_json::json;
use tokio::time::Instant;
use types::Problem;

use super::{HttpProblem, RequestState, body, params, path};
use crate::route::{Content, Parameter, Route};

/// Enough for the longest password with every character escaped.
const BODY_BYTES_MAX: usize = 16 * 1024;

const USER: Parameter = Parameter::path(
    "user",
    || json!({"type": "string", "minLength": 1}),
    "Name of the user: at most 255 bytes, without control characters.",
);
const _: () = assert!(USER_BYTES_MAX == 255, "the description of the parameter states the limit");

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/kafka/users/{user}";
    let changing = |route: Route| {
        route
            .parameters(&[USER])
            .response(200, Content::json::<KafkaUserChanged>("The change was made."))
            .errors(&[400, 404, 412, 413, 422, 429, 503, 504, 507])
    };
    let set_summary = "Add a user of the Kafka API, or replace the user's password";
    vec![
        Route::new(Method::GET, "/v1/kafka/users", list, "listKafkaUsers", "List the users of the Kafka API")
            .response(200, Content::json::<KafkaUsers>("All users."))
            .errors(&[429, 503, 504]),
        changing(Route::new(Method::PUT, path, set, "putKafkaUser", set_summary)).body(Content::json::<
            KafkaPassword,
        >(
            "The password."
        )),
        changing(Route::new(
            Method::DELETE,
            path,
            remove,
            "deleteKafkaUser",
            "Remove a user of the Kafka API",
        )),
    ]
}

async fn list(state: RequestState) -> Result<Json<KafkaUsers>, HttpProblem> {
    let node = root(&state).await?;
    let users = if state.is_enforced() {
        state.scram_users(&state.caller).await?
    } else {
        users::read(&node).await?
    };
    let listed = users.names().map(|name| {
        let mechanisms = users.credentials(name).map(|(scram, _)| scram.name().to_owned()).collect();
        KafkaUser { name: name.to_owned(), mechanisms }
    });
    Ok(Json(KafkaUsers { users: listed.collect() }))
}

async fn set(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<KafkaUserChanged>, HttpProblem> {
    let (name, deadline) = (name(&uri)?, Instant::now() + params::time_limit(&headers)?);
    let password = password(&body::read(&state, &headers, body, deadline, BODY_BYTES_MAX).await?.bytes)?;
    let node = root(&state).await?;
    if state.is_enforced() {
        let existed = set_enforced(&state, &node, &name, password).await?;
        return Ok(Json(KafkaUserChanged { name, existed }));
    }
    let password = scram(password).await?;
    let stored = users::change(&node, |users| {
        let existed = users.credentials(&name).next().is_some();
        users.set_password(&name, &password).map(|()| existed)
    });
    let existed = stored.await?.map_err(|failure| {
        HttpProblem::invalid(failure.to_string(), "correct the name, or remove another user")
    })?;
    Ok(Json(KafkaUserChanged { name, existed }))
}

async fn remove(state: RequestState, uri: Uri) -> Result<Json<KafkaUserChanged>, HttpProblem> {
    let name = name(&uri)?;
    let node = root(&state).await?;
    let existed = if state.is_enforced() {
        let existed = node.users().await?.users.get(&name).is_some_and(|user| user.scram.is_some());
        if existed {
            node.change_users(|_| Ok(vec![Change::RemoveUser(name.clone())])).await?;
        }
        existed
    } else {
        users::change(&node, |users| users.remove(&name)).await?
    };
    Ok(Json(KafkaUserChanged { name, existed }))
}

/// The node, if the caller is root.
async fn root(state: &RequestState) -> Result<NodeHandle, Problem> {
    let node = state.node()?;
    node.check(&[Need::Root]).await?;
    Ok(node)
}

/// Sets the password of a user of the cluster, and returns whether it was a Kafka user. A new user has no grants.
async fn set_enforced(
    state: &RequestState,
    node: &NodeHandle,
    name: &str,
    password: String,
) -> Result<bool, Problem> {
    let existed = node.users().await?.users.get(name).is_some_and(|user| user.scram.is_some());
    let hash = state.hash_password(password.as_bytes()).await;
    let verifiers = scram(password).await?.to_secret();
    let edit = |edit| Change::EditUser { user: name.to_owned(), edit };
    node.change_users(|record| {
        let first = match record.users.get(name) {
            None => Some(Change::AddUser { user: name.to_owned(), owner: None }),
            // PLAIN would still accept the user's other password.
            Some(user) if user.password.is_some() => Some(edit(UserEdit::Password(Some(hash.clone()?)))),
            Some(_) => None,
        };
        Ok(first.into_iter().chain([edit(UserEdit::Scram(Some(verifiers.clone())))]).collect())
    })
    .await?;
    Ok(existed)
}

/// The SCRAM verifiers of a password, with a new salt.
pub(super) async fn scram(password: String) -> Result<Password, Problem> {
    let salt = users::entropy()?;
    Ok(off_runtime(move || Password::hash(&password, salt)).await)
}

fn name(uri: &Uri) -> Result<String, HttpProblem> {
    String::from_utf8(path::decode(uri.path().rsplit('/').next().unwrap_or_default())?)
        .map_err(|_| HttpProblem::invalid("the user's name is not UTF-8", "percent-encode its UTF-8 bytes"))
}

/// The parser's error is dropped, since it may quote the password.
fn password(body: &[u8]) -> Result<String, HttpProblem> {
    let is_object = body.trim_ascii_start().starts_with(b"{");
    match serde_json::from_slice(body) {
        Ok(KafkaPassword { password })
            if is_object && (1..=PASSWORD_CHARS_MAX).contains(&password.chars().count()) =>
        {
            Ok(password)
        }
        _ => Err(HttpProblem::invalid(
            format!("the request has no password of 1 to {PASSWORD_CHARS_MAX} characters"),
            "send {\"password\": \"...\"}",
        )),
    }
}
