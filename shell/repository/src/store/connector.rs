//! The HTTP client for `object_store`: hyper with rustls. A request fails when it stalls, not when it is slow.

use std::{
    error::Error as StdError,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector as TcpConnector},
    rt::TokioExecutor,
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::{sync::Notify, time};

use crate::{Error, ErrorKind, manifest::MANIFEST_BYTES_MAX};

/// Time without any progress after which an attempt fails.
const STALL_TIME: Duration = Duration::from_secs(20);
/// Amount of a request's body that counts as progress.
const FRAME_BYTES: usize = 64 << 10;

#[derive(Clone, Debug)]
pub(super) struct Connector {
    client: Client<HttpsConnector<TcpConnector>, Upload>,
}

impl Connector {
    /// A client that trusts the certificates in this file, or else those of the system.
    pub fn new(ca_bundle: Option<&str>) -> Result<Connector, Error> {
        let certificates = match ca_bundle {
            Some(path) => CertificateDer::pem_file_iter(path)
                .and_then(|certificates| certificates.collect::<Result<Vec<_>, _>>())
                .map_err(|error| {
                    let message = format!("cannot read the certificates in {path}: {error}");
                    Error::new(ErrorKind::Usage, message, "set AWS_CA_BUNDLE to a PEM file")
                })?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let https = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        Ok(Connector { client: Client::builder(TokioExecutor::new()).build(https) })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = Arc::new(Notify::new());
        let request = request.map(|body| Upload {
            remaining_bytes: body.content_length(),
            body,
            chunk: Bytes::new(),
            progress: Arc::clone(&progress),
        });
        let mut response = pin!(self.client.request(request));
        let response = loop {
            tokio::select! {
                response = &mut response => break response.map_err(|error| broken(&error))?,
                () = progress.notified() => {}
                () = time::sleep(STALL_TIME) => return Err(stalled()),
            }
        };
        // The body is read here, so that a failure within it repeats the request.
        let (head, body) = response.into_parts();
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(download(body).await?)))
    }
}

async fn download(mut body: Incoming) -> Result<Vec<u8>, HttpError> {
    let mut bytes = Vec::with_capacity(body.size_hint().lower().min(MANIFEST_BYTES_MAX) as usize);
    while let Some(frame) = time::timeout(STALL_TIME, body.frame()).await.map_err(|_| stalled())? {
        if let Ok(data) = frame.map_err(|error| broken(&error))?.into_data() {
            if (bytes.len() + data.len()) as u64 > MANIFEST_BYTES_MAX {
                let message = format!("the response has more than {MANIFEST_BYTES_MAX} bytes");
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, message.into()));
            }
            bytes.extend_from_slice(&data);
        }
    }
    Ok(bytes)
}

/// An error after which `object_store` repeats the request. All requests of a repository are idempotent.
fn repeatable(message: String) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Request, message.into())
}

fn stalled() -> HttpError {
    repeatable(format!("the server did not respond for {} s", STALL_TIME.as_secs()))
}

/// Names all causes, because hyper's own message is only "client error".
fn broken(error: &(dyn StdError + 'static)) -> HttpError {
    let (mut message, mut cause) = (error.to_string(), error.source());
    while let Some(error) = cause {
        message = format!("{message}: {error}");
        cause = error.source();
    }
    repeatable(message)
}

/// The body of a request, in small frames. The connection takes a frame only when it has sent earlier frames.
#[derive(Debug)]
struct Upload {
    body: HttpRequestBody,
    /// The unsent rest of the body's last frame.
    chunk: Bytes,
    remaining_bytes: usize,
    progress: Arc<Notify>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let this = self.get_mut();
        while this.chunk.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => this.chunk = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }
        let data = this.chunk.split_to(this.chunk.len().min(FRAME_BYTES));
        this.remaining_bytes -= data.len();
        this.progress.notify_one();
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining_bytes == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining_bytes as u64)
    }
}
