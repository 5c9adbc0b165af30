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
    sasl::{self, Login, MECHANISMS, PLAIN},
};
use tokio::time::{sleep, timeout};
use types::{ErrorCode, Problem};

use super::{Call, Close, Response, call::Session, frames::Frames};

/// Time limit of the whole exchange.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Largest request of a client that is not authenticated.
const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// Pause before a refusal, as in Kafka. It slows a client that retries at once.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

const NOT_AUTHENTICATED: &str = "it sent a request without authenticating; configure SASL in the client";
const ANONYMOUS: &str = "it is anonymous and on another machine; set `sasl` or `allow_anonymous` in [kafka]";
const WRONG: &str = "the user name or the password is wrong";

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
    let is_known = scram.is_some() || mechanism == PLAIN;
    let error_code = if is_known { Code::NONE } else { Code::UNSUPPORTED_SASL_MECHANISM };
    let mechanisms = MECHANISMS.map(String::from).into();
    frames.send(handshake.respond(&SaslHandshakeResponse { error_code, mechanisms })).await?;
    if !is_known {
        return Err(denied(session, "its SASL mechanism is neither PLAIN nor SCRAM"));
    }
    let mut exchange = Exchange { frames, session, is_bare: handshake.version() == 0, call: None };
    let proven = match scram {
        Some(login) => exchange.scram(login).await,
        None => exchange.plain().await,
    };
    // Clients never retry a refusal, so a node that cannot check the password only closes the connection.
    if let Err(Close::Denied(WRONG)) = proven {
        sleep(REFUSAL_PAUSE).await;
        if let Some(call) = &exchange.call {
            exchange.frames.send(refusal(call, Code::SASL_AUTHENTICATION_FAILED, WRONG)).await?;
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
}

impl Exchange<'_> {
    async fn receive(&mut self) -> Result<Bytes, Close> {
        let frame = self.frames.next(REQUEST_BYTES_MAX).await?;
        if self.is_bare {
            return Ok(frame);
        }
        let call = self.call.insert(self.session.call(frame)?);
        if call.api() != Api::SaslAuthenticate {
            return Err(denied(self.session, NOT_AUTHENTICATED));
        }
        Ok(call.decode::<SaslAuthenticateRequest>()?.auth_bytes)
    }

    async fn reply(&mut self, reply: String) -> Result<(), Close> {
        let response = match &self.call {
            Some(call) => {
                call.respond(&SaslAuthenticateResponse { auth_bytes: reply.into(), ..Default::default() })
            }
            None => Response::bare(reply.into()),
        };
        self.frames.send(response).await
    }

    async fn plain(&mut self) -> Result<Caller, Close> {
        let (kafka_api, message) = (self.session.kafka_api(), self.receive().await?);
        let (user, password) = sasl::plain(&message).ok_or_else(|| denied(self.session, WRONG))?;
        let shown = SentCredential::Password { user, password: password.as_bytes() };
        let caller = kafka_api.gateway().log_in(kafka_api.keyspace().node().caller(), shown).await;
        let caller = caller.map_err(|problem| refused(problem, WRONG))?;
        self.reply(String::new()).await.map(|()| caller)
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
                return self.reply(reply).await.map(|()| caller);
            };
            self.reply(reply).await?;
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
