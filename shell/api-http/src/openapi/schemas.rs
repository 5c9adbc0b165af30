//! Schemas of bodies, derived from their types by the rules that the crate `quorate-api` lists.

use access::{Action, Api, AuditLevel};
use quorate_api::limits as stated;
use schemars::{Schema, SchemaGenerator, generate::SchemaSettings, transform::transform_subschemas};
use serde_json::{Map, Value, json};
use types::{
    ErrorCode,
    contract::{FIELDS, Values},
    limits,
};

use crate::route::parameters::words;

const COMPONENTS: &str = "#/components/schemas/";

// The crate of the bodies is published alone, so it has its own copies of the limits.
const _: () = {
    assert!(stated::RANGE_ITEMS_MAX == limits::RANGE_ITEMS_MAX);
    assert!(stated::TXN_LIST_MAX == limits::TXN_LIST_MAX);
    assert!(stated::SHARDS_MAX == limits::SHARDS_MAX);
    assert!(stated::LEASE_TTL_MS_MIN == limits::LEASE_TTL_MS_MIN);
    assert!(stated::LEASE_TTL_MS_MAX == limits::LEASE_TTL_MS_MAX);
    assert!(stated::LOCK_QUEUE_COUNT_MAX == limits::LOCK_QUEUE_COUNT_MAX);
    assert!(stated::OPERATIONS_MAX == values::OPERATIONS_MAX);
};

/// The words of fields that are plain strings in their types, because the core lists the words: component, field and
/// schema.
fn word_fields() -> Vec<(&'static str, &'static str, Value)> {
    let contract =
        FIELDS.iter().filter_map(|field| Some(("Contract", field.name, json!({"enum": field.choices()?}))));
    let others = [
        ("Problem", "code", words(ErrorCode::ALL, ErrorCode::name)),
        ("Grant", "action", words(&Action::ALL, Action::name)),
        ("CertificateName", "api", words(&Api::ALL, Api::name)),
        ("AccessRole", "audit", words(&AuditLevel::ALL, AuditLevel::name)),
        ("RoleUpdate", "audit", words(&AuditLevel::ALL, AuditLevel::name)),
        ("ValueAnswer", "kind", words(Values::ALL, Values::name)),
    ];
    contract.chain(others).collect()
}

