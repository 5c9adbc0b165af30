//! Incoming connections of peers: authenticates each, then reads it until it ends.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use node::Mismatch;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use types::NodeId;
use wire::{Decoder, FrameError, PeerBody, PeerMessage};

use super::{
    LinkMetrics, PeerEvent, Refusal, Shared,
    handshake::{self, Connection},
    until_stopped,
};

/// Maximum number of connections that are not authenticated yet. It bounds the cost of strangers.
const HANDSHAKES_MAX: usize = 64;
/// Size of one read.
const READ_BYTES: usize = 64 * 1024;
/// Pause after the operating system could not accept a connection, for example because of too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Accepts connections until `stopped`.
pub async fn run(shared: Arc<Shared>, listener: TcpListener, mut stopped: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    tokio::select! {
        () = accept(&shared, &listener, &mut connections) => {}
        () = until_stopped(&mut stopped) => {}
    }
    connections.shutdown().await;
}

async fn accept(shared: &Arc<Shared>, listener: &TcpListener, connections: &mut JoinSet<()>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let accepted = tokio::select! {
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match (accepted, handshakes.clone().try_acquire_owned()) {
            (Ok((stream, address)), Ok(permit)) => {
                connections.spawn(serve(shared.clone(), stream, address, permit));
            }
            (Ok((_, address)), Err(_)) => refuse(shared, address, &Refusal::Crowded),
            (Err(error), _) => {
                if let Some(left_out) = shared.accepts_logged.admit(Instant::now()) {
                    tracing::warn!(%error, left_out, "cannot accept a peer's connection; retrying");
                }
                sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Records a rejected connection. Only some are logged, since anyone can cause them at will.
fn refuse(shared: &Shared, address: SocketAddr, refusal: &Refusal) {
    let kind = refusal.kind();
    shared.metrics.refused(kind);
    if let Some(left_out) = shared.refusals_logged[kind as usize].admit(Instant::now()) {
        tracing::warn!(%address, reason = %refusal, left_out, "a connection to the peer port is rejected");
    }
}

async fn serve(shared: Arc<Shared>, stream: TcpStream, address: SocketAddr, permit: OwnedSemaphorePermit) {
    let timeouts = &shared.options.timeouts;
    let authenticate = async {
        handshake::prepare_socket(&stream, timeouts.confirm)?;
        handshake::accept(&shared, stream).await
    };
    let connection = match timeout(timeouts.handshake, authenticate).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(Refusal::Mismatch(Mismatch::Applicant { peer }))) => {
            // The applicant runs, so its dialer need not wait.
            if let Some(link) = shared.links.all().get(&peer) {
                link.reached_us.notify_one();
            }
            return;
        }
        Ok(Err(refusal)) => return refuse(&shared, address, &refusal),
        Err(_) => return refuse(&shared, address, &Refusal::Timeout),
    };
    drop(permit);

    let (peer, link) = (connection.peer, shared.links.open(connection.peer));
    link.reached_us.notify_one();
    let (hello, link) = (connection.hello.clone(), link.metrics.clone());
    link.accepts.add(1);
    tracing::info!(%peer, %address, build = ?connection.hello.build, boot = connection.hello.boot, "a peer connected");
    let mut claim = shared.inbound.claim(peer);
    let ended = tokio::select! {
        end = receive(&shared, connection, &link) => Some(end),
        () = shared.options.disks.until_outdated(&hello) => {
            tracing::info!(%peer, "a peer's connection is closed: the peer was removed");
            None
        }
        reason = &mut claim.close => {
            tracing::info!(%peer, reason = ?reason.ok(), "a peer's connection is closed");
            None
        }
    };
    let current = shared.inbound.release(peer, claim.number);
    if let Some(end) = ended {
        end.record(peer, &link);
        if current {
            (shared.events)(vec![PeerEvent::Silent(peer)]).await;
        }
    }
}

/// Reason for the end of a connection.
enum End {
    Closed { inside_frame: bool },
    Failed(io::Error),
    BadFrame(FrameError),
}

impl End {
    fn record(self, peer: NodeId, link: &LinkMetrics) {
        match self {
            End::Closed { inside_frame } => {
                tracing::info!(%peer, inside_frame, "a peer closed its connection")
            }
            End::Failed(error) => tracing::info!(%peer, %error, "a peer's connection failed"),
            End::BadFrame(error) => {
                link.frame_errors.add(1);
                tracing::warn!(%peer, %error, "a peer's connection is closed: it sent a bad frame");
            }
        }
    }
}

/// Delivers messages until the connection ends. It reads more only when the receiver has space.
async fn receive<S: AsyncRead + Unpin>(
    shared: &Shared,
    connection: Connection<S>,
    link: &LinkMetrics,
) -> End {
    let Connection { mut stream, peer, session, received, .. } = connection;
    let mut decoder = Decoder::new(session.features);
    let mut buffer = received;
    let mut filled = buffer.len();
    buffer.resize(READ_BYTES, 0);
    loop {
        let mut input = &buffer[..filled];
        link.bytes_received.add(filled as u64);
        loop {
            match decoder.decode(&mut input) {
                Ok(Some(messages)) => deliver(shared, peer, messages, link).await,
                Ok(None) => break,
                Err(error) => return End::BadFrame(error),
            }
        }
        filled = match stream.read(&mut buffer).await {
            Ok(0) => return End::Closed { inside_frame: decoder.is_inside_frame() },
            Ok(filled) => filled,
            Err(error) => return End::Failed(error),
        };
    }
}

async fn deliver(shared: &Shared, peer: NodeId, mut messages: Vec<PeerMessage>, link: &LinkMetrics) {
    for message in &mut messages {
        if let Some(PeerBody::NodeHeartbeat(heartbeat)) = &mut message.body {
            link.round_trip.on_receive(heartbeat);
        }
    }
    link.frames_received.add(1);
    link.messages_received.add(messages.len() as u64);
    let events = messages.into_iter().map(|message| PeerEvent::Message { from: peer, message });
    (shared.events)(events.collect()).await;
}
