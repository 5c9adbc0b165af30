//! The SASL exchange at the start of a connection. Until it succeeds, only ApiVersions is served.

use std::time::Duration;

use bytes::Bytes;
use gateway::kafka_users as users;
use kafka::{
    Api, Code,
    messages::{
        SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
    },
    sasl::{Login, MECHANISMS},
};
use tokio::time::{sleep, timeout};
use types::Problem;

use super::{Call, Close, Response, call::Session, door::Door, frames::Frames};

/// Time limit of the whole exchange.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Largest request of a client that is not authenticated.
const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// Pause before a refusal, as in Kafka. It slows a client that retries at once.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

const NOT_AUTHENTICATED: &str = "it sent a request without authenticating; configure SASL in the client";
const WRONG: &str = "the user name or the password is wrong";

/// Returns once the client has proved its password.
pub(super) async fn authenticate(frames: &mut Frames, session: &Session) -> Result<(), Close> {
    let exchange = async {
        let (login, is_bare) = handshake(frames, session).await?;
        let mut next = Some(login);
        while let Some(login) = next {
            next = round(frames, session, login, is_bare).await?;
        }
        Ok(())
    };
    timeout(LOGIN_TIMEOUT, exchange).await.map_err(|_| Close::TimedOut)?
}

/// Agrees on a mechanism. Also returns whether its messages are bare frames, as after version 0.
async fn handshake(frames: &mut Frames, session: &Session) -> Result<(Login, bool), Close> {
    let call = loop {
        let call = session.call(frames.next(REQUEST_BYTES_MAX).await?)?;
        match call.api() {
            Api::ApiVersions => frames.send(call.negotiate()).await?,
            Api::SaslHandshake => break call,
            _ => return Err(Close::Denied(NOT_AUTHENTICATED)),
        }
    };
    let login = Login::new(&call.decode::<SaslHandshakeRequest>()?.mechanism);
    let error_code = if login.is_some() { Code::NONE } else { Code::UNSUPPORTED_SASL_MECHANISM };
    frames
        .send(
            call.respond(&SaslHandshakeResponse {
                error_code,
                mechanisms: MECHANISMS.map(String::from).into(),
            }),
        )
        .await?;
    Ok((login.ok_or(Close::Denied("its SASL mechanism is neither PLAIN nor SCRAM"))?, call.version() == 0))
}

/// Answers one message, and returns the rest of the login.
async fn round(
    frames: &mut Frames,
    session: &Session,
    login: Login,
    is_bare: bool,
) -> Result<Option<Login>, Close> {
    let frame = frames.next(REQUEST_BYTES_MAX).await?;
    let call = (!is_bare).then(|| session.call(frame.clone())).transpose()?;
    let message = match &call {
        None => frame,
        Some(call) if call.api() == Api::SaslAuthenticate => {
            call.decode::<SaslAuthenticateRequest>()?.auth_bytes
        }
        Some(_) => return Err(Close::Denied(NOT_AUTHENTICATED)),
    };
    // Clients never retry a refusal, so a node that cannot read the users only closes the connection.
    let checked =
        check(session.door(), login, message).await.map_err(|problem| Close::Failed(problem.into()))?;
    let Some((reply, rest)) = checked else {
        sleep(REFUSAL_PAUSE).await;
        if let Some(call) = call {
            frames.send(refusal(&call, Code::SASL_AUTHENTICATION_FAILED, WRONG)).await?;
        }
        return Err(Close::Denied(WRONG));
    };
    let response = match call {
        Some(call) => {
            call.respond(&SaslAuthenticateResponse { auth_bytes: reply.into(), ..Default::default() })
        }
        None => Response::bare(reply.into()),
    };
    frames.send(response).await.map(|()| rest)
}

async fn check(
    door: &Door,
    login: Login,
    message: Bytes,
) -> Result<Option<(String, Option<Login>)>, Problem> {
    let (users, entropy) = (users::read(door.keyspace().node()).await?, users::entropy()?);
    Ok(door.hashers().run(move || login.step(&message, &users, &entropy)).await)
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
