//! `quorate defragment`: returns unused space of the nodes' state files to their file systems, one node after the
//! other.

use std::time::{Duration, Instant};

use cli_support::status::ask_all;
use quorate::Client;
use serde_json::json;

use crate::{
    args::Connection,
    client::{Call, only},
    failure::{Exit, Failure},
    output::{readable_bytes, say, with_fields},
    progress::Progress,
};

/// Time limit of a node that works. The server's own limit is shorter.
const WAIT: Duration = Duration::from_hours(7);
/// Time limit of a node that gives no status. A node pauses while it shrinks its file in place.
const SILENCE_MAX: Duration = Duration::from_mins(11);
const STATUS_EVERY: Duration = Duration::from_secs(2);

/// Runs `quorate defragment`.
///
/// # Errors
/// If a node does not respond, or has no space for a shorter copy. All other nodes are still defragmented.
pub async fn run(connection: &Connection, json: bool) -> Result<(), Failure> {
    let client = connection.client()?;
    let (endpoints, _) = ask_all(connection).await?;
    let (mut nodes, mut failed) = (Vec::new(), Vec::new());
    let progress = Progress::counting("defragmenting", "nodes", Some(endpoints.len() as u64), json);
    for endpoint in endpoints {
        let node = only(&client, &endpoint);
        // The status is checked first, since a node that hangs would otherwise use up the long time limit.
        if let Err(error) = node.status().send().await
            && !error.is_denial()
        {
            failed.push(error.to_string());
            continue;
        }
        let ended = tokio::select! {
            answer = client.defragment().response_of(&endpoint, WAIT) => answer.map_err(|error| error.to_string()),
            () = until_silent(&node, &progress) => {
                Err("the node stopped responding, and may still be defragmenting".to_owned())
            }
        };
        progress.add_path();
        match ended {
            Ok(answer) => {
                if !json {
                    let [before, now] = [answer.before_bytes, answer.after_bytes].map(readable_bytes);
                    progress.suspend(|| say!("{endpoint}: {before} before, {now} now"));
                }
                nodes.push(with_fields(answer.json(), [("http", json!(endpoint.to_string()))]));
            }
            Err(error) => failed.push(format!("{endpoint}: {error}")),
        }
    }
    progress.finish();
    if json {
        say!("{}", json!({ "nodes": nodes }));
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::Error, failed.join("; "))
        .next("see which nodes answer, and their free space, with `quorate status`"))
}

/// Keeps the progress current, and ends once the node has given no status for too long.
async fn until_silent(node: &Client, progress: &Progress) {
    let mut heard = Instant::now();
    while heard.elapsed() < SILENCE_MAX {
        tokio::time::sleep(STATUS_EVERY).await;
        if node.status().send().await.err().is_none_or(|error| error.is_denial()) {
            heard = Instant::now();
        }
        progress.add_paths(0);
    }
}
