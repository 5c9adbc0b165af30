//! Checks of the target's keys before the first write.
//!
//! The command keeps no list of its copies. The only evidence of an earlier run is a key that both sides have.

use cli_support::failure::Failure;

use super::{
    Migration,
    pass::Scan,
    server::{parsed, words},
};

/// The usual beginning of etcd's keys, which share database 0 by default.
const ETCD_PREFIX: &[u8] = b"/";

/// The relation of some keys of the target to the source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overlap {
    /// The target has no such keys.
    Empty,
    /// The source has at least one of them.
    Shared,
    /// The source has none of them.
    Disjoint,
}

impl Migration {
    pub(super) async fn refuse_occupied(&mut self) -> Result<(), Failure> {
        for database in self.databases().await?.into_keys() {
            if self.select(database).await? && Scan::new(&self.prefix).next(&mut self.target).await?.is_some()
            {
                let database = self.target_database(database);
                let message = format!(
                    "database {database} already has keys, which a migration would replace or delete"
                );
                return Err(Failure::error(message).next("select an empty database with /NUMBER in both URLs; or, to repeat a migration, add --resume"));
            }
        }
        Ok(())
    }

    /// Refuses keys that an earlier run does not explain, and then empties the databases that keep none of their keys.
    pub(super) async fn prepare_resume(&mut self) -> Result<(), Failure> {
        let (prefix, mut has_copies, mut disjoint) = (self.prefix.clone(), false, Vec::new());
        for database in self.databases().await?.into_keys() {
            if !self.select(database).await? {
                continue;
            }
            let overlap = self.overlap(&prefix).await?;
            // The other APIs write to database 0 too, so copies in other databases prove nothing about it.
            if self.target_database(database) == 0 {
                if overlap == Overlap::Disjoint {
                    return Err(foreign_keys(0, &prefix));
                }
                if prefix.is_empty() && self.overlap(ETCD_PREFIX).await? == Overlap::Disjoint {
                    return Err(foreign_keys(0, ETCD_PREFIX));
                }
            }
            has_copies |= overlap == Overlap::Shared;
            disjoint.extend((overlap == Overlap::Disjoint).then_some(database));
        }
        for database in disjoint {
            if !has_copies {
                return Err(foreign_keys(self.target_database(database), &prefix));
            }
            // Unlike single deletes, `FLUSHDB` obeys a protection and is audited. A leaderless keyspace lacks it.
            if prefix.is_empty() && self.select(database).await? && self.is_counted(database).await? {
                self.written += parsed::<u64>(&self.target.ask(words!["DBSIZE"]).await?)?;
                self.target.ask(words!["FLUSHDB"]).await?;
            }
        }
        Ok(())
    }

    /// Whether `INFO` lists a database, as it does for Raft keyspaces.
    async fn is_counted(&mut self, database: u32) -> Result<bool, Failure> {
        Ok(super::databases(&mut self.target).await?.contains_key(&self.target_database(database)))
    }

    async fn overlap(&mut self, prefix: &[u8]) -> Result<Overlap, Failure> {
        let (mut scan, mut overlap) = (Scan::new(prefix), Overlap::Empty);
        while let Some(keys) = scan.next(&mut self.target).await? {
            if self.surplus(&keys).await?.concat().len() < keys.len() {
                return Ok(Overlap::Shared);
            }
            overlap = Overlap::Disjoint;
        }
        Ok(overlap)
    }
}

fn foreign_keys(database: u32, prefix: &[u8]) -> Failure {
    Failure::error(format!(
        "Redis has none of the keys \"{}*\" of Quorate's database {database}, so they may belong to other clients; nothing was done",
        prefix.escape_ascii()
    ))
    .next("leave them out with --prefix, or with /NUMBER in both URLs; or delete them if they are outdated copies")
}
