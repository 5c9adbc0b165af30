//! The replies of `ACL` that describe users and rules.

use std::collections::{BTreeMap, BTreeSet};

use access::{ANONYMOUS, Action, Grant, Kind, Names, ROOT, Record, Resource, User, personal_role};
use bytes::Bytes;

use crate::{Answer, COMMANDS, Command, Failure, Reply, arguments::is};

/// A user's rights on the keys of one keyspace and on channels, from all roles. Ranges of keys have no pattern, and are
/// left out.
#[derive(Debug)]
pub struct UserView<'a> {
    name: &'a str,
    user: &'a User,
    /// The actions on each key pattern.
    keys: BTreeMap<Vec<u8>, BTreeSet<Action>>,
    channels: BTreeSet<Vec<u8>>,
}

impl<'a> UserView<'a> {
    /// The view of a user; `None` if the record has no such user.
    pub fn of(record: &'a Record, name: &'a str, keyspace: &str) -> Option<UserView<'a>> {
        let user = record.users.get(name)?;
        let mut view = UserView { name, user, keys: BTreeMap::new(), channels: BTreeSet::new() };
        if user.roles.contains(ROOT) {
            view.add_keys(b"*".to_vec(), Action::Admin);
            view.channels.insert(b"*".to_vec());
            return Some(view);
        }
        let personal = personal_role(name);
        let roles = user.roles.iter().map(String::as_str).chain([personal.as_str(), ANONYMOUS]);
        for grant in roles.filter_map(|role| record.roles.get(role)).flat_map(|role| &role.grants) {
            view.add(grant, keyspace);
        }
        Some(view)
    }

    fn add(&mut self, Grant { action, resource }: &Grant, selected: &str) {
        let applies = |keyspace: &Option<String>| keyspace.as_deref().is_none_or(|name| name == selected);
        match resource {
            Resource::Channels(names) => self.channels.extend(pattern(names)),
            Resource::Keyspace(keyspace) if applies(keyspace) => self.add_keys(b"*".to_vec(), *action),
            Resource::Named { keyspace, kind: Kind::Keys, names } if applies(keyspace) => {
                if let Some(pattern) = pattern(names) {
                    self.add_keys(pattern, *action);
                }
            }
            Resource::Cluster | Resource::Keyspace(_) | Resource::Named { .. } => {}
        }
    }

    fn add_keys(&mut self, pattern: Vec<u8>, action: Action) {
        match action {
            Action::Read | Action::Write => self.keys.entry(pattern).or_default().extend([action]),
            Action::Admin => self.keys.entry(pattern).or_default().extend([Action::Read, Action::Write]),
            _ => {}
        }
    }

    /// The user's line in `ACL LIST`.
    pub fn line(&self) -> Reply {
        let mut words: Vec<Vec<u8>> = vec!["user".into(), self.name.into(), self.state().into()];
        words.extend(self.key_rules());
        words.push("resetchannels".into());
        words.extend(self.channel_rules());
        words.push(self.commands().into());
        joined(&words)
    }

    /// The reply of `ACL GETUSER`. It has no hashes of passwords.
    pub fn fields(&self) -> Reply {
        let fields = [
            ("flags", Reply::Set(vec![Reply::text(self.state())])),
            ("passwords", Reply::Array(Vec::new())),
            ("commands", Reply::text(self.commands())),
            ("keys", joined(&self.key_rules())),
            ("channels", joined(&self.channel_rules())),
            ("selectors", Reply::Array(Vec::new())),
        ];
        Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).into())
    }

    fn state(&self) -> &'static str {
        if self.user.is_disabled { "off" } else { "on" }
    }

    fn commands(&self) -> &'static str {
        if self.keys.is_empty() && self.channels.is_empty() { "-@all" } else { "+@all" }
    }

    fn key_rules(&self) -> Vec<Vec<u8>> {
        let rule = |(pattern, actions): (&Vec<u8>, &BTreeSet<Action>)| {
            let sign = match (actions.contains(&Action::Read), actions.contains(&Action::Write)) {
                (true, true) => "~",
                (true, false) => "%R~",
                (false, _) => "%W~",
            };
            [sign.as_bytes(), pattern.as_slice()].concat()
        };
        self.keys.iter().map(rule).collect()
    }

    fn channel_rules(&self) -> Vec<Vec<u8>> {
        self.channels.iter().map(|pattern| [&b"&"[..], pattern.as_slice()].concat()).collect()
    }
}

fn joined(words: &[Vec<u8>]) -> Reply {
    Reply::Bulk(words.join(&b' ').into())
}

/// The pattern that matches exactly these names; `None` for a range.
fn pattern(names: &Names) -> Option<Vec<u8>> {
    let (name, end) = match names {
        Names::Exact(name) => (name, None),
        Names::Prefix(prefix) => (prefix, Some(b'*')),
        Names::Range { .. } => return None,
    };
    let escaped =
        name.iter().flat_map(|byte| b"*?[\\".contains(byte).then_some(b'\\').into_iter().chain([*byte]));
    Some(escaped.chain(end).collect())
}

/// `ACL CAT [category]`: the categories, or the commands of one category.
pub fn categories(category: Option<&Bytes>) -> Answer {
    let writes = match category {
        None => return Ok(Reply::Array(vec![Reply::text("read"), Reply::text("write")])),
        Some(name) if is(name, "read") => false,
        Some(name) if is(name, "write") => true,
        Some(_) => return Err(Failure::known("ERR Unknown category: the categories are read and write")),
    };
    let uses_keys = |command: &Command| {
        command.writes
            || command.keys.0 > 0 && command.group != "pubsub"
            || command.counted_at > 0
            || ["dbsize", "keys", "randomkey", "scan"].contains(&command.name)
    };
    let commands = COMMANDS.iter().filter(|command| command.writes == writes && uses_keys(command));
    Ok(Reply::Array(commands.map(|command| Reply::text(command.name)).collect()))
}

/// `ACL HELP`.
pub fn help() -> Reply {
    let lines = [
        "ACL <subcommand> works on the cluster's users, and on their grants in the selected database:",
        "CAT [read|write]: list the categories, or the commands of one.",
        "DELUSER <user> [<user> ...]: remove users, and close their connections.",
        "DRYRUN <user> <command> [<argument> ...]: check a user's permissions for a command.",
        "GENPASS [<bits>]: return a random password.",
        "GETUSER <user>: show a user's patterns.",
        "LIST: show the patterns of the users that you may see.",
        "SETUSER <user> [<rule> ...]: add or change a user.",
        "USERS: list the users that you may see.",
        "WHOAMI: return this connection's user.",
    ];
    Reply::Array(lines.map(Reply::Simple).into())
}
