//! TLS to servers whose certificates come from a given authority, with an optional client certificate.

use std::{fmt, io, path::Path, sync::Arc};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore, crypto::ring};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{self, Channel, Endpoint};
use tower::service_fn;

use crate::failure::Failure;

/// Negotiated protocol: HTTP/2, for gRPC.
const PROTOCOL: &[u8] = b"h2";

/// TLS settings of a connection. Clones share them.
#[derive(Clone)]
pub struct Tls(TlsConnector);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// Settings from these PEM files: the authority of the server's certificate, and the client's certificate and
    /// key.
    ///
    /// # Errors
    /// If a file cannot be read or is invalid, or the key does not match the certificate.
    pub fn new(authority: &Path, identity: Option<(&Path, &Path)>) -> Result<Tls, Failure> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(authority)? {
            roots.add(certificate).map_err(|error| unusable(authority, &error))?;
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(authority, &error))?
            .with_root_certificates(roots);
        let mut client = match identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let private =
                    PrivateKeyDer::from_pem_slice(&pem(key)?).map_err(|error| unusable(key, &error))?;
                let shown = builder.with_client_auth_cert(certificates(certificate)?, private);
                shown.map_err(|error| unusable(key, &error))?
            }
        };
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Tls(TlsConnector::from(Arc::new(client))))
    }

    /// Connects to a server whose certificate must have the host name or address in this URI.
    ///
    /// # Errors
    /// If it cannot be reached, or one side rejects the other's certificate.
    pub async fn connect(self, uri: Uri) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let authority = uri.authority().ok_or_else(|| io::Error::other("the endpoint names no host"))?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let stream = TcpStream::connect((host.as_str(), authority.port_u16().unwrap_or(443))).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        Ok(TokioIo::new(self.0.connect(name, stream).await?))
    }
}

/// Opens a connection, with TLS if there are settings for it.
///
/// # Errors
/// If the endpoint cannot be reached, or one side rejects the other's certificate.
pub fn open(endpoint: Endpoint, tls: Option<Tls>) -> BoxFuture<'static, Result<Channel, transport::Error>> {
    Box::pin(async move {
        let Some(tls) = tls else { return endpoint.connect().await };
        endpoint.connect_with_connector(service_fn(move |uri| tls.clone().connect(uri))).await
    })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem(path)?).collect();
    let found = read.map_err(|error| unusable(path, &error))?;
    if found.is_empty() { Err(unusable(path, &"it has no certificate")) } else { Ok(found) }
}

fn pem(path: &Path) -> Result<Vec<u8>, Failure> {
    spelling::read_text_leniently(path).map_err(|error| unusable(path, &error))
}

fn unusable(path: &Path, why: &dyn std::fmt::Display) -> Failure {
    Failure::usage(format!("{} cannot be used for TLS: {why}", path.display()))
        .next("name files in PEM: an authority's certificate; and, if one is asked for, a certificate with its own key")
}
