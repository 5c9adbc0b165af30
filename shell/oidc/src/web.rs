//! Requests to an issuer. They follow no redirect, and their errors quote only a discovery document's `issuer`.

use std::{error::Error, iter, net::IpAddr, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use egress::Egress;
use http::{Request, StatusCode, Uri, header, request::Builder};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_tls::Trust;
use serde_json::Value;
use tokio::{task::spawn_blocking, time::timeout};

/// Largest response of an issuer.
const ISSUER_RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// Time limit of each request.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// The characters that a form encodes. Some issuers decode nothing in HTTP Basic, so the usual ones stay as they are.
const FORM_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The place of a discovery document below its issuer's URL.
pub(crate) const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The usual URL of an issuer's discovery document.
pub(crate) fn discovery_url(issuer: &str) -> String {
    format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'))
}

/// Whether no other machine can read a request to this URL: it has TLS, or goes to loopback.
pub fn is_confidential(url: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    url.scheme_str() == Some("https") || (url.scheme_str() == Some("http") && is_local)
}

pub(crate) struct WebClient(Client<HttpsConnector<Egress>, Full<Bytes>>);

impl WebClient {
    /// A client for the issuer at this URL, which trusts these authorities in PEM, or else those of the system.
    pub(crate) async fn new(url: &str, authority: Option<&str>) -> Result<WebClient, String> {
        let trust = match authority {
            Some(pem) => quorate_tls::certificates(pem.as_bytes())
                .and_then(Trust::new)
                .map_err(|error| format!("the authority cannot be used: {error}"))?,
            None => spawn_blocking(|| Trust::of_bundle(rustls_native_certs::load_native_certs().certs))
                .await
                .map_err(|error| error.to_string())?,
        };
        let builder = HttpsConnectorBuilder::new().with_tls_config(trust.client(None));
        // An issuer with TLS must not send a node to the plain ports of its own machine.
        let builder = if url.starts_with("http://") { builder.https_or_http() } else { builder.https_only() };
        let connector = builder.enable_http1().wrap_connector(Egress::from_environment());
        Ok(WebClient(Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector)))
    }

    /// The discovery document at this URL, which must describe this issuer.
    pub(crate) async fn discover(&self, url: &str, issuer: &str) -> Result<Value, String> {
        let body = self.get(url, None).await.map_err(|error| format!("{url}: {error}"))?;
        let document: Value = serde_json::from_slice(&body).unwrap_or_default();
        match document["issuer"].as_str() {
            Some(named) if named == issuer => Ok(document),
            Some(named) => {
                // Any other text could be a secret of a service that only the nodes reach.
                let is_url = named.starts_with("https://") || named.starts_with("http://");
                let named = if is_url { spelling::printable(named) } else { "no URL".into() };
                Err(format!(
                    "{url} has another `issuer` ({named:.300}); the issuer's URL ({issuer}) must equal it, including a \
                     final slash"
                ))
            }
            None => Err(format!("{url} is no discovery document of OpenID Connect")),
        }
    }

    pub(crate) async fn get(&self, url: &str, token: Option<&str>) -> Result<Bytes, String> {
        let mut request = Request::builder();
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        match self.send(url, request, String::new()).await? {
            (StatusCode::OK, body) => Ok(body),
            (status, _) if status.is_redirection() => {
                Err("the response is a redirect, which is not followed".to_owned())
            }
            (status, _) => Err(format!("the response has the status {}", status.as_u16())),
        }
    }

    /// Posts a form, and returns the JSON of the response, also of a refusal. An outage or a limit of rates is an error.
    pub(crate) async fn post(
        &self,
        url: &str,
        form: &[(&str, &str)],
        login: Option<(&str, &str)>,
    ) -> Result<Value, String> {
        let encoded = |text| utf8_percent_encode(text, FORM_ENCODED);
        let form =
            Vec::from_iter(form.iter().map(|(name, value)| format!("{name}={}", encoded(value)))).join("&");
        let mut request = Request::builder()
            .method("POST")
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some((id, secret)) = login {
            let pair = BASE64_STANDARD.encode(format!("{}:{}", encoded(id), encoded(secret)));
            request = request.header(header::AUTHORIZATION, format!("Basic {pair}"));
        }
        let (status, body) = self.send(url, request, form).await?;
        // A revocation has no content.
        if status.is_success() && body.trim_ascii().is_empty() {
            return Ok(Value::Null);
        }
        let response = serde_json::from_slice::<Value>(&body);
        // Auth0 sends `slow_down` with this status too.
        let is_limited = status == StatusCode::TOO_MANY_REQUESTS
            && !response.as_ref().is_ok_and(|response| response["error"] == "slow_down");
        if status.is_server_error() || is_limited {
            return Err(format!("the response has the status {}", status.as_u16()));
        }
        response.map_err(|_| format!("the response has the status {}, and no JSON", status.as_u16()))
    }

    async fn send(&self, url: &str, request: Builder, body: String) -> Result<(StatusCode, Bytes), String> {
        if !is_confidential(url) {
            return Err("the URL must begin with https://, or with http:// and a loopback address".to_owned());
        }
        let request = request
            .uri(url)
            .header(header::ACCEPT, "application/json, application/jwk-set+json")
            .header(header::USER_AGENT, "quorate")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| error.to_string())?;
        let exchange = async {
            let (head, body) = self.0.request(request).await.map_err(|error| reason(&error))?.into_parts();
            let body = Limited::new(body, ISSUER_RESPONSE_BYTES_MAX).collect().await;
            Ok((head.status, body.map_err(|error| reason(&*error))?.to_bytes()))
        };
        timeout(TIME_LIMIT, exchange)
            .await
            .map_err(|_| format!("no response within {} s", TIME_LIMIT.as_secs()))?
    }
}

fn reason(error: &(dyn Error + 'static)) -> String {
    if error.is::<LengthLimitError>() {
        return format!("the response exceeds {ISSUER_RESPONSE_BYTES_MAX} bytes");
    }
    match quorate_tls::cause(error) {
        Some(cause) => format!("TLS failed: {}", quorate_tls::explain(cause)),
        None => iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error).to_string(),
    }
}
