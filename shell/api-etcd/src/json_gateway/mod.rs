//! The JSON gateway: etcd's API as JSON over HTTP, at `/v3/` of the API's port, compatible with grpc-gateway (1.16,
//! used by etcd 3.5). It also serves etcd's other web resources: `/version`, `/metrics` and probes.
//!
//! The gateway is a client of the gRPC services in the same process, so its calls have the same limits, checks and
//! errors. One line of [`routes`] is one method of a service.
//!
//! Names are those of the messages' definitions (their camel-case forms are accepted too). 64-bit integers are strings,
//! bytes are base64, and default values are omitted. A stream of responses is one line of JSON each. Web pages of other
//! origins may not read the responses; etcd allows all origins.

mod body;
mod call;
mod failure;
mod probes;
#[cfg(test)]
mod tests;

use axum::{
    Extension, Json, Router,
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get, post},
};
use etcd::pb::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use gateway::METRICS_CONTENT_TYPE;
use http_body_util::Either;
use prost::Message;
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;
use tower::Service;

use super::{Door, Services, auth::Connection, call::Call, calls::AnyBody};

/// The API's services over HTTP. gRPC calls pass unchanged; other requests go through the gateway.
#[derive(Clone, Debug)]
pub(super) struct App {
    grpc: Services,
    web: Router,
    /// `grpc`, as the JSON gateway calls it.
    services: Router,
    door: Door,
}

impl App {
    /// An application with these services.
    pub(super) fn new(grpc: Services, door: &Door) -> App {
        let web = Router::new()
            .nest("/v3", routes())
            // Prefix that etcd 3.3 introduced and 3.5 still serves.
            .nest("/v3beta", routes())
            .merge(probes::routes())
            .route("/version", get(version))
            .route("/metrics", get(metrics))
            .fallback(|| async { (StatusCode::NOT_FOUND, "404 page not found\n") })
            .method_not_allowed_fallback(no_method)
            .layer(middleware::from_fn_with_state(door.clone(), reject_other_sites));
        App { services: Router::new().fallback_service(grpc.clone()), grpc, web, door: door.clone() }
    }

    /// Responds to a request.
    pub(super) async fn answer(&self, connection: &Connection, mut request: Request) -> Response<AnyBody> {
        let kind = request.headers().get(header::CONTENT_TYPE);
        if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            // As in etcd, a certificate identifies the user of gRPC calls only: calls through the gateway have a token,
            // or no user.
            let (grpc, door, connection) =
                (self.services.clone(), self.door.clone(), connection.without_certificate());
            request.extensions_mut().insert(JsonGateway { grpc, door, connection });
            // Boxed, so that the future of a gRPC call stays small.
            let Ok(response) = Box::pin(self.web.clone().call(request)).await;
            return response.map(Either::Right);
        }
        self.grpc.answer(connection, request).await
    }
}

/// State of one request, for its handler.
#[derive(Clone, Debug)]
struct JsonGateway {
    grpc: Router,
    door: Door,
    connection: Connection,
}

async fn metrics(Extension(gateway): Extension<JsonGateway>, headers: HeaderMap) -> Response {
    let text = async {
        let call = Call::plain(gateway.connection.caller(&gateway.door, "/metrics", &headers).await?);
        gateway.door.gateway().metrics_text(&call.caller).await.map_err(|problem| call.status(&problem))
    };
    match text.await {
        Ok(text) => ([(header::CONTENT_TYPE, METRICS_CONTENT_TYPE)], text).into_response(),
        Err(status) => failure::response(&status),
    }
}

