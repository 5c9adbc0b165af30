//! The login of a person by the device authorization grant (RFC 8628), which needs no browser on the same machine.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::{
    digest::{SHA256, digest},
    rand::{SystemRandom, generate},
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::{LoginClient, Renewal, grants::field};

/// The default pause between two polls, and its growth after `slow_down`, in seconds.
const INTERVAL_S: u64 = 5;
/// Longest pause to which failed polls grow, in seconds.
const BACKOFF_S_MAX: u64 = 30;
/// Longest wait for the person, in seconds.
const WAIT_S_MAX: u64 = 3_600;

/// A login that has not begun.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// No usable response has come from the issuer.
    #[error("{0}")]
    Unreachable(String),
    /// The issuer gives this client no code.
    #[error("{0}")]
    Refused(String),
}

/// A login that waits for the person's approval.
pub struct DeviceLogin {
    /// The page that the person opens.
    pub link: String,
    /// The page at which the person types the code, if `link` is another page that has the code already.
    pub plain_link: Option<String>,
    /// The code that the person enters or compares there.
    pub user_code: String,
    client: LoginClient,
    token_endpoint: String,
    device_code: String,
    scope: String,
    /// The secret of PKCE (RFC 7636). Keycloak can demand it, and an issuer ignores parameters that it does not know.
    verifier: String,
    interval_s: u64,
    deadline: Instant,
}

impl DeviceLogin {
    /// Requests a code from the client's issuer.
    ///
    /// # Errors
    /// If the issuer is unreachable, or does not offer this grant to the client.
    pub async fn begin(mut client: LoginClient, scopes: &[String]) -> Result<DeviceLogin, DeviceError> {
        let field = |response: &Value, name: &str| field(response, name).map_err(DeviceError::Refused);
        let document = client.discover().await.map_err(DeviceError::Unreachable)?;
        // Every issuer must accept HTTP Basic (RFC 6749, section 2.3.1), but some register a client only for the form.
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        client.uses_basic =
            !methods.is_some_and(|methods| methods.iter().any(|it| it == "client_secret_post"));
        let further = scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let scope = Vec::from_iter(["openid"].into_iter().chain(further)).join(" ");
        let random = generate::<[u8; 32]>(&SystemRandom::new())
            .map_err(|_| DeviceError::Refused("the system has no random numbers".to_owned()))?;
        let verifier = BASE64_URL_SAFE_NO_PAD.encode(random.expose());
        let challenge = BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()));
        let form =
            [("scope", scope.as_str()), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
        let codes = client
            .post(&field(&document, "device_authorization_endpoint")?, &form)
            .await
            .map_err(DeviceError::Unreachable)?;
        // Google has the spelling of the RFC's drafts.
        let plain_link = field(&codes, "verification_url").or_else(|_| field(&codes, "verification_uri"));
        let complete_link = field(&codes, "verification_uri_complete").ok();
        // The first version of Entra's endpoints has numbers as text.
        let number = |name: &str| codes[name].as_u64().or_else(|| codes[name].as_str()?.parse().ok());
        let seconds = |name, default| number(name).unwrap_or(default).clamp(1, WAIT_S_MAX);
        Ok(DeviceLogin {
            device_code: field(&codes, "device_code")?,
            user_code: field(&codes, "user_code")?,
            plain_link: plain_link.as_ref().ok().filter(|_| complete_link.is_some()).cloned(),
            link: complete_link.map_or(plain_link, Ok)?,
            client,
            token_endpoint: field(&document, "token_endpoint")?,
            scope,
            verifier,
            interval_s: seconds("interval", INTERVAL_S),
            deadline: Instant::now() + Duration::from_secs(seconds("expires_in", WAIT_S_MAX)),
        })
    }

    /// Waits for the approval, also through outages. Returns the ID token, since the access token may be opaque, and
    /// its renewal if the issuer allows one.
    ///
    /// # Errors
    /// If the person declines, the code expires, or the issuer refuses.
    pub async fn finish(self) -> Result<(String, Option<Renewal>), String> {
        let DeviceLogin {
            client,
            token_endpoint,
            device_code,
            scope,
            verifier,
            mut interval_s,
            deadline,
            ..
        } = self;
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", &device_code),
            ("code_verifier", &verifier),
        ];
        let (mut pause_s, mut ending) = (interval_s, String::new());
        while Instant::now() < deadline {
            sleep(Duration::from_secs(pause_s)).await;
            let response = match client.post(&token_endpoint, &form).await {
                Ok(response) => response,
                Err(failure) => {
                    pause_s = (2 * pause_s).min(BACKOFF_S_MAX).max(interval_s);
                    ending = format!(", and the last request failed: {failure}");
                    continue;
                }
            };
            match response["error"].as_str() {
                Some("authorization_pending" | "temporarily_unavailable") => {}
                Some("slow_down") => interval_s += INTERVAL_S,
                _ => {
                    let renewal = field(&response, "refresh_token").map(|refresh_token| Renewal {
                        client,
                        token_endpoint,
                        refresh_token,
                        scope,
                    });
                    return Ok((field(&response, "id_token")?, renewal.ok()));
                }
            }
            (pause_s, ending) = (interval_s, String::new());
        }
        Err(format!("the code has expired{ending}"))
    }
}
