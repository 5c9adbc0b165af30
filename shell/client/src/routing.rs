//! The choice of the endpoint that leads a call's shard, in keyspaces with `hash = slots`.
//!
//! Each response names its node and the keyspace's leaders by their numbers. So the client needs no further request, and
//! learns no address. A wrong choice costs one forward.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use crc::{CRC_16_XMODEM, Crc};
use http::HeaderMap;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::{
    Client,
    client::lock,
    outgoing::{Class, Outgoing},
};

const SLOTS: usize = 16_384;
/// Most keyspaces whose leaders a client keeps. A further keyspace displaces one of them.
const KEYSPACES_MAX: usize = 256;

/// The leaders and nodes that responses have named.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    keyspaces: BTreeMap<String, KeyspaceRoute>,
    /// The node that last responded at each endpoint.
    nodes: BTreeMap<usize, u64>,
}

#[derive(Debug)]
struct KeyspaceRoute {
    /// The leader of each shard.
    leaders: Vec<Option<u64>>,
    /// Whether reads are strong by default. Any replica serves weaker reads.
    reads_strongly: bool,
}

impl Routes {
    pub fn learn(&mut self, keyspace: &str, endpoint: usize, headers: &HeaderMap) {
        let header = headers.get("quorate-leaders").and_then(|header| header.to_str().ok()?.split_once(';'));
        let Some((Ok(node), leaders)) = header.map(|(node, leaders)| (node.parse(), leaders)) else { return };
        let Some((leaders, level)) = leaders.split_once(';') else { return };
        if self.keyspaces.len() == KEYSPACES_MAX && !self.keyspaces.contains_key(keyspace) {
            self.keyspaces.pop_first();
        }
        let leaders = leaders.split(',').map(|node| node.parse().ok()).collect();
        self.keyspaces
            .insert(keyspace.to_owned(), KeyspaceRoute { leaders, reads_strongly: level == "strong" });
        self.nodes.insert(endpoint, node);
    }

    /// Stops directing calls to an endpoint until it responds again.
    pub fn forget(&mut self, endpoint: usize) {
        self.nodes.remove(&endpoint);
    }

    fn endpoint(&self, keyspace: &str, slot: usize) -> Option<usize> {
        let leaders = &self.keyspaces.get(keyspace)?.leaders;
        let leader = leaders[slot * leaders.len() / SLOTS]?;
        self.nodes.iter().find(|(_, node)| **node == leader).map(|(endpoint, _)| *endpoint)
    }
}

impl Client {
    /// The number of the endpoint that should get the call first.
    pub(crate) fn leader_of(&self, outgoing: &Outgoing) -> Option<usize> {
        let reads_strongly = lock(&self.shared.routes).keyspaces.get(&outgoing.keyspace)?.reads_strongly;
        let level = outgoing.query.iter().find(|(name, _)| *name == "read");
        if outgoing.class == Class::Read && !level.map_or(reads_strongly, |(_, level)| level == "strong") {
            return None;
        }
        let slot = slot_of(&key_of(outgoing)?);
        lock(&self.shared.routes).endpoint(&outgoing.keyspace, slot)
    }
}

/// A key in the call's shard.
fn key_of(outgoing: &Outgoing) -> Option<Vec<u8>> {
    let mut segments = outgoing.path.strip_prefix("/v1/keyspaces/")?.split('/').skip(1);
    match segments.next()? {
        "keys" | "values" | "locks" | "elections" => Some(percent_decode_str(segments.next()?).collect()),
        "txn" => any_key(&serde_json::from_slice(&outgoing.body).ok()?),
        _ => None,
    }
}

fn any_key(document: &Value) -> Option<Vec<u8>> {
    match (&document["key"], &document["key_base64"], document) {
        (Value::String(key), ..) => Some(key.clone().into_bytes()),
        (_, Value::String(key), _) => BASE64_STANDARD.decode(key).ok(),
        (.., Value::Array(items)) => items.iter().find_map(any_key),
        (.., Value::Object(fields)) => fields.values().find_map(any_key),
        _ => None,
    }
}

fn slot_of(key: &[u8]) -> usize {
    static CRC16: Crc<u16> = Crc::<u16>::new(&CRC_16_XMODEM);
    let after_brace = key.splitn(2, |byte| *byte == b'{').nth(1);
    let tag = after_brace.and_then(|rest| rest.get(..rest.iter().position(|byte| *byte == b'}')?));
    usize::from(CRC16.checksum(tag.filter(|tag| !tag.is_empty()).unwrap_or(key))) % SLOTS
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn slots_are_those_of_the_nodes(key in "[ab{}]{0,8}") {
            prop_assert_eq!(slot_of(key.as_bytes()), usize::from(types::shard::slot_of(key.as_bytes())));
        }

        #[test]
        fn no_header_selects_an_endpoint_that_has_not_responded(header in "[01;,x]{0,12}", slot in 0..SLOTS) {
            let (mut routes, mut headers) = (Routes::default(), HeaderMap::new());
            headers.insert("quorate-leaders", header.parse().unwrap());
            routes.learn("jobs", 7, &headers);
            prop_assert!(matches!(routes.endpoint("jobs", slot), None | Some(7)));
        }
    }
}
