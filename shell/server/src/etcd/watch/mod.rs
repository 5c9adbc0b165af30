//! The service `Watch`: many watches on one stream. Each receives every change of its keys (guarantee G-WATCH).
//!
//! A response is built when the stream has taken the previous one, and only then does the node get credit for more, a
//! quarter of a watch's buffer at a time. So a client that does not read costs no more than the bytes on their way to
//! it (see [`limits`]), and its watches keep their positions in the history. All watches of a stream share
//! this flow control; a client that needs independent watches opens a stream for each.

mod limits;
mod progress;
mod session;

use std::pin::Pin;

use doors::etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::watch_server;
use futures_util::{Stream, stream};
use tonic::{Request, Response, Status, Streaming};

use super::{call::Call, door::Door};
use crate::connections::Stopped;
use session::Session;

/// The service `Watch`.
#[derive(Debug)]
pub(super) struct Watch {
    door: Door,
}

impl Watch {
    pub fn new(door: Door) -> Watch {
        Watch { door }
    }
}

type Answers = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl watch_server::Watch for Watch {
    type WatchStream = Answers;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Answers>, Status> {
        let call = Call::of(request.metadata())?;
        let stopped = Stopped::of(request.extensions());
        let session = Session::new(self.door.clone(), call, stopped, request.into_inner())?;
        Ok(Response::new(Box::pin(stream::unfold(Box::new(session), Session::next))))
    }
}
