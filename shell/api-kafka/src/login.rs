//! The start of a connection, which establishes its caller: by SASL, by a certificate, or as anonymous.

use std::time::Duration;

use access::Need;
use bytes::Bytes;
use gateway::{
    Caller,
    access::{SentCredential, entropy},
};
use kafka::{
    Api, Code,
    messages::{
        SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
    },
    sasl::{self, Login, MECHANISMS, OAUTHBEARER, PLAIN},
};
use tokio::time::{sleep, timeout};
use types::{ErrorCode, Problem};

use super::{Call, Close, Response, call::Session, frames::Frames};

/// Time limit of the whole exchange.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Largest request of a client that is not authenticated.
const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// Largest message of a mechanism. It exceeds the limit of a token, so that a larger token gets a refusal with a reason.
const SASL_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// Pause before a refusal, as in Kafka. It slows a client that retries at once.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

const NOT_AUTHENTICATED: &str = "it sent a request without authenticating; configure SASL in the client";
const ANONYMOUS: &str = "it is anonymous and on another machine; set `sasl` in [kafka], or `allow_anonymous`";
const WRONG: &str = "the user name or the password is wrong";
const BAD_TOKEN: &str = "its token is not valid; the audit log has the reason";
const OTHER_SUBJECT: &str = "a connection cannot change its subject, or act as another one";
/// The challenge with which OAUTHBEARER announces a refusal.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// Returns the caller, and its first request if that has been read.
pub(super) async fn identify(
    frames: &mut Frames,
    session: &Session,
) -> Result<(Caller, Option<Bytes>), Close> {
    let (gateway, node) = (session.kafka_api().gateway(), session.kafka_api().keyspace().node());
    let needs_user = session.kafka_api().config().sasl;
    if !needs_user && !gateway.has_stored_users() {
        let caller = gateway.log_in(node.caller(), SentCredential::Nothing).await;
        return Ok((caller.map_err(|problem| refused(problem, ANONYMOUS))?, None));
    }
    let may_skip_sasl =
        !needs_user || (node.caller().certificate_name().is_some() && gateway.has_stored_users());
    let is_trusted = may_skip_sasl && node.may(&Need::Known);
    let exchange = async {
        let bytes_max = if is_trusted { kafka::REQUEST_BYTES_MAX } else { REQUEST_BYTES_MAX };
        let frame = loop {
            let frame = frames.next(bytes_max).await?;
            let call = session.call(frame.clone())?;
            match call.api() {
                Api::ApiVersions => frames.send(call.negotiate()).await?,
                Api::SaslHandshake => return Ok((authenticate(frames, session, &call).await?, None)),
                _ if may_skip_sasl => break frame,
                _ => return Err(denied(session, NOT_AUTHENTICATED)),
            }
        };
        match gateway.log_in(node.caller(), SentCredential::Nothing).await {
            Ok(caller) if needs_user && caller.user().is_none() => Err(denied(session, NOT_AUTHENTICATED)),
            Ok(caller) => Ok((caller, Some(frame))),
            Err(problem) => Err(refused(problem, NOT_AUTHENTICATED)),
        }
    };
    if is_trusted {
        exchange.await
    } else {
        timeout(LOGIN_TIMEOUT, exchange).await.map_err(|_| Close::TimedOut)?
    }
}

/// The caller of a connection.
pub(super) fn caller(session: &Session) -> &Caller {
    session.kafka_api().keyspace().node().caller()
}

/// Logs the same subject in with a new token (KIP-368).
pub(super) async fn renew(frames: &mut Frames, session: &Session, handshake: &Call) -> Result<Caller, Close> {
    timeout(LOGIN_TIMEOUT, authenticate(frames, session, handshake)).await.map_err(|_| Close::TimedOut)?
}

/// Audits a failed login that the gateway has not seen.
fn denied(session: &Session, reason: &'static str) -> Close {
    session.kafka_api().keyspace().node().note_denial("login", String::new());
    Close::Denied(reason)
}

fn refused(problem: Problem, reason: &'static str) -> Close {
    if problem.code == ErrorCode::Unauthenticated {
        Close::Denied(reason)
    } else {
        Close::Failed(problem.into())
    }
}

/// Agrees on a mechanism, and runs it.
async fn authenticate(frames: &mut Frames, session: &Session, handshake: &Call) -> Result<Caller, Close> {
    let mechanism = handshake.decode::<SaslHandshakeRequest>()?.mechanism;
    let scram = Login::new(&mechanism);
    let is_known = MECHANISMS.contains(&mechanism.as_str());
    let error_code = if is_known { Code::NONE } else { Code::UNSUPPORTED_SASL_MECHANISM };
    let mechanisms = MECHANISMS.map(String::from).into();
    frames.send(handshake.respond(&SaslHandshakeResponse { error_code, mechanisms })).await?;
    if !is_known {
        return Err(denied(session, "its SASL mechanism is not PLAIN, SCRAM or OAUTHBEARER"));
    }
    let mut exchange =
        Exchange { frames, session, is_bare: handshake.version() == 0, call: None, detail: None };
    let proven = match scram {
        Some(login) => exchange.scram(login).await,
        None if mechanism == PLAIN => exchange.plain().await,
        None => exchange.bearer().await,
    };
    // Clients never retry a refusal, so a node that cannot check the password only closes the connection.
    if let Err(Close::Denied(reason @ (WRONG | BAD_TOKEN | OTHER_SUBJECT))) = proven {
        sleep(REFUSAL_PAUSE).await;
        if mechanism == OAUTHBEARER {
            exchange.reply(INVALID_TOKEN.to_owned(), 0).await?;
            exchange.receive().await?;
        }
        let reason = exchange.detail.as_deref().unwrap_or(reason);
        if let Some(call) = &exchange.call {
            exchange.frames.send(refusal(call, Code::SASL_AUTHENTICATION_FAILED, reason)).await?;
        }
    }
    proven
}

