//! `quorate token`.

use quorate::api::access::{NewToken, Token};
use spelling::printable;

use super::{change, listed, submit, timestamp};
use crate::{
    args::{CreateToken, TokenCommand},
    client::Call,
    failure::Failure,
    output::{say, table, tell},
};

/// Runs `quorate token`.
///
/// # Errors
/// If the cluster does not answer, or rejects the request.
pub async fn run(command: TokenCommand, json: bool) -> Result<(), Failure> {
    match command {
        TokenCommand::Create(CreateToken { ttl_s, roles, label, of }) => {
            let client = of.connection().client()?;
            let new = NewToken {
                user: of.user,
                label: label.unwrap_or_default(),
                ttl_ms: ttl_s.map(|seconds| seconds * 1_000),
                roles: (!roles.is_empty()).then_some(roles),
            };
            let created = submit(client.create_token(&new)).await?;
            if json {
                say!("{}", created.json());
            } else {
                say!("{}", created.secret.0);
                let (user, token) = (printable(&created.token.user), description(&created.token));
                tell!("created a token of user {user}, which cannot be shown again: {token}");
            }
        }
        TokenCommand::List(of) => match of.connection().client()?.tokens(of.user.as_deref()).send().await? {
            answer if json => say!("{}", answer.json()),
            answer => {
                let header = ["ID", "USER", "ROLES", "CREATED", "EXPIRES", "LABEL"];
                say!("{}", table(header, answer.tokens.iter().map(row)));
            }
        },
        TokenCommand::Revoke { id, connection } => {
            let id: u64 = id.parse().map_err(|_| {
                Failure::usage("the ID of a token is a whole number")
                    .next("`quorate token list` shows the IDs")
            })?;
            change(connection.client()?.revoke_token(id), &format!("revoked token {id}"), json).await?;
        }
    }
    Ok(())
}

/// A token's ID and expiry.
pub(super) fn description(token: &Token) -> String {
    format!("ID {}, expires {}", token.id, expiry(token))
}

fn expiry(token: &Token) -> String {
    token.expires_ms.map_or_else(|| "never".to_owned(), timestamp)
}

fn row(token: &Token) -> [String; 6] {
    [
        token.id.to_string(),
        printable(&token.user).into_owned(),
        token.roles.as_deref().map_or_else(|| "all".to_owned(), listed),
        timestamp(token.created_ms),
        expiry(token),
        printable(&token.label).into_owned(),
    ]
}
