//! The etcd API: gRPC, version 3, on a port of its own. The crate `etcd` defines the meaning of the messages; this
//! crate sends the resulting requests to the node. See `docs/reference/etcd.md`.
//!
//! One endpoint serves one keyspace. Every response has its receipt in the trailing metadata.

mod auth;
mod call;
mod calls;
mod cluster;
mod direct;
mod door;
mod election;
mod health;
mod http2;
mod json_gateway;
mod kv;
mod leader;
mod lease;
mod lock;
mod maintenance;
mod member_id;
mod messages;
mod metrics;
mod opening;
mod place;
mod receipt;
mod sending;
mod server;
mod watch;

use std::sync::Arc;

use axum::Extension;
use etcd_rpc::{
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer,
    },
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use gateway::connections::Stopped;
use tonic::{codec::CompressionEncoding, service::Routes};
use tonic_health::pb::health_server::HealthServer;
use types::limits::ETCD_REQUEST_BYTES_MAX;

use calls::Services;
use door::Door;
use json_gateway::App;
pub use server::serve;

fn services(door: &Door, stopped: Stopped) -> Services {
    /// Creates a service whose responses may have any length, and are compressed if the request was.
    macro_rules! service {
        ($server:ident, $service:expr) => {
            $server::from_arc($service)
                .max_decoding_message_size(ETCD_REQUEST_BYTES_MAX)
                .max_encoding_message_size(usize::MAX)
                .send_compressed(CompressionEncoding::Gzip)
        };
    }
    let kv = Arc::new(kv::Kv::new(door.clone()));
    let router = Routes::new(service!(KvServer, kv.clone()))
        .add_service(service!(AuthServer, Arc::new(auth::Auth::new(door.clone()))))
        .add_service(service!(ClusterServer, Arc::new(cluster::Cluster::new(door.clone()))))
        .add_service(service!(MaintenanceServer, Arc::new(maintenance::Maintenance::new(door.clone()))))
        .add_service(service!(LeaseServer, Arc::new(lease::Lease::new(door.clone()))))
        .add_service(service!(LockServer, Arc::new(lock::Lock::new(door.clone()))))
        .add_service(service!(ElectionServer, Arc::new(election::Election::new(door.clone()))))
        .add_service(service!(HealthServer, Arc::new(health::Health(door.clone()))))
        .into_axum_router()
        .route(watch::PATH, watch::route(door.clone()))
        .layer(Extension(stopped));
    Services::new(door.clone(), kv, router)
}
