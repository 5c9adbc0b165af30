//! `quorate mcp`: offers the cluster as tools for an agent, with the Model Context Protocol over standard input and
//! output.
//!
//! A process serves one agent, and limits its calls and bytes. The tools use the cluster's HTTP API like any
//! client.

mod arguments;
mod budget;
mod cluster;
mod streams;
mod tools;
mod words;

use rmcp::{ServiceExt, transport::stdio};

use crate::{args::Mcp, failure::Failure};
use cluster::Cluster;
use tools::Tools;

/// Runs `quorate mcp`.
///
/// # Errors
/// If an endpoint is malformed, or the agent does not speak the protocol.
pub async fn run(args: Mcp) -> Result<(), Failure> {
    let cluster = Cluster::new(args.connection.session_client(args.connection.timeout())?, &args.agent);
    let tools = Tools::new(cluster, &args);
    let broken = |error: &dyn std::fmt::Display| {
        Failure::error(format!("the client does not speak the Model Context Protocol: {error}"))
            .next("start it from an MCP client: docs/concepts/agents.md")
    };
    let service = tools.serve(stdio()).await.map_err(|error| broken(&error))?;
    service.waiting().await.map_err(|error| broken(&error))?;
    Ok(())
}
