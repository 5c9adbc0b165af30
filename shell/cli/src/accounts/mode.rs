//! `quorate access`: the mode of access control, questions about permissions, and the way back in.

use std::{path::Path, time::Duration};

use quorate::api::access::{self as api, AccessQuestion, AccessSettings, Protection, UnknownClient};
use serde_json::json;
use spelling::printable;

use super::{change, grants, listed, note_unconfirmed, print_field, protection_name, submit, timestamp};
use crate::{
    args::{AccessCommand, CheckAccess, Connection, EnableAccess},
    client::Call,
    failure::{Failure, note},
    output::{readable_seconds, say, table, tell, verbatim, with_fields},
    provisional::words,
};

/// Time within which a node must answer a request in its data directory. It covers an election.
const RECOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `quorate access`.
///
/// # Errors
/// If the cluster does not answer or rejects the request, or a checked permission is missing.
pub async fn run(command: AccessCommand, json: bool) -> Result<(), Failure> {
    match command {
        AccessCommand::Enable(args) => enable(args, json).await,
        AccessCommand::Status(connection) => status(&connection, json).await,
        AccessCommand::Check(args) => check(&args, json).await,
        AccessCommand::Set { stale_s, connection } => {
            let call = connection.client()?.set_access(&AccessSettings { stale_s });
            change(call, &format!("set stale_s to {stale_s}"), json).await
        }
        AccessCommand::Recover { data_dir } => recover(&data_dir, json).await,
    }
}

async fn enable(args: EnableAccess, json: bool) -> Result<(), Failure> {
    let EnableAccess { reject_unknown, merge, dry_run, connection } = args;
    let options = api::EnableAccess { merge, reject_unknown, dry_run };
    let enabled = submit(connection.client()?.enable_access(&options)).await?;
    if json {
        say!("{}", enabled.json());
        return Ok(());
    }
    let verb = if dry_run { "would be" } else { "are" };
    if !enabled.imported.is_empty() {
        say!("these users {verb} imported: {}", listed(&enabled.imported));
    }
    if !enabled.locked_out.is_empty() {
        let header = ["API", "ADDRESS", "CERTIFICATE", "NODE", "LAST SEEN"];
        say!(
            "these clients {verb} locked out:\n{}",
            table(header, enabled.locked_out.iter().map(client_row))
        );
    }
    if !enabled.silent.is_empty() {
        note(&format!("the recent clients of {} are unknown", words::nodes(&enabled.silent)), None);
    }
    if !enabled.enforced {
        let has_obstacles = !enabled.locked_out.is_empty() || !enabled.silent.is_empty();
        let need = if has_obstacles { "needs --reject-unknown" } else { "locks out no recent client" };
        say!("nothing was changed; enabling access control {need}");
        return Ok(());
    }
    say!("access control is enforced at all APIs");
    note_unconfirmed(&enabled.unconfirmed);
    if std::env::var_os("QUORATE_TOKEN_FILE").is_none() {
        note(
            "every command now needs a login",
            Some("export QUORATE_TOKEN_FILE=FILE, or add --token-file FILE"),
        );
    }
    Ok(())
}

fn client_row(client: &UnknownClient) -> [String; 5] {
    let UnknownClient { api, address, certificate, node, last_seen_ms } = client;
    [api.clone(), address.clone(), listed(certificate.as_slice()), node.to_string(), timestamp(*last_seen_ms)]
}

async fn status(connection: &Connection, json: bool) -> Result<(), Failure> {
    let client = connection.client()?;
    let (status, protected) = (client.access().send().await?, client.protections().send().await?);
    if json {
        say!("{}", with_fields(status.json(), [("protections", verbatim(&protected, "protections"))]));
        return Ok(());
    }
    let mode = match status.enforced {
        true => "enforced: the cluster's users are the only way in",
        false => "separate: each API also admits clients by its own scheme, until `quorate access enable`",
    };
    let name = |protection: &Protection| protection_name(&protection.keyspace, protection.stream.as_deref());
    print_field("mode", [mode.to_owned()]);
    print_field("users", [status.users.to_string()]);
    print_field("roles", [status.roles.to_string()]);
    print_field("stale_s", [readable_seconds(status.stale_s)]);
    print_field("protected", protected.protections.iter().map(name));
    print_field("warnings", status.warnings.clone());
    Ok(())
}

/// Prints an answer for each permission, in JSON as one object a line.
async fn check(args: &CheckAccess, json: bool) -> Result<(), Failure> {
    let permissions = grants::of_flags(&args.actions, args.of.connection.named_keyspace(), &args.names)?;
    let (client, mut missing) = (args.of.connection().client()?, None);
    for permission in permissions {
        let question = AccessQuestion { user: args.of.user.clone(), permission };
        let answer = client.check_access(&question).send().await?;
        if json {
            say!("{}", with_fields(answer.json(), [("permission", json!(question.permission))]));
        } else {
            say!("{}: {}", if answer.allowed { "yes" } else { "no" }, printable(&answer.detail));
            for reason in &answer.because {
                say!("  role {}: {}", printable(&reason.role), grants::arguments(&reason.grant));
            }
        }
        if !answer.allowed && missing.is_none() {
            let failure = Failure::error("a permission is missing");
            missing = Some(Failure { next_step: answer.next_step.clone(), ..failure });
        }
    }
    missing.map_or(Ok(()), Err)
}

async fn recover(data_dir: &Path, json: bool) -> Result<(), Failure> {
    let issued = server::request_root_token(data_dir, RECOVER_TIMEOUT).await.map_err(|problem| Failure {
        code: Some(problem.code.name().to_owned()),
        ..Failure::error(problem.message).next(problem.next_step)
    })?;
    if json {
        say!("{}", json!({ "secret": issued.token, "user": issued.user, "expires_ms": issued.expires_ms }));
    } else {
        say!("{}", issued.token);
        tell!("the token logs in the user {} as root until {}", issued.user, timestamp(issued.expires_ms));
        tell!("  next: quorate user set NAME --password-file FILE --token-file TOKEN_FILE");
    }
    Ok(())
}
