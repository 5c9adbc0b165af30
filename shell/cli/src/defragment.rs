//! `quorate defragment`: returns unused space of the nodes' state files to their file systems, one node after the
//! other.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    args::Connection,
    client::{Repeat, Request},
    failure::{Exit, Failure},
    output::{readable_bytes, say},
    status::ask_all,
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
        let node = client.only(endpoint.clone());
        if let Err(error) = node.ask(http::Method::GET, "/v1/status".to_owned(), None, Repeat::Read).await {
            failed.push(error.to_string());
            continue;
        }
        let request = Request {
            method: http::Method::POST,
            path: "/v1/defragment".to_owned(),
            headers: Vec::new(),
            body: Default::default(),
        };
        match client.attempt(&endpoint, &request, WAIT).await {
            Ok(answer) => {
                let mut node: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                let length = |field: &str| readable_bytes(node[field].as_u64().unwrap_or_default());
                if !json {
                    say!("{endpoint}: {} before, {} now", length("before_bytes"), length("after_bytes"));
                }
                node["http"] = json!(endpoint.to_string());
                nodes.push(node);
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
