//! Takes the census of a keyspace while its backup is verified, and makes the plan.

use backup::{Contents, Kind, LocatedSection, ShardContent};
use backups::plan::with_shards;
use cli_support::{failure::Failure, provisional::words::counted};
use keyspace::reshard::{Census, DroppedData, Pass};
use types::{
    Contract,
    contract::KeyHash,
    limits::{LEASE_KEYS_MAX, LEASES_MAX},
};

use super::{
    KeyspaceFilter, Resharding,
    index::{FileIndex, unusable},
    unmovable, unsortable,
};
use crate::{
    args::{Restore, Unmovable},
    backup::check::VerifiedBackup,
};

/// The operator's choices.
#[derive(Clone, Copy)]
pub struct WantedShards<'a> {
    /// The keyspace's name in the backup.
    pub saved_name: &'a str,
    /// Its name in the cluster.
    pub name: &'a str,
    pub shards: Option<u32>,
    pub hash: Option<KeyHash>,
    pub drop: &'a [Unmovable],
}

impl<'a> WantedShards<'a> {
    /// The choices of a restore; `None` without `--shards` and `--hash`.
    pub fn of(args: &'a Restore) -> Result<Option<WantedShards<'a>>, Failure> {
        let Restore { shards, hash, ref drop, .. } = *args;
        if shards.is_none() && hash.is_none() {
            return Ok(None);
        }
        let saved_name = args.connection.named_keyspace().ok_or_else(|| {
            Failure::usage("--shards and --hash apply to one keyspace").next("name it with --keyspace")
        })?;
        let name = args.name.as_deref().unwrap_or(saved_name);
        Ok(Some(WantedShards { saved_name, name, shards, hash, drop }))
    }

    /// The contract after the move.
    pub fn contract(&self, saved: Contract) -> Contract {
        with_shards(saved, self.shards.unwrap_or(saved.shards), self.hash)
    }
}

/// The facts about one keyspace, for the part of the backup that was read.
pub struct Planner<'a> {
    wanted: WantedShards<'a>,
    filter: KeyspaceFilter<'a>,
    census: Option<Census>,
}

impl<'a> Planner<'a> {
    pub fn new(wanted: WantedShards<'a>) -> Planner<'a> {
        Planner { wanted, filter: KeyspaceFilter::new(wanted.saved_name), census: None }
    }

    /// Adds a section that `contents` has accepted, so its records are valid and in order.
    pub fn add(&mut self, found: &LocatedSection, contents: &Contents) -> Result<(), Failure> {
        let (true, Some(saved)) = (self.filter.admits(found), contents.keyspaces.last()) else {
            return Ok(());
        };
        let census = match &mut self.census {
            Some(census) => census,
            none => {
                let [idempotency_keys, leases, streams] =
                    [Unmovable::IdempotencyKeys, Unmovable::Leases, Unmovable::Streams]
                        .map(|it| self.wanted.drop.contains(&it));
                let (from, to) = (saved.contract.sharding(), self.wanted.contract(saved.contract).sharding());
                let index = Box::new(FileIndex(tempfile::tempfile().map_err(unusable)?));
                none.insert(Census::new(from, to, DroppedData { idempotency_keys, leases, streams }, index))
            }
        };
        census.add(&found.section).map_err(unsortable)
    }

    /// Makes the plan, and adapts the keyspace's details to it. `None` if the backup has no such keyspace, or has it
    /// with the requested contract.
    ///
    /// # Errors
    /// If data cannot move, and `--drop` does not name it.
    pub fn finish(self, verified: &mut VerifiedBackup) -> Result<Option<Resharding>, Failure> {
        let WantedShards { saved_name, name, drop, .. } = self.wanted;
        let saved = verified.contents.keyspaces.iter().find(|saved| saved.name == saved_name);
        let (Some(saved), Some(details), Some(census)) =
            (saved, verified.details.get_mut(saved_name), self.census)
        else {
            return Ok(None);
        };
        let contract = self.wanted.contract(saved.contract);
        let mut later = saved.later_settings.iter();
        if let Some((field, value)) =
            later.find(|(field, _)| ["replication", "shards", "hash"].contains(&field.as_str()))
        {
            let message =
                format!("nothing was changed: this release cannot move keys with {field} = {value}");
            return Err(Failure::error(message).next("use the command line of the backup's cluster"));
        }
        if contract == saved.contract {
            return Ok(None);
        }
        let fields = saved.contract.differences(&contract).join(", ");
        let mut changes = vec![format!("keyspace {name} differs from its backup: {fields}")];
        let mut content = saved.clone();
        content.contract = contract;
        if contract.shards == 1 && saved.contract.shards == 1 {
            return Ok(Some(Resharding { content, changes, moves: None }));
        }
        if let Some((id, keys)) = census.overfull_lease() {
            let message = format!(
                "nothing was changed: lease {id} would have {keys} keys in one shard, more than {LEASE_KEYS_MAX}"
            );
            return Err(Failure::error(message).next("use more shards, or pass --drop leases"));
        }
        let dropped = unmovable::check(saved, details, &census, drop)?;
        changes.extend(dropped.iter().map(|data| format!("keyspace {name} is restored without {data}")));
        if drop.contains(&Unmovable::Streams) {
            details.streams.clear();
            details.groups.clear();
            if let Some(origin) = &mut content.origin {
                origin.protected_streams.clear();
            }
        }
        if census.passes().contains(&Pass::RedisKeys) {
            details.section_kinds.insert(Kind::RedisKeys as u32);
        }
        content.shards = census.shards();
        if let Some(ShardContent { shard, leases, .. }) =
            content.shards.iter().find(|it| it.leases > LEASES_MAX)
        {
            let message = format!(
                "nothing was changed: shard {shard} would have {leases} leases, more than {LEASES_MAX}"
            );
            return Err(Failure::error(message).next("use more shards"));
        }
        changes.extend(beyond_quota(name, contract, content.shards.iter().map(|shard| shard.bytes)));
        Ok(Some(Resharding { content, changes, moves: Some(census) }))
    }
}

/// A sentence about the shards that exceed their equal part of the quota. The restore itself ignores quotas.
pub fn beyond_quota(
    name: &str,
    contract: Contract,
    shard_bytes: impl Iterator<Item = u64>,
) -> Option<String> {
    let part = contract.quota_bytes? / u64::from(contract.shards);
    let full = shard_bytes.filter(|bytes| *bytes > part).count() as u64;
    (full > 0).then(|| {
        format!(
            "keyspace {name} has {} above the quota of {part} bytes for each shard; raise it with `quorate keyspace \
             alter {name} --quota-bytes`",
            counted(full, "shard")
        )
    })
}
