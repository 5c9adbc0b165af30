//! Operations, their results and reads of typed values, as JSON. Bytes are a string if they are valid UTF-8, otherwise
//! `{"base64": "..."}`.

use base64::{Engine, engine::general_purpose::STANDARD};
use keyspace::ValueRow;
use serde_json::{Value as Json, json};
use types::Receipt;
use values::{Answer, Body, Context, Counter, Field, Kind, Operation, Shown, Stamp, Value, codec};

/// The response to operations.
pub(super) fn operated(numbers: [u64; 3], answers: &[Answer], receipt: &Receipt) -> Json {
    let [revision, create_revision, version] = numbers;
    let answers: Vec<Json> = answers.iter().map(answer).collect();
    json!({
        "revision": revision,
        "create_revision": create_revision,
        "version": version,
        "answers": answers,
        "receipt": receipt,
    })
}

/// The results of provisional operations on this side's value.
pub(super) fn previewed(answers: &[Answer]) -> Json {
    json!({"answers": answers.iter().map(answer).collect::<Json>()})
}

/// An operation in the form in which clients send it.
pub(crate) fn operation(step: &Operation) -> Json {
    let fields = match step {
        Operation::Assign { value } => json!({"value": text(value)}),
        Operation::Add { by } => json!({"by": by}),
        Operation::Reset | Operation::Persist => json!({}),
        Operation::Insert { members } | Operation::Remove { members } => {
            json!({"members": members.iter().map(|member| text(member)).collect::<Json>()})
        }
        Operation::Put { field, value } | Operation::SetField { field, value } => {
            json!({"field": text(field), "value": text(value)})
        }
        Operation::RemoveField { field } => json!({"field": text(field)}),
        Operation::AddToField { field, by } => json!({"field": text(field), "by": by}),
        Operation::Within { field, operation: inner } => {
            json!({"field": text(field), "operation": operation(inner)})
        }
        Operation::Score { member, score } => scored(member, score.get()),
        Operation::AddScore { member, by } => json!({"member": text(member), "by": by.get()}),
        Operation::Replace { read, value: Some(value) } => {
            return json!({"set": {"value": text(value), "context": read.to_string()}});
        }
        Operation::Replace { read, value: None } => json!({"context": read.to_string()}),
        Operation::Expire { ttl_ms } => json!({"ttl_ms": ttl_ms}),
        Operation::ExpireAt { at_ms } => json!({"at_ms": at_ms}),
    };
    json!({step.name(): fields})
}

/// A stored value of a keyspace with this kind of values. A register is stored as its bytes.
pub(crate) fn stored(bytes: &[u8], kind: Kind) -> Json {
    let typed = (kind != Kind::Register).then(|| codec::decode_value(bytes).ok()).flatten();
    typed.map_or_else(|| text(bytes), |value| whole(&value))
}

fn answer(answer: &Answer) -> Json {
    match answer {
        Answer::Assigned { existed } => json!({"existed": existed}),
        Answer::Count { value } => json!({"value": value}),
        Answer::Inserted { members } => json!({"added": members}),
        Answer::Removed { members } => json!({"removed": members}),
        Answer::Scored { score, existed } => json!({"score": score.get(), "existed": existed}),
        Answer::Beside { siblings, written } => {
            json!({"siblings": siblings, "context": written.map(|write| Context::of(write).to_string())})
        }
    }
}

/// The response to a read; `None` if the value has no such part.
pub(super) fn shown(row: &ValueRow, receipt: &Receipt) -> Option<Json> {
    let mut json = match &row.shown {
        Shown::Value(value) => {
            let mut json = json!({"kind": value.kind().name(), "value": whole(value)});
            if let Body::Siblings(siblings) = value.body() {
                json["context"] = siblings.context().to_string().into();
            }
            json
        }
        Shown::Member { present, score, rank } => {
            json!({"present": present, "score": score.map(|score| score.get()), "rank": rank})
        }
        Shown::Members { members, total, next } => json!({
            "members": members.iter().map(|member| text(member)).collect::<Vec<_>>(),
            "total": total,
            "next": next.as_deref().map(text),
        }),
        Shown::Scores { scores, total, next } => json!({
            "scores": scores.iter().map(|(member, score)| scored(member, score.get())).collect::<Vec<_>>(),
            "total": total,
            "next": next,
        }),
        Shown::Expiry { at_ms } => json!({"expires_ms": at_ms}),
        Shown::NotOf { .. } => return None,
    };
    json["create_revision"] = row.create_revision.into();
    json["mod_revision"] = row.mod_revision.into();
    json["version"] = row.version.into();
    json["receipt"] = json!(receipt);
    Some(json)
}

fn whole(value: &Value) -> Json {
    match value.body() {
        Body::Register(register) => json!(register.get().map(text)),
        Body::Counter(counter) => count(counter),
        Body::Set(set) => set.members_from(b"").map(text).collect(),
        Body::Map(map) => map.fields().flat_map(|(name, field)| fields(name, field)).collect(),
        Body::SortedSet(set) => {
            set.by_score().into_iter().map(|(member, score)| scored(member, score.get())).collect()
        }
        Body::Siblings(siblings) => {
            let sibling = |(write, value): (Stamp, &[u8])| json!({"value": text(value), "written_ms": write.at.wall_ms()});
            siblings.values().into_iter().map(sibling).collect()
        }
    }
}

/// Contents of a field by kind. There is usually only one.
fn fields(name: &[u8], field: &Field) -> Vec<Json> {
    let register = field.register.as_ref().map(|register| ("register", json!(register.get().map(text))));
    let counter = field.counter.as_ref().map(|counter| ("counter", count(counter)));
    let set = field.set.as_ref().map(|set| ("set", set.members_from(b"").map(text).collect()));
    let all = register.into_iter().chain(counter).chain(set);
    all.map(|(kind, value)| json!({"field": text(name), "kind": kind, "value": value})).collect()
}

/// A sum that does not fit 64 bits is a string, since few JSON parsers support such numbers.
fn count(counter: &Counter) -> Json {
    let sum = counter.get();
    i64::try_from(sum).map_or_else(|_| json!(sum.to_string()), Json::from)
}

fn scored(member: &[u8], score: f64) -> Json {
    json!({"member": text(member), "score": score})
}

pub(crate) fn text(bytes: &[u8]) -> Json {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => json!({"base64": STANDARD.encode(bytes)}),
    }
}