/// Path of each method: the paths in etcd's definitions, and the older ones that etcd still serves.
fn routes() -> Router {
    macro_rules! routes {
        ($($path:literal $kind:ident $method:literal $asked:path, $answered:path;)*) => {
            Router::new()$(.route($path, $kind::<$asked, $answered>($method)))*
        };
    }
    let routes: Router = routes! {
        "/kv/range" unary "/etcdserverpb.KV/Range" pb::RangeRequest, pb::RangeResponse;
        "/kv/put" unary "/etcdserverpb.KV/Put" pb::PutRequest, pb::PutResponse;
        "/kv/deleterange" unary "/etcdserverpb.KV/DeleteRange" pb::DeleteRangeRequest, pb::DeleteRangeResponse;
        "/kv/txn" unary "/etcdserverpb.KV/Txn" pb::TxnRequest, pb::TxnResponse;
        "/kv/compaction" unary "/etcdserverpb.KV/Compact" pb::CompactionRequest, pb::CompactionResponse;
        "/watch" streams "/etcdserverpb.Watch/Watch" pb::WatchRequest, pb::WatchResponse;
        "/lease/grant" unary "/etcdserverpb.Lease/LeaseGrant" pb::LeaseGrantRequest, pb::LeaseGrantResponse;
        "/lease/revoke" unary "/etcdserverpb.Lease/LeaseRevoke" pb::LeaseRevokeRequest, pb::LeaseRevokeResponse;
        "/kv/lease/revoke" unary "/etcdserverpb.Lease/LeaseRevoke" pb::LeaseRevokeRequest, pb::LeaseRevokeResponse;
        "/lease/keepalive" streams "/etcdserverpb.Lease/LeaseKeepAlive" pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse;
        "/lease/timetolive" unary "/etcdserverpb.Lease/LeaseTimeToLive" pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse;
        "/kv/lease/timetolive" unary "/etcdserverpb.Lease/LeaseTimeToLive" pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse;
        "/lease/leases" unary "/etcdserverpb.Lease/LeaseLeases" pb::LeaseLeasesRequest, pb::LeaseLeasesResponse;
        "/kv/lease/leases" unary "/etcdserverpb.Lease/LeaseLeases" pb::LeaseLeasesRequest, pb::LeaseLeasesResponse;
        "/cluster/member/add" unary "/etcdserverpb.Cluster/MemberAdd" pb::MemberAddRequest, pb::MemberAddResponse;
        "/cluster/member/remove" unary "/etcdserverpb.Cluster/MemberRemove" pb::MemberRemoveRequest, pb::MemberRemoveResponse;
        "/cluster/member/update" unary "/etcdserverpb.Cluster/MemberUpdate" pb::MemberUpdateRequest, pb::MemberUpdateResponse;
        "/cluster/member/list" unary "/etcdserverpb.Cluster/MemberList" pb::MemberListRequest, pb::MemberListResponse;
        "/cluster/member/promote" unary "/etcdserverpb.Cluster/MemberPromote" pb::MemberPromoteRequest, pb::MemberPromoteResponse;
        "/maintenance/alarm" unary "/etcdserverpb.Maintenance/Alarm" pb::AlarmRequest, pb::AlarmResponse;
        "/maintenance/status" unary "/etcdserverpb.Maintenance/Status" pb::StatusRequest, pb::StatusResponse;
        "/maintenance/defragment" unary "/etcdserverpb.Maintenance/Defragment" pb::DefragmentRequest, pb::DefragmentResponse;
        "/maintenance/hash" unary "/etcdserverpb.Maintenance/HashKV" pb::HashKvRequest, pb::HashKvResponse;
        "/maintenance/snapshot" stream "/etcdserverpb.Maintenance/Snapshot" pb::SnapshotRequest, pb::SnapshotResponse;
        "/maintenance/transfer-leadership" unary "/etcdserverpb.Maintenance/MoveLeader" pb::MoveLeaderRequest, pb::MoveLeaderResponse;
        "/maintenance/downgrade" unary "/etcdserverpb.Maintenance/Downgrade" pb::DowngradeRequest, pb::DowngradeResponse;
        "/auth/enable" unary "/etcdserverpb.Auth/AuthEnable" pb::AuthEnableRequest, pb::AuthEnableResponse;
        "/auth/disable" unary "/etcdserverpb.Auth/AuthDisable" pb::AuthDisableRequest, pb::AuthDisableResponse;
        "/auth/status" unary "/etcdserverpb.Auth/AuthStatus" pb::AuthStatusRequest, pb::AuthStatusResponse;
        "/auth/authenticate" unary "/etcdserverpb.Auth/Authenticate" pb::AuthenticateRequest, pb::AuthenticateResponse;
        "/auth/user/add" unary "/etcdserverpb.Auth/UserAdd" pb::AuthUserAddRequest, pb::AuthUserAddResponse;
        "/auth/user/get" unary "/etcdserverpb.Auth/UserGet" pb::AuthUserGetRequest, pb::AuthUserGetResponse;
        "/auth/user/list" unary "/etcdserverpb.Auth/UserList" pb::AuthUserListRequest, pb::AuthUserListResponse;
        "/auth/user/delete" unary "/etcdserverpb.Auth/UserDelete" pb::AuthUserDeleteRequest, pb::AuthUserDeleteResponse;
        "/auth/user/changepw" unary "/etcdserverpb.Auth/UserChangePassword" pb::AuthUserChangePasswordRequest, pb::AuthUserChangePasswordResponse;
        "/auth/user/grant" unary "/etcdserverpb.Auth/UserGrantRole" pb::AuthUserGrantRoleRequest, pb::AuthUserGrantRoleResponse;
        "/auth/user/revoke" unary "/etcdserverpb.Auth/UserRevokeRole" pb::AuthUserRevokeRoleRequest, pb::AuthUserRevokeRoleResponse;
        "/auth/role/add" unary "/etcdserverpb.Auth/RoleAdd" pb::AuthRoleAddRequest, pb::AuthRoleAddResponse;
        "/auth/role/get" unary "/etcdserverpb.Auth/RoleGet" pb::AuthRoleGetRequest, pb::AuthRoleGetResponse;
        "/auth/role/list" unary "/etcdserverpb.Auth/RoleList" pb::AuthRoleListRequest, pb::AuthRoleListResponse;
        "/auth/role/delete" unary "/etcdserverpb.Auth/RoleDelete" pb::AuthRoleDeleteRequest, pb::AuthRoleDeleteResponse;
        "/auth/role/grant" unary "/etcdserverpb.Auth/RoleGrantPermission" pb::AuthRoleGrantPermissionRequest, pb::AuthRoleGrantPermissionResponse;
        "/auth/role/revoke" unary "/etcdserverpb.Auth/RoleRevokePermission" pb::AuthRoleRevokePermissionRequest, pb::AuthRoleRevokePermissionResponse;
        "/lock/lock" unary "/v3lockpb.Lock/Lock" lock::LockRequest, lock::LockResponse;
        "/lock/unlock" unary "/v3lockpb.Lock/Unlock" lock::UnlockRequest, lock::UnlockResponse;
        "/election/campaign" unary "/v3electionpb.Election/Campaign" election::CampaignRequest, election::CampaignResponse;
        "/election/proclaim" unary "/v3electionpb.Election/Proclaim" election::ProclaimRequest, election::ProclaimResponse;
        "/election/leader" unary "/v3electionpb.Election/Leader" election::LeaderRequest, election::LeaderResponse;
        "/election/observe" stream "/v3electionpb.Election/Observe" election::LeaderRequest, election::LeaderResponse;
        "/election/resign" unary "/v3electionpb.Election/Resign" election::ResignRequest, election::ResignResponse;
    };
    routes
        .fallback(|| async { (StatusCode::NOT_FOUND, "Not Found\n") })
        .method_not_allowed_fallback(no_method)
}

