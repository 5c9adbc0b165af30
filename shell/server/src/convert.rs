//! Converts the store of an earlier release before the node starts. That release may not start again afterwards, so the
//! directory stays unchanged while the cluster still needs it.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures_util::future::{BoxFuture, join_all};
use gateway::tasks::spawn_blocking;
use host::{peer::ask_version, run::guard, tls::PeerTls};
use node::{Fatal, Mismatch, recovery::Conversion};
use storage::{Files, Identity, OldStore, OwnDisk, OwnDiskError, PeerRecords, StoreOptions, wal};
use types::{NodeId, versions};

use crate::{config::ServerConfig, error::ServerError};

/// Progress between two lines of the log, in percent.
const LOGGED_PERCENT: u64 = 5;

/// Converts the directory's store, unless the upgrade is held, or a peer's release is below the floor. Breaks if
/// `shutdown` completes meanwhile. The next start then begins again.
pub(crate) async fn convert(
    config: &ServerConfig,
    files: Arc<dyn Files>,
    tls: Option<&PeerTls>,
    shutdown: &mut BoxFuture<'static, ()>,
) -> Result<ControlFlow<()>, ServerError> {
    let (own, data_dir) = (config.clone(), config.data_dir.display().to_string());
    let is_stopped = Arc::new(AtomicBool::new(false));
    let flag = is_stopped.clone();
    let opened = spawn_blocking(move || guard("conversion", || open(&own, files, flag))).await;
    let Some(conversion) = opened.expect("a panic ends the process")? else {
        return Ok(ControlFlow::Continue(()));
    };
    if conversion.is_below_floor {
        if conversion.is_held || config.holds_upgrade {
            return Err(ServerError::Held { data_dir });
        }
        if let Some(tls) = tls {
            greet(config, tls, conversion.peers.clone()).await?;
        }
    }
    tracing::info!("converting the store of an earlier release; the node starts afterwards");
    let mut logged = 0;
    let mut log = move |percent: u64| {
        if percent >= logged + LOGGED_PERCENT {
            logged = percent;
            tracing::info!(percent, "converting the store");
        }
    };
    let mut job = pin!(spawn_blocking(move || guard("conversion", || conversion.run(&mut log))));
    let ended = tokio::select! {
        converted = &mut job => Some(converted),
        () = shutdown => None,
    };
    let Some(converted) = ended else {
        is_stopped.store(true, Relaxed);
        // The directory must stay locked until the job has removed its copy.
        drop(job.await);
        return Ok(ControlFlow::Break(()));
    };
    converted
        .expect("a panic ends the process")
        .map_err(|source| ServerError::Convert { data_dir, source })?;
    tracing::info!("the store is converted");
    Ok(ControlFlow::Continue(()))
}

fn open(
    config: &ServerConfig,
    files: Arc<dyn Files>,
    is_stopped: Arc<AtomicBool>,
) -> Result<Option<Conversion>, ServerError> {
    let data_dir = || config.data_dir.display().to_string();
    let disk_error = |source: OwnDiskError| ServerError::Disk { data_dir: data_dir(), source };
    let records = PeerRecords::load(&*files).map_err(|error| disk_error(error.into()))?.unwrap_or_default();
    // Release 0.1.0 has no record of its disk.
    let own = OwnDisk::load(&*files).map_err(disk_error)?;
    let founders = own.map_or_else(|| config.member_ids(), |own| own.founders(&records).to_vec());
    let identity = Identity { cluster: config.cluster_id()?, node: config.node_id() };
    let log =
        wal::read(&*files, &identity).map_err(|source| ServerError::Log { data_dir: data_dir(), source })?;
    let limits = config.node_limits();
    let opened = OldStore::open(files, StoreOptions { cache_bytes: limits.store_cache_bytes });
    let opened = opened.map_err(|source| ServerError::Convert { data_dir: data_dir(), source })?;
    let Some(mut store) = opened else { return Ok(None) };
    store.expect_memtables_of(limits.overlay_bytes);
    store.stop_when(is_stopped);
    Conversion::of(store, &log, identity.node, &founders).map(Some).map_err(|source| match source {
        Fatal::Store(source) => ServerError::Convert { data_dir: data_dir(), source },
        source => ServerError::Recover { data_dir: data_dir(), source },
    })
}

/// Fails if a peer responds with a release below the floor. All peers are silent when the whole cluster is upgraded at once.
async fn greet(
    config: &ServerConfig,
    tls: &PeerTls,
    recorded: BTreeMap<NodeId, Option<String>>,
) -> Result<(), Mismatch> {
    let greetings = recorded.into_iter().map(|(peer, recorded)| async move {
        let member = config.members.iter().find(|member| NodeId(member.node) == peer);
        let address = member.and_then(|member| member.peer.clone()).or(recorded)?;
        let version = ask_version(tls, peer, &address).await.ok()?;
        (version < versions::FLOOR).then_some(peer)
    });
    match join_all(greetings).await.into_iter().flatten().next() {
        Some(peer) => Err(Mismatch::BelowFloor { peer }),
        None => Ok(()),
    }
}
