//! `quorate backup` and `quorate restore`: save a cluster to a file or a repository, and restore it.
//!
//! Guarantee: a file under its final name, or a backup that a repository lists, is complete. A restore changes nothing
//! before the whole backup was verified. The format is in `core/backup`; the nodes produce and apply the sections.

mod caveats;
mod changes;
mod check;
mod cluster;
mod cut;
mod deletion;
mod file;
mod input;
mod interruption;
mod output;
mod partial;
mod parts;
mod paxos_floors;
mod plan;
mod prepare;
mod reshard;
mod restore;
mod restrictions;
mod save;
mod spread;
mod standby_wait;
mod stopped;
mod target;
mod voters;
mod withheld;

use std::time::Duration;

use cli_support::{client::Call, contract::ReportedContract, failure::Failure};
use quorate::{Client, Read};
use types::Contract;

use crate::args::Backup;

pub(crate) use cut::is_crossed;
pub use partial::shard_list;
pub use reshard::run as run_reshard;
pub use restore::run as restore;

/// Time for which a shard may fail at every node before the backup is given up.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Time limit of a request without which the backup can continue.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A keyspace of the cluster.
#[derive(Clone, Debug)]
pub struct ExistingKeyspace {
    /// Name of the keyspace.
    pub name: String,
    /// The settings of the contract that this release knows. A backup gets the whole contract from the nodes.
    pub contract: Contract,
}

/// Runs `quorate backup`.
///
/// # Errors
/// If the data cannot be read, or the backup cannot be written. With `--check`, if the backup is not complete.
pub async fn run(args: Backup, json: bool) -> Result<(), Failure> {
    if !args.check {
        return save::run(args, json).await;
    }
    let input = input::Input::open(&args.location, args.connection.named_keyspace(), json).await?;
    let verified = check::verify(&input, json, |_, _| Ok(())).await?;
    partial::check_accepted(
        &input.name,
        &verified.stopped_shards(args.connection.named_keyspace()),
        args.partial,
    )?;
    check::print(&input, &verified, json);
    Ok(())
}

/// All keyspaces of a cluster, and the number of its nodes. With `is_eventual`, one node's list suffices.
async fn keyspaces(client: &Client, is_eventual: bool) -> Result<(Vec<ExistingKeyspace>, u32), Failure> {
    let call = if is_eventual { client.keyspaces().read(Read::Eventual) } else { client.keyspaces() };
    let found = call.send().await?.into_result();
    let known = found.keyspaces.into_iter().map(|keyspace| ExistingKeyspace {
        contract: ReportedContract::from(&keyspace.contract).known,
        name: keyspace.name,
    });
    Ok((known.collect(), found.receipt.acks.of))
}

/// The keyspaces that `--keyspace` selects.
fn selected(mut known: Vec<ExistingKeyspace>, only: Option<&str>) -> Result<Vec<ExistingKeyspace>, Failure> {
    let Some(only) = only else { return Ok(known) };
    known.retain(|keyspace| keyspace.name == only);
    if known.is_empty() {
        let list = "`quorate keyspace list` shows the keyspaces";
        return Err(Failure::error(format!("keyspace {only:?} does not exist")).next(list));
    }
    Ok(known)
}
