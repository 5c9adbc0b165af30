//! Settings as DescribeConfigs shows them.

use stream::{Contract, SPREAD, TopicDefaults, limits::LARGE_BATCH_BYTES_MAX};

use super::{
    Settings, is_spread,
    kind::Kind,
    table::{Effect, MESSAGE_BYTES, SETTINGS, Setting},
};
use crate::{
    REQUEST_BYTES_MAX,
    messages::{DescribedConfig, Synonym},
};

// Kafka's numbers for the origin of a value.
pub(super) const FROM_TOPIC: i8 = 1;
pub(super) const FROM_CLUSTER: i8 = 3;
const FROM_BROKER: i8 = 4;
pub(super) const FROM_DEFAULT: i8 = 5;
pub(super) const FROM_GROUP: i8 = 8;

impl Settings {
    /// All settings of a topic. A setting that was set has the value that it was set to, within the server's limit.
    pub fn describe(self, contract: &Contract) -> Vec<DescribedConfig> {
        let spread = (self.shards > 1).then(|| {
            let source = if is_spread(contract) { FROM_DEFAULT } else { FROM_TOPIC };
            described(SPREAD, Kind::Boolean, is_spread(contract).to_string(), source)
        });
        let described = SETTINGS.iter().map(|setting| {
            let own = self.own_value(contract, setting).map(|value| Settings::within_limit(setting, value));
            let default = self.default_value(setting);
            let documentation = match setting.effect {
                _ if setting.name == MESSAGE_BYTES => {
                    let bytes = contract.message_bytes_max().to_string();
                    Some(format!("In effect: {}.", Settings::within_limit(setting, bytes)))
                }
                Effect::Mapped { get, .. } => Some(format!("In effect: {}.", get(contract, self.replicas))),
                Effect::Hint(_) => Some("Stored without effect.".to_owned()),
                Effect::Enforced(_) | Effect::Refused(_) => None,
            };
            let mut config = match &own {
                Some(value) if self.inherits(contract, setting) => DescribedConfig {
                    name: setting.name.to_owned(),
                    ..described(setting.broker_name, setting.kind, value.clone(), FROM_CLUSTER)
                },
                Some(value) => described(setting.name, setting.kind, value.clone(), FROM_TOPIC),
                None => described(setting.name, setting.kind, default.clone(), FROM_DEFAULT),
            };
            config.synonyms.retain(|_| own.is_some());
            if !setting.broker_name.is_empty() {
                config.synonyms.push(Synonym {
                    name: setting.broker_name.to_owned(),
                    value: default,
                    source: FROM_DEFAULT,
                });
            }
            DescribedConfig { documentation, ..config }
        });
        described.chain(spread).collect()
    }

    /// The settings of a broker that tools look for, and the defaults of topics.
    pub fn describe_broker(
        self,
        auto_create_topics: bool,
        rebalance_delay_ms: u64,
        transaction_ms_max: u64,
        defaults: &TopicDefaults,
    ) -> Vec<DescribedConfig> {
        let own = [
            ("auto.create.topics.enable", Kind::Boolean, auto_create_topics.to_string()),
            ("default.replication.factor", Kind::Int, self.replicas.to_string()),
            ("delete.topic.enable", Kind::Boolean, true.to_string()),
            ("group.initial.rebalance.delay.ms", Kind::Int, rebalance_delay_ms.to_string()),
            ("num.partitions", Kind::Int, self.default_partitions.to_string()),
            ("socket.request.max.bytes", Kind::Int, REQUEST_BYTES_MAX.to_string()),
            ("transaction.max.timeout.ms", Kind::Int, transaction_ms_max.to_string()),
        ];
        let of_topics = SETTINGS.iter().filter(|setting| !setting.broker_name.is_empty());
        let of_topics = of_topics.map(|setting| {
            let (value, source) = defaults.get(setting.name).map_or_else(
                || (self.default_value(setting), FROM_BROKER),
                |value| (Settings::within_limit(setting, value.clone()), FROM_CLUSTER),
            );
            DescribedConfig {
                read_only: false,
                ..described(setting.broker_name, setting.kind, value, source)
            }
        });
        own.into_iter()
            .map(|(name, kind, value)| described(name, kind, value, FROM_BROKER))
            .chain(of_topics)
            .collect()
    }

    /// A value as it is reported. Clients size their batches by `max.message.bytes`, so it promises no more than the server
    /// accepts.
    fn within_limit(setting: &Setting, value: String) -> String {
        let limit = LARGE_BATCH_BYTES_MAX as u64;
        let exceeds = setting.name == MESSAGE_BYTES && value.parse().is_ok_and(|bytes: u64| bytes > limit);
        if exceeds { limit.to_string() } else { value }
    }

    /// The value that the topic has set. For a field of the contract, the hint counts only while it agrees with the
    /// field, since the HTTP API changes the field alone.
    pub(super) fn own_value(self, contract: &Contract, setting: &Setting) -> Option<String> {
        let hint = contract.hints.get(setting.name).and_then(|hint| setting.kind.normalize(hint));
        match setting.effect {
            Effect::Mapped { get, set, .. } => {
                let effective = get(contract, self.replicas);
                let agrees = |hint: &String| {
                    let mut hinted = Contract { cleanup: contract.cleanup.clone(), ..Contract::default() };
                    set(&mut hinted, hint, self.replicas).is_some()
                        && get(&hinted, self.replicas) == effective
                };
                hint.filter(agrees).or((effective != self.default_value(setting)).then_some(effective))
            }
            Effect::Refused(_) => hint.filter(|hint| hint == "false"),
            Effect::Enforced(_) | Effect::Hint(_) => hint,
        }
    }

    pub(super) fn default_value(self, setting: &Setting) -> String {
        match setting.effect {
            Effect::Mapped { get, .. } => get(&Contract::default(), self.replicas),
            Effect::Enforced(default) | Effect::Hint(default) => default.to_owned(),
            Effect::Refused(_) => false.to_string(),
        }
    }
}

/// A setting that is its own first synonym.
pub(super) fn described(name: &str, kind: Kind, value: String, source: i8) -> DescribedConfig {
    DescribedConfig {
        synonyms: vec![Synonym { name: name.to_owned(), value: value.clone(), source }],
        name: name.to_owned(),
        value,
        read_only: source == FROM_BROKER,
        is_default: source == FROM_DEFAULT,
        config_source: source,
        config_type: kind.number(),
        ..DescribedConfig::default()
    }
}
