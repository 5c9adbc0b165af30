//! A stream's contract as the settings of a topic. Fields of the contract that Kafka has no setting for are kept.

mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use stream::{
    Cleanup, Contract,
    limits::{STREAM_PARTITIONS_MAX, TRANSACTION_MS_MAX},
};

use crate::{
    Code, Failure,
    messages::{Config, ConfigChange, DescribedConfig, NewPartitions, NewTopic},
};
use table::{Effect, Kind, SETTINGS, items};

// Kafka's numbers for the origin of a value.
const FROM_TOPIC: i8 = 1;
const FROM_BROKER: i8 = 4;
const FROM_DEFAULT: i8 = 5;

// Kafka's numbers for the operations on a value.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Translates settings for one cluster. All contracts that it returns are valid.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    replicas: u64,
    default_partitions: u32,
}

impl Settings {
    /// Settings for a cluster of `replicas` nodes.
    pub fn new(replicas: usize, default_partitions: u32) -> Settings {
        Settings { replicas: replicas as u64, default_partitions }
    }

    /// The contract of a new topic. Assignments only count its partitions, since each node has all of them.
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
                "the replication factor is {factor}; use 1 to {replicas}, the number of nodes, or -1"
            );
            return Err(Code::INVALID_REPLICATION_FACTOR.because(message));
        }
        self.replace(
            Contract { partitions: more_partitions(0, partitions)?, ..Contract::default() },
            &topic.configs,
        )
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
        for (name, ..) in SETTINGS {
            self.set(&mut contract, name, None)?;
        }
        for config in configs {
            self.set(&mut contract, &config.name, config.value.as_deref())?;
        }
        validated(contract)
    }

    /// The contract after changes of single settings.
    pub fn change(self, mut contract: Contract, changes: &[ConfigChange]) -> Result<Contract, Failure> {
        let mut changed = BTreeSet::new();
        for ConfigChange { name, config_operation, value } in changes {
            let (kind, effect) = find(name)?;
            if !changed.insert(name) {
                return Err(Code::INVALID_REQUEST.because(format!("the request changes {name} twice")));
            }
            let value = match (*config_operation, value, kind) {
                (SET, Some(value), _) => Some(value.clone()),
                (DELETE, ..) => None,
                (APPEND | SUBTRACT, Some(value), Kind::List) => {
                    let current = self.get(&contract, name, effect);
                    let (current, named): (BTreeSet<_>, _) =
                        (items(&current).collect(), items(value).collect());
                    let result =
                        if *config_operation == APPEND { &current | &named } else { &current - &named };
                    Some(Vec::from_iter(result).join(","))
                }
                _ => return Err(Code::INVALID_CONFIG.because(format!("set {name} to a value, or delete it"))),
            };
            self.set(&mut contract, name, value.as_deref())?;
        }
        validated(contract)
    }

    /// All settings of a topic, with the values that hold.
    pub fn describe(self, contract: &Contract) -> Vec<DescribedConfig> {
        let defaults = Contract::default();
        let described = SETTINGS.iter().map(|(name, kind, effect)| {
            let value = self.get(contract, name, effect);
            let source = if value == self.get(&defaults, name, effect) { FROM_DEFAULT } else { FROM_TOPIC };
            let documentation =
                matches!(effect, Effect::Hint(_)).then(|| "Stored without effect.".to_owned());
            DescribedConfig { documentation, ..described(name, *kind, value, source) }
        });
        described.collect()
    }

    /// The settings of a broker that tools look for.
    pub fn describe_broker(self, auto_create_topics: bool, rebalance_delay_ms: u64) -> Vec<DescribedConfig> {
        let own = [
            ("auto.create.topics.enable", Kind::Boolean, auto_create_topics.to_string()),
            ("default.replication.factor", Kind::Int, self.replicas.to_string()),
            ("delete.topic.enable", Kind::Boolean, true.to_string()),
            ("group.initial.rebalance.delay.ms", Kind::Int, rebalance_delay_ms.to_string()),
            ("num.partitions", Kind::Int, self.default_partitions.to_string()),
            ("transaction.max.timeout.ms", Kind::Int, TRANSACTION_MS_MAX.to_string()),
        ];
        let of_topics = SETTINGS.iter().filter_map(|(name, kind, effect)| {
            let shown = match *name {
                "cleanup.policy" => "log.cleanup.policy",
                "max.message.bytes" => "message.max.bytes",
                "min.insync.replicas" => name,
                "retention.ms" => "log.retention.ms",
                _ => return None,
            };
            Some((shown, *kind, self.get(&Contract::default(), name, effect)))
        });
        own.into_iter()
            .chain(of_topics)
            .map(|(name, kind, value)| described(name, kind, value, FROM_BROKER))
            .collect()
    }

    fn get(self, contract: &Contract, name: &str, effect: &Effect) -> String {
        match *effect {
            Effect::Mapped { get, .. } => get(contract, self.replicas),
            Effect::Hint(default) => contract.hints.get(name).map_or(default, String::as_str).to_owned(),
            Effect::Overruled(value) | Effect::Only(value) => value.to_owned(),
        }
    }

    /// Sets a value; `None` sets the default.
    fn set(self, contract: &mut Contract, name: &str, value: Option<&str>) -> Result<(), Failure> {
        let (kind, effect) = find(name)?;
        let mut defaults = Contract::default();
        // The default policy, `delete`, would remove records that the stream keeps for its groups.
        if contract.cleanup == [Cleanup::Consumed] {
            defaults.cleanup.clear();
        }
        let default = self.get(&defaults, name, effect);
        let value = value.map_or(default.as_str(), str::trim);
        let refuse =
            |takes: &str| Code::INVALID_CONFIG.because(format!("{name} cannot be {value:?}; use {takes}"));
        if !kind.admits(value) {
            return Err(refuse(&format!("a value like {default}")));
        }
        match *effect {
            Effect::Mapped { takes, set, .. } => {
                set(contract, value, self.replicas).ok_or_else(|| refuse(takes))?
            }
            Effect::Hint(_) if value == default => drop(contract.hints.remove(name)),
            Effect::Hint(_) => drop(contract.hints.insert(name.to_owned(), value.to_owned())),
            Effect::Only(only) if !value.eq_ignore_ascii_case(only) => return Err(refuse(only)),
            Effect::Only(_) | Effect::Overruled(_) => {}
        }
        Ok(())
    }
}

