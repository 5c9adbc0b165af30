//! This node's list of the superseded writes of a leaderless keyspace. The lists of nodes that meet converge (guarantee
//! G-SUPERSEDED, [`leaderless::SupersededRecord`]). A node that lacks a shard gathers each page from the shards' replicas.

use storage::Store;
use types::{ErrorCode, Problem, contract::Replication};

use super::{LeaderlessGroups, fatal, rows::ReadOnlyRows};
use crate::{
    api::{
        Fatal, NodeConfig, Op, Reply, ReplyBody, Request,
        superseded::{SupersededPage, SupersededWrite},
    },
    directory::{Directory, Keyspace},
    tasks::Task,
};

/// Bytes of writes on a page of the list.
const PAGE_BYTES: usize = 256 * 1024;
/// Length of the shard number within a list position, in bytes.
const SHARD_BYTES: usize = 4;
/// Flag in a position's shard number: the page covers only that shard.
const ONE_SHARD: u32 = 1 << 31;
/// A place after all writes of a shard. Its page has only the number of dropped writes.
const END: &[u8] = &[u8::MAX; 32];

fn position(shard: u32, place: &[u8]) -> Vec<u8> {
    [&shard.to_be_bytes(), place].concat()
}

/// The shard number of a position, with its flag, and the place within that shard.
fn split(position: &[u8]) -> (u32, &[u8]) {
    position
        .split_first_chunk::<SHARD_BYTES>()
        .map_or((0, &[]), |(shard, place)| (u32::from_be_bytes(*shard), place))
}

/// Whether a position requests the page of a single shard.
pub(crate) fn is_for_one_shard(position: &[u8]) -> bool {
    split(position).0 & ONE_SHARD != 0
}

/// Reads the page after a position from a replica of each shard. The receipt is that of the last shard.
pub(crate) async fn gather_superseded(
    mut task: Task,
    name: String,
    keyspace: Keyspace,
    after: Vec<u8>,
) -> Result<Reply, Problem> {
    task.bind(keyspace.group);
    let (first, place) = split(&after);
    let (mut page, mut receipt) = (SupersededPage::default(), None);
    for shard in 0..keyspace.contract.shards {
        let is_next = shard >= first && page.next.is_none();
        let place = if shard == first { place } else { &[] };
        let after = position(shard | ONE_SHARD, if is_next { place } else { END });
        let step = Request::new(name.as_str(), Op::Superseded { after });
        let reply = task.call_at(keyspace.group.shard(shard), step).await?;
        let ReplyBody::Superseded(part) = reply.body else {
            let message = format!("a replica of shard {shard} did not respond with its superseded writes");
            return Err(Problem::not_applied(ErrorCode::Unavailable, message, "retry the request"));
        };
        page.dropped += part.dropped;
        page.writes.extend(part.writes);
        page.next = page.next.or(part.next);
        receipt = Some(reply.receipt);
    }
    Ok(Reply { body: ReplyBody::Superseded(page), receipt: receipt.expect("a keyspace has a shard") })
}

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
        let (first, place) = split(after);
        let first = first & !ONE_SHARD;
        let mut groups: Vec<_> = (0_u32..).zip(keyspace.groups()).collect();
        groups.retain(|(shard, _)| *shard == first || !is_for_one_shard(after));
        if let Some((shard, group)) = groups.iter().find(|(_, group)| !self.serves(*group)) {
            let holders: Vec<_> =
                directory.holders(*group).all().filter(|node| *node != config.node).collect();
            return Ok(Err(keyspace::no_copy_here(*shard, &holders)));
        }
        let mut page = SupersededPage::default();
        for (shard, group) in groups {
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
                page.next = Some(position(shard, place));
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
        ErrorCode::InvalidArgument,
        format!(
            "a keyspace with replication = {replication} has no superseded writes: its writes are in one order"
        ),
        "quorate lost-writes lists writes that a failover lost; only keyspaces with replication = leaderless have conflicts",
    )
}
