//! The names of actions, kinds and APIs, and the descriptions of grants, needs and changes. No text has a secret.

use std::fmt::{self, Display, Formatter};

use crate::{Api, AuditLevel, Binding, Change, Grant, Kind, Names, Need, Protected, Resource, UserEdit};

/// Descriptions cut longer names, so that an error fits into the headers of a response.
const SHOWN_BYTES_MAX: usize = 256;

/// Gives an enum its list of values, its names and its parser.
macro_rules! words {
    ($type:ident, $noun:literal, $count:literal, { $($variant:ident = $name:literal),+ $(,)? }) => {
        impl $type {
            /// All values.
            pub const ALL: [$type; $count] = [$($type::$variant),+];

            /// The name in commands, JSON and messages.
            pub const fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name),+
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }

        impl std::str::FromStr for $type {
            type Err = types::Problem;

            fn from_str(text: &str) -> Result<$type, types::Problem> {
                $type::ALL.into_iter().find(|value| value.name() == text).ok_or_else(|| {
                    $crate::invalid(
                        format!("{} is not {}", $crate::words::Quoted(text.as_bytes()), $noun),
                        format!("use one of {}", $type::ALL.map($type::name).join(", ")),
                    )
                })
            }
        }
    };
}
pub(crate) use words;

words!(Kind, "a kind of names", 4, {
    Keys = "keys",
    Streams = "streams",
    Groups = "groups",
    Transactions = "transactions",
});
words!(Api, "an API", 4, { Http = "http", Etcd = "etcd", Redis = "redis", Kafka = "kafka" });
words!(AuditLevel, "an audit level", 3, { Denials = "denials", Writes = "writes", All = "all" });

impl Kind {
    /// The noun for one name of this kind.
    pub(crate) fn singular(self) -> &'static str {
        self.name().trim_end_matches('s')
    }
}

/// A client's name in quotes, with escapes for control characters and invalid UTF-8.
pub(crate) struct Quoted<'a>(pub &'a [u8]);

/// A name of a user, role or keyspace in quotes.
pub(crate) fn quoted(name: &str) -> Quoted<'_> {
    Quoted(name.as_bytes())
}

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("\"")?;
        for chunk in self.0[..self.0.len().min(SHOWN_BYTES_MAX)].utf8_chunks() {
            write!(f, "{}{}", chunk.valid().escape_debug(), chunk.invalid().escape_ascii())?;
        }
        f.write_str(if self.0.len() > SHOWN_BYTES_MAX { "\"..." } else { "\"" })
    }
}

fn write_names(f: &mut Formatter<'_>, noun: &str, names: &Names) -> fmt::Result {
    match names {
        Names::Exact(name) => write!(f, "the {noun} {}", Quoted(name)),
        Names::Prefix(prefix) if prefix.is_empty() => write!(f, "all {noun}s"),
        Names::Prefix(prefix) => write!(f, "the {noun}s with the prefix {}", Quoted(prefix)),
        Names::Range { start, end: None } => write!(f, "the {noun}s from {} on", Quoted(start)),
        Names::Range { start, end: Some(end) } => {
            write!(f, "the {noun}s from {} to before {}", Quoted(start), Quoted(end))
        }
    }
}

fn write_keyspace(f: &mut Formatter<'_>, keyspace: Option<&str>) -> fmt::Result {
    match keyspace {
        Some(keyspace) => write!(f, "the keyspace {}", quoted(keyspace)),
        None => f.write_str("every keyspace"),
    }
}

impl Display for Resource {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Resource::Cluster => f.write_str("the cluster"),
            Resource::Channels(names) => write_names(f, "channel", names),
            Resource::Keyspace(keyspace) => write_keyspace(f, keyspace.as_deref()),
            Resource::Named { keyspace, kind, names } => {
                write_names(f, kind.singular(), names)?;
                f.write_str(" in ")?;
                write_keyspace(f, keyspace.as_deref())
            }
        }
    }
}

impl Display for Grant {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.action, self.resource)
    }
}

impl Display for Need<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let keyspace = match self {
            Need::Named { action, keyspace, kind, span } => {
                write!(f, "{action} on ")?;
                write_names(f, kind.singular(), &span.to_names())?;
                // A shard, which checks the commands of scripts, does not know its keyspace's name.
                if keyspace.is_empty() {
                    return Ok(());
                }
                f.write_str(" in ").map(|()| keyspace)
            }
            Need::AnyOf(action, keyspace, kind) => {
                write!(f, "{action} on any {} in ", kind.singular()).map(|()| keyspace)
            }
            Need::Visible(keyspace) => f.write_str("any permission in ").map(|()| keyspace),
            Need::Leases(keyspace) => f.write_str("write on any key in ").map(|()| keyspace),
            Need::Admin(keyspace) => f.write_str("admin on ").map(|()| keyspace),
            Need::Copy(keyspace) => f.write_str("read on everything in ").map(|()| keyspace),
            Need::AdminOrOperator(keyspace) => {
                f.write_str("operate on the cluster or admin on ").map(|()| keyspace)
            }
            Need::Channels(action, span) => {
                write!(f, "{action} on ")?;
                return write_names(f, "channel", &span.to_names());
            }
            Need::Cluster(action) => return write!(f, "{action} on the cluster"),
            Need::Known => return f.write_str("a valid credential"),
            Need::Root => return f.write_str("the role root"),
        }?;
        write_keyspace(f, Some(keyspace.as_ref()))
    }
}

