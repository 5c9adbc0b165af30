//! The gRPC methods, by their paths.
//!
//! tonic's generated servers compile the handling of a call again for each method, and their traits make the compiler
//! check the node's whole type for `Send` again for each service. The services therefore have plain functions.

use std::{collections::HashMap, sync::Arc};

use axum::{body::Body, http};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, future::BoxFuture, stream::BoxStream};
use prost::Message;
use tonic::{
    Request, Response, Status,
    codec::{Codec, CompressionEncoding},
    server::Grpc,
};
use tonic_prost::ProstCodec;
use tower::service_fn;
use types::limits::ETCD_REQUEST_BYTES_MAX;

use crate::{
    api::EtcdApi,
    auth, cluster,
    codec::{AnyCodec, AnyMessage, decode},
    election, health, kv, lease, lock, maintenance, watch,
};

/// Responds to the calls of one method.
pub(super) type Method =
    Box<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

type Responding<'a, A> = BoxFuture<'a, Result<Response<A>, Status>>;
/// A function of a service that takes one message.
type ServiceFn<S, Q, A> = fn(&S, Request<Q>) -> Responding<'_, A>;
/// A [`ServiceFn`] with its service, and without the types of its messages.
type Handler<A> = Arc<dyn Fn(Request<Bytes>) -> Responding<'static, A> + Send + Sync>;
type AnyMessages = BoxStream<'static, Result<AnyMessage, Status>>;

/// The methods of all services.
pub(super) fn all(api: &EtcdApi, kv: Arc<kv::Kv>) -> HashMap<&'static str, Method> {
    let lease = Arc::new(lease::Lease::new(api.clone()));
    let mut methods = HashMap::new();
    macro_rules! service {
        ($name:literal $service:expr; $($method:literal $kind:ident $function:ident;)*) => {
            let service = $service;
            $(
                let method = $kind(&service, |service, request| Box::pin(service.$function(request)));
                methods.insert(concat!("/", $name, "/", $method), method);
            )*
        };
    }
    service! {
        "etcdserverpb.Auth" Arc::new(auth::Auth::new(api.clone()));
        "AuthEnable" unary auth_enable;
        "AuthDisable" unary auth_disable;
        "AuthStatus" unary auth_status;
        "Authenticate" unary authenticate;
        "UserAdd" unary user_add;
        "UserGet" unary user_get;
        "UserList" unary user_list;
        "UserDelete" unary user_delete;
        "UserChangePassword" unary user_change_password;
        "UserGrantRole" unary user_grant_role;
        "UserRevokeRole" unary user_revoke_role;
        "RoleAdd" unary role_add;
        "RoleGet" unary role_get;
        "RoleList" unary role_list;
        "RoleDelete" unary role_delete;
        "RoleGrantPermission" unary role_grant_permission;
        "RoleRevokePermission" unary role_revoke_permission;
    }
    service! {
        "etcdserverpb.Cluster" Arc::new(cluster::Cluster::new(api.clone()));
        "MemberAdd" unary member_add;
        "MemberRemove" unary member_remove;
        "MemberUpdate" unary member_update;
        "MemberList" unary member_list;
        "MemberPromote" unary member_promote;
    }
    service! {
        "v3electionpb.Election" Arc::new(election::Election::new(api.clone()));
        "Campaign" unary campaign;
        "Proclaim" unary proclaim;
        "Leader" unary leader;
        "Observe" stream observe;
        "Resign" unary resign;
    }
    service! {
        "etcdserverpb.KV" kv;
        "Range" unary serve_range;
        "RangeStream" stream range_stream;
        "Put" unary serve_put;
        "DeleteRange" unary serve_delete_range;
        "Txn" unary serve_txn;
        "Compact" unary compact;
    }
    service! {
        "etcdserverpb.Lease" lease.clone();
        "LeaseGrant" unary lease_grant;
        "LeaseRevoke" unary lease_revoke;
        "LeaseTimeToLive" unary lease_time_to_live;
        "LeaseLeases" unary lease_leases;
    }
    service! {
        "v3lockpb.Lock" Arc::new(lock::Lock::new(api.clone()));
        "Lock" unary lock;
        "Unlock" unary unlock;
    }
    service! {
        "etcdserverpb.Maintenance" Arc::new(maintenance::Maintenance::new(api.clone()));
        "Alarm" unary alarm;
        "Status" unary status;
        "Defragment" unary defragment;
        "Hash" unary hash;
        "HashKV" unary hash_kv;
        "Snapshot" stream snapshot;
        "MoveLeader" unary move_leader;
        "Downgrade" unary downgrade;
    }
    service! {
        "grpc.health.v1.Health" Arc::new(health::Health(api.clone()));
        "Check" unary check;
        "Watch" stream watch;
    }
    methods.insert("/etcdserverpb.Lease/LeaseKeepAlive", keep_alive(lease));
    methods.insert(watch::PATH, watch::method(api.clone()));
    for (path, _) in etcd_rpc::METHODS.iter().chain(&health::METHODS) {
        assert!(methods.contains_key(path), "the method {path} is not served");
    }
    methods
}

