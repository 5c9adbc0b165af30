//! The cut from which a keyspace with transactions across shards is saved. The nodes keep it while it is renewed.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use backup::Contents;
use cli_support::{
    client::{Call, CallError},
    failure::Failure,
};
use quorate::{Keyspace, api::backup::BackupCut, wire::Endpoint};
use tokio::{task::JoinSet, time::sleep};
use types::limits::{BACKUP_PAUSE_MS_MAX, FORK_IDLE_MS_MAX};

use super::{PATIENCE, PROBE_TIMEOUT};

/// Time in which a node tries all lengths of the pause.
const TAKE_TIMEOUT: Duration = Duration::from_millis(3 * BACKUP_PAUSE_MS_MAX);
const RENEW_EVERY: Duration = Duration::from_millis(FORK_IDLE_MS_MAX / 6);
/// Time limit of a release. A node that misses it drops the cut later.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a request for a cut has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Whether a keyspace has had a transaction across shards.
///
/// # Errors
/// If a shard does not respond, and no other shard has had one.
pub async fn is_crossed(keyspace: &Keyspace) -> Result<bool, CallError> {
    match keyspace.needs_cut().deadline(2 * PROBE_TIMEOUT).send().await {
        // A release without this path has no such transactions.
        Err(error) if error.code() == Some("INVALID_ARGUMENT") => Ok(false),
        answer => Ok(answer?.crossed),
    }
}

/// A cut that is renewed until this value is dropped.
pub struct HeldCut {
    pub cut: BackupCut,
    /// The endpoints of the nodes that keep its shards.
    pub keepers: BTreeMap<u64, Endpoint>,
    keyspace: Keyspace,
    _renewals: JoinSet<()>,
}

/// The requests for one keyspace's cuts, which go to each node in turn.
#[derive(Default)]
pub struct CutAttempts {
    count: usize,
    failing_since: Option<Instant>,
}

impl CutAttempts {
    /// Whether the requests have failed for so long that the backup does without a cut.
    pub fn are_spent(&self) -> bool {
        self.failing_since.is_some_and(|since| since.elapsed() > PATIENCE)
    }

    /// Asks the next of these nodes for a cut that only they keep. `None`: a further attempt may succeed.
    ///
    /// # Errors
    /// If the node refuses for good.
    pub async fn take(
        &mut self,
        keyspace: &Keyspace,
        nodes: Vec<(u64, Endpoint)>,
    ) -> Result<Option<HeldCut>, Failure> {
        self.failing_since.get_or_insert_with(Instant::now);
        self.count += 1;
        if let Some((_, endpoint)) = nodes.iter().cycle().nth(self.count - 1) {
            match keyspace.take_cut().response_of(endpoint, TAKE_TIMEOUT).await {
                Ok(cut) => {
                    let held = HeldCut::new(keyspace, cut.into_result(), &nodes);
                    if held.cut.shards.iter().all(|shard| held.keepers.contains_key(&shard.node)) {
                        self.failing_since = None;
                        return Ok(Some(held));
                    }
                    held.release().await;
                }
                Err(error) if cli_support::client::is_temporary(&error) => {}
                Err(error) => return Err(CallError::of_read_at(endpoint, error).into()),
            }
        }
        sleep(RETRY_PAUSE).await;
        Ok(None)
    }
}

impl HeldCut {
    fn new(keyspace: &Keyspace, cut: BackupCut, nodes: &[(u64, Endpoint)]) -> HeldCut {
        let mut keepers = BTreeMap::from_iter(nodes.iter().cloned());
        keepers.retain(|node, _| cut.shards.iter().any(|shard| shard.node == *node));
        let mut renewals = JoinSet::new();
        for endpoint in keepers.values() {
            let (keyspace, endpoint, id) = (keyspace.clone(), endpoint.clone(), cut.cut);
            renewals.spawn(async move {
                loop {
                    sleep(RENEW_EVERY).await;
                    // The copy of a shard finds out if its node has lost the cut.
                    let _ = keyspace.keep_cut(id).response_of(&endpoint, PROBE_TIMEOUT).await;
                }
            });
        }
        HeldCut { cut, keepers, keyspace: keyspace.clone(), _renewals: renewals }
    }

    /// Lets the nodes drop the cut.
    pub async fn release(self) {
        for endpoint in self.keepers.values() {
            let _ = self.keyspace.release_cut(self.cut.cut).response_of(endpoint, RELEASE_TIMEOUT).await;
        }
    }
}

/// The keyspaces of a backup that may have half a transaction, among all or `only` one.
pub fn lacking(contents: &Contents, only: Option<&str>) -> Vec<String> {
    let chosen = contents.keyspaces.iter().filter(|keyspace| only.is_none_or(|only| only == keyspace.name));
    chosen.filter(|keyspace| keyspace.lacks_cut()).map(|keyspace| keyspace.name.clone()).collect()
}

/// Checks that the chosen keyspaces have no half transaction.
///
/// # Errors
/// If a keyspace lacks its cut.
pub fn check_whole(name: &str, contents: &Contents, only: Option<&str>) -> Result<(), Failure> {
    let Some(keyspace) = lacking(contents, only).into_iter().next() else { return Ok(()) };
    let message = format!(
        "{name} may have half a transaction: the shards of keyspace {keyspace} were saved without a cut; nothing was changed"
    );
    Err(Failure::error(message)
        .next("use another backup, or add --accept-partial and then check the application's data"))
}
