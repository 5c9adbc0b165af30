//! `quorate differences`: lists, undoes and acknowledges provisional writes that were not simply applied.

use quorate::provisional::{Difference, Differences};
use serde_json::json;

use super::{Context, notices, words};
use crate::{
    args::provisional::{DifferencesArgs, DifferencesCommand},
    failure::{Failure, note},
    output::{document, full_receipt, readable, say, tell},
};

/// Runs `quorate differences`.
///
/// # Errors
/// If the cluster rejects the request.
pub async fn run(args: DifferencesArgs, json: bool) -> Result<(), Failure> {
    let context = Context::new(&args.connection, json)?;
    match args.command {
        None => list(&context).await,
        Some(DifferencesCommand::Undo { id }) => undo(&context, &id).await,
        Some(DifferencesCommand::Acknowledge { ids, all }) => acknowledge(&context, &ids, all).await,
    }
}

/// Visits every difference, and returns the last page for its counts and its cursor.
async fn each(context: &Context, mut visit: impl FnMut(Difference)) -> Result<Differences, Failure> {
    let mut after = None;
    loop {
        let mut page = context.read(context.keyspace.differences(after.as_deref()).await)?;
        page.differences.drain(..).for_each(&mut visit);
        after = page.next.take();
        if after.is_none() {
            return Ok(page);
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    if context.json {
        let mut differences = Vec::new();
        let mut all = each(context, |difference| differences.push(difference)).await?;
        all.differences = differences;
        say!("{}", document(&all));
        return Ok(());
    }
    let all = each(context, |difference| say!("{}", words::difference(&difference))).await?;
    let (total, name, node) =
        (words::counted(all.total, "difference"), &all.receipt.keyspace, all.receipt.served_by);
    say!("{total} in keyspace {name}, {} held; {} pending on node {node}", all.held, all.pending);
    all.absent.iter().for_each(|absent| say!("{}", words::absent(absent)));
    if let Some(degraded) = &all.receipt.degraded {
        note(&format!("the list may be old: node {node} is {}", notices::of_degraded(degraded)), None);
    }
    if all.held > 0 {
        tell!("  next: decide a held write with {}", context.command("provisional apply|refuse ID"));
    }
    if all.total > all.held {
        tell!(
            "  next: reverse or accept an outcome with {}",
            context.command("differences undo|acknowledge ID")
        );
    }
    Ok(())
}

async fn undo(context: &Context, id: &str) -> Result<(), Failure> {
    let listed = context.read(context.keyspace.outcome(id).await)?.difference;
    let undone = context.changed(context.keyspace.undo(id).await)?;
    if context.json {
        say!(
            "{}",
            json!({ "revision": undone.revision, "difference": listed, "receipt": full_receipt(&undone.receipt) })
        );
        return Ok(());
    }
    // A replica that lags may not have listed the difference yet.
    let effect = listed.map_or(format!("{id} is undone"), |listed| {
        let key = readable(&listed.write.key);
        match listed.found {
            _ if !listed.outcome.state.has_effect() => format!("{key} has the provisional write after all"),
            Some(found) => format!("{key} is as it was at revision {}", found.revision),
            None => format!("{key} is deleted again"),
        }
    });
    say!("{effect}, written at revision {}", undone.revision);
    Ok(())
}

async fn acknowledge(context: &Context, ids: &[String], all: bool) -> Result<(), Failure> {
    let (mut acknowledged, mut held) = (0, 0);
    if all {
        // The cursor keeps a retry from acknowledging differences that arrive meanwhile.
        let listed = each(context, drop).await?;
        acknowledged = context.changed(context.keyspace.acknowledge_through(&listed.through).await)?;
        held = listed.held;
    }
    for id in ids {
        acknowledged +=
            context.changed(context.keyspace.acknowledge(id).await).map_err(|failure| Failure {
                message: format!("{}; {acknowledged} acknowledged before it", failure.message),
                ..failure
            })?;
    }
    if context.json {
        say!("{}", json!({ "acknowledged": acknowledged }));
        return Ok(());
    }
    say!("acknowledged {}", words::counted(acknowledged, "difference"));
    if held > 0 {
        let next_step = format!("decide each with {}", context.command("provisional apply|refuse ID"));
        note(&format!("the list keeps {}", words::counted(held, "held write")), Some(&next_step));
    }
    Ok(())
}
