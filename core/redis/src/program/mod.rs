//! Programs: a command, pipeline, transaction or script that runs once, on the rows of one shard.
//!
//! [`run`] is a pure function from a [`Program`] and its [`Context`] to replies and changes of rows. The leader logs
//! the changes, so no other replica runs a command. `core/redis/README.md` has the protocol.

mod codec;
mod database;
mod due;
mod execute;
mod rights;
pub(crate) mod script;
pub(crate) mod server;
mod usage;
mod wait;
mod watch;

use bytes::Bytes;
use keyspace::program::Change;
use storage::ReadRows;
use types::{
    ErrorCode, GroupId, LeaseId, Problem, Sharding,
    limits::{KEY_BYTES_MAX, PROGRAM_BYTES_MAX, PROGRAM_CHANGES_MAX, REDIS_VALUE_BYTES_MAX},
};

pub use database::Database;
pub use due::DueStep;
pub use execute::run;
pub use rights::ScriptRights;
pub use script::{FunctionCall, Script, ScriptCall, ScriptCommands, ScriptContext, Scripts, Stopped};
pub use usage::{KeyUsage, UsageDetail};
pub use wait::Wait;
pub use watch::AbsentKeys;

use crate::{Command, EventClasses, Protocol, can_exist, find, view::too_large};

/// Most keys that commands find within a trial. The estimate of their work leaves out the time of the store.
const TRIAL_KEYS_MAX: usize = 10_000;
/// Most bytes that the encoding adds to a byte string or a list.
const FIELD_BYTES: usize = 5;

/// Commands that run together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// The commands, each with its name and arguments.
    pub commands: Vec<Vec<Bytes>>,
    /// Whether all commands run or none, as after `MULTI`. A pipeline may stop after any command.
    pub is_atomic: bool,
    /// Keys with the revisions that they must still have; 0 for a key that must not exist.
    pub watched: Vec<(Bytes, u64)>,
    /// Watched keys that must not have existed in between either.
    pub absent: Vec<AbsentKeys>,
    /// The protocol of the replies.
    pub protocol: Protocol,
    /// The scripts that the commands name.
    pub scripts: Vec<Script>,
    /// The permissions of the scripts; `None` allows everything. The gateway sets them.
    pub rights: Option<ScriptRights>,
    /// The database, for scripts and flushes.
    pub database: Option<Database>,
    /// The requested parts of [`ProgramResult::usage`].
    pub usage: UsageDetail,
    /// Whether the program stops before it reads more than a row's value of one string or member. The sender then waits for
    /// room, so that many clients cannot fill the memory or a link with such values.
    pub defers_large_values: bool,
    /// Whether the commands are a step of a flush, which has no keyspace notifications.
    pub is_part_of_flush: bool,
}

/// A message for a channel.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Publication {
    /// The channel's name.
    #[prost(bytes = "bytes", tag = "1")]
    pub channel: Bytes,
    /// The message.
    #[prost(bytes = "bytes", tag = "2")]
    pub message: Bytes,
    /// Whether the command was `SPUBLISH`.
    #[prost(bool, tag = "3")]
    pub is_sharded: bool,
}

impl Publication {
    /// The message of `PUBLISH` or `SPUBLISH`; `None` for any other command.
    pub fn of(arguments: &[Bytes]) -> Option<Publication> {
        let [name, channel, message] = arguments else { return None };
        let is_sharded = name.eq_ignore_ascii_case(b"spublish");
        (is_sharded || name.eq_ignore_ascii_case(b"publish")).then(|| Publication {
            channel: channel.clone(),
            message: message.clone(),
            is_sharded,
        })
    }

    /// Checks the sizes. A script or a transaction must pass this check before its commit.
    ///
    /// # Errors
    /// If the channel's name or the message is too long.
    pub fn check_size(&self) -> Result<(), Problem> {
        let sizes = [
            ("channel's name", &self.channel, KEY_BYTES_MAX),
            ("message", &self.message, REDIS_VALUE_BYTES_MAX),
        ];
        match sizes.into_iter().find(|(_, bytes, limit)| bytes.len() > *limit) {
            Some((part, bytes, limit)) => Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("the {part} has {} bytes, and the limit is {limit}", bytes.len()),
                "store the data in keys, and publish their names",
            )),
            None => Ok(()),
        }
    }
}

