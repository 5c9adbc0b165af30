//! gRPC's health service (`grpc.health.v1`), which Kubernetes' gRPC probes call. As in etcd, the server as a whole
//! is serving while its node runs, even without a leader, and single services are unknown.

use std::time::Duration;

use etcd::error;
use gateway::connections::Stopped;
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus};

use super::api::{EtcdApi, refused};

/// The methods of the service, in the form of [`etcd_rpc::METHODS`].
pub(super) const METHODS: [(&str, &str); 2] =
    [("/grpc.health.v1.Health/Check", "unary"), ("/grpc.health.v1.Health/Watch", "server_stream")];
/// Interval for checking whether the node runs.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The health service.
#[derive(Debug)]
pub(super) struct Health(pub EtcdApi);

impl Health {
    pub async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match status(&self.0, request.get_ref()) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(Response::new(response(status))),
        }
    }

    pub async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<ReceiverStream<Result<HealthCheckResponse, Status>>>, Status> {
        let (sender, responses) = mpsc::channel(1);
        let (api, mut stopped) = (self.0.clone(), Stopped::of(request.extensions()));
        let watch = async move {
            let report_changes = async {
                let mut reported = None;
                loop {
                    let status = status(&api, request.get_ref());
                    if reported.replace(status) != Some(status) {
                        // A client that has disconnected is noticed below.
                        let _ = sender.send(Ok(response(status))).await;
                    }
                    sleep(LOOK_EVERY).await;
                }
            };
            tokio::select! {
                () = report_changes => {}
                () = stopped.wait() => drop(sender.send(Err(refused(error::STOPPED))).await),
                () = sender.closed() => {}
            }
        };
        gateway::tasks::spawn(watch);
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

fn status(api: &EtcdApi, request: &HealthCheckRequest) -> ServingStatus {
    match api.view() {
        _ if !request.service.is_empty() => ServingStatus::ServiceUnknown,
        Some(view) if view.stalls().is_empty() => ServingStatus::Serving,
        Some(_) | None => ServingStatus::NotServing,
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}
