//! The rules of `ACL SETUSER`, and the changes that they make to a user and the user's personal role.
//!
//! The record stores grants, not rules. A key pattern therefore becomes grants together with the categories that are
//! in effect at the end of its command. The categories at the start are those of the user's grants in the keyspace.

use std::collections::BTreeSet;

use access::{Action, Change, Grant, Kind, Names, Record, Resource, Secret, UserEdit, personal_role};
use bytes::Bytes;
use types::{ErrorCode, Problem};

use crate::Failure;

const SUPPORTED: &str = "the supported rules are on, off, >password, ~prefix*, %R~prefix*, &prefix*, allkeys, \
     allchannels, +@all, +@read, +@write, -@all, reset, resetkeys, resetchannels and resetpass";
/// Longest part of a rule that an error repeats, in bytes.
const QUOTED_BYTES_MAX: usize = 128;

/// The combined effect of one command's rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    is_disabled: Option<bool>,
    resets_password: bool,
    /// A token logs in like a password, so `reset` removes the tokens too.
    resets_tokens: bool,
    password: Option<Secret>,
    resets_keys: bool,
    /// Key patterns, each with whether it may be written.
    keys: Vec<(Names, bool)>,
    resets_channels: bool,
    channels: Vec<Names>,
    resets_categories: bool,
    adds_read: bool,
    adds_write: bool,
}

impl Rules {
    /// Parses rules from left to right.
    ///
    /// # Errors
    /// The error names the first rule that is not supported.
    pub fn parse(words: &[Bytes]) -> Result<Rules, Failure> {
        let mut rules = Rules::default();
        for word in words {
            rules.add(word).map_err(|reason| {
                Failure::new(format!("ERR Error in ACL SETUSER modifier '{}': {reason}", quoted(word)))
            })?;
        }
        Ok(rules)
    }

