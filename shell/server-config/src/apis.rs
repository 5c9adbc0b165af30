//! The settings by which each API admits clients besides the stored users.

use std::collections::BTreeSet;

use gateway::access::{ApiSetup, KafkaSetup, RedisSetup};

use super::{DoorCertificates, KEYSPACE_DEFAULT, ServerConfig};

impl ServerConfig {
    /// The settings of the APIs that decide who may use them.
    pub fn api_setup(&self) -> ApiSetup {
        let is_required = |tls: &Option<DoorCertificates>| {
            tls.as_ref().is_some_and(DoorCertificates::requires_certificates)
        };
        ApiSetup {
            allows_anonymous: self.allow_anonymous,
            allows_plaintext: self.allow_plaintext,
            reuses_node_numbers: self.reuse_node_numbers || self.discovery.is_some(),
            has_http_tokens: self.http_tokens_file.is_some(),
            has_root_password: self.root_password_file.is_some(),
            http_requires_certificates: is_required(&self.http_tls),
            has_etcd: self.etcd.is_some(),
            etcd_keyspace: self.etcd_keyspace.clone(),
            etcd_requires_certificates: is_required(&self.etcd_tls),
            redis: self.redis.as_ref().map(|redis| RedisSetup {
                keyspaces: redis.keyspaces().unwrap_or_default().into_values().collect(),
                creates_databases: redis.databases.is_none(),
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
            settings: self.shared_settings(),
        }
    }

    /// The settings that decide which clients a node serves, and with which data. Defaults are left out, and so are
    /// addresses and paths, which differ between machines.
    fn shared_settings(&self) -> BTreeSet<String> {
        let (redis, kafka) = (self.redis.as_ref(), self.kafka.as_ref());
        let switches = [
            ("http_tokens_file", self.http_tokens_file.is_some()),
            ("allow_anonymous = true", self.allow_anonymous),
            ("allow_plaintext = true", self.allow_plaintext),
            ("reuse_node_numbers = true", self.reuse_node_numbers),
            ("allowed_hosts", self.allowed_hosts.is_some()),
            ("console = false", !self.console),
            ("etcd", self.etcd.is_some()),
            ("etcd_member_changes = true", self.etcd_member_changes),
            ("[redis]", redis.is_some()),
            ("redis.cluster_listen", redis.is_some_and(|redis| redis.cluster_listen.is_some())),
            ("redis.password_file", redis.is_some_and(|redis| redis.password_file.is_some())),
            ("redis.login_required = true", redis.is_some_and(|redis| redis.login_required)),
            ("redis.scripts = false", redis.is_some_and(|redis| !redis.scripts)),
            ("redis.provisional = true", redis.is_some_and(|redis| redis.provisional)),
            ("redis.expiry_leases = true", redis.is_some_and(|redis| redis.expiry_leases)),
            ("redis.loading_prefix = false", redis.is_some_and(|redis| !redis.loading_prefix)),
            ("[kubernetes_keys]", self.kubernetes_keys.is_some()),
            ("[kafka]", kafka.is_some()),
            ("kafka.sasl = true", kafka.is_some_and(|kafka| kafka.sasl)),
            ("kafka.allow_anonymous = true", kafka.is_some_and(|kafka| kafka.allow_anonymous)),
            ("kafka.auto_create_topics = true", kafka.is_some_and(|kafka| kafka.auto_create_topics)),
        ];
        let mut settings: BTreeSet<String> =
            switches.into_iter().filter(|(_, is_set)| *is_set).map(|(text, _)| text.to_owned()).collect();
        let tables = [
            ("http_tls", self.http_tls.as_ref()),
            ("etcd_tls", self.etcd_tls.as_ref()),
            ("redis.tls", redis.and_then(|redis| redis.tls.as_ref())),
            ("kafka.tls", kafka.and_then(|kafka| kafka.tls.as_ref())),
        ];
        for (table, tls) in tables.into_iter().filter_map(|(table, tls)| Some((table, tls?))) {
            settings.insert(format!("[{table}]"));
            settings.extend(tls.client_authority.as_ref().map(|_| format!("{table}.client_authority")));
            settings.extend(
                tls.requires_certificates().then(|| format!("{table}.client_certificates = \"required\"")),
            );
        }
        let keyspaces =
            [("etcd_keyspace", Some(&self.etcd_keyspace)), ("kafka.keyspace", kafka.map(|it| &it.keyspace))];
        for (key, name) in keyspaces {
            settings.extend(
                name.filter(|name| *name != KEYSPACE_DEFAULT).map(|name| format!("{key} = {name:?}")),
            );
        }
        let sentinel = redis.and_then(|redis| redis.sentinel.as_ref());
        settings.extend(sentinel.map(|name| format!("redis.sentinel = {name:?}")));
        let databases = redis.into_iter().flat_map(|redis| &redis.databases).flatten();
        settings.extend(databases.map(|(number, name)| format!("redis.databases.{number} = {name:?}")));
        settings
    }

    /// A sentence for each API that leaves open what another API protects. There are none if the node's data directory
    /// shows that access control is enforced. A node that is about to join cannot know that, and only names the
    /// settings that it lacks.
    pub fn access_warnings(&self) -> Vec<String> {
        let setup = self.api_setup();
        match self.inviting_cluster() {
            Some(cluster) => Vec::from_iter(cluster.missing_in(&setup)),
            None => setup.warnings_before_start(&self.data_dir),
        }
    }
}
