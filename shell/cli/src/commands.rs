//! Commands that read and write single keys, and commands that only print.

use std::{
    ffi::OsStr,
    fs,
    io::{self, IsTerminal, Read, Write},
    os::unix::ffi::OsStrExt,
    path::Path,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use clap::CommandFactory;
use quorate::Applied;
use serde_json::json;
use types::limits::{RANGE_ITEMS_MAX, VALUE_BYTES_MAX};

use crate::{
    args::{
        Change, Cli, Completions, Connection, Delete, Explain, Get, List, Put, ReadOptions, WriteOptions,
    },
    client::{
        Answer, CallError, Condition, ListedItem, Repeat,
        api::{Keyspace, PageRequest, encode},
    },
    failure::{Exit, Failure},
    output::say,
    provisional::notices,
    tree::keys::readable,
};

/// `quorate put`.
///
/// # Errors
/// If the value cannot be read, or the cluster rejects the write.
pub async fn put(args: Put, json: bool) -> Result<(), Failure> {
    let value = read_value(args.value.as_deref(), args.file.as_deref())?;
    let condition = Condition::of(args.if_revision, args.if_absent);
    let key = args.key.bytes();
    let (keyspace, repeat) = changed(&args.change)?;
    let keyspace = keyspace.leased(args.lease);
    let answer = keyspace.put(&key, value, condition, repeat).await;
    let answer = answer.map_err(|error| failure(error, args.change.idempotency_key.is_some()))?;
    print_change("written", &key, &answer, &args.change, json)
}

/// The keyspace with the options of a read.
pub fn read_from(connection: &Connection, asked: &ReadOptions) -> Result<Keyspace, Failure> {
    Ok(connection
        .keyspace()?
        .reading(asked.read)
        .with_copies(asked.copies)
        .in_session(asked.session.as_ref()))
}

/// The keyspace with the options of a write.
pub fn written(connection: &Connection, asked: &WriteOptions) -> Result<Keyspace, Failure> {
    let keyspace = connection.keyspace()?.acknowledging(asked.ack).in_session(asked.session.as_ref());
    Ok(keyspace.fenced(asked.fence.as_deref()))
}

/// The keyspace with the options of a change, and the rule for retries.
pub fn changed(asked: &Change) -> Result<(Keyspace, Repeat), Failure> {
    let keyspace = written(&asked.connection, &asked.writing)?.reconciling(asked.reconcile.as_deref());
    Ok(under_key(keyspace, asked.idempotency_key.as_deref()))
}

/// The keyspace with an idempotency key, if there is one. A change with a key may always be repeated.
pub fn under_key(keyspace: Keyspace, key: Option<&str>) -> (Keyspace, Repeat) {
    match key {
        Some(key) => (keyspace.under_key(key), Repeat::Keyed),
        None => (keyspace, Repeat::Once),
    }
}

/// The failure of a change. With an idempotency key the user need not find out whether the change was applied.
pub fn failure(error: CallError, under_key: bool) -> Failure {
    let failure = Failure::from(error);
    match failure.applied {
        Some(Applied::Unknown) if under_key => {
            failure.next("send it again with the same --idempotency-key: it is carried out at most once")
        }
        _ => failure,
    }
}

/// `quorate delete`.
///
/// # Errors
/// If the cluster rejects the deletion, or the key does not exist.
pub async fn delete(args: Delete, json: bool) -> Result<(), Failure> {
    let condition = args.if_revision.map_or(Condition::Always, Condition::Revision);
    let key = args.key.bytes();
    let (keyspace, repeat) = changed(&args.change)?;
    let answer = keyspace.delete(&key, condition, repeat).await;
    let answer = answer.map_err(|error| failure(error, args.change.idempotency_key.is_some()))?;
    let body: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    // A provisional deletion is recorded even if this side lacks the key.
    if body["existed"] == false && notices::accepted(&body).is_none() {
        let message = format!("key {} does not exist; nothing was changed", readable(&key));
        let failure = Failure::new(Exit::NotFound, message).next("check the key, and --keyspace");
        return Err(Failure { code: Some(types::ErrorCode::KeyNotFound.name().to_owned()), ..failure });
    }
    print_change("deleted", &key, &answer, &args.change, json)
}

/// `quorate get`.
///
/// # Errors
/// If the key does not exist, the cluster does not respond, or the value cannot be written.
pub async fn get(args: Get, json: bool) -> Result<(), Failure> {
    let key = args.key.bytes();
    let answer = read_from(&args.connection, &args.reading)?.at(args.revision).get(&key).await?;
    if let Some(path) = &args.output {
        fs::write(path, &answer.body).map_err(|error| {
            Failure::error(format!("cannot write {}: {error}", path.display())).next("name another --output")
        })?;
    }
    let to_stdout = args.output.is_none();
    if json {
        let mut item = json!({
            "key": encode(&key).to_string(),
            "key_base64": BASE64_STANDARD.encode(&key),
            "mod_revision": answer.revision,
            "value_bytes": answer.body.len(),
            "receipt": answer.receipt,
        });
        if to_stdout {
            item["value_base64"] = json!(BASE64_STANDARD.encode(&answer.body));
            item["value"] = json!(std::str::from_utf8(&answer.body).ok());
        }
        say!("{item}");
        return Ok(());
    }
    notices::after_reads(&answer.receipt);
    if to_stdout {
        print_value(&answer.body)?;
    }
    if args.receipt {
        eprintln!("{}", receipt_lines(&answer));
    }
    Ok(())
}

/// `quorate list`.
///
/// # Errors
/// If the cluster does not respond.
pub async fn list(args: List, json: bool) -> Result<(), Failure> {
    let keyspace = read_from(&args.connection, &args.reading)?.at(args.revision);
    let prefix = crate::args::bytes_of(&args.prefix);
    let (mut left, mut cursor) = (args.limit.unwrap_or(u64::MAX), None::<String>);
    let mut out = io::BufWriter::new(io::stdout());
    let (mut count, mut receipt) = (0_u64, None);
    // The JSON document begins with the first item, so that a rejected request prints nothing.
    let opening = "{\"items\":[";
    while left > 0 {
        let limit = RANGE_ITEMS_MAX.min(u32::try_from(left).unwrap_or(u32::MAX));
        let request = PageRequest { prefix: &prefix, limit, cursor: cursor.as_deref(), values: args.values };
        let page = keyspace.page(request).await?;
        left -= (page.items.len() as u64).min(left);
        for item in &page.items {
            if json {
                write!(out, "{}{}", if count == 0 { opening } else { "," }, item.json)?;
            } else {
                writeln!(out, "{}", list_line(item))?;
            }
            count += 1;
        }
        receipt = notices::weakest(receipt.iter().chain([&page.receipt])).cloned();
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    if json {
        writeln!(
            out,
            "{}],\"count\":{count},\"complete\":{},\"receipt\":{}}}",
            if count == 0 { opening } else { "" },
            cursor.is_none(),
            json!(receipt)
        )?;
    }
    out.flush()?;
    if !json {
        notices::after_reads(&receipt);
    }
    Ok(())
}

/// `quorate explain`.
///
/// # Errors
/// If the code does not exist.
pub fn explain(args: &Explain, json: bool) -> Result<(), Failure> {
    let Some(code) = &args.code else {
        let names = types::ErrorCode::ALL.iter().map(|code| code.name()).collect::<Vec<_>>();
        if json {
            say!("{}", json!({ "codes": names }));
        } else {
            say!("{}", names.join("\n"));
        }
        return Ok(());
    };
    let name = code.to_ascii_uppercase().replace('-', "_");
    let Some(code) = types::ErrorCode::from_name(&name) else {
        return Err(Failure::usage(format!("error code {name} does not exist"))
            .next("list them with `quorate explain`"));
    };
    let page = server::explain(code.name()).expect("every code has a page");
    if json {
        say!("{}", json!({ "code": code, "page": page }));
    } else {
        say!("{}", page.trim_end());
    }
    Ok(())
}

/// `quorate version`.
pub fn version(json: bool) {
    let version = env!("CARGO_PKG_VERSION");
    if json {
        say!("{}", json!({ "name": "quorate", "version": version }));
    } else {
        say!("quorate {version}");
    }
}

/// `quorate completions`.
pub fn completions(args: &Completions) {
    // The generator panics if its writer fails, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "quorate", &mut script);
    say!("{}", String::from_utf8_lossy(&script).trim_end());
}

fn read_value(value: Option<&OsStr>, file: Option<&Path>) -> Result<Bytes, Failure> {
    let mut bytes = Vec::new();
    // One byte above the limit is sufficient, since the cluster rejects the value.
    let most = VALUE_BYTES_MAX as u64 + 1;
    match (value, file) {
        (_, Some(path)) => {
            let read = fs::File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes));
            read.map_err(|error| {
                Failure::error(format!("cannot read {}: {error}", path.display()))
                    .next("name a file that you can read")
            })?;
        }
        (Some(value), None) if value != "-" => bytes.extend_from_slice(value.as_bytes()),
        (value, None) => {
            if value.is_none() && io::stdin().is_terminal() {
                return Err(Failure::usage("no value").next("write `quorate put KEY VALUE`, or --file FILE"));
            }
            io::stdin().lock().take(most).read_to_end(&mut bytes)?;
        }
    }
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(Failure::error(format!(
            "the value is larger than {VALUE_BYTES_MAX} bytes; nothing was sent"
        ))
        .next("split it, or use `quorate import`, which does"));
    }
    Ok(bytes.into())
}

