//! Outgoing connection to one peer: connects, reconnects, and sends all queued messages in frames.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use node::{Mismatch, Roster};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, lookup_host},
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout},
};
use types::NodeId;

use super::{
    PeerEvent, Refusal, Shared,
    backoff::Backoff,
    handshake::{self, Connection},
    links::Link,
    resolver::Resolver,
    sender::Sender,
    until_stopped,
};

/// Time limit for closing a connection cleanly.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Keeps a connection to the peer until `stopped`. Each attempt tries the peer's addresses in turn.
pub async fn run(shared: Arc<Shared>, peer: NodeId, link: Arc<Link>, mut stopped: watch::Receiver<bool>) {
    let mut dialer = Dialer { shared: &shared, peer, link: &link, logged: BTreeMap::new() };
    let (mut backoff, mut resolvers) = (Backoff::default(), BTreeMap::<String, Resolver>::new());
    let timeouts = &shared.options.timeouts;
    loop {
        let addresses = shared.contacts().remove(&peer).unwrap_or_default();
        dialer.logged.retain(|address, _| addresses.contains(address));
        resolvers.retain(|address, _| addresses.contains(address));
        let mut has_answered = false;
        for address in addresses {
            let resolver = resolvers.entry(address.clone()).or_default();
            let connection = tokio::select! {
                connection = dialer.dial(&address, resolver) => connection,
                () = until_stopped(&mut stopped) => return,
            };
            has_answered |= connection.as_ref().err().is_none_or(DialError::follows_hello);
            match connection {
                Ok(connection) => {
                    let since = Instant::now();
                    dialer.hold(connection, &address, &mut stopped).await;
                    if since.elapsed() >= timeouts.backoff_max {
                        backoff.reset();
                    }
                    break;
                }
                Err(error) => dialer.record(address, &error),
            }
        }
        if !has_answered {
            shared.options.disks.report_absent(peer).await;
        }
        tokio::select! {
            () = sleep(backoff.next(timeouts)) => {}
            () = link.reached_us.notified() => {}
            () = until_stopped(&mut stopped) => return,
        }
    }
}

/// Exchanges hellos with a node at the first of these addresses that answers, and closes the connection.
pub async fn greet(shared: &Shared, peer: NodeId, addresses: &[String]) {
    let timeouts = &shared.options.timeouts;
    for address in addresses {
        let attempt = async {
            let stream = connect(address, &mut Resolver::default(), timeouts.connect).await?;
            let dialed = timeout(timeouts.handshake, handshake::dial(shared, peer, stream)).await;
            let mut connection = dialed.map_err(|_| Refusal::Timeout)??;
            // A clean close fails if the connection is dead, which does not matter.
            let _ = timeout(SHUTDOWN_TIMEOUT, connection.stream.shutdown()).await;
            Ok(())
        };
        if attempt.await.as_ref().err().is_none_or(DialError::follows_hello) {
            return;
        }
    }
}

/// Identifies the node at an address by its certificate, and leaves the address to that node's dialer.
pub async fn seek(shared: Arc<Shared>, address: String, mut stopped: watch::Receiver<bool>) {
    let timeouts = &shared.options.timeouts;
    let search = async {
        let (mut backoff, mut logged, mut resolver) =
            (Backoff::default(), String::new(), Resolver::default());
        while shared.options.disks.read(Roster::is_new) {
            match identify(&shared, &address, &mut resolver).await {
                Ok(peer) if peer == shared.options.node => return,
                Ok(peer) => {
                    shared.addresses().insert(peer, address.clone());
                    return shared.found_address.notify_one();
                }
                Err(error) if error.to_string() != logged => {
                    logged = error.to_string();
                    tracing::warn!(%address, reason = %logged, "cannot connect to an address in `join`; retrying");
                }
                Err(_) => {}
            }
            sleep(backoff.next(timeouts)).await;
        }
    };
    tokio::select! {
        () = search => {}
        () = until_stopped(&mut stopped) => {}
    }
}

