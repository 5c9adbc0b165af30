//! A command as a client sent it.

use access::Need;
use bytes::Bytes;
use types::limits::VALUE_BYTES_MAX;

use crate::{Command, Database, Kind, Reply, Run, Script, ServerCommand};

/// A command of a pipeline or a transaction, with its arguments.
#[derive(Clone, Debug)]
pub struct ParsedCommand {
    /// The command's row in the table.
    pub command: &'static Command,
    /// The name and the arguments.
    pub arguments: Vec<Bytes>,
    /// The script that the command names, if this node has found its text.
    pub script: Option<Script>,
    /// The database, for a script or a flush.
    pub database: Option<Database>,
}

impl ParsedCommand {
    /// A command without the text of a script.
    pub fn new(command: &'static Command, arguments: Vec<Bytes>) -> ParsedCommand {
        ParsedCommand { command, arguments, script: None, database: None }
    }

    /// Size of the arguments in bytes.
    pub fn bytes(&self) -> usize {
        self.arguments.iter().map(Bytes::len).sum()
    }

    /// Whether an argument exceeds the value of a row, so that only a program can store it.
    pub fn has_large_value(&self) -> bool {
        self.arguments.iter().any(|argument| argument.len() > VALUE_BYTES_MAX)
    }

    /// The keys that [can exist](crate::can_exist), possibly with repetitions.
    pub fn possible_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys().filter(|key| crate::can_exist(key))
    }

    /// The keys, possibly with repetitions.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.command.keys_of(&self.arguments)
    }

    /// The permissions that the command needs in this keyspace.
    pub fn needs<'a>(&'a self, keyspace: &'a str) -> Vec<Need<'a>> {
        self.command.needs(keyspace, &self.arguments)
    }

    /// Whether the command's changes depend on the current values.
    pub fn decides(&self) -> bool {
        self.command.writes && self.command.reads(&self.arguments)
    }

    /// Whether the command is `PUBLISH` or `SPUBLISH`.
    pub fn is_publish(&self) -> bool {
        self.command.is_publish()
    }

    /// The command's function on keys that were read in advance; `None` if it runs only in a program.
    pub fn on_preloaded(&self) -> Option<Run> {
        match self.command.kind {
            Kind::Data(run) => (!self.command.needs_program).then_some(run),
            // `EXEC` publishes the message after the commit, and ends all watches.
            Kind::Server(ServerCommand::Publish | ServerCommand::SPublish | ServerCommand::Unwatch) => {
                Some(|_, _| Ok(Reply::OK))
            }
            Kind::Server(_) => None,
        }
    }

    /// Whether the command runs only in a program.
    pub fn needs_program(&self) -> bool {
        self.on_preloaded().is_none()
    }

    /// Whether the command uses no data, such as `PING`, so that it needs no leader.
    pub fn is_local(&self) -> bool {
        !self.needs_program() && self.keys().next().is_none()
    }
}
