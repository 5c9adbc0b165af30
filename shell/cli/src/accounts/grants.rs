//! Grants: from the flags of a command, and as text.

use access::{Action, Kind, Names, Resource};
use quorate::api::access::{EVERY_KEYSPACE, Grant};
use serde_json::json;

use crate::{
    args::{CHANNELS, SelectedNames},
    failure::Failure,
};

/// A grant for each action on each selection of names, or on the whole keyspace or cluster if no names are selected.
///
/// # Errors
/// If a keyspace is missing or has no effect, or an action does not apply to its resource.
pub fn of_flags(
    actions: &[String],
    keyspace: Option<&str>,
    names: &SelectedNames,
) -> Result<Vec<Grant>, Failure> {
    let usage = |message: &str, next_step: &str| {
        Failure::usage(format!("{message}; nothing was done")).next(next_step)
    };
    let is_channel = |names: &Grant| names.kind.as_deref() == Some(CHANNELS);
    let whole = [Grant::default()];
    let selections = if names.0.is_empty() { &whole[..] } else { &names.0[..] };
    if keyspace.is_some() && selections.iter().all(is_channel) {
        return Err(usage("channels belong to no keyspace", "omit --keyspace and --all-keyspaces"));
    }
    let mut grants = Vec::new();
    for selection in selections {
        for action in actions {
            let keyspace = keyspace.filter(|_| !is_channel(selection)).map(str::to_owned);
            let is_of_keyspace = selection.kind.is_some()
                || matches!(
                    action.parse(),
                    Ok(Action::Read | Action::Write | Action::Manage | Action::Admin)
                );
            if keyspace.is_none() && is_of_keyspace && !is_channel(selection) {
                let message = format!("the permission {action} names no keyspace, and there is no default");
                return Err(usage(&message, "add --keyspace NAME, such as --keyspace default"));
            }
            let grant = Grant { action: action.clone(), keyspace, ..selection.clone() };
            if let Some(Err(problem)) = typed(&grant).map(|typed| typed.check()) {
                return Err(usage(&problem.message, &problem.next_step));
            }
            grants.push(grant);
        }
    }
    Ok(grants)
}

/// The grant in words.
pub fn sentence(grant: &Grant) -> String {
    typed(grant).map_or_else(|| json!(grant).to_string(), |typed| typed.to_string())
}

/// The grant as the arguments of `quorate role grant ROLE` and `revoke`.
pub fn arguments(grant: &Grant) -> String {
    typed(grant).map_or_else(|| json!(grant).to_string(), |typed| typed.arguments())
}

/// The grant in the model's type; `None` if it has a word of a newer release.
fn typed(grant: &Grant) -> Option<access::Grant> {
    let Grant { action, keyspace, kind, name, prefix, start, end } = grant.clone();
    let names = match (name, prefix, start) {
        (Some(name), ..) => Names::Exact(name.0),
        (_, _, Some(start)) => Names::Range { start: start.0, end: end.map(|end| end.0) },
        (_, prefix, _) => Names::Prefix(prefix.unwrap_or_default().0),
    };
    let keyspace = keyspace.map(|name| (name != EVERY_KEYSPACE).then_some(name));
    let resource = match (keyspace, kind.as_deref()) {
        (None, None) => Resource::Cluster,
        (None, Some(CHANNELS)) => Resource::Channels(names),
        (None, Some(_)) => return None,
        (Some(keyspace), None) => Resource::Keyspace(keyspace),
        (Some(keyspace), Some(kind)) => Resource::Named { keyspace, kind: kind.parse::<Kind>().ok()?, names },
    };
    Some(access::Grant { action: action.parse().ok()?, resource })
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use proptest::prelude::*;

    use super::*;
    use crate::{
        accounts::roles::grants_of,
        args::{Cli, Command, RoleCommand},
    };

    /// The grants of a command whose words have no spaces or quotes of their own.
    fn parsed(arguments: &str) -> Result<Vec<Grant>, String> {
        let line = format!("quorate role grant r {arguments}");
        let words = line.split(' ').map(|word| word.replace('\'', ""));
        let cli = Cli::try_parse_from(words).map_err(|error| error.to_string())?;
        let Command::Role(RoleCommand::Grant { grant: args, .. }) = cli.command else { panic!("role grant") };
        grants_of(&args).map_err(|failure| failure.message)
    }

    proptest! {
        #[test]
        fn the_command_in_a_denial_names_the_missing_grant(
            name in prop::collection::vec(prop::sample::select(b"-a/=,*\0\xff".to_vec()), 0..4),
            keyspace in prop::option::of(Just("shop".to_owned())),
            choice: prop::sample::Index,
        ) {
            let range = |end| Names::Range { start: name.clone(), end };
            let end = Some([&name[..], &b"z"[..]].concat());
            let mut resources = vec![Resource::Cluster, Resource::Keyspace(keyspace.clone())];
            for names in [Names::Exact(name.clone()), Names::Prefix(name.clone()), range(None), range(end)] {
                let named = |kind| Resource::Named { keyspace: keyspace.clone(), kind, names: names.clone() };
                resources.extend(Kind::ALL.map(named));
                resources.push(Resource::Channels(names));
            }
            let of = |resource: &Resource| {
                Action::ALL.map(|action| access::Grant { action, resource: resource.clone() })
            };
            let valid: Vec<_> = resources.iter().flat_map(of).filter(|grant| grant.check().is_ok()).collect();
            let grant = choice.get(&valid);
            let found: Vec<_> = parsed(&grant.arguments()).unwrap().iter().map(typed).collect();
            prop_assert_eq!(found, vec![Some(grant.clone())]);
        }
    }

    #[test]
    fn each_action_applies_to_each_selection() {
        let grants = parsed("read,write --keyspace k --prefix a --channel c").unwrap();
        assert_eq!(
            grants.iter().map(arguments).collect::<Vec<_>>(),
            [
                "read --keyspace k --prefix a",
                "write --keyspace k --prefix a",
                "read --channel c",
                "write --channel c"
            ]
        );
    }

    #[test]
    fn a_scope_is_never_guessed() {
        for (line, reason) in [
            ("read", "names no keyspace"),
            ("read --prefix shop/", "names no keyspace"),
            ("admin --keyspace=", "names no keyspace"),
            ("read --keyspace k --all-keyspaces", "cannot be used with"),
            ("read --keyspace k --channel c", "belong to no keyspace"),
            ("monitor --keyspace k", "does not apply"),
            ("read --keyspace k --to b", "--from"),
            ("read --keyspace k --key abc --hex", "not hexadecimal"),
        ] {
            assert!(parsed(line).unwrap_err().contains(reason), "{line}");
        }
    }
}
