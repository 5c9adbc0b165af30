//! The settings by which each API admits clients besides the stored users.

use std::{collections::BTreeSet, path::Path};

use access::Api;
use serde::{Deserialize, Serialize};

use super::proof_file::StoredProof;
use crate::credentials::Secrets;

/// A node's settings for logins.
#[derive(Debug, Default)]
pub struct AccessOptions {
    /// The node's APIs.
    pub setup: ApiSetup,
    /// The tokens file of the HTTP API.
    pub http_tokens: Option<Secrets>,
    /// The password file of the Redis API.
    pub redis_password: Option<Secrets>,
    /// The source of the keys of Kubernetes' service accounts.
    pub kubernetes_keys: Option<oidc::KubernetesKeys>,
}

/// The APIs of a node. Nodes send this to each other, so it has no secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ApiSetup {
    /// Whether clients of other machines need no credential.
    #[serde(default)]
    pub allows_anonymous: bool,
    /// Whether clients of other machines may send passwords and tokens without TLS.
    #[serde(default)]
    pub allows_plaintext: bool,
    /// Whether the removals that this node accepts leave a node's number free for a later node.
    #[serde(default)]
    pub reuses_node_numbers: bool,
    /// Whether the HTTP API has a tokens file.
    pub has_http_tokens: bool,
    /// Whether the node has `root_password_file`, and so admits no client unless access control is enforced.
    #[serde(default)]
    pub has_root_password: bool,
    /// Whether the HTTP API rejects clients without a certificate.
    pub http_requires_certificates: bool,
    /// Whether the etcd API is on.
    pub has_etcd: bool,
    /// The keyspace of the etcd API, also while that API is off.
    pub etcd_keyspace: String,
    /// Whether the etcd API rejects clients without a certificate.
    pub etcd_requires_certificates: bool,
    /// The Redis API, if it is on.
    pub redis: Option<RedisSetup>,
    /// The Kafka API, if it is on.
    pub kafka: Option<KafkaSetup>,
    /// The settings that all nodes should share, as far as they differ from the defaults.
    #[serde(default)]
    pub settings: BTreeSet<String>,
}

/// The Redis API of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RedisSetup {
    /// The keyspaces of its databases.
    pub keyspaces: Vec<String>,
    /// Whether writes create these keyspaces, since the configuration lists none.
    #[serde(default)]
    pub creates_databases: bool,
    /// Whether it has a password file.
    pub has_password: bool,
    /// Whether it rejects clients without a user even if it has no password file.
    pub requires_login: bool,
    /// Whether it rejects clients without a certificate.
    pub requires_certificates: bool,
}

/// The Kafka API of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KafkaSetup {
    /// Its keyspace.
    pub keyspace: String,
    /// Whether clients must log in.
    pub requires_login: bool,
    /// Whether clients of other machines need no certificate.
    pub allows_anonymous: bool,
    /// Whether it rejects clients without a certificate.
    pub requires_certificates: bool,
}

impl ApiSetup {
    /// Whether an API's own settings let a client do without a login.
    pub(super) fn is_open(&self, api: Api) -> bool {
        match api {
            Api::Http => !self.has_http_tokens,
            Api::Etcd => true,
            Api::Redis => self.redis.as_ref().is_some_and(|it| !it.has_password && !it.requires_login),
            Api::Kafka => self.kafka.as_ref().is_some_and(|it| !it.requires_login),
        }
    }

    /// Whether the configuration says that anybody may connect to this API.
    pub(super) fn invites_anybody(&self, api: Api) -> bool {
        self.allows_anonymous
            || (api == Api::Kafka && self.kafka.as_ref().is_some_and(|it| it.allows_anonymous))
    }

    /// Whether the node needs enforced access control, but has served clients from this directory without it.
    pub fn contradicts(&self, data_dir: &Path) -> bool {
        self.has_root_password && StoredProof::load(data_dir).is_some_and(|proof| !proof.is_enforced)
    }

