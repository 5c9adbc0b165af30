//! Connections of clients, for all APIs: accepted up to a limit, with TLS where the API has it. A client cannot
//! keep its connection if it authenticates slowly or does not read its responses.

use std::{
    future::{Future, pending},
    io::ErrorKind,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use access::Api;
use axum::http::Extensions;
use futures_util::{future::BoxFuture, stream};
use host::log_limit::LogLimit;
use rustix::net::sockopt;
use rustls_pki_types::CertificateDer;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    access::title,
    caller::{Caller, Connection},
    descriptors::ConnectionSlots,
    pauses::{AllowedPause, PausableSocket},
    seldom::Seldom,
    tls::{CommonName, DoorTls},
};

/// Time limit of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle time after which the operating system probes a connection.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// Time that running requests have when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after the operating system could not accept a connection, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A socket with or without TLS. The APIs take it boxed, so that each protocol is compiled only once.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// Protocol of a client API.
pub trait Protocol: Clone + Send + Sync + 'static {
    /// The API.
    const API: Api;
    /// Time in which a client has to acknowledge the data sent to it.
    const WRITE_TIMEOUT_MS: u32;

    /// Serves a connection until the client disconnects, or until the server stops and running requests have ended.
    fn speak(
        self,
        stream: Box<dyn Socket>,
        client: Client,
        stopped: Stopped,
    ) -> impl Future<Output = ()> + Send;
}

type Speak = dyn Fn(Box<dyn Socket>, Client, Stopped) -> BoxFuture<'static, ()> + Send + Sync;

/// Any [`Protocol`], so that accepting connections is compiled only once.
#[derive(Clone)]
struct Speaker {
    api: Api,
    write_timeout_ms: u32,
    speak: Arc<Speak>,
}

/// The client of a connection.
pub struct Client {
    api: Api,
    /// The client's address.
    pub address: SocketAddr,
    /// The client's certificate, if it presented one. It is signed by an authority that the API trusts.
    pub certificate: Option<CertificateDer<'static>>,
    /// The pause that the client may make within the current response.
    pub pause: AllowedPause,
    has_tls: bool,
}

impl Client {
    /// The origin of the connection's requests, before a login.
    pub fn caller(&self) -> Caller {
        Caller::new(Connection {
            has_tls: self.has_tls,
            has_certificate: self.certificate.is_some(),
            certificate_name: self.certificate.as_ref().and_then(CommonName::of),
            ..Connection::new(self.api, self.address)
        })
    }
}

/// The bound port of an API.
pub struct Port {
    listener: TcpListener,
    address: SocketAddr,
    tls: Option<DoorTls>,
    slots: ConnectionSlots,
}

impl Port {
    /// A port that accepts a connection whenever one of its `slots` is free.
    pub fn new(listener: TcpListener, tls: Option<DoorTls>, slots: ConnectionSlots) -> std::io::Result<Port> {
        Ok(Port { address: listener.local_addr()?, listener, tls, slots })
    }

    /// The address, with the port number that the operating system may have chosen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The limits on the port's connections.
    pub fn slots(&self) -> &ConnectionSlots {
        &self.slots
    }

    /// The TLS settings, if the API uses TLS.
    pub fn tls(&self) -> &Option<DoorTls> {
        &self.tls
    }
}

/// A running API, which serves until it is stopped or dropped.
pub struct Server {
    api: &'static str,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Server {
    /// Starts to accept connections. `speaker` is notified when the server stops, to end endless responses.
    pub fn start<P: Protocol>(port: Port, speaker: impl FnOnce(Stopped) -> P) -> Server {
        let (stop, stopped) = watch::channel(false);
        let stopped = Stopped(Some(stopped));
        let protocol = speaker(stopped.clone());
        let speak: Arc<Speak> = Arc::new(move |stream, client, stopped| {
            Box::pin(crate::gate::reshard_wait::counting_waits(
                protocol.clone().speak(stream, client, stopped),
            ))
        });
        let speaker = Speaker { api: P::API, write_timeout_ms: P::WRITE_TIMEOUT_MS, speak };
        Server { api: title(speaker.api), stop, tasks: start_accepting(port, speaker, stopped) }
    }

    /// Runs a task of the API. The API stops when that task ends, and the task ends when the API stops.
    pub fn run_while(&mut self, task: BoxFuture<'static, ()>) {
        let (stop, mut stopped) = (self.stop.clone(), Stopped(Some(self.stop.subscribe())));
        self.tasks.spawn(async move {
            tokio::select! {
                () = task => stop.send_modify(|is_stopped| *is_stopped = true),
                () = stopped.wait() => {}
            }
        });
    }

    /// Accepts no more connections, waits for running requests, then closes the remaining connections.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        let all_ended = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(STOP_TIMEOUT, all_ended).await.is_err() {
            tracing::info!("some requests to the {} API did not end in time and are aborted", self.api);
        }
        self.tasks.shutdown().await;
    }
}

