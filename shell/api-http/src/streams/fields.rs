//! A stream's contract as a document. The core stores the backoffs and `spread` among the hints, and `spread` only with
//! several shards.

use axum::http::StatusCode;
use quorate_api::{streams as api, strict::integer};
use serde_json::{Map, Value, json};
use stream::{BACKOFF_FIELDS, Contract, HAD_GROUPS, SPREAD};
use types::{ErrorCode, Problem};

use crate::{HttpProblem, txn};

const SPREAD_FIELD: &str = "spread";
/// The lists for which a request may give a single word.
const LIST_FIELDS: [&str; 2] = ["cleanup", "groups"];

/// The fields of a stored contract.
pub(super) fn shown(contract: &Contract, shards: u32) -> Map<String, Value> {
    let mut contract = contract.clone();
    contract.hints.remove(HAD_GROUPS);
    let spread = (shards > 1).then(|| contract.hints.remove(SPREAD).is_some_and(|hint| hint == "true"));
    let backoffs = BACKOFF_FIELDS.map(|(field, hint)| {
        let ms: u64 = contract.hint(hint)?;
        contract.hints.remove(hint);
        Some((field.to_owned(), ms.into()))
    });
    let Value::Object(mut fields) = json!(contract) else { unreachable!("a struct is an object") };
    fields.extend(backoffs.into_iter().flatten());
    fields.extend(spread.map(|spread| (SPREAD_FIELD.to_owned(), spread.into())));
    fields
}

/// A contract that shows every field.
fn all_fields() -> Map<String, Value> {
    let hints = BACKOFF_FIELDS.map(|(_, hint)| (hint.to_owned(), "1".to_owned())).into();
    shown(&Contract { hints, ..Contract::default() }, 2)
}

/// Whether a request to create a stream names the contract that the stream has.
pub(super) fn matches(requested: &Contract, stored: &Contract, shards: u32) -> bool {
    // The first take declares its group, so the stream may have further groups than its creator has named.
    let has_groups = requested.groups.iter().all(|group| stored.names_group(group));
    let (mut requested, stored) = (shown(requested, shards), shown(stored, shards));
    // Hints repeat the fields that a Kafka client has set, so a contract without hints matches any hints.
    if requested["hints"] == json!({}) {
        requested["hints"] = stored["hints"].clone();
    }
    requested["groups"] = stored["groups"].clone();
    has_groups && requested == stored
}

pub(super) fn patched(
    contract: &Contract,
    changes: &api::Contract,
    shards: u32,
) -> Result<Contract, HttpProblem> {
    let mut fields = shown(contract, shards);
    fields.extend(changes.fields().map(|(name, value)| (name.to_owned(), value.clone())));
    parse(Value::Object(fields).to_string().as_bytes(), shards)
}

/// Like [`patched`], for a program that declares its stream at each start. Other programs and operators may have added
/// groups and partitions, which stay.
pub(super) fn ensured(
    stored: &Contract,
    changes: &api::Contract,
    shards: u32,
) -> Result<Contract, HttpProblem> {
    let mut contract = patched(stored, changes, shards)?;
    let added = contract.groups.iter().filter(|group| !stored.names_group(group));
    contract.groups = stored.groups.iter().chain(added).cloned().collect();
    contract.partitions = contract.partitions.max(stored.partitions);
    Ok(contract)
}

/// Refuses a program's further group in a stream with records. A renamed or misspelled group would repeat their jobs.
pub(super) fn check_no_further_group(stored: &Contract, wanted: &Contract) -> Result<(), Problem> {
    let added = wanted.groups.iter().find(|group| !stored.names_group(group));
    let Some(added) = added.filter(|_| !stored.groups.is_empty()) else { return Ok(()) };
    Err(Problem::not_applied(
        ErrorCode::Conflict,
        format!(
            "the further group {added:?} would get every stored job, also those that {:?} have finished",
            stored.groups
        ),
        format!(
            "correct the name, or add the group once: quorate stream alter STREAM --groups {}",
            wanted.groups.join(",")
        ),
    ))
}

