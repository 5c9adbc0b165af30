//! One request with its connection, and the two ways to end it: a response, or closing the connection.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Instant,
};

use bytes::Bytes;
use gateway::{Caller, streams::FetchReservation};
use kafka::{
    Api, Failure, FrameError, Request,
    codec::Wire,
    messages::{ApiVersionsRequest, ApiVersionsResponse},
};
use stream::{Producer, Transactional};

use super::{Leader, api::KafkaApi, keyspace::FIRST_SHARD, positions::Positions};

/// The reason why a connection ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum Close {
    #[error("the client disconnected: {0}")]
    Disconnected(#[from] io::Error),
    #[error("the server stops")]
    Stopping,
    #[error("the client was idle or slow for too long")]
    TimedOut,
    #[error("a request has {count} {what}, and the limit is {limit}")]
    TooLarge { what: &'static str, count: usize, limit: usize },
    #[error(transparent)]
    Unanswerable(#[from] FrameError),
    #[error("the client is refused: {0}")]
    Denied(&'static str),
    /// The gate has refused the client, or its login has ended.
    #[error("the client is refused: {0}")]
    Refused(Failure),
    /// A client that still waits for the response reconnects and retries.
    #[error("a request about a transaction may be a delayed copy")]
    Stale,
    #[error("a request failed, and no response can say so: {0}")]
    Failed(Failure),
}

impl Close {
    /// The label in the metrics.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Close::Disconnected(_) => "client",
            Close::Stopping => "stopping",
            Close::TimedOut => "timeout",
            Close::TooLarge { .. } | Close::Unanswerable(_) => "invalid",
            Close::Denied(_) | Close::Refused(_) => "denied",
            Close::Stale => "stale",
            Close::Failed(_) => "failed",
        }
    }

    pub(super) fn needs_attention(&self) -> bool {
        !matches!(self, Close::Disconnected(_) | Close::Stopping | Close::TimedOut | Close::Stale)
    }

    /// Refuses a request that has more of something than its limit.
    pub(super) fn if_above(limit: usize, count: usize, what: &'static str) -> Result<(), Close> {
        if count > limit { Err(Close::TooLarge { what, count, limit }) } else { Ok(()) }
    }
}

/// The bytes to send for one or more requests.
#[derive(Default)]
pub(super) struct Response {
    pieces: Vec<Bytes>,
    reserved: Vec<FetchReservation>,
}

impl Response {
    /// A frame without a header.
    pub(super) fn bare(bytes: Bytes) -> Response {
        let frame = [&(bytes.len() as u32).to_be_bytes(), &bytes[..]].concat();
        Response { pieces: vec![frame.into()], reserved: Vec::new() }
    }

    /// Keeps the budget of fetched records until they are sent.
    pub(super) fn holding(mut self, reserved: Option<FetchReservation>) -> Response {
        self.reserved.extend(reserved);
        self
    }

    pub(super) fn append(&mut self, next: Response) {
        self.pieces.extend(next.pieces);
        self.reserved.extend(next.reserved);
    }

    pub(super) fn pieces(&self) -> &[Bytes] {
        &self.pieces
    }
}

/// Facts about a connection.
#[derive(Clone)]
pub(super) struct Session {
    kafka_api: Arc<KafkaApi>,
    host: IpAddr,
    number: u64,
    /// The term in which the connection was accepted.
    term: Option<u64>,
    /// The library's release, if the client has introduced itself as librdkafka.
    librdkafka: Arc<OnceLock<Option<[u32; 2]>>>,
    positions: Arc<Positions>,
}

impl Session {
    pub(super) fn new(kafka_api: Arc<KafkaApi>, host: IpAddr, number: u64) -> Session {
        Session {
            term: kafka_api.keyspace().lead(FIRST_SHARD).map(|lead| lead.term),
            kafka_api,
            host,
            number,
            librdkafka: Arc::default(),
            positions: Arc::default(),
        }
    }

    /// Makes further requests on behalf of a caller that has logged in.
    pub(super) fn log_in(&mut self, caller: Caller) {
        self.kafka_api = Arc::new(self.kafka_api.on_behalf_of(caller));
    }

    pub(super) fn kafka_api(&self) -> &KafkaApi {
        &self.kafka_api
    }

    pub(super) fn call(&self, frame: Bytes) -> Result<Call, Close> {
        self.kafka_api.metrics().received.inc_by(frame.len() as u64);
        Ok(Call { request: Request::parse(frame)?, session: self.clone(), received: Instant::now() })
    }
}

/// A request of a client.
pub(super) struct Call {
    session: Session,
    request: Request,
    received: Instant,
}

impl Call {
    pub(super) fn kafka_api(&self) -> &KafkaApi {
        self.session.kafka_api()
    }

    pub(super) fn api(&self) -> Api {
        self.request.api()
    }

    pub(super) fn version(&self) -> i16 {
        self.request.version()
    }

    pub(super) fn client_id(&self) -> &str {
        self.request.client_id()
    }

    pub(super) fn host(&self) -> IpAddr {
        self.session.host
    }

    pub(super) fn positions(&self) -> &Positions {
        &self.session.positions
    }

    pub(super) fn librdkafka_release(&self) -> Option<[u32; 2]> {
        *self.session.librdkafka.get()?
    }

    /// Answers ApiVersions, and notes the client's software.
    pub(super) fn negotiate(&self) -> Response {
        if self.request.is_served()
            && let Ok(request) = self.decode::<ApiVersionsRequest>()
        {
            self.session.librdkafka.get_or_init(|| request.librdkafka_release());
        }
        self.respond(&ApiVersionsResponse::to(self.version()))
    }

    pub(super) fn decode<T: Wire>(&self) -> Result<T, Close> {
        Ok(self.request.decode().map_err(FrameError::from)?)
    }

    pub(super) fn respond(&self, message: &impl Wire) -> Response {
        self.finish(self.request.respond(message))
    }

    /// Ends a request whose client expects no response.
    pub(super) fn respond_nothing(&self) -> Response {
        self.finish(Vec::new())
    }

    fn finish(&self, pieces: Vec<Bytes>) -> Response {
        let metrics = self.kafka_api().metrics();
        metrics.answered(self.api(), self.received.elapsed());
        metrics.sent.inc_by(pieces.iter().map(|piece| piece.len() as u64).sum());
        Response { pieces, reserved: Vec::new() }
    }

    /// This node as the coordinator.
    pub(super) async fn leader(&self) -> Result<Leader, Failure> {
        Leader::of(self.kafka_api().keyspace(), FIRST_SHARD).await
    }

    /// Identifies the sender of a request about a transaction. A connection from an earlier term is closed: connection
    /// numbers are ordered only within one term, and the client may have continued at another leader since.
    pub(super) fn transactional(
        &self,
        leader: &Leader,
        id: String,
        producer_id: i64,
        epoch: i16,
    ) -> Result<Transactional, Close> {
        if self.session.term != Some(leader.term()) {
            return Err(Close::Stale);
        }
        Ok(Transactional {
            id,
            producer: Producer { id: producer_id, epoch },
            connection: self.session.number,
        })
    }
}
