//! A stream's contract as the settings of a topic. Fields of the contract that Kafka has no setting for are kept.
//!
//! The contract's hints store each setting as it was set, so that it reads back unchanged where its field is coarser.

mod defaults;
mod describe;
pub mod group;
mod kind;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use stream::{
    Cleanup, Contract, SPREAD, Timestamps,
    batch::{BatchRules, TimestampLimit},
    limits::{HINTS_BYTES_MAX, STREAM_PARTITIONS_MAX},
};

use crate::{
    Code, Failure,
    messages::{Config, ConfigChange, NewPartitions, NewTopic},
};
use kind::{Kind, items};
pub(crate) use table::MESSAGE_BYTES;
use table::{Effect, SETTINGS, Setting, TIMESTAMP_AFTER, TIMESTAMP_BEFORE, TIMESTAMP_DIFFERENCE};

// Kafka's numbers for the operations on a value.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Translates settings for one cluster. All contracts that it returns are valid.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    replicas: u64,
    shards: u32,
    default_partitions: u32,
}

impl Settings {
    /// Settings for a keyspace with one shard on `replicas` nodes.
    pub fn new(replicas: usize, default_partitions: u32) -> Settings {
        Settings { replicas: replicas as u64, shards: 1, default_partitions }
    }

    /// The same settings for a keyspace with this number of shards.
    pub fn with_shards(self, shards: u32) -> Settings {
        Settings { shards, ..self }
    }

    /// The contract of a new topic. Assignments only count its partitions, since shards decide their nodes.
    pub fn create(self, topic: &NewTopic) -> Result<Contract, Failure> {
        stream::validate_name(&topic.name)
            .map_err(|refusal| Code::INVALID_TOPIC_EXCEPTION.because(refusal.to_string()))?;
        let partitions = match (topic.num_partitions, topic.assignments.len()) {
            (-1, 0) => self.default_partitions,
            (count, 0) => count.cast_unsigned(),
            (-1, assigned) => assigned as u32,
            _ => {
                return Err(
                    Code::INVALID_REQUEST.because("give a number of partitions or assignments, not both")
                );
            }
        };
        let assigned = topic.assignments.iter().map(|replicas| replicas.broker_ids.len() as i64).max();
        let (factor, replicas) = (assigned.unwrap_or(topic.replication_factor.into()), self.replicas);
        if factor != -1 && !(1..=replicas).contains(&factor.cast_unsigned()) {
            let message = format!(
                "the replication factor is {factor}; use 1 to {replicas}, the number of replicas, or -1"
            );
            return Err(Code::INVALID_REPLICATION_FACTOR.because(message));
        }
        let mut contract = Contract { partitions: more_partitions(0, partitions)?, ..Contract::default() };
        if self.shards > 1 {
            let given = topic.configs.iter().find(|config| config.name == SPREAD);
            let value = given.and_then(|config| Kind::Boolean.normalize(config.value.as_deref()?));
            contract.hints.insert(SPREAD.to_owned(), value.unwrap_or_else(|| true.to_string()));
        }
        self.replace(contract, &topic.configs)
    }

    /// The contract with more partitions.
    pub fn grow(contract: Contract, wanted: &NewPartitions) -> Result<Contract, Failure> {
        let partitions = more_partitions(contract.partitions, wanted.count.cast_unsigned())?;
        if ![0, partitions - contract.partitions].contains(&(wanted.assignments.len() as u32)) {
            return Err(Code::INVALID_REPLICA_ASSIGNMENT
                .because("give an assignment for each new partition, or none"));
        }
        Ok(Contract { partitions, ..contract })
    }

    /// The contract with these settings, and with the defaults of all others.
    pub fn replace(self, mut contract: Contract, configs: &[Config]) -> Result<Contract, Failure> {
        for setting in SETTINGS {
            self.set(&mut contract, setting, None)?;
        }
        for config in configs {
            if config.name == SPREAD {
                self.check_spread(&contract, config.value.as_deref())?;
                continue;
            }
            self.set(&mut contract, find(&config.name)?, config.value.as_deref())?;
        }
        validated(contract)
    }

    /// The contract after changes of single settings.
    pub fn change(self, mut contract: Contract, changes: &[ConfigChange]) -> Result<Contract, Failure> {
        let mut changed = BTreeSet::new();
        for ConfigChange { name, config_operation, value } in changes {
            if name == SPREAD {
                self.check_spread(&contract, value.as_deref().filter(|_| *config_operation != DELETE))?;
                continue;
            }
            let setting = match find(name) {
                // As in Kafka, deleting an unknown setting changes nothing.
                Err(_) if *config_operation == DELETE => continue,
                found => found?,
            };
            if !changed.insert(name) {
                return Err(Code::INVALID_REQUEST.because(format!("the request changes {name} twice")));
            }
            let value = match (*config_operation, value, setting.kind) {
                (SET, Some(value), _) => Some(value.clone()),
                (DELETE, ..) => None,
                (APPEND | SUBTRACT, Some(value), Kind::List) => {
                    let current =
                        self.own_value(&contract, setting).unwrap_or_else(|| self.default_value(setting));
                    // An item is dropped if it is in this set, and is added to the set once it is kept.
                    let mut seen: BTreeSet<&str> =
                        items(value).filter(|_| *config_operation == SUBTRACT).collect();
                    let kept: Vec<_> =
                        items(&current).chain(items(value)).filter(|item| seen.insert(item)).collect();
                    Some(kept.join(","))
                }
                _ => return Err(Code::INVALID_CONFIG.because(format!("set {name} to a value, or delete it"))),
            };
            self.set(&mut contract, setting, value.as_deref())?;
        }
        validated(contract)
    }

