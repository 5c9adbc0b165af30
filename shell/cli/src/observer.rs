//! Reads of reports that one node, the observer, gathers from all nodes.

use std::time::Duration;

use cli_support::status::ask_all;
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use quorate::{Client, Code, ReadCall, Response};

use crate::{
    args::Connection,
    client::{CallError, for_long_requests, only},
    failure::{Failure, note},
};

/// Time after which the next endpoint is asked too.
const HEAD_START: Duration = Duration::from_millis(250);

/// Returns the first report that arrives, with a client of its observer. An observer waits for silent peers, so no time
/// limit tells it from a paused node. The requests therefore overlap.
///
/// # Errors
/// If no endpoint has the report, the user may not read it, or its keyspace does not exist.
pub async fn ask<T>(
    connection: &Connection,
    report: impl Fn(&Client) -> ReadCall<T>,
) -> Result<(Client, Response<T>), Failure> {
    let client = connection.client()?;
    let mut requests = FuturesUnordered::new();
    for (place, endpoint) in (0_u32..).zip(client.endpoints()) {
        let observer = for_long_requests(&only(&client, endpoint));
        let call = report(&observer);
        let delay = (HEAD_START * place).min(connection.timeout() / 2);
        requests.push(async move {
            tokio::time::sleep(delay).await;
            (observer, call.response().await)
        });
    }
    let mut last = Failure::usage("no endpoint is named");
    while let Some((observer, result)) = requests.next().await {
        let error = match result {
            Ok(response) => return Ok((observer, response)),
            Err(error) => error,
        };
        last = CallError::of_read(&error).into();
        if error.is_denial() || error.code() == Code::KeyspaceNotFound {
            break;
        }
    }
    Err(last)
}

/// The reports of the endpoints that the observer lacks. This client may reach both sides of a partition.
///
/// # Errors
/// If an endpoint is malformed.
pub async fn ask_missing<T>(
    connection: &Connection,
    missing: &[u64],
    report: impl Fn(&Client) -> ReadCall<T>,
) -> Result<Vec<Response<T>>, Failure> {
    if missing.is_empty() {
        return Ok(Vec::new());
    }
    let client = connection.client()?;
    let (endpoints, statuses) = ask_all(connection).await?;
    let mut requests = Vec::new();
    for (endpoint, answer) in endpoints.iter().zip(statuses) {
        if answer.is_ok_and(|answer| missing.contains(&answer.status.node)) {
            requests.push(report(&client).response_of(endpoint, connection.timeout()));
        }
    }
    let responses = join_all(requests).await;
    Ok(responses.into_iter().flatten().collect())
}

/// Says that a report lacks the entries of a node.
pub fn note_missing(entries: &str, node: u64) {
    note(
        &format!("the {entries} of node {node} are missing: it is silent, or an upgrade is not finished"),
        Some("see `quorate status`"),
    );
}
