//! `quorate value`: applies operations to typed values, and reads them.

use std::ffi::{OsStr, OsString};

use quorate::api::{
    binary::Text,
    values::{
        Assignment, Expiry, FieldAssignment, FieldChange, FieldOperation, FieldRemoval, Increment, MapField,
        MemberScore, Members, NoArguments, Operation, OperationResult, ScoreIncrement, ScoredMember, Sibling,
        SiblingRemoval, ValuePart,
    },
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value as Json, json};

use crate::{
    args::{
        bytes_of,
        value::{ValueChangeOptions, ValueCommand, ValueReadOptions},
    },
    client::Call,
    commands,
    failure::{Exit, Failure},
    output::{readable, say, tell, verbatim, with_attempts},
    provisional::{notices, reservations},
};

/// Runs `quorate value`.
///
/// # Errors
/// If the cluster rejects the request, or the key, field or member does not exist.
pub async fn run(command: ValueCommand, json: bool) -> Result<(), Failure> {
    match command {
        ValueCommand::Incr(args) => {
            let operation =
                within(args.field.as_deref(), FieldOperation::Increment(Increment { by: args.by }));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Reset(args) => {
            let operation = within(args.field.as_deref(), FieldOperation::Reset(NoArguments {}));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Reserve(args) => reservations::reserve(args, json).await,
        ValueCommand::Spend(args) => reservations::spend(args, json).await,
        ValueCommand::Release(args) => reservations::release(args, json).await,
        ValueCommand::Reservations(args) => reservations::list(args, json).await,
        ValueCommand::Add(args) => {
            let operation = within(args.field.as_deref(), FieldOperation::Add(members(&args.members)));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Remove(args) => {
            let operation = within(args.field.as_deref(), FieldOperation::Remove(members(&args.members)));
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::PutField(args) => {
            let operation =
                Operation::Put(FieldAssignment { field: text(&args.field), value: text(&args.value) });
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::RemoveField(args) => {
            let operation = Operation::RemoveField(FieldRemoval { field: text(&args.field) });
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Zadd(args) => {
            let operation =
                Operation::Score(MemberScore { member: text(&args.member), score: finite(args.score)? });
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Zincr(args) => {
            let operation = Operation::IncrementScore(ScoreIncrement {
                member: text(&args.member),
                by: finite(args.by)?,
            });
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Set(args) => {
            let operation = Operation::Set(Assignment { value: text(&args.value), context: args.context });
            let expire = args.ttl_ms.map(|ttl_ms| Operation::Expire(Expiry { ttl_ms }));
            let operations = std::iter::once(operation).chain(expire).collect();
            change_all(&args.key.bytes(), operations, &args.changing, json).await
        }
        ValueCommand::Expire(args) => {
            let operation = Operation::Expire(Expiry { ttl_ms: args.ttl_ms });
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Persist(args) => {
            change(&args.key.bytes(), Operation::Persist(NoArguments {}), &args.changing, json).await
        }
        ValueCommand::Expiry(args) => show(&args.key.bytes(), "expiry", &[], &args.looking, json).await,
        ValueCommand::Unset(args) => {
            let operation = Operation::Unset(SiblingRemoval { context: args.context });
            change(&args.key.bytes(), operation, &args.changing, json).await
        }
        ValueCommand::Show(args) => show(&args.key.bytes(), "whole", &[], &args.looking, json).await,
        ValueCommand::Members(args) => {
            let start = args.start.as_deref().map(bytes_of).unwrap_or_default();
            let parameters = [("start", start), ("limit", args.limit.to_string().into())];
            show(&args.key.bytes(), "members", &parameters, &args.looking, json).await
        }
        ValueCommand::Member(args) => {
            show(&args.key.bytes(), "member", &[("member", bytes_of(&args.member))], &args.looking, json)
                .await
        }
        ValueCommand::Field(args) => {
            show(&args.key.bytes(), "field", &[("field", bytes_of(&args.field))], &args.looking, json).await
        }
        ValueCommand::Zrange(args) => {
            let mut parameters = vec![
                ("skip", args.skip.to_string().into()),
                ("limit", args.limit.to_string().into()),
                ("descending", args.reverse.to_string().into()),
            ];
            for (name, bound) in [("min", args.min), ("max", args.max)] {
                if let Some(bound) = bound {
                    parameters.push((name, finite(bound)?.to_string().into()));
                }
            }
            show(&args.key.bytes(), "scores", &parameters, &args.looking, json).await
        }
    }
}

async fn change(
    key: &[u8],
    operation: Operation,
    args: &ValueChangeOptions,
    json: bool,
) -> Result<(), Failure> {
    change_all(key, vec![operation], args, json).await
}

/// Applies all operations in one change, and prints the result of the first.
async fn change_all(
    key: &[u8],
    operations: Vec<Operation>,
    args: &ValueChangeOptions,
    json: bool,
) -> Result<(), Failure> {
    let condition = commands::condition(args.if_revision, args.if_absent);
    let answer =
        commands::change(&args.change, condition, |keyspace| keyspace.operate(key, operations.clone()))
            .await?;
    let end = notices::end(answer.provisional(), &args.change.connection.keyspace);
    if json {
        say!("{}", with_attempts(&answer));
        return end;
    }
    let at = match (answer.provisional(), answer.revision) {
        (Some(write), _) => format!(" provisionally as {}", write.id),
        // Keyspaces without a leader have no revisions.
        (None, Some(0)) => String::new(),
        (None, revision) => format!(" at revision {}", json!(revision)),
    };
    say!("{}", done(&operations[0], &answer.results.first().cloned().unwrap_or_default(), &at));
    if args.change.receipt {
        say!("{:#}", verbatim(&answer, "receipt"));
    }
    end
}

/// Describes the result of an operation in a word. The result of an operation on a number is the number alone.
fn done(operation: &Operation, result: &OperationResult, at: &str) -> String {
    match (operation, result) {
        (_, OperationResult { value: Some(value), .. }) => value.to_string(),
        (_, OperationResult { score: Some(score), .. }) => json!(score).to_string(),
        (_, OperationResult { added: Some(added), .. }) => format!("added {added}{at}"),
        (_, OperationResult { removed: Some(removed), .. }) => format!("removed {removed}{at}"),
        (Operation::Expire(_), OperationResult { existed: Some(false), .. }) => {
            "the key does not exist; no expiry was set".to_owned()
        }
        (Operation::Persist(_), OperationResult { existed: Some(false), .. }) => {
            "the key had no expiry".to_owned()
        }
        (_, OperationResult { siblings: Some(siblings @ 2..), .. }) => {
            format!("written{at}: the key has {siblings} values")
        }
        _ => format!("written{at}"),
    }
}

/// Reads and prints a part of a value. `parameters` are those of the part in the HTTP API.
async fn show(
    key: &[u8],
    part: &str,
    parameters: &[(&'static str, Vec<u8>)],
    args: &ValueReadOptions,
    json: bool,
) -> Result<(), Failure> {
    let call = args.connection.timed_keyspace(args.phases)?.value(key).parameter("part", part);
    let call = parameters.iter().fold(call, |call, (name, value)| call.parameter(name, value));
    let answer = commands::with_options(call, &args.reading).send().await?;
    let is_field = part == "field";
    let missing = match (answer.part.present, &answer.part.value) {
        (Some(false), _) => Some("member"),
        (_, Some(Json::Array(fields))) if is_field && fields.is_empty() => Some("field"),
        _ => None,
    };
    if json {
        say!("{}", with_attempts(&answer));
    } else if missing.is_none() {
        let lines = lines(&answer.part, is_field).map_err(|error| {
            Failure::error(format!("the value cannot be decoded: {error}")).next("print it with --json")
        })?;
        lines.iter().for_each(|line| say!("{line}"));
        if let Some(context) = &answer.part.context {
            tell!("context {context}");
        }
    }
    if !json {
        notices::after_reads([&answer.receipt]);
    }
    if args.receipt {
        tell!("{:#}", verbatim(&answer, "receipt"));
    }
    match missing {
        Some(what) => Err(Failure::new(Exit::NotFound, format!("{} has no such {what}", readable(key)))
            .next("print all of it with `quorate value show`")),
        None => Ok(()),
    }
}

/// Formats a value for people: one member, field or number a line. `alone` omits the names of fields.
fn lines(part: &ValuePart, alone: bool) -> serde_json::Result<Vec<String>> {
    let member = |Text(bytes): &Text| readable(bytes);
    let scored = |item: &ScoredMember| format!("{} {}", member(&item.member), json!(item.score));
    if part.present.is_some() {
        let place = part.score.flatten().map(|score| format!(" {} {}", json!(score), json!(part.rank)));
        return Ok(vec![format!("yes{}", place.unwrap_or_default())]);
    }
    if let Some(at_ms) = part.expires_ms {
        return Ok(vec![at_ms.map_or("never".into(), |at_ms| at_ms.to_string())]);
    }
    if let Some(members) = &part.members {
        return Ok(members.iter().map(member).collect());
    }
    if let Some(scores) = &part.scores {
        return Ok(scores.iter().map(scored).collect());
    }
    let in_field = |field: &MapField| {
        each(&field.value, member).map_or_else(|_| plain(&field.value), |set| set.join(" "))
    };
    let value = part.value.as_ref().unwrap_or(&Json::Null);
    match part.kind.as_deref() {
        Some("set") => each(value, member),
        Some("sorted_set") => each(value, scored),
        Some("siblings") => each(value, |sibling: &Sibling| member(&sibling.value)),
        Some("map") if alone => each(value, in_field),
        Some("map") => {
            each(value, |field: &MapField| format!("{} {}", member(&field.field), in_field(field)))
        }
        _ => Ok(vec![plain(value)]),
    }
}

/// Formats each element of content that is a list.
fn each<T: DeserializeOwned>(content: &Json, line: impl Fn(&T) -> String) -> serde_json::Result<Vec<String>> {
    Ok(Vec::<T>::deserialize(content)?.iter().map(line).collect())
}

/// Formats a register or a counter: text as it is, and other bytes with escapes.
fn plain(content: &Json) -> String {
    Text::deserialize(content).map_or_else(|_| content.to_string(), |Text(bytes)| readable(&bytes))
}

/// The operation on a field of a map, or without a field on the whole value.
fn within(field: Option<&OsStr>, operation: FieldOperation) -> Operation {
    match (field, operation) {
        (Some(field), operation) => Operation::Within(FieldChange { field: text(field), operation }),
        (None, FieldOperation::Increment(increment)) => Operation::Increment(increment),
        (None, FieldOperation::Reset(nothing)) => Operation::Reset(nothing),
        (None, FieldOperation::Add(members)) => Operation::Add(members),
        (None, FieldOperation::Remove(members)) => Operation::Remove(members),
    }
}

fn members(members: &[OsString]) -> Members {
    Members { members: members.iter().map(|member| text(member)).collect() }
}

fn text(argument: &OsStr) -> Text {
    Text(bytes_of(argument))
}

fn finite(score: f64) -> Result<f64, Failure> {
    if score.is_finite() { Ok(score) } else { Err(Failure::usage("a score is a finite number")) }
}
