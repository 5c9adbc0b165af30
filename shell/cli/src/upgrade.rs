//! `quorate upgrade`: shows the cluster's version, and finalizes an upgrade.

use comfy_table::{Table, presets};
use http::Method;
use serde_json::Value;

use crate::{
    args::UpgradeCommand,
    client::{AttemptError, CallError, Client, Repeat},
    failure::Failure,
    output::{readable_seconds, say},
    status::text,
};

/// Runs `quorate upgrade`.
///
/// # Errors
/// If the cluster does not answer or rejects the request.
pub async fn run(command: UpgradeCommand, json: bool) -> Result<(), Failure> {
    let (connection, method, path) = match &command {
        UpgradeCommand::Status(args) => (&args.connection, Method::GET, "/v1/upgrade"),
        UpgradeCommand::Hold(args) if args.undo => (&args.connection, Method::DELETE, "/v1/upgrade/hold"),
        UpgradeCommand::Hold(args) => (&args.connection, Method::PUT, "/v1/upgrade/hold"),
        UpgradeCommand::Finalize(args) => (&args.connection, Method::POST, "/v1/upgrade/finalize"),
    };
    let upgrade = ask(&connection.client()?, method, path).await?;
    if json {
        say!("{upgrade}");
        return Ok(());
    }
    if matches!(command, UpgradeCommand::Status(_)) {
        say!("{}", members(&upgrade));
    }
    say!("{}", summary(&upgrade));
    Ok(())
}

/// Sends a request about the upgrade to a node that supports it.
///
/// # Errors
/// If no node answers, or all run the first release.
pub async fn ask(client: &Client, method: Method, path: &str) -> Result<Value, Failure> {
    // Each request is safe to repeat: a repetition has no further effect.
    let ask = async |client: &Client| client.ask(method.clone(), path.to_owned(), None, Repeat::Keyed).await;
    let mut answer = ask(client).await;
    // Nodes of the first release do not know this route. In the middle of an upgrade, other nodes do.
    for endpoint in client.endpoints() {
        if !answer.as_ref().is_err_and(is_unknown) {
            break;
        }
        answer = ask(&client.only(endpoint.clone())).await;
    }
    match answer {
        Ok(upgrade) => Ok(upgrade),
        Err(error) if is_unknown(&error) => {
            Err(Failure::error("all contacted nodes run the first release, which does not support upgrades")
                .next("upgrade one node: docs/operating/upgrade.md"))
        }
        Err(error) => Err(error.into()),
    }
}

/// Whether a node has no such route, as nodes of the first release report it.
fn is_unknown(error: &CallError) -> bool {
    matches!(&error.error, AttemptError::Problem(problem) if problem.detail.starts_with("there is nothing at"))
}

fn members(upgrade: &Value) -> Table {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING);
    table.set_header(["NODE", "RELEASE", "KNOWS VERSION", "REPORTED"]);
    for member in upgrade["members"].as_array().into_iter().flatten() {
        let reported = match member["silent_ms"].as_u64() {
            Some(silent_ms) => format!("{} s ago", silent_ms / 1_000),
            None => "not since the contacted node started".to_owned(),
        };
        table.add_row([
            text(&member["node"]),
            text(&member["release"]),
            text(&member["newest_version"]),
            reported,
        ]);
    }
    table
}

/// Describes the pending upgrade and the next step.
fn summary(upgrade: &Value) -> String {
    let [cluster, newest] =
        ["cluster_version", "newest_version"].map(|field| upgrade[field].as_u64().unwrap_or(0));
    if cluster >= newest {
        return format!("the cluster is at version {cluster}; no upgrade is pending");
    }
    let next = match upgrade["finalizes_in_s"].as_u64() {
        _ if upgrade["held"] == true => {
            "it is held: finalize it with `quorate upgrade finalize`, or release it with `quorate upgrade hold --undo`".to_owned()
        }
        Some(left_s) => format!(
            "it finalizes automatically when all nodes have run it for another {}; until then, each node can return to the earlier release",
            readable_seconds(left_s)
        ),
        None => "it waits for nodes that run an earlier release: upgrade them".to_owned(),
    };
    format!("the cluster is at version {cluster}; an upgrade to version {newest} is pending\n{next}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pending_upgrade_is_reported_with_the_next_step() {
        let upgrade = |cluster: u64, held: bool, left_s: Option<u64>| {
            summary(
                &json!({"cluster_version": cluster, "newest_version": 2, "held": held, "finalizes_in_s": left_s}),
            )
        };
        assert_eq!(upgrade(2, false, None), "the cluster is at version 2; no upgrade is pending");
        assert!(upgrade(1, false, Some(84_600)).contains("for another 23 h 30 min;"));
        assert!(upgrade(1, true, None).contains("quorate upgrade finalize"));
        assert!(upgrade(1, false, None).ends_with("upgrade them"));
        assert_eq!([readable_seconds(59), readable_seconds(61)], ["59 s", "2 min"]);
    }
}
