//! `quorate pipeline`: runs reads that depend on each other, from a JSON document.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use crate::{
    args::Pipeline, client::Repeat, commands::read_from, failure::Failure, output::say, provisional::notices,
    tree::keys::readable, txn::read_document,
};

/// Runs `quorate pipeline`.
///
/// # Errors
/// If the document cannot be read or the cluster rejects it.
pub async fn run(args: Pipeline, json: bool) -> Result<(), Failure> {
    let mut document = read_document(&args.file)?;
    let keyspace = read_from(&args.connection, &args.reading)?;
    let (mut steps, mut calls_saved) = (Vec::new(), 0);
    loop {
        let answer = keyspace.post("pipeline", document, Repeat::Read).await?;
        let mut body: Value = serde_json::from_slice(&answer.body)
            .map_err(|error| Failure::error(format!("the answer is not JSON: {error}")))?;
        if let Some(read) = body["steps"].as_array_mut() {
            steps.append(read);
        }
        calls_saved += body["calls_saved"].as_u64().unwrap_or_default();
        match body["next"].take() {
            Value::Null => break,
            next => document = next.to_string().into(),
        }
    }
    if json {
        say!("{}", json!({"steps": steps, "calls_saved": calls_saved}));
        return Ok(());
    }
    for (number, step) in steps.iter().enumerate() {
        if number > 0 {
            say!("");
        }
        for read in step.as_array().into_iter().flatten() {
            let bytes = |field: &str| BASE64_STANDARD.decode(read[field].as_str().unwrap_or_default());
            let key = readable(&bytes("key_base64").unwrap_or_default());
            match read.get("value_base64") {
                Some(_) => say!("{key}\t{}", readable(&bytes("value_base64").unwrap_or_default())),
                None => say!("{key}\t(no such key)"),
            }
        }
    }
    notices::after_reads(steps.iter().filter_map(Value::as_array).flatten().map(|read| &read["receipt"]));
    Ok(())
}
