//! The recent clients without a user, whom `quorate access enable` would lock out.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
};

use access::Api;
use serde::{Deserialize, Serialize};
use types::NodeId;

use crate::caller::Connection;

/// Time for which a client stays listed.
const KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
/// Shortest time between two entries of one connection.
const RENEWED_AFTER_MS: u64 = 60_000;
/// Most clients of a node. A further client replaces the least recent client.
const CLIENTS_MAX: usize = 256;

/// A client that has made requests without a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnknownClient {
    /// The node that served it.
    pub node: NodeId,
    /// Its API.
    pub api: Api,
    /// Its IP address.
    pub address: String,
    /// The common name of its certificate.
    pub certificate: Option<String>,
    /// Time of its last request to within a minute, in milliseconds since 1970.
    pub last_seen_ms: u64,
}

type Clients = BTreeMap<(Api, IpAddr, Option<Arc<str>>), u64>;

/// The clients without a user since this node started.
#[derive(Debug, Default)]
pub(super) struct UnknownClients(Mutex<Clients>);

impl UnknownClients {
    /// Lists the client of a request. It takes the lock once a minute for each connection.
    pub(super) fn note(&self, connection: &Connection, now_ms: u64) {
        if now_ms.abs_diff(connection.listed_ms.load(Ordering::Relaxed)) < RENEWED_AFTER_MS {
            return;
        }
        connection.listed_ms.store(now_ms, Ordering::Relaxed);
        let name = connection.certificate_name.as_ref().map(|name| name.0.clone());
        let mut clients = self.clients();
        clients.insert((connection.api, connection.address.ip().to_canonical(), name), now_ms);
        if clients.len() > CLIENTS_MAX
            && let Some(oldest) =
                clients.iter().min_by_key(|(_, seen_ms)| **seen_ms).map(|(key, _)| key.clone())
        {
            clients.remove(&oldest);
        }
    }

    /// The clients of the last 24 hours.
    pub(super) fn recent(&self, node: NodeId, now_ms: u64) -> Vec<UnknownClient> {
        let clients = self.clients();
        let recent = clients.iter().filter(|(_, seen_ms)| now_ms.saturating_sub(**seen_ms) < KEPT_MS);
        let listed = recent.map(|((api, address, name), seen_ms)| UnknownClient {
            node,
            api: *api,
            address: address.to_string(),
            certificate: name.as_deref().map(str::to_owned),
            last_seen_ms: *seen_ms,
        });
        listed.collect()
    }

    fn clients(&self) -> MutexGuard<'_, Clients> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_recent_clients_are_listed_for_a_day() {
        let (clients, start_ms) = (UnknownClients::default(), KEPT_MS);
        for number in 0..=CLIENTS_MAX as u16 {
            let [high, low] = number.to_be_bytes();
            let connection = Connection::new(Api::Http, ([192, 0, high, low], 1).into());
            clients.note(&connection, start_ms + u64::from(number));
        }
        let listed = clients.recent(NodeId(0), start_ms);
        assert_eq!((listed.len(), listed[0].address.as_str()), (CLIENTS_MAX, "192.0.0.1"));
        assert_eq!(clients.recent(NodeId(0), start_ms + KEPT_MS + CLIENTS_MAX as u64 - 1).len(), 1);
    }
}
