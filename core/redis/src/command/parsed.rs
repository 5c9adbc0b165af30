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

    /// Whether running the command twice leaves the same keys and members as running it once. Writes whose reply
    /// tells who came first are excluded: the repetition would find the first run's value.
    pub fn is_repeatable(&self) -> bool {
        let has = |options: &[Bytes], name: &[u8]| options.iter().any(|word| word.eq_ignore_ascii_case(name));
        let from = |start: usize| self.arguments.get(start..).unwrap_or_default();
        match self.command.name {
            "del" | "hdel" | "hmset" | "hset" | "mset" | "persist" | "sadd" | "srem" | "unlink" | "xack"
            | "zrem" | "zremrangebyscore" => true,
            "set" => !has(from(3), b"nx") && !has(from(3), b"get"),
            "zadd" => !has(from(2), b"nx") && !has(from(2), b"incr"),
            _ => self.command.sets_expiry || !self.command.writes,
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_tells_who_came_first_is_not_repeatable() {
        let is_repeatable = |line: &'static str| {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            ParsedCommand::new(crate::command::find(&words[0]).unwrap(), words).is_repeatable()
        };
        for line in ["setnx k v", "hsetnx k f v", "zadd k NX 1 m", "set k v PX 9 nx", "set k v GET"] {
            assert!(!is_repeatable(line), "{line}");
        }
        for line in ["set nx get", "set k v EX 9", "zadd nx 1 m", "hset k f v"] {
            assert!(is_repeatable(line), "{line}");
        }
    }
}
