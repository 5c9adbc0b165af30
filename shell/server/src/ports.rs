//! Binds the ports of the client APIs.

use std::{io, net::SocketAddr};

use gateway::{
    connections::Port,
    descriptors::DescriptorBudget,
    tls::{DoorTls, HTTP_1, HTTP_2_AND_1, NO_PROTOCOLS},
};
use tokio::net::{TcpListener, lookup_host};

use crate::{
    config::{DoorCertificates, ServerConfig},
    error::ServerError,
};

/// The ports of the APIs that the configuration enables. Clients wait there until their API is served.
pub(crate) struct Ports {
    pub http: Port,
    pub etcd: Option<Port>,
    pub redis: Option<Port>,
    pub redis_cluster: Option<Port>,
    pub kafka: Option<Port>,
}

impl Ports {
    /// Reads the certificates of each API, and binds its port.
    pub async fn bind(config: &ServerConfig) -> Result<Ports, ServerError> {
        let has_cluster_port = config.redis.as_ref().is_some_and(|redis| redis.cluster_listen.is_some());
        let optional =
            [config.etcd.is_some(), has_cluster_port, config.redis.is_some(), config.kafka.is_some()];
        let apis = 1 + optional.into_iter().filter(|is_on| *is_on).count();
        let budget = DescriptorBudget::of_process(apis, config.http_connections_max);
        let http = bind(&config.http, &config.http_tls, HTTP_1, &budget).await?;
        let mut ports = Ports { http, etcd: None, redis: None, redis_cluster: None, kafka: None };
        if let Some(address) = &config.etcd {
            ports.etcd = Some(bind(address, &config.etcd_tls, HTTP_2_AND_1, &budget).await?);
        }
        if let Some(redis) = &config.redis {
            let plain = ports.redis.insert(bind(&redis.listen, &redis.tls, NO_PROTOCOLS, &budget).await?);
            if let Some(address) = &redis.cluster_listen {
                match listen(address, plain.tls().clone(), &budget).await {
                    Err(error) if redis.cluster_optional => {
                        tracing::warn!(%error, "the Redis Cluster port is off")
                    }
                    port => ports.redis_cluster = Some(port?),
                }
            }
        }
        if let Some(kafka) = &config.kafka {
            ports.kafka = Some(bind(&kafka.listen, &kafka.tls, NO_PROTOCOLS, &budget).await?);
        }
        Ok(ports)
    }

    /// The ports with certificates of their own. The Redis Cluster port shares those of the plain port.
    pub fn all(&self) -> impl Iterator<Item = &Port> {
        [Some(&self.http), self.etcd.as_ref(), self.redis.as_ref(), self.kafka.as_ref()].into_iter().flatten()
    }
}

async fn bind(
    address: &str,
    certificates: &Option<DoorCertificates>,
    protocols: &'static [&'static [u8]],
    budget: &DescriptorBudget,
) -> Result<Port, ServerError> {
    let tls = certificates.as_ref().map(|files| DoorTls::load(files, protocols)).transpose()?;
    listen(address, tls, budget).await
}

async fn listen(address: &str, tls: Option<DoorTls>, budget: &DescriptorBudget) -> Result<Port, ServerError> {
    let resolved = resolve(address).await?;
    let listener = TcpListener::bind(resolved).await.map_err(|source| ServerError::bind(resolved, source))?;
    Port::new(listener, tls, budget.slots())
        .map_err(|source| ServerError::Address { address: address.to_owned(), source })
}

/// The first address of a `host:port`.
pub(crate) async fn resolve(address: &str) -> Result<SocketAddr, ServerError> {
    let failed = |source| ServerError::Address { address: address.to_owned(), source };
    let mut found = lookup_host(address).await.map_err(failed)?;
    found.next().ok_or_else(|| failed(io::Error::from(io::ErrorKind::NotFound)))
}
