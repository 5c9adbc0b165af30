//! `CLUSTER`: the map of slots, in the formats that clients read.

use bytes::Bytes;
use redis::{Answer, Failure, Reply};
use types::{
    NodeId,
    shard::{SLOTS, slot_of},
};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{
    masters::Master,
    slot_map::{SlotMap, SlotRange},
};
use crate::RedisApi;

impl RedisApi {
    /// `CLUSTER subcommand ...`
    pub(crate) async fn cluster(&self, keyspace: &str, arguments: &[Bytes]) -> Answer {
        let masters = self.masters().ok_or(Failure::NO_CLUSTER)?;
        let subcommand = arguments[1].to_ascii_lowercase();
        let show: fn(&RedisApi, &SlotMap) -> Reply = match (&subcommand[..], &arguments[2..]) {
            (b"keyslot", [key]) => return Ok(Reply::Int(slot_of(key).into())),
            (b"myid", []) => return Ok(Reply::text(self.master_id(self.gateway().node_id()))),
            (b"info", []) => {
                let shards = match self.slot_sharding(keyspace) {
                    Ok(sharding) => {
                        self.slot_map(masters, keyspace, sharding).await.shards_of(self.gateway().node_id())
                    }
                    Err(_) => Vec::new(),
                };
                return Ok(info(
                    &masters.known(),
                    masters.epoch(&shards, self.now_ms()),
                    self.served_slots(keyspace),
                ));
            }
            (b"nodes", []) => RedisApi::show_nodes,
            (b"shards", []) => RedisApi::show_shards,
            (b"slots", []) => RedisApi::show_slots,
            _ => {
                return Err(Failure::known(
                    "ERR quorate: CLUSTER has INFO, KEYSLOT key, MYID, NODES, SHARDS and SLOTS; \
                 `quorate node` changes the cluster",
                ));
            }
        };
        let map = self.slot_map(masters, keyspace, self.slot_sharding(keyspace)?).await;
        // After an error, a client asks its next node.
        self.check_serving(keyspace).map_err(|problem| {
            Failure::new(format!("CLUSTERDOWN {}; {}", problem.message, problem.next_step))
        })?;
        Ok(show(self, &map))
    }

    /// Number of slots outside the shards whose election is overdue; `None` if this node cannot serve the database.
    fn served_slots(&self, keyspace: &str) -> Option<usize> {
        self.check_serving(keyspace).ok()?;
        let (sharding, view) = (self.slot_sharding(keyspace).ok()?, self.gateway().view().ok()?);
        let is_degraded = self.is_degraded(keyspace, None);
        let is_served = Vec::from_iter(
            (0..sharding.shards).map(|shard| is_degraded || !view.lacks_leader(keyspace, Some(shard))),
        );
        Some((0..SLOTS).filter(|slot| is_served[sharding.shard_of_slot(*slot) as usize]).count())
    }

    /// A node's name of 40 hexadecimal digits, which ends with its number.
    pub(super) fn master_id(&self, node: NodeId) -> String {
        format!("{:032x}{:08x}", xxh3_128_with_seed(&self.gateway().cluster().0, node.0), node.0 as u32)
    }

    fn show_slots(&self, map: &SlotMap) -> Reply {
        let show = |range: SlotRange| {
            let Master { node, host, port, .. } =
                map.masters.iter().find(|master| master.node == range.owner)?;
            let [first, last, port] =
                [range.first, range.last, *port].map(|number| Reply::Int(number.into()));
            let master = vec![
                Reply::text(host.clone()),
                port,
                Reply::text(self.master_id(*node)),
                Reply::Map(Vec::new()),
            ];
            Some(Reply::Array(vec![first, last, Reply::Array(master)]))
        };
        Reply::Array(map.ranges().into_iter().filter_map(show).collect())
    }

    fn show_shards(&self, map: &SlotMap) -> Reply {
        let ranges = map.ranges();
        let show = |master: &Master| {
            let own = ranges.iter().filter(|range| range.owner == master.node);
            let slots = own.flat_map(|range| [range.first, range.last]).map(|slot| Reply::Int(slot.into()));
            let node = fields([
                ("id", Reply::text(self.master_id(master.node))),
                ("port", Reply::Int(master.port.into())),
                ("ip", Reply::text(master.host.clone())),
                ("endpoint", Reply::text(master.host.clone())),
                ("role", Reply::text("master")),
                ("replication-offset", Reply::Int(0)),
                ("health", Reply::text(if master.is_up { "online" } else { "fail" })),
            ]);
            fields([("slots", Reply::Array(slots.collect())), ("nodes", Reply::Array(vec![node]))])
        };
        Reply::Array(map.masters.iter().map(show).collect())
    }

    fn show_nodes(&self, map: &SlotMap) -> Reply {
        let (ranges, mut text) = (map.ranges(), String::new());
        for Master { node, host, port, is_up, .. } in &map.masters {
            let (flags, link) = match is_up {
                true if *node == self.gateway().node_id() => ("myself,master", "connected"),
                true => ("master", "connected"),
                false => ("master,fail", "disconnected"),
            };
            text += &format!("{} {host}:{port}@0 {flags} - 0 0 0 {link}", self.master_id(*node));
            for SlotRange { first, last, .. } in ranges.iter().filter(|range| range.owner == *node) {
                text += &if first == last { format!(" {first}") } else { format!(" {first}-{last}") };
            }
            text.push('\n');
        }
        Reply::text(text)
    }
}

fn fields<const N: usize>(fields: [(&'static str, Reply); N]) -> Reply {
    Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).into())
}

fn info(masters: &[Master], epoch: u64, served_slots: Option<usize>) -> Reply {
    let (known, up) = (masters.len(), masters.iter().filter(|master| master.is_up).count());
    // Clients refuse to connect in the state `fail`, so stopped shards alone do not cause it.
    let (state, served) = served_slots.map_or(("fail", 0), |served| ("ok", served));
    let failed = usize::from(SLOTS) - served;
    Reply::text(format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{served}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\ncluster_known_nodes:{known}\r\n\
         cluster_size:{up}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n"
    ))
}