    /// The rules for a batch that arrives at this time of the wall clock.
    pub fn batch_rules(contract: &Contract, wall_ms: i64) -> BatchRules {
        // The setting for one direction overrides the setting for both directions.
        let limit = |setting: &'static str, bound: fn(i64, i64) -> i64| {
            let mut set = [setting, TIMESTAMP_DIFFERENCE].into_iter().filter_map(|setting| {
                let span_ms = contract.hint(setting).filter(|ms: &i64| (0..i64::MAX).contains(ms))?;
                Some(TimestampLimit { setting, timestamp_ms: bound(wall_ms, span_ms) })
            });
            set.next().filter(|_| contract.timestamps == Timestamps::Producer)
        };
        BatchRules {
            needs_keys: contract.cleanup.contains(&Cleanup::Compact),
            earliest: limit(TIMESTAMP_BEFORE, i64::saturating_sub),
            latest: limit(TIMESTAMP_AFTER, i64::saturating_add),
            ..BatchRules::default()
        }
    }

    /// Refuses a change of [`SPREAD`]; `None` stands for its default. With one shard, the setting has no effect.
    fn check_spread(self, contract: &Contract, given: Option<&str>) -> Result<(), Failure> {
        let given = given.unwrap_or("true");
        let step = match Kind::Boolean.normalize(given) {
            Some(value) if self.shards == 1 || value == is_spread(contract).to_string() => return Ok(()),
            Some(_) => "it is fixed when a topic is created, so create another topic",
            None => "use true or false",
        };
        Err(Code::INVALID_CONFIG.because(format!("{SPREAD} cannot be {given:?}; {step}")))
    }

    /// Sets a value; `None` restores the default.
    fn set(self, contract: &mut Contract, setting: &Setting, value: Option<&str>) -> Result<(), Failure> {
        let Setting { name, kind, effect, .. } = setting;
        defaults::mark_inherited(contract, setting, false);
        let Some(given) = value else {
            self.unset(contract, setting);
            return Ok(());
        };
        let refuse =
            |step: String| Code::INVALID_CONFIG.because(format!("{name} cannot be {given:?}; {step}"));
        let value = kind.normalize(given).ok_or_else(|| refuse(format!("use {}", kind.takes())))?;
        match effect {
            Effect::Mapped { takes, set, .. } => {
                set(contract, &value, self.replicas).ok_or_else(|| refuse(format!("use {takes}")))?;
            }
            Effect::Refused(feature) if value != "false" => {
                return Err(refuse(format!("{feature} is not supported, so use false")));
            }
            Effect::Refused(_) | Effect::Enforced(_) | Effect::Hint(_) => {}
        }
        contract.hints.insert((*name).to_owned(), value);
        if stream::encoded_bytes(&contract.hints) > HINTS_BYTES_MAX {
            let message = format!(
                "with {name}, the topic's settings exceed {HINTS_BYTES_MAX} bytes; use shorter values"
            );
            return Err(Code::INVALID_CONFIG.because(message));
        }
        Ok(())
    }

    fn unset(self, contract: &mut Contract, setting: &Setting) {
        contract.hints.remove(setting.name);
        let Effect::Mapped { get, set, .. } = setting.effect else { return };
        let mut defaults = Contract::default();
        // The default policy, `delete`, would remove records that the stream keeps for its groups.
        if contract.cleanup == [Cleanup::Consumed] {
            defaults.cleanup.clear();
        }
        set(contract, &get(&defaults, self.replicas), self.replicas).expect("each default is valid");
    }
}

fn validated(contract: Contract) -> Result<Contract, Failure> {
    contract.validate().map_err(|refusal| Code::INVALID_CONFIG.because(refusal.to_string()))?;
    Ok(contract)
}

/// The settings of a topic that differ from their defaults, but have no effect.
pub(crate) fn without_effect(contract: &Contract) -> impl Iterator<Item = &'static str> {
    contract.hints.iter().filter_map(|(name, value)| {
        let setting = SETTINGS.iter().find(|setting| setting.name == name)?;
        matches!(setting.effect, Effect::Hint(default) if default != value).then_some(setting.name)
    })
}

fn is_spread(contract: &Contract) -> bool {
    contract.spread() == Some(true)
}

fn find(name: &str) -> Result<&'static Setting, Failure> {
    SETTINGS.iter().find(|setting| setting.name == name).ok_or_else(|| {
        Code::INVALID_CONFIG
            .because(format!("{name:?} is not a topic setting; docs/reference/kafka.md lists them"))
    })
}

fn more_partitions(current: u32, wanted: u32) -> Result<u32, Failure> {
    if wanted <= current || wanted > STREAM_PARTITIONS_MAX {
        let message =
            format!("the number of partitions must be above {current}, and at most {STREAM_PARTITIONS_MAX}");
        return Err(Code::INVALID_PARTITIONS.because(message));
    }
    Ok(wanted)
}
