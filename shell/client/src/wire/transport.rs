//! One attempt over HTTP/1.1, with pooled connections.
//!
//! The path is sent byte for byte as it was built. It is not normalized, since `.` and `..` can be parts of keys.

use std::{
    error::Error,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client as HttpClient, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};

use super::{
    AccessError, Endpoint, Tls,
    attempt::{AttemptError, FailedAttempt, RemoteProblem},
    renewed::{FileText, Renewed},
    session_headers::{changes_header, has_long_token, with_headers, with_whole_session},
};
use crate::{Applied, Code, calls::Erased};

/// Time limit for connecting to a node.
const CONNECT_MS_MAX: u64 = 2_000;
/// Largest response in bytes: a page of 2 MiB in base64, with space to spare.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Difference between the client's time limit and the one sent to the node, so that the node's own response arrives
/// in time.
const ANSWER_MARGIN_MS: u64 = 100;

/// Longest time limit that a node accepts.
const NODE_MS_MAX: u64 = 60_000;

pub(crate) const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("quorate-timeout-ms");
/// The header with the cause of an error.
pub(crate) const REASON_HEADER: &str = "quorate-reason";
const USER_AGENT: HeaderValue = HeaderValue::from_static(concat!("quorate/", env!("CARGO_PKG_VERSION")));
/// Time after which idle connections are closed. It must be shorter than the time after which nodes close them,
/// since a request that crosses the closing has an unknown outcome.
const IDLE_MAX: Duration = Duration::from_secs(5);

type Pool = HttpClient<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// One request.
#[derive(Clone, Debug)]
pub struct Request {
    /// HTTP method.
    pub method: Method,
    /// Path and query, percent-encoded.
    pub path: String,
    /// Headers besides the time limit.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Body; empty for none.
    pub body: Bytes,
}

/// A response. Only [`Transport::send_verbatim`] returns unsuccessful responses.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status.
    pub status: StatusCode,
    /// HTTP headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

/// Pooled connections to any number of nodes. It is cheap to clone, and clones share the connections.
#[derive(Clone, Debug)]
pub struct Transport {
    http: Renewed<Pool>,
    /// The settings with which it began. `http` follows their files.
    tls: Arc<Tls>,
    authorization: Option<Renewed<HeaderValue>>,
}

impl Default for Transport {
    fn default() -> Transport {
        Transport::new()
    }
}

impl Transport {
    /// A transport without TLS.
    pub fn new() -> Transport {
        Transport::with_tls(Tls::none())
    }

    /// A transport with TLS for `https://` endpoints.
    pub fn with_tls(tls: Tls) -> Transport {
        let http = Renewed::new(
            pool(tls.config.clone()),
            tls.files.clone(),
            Box::new(|files| Some(pool(Tls::of(files).ok()?.config))),
        );
        Transport { http, tls: Arc::new(tls), authorization: None }
    }

    /// The same certificates and login, with other connections.
    pub(crate) fn apart(&self) -> Transport {
        let http = Transport::with_tls(Tls::clone(&self.tls)).http;
        // This reads the files, which may have been renewed since.
        http.has_changed_since(Instant::now());
        Transport { http, ..self.clone() }
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.trusts()
    }

    /// Sends this token with every request.
    ///
    /// # Errors
    /// If the token has invalid characters.
    pub fn bearing(self, token: &str) -> Result<Transport, AccessError> {
        Ok(Transport { authorization: Some(Renewed::fixed(bearer(token)?)), ..self })
    }

    /// Sends this user's name and password with every request, instead of a token.
    ///
    /// # Errors
    /// If the name is empty or has a colon.
    pub fn logging_in(self, user: &str, password: &str) -> Result<Transport, crate::Error> {
        Ok(Transport { authorization: Some(Renewed::fixed(basic(user, password)?)), ..self })
    }

    /// Like [`Transport::logging_in`], with the first line of a file as the password.
    ///
    /// # Errors
    /// If the file cannot be read, or the name is invalid.
    pub fn logging_in_from_file(self, user: &str, file: &Path) -> Result<Transport, crate::Error> {
        let unreadable =
            |error: AccessError| crate::Error::invalid(error.to_string(), "name a file with the password");
        let user = user.to_owned();
        self.following(FileText::read(file).map_err(unreadable)?, move |password| basic(&user, password))
    }

    /// A transport with the files from a command line or environment: the certificate of the nodes' authority, the
    /// client's certificate and key, and a file whose first line is a token. Without any of them it uses no TLS.
    /// The transport uses renewed files within a second.
    ///
    /// # Errors
    /// If a file cannot be read or used.
    pub fn from_files(
        authority: Option<&Path>,
        shown: Option<(&Path, &Path)>,
        token: Option<&Path>,
    ) -> Result<Transport, AccessError> {
        let transport = match authority {
            Some(authority) => Transport::with_tls(Tls::from_files(authority, shown)?),
            None => Transport::new(),
        };
        let Some(token) = token else { return Ok(transport) };
        transport.following(FileText::read(token)?, |token| bearer(token.trim()))
    }

