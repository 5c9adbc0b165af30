//! Redis' protocol and commands, on a keyspace of registers.
//!
//! A command is a function from the keys that it names ([`View`]) to a reply and a conditional transaction. The
//! server reads the keys and commits the transaction.

pub mod acl;
mod arguments;
mod command;
mod content;
mod describe;
mod failure;
pub mod glob;
mod hashes;
mod keys;
pub mod leaderless;
mod needs;
mod number;
mod reading;
mod refused;
mod reply;
mod request;
mod sets;
mod sorted_sets;
mod strings;
mod view;

pub use command::{COMMANDS, Command, Kind, Run, ServerCommand, done, find};
pub use content::{Content, MARK};
pub use describe::describe;
pub use failure::{Failure, refused};
pub use needs::{all_keys, channel_need, pattern_need};
pub use reading::{KEYS_MAX, KeyRead, OLD_CHANGED_KEYS_MAX, OLD_READ_KEYS_MAX, reading, rows, unchanged};
pub use refused::why_refused;
pub use reply::{Protocol, Reply};
pub use request::{
    ARGUMENT_BYTES_MAX, ARGUMENTS_MAX, LINE_BYTES_MAX, ProtocolError, REQUEST_BYTES_MAX, Requests,
};
pub use view::{Changes, Expiry, View};

/// The Redis version whose commands these are. Some clients check it before they use newer features.
pub const VERSION: &str = "7.0.15";

/// Result of a command.
pub type Answer = Result<Reply, Failure>;
