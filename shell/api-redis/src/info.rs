//! Commands with information about the server, such as `INFO`.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use access::{Action, Kind, Need};
use bytes::Bytes;
use redis::{ARGUMENT_BYTES_MAX, Answer, Failure, Reply, VERSION, glob};

use super::{Door, walk::KeyspaceSession};

fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Door {
    /// Milliseconds since the Unix epoch, by the clock that the node uses for expiry.
    pub(super) fn now_ms(&self) -> u64 {
        self.gateway().view().map_or_else(|_| since_epoch().as_millis() as u64, |view| view.wall_ms())
    }
}

/// `TIME`.
pub(super) fn time() -> Reply {
    let now = since_epoch();
    let parts = [now.as_secs(), u64::from(now.subsec_micros())];
    Reply::Array(parts.map(|part| Reply::text(part.to_string())).into())
}

/// Redis' default limits for compact encodings of small values. Clients and tests read and set them, without effect
/// here.
const LAYOUTS: [(&str, &str); 9] = [
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "128"),
    ("hash-max-ziplist-value", "64"),
    ("set-max-intset-entries", "512"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

/// `CONFIG GET pattern ...` and `CONFIG SET name value ...`, for the settings that clients use. The server's
/// configuration is fixed, so a setting can only be set to its current value.
pub(super) fn config(door: &Door, arguments: &[Bytes]) -> Answer {
    let databases = door.databases().keys().last().map_or(1, |last| last + 1).to_string();
    let known = [
        ("appendfsync", "always"),
        ("appendonly", "yes"),
        ("databases", &databases),
        ("maxmemory", "0"),
        ("maxmemory-policy", "noeviction"),
        ("proto-max-bulk-len", &ARGUMENT_BYTES_MAX.to_string()),
        ("save", ""),
        ("timeout", "0"),
    ];
    let (what, given) = (&arguments[1], &arguments[2..]);
    if what.eq_ignore_ascii_case(b"set") && !given.is_empty() && given.len().is_multiple_of(2) {
        let is_so = |pair: &[Bytes]| {
            let is = |name: &str| pair[0].eq_ignore_ascii_case(name.as_bytes());
            LAYOUTS.iter().any(|(name, _)| is(name))
                || known.iter().any(|(name, value)| is(name) && pair[1] == value)
        };
        if given.chunks_exact(2).all(is_so) {
            return Ok(Reply::OK);
        }
    }
    if !what.eq_ignore_ascii_case(b"get") {
        return Err(Failure::known(
            "ERR quorate: CONFIG supports only GET: the configuration is a file that is read when the server starts",
        ));
    }
    if given.is_empty() {
        return Err(Failure::wrong_count("config|get"));
    }
    let asked = |name: &str| {
        given.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
    };
    let found = known.into_iter().chain(LAYOUTS).filter(|(name, _)| asked(name));
    Ok(Reply::Map(found.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect()))
}

/// `FUNCTION subcommand`: there are no functions to list or to remove.
pub(super) fn function(arguments: &[Bytes]) -> Answer {
    match arguments[1].to_ascii_lowercase().as_slice() {
        b"flush" => Ok(Reply::OK),
        b"list" => Ok(Reply::Array(vec![])),
        _ => Err(Failure::known(
            "ERR quorate: FUNCTION is not supported: scripts are not supported; use WATCH, MULTI and EXEC",
        )),
    }
}

impl Door {
    /// `INFO [section ...]`. Keys are counted only if the client requests that section or all sections.
    pub(super) async fn info(&self, session: &types::SessionToken, arguments: &[Bytes]) -> Answer {
        let asked: Vec<Vec<u8>> = arguments[1..].iter().map(|section| section.to_ascii_lowercase()).collect();
        let everything = asked.iter().any(|section| matches!(section.as_slice(), b"all" | b"everything"));
        let by_default = asked.is_empty() || asked.iter().any(|section| section == b"default");
        let mut text = String::new();
        let (state, counts) = (self.gateway(), self.counts());
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed).to_string();
        let sections = [
            (
                "Server",
                vec![
                    ("redis_version", VERSION.to_owned()),
                    ("redis_mode", "standalone".to_owned()),
                    ("quorate_version", env!("CARGO_PKG_VERSION").to_owned()),
                    ("quorate_node", state.node_id().to_string()),
                    ("os", std::env::consts::OS.to_owned()),
                    ("arch_bits", usize::BITS.to_string()),
                    ("process_id", std::process::id().to_string()),
                    ("uptime_in_seconds", (state.uptime_ms() / 1_000).to_string()),
                    ("uptime_in_days", (state.uptime_ms() / 86_400_000).to_string()),
                ],
            ),
            ("Clients", vec![("connected_clients", count(&counts.connected))]),
            (
                "Stats",
                vec![
                    ("total_connections_received", count(&counts.connections)),
                    ("total_commands_processed", count(&counts.commands)),
                ],
            ),
            ("Persistence", vec![("loading", u8::from(state.view().is_err()).to_string())]),
            ("Replication", vec![("role", "master".to_owned())]),
            ("Cluster", vec![("cluster_enabled", "0".to_owned())]),
        ];
        for (name, fields) in sections {
            if by_default || everything || asked.contains(&name.to_ascii_lowercase().into_bytes()) {
                text += &format!("# {name}\r\n");
                text.extend(fields.iter().map(|(field, value)| format!("{field}:{value}\r\n")));
                text += "\r\n";
            }
        }
        if everything || asked.iter().any(|section| section == b"keyspace") {
            text += "# Keyspace\r\n";
            // Keys of keyspaces without a leader are not counted.
            let counted =
                self.databases().iter().filter(|(_, keyspace)| self.leaderless_contract(keyspace).is_none());
            for (number, keyspace) in counted {
                // The numbers would include other users' keys. A node that starts reports its own error below.
                if self.node().is_ok_and(|node| !node.may(&Need::all(Action::Read, keyspace, Kind::Keys))) {
                    continue;
                }
                let (keys, expires) = self.tally(KeyspaceSession { keyspace, session }).await?;
                if keys > 0 {
                    text += &format!("db{number}:keys={keys},expires={expires}\r\n");
                }
            }
        }
        Ok(Reply::text(text))
    }
}
