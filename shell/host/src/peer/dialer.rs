//! Outgoing connection to one peer: connects, reconnects, and sends all queued messages in frames.

use std::{io, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::{TcpStream, lookup_host},
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout},
};
use types::NodeId;

use super::{
    LinkMetrics, PeerEvent, Refusal, Shared,
    backoff::Backoff,
    handshake::{self, Connection},
    sender::Sender,
    until_stopped,
};

/// Time limit for closing a connection cleanly.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Keeps a connection to the peer until `stopped`.
pub async fn run(shared: Arc<Shared>, peer: NodeId, address: String, mut stopped: watch::Receiver<bool>) {
    let link = shared.metrics.link(peer);
    let mut dialer = Dialer { shared: &shared, peer, address: &address, link, logged: String::new() };
    let mut backoff = Backoff::default();
    let timeouts = &shared.options.timeouts;
    loop {
        let connection = tokio::select! {
            connection = dialer.dial() => connection,
            () = until_stopped(&mut stopped) => return,
        };
        match connection {
            Ok(connection) => {
                let since = Instant::now();
                dialer.hold(connection, &mut stopped).await;
                if since.elapsed() >= timeouts.backoff_max {
                    backoff.reset();
                }
            }
            Err(error) => dialer.record(&error),
        }
        tokio::select! {
            () = sleep(backoff.next(timeouts)) => {}
            () = shared.reached_us[&peer].notified() => {}
            () = until_stopped(&mut stopped) => return,
        }
    }
}

/// Reason why no connection was made.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("the host name does not resolve: {0}")]
    Resolve(io::Error),
    #[error("{0}")]
    Connect(io::Error),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

struct Dialer<'a> {
    shared: &'a Shared,
    peer: NodeId,
    address: &'a str,
    link: Arc<LinkMetrics>,
    /// Last failure that was logged; empty after a connection.
    logged: String,
}

impl Dialer<'_> {
    fn record(&mut self, error: &DialError) {
        self.link.dial_failures.add(1);
        if let DialError::Refused(refusal) = error {
            self.shared.metrics.refused(refusal.kind());
        }
        // Each reason is logged once, not once per attempt.
        let reason = error.to_string();
        if reason != self.logged {
            tracing::warn!(peer = %self.peer, address = self.address, %reason, "cannot connect to a peer; retrying");
            self.logged = reason;
        }
    }

    async fn dial(&self) -> Result<Connection<impl AsyncRead + AsyncWrite + Send + use<>>, DialError> {
        let timeouts = &self.shared.options.timeouts;
        let stream = loop {
            tokio::select! {
                stream = self.connect() => break stream?,
                // The peer is reachable again. A new attempt is faster than waiting until TCP repeats the packets
                // that were lost before.
                () = self.shared.reached_us[&self.peer].notified() => {}
            }
        };
        handshake::prepare_socket(&stream, timeouts.confirm).map_err(DialError::Connect)?;
        let dialed = timeout(timeouts.handshake, handshake::dial(self.shared, self.peer, stream)).await;
        Ok(dialed.map_err(|_| Refusal::Timeout)??)
    }

    /// Connects to the first of the host name's addresses that responds.
    async fn connect(&self) -> Result<TcpStream, DialError> {
        let within = self.shared.options.timeouts.connect;
        let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
        let addresses = match timeout(within, lookup_host(self.address)).await.map_err(timed_out) {
            Ok(Ok(addresses)) => addresses,
            Ok(Err(error)) | Err(error) => return Err(DialError::Resolve(error)),
        };
        let mut failure = DialError::Resolve(io::Error::other("the host name has no address"));
        for address in addresses {
            match timeout(within, TcpStream::connect(address)).await.map_err(timed_out) {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) | Err(error) => failure = DialError::Connect(error),
            }
        }
        Err(failure)
    }

    /// Sends messages over the connection until it ends.
    async fn hold<S>(&mut self, connection: Connection<S>, stopped: &mut watch::Receiver<bool>)
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (peer, address) = (self.peer, self.address);
        let Connection { stream, session, hello, received, .. } = connection;
        tracing::info!(%peer, %address, build = ?hello.build, protocol = session.protocol, "connected to a peer");
        self.logged.clear();
        let queue = &self.shared.queues[&peer];
        let (mut read, write) = tokio::io::split(stream);
        let sender = Arc::new(Mutex::new(Sender::new(write, session.features, self.link.clone())));
        queue.open(Arc::downgrade(&sender));
        self.link.connects.add(1);
        (self.shared.events)(vec![PeerEvent::Up(peer)]).await;

        let error = tokio::select! {
            error = queue.keep_sending(&sender, self.shared.options.timeouts.write) => error,
            error = until_closed(&mut read, received) => error,
            () = until_stopped(stopped) => io::Error::other("this node is stopping"),
        };
        // A clean close fails if the connection is dead, which does not matter.
        let _ = timeout(SHUTDOWN_TIMEOUT, sender.lock().await.shutdown()).await;
        queue.close();
        tracing::info!(%peer, %address, reason = %error, "the connection to a peer ended");
        (self.shared.events)(vec![PeerEvent::Down(peer)]).await;
    }
}

/// Waits until the connection ends. The peer sends nothing after its hello, so a read returns only then.
async fn until_closed(read: &mut (impl AsyncRead + Unpin), received: Vec<u8>) -> io::Error {
    let outcome = if received.is_empty() { read.read(&mut [0]).await } else { Ok(received.len()) };
    match outcome {
        Ok(0) => io::Error::other("the peer closed it"),
        Ok(_) => io::Error::other("the peer sent data on a connection that is only for receiving"),
        Err(error) => error,
    }
}
