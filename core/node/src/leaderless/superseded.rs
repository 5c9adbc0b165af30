//! This node's list of the superseded writes of a leaderless keyspace. The lists of nodes that meet converge (guarantee
//! G-SUPERSEDED, [`leaderless::SupersededRecord`]).

use storage::Store;
use types::{Problem, contract::Replication};

use super::{LeaderlessGroups, fatal, rows::ReadOnlyRows};
use crate::{
    api::{
        Fatal, NodeConfig,
        superseded::{SupersededPage, SupersededWrite},
    },
    directory::{Directory, Keyspace},
};

/// Bytes of writes on a page of the list.
const PAGE_BYTES: usize = 256 * 1024;
/// Length of the shard number within a list position, in bytes.
const SHARD_BYTES: usize = 4;

impl LeaderlessGroups {
    /// This node's list after position `after`. It may lack writes that this node has not heard of yet.
    ///
    /// # Errors
    /// Outer: the store cannot be read, and the node must stop. Inner: the keyspace has no such list here.
    pub fn superseded(
        &self,
        store: &Store,
        config: &NodeConfig,
        directory: &Directory,
        keyspace: &Keyspace,
        after: &[u8],
    ) -> Result<Result<SupersededPage, Problem>, Fatal> {
        if keyspace.contract.replication != Replication::Leaderless {
            return Ok(Err(no_conflicts(keyspace.contract.replication)));
        }
        let (first, place) = after.split_at_checked(SHARD_BYTES).unwrap_or((&[0; SHARD_BYTES], &[]));
        let first = u32::from_be_bytes(first.try_into().expect("it was split there"));
        let groups: Vec<_> = keyspace.groups().collect();
        let lacks = (0_u32..).zip(&groups).find(|(_, group)| !self.serves(**group));
        if let Some((shard, group)) = lacks {
            let holders: Vec<_> =
                directory.holders(*group).all().filter(|node| *node != config.node).collect();
            return Ok(Err(keyspace::no_copy_here(shard, &holders)));
        }
        let mut page = SupersededPage::default();
        for (shard, group) in (0_u32..).zip(groups) {
            let replica = self.replicas.get(group).expect("all are here");
            let rows = ReadOnlyRows { rows: store, group };
            let is_next = shard >= first && page.next.is_none();
            let after = if shard == first { place } else { &[] };
            let bytes_max = if is_next { PAGE_BYTES } else { 0 };
            let part =
                replica.superseded(&rows, after, bytes_max).map_err(|error| fatal(group)(error.into()))?;
            page.dropped += part.dropped;
            if !is_next {
                continue;
            }
            if let Some((place, _)) = part.writes.last().filter(|_| part.more) {
                page.next = Some([&shard.to_be_bytes(), place.as_slice()].concat());
            }
            page.writes.extend(part.writes.into_iter().map(|(_, write)| SupersededWrite {
                node: replica.node_of(config.node, write.write.dot.actor),
                by_node: replica.node_of(config.node, write.by.dot.actor),
                write,
            }));
        }
        Ok(Ok(page))
    }
}

fn no_conflicts(replication: Replication) -> Problem {
    Problem::not_applied(
        types::ErrorCode::InvalidArgument,
        format!(
            "a keyspace with replication = {replication} has no superseded writes: its writes are in one order"
        ),
        "quorate lost-writes lists writes that a failover lost; only keyspaces with replication = leaderless have conflicts",
    )
}
