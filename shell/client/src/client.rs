//! The client of one cluster, and the state that its calls share.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use hyper::body::Incoming;
use tokio::{sync::Notify, time::Instant};

use crate::{
    Applied, Code, Created, Error, Keyspace, Leaderless, Receipt, Session, TraceContext, WriteCall, answers,
    calls::Erased,
    coalesced::SharedReads,
    endpoints::Endpoints,
    gathered::BatchedWrite,
    outgoing::AUTOMATIC_KEY_PREFIX,
    outgoing::{Class, Outgoing},
    policy::{Attempt, BreakerState, Counters, Gather, Policies, Repeat, Settings},
    routing::Routes,
    runs::OpenPolls,
    transaction::Turns,
    wire::{
        AttemptError, Endpoint, FailedAttempt, RemoteProblem, Reply, Request, SESSION_HEADER, Transport,
        changes_header,
    },
};

const TRACE_HEADER: HeaderName = HeaderName::from_static(crate::trace::HEADER);
const PHASES_HEADER: HeaderName = HeaderName::from_static("quorate-phases");
const NAME_HEADER: HeaderName = HeaderName::from_static("quorate-client");
const ZONE_HEADER: HeaderName = HeaderName::from_static("quorate-zone");

/// Headers of one request, besides those that all attempts share.
pub(crate) type Headers = Vec<(HeaderName, HeaderValue)>;

/// Number of keyspaces with their own bulkheads. Further ones share the last one's.
const KEYSPACE_QUEUES_MAX: usize = 256;

/// A client of a cluster. It is cheap to clone, and clones share connections, policies and the session. Name
/// several nodes: any of them can serve requests, and a call that fails at one is sent to another.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<ClientState>,
    pub(crate) trace: Option<TraceContext>,
    /// Whether calls carry only what their caller sets.
    pub(crate) explicit: bool,
    pub(crate) name: Option<HeaderValue>,
    pub(crate) wants_phases: bool,
}

pub(crate) struct ClientState {
    pub(crate) transport: Transport,
    pub(crate) endpoints: Endpoints,
    /// Start of the time scale that the policies use.
    pub(crate) began: Instant,
    pub(crate) policies: Mutex<Policies>,
    queues: Mutex<BTreeMap<String, Arc<KeyspaceQueues>>>,
    session: Arc<Mutex<Session>>,
    /// The zone of this process.
    pub(crate) zone: OnceLock<String>,
    pub(crate) reads: Mutex<SharedReads>,
    pub(crate) polls: Mutex<OpenPolls>,
    pub(crate) routes: Mutex<Routes>,
    /// Whether a degraded response has recently started a search for a node with a leader.
    pub(crate) searching: AtomicBool,
    /// Whether a task follows the cluster's nodes.
    pub(crate) is_following: AtomicBool,
    /// Random prefix of idempotency keys, so that no two clients use the same key.
    keys: String,
    keys_used: AtomicU64,
}

/// State that the calls of one keyspace share.
pub(crate) struct KeyspaceQueues {
    /// Bulkheads, one for each class of calls.
    pub(crate) bulkheads: [BulkheadQueue; 5],
    /// Small writes that are being batched.
    pub(crate) writes: Mutex<Gather<BatchedWrite>>,
    pub(crate) turns: Arc<Turns>,
}

/// A bulkhead, with a notification for each call that leaves it. The newest waiting call is notified: after a pause
/// it has the most time left, so the cluster does not work on requests that are given up soon.
pub(crate) struct BulkheadQueue {
    pub(crate) number: usize,
    pub(crate) left: Notify,
}