/// A method with one request and one response.
fn unary<S, Q, A>(service: &Arc<S>, function: ServiceFn<S, Q, A>) -> Method
where
    S: Send + Sync + 'static,
    Q: Message + Default + 'static,
    A: Message + 'static,
{
    serve_unary(handler(service.clone(), function, AnyMessage::new))
}

/// A method with one request and a stream of responses.
fn stream<S, Q, A, M>(service: &Arc<S>, function: ServiceFn<S, Q, A>) -> Method
where
    S: Send + Sync + 'static,
    Q: Message + Default + 'static,
    A: Stream<Item = Result<M, Status>> + Send + 'static,
    M: Message + 'static,
{
    serve_stream(handler(service.clone(), function, |messages| messages.map_ok(AnyMessage::new).boxed()))
}

fn handler<S, Q, A: 'static, E: 'static>(
    service: Arc<S>,
    function: ServiceFn<S, Q, A>,
    erase: fn(A) -> E,
) -> Handler<E>
where
    S: Send + Sync + 'static,
    Q: Message + Default + 'static,
{
    Arc::new(move |request| {
        let service = service.clone();
        Box::pin(async move {
            let (metadata, extensions, bytes) = request.into_parts();
            Ok(function(&service, Request::from_parts(metadata, extensions, decode(bytes)?))
                .await?
                .map(erase))
        })
    })
}

fn serve_unary(handler: Handler<AnyMessage>) -> Method {
    Box::new(move |request| {
        let handler = handler.clone();
        let service = service_fn(move |request| handler(request));
        Box::pin(async move { server(AnyCodec).unary(service, request).await.map(Body::new) })
    })
}

fn serve_stream(handler: Handler<AnyMessages>) -> Method {
    Box::new(move |request| {
        let handler = handler.clone();
        let service = service_fn(move |request| handler(request));
        Box::pin(async move { server(AnyCodec).server_streaming(service, request).await.map(Body::new) })
    })
}

/// Keep-alives are frequent, so their messages are not boxed.
fn keep_alive(lease: Arc<lease::Lease>) -> Method {
    Box::new(move |request| {
        let lease = lease.clone();
        Box::pin(async move {
            let service = service_fn(|request| lease.lease_keep_alive(request));
            server(ProstCodec::default()).streaming(service, request).await.map(Body::new)
        })
    })
}

/// Responses may have any length, and are compressed if the request was.
fn server<C: Codec>(codec: C) -> Grpc<C> {
    Grpc::new(codec)
        .max_decoding_message_size(ETCD_REQUEST_BYTES_MAX)
        .max_encoding_message_size(usize::MAX)
        .send_compressed(CompressionEncoding::Gzip)
}
