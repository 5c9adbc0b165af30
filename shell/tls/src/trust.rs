//! The verification of servers.
//!
//! A server needs a certificate from a trusted authority, or must present a trusted certificate itself: `openssl req
//! -x509` marks a self-signed certificate as an authority, which webpki never accepts from a server. In both cases the
//! name, the dates, the purpose and the handshake's signature are checked.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms, ring},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
    sign::SingleCertAndKey,
};

use crate::{Unusable, advice::webpki_error};

/// The cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "only `aws-lc-rs` has post-quantum algorithms, and it would add minutes to each build"
)]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The certificates that a client trusts.
#[derive(Debug)]
pub struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Trusts all these certificates, and fails if one is damaged.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Arc<Trust>, Unusable> {
        let trust = Trust::of_bundle(certificates);
        if trust.roots.len() == trust.certificates.len() { Ok(trust) } else { Err(Unusable::NoCertificate) }
    }

    /// Trusts the usable certificates of a bundle, such as the system's.
    pub fn of_bundle(certificates: Vec<CertificateDer<'static>>) -> Arc<Trust> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let algorithms = provider().signature_verification_algorithms;
        Arc::new(Trust { certificates, roots, algorithms })
    }

    /// Whether no server is trusted.
    pub fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }

    /// The settings of a client, which presents `identity` to servers that request a certificate.
    pub fn client(self: &Arc<Trust>, identity: Option<Arc<SingleCertAndKey>>) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(self.clone());
        match identity {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        }
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)
        {
            Err(Error::InvalidCertificate(error))
                if matches!(webpki_error(&error), Some(webpki::Error::CaUsedAsEndEntity))
                    && self.certificates.iter().any(|trusted| trusted[..] == certificate[..]) =>
            {
                check_dates_and_purpose(certificate, now)?
            }
            verified => verified?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// webpki stops at its first objection, so it may have checked neither.
fn check_dates_and_purpose(certificate: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let purposes = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > parsed.validity().not_after.timestamp() {
        Err(CertificateError::Expired)
    } else if purposes.is_some_and(|purposes| !purposes.value.server_auth) {
        Err(CertificateError::InvalidPurpose)
    } else {
        Ok(())
    }
}