    /// Logs in with the current first line of a file.
    fn following<E>(
        self,
        file: FileText,
        header: impl Fn(&str) -> Result<HeaderValue, E> + Send + Sync + 'static,
    ) -> Result<Transport, E> {
        let first = header(file.first_line())?;
        let renewed =
            Renewed::new(first, vec![file], Box::new(move |files| header(files[0].first_line()).ok()));
        Ok(Transport { authorization: Some(renewed), ..self })
    }

    pub(crate) fn follows_files(&self) -> bool {
        self.http.has_files() || self.authorization.as_ref().is_some_and(Renewed::has_files)
    }

    /// Whether a node has refused only a login or a certificate that the next request will not have.
    fn is_outdated(&self, failed: &FailedAttempt, sent_at: Instant) -> bool {
        let AttemptError::Problem(problem) = &failed.error else { return false };
        let is_renewed = || {
            self.authorization.as_ref().is_some_and(|login| login.has_changed_since(sent_at))
                || self.http.has_changed_since(sent_at)
        };
        Code::from_name(&problem.code) == Code::Unauthenticated
            && problem.applied == Applied::NotApplied
            && is_renewed()
    }

    /// Begins a request with the common headers.
    fn begin(
        &self,
        endpoint: &Endpoint,
        method: Method,
        path: &str,
    ) -> Result<http::request::Builder, AttemptError> {
        if endpoint.is_https() && !self.has_tls() {
            let reason =
                format!("no authority is configured for {endpoint}; name its authority's certificate");
            return Err(AttemptError::Unsendable { reason });
        }
        let mut request =
            http::Request::builder().method(method).uri(endpoint.uri(path).map_err(unsendable)?);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization.with(HeaderValue::clone));
        }
        Ok(request)
    }

    /// Sends `request` to one node, and waits for at most `wait`. The node gets this time limit too.
    ///
    /// # Errors
    /// The failure of the attempt.
    pub async fn send(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        wait: Duration,
    ) -> Result<Reply, AttemptError> {
        self.attempt(endpoint, request, wait).await.map_err(|failed| failed.error)
    }

    /// Like [`Transport::send`], and keeps the reason of an error.
    pub(crate) async fn attempt(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        mut wait: Duration,
    ) -> Result<Reply, FailedAttempt> {
        loop {
            let (sent_at, in_pieces) = (Instant::now(), has_long_token(&request.headers));
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            let node_ms = (wait_ms - ANSWER_MARGIN_MS.min(wait_ms / 10)).clamp(1, NODE_MS_MAX);
            let mut head =
                self.begin(endpoint, request.method.clone(), &request.path)?.header(TIMEOUT_HEADER, node_ms);
            if request.method != Method::HEAD {
                head = with_headers(head, &[changes_header()], false);
            }
            let reply = self.exchange(with_headers(head, &request.headers, in_pieces), request, wait).await?;
            match successful(with_whole_session(reply, &request.headers)?) {
                Err(failed) if self.is_outdated(&failed, sent_at) => {
                    wait = wait.saturating_sub(sent_at.elapsed())
                }
                result => return result,
            }
        }
    }

    /// Sends `request` to one node without adding a time limit for the node, and waits for at most `wait`. Returns the
    /// response whatever its status is.
    ///
    /// # Errors
    /// If no complete response arrives.
    pub async fn send_verbatim(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        wait: Duration,
    ) -> Result<Reply, AttemptError> {
        let head = self.begin(endpoint, request.method.clone(), &request.path)?;
        self.exchange(with_headers(head, &request.headers, false), request, wait).await
    }

    /// Begins an endless response. `wait` limits the time until it begins.
    ///
    /// # Errors
    /// The failure of the attempt.
    pub async fn open(
        &self,
        endpoint: &Endpoint,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        wait: Duration,
    ) -> Result<Incoming, AttemptError> {
        self.open_with_body(endpoint, path, headers, Bytes::new(), wait).await.map_err(|failed| failed.error)
    }

    /// Like [`Transport::open`], and keeps the reason of an error. A body that is not empty makes the request a `POST`.
    pub(crate) fn open_with_body<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        path: &'a str,
        headers: &'a [(HeaderName, HeaderValue)],
        body: Bytes,
        wait: Duration,
    ) -> Erased<'a, Result<Incoming, FailedAttempt>> {
        Box::pin(async move {
            let opening = async {
                loop {
                    let (sent_at, in_pieces) = (Instant::now(), has_long_token(headers));
                    let head = if body.is_empty() {
                        self.begin(endpoint, Method::GET, path)?
                    } else {
                        self.begin(endpoint, Method::POST, path)?
                            .header(header::CONTENT_TYPE, "application/octet-stream")
                    };
                    let request = with_headers(head, headers, in_pieces).body(Full::new(body.clone()));
                    let response = self.respond(request.map_err(unsendable)?).await?;
                    if response.status() == StatusCode::OK {
                        return Ok(response.into_body());
                    }
                    match successful(with_whole_session(read_answer(response).await?, headers)?) {
                        Ok(reply) => {
                            return Err(FailedAttempt::from(AttemptError::Foreign {
                                status: reply.status.as_u16(),
                            }));
                        }
                        Err(failed) if self.is_outdated(&failed, sent_at) => {}
                        Err(failed) => return Err(failed),
                    }
                }
            };
            tokio::time::timeout(wait, opening).await.unwrap_or(Err(AttemptError::TimedOut.into()))
        })
    }

    fn exchange<'a>(
        &'a self,
        head: http::request::Builder,
        request: &'a Request,
        wait: Duration,
    ) -> Erased<'a, Result<Reply, AttemptError>> {
        Box::pin(async move {
            let request = head.body(Full::new(request.body.clone())).map_err(unsendable)?;
            let answer = async { read_answer(self.respond(request).await?).await };
            tokio::time::timeout(wait, answer).await.unwrap_or(Err(AttemptError::TimedOut))
        })
    }

    async fn respond(
        &self,
        mut request: http::Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, AttemptError> {
        request.headers_mut().entry(header::USER_AGENT).or_insert(USER_AGENT);
        let has_tls = request.uri().scheme_str() == Some("https");
        self.http.with(|pool| pool.request(request)).await.map_err(|error| {
            let reason = quorate_tls::describe(&error);
            // With TLS 1.3 a client learns only with the first response that its certificate was rejected.
            if error.is_connect() || is_refused_by_tls(&error) {
                AttemptError::Unreachable { reason }
            } else if has_tls {
                // hyper drops an alert that arrives before the request is written.
                let advice = "if this repeats, the node may reject the client's certificate, and logs why";
                AttemptError::Lost { reason: format!("{reason}; {advice}") }
            } else {
                AttemptError::Lost { reason }
            }
        })
    }
}