/// The answer to a program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgramResult {
    /// The encoded reply of each command that ran. The sender of a pipeline sends the remaining commands again.
    pub replies: Vec<Bytes>,
    /// Channels and messages that the receiving node publishes.
    pub published: Vec<Publication>,
    /// Whether no command ran, because a watched key has changed.
    pub watch_failed: bool,
    /// The wait of a lone blocking command that found nothing.
    pub wait: Option<Wait>,
    /// The first permissions that scripts lacked, for the audit log. A script can hide such an error from its reply.
    pub denied: Vec<String>,
    /// The use of keys, if it was requested.
    pub usage: Option<KeyUsage>,
    /// The size of a [deferred](Program::defers_large_values) value. No command has run then.
    pub deferred_bytes: Option<u64>,
}

/// The state and time in which a program runs.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The rows.
    pub rows: &'a dyn ReadRows,
    /// The shard's group.
    pub group: GroupId,
    /// The shard's number in its keyspace.
    pub shard: u32,
    /// The rule that maps the keyspace's keys to shards.
    pub sharding: Sharding,
    /// Milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// The reading of the shard's clock.
    pub clock_ms: u64,
    /// The seed of random choices.
    pub seed: u64,
    /// Whether the contract has `collections = paged`.
    pub pages_all: bool,
    /// The shard's share of the contract's quota.
    pub quota_bytes: Option<u64>,
    /// The events that the program's entry notes.
    pub events: EventClasses,
    /// The remaining time of a lease. It is called only if a command's result depends on it.
    pub lease_left_ms: &'a dyn Fn(LeaseId) -> Option<u64>,
    /// The limits of this run.
    pub limits: ProgramLimits,
    /// The source of the replies to `TIME`. Without it, the time is `wall_ms`.
    pub time: Option<&'a dyn TimeSource>,
}

/// The driver's wall clock for `TIME`. Only replies and scripts see its readings.
pub trait TimeSource: std::fmt::Debug + Send + Sync {
    /// Microseconds since the Unix epoch. Readings differ from each other, since scripts use them as names.
    fn unique_us(&self) -> u64;
}

/// The limits of one run of a program.
#[derive(Clone, Copy, Debug)]
pub struct ProgramLimits {
    /// Most work, in estimated microseconds.
    pub work_us: u64,
    /// Whether the program runs again with more time if it exceeds `work_us`, or if a script is stopped.
    pub is_trial: bool,
    /// Most changes of keys and pages.
    pub changes: usize,
    /// Largest encoded size of the changes.
    pub entry_bytes: usize,
}

impl ProgramLimits {
    /// The limits of a final run with this much work, and the largest entry.
    pub const fn with_work_us(work_us: u64) -> ProgramLimits {
        ProgramLimits {
            work_us,
            is_trial: false,
            changes: PROGRAM_CHANGES_MAX,
            entry_bytes: PROGRAM_BYTES_MAX,
        }
    }
}

/// The outcome of running a program.
#[derive(Debug)]
pub struct ProgramOutcome {
    /// The answer, which is valid once the changes are committed. A refused program has no changes.
    pub result: Result<ProgramResult, Problem>,
    /// The changes. A program that only reads has changes if it met a due key.
    pub changes: Vec<Change>,
    /// Keys that the program created and deleted again. They are not among the changes.
    pub transient_keys: Vec<Bytes>,
    /// Whether the program was refused only because the run was a [trial](ProgramLimits::is_trial).
    pub needs_more_time: bool,
    /// The estimated CPU time in microseconds, with that of scripts.
    pub work: u64,
    /// Size of the rewritten collections that would have pages with `collections = paged`.
    pub whole_bytes: u64,
}

impl Program {
    /// Whether any command can change a key.
    pub fn may_write(&self) -> bool {
        self.known_commands().any(|(command, _)| command.writes)
    }

    /// Whether the program is a lone blocking command.
    pub fn may_block(&self) -> bool {
        self.is_lone() && self.known_commands().any(|(command, arguments)| command.may_block(arguments))
    }

    /// The wait of a valid lone command that blocks and consumes elements. The command need not run first, so it
    /// can queue behind earlier waiters.
    pub fn as_wait(&self) -> Option<Wait> {
        self.commands
            .first()
            .filter(|_| self.may_block())
            .and_then(|arguments| Wait::before_running(arguments))
    }

