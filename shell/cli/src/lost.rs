//! `quorate lost-writes`: lists writes that were acknowledged early and did not survive a failover.

use http::Method;
use serde_json::{Value, json};

use crate::{
    args::LostWrites,
    client::{Client, Repeat, api::encode},
    failure::{Failure, note},
    keyspaces,
    output::say,
};

/// Number of items acknowledged in one request.
const ACKNOWLEDGED_AT_ONCE: usize = 100;

/// Runs `quorate lost-writes`.
///
/// # Errors
/// If the cluster does not answer.
pub async fn run(args: LostWrites, json: bool) -> Result<(), Failure> {
    let client = args.connection.client()?;
    let mut items = listed(&client).await?;
    if let Some(keyspace) = args.only.as_deref().or(args.connection.named_keyspace()) {
        items.retain(|item| item["keyspace"] == keyspace);
        // An empty list for a misspelled name would suggest that nothing was lost.
        if items.is_empty()
            && let Err(failure) = keyspaces::get(&client, &format!("/{}", encode(keyspace.as_bytes()))).await
        {
            note(&failure.message, failure.next_step.as_deref());
        }
    }
    match args.acknowledge.as_deref() {
        None if json => say!("{}", json!({"items": items})),
        None => print(&items),
        Some(named) => {
            let chosen: Vec<&str> = match named {
                "all" => items.iter().filter_map(|item| item["id"].as_str()).collect(),
                id => vec![id],
            };
            let mut acknowledged = 0;
            for some in chosen.chunks(ACKNOWLEDGED_AT_ONCE) {
                let path = format!("/v1/lost-writes?ids={}", encode(some.join(",").as_bytes()));
                // The request is safe to repeat: a repetition finds nothing left to acknowledge.
                let answer = client.ask(Method::DELETE, path, None, Repeat::Keyed).await?;
                acknowledged += answer["acknowledged"].as_u64().unwrap_or(0);
            }
            match json {
                true => say!("{}", json!({"acknowledged": acknowledged})),
                false => say!("acknowledged {acknowledged} of {}", chosen.len()),
            }
        }
    }
    Ok(())
}

async fn listed(client: &Client) -> Result<Vec<Value>, Failure> {
    let mut items = Vec::new();
    let mut path = "/v1/lost-writes".to_owned();
    loop {
        let page = client.ask(Method::GET, path, None, Repeat::Read).await?;
        items.extend(page["items"].as_array().cloned().unwrap_or_default());
        match page["next"].as_str() {
            Some(next) => path = format!("/v1/lost-writes?after={}", encode(next.as_bytes())),
            None => return Ok(items),
        }
    }
}

fn print(items: &[Value]) {
    if items.is_empty() {
        say!("no writes are listed as lost");
    }
    for item in items {
        let text = |field: &str| item[field].as_str().unwrap_or_default().to_owned();
        let (id, keyspace) = (text("id"), text("keyspace"));
        match item["kind"].as_str() {
            Some("write") => say!(
                "{id}  {keyspace}  {} {}  {}, acknowledged: {}, by node {} at {} ms{}",
                text("operation"),
                text("key"),
                text("state"),
                text("acknowledged"),
                item["leader"],
                item["wall_ms"],
                match (text("client"), text("request_id")) {
                    (client, request) if client.is_empty() && request.is_empty() => String::new(),
                    (client, request) => format!(", client {client:?}, request {request:?}"),
                }
            ),
            Some("bound") => say!(
                "{id}  {keyspace}  nodes {} have not returned: writes that they acknowledged before term {} after index {} may be lost",
                item["nodes"],
                item["before_term"],
                item["after_index"]
            ),
            _ => say!(
                "{id}  {keyspace}  {} more writes of term {} by node {}, not listed individually",
                item["writes"],
                item["term"],
                item["leader"]
            ),
        }
    }
}
