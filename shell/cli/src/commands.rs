//! Commands that read and write single keys, and commands that only print.

use std::{
    ffi::OsStr,
    fs,
    io::{self, IsTerminal, Read, Write},
    os::unix::ffi::OsStrExt,
    path::Path,
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use clap::CommandFactory;
use cli_support::output_file::OutputFile;
use http::HeaderValue;
use quorate::{Applied, Code, Condition, Keyspace, ReadCall, Response, WriteCall, wire::encode};
use serde_json::json;
use types::{SessionToken, limits::VALUE_BYTES_MAX};

use crate::{
    args::{Change, Cli, Completions, Delete, Explain, Get, Put, ReadOptions, WriteOptions},
    client::{Call, SESSION},
    failure::{Exit, Failure},
    output::{readable, say, say_result, tell},
    provisional::notices,
};

/// `quorate put`.
///
/// # Errors
/// If the value cannot be read, or the cluster rejects the write.
pub async fn put(args: Put, json: bool) -> Result<(), Failure> {
    let value = read_value(args.value.as_deref(), args.file.as_deref())?;
    let key = args.key.bytes();
    let written = change(&args.change, condition(args.if_revision, args.if_absent), |keyspace| {
        let call = keyspace.put(&key, value);
        let call = if args.keep_ttl { call.parameter("keep_ttl", "true") } else { call };
        let call = args.ttl_ms.map(Duration::from_millis).into_iter().fold(call, WriteCall::ttl);
        args.lease.into_iter().fold(call, |call, lease| call.lease(&lease.to_string()))
    })
    .await?;
    let revision = written.receipt.revision.or(written.revision.filter(|revision| *revision > 0));
    let result =
        ChangeResult { verb: "written", key: &key, revision, has_revisions: written.revision != Some(0) };
    print_change(&result, &written, &args.change, json)
}

/// The condition of a command's flags.
pub fn condition(if_revision: Option<u64>, if_absent: bool) -> Option<Condition> {
    if if_absent { Some(Condition::Absent) } else { if_revision.map(Condition::Matches) }
}

/// Adds the options of a read to a call.
pub fn with_options<T>(mut call: ReadCall<T>, options: &ReadOptions) -> ReadCall<T> {
    if let Some(level) = options.read {
        call = call.parameter("read", level.to_string());
    }
    if let Some(copies) = options.copies {
        call = call.parameter("copies", copies.to_string());
    }
    match session(options.session.as_ref()) {
        Some(token) => call.header(SESSION, token),
        None => call,
    }
}

fn session(token: Option<&SessionToken>) -> Option<HeaderValue> {
    HeaderValue::try_from(token?.to_string()).ok()
}

/// Sends a write with the options of its command. Only a write with an idempotency key is repeated after an unknown
/// outcome, unless the call itself is repeatable.
///
/// # Errors
/// If the cluster rejects the write, or does not respond.
pub async fn write<T>(
    mut keyspace: Keyspace,
    options: &WriteOptions,
    idempotency_key: Option<&str>,
    call: impl FnOnce(&Keyspace) -> WriteCall<T>,
) -> Result<Response<T>, Failure> {
    if let Some(fence) = &options.fence {
        keyspace = keyspace.fenced(fence).map_err(|error| Failure::usage(error.detail()))?;
    }
    let mut call = idempotency_key.into_iter().fold(call(&keyspace), WriteCall::idempotency_key);
    if let Some(ack) = options.ack {
        // As a parameter, an early acknowledgement keeps the user's idempotency key, so that the node decides.
        call = call.parameter("ack", ack.to_string());
    }
    if let Some(token) = session(options.session.as_ref()) {
        call = call.header(SESSION, token);
    }
    call.send().await.map_err(|error| {
        let key_helps = idempotency_key.is_some()
            && !error.is_key_expired
            && error.code() != Some(Code::IdempotencyKeyReused.name());
        match Failure::from(error) {
            failure if key_helps && failure.applied == Some(Applied::Unknown) => {
                failure.next("send it again with the same --idempotency-key: it is carried out at most once")
            }
            failure => failure,
        }
    })
}

/// Sends a change of one key, which may become provisional.
///
/// # Errors
/// As for [`write()`].
pub async fn change<T>(
    args: &Change,
    condition: Option<Condition>,
    call: impl FnOnce(&Keyspace) -> WriteCall<T>,
) -> Result<Response<T>, Failure> {
    write(
        args.connection.timed_keyspace(args.phases)?,
        &args.writing,
        args.idempotency_key.as_deref(),
        |keyspace| {
            let call = condition.into_iter().fold(call(keyspace), WriteCall::only_if);
            args.reconcile.iter().fold(call, |call, rule| call.parameter("reconcile", rule))
        },
    )
    .await
}

/// `quorate delete`.
///
/// # Errors
/// If the cluster rejects the deletion, or the key does not exist.
pub async fn delete(args: Delete, json: bool) -> Result<(), Failure> {
    let key = args.key.bytes();
    let deleted =
        change(&args.change, condition(args.if_revision, false), |keyspace| keyspace.delete(&key)).await?;
    // A provisional deletion is recorded even if this side lacks the key.
    if deleted.existed == Some(false) && deleted.provisional().is_none() {
        let message = format!("key {} does not exist; nothing was changed", readable(&key));
        let failure = Failure::new(Exit::NotFound, message).next("check the key, and --keyspace");
        return Err(Failure { code: Some(types::ErrorCode::KeyNotFound.name().to_owned()), ..failure });
    }
    let (revision, has_revisions) = (deleted.receipt.revision, deleted.revision != Some(0));
    print_change(
        &ChangeResult { verb: "deleted", key: &key, revision, has_revisions },
        &deleted,
        &args.change,
        json,
    )
}

/// `quorate get`.
///
/// # Errors
/// If the key does not exist, the cluster does not respond, or the value cannot be written.
pub async fn get(args: Get, json: bool) -> Result<(), Failure> {
    let key = args.key.bytes();
    let call = args
        .revision
        .into_iter()
        .fold(args.connection.timed_keyspace(args.phases)?.get(&key), ReadCall::at_revision);
    let answer = with_options(call, &args.reading).send().await?;
    if let Some(path) = &args.output {
        OutputFile::write(path, answer.body()).map_err(|error| {
            Failure::error(format!("cannot write {}: {error}", path.display())).next("name another --output")
        })?;
    }
    let to_stdout = args.output.is_none();
    if json {
        let mut item = json!({
            "key": encode(&key),
            "key_base64": BASE64_STANDARD.encode(&key),
            "mod_revision": (answer.mod_revision > 0).then_some(answer.mod_revision),
            "value_bytes": answer.body().len(),
            "receipt": answer.receipt_json(),
        });
        if to_stdout {
            item["value_base64"] = json!(BASE64_STANDARD.encode(answer.body()));
            item["value"] = json!(std::str::from_utf8(answer.body()).ok());
        }
        say!("{item}");
        return Ok(());
    }
    notices::after_reads([&answer.receipt]);
    if to_stdout {
        print_value(answer.body())?;
    }
    if args.receipt {
        tell!("{}", receipt_lines(&answer));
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
        say_result!(json, json!({ "codes": names }), "{}", names.join("\n"));
        return Ok(());
    };
    let name = code.to_ascii_uppercase().replace('-', "_");
    let Some(code) = types::ErrorCode::from_name(&name) else {
        return Err(Failure::usage(format!("error code {name} does not exist"))
            .next("list them with `quorate explain`"));
    };
    let page = error_pages::explain(code.name()).expect("every code has a page");
    say_result!(json, json!({ "code": code, "page": page }), "{}", page.trim_end());
    Ok(())
}

/// `quorate version`.
pub fn version(json: bool) {
    let version = env!("CARGO_PKG_VERSION");
    say_result!(json, json!({ "name": "quorate", "version": version }), "quorate {version}");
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
        (_, Some(path)) if path.as_os_str() != "-" => {
            let read = fs::File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes));
            read.map_err(|error| {
                Failure::error(format!("cannot read {}: {error}", path.display()))
                    .next("name a file that you can read")
            })?;
        }
        (Some(value), None) if value != "-" => bytes.extend_from_slice(value.as_bytes()),
        _ => {
            if value.is_none() && file.is_none() && io::stdin().is_terminal() {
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

/// The result of a put or a deletion, for output.
struct ChangeResult<'a> {
    /// The change as a past participle.
    verb: &'a str,
    key: &'a [u8],
    revision: Option<u64>,
    /// False in keyspaces without a leader.
    has_revisions: bool,
}

/// Prints the result of a change. A provisional change then ends the command with its own exit code.
fn print_change<T>(
    result: &ChangeResult<'_>,
    answer: &Response<T>,
    args: &Change,
    json: bool,
) -> Result<(), Failure> {
    let ChangeResult { verb, key, revision, has_revisions } = *result;
    let provisional = answer.provisional();
    let end = notices::end(provisional, &args.connection.keyspace);
    if json {
        let mut change = json!({
            "result": verb,
            "key": encode(key),
            "key_base64": BASE64_STANDARD.encode(key),
            "revision": revision,
            "receipt": answer.receipt_json(),
            "attempts": answer.attempts(),
        });
        if let Some(write) = provisional {
            (change["result"], change["provisional"]) = (json!("provisional"), json!(write));
        }
        say!("{change}");
        return end;
    }
    match (provisional, revision) {
        (Some(write), _) => say!("accepted provisionally as {}", write.id),
        (None, Some(revision)) => say!("{verb} at revision {revision}"),
        (None, None) if !has_revisions => say!("{verb}"),
        (None, None) => say!("{verb}, not yet committed"),
    }
    if args.receipt {
        say!("{}", receipt_lines(answer));
    }
    end
}

/// The receipt for people.
pub fn receipt_lines<T>(answer: &Response<T>) -> String {
    match answer.receipt_json() {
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
        tell!("(not text: shown escaped; redirect or use --output for the bytes)");
    }
    out.flush()
}
