//! Metrics of etcd's gRPC services, under the names and labels of go-grpc-prometheus, which etcd uses.

use std::{collections::HashMap, sync::Arc, time::Instant};

use gateway::metrics::Registry;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
};
use tonic::Code;

/// Default buckets of Prometheus' client libraries, in seconds.
const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// Names of gRPC's codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Method {
    grpc_type: &'static str,
    grpc_service: &'static str,
    grpc_method: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CodeLabels {
    grpc_type: &'static str,
    grpc_service: &'static str,
    grpc_method: &'static str,
    grpc_code: &'static str,
}

#[derive(Debug)]
struct MethodMetrics {
    method: Method,
    started: Counter,
    seconds: Histogram,
    handled: Family<CodeLabels, Counter>,
    /// The series of `handled` for calls that succeed. It exists from the beginning, so that the first call shows as a
    /// change.
    succeeded: Counter,
    sent_bytes: Counter,
}

/// Metrics of gRPC methods. Calls of unknown methods are not counted, so that clients cannot create series.
#[derive(Debug, Default)]
pub(crate) struct GrpcMetrics {
    by_path: HashMap<&'static str, Arc<MethodMetrics>>,
    pub(crate) received_bytes: Counter,
}

impl GrpcMetrics {
    /// Registers the metrics for these methods, each with its path and its kind of streaming.
    pub(super) fn register(registry: &mut Registry, methods: &[(&'static str, &'static str)]) -> GrpcMetrics {
        let started = Family::<Method, Counter>::default();
        let handled = Family::<CodeLabels, Counter>::default();
        let buckets: fn() -> Histogram = || Histogram::new(BUCKETS);
        let seconds = Family::<Method, Histogram, _>::new_with_constructor(buckets);
        let (received_bytes, sent_bytes) = (Counter::default(), Counter::default());
        registry.register(
            "grpc_server_started",
            "gRPC calls started. Labels: grpc_type, grpc_service, grpc_method",
            started.clone(),
        );
        registry.register(
            "grpc_server_handled",
            "gRPC calls ended. Labels: grpc_type, grpc_service, grpc_method, grpc_code",
            handled.clone(),
        );
        registry.register(
            "grpc_server_handling_seconds",
            "Duration of a gRPC call. Labels: grpc_type, grpc_service, grpc_method",
            seconds.clone(),
        );
        let help = "Bytes of messages from gRPC clients";
        registry.register("etcd_network_client_grpc_received_bytes", help, received_bytes.clone());
        let help = "Bytes of messages to gRPC clients";
        registry.register("etcd_network_client_grpc_sent_bytes", help, sent_bytes.clone());
        let by_path = methods.iter().map(|&(path, grpc_type)| {
            let (grpc_service, grpc_method) =
                path.trim_start_matches('/').split_once('/').expect("a path is of a service and its method");
            let method = Method { grpc_type, grpc_service, grpc_method };
            let metrics = MethodMetrics {
                method,
                started: started.get_or_create(&method).clone(),
                seconds: seconds.get_or_create(&method).clone(),
                handled: handled.clone(),
                succeeded: handled.get_or_create(&method.ended(Code::Ok)).clone(),
                sent_bytes: sent_bytes.clone(),
            };
            (path, Arc::new(metrics))
        });
        GrpcMetrics { by_path: by_path.collect(), received_bytes }
    }

    /// Records the start of a call; `None` if the path has no method.
    pub(crate) fn begin(&self, path: &str) -> Option<GrpcCall> {
        let metrics = self.by_path.get(path)?.clone();
        metrics.started.inc();
        Some(GrpcCall { metrics, begun: Instant::now(), code: None })
    }

    /// Whether this service exists.
    pub(crate) fn has_service(&self, service: &str) -> bool {
        self.by_path.values().any(|known| known.method.grpc_service == service)
    }
}

impl Method {
    fn ended(self, code: Code) -> CodeLabels {
        let Method { grpc_type, grpc_service, grpc_method } = self;
        CodeLabels { grpc_type, grpc_service, grpc_method, grpc_code: CODES[code as usize] }
    }
}

/// A running call. It counts as ended when this is dropped; without a status, the client canceled it.
#[derive(Debug)]
pub(crate) struct GrpcCall {
    metrics: Arc<MethodMetrics>,
    begun: Instant,
    code: Option<Code>,
}

impl GrpcCall {
    /// Records bytes of the response.
    pub(crate) fn sent(&self, bytes: usize) {
        self.metrics.sent_bytes.inc_by(bytes as u64);
    }

    /// Records the status, if it is known.
    pub(crate) fn ended(&mut self, code: Option<Code>) {
        self.code = code.or(self.code);
    }
}

impl Drop for GrpcCall {
    fn drop(&mut self) {
        match self.code.unwrap_or(Code::Cancelled) {
            Code::Ok => self.metrics.succeeded.inc(),
            code => self.metrics.handled.get_or_create(&self.metrics.method.ended(code)).inc(),
        };
        self.metrics.seconds.observe(self.begun.elapsed().as_secs_f64());
    }
}
