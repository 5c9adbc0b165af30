//! A connection with h2's client. Both run on one thread, so the client answers before the server's next timer.

use std::{
    convert::Infallible,
    future::{pending, ready},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::http::{Extensions, Response};
use h2::client::{ResponseFuture, SendRequest};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    sync::mpsc,
    task::yield_now,
};

use super::*;

/// The client's end of a connection whose calls get the responses of `answer`.
fn open<F>(silence_check: Duration, answer: impl Fn() -> F + Send + Sync + 'static) -> DuplexStream
where
    F: Future<Output = Body> + Send + 'static,
{
    let (client, server) = duplex(1024 * 1024);
    let call = move |_, responder: Responder| {
        let response = answer().map(Response::new);
        async move { responder.send(pin!(response)).await }
    };
    tokio::spawn(serve(server, silence_check, Stopped::of(&Extensions::new()), call));
    client
}

async fn connect(stream: DuplexStream) -> (SendRequest<Bytes>, PingPong) {
    let (requests, mut connection) = h2::client::handshake(stream).await.unwrap();
    let pings = connection.ping_pong().unwrap();
    tokio::spawn(connection);
    (requests, pings)
}

fn request(requests: &mut SendRequest<Bytes>) -> ResponseFuture {
    requests.send_request(Request::get("http://node/").body(()).unwrap(), true).unwrap().0
}

#[tokio::test]
async fn a_silent_client_is_disconnected_unless_it_answers_pings() {
    const PING_FRAME: [u8; 5] = [0, 0, 8, 6, 0];
    const GO_AWAY_FRAME: [u8; 5] = [0, 0, 8, 7, 0];
    let open = || open(Duration::from_millis(1), || ready(Body::empty()));
    let (mut answering, _) = connect(open()).await;
    // Meanwhile the answering client needs several pings.
    for _ in 0..3 {
        let (mut silent, mut received) = (open(), Vec::new());
        silent.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        silent.read_to_end(&mut received).await.unwrap();
        for frame in [PING_FRAME, GO_AWAY_FRAME] {
            assert!(received.windows(frame.len()).any(|bytes| bytes == frame), "{frame:?}");
        }
    }
    assert_eq!(request(&mut answering).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_response_is_produced_only_as_fast_as_the_client_takes_it() {
    const BYTES: usize = 4 * SEND_BUFFER_BYTES_MAX;
    const CLIENT_WINDOW_BYTES: usize = 65_535;
    for piece_bytes in [512, 16 * 1024] {
        let produced = Arc::new(AtomicUsize::new(0));
        let counted = produced.clone();
        let (mut requests, mut pings) = connect(open(SILENCE_CHECK, move || {
            let counted = counted.clone();
            ready(Body::from_stream(stream::iter(0..BYTES / piece_bytes).map(move |_| {
                counted.fetch_add(piece_bytes, Ordering::Relaxed);
                Ok::<_, Infallible>(vec![7; piece_bytes])
            })))
        }))
        .await;
        let mut body = request(&mut requests).await.unwrap().into_body();
        let mut received = 0;
        while received < CLIENT_WINDOW_BYTES {
            received += body.data().await.unwrap().unwrap().len();
        }
        pings.ping(Ping::opaque()).await.unwrap();
        assert!(produced.load(Ordering::Relaxed) <= received + 2 * piece_bytes + 4 * 1024);

        body.flow_control().release_capacity(received).unwrap();
        while let Some(data) = body.data().await {
            let length = data.unwrap().len();
            received += length;
            body.flow_control().release_capacity(length).unwrap();
        }
        assert_eq!(received, BYTES);
    }
}

#[tokio::test]
async fn a_canceled_call_is_dropped_before_or_during_its_response() {
    for has_responded in [false, true] {
        let (calls, mut begun) = mpsc::unbounded_channel();
        let (mut requests, _) = connect(open(SILENCE_CHECK, move || {
            let (alive, dropped) = mpsc::channel::<Result<Bytes, Infallible>>(1);
            calls.send(alive).unwrap();
            async move {
                if !has_responded {
                    pending::<()>().await;
                }
                Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(dropped))
            }
        }))
        .await;
        let response = request(&mut requests);
        let alive = begun.recv().await.unwrap();
        yield_now().await;
        assert!(!alive.is_closed());
        drop(response);
        alive.closed().await;
    }
}

#[tokio::test]
async fn a_body_that_fails_resets_its_stream() {
    let failing = || ready(Body::from_stream(stream::iter([Ok("half"), Err("broken")])));
    let (mut requests, _) = connect(open(SILENCE_CHECK, failing)).await;
    let error = async {
        let mut body = request(&mut requests).await?.into_body();
        while body.data().await.transpose()?.is_some() {}
        Ok::<_, h2::Error>(())
    };
    assert_eq!(error.await.unwrap_err().reason(), Some(h2::Reason::INTERNAL_ERROR));
}

#[tokio::test]
async fn a_service_does_not_see_a_reset_as_the_end_of_its_requests() {
    let (client, server) = duplex(1024);
    let (ends, mut ended) = mpsc::unbounded_channel();
    let echo = move |request: Request<Body>, responder: Responder| {
        let ends = ends.clone();
        let end = stream::once(async move { ends.send("the service finished").map(|()| Bytes::new()) });
        let body =
            request.into_body().into_data_stream().filter_map(|data| ready(data.ok().map(Ok))).chain(end);
        async move { responder.send(pin!(ready(Response::new(Body::from_stream(body))))).await }
    };
    tokio::spawn(serve(server, SILENCE_CHECK, Stopped::of(&Extensions::new()), echo));
    let (mut requests, mut pings) = connect(client).await;
    let (response, mut call) =
        requests.send_request(Request::post("http://node/").body(()).unwrap(), false).unwrap();
    let response = response.await.unwrap();
    call.send_reset(Reason::CANCEL);
    for _ in 0..2 {
        pings.ping(Ping::opaque()).await.unwrap();
    }
    drop((response, call, requests));
    assert_eq!(ended.recv().await, None);
}
