//! Connections to services outside the cluster: issuers, S3 and collectors. They may need a company's proxy.
//!
//! Guarantee: a connection for which the environment names a proxy goes through that proxy, or fails.

mod proxies;

use std::{
    error::Error,
    iter,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use http::{Uri, uri::Scheme};
use hyper_util::{
    client::legacy::connect::{HttpConnector, proxy::Tunnel},
    rt::TokioIo,
};
use tokio::net::TcpStream;
use tower::{BoxError, Service, ServiceExt};

use proxies::{Proxies, port_of};

type Connection = Result<TokioIo<TcpStream>, BoxError>;

/// A connector for hyper's clients, below TLS.
#[derive(Clone, Debug)]
pub struct Egress {
    tcp: HttpConnector,
    proxies: Arc<Proxies>,
}

impl Egress {
    /// A connector with the proxies of this process.
    pub fn from_environment() -> Egress {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Egress { tcp, proxies: Arc::new(Proxies::of(|name| std::env::var(name).ok())) }
    }

    async fn connect(self, target: Uri) -> Connection {
        let Some(proxy) = self.proxies.choose(&target)? else { return Ok(self.tcp.oneshot(target).await?) };
        // The proxy's address has no password.
        let failure = |cause: String| format!("the proxy {} failed: {cause}", proxy.uri());
        if proxy.uri().scheme() != Some(&Scheme::HTTP) {
            return Err(failure("its URL must begin with http://".to_owned()).into());
        }
        let tunnel = Tunnel::new(proxy.uri().clone(), self.tcp);
        let tunnel = proxy.basic_auth().cloned().into_iter().fold(tunnel, Tunnel::with_auth);
        // A tunnel assumes the port 443 for every scheme.
        let target = format!("{}:{}", target.host().unwrap_or_default(), port_of(&target));
        let opened = tunnel.oneshot(target.parse()?).await.map_err(|error| match error.source() {
            Some(cause) => failure(root(cause)),
            // The proxy was reached. The error lacks its status, and proxies refuse a password with 401, 403 or 407.
            None => failure(format!(
                "it refused a tunnel to {target} ({error}); check the user and password in its URL, and its rules"
            )),
        });
        Ok(opened?)
    }
}

impl Service<Uri> for Egress {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Connection>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        Box::pin(self.clone().connect(target))
    }
}

/// The innermost cause of an error.
fn root(error: &(dyn Error + 'static)) -> String {
    iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error).to_string()
}
