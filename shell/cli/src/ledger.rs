//! `quorate ledger`: requests that clients could save, as recorded by each node.

use comfy_table::{Table, presets};
use serde_json::{Value, json};

use crate::{
    args::Connection,
    client::Request,
    failure::{Exit, Failure, note},
    output::say,
    status::ask_all,
};

/// Runs `quorate ledger`.
///
/// # Errors
/// If no node answers.
pub async fn run(connection: &Connection, json: bool) -> Result<(), Failure> {
    let client = connection.client()?;
    let (endpoints, _) = ask_all(connection).await?;
    let (mut nodes, mut failed) = (Vec::new(), Vec::new());
    for endpoint in endpoints {
        let request = Request {
            method: http::Method::GET,
            path: "/v1/ledger".to_owned(),
            headers: Vec::new(),
            body: Default::default(),
        };
        match client.attempt(&endpoint, &request, connection.timeout()).await {
            Ok(answer) => {
                let mut ledger: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                ledger["http"] = json!(endpoint.to_string());
                nodes.push(ledger);
            }
            Err(error) => failed.push(format!("{endpoint}: {error}")),
        }
    }
    if let (true, Some(error)) = (nodes.is_empty(), failed.last()) {
        return Err(Failure::new(Exit::Unavailable, format!("no endpoint answers ({error})"))
            .next("see which nodes answer with `quorate status`"));
    }
    if json {
        say!("{}", json!({ "nodes": nodes, "unanswered": failed }));
    } else {
        say!("{}", table(&nodes));
        failed.iter().for_each(|error| note(&format!("the calls of one node are missing ({error})"), None));
    }
    Ok(())
}

/// Builds a table with a row for each client at each node.
fn table(nodes: &[Value]) -> Table {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING);
    table.set_header([
        "CLIENT",
        "NODE",
        "READS",
        "REPEATED",
        "IN CHAINS",
        "LONGEST CHAIN",
        "CALLS SAVED",
        "READ MOST",
    ]);
    for node in nodes {
        for client in node["clients"].as_array().into_iter().flatten() {
            let most = &client["most_repeated"][0];
            let most = most["read"].as_str().map(|read| {
                let seconds = most["in_ms"].as_f64().unwrap_or_default() / 1_000.0;
                format!("{read} ({} times in {seconds:.1} s)", most["times"])
            });
            let text = |field: &str| client[field].as_str().unwrap_or_default().to_owned();
            let number = |field: &str| client[field].to_string();
            table.add_row([
                text("client"),
                node["node"].to_string(),
                number("reads"),
                number("repeated_reads"),
                number("chained_reads"),
                number("chain_longest"),
                number("calls_saved"),
                most.unwrap_or_default(),
            ]);
        }
    }
    table
}
