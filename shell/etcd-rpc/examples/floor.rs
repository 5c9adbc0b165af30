//! Baseline for the cost of gRPC: a server that responds to every put and range immediately, without a store.
//!
//! `cargo run --release -p etcd-rpc --example floor -- 127.0.0.1:2379`, and in a second terminal `quorate bench
//! --target etcd --endpoints 127.0.0.1:2379 --server-pid PID`. See docs/internals/figures.md.

use std::net::SocketAddr;

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::kv_server::{Kv, KvServer};
use tonic::{Request, Response, Status, transport::Server};

#[derive(Debug)]
struct Floor;

fn absent<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("this server answers puts and ranges alone"))
}

#[tonic::async_trait]
impl Kv for Floor {
    async fn put(&self, _: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let header = Some(pb::ResponseHeader { revision: 1, ..pb::ResponseHeader::default() });
        Ok(Response::new(pb::PutResponse { header, prev_kv: None }))
    }

    async fn range(&self, _: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let header = Some(pb::ResponseHeader { revision: 1, ..pb::ResponseHeader::default() });
        Ok(Response::new(pb::RangeResponse { header, ..pb::RangeResponse::default() }))
    }

    type RangeStreamStream = tokio_stream::Empty<Result<pb::RangeStreamResponse, Status>>;

    async fn range_stream(
        &self,
        _: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        absent()
    }

    async fn delete_range(
        &self,
        _: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        Ok(Response::new(pb::DeleteRangeResponse::default()))
    }

    async fn txn(&self, _: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        absent()
    }

    async fn compact(
        &self,
        _: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        absent()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address: SocketAddr = std::env::args().nth(1).ok_or("name an address to serve on")?.parse()?;
    Server::builder().add_service(KvServer::new(Floor)).serve(address).await?;
    Ok(())
}
