//! `quorate ledger`: requests that clients could save, as recorded by each node.

use cli_support::status::ask_all;
use comfy_table::{Table, presets};
use quorate::{Response, api::ledger::Ledger, wire::Endpoint};
use serde_json::{Value, json};
use spelling::printable;

use crate::{
    args::Connection,
    failure::{Exit, Failure, note},
    output::{say, with_fields},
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
        match client.ledger().response_of(&endpoint, connection.timeout()).await {
            Ok(ledger) => nodes.push((endpoint, ledger)),
            Err(error) => failed.push(format!("{endpoint}: {error}")),
        }
    }
    if let (true, Some(error)) = (nodes.is_empty(), failed.last()) {
        return Err(Failure::new(Exit::Unavailable, format!("no endpoint answers ({error})"))
            .next("see which nodes answer with `quorate status`"));
    }
    if json {
        let document = |(endpoint, ledger): &(Endpoint, Response<Ledger>)| {
            with_fields(ledger.json(), [("http", json!(endpoint.to_string()))])
        };
        say!("{}", json!({ "nodes": nodes.iter().map(document).collect::<Value>(), "unanswered": failed }));
    } else {
        say!("{}", table(&nodes));
        failed.iter().for_each(|error| note(&format!("the calls of one node are missing ({error})"), None));
    }
    Ok(())
}

/// Builds a table with a row for each client at each node.
fn table(nodes: &[(Endpoint, Response<Ledger>)]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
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
    for (_, ledger) in nodes {
        for client in &ledger.clients {
            let most = client.most_repeated.first().map(|most| {
                format!(
                    "{} ({} times in {:.1} s)",
                    printable(&most.read),
                    most.times,
                    most.in_ms as f64 / 1_000.0
                )
            });
            table.add_row([
                printable(&client.client).into_owned(),
                ledger.node.to_string(),
                client.reads.to_string(),
                client.repeated_reads.to_string(),
                client.chained_reads.to_string(),
                client.chain_longest.to_string(),
                client.calls_saved.to_string(),
                most.unwrap_or_default(),
            ]);
        }
    }
    table
}
