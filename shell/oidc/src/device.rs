//! The login of a person by the device authorization grant (RFC 8628), which needs no browser on the same machine.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::web::WebClient;

/// The default pause between two polls, and its growth after `slow_down`, in seconds.
const INTERVAL_S: u64 = 5;
/// Longest wait for the person, in seconds.
const WAIT_S_MAX: u64 = 3_600;

/// A login that waits for the person's approval.
pub struct DeviceLogin {
    /// The page that the person opens.
    pub link: String,
    /// The code that the person enters or compares there.
    pub user_code: String,
    client: WebClient,
    client_id: String,
    token_endpoint: String,
    device_code: String,
    interval_s: u64,
    deadline: Instant,
}

impl DeviceLogin {
    /// Requests a code from the issuer at this URL. `authority` replaces the system's authorities.
    ///
    /// # Errors
    /// If the issuer is unreachable, or does not offer this grant to the client.
    pub async fn begin(
        url: &str,
        client_id: &str,
        scopes: &[String],
        authority: Option<&str>,
    ) -> Result<DeviceLogin, String> {
        let client = WebClient::new(url, authority).await?;
        let document = client.discover(url).await?;
        let further = scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let scope = Vec::from_iter(["openid"].into_iter().chain(further)).join(" ");
        let endpoint = field(&document, "device_authorization_endpoint")?;
        let codes = client.post(&endpoint, &[("client_id", client_id), ("scope", &scope)]).await?;
        let seconds = |name: &str, default| codes[name].as_u64().unwrap_or(default).clamp(1, WAIT_S_MAX);
        Ok(DeviceLogin {
            device_code: field(&codes, "device_code")?,
            user_code: field(&codes, "user_code")?,
            link: field(&codes, "verification_uri_complete")
                .or_else(|_| field(&codes, "verification_uri"))?,
            client,
            client_id: client_id.to_owned(),
            token_endpoint: field(&document, "token_endpoint")?,
            interval_s: seconds("interval", INTERVAL_S),
            deadline: Instant::now() + Duration::from_secs(seconds("expires_in", WAIT_S_MAX)),
        })
    }

    /// Waits for the approval, and returns the ID token. The access token may be opaque.
    ///
    /// # Errors
    /// If the person declines, the code expires, or the issuer fails.
    pub async fn finish(mut self) -> Result<String, String> {
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", &self.device_code),
            ("client_id", &self.client_id),
        ];
        while Instant::now() < self.deadline {
            sleep(Duration::from_secs(self.interval_s)).await;
            let response = self.client.post(&self.token_endpoint, &form).await?;
            match response["error"].as_str() {
                Some("authorization_pending") => {}
                Some("slow_down") => self.interval_s += INTERVAL_S,
                _ => return field(&response, "id_token"),
            }
        }
        Err("the code has expired".to_owned())
    }
}

/// A field of a response, or the issuer's error.
fn field(response: &Value, name: &str) -> Result<String, String> {
    response[name].as_str().map(str::to_owned).ok_or_else(|| match response["error"].as_str() {
        Some(error) => {
            let detail = response["error_description"].as_str().unwrap_or("no description");
            spelling::printable(&format!("the issuer answers {error:.80} ({detail:.300})")).into_owned()
        }
        None => format!("the issuer's response lacks `{name}`"),
    })
}
