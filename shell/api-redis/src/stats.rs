//! The counters of `INFO`, for the clients of this node since its start.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use redis::{COMMANDS, Command, KeyUsage, Reply};

/// Most error codes that are counted separately, and the longest code. Scripts can invent codes.
const ERROR_CODES_MAX: usize = 128;
const ERROR_CODE_BYTES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self, amount: u64) {
        if amount > 0 {
            self.0.fetch_add(amount, Ordering::Relaxed);
        }
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
struct CommandStats {
    calls: Counter,
    time_ns: Counter,
    rejected: Counter,
    failed: Counter,
}

#[derive(Debug, Default)]
pub(super) struct Stats {
    /// By the hashes of their names, which compare faster than names.
    commands: BTreeMap<u64, CommandStats>,
    pub(super) hits: Counter,
    pub(super) misses: Counter,
    /// Due keys that commands have met before a leader deleted them.
    pub(super) expired: Counter,
    pub(super) input_bytes: Counter,
    pub(super) output_bytes: Counter,
    pub(super) errors: Counter,
    error_codes: Mutex<BTreeMap<String, u64>>,
}

fn hash_of(command: &Command) -> u64 {
    xxhash_rust::xxh3::xxh3_64(command.name.as_bytes())
}

fn error_text(reply: &Reply) -> Option<&[u8]> {
    match reply {
        Reply::Error(text) => Some(text.as_bytes()),
        Reply::Encoded(bytes) => bytes.strip_prefix(b"-"),
        _ => None,
    }
}

impl Stats {
    pub(super) fn new() -> Stats {
        let commands = COMMANDS.iter().map(|command| (hash_of(command), CommandStats::default())).collect();
        Stats { commands, ..Stats::default() }
    }

    /// Counts a command that has run or was queued. Its time includes the wait for other nodes.
    pub(super) fn count_call(&self, command: &Command, time: Duration, reply: &Reply) {
        let stats = &self.commands[&hash_of(command)];
        stats.calls.add(1);
        stats.time_ns.add(time.as_nanos() as u64);
        stats.failed.add(error_text(reply).is_some().into());
    }

    pub(super) fn count_rejection(&self, command: &Command) {
        self.commands[&hash_of(command)].rejected.add(1);
    }

    pub(super) fn count_usage(&self, usage: &KeyUsage) {
        self.hits.add(usage.hits.into());
        self.misses.add(usage.misses.into());
        self.expired.add(usage.expired.into());
    }

    pub(super) fn count_reply(&self, reply: &Reply) {
        let Some(text) = error_text(reply) else { return };
        self.errors.add(1);
        let code =
            text.iter().take(ERROR_CODE_BYTES_MAX).take_while(|byte| matches!(byte, b'A'..=b'Z' | b'_'));
        let code: String = code.map(|byte| char::from(*byte)).collect();
        let mut codes = self.error_codes.lock().unwrap_or_else(PoisonError::into_inner);
        let has_own_line = !code.is_empty() && (codes.len() < ERROR_CODES_MAX || codes.contains_key(&code));
        *codes.entry(if has_own_line { code } else { "ERR".to_owned() }).or_default() += 1;
    }

    pub(super) fn calls(&self) -> u64 {
        self.commands.values().map(|stats| stats.calls.get()).sum()
    }

    pub(super) fn commands_section(&self) -> String {
        let mut text = "# Commandstats\r\n".to_owned();
        for command in COMMANDS {
            let (name, stats) = (command.name, &self.commands[&hash_of(command)]);
            let (calls, usec, rejected) =
                (stats.calls.get(), stats.time_ns.get() / 1_000, stats.rejected.get());
            if calls + rejected > 0 {
                let (each, failed) = (usec as f64 / calls.max(1) as f64, stats.failed.get());
                text += &format!(
                    "cmdstat_{name}:calls={calls},usec={usec},usec_per_call={each:.2},rejected_calls={rejected},\
                     failed_calls={failed}\r\n"
                );
            }
        }
        text + "\r\n"
    }

    pub(super) fn errors_section(&self) -> String {
        let mut text = "# Errorstats\r\n".to_owned();
        let codes = self.error_codes.lock().unwrap_or_else(PoisonError::into_inner);
        text.extend(codes.iter().map(|(code, count)| format!("errorstat_{code}:count={count}\r\n")));
        text + "\r\n"
    }
}
