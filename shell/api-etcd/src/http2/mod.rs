//! An HTTP/2 connection of the etcd API, served with h2.
//!
//! All calls of a connection run in the connection's task. Responses that the node gives together therefore wake one
//! task, and leave in one write ([`cork`]). hyper's server is not used, because it adds several allocations and locks
//! to each call.

mod authority;
mod cork;
mod exchange;
#[cfg(test)]
mod tests;

use std::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use axum::{body::Body, http::Request};
use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    stream::{self, FuturesUnordered},
};
use gateway::{
    connections::{Socket, Stopped},
    own_wakes,
    seldom::Seldom,
};
use h2::{
    Ping, PingPong, Reason,
    server::{Builder, Connection},
};
use tokio::time::sleep;

use self::{
    authority::FilteredStream,
    cork::{Cork, Corked, corked},
};
pub(super) use exchange::Responder;

/// Interval at which a connection is checked for silence.
pub(super) const SILENCE_CHECK: Duration = Duration::from_secs(5);
/// Number of silent intervals after which the client gets a ping, and after which the connection is closed.
const SILENT_UNTIL_PING: u32 = 6;
const SILENT_UNTIL_CLOSE: u32 = 10;
/// Maximum number of concurrent calls of a connection. etcd's clients may open as many.
const STREAMS_MAX: u32 = 4_096;
/// Calls that the client canceled before the server accepted them. After a short pause of the server, these can be
/// all of a connection's calls.
const CANCELED_MAX: usize = STREAMS_MAX as usize;
/// Calls of a connection that ended with an HTTP/2 error, over its whole life. A client causes one whenever it
/// keeps sending after the server has already responded.
const STREAM_ERRORS_MAX: usize = 4 * STREAMS_MAX as usize;
/// Flow-control window of a call and of a connection, in bytes.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// Largest size of a call's headers.
const HEAD_BYTES_MAX: u32 = 32 * 1024;
/// Response data of one stream that waits for the client to receive it.
const SEND_BUFFER_BYTES_MAX: usize = 256 * 1024;

/// Serves a connection, with one future of `call` for each request. Returns when the client disconnects or stays
/// silent, or when the server has stopped and all calls have ended.
pub(super) async fn serve<F: Future<Output = ()>>(
    stream: impl Socket + 'static,
    silence_check: Duration,
    stopped: Stopped,
    call: impl Fn(Request<Body>, Responder) -> F,
) -> Result<(), h2::Error> {
    let (stream, cork) = corked(stream);
    let serving = pin!(serve_corked(stream, cork.clone(), silence_check, stopped, call));
    let mut serving = own_wakes::absorbed(serving);
    poll_fn(|context| {
        let ended = serving.poll_unpin(context);
        cork.release(context);
        ended
    })
    .await
}

async fn serve_corked<S: Socket + 'static, F: Future<Output = ()>>(
    stream: Corked<S>,
    cork: Cork<S>,
    silence_check: Duration,
    mut stopped: Stopped,
    call: impl Fn(Request<Body>, Responder) -> F,
) -> Result<(), h2::Error> {
    let mut connection: Connection<_, Bytes> = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(CANCELED_MAX)
        .max_local_error_reset_streams(Some(STREAM_ERRORS_MAX))
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
        .handshake(tokio::io::join(FilteredStream::new(stream.clone()), stream))
        .await?;
    let pings = connection.ping_pong().expect("the pings are taken only once");
    let silent = stream::once(silence(pings, cork, silence_check)).map(|()| Signal::Silent);
    let stop = stream::once(async move { stopped.wait().await }).map(|()| Signal::Stopped);
    let mut signals = Seldom::new(stream::select(silent, stop));
    let mut calls = FuturesUnordered::new();
    poll_fn(|context| {
        while let Poll::Ready(Some(signal)) = signals.poll_next_unpin(context) {
            match signal {
                Signal::Stopped => connection.graceful_shutdown(),
                Signal::Silent => {
                    // The client gets GOAWAY only if the socket takes it at once.
                    connection.abrupt_shutdown(Reason::NO_ERROR);
                    let _ = connection.poll_closed(context);
                    return Poll::Ready(Ok(()));
                }
            }
        }
        // Responses come first, so that the connection sends them in this poll.
        while let Poll::Ready(Some(())) = calls.poll_next_unpin(context) {}
        let running = calls.len();
        while let Poll::Ready(accepted) = connection.poll_accept(context) {
            let Some((request, respond)) = accepted.transpose()? else { return Poll::Ready(Ok(())) };
            // Boxed, because the set would copy the large future twice.
            calls.push(Box::pin(call(request.map(exchange::request_body), Responder::new(respond))));
        }
        if calls.len() > running {
            // An immediate response wakes the connection.
            while let Poll::Ready(Some(())) = calls.poll_next_unpin(context) {}
        }
        Poll::Pending
    })
    .await
}

enum Signal {
    Stopped,
    Silent,
}

/// Completes when the client has sent nothing for [`SILENT_UNTIL_CLOSE`] intervals, not even the response to a ping.
async fn silence(mut pings: PingPong, cork: Cork<impl Socket>, check: Duration) {
    let mut silent = 0;
    while silent < SILENT_UNTIL_CLOSE {
        sleep(check).await;
        silent = if cork.take_has_read() { 0 } else { silent + 1 };
        if silent == SILENT_UNTIL_PING {
            // h2 sends a ping only after the response to the previous ping was taken. An error shows as silence.
            let _ = pings.poll_pong(&mut Context::from_waker(Waker::noop()));
            let _ = pings.send_ping(Ping::opaque());
        }
    }
}
