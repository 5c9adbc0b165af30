//! Schemas of the objects whose fields exclude each other. A derived schema has all fields as optional. It is split
//! here into one alternative for each valid combination.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use crate::streams::NewRecord;

/// Names of bytes that an object must have, each either as text or in base64.
type Form = &'static [&'static str];

pub(super) const KEY: Form = &["key"];
pub(super) const RANGE: Form = &["key", "range_end"];
pub(super) const PREFIX: Form = &["prefix"];

/// Limits an object to these forms.
pub(super) fn any_of(forms: &'static [Form]) -> impl FnMut(&mut Schema) {
    move |schema| {
        let alternatives = forms.iter().map(|form| with_form(schema.as_value().clone(), form)).collect();
        replace(schema, alternatives);
    }
}

/// Limits a compare to a target with a value of the target's type, or to a committed offset. New alternatives go last,
/// because generators name them by their position.
pub(super) fn compare(schema: &mut Schema) {
    let base64 = schema.as_value()["properties"]["value_base64"].clone();
    let number = json!({"type": "integer", "minimum": 0, "maximum": u64::MAX});
    let targets = [
        (json!(["version", "create_revision", "mod_revision"]), "value", number),
        (json!(["value"]), "value", json!({"type": "string"})),
        (json!(["value"]), "value_base64", base64),
    ];
    let of_target = |(words, name, value): (Value, &str, Value)| {
        let mut object = without(schema.as_value().clone(), &["committed_offset", "value"]);
        object["properties"]["target"] = json!({"enum": words});
        object["properties"][name] = value;
        object["required"] = json!(["target", "result", name]);
        [KEY, RANGE, PREFIX].map(|form| with_form(object.clone(), form))
    };
    let mut alternatives: Vec<Value> = targets.into_iter().flat_map(of_target).collect();
    let mut offset = without(schema.as_value().clone(), &["key", "range_end", "prefix", "target", "value"]);
    offset["properties"]["value"] = json!({"type": "integer", "minimum": 0});
    offset["required"] = json!(["committed_offset", "result", "value"]);
    alternatives.push(offset);
    let signed = json!({"type": "integer", "minimum": i64::MIN, "maximum": i64::MAX});
    alternatives.extend(of_target((json!(["number"]), "value", signed)));
    let digest = json!({"type": "string", "pattern": "^[0-9a-f]{32}$"});
    let [_, ranges @ ..] = of_target((json!(["digest"]), "value", digest));
    alternatives.extend(ranges.map(|mut compare| {
        compare["properties"]["result"] = json!({"enum": ["equal"]});
        compare
    }));
    replace(schema, alternatives);
}

/// States that the kinds of results exclude each other, which schemars omits for an enum with an untagged variant.
pub(super) fn results(schema: &mut Schema) {
    if let Some(variants) = schema.remove("anyOf") {
        schema.insert("oneOf".to_owned(), variants);
    }
}

/// A record that names its stream.
pub(super) fn append(generator: &mut SchemaGenerator) -> Schema {
    let mut record = NewRecord::json_schema(generator).to_value();
    record["properties"]["stream"] =
        json!({"type": "string", "example": "orders", "description": "Name of the stream."});
    record["required"] = json!(["stream"]);
    Schema::try_from(record).expect("it is an object")
}

fn with_form(object: Value, form: Form) -> Value {
    let unused: Vec<&str> = RANGE.iter().chain(PREFIX).copied().filter(|name| !form.contains(name)).collect();
    let mut object = without(object, &unused);
    let either = |name| json!({"oneOf": [{"required": [name]}, {"required": [format!("{name}_base64")]}]});
    object["allOf"] = form.iter().map(either).collect();
    // Only the start of a range may be empty.
    if form != RANGE && form != PREFIX {
        let key = &mut object["properties"]["key"];
        key["minLength"] = json!(1);
        key["example"] = json!("greeting");
    }
    object
}

/// The object without its description, and without these fields in either encoding.
fn without(mut object: Value, names: &[&str]) -> Value {
    if let Some(fields) = object["properties"].as_object_mut() {
        fields.retain(|field, _| !names.contains(&field.trim_end_matches("_base64")));
    }
    if let Some(keywords) = object.as_object_mut() {
        keywords.remove("description");
    }
    object
}

/// Replaces a schema by its alternatives, and keeps its description.
fn replace(schema: &mut Schema, mut alternatives: Vec<Value>) {
    let replacement =
        if alternatives.len() == 1 { alternatives.remove(0) } else { json!({"anyOf": alternatives}) };
    let keywords = schema.ensure_object();
    keywords.retain(|keyword, _| keyword == "description");
    keywords.extend(replacement.as_object().cloned().unwrap_or_default());
}
