//! The cluster-wide defaults of topics, which clients change as settings of all brokers.
//!
//! A contract is complete by itself, so a default is written into each topic that inherits it. A hint lists these
//! settings, which tells them from the topic's own.

use std::collections::BTreeSet;

use stream::{Cleanup, Contract, TopicDefaults};

use super::{
    Settings,
    kind::items,
    table::{SETTINGS, Setting},
};
use crate::{Code, Failure};

const INHERITED: &str = "quorate.inherited";

impl Settings {
    /// The topic setting whose default a broker's setting is.
    pub fn topic_name(broker_name: &str) -> Result<&'static str, Failure> {
        let found =
            SETTINGS.iter().find(|setting| setting.broker_name == broker_name && !broker_name.is_empty());
        found.map(|setting| setting.name).ok_or_else(|| {
            Code::INVALID_CONFIG.because(format!(
                "{broker_name:?} cannot be altered; only the defaults of topics can, such as log.retention.ms"
            ))
        })
    }

    /// A contract with the defaults as its own settings. After a change, its hints are the new defaults.
    pub fn template(self, defaults: &TopicDefaults) -> Contract {
        let mut contract = Contract::default();
        for setting in SETTINGS {
            // A removal of nodes can make `min.insync.replicas` invalid, which must not prevent its correction.
            _ = self.set(&mut contract, setting, defaults.get(setting.name).map(String::as_str));
        }
        Contract { hints: defaults.clone(), ..contract }
    }

    /// The contract with these defaults in all settings that are not its own.
    pub fn inherit(self, mut contract: Contract, defaults: &TopicDefaults) -> Result<Contract, Failure> {
        for setting in SETTINGS {
            // No default makes a stream remove the records that it keeps for its groups.
            let is_kept = setting.name == "cleanup.policy" && contract.cleanup.contains(&Cleanup::Consumed);
            let default = defaults.get(setting.name).map(String::as_str);
            let is_missing = default.is_some()
                && !is_marked(&contract, setting)
                && self.own_value(&contract, setting).is_none();
            if !is_kept && (is_missing || self.inherits(&contract, setting)) {
                self.set(&mut contract, setting, default)?;
                mark_inherited(&mut contract, setting, default.is_some());
            }
        }
        super::validated(contract)
    }

    /// Whether a setting has its value from the defaults. A field that the HTTP API has changed since is the topic's own.
    pub(super) fn inherits(self, contract: &Contract, setting: &Setting) -> bool {
        is_marked(contract, setting)
            && self.own_value(contract, setting).as_ref() == contract.hints.get(setting.name)
    }
}

fn is_marked(contract: &Contract, setting: &Setting) -> bool {
    contract.hints.get(INHERITED).is_some_and(|list| items(list).any(|name| name == setting.name))
}

pub(super) fn mark_inherited(contract: &mut Contract, setting: &Setting, is_inherited: bool) {
    let list = contract.hints.remove(INHERITED).unwrap_or_default();
    let others = items(&list).filter(|name| *name != setting.name);
    let names: BTreeSet<&str> = others.chain(is_inherited.then_some(setting.name)).collect();
    if !names.is_empty() {
        contract.hints.insert(INHERITED.to_owned(), Vec::from_iter(names).join(","));
    }
}