async fn identify(shared: &Shared, address: &str, resolver: &mut Resolver) -> Result<NodeId, DialError> {
    let timeouts = &shared.options.timeouts;
    let stream = connect(address, resolver, timeouts.connect).await?;
    let identified = timeout(timeouts.handshake, handshake::identify(shared, stream)).await;
    Ok(identified.map_err(|_| Refusal::Timeout)??)
}

/// Connects to the first of the host name's addresses that responds.
async fn connect(address: &str, resolver: &mut Resolver, within: Duration) -> Result<TcpStream, DialError> {
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    let address = address.to_owned();
    let lookup = async move { Ok(lookup_host(address).await?.collect()) };
    let addresses = resolver.resolve(lookup, within).await.map_err(DialError::Resolve)?;
    let mut failure = DialError::Resolve(io::Error::other("the host name has no address"));
    for address in addresses {
        match timeout(within, TcpStream::connect(address)).await.map_err(timed_out) {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) | Err(error) => failure = DialError::Connect(error),
        }
    }
    Err(failure)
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

impl DialError {
    /// Whether the peer has introduced itself to the roster.
    fn follows_hello(&self) -> bool {
        matches!(self, DialError::Refused(Refusal::Mismatch(_) | Refusal::Unrecorded(_)))
    }
}

struct Dialer<'a> {
    shared: &'a Shared,
    peer: NodeId,
    link: &'a Link,
    /// Last failure that was logged for each address; empty after a connection.
    logged: BTreeMap<String, String>,
}

impl Dialer<'_> {
    fn record(&mut self, address: String, error: &DialError) {
        if let DialError::Refused(Refusal::Mismatch(Mismatch::Applicant { .. } | Mismatch::Invited { .. })) =
            error
        {
            // A step of an admission is no failure.
            return;
        }
        self.link.metrics.dial_failures.add(1);
        if let DialError::Refused(refusal) = error {
            self.shared.metrics.refused(refusal.kind());
        }
        // Each reason is logged once, not once per attempt.
        let reason = error.to_string();
        if self.logged.get(&address) != Some(&reason) {
            tracing::warn!(peer = %self.peer, %address, %reason, "cannot connect to a peer; retrying");
            self.logged.insert(address, reason);
        }
    }

    async fn dial(
        &self,
        address: &str,
        resolver: &mut Resolver,
    ) -> Result<Connection<impl AsyncRead + AsyncWrite + Send + use<>>, DialError> {
        let timeouts = &self.shared.options.timeouts;
        let stream = loop {
            tokio::select! {
                stream = connect(address, resolver, timeouts.connect) => break stream?,
                // The peer is reachable again. A new attempt is faster than waiting until TCP repeats the packets
                // that were lost before.
                () = self.link.reached_us.notified() => {}
            }
        };
        handshake::prepare_socket(&stream, timeouts.confirm).map_err(DialError::Connect)?;
        let dialed = timeout(timeouts.handshake, handshake::dial(self.shared, self.peer, stream)).await;
        Ok(dialed.map_err(|_| Refusal::Timeout)??)
    }

    /// Sends messages over the connection until it ends.
    async fn hold<S>(&mut self, connection: Connection<S>, address: &str, stopped: &mut watch::Receiver<bool>)
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let peer = self.peer;
        let Connection { stream, session, hello, received, .. } = connection;
        tracing::info!(%peer, %address, build = ?hello.build, protocol = session.protocol, "connected to a peer");
        self.logged.clear();
        let Link { queue, metrics, .. } = self.link;
        let (mut read, write) = tokio::io::split(stream);
        let sender = Arc::new(Mutex::new(Sender::new(write, session.features, metrics.clone())));
        queue.open(Arc::downgrade(&sender));
        metrics.connects.add(1);
        (self.shared.events)(vec![PeerEvent::Up(peer)]).await;

        let error = tokio::select! {
            error = queue.keep_sending(&sender, self.shared.options.timeouts.write) => error,
            error = until_closed(&mut read, received) => error,
            () = self.shared.options.disks.until_outdated(&hello) => io::Error::other("the peer was removed"),
            () = until_stopped(stopped) => io::Error::other("this node is stopping, or the peer was removed"),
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
