//! `quorate mcp`: offers the cluster as tools for an agent, with the Model Context Protocol over standard input and
//! output.
//!
//! A process serves one agent, and limits its calls and bytes. The tools use the cluster's HTTP API like any
//! client.

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
mod budget;
mod cluster;
mod flags;
mod pages;
mod reads;
mod runs;
mod schemas;
mod streams;
mod tools;
mod watch;
mod words;
mod write;

pub use flags::Mcp;

use std::time::Duration;

use cli_support::{CommandFuture, failure::Failure};
use cluster::Cluster;
use quorate::Client;
use rmcp::{ServiceExt, transport::stdio};
use tools::Tools;

/// Interval at which the cluster's nodes are read.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);

/// Runs `quorate mcp`.
///
/// # Errors
/// If an endpoint is malformed, or the agent does not speak the protocol.
pub fn run(args: Mcp) -> CommandFuture<'static> {
    Box::pin(async move {
        let client = args.connection.session_client(args.connection.timeout())?;
        tokio::spawn(follow_changes(client.explicit()));
        let cluster = Cluster::new(client, &args.agent);
        let tools = Tools::new(cluster, &args);
        let broken = |error: &dyn std::fmt::Display| {
            Failure::error(format!("the client does not speak the Model Context Protocol: {error}"))
                .next("start it from an MCP client: docs/reference/agents.md")
        };
        let service = tools.serve(stdio()).await.map_err(|error| broken(&error))?;
        service.waiting().await.map_err(|error| broken(&error))?;
        Ok(())
    })
}

/// Lets the client follow the cluster's nodes from their first change on. Until then, it uses the named endpoints.
async fn follow_changes(client: Client) {
    loop {
        tokio::time::sleep(FOLLOW_EVERY).await;
        match client.nodes().await {
            Ok(nodes) if nodes.revision > 0 => return client.follow_nodes(FOLLOW_EVERY).await,
            // Each repetition would be a denial in the audit log.
            Err(error) if error.is_denial() => return,
            _ => {}
        }
    }
}