/// Successful result of a call.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    /// The response.
    Reply(Reply),
    /// The key does not exist, which is a valid result of some calls.
    Absent(Option<Box<Receipt>>),
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Client {
    /// A client of the nodes with these addresses of their HTTP APIs, such as `http://127.0.0.1:7400`. It connects
    /// on first use.
    ///
    /// # Errors
    /// If there is no address, or one is invalid.
    pub fn new<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> Result<Client, Error> {
        Client::with(endpoints, Settings::default())
    }

    /// Like [`Client::new`], with these settings.
    ///
    /// # Errors
    /// If there is no endpoint, or one is invalid.
    pub fn with<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        settings: Settings,
    ) -> Result<Client, Error> {
        Client::over(Transport::new(), endpoints, settings)
    }

    /// Like [`Client::with`], with a given transport, for example with TLS or a token.
    ///
    /// # Errors
    /// If there is no endpoint, or one is invalid.
    pub fn over<E: AsRef<str>>(
        transport: Transport,
        endpoints: impl IntoIterator<Item = E>,
        settings: Settings,
    ) -> Result<Client, Error> {
        let parse = |text: E| {
            let parsed = Endpoint::of_client(text.as_ref(), transport.has_tls());
            parsed.map_err(|error| Error::invalid(error.to_string(), "name nodes as http://HOST:PORT"))
        };
        let endpoints: Vec<Endpoint> = endpoints.into_iter().map(parse).collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::invalid(
                "a client needs an endpoint",
                "name at least one node, or better all nodes",
            ));
        }
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| {
            Error::invalid(
                format!("the operating system returned no random numbers: {error}"),
                "check the operating system",
            )
        })?;
        let shared = ClientState {
            transport,
            began: Instant::now(),
            policies: Mutex::new(Policies::new(settings, endpoints.len(), 0)),
            endpoints: Endpoints::new(endpoints),
            queues: Mutex::default(),
            session: Arc::default(),
            zone: OnceLock::new(),
            reads: Mutex::default(),
            polls: Mutex::default(),
            routes: Mutex::default(),
            searching: AtomicBool::new(false),
            is_following: AtomicBool::new(false),
            keys: format!("{AUTOMATIC_KEY_PREFIX}{:024x}", u128::from_be_bytes(random) >> 32),
            keys_used: AtomicU64::new(0),
        };
        Ok(Client { shared: Arc::new(shared), trace: None, explicit: false, name: None, wants_phases: false })
    }

    /// A handle on a keyspace that uses Raft or Paxos. Nothing is sent.
    pub fn keyspace(&self, name: &str) -> Keyspace {
        Keyspace::new(self.clone(), name, !self.explicit)
    }

    /// A handle on a leaderless keyspace, in which every node accepts writes, even alone. It has fewer operations.
    pub fn leaderless(&self, name: &str) -> Leaderless {
        Leaderless::new(Keyspace::new(self.clone(), name, false))
    }

    /// Creates a keyspace with a contract. The contract has the fields that differ from their defaults, such as
    /// `[("values", "counter")]`, or anything else that serializes to such a JSON object. The call succeeds if the
    /// keyspace exists with an equal contract, and is a conflict if the contract differs. A new balanced keyspace gets
    /// `hash = slots`, unless the contract names a hash.
    ///
    /// # Errors
    /// If the contract is invalid, or the cluster does not respond.
    pub async fn create_keyspace<K: Into<String>, V: Into<serde_json::Value>>(
        &self,
        name: &str,
        contract: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Created, Error> {
        let fields = contract.into_iter().map(|(field, value)| (field.into(), value.into()));
        let contract = serde_json::Value::Object(fields.collect());
        let outgoing = self.keyspace(name).put_contract(&contract).outgoing;
        WriteCall::new(self.clone(), outgoing, answers::json).repeatable().await
    }

    /// Sends a request of your own to the HTTP API, and repeats it as often as necessary and as `repeat` allows. It
    /// has only the headers that you give it. Returns the response and the number of attempts.
    ///
    /// # Errors
    /// If no attempt succeeds. The outcome of a change is unknown if any attempt may have applied it.
    pub async fn request(&self, request: &Request, repeat: Repeat) -> Result<(Reply, u32), Error> {
        let class = if repeat == Repeat::Read { Class::Read } else { Class::Write };
        let mut outgoing = Outgoing::new("", class, request.method.clone(), String::new());
        outgoing.repeatable = repeat == Repeat::Keyed;
        outgoing.headers.clone_from(&request.headers);
        let send = |attempt: Attempt, _: Headers| async move {
            let endpoint = self.shared.endpoints.get(attempt.node);
            let sent = self.shared.transport.attempt(&endpoint, request, attempt.wait).await;
            sent.map(|reply| (reply, attempt.number))
        };
        self.drive(&outgoing, send).await
    }

    /// The session token of this client: a record of everything it has seen. Send its text to another service with
    /// your message.
    pub fn session(&self) -> Session {
        lock(&self.shared.session).clone()
    }

    /// Adds everything that another client has seen, so that causal reads include all of it.
    pub fn join_session(&self, session: &Session) {
        lock(&self.shared.session).join(session);
    }

    /// The same client with its calls in this trace. Otherwise a call continues the current span, with the feature
    /// `opentelemetry`, or begins a new trace.
    pub fn in_trace(&self, trace: TraceContext) -> Client {
        Client { trace: Some(trace), ..self.clone() }
    }

    /// Sets the zone of this process. Reads prefer healthy nodes in the same zone. Nodes report their zones in
    /// their responses, if their configuration has a `zone` for each member. The setting applies to all clones of
    /// this client, and only the first call has an effect, since a process is in one zone.
    pub fn in_zone(self, zone: &str) -> Client {
        self.shared.zone.get_or_init(|| zone.to_owned());
        self
    }

    /// The same client for tools whose users control each request. Its calls carry no session token, trace or
    /// idempotency key unless the caller sets one, and a degraded response starts no search for another node. Responses
    /// still extend the [session](Client::session).
    pub fn explicit(&self) -> Client {
        Client { explicit: true, ..self.clone() }
    }

    /// The same client under a name, which nodes show in their ledger, and with lost and provisional writes.
    ///
    /// # Errors
    /// If the name has control characters. Nodes accept only letters, digits, `.`, `_` and `-`.
    pub fn named(&self, name: &str) -> Result<Client, Error> {
        let invalid =
            |_| Error::invalid("the name has control characters", "use letters, digits, '.', '_' and '-'");
        Ok(Client { name: Some(HeaderValue::from_str(name).map_err(invalid)?), ..self.clone() })
    }

    /// The same client, whose receipts state the time in each phase of a request: [`Receipt::phases_us`].
    pub fn with_phases(&self) -> Client {
        Client { wants_phases: true, ..self.clone() }
    }

    /// The nodes that were named, in their order. [`Client::current_endpoints`] has those in use.
    pub fn endpoints(&self) -> &[Endpoint] {
        self.shared.endpoints.named()
    }

    /// The connections, which [another client](Client::over) can share.
    pub fn transport(&self) -> &Transport {
        &self.shared.transport
    }

    /// Statistics of the policies.
    pub fn counters(&self) -> Counters {
        lock(&self.shared.policies).counters()
    }

    /// The nodes, with the state of each one's circuit breaker.
    pub fn breakers(&self) -> Vec<(Endpoint, BreakerState)> {
        let nodes = self.nodes_in_use();
        let policies = lock(&self.shared.policies);
        nodes.into_iter().map(|(node, endpoint)| (endpoint, policies.nodes().breaker(node))).collect()
    }

    /// Returns a client that uses only one node, and shares this client's connections, session and trace.
    pub(crate) fn pinned(&self, endpoint: &str) -> Result<Client, Error> {
        self.in_session(self.shared.transport.clone(), vec![endpoint.to_owned()])
    }

    /// Returns a client of the same nodes for another runtime. A connection works only while the runtime that has
    /// opened it runs, so the two share none.
    pub(crate) fn apart(&self) -> Result<Client, Error> {
        let endpoints = self.current_endpoints().iter().map(Endpoint::to_string).collect();
        let client = self.in_session(self.shared.transport.apart(), endpoints)?;
        client.follow(self);
        Ok(client)
    }

    /// Returns a client with policies of its own, which shares this client's session and trace.
    fn in_session(&self, transport: Transport, endpoints: Vec<String>) -> Result<Client, Error> {
        let mut shared =
            Client::over(transport, endpoints, Settings { gather: None, ..self.settings() })?.shared;
        Arc::get_mut(&mut shared).expect("a new client has no clones").session =
            Arc::clone(&self.shared.session);
        Ok(Client { shared, ..self.clone() })
    }

    /// Whether a clone of this client gives its requests the same headers.
    pub(crate) fn has_options_of(&self, other: &Client) -> bool {
        let Client { shared: _, trace, explicit, name, wants_phases } = other;
        (&self.trace, &self.explicit, &self.name, &self.wants_phases) == (trace, explicit, name, wants_phases)
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut Counters)) {
        count(&mut lock(&self.shared.policies).counters);
    }

    /// Current time on the policies' scale.
    pub(crate) fn now(&self) -> Duration {
        self.shared.began.elapsed()
    }

    /// A new, unique idempotency key. A client's keys ascend, so a node stores them side by side.
    pub(crate) fn new_key(&self) -> String {
        format!("{}{:07x}", self.shared.keys, self.shared.keys_used.fetch_add(1, Ordering::Relaxed))
    }

    /// The settings of the policies.
    pub fn settings(&self) -> Settings {
        *lock(&self.shared.policies).settings()
    }

    /// The trace of a new call.
    pub(crate) fn trace(&self) -> TraceContext {
        let given = self.trace.or_else(TraceContext::of_current_span);
        given.unwrap_or_else(|| TraceContext::begin(fastrand::u128(..), fastrand::u64(..)))
    }

    /// Whether the retry budget allows one more request after a failure.
    pub(crate) fn may_retry(&self) -> bool {
        lock(&self.shared.policies).may_retry()
    }

    /// Sends a request, and repeats it as often as necessary and safe.
    pub(crate) async fn call(&self, outgoing: &Outgoing) -> Result<Answer, Error> {
        self.call_with_earlier(outgoing).await.map(|(answer, _)| answer)
    }

    /// Like [`Client::call`], and also returns whether an attempt before the successful one may have been applied.
    pub(crate) fn call_with_earlier<'a>(
        &'a self,
        outgoing: &'a Outgoing,
    ) -> Erased<'a, Result<(Answer, Applied), Error>> {
        Box::pin(async move {
            let earlier = &Mutex::new(Applied::NotApplied);
            let send = |attempt, headers| async move {
                let result = self.attempt(outgoing, attempt, headers).await;
                if result.as_ref().is_err_and(|failed| failed.error.may_have_applied()) {
                    *lock(earlier) = Applied::Unknown;
                }
                result.map(|answer| (answer, *lock(earlier)))
            };
            self.drive(outgoing, send).await
        })
    }

    /// Begins an endless response, and returns the node that sends it.
    pub(crate) fn open<'a>(&'a self, outgoing: &'a Outgoing) -> Erased<'a, Result<(usize, Incoming), Error>> {
        Box::pin(async move {
            let open = |attempt: Attempt, mut headers: Headers| async move {
                headers.push(changes_header());
                let (endpoint, address) = (self.shared.endpoints.get(attempt.node), outgoing.address());
                let opened = self.shared.transport.open_with_body(
                    &endpoint,
                    &address,
                    &headers,
                    Bytes::new(),
                    attempt.wait,
                );
                opened.await.map(|body| (attempt.node, body))
            };
            self.drive(outgoing, open).await
        })
    }

    /// Error for a failure that a node reported after its response began.
    pub(crate) fn error_of(&self, node: usize, error: AttemptError) -> Error {
        Error::of_attempt(&self.shared.endpoints.get(node), error)
    }

    /// Error for a problem that ends a stream. A renewed file may replace an expired login, so the next request decides.
    pub(crate) fn error_in_stream(&self, node: usize, problem: Box<RemoteProblem>) -> Error {
        if Code::from_name(&problem.code) == Code::Unauthenticated && self.transport().follows_files() {
            return self.error_of(node, AttemptError::Lost { reason: problem.detail });
        }
        self.error_of(node, AttemptError::Problem(problem))
    }

    /// Avoids this node for some time, unless there is no other.
    pub(crate) fn rest(&self, node: usize, time: Duration) {
        lock(&self.shared.policies).nodes_mut().rest(node, self.now() + time);
    }

    pub(crate) fn chosen_headers(&self) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        let phases = self.wants_phases.then(|| (PHASES_HEADER, HeaderValue::from_static("true")));
        self.name.clone().map(|name| (NAME_HEADER, name)).into_iter().chain(phases)
    }

    /// Headers of every request: its trace, the session and the client's name.
    pub(crate) fn headers(&self, trace: TraceContext) -> Headers {
        if self.explicit {
            return self.chosen_headers().collect();
        }
        let session = lock(&self.shared.session).to_string();
        let step = trace.step(fastrand::u64(..)).to_string();
        let said = [(TRACE_HEADER, step), (SESSION_HEADER, session)].into_iter();
        said.filter(|(_, text)| !text.is_empty())
            .filter_map(|(name, text)| Some((name, HeaderValue::try_from(text).ok()?)))
            .chain(self.chosen_headers())
            .collect()
    }

    async fn attempt(
        &self,
        outgoing: &Outgoing,
        attempt: Attempt,
        headers: Headers,
    ) -> Result<Answer, FailedAttempt> {
        match self.exchange(outgoing, attempt, headers).await {
            Err(FailedAttempt { error: AttemptError::Problem(problem), .. })
                if outgoing.absent_is_answer && Code::from_name(&problem.code) == Code::KeyNotFound =>
            {
                Ok(Answer::Absent(problem.typed_receipt().map(Box::new)))
            }
            result => result.map(Answer::Reply),
        }
    }

    /// Sends one request, and learns the node's zone, its degradation, the leaders and the session from the response.
    pub(crate) async fn exchange(
        &self,
        outgoing: &Outgoing,
        attempt: Attempt,
        headers: Headers,
    ) -> Result<Reply, FailedAttempt> {
        let token = headers.iter().find(|(name, _)| *name == SESSION_HEADER).map(|(_, token)| token.clone());
        let request = outgoing.request_with(headers);
        let endpoint = self.shared.endpoints.get(attempt.node);
        let (result, reason) = match self.shared.transport.attempt(&endpoint, &request, attempt.wait).await {
            Ok(reply) => (Ok(reply), None),
            Err(FailedAttempt { error, reason }) => (Err(error), reason),
        };
        if let (Ok(reply), Some(zone)) = (&result, self.shared.zone.get()) {
            let far = reply.headers.get(ZONE_HEADER).is_some_and(|of_node| of_node != zone.as_str());
            lock(&self.shared.policies).nodes_mut().set_far(attempt.node, far);
        }
        if let Ok(reply) = &result {
            lock(&self.shared.routes).learn(&outgoing.keyspace, attempt.node, &reply.headers);
        }
        if !self.explicit {
            self.search_if_degraded(&outgoing.keyspace, &result);
        }
        let seen = match &result {
            Ok(reply) => {
                reply.headers.get(SESSION_HEADER).and_then(|value| value.to_str().ok()?.parse().ok())
            }
            Err(AttemptError::Problem(problem)) => {
                problem.typed_receipt().and_then(|receipt| receipt.session.parse().ok())
            }
            Err(_) => None,
        };
        if let Some(seen) = seen {
            let sent = token.and_then(|token| token.to_str().ok()?.parse().ok());
            lock(&self.shared.session).follow(&sent.unwrap_or_default(), &seen);
        }
        result.map_err(|error| FailedAttempt { error, reason })
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("endpoints", &self.endpoints()).finish_non_exhaustive()
    }
}

impl ClientState {
    pub(crate) fn queues(&self, keyspace: &str) -> Arc<KeyspaceQueues> {
        let mut queues = lock(&self.queues);
        if let Some(known) = queues.get(keyspace) {
            return Arc::clone(known);
        }
        if queues.len() == KEYSPACE_QUEUES_MAX {
            return Arc::clone(queues.last_key_value().expect("there are some").1);
        }
        let mut policies = lock(&self.policies);
        let numbers = Class::ALL.map(|class| match class {
            Class::Read | Class::Write => policies.add_room(),
            Class::Wait | Class::Keep | Class::Consume => policies.add_wide_room(),
        });
        let made = Arc::new(KeyspaceQueues {
            bulkheads: numbers.map(|number| BulkheadQueue { number, left: Notify::new() }),
            turns: Arc::default(),
            writes: Mutex::new(Gather::new(policies.settings().gather.unwrap_or_default())),
        });
        queues.insert(keyspace.to_owned(), Arc::clone(&made));
        made
    }
}
