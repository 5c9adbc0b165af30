//! The addresses and the zone of a node, as operators give them.

use super::{NodeAddresses, change::refused};
use crate::{Problem, limits::ADDRESS_BYTES_MAX};

impl NodeAddresses {
    /// These addresses, and those of `fallback` where these are absent.
    pub fn or(self, fallback: NodeAddresses) -> NodeAddresses {
        NodeAddresses {
            peer: self.peer.or(fallback.peer),
            peer_scheme: self.peer_scheme.or(fallback.peer_scheme),
            http: self.http.or(fallback.http),
            etcd: self.etcd.or(fallback.etcd),
            kafka: self.kafka.or(fallback.kafka),
            zone: self.zone.or(fallback.zone),
        }
    }

    pub(super) fn check(&self) -> Result<(), Problem> {
        let is_text =
            |text: &str| (1..=ADDRESS_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
        if self.zone.as_deref().is_some_and(|zone| !is_text(zone)) {
            let message = format!("a zone has 1 to {ADDRESS_BYTES_MAX} bytes, and no control characters");
            return Err(refused(message, "use a short name, such as eu-west-1a"));
        }
        for address in [&self.peer, &self.http, &self.etcd, &self.kafka].into_iter().flatten() {
            let has_port = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
            if !is_text(address) || !address.rsplit_once(':').is_some_and(has_port) {
                let message =
                    format!("the address {address:?} is not HOST:PORT of at most {ADDRESS_BYTES_MAX} bytes");
                return Err(refused(message, "write it like node3.example.org:7500"));
            }
        }
        Ok(())
    }
}
