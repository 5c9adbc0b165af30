//! Opens a connection: TLS, the peer's identity from its certificate, and a hello in each direction. The dialer
//! sends its hello first. The acceptor always responds with its own, so that both sides can name the reason if they
//! are incompatible.

use std::{io, os::fd::AsFd, time::Duration};

use node::Mismatch;
use rustls::{AlertDescription, CertificateError};
use rustls_pki_types::CertificateDer;
use storage::DiskError;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::TcpStream,
};
use types::NodeId;
use wire::{Hello, HelloError, Session, hello::HELLO_BYTES_MAX, negotiate};

use super::Shared;
use crate::tls::{IdentityError, NodeIdentity};

/// An authenticated connection.
pub struct Connection<S> {
    /// The encrypted stream.
    pub stream: S,
    /// The peer, from its certificate.
    pub peer: NodeId,
    /// Protocol version and features that both sides agreed on.
    pub session: Session,
    /// The peer's hello, for the log.
    pub hello: Hello,
    /// Bytes received after the hello: the beginning of the first frame.
    pub received: Vec<u8>,
}

/// Reasons why a connection was rejected. No message was exchanged.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The peer was too slow.
    #[error("the handshake timed out; check that the address is a node's peer port, and check the network")]
    Timeout,
    /// The connection ended early.
    #[error("the peer closed the connection before its hello; its log has the reason")]
    Closed,
    /// The network failed.
    #[error("the connection failed: {0}")]
    Io(io::Error),
    /// The received data is not TLS.
    #[error("the TLS handshake failed: {0}; check that the address is a node's peer port")]
    NotTls(rustls::Error),
    /// The peer presented no certificate.
    #[error("the other side presented no certificate; only members of the cluster may connect")]
    NoCertificate,
    /// The certificate is invalid, or signed by another authority.
    #[error("the peer's certificate is not acceptable: {}", quorate_tls::explain(&.0.clone().into()))]
    Untrusted(CertificateError),
    /// The certificate has expired or is not valid yet.
    #[error(
        "the peer's certificate is expired or not yet valid: {0}; issue a new certificate, or correct the clocks"
    )]
    Expired(CertificateError),
    /// The certificate belongs to another node than expected.
    #[error("the peer's certificate belongs to another node: {0}; check the peer's address")]
    WrongIdentity(CertificateError),
    /// The certificate names no node.
    #[error("the peer's certificate is for {0}")]
    NoIdentity(IdentityError),
    /// The peer rejected this node's certificate.
    #[error("the peer rejected this node's certificate ({0:?}); its log has the reason")]
    RefusedByPeer(AlertDescription),
    /// The hellos are incompatible.
    #[error(transparent)]
    Hello(#[from] HelloError),
    /// The records of disks or members do not match.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// The peer's disk could not be recorded.
    #[error("this node cannot record the peer's disk: {0}; check this node's data directory")]
    Unrecorded(DiskError),
    /// Too many other connections are in their handshake.
    #[error("too many handshakes are in progress")]
    Crowded,
}

/// Kinds of rejections, as counted in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// See [`Refusal::Timeout`].
    Timeout,
    /// See [`Refusal::Closed`] and [`Refusal::Io`].
    Closed,
    /// See [`Refusal::NotTls`].
    NotTls,
    /// See [`Refusal::NoCertificate`].
    NoCertificate,
    /// See [`Refusal::Untrusted`].
    Untrusted,
    /// See [`Refusal::Expired`].
    Expired,
    /// See [`Refusal::WrongIdentity`], [`Refusal::NoIdentity`] and [`HelloError::WrongNode`].
    WrongNode,
    /// See [`HelloError::WrongCluster`].
    WrongCluster,
    /// One of the two nodes is not a member: it was removed, or is not admitted.
    NotMember,
    /// See [`Refusal::RefusedByPeer`].
    RefusedByPeer,
    /// See [`HelloError::NoCommonVersion`], [`Mismatch::PeerRelease`] and [`Mismatch::OwnRelease`].
    NoCommonVersion,
    /// Any other [`HelloError`].
    BadHello,
    /// See [`Mismatch::Members`].
    OtherMembers,
    /// One of the two nodes has another disk than before, or has lost it.
    OtherDisk,
    /// One of the two nodes runs on an old copy of its disk.
    OldCopy,
    /// See [`Refusal::Unrecorded`].
    Unrecorded,
    /// See [`Refusal::Crowded`].
    Crowded,
}

