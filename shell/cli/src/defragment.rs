//! `quorate defragment`: returns unused space of the nodes' state files to their file systems, one node after the
//! other.

use std::time::Duration;

use cli_support::status::ask_all;
use serde_json::json;

use crate::{
    args::Connection,
    client::{Call, only},
    failure::{Exit, Failure},
    output::{readable_bytes, say, with_fields},
};

/// Time limit of a node. A large file takes minutes on a slow disk, but the server's own limit is shorter.
const WAIT: Duration = Duration::from_secs(660);

/// Runs `quorate defragment`.
///
/// # Errors
/// If a node does not respond, or has no space for a shorter copy. All other nodes are still defragmented.
pub async fn run(connection: &Connection, json: bool) -> Result<(), Failure> {
    let client = connection.client()?;
    let (endpoints, _) = ask_all(connection).await?;
    let (mut nodes, mut failed) = (Vec::new(), Vec::new());
    for endpoint in endpoints {
        // The status is checked first, since a node that hangs would otherwise use up the long time limit.
        if let Err(error) = only(&client, &endpoint).status().send().await
            && !error.is_denial()
        {
            failed.push(error.to_string());
            continue;
        }
        match client.defragment().response_of(&endpoint, WAIT).await {
            Ok(answer) => {
                if !json {
                    let [before, now] = [answer.before_bytes, answer.after_bytes].map(readable_bytes);
                    say!("{endpoint}: {before} before, {now} now");
                }
                nodes.push(with_fields(answer.json(), [("http", json!(endpoint.to_string()))]));
            }
            Err(error) => failed.push(format!("{endpoint}: {error}")),
        }
    }
    if json {
        say!("{}", json!({ "nodes": nodes }));
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::Error, failed.join("; "))
        .next("see which nodes answer, and their free space, with `quorate status`"))
}
