//! Parses contracts from JSON or TOML tables. The error for an unknown word names the nearest known one.

use std::{fmt, str::FromStr};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, IgnoredAny, MapAccess, Visitor},
    ser::SerializeMap,
};

use super::{Ack, Contract, Copies, FIELDS, FieldKind, Read, Reconcile};

/// Largest edit distance at which a known word is suggested.
const GUESS_DISTANCE_MAX: usize = 3;
/// Whole numbers up to this one are exact as floating point.
const EXACT_MAX: f64 = 9_007_199_254_740_991.0;

impl Serialize for Contract {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for field in FIELDS
            .iter()
            .filter(|field| field.omits_default.is_none() || field.differs(self, &Contract::default()))
        {
            match (field.get)(self) {
                FieldValue::Nothing => {}
                value => map.serialize_entry(field.name, &value)?,
            }
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Contract {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Contract, D::Error> {
        deserializer.deserialize_map(Table)
    }
}

struct Table;

impl<'de> Visitor<'de> for Table {
    type Value = Contract;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a contract: a table of its fields")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Contract, A::Error> {
        let mut contract = Contract::default();
        let mut seen: Vec<String> = Vec::new();
        while let Some(field) = map.next_key::<String>()? {
            let value = map.next_value::<UntypedValue>()?;
            contract.set(&field, value).map_err(A::Error::custom)?;
            if seen.contains(&field) {
                return Err(A::Error::custom(format!("field {field:?} is set twice")));
            }
            seen.push(field);
        }
        Ok(contract)
    }
}

/// A value for a field, of any field's type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum FieldValue {
    Number(u64),
    Text(String),
    Truth(bool),
    Nothing,
}

impl FieldValue {
    /// The value as text; `None` for an unset field.
    pub fn text(self) -> Option<String> {
        match self {
            FieldValue::Number(number) => Some(number.to_string()),
            FieldValue::Text(text) => Some(text),
            FieldValue::Truth(truth) => Some(truth.to_string()),
            FieldValue::Nothing => None,
        }
    }
}

impl From<FieldValue> for UntypedValue {
    fn from(given: FieldValue) -> UntypedValue {
        match given {
            FieldValue::Number(number) => UntypedValue::Number(number),
            FieldValue::Text(text) => UntypedValue::Text(text),
            FieldValue::Truth(truth) => UntypedValue::Truth(truth),
            FieldValue::Nothing => UntypedValue::Nothing(()),
        }
    }
}

impl<'de> Deserialize<'de> for FieldValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FieldValue, D::Error> {
        match UntypedValue::deserialize(deserializer)? {
            UntypedValue::Text(text) => Ok(FieldValue::Text(text)),
            UntypedValue::Truth(truth) => Ok(FieldValue::Truth(truth)),
            UntypedValue::Nothing(()) => Ok(FieldValue::Nothing),
            number => u64::parse("a field", number).map(FieldValue::Number).map_err(|_| {
                D::Error::custom("a field is a word, a whole number without a sign, true or false, or null")
            }),
        }
    }
}

/// A value before its field's type is known.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum UntypedValue {
    Number(u64),
    /// JSON has only one type of number: `5.0` is a whole number too.
    Fraction(f64),
    Text(String),
    Truth(bool),
    Nothing(()),
    Other(IgnoredAny),
}

impl Contract {
    /// Sets a field from a value of any type.
    pub(super) fn set(&mut self, name: &str, value: UntypedValue) -> Result<(), String> {
        if let Some(field) = FIELDS.iter().find(|field| field.name == name) {
            return (field.set)(self, value);
        }
        let known: Vec<&str> = FIELDS.iter().map(|field| field.name).collect();
        Err(format!("unknown field {name:?}{}; the fields are {}", nearest(name, &known), known.join(", ")))
    }
}

/// A type that a field of a contract can have.
pub(super) trait FieldType: Sized {
    const KIND: FieldKind;

    /// Parses a value. An error names `field`.
    fn parse(field: &str, value: UntypedValue) -> Result<Self, String>;

    fn value(self) -> FieldValue;
}

/// JSON's `null` unsets an optional field.
impl<T: FieldType> FieldType for Option<T> {
    const KIND: FieldKind = T::KIND;

    fn parse(field: &str, value: UntypedValue) -> Result<Option<T>, String> {
        match value {
            UntypedValue::Nothing(()) => Ok(None),
            value => T::parse(field, value).map(Some),
        }
    }

    fn value(self) -> FieldValue {
        self.map_or(FieldValue::Nothing, T::value)
    }
}

impl FieldType for u64 {
    const KIND: FieldKind = FieldKind::Number(u64::MAX);

