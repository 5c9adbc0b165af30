//! Commands with information about the server, such as `INFO`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use access::{Action, Kind, Need};
use bytes::Bytes;
use futures_util::future::join_all;
use node::NodeStatus;
use redis::{Answer, EventClasses, Failure, Reply, glob};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};
use types::{contract::Replication, limits::REDIS_VALUE_BYTES_MAX};

use super::{
    RedisApi,
    api::KeyspaceSession,
    channels::{HARD_BYTES_MAX, SOFT_BYTES_MAX, SOFT_TIME_MAX},
};

fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl RedisApi {
    /// Milliseconds since the Unix epoch, by the clock that the node uses for expiry.
    pub(super) fn now_ms(&self) -> u64 {
        self.gateway().view().map_or_else(|_| since_epoch().as_millis() as u64, |view| view.wall_ms())
    }
}

/// `TIME`.
pub(super) fn time(api: &RedisApi) -> Reply {
    let now = api
        .gateway()
        .view()
        .map_or_else(|_| since_epoch(), |view| Duration::from_micros(view.unique_wall_us()));
    let parts = [now.as_secs(), u64::from(now.subsec_micros())];
    Reply::Array(parts.map(|part| Reply::text(part.to_string())).into())
}

/// Redis' default limits for compact encodings of small values. Clients and tests read and set them, without effect
/// here.
const LAYOUTS: [(&str, &str); 14] = [
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "128"),
    ("hash-max-ziplist-value", "64"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("set-max-intset-entries", "512"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

const EVENTS: &str = "notify-keyspace-events";
const BULK_BYTES: &str = "proto-max-bulk-len";

/// `CONFIG GET pattern ...` and `CONFIG SET name value ...`, for the settings that clients use. The server's
/// configuration is fixed, so any setting except [`EVENTS`] can only be set to its current value.
pub(super) async fn config(api: &RedisApi, arguments: &[Bytes]) -> Answer {
    let databases = api.databases().keys().last().map_or(1, |last| last + 1).to_string();
    let soft_s = SOFT_TIME_MAX.as_secs();
    let buffers = format!("normal 0 0 0 slave 0 0 0 pubsub {HARD_BYTES_MAX} {SOFT_BYTES_MAX} {soft_s}");
    let known = [
        ("appendfsync", "always"),
        ("appendonly", "yes"),
        ("client-output-buffer-limit", &buffers),
        ("cluster-enabled", if api.masters().is_some() { "yes" } else { "no" }),
        ("databases", &databases),
        ("maxmemory", "0"),
        ("maxmemory-policy", "noeviction"),
        (EVENTS, &api.event_classes().to_string()),
        (BULK_BYTES, &REDIS_VALUE_BYTES_MAX.to_string()),
        ("save", ""),
        ("slowlog-log-slower-than", &api.gateway().slow_request_ms().saturating_mul(1_000).to_string()),
        ("slowlog-max-len", &gateway::slow::SLOW_REQUESTS_MAX.to_string()),
        ("timeout", "0"),
    ];
    let (what, given) = (&arguments[1], &arguments[2..]);
    if what.eq_ignore_ascii_case(b"set") && !given.is_empty() && given.len().is_multiple_of(2) {
        let is_so = |pair: &[Bytes; 2]| {
            let is = |name: &str| pair[0].eq_ignore_ascii_case(name.as_bytes());
            is(EVENTS)
                || LAYOUTS.iter().any(|(name, _)| is(name))
                || known.iter().any(|(name, value)| is(name) && pair[1] == value)
        };
        if given.as_chunks::<2>().0.iter().all(is_so) {
            let events =
                given.as_chunks::<2>().0.iter().rfind(|pair| pair[0].eq_ignore_ascii_case(EVENTS.as_bytes()));
            if let Some(pair) = events {
                api.set_event_classes(EventClasses::parse(&pair[1])?).await?;
            }
            return Ok(Reply::OK);
        }
    }
    if !what.eq_ignore_ascii_case(b"get") {
        return Err(Failure::known(
            "ERR quorate: CONFIG supports only GET, and SET of notify-keyspace-events: the configuration is a file that \
             is read when the server starts",
        ));
    }
    if given.is_empty() {
        return Err(Failure::wrong_count("config|get"));
    }
    let is_wanted = |name: &str| {
        given.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
    };
    let found = known.into_iter().chain(LAYOUTS).filter(|(name, _)| is_wanted(name));
    Ok(Reply::Map(found.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect()))
}

/// The fields of `INFO memory`. The data is on disk, so the sizes are those of the whole process.
fn memory(api: &RedisApi) -> Vec<(&'static str, String)> {
    let (scripts, script_bytes) = api.cached_script_counts();
    let libraries = api.local_libraries();
    let bytes = resident_bytes().unwrap_or(0);
    let peak_bytes = peak_bytes().unwrap_or(0).max(bytes);
    let human = |bytes: u64| format!("{:.2}M", bytes as f64 / f64::from(1 << 20));
    vec![
        ("used_memory", bytes.to_string()),
        ("used_memory_human", human(bytes)),
        ("used_memory_rss", bytes.to_string()),
        ("used_memory_rss_human", human(bytes)),
        ("used_memory_peak", peak_bytes.to_string()),
        ("used_memory_peak_human", human(peak_bytes)),
        ("used_memory_scripts", script_bytes.to_string()),
        ("number_of_cached_scripts", scripts.to_string()),
        ("number_of_functions", libraries.function_count().to_string()),
        ("number_of_libraries", libraries.all().len().to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory_human", "0B".to_owned()),
        ("maxmemory_policy", "noeviction".to_owned()),
    ]
}

/// The fields of `INFO cpu`, in seconds. Only Linux reports them, in hundredths of a second.
fn cpu() -> Option<Vec<(&'static str, String)>> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let names = ["used_cpu_user", "used_cpu_sys", "used_cpu_user_children", "used_cpu_sys_children"];
    let seconds = |ticks: &str| Some(format!("{:.6}", ticks.parse::<f64>().ok()? / 100.0));
    names.into_iter().zip(ticks).map(|(name, ticks)| Some((name, seconds(ticks)?))).collect()
}

/// The most memory that the process has had. Only Linux reports it.
fn peak_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

fn resident_bytes() -> Option<u64> {
    let (own, mut system) = (Pid::from_u32(std::process::id()), System::new().ok()?);
    let wanted = ProcessRefreshKind::nothing().without_tasks().with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), true, wanted);
    Some(system.process(own)?.memory())
}

impl RedisApi {
    /// `INFO [section ...]`.
    pub(super) async fn info(&self, session: KeyspaceSession<'_>, arguments: &[Bytes]) -> Answer {
        let named: Vec<Vec<u8>> = arguments[1..].iter().map(|section| section.to_ascii_lowercase()).collect();
        let everything = named.iter().any(|section| matches!(section.as_slice(), b"all" | b"everything"));
        let by_default = named.is_empty() || named.iter().any(|section| section == b"default");
        let mut text = String::new();
        let (state, clients) = (self.gateway(), self.clients().counts());
        let is_wanted =
            |name: &str| by_default || everything || named.contains(&name.to_ascii_lowercase().into_bytes());
        let status =
            if is_wanted("Stats") || is_wanted("Keyspace") { state.probe_status().await.ok() } else { None };
        let sections = [
            (
                "Server",
                vec![
                    ("redis_version", self.reported_version().to_owned()),
                    ("redis_mode", self.mode().to_owned()),
                    ("server_mode", self.mode().to_owned()),
                    ("quorate_version", env!("CARGO_PKG_VERSION").to_owned()),
                    ("quorate_cluster", state.cluster().to_string()),
                    ("quorate_node", state.node_id().to_string()),
                    ("os", std::env::consts::OS.to_owned()),
                    ("arch_bits", usize::BITS.to_string()),
                    ("process_id", std::process::id().to_string()),
                    ("run_id", self.run_id().to_owned()),
                    ("tcp_port", self.address().port().to_string()),
                    ("server_time_usec", since_epoch().as_micros().to_string()),
                    ("uptime_in_seconds", (state.uptime_ms() / 1_000).to_string()),
                    ("uptime_in_days", (state.uptime_ms() / 86_400_000).to_string()),
                ],
            ),
            (
                "Clients",
                vec![
                    ("connected_clients", clients.connected.to_string()),
                    ("blocked_clients", clients.blocked.to_string()),
                    ("tracking_clients", clients.tracking.to_string()),
                    ("pubsub_clients", clients.subscribed.to_string()),
                ],
            ),
            ("Memory", if is_wanted("Memory") { memory(self) } else { Vec::new() }),
            ("Stats", self.stats_fields(clients.since_start, status.as_ref())),
            ("CPU", is_wanted("CPU").then(cpu).flatten().unwrap_or_default()),
            (
                "Persistence",
                vec![
                    ("loading", u8::from(self.check_serving(session.keyspace).is_err()).to_string()),
                    ("rdb_bgsave_in_progress", "0".to_owned()),
                    ("aof_enabled", "1".to_owned()),
                    ("aof_rewrite_in_progress", "0".to_owned()),
                ],
            ),
            ("Cluster", vec![("cluster_enabled", u8::from(self.masters().is_some()).to_string())]),
        ];
        for (name, fields) in sections {
            if is_wanted(name) {
                text += &format!("# {name}\r\n");
                text.extend(fields.iter().map(|(field, value)| format!("{field}:{value}\r\n")));
                text += "\r\n";
            }
        }
        if is_wanted("Replication") {
            text += &self.role().await.info_section();
        }
        if everything || named.iter().any(|section| section == b"commandstats") {
            text += &self.stats().commands_section();
        }
        if is_wanted("Errorstats") {
            text += &self.stats().errors_section();
        }
        if is_wanted("Keyspace") {
            // Exact numbers need a majority and the list of leases, and monitoring sends `INFO ALL` every few seconds.
            let is_exact = named.iter().any(|section| section == b"keyspace");
            text += &Box::pin(self.keyspace_section(session, status.as_ref(), is_exact)).await?;
        }
        Ok(Reply::text(text))
    }

    fn stats_fields(&self, connections: u64, status: Option<&NodeStatus>) -> Vec<(&'static str, String)> {
        let (stats, tracking) = (self.stats(), self.feeds().tracking_counts());
        let mut fields = vec![
            ("total_connections_received", connections),
            ("total_commands_processed", stats.calls()),
            ("total_net_input_bytes", stats.input_bytes.get()),
            ("total_net_output_bytes", stats.output_bytes.get()),
            ("total_error_replies", stats.errors.get()),
            ("keyspace_hits", stats.hits.get()),
            ("keyspace_misses", stats.misses.get()),
            ("evicted_keys", 0),
            ("tracking_total_items", tracking.items as u64),
            ("tracking_total_prefixes", tracking.prefixes.len() as u64),
        ];
        if let Some(status) = status {
            let by_leaders: u64 = status.groups.iter().map(|group| group.redis.expired_keys).sum();
            fields.push(("expired_keys", by_leaders + stats.expired.get()));
        }
        if self.may(&redis::pattern_need(b"*")) {
            let names = ["pubsub_channels", "pubsub_patterns", "pubsubshard_channels"];
            fields.extend(names.into_iter().zip(self.channels().own_counts().map(|count| count as u64)));
        }
        fields.into_iter().map(|(name, number)| (name, number.to_string())).collect()
    }

    /// Unless the numbers must be exact, a database with an unknown shard is omitted, so that clients can connect.
    async fn keyspace_section(
        &self,
        session: KeyspaceSession<'_>,
        status: Option<&NodeStatus>,
        is_exact: bool,
    ) -> Result<String, Failure> {
        let (mut text, mut listed) = ("# Keyspace\r\n".to_owned(), Vec::new());
        if is_exact {
            self.gateway().view().map_err(|problem| Failure::from(&problem))?;
        }
        for (number, keyspace) in
            self.databases().iter().take(if self.masters().is_some() { 1 } else { usize::MAX })
        {
            let is_raft = self
                .database_contract(keyspace)
                .is_some_and(|contract| contract.replication == Replication::Raft);
            // Without the permission, the numbers would include other users' keys.
            if !is_raft || !self.may(&Need::all(Action::Read, keyspace, Kind::Keys)) {
                continue;
            }
            listed.push((*number, keyspace.as_str()));
        }
        let mut counts: Vec<Option<(usize, usize)>> = Vec::new();
        if is_exact {
            for &(_, keyspace) in &listed {
                counts.push(Some(self.tally(KeyspaceSession { keyspace, ..session }).await?));
            }
        } else if !listed.is_empty()
            && let Some(status) = status
        {
            let mut pending = Vec::new();
            for &(_, keyspace) in &listed {
                pending.push(self.key_counts().of(self.gateway(), status, keyspace));
            }
            counts = join_all(pending).await;
        }
        for ((number, _), counts) in listed.into_iter().zip(counts) {
            let Some((keys, expires)) = counts else { continue };
            if keys > 0 {
                text += &format!("db{number}:keys={keys},expires={expires},avg_ttl=0\r\n");
            }
        }
        Ok(text)
    }
}
