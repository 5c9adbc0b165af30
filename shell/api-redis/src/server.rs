//! Accepts connections to the Redis API.

use std::sync::Arc;

use access::Api;
use futures_util::future::BoxFuture;
use gateway::{
    Caller, ClusterPort, Gateway, NodeHandle, RedisDiscovery,
    access::SentCredential,
    connections::{Client, Port, Protocol, Server, Socket, Stopped},
};
use tokio::io::AsyncWriteExt;
use types::{ErrorCode, Problem};

use super::{Channels, RedisApi, RedisOptions, api::SharedState, cluster::Masters, connection};

/// The Redis API of a node. Its ports share their scripts, clients and limits.
#[derive(Debug)]
pub struct RedisService {
    gateway: Gateway,
    shared: Arc<SharedState>,
}

impl RedisService {
    /// Serves plain clients on this port.
    pub fn serve(
        port: Port,
        gateway: Gateway,
        options: RedisOptions,
        channels: Arc<Channels>,
    ) -> (RedisService, Server) {
        let shared = Arc::new(SharedState::new(gateway.clone(), port.address(), options, channels));
        let server = Server::start(port, |_| Redis(shared.clone(), None));
        (RedisService { gateway, shared }, server)
    }

    /// The task that Sentinel's replies need, given the plain port as clients reach it. The node must run.
    pub fn follow_master(&self, announced: ClusterPort) -> BoxFuture<'static, ()> {
        let shared = self.shared.clone();
        Box::pin(async move { shared.follow_master(announced).await })
    }

    /// The task that keyspace notifications and `CLIENT TRACKING` need, given the server's own handle.
    pub fn follow_changes(&self, node: NodeHandle) -> BoxFuture<'static, ()> {
        let (gateway, shared) = (self.gateway.clone(), self.shared.clone());
        Box::pin(async move { shared.feeds.run(&gateway, node).await })
    }

    /// Serves the clients of Redis Cluster on a further port. The node must run.
    pub fn serve_cluster(&self, port: Port, announced: ClusterPort) -> Server {
        let masters =
            Arc::new(Masters::new(self.gateway.clone(), RedisDiscovery::Cluster, port.address(), announced));
        let mut server = Server::start(port, |_| Redis(self.shared.clone(), Some(masters.clone())));
        server.run_while(Box::pin(async move { masters.follow_peers().await }));
        server
    }
}

#[derive(Clone)]
struct Redis(Arc<SharedState>, Option<Arc<Masters>>);

impl Protocol for Redis {
    const API: Api = Api::Redis;
    /// 0 selects the operating system's default. As in Redis, a slow reader stays connected; `connection` and
    /// `channels` limit the data that waits for it.
    const WRITE_TIMEOUT_MS: u32 = 0;

    async fn speak(self, mut stream: Box<dyn Socket>, client: Client, stopped: Stopped) {
        let api = RedisApi::new(self.0, self.1, client.caller());
        let served = if let Some(problem) = Box::pin(refusal_of_all(api.gateway(), api.caller())).await {
            // Clients know this code from Redis' protected mode.
            let denied = format!("-DENIED {}; {}\r\n", problem.message, problem.next_step);
            match stream.write_all(denied.as_bytes()).await {
                Ok(()) => stream.flush().await,
                failed => failed,
            }
        } else {
            connection::serve(stream, client.address, api, stopped).await
        };
        if let Err(error) = served {
            tracing::debug!(%error, client = %client.address, "a connection to the Redis API ended with an error");
        }
    }
}

/// The gateway's refusal of a client that shows nothing, if no `AUTH` could succeed either.
async fn refusal_of_all(gateway: &Gateway, caller: &Caller) -> Option<Problem> {
    if gateway.has_redis_password() || gateway.has_stored_users() || caller.certificate_name().is_some() {
        return None;
    }
    let refusal = gateway.log_in(caller, SentCredential::Nothing).await.err();
    refusal.filter(|problem| problem.code == ErrorCode::Unauthenticated)
}