impl RefusalKind {
    /// All kinds.
    pub const ALL: [RefusalKind; 17] = [
        RefusalKind::Timeout,
        RefusalKind::Closed,
        RefusalKind::NotTls,
        RefusalKind::NoCertificate,
        RefusalKind::Untrusted,
        RefusalKind::Expired,
        RefusalKind::WrongNode,
        RefusalKind::WrongCluster,
        RefusalKind::NotMember,
        RefusalKind::RefusedByPeer,
        RefusalKind::NoCommonVersion,
        RefusalKind::BadHello,
        RefusalKind::OtherMembers,
        RefusalKind::OtherDisk,
        RefusalKind::OldCopy,
        RefusalKind::Unrecorded,
        RefusalKind::Crowded,
    ];

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            RefusalKind::Timeout => "timeout",
            RefusalKind::Closed => "closed",
            RefusalKind::NotTls => "not_tls",
            RefusalKind::NoCertificate => "no_certificate",
            RefusalKind::Untrusted => "untrusted",
            RefusalKind::Expired => "expired",
            RefusalKind::WrongNode => "wrong_node",
            RefusalKind::WrongCluster => "wrong_cluster",
            RefusalKind::NotMember => "not_member",
            RefusalKind::RefusedByPeer => "refused_by_peer",
            RefusalKind::NoCommonVersion => "no_common_version",
            RefusalKind::BadHello => "bad_hello",
            RefusalKind::OtherMembers => "other_members",
            RefusalKind::OtherDisk => "other_disk",
            RefusalKind::OldCopy => "old_copy",
            RefusalKind::Unrecorded => "unrecorded",
            RefusalKind::Crowded => "crowded",
        }
    }
}

impl Refusal {
    /// The kind under which it is counted.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Refusal::Timeout => RefusalKind::Timeout,
            Refusal::Closed | Refusal::Io(_) => RefusalKind::Closed,
            Refusal::NotTls(_) => RefusalKind::NotTls,
            Refusal::NoCertificate => RefusalKind::NoCertificate,
            Refusal::Untrusted(_) => RefusalKind::Untrusted,
            Refusal::Expired(_) => RefusalKind::Expired,
            Refusal::WrongIdentity(_) | Refusal::NoIdentity(_) => RefusalKind::WrongNode,
            Refusal::RefusedByPeer(_) => RefusalKind::RefusedByPeer,
            Refusal::Mismatch(Mismatch::Members { .. }) => RefusalKind::OtherMembers,
            Refusal::Mismatch(Mismatch::PeerCopy { .. } | Mismatch::OwnCopy { .. }) => RefusalKind::OldCopy,
            Refusal::Mismatch(Mismatch::PeerDisk { .. } | Mismatch::OwnDisk { .. }) => RefusalKind::OtherDisk,
            Refusal::Mismatch(
                Mismatch::BelowFloor { .. } | Mismatch::PeerRelease { .. } | Mismatch::OwnRelease { .. },
            ) => RefusalKind::NoCommonVersion,
            Refusal::Mismatch(_) => RefusalKind::NotMember,
            Refusal::Unrecorded(_) => RefusalKind::Unrecorded,
            Refusal::Crowded => RefusalKind::Crowded,
            Refusal::Hello(HelloError::WrongCluster { .. }) => RefusalKind::WrongCluster,
            Refusal::Hello(HelloError::WrongNode { .. }) => RefusalKind::WrongNode,
            Refusal::Hello(HelloError::NoCommonVersion { .. }) => RefusalKind::NoCommonVersion,
            Refusal::Hello(_) => RefusalKind::BadHello,
        }
    }
}

/// Extracts TLS errors, which arrive inside I/O errors.
impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Refusal {
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()).cloned();
        match tls {
            Some(rustls::Error::NoCertificatesPresented) => Refusal::NoCertificate,
            Some(rustls::Error::AlertReceived(alert)) => Refusal::RefusedByPeer(alert),
            Some(rustls::Error::InvalidCertificate(error)) => match error {
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => Refusal::Expired(error),
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                    Refusal::WrongIdentity(error)
                }
                error => Refusal::Untrusted(error),
            },
            Some(error) => Refusal::NotTls(error),
            None if error.kind() == io::ErrorKind::UnexpectedEof => Refusal::Closed,
            None => Refusal::Io(error),
        }
    }
}