/// Signals that a server stops.
#[derive(Clone, Debug)]
pub struct Stopped(Option<watch::Receiver<bool>>);

impl Stopped {
    /// The stop signal of the server that received a request. Requests that arrived another way end with the
    /// connection that carries them.
    pub fn of(extensions: &Extensions) -> Stopped {
        extensions.get().cloned().unwrap_or(Stopped(None))
    }

    /// Completes when the server stops or is dropped.
    pub async fn wait(&mut self) {
        match &mut self.0 {
            Some(stopped) => drop(stopped.wait_for(|stopped| *stopped).await),
            None => pending().await,
        }
    }

    /// Like [`Stopped::wait`], for a task that polls the signal for each of its messages.
    pub fn into_signal(mut self) -> Seldom<()> {
        Seldom::new(stream::once(async move { self.wait().await }))
    }
}

fn start_accepting(port: Port, speaker: Speaker, stopped: Stopped) -> JoinSet<()> {
    JoinSet::from_iter([accept(port, speaker, stopped)])
}

async fn accept(port: Port, speaker: Speaker, mut stopped: Stopped) {
    let Port { listener, tls, slots, .. } = port;
    let (failures_logged, waits_logged) = (LogLimit::default(), LogLimit::default());
    let mut connections = JoinSet::new();
    loop {
        if slots.are_taken() && waits_logged.admit(Instant::now()).is_some() {
            tracing::warn!(
                "new connections to the {} API wait: it has reached `http_connections_max` or the limit of open files",
                title(speaker.api)
            );
        }
        let next = async { (slots.acquire().await, listener.accept().await) };
        let (place, accepted) = tokio::select! {
            next = next => next,
            () = stopped.wait() => break,
        };
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((stream, address)) => {
                let (tls, speaker, stopped) = (tls.clone(), speaker.clone(), stopped.clone());
                connections.spawn(async move {
                    admit(stream, address, tls, speaker, stopped).await;
                    drop(place);
                });
            }
            Err(error) => {
                if let Some(left_out) = failures_logged.admit(Instant::now()) {
                    tracing::warn!(%error, left_out, "could not accept a connection to the {} API", title(speaker.api));
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Accepts a connection, after a TLS handshake if the API uses TLS.
async fn admit(
    stream: TcpStream,
    address: SocketAddr,
    tls: Option<DoorTls>,
    speaker: Speaker,
    stopped: Stopped,
) {
    if let Err(error) = prepare(&stream, speaker.write_timeout_ms) {
        tracing::debug!(%error, "could not prepare a connection to the {} API", title(speaker.api));
    }
    let (pause, has_tls) = (AllowedPause::default(), tls.is_some());
    let stream = PausableSocket::new(stream, speaker.write_timeout_ms, pause.clone());
    let Some((stream, chain)) = handshake(stream, address, tls.as_ref(), title(speaker.api)).await else {
        return;
    };
    let client = Client { api: speaker.api, address, certificate: chain.first().cloned(), pause, has_tls };
    let speaking = (speaker.speak)(stream, client, stopped);
    let Some((tls, (own, intermediates))) = tls.zip(chain.split_first()) else { return speaking.await };
    tokio::select! {
        biased;
        () = Box::pin(tls.until_invalid(own, intermediates)) => {
            tracing::info!(%address, "a connection is closed, since its client's certificate is no longer valid");
        }
        () = speaking => {}
    }
}

/// Returns the socket and the client's chain of certificates, or `None` if the TLS handshake fails.
async fn handshake(
    stream: PausableSocket,
    address: SocketAddr,
    tls: Option<&DoorTls>,
    api: &str,
) -> Option<(Box<dyn Socket>, Vec<CertificateDer<'static>>)> {
    let Some(tls) = tls else { return Some((Box::new(stream), Vec::new())) };
    // Boxed, since the task of a connection without TLS would otherwise reserve memory for the handshake too.
    match Box::pin(timeout(HANDSHAKE_TIMEOUT, tls.acceptor().accept(stream))).await {
        Ok(Ok(stream)) => {
            let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let chain = shown.iter().map(|shown| shown.clone().into_owned()).collect();
            return Some((Box::new(stream), chain));
        }
        // Other errors come from the network, and from health checks that only open a connection.
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => {
            if let Some(left_out) = tls.rejections_logged().admit(Instant::now()) {
                let error = quorate_tls::describe(&error);
                tracing::warn!(%address, %error, left_out, "a client's TLS handshake with the {api} API failed");
            }
        }
        Ok(Err(error)) => tracing::debug!(%error, "a client's TLS handshake with the {api} API failed"),
        Err(_) => tracing::debug!("a client's TLS handshake with the {api} API timed out"),
    }
    None
}

/// Sends data immediately, since responses are complete when they are written. Enables keep-alive probes, since they
/// are the only way to detect the loss of a client that waits on a silent stream.
fn prepare(stream: &TcpStream, write_timeout_ms: u32) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_tcp_user_timeout(stream, write_timeout_ms)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}
