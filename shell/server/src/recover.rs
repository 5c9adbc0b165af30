//! Recovers a node, its log and its store from a locked data directory. It blocks while it reads them.

use std::{sync::Arc, time::Duration};

use host::run::{Clock, RecoveredNode};
use node::{Node, NodeConfig, Roster};
use storage::{
    DiskError, Files, Identity, OwnDisk, PeerRecords, Store, StoreOptions,
    own_disk::check_members,
    reserve,
    wal::{Wal, WalOptions},
};

use types::{DiskId, ReplicaId};
use wire::joining::InvitationClaim;

use crate::{config::ServerConfig, error::ServerError};

/// Recovers the node. On a full disk, the reserve provides the space for that.
pub(crate) fn recover(
    config: &ServerConfig,
    files: Arc<dyn Files>,
    clock: Clock,
    claim: Option<InvitationClaim>,
    channels: Arc<api_redis::Channels>,
) -> Result<RecoveredNode, ServerError> {
    let failed = |source: DiskError| ServerError::Disk {
        data_dir: config.data_dir.display().to_string(),
        source: source.into(),
    };
    let recovered = reserve::with_room(&*files, reserve::RESERVE_BYTES, || {
        open(config, files.clone(), clock, claim, channels.clone())
    });
    let recovered = recovered.map_err(failed)??;
    reserve::fill(&*files).map_err(failed)?;
    Ok(recovered)
}

/// Opens everything in an order that finds mistakes early: the directory's identity, the log, the store, and
/// whether these match.
fn open(
    config: &ServerConfig,
    files: Arc<dyn Files>,
    clock: Clock,
    claim: Option<InvitationClaim>,
    channels: Arc<api_redis::Channels>,
) -> Result<RecoveredNode, ServerError> {
    let data_dir = || config.data_dir.display().to_string();
    let identity = Identity { cluster: config.cluster_id()?, node: config.node_id() };
    Identity::load_or_create(&*files, &identity)
        .map_err(|source| ServerError::Identity { data_dir: data_dir(), source })?;
    let disk_error = |source: storage::OwnDiskError| ServerError::Disk { data_dir: data_dir(), source };
    let recorded = OwnDisk::load(&*files).map_err(disk_error)?;
    let records = PeerRecords::load(&*files).map_err(|error| disk_error(error.into()))?;
    let has_changed = records.as_ref().is_some_and(|records| records.has_changed);
    if let Some(own) = recorded.as_ref().filter(|_| !has_changed && !config.joins()) {
        check_members(&own.members, &config.member_ids()).map_err(disk_error)?;
    }
    let limits = config.node_limits();
    let options = WalOptions::new(
        limits.segment_bytes,
        config.entry_reserve_bytes(),
        getrandom::u64().map_err(ServerError::Entropy)?,
    );
    let (wal, recovered) = Wal::open(files.clone(), &identity, options)
        .map_err(|source| ServerError::Log { data_dir: data_dir(), source })?;
    if let Some(torn) = &recovered.truncated {
        tracing::warn!(
            file = torn.file,
            offset = torn.offset,
            bytes = torn.bytes,
            "the last write to the log was interrupted before it was acknowledged, and is truncated"
        );
    }
    let store = Store::open(files.clone(), StoreOptions { cache_bytes: limits.store_cache_bytes })
        .map_err(|source| ServerError::Store { data_dir: data_dir(), source })?;
    let has_data = !recovered.groups.is_empty() || !store.groups().is_empty();
    let mut fresh = [0; 16];
    getrandom::fill(&mut fresh).map_err(ServerError::Entropy)?;
    let boot = getrandom::u64().map_err(ServerError::Entropy)?;
    // Data without a record of its disk is from release 0.1.0, whose nodes are all founders.
    let founders = if config.joins() && !has_data { Vec::new() } else { config.member_ids() };
    let own = OwnDisk::start(&*files, recorded, &founders, DiskId(fresh), boot).map_err(disk_error)?;
    let address = config.peer_address().map(str::to_owned);
    let mut roster =
        Roster::new(identity.node, own, address, records, has_data, config.first_election).invited(claim);
    if has_data && roster.replica() == ReplicaId::UNADMITTED {
        return Err(disk_error(storage::OwnDiskError::NotAdmitted));
    }
    let seed = getrandom::u64().map_err(ServerError::Entropy)?;
    let mut node_config = NodeConfig::new(identity.cluster, identity.node, roster.founders().to_vec(), seed);
    node_config.replica = roster.replica();
    node_config.keyspaces.clone_from(&config.keyspaces);
    node_config.timing = config.timing.over_defaults();
    node_config.repair_after_s = config.timing.repair_after_s();
    let zones =
        config.members.iter().filter_map(|member| Some((types::NodeId(member.node), member.zone.clone()?)));
    node_config.zones = zones.collect();
    node_config.limits = limits;
    node_config.lanes = config.lanes();
    let job_cpu_ms = node_config.limits.script_cpu_ms;
    node_config.scripts = Some(node::ScriptsFactory::new(move |cpu_ms| {
        // A trial delays its lane's heartbeats. On a starved machine, its CPU time could outlast an election timeout
        // at one leader after another.
        let real_time = (cpu_ms < job_cpu_ms).then(|| Duration::from_millis(2 * cpu_ms));
        channels
            .clone()
            .counting_in(lua::Engine::new(lua::Limits { real_time, ..lua::Limits::with_cpu_ms(cpu_ms) }))
    }));
    let node = Node::recover(clock.now(), node_config, recovered, store)
        .map_err(|source| ServerError::Recover { data_dir: data_dir(), source })?;
    roster.follow(node.topology(), node.cluster_version());
    if let Some(reason) = roster.exit_reason(0) {
        return Err(reason.into());
    }
    Ok(RecoveredNode { node, wal, roster, files, clock })
}
