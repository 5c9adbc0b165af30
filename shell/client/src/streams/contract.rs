//! The contract of a stream.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Fields of a stream's contract. A field that is not set has its default in a new stream, and keeps its value in an
/// altered stream. The cluster validates the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Contract(Map<String, Value>);

impl Contract {
    /// A contract in which no field is set.
    pub fn new() -> Contract {
        Contract::default()
    }

    /// Sets the number of partitions, 1 to 1,024. The number can only grow.
    pub fn partitions(self, partitions: u32) -> Contract {
        self.set("partitions", partitions)
    }

    /// Sets the moment at which groups commit their offsets.
    pub fn delivery(self, delivery: Delivery) -> Contract {
        self.set("delivery", json!(delivery))
    }

    /// Sets the age from which a record may be removed, in whole seconds; `None` sets no limit.
    pub fn retention(self, age: Option<Duration>) -> Contract {
        self.set("retention_s", age.map(|age| age.as_secs()))
    }

    /// Moves a record to another stream after this number of deliveries to a group.
    pub fn dead_letter(self, stream: &str, attempts_max: u32) -> Contract {
        self.set("dead_letter", stream).set("attempts_max", attempts_max)
    }

    /// Sets any field by its name in the HTTP API, as in `set("cleanup", ["compact"])`.
    pub fn set(mut self, field: &str, value: impl Into<Value>) -> Contract {
        self.0.insert(field.to_owned(), value.into());
        self
    }

    /// The value of a field; null if it is not set.
    pub fn get(&self, field: &str) -> &Value {
        self.0.get(field).unwrap_or(&Value::Null)
    }

    /// The fields that are set. A contract from the cluster has all fields.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(field, value)| (field.as_str(), value))
    }
}

/// The moment at which a group's offset is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Delivery {
    /// The poll commits. A crash or a lost response loses the records.
    AtMostOnce,
    /// The consumer [commits](super::Group::commit) after its work. A crash repeats the records.
    AtLeastOnce,
    /// Only a [transaction](super::Group::transact) commits, together with the records' effects.
    ExactlyOnce,
}