    fn add(&mut self, word: &[u8]) -> Result<(), &'static str> {
        match word.to_ascii_lowercase().as_slice() {
            b"on" => self.is_disabled = Some(false),
            b"off" => self.is_disabled = Some(true),
            [b'>', ..] if self.password.is_some() => return Err("a user has only one password"),
            [b'>', ..] => self.password = Some(Secret(word[1..].to_vec())),
            b"resetpass" => (self.resets_password, self.password) = (true, None),
            [b'~', ..] => self.keys.push((names(&word[1..])?, true)),
            [b'%', b'r', b'~', ..] => self.keys.push((names(&word[3..])?, false)),
            [b'%', b'r', b'w', b'~', ..] => self.keys.push((names(&word[4..])?, true)),
            b"allkeys" => self.add(b"~*")?,
            b"resetkeys" => (self.resets_keys, self.keys) = (true, Vec::new()),
            [b'&', ..] => self.channels.push(names(&word[1..])?),
            b"allchannels" => self.add(b"&*")?,
            b"resetchannels" => (self.resets_channels, self.channels) = (true, Vec::new()),
            b"+@all" | b"allcommands" => (self.adds_read, self.adds_write) = (true, true),
            b"+@read" => self.adds_read = true,
            b"+@write" => self.adds_write = true,
            b"-@all" | b"nocommands" => {
                (self.resets_categories, self.adds_read, self.adds_write) = (true, false, false);
            }
            b"reset" => {
                self.resets_tokens = true;
                for rule in ["resetpass", "resetkeys", "resetchannels", "off", "-@all"] {
                    self.add(rule.as_bytes())?;
                }
            }
            _ => return Err(SUPPORTED),
        }
        Ok(())
    }

    /// The new password, which the server hashes for [`Rules::changes`].
    pub fn password(&self) -> Option<&[u8]> {
        self.password.as_ref().map(|password| password.0.as_slice())
    }

    /// The changes for a user in the selected keyspace. A new user gets this `owner`, and is disabled unless a rule
    /// is `on`, as in Redis.
    ///
    /// # Errors
    /// If grants cannot express the rules.
    pub fn changes(
        &self,
        record: &Record,
        user: &str,
        keyspace: &str,
        owner: Option<&str>,
        password_hash: Option<&Secret>,
    ) -> Result<Vec<Change>, Problem> {
        let edit = |edit| Change::EditUser { user: user.to_owned(), edit };
        let (mut changes, is_new) = (Vec::new(), !record.users.contains_key(user));
        if is_new {
            changes.push(Change::AddUser { user: user.to_owned(), owner: owner.map(str::to_owned) });
        }
        if let Some(is_disabled) = self.is_disabled.or(is_new.then_some(true)) {
            changes.push(edit(UserEdit::Disabled(is_disabled)));
        }
        if self.resets_password || password_hash.is_some() {
            changes.push(edit(UserEdit::Password(password_hash.cloned())));
        }
        if let Some(known) = record.users.get(user).filter(|_| self.resets_tokens) {
            changes.extend(known.tokens.keys().map(|id| edit(UserEdit::RemoveToken(*id))));
        }
        let role = personal_role(user);
        let before = record.roles.get(&role).map(|role| role.grants.clone()).unwrap_or_default();
        let (kept, added) = self.grants(&before, keyspace)?;
        for grant in before.difference(&kept).filter(|grant| !added.contains(*grant)) {
            changes.push(Change::Revoke { role: role.clone(), grant: grant.clone() });
        }
        // Also grants that the user has, so that the outcome tells no other client which grants exist.
        changes.extend(added.into_iter().map(|grant| Change::Grant { role: role.clone(), grant }));
        Ok(changes)
    }

    /// The earlier grants that remain, and the grants of the rules' patterns.
    fn grants(
        &self,
        before: &BTreeSet<Grant>,
        keyspace: &str,
    ) -> Result<(BTreeSet<Grant>, BTreeSet<Grant>), Problem> {
        let is_on_keys = |grant: &Grant| match &grant.resource {
            Resource::Named { keyspace: Some(name), kind: Kind::Keys, .. } => name == keyspace,
            _ => false,
        };
        let had = |action: Action| {
            !self.resets_categories && before.iter().any(|grant| is_on_keys(grant) && grant.action == action)
        };
        let (reads, writes) = (self.adds_read || had(Action::Read), self.adds_write || had(Action::Write));
        if !reads && !self.keys.is_empty() {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                "a key pattern needs the category +@read, also for writing: commands read before they write",
                "add +@read or +@all to the same command",
            ));
        }
        let has_no_commands = self.resets_categories && !reads && !writes;
        let is_kept = |grant: &&Grant| match grant.resource {
            Resource::Channels(_) => !self.resets_channels && !has_no_commands,
            _ if is_on_keys(grant) => {
                !self.resets_keys && if grant.action == Action::Read { reads } else { writes }
            }
            _ => true,
        };
        let mut added = BTreeSet::new();
        for (names, is_writable) in &self.keys {
            let resource = Resource::Named {
                keyspace: Some(keyspace.to_owned()),
                kind: Kind::Keys,
                names: names.clone(),
            };
            if writes && *is_writable {
                added.insert(Grant { action: Action::Write, resource: resource.clone() });
            }
            added.insert(Grant { action: Action::Read, resource });
        }
        if has_no_commands && !self.channels.is_empty() {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                "a channel pattern cannot be stored for a user without commands",
                "add +@all to the same command",
            ));
        }
        for names in &self.channels {
            let grant = |action| Grant { action, resource: Resource::Channels(names.clone()) };
            added.extend([Action::Read, Action::Write].map(grant));
        }
        Ok((before.iter().filter(is_kept).cloned().collect(), added))
    }
}

/// The names of a pattern that is one name, or a prefix and a star. A backslash escapes the next character.
fn names(mut pattern: &[u8]) -> Result<Names, &'static str> {
    let mut name = Vec::new();
    loop {
        match pattern {
            [] if name.is_empty() => return Err("the pattern is empty"),
            [] => return Ok(Names::Exact(name)),
            [b'*'] => return Ok(Names::Prefix(name)),
            [b'*' | b'?' | b'[', ..] => return Err("a pattern is one name, or a prefix followed by *"),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                name.push(*byte);
                pattern = rest;
            }
        }
    }
}

/// A rule for an error message, without the password or hash that it may contain.
fn quoted(word: &[u8]) -> String {
    match word {
        [sign @ (b'>' | b'<' | b'#' | b'!'), ..] => format!("{}...", char::from(*sign)),
        _ => word[..word.len().min(QUOTED_BYTES_MAX)].escape_ascii().to_string(),
    }
}
