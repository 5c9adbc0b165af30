//! Contracts in responses and backups, which may come from a later release.

use std::collections::BTreeMap;

use quorate::api::keyspaces as api;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use types::{Contract, contract::FIELDS};

/// A contract with the settings that this release does not know. It is written back with all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReportedContract {
    /// The known settings. A field with an unknown value has its default here.
    pub known: Contract,
    /// The unknown fields, and the known fields with an unknown value.
    pub later: BTreeMap<String, Value>,
}

impl ReportedContract {
    /// Replaces the known settings, and keeps the later ones.
    #[must_use]
    pub fn with_known(&self, known: Contract) -> ReportedContract {
        ReportedContract { known, later: self.later.clone() }
    }

    /// Whether a known field has an unknown value, so that conclusions from `known` would be wrong.
    pub fn has_unknown_value(&self) -> bool {
        FIELDS.iter().any(|field| self.later.contains_key(field.name))
    }

    /// The later settings for a message, as in `a = 1, b = x`; `None` if there are none.
    pub fn later_settings(&self) -> Option<String> {
        let settings =
            Vec::from_iter(self.later.iter().map(|(name, value)| format!("{name} = {}", text(value))));
        (!settings.is_empty()).then(|| settings.join(", "))
    }

    /// Like [`Contract::fields`], with the later settings last.
    pub fn fields(&self) -> Vec<(&str, Option<String>)> {
        let mut fields: Vec<(&str, _)> = self.known.fields();
        fields.retain(|(name, _)| !self.later.contains_key(*name));
        fields.extend(self.later.iter().map(|(name, value)| (name.as_str(), Some(text(value)))));
        fields
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl From<Contract> for ReportedContract {
    fn from(known: Contract) -> ReportedContract {
        ReportedContract { known, later: BTreeMap::new() }
    }
}

impl From<&api::Contract> for ReportedContract {
    fn from(contract: &api::Contract) -> ReportedContract {
        serde_json::from_value(json!(contract)).expect("every JSON object is accepted")
    }
}

impl<'de> Deserialize<'de> for ReportedContract {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ReportedContract, D::Error> {
        let (known, later): (BTreeMap<_, _>, _) = BTreeMap::<String, Value>::deserialize(deserializer)?
            .into_iter()
            .partition(|(name, value)| Contract::deserialize(json!({ name: value })).is_ok());
        let known = Contract::deserialize(json!(known)).map_err(serde::de::Error::custom)?;
        Ok(ReportedContract { known, later })
    }
}

impl Serialize for ReportedContract {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = json!(self.known);
        for (name, value) in &self.later {
            fields[name] = value.clone();
        }
        fields.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_later_fields_and_values() {
        let sent = json!({"shards": 2, "ack": "zones", "tiers": {"cold": [1]}});
        let found: ReportedContract = serde_json::from_value(sent.clone()).unwrap();
        assert_eq!(found.known, Contract { shards: 2, ..Contract::default() });
        assert_eq!(found.later_settings().unwrap(), r#"ack = zones, tiers = {"cold":[1]}"#);
        let written = json!(found.with_known(Contract { shards: 4, ..found.known }));
        assert_eq!(
            [&written["shards"], &written["ack"], &written["tiers"]],
            [&json!(4), &sent["ack"], &sent["tiers"]]
        );
    }
}
