//! The export of a stopped node.

use std::collections::BTreeSet;

use backups::{Authority, Emit, ExportError, ShardExport};
use futures_util::FutureExt;
use gateway::SavedUsers;
use node::{
    catalog::facts,
    lost_writes,
    recovery::{StoppedShard, StoppedState},
};
use types::ClusterId;

use crate::cluster;

/// Emits the sections of a shard. The batches of the segments with the `known` digests are left out.
///
/// # Errors
/// If the shard is damaged, or `emit` fails.
pub fn export_shard(
    cluster: ClusterId,
    keyspace: &str,
    shard: u32,
    StoppedShard { view, unconfirmed_entries }: StoppedShard,
    known: &BTreeSet<[u8; 16]>,
    emit: Emit<'_>,
) -> Result<(), ExportError> {
    let facts = facts::all(&view.rows)?;
    let origin = cluster::origin(cluster, &facts, keyspace)?;
    let users = match shard {
        0 => gateway::stopped_etcd_users(&facts, keyspace)?,
        _ => None,
    };
    let authority = Authority::Stopped { unconfirmed_entries };
    ShardExport { keyspace, shard, view: &view, users, known, authority, origin, cut: None }
        .run(emit)
        .now_or_never()
        .expect("a stopped node asks no majority")
}

/// Emits the sections of the whole cluster.
///
/// # Errors
/// If the node's state is damaged, or `emit` fails.
pub fn export_cluster(state: &StoppedState, emit: Emit<'_>) -> Result<(), ExportError> {
    let rows = state.rows();
    let facts = facts::all(&rows)?;
    let libraries = gateway::functions::libraries_among(&facts)?;
    let sections = cluster::sections(&lost_writes::list(&rows)?, SavedUsers::of(&facts)?, &libraries)?;
    sections.into_iter().try_for_each(emit)
}