/// Prints the result of a change. A provisional change then ends the command with its own exit code.
fn print_change(done: &str, key: &[u8], answer: &Answer, args: &Change, json: bool) -> Result<(), Failure> {
    let body: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let provisional = notices::accepted(&body);
    let end = notices::end(provisional.as_ref(), &args.connection.keyspace);
    let revision =
        answer.receipt.as_ref().and_then(|receipt| receipt["revision"].as_u64()).or(answer.revision);
    if json {
        let mut change = json!({
            "result": done,
            "key": encode(key).to_string(),
            "key_base64": BASE64_STANDARD.encode(key),
            "revision": revision,
            "receipt": answer.receipt,
            "attempts": answer.attempts,
        });
        if let Some(write) = provisional {
            (change["result"], change["provisional"]) = (json!("provisional"), json!(write));
        }
        say!("{change}");
        return end;
    }
    match (provisional, revision) {
        (Some(write), _) => say!("accepted provisionally as {}", write.id),
        (None, Some(revision)) => say!("{done} at revision {revision}"),
        // Keyspaces without a leader have no revisions.
        (None, None) if body["revision"] == 0 => say!("{done}"),
        (None, None) => say!("{done}, not yet committed"),
    }
    if args.receipt {
        say!("{}", receipt_lines(answer));
    }
    end
}

fn receipt_lines(answer: &Answer) -> String {
    match &answer.receipt {
        Some(receipt) => format!("{receipt:#}"),
        None => "the response has no receipt".to_owned(),
    }
}

/// Prints the bytes unchanged. On a terminal, control characters are escaped.
fn print_value(value: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if !out.is_terminal() {
        out.write_all(value)?;
        return out.flush();
    }
    let text = String::from_utf8_lossy(value);
    let plain =
        std::str::from_utf8(value).is_ok() && text.chars().all(|c| !c.is_control() || "\n\t".contains(c));
    let shown = if plain { text.into_owned() } else { readable(value) };
    out.write_all(shown.as_bytes())?;
    if !shown.ends_with('\n') {
        out.write_all(b"\n")?;
    }
    if !plain {
        eprintln!("(not text: shown escaped; redirect or use --output for the bytes)");
    }
    out.flush()
}

fn list_line(item: &ListedItem) -> String {
    match &item.value {
        Some(value) => format!("{}\t{}", readable(&item.key), readable(value)),
        None => readable(&item.key),
    }
}
