//! The permissions that each command needs.
//!
//! Commands share transactions, and a command that finds nothing to change sends no write. The server therefore
//! checks these permissions for each command, before the gateway checks the requests that the commands make together.

use access::{Action, Kind as NameKind, Need, Span};
use bytes::Bytes;

use super::{Command, Kind, ServerCommand, arguments::is, glob};

impl Command {
    /// The permissions for these arguments in the selected keyspace. Their number must be [valid](Command::takes).
    pub fn needs<'a>(&self, keyspace: &'a str, arguments: &'a [Bytes]) -> Vec<Need<'a>> {
        use ServerCommand as Server;
        let Kind::Server(server_command) = self.kind else { return self.key_needs(keyspace, arguments) };
        let listing = |pattern: &'a [u8]| {
            Need::keys(Action::Read, keyspace, Span::Prefix(glob::prefix(pattern).into()))
        };
        match server_command {
            Server::Watch => self.key_needs(keyspace, arguments),
            Server::Keys => vec![listing(&arguments[1])],
            Server::Scan => {
                let option = arguments[2..].as_chunks::<2>().0.iter().rfind(|option| is(&option[0], "match"));
                vec![listing(option.map_or(&b"*"[..], |option| &option[1][..]))]
            }
            Server::DbSize | Server::RandomKey => vec![Need::all(Action::Read, keyspace, NameKind::Keys)],
            // `FLUSHALL` needs the same in each other database.
            Server::FlushAll | Server::FlushDb => all_keys(keyspace).into(),
            // It appends an entry to the keyspace's log.
            Server::Wait => vec![Need::AnyOf(Action::Write, keyspace.into(), NameKind::Keys)],
            Server::Publish | Server::SPublish => {
                vec![Need::Channels(Action::Write, Span::One(arguments[1][..].into()))]
            }
            Server::Subscribe | Server::SSubscribe => {
                arguments[1..].iter().map(|name| channel_need(name)).collect()
            }
            Server::PSubscribe => arguments[1..].iter().map(|pattern| pattern_need(pattern)).collect(),
            Server::PubSub if is(&arguments[1], "numsub") || is(&arguments[1], "shardnumsub") => {
                arguments[2..].iter().map(|name| channel_need(name)).collect()
            }
            // Stored scripts belong to the whole cluster.
            Server::Script if is(&arguments[1], "flush") => vec![Need::Root],
            Server::Script if is(&arguments[1], "load") => [Action::Read, Action::Write]
                .map(|action| Need::AnyOf(action, keyspace.into(), NameKind::Keys))
                .into(),
            Server::Script => vec![Need::AnyOf(Action::Read, keyspace.into(), NameKind::Keys)],
            // Anybody may see the names of functions. A change needs `root`, which the gateway checks.
            Server::Function => {
                let has_code = ["dump", "load", "restore", "withcode"]
                    .iter()
                    .any(|word| arguments.iter().any(|given| is(given, word)));
                Vec::from_iter(has_code.then(|| Need::AnyOf(Action::Read, keyspace.into(), NameKind::Keys)))
            }
            Server::SlowLog if is(&arguments[1], "reset") => vec![Need::Cluster(Action::Operate)],
            Server::SlowLog => vec![Need::Cluster(Action::Monitor)],
            // A client needs the nodes' addresses before any other command.
            Server::Cluster | Server::Sentinel => Vec::new(),
            // Their replies are filtered.
            Server::Info | Server::PubSub | Server::Select => Vec::new(),
            // The permissions depend on the queued commands, or on the changed user.
            Server::Acl | Server::Exec => Vec::new(),
            // They concern only the client's own connection, or return constants.
            Server::Auth
            | Server::Client
            | Server::ClusterMode
            | Server::Command
            | Server::Config
            | Server::Discard
            | Server::Hello
            | Server::Multi
            | Server::PUnsubscribe
            | Server::Quit
            | Server::Quorate
            | Server::Reset
            | Server::Role
            | Server::SUnsubscribe
            | Server::Time
            | Server::Unsubscribe
            | Server::Unwatch => Vec::new(),
        }
    }

    /// `read` on every named key, since commands read before they write, and `write` on the keys that may change.
    fn key_needs<'a>(&self, keyspace: &'a str, arguments: &'a [Bytes]) -> Vec<Need<'a>> {
        let mut needs = Vec::new();
        if self.is_script() {
            needs.push(Need::AnyOf(Action::Read, keyspace.into(), NameKind::Keys));
        }
        // Libraries pass the empty key to a script for a key that it will not use.
        let keys = self.keys_of(arguments).filter(|key| !(self.is_script() && key.is_empty()));
        for (position, key) in keys.enumerate() {
            if self.writes && self.destination.is_none_or(|destination| destination == position) {
                needs.push(Need::key(Action::Write, keyspace, key));
            }
            needs.push(Need::key(Action::Read, keyspace, key));
        }
        for prefix in self.read_prefixes(arguments) {
            needs.push(Need::keys(Action::Read, keyspace, Span::Prefix(prefix.into())));
        }
        needs
    }
}

/// The permissions for changing any key of a keyspace.
pub fn all_keys(keyspace: &str) -> [Need<'_>; 2] {
    [Action::Write, Action::Read].map(|action| Need::all(action, keyspace, NameKind::Keys))
}

/// The permission for receiving the messages of a channel.
pub fn channel_need(name: &[u8]) -> Need<'_> {
    Need::Channels(Action::Read, Span::One(name.into()))
}

/// The permission for receiving the messages of all channels that a pattern can match.
pub fn pattern_need(pattern: &[u8]) -> Need<'_> {
    match glob::prefix(pattern) {
        name if name.len() == pattern.len() => channel_need(name),
        prefix => Need::Channels(Action::Read, Span::Prefix(prefix.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::find;

    fn assert_needs(line: &'static str, expected: &[Need<'_>]) {
        let arguments: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
        assert_eq!(find(&arguments[0]).unwrap().needs("k", &arguments), expected, "{line}");
    }

    #[test]
    fn sources_need_only_read() {
        let read = |key: &'static str| Need::key(Action::Read, "k", key.as_bytes());
        let write = |key: &'static str| Need::key(Action::Write, "k", key.as_bytes());
        assert_needs("mget a b", &[read("a"), read("b")]);
        assert_needs("copy a b", &[read("a"), write("b"), read("b")]);
        assert_needs("rename a b", &[write("a"), read("a"), write("b"), read("b")]);
        assert_needs("zunionstore a 1 b weights 2", &[write("a"), read("a"), read("b")]);
        assert_needs("ping a", &[]);
    }

    #[test]
    fn a_pattern_needs_its_literal_prefix() {
        let prefix = |prefix: &'static str| Span::Prefix(prefix.as_bytes().into());
        assert_needs("keys a?b*", &[Need::keys(Action::Read, "k", prefix("a"))]);
        assert_needs("scan 0", &[Need::keys(Action::Read, "k", prefix(""))]);
        assert_needs("scan 0 match a* count 5 MATCH b*", &[Need::keys(Action::Read, "k", prefix("b"))]);
        assert_needs("psubscribe a[bc] d", &[Need::Channels(Action::Read, prefix("a")), channel_need(b"d")]);
    }
}