impl Display for Protected {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(stream) = &self.stream {
            write!(f, "the stream {} in ", quoted(stream))?;
        }
        write_keyspace(f, Some(self.keyspace.as_str()))
    }
}

impl Display for Binding {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let claims = self.claims.iter().map(|(name, value)| format!("{} = {}", quoted(name), quoted(value)));
        write!(f, "the role {} to {}", quoted(&self.role), Vec::from_iter(claims).join(" and "))
    }
}

impl Display for Change {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let owned = |owner: &Option<String>| {
            owner
                .as_ref()
                .map(|owner| format!(", owned by the keyspace {}", quoted(owner)))
                .unwrap_or_default()
        };
        match self {
            Change::AddUser { user, owner } => write!(f, "add the user {}{}", quoted(user), owned(owner)),
            Change::EditUser { user, edit } => write!(f, "change the user {}: {edit}", quoted(user)),
            Change::RemoveUser(user) => write!(f, "remove the user {}", quoted(user)),
            Change::AddRole { role, owner } => write!(f, "add the role {}{}", quoted(role), owned(owner)),
            Change::Grant { role, grant } => write!(f, "grant {grant} to the role {}", quoted(role)),
            Change::Revoke { role, grant } => write!(f, "revoke {grant} from the role {}", quoted(role)),
            Change::Audit { role, level } => {
                write!(f, "set the audit level of the role {} to {level}", quoted(role))
            }
            Change::RemoveRole(role) => write!(f, "remove the role {}", quoted(role)),
            Change::Protect(protected) => write!(f, "protect {protected}"),
            Change::Unprotect(protected) => write!(f, "lift the protection of {protected}"),
            Change::SetIssuer { issuer, settings, .. } => {
                let audiences = settings.audiences.iter().map(|audience| quoted(audience).to_string());
                let (url, audiences) = (quoted(&settings.url), Vec::from_iter(audiences).join(", "));
                write!(f, "set the issuer {} to {url} with the audiences [{audiences}]", quoted(issuer))?;
                settings.discovery_url.iter().try_for_each(|url| write!(f, ", discovered at {}", quoted(url)))
            }
            Change::IssuerKeys { issuer, keys } => {
                write!(f, "set the keys of the issuer {}, {} in all", quoted(issuer), keys.len())
            }
            Change::RemoveIssuer(issuer) => write!(f, "remove the issuer {}", quoted(issuer)),
            Change::Bind { issuer, binding } => write!(f, "bind {binding} at the issuer {}", quoted(issuer)),
            Change::Unbind { issuer, binding } => {
                write!(f, "remove the binding of {binding} at the issuer {}", quoted(issuer))
            }
            Change::EndKeyspace(keyspace) => {
                write!(f, "remove the grants, users and roles of the keyspace {}", quoted(keyspace))
            }
            Change::StaleAfter(seconds) => write!(f, "set stale_s to {seconds}"),
        }
    }
}

impl Display for UserEdit {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            UserEdit::Password(Some(_)) => f.write_str("set the password"),
            UserEdit::Password(None) => f.write_str("remove the password"),
            UserEdit::Scram(Some(_)) => f.write_str("set the SCRAM verifiers"),
            UserEdit::Scram(None) => f.write_str("remove the SCRAM verifiers"),
            UserEdit::AddToken(token) => write!(f, "add a token with the label {}", quoted(&token.label)),
            UserEdit::RemoveToken(id) => write!(f, "remove the token {id}"),
            UserEdit::Certificates(names) => {
                let names: Vec<_> =
                    names.iter().map(|(api, name)| format!("{} at {api}", quoted(name))).collect();
                write!(f, "set the certificate names to [{}]", names.join(", "))
            }
            UserEdit::AddRole(role) => write!(f, "add the role {}", quoted(role)),
            UserEdit::RemoveRole(role) => write!(f, "remove the role {}", quoted(role)),
            UserEdit::Disabled(true) => f.write_str("disable"),
            UserEdit::Disabled(false) => f.write_str("enable"),
            UserEdit::Limits(limits) => {
                let values = limits.named().map(|(name, value)| match value {
                    Some(value) => format!("{name} = {value}"),
                    None => format!("{name} = none"),
                });
                write!(f, "set {}", values.join(", "))
            }
            UserEdit::Owner(Some(owner)) => write!(f, "set the owner to the keyspace {}", quoted(owner)),
            UserEdit::Owner(None) => f.write_str("remove the owner"),
        }
    }
}
