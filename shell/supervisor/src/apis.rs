//! The client APIs of a development cluster's nodes.

use cli_support::failure::Failure;
use server_config::{KafkaDoor, RedisDoor, ServerConfig};
use toml::{Table, Value};

use super::Ports;

/// The settings of the APIs that all nodes share.
#[derive(Debug, Default)]
pub struct Apis {
    allowed_hosts: Vec<String>,
    redis_databases: Vec<(u32, String)>,
    redis_sentinel: Option<String>,
    redis_sentinel_roles: bool,
    redis_cluster_parallel: bool,
    kafka: KafkaDoor,
}

impl Apis {
    /// The settings that the flags ask for.
    ///
    /// # Errors
    /// If `--kafka` has an unknown key, or a value of the wrong type.
    pub fn new(
        allowed_hosts: Vec<String>,
        redis_databases: Vec<(u32, String)>,
        redis_sentinel: Option<String>,
        redis_sentinel_roles: bool,
        redis_cluster_parallel: bool,
        kafka_settings: &[String],
    ) -> Result<Apis, Failure> {
        let kafka = kafka(kafka_settings).map_err(|reason| {
            Failure::usage(format!("--kafka: {reason}"))
                .next("docs/reference/configuration.md lists the keys of [kafka]")
        })?;
        Ok(Apis {
            allowed_hosts,
            redis_databases,
            redis_sentinel,
            redis_sentinel_roles,
            redis_cluster_parallel,
            kafka,
        })
    }

    /// Enables all APIs of a node.
    pub(super) fn configure(&self, config: &mut ServerConfig, ports: Ports, node: u16) {
        config.http = ports.http(node).to_string();
        config.allowed_hosts = Some(self.allowed_hosts.clone());
        config.etcd = Some(ports.etcd(node).to_string());
        config.etcd_member_changes = true;
        let mut redis = RedisDoor::with_defaults(ports.redis(node).to_string());
        if !self.redis_databases.is_empty() {
            // Database 0 keeps its default unless a flag names it.
            let all =
                redis.keyspaces().unwrap_or_default().into_iter().take(1).chain(self.redis_databases.clone());
            redis.databases = Some(all.map(|(number, name)| (number.to_string(), name)).collect());
        }
        redis.cluster_listen = ports.redis_cluster(node).map(|address| address.to_string());
        redis.cluster_optional = true;
        redis.cluster_parallel = self.redis_cluster_parallel;
        redis.sentinel.clone_from(&self.redis_sentinel);
        redis.sentinel_roles = self.redis_sentinel_roles;
        config.redis = Some(redis);
        config.kafka =
            ports.kafka(node).map(|listen| KafkaDoor { listen: listen.to_string(), ..self.kafka.clone() });
    }
}

/// Reads settings of the form `KEY=VALUE`. A value that is not TOML is a string.
fn kafka(settings: &[String]) -> Result<KafkaDoor, String> {
    let mut text = String::new();
    for setting in settings {
        let (key, value) = setting.split_once('=').ok_or_else(|| format!("`{setting}` is not KEY=VALUE"))?;
        text += &format!("{key} = {}\n", value.parse().unwrap_or_else(|_| Value::from(value)));
    }
    let text = spelling::with_numbers(&text).map_err(|error| format!("{}: {}", error.key, error.error))?;
    let reason = |error: toml::de::Error| error.message().to_owned();
    let mut table: Table = text.parse().map_err(reason)?;
    if table.contains_key("listen") {
        return Err("`listen` follows from --http-port".to_owned());
    }
    table.entry("auto_create_topics").or_insert(true.into());
    table.entry("initial_rebalance_delay_ms").or_insert(0.into());
    table.try_into().map_err(reason)
}
