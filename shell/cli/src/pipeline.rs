//! `quorate pipeline`: runs reads that depend on each other, from a JSON document.

use serde_json::json;

use crate::{
    args::Pipeline,
    client::Call,
    commands::with_options,
    failure::Failure,
    output::{readable, say, verbatim_items},
    provisional::notices,
    txn::read_document,
};

/// Runs `quorate pipeline`.
///
/// # Errors
/// If the document cannot be read or the cluster rejects it.
pub async fn run(args: Pipeline, json: bool) -> Result<(), Failure> {
    let mut document = read_document(&args.file)?;
    let keyspace = args.connection.keyspace()?;
    let (mut steps, mut documents, mut calls_saved) = (Vec::new(), Vec::new(), 0);
    loop {
        let answer = with_options(keyspace.pipeline_json(document), &args.reading).send().await?;
        documents.extend(verbatim_items(&answer, "steps"));
        let answer = answer.into_result();
        steps.extend(answer.steps);
        calls_saved += answer.calls_saved;
        let Some(next) = answer.next else { break };
        document = json!(next).to_string().into();
    }
    if json {
        say!("{}", json!({"steps": documents, "calls_saved": calls_saved}));
        return Ok(());
    }
    for (number, step) in steps.iter().enumerate() {
        if number > 0 {
            say!("");
        }
        for read in step {
            let key = readable(&read.item.key);
            match &read.item.value {
                Some(value) => say!("{key}\t{}", readable(value)),
                None => say!("{key}\t(no such key)"),
            }
        }
    }
    notices::after_reads(steps.iter().flatten().map(|read| &read.receipt));
    Ok(())
}
