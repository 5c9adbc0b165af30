//! The command line's access to a cluster: the client library `quorate`, with settings for commands, and errors that
//! become [`Failure`](crate::failure::Failure)s.

mod bulk;
mod error;
pub mod tls;

pub use bulk::BulkKeyspace;
pub use error::{CallError, is_temporary};

use std::time::Duration;

use http::HeaderName;
use quorate::{
    Client, ReadCall, Response, Settings, WriteCall,
    policy::Backoff,
    wire::{Endpoint, Transport},
};

/// Header with a session token.
pub const SESSION: HeaderName = HeaderName::from_static("quorate-session");
/// Time limit of the first attempt of a call that may be repeated. It doubles with each attempt, so that a node
/// that hangs costs little, and a slow cluster is not flooded.
const ATTEMPT_FIRST: Duration = Duration::from_millis(500);
/// Upper limit of the first pause between attempts.
const PAUSE_FIRST: Duration = Duration::from_millis(20);

/// A client of these endpoints, which are tried in this order at first. `timeout` limits every call.
///
/// # Panics
/// If `endpoints` is empty.
pub fn connect(transport: Transport, endpoints: &[Endpoint], timeout: Duration) -> Client {
    with_settings(transport, endpoints, settings(timeout))
}

/// A client of a single endpoint, which shares connections.
pub fn only(client: &Client, endpoint: &Endpoint) -> Client {
    over(client, std::slice::from_ref(endpoint))
}

/// A client of other endpoints, which shares connections.
///
/// # Panics
/// If `endpoints` is empty.
pub fn over(client: &Client, endpoints: &[Endpoint]) -> Client {
    with_settings(client.transport().clone(), endpoints, client.settings()).explicit()
}

/// A client that tries the endpoints from this position on, and then the earlier ones. It shares connections.
pub fn beginning_at(client: &Client, place: usize) -> Client {
    let mut endpoints = client.endpoints().to_vec();
    endpoints.rotate_left(place % client.endpoints().len());
    over(client, &endpoints)
}

/// A client for requests that take long, and whose retry starts their work again. It shares connections.
pub fn for_long_requests(client: &Client) -> Client {
    let mut settings = client.settings();
    settings.attempt_first = settings.deadline / 2;
    with_settings(client.transport().clone(), client.endpoints(), settings).explicit()
}

/// A client whose calls outlast an outage of this length. A write has one idempotency key in all its attempts, and each
/// attempt has at most the time limit of `client`.
pub fn for_lasting_calls(client: &Client, outage: Duration) -> Client {
    let mut settings = client.settings();
    (settings.attempt_max, settings.deadline) = (settings.deadline, settings.deadline.max(outage));
    with_settings(client.transport().clone(), client.endpoints(), settings)
}

fn with_settings(transport: Transport, endpoints: &[Endpoint], settings: Settings) -> Client {
    let client = Client::over(transport, endpoints.iter().map(Endpoint::to_string), settings);
    client.expect("there are endpoints, and each was parsed")
}

/// A read or a write of the client library.
pub trait Call<T> {
    /// Sends the call until it succeeds, fails permanently, or the client's time limit has passed.
    fn send(self) -> impl Future<Output = Result<Response<T>, CallError>>;
}

impl<T> Call<T> for ReadCall<T> {
    async fn send(self) -> Result<Response<T>, CallError> {
        self.response().await.map_err(|error| CallError::of_read(&error))
    }
}

impl<T> Call<T> for WriteCall<T> {
    async fn send(self) -> Result<Response<T>, CallError> {
        self.response().await.map_err(|error| CallError::of_change(&error))
    }
}

/// Settings for commands: each endpoint is tried in turn until the time limit. Policies that protect the cluster from
/// programs with many calls are off, since they would distort benchmarks and stop imports.
fn settings(timeout: Duration) -> Settings {
    let mut settings = Settings::default();
    settings.deadline = timeout;
    settings.in_order = true;
    (settings.attempt_first, settings.attempt_max) = (ATTEMPT_FIRST, Duration::MAX);
    (settings.backoff.first, settings.heed_retry_after) = (PAUSE_FIRST, false);
    settings.retry_burst = u32::MAX;
    (settings.breaker.failed_in_a_row, settings.breaker.count_min) = (usize::MAX, usize::MAX);
    settings.outlier.count_min = u32::MAX;
    (settings.bulkhead.min, settings.bulkhead.first, settings.bulkhead.max) = (u32::MAX, u32::MAX, u32::MAX);
    settings.hedge = None;
    settings
}

/// Random pause after this number of failures of a command's own loop, from 1.
pub fn pause(failures: u32) -> Duration {
    Backoff::default().pause(failures, fastrand::f64())
}
