//! The numbers of keys in a plain `INFO`, which many clients send when they connect. They are those of one replica of
//! each shard, and so need neither a scan nor a majority.

use std::{collections::BTreeMap, time::Duration};

use gateway::Gateway;
use node::NodeStatus;
use tokio::{sync::Mutex, time::Instant};

/// Time for which a result from other nodes is reused, also a failure. Each of them computes its whole status for it.
const REUSE_FOR: Duration = Duration::from_secs(5);

/// Number of keys, and of those with a deadline. `None` if a shard is unknown, since a partial sum would be wrong.
type Counts = Option<(usize, usize)>;

/// The last counts that needed other nodes, by keyspace.
#[derive(Debug)]
pub(super) struct KeyCounts {
    recent: BTreeMap<String, Mutex<Option<(Instant, Counts)>>>,
}

impl KeyCounts {
    pub(super) fn new(databases: &BTreeMap<u32, String>) -> KeyCounts {
        KeyCounts { recent: databases.values().map(|name| (name.clone(), Mutex::new(None))).collect() }
    }

    pub(super) async fn of(&self, gateway: &Gateway, status: &NodeStatus, keyspace: &str) -> Counts {
        let is_local = {
            let view = gateway.view().ok()?;
            view.own_replicas(status, keyspace).len() == view.contract(keyspace)?.shards as usize
        };
        if is_local {
            return sum(gateway, status, keyspace).await;
        }
        // Clients that connect together wait for one request.
        let mut recent = self.recent.get(keyspace)?.lock().await;
        if let Some((at, counts)) = *recent
            && at.elapsed() < REUSE_FOR
        {
            return counts;
        }
        let counts = sum(gateway, status, keyspace).await;
        *recent = Some((Instant::now(), counts));
        counts
    }
}

async fn sum(gateway: &Gateway, status: &NodeStatus, keyspace: &str) -> Counts {
    let (mut keys, mut expires) = (0, 0);
    for replica in gateway.replicas(status, keyspace).await {
        let replica = replica.ok()?;
        keys += replica.keys as usize;
        expires += replica.deadlines as usize;
    }
    Some((keys, expires))
}
