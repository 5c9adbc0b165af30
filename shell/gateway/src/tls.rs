//! TLS of a client API: its own certificate, and the authority of its clients' certificates.
//!
//! A client's certificate is checked against the authority that is configured for clients, never against that of
//! the peers. If the client presents a certificate, the common name of its subject is the user's name.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use host::{
    log_limit::LogLimit,
    reloadable::{Current, FromFiles},
    tls::{
        TlsError,
        pem::{check_validity, read_authorities, read_pair, read_server_chain},
    },
};
use rustls::{
    ServerConfig,
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    version::{TLS12, TLS13},
};
use rustls_pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};
use tokio_rustls::TlsAcceptor;

/// Protocols of the etcd API within TLS, in order of preference.
pub const HTTP_2_AND_1: &[&[u8]] = &[b"h2", b"http/1.1"];
/// Protocol of the HTTP API.
pub const HTTP_1: &[&[u8]] = &[b"http/1.1"];
/// Clients of the Redis API negotiate no protocol.
pub const NO_PROTOCOLS: &[&[u8]] = &[];

/// Longest sleep before the expiry of a client's certificate, since the wall clock may jump.
const EXPIRY_SLEEP_MAX: Duration = Duration::from_secs(10);

type Verifier = Arc<dyn ClientCertVerifier>;

/// Whether clients must present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificates {
    /// A client without a certificate is rejected.
    Required,
    /// A client without a certificate is accepted. It has no user, or the user of its password or token.
    Optional,
}

/// TLS of an API for clients, with files in PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DoorCertificates {
    /// The server's certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// Private key of the certificate.
    pub key: PathBuf,
    /// Certificates of the CAs that sign client certificates. Without this setting, the server does not ask clients
    /// for a certificate.
    pub client_authority: Option<PathBuf>,
    /// Whether clients must present a certificate: `required` or `optional`. Both need `client_authority`.
    pub client_certificates: Option<ClientCertificates>,
}

impl DoorCertificates {
    /// Whether a client without a certificate is rejected.
    pub fn requires_certificates(&self) -> bool {
        self.client_authority.is_some() && self.client_certificates != Some(ClientCertificates::Optional)
    }
}

/// The checked TLS settings of a client API, read again when the files change. Sessions are not resumed, so that
/// every connection checks certificates again.
#[derive(Clone)]
pub struct DoorTls {
    files: DoorCertificates,
    protocols: &'static [&'static [u8]],
    current: Current<ServerConfig>,
    verifier: watch::Sender<Verifier>,
    rejections_logged: Arc<LogLimit>,
}

impl fmt::Debug for DoorTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DoorTls").finish_non_exhaustive()
    }
}

impl DoorTls {
    /// Reads the files, and checks that they match each other and are valid now. `protocols` are those of the API.
    ///
    /// # Errors
    /// [`TlsError`], naming the file at fault.
    pub fn load(files: &DoorCertificates, protocols: &'static [&'static [u8]]) -> Result<DoorTls, TlsError> {
        let (server, verifier) = DoorTls::read(files, protocols)?;
        let (current, verifier) = (Current::new(server), watch::Sender::new(verifier));
        Ok(DoorTls { files: files.clone(), protocols, current, verifier, rejections_logged: Arc::default() })
    }

    fn read(files: &DoorCertificates, protocols: &[&[u8]]) -> Result<(ServerConfig, Verifier), TlsError> {
        let chain = read_server_chain(&files.certificate)?;
        check_validity(&files.certificate, &chain[0])?;
        let provider = quorate_tls::provider();
        let pair = read_pair(&chain, &files.certificate, &files.key)?;
        // TLS 1.2 is allowed besides 1.3, since some of etcd's clients support nothing newer.
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .map_err(TlsError::library)?;
        let verifier = match &files.client_authority {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(path) => {
                let verifier = WebPkiClientVerifier::builder_with_provider(read_authorities(path)?, provider);
                let verifier =
                    if files.requires_certificates() { verifier } else { verifier.allow_unauthenticated() };
                verifier.build().map_err(TlsError::library)?
            }
        };
        let mut server = builder.with_client_cert_verifier(verifier.clone()).with_cert_resolver(pair);
        server.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok((server, verifier))
    }

    /// Completes when a handshake with this chain of a client would fail: a certificate has expired, or its authority was
    /// withdrawn.
    pub(crate) async fn until_invalid(&self, own: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) {
        let expiry_of = |certificate: &CertificateDer<'_>| {
            let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
            u64::try_from(parsed.validity().not_after.timestamp()).ok()
        };
        let expiries_s = Vec::from_iter(intermediates.iter().chain([own]).filter_map(expiry_of));
        let mut verifiers = self.verifier.subscribe();
        loop {
            let (verifier, now) = (verifiers.borrow_and_update().clone(), UnixTime::now());
            if verifier.verify_client_cert(own, intermediates, now).is_err() {
                return;
            }
            // A chain may have an expired certificate that the verification does not need.
            let next_s =
                expiries_s.iter().copied().filter(|at_s| *at_s >= now.as_secs()).min().unwrap_or(u64::MAX);
            while let Some(left_s) = next_s.checked_sub(UnixTime::now().as_secs()) {
                let wait = Duration::from_secs(left_s.max(1)).min(EXPIRY_SLEEP_MAX);
                if timeout(wait, verifiers.changed()).await.is_ok() {
                    break;
                }
            }
        }
    }

    /// Acceptor for connections of clients.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.config())
    }

    /// Limit of the log lines about failed handshakes.
    pub(crate) fn rejections_logged(&self) -> &LogLimit {
        &self.rejections_logged
    }

    pub(crate) fn config(&self) -> Arc<ServerConfig> {
        self.current.get()
    }
}

impl FromFiles for DoorTls {
    fn certificates(&self) -> Vec<PathBuf> {
        [Some(self.files.certificate.clone()), self.files.client_authority.clone()]
            .into_iter()
            .flatten()
            .collect()
    }

    fn secrets(&self) -> Vec<PathBuf> {
        vec![self.files.key.clone()]
    }

    fn reload(&self) -> Result<(), String> {
        let (server, verifier) =
            DoorTls::read(&self.files, self.protocols).map_err(|error| error.to_string())?;
        self.current.set(server);
        self.verifier.send_replace(verifier);
        Ok(())
    }
}

/// The common name of a client's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommonName(pub(crate) Arc<str>);

impl CommonName {
    /// The common name of a verified certificate; `None` if its subject has none.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<CommonName> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let name = parsed.subject().iter_common_name().next()?.as_str().ok()?;
        (!name.is_empty()).then(|| CommonName(name.into()))
    }
}