    fn parse(field: &str, value: UntypedValue) -> Result<u64, String> {
        match value {
            UntypedValue::Number(value) => Ok(value),
            UntypedValue::Fraction(value) if value.fract() == 0.0 && (0.0..=EXACT_MAX).contains(&value) => {
                Ok(value as u64)
            }
            _ => Err(format!("{field} must be a whole number, without a sign")),
        }
    }

    fn value(self) -> FieldValue {
        FieldValue::Number(self)
    }
}

impl FieldType for u32 {
    const KIND: FieldKind = FieldKind::Number(u32::MAX as u64);

    fn parse(field: &str, value: UntypedValue) -> Result<u32, String> {
        u32::try_from(u64::parse(field, value)?)
            .map_err(|_| format!("{field} must be a number below 4294967296"))
    }

    fn value(self) -> FieldValue {
        FieldValue::Number(self.into())
    }
}

impl FieldType for bool {
    const KIND: FieldKind = FieldKind::Truth;

    fn parse(field: &str, value: UntypedValue) -> Result<bool, String> {
        match value {
            UntypedValue::Truth(truth) => Ok(truth),
            _ => Err(format!("{field} must be true or false")),
        }
    }

    fn value(self) -> FieldValue {
        FieldValue::Truth(self)
    }
}

impl FieldType for Read {
    const KIND: FieldKind = FieldKind::ReadLevel;

    fn parse(field: &str, value: UntypedValue) -> Result<Read, String> {
        match value {
            UntypedValue::Text(text) => read_word(&text),
            _ => Err(format!("{field} must be one of {}", READS.join(", "))),
        }
    }

    fn value(self) -> FieldValue {
        FieldValue::Text(self.to_string())
    }
}

/// The index of a value among the words that its field allows.
pub(super) fn word(field: &str, value: UntypedValue, names: &[&str]) -> Result<usize, String> {
    let UntypedValue::Text(text) = value else {
        return Err(format!("{field} must be one of {}", names.join(", ")));
    };
    names.iter().position(|name| *name == text).ok_or_else(|| {
        format!("{field} cannot be {text:?}{}; it is one of {}", nearest(&text, names), names.join(", "))
    })
}

impl FromStr for Ack {
    type Err = String;

    /// Parses the name in contracts.
    fn from_str(text: &str) -> Result<Ack, String> {
        Ack::parse("ack", UntypedValue::Text(text.into()))
    }
}

impl FromStr for Copies {
    type Err = String;

    /// Parses the name in requests.
    fn from_str(text: &str) -> Result<Copies, String> {
        Copies::parse("copies", UntypedValue::Text(text.into()))
    }
}

impl FromStr for Reconcile {
    type Err = String;

    /// Parses the name in contracts.
    fn from_str(text: &str) -> Result<Reconcile, String> {
        Reconcile::parse("reconcile", UntypedValue::Text(text.into()))
    }
}

impl FromStr for Read {
    type Err = String;

    /// Parses the name in contracts.
    fn from_str(text: &str) -> Result<Read, String> {
        read_word(text)
    }
}

const READS: [&str; 4] = ["strong", "causal", "bounded(5s)", "eventual"];

fn read_word(text: &str) -> Result<Read, String> {
    match text {
        "strong" => return Ok(Read::Strong),
        "causal" => return Ok(Read::Causal),
        "eventual" => return Ok(Read::Eventual),
        _ => {}
    }
    if let Some(bound) = text.strip_prefix("bounded(").and_then(|rest| rest.strip_suffix(')')) {
        let milliseconds = |digits: &str, unit_ms: u64| {
            let canonical = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
            if canonical { digits.parse::<u64>().ok()?.checked_mul(unit_ms) } else { None }
        };
        let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
        let ms =
            units.into_iter().find_map(|(unit, unit_ms)| milliseconds(bound.strip_suffix(unit)?, unit_ms));
        return ms.map(Read::Bounded).ok_or_else(|| {
            format!("read cannot be {text:?}: a bound is a whole number of ms, s, m or h, as in bounded(5s)")
        });
    }
    Err(format!("read cannot be {text:?}{}; it is one of {}", nearest(text, &READS), READS.join(", ")))
}

/// `, did you mean "…"?`, if a known word is similar.
fn nearest(text: &str, known: &[&str]) -> String {
    // A long text is not a typing error, and comparing it takes time.
    let near =
        known.iter().filter(|_| text.len() <= 64).map(|name| (strsim::osa_distance(text, name), *name));
    match near.min().filter(|(distance, _)| *distance <= GUESS_DISTANCE_MAX) {
        Some((_, name)) => format!(" (did you mean {name:?}?)"),
        None => String::new(),
    }
}
