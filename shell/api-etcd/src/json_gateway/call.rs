//! Runs one call of a gRPC service for the gateway.

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header, uri::PathAndQuery},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tonic::{
    Code, Status, Streaming,
    client::Grpc,
    metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap},
};
use tonic_prost::ProstCodec;

use super::{JsonGateway, body::Messages, failure};
use crate::call::OWN_PREFIX;

/// Headers with this prefix become metadata, under the rest of their name (grpc-gateway's `MetadataHeaderPrefix`).
const METADATA_PREFIX: &str = "grpc-metadata-";
/// Longest response that becomes one JSON object. The object is completely in memory while it is sent, and several
/// times as long. gRPC responses have no such limit.
const ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Messages of a request stream that the service has not taken yet.
const ASKED_MAX: usize = 1;

/// A call with one request and one response.
pub(super) async fn unary<Q, A>(gateway: &JsonGateway, method: &'static str, request: Request) -> Response
where
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Default + Serialize + 'static,
{
    let answered = async {
        let request = one::<Q>(gateway, request).await?;
        let mut grpc = ready(gateway).await;
        let path = PathAndQuery::from_static(method);
        grpc.unary(request, path, ProstCodec::<Q, A>::default()).await.map_err(say_how_long)
    };
    match answered.await {
        Ok(answer) => {
            let json = serde_json::to_vec(answer.get_ref()).expect("a message is plain data");
            respond(StatusCode::OK, answer.metadata(), Body::from(json))
        }
        Err(status) => failure::response(&status),
    }
}

/// A call with one request and a stream of responses.
pub(super) async fn stream<Q, A>(gateway: &JsonGateway, method: &'static str, request: Request) -> Response
where
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Default + Serialize + 'static,
{
    let answered = async {
        let request = one::<Q>(gateway, request).await?;
        let mut grpc = ready(gateway).await;
        let path = PathAndQuery::from_static(method);
        grpc.server_streaming(request, path, ProstCodec::<Q, A>::default()).await
    };
    match answered.await {
        Ok(answers) => lines(answers).await,
        Err(status) => failure::response(&status),
    }
}

/// A call with streams of requests and responses. The first request must be valid before the call begins. A later
/// invalid request ends the request stream, and the earlier ones still get their responses.
pub(super) async fn streams<Q, A>(gateway: &JsonGateway, method: &'static str, request: Request) -> Response
where
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Default + Serialize + 'static,
{
    let answered = async {
        let metadata = metadata(request.headers());
        let mut messages = Messages::new(request.into_body(), gateway.door.gateway().body_room().clone());
        let first = messages.first::<Q>().await?;
        let mut grpc = ready(gateway).await;
        let request = with(gateway, metadata, asked(first, messages));
        let path = PathAndQuery::from_static(method);
        grpc.streaming(request, path, ProstCodec::<Q, A>::default()).await
    };
    match answered.await {
        Ok(answers) => lines(answers).await,
        Err(status) => failure::response(&status),
    }
}

/// The requests of a stream.
fn asked<Q>(first: Option<Q>, messages: Messages) -> impl Stream<Item = Q> + Send + 'static
where
    Q: DeserializeOwned + Send + 'static,
{
    let (sender, asked) = mpsc::channel(ASKED_MAX);
    tokio::spawn(pass_on(first, messages, sender));
    stream::unfold(asked, |mut asked| async { asked.recv().await.map(|message| (message, asked)) })
}

/// Passes on requests until the body or the call ends.
async fn pass_on<Q: DeserializeOwned>(first: Option<Q>, mut messages: Messages, sender: mpsc::Sender<Q>) {
    let Some(first) = first else { return };
    if sender.send(first).await.is_err() {
        return;
    }
    loop {
        let next = tokio::select! {
            next = messages.next() => next,
            () = sender.closed() => return,
        };
        match next {
            Ok(Some(message)) => {
                if sender.send(message).await.is_err() {
                    return;
                }
            }
            Ok(None) => return,
            Err(status) => {
                tracing::debug!(reason = status.message(), "a stream of requests at the etcd gateway ended");
                return;
            }
        }
    }
}

/// The single message of a call; an empty body is an empty message.
async fn one<Q>(gateway: &JsonGateway, request: Request) -> Result<tonic::Request<Q>, Status>
where
    Q: Default + DeserializeOwned,
{
    let metadata = metadata(request.headers());
    let messages = Messages::new(request.into_body(), gateway.door.gateway().body_room().clone());
    let message = messages.only().await?.unwrap_or_default();
    Ok(with(gateway, metadata, message))
}

fn with<T>(gateway: &JsonGateway, metadata: MetadataMap, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::from_parts(metadata, Default::default(), message);
    request.extensions_mut().insert(gateway.connection.clone());
    request
}

async fn ready(gateway: &JsonGateway) -> Grpc<Router> {
    let mut grpc = Grpc::new(gateway.grpc.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
    let Ok(()) = grpc.ready().await;
    grpc
}

/// Explains the size limit to a client that requested a longer response.
fn say_how_long(status: Status) -> Status {
    if status.code() != Code::OutOfRange || !status.message().contains("decoded message length too large") {
        return status;
    }
    Status::resource_exhausted(format!(
        "quorate: the response exceeds the gateway's limit of {} MiB for a JSON object; set a limit and read the \
         range in parts, or use a gRPC client",
        ANSWER_BYTES_MAX / (1024 * 1024)
    ))
}

/// Metadata for the service from the headers.
fn metadata(headers: &HeaderMap) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    for (name, value) in headers {
        let name = match name.as_str() {
            name @ ("authorization" | "grpc-timeout") => name,
            name if name.starts_with(OWN_PREFIX) => name,
            name => match name.strip_prefix(METADATA_PREFIX) {
                Some(name) => name,
                None => continue,
            },
        };
        let key = name.parse::<AsciiMetadataKey>();
        let value = AsciiMetadataValue::try_from(value.as_bytes());
        if let (Ok(key), Ok(value)) = (key, value) {
            metadata.append(key, value);
        }
    }
    metadata
}

/// Responses as lines of JSON, sent once the first one is available.
async fn lines<A>(answers: tonic::Response<Streaming<A>>) -> Response
where
    A: Serialize + Send + 'static,
{
    let (metadata, mut answers, _) = answers.into_parts();
    let (status, first, going_on) = match answers.message().await {
        Ok(Some(answer)) => (StatusCode::OK, line(&answer), true),
        Ok(None) => (StatusCode::OK, Bytes::new(), false),
        Err(failed) => {
            let (status, line) = failure::line(&failed);
            (status, line.into(), false)
        }
    };
    let rest = stream::unfold(going_on.then_some(answers), |answers| async {
        let mut answers = answers?;
        match answers.message().await {
            Ok(Some(answer)) => Some((line(&answer), Some(answers))),
            Ok(None) => None,
            Err(failed) => Some((failure::line(&failed).1.into(), None)),
        }
    });
    let lines = stream::iter([first]).chain(rest).map(Ok::<_, std::convert::Infallible>);
    respond(status, &metadata, Body::from_stream(lines))
}

fn line<A: Serialize>(answer: &A) -> Bytes {
    let mut json = b"{\"result\":".to_vec();
    serde_json::to_writer(&mut json, answer).expect("a message is plain data");
    json.extend_from_slice(b"}\n");
    json.into()
}

fn respond(status: StatusCode, metadata: &MetadataMap, body: Body) -> Response {
    let mut response = (status, body).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert("grpc-metadata-content-type", HeaderValue::from_static("application/grpc"));
    for name in ["quorate-receipt", "quorate-session"] {
        if let Some(value) = metadata.get(name)
            && let Ok(value) = HeaderValue::from_bytes(value.as_encoded_bytes())
        {
            headers.insert(HeaderName::from_static(name), value);
        }
    }
    response
}
