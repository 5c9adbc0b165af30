//! Accepts and authenticates connections to the Redis API.

use std::net::IpAddr;

use tokio::{io::AsyncWriteExt, net::TcpListener};

use super::{Door, connection};
use crate::{
    connections::{Client, Protocol, Server, Socket, Stopped},
    tls::DoorTls,
};

/// Error like that of Redis' protected mode. Clients know its code.
const DENIED: &[u8] =
    b"-DENIED the Redis API requires neither a password nor a certificate, and therefore serves only local clients; \
    set `password_file` in the table [redis] of the server's configuration, or connect from there\r\n";

/// Serves the Redis API on this listener.
pub(crate) fn serve(
    listener: TcpListener,
    door: Door,
    tls: Option<DoorTls>,
    connections_max: usize,
) -> Server {
    Server::start(listener, tls, connections_max, |_| door)
}

impl Protocol for Door {
    const DOOR: &'static str = "Redis";
    /// 0 selects the operating system's default. As in Redis, a slow reader stays connected; `connection` and
    /// `channels` limit the data that waits for it.
    const WRITE_TIMEOUT_MS: u32 = 0;

    async fn speak(self, mut stream: Box<dyn Socket>, client: Client, stopped: Stopped) {
        let served = if self.has_password() || client.certificate.is_some() || is_local(client.address.ip()) {
            connection::serve(stream, client.address, self, stopped).await
        } else {
            match stream.write_all(DENIED).await {
                Ok(()) => stream.flush().await,
                failed => failed,
            }
        };
        if let Err(error) = served {
            tracing::debug!(%error, client = %client.address, "a connection to the Redis API ended with an error");
        }
    }
}

fn is_local(client: IpAddr) -> bool {
    client.to_canonical().is_loopback()
}