/// The messages of a mechanism.
struct Exchange<'a> {
    frames: &'a mut Frames,
    session: &'a Session,
    /// Whether the messages are bare frames, as after version 0 of the handshake.
    is_bare: bool,
    /// The request with the last message, unless the messages are bare.
    call: Option<Call>,
    /// The reason of a refusal, unless a password was wrong.
    detail: Option<String>,
}

impl Exchange<'_> {
    async fn receive(&mut self) -> Result<Bytes, Close> {
        let frame = self.frames.next(SASL_MESSAGE_BYTES_MAX).await?;
        if self.is_bare {
            return Ok(frame);
        }
        let call = self.call.insert(self.session.call(frame)?);
        if call.api() != Api::SaslAuthenticate {
            return Err(denied(self.session, NOT_AUTHENTICATED));
        }
        Ok(call.decode::<SaslAuthenticateRequest>()?.auth_bytes)
    }

    async fn reply(&mut self, reply: String, session_lifetime_ms: i64) -> Result<(), Close> {
        let response = match &self.call {
            Some(call) => call.respond(&SaslAuthenticateResponse {
                auth_bytes: reply.into(),
                session_lifetime_ms,
                ..Default::default()
            }),
            None => Response::bare(reply.into()),
        };
        self.frames.send(response).await
    }

    /// Sends the last message. Only an issuer's token gives the session a lifetime, since 0 means none.
    async fn accept(&mut self, reply: String, proven: Caller) -> Result<Caller, Close> {
        if caller(self.session).principal().is_some_and(|earlier| Some(earlier) != proven.principal()) {
            return Err(denied(self.session, OTHER_SUBJECT));
        }
        let now_ms = self.session.kafka_api().keyspace().node().wall_ms();
        let lifetime_ms =
            proven.expires_ms().map_or(0, |expires_ms| expires_ms.saturating_sub(now_ms).max(1));
        self.reply(reply, lifetime_ms as i64).await.map(|()| proven)
    }

    async fn log_in(&mut self, shown: SentCredential<'_>, is_token: bool) -> Result<Caller, Close> {
        let (gateway, client) = (self.session.kafka_api().gateway(), caller(self.session));
        gateway.log_in(client, shown).await.map_err(|problem| {
            let has_detail = is_token || gateway.exposes_secrets(client);
            self.detail = has_detail.then(|| format!("{}; {}", problem.message, problem.next_step));
            refused(problem, if is_token { BAD_TOKEN } else { WRONG })
        })
    }

    async fn plain(&mut self) -> Result<Caller, Close> {
        let message = self.receive().await?;
        let (user, password) = sasl::plain(&message).ok_or_else(|| denied(self.session, WRONG))?;
        let is_token = self.session.kafka_api().gateway().is_issued(password.as_bytes());
        let proven =
            self.log_in(SentCredential::Password { user, password: password.as_bytes() }, is_token).await?;
        self.accept(String::new(), proven).await
    }

    async fn bearer(&mut self) -> Result<Caller, Close> {
        let message = self.receive().await?;
        let (acts_as, token) = sasl::bearer(&message).ok_or_else(|| denied(self.session, BAD_TOKEN))?;
        let proven = self.log_in(SentCredential::Secret(token.as_bytes()), true).await?;
        // Clients know the claim `sub`, but not the issuer's name in front of it.
        let own = proven.account().or_else(|| Some(proven.user()?.split_once(':')?.1));
        if acts_as.is_some_and(|name| Some(name.as_str()) != own) {
            return Err(denied(self.session, OTHER_SUBJECT));
        }
        self.accept(String::new(), proven).await
    }

    async fn scram(&mut self, mut login: Login) -> Result<Caller, Close> {
        let kafka_api = self.session.kafka_api();
        let (gateway, client) = (kafka_api.gateway(), kafka_api.keyspace().node().caller());
        let failed = |problem: Problem| Close::Failed(problem.into());
        let mut message = self.receive().await?;
        let (users, nonce) = (gateway.scram_users(client).await.map_err(failed)?, entropy().map_err(failed)?);
        loop {
            let user = login.user().unwrap_or_default().to_owned();
            let Some((reply, rest)) = login.step(&message, &users, &nonce) else {
                gateway.scram_failed(client, &user).await;
                return Err(Close::Denied(WRONG));
            };
            let Some(rest) = rest else {
                let caller =
                    gateway.scram_proven(client, &user, &users).map_err(|problem| refused(problem, WRONG))?;
                return self.accept(reply, caller).await;
            };
            self.reply(reply, 0).await?;
            (login, message) = (rest, self.receive().await?);
        }
    }
}

/// The response to a SASL request on a connection that needs none, or is authenticated already.
pub(super) fn out_of_turn(call: &Call) -> Response {
    let error_code = Code::ILLEGAL_SASL_STATE;
    match call.api() {
        Api::SaslHandshake => call.respond(&SaslHandshakeResponse { error_code, mechanisms: Vec::new() }),
        _ => refusal(call, error_code, "the connection needs no further authentication"),
    }
}

fn refusal(call: &Call, error_code: Code, reason: &str) -> Response {
    let error_message = Some(format!("Authentication failed: {reason}"));
    call.respond(&SaslAuthenticateResponse { error_code, error_message, ..Default::default() })
}
