//! No sequence of changes takes the administrator of a keyspace outside that keyspace.
//!
//! The model ignores the rules on owners. It tracks the users whose credentials the administrator of `a` has set, and
//! lists their grants by walking the record.

use std::collections::BTreeSet;

use access::{Action, Api, Change, Credential, Grant, Record, Resource, UserEdit, personal_role};
use proptest::{collection::vec, option, prelude::*, sample::select};

use crate::{add_user, as_root, as_user, edit, give, grant, password, token, two_teams, whole};

const USERS: &[&str] = &["admin", "ann", "bob", "cy", "dee"];
const ROLES: &[&str] = &["root", "anonymous", "one", "two", "user:admin", "user:ann", "user:bob", "user:cy"];

fn grants() -> Vec<Grant> {
    vec![
        whole(Action::Admin, "a"),
        whole(Action::Read, "a"),
        whole(Action::Admin, "b"),
        whole(Action::Read, "b"),
        Grant { action: Action::Read, resource: Resource::Keyspace(None) },
        Grant { action: Action::Operate, resource: Resource::Cluster },
    ]
}

fn change() -> impl Strategy<Value = Change> {
    let owner = option::of(select(vec!["a", "b"]));
    (0..14_u8, select(USERS), select(ROLES), select(grants()), owner).prop_map(
        |(kind, user, role, right, owner)| match kind {
            0 | 1 => add_user(user, owner),
            2 | 3 => give(user, role),
            4 | 5 => grant(role, right),
            6 => password(user, "known"),
            7 => token(user, role, None, None),
            8 => edit(user, UserEdit::Certificates([(Api::Http, role.to_owned())].into())),
            9 => edit(user, UserEdit::Owner(owner.map(str::to_owned))),
            10 => Change::AddRole { role: role.to_owned(), owner: owner.map(str::to_owned) },
            11 => Change::Revoke { role: role.to_owned(), grant: right },
            12 => Change::RemoveRole(role.to_owned()),
            _ => Change::RemoveUser(user.to_owned()),
        },
    )
}

/// The rights of a user that are not confined to a keyspace, without the rights that everybody has.
fn rights_outside(record: &Record, user: &str, keyspace: &str) -> BTreeSet<String> {
    let Some(stored) = record.users.get(user) else { return BTreeSet::new() };
    let personal = personal_role(user);
    let roles = stored.roles.iter().chain([&personal]).filter_map(|role| record.roles.get(role));
    let outside = roles.flat_map(|role| &role.grants).filter(|grant| grant.keyspace() != Some(keyspace));
    outside.map(Grant::to_string).chain(stored.roles.get("root").cloned()).collect()
}

proptest! {
    /// `root` prepares any record. Then both teams make changes, and `ann` uses every user that she has taken over.
    #[test]
    fn an_administrator_gains_no_right_outside_the_keyspace(
        preparation in vec(change(), 0..30),
        steps in vec((0..6_usize, vec(change(), 1..3)), 0..150),
    ) {
        let mut record = two_teams();
        for change in preparation {
            let mut next = record.clone();
            let is_applied = as_root(&mut next, &[change]).is_ok();
            // The property is about a confined administrator, and a grant to `anonymous` would widen her too.
            let is_confined = next.users.get("ann").is_some_and(|ann| ann.owner.as_deref() == Some("a"))
                && rights_outside(&next, "ann", "a").is_empty()
                && next.roles.get("anonymous").is_none_or(|role| role.grants.is_empty());
            if is_applied && is_confined {
                record = next;
            }
        }
        // Another team that also administers `a` could take over the same users.
        let rival_is_confined = rights_outside(&record, "bob", "b").is_empty();
        let mut taken = BTreeSet::from(["ann".to_owned()]);
        for (turn, changes) in steps {
            let is_rival = turn == 0 && rival_is_confined && !taken.contains("bob");
            let actor = if is_rival { Some("bob".to_owned()) } else { taken.iter().cycle().nth(turn).cloned() };
            let Some(actor) = actor.filter(|actor| record.users.contains_key(actor)) else { continue };
            let before = record.clone();
            if as_user(&mut record, &actor, &Credential::None, &changes).is_err() {
                prop_assert_eq!(&record, &before);
                continue;
            }
            let serial = |record: &Record, user: &str| record.users.get(user).map(|user| user.serial);
            taken.retain(|user| serial(&record, user) == serial(&before, user));
            for change in &changes {
                use UserEdit::{AddToken, Certificates, Password};
                if let Change::EditUser { user, edit: Password(_) | AddToken(_) | Certificates(_) } = change
                    && !is_rival
                    && record.users.contains_key(user)
                {
                    taken.insert(user.clone());
                }
            }
            for user in &taken {
                prop_assert_eq!(rights_outside(&record, user, "a"), BTreeSet::new(), "{}: {:?}", actor, changes);
            }
            prop_assert_eq!(record.roles.get("anonymous"), before.roles.get("anonymous"));
            for user in before.users.keys().filter(|_| !is_rival) {
                prop_assert_eq!(rights_outside(&record, user, "a"), rights_outside(&before, user, "a"));
            }
        }
    }

    #[test]
    fn root_keeps_a_credential_and_owned_users_stay_inside(changes in vec(change(), 0..80)) {
        let mut record = two_teams();
        for change in changes {
            _ = as_root(&mut record, &[change]);
            let mut roots = record.users.values().filter(|user| user.roles.contains("root"));
            prop_assert!(
                roots.any(|user| user.password.is_some() || user.tokens.len() + user.certificates.len() > 0)
            );
            for (name, user) in &record.users {
                if let Some(owner) = &user.owner {
                    prop_assert_eq!(rights_outside(&record, name, owner), BTreeSet::new());
                }
            }
        }
    }
}
