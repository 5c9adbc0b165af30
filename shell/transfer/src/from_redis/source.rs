//! The source of a migration: one server, or the masters of a Redis Cluster.
//!
//! A source that answers can still lack keys: a replica may be cut off, and a slot may move during a scan.

use std::{collections::BTreeMap, time::Duration};

use cli_support::failure::Failure;
use tokio::time::{Instant, sleep};
use types::shard::{SLOTS, slot_of};

use super::{
    args::Endpoint,
    server::{Server, items, parsed, unexpected, words},
};

/// Longest wait for data from a replica's primary. By default, the primary sends a ping every 10 s, and the replica
/// reports a silent link as up for 60 s.
const PRIMARY_WAIT: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The masters of a cluster.
#[derive(PartialEq, Eq)]
struct SlotOwners {
    addresses: Vec<String>,
    /// An index of `addresses` for each slot.
    by_slot: Vec<usize>,
}

pub(super) struct Source {
    /// At least one server. Each key belongs to one of them.
    pub(super) servers: Vec<Server>,
    /// For a cluster, the node of the URL and its first list of masters.
    cluster: Option<(Server, SlotOwners)>,
}

impl Source {
    /// Finds all servers, given the server of the URL and its `INFO`.
    pub(super) async fn open(
        endpoint: Endpoint<'_>,
        mut named: Server,
        about: &BTreeMap<String, String>,
    ) -> Result<Source, Failure> {
        match about.get("redis_mode").or(about.get("server_mode")).map(String::as_str) {
            None | Some("standalone") => {
                await_primary(&mut named).await?;
                Ok(Source { servers: vec![named], cluster: None })
            }
            Some("cluster") => {
                let (owners, mut servers) = (slot_owners(&mut named).await?, Vec::new());
                for address in &owners.addresses {
                    servers.push(Server::connect(endpoint, Some(address)).await?);
                }
                Ok(Source { servers, cluster: Some((named, owners)) })
            }
            Some(mode) => Err(Failure::usage(format!("Redis runs in the mode {mode}; nothing was done"))
                .next("name the server that has the keys")),
        }
    }

    /// The index of a key's server.
    pub(super) fn owner(&self, key: &[u8]) -> usize {
        self.cluster.as_ref().map_or(0, |(_, owners)| owners.by_slot[usize::from(slot_of(key))])
    }

    /// Each server's count of writes.
    pub(super) async fn write_counts(&mut self) -> Result<Vec<Option<String>>, Failure> {
        let mut counts = Vec::new();
        for server in &mut self.servers {
            counts.push(server.info("persistence").await?.remove("rdb_changes_since_last_save"));
        }
        Ok(counts)
    }

    /// Checks that the servers still have all keys.
    pub(super) async fn check_complete(&mut self) -> Result<(), Failure> {
        if let Some((named, owners)) = &mut self.cluster
            && slot_owners(named).await? != *owners
        {
            return Err(Failure::error("slots of Redis Cluster have moved, so the copy may lack keys")
                .next("run the command again with --resume"));
        }
        for server in &mut self.servers {
            replica_offset(server).await?;
        }
        Ok(())
    }
}

async fn slot_owners(server: &mut Server) -> Result<SlotOwners, Failure> {
    let mut ranges = BTreeMap::new();
    for range in items(server.ask(words!["CLUSTER", "SLOTS"]).await?)? {
        let [first, last, master, ..] = &items(range)?[..] else {
            return Err(unexpected("a range of slots"));
        };
        let [host, port, ..] = &items(master.clone())?[..] else { return Err(unexpected("a master")) };
        // A master without a host has that of the asked node.
        let host = match parsed::<String>(host).unwrap_or_default() {
            host if host.is_empty() => server.host.clone(),
            host if host.contains(':') => format!("[{host}]"),
            host => host,
        };
        ranges.insert(
            parsed::<u16>(first)?,
            (parsed::<u16>(last)?, format!("{host}:{}", parsed::<u16>(port)?)),
        );
    }
    let (mut addresses, mut by_slot) = (Vec::new(), Vec::new());
    for (first, (last, address)) in ranges {
        if usize::from(first) != by_slot.len() {
            break;
        }
        let index = addresses.iter().position(|known| *known == address).unwrap_or(addresses.len());
        addresses.extend((index == addresses.len()).then_some(address));
        by_slot.resize(usize::from(last) + 1, index);
    }
    if by_slot.len() != usize::from(SLOTS) {
        return Err(Failure::error(format!("slot {} of Redis Cluster has no master", by_slot.len()))
            .next("repair the cluster, and run the command again"));
    }
    Ok(SlotOwners { addresses, by_slot })
}

/// Waits until a replica receives something, which proves that its link works.
async fn await_primary(server: &mut Server) -> Result<(), Failure> {
    let (before, began) = (replica_offset(server).await?, Instant::now());
    while before.is_some() && replica_offset(server).await? == before {
        if began.elapsed() > PRIMARY_WAIT {
            return Err(cut_off());
        }
        sleep(CHECK_EVERY).await;
    }
    Ok(())
}

/// A connected replica's position in its primary's stream; `None` for a primary.
async fn replica_offset(server: &mut Server) -> Result<Option<String>, Failure> {
    let mut about = server.info("replication").await?;
    match about.get("master_link_status") {
        Some(status) if status != "up" => Err(cut_off()),
        _ => Ok(about.remove("slave_repl_offset")),
    }
}

fn cut_off() -> Failure {
    Failure::error("Redis is a replica that is cut off from its primary, so it may lack the newest writes")
        .next(
            "name the primary with --from-redis; if the primary is lost, run REPLICAOF NO ONE at the replica",
        )
}
