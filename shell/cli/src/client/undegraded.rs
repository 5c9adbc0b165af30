//! Requests of bulk commands, which must never get a degraded response: a request that names its level gets that
//! level, or is rejected.

use std::sync::Arc;

use http::Method;
use quorate::{Applied, Code};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::OnceCell;
use types::{Contract, contract::OnPartition};

use super::{Answer, AttemptError, CallError, Client, RemoteProblem, Repeat, Request};

/// Names the levels of a degrading keyspace's contract in each request. Clones share the contract.
#[derive(Clone, Default)]
pub struct Undegraded {
    /// The contract if it degrades. The first request looks it up, within the retries of its command.
    contract: Arc<OnceCell<Option<Contract>>>,
}

impl Undegraded {
    /// Sends a request that names no level itself to the keyspace with this path.
    pub async fn call(
        &self,
        client: &Client,
        keyspace: &str,
        mut request: Request,
        repeat: Repeat,
    ) -> Result<Answer, CallError> {
        let is_read = repeat == Repeat::Read;
        if let Some(contract) = self.contract.get_or_try_init(|| degrading(client, keyspace)).await? {
            request.path.push(if request.path.contains('?') { '&' } else { '?' });
            request.path +=
                &if is_read { format!("read={}", contract.read) } else { format!("ack={}", contract.ack) };
            return client.call(&request, repeat).await;
        }
        let answer = client.call(&request, repeat).await?;
        if answer.receipt.as_ref().is_none_or(|receipt| receipt["degraded"].is_null()) {
            return Ok(answer);
        }
        let applied = if is_read { Applied::NotApplied } else { Applied::Unknown };
        let detail =
            "the contract changed to on_partition = degrade during the command, and a node is degraded";
        let mut problem = RemoteProblem::new(Code::Conflict.name(), applied, detail);
        problem.next_step = "run the command again once a majority is back".into();
        Err(CallError {
            error: AttemptError::Problem(Box::new(problem)),
            endpoint: client.endpoints()[0].clone(),
            attempts: answer.attempts,
            maybe_applied: !is_read,
            repeat,
        })
    }
}

async fn degrading(client: &Client, keyspace: &str) -> Result<Option<Contract>, CallError> {
    let found = match client.ask(Method::GET, format!("{keyspace}?read=eventual"), None, Repeat::Read).await {
        Err(error) => match error.code().map(Code::from_name) {
            // A release that does not know this parameter cannot degrade.
            Some(Code::InvalidArgument) => Value::Null,
            // The node may not have learned of a new keyspace yet.
            Some(Code::KeyspaceNotFound) => {
                client.ask(Method::GET, keyspace.to_owned(), None, Repeat::Read).await?
            }
            _ => return Err(error),
        },
        Ok(found) => found,
    };
    Ok(Contract::deserialize(&found["contract"])
        .ok()
        .filter(|contract| contract.on_partition == OnPartition::Degrade))
}
