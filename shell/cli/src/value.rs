//! `quorate value`: applies operations to typed values, and reads them.

use std::{ffi::OsStr, fmt::Write};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value as Json, json};

use crate::{
    args::{
        bytes_of,
        value::{ValueChangeOptions, ValueCommand, ValueReadOptions},
    },
    client::{Condition, api::encode},
    commands,
    failure::{Exit, Failure},
    output::say,
    provisional::{notices, reservations},
    tree::keys::readable,
};

/// Runs `quorate value`.
///
/// # Errors
/// If the cluster rejects the request, or the key, field or member does not exist.
pub async fn run(command: ValueCommand, json: bool) -> Result<(), Failure> {
    match command {
        ValueCommand::Incr(args) => {
            let operation = within(args.field.as_deref(), json!({"increment": {"by": args.by}}));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Reset(args) => {
            let operation = within(args.field.as_deref(), json!({"reset": {}}));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Reserve(args) => reservations::reserve(args, json).await,
        ValueCommand::Spend(args) => reservations::spend(args, json).await,
        ValueCommand::Release(args) => reservations::release(args, json).await,
        ValueCommand::Reservations(args) => reservations::list(args, json).await,
        ValueCommand::Add(args) => {
            let operation =
                within(args.field.as_deref(), json!({"add": {"members": members(&args.members)}}));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Remove(args) => {
            let operation =
                within(args.field.as_deref(), json!({"remove": {"members": members(&args.members)}}));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::PutField(args) => {
            let operation = json!({"put": {"field": text(&args.field), "value": text(&args.value)}});
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::RemoveField(args) => {
            let operation = json!({"remove_field": {"field": text(&args.field)}});
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Zadd(args) => {
            let operation = json!({"score": {"member": text(&args.member), "score": finite(args.score)?}});
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Zincr(args) => {
            let operation =
                json!({"increment_score": {"member": text(&args.member), "by": finite(args.by)?}});
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Set(args) => {
            let mut operation = json!({"set": {"value": text(&args.value)}});
            if let Some(context) = &args.context {
                operation["set"]["context"] = context.as_str().into();
            }
            let expire = args.ttl_ms.map(|ttl_ms| json!({"expire": {"ttl_ms": ttl_ms}}));
            let operations = std::iter::once(operation).chain(expire).collect();
            change_all(&args.key.bytes(), operations, &args.changing, json).await
        }
        ValueCommand::Expire(args) => {
            let operation = json!({"expire": {"ttl_ms": args.ttl_ms}});
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Persist(args) => {
            change(&args.key.bytes(), json!({"persist": {}}), &args.changing, json).await
        }
        ValueCommand::Expiry(args) => show(&args.key.bytes(), "part=expiry", &args.looking, json).await,
        ValueCommand::Unset(args) => {
            let operation = json!({"unset": {"context": args.context}});
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Show(args) => show(&args.key.bytes(), "part=whole", &args.looking, json).await,
        ValueCommand::Members(args) => {
            let start = args.start.as_deref().map(bytes_of).unwrap_or_default();
            let part = format!("part=members&start={}&limit={}", encode(&start), args.limit);
            show(&args.key.bytes(), &part, &args.looking, json).await
        }
        ValueCommand::Member(args) => {
            let part = format!("part=member&member={}", encode(&bytes_of(&args.member)));
            show(&args.key.bytes(), &part, &args.looking, json).await
        }
        ValueCommand::Field(args) => {
            let part = format!("part=field&field={}", encode(&bytes_of(&args.field)));
            show(&args.key.bytes(), &part, &args.looking, json).await
        }
        ValueCommand::Zrange(args) => {
            let mut part =
                format!("part=scores&skip={}&limit={}&descending={}", args.skip, args.limit, args.reverse);
            for (name, bound) in [("min", args.min), ("max", args.max)] {
                if let Some(bound) = bound {
                    let bound = finite(bound)?.to_string();
                    write!(part, "&{name}={}", encode(bound.as_bytes())).expect("a string takes all");
                }
            }
            show(&args.key.bytes(), &part, &args.looking, json).await
        }
    }
}

async fn change(key: &[u8], operation: Json, args: &ValueChangeOptions, json: bool) -> Result<(), Failure> {
    change_all(key, vec![operation], args, json).await
}

/// Applies all operations in one change, and prints the result of the first.
async fn change_all(
    key: &[u8],
    operations: Vec<Json>,
    args: &ValueChangeOptions,
    json: bool,
) -> Result<(), Failure> {
    let condition = Condition::of(args.if_revision, args.if_absent);
    let (keyspace, repeat) = commands::changed(&args.change)?;
    let document = json!({"operations": operations}).to_string();
    let answer = keyspace.operate(key, document.into(), condition, repeat).await;
    let answer = answer.map_err(|error| commands::failure(error, args.change.idempotency_key.is_some()))?;
    let mut body: Json = serde_json::from_slice(&answer.body).map_err(|error| {
        Failure::new(Exit::Error, format!("the answer is not JSON: {error}"))
            .next("it was applied; read the value to see what it is")
    })?;
    let provisional = notices::accepted(&body);
    let end = notices::end(provisional.as_ref(), &args.change.connection.keyspace);
    if json {
        body["attempts"] = answer.attempts.into();
        say!("{body}");
        return end;
    }
    let at = match provisional {
        Some(write) => format!(" provisionally as {}", write.id),
        // Keyspaces without a leader have no revisions.
        None if body["revision"] == 0 => String::new(),
        None => format!(" at revision {}", body["revision"]),
    };
    say!("{}", done(&operations[0], &body["answers"][0], &at));
    if args.change.receipt {
        say!("{:#}", body["receipt"]);
    }
    end
}

/// Describes the result of an operation in a word. The result of an operation on a number is the number alone.
fn done(operation: &Json, answer: &Json, at: &str) -> String {
    let is_futile = |name: &str| operation.get(name).is_some() && answer["existed"] == false;
    let number = |name: &str| answer.get(name).filter(|number| number.is_number());
    match (number("value"), number("score"), number("added"), number("removed")) {
        (Some(value), ..) => value.to_string(),
        (_, Some(score), ..) => score.to_string(),
        (_, _, Some(added), _) => format!("added {added}{at}"),
        (_, _, _, Some(removed)) => format!("removed {removed}{at}"),
        _ if is_futile("expire") => "the key does not exist; no expiry was set".to_owned(),
        _ if is_futile("persist") => "the key had no expiry".to_owned(),
        _ if answer["siblings"].as_u64() > Some(1) => {
            format!("written{at}: the key has {} values", answer["siblings"])
        }
        _ => format!("written{at}"),
    }
}

async fn show(key: &[u8], part: &str, args: &ValueReadOptions, json: bool) -> Result<(), Failure> {
    let keyspace = commands::read_from(&args.connection, &args.reading)?;
    let answer = keyspace.value(key, part).await?;
    let mut body: Json = serde_json::from_slice(&answer.body)
        .map_err(|error| Failure::error(format!("the answer is not JSON: {error}")))?;
    let missing = match (&body["present"], &body["value"]) {
        (Json::Bool(false), _) => Some("member"),
        (_, Json::Array(fields)) if part.starts_with("part=field") && fields.is_empty() => Some("field"),
        _ => None,
    };
    if json {
        body["attempts"] = answer.attempts.into();
        say!("{body}");
    } else if missing.is_none() {
        lines(&body, part.starts_with("part=field")).iter().for_each(|line| say!("{line}"));
        if let Some(context) = body["context"].as_str() {
            eprintln!("context {context}");
        }
    }
    if !json {
        notices::after_reads([&body["receipt"]]);
    }
    if args.receipt {
        eprintln!("{:#}", body["receipt"]);
    }
    match missing {
        Some(what) => Err(Failure::new(Exit::NotFound, format!("{} has no such {what}", readable(key)))
            .next("print all of it with `quorate value show`")),
        None => Ok(()),
    }
}

/// Formats a value for people: one member, field or number a line.
fn lines(body: &Json, alone: bool) -> Vec<String> {
    let scored = |item: &Json| format!("{} {}", plain(&item["member"]), item["score"]);
    let all = |items: &Json, line: &dyn Fn(&Json) -> String| {
        items.as_array().map(|items| items.iter().map(line).collect()).unwrap_or_default()
    };
    if body["present"].is_boolean() {
        let score = &body["score"];
        let of_set = if score.is_null() { String::new() } else { format!(" {score} {}", body["rank"]) };
        return vec![format!("yes{of_set}")];
    }
    if let Some(at_ms) = body.get("expires_ms") {
        return vec![at_ms.as_u64().map_or("never".into(), |at_ms| at_ms.to_string())];
    }
    if body["members"].is_array() {
        return all(&body["members"], &plain);
    }
    if body["scores"].is_array() {
        return all(&body["scores"], &scored);
    }
    let in_field = |value: &Json| match value {
        Json::Array(members) => members.iter().map(plain).collect::<Vec<_>>().join(" "),
        value => plain(value),
    };
    match body["kind"].as_str() {
        Some("set") => all(&body["value"], &plain),
        Some("sorted_set") => all(&body["value"], &scored),
        Some("siblings") => all(&body["value"], &|sibling| plain(&sibling["value"])),
        Some("map") if alone => all(&body["value"], &|field| in_field(&field["value"])),
        Some("map") => {
            all(&body["value"], &|field| format!("{} {}", plain(&field["field"]), in_field(&field["value"])))
        }
        _ => vec![plain(&body["value"])],
    }
}

/// Formats text as it is, and other bytes with escapes.
fn plain(value: &Json) -> String {
    let bytes = value["base64"].as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
    match (value, bytes) {
        (Json::String(text), _) => readable(text.as_bytes()),
        (_, Some(bytes)) => readable(&bytes),
        (value, None) => value.to_string(),
    }
}

fn within(field: Option<&OsStr>, operation: Json) -> Json {
    match field {
        Some(field) => json!({"within": {"field": text(field), "operation": operation}}),
        None => operation,
    }
}

fn members(members: &[std::ffi::OsString]) -> Vec<Json> {
    members.iter().map(|member| text(member)).collect()
}

fn text(argument: &OsStr) -> Json {
    match argument.to_str() {
        Some(text) => text.into(),
        None => json!({"base64": BASE64_STANDARD.encode(bytes_of(argument))}),
    }
}

fn finite(score: f64) -> Result<f64, Failure> {
    if score.is_finite() { Ok(score) } else { Err(Failure::usage("a score is a finite number")) }
}
