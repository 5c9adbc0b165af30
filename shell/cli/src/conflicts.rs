//! `quorate conflicts`: lists superseded writes of a leaderless keyspace, which reads do not return.

use quorate::{Keyspace, api::conflicts::Conflict};
use serde_json::{Value, json};

use crate::{
    args::Conflicts,
    client::Call,
    failure::Failure,
    output::{say, verbatim_items},
};

/// Number of characters of a value that are shown.
const SHOWN_MAX: usize = 60;

/// Runs `quorate conflicts`.
///
/// # Errors
/// If the cluster does not respond, or the keyspace has no such list.
pub async fn run(args: Conflicts, json: bool) -> Result<(), Failure> {
    let (items, dropped) = listed(&args.connection.keyspace()?).await?;
    let (items, documents): (Vec<Conflict>, Vec<Value>) = items.into_iter().unzip();
    if json {
        say!("{}", json!({"items": documents, "dropped": dropped}));
        return Ok(());
    }
    if items.is_empty() {
        say!("no writes were superseded");
    }
    items.iter().for_each(|item| say!("{}", line(item)));
    if dropped > 0 {
        say!("{dropped} earlier writes are no longer listed");
    }
    Ok(())
}

/// All items, each with its JSON as the node sent it, and the number of items that are no longer listed.
///
/// # Errors
/// As for [`run`].
pub async fn listed(keyspace: &Keyspace) -> Result<(Vec<(Conflict, Value)>, u64), Failure> {
    let (mut items, mut after) = (Vec::new(), None);
    loop {
        let page = keyspace.conflicts(after.as_deref()).send().await?;
        let documents = verbatim_items(&page, "items");
        let page = page.into_result();
        items.extend(page.items.into_iter().zip(documents));
        after = page.next;
        if after.is_none() {
            return Ok((items, page.dropped));
        }
    }
}

fn line(item: &Conflict) -> String {
    let Conflict { key, part, value, value_bytes, origin, by, .. } = item;
    let part = part.as_ref().map(|part| format!("  {}", spelling::printable(part))).unwrap_or_default();
    let text = String::from_utf8_lossy(value).escape_debug().to_string();
    let shown: String = text.chars().take(SHOWN_MAX).collect();
    let is_cut = shown.len() < text.len() || value.len() as u64 != *value_bytes;
    let more = if is_cut { format!("... ({value_bytes} bytes)") } else { String::new() };
    let (wall_ms, by_ms) = (origin.wall_ms, by.wall_ms);
    let (node, by_node) = (node(origin.node), node(by.node));
    format!("{key}{part}  \"{shown}\"{more}  by {node} at {wall_ms} ms; later: {by_node} at {by_ms} ms")
}

fn node(number: Option<u64>) -> String {
    number.map_or_else(|| "a node whose disk is lost".to_owned(), |node| format!("node {node}"))
}
