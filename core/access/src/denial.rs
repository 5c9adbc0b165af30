//! The error for a missing permission, with the command that grants the permission.

use types::{ErrorCode, Problem, SYSTEM_KEYSPACE};

use crate::{Action, Grant, Kind, Names, Need, ROOT, Resource, Span, personal_role, words::quoted};

/// A longer command is left out, so that the error fits into the headers of a response.
const COMMAND_BYTES_MAX: usize = 1024;

/// The error for a request that lacks a permission: `PERMISSION_DENIED`, or `UNAUTHENTICATED` without a user.
pub fn denial(user: Option<&str>, need: &Need<'_>) -> Problem {
    let Some(user) = user else {
        // A command for the role `anonymous` would open the data to everybody if somebody pasted it.
        let next_step = "log in with a password or a token";
        let message = format!("the client is not logged in, and the request needs {need}");
        return Problem::not_applied(ErrorCode::Unauthenticated, message, next_step);
    };
    let command = grant_command(&personal_role(user), need).unwrap_or_else(|| {
        let separator = if user.starts_with('-') { "-- " } else { "" };
        format!("quorate user grant {separator}{} {ROOT}", shell_word(user))
    });
    Problem::not_applied(
        ErrorCode::PermissionDenied,
        format!("the user {} lacks {need}", quoted(user)),
        format!("ask an administrator to run: {command}"),
    )
}

/// The error for a request of an issuer's subject that lacks a permission. A subject has no personal role.
pub fn subject_denial(subject: &str, need: &Need<'_>) -> Problem {
    let next_step = match grant_command("ROLE", need) {
        Some(command) => {
            format!("ask an administrator to run, for a role that `quorate whoami` shows: {command}")
        }
        None => format!("ask a user with the role {ROOT}"),
    };
    Problem::not_applied(
        ErrorCode::PermissionDenied,
        format!("the subject {} lacks {need}", quoted(subject)),
        next_step,
    )
}

/// The command that gives a role the permission; `None` if no grant gives it.
fn grant_command(role: &str, need: &Need<'_>) -> Option<String> {
    let grant = need.grants().pop()?;
    let command = format!("quorate role grant {} {}", shell_word(role), grant.arguments());
    Some(if command.len() <= COMMAND_BYTES_MAX { command } else { "quorate role grant --help".to_owned() })
}

impl Need<'_> {
    /// Valid grants that satisfy this need. The list is empty if only a login or the role `root` does.
    pub fn grants(&self) -> Vec<Grant> {
        let cluster = |action| Grant { action, resource: Resource::Cluster };
        let whole = |action, keyspace: &str| Grant {
            action,
            resource: Resource::Keyspace(Some(keyspace.to_owned())),
        };
        let named = |action, keyspace: &str, kind, names| {
            let resource = Resource::Named { keyspace: Some(keyspace.to_owned()), kind, names };
            let grant = Grant { action, resource };
            if grant.check().is_ok() { grant } else { whole(Action::Admin, keyspace) }
        };
        let all = || Names::Prefix(Vec::new());
        let grant = match self {
            _ if self.is_of_audit_log() => cluster(Action::Audit),
            Need::Copy(keyspace) if keyspace == SYSTEM_KEYSPACE => cluster(Action::Backup),
            Need::AdminOrOperator(keyspace) if keyspace == SYSTEM_KEYSPACE => cluster(Action::Operate),
            Need::Named { action, keyspace, kind, span } => {
                named(*action, keyspace, *kind, grantable(span, *kind == Kind::Keys))
            }
            Need::AnyOf(action, keyspace, kind) => named(*action, keyspace, *kind, all()),
            Need::Channels(action, span) => {
                Grant { action: *action, resource: Resource::Channels(grantable(span, false)) }
            }
            Need::Leases(keyspace) => named(Action::Write, keyspace, Kind::Keys, all()),
            Need::Visible(keyspace) | Need::Copy(keyspace) => whole(Action::Read, keyspace),
            Need::Admin(keyspace) | Need::AdminOrOperator(keyspace) => whole(Action::Admin, keyspace),
            Need::Cluster(action) => cluster(*action),
            Need::Known | Need::Root => return Vec::new(),
        };
        if grant.check().is_ok() { vec![grant] } else { Vec::new() }
    }
}

/// Names that a grant can have, and that cover the span.
fn grantable(span: &Span<'_>, has_ranges: bool) -> Names {
    match span.to_names() {
        Names::Range { start, end: Some(end) } if end <= start => Names::Exact(start),
        Names::Range { .. } if !has_ranges => Names::Prefix(Vec::new()),
        names => names,
    }
}

impl Grant {
    /// The grant as the arguments of `quorate role grant ROLE`, quoted for a POSIX shell.
    pub fn arguments(&self) -> String {
        let place = |keyspace: &Option<String>| match keyspace {
            Some(keyspace) => option("keyspace", keyspace),
            None => " --all-keyspaces".to_owned(),
        };
        let options = match &self.resource {
            Resource::Cluster => String::new(),
            Resource::Channels(names) => name_options("channel", names),
            Resource::Keyspace(keyspace) => place(keyspace),
            Resource::Named { keyspace, kind, names } => {
                format!("{}{}", place(keyspace), name_options(kind.singular(), names))
            }
        };
        format!("{}{options}", self.action)
    }
}

fn name_options(noun: &str, names: &Names) -> String {
    let values: Vec<(String, &Vec<u8>)> = match names {
        Names::Exact(name) => vec![(noun.to_owned(), name)],
        Names::Prefix(prefix) if noun == Kind::Keys.singular() => vec![("prefix".to_owned(), prefix)],
        Names::Prefix(prefix) => vec![(format!("{noun}-prefix"), prefix)],
        Names::Range { start, end: None } => vec![("from".to_owned(), start)],
        Names::Range { start, end: Some(end) } => vec![("from".to_owned(), start), ("to".to_owned(), end)],
    };
    // An argument cannot hold a zero byte, and a terminal must not receive a client's control characters.
    let is_text = |value: &[u8]| str::from_utf8(value).is_ok_and(|text| !text.contains(char::is_control));
    let is_hex = !values.iter().all(|(_, value)| is_text(value));
    let mut options = String::new();
    for (name, value) in values {
        let text = if is_hex { hex(value) } else { String::from_utf8_lossy(value).into_owned() };
        options.push_str(&option(&name, &text));
    }
    if is_hex {
        options.push_str(" --hex");
    }
    options
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

fn option(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{separator}{}", shell_word(value))
}

/// The text as one word of a POSIX shell. Control characters, which only imported names have, become `?`.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.,/:@+".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace(char::is_control, "?").replace('\'', r"'\''"))
    }
}
