//! Metrics of HTTP requests.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use gateway::metrics::Registry;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Unit,
};

/// Labels of a request. Every value is from a fixed set, so that clients cannot create series.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    method: &'static str,
    route: &'static str,
    status: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabels {
    method: &'static str,
    route: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SavingLabels {
    by: &'static str,
}

/// Metrics of HTTP requests.
#[derive(Debug)]
pub(crate) struct HttpMetrics {
    requests: Family<ResponseLabels, Counter>,
    seconds: Family<RouteLabels, Histogram, fn() -> Histogram>,
    saved: Family<SavingLabels, Counter>,
    pub(crate) connections: Gauge,
}

impl HttpMetrics {
    pub(crate) fn register(registry: &mut Registry) -> HttpMetrics {
        let buckets: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_25, 2.0, 16));
        let metrics = HttpMetrics {
            requests: Family::default(),
            seconds: Family::new_with_constructor(buckets),
            saved: Family::default(),
            connections: Gauge::default(),
        };
        let (requests, seconds) = (metrics.requests.clone(), metrics.seconds.clone());
        registry.register(
            "http_requests",
            "Answered HTTP requests. `method` is `GET`, `HEAD`, `PUT`, `DELETE` or `other`; `route` is the \
             path's pattern. Labels: method, route, status",
            requests,
        );
        let help = "Time from receiving a request's headers to its response. Labels: method, route";
        registry.register_with_unit("http_request", help, Unit::Seconds, seconds);
        let help = "HTTP requests that clients avoided by sending a `batch` or a `pipeline`. Label: by";
        registry.register("http_calls_saved", help, metrics.saved.clone());
        registry.register("http_connections", "Open HTTP connections", metrics.connections.clone());
        metrics
    }

    /// Records a response. `route` is the route's pattern, or `other`.
    pub(crate) fn answered(&self, method: &Method, route: &'static str, status: StatusCode, time: Duration) {
        let method = method_name(method);
        self.seconds.get_or_create(&RouteLabels { method, route }).observe(time.as_secs_f64());
        self.requests.get_or_create(&ResponseLabels { method, route, status: status.as_u16() }).inc();
    }

    /// Records calls that a batch or a pipeline saved.
    pub(crate) fn calls_saved(&self, by: &'static str, calls: u64) {
        self.saved.get_or_create(&SavingLabels { by }).inc_by(calls);
    }
}

fn method_name(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        _ => "other",
    }
}
