//! Redis' protocol and commands, on a keyspace of registers.
//!
//! A command is a function that reads and changes a [`View`], and returns a reply. A shard's leader [runs](run) the
//! commands of a [`Program`] on its rows, and logs their changes. Without such a leader, the server reads the keys
//! into a [`KeySnapshot`], and commits the changes as a conditional transaction.

pub mod acl;
mod arguments;
mod bits;
mod collection;
mod command;
mod content;
mod describe;
mod dump;
mod events;
mod execution;
mod failure;
mod functions;
mod geo;
pub mod glob;
mod hash_expiry;
mod hashes;
mod hyperloglog;
mod keys;
pub mod leaderless;
mod lists;
mod needs;
mod number;
mod program;
mod reading;
mod refused;
mod reply;
mod reply_reader;
mod request;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
mod tree;
mod value;
mod view;
mod whole;

pub use command::{COMMANDS, Command, Kind, ParsedCommand, Run, ServerCommand, find};
pub use content::{Content, MARK};
pub use describe::describe;
pub use dump::payload::seal_payload;
pub use events::{Event, EventClasses};
pub use execution::{Execution, Fallback, Grouping, KeyspaceSetup};
pub use failure::{Failure, refused};
pub use functions::{Function, Libraries, Library, OnConflict};
pub use needs::{all_keys, channel_need, pattern_need};
pub use number::shortest;
pub use program::{
    AbsentKeys, Context, Database, DueStep, FunctionCall, KeyUsage, Program, ProgramLimits, ProgramOutcome,
    ProgramResult, Publication, Script, ScriptCall, ScriptCommands, ScriptContext, ScriptRights, Scripts,
    Stopped, TimeSource, UsageDetail, Wait, run,
};
pub use reading::{KEYS_MAX, KeyRead, reading, rows, unchanged};
pub use refused::{unknown_command, why_refused};
pub use reply::{Protocol, Reply};
pub use reply_reader::{MalformedReply, ReplyReader};
pub use request::{
    ARGUMENT_BYTES_MAX, ARGUMENTS_MAX, LINE_BYTES_MAX, ProtocolError, REQUEST_BYTES_MAX, Requests,
};
pub use tree::exercise_pages;
pub use value::is_head;
pub use view::{Changes, Expiry, KeySnapshot, View, can_exist, encoded_bytes, reported_ms};

use value::Value;

/// The Redis version whose commands these are. Some clients check it before they use newer features.
pub const VERSION: &str = "7.0.15";

/// The reply of `OBJECT ENCODING` for a hash with expiring fields, as in Redis.
pub const EXPIRING_HASH_ENCODING: &str = "listpackex";

/// Result of a command.
pub type Answer = Result<Reply, Failure>;
