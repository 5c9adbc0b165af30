//! The command line's access to a cluster: the client library `quorate`, with settings for commands, and errors that
//! become [`Failure`](crate::failure::Failure)s.

pub mod answer;
pub mod api;
pub mod etcd;
pub mod tls;
mod undegraded;

pub use answer::{Answer, AttemptError, CallError, RemoteProblem};
pub use api::{Condition, Keyspace, ListedItem};
pub use quorate::{
    policy::Repeat,
    wire::{Endpoint, Request},
};

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, header};
use quorate::{Settings, policy::Backoff, wire::Transport};
use serde_json::Value;

/// Time limit of the first attempt of a call that may be repeated. It doubles with each attempt, so that a node
/// that hangs costs little, and a slow cluster is not flooded.
const ATTEMPT_FIRST: Duration = Duration::from_millis(500);
/// Upper limit of the first pause between attempts.
const PAUSE_FIRST: Duration = Duration::from_millis(20);

/// A client of a cluster. It is cheap to clone, and clones share connections and counters.
#[derive(Clone)]
pub struct Client {
    library: quorate::Client,
    transport: Transport,
    endpoints: Arc<[Endpoint]>,
    timeout: Duration,
}

impl Client {
    /// A client of these endpoints, which are tried in this order at first. `timeout` limits every call.
    ///
    /// # Panics
    /// If `endpoints` is empty.
    pub fn new(transport: Transport, endpoints: Vec<Endpoint>, timeout: Duration) -> Client {
        Client::with_settings(transport, endpoints, settings(timeout))
    }

    /// A client for requests that take long, and whose retry starts their work again. It shares connections.
    pub fn for_long_requests(&self) -> Client {
        let mut settings = settings(self.timeout);
        settings.attempt_first = self.timeout / 2;
        Client::with_settings(self.transport.clone(), self.endpoints.to_vec(), settings)
    }

    fn with_settings(transport: Transport, endpoints: Vec<Endpoint>, settings: Settings) -> Client {
        let (named, timeout) = (endpoints.iter().map(Endpoint::to_string), settings.deadline);
        let library = quorate::Client::over(transport.clone(), named, settings);
        let library = library.expect("there are endpoints, and each was parsed");
        Client { library, transport, endpoints: endpoints.into(), timeout }
    }

    /// The endpoints, in the order given.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The client library, for its own calls.
    pub fn library(&self) -> &quorate::Client {
        &self.library
    }

    /// Sends a request to one endpoint, once.
    ///
    /// # Errors
    /// The failure of the attempt.
    pub async fn attempt(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        wait: Duration,
    ) -> Result<Answer, AttemptError> {
        self.transport.send(endpoint, request, wait).await.map(|reply| Answer::of(reply, 1))
    }

    /// Opens a stream at one endpoint. `wait` limits the time until it begins.
    ///
    /// # Errors
    /// The failure of the attempt.
    pub async fn open(
        &self,
        endpoint: &Endpoint,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        wait: Duration,
    ) -> Result<hyper::body::Incoming, AttemptError> {
        self.transport.open(endpoint, path, headers, wait).await
    }

    /// A client of a single endpoint, which shares connections.
    pub fn only(&self, endpoint: Endpoint) -> Client {
        Client::new(self.transport.clone(), vec![endpoint], self.timeout)
    }

    /// A client that tries the endpoints from this position on, and then the earlier ones. It shares connections.
    pub fn beginning_at(&self, place: usize) -> Client {
        let mut endpoints = self.endpoints.to_vec();
        endpoints.rotate_left(place % self.endpoints.len());
        Client::new(self.transport.clone(), endpoints, self.timeout)
    }

    /// Number of retries of all calls so far.
    pub fn retries(&self) -> u64 {
        self.library.counters().retries
    }

    /// Sends a request until it succeeds, fails permanently, or the client's time limit has passed.
    ///
    /// # Errors
    /// The most informative failure, and whether a change may have been applied.
    pub async fn call(&self, request: &Request, repeat: Repeat) -> Result<Answer, CallError> {
        match self.library.request(request, repeat).await {
            Ok((reply, attempts)) => Ok(Answer::of(reply, attempts)),
            Err(error) => Err(self.failed(&error, repeat)),
        }
    }

    /// Sends a request, with a JSON document if there is one, and parses the response as JSON.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn ask(
        &self,
        method: Method,
        path: String,
        document: Option<Value>,
        repeat: Repeat,
    ) -> Result<Value, CallError> {
        let json = HeaderValue::from_static("application/json");
        let headers = document.iter().map(|_| (header::CONTENT_TYPE, json.clone())).collect();
        let body = document.map_or_else(Bytes::new, |document| document.to_string().into());
        let answer = self.call(&Request { method, path, headers, body }, repeat).await?;
        serde_json::from_slice(&answer.body).map_err(|_| CallError {
            error: AttemptError::Foreign { status: 200 },
            endpoint: self.endpoints[0].clone(),
            attempts: answer.attempts,
            maybe_applied: repeat != Repeat::Read,
            repeat,
        })
    }

    /// Converts an error of the client library.
    pub fn failed(&self, error: &quorate::Error, repeat: Repeat) -> CallError {
        let (endpoint, cause) = match error.attempt() {
            Some((endpoint, cause)) => (endpoint, cause.clone()),
            // The library gave up before it sent anything.
            None => {
                let problem = RemoteProblem::new(error.code().name(), error.applied(), error.detail());
                let problem = RemoteProblem { next_step: error.next_step().to_owned(), ..problem };
                (&self.endpoints[0], AttemptError::Problem(Box::new(problem)))
            }
        };
        CallError {
            error: cause,
            endpoint: endpoint.clone(),
            attempts: error.attempts(),
            maybe_applied: repeat != Repeat::Read && error.applied() != quorate::Applied::NotApplied,
            repeat,
        }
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
