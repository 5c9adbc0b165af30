//! The permissions that requests need. They borrow from the request, so that a check allocates nothing.

use std::borrow::Cow;

use types::SYSTEM_KEYSPACE;

use crate::{Action, Kind, Names};

/// Names that a request touches. A grant must cover all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Span<'a> {
    /// One name.
    One(Cow<'a, [u8]>),
    /// All names with this beginning.
    Prefix(Cow<'a, [u8]>),
    /// The names from the first on, and before the second if there is one.
    Range(Cow<'a, [u8]>, Option<Cow<'a, [u8]>>),
}

/// A permission that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// An action on these names.
    Named {
        /// The action.
        action: Action,
        /// The keyspace.
        keyspace: Cow<'a, str>,
        /// What is named.
        kind: Kind,
        /// The names.
        span: Span<'a>,
    },
    /// The action on at least one name of this kind in the keyspace.
    AnyOf(Action, Cow<'a, str>, Kind),
    /// `read` or `write` on these channels.
    Channels(Action, Span<'a>),
    /// Any grant in the keyspace, or `monitor`, `operate` or `backup`. It reveals that the keyspace exists, with its
    /// contract, revision and leader.
    Visible(Cow<'a, str>),
    /// Granting leases, and inspecting them without their keys: `write` on any key of the keyspace.
    Leases(Cow<'a, str>),
    /// Reading everything in the keyspace: `read` on all names of every kind, or `backup`.
    Copy(Cow<'a, str>),
    /// `admin` of the keyspace.
    Admin(Cow<'a, str>),
    /// `admin` of the keyspace, or `operate`.
    AdminOrOperator(Cow<'a, str>),
    /// An action on the cluster, such as `monitor`.
    Cluster(Action),
    /// Any valid credential, or any grant to `anonymous`. It reveals the cluster's nodes and their addresses.
    Known,
    /// The role `root`.
    Root,
}

impl<'a> Need<'a> {
    /// The action on one key.
    pub fn key(action: Action, keyspace: &'a str, key: &'a [u8]) -> Need<'a> {
        Need::keys(action, keyspace, Span::One(key.into()))
    }

    /// The action on these keys.
    pub fn keys(action: Action, keyspace: &'a str, span: Span<'a>) -> Need<'a> {
        Need::Named { action, keyspace: keyspace.into(), kind: Kind::Keys, span }
    }

    /// The action on one stream, group or transactional ID.
    pub fn name(action: Action, keyspace: &'a str, kind: Kind, name: &'a str) -> Need<'a> {
        Need::Named { action, keyspace: keyspace.into(), kind, span: Span::One(name.as_bytes().into()) }
    }

    /// The action on all names of a kind.
    pub fn all(action: Action, keyspace: &'a str, kind: Kind) -> Need<'a> {
        Need::Named { action, keyspace: keyspace.into(), kind, span: Span::Prefix(Cow::Borrowed(&[])) }
    }

    /// Whether the need belongs to reading the audit log, which the action `audit` allows.
    pub(crate) fn is_of_audit_log(&self) -> bool {
        match self {
            Need::Named { action: Action::Read, keyspace, kind: Kind::Streams, .. }
            | Need::AnyOf(Action::Read, keyspace, Kind::Streams)
            | Need::Visible(keyspace) => keyspace == SYSTEM_KEYSPACE,
            _ => false,
        }
    }

    /// The same need, independent of its request.
    pub fn into_owned(self) -> Need<'static> {
        let own = |keyspace: Cow<'_, str>| Cow::Owned(keyspace.into_owned());
        match self {
            Need::Named { action, keyspace, kind, span } => {
                Need::Named { action, keyspace: own(keyspace), kind, span: span.into_owned() }
            }
            Need::AnyOf(action, keyspace, kind) => Need::AnyOf(action, own(keyspace), kind),
            Need::Channels(action, span) => Need::Channels(action, span.into_owned()),
            Need::Visible(keyspace) => Need::Visible(own(keyspace)),
            Need::Leases(keyspace) => Need::Leases(own(keyspace)),
            Need::Copy(keyspace) => Need::Copy(own(keyspace)),
            Need::Admin(keyspace) => Need::Admin(own(keyspace)),
            Need::AdminOrOperator(keyspace) => Need::AdminOrOperator(own(keyspace)),
            Need::Cluster(action) => Need::Cluster(action),
            Need::Known => Need::Known,
            Need::Root => Need::Root,
        }
    }
}

impl Span<'_> {
    pub(crate) fn to_names(&self) -> Names {
        match self {
            Span::One(name) => Names::Exact(name.to_vec()),
            Span::Prefix(prefix) => Names::Prefix(prefix.to_vec()),
            Span::Range(start, end) => {
                Names::Range { start: start.to_vec(), end: end.as_deref().map(<[u8]>::to_vec) }
            }
        }
    }

    fn into_owned(self) -> Span<'static> {
        let own = |name: Cow<'_, [u8]>| Cow::Owned(name.into_owned());
        match self {
            Span::One(name) => Span::One(own(name)),
            Span::Prefix(prefix) => Span::Prefix(own(prefix)),
            Span::Range(start, end) => Span::Range(own(start), end.map(own)),
        }
    }
}
