//! Connections to servers with etcd's API, Quorate's or etcd's own: in plain text, or with TLS and a client
//! certificate.

use std::{
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use cli_support::{
    client::tls::{Tls, open},
    failure::{Exit, Failure},
};
use etcd::pb::etcdserverpb::{AuthenticateRequest, StatusRequest};
use etcd_rpc::etcdserverpb::{
    auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
    maintenance_client::MaintenanceClient, watch_client::WatchClient,
};
use tokio::time::{sleep, timeout};
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

/// Time limit for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval of HTTP/2 pings on a silent connection.
const PING_EVERY: Duration = Duration::from_secs(10);
/// Interval at which a user authenticates again. By default tokens last 5 minutes, and not every use prolongs them.
const LOGIN_EVERY: Duration = Duration::from_secs(60);
/// Largest response: a page of keys as large as an etcd server may be configured to accept.
const ANSWER_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The channel with authentication.
pub type Service = InterceptedService<Channel, Token>;

/// A connection to a server with etcd's API. Clones share it.
#[derive(Clone, Debug)]
pub struct Etcd {
    channel: Channel,
    token: Token,
}

/// User and TLS files, in PEM, of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Access<'a> {
    /// `NAME:PASSWORD`.
    pub user: Option<&'a str>,
    /// Certificate of the authority of the server's certificate. Without it the connection does not use TLS.
    pub authority: Option<&'a Path>,
    /// Client certificate and key.
    pub identity: Option<(&'a Path, &'a Path)>,
}

/// Adds the user's token to every call. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Token(Arc<Mutex<Option<AsciiMetadataValue>>>);

impl Token {
    fn set(&self, token: AsciiMetadataValue) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(token);
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

impl Etcd {
    /// Connects to the first endpoint that responds. `what` describes the endpoints in messages.
    ///
    /// # Errors
    /// If an endpoint is malformed, none responds, a file is invalid, or the user is rejected.
    pub async fn connect(endpoints: &[String], access: Access<'_>, what: &str) -> Result<Etcd, Failure> {
        let tls = access.authority.map(|authority| Tls::new(authority, access.identity)).transpose()?;
        let mut last = None;
        for (place, endpoint) in endpoints.iter().enumerate() {
            let connecting = parse(endpoint, tls.is_some())?
                .connect_timeout(CONNECT_TIMEOUT)
                .http2_keep_alive_interval(PING_EVERY)
                .keep_alive_while_idle(true);
            match open(connecting, tls.clone()).await {
                Ok(channel) if place + 1 < endpoints.len() && hangs(&channel).await => {}
                Ok(channel) => {
                    let token = log_in(&channel, access.user, what).await?;
                    return Ok(Etcd { channel, token });
                }
                Err(error) => last = Some(format!("{endpoint}: {}", innermost(&error))),
            }
        }
        let reason = last.unwrap_or_else(|| "no endpoint was named".to_owned());
        Err(Failure::new(Exit::Unavailable, format!("{what} does not answer: {reason}"))
            .next("check that it runs and that these are the addresses for its clients"))
    }

    /// Client of the service `KV`.
    pub fn kv(&self) -> KvClient<Service> {
        KvClient::with_interceptor(self.channel.clone(), self.token.clone())
            .max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Client of the service `Lease`.
    pub fn lease(&self) -> LeaseClient<Service> {
        LeaseClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    /// Client of the service `Watch`.
    pub fn watch(&self) -> WatchClient<Service> {
        WatchClient::with_interceptor(self.channel.clone(), self.token.clone())
            .max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Client of the service `Maintenance`.
    pub fn maintenance(&self) -> MaintenanceClient<Service> {
        MaintenanceClient::with_interceptor(self.channel.clone(), self.token.clone())
    }
}

/// Whether a server accepted the connection, but does not respond. A rejection is a response.
async fn hangs(channel: &Channel) -> bool {
    timeout(CONNECT_TIMEOUT, MaintenanceClient::new(channel.clone()).status(StatusRequest {})).await.is_err()
}

fn parse(endpoint: &str, tls: bool) -> Result<Endpoint, Failure> {
    let text = endpoint.trim();
    let refused =
        |why: &str, next: &str| Failure::usage(format!("{text:?} is not an endpoint: {why}")).next(next);
    match text.split_once("://") {
        Some(("https", _)) if !tls => {
            let next = "name that authority's certificate: --from-etcd-cacert FILE for the etcd, --etcd-cacert FILE for the cluster";
            return Err(refused("TLS needs the authority that signed its certificate", next));
        }
        Some(("http", _)) if tls => {
            return Err(refused("it starts with http://, but an authority for TLS is given", "omit http://"));
        }
        _ => {}
    }
    let scheme = if tls { "https" } else { "http" };
    let url = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
    Endpoint::from_shared(url).map_err(|error| refused(&error.to_string(), "for example: 127.0.0.1:2379"))
}

/// Authenticates now, and then regularly as long as the process lives.
async fn log_in(channel: &Channel, user: Option<&str>, what: &str) -> Result<Token, Failure> {
    let kept = Token::default();
    let Some(user) = user else { return Ok(kept) };
    let (name, password) =
        user.split_once(':').ok_or_else(|| Failure::usage("the user must have the form NAME:PASSWORD"))?;
    let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    let mut auth = AuthClient::new(channel.clone());
    let first = auth.authenticate(request.clone()).await.map_err(|refused| failed(what, &refused))?;
    let first = AsciiMetadataValue::try_from(first.into_inner().token);
    kept.set(first.map_err(|_| Failure::error(format!("{what} returned a token that is not text")))?);
    let renewed = kept.clone();
    tokio::spawn(async move {
        loop {
            sleep(LOGIN_EVERY).await;
            // The previous token is valid for a while. Calls report an error when it is not.
            if let Ok(answer) = auth.authenticate(request.clone()).await
                && let Ok(token) = AsciiMetadataValue::try_from(answer.into_inner().token)
            {
                renewed.set(token);
            }
        }
    });
    Ok(kept)
}

/// Converts an error of the server, which `what` describes.
pub fn failed(what: &str, status: &Status) -> Failure {
    let exit = match status.code() {
        Code::Unavailable | Code::DeadlineExceeded => Exit::Unavailable,
        Code::NotFound => Exit::NotFound,
        _ => Exit::Error,
    };
    let message = if status.message().is_empty() { status.code().description() } else { status.message() };
    Failure::new(exit, format!("{what}: {message}"))
}

fn innermost(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_says_nothing_else_than_the_files() {
        let of = |text: &str, tls| parse(text, tls).map(|endpoint| endpoint.uri().to_string()).ok();
        assert_eq!(of(" a:1 ", false).as_deref(), Some("http://a:1/"));
        assert_eq!(of("http://a:1", false).as_deref(), Some("http://a:1/"));
        assert_eq!(of("https://a:1", false), None);
        for text in ["a:1", "https://a:1"] {
            assert_eq!(of(text, true).as_deref(), Some("https://a:1/"));
        }
        assert_eq!(of("http://a:1", true), None);
    }
}