/// Refuses a list of groups that adds a group and drops another. Its sender has probably meant only to add one.
pub(super) fn check_groups(stored: &Contract, wanted: &Contract) -> Result<(), Problem> {
    let added = wanted.groups.iter().find(|group| !stored.names_group(group));
    let dropped = stored.groups.iter().find(|group| !wanted.names_group(group));
    let Some((added, dropped)) = added.zip(dropped) else { return Ok(()) };
    Err(Problem::not_applied(
        ErrorCode::Conflict,
        format!(
            "the groups add {added:?} and drop {dropped:?}, whose unfinished jobs retention would then remove"
        ),
        "name all groups to add one; to replace a group, drop it in a second change, or send the contract's version",
    ))
}

pub(super) fn parse(document: &[u8], shards: u32) -> Result<Contract, HttpProblem> {
    let mut fields: Map<String, Value> = serde_json::from_slice(document).unwrap_or_default();
    // The core's own error would list only the fields that it stores as such.
    let known = all_fields();
    if let Some(name) = fields.keys().find(|name| !known.contains_key(*name)) {
        let expected = Vec::from_iter(known.keys().map(|name| format!("`{name}`"))).join(", ");
        return Err(txn::invalid_field(name, format!("unknown field `{name}`, expected one of {expected}")));
    }
    let (spread, backoffs) =
        (fields.remove(SPREAD_FIELD), BACKOFF_FIELDS.map(|(field, _)| fields.remove(field)));
    let mut has_word = false;
    for field in LIST_FIELDS {
        if let Some(word @ Value::String(_)) = fields.get_mut(field) {
            *word = Value::Array(vec![word.take()]);
            has_word = true;
        }
    }
    let mut contract: Contract = match (&spread, &backoffs) {
        (None, [None, None]) if !has_word => txn::parse_object(document)?,
        _ => txn::parse_object(Value::Object(fields).to_string().as_bytes())?,
    };
    let spread = spread.map(|value| {
        value.as_bool().ok_or_else(|| txn::invalid_field(SPREAD_FIELD, "it must be true or false"))
    });
    let spread = spread.transpose()?;
    for ((field, hint), value) in BACKOFF_FIELDS.into_iter().zip(backoffs) {
        let Some(value) = value.filter(|value| !value.is_null()) else { continue };
        let ms = value.as_number().and_then(integer::<u64>);
        let ms = ms.ok_or_else(|| txn::invalid_field(field, "it must be a whole number from 0"))?;
        contract.hints.insert(hint.to_owned(), ms.to_string());
    }
    if shards > 1 && (spread.is_some() || !contract.hints.contains_key(SPREAD)) {
        contract.set_spread(spread.unwrap_or(true));
    }
    let impossible =
        |refusal| HttpProblem::from(Problem::from(refusal)).with_status(StatusCode::UNPROCESSABLE_ENTITY);
    contract.validate().map_err(impossible)?;
    Ok(contract)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_unknown_field_lists_the_backoffs() {
        let problem = format!("{:?}", parse(br#"{"backoff": 5000}"#, 1).unwrap_err());
        assert!(problem.contains("`backoff_ms`") && problem.contains("`retention_s`"), "{problem}");
    }

    /// The server parses and shows the core's contract, so the schema must have the same fields and words.
    #[test]
    fn the_schema_of_a_contract_describes_the_cores_contract() {
        let document = crate::openapi::document();
        let fields = document["components"]["schemas"]["StreamContract"]["properties"].as_object().unwrap();
        assert_eq!(Vec::from_iter(fields.keys()), Vec::from_iter(all_fields().keys()));
        let parsed = |name: &str, value: Value| serde_json::from_value::<Contract>(json!({name: value}));
        let mut enums = 0;
        for (name, field) in
            fields.iter().filter(|(name, _)| BACKOFF_FIELDS.iter().all(|(own, _)| own != name))
        {
            let is_nullable = field["type"][1] == "null";
            assert_eq!(parsed(name, Value::Null).is_ok(), is_nullable, "{name}");
            let (words, unknown) = match field.get("items") {
                Some(items) => (&items["enum"], json!(["?"])),
                None => (&field["enum"], json!("?")),
            };
            let Some(words) = words.as_array() else { continue };
            // serde's error lists the words that it expects, between backticks.
            let error = parsed(name, unknown).unwrap_err().to_string();
            let expected: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
            assert_eq!(Vec::from_iter(words.iter().filter_map(Value::as_str)), expected, "{name}");
            enums += 1;
        }
        assert_eq!(enums, 4);
    }
}
