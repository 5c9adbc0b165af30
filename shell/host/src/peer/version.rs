//! Asks a peer for its release before this node runs.

use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};
use types::NodeId;
use wire::{Features, Hello};

use super::{PeerTimeouts, Refusal, handshake::read_hello};
use crate::tls::{NodeIdentity, PeerTls};

/// The newest cluster version that a peer knows; 0 if its release names none.
///
/// This node offers only a protocol that no release has. The peer then responds with its hello, and records nothing.
///
/// # Errors
/// If the peer does not respond in time.
pub async fn ask_version(tls: &PeerTls, peer: NodeId, address: &str) -> Result<u32, Refusal> {
    let NodeIdentity { cluster, node } = tls.identity();
    let ours = Hello {
        protocol_min: u32::MAX,
        protocol_max: u32::MAX,
        features: Features::NONE,
        cluster,
        node,
        build: env!("CARGO_PKG_VERSION").into(),
        boot: 0,
        introduction: None,
    };
    let exchange = async {
        let (name, stream) =
            (NodeIdentity { cluster, node: peer }.server_name(), TcpStream::connect(address).await?);
        let mut stream = tls.connector().connect(name, stream).await?;
        stream.write_all(&ours.encode()).await?;
        stream.flush().await?;
        read_hello(&mut stream).await
    };
    let (hello, _) =
        timeout(PeerTimeouts::default().handshake, exchange).await.map_err(|_| Refusal::Timeout)??;
    Ok(hello.introduction.map_or(0, |said| said.cluster_version))
}
