//! Tests of users, roles and permissions.

mod checks;
mod issuers;
mod owners;
mod revocation;
mod rules;
mod stored;

use access::{
    Action, Actor, Change, Credential, Grant, Kind, Names, Policy, Record, Resource, Rights, Secret, Token,
    UserEdit,
};
use types::Problem;

fn whole(action: Action, keyspace: &str) -> Grant {
    Grant { action, resource: Resource::Keyspace(Some(keyspace.to_owned())) }
}

fn keys(action: Action, keyspace: &str, names: Names) -> Grant {
    Grant {
        action,
        resource: Resource::Named { keyspace: Some(keyspace.to_owned()), kind: Kind::Keys, names },
    }
}

fn add_user(user: &str, owner: Option<&str>) -> Change {
    Change::AddUser { user: user.to_owned(), owner: owner.map(str::to_owned) }
}

fn edit(user: &str, edit: UserEdit) -> Change {
    Change::EditUser { user: user.to_owned(), edit }
}

fn give(user: &str, role: &str) -> Change {
    edit(user, UserEdit::AddRole(role.to_owned()))
}

fn grant(role: &str, grant: Grant) -> Change {
    Change::Grant { role: role.to_owned(), grant }
}

fn secret(text: &str) -> Secret {
    Secret(text.as_bytes().to_vec())
}

fn password(user: &str, hash: &str) -> Change {
    edit(user, UserEdit::Password(Some(secret(hash))))
}

fn token(user: &str, digest: &str, expires_ms: Option<u64>, roles: Option<&[&str]>) -> Change {
    let roles = roles.map(|roles| roles.iter().map(|role| (*role).to_owned()).collect());
    let token = Token { digest: secret(digest), label: String::new(), created_ms: 0, expires_ms, roles };
    edit(user, UserEdit::AddToken(token))
}

fn as_root(record: &mut Record, changes: &[Change]) -> Result<(), Problem> {
    record.apply(changes, &Actor { user: "", rights: &Rights::root() })
}

fn as_user(
    record: &mut Record,
    user: &str,
    credential: &Credential,
    changes: &[Change],
) -> Result<(), Problem> {
    let policy = Policy::new(record.clone());
    let rights = policy.rights(user, credential, 0).expect("the credential is valid");
    record.apply(changes, &Actor { user, rights })
}

/// An enforced record with the root user `admin`, and with `ann` and `bob`, who administer the keyspaces `a` and `b`.
fn two_teams() -> Record {
    let mut record = Record { is_enforced: true, secret: secret("hidden signing key"), ..Record::default() };
    let changes = [
        add_user("admin", None),
        give("admin", "root"),
        password("admin", "hidden hash"),
        add_user("ann", Some("a")),
        grant("user:ann", whole(Action::Admin, "a")),
        add_user("bob", Some("b")),
        grant("user:bob", whole(Action::Admin, "b")),
    ];
    as_root(&mut record, &changes).unwrap();
    record
}
