//! The users of the Kafka API, which are one fact of the meta group. Earlier releases store that fact without
//! reading it, so it needs no cluster version.

use std::time::Duration;

use kafka::sasl::Users;
use node::{CatalogAnswer, CatalogOp, Fact, FactOp, Op, ReplyBody, Request};
use types::{ErrorCode, Problem};

use crate::NodeHandle;

const FACT: &str = "kafka/users";
/// Time limit of a request to the node. Kafka's clients wait for 30 s by default.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Attempts at a change while others change the users concurrently.
const ATTEMPTS_MAX: usize = 16;

/// The current users, confirmed by the meta group's leader.
pub async fn read(node: &NodeHandle) -> Result<Users, Problem> {
    decode(&ask(node, FactOp::Get).await?)
}

/// Changes the users atomically. `edit` may run on several versions.
pub async fn change<T>(node: &NodeHandle, edit: impl Fn(&mut Users) -> T) -> Result<T, Problem> {
    let mut attempts = 1;
    loop {
        let fact = ask(node, FactOp::Get).await?;
        let mut users = decode(&fact)?;
        let (result, value) = (edit(&mut users), users.encode());
        if value == fact.value {
            return Ok(result);
        }
        match ask(node, FactOp::Put { value, revision: fact.revision }).await {
            Err(problem) if problem.code == ErrorCode::Conflict && attempts < ATTEMPTS_MAX => attempts += 1,
            stored => return stored.map(|_| result),
        }
    }
}

/// Random bytes for a salt, a nonce or a secret.
pub fn entropy() -> Result<[u8; 32], Problem> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| {
        Problem::not_applied(
            ErrorCode::Unavailable,
            format!("the system has no random bytes: {error}"),
            "use another node",
        )
    })?;
    Ok(bytes)
}

fn decode(fact: &Fact) -> Result<Users, Problem> {
    if fact.revision == 0 {
        return entropy().map(Users::new);
    }
    Users::decode(&fact.value).ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::UnsupportedVersion,
            "this release cannot read the Kafka users",
            "upgrade this node",
        )
    })
}

async fn ask(node: &NodeHandle, op: FactOp) -> Result<Fact, Problem> {
    match node.request(Request::new(FACT, Op::Catalog(CatalogOp::Fact(op))), TIME_LIMIT).await?.body {
        ReplyBody::Catalog(CatalogAnswer::Fact(fact)) => Ok(fact),
        _ => unreachable!("the node answers a request about a fact with the fact"),
    }
}
