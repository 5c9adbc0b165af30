//! `quorate role`.

use quorate::api::access::{EVERY_KEYSPACE, Grant, Role, RoleUpdate};
use spelling::printable;

use super::{change, grants, issuers, listed, print_field};
use crate::{
    args::{Named, RoleCommand, RoleGrant, SetRole},
    client::Call,
    failure::Failure,
    output::{say, table},
};

/// Runs `quorate role`.
///
/// # Errors
/// If a grant is invalid, or the cluster does not answer or rejects the request.
pub async fn run(command: RoleCommand, json: bool) -> Result<(), Failure> {
    let (call, summary) = match command {
        RoleCommand::Grant { grant: args, before_creation } => {
            let update = RoleUpdate { grant: grants_of(&args)?, before_creation, ..RoleUpdate::default() };
            let summary = summary_of(&args.role, "has", &update.grant);
            (args.connection.client()?.update_role(&args.role, &update), summary)
        }
        RoleCommand::Revoke(args) => {
            let update = RoleUpdate { revoke: grants_of(&args)?, ..RoleUpdate::default() };
            let summary = summary_of(&args.role, "lost the grant of", &update.revoke);
            (args.connection.client()?.update_role(&args.role, &update), summary)
        }
        RoleCommand::Bind(args) => return issuers::bind(args, json).await,
        RoleCommand::Unbind(args) => return issuers::unbind(args, json).await,
        RoleCommand::Set(SetRole { audit, owner, role: Named { name, connection } }) => {
            let update = RoleUpdate { audit, owner, ..RoleUpdate::default() };
            (connection.client()?.update_role(&name, &update), format!("changed role {}", printable(&name)))
        }
        RoleCommand::Remove(Named { name, connection }) => {
            (connection.client()?.remove_role(&name), format!("removed role {}", printable(&name)))
        }
        RoleCommand::List(connection) => {
            match connection.client()?.roles().send().await? {
                answer if json => say!("{}", answer.json()),
                answer => say!("{}", table(["ROLE", "USERS", "GRANTS"], answer.roles.iter().map(row))),
            }
            return Ok(());
        }
        RoleCommand::Show(Named { name, connection }) => {
            match connection.client()?.role(&name).send().await? {
                answer if json => say!("{}", answer.json()),
                answer => print(&answer),
            }
            return Ok(());
        }
    };
    change(call, &summary, json).await
}

/// The grants that the flags name.
pub(super) fn grants_of(args: &RoleGrant) -> Result<Vec<Grant>, Failure> {
    let keyspace = if args.all_keyspaces { Some(EVERY_KEYSPACE) } else { args.connection.named_keyspace() };
    grants::of_flags(&args.actions, keyspace, &args.names)
}

fn summary_of(role: &str, verb: &str, changed: &[Grant]) -> String {
    let line = |grant| format!("role {} {verb} {}", printable(role), grants::sentence(grant));
    changed.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn grant_lines(role: &Role) -> Vec<String> {
    match role.name == access::ROOT {
        true => vec!["everything".to_owned()],
        false => role.grants.iter().map(grants::arguments).collect(),
    }
}

fn row(role: &Role) -> [String; 3] {
    [printable(&role.name).into_owned(), listed(&role.users), grant_lines(role).join("\n")]
}

fn print(role: &Role) {
    print_field("role", [role.name.clone()]);
    print_field("grants", grant_lines(role));
    print_field("users", [listed(&role.users)]);
    print_field("owner", role.owner.clone());
    print_field("audit", [role.audit.clone()]);
}
