//! `quorate provisional`: outcomes of provisional writes, and decisions about held writes.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    time::Duration,
};

use cli_support::status;
use quorate::{
    provisional::{Decision, Report, State, Write},
    wire::Endpoint,
};
use serde_json::json;

use super::{Context, words};
use crate::{
    args::{
        Connection,
        provisional::{ProvisionalArgs, ProvisionalCommand},
    },
    client::connect,
    failure::{Exit, Failure, note},
    output::{document, escaped, readable, say, say_result, tell, with_fields},
};

/// Runs `quorate provisional`.
///
/// # Errors
/// If the cluster rejects the request, or the write has another outcome than the command expects.
pub async fn run(args: ProvisionalArgs, json: bool) -> Result<(), Failure> {
    let context = Context::new(&args.connection, json)?;
    match args.command {
        ProvisionalCommand::Show { id, wait } => {
            show(&context, &id, wait.map(|seconds| seconds.map_or(Duration::MAX, Duration::from_secs))).await
        }
        ProvisionalCommand::List => list(&context, &args.connection).await,
        ProvisionalCommand::Watch { after, limit } => watch(&context, after.as_deref(), limit).await,
        ProvisionalCommand::Apply { id } => decide(&context, &id, Decision::Apply).await,
        ProvisionalCommand::Refuse { id } => decide(&context, &id, Decision::Refuse).await,
    }
}

async fn show(context: &Context, id: &str, wait: Option<Duration>) -> Result<(), Failure> {
    let mut report = context.read(context.keyspace.outcome(id).await)?;
    if let Some(wait) = wait.filter(|_| !report.outcome.state.is_reconciled()) {
        if !context.json {
            tell!("waiting while the write is {}", words::outcome(&report.outcome));
        }
        report = context.read(context.keyspace.wait_for_outcome(id, wait).await)?;
    }
    match &report.difference {
        _ if context.json => say!("{}", document(&report)),
        Some(difference) => say!("{}", words::difference(difference)),
        None => {
            say!("{id}  {}", words::outcome(&report.outcome));
            report.absent.iter().for_each(|absent| say!("{}", words::absent(absent)));
        }
    }
    if report.outcome.state.has_effect() { Ok(()) } else { Err(without_effect(context, &report)) }
}

/// Exit code and next step for a write that is not known to have taken effect.
fn without_effect(context: &Context, report: &Report) -> Failure {
    let command = |arguments: &str| context.command(&format!("{arguments} {}", report.outcome.id));
    match report.outcome.state {
        State::Pending => Failure::new(Exit::Provisional, "the write has no outcome yet")
            .next(format!("wait with {}", command("provisional show --wait"))),
        State::Held => Failure::new(Exit::Provisional, "the write is not applied until it is decided")
            .next(format!("run {}, or the same with `refuse`", command("provisional apply"))),
        State::Refused => Failure::new(Exit::Conflict, "reconciliation refused the write").next(match report.difference {
            Some(_) => format!("to apply it after all, try {}", command("differences undo")),
            None => "its difference was undone or acknowledged since; read the key".into(),
        }),
        State::Unknown => Failure::new(
            Exit::NotFound,
            format!("node {} knows no such write in keyspace {}", report.receipt.served_by, report.receipt.keyspace),
        )
        .next("check the ID and --keyspace; during a partition, ask the node that accepted the write, or add --wait"),
        _ => Failure::new(Exit::NotFound, "the write's outcome is not available").next("read the key"),
    }
}

/// Lists the pending writes of all endpoints, since each side of a partition has its own.
async fn list(context: &Context, connection: &Connection) -> Result<(), Failure> {
    let (endpoints, statuses) = status::ask_all(connection).await?;
    let (mut writes, mut nodes, mut unanswered, mut failure) = (Vec::new(), Vec::new(), Vec::new(), None);
    for (endpoint, status) in endpoints.into_iter().zip(statuses) {
        let listed = async {
            if let Err(error) = status
                && !error.is_denial()
            {
                return Err(Failure::from(error));
            }
            pending_at(context, &endpoint, &mut writes).await
        };
        match listed.await {
            // A data node forwards the request to a voter.
            Ok(node) if nodes.contains(&node) => {}
            Ok(node) => nodes.push(node),
            Err(error) => {
                unanswered.push(endpoint.to_string());
                // A node's own error says more than an unreachable endpoint.
                failure = failure.filter(|first: &Failure| first.code.is_some()).or(Some(error));
            }
        }
    }
    if let Some(failure) = failure.filter(|_| nodes.is_empty()) {
        return Err(failure);
    }
    let mut ids = BTreeSet::new();
    writes.retain(|write| ids.insert(write.id.clone()));
    writes.sort_by_key(|write| write.time_ms);
    if context.json {
        say!("{}", json!({ "pending": writes, "nodes": nodes, "unanswered": unanswered }));
        return Ok(());
    }
    for write in &writes {
        say!("{}  {}  {}", write.id, readable(&write.key), words::write(write));
    }
    let count = words::counted(writes.len() as u64, "pending write");
    say!("{count} in keyspace {} on {}", connection.keyspace, words::nodes(&nodes));
    if !unanswered.is_empty() {
        note(
            &format!("further writes may be pending at {}, which sent no list", unanswered.join(", ")),
            None,
        );
    }
    Ok(())
}

/// Adds the pending writes of one endpoint, and returns its node.
async fn pending_at(context: &Context, endpoint: &Endpoint, writes: &mut Vec<Write>) -> Result<u64, Failure> {
    let (transport, timeout) = (context.client.transport().clone(), context.client.settings().deadline);
    let keyspace =
        connect(transport, std::slice::from_ref(endpoint), timeout).keyspace(context.keyspace.name());
    let mut after = None;
    loop {
        let page = context.read(keyspace.pending(after.as_deref()).await)?;
        writes.extend(page.writes);
        after = page.next;
        if after.is_none() {
            return Ok(page.receipt.served_by);
        }
    }
}

async fn watch(context: &Context, after: Option<&str>, limit: Option<u64>) -> Result<(), Failure> {
    let mut outcomes = context.read(context.keyspace.outcomes(after).await)?;
    for _ in 0..limit.unwrap_or(u64::MAX) {
        let outcome = context.read(outcomes.next().await)?;
        let line = match context.json {
            true => with_fields(json!(outcome), [("cursor", outcomes.cursor().into())]).to_string(),
            false => format!("{}  {}", outcome.id, words::outcome(&outcome)),
        };
        writeln!(io::stdout(), "{}", escaped(&line))?;
    }
    Ok(())
}

async fn decide(context: &Context, id: &str, decision: Decision) -> Result<(), Failure> {
    let outcome = context.changed(context.keyspace.decide(id, decision).await)?;
    say_result!(context.json, json!(outcome), "{id}  {}", words::outcome(&outcome));
    if outcome.state.has_effect() == (decision == Decision::Apply) {
        return Ok(());
    }
    Err(Failure::new(Exit::Conflict, "the write's final outcome differs from this decision").next(format!(
        "if its difference is still listed, {} reverses it; otherwise read the key",
        context.command(&format!("differences undo {id}"))
    )))
}
