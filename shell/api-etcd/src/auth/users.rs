//! The users and roles that etcd's clients see: the API's own until access control is enforced, and afterwards those
//! that its keyspace owns in the cluster's record.

use std::sync::OnceLock;

use access::{Change, Need, Record};
use etcd::{
    auth::{Store, admin_role, stored_role},
    error::{Code, ROLE_ALREADY_EXIST, Refused, USER_ALREADY_EXIST},
};
use tonic::Status;
use types::{ErrorCode, Problem};

use crate::{
    api::{EtcdApi, refused},
    call::Call,
};

/// A change of the users and roles.
pub(super) type Edit<'a> = &'a (dyn Fn(&mut Store) -> Result<(), Refused> + Sync);

/// Reason why a change was not made.
enum ChangeError {
    Rule(Refused),
    Problem(Problem),
}

impl From<Problem> for ChangeError {
    fn from(problem: Problem) -> ChangeError {
        ChangeError::Problem(problem)
    }
}

/// The permission to manage the users.
pub(super) fn admin(api: &EtcdApi) -> Need<'static> {
    Need::Admin(api.keyspace().to_owned().into())
}

/// The newest users and roles. The caller of this function checks the permission.
pub(super) async fn read(api: &EtcdApi, call: &Call) -> Result<Store, Status> {
    let node = api.node(&call.caller)?;
    let store = match api.gateway().is_enforced() {
        true => node.users().await.map(|record| Store::of_record(&record, api.keyspace())),
        false => node.etcd_users().await,
    };
    store.map_err(|problem| call.status(&problem))
}

/// Changes the users and roles atomically. `change` may run on several versions. `what` describes a change of the
/// API's own users for the audit log. `password` is the text of a password that the change sets.
pub(super) async fn change(
    api: &EtcdApi,
    call: &Call,
    what: &str,
    password: Option<&str>,
    change: Edit<'_>,
) -> Result<(), Status> {
    let node = api.node(&call.caller)?;
    let changed = if api.gateway().is_enforced() {
        let broken_rule = OnceLock::new();
        let changed = node.change_users_with_password(password, |record: &Record| {
            changes(record, api.keyspace(), change).map_err(|rule| {
                let message = broken_rule.get_or_init(|| rule).message.to_string();
                Problem::not_applied(ErrorCode::InvalidArgument, message, "correct the request")
            })
        });
        let changed = changed.await.map(drop);
        changed.map_err(|problem| broken_rule.get().cloned().map_or(problem.into(), ChangeError::Rule))
    } else {
        // The encoding fails with etcd's code if the users have become too large.
        let change = |store: &mut Store| change(store).and_then(|()| store.encode().map(drop));
        node.change_etcd_users(what, |store: &mut Store| change(store).map_err(ChangeError::Rule)).await
    };
    changed.map_err(|error| match error {
        ChangeError::Rule(rule) => refused(rule),
        ChangeError::Problem(problem) => call.status(&problem),
    })
}

/// The changes of the record that have the effect of `change` on the keyspace's users and roles.
fn changes(record: &Record, keyspace: &str, change: Edit<'_>) -> Result<Vec<Change>, Refused> {
    let before = Store::of_record(record, keyspace);
    let mut after = before.clone();
    change(&mut after)?;
    // A new name may be in use outside the keyspace.
    if after.users().iter().any(|name| before.user(name).is_none() && record.users.contains_key(name)) {
        return Err(USER_ALREADY_EXIST);
    }
    let is_in_use = |name: &String| record.roles.contains_key(&stored_role(name, keyspace));
    if after.roles().iter().any(|name| before.role(name).is_err() && is_in_use(name)) {
        return Err(ROLE_ALREADY_EXIST);
    }
    let changes = Store::changes(record, &after, keyspace);
    // Another keyspace's administrator may have added a role of that name, whose users must not get `admin` here.
    let admin = admin_role(keyspace);
    if record.roles.get(&admin).is_some_and(|role| role.owner.as_deref() != Some(keyspace))
        && changes.iter().any(|change| matches!(change, Change::Grant { role, .. } if *role == admin))
    {
        let message = format!(
            "quorate: nothing was changed, because etcd's role root is the role {admin:?}, which this keyspace does \
             not own; remove that role with `quorate role remove`"
        );
        return Err(Refused::new(Code::FailedPrecondition, message));
    }
    Ok(changes)
}
