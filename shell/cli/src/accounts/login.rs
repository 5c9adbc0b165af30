//! `quorate login` and `quorate logout`.

use std::io;

use cli_support::saved_login;
use oidc::{DeviceError, DeviceLogin, LoginClient};
use quorate::api::access::LoginIssuer;
use serde_json::json;
use spelling::printable;

use super::{
    issuers::{accepted, client_with, print_claims, print_login, read},
    listed, print_field,
    renewals::Renewals,
};
use crate::{
    args::{Connection, LogIn},
    client::Call,
    failure::{Failure, note},
    output::{error_line, print_result, say, with_fields},
};

/// Runs `quorate login`.
///
/// # Errors
/// If the issuer gives no token, the cluster refuses the token, or it cannot be saved.
pub async fn log_in(args: LogIn, json: bool) -> Result<(), Failure> {
    let (connection, authority) = (&args.connection, read("--ca-file", args.ca_file.as_deref())?);
    let secret =
        read("--client-secret-file", args.client_secret_file.as_deref())?.map(|it| it.trim().to_owned());
    saved_login::directory().map_err(unusable)?;
    let (endpoints, offered) =
        (connection.endpoints()?, client_with(connection, None)?.login_issuers().send().await?);
    let issuer = choose(&offered.issuers, args.issuer.as_deref())?;
    let urls: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
    if let Some(plain) = urls.iter().find(|url| !issuer.allow_plaintext && !oidc::is_confidential(url)) {
        return Err(Failure::usage(format!("{plain} would receive the token without TLS"))
            .next("use https:// endpoints"));
    }
    let failed = |reason| Failure::error(format!("the login at {} failed: {reason}", printable(&issuer.url)));
    let client = LoginClient {
        url: issuer.url.clone(),
        id: issuer.client_id.clone(),
        secret,
        authority,
        uses_basic: false,
    };
    let login = DeviceLogin::begin(client, &issuer.scopes).await;
    let login = login.map_err(|error| match error {
        DeviceError::Unreachable(reason) => failed(reason)
            .next("check that this machine reaches the issuer, and retry; a private authority needs --ca-file"),
        DeviceError::Refused(reason) => failed(reason).next(
            "the issuer needs a client with the device authorization grant; its secret needs --client-secret-file",
        ),
    })?;
    // The cluster has named the audience, and could have named that of another service.
    error_line(format_args!(
        "{} will receive a token of {} for the audience {}.\nIf that is this cluster's audience, open {} and confirm the code {}",
        listed(&urls),
        printable(&issuer.url),
        printable(&issuer.client_id),
        printable(&login.link),
        printable(&login.user_code)
    ));
    if let Some(link) = &login.plain_link {
        error_line(format_args!("You can also enter that code at {}", printable(link)));
    }
    let (token, renewal) =
        login.finish().await.map_err(|reason| failed(reason).next("run `quorate login` again"))?;
    let checked = accepted(connection, &token).await;
    if checked.is_err() && !json {
        print_claims(&token);
    }
    let checked = checked?;
    let (mut renewals, is_renewable) = (Renewals::lock(None).await.map_err(unusable)?, renewal.is_some());
    saved_login::save(&endpoints, &token).map_err(unusable)?;
    if let Some(renewal) = renewal {
        renewals.add(token, renewal);
    }
    renewals.save().map_err(unusable)?;
    let file = saved_login::find(&endpoints);
    let name = file.as_ref().map(|file| file.display().to_string());
    if json {
        say!(
            "{}",
            with_fields(checked.json(), [("token_file", json!(name)), ("renewable", json!(is_renewable))])
        );
        return Ok(());
    }
    print_login(&checked);
    print_field("token file", name);
    if !is_renewable {
        note(
            "the issuer gave no refresh token, so the login ends with this token",
            Some("ask an administrator for `quorate issuer add --replace` with --scope offline_access"),
        );
    }
    if connection.login().token_file != file {
        note(
            "another credential is set, and takes precedence",
            Some("unset it, or set QUORATE_TOKEN_FILE to the token file"),
        );
    }
    Ok(())
}

/// Runs `quorate logout`.
///
/// # Errors
/// If a file cannot be removed, or the issuer does not end the login.
pub async fn log_out(connection: &Connection, json: bool) -> Result<(), Failure> {
    // Without a usable directory, there is no renewal either.
    let mut renewals = Renewals::lock(None).await.ok();
    let removed = saved_login::remove(&connection.endpoints()?).map_err(unusable)?;
    let mut revoked = false;
    if let Some(renewals) = &mut renewals {
        // A renewal that the issuer has not revoked stays on disk, so that the command can be repeated.
        for renewal in renewals.ended() {
            revoked |= renewal.revoke().await.map_err(|reason| {
                Failure::error(format!(
                    "the saved token is deleted, but {} has not ended the login: {reason}",
                    renewal.issuer()
                ))
                .next("run `quorate logout` again, or end the session in the issuer's own pages")
            })?;
        }
        renewals.save().map_err(unusable)?;
    }
    let text = if revoked {
        "deleted the saved token, and ended the login at its issuer"
    } else if removed {
        "deleted the saved token"
    } else {
        "no token is saved for these endpoints"
    };
    print_result(json, &json!({"removed": removed, "revoked": revoked}), text.to_owned());
    Ok(())
}

fn choose<'a>(offered: &'a [LoginIssuer], name: Option<&str>) -> Result<&'a LoginIssuer, Failure> {
    match (offered, name) {
        ([], _) => Err(Failure::error("the cluster has no issuer at which a person can log in")
            .next("ask an administrator to run `quorate issuer add` with --client-id")),
        ([only], None) => Ok(only),
        _ => offered.iter().find(|issuer| Some(issuer.name.as_str()) == name).ok_or_else(|| {
            let names = Vec::from_iter(offered.iter().map(|issuer| issuer.name.clone()));
            Failure::usage(format!("a person can log in at these issuers: {}", listed(&names)))
                .next("quorate login NAME")
        }),
    }
}

fn unusable(error: io::Error) -> Failure {
    Failure::error(format!("cannot change the saved tokens: {error}"))
        .next("set XDG_STATE_HOME to a writable directory")
}
