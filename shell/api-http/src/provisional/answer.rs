//! Provisional writes, outcomes and differences as JSON.

use keyspace::{
    Command,
    provisional::{Decision, Difference, Found, ProvisionalCommand, ProvisionalId, Verdict, Write},
};
use node::degrade::WriteState;
use serde_json::{Value, json};
use types::contract::Values;

use crate::values::{operation, stored, text};

/// Outcomes of writes without a decision in this node's replica.
pub(crate) const UNDECIDED: [&str; 3] = ["pending", "expired", "unknown"];
/// Kinds of provisional writes.
pub(crate) const OPS: [&str; 5] = ["put", "delete", "operate", "spend", "release"];

/// The outcome of a decided write.
pub(super) fn outcome(decision: &Decision) -> Value {
    let (reason, revision) = match decision.verdict {
        Verdict::Refused(reason) => (Some(reason.name()), None),
        Verdict::Held => (None, None),
        _ => (None, Some(decision.revision)),
    };
    json!({
        "id": decision.id.to_string(),
        "outcome": decision.verdict.name(),
        "reason": reason,
        "revision": revision,
        "shard": decision.id.shard,
        "number": decision.number,
    })
}

/// The outcome of any write, with its difference and the nodes that may hold it.
pub(super) fn state(id: ProvisionalId, state: &WriteState, kind: Values) -> Value {
    let [pending, expired, unknown] = UNDECIDED;
    let undecided = |outcome| {
        json!({
            "id": id.to_string(), "outcome": outcome, "reason": null, "revision": null, "shard": id.shard, "number": null,
        })
    };
    let (mut json, listed, absent) = match state {
        WriteState::Decided(decision, listed) => (outcome(decision), listed.as_deref(), &[][..]),
        WriteState::Pending => (undecided(pending), None, &[][..]),
        WriteState::Expired => (undecided(expired), None, &[][..]),
        WriteState::Unknown(absent) => (undecided(unknown), None, &absent[..]),
    };
    json["difference"] = listed.map(|listed| difference(listed, kind)).into();
    json["absent"] = json!(absent);
    json
}

/// A difference in a keyspace with this kind of values.
pub(super) fn difference(difference: &Difference, kind: Values) -> Value {
    let mut json = outcome(&difference.decision);
    json["write"] = write(&difference.write);
    json["found"] = version(difference.found.as_ref(), kind);
    json
}

/// A version of a key; null if the key does not exist.
pub(super) fn version(found: Option<&Found>, kind: Values) -> Value {
    let Some(Found { revision, value_bytes, value, .. }) = found else { return Value::Null };
    json!({"revision": revision, "value_bytes": value_bytes, "value": value.as_ref().map(|value| stored(value, kind))})
}

pub(super) fn write(write: &Write) -> Value {
    let mut json = change(write);
    json["id"] = write.id.to_string().into();
    json["key"] = text(write.key());
    json["node"] = write.id.node.0.into();
    json["time_ms"] = write.time.wall_ms().into();
    json["client"] = write.client.as_str().into();
    json["request_id"] = write.request_id.as_str().into();
    json["base_revision"] = write.base.key_revision.into();
    json
}

/// The kind of a write, with its value, operations or amount.
pub(super) fn change(write: &Write) -> Value {
    let [put, delete, operate, spend, release] = OPS;
    let amount = write.draw.map(|draw| draw.amount);
    match &write.command {
        Command::Put { value, .. } => json!({"op": put, "value": text(value)}),
        Command::Operate { operations, .. } => {
            json!({"op": operate, "operations": operations.iter().map(operation).collect::<Value>()})
        }
        Command::Provisional(ProvisionalCommand::Spend { .. }) => json!({"op": spend, "amount": amount}),
        Command::Provisional(_) => json!({"op": release, "amount": amount}),
        _ => json!({"op": delete}),
    }
}
