//! Grants in bodies.

use access::{Action, Grant, Kind, Names, Need, Resource, Span};
use quorate_api::{
    access::{self as api, EVERY_KEYSPACE},
    binary::Text,
};

use super::{invalid, rejected};
use crate::HttpProblem;

/// The `kind` of Redis' channels, which belong to no keyspace.
const CHANNELS: &str = "channels";

/// The grant that a body describes.
pub(super) fn of_body(grant: api::Grant) -> Result<Grant, HttpProblem> {
    let api::Grant { action, keyspace, kind, name, prefix, start, end } = grant;
    let names = match (name, prefix, start, end) {
        (None, None, None, None) => None,
        (Some(name), None, None, None) => Some(Names::Exact(name.0)),
        (None, Some(prefix), None, None) => Some(Names::Prefix(prefix.0)),
        (None, None, start, end) => {
            Some(Names::Range { start: start.unwrap_or_default().0, end: end.map(|end| end.0) })
        }
        _ => return Err(invalid("a grant has at most one of a name, a prefix and a range")),
    };
    let or_all = |names: Option<Names>| names.unwrap_or(Names::Prefix(Vec::new()));
    let keyspace = keyspace.map(|name| (name != EVERY_KEYSPACE).then_some(name));
    let resource = match (keyspace, kind.as_deref(), names) {
        (None, None, None) => Resource::Cluster,
        (None, Some(CHANNELS), names) => Resource::Channels(or_all(names)),
        (None, ..) => {
            return Err(invalid("a grant on keys, streams, groups or transactions needs a keyspace"));
        }
        (Some(_), Some(CHANNELS), _) => return Err(invalid("channels belong to no keyspace")),
        (Some(keyspace), None, None) => Resource::Keyspace(keyspace),
        (Some(keyspace), kind, names) => {
            let kind = kind.map_or(Ok(Kind::Keys), str::parse).map_err(rejected)?;
            Resource::Named { keyspace, kind, names: or_all(names) }
        }
    };
    Ok(Grant { action: action.parse::<Action>().map_err(rejected)?, resource })
}

/// A grant as a field of a body.
pub(super) fn in_body(grant: &Grant) -> api::Grant {
    let named = |keyspace: &Option<String>| Some(keyspace.as_deref().unwrap_or(EVERY_KEYSPACE).to_owned());
    let (keyspace, kind, names) = match &grant.resource {
        Resource::Cluster => (None, None, None),
        Resource::Channels(names) => (None, Some(CHANNELS), Some(names)),
        Resource::Keyspace(keyspace) => (named(keyspace), None, None),
        Resource::Named { keyspace, kind, names } => (named(keyspace), Some(kind.name()), Some(names)),
    };
    let (action, kind) = (grant.action.name().to_owned(), kind.map(str::to_owned));
    let whole = api::Grant { action, keyspace, kind, ..api::Grant::default() };
    match names.cloned() {
        None => whole,
        Some(Names::Exact(name)) => api::Grant { name: Some(Text(name)), ..whole },
        Some(Names::Prefix(prefix)) => api::Grant { prefix: Some(Text(prefix)), ..whole },
        Some(Names::Range { start, end }) => {
            api::Grant { start: Some(Text(start)), end: end.map(Text), ..whole }
        }
    }
}

/// The permissions that a valid grant gives. There is at least one.
pub(super) fn needs(grant: Grant) -> Result<Vec<Need<'static>>, HttpProblem> {
    let action = grant.action;
    Ok(match grant.resource {
        Resource::Cluster => vec![Need::Cluster(action)],
        Resource::Channels(names) => vec![Need::Channels(action, span(names))],
        Resource::Keyspace(Some(keyspace)) if action == Action::Admin => vec![Need::Admin(keyspace.into())],
        Resource::Keyspace(Some(keyspace)) => {
            let kinds: &[Kind] =
                if action == Action::Manage { &[Kind::Streams, Kind::Groups] } else { &Kind::ALL };
            kinds.iter().map(|kind| Need::all(action, &keyspace, *kind).into_owned()).collect()
        }
        Resource::Named { keyspace: Some(keyspace), kind, names } => {
            vec![Need::Named { action, keyspace: keyspace.into(), kind, span: span(names) }]
        }
        Resource::Keyspace(None) | Resource::Named { keyspace: None, .. } => {
            return Err(invalid("the question must name one keyspace"));
        }
    })
}

fn span(names: Names) -> Span<'static> {
    match names {
        Names::Exact(name) => Span::One(name.into()),
        Names::Prefix(prefix) => Span::Prefix(prefix.into()),
        Names::Range { start, end } => Span::Range(start.into(), end.map(Into::into)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parsed(grant: &Value) -> Option<Grant> {
        of_body(serde_json::from_value(grant.clone()).ok()?).ok()
    }

    #[test]
    fn a_listed_grant_names_the_same_grant_in_a_request() {
        for grant in [
            json!({"action": "monitor"}),
            json!({"action": "admin", "keyspace": "shop"}),
            json!({"action": "read", "keyspace": "*"}),
            json!({"action": "write", "kind": "channels", "prefix": ""}),
            json!({"action": "manage", "keyspace": "shop", "kind": "streams", "name": "orders"}),
            json!({"action": "read", "keyspace": "*", "kind": "keys", "start": "a", "end": {"base64": "/w=="}}),
        ] {
            assert_eq!(json!(in_body(&parsed(&grant).unwrap())), grant);
        }
    }

    #[test]
    fn a_mistake_never_widens_a_grant() {
        for grant in [
            json!({"action": "read", "keyspace": "shop", "prefx": "a"}),
            json!({"action": "read", "keyspace": "shop", "prefix": null}),
            json!({"action": "read", "keyspace": "shop", "prefix": "a", "end": "b"}),
            json!({"action": "read", "keyspace": "shop", "kind": "channels"}),
            json!({"action": "read", "keyspace": "shop", "kind": "key"}),
            json!({"action": "read", "prefix": "a"}),
        ] {
            assert_eq!(parsed(&grant), None, "{grant}");
        }
    }
}