/// Rejects requests that web browsers send on behalf of other sites. Browsers cannot send gRPC's content type
/// without a preflight request, which is rejected.
async fn reject_other_sites(State(door): State<Door>, request: Request, next: Next) -> Response {
    match door.gateway().sites().check(request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(problem) => failure::response(&Status::permission_denied(format!(
            "quorate: {}; {}",
            problem.message, problem.next_step
        ))),
    }
}

#[derive(Serialize)]
struct Version {
    etcdserver: &'static str,
    etcdcluster: &'static str,
}

/// The etcd version whose API this is.
async fn version() -> Json<Version> {
    Json(Version { etcdserver: etcd::VERSION, etcdcluster: etcd::CLUSTER_VERSION })
}

async fn no_method() -> impl IntoResponse {
    (StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n")
}

/// A method with one request and one response.
fn unary<Q, A>(method: &'static str) -> MethodRouter
where
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Default + Serialize + 'static,
{
    post(move |Extension(gateway): Extension<JsonGateway>, request: Request| async move {
        call::unary::<Q, A>(&gateway, method, request).await
    })
}

/// A method with one request and a stream of responses.
fn stream<Q, A>(method: &'static str) -> MethodRouter
where
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Default + Serialize + 'static,
{
    post(move |Extension(gateway): Extension<JsonGateway>, request: Request| async move {
        call::stream::<Q, A>(&gateway, method, request).await
    })
}

/// A method with streams of requests and responses.
fn streams<Q, A>(method: &'static str) -> MethodRouter
where
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Default + Serialize + 'static,
{
    post(move |Extension(gateway): Extension<JsonGateway>, request: Request| async move {
        call::streams::<Q, A>(&gateway, method, request).await
    })
}
