//! The settings by which each API admits clients besides the stored users.

use gateway::access::{ApiSetup, KafkaSetup, RedisSetup};

use super::{DoorCertificates, ServerConfig};

impl ServerConfig {
    pub(crate) fn api_setup(&self) -> ApiSetup {
        let is_required = |tls: &Option<DoorCertificates>| {
            tls.as_ref().is_some_and(DoorCertificates::requires_certificates)
        };
        ApiSetup {
            has_http_tokens: self.http_tokens_file.is_some(),
            http_requires_certificates: is_required(&self.http_tls),
            has_etcd: self.etcd.is_some(),
            etcd_keyspace: self.etcd_keyspace.clone(),
            etcd_requires_certificates: is_required(&self.etcd_tls),
            redis: self.redis.as_ref().map(|redis| RedisSetup {
                keyspaces: redis.databases.values().cloned().collect(),
                has_password: redis.password_file.is_some(),
                requires_login: redis.login_required,
                requires_certificates: is_required(&redis.tls),
            }),
            kafka: self.kafka.as_ref().map(|kafka| KafkaSetup {
                keyspace: kafka.keyspace.clone(),
                requires_login: kafka.sasl,
                allows_anonymous: kafka.allow_anonymous,
                requires_certificates: is_required(&kafka.tls),
            }),
        }
    }

    /// The warning for an etcd API whose keyspace had several shards when the node last ran.
    pub fn shards_warning(&self) -> Option<String> {
        self.api_setup().shards_warning(|keyspace| crate::shard_counts::recorded(&self.data_dir, keyspace))
    }

    /// A sentence for each API that leaves open what another API protects. There are none if the node's data directory
    /// shows that access control is enforced.
    pub fn access_warnings(&self) -> Vec<String> {
        self.api_setup().warnings_before_start(&self.data_dir)
    }
}
