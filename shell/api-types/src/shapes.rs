//! Changes to derived schemas, for `#[schemars(transform)]`.

use schemars::Schema;
use serde_json::{Map, Value, json};

/// Describes an enum with this tag as one object, so that a struct can flatten it. The variants' fields are optional.
pub(crate) fn merge_variants(tag: &'static str, description: &'static str) -> impl FnMut(&mut Schema) {
    move |schema| {
        let Some(Value::Array(variants)) = schema.remove("oneOf") else { return };
        let (mut words, mut fields) = (Vec::new(), Map::new());
        for variant in &variants {
            words.push(&variant["properties"][tag]["const"]);
            for (name, field) in variant["properties"].as_object().into_iter().flatten() {
                fields.entry(name).or_insert_with(|| field.clone());
            }
        }
        fields.insert(tag.to_owned(), json!({"description": description, "enum": words}));
        schema.insert("type".to_owned(), "object".into());
        schema.insert("properties".to_owned(), fields.into());
        schema.insert("required".to_owned(), json!([tag]));
    }
}

/// Describes a struct of optional fields as a choice between them.
pub(crate) fn exactly_one_field(schema: &mut Schema) {
    let Some(Value::Object(fields)) = schema.remove("properties") else { return };
    let choice = |(name, field): (String, Value)| json!({"type": "object", "additionalProperties": false, "required": [name], "properties": {&name: field}});
    schema.remove("type");
    schema.remove("additionalProperties");
    schema.insert("oneOf".to_owned(), fields.into_iter().map(choice).collect());
}
