//! The command line as a client of an issuer, and the renewal of its tokens (RFC 6749, section 6).

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::web::{WebClient, discovery_url};

/// The errors that end a login. Outages have no standard errors, so any other error may pass. Dex answers an expired
/// refresh token with `invalid_request`, and Entra demands a second factor with `interaction_required`.
const ENDINGS: [&str; 6] = [
    "invalid_grant",
    "invalid_client",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_request",
    "interaction_required",
];

/// The client of `quorate login` at an issuer.
#[derive(Clone, Serialize, Deserialize)]
pub struct LoginClient {
    /// The issuer's URL.
    pub url: String,
    /// The client's ID.
    pub id: String,
    /// Google gives a secret even to the clients on people's machines.
    pub secret: Option<String>,
    /// The authorities in PEM that replace those of the system.
    pub authority: Option<String>,
    /// Whether the secret goes into the header `Authorization`, and not into the form. A login takes this from its
    /// issuer's discovery document.
    #[serde(default)]
    pub uses_basic: bool,
}

impl LoginClient {
    /// Posts a form in the client's name.
    pub(crate) async fn post(&self, url: &str, form: &[(&str, &str)]) -> Result<Value, String> {
        let secret = self.secret.as_deref();
        let own =
            [("client_id", Some(self.id.as_str())), ("client_secret", secret.filter(|_| !self.uses_basic))];
        let own = own.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let form = Vec::from_iter(own.chain(form.iter().copied()));
        let login = secret.filter(|_| self.uses_basic).map(|secret| (self.id.as_str(), secret));
        self.web().await?.post(url, &form, login).await
    }

    /// The discovery document of the client's issuer.
    pub(crate) async fn discover(&self) -> Result<Value, String> {
        self.web().await?.discover(&discovery_url(&self.url), &self.url).await
    }

    async fn web(&self) -> Result<WebClient, String> {
        WebClient::new(&self.url, self.authority.as_deref()).await
    }
}

/// The secret that gets further tokens of a login.
#[derive(Serialize, Deserialize)]
pub struct Renewal {
    pub(crate) client: LoginClient,
    pub(crate) token_endpoint: String,
    pub(crate) refresh_token: String,
    /// The scopes that the login has requested, with spaces between them.
    pub(crate) scope: String,
}

/// A renewal without a new token.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Temporary(String),
    /// The person must log in again.
    #[error("{0}")]
    Ended(String),
}

impl Renewal {
    /// The issuer's URL.
    pub fn issuer(&self) -> &str {
        &self.client.url
    }

    /// Returns a new ID token. Many issuers accept each refresh token once, so the renewal must be saved afterwards.
    ///
    /// # Errors
    /// If the issuer fails, has ended the login, or gives no ID token.
    pub async fn renew(&mut self) -> Result<String, RenewalError> {
        // Okta renews the ID token only for a request with scopes. Other issuers refuse a scope that they have not
        // granted, so the first request has none.
        let mut response = self.refresh(false).await?;
        if response.get("error").is_none() && response.get("id_token").is_none() {
            response = self.refresh(true).await?;
        }
        let has_ended = response["error"].as_str().is_some_and(|error| ENDINGS.contains(&error));
        field(&response, "id_token").map_err(if has_ended {
            RenewalError::Ended
        } else {
            RenewalError::Temporary
        })
    }

    /// Ends the login at its issuer (RFC 7009). Returns false if the issuer offers no revocation.
    ///
    /// # Errors
    /// If the issuer is unreachable, or refuses.
    pub async fn revoke(&self) -> Result<bool, String> {
        let document = self.client.discover().await?;
        let Some(url) = document["revocation_endpoint"].as_str() else { return Ok(false) };
        let form = [("token", self.refresh_token.as_str()), ("token_type_hint", "refresh_token")];
        let response = self.client.post(url, &form).await?;
        match response.get("error") {
            // Google answers so for a token that has already ended.
            Some(error) if error != "invalid_token" => field(&response, "revoked").map(|_| false),
            _ => Ok(true),
        }
    }

    /// Sends the refresh token, and keeps its successor.
    async fn refresh(&mut self, names_scopes: bool) -> Result<Value, RenewalError> {
        let mut form = vec![("grant_type", "refresh_token"), ("refresh_token", &self.refresh_token)];
        form.extend(names_scopes.then_some(("scope", self.scope.as_str())));
        let response =
            self.client.post(&self.token_endpoint, &form).await.map_err(RenewalError::Temporary)?;
        if let Some(next) = response["refresh_token"].as_str() {
            next.clone_into(&mut self.refresh_token);
        }
        Ok(response)
    }
}

/// A field of a response, or the issuer's error.
pub(crate) fn field(response: &Value, name: &str) -> Result<String, String> {
    response[name].as_str().map(str::to_owned).ok_or_else(|| match response["error"].as_str() {
        Some(error) => {
            let detail = response["error_description"].as_str().unwrap_or("no description");
            spelling::printable(&format!("the issuer answers {error:.80} ({detail:.300})")).into_owned()
        }
        None => format!("the issuer's response lacks `{name}`"),
    })
}
