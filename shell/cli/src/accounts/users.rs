//! `quorate user` and `quorate whoami`.

use quorate::api::access::{NewUser, SecretText, User, UserLimits, UserUpdate};
use spelling::printable;

use super::{change, grants, listed, print_field, tokens};
use crate::{
    args::{Connection, Named, SetUser, UserCommand, UserFields, UserRoles},
    client::Call,
    failure::{Failure, note},
    input,
    output::{say, table},
    provisional::words::counted,
};

/// Runs `quorate user`.
///
/// # Errors
/// If a password cannot be read, or the cluster does not answer or rejects the request.
pub async fn run(command: UserCommand, json: bool) -> Result<(), Failure> {
    let (call, summary) = match command {
        UserCommand::Add(fields) => return add(fields, json).await,
        UserCommand::Set(args) => {
            let (client, name) = (args.fields.connection.client()?, args.fields.name.clone());
            (client.update_user(&name, &update_of(args)?), format!("changed user {}", printable(&name)))
        }
        UserCommand::Grant(UserRoles { name, roles, connection }) => {
            let summary = format!("gave {} to user {}", listed(&roles), printable(&name));
            let update = UserUpdate { add_roles: roles, ..UserUpdate::default() };
            (connection.client()?.update_user(&name, &update), summary)
        }
        UserCommand::Revoke(UserRoles { name, roles, connection }) => {
            let summary = format!("took {} from user {}", listed(&roles), printable(&name));
            let update = UserUpdate { remove_roles: roles, ..UserUpdate::default() };
            (connection.client()?.update_user(&name, &update), summary)
        }
        UserCommand::Remove(Named { name, connection }) => {
            (connection.client()?.remove_user(&name), format!("removed user {}", printable(&name)))
        }
        UserCommand::List(connection) => {
            match connection.client()?.users().send().await? {
                answer if json => say!("{}", answer.json()),
                answer => {
                    say!("{}", table(["USER", "ROLES", "CREDENTIALS", "OWNER"], answer.users.iter().map(row)))
                }
            }
            return Ok(());
        }
        UserCommand::Show(Named { name, connection }) => {
            match connection.client()?.user(&name).send().await? {
                answer if json => say!("{}", answer.json()),
                answer => print(&answer),
            }
            return Ok(());
        }
    };
    change(call, &summary, json).await
}

/// Runs `quorate whoami`.
///
/// # Errors
/// If the cluster does not answer, or rejects the credential.
pub async fn whoami(connection: &Connection, json: bool) -> Result<(), Failure> {
    let identity = connection.client()?.whoami().send().await?;
    if json {
        say!("{}", identity.json());
        return Ok(());
    }
    print_field("user", [identity.user.clone().unwrap_or_else(|| "none: not logged in".to_owned())]);
    print_field("roles", [listed(&identity.roles)]);
    match (identity.root, identity.enforced) {
        (true, true) => print_field("grants", ["everything".to_owned()]),
        (true, false) => print_field("grants", ["everything; access control is not enforced".to_owned()]),
        (false, _) => print_field("grants", identity.grants.iter().map(grants::arguments)),
    }
    Ok(())
}

async fn add(fields: UserFields, json: bool) -> Result<(), Failure> {
    let (password, limits) = (password_of(&fields)?, limits_of(&fields));
    let UserFields { name, roles, scram, certificates, owner, connection, .. } = fields;
    let user = NewUser { name, owner, roles, password, scram, certificates, limits };
    change(connection.client()?.add_user(&user), &format!("added user {}", printable(&user.name)), json)
        .await?;
    if !json && user.password.is_none() && user.certificates.is_empty() {
        note("the user has no credential yet", Some("`quorate token create --user NAME` creates a token"));
    }
    Ok(())
}

fn update_of(args: SetUser) -> Result<UserUpdate, Failure> {
    let SetUser { no_password, remove_certificate, no_owner, disable, enable, fields } = args;
    let (password, limits) = (password_of(&fields)?, limits_of(&fields));
    let update = UserUpdate {
        password: (no_password || password.is_some()).then_some(password),
        scram: fields.scram,
        add_roles: fields.roles,
        remove_roles: Vec::new(),
        add_certificates: fields.certificates,
        remove_certificates: remove_certificate,
        disabled: (disable || enable).then_some(disable),
        limits,
        owner: (no_owner || fields.owner.is_some()).then_some(fields.owner),
    };
    if update == UserUpdate::default() {
        return Err(Failure::usage("no change is named").next("see `quorate user set --help`"));
    }
    Ok(update)
}

fn password_of(fields: &UserFields) -> Result<Option<SecretText>, Failure> {
    let Some(path) = fields.password_file.as_deref() else { return Ok(None) };
    // The path is left out, since a mistaken argument may be the password itself.
    let password = input::password((path.as_os_str() != "-").then_some(path)).map_err(|error| {
        Failure::usage(format!("cannot read the password: {error}; nothing was changed"))
            .next("give --password-file a file whose first line is the password, or - and a pipe")
    })?;
    Ok(Some(SecretText(password)))
}

fn limits_of(fields: &UserFields) -> Option<UserLimits> {
    let UserFields { requests_per_s, bytes_per_s, connections, .. } = *fields;
    let limits = UserLimits { requests_per_s, bytes_per_s, connections };
    (limits != UserLimits::default()).then_some(limits)
}

/// The user's kinds of credentials in one line.
fn credentials(user: &User) -> String {
    let count = |count: usize, noun: &str| (count > 0).then(|| counted(count as u64, noun));
    let password = match &user.password_only_at {
        Some(api) => format!("password at {api}"),
        None => "password".to_owned(),
    };
    let kinds = [
        user.password.then_some(password),
        user.scram.then(|| "SCRAM".to_owned()),
        count(user.certificates.len(), "certificate"),
        count(user.tokens.len(), "token"),
    ];
    let kinds = listed(&kinds.into_iter().flatten().collect::<Vec<_>>());
    if user.disabled { format!("{kinds} (disabled)") } else { kinds }
}

fn row(user: &User) -> [String; 4] {
    [
        printable(&user.name).into_owned(),
        listed(&user.roles),
        credentials(user),
        listed(user.owner.as_slice()),
    ]
}

fn print(user: &User) {
    let UserLimits { requests_per_s, bytes_per_s, connections } = user.limits;
    let limits = [
        requests_per_s.map(|limit| format!("{limit} requests per second")),
        bytes_per_s.map(|limit| format!("{limit} bytes per second")),
        connections.map(|limit| counted(limit.into(), "connection")),
    ];
    print_field("user", [user.name.clone()]);
    print_field("roles", [listed(&user.roles)]);
    print_field("credentials", [credentials(user)]);
    print_field(
        "certificates",
        user.certificates.iter().map(|named| format!("{}={}", named.api, named.name)),
    );
    print_field("tokens", user.tokens.iter().map(tokens::description));
    print_field("limits", limits.into_iter().flatten());
    print_field("owner", user.owner.clone());
}
