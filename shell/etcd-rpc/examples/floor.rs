//! Baseline for the cost of gRPC: a server that responds to every put and range immediately, without a store.
//!
//! `cargo run --release -p etcd-rpc --example floor -- 127.0.0.1:2379`, and in a second terminal `quorate bench
//! --target etcd --endpoints 127.0.0.1:2379 --server-pid PID`.

use std::{convert::Infallible, future::ready, net::SocketAddr};

use etcd::pb::etcdserverpb as pb;
use prost::Message;
use tonic::{Request, Response, Status, body::Body, codegen::http, server::Grpc, transport::Server};
use tonic_prost::ProstCodec;
use tower::service_fn;

/// Decodes a request of type `Q`, and responds with only a header, which all responses have as their first field.
async fn unary<Q: Message + Default + 'static>(request: http::Request<Body>) -> http::Response<Body> {
    let respond = |_: Request<Q>| {
        let header = Some(pb::ResponseHeader { revision: 1, ..pb::ResponseHeader::default() });
        ready(Ok::<_, Status>(Response::new(pb::PutResponse { header, prev_kv: None })))
    };
    Grpc::new(ProstCodec::<pb::PutResponse, Q>::default()).unary(service_fn(respond), request).await
}

async fn answer(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    Ok(match request.uri().path() {
        "/etcdserverpb.KV/Put" => unary::<pb::PutRequest>(request).await,
        "/etcdserverpb.KV/Range" => unary::<pb::RangeRequest>(request).await,
        "/etcdserverpb.KV/DeleteRange" => unary::<pb::DeleteRangeRequest>(request).await,
        _ => Status::unimplemented("this server answers puts and ranges alone").into_http(),
    })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address: SocketAddr = std::env::args().nth(1).ok_or("name an address to serve on")?.parse()?;
    Server::builder().serve(address, service_fn(answer)).await?;
    Ok(())
}