fn pool(tls: rustls::ClientConfig) -> Pool {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.enforce_http(false);
    connector.set_connect_timeout(Some(Duration::from_millis(CONNECT_MS_MAX)));
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http()
        .enable_http1()
        .wrap_connector(connector);
    HttpClient::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_MAX)
        .pool_max_idle_per_host(usize::MAX)
        // This covers only requests of which no byte was written, so a node receives a request at most once.
        .retry_canceled_requests(true)
        .build(connector)
}

fn bearer(token: &str) -> Result<HeaderValue, AccessError> {
    let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_token.then(|| secret(format!("Bearer {token}"))).ok_or(AccessError::NoToken)
}

fn basic(user: &str, password: &str) -> Result<HeaderValue, crate::Error> {
    if user.is_empty() || user.contains(':') {
        let next_step = "give the name and the password separately, or use a token of the user";
        return Err(crate::Error::invalid("the user's name is empty or has a colon", next_step));
    }
    Ok(secret(format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))))
}

/// A value that logs hide.
fn secret(text: String) -> HeaderValue {
    let mut value = HeaderValue::try_from(text).expect("it is printable ASCII");
    value.set_sensitive(true);
    value
}

fn unsendable(error: http::Error) -> AttemptError {
    AttemptError::Unsendable { reason: error.to_string() }
}

async fn read_answer(response: Response<Incoming>) -> Result<Reply, AttemptError> {
    let (head, body) = response.into_parts();
    let foreign = AttemptError::Foreign { status: head.status.as_u16() };
    let body = match Limited::new(body, ANSWER_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => return Err(foreign),
        Err(error) => return Err(AttemptError::Lost { reason: error.to_string() }),
    };
    Ok(Reply { status: head.status, headers: head.headers, body })
}

/// Converts an unsuccessful response to its error.
fn successful(reply: Reply) -> Result<Reply, FailedAttempt> {
    if reply.status.is_success() || reply.status == StatusCode::NOT_MODIFIED {
        return Ok(reply);
    }
    let error = match serde_json::from_slice::<RemoteProblem>(&reply.body) {
        Ok(problem) => {
            let retry_after = reply.headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
            AttemptError::Problem(Box::new(problem.or_after(retry_after)))
        }
        Err(_) => AttemptError::Foreign { status: reply.status.as_u16() },
    };
    let reason = reply.headers.get(REASON_HEADER).and_then(|value| Some(value.to_str().ok()?.to_owned()));
    Err(FailedAttempt { error, reason })
}

/// Whether the server rejected the client during TLS, so that it has read no request.
fn is_refused_by_tls(error: &(dyn Error + 'static)) -> bool {
    matches!(
        quorate_tls::cause(error),
        Some(rustls::Error::AlertReceived(alert)) if *alert != rustls::AlertDescription::CloseNotify
    )
}
