//! Keys and values in JSON, which has no type for bytes.

use std::borrow::Cow;

use base64::{Engine, engine::general_purpose::STANDARD};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::strict::object;

/// The texts that the server decodes as base64. The unused bits of the last character before the padding must be 0.
pub const BASE64_PATTERN: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// Bytes as a string if they are valid UTF-8, otherwise as `{"base64": "..."}`. Requests may use either form.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(pub Vec<u8>);

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Text {
        Text(bytes.to_vec())
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
struct InBase64 {
    /// The bytes, in base64.
    #[schemars(pattern(BASE64_PATTERN), extend("contentEncoding" = "base64"))]
    base64: String,
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(&self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => InBase64 { base64: STANDARD.encode(&self.0) }.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected text, or an object with `base64`")]
        enum Form {
            Plain(String),
            Encoded(#[serde(deserialize_with = "object")] InBase64),
        }
        match Form::deserialize(deserializer)? {
            Form::Plain(text) => Ok(Text(text.into_bytes())),
            Form::Encoded(InBase64 { base64 }) => {
                let bytes = STANDARD.decode(base64);
                bytes.map(Text).map_err(|error| D::Error::custom(format!("it is not base64: {error}")))
            }
        }
    }
}

impl JsonSchema for Text {
    fn schema_name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({"oneOf": [{"type": "string"}, generator.subschema_for::<InBase64>()]})
    }
}

/// Bytes as a string in base64. A field uses it with `#[serde(with = "in_base64")]` and `#[schemars(with = "String")]`.
pub mod in_base64 {
    use base64::{Engine, display::Base64Display, engine::general_purpose::STANDARD};
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    /// Encodes the bytes.
    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
    }

    /// Decodes the bytes.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        STANDARD.decode(String::deserialize(deserializer)?).map(Bytes::from).map_err(D::Error::custom)
    }
}

/// Like [`in_base64`], for an `Option<Bytes>`. The field also needs `#[serde(default)]`.
pub mod optional_base64 {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::in_base64;

    /// Encodes the bytes, or writes `null`.
    pub fn serialize<S: Serializer>(bytes: &Option<Bytes>, serializer: S) -> Result<S::Ok, S::Error> {
        match bytes {
            Some(bytes) => in_base64::serialize(bytes, serializer),
            None => serializer.serialize_none(),
        }
    }

    /// Decodes the bytes, or reads `null`.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bytes>, D::Error> {
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct Decoded(#[serde(with = "in_base64")] Bytes);
        Ok(Option::<Decoded>::deserialize(deserializer)?.map(|Decoded(bytes)| bytes))
    }
}

/// Schema of a request's optional field such as `value_base64`, for `#[schemars(schema_with)]`. The field stays a
/// `String` until the server decodes it, so that an error can name the field's path.
pub fn base64_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "contentEncoding": "base64", "pattern": BASE64_PATTERN})
}
