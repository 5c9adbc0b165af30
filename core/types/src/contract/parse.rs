//! Parses contracts from JSON or TOML tables. The error for an unknown word names the nearest known one.

use std::{fmt, str::FromStr};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, IgnoredAny, MapAccess, Visitor},
    ser::SerializeMap,
};

use super::{Ack, Collections, Contract, Copies, OnPartition, Read, Reconcile, Replication, Values};

/// Largest edit distance at which a known word is suggested.
const GUESS_DISTANCE_MAX: usize = 3;
/// Whole numbers up to this one are exact as floating point.
const EXACT_MAX: f64 = 9_007_199_254_740_991.0;

impl Serialize for Contract {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (field, value) in self.given().into_iter().filter(|(_, value)| *value != FieldValue::Nothing) {
            // Releases before cluster version 8 reject this field, even with its default.
            if field != "collections" || self.collections != Collections::Whole {
                map.serialize_entry(field, &value)?;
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
            number => self::number("a field", number).map(FieldValue::Number).map_err(|_| {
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
    /// All fields with their values, in the order of the documentation.
    pub(super) fn given(&self) -> [(&'static str, FieldValue); 16] {
        // Naming every field lets the compiler find a forgotten one.
        let Contract {
            replication,
            on_partition,
            replicas,
            ack,
            read,
            lease_reads,
            values,
            shards,
            quota_bytes,
            requests_per_s,
            idempotency_ttl_s,
            history_ttl_s,
            degrade_after_ms,
            reconcile,
            at_least,
            collections,
        } = *self;
        let word = |name: &str| FieldValue::Text(name.to_owned());
        let number = |number: Option<u64>| number.map_or(FieldValue::Nothing, FieldValue::Number);
        [
            ("replication", word(replication.name())),
            ("on_partition", word(on_partition.name())),
            ("replicas", number(replicas.map(u64::from))),
            ("ack", word(ack.name())),
            ("read", word(&read.to_string())),
            ("lease_reads", FieldValue::Truth(lease_reads)),
            ("values", word(values.name())),
            ("shards", number(Some(shards.into()))),
            ("quota_bytes", number(quota_bytes)),
            ("requests_per_s", number(requests_per_s.map(u64::from))),
            ("idempotency_ttl_s", number(Some(idempotency_ttl_s))),
            ("history_ttl_s", number(Some(history_ttl_s))),
            ("degrade_after_ms", number(degrade_after_ms)),
            ("reconcile", reconcile.map_or(FieldValue::Nothing, |rule| word(rule.name()))),
            ("at_least", number(at_least)),
            ("collections", word(collections.name())),
        ]
    }

    /// Sets a field from a value of any type.
    pub(super) fn set(&mut self, field: &str, value: UntypedValue) -> Result<(), String> {
        match field {
            "replication" => self.replication = word(field, value, Replication::ALL, Replication::name)?,
            "on_partition" => self.on_partition = word(field, value, OnPartition::ALL, OnPartition::name)?,
            "replicas" => self.replicas = optional(value, |value| small(field, value))?,
            "ack" => self.ack = word(field, value, Ack::ALL, Ack::name)?,
            "read" => self.read = read(value)?,
            "lease_reads" => self.lease_reads = truth(field, value)?,
            "values" => self.values = word(field, value, Values::ALL, Values::name)?,
            "shards" => self.shards = small(field, value)?,
            "quota_bytes" => self.quota_bytes = optional(value, |value| number(field, value))?,
            "requests_per_s" => self.requests_per_s = optional(value, |value| small(field, value))?,
            "idempotency_ttl_s" => self.idempotency_ttl_s = number(field, value)?,
            "history_ttl_s" => self.history_ttl_s = number(field, value)?,
            "degrade_after_ms" => self.degrade_after_ms = optional(value, |value| number(field, value))?,
            "reconcile" => {
                let rule = |value| word(field, value, Reconcile::ALL, Reconcile::name);
                self.reconcile = optional(value, rule)?;
            }
            "collections" => self.collections = word(field, value, Collections::ALL, Collections::name)?,
            "at_least" => self.at_least = optional(value, |value| number(field, value))?,
            _ => {
                let known = Contract::default().fields().map(|(name, _)| name);
                let (guess, known) = (nearest(field, &known), known.join(", "));
                return Err(format!("unknown field {field:?}{guess}; the fields are {known}"));
            }
        }
        Ok(())
    }
}

/// The value of an optional field; JSON's `null` unsets it.
fn optional<T>(
    value: UntypedValue,
    parse: impl Fn(UntypedValue) -> Result<T, String>,
) -> Result<Option<T>, String> {
    match value {
        UntypedValue::Nothing(()) => Ok(None),
        value => parse(value).map(Some),
    }
}

fn number(field: &str, value: UntypedValue) -> Result<u64, String> {
    match value {
        UntypedValue::Number(value) => Ok(value),
        UntypedValue::Fraction(value) if value.fract() == 0.0 && (0.0..=EXACT_MAX).contains(&value) => {
            Ok(value as u64)
        }
        _ => Err(format!("{field} must be a whole number, without a sign")),
    }
}

fn small(field: &str, value: UntypedValue) -> Result<u32, String> {
    u32::try_from(number(field, value)?).map_err(|_| format!("{field} must be a number below 4294967296"))
}

fn truth(field: &str, value: UntypedValue) -> Result<bool, String> {
    match value {
        UntypedValue::Truth(truth) => Ok(truth),
        _ => Err(format!("{field} must be true or false")),
    }
}

fn word<T: Copy>(
    field: &str,
    value: UntypedValue,
    all: &[T],
    name: fn(T) -> &'static str,
) -> Result<T, String> {
    let names: Vec<&str> = all.iter().map(|value| name(*value)).collect();
    let UntypedValue::Text(text) = value else {
        return Err(format!("{field} must be one of {}", names.join(", ")));
    };
    let found = all.iter().copied().find(|value| name(*value) == text);
    found.ok_or_else(|| {
        format!("{field} cannot be {text:?}{}; it is one of {}", nearest(&text, &names), names.join(", "))
    })
}

impl FromStr for Ack {
    type Err = String;

    /// Parses the name in contracts.
    fn from_str(text: &str) -> Result<Ack, String> {
        word("ack", UntypedValue::Text(text.into()), Ack::ALL, Ack::name)
    }
}

impl FromStr for Copies {
    type Err = String;

    /// Parses the name in requests.
    fn from_str(text: &str) -> Result<Copies, String> {
        word("copies", UntypedValue::Text(text.into()), Copies::ALL, Copies::name)
    }
}

impl FromStr for Reconcile {
    type Err = String;

    /// Parses the name in contracts.
    fn from_str(text: &str) -> Result<Reconcile, String> {
        word("reconcile", UntypedValue::Text(text.into()), Reconcile::ALL, Reconcile::name)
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

fn read(value: UntypedValue) -> Result<Read, String> {
    match value {
        UntypedValue::Text(text) => read_word(&text),
        _ => Err(format!("read must be one of {}", READS.join(", "))),
    }
}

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
        let ms = match (bound.strip_suffix("ms"), bound.strip_suffix('s')) {
            (Some(digits), _) => milliseconds(digits, 1),
            (None, Some(digits)) => milliseconds(digits, 1_000),
            (None, None) => None,
        };
        return ms.map(Read::Bounded).ok_or_else(|| {
            format!("read cannot be {text:?}: a bound is a whole number of s or ms, as in bounded(5s)")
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