    /// Whether the node admits no client, given whether access control is enforced.
    pub(crate) fn is_closed(&self, is_enforced: bool) -> bool {
        self.has_root_password && !is_enforced && !access::has_bug!(OpenBeforeFirstRecord)
    }

    /// The warnings as far as a data directory shows its users without being opened.
    pub fn warnings_before_start(&self, data_dir: &Path) -> Vec<String> {
        let proof = StoredProof::load(data_dir).unwrap_or_default();
        // The users of the etcd API may or may not have authentication on. An earlier release has left no proof.
        let may_have_etcd_users =
            proof.etcd_revision > 0 || (proof.wall_ms == 0 && data_dir.join(storage::STATE_FILE).exists());
        if proof.is_enforced || self.has_root_password {
            Vec::new()
        } else {
            self.warnings((!may_have_etcd_users).then_some(false))
        }
    }

    /// Each API that needs no credential for a keyspace which another API protects, with that other API.
    /// `has_etcd_auth` is `None` if the state of etcd's authentication is unknown.
    pub(super) fn bypasses(&self, has_etcd_auth: Option<bool>) -> Vec<(Api, Api)> {
        // Each API with its keyspaces (`None`: all), and with whether it requires a credential.
        let mut apis: Vec<(Api, Option<Vec<&String>>, bool)> =
            vec![(Api::Http, None, self.has_http_tokens || self.http_requires_certificates)];
        let etcd = if self.etcd_requires_certificates { Some(true) } else { has_etcd_auth };
        if let Some(is_protected) = etcd.filter(|_| self.has_etcd) {
            apis.push((Api::Etcd, Some(vec![&self.etcd_keyspace]), is_protected));
        }
        apis.extend(self.redis.as_ref().map(|redis| {
            let is_protected = redis.has_password || redis.requires_login || redis.requires_certificates;
            (Api::Redis, Some(redis.keyspaces.iter().collect()), is_protected)
        }));
        apis.extend(self.kafka.as_ref().map(|kafka| {
            (Api::Kafka, Some(vec![&kafka.keyspace]), kafka.requires_login || kafka.requires_certificates)
        }));
        let mut bypasses = Vec::new();
        for (open, served, _) in apis.iter().filter(|(_, _, is_protected)| !is_protected) {
            let shares_data = |other: Api, keyspaces: &Option<Vec<&String>>| match (served, keyspaces) {
                // Kafka serves only streams, and the other two serve only keys.
                (Some(_), Some(_)) if [*open, other].contains(&Api::Kafka) => false,
                (Some(own), Some(others)) => own.iter().any(|keyspace| others.contains(keyspace)),
                _ => true,
            };
            let protecting = apis
                .iter()
                .find(|(api, keyspaces, is_protected)| *is_protected && shares_data(*api, keyspaces));
            bypasses.extend(protecting.map(|(protecting, ..)| (*open, *protecting)));
        }
        bypasses
    }

    /// A sentence for each of the [bypasses](ApiSetup::bypasses), while access control is not enforced.
    pub(crate) fn warnings(&self, has_etcd_auth: Option<bool>) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.bypasses(has_etcd_auth).into_iter().map(|(open, protecting)| {
            format!(
                "the {} API serves local clients without a credential the data that the {} API protects; {ADVICE}",
                title(open),
                title(protecting)
            )
        }));
        let is_shared = |redis: &RedisSetup| redis.keyspaces.contains(&self.etcd_keyspace);
        if warnings.is_empty() && self.has_etcd && has_etcd_auth == Some(true) {
            let has_redis = self.redis.as_ref().is_some_and(is_shared);
            let others = if has_redis { "HTTP and Redis APIs" } else { "HTTP API" };
            warnings
                .push(format!("etcd's permissions do not restrict the clients of the {others}; {ADVICE}"));
        }
        warnings
    }
}

const ADVICE: &str = "`quorate access enable` applies one set of users to all APIs";

/// An API's name in a sentence.
pub(crate) fn title(api: Api) -> &'static str {
    match api {
        Api::Http => "HTTP",
        Api::Etcd => "etcd",
        Api::Redis => "Redis",
        Api::Kafka => "Kafka",
    }
}
