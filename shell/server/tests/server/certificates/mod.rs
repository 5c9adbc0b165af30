//! Certificates for a client API and its clients.

pub mod authority;

use std::{io, net::SocketAddr, path::Path, sync::Arc};

use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{PrivateKeyDer, ServerName};
use server::{ServerConfig, config::ClientCertificates};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint};

use super::support::config;
pub use authority::{Authority, Issued, NOW};

/// A server whose API has a certificate of this authority.
pub fn with_tls(
    directory: &Path,
    authority: &Authority,
    clients: Option<(&Authority, ClientCertificates)>,
) -> ServerConfig {
    let mut config = config(&directory.join("data"));
    config.etcd = Some("127.0.0.1:0".to_owned());
    config.etcd_tls = Some(authority::door(directory, authority, clients));
    config
}

/// TLS of a client that trusts this authority and presents this certificate.
pub fn connector(authority: &Authority, shown: Option<&Issued>, protocols: &[&[u8]]) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(authority.certificate.der().clone()).unwrap();
    let builder = ClientConfig::builder_with_provider(quorate_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let mut client = match shown {
        None => builder.with_no_client_auth(),
        Some(shown) => {
            let key = PrivateKeyDer::try_from(shown.key.serialize_der()).unwrap();
            builder.with_client_auth_cert(vec![shown.certificate.der().clone()], key).unwrap()
        }
    };
    client.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    TlsConnector::from(Arc::new(client))
}

pub async fn connect(etcd: SocketAddr, connector: TlsConnector) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::from(etcd.ip());
    connector.connect(name, TcpStream::connect(etcd).await?).await
}

/// A gRPC channel, for which both sides must have negotiated HTTP/2.
pub async fn channel(etcd: SocketAddr, connector: TlsConnector) -> Channel {
    let stream = connect(etcd, connector).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        let stream = stream.take().ok_or_else(|| io::Error::other("one connection is enough"));
        async move { stream }
    });
    Endpoint::from_static("http://127.0.0.1").connect_with_connector(connector).await.unwrap()
}
