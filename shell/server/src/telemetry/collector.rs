//! The HTTP client for the collector. It has the same TLS as the rest of the server, unlike the exporter's own clients.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{runtime::Handle, time::timeout};

use super::otlp_variable;

/// Longest response of a collector.
const COLLECTOR_RESPONSE_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct CollectorClient {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// The exporter's thread has no runtime of its own.
    runtime: Handle,
    time_limit: Duration,
}

impl CollectorClient {
    pub(super) fn from_environment() -> Result<CollectorClient, HttpError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match otlp_variable("CERTIFICATE") {
            Some(path) => certificates(&path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let tls = match otlp_variable("CLIENT_CERTIFICATE").zip(otlp_variable("CLIENT_KEY")) {
            Some((chain, key)) => tls
                .with_client_auth_cert(certificates(&chain)?, PrivateKeyDer::from_pem_slice(&read(&key)?)?)?,
            None => tls.with_no_client_auth(),
        };
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
        let time_limit_ms = otlp_variable("TIMEOUT").and_then(|text| text.parse().ok()).filter(|ms| *ms > 0);
        Ok(CollectorClient {
            client: Client::builder(TokioExecutor::new()).build(connector),
            runtime: Handle::current(),
            time_limit: time_limit_ms.map_or(OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, Duration::from_millis),
        })
    }
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    spelling::read_text_leniently(path.as_ref()).map_err(|error| format!("cannot read {path}: {error}"))
}

fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, HttpError> {
    Ok(CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<_, _>>()?)
}

#[async_trait]
impl HttpClient for CollectorClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (response, time_limit) = (self.client.request(request.map(Full::new)), self.time_limit);
        let exchange = async move {
            let (head, body) = response.await?.into_parts();
            let body = Limited::new(body, COLLECTOR_RESPONSE_BYTES_MAX).collect().await?;
            Ok::<_, HttpError>(Response::from_parts(head, body.to_bytes()))
        };
        self.runtime.spawn(async move { timeout(time_limit, exchange).await }).await??
    }
}
