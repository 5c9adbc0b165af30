//! Changes of an existing keyspace's contract: the fields that can change while it serves requests, and those that
//! never change.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, Visitor},
};

use super::{Contract, FIELDS, KeyHash, OnPartition, parse::FieldValue};

/// New values for some fields of a contract. In JSON and TOML it is a table of them; `null` unsets a field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes(Vec<(String, FieldValue)>);

impl Changes {
    /// Whether no field is changed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The contract with these fields changed. A contract that stops degrading loses the settings of `degrade`.
    pub fn apply(&self, contract: Contract) -> Contract {
        let mut changed = contract;
        for (field, value) in &self.0 {
            changed.set(field, value.clone().into()).expect("it was checked when it was parsed");
        }
        if changed.on_partition != OnPartition::Degrade {
            let is_named = |name: &str| self.0.iter().any(|(field, _)| field == name);
            changed.degrade_after_ms = changed.degrade_after_ms.filter(|_| is_named("degrade_after_ms"));
            changed.reconcile = changed.reconcile.filter(|_| is_named("reconcile"));
        }
        changed
    }
}

impl<'de> Deserialize<'de> for Changes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Changes, D::Error> {
        deserializer.deserialize_map(Table)
    }
}

struct Table;

impl<'de> Visitor<'de> for Table {
    type Value = Changes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("changes of a contract: a table of fields")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Changes, A::Error> {
        let mut changes: Vec<(String, FieldValue)> = Vec::new();
        while let Some(field) = map.next_key::<String>()? {
            let value = map.next_value::<FieldValue>()?;
            Contract::default().set(&field, value.clone().into()).map_err(A::Error::custom)?;
            if changes.iter().any(|(known, _)| *known == field) {
                return Err(A::Error::custom(format!("field {field:?} is set twice")));
            }
            changes.push((field, value));
        }
        Ok(Changes(changes))
    }
}

impl Contract {
    /// A client's whole contract for an existing keyspace, in a cluster with this many voters. A program that does not
    /// know balanced keyspaces leaves out their fields, and these keep their values.
    pub fn with_placement_of(self, existing: &Contract, voters: u32) -> Contract {
        if self.is_placed() || !existing.is_placed() {
            return self;
        }
        Contract {
            placement: existing.placement,
            replicas: self.replicas.filter(|replicas| *replicas != voters).or(existing.replicas),
            hash: if self.hash == KeyHash::Xxh3 { existing.hash } else { self.hash },
            ..self
        }
    }

    /// The first field that prevents a change from this contract to the other, with the reason; `None` if the
    /// change is allowed. `on_partition` can change between `reject` and `degrade`.
    pub fn refuses_change(&self, other: &Contract) -> Option<(&'static str, &'static str)> {
        let accepts = [self, other].iter().any(|contract| contract.on_partition == OnPartition::Accept);
        let other = if accepts { *other } else { Contract { on_partition: self.on_partition, ..*other } };
        FIELDS
            .iter()
            .filter(|field| field.differs(self, &other))
            .find_map(|field| Some((field.name, field.fixed?)))
    }
}