    /// The keys that the program names or watches, possibly with repetitions. Scripts may use further keys.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let named = self.known_commands().flat_map(|(command, arguments)| command.keys_of(arguments));
        named.chain(self.watched.iter().map(|(key, _)| key)).filter(|key| can_exist(key))
    }

    /// Whether the program uses only its [`Program::keys`]. A script, or a command such as `KEYS`, may use any key.
    pub fn names_all_keys(&self) -> bool {
        self.scripts.is_empty()
            && self.known_commands().all(|(command, arguments)| {
                command.keys_of(arguments).next().is_some() && command.read_prefixes(arguments).is_empty()
            })
    }

    /// Whether the commands that must run together name so many keys that a trial is in vain.
    pub fn has_many_keys(&self) -> bool {
        let together = if self.is_atomic { self.commands.len() } else { 1 };
        let mut keys =
            self.known_commands().take(together).flat_map(|(command, arguments)| command.keys_of(arguments));
        self.commands.iter().take(together).map(Vec::len).sum::<usize>() > TRIAL_KEYS_MAX
            && keys.nth(TRIAL_KEYS_MAX).is_some()
    }

    /// Whether the sender must expect the program to run for seconds.
    pub fn may_take_long(&self) -> bool {
        let mut names = self.commands.iter().filter_map(|command| command.first());
        let sorts =
            names.any(|name| name.eq_ignore_ascii_case(b"sort") || name.eq_ignore_ascii_case(b"sort_ro"));
        sorts || !self.scripts.is_empty() || self.has_many_keys() || self.may_flush()
    }

    /// The approximate size of the encoded program.
    pub fn bytes(&self) -> usize {
        let arguments = self.commands.iter().flatten().map(Bytes::len);
        let watched = self.watched.iter().map(|(key, _)| key.len() + 3 * FIELD_BYTES);
        let scripts =
            self.scripts.iter().map(|script| script.sha.len() + script.text.len() + 2 * FIELD_BYTES);
        let ranges =
            self.rights.iter().flat_map(|rights| [&rights.read, &rights.write, &rights.publish]).flatten();
        let ranges =
            ranges.map(|range| range.start.len() + range.end.as_ref().map_or(0, Vec::len) + FIELD_BYTES);
        let fields = arguments
            .chain(watched)
            .chain(self.absent.iter().map(prost::Message::encoded_len))
            .chain(scripts)
            .chain(ranges);
        fields.map(|bytes| bytes + FIELD_BYTES).sum::<usize>() + self.commands.len() * FIELD_BYTES
    }

    /// Checks the program's size. A command with invalid arguments gets an error as its reply instead.
    ///
    /// # Errors
    /// If the program is too large to forward.
    pub fn validate(&self) -> Result<(), Problem> {
        match self.bytes() {
            ..=PROGRAM_BYTES_MAX => Ok(()),
            bytes => Err(too_large(format!(
                "the commands have {bytes} bytes, and the limit is {PROGRAM_BYTES_MAX}"
            ))),
        }
    }

    /// Checks that this release knows all commands, so that no program is committed without one of its commands.
    ///
    /// # Errors
    /// `UNSUPPORTED_VERSION` for a command of a later release.
    pub fn check_commands(&self) -> Result<(), Problem> {
        self.commands.iter().filter_map(|arguments| arguments.first()).try_for_each(|name| match find(name) {
            Some(_) => Ok(()),
            None => Err(Problem::not_applied(
                ErrorCode::UnsupportedVersion,
                format!("a node's release lacks the command {:.32}", String::from_utf8_lossy(name)),
                "upgrade all nodes to the same release",
            )),
        })
    }

    fn is_lone(&self) -> bool {
        self.commands.len() == 1 && !self.is_atomic
    }

    /// The commands that exist and have a valid number of arguments.
    pub(crate) fn known_commands(&self) -> impl Iterator<Item = (&'static Command, &[Bytes])> {
        self.commands.iter().filter_map(|arguments| Some((command_of(arguments)?, &arguments[..])))
    }
}

/// The command that arguments name, if it accepts their number.
fn command_of(arguments: &[Bytes]) -> Option<&'static Command> {
    find(arguments.first()?).filter(|command| command.takes(arguments.len()))
}
