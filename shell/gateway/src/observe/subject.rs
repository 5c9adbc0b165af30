//! The operation and the names of a request. They are copied before the node takes the request, without an allocation.

use access::Kind;
use keyspace::{Command, Query};
use node::{Op, RedisOp, Request};
use stream::Change;
use types::limits::KEYSPACE_NAME_BYTES_MAX;

use crate::{
    gate,
    slow::{RequestName, SLOW_KEY_BYTES_MAX},
};

/// The first `N` bytes of a name.
struct Excerpt<const N: usize> {
    bytes: [u8; N],
    whole_len: usize,
}

impl<const N: usize> Excerpt<N> {
    const EMPTY: Self = Excerpt { bytes: [0; N], whole_len: 0 };

    fn set(&mut self, name: &[u8]) {
        let len = name.len().min(N);
        self.bytes[..len].copy_from_slice(&name[..len]);
        self.whole_len = name.len();
    }

    fn get(&self) -> &[u8] {
        &self.bytes[..self.whole_len.min(N)]
    }
}

pub(super) struct Subject {
    pub(super) operation: &'static str,
    keyspace: Excerpt<KEYSPACE_NAME_BYTES_MAX>,
    kind: Kind,
    name: Excerpt<SLOW_KEY_BYTES_MAX>,
}

impl Subject {
    pub(super) const EMPTY: Subject =
        Subject { operation: "", keyspace: Excerpt::EMPTY, kind: Kind::Keys, name: Excerpt::EMPTY };

    pub(super) fn set(&mut self, request: &Request) {
        self.keyspace.set(request.keyspace.as_bytes());
        let (operation, key) = match &request.op {
            Op::Query(Query::Get { key }) => ("get", &key[..]),
            Op::Command(Command::Put { key, .. }) | Op::Once(_, Command::Put { key, .. }) => {
                ("put", &key[..])
            }
            Op::Redis(RedisOp::Run { program, .. }) => {
                match program.commands.first().map_or(&[][..], Vec::as_slice) {
                    [name, key] if name.eq_ignore_ascii_case(b"get") => ("get", &key[..]),
                    [name, key, ..] if name.eq_ignore_ascii_case(b"set") => ("set", &key[..]),
                    arguments => {
                        let command = arguments.first().and_then(|name| redis::find(name));
                        let Some(command) = command.filter(|command| command.takes(arguments.len())) else {
                            return;
                        };
                        (command.name, command.keys_of(arguments).next().map_or(&[][..], |key| &key[..]))
                    }
                }
            }
            op => {
                self.operation = operation(op);
                if let Some((kind, name)) = gate::first_name(request) {
                    self.kind = kind;
                    self.name.set(&name);
                }
                return;
            }
        };
        self.operation = operation;
        self.name.set(key);
    }

    /// Names a call that has no single key.
    pub(super) fn set_call(&mut self, operation: &'static str, keyspace: &str) {
        self.operation = operation;
        self.keyspace.set(keyspace.as_bytes());
    }

    pub(super) fn keyspace(&self) -> String {
        String::from_utf8_lossy(self.keyspace.get()).into_owned()
    }

    pub(super) fn name(&self) -> Option<RequestName> {
        let (mut bytes, is_truncated) = (self.name.get().to_vec(), self.name.whole_len > SLOW_KEY_BYTES_MAX);
        // A cut within a character would turn text into binary data.
        if let Err(error) = str::from_utf8(&bytes)
            && is_truncated
            && error.error_len().is_none()
        {
            bytes.truncate(error.valid_up_to());
        }
        (!bytes.is_empty()).then_some(RequestName { kind: self.kind, bytes, is_truncated })
    }
}

/// The name of a common operation, or else its name in the audit log.
fn operation(op: &Op) -> &'static str {
    match op {
        Op::Command(command) | Op::Once(_, command) => match command {
            Command::Delete { .. } => "delete",
            Command::Txn(_) | Command::StreamTxn { .. } => "txn",
            Command::Lease(_) => "lease",
            Command::Stream(command)
                if matches!(command.change, Change::Append { .. } | Change::Produce { .. }) =>
            {
                "append"
            }
            _ => gate::action(op),
        },
        Op::Query(Query::Range { .. }) => "list",
        Op::Query(Query::Lease(_)) => "lease",
        Op::Acquire(_) => "lock",
        Op::Fetch(_) => "fetch",
        _ => gate::action(op),
    }
}
