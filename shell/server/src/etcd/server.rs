//! HTTP/2 and HTTP/1.1 on one port. A client that sends its requests too slowly is disconnected.

use std::time::Duration;

use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use tokio::{net::TcpListener, time::timeout};

use super::{
    App, Door,
    cork::corked,
    opening::Opened,
    services,
    streams::{Begun, WithCalls},
};
use crate::{
    connections::{Client, Protocol, Server, Socket, Stopped},
    idle::{self, HEAD_TIMEOUT, IDLE_TIMEOUT},
    tls::{CommonName, DoorTls},
};

/// Interval of HTTP/2 pings on a silent connection, and time limit of their responses.
const PING_EVERY: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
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

/// Serves the etcd API on this listener.
pub(crate) fn serve(
    listener: TcpListener,
    door: &Door,
    tls: Option<DoorTls>,
    connections_max: usize,
) -> Server {
    Server::start(listener, tls, connections_max, |stopped| App::new(services(door, stopped), door))
}

impl Protocol for App {
    const DOOR: &'static str = "etcd";
    const WRITE_TIMEOUT_MS: u32 = 20_000;

    async fn speak(self, stream: Box<dyn Socket>, client: Client, mut stopped: Stopped) {
        let stream = match timeout(HEAD_TIMEOUT, Opened::of(stream)).await {
            Ok(Ok(Some(stream))) => stream,
            Ok(Ok(None)) => return,
            Ok(Err(error)) => {
                return tracing::debug!(%error, "a connection to the etcd API ended before its first request");
            }
            Err(_) => {
                return tracing::debug!("a client of the etcd API did not start HTTP/1.1 or HTTP/2 in time");
            }
        };
        let (stream, timer) = idle::limited(stream);
        let (stream, cork) = corked(stream);
        let begun = Begun::default();
        let mut builder = auto::Builder::new(begun.clone());
        builder.http1().timer(timer).header_read_timeout(IDLE_TIMEOUT);
        builder
            .http2()
            .auto_date_header(false)
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT)
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(CANCELED_MAX)
            .max_local_error_reset_streams(STREAM_ERRORS_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_header_list_size(HEAD_BYTES_MAX)
            .max_send_buf_size(SEND_BUFFER_BYTES_MAX);
        let app = self.of_client(client.certificate.as_ref().and_then(CommonName::of));
        let connection = builder.serve_connection(TokioIo::new(stream), app);
        let mut connection = WithCalls::new(connection, begun, cork);
        let ended = tokio::select! {
            ended = &mut connection => ended,
            () = stopped.wait() => {
                connection.connection().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(error, "a connection to the etcd API ended with an error");
        }
    }
}
