//! The users of the Kafka API. Kafka's own requests cannot create the first user, since they need one.

use axum::{
    Json, Router,
    body::Body,
    http::{HeaderMap, Uri},
    routing::{get, put},
};
use gateway::{kafka_users as users, streams::off_runtime};
use kafka::sasl::Password;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{HttpProblem, RequestState, body, params, path};

/// Longest password, in characters.
pub(super) const PASSWORD_CHARS_MAX: usize = 1_024;
/// Enough for the longest password with every character escaped.
const BODY_BYTES_MAX: usize = 16 * 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewPassword {
    password: String,
}

pub(super) fn routes() -> Router {
    Router::new().route("/v1/kafka/users", get(list)).route("/v1/kafka/users/{user}", put(set).delete(remove))
}

async fn list(state: RequestState) -> Result<Json<Value>, HttpProblem> {
    let users = users::read(&state.node()?).await?;
    let listed = users.names().map(|name| {
        let mechanisms: Vec<_> = users.credentials(name).map(|(scram, _)| scram.name()).collect();
        json!({"name": name, "mechanisms": mechanisms})
    });
    Ok(Json(json!({"users": listed.collect::<Vec<_>>()})))
}

async fn set(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, HttpProblem> {
    let (name, deadline) = (name(&uri)?, Instant::now() + params::time_limit(&headers)?);
    let password = password(&body::read(&state, &headers, body, deadline, BODY_BYTES_MAX).await?.bytes)?;
    let salt = users::entropy()?;
    let password = off_runtime(move || Password::hash(&password, salt)).await;
    let node = state.node()?;
    let stored = users::change(&node, |users| {
        let existed = users.credentials(&name).next().is_some();
        users.set_password(&name, &password).map(|()| existed)
    });
    let existed = stored.await?.map_err(|failure| {
        HttpProblem::invalid(failure.to_string(), "correct the name, or remove another user")
    })?;
    Ok(Json(json!({"name": name, "existed": existed})))
}

async fn remove(state: RequestState, uri: Uri) -> Result<Json<Value>, HttpProblem> {
    let name = name(&uri)?;
    let existed = users::change(&state.node()?, |users| users.remove(&name)).await?;
    Ok(Json(json!({"name": name, "existed": existed})))
}

fn name(uri: &Uri) -> Result<String, HttpProblem> {
    String::from_utf8(path::decode(uri.path().rsplit('/').next().unwrap_or_default())?)
        .map_err(|_| HttpProblem::invalid("the user's name is not UTF-8", "percent-encode its UTF-8 bytes"))
}

/// The parser's error is dropped, since it may quote the password.
fn password(body: &[u8]) -> Result<String, HttpProblem> {
    let is_object = body.trim_ascii_start().starts_with(b"{");
    match serde_json::from_slice(body) {
        Ok(NewPassword { password })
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