/// The named schemas that the bodies of a document refer to.
pub(super) struct Schemas {
    /// Describes what the server accepts.
    requests: SchemaGenerator,
    /// Describes what the server sends.
    responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Schemas {
        let settings =
            SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = COMPONENTS.into());
        Schemas {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    /// The schema of a request's body.
    pub(super) fn of_request(&mut self, schema: fn(&mut SchemaGenerator) -> Schema) -> Value {
        normalized(schema(&mut self.requests).to_value())
    }

    /// The schema of a response's body.
    pub(super) fn of_response(&mut self, schema: fn(&mut SchemaGenerator) -> Schema) -> Value {
        normalized(schema(&mut self.responses).to_value())
    }

    /// Whether this schema of a response refers to a body that always has a receipt.
    pub(super) fn has_receipt(&self, schema: &Value) -> bool {
        let name = schema["$ref"].as_str().and_then(|reference| reference.strip_prefix(COMPONENTS));
        name.and_then(|name| self.responses.definitions().get(name))
            .is_some_and(|body| is_required(body, "receipt"))
    }

    /// All named schemas. A type of both requests and responses has the request's schema, which allows more.
    pub(super) fn into_components(mut self) -> Value {
        let all =
            self.responses.take_definitions(false).into_iter().chain(self.requests.take_definitions(false));
        let mut components: Value = all.map(|(name, schema)| (name, normalized(schema))).collect();
        for (name, field, words) in word_fields() {
            let field = &mut components[name]["properties"][field];
            let null = (field["type"][1] == "null").then_some(Value::Null);
            field["enum"] = words["enum"].as_array().into_iter().flatten().cloned().chain(null).collect();
        }
        components
    }
}

fn normalized(mut schema: Value) -> Value {
    if let Ok(schema) = (&mut schema).try_into() {
        normalize(schema);
    }
    schema
}

/// Applies the rules of the bodies to a derived schema, and removes what describes only the Rust type.
fn normalize(schema: &mut Schema) {
    transform_subschemas(&mut normalize, schema);
    let required = json!({"required": schema.get("required")});
    let Some(keywords) = schema.as_object_mut() else { return };
    if let Some(Value::String(description)) = keywords.get_mut("description") {
        *description = description.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    // The default of a field is worth stating only if it is not the type's empty value.
    if keywords.get("default").is_some_and(|default| default.as_u64().is_none_or(|number| number == 0)) {
        keywords.remove("default");
    }
    // Formats such as `uint32` are not standard. Tools need `int64` only for the largest negative bound.
    let is_signed_64 = keywords.get("minimum").is_some_and(|minimum| *minimum == i64::MIN);
    let format = keywords.get("format").and_then(Value::as_str).unwrap_or_default();
    if ["int", "uint", "float", "double"].iter().any(|number| format.starts_with(number)) && !is_signed_64 {
        keywords.remove("format");
    }
    merge_words(keywords);
    if keywords.get("type").is_some_and(|kind| kind == "object") || keywords.contains_key("properties") {
        keywords.entry("additionalProperties").or_insert(false.into());
    }
    for (name, field) in keywords.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        if let Some(field) = field.as_object_mut()
            && field.remove("nullable").is_none()
            && !is_required(&required, name)
        {
            remove_null(field);
        }
    }
}

fn is_required(object: &Value, field: &str) -> bool {
    object["required"].as_array().is_some_and(|required| required.iter().any(|name| name == field))
}

/// Replaces alternatives that are all words, or null, by one list.
fn merge_words(keywords: &mut Map<String, Value>) {
    let words = |alternative: &Value| match (alternative.get("const"), alternative["enum"].as_array()) {
        (Some(word), _) => Some(vec![word.clone()]),
        (None, Some(words)) => Some(words.clone()),
        (None, None) => (alternative["type"] == "null").then(|| vec![Value::Null]),
    };
    for keyword in ["oneOf", "anyOf"] {
        let alternatives = keywords.get(keyword).and_then(Value::as_array);
        if let Some(all) = alternatives.and_then(|all| all.iter().map(words).collect::<Option<Vec<_>>>()) {
            keywords.remove(keyword);
            keywords.insert("enum".to_owned(), all.concat().into());
        }
    }
}

/// Removes null from the values that a schema allows.
fn remove_null(keywords: &mut Map<String, Value>) {
    if let Some(Value::Array(words)) = keywords.get_mut("enum") {
        words.retain(|word| !word.is_null());
    }
    if let Some(kind) = keywords.get_mut("type")
        && kind[1] == "null"
    {
        *kind = kind[0].take();
    }
    if keywords.get("anyOf").is_some_and(|alternatives| alternatives[1]["type"] == "null")
        && let Some(Value::Object(other)) = keywords.remove("anyOf").map(|mut all| all[0].take())
    {
        for (keyword, value) in other {
            keywords.entry(keyword).or_insert(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use schemars::JsonSchema;
    use serde::Serialize;

    use super::*;

    #[derive(JsonSchema, Serialize)]
    #[schemars(inline)]
    enum Colour {
        /// The first word.
        Red,
        /// The second word.
        Blue,
    }

    #[derive(JsonSchema, Serialize)]
    #[schemars(inline)]
    struct Sample {
        /// A description
        /// of two lines.
        present: Option<Colour>,
        #[serde(skip_serializing_if = "Option::is_none")]
        optional: Option<Colour>,
        #[serde(skip_serializing_if = "Option::is_none")]
        count: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schemars(extend("nullable" = true))]
        both: Option<Option<bool>>,
    }

    #[test]
    fn a_field_of_a_response_is_null_or_absent_as_the_type_serializes_it() {
        let expected = json!({
            "type": "object",
            "additionalProperties": false,
            "required": ["present"],
            "properties": {
                "present": {"description": "A description of two lines.", "enum": [Colour::Red, Colour::Blue, null]},
                "optional": {"enum": ["Red", "Blue"]},
                "count": {"type": "integer", "minimum": 0},
                "both": {"type": ["boolean", "null"]},
            },
        });
        assert_eq!(Schemas::new().of_response(SchemaGenerator::subschema_for::<Sample>), expected);
        let sample = Sample { present: None, optional: None, count: None, both: Some(None) };
        assert_eq!(json!(sample), json!({"present": null, "both": null}));
    }
}