fn find(name: &str) -> Result<(Kind, &'static Effect), Failure> {
    let found = SETTINGS.iter().find(|(known, ..)| *known == name).map(|(_, kind, effect)| (*kind, effect));
    found.ok_or_else(|| {
        Code::INVALID_CONFIG
            .because(format!("{name:?} is not a topic setting; docs/concepts/kafka.md lists them"))
    })
}

fn described(name: &str, kind: Kind, value: String, source: i8) -> DescribedConfig {
    DescribedConfig {
        name: name.to_owned(),
        value,
        read_only: source == FROM_BROKER,
        is_default: source == FROM_DEFAULT,
        config_source: source,
        config_type: kind as i8,
        ..DescribedConfig::default()
    }
}

fn more_partitions(current: u32, wanted: u32) -> Result<u32, Failure> {
    if wanted <= current || wanted > STREAM_PARTITIONS_MAX {
        let message =
            format!("the number of partitions must be above {current}, and at most {STREAM_PARTITIONS_MAX}");
        return Err(Code::INVALID_PARTITIONS.because(message));
    }
    Ok(wanted)
}

fn validated(contract: Contract) -> Result<Contract, Failure> {
    contract.validate().map_err(|refusal| Code::INVALID_CONFIG.because(refusal.to_string()))?;
    Ok(contract)
}
