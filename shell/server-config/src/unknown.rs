//! Errors for unknown keys, which name the nearest known one.

use toml::{Table, Value};

use super::ConfigError;

/// Minimum similarity (0 to 1, Jaro-Winkler) of a name to be suggested.
const ALIKE_MIN: f64 = 0.7;

const SERVER: &[&str] = &[
    "cluster",
    "node",
    "data_dir",
    "http",
    "http_tls",
    "http_tokens_file",
    "root_password_file",
    "allowed_hosts",
    "console",
    "http_connections_max",
    "etcd",
    "etcd_keyspace",
    "etcd_tls",
    "etcd_progress_ms",
    "etcd_member_changes",
    "redis",
    "kafka",
    "kubernetes_keys",
    "peer_listen",
    "compress",
    "slow_request_ms",
    "keyspaces",
    "members",
    "join",
    "join_token_file",
    "discovery",
    "tls",
    "limits",
    "timing",
];
const MEMBER: &[&str] = &["node", "peer", "http", "etcd", "kafka", "zone"];
const DISCOVERY: &[&str] = &["founders", "peer", "http", "etcd", "kafka", "zone_variable"];
const KUBERNETES_KEYS: &[&str] = &["issuer", "url", "authority", "token_file"];
const TLS: &[&str] = &["authority", "certificate", "key"];
const DOOR_TLS: &[&str] = &["certificate", "key", "client_authority", "client_certificates"];
const REDIS: &[&str] = &[
    "listen",
    "cluster_listen",
    "cluster_announce",
    "cluster_optional",
    "cluster_parallel",
    "sentinel",
    "sentinel_announce",
    "sentinel_roles",
    "databases",
    "password_file",
    "login_required",
    "provisional",
    "scripts",
    "expiry_leases",
    "loading_prefix",
    "reported_version",
    "tls",
];
const KAFKA: &[&str] = &[
    "listen",
    "keyspace",
    "auto_create_topics",
    "default_partitions",
    "initial_rebalance_delay_ms",
    "transaction_max_timeout_ms",
    "sasl",
    "allow_anonymous",
    "tls",
];
const LIMITS: &[&str] = &[
    "log_cache_bytes_max",
    "unapplied_bytes_max",
    "pending_requests_max",
    "overlay_bytes",
    "log_bytes_per_checkpoint",
    "segment_bytes",
    "store_cache_bytes",
    "disk_free_bytes_min",
    "idempotency_keys_max",
    "history_revisions_max",
    "watchers_max",
    "stream_share_percent",
    "move_bytes_per_s",
    "scrub_bytes_per_s",
    "scrub_every_s",
    "script_cpu_ms",
    "memory_reserve_bytes",
    "lanes",
];
const TIMING: &[&str] =
    &["tick_ms", "heartbeat_ticks", "election_ticks", "no_quorum_after_ms", "repair_after_s"];

/// Rejects the first unknown key.
pub(crate) fn check(table: &Table) -> Result<(), ConfigError> {
    check_keys("", table, SERVER)?;
    let tables: [(&[&str], _); 11] = [
        (&["discovery"], DISCOVERY),
        (&["tls"], TLS),
        (&["http_tls"], DOOR_TLS),
        (&["etcd_tls"], DOOR_TLS),
        (&["redis"], REDIS),
        (&["redis", "tls"], DOOR_TLS),
        (&["kafka"], KAFKA),
        (&["kafka", "tls"], DOOR_TLS),
        (&["kubernetes_keys"], KUBERNETES_KEYS),
        (&["limits"], LIMITS),
        (&["timing"], TIMING),
    ];
    for (path, known) in tables {
        if let Some(inner) = path.iter().try_fold(table, |table, name| table.get(*name)?.as_table()) {
            check_keys(&format!("{}.", path.join(".")), inner, known)?;
        }
    }
    if let Some(Value::Array(members)) = table.get("members") {
        for member in members.iter().filter_map(Value::as_table) {
            check_keys("members.", member, MEMBER)?;
        }
    }
    Ok(())
}

fn check_keys(prefix: &str, table: &Table, known: &[&str]) -> Result<(), ConfigError> {
    let Some(key) = table.keys().find(|key| !known.contains(&key.as_str())) else { return Ok(()) };
    let likeness = |name: &&&str| strsim::jaro_winkler(key, name);
    let nearest = known.iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    let advice = match nearest {
        Some(name) if likeness(&name) >= ALIKE_MIN => format!("did you mean `{prefix}{name}`?"),
        _ => format!("the keys here are {}", known.join(", ")),
    };
    Err(ConfigError::UnknownKey { key: format!("{prefix}{key}"), advice })
}