/// Opens a connection to `peer`, and runs the handshake.
pub async fn dial(
    shared: &Shared,
    peer: NodeId,
    stream: TcpStream,
) -> Result<Connection<tokio_rustls::client::TlsStream<TcpStream>>, Refusal> {
    let identity = NodeIdentity { cluster: shared.options.cluster, node: peer };
    let mut stream = shared.options.tls.connector().connect(identity.server_name(), stream).await?;
    let got = node_of(shared, stream.get_ref().1.peer_certificates())?;
    if got != peer {
        return Err(HelloError::WrongNode { expected: peer, got }.into());
    }
    let ours = shared.hello(peer);
    stream.write_all(&ours.encode()).await?;
    stream.flush().await?;
    let (hello, received) = read_hello(&mut stream).await?;
    let session = negotiate(&ours, &hello, peer)?;
    let checked = shared.options.disks.check(peer, &hello).await;
    shared.options.disks.report_applicant(&hello);
    checked?;
    Ok(Connection { stream, peer, session, hello, received })
}

/// The node at the other end of a connection, from its certificate. The connection is then closed.
pub async fn identify(shared: &Shared, stream: TcpStream) -> Result<NodeId, Refusal> {
    let tls = &shared.options.tls;
    let mut stream = tls.connector_to_any_node().connect(tls.identity().server_name(), stream).await?;
    let peer = node_of(shared, stream.get_ref().1.peer_certificates())?;
    // The peer may have disconnected already.
    let _ = stream.shutdown().await;
    Ok(peer)
}

/// Runs the handshake of an accepted connection.
pub async fn accept(
    shared: &Shared,
    stream: TcpStream,
) -> Result<Connection<tokio_rustls::server::TlsStream<BufReader<TcpStream>>>, Refusal> {
    /// Without a buffer, rustls reads as little as 4 KiB with each system call.
    const SOCKET_READ_BYTES: usize = 64 * 1024;
    let stream = BufReader::with_capacity(SOCKET_READ_BYTES, stream);
    let mut stream = shared.options.tls.acceptor().accept(stream).await?;
    let peer = node_of(shared, stream.get_ref().1.peer_certificates())?;
    if peer == shared.options.node {
        return Err(Mismatch::Stranger { peer }.into());
    }
    // Only the hello can tell whether an unknown node is a stranger, or newer than this node's topology.
    let (hello, received) = read_hello(&mut stream).await?;
    let checked = match negotiate(&shared.hello(peer), &hello, peer) {
        Ok(session) => shared.options.disks.check(peer, &hello).await.map(|()| session),
        Err(error) => Err(error.into()),
    };
    // The response includes what is now known about the peer.
    stream.write_all(&shared.hello(peer).encode()).await?;
    stream.flush().await?;
    match checked {
        Ok(session) => Ok(Connection { stream, peer, session, hello, received }),
        Err(error) => {
            // The peer reads this node's hello and finds the same problem. It may have disconnected already.
            let _ = stream.shutdown().await;
            Err(error)
        }
    }
}

/// The node of this cluster that the certificate names.
fn node_of(shared: &Shared, certificates: Option<&[CertificateDer<'_>]>) -> Result<NodeId, Refusal> {
    let certificate = certificates.and_then(|chain| chain.first()).ok_or(Refusal::NoCertificate)?;
    let identity = NodeIdentity::of_certificate(certificate).map_err(Refusal::NoIdentity)?;
    let ours = shared.options.cluster;
    if identity.cluster != ours {
        return Err(HelloError::WrongCluster { ours, theirs: identity.cluster }.into());
    }
    Ok(identity.node)
}

pub(super) async fn read_hello(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<(Hello, Vec<u8>), Refusal> {
    let mut buffer = [0; HELLO_BYTES_MAX];
    let mut filled = 0;
    loop {
        if let Some((hello, taken)) = Hello::decode(&buffer[..filled])? {
            return Ok((hello, buffer[taken..filled].to_vec()));
        }
        assert!(filled < buffer.len(), "a hello is whole, or refused, within its limit");
        match stream.read(&mut buffer[filled..]).await? {
            0 => return Err(Refusal::Closed),
            count => filled += count,
        }
    }
}

/// Sets options of a connection: small frames are sent without delay, a peer that acknowledges nothing for
/// `confirm` counts as lost, and idle connections are probed.
pub fn prepare_socket(stream: &TcpStream, confirm: Duration) -> io::Result<()> {
    use rustix::net::sockopt;
    let socket = stream.as_fd();
    stream.set_nodelay(true)?;
    sockopt::set_tcp_user_timeout(socket, u32::try_from(confirm.as_millis()).unwrap_or(u32::MAX))?;
    sockopt::set_tcp_keepidle(socket, Duration::from_secs(10))?;
    sockopt::set_tcp_keepintvl(socket, Duration::from_secs(5))?;
    sockopt::set_socket_keepalive(socket, true)?;
    Ok(())
}
