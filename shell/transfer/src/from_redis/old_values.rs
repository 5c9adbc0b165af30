//! The [undo file](crate::undo) of a migration from Redis: commands for `redis-cli --pipe`.

use bytes::Bytes;
use cli_support::failure::Failure;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{
    Migration,
    databases::DATABASES_DEFAULT,
    server::{Server, Words, encode, words},
    values,
};
use crate::{
    args::Migrate,
    undo::{UndoFiles, stored::StoredUndoAction},
};

/// A key of Quorate before its correction.
pub(super) struct OldValue {
    pub(super) key: Bytes,
    pub(super) exists: bool,
    /// `None` if the value cannot be read.
    pub(super) commands: Option<Vec<Words>>,
    pub(super) ends_ms: Option<i64>,
}

impl OldValue {
    pub(super) fn hash(&self) -> Option<u64> {
        values::hashes(self.commands.as_ref()?).last()
    }
}

impl Migration {
    /// Saves the values that the source may have lost.
    pub(super) async fn save_old_values(&mut self, old_values: Vec<OldValue>) -> Result<(), Failure> {
        let copies = &self.copies[&self.database].0;
        let is_intact = self.source.is_origin_of(copies);
        let (mut count, mut bytes) = (0, Vec::new());
        encode(&["SELECT".into(), self.target_database(self.database).to_string().into()], &mut bytes);
        for old in old_values {
            if (is_intact && old.hash().is_some_and(|hash| copies.has_value(&old.key, hash)))
                || !self.saved_keys.insert(xxh3_128_with_seed(&old.key, self.database.into()))
            {
                continue;
            }
            let Some(commands) = old.commands else {
                self.undo.skip();
                continue;
            };
            let expiry = old.ends_ms.map(|ends_ms| words!["PEXPIREAT", old.key, ends_ms.to_string()]);
            for command in [words!["DEL", old.key]].into_iter().chain(commands).chain(expiry) {
                encode(&command, &mut bytes);
            }
            count += 1;
        }
        if count > 0 {
            self.undo.save(&mut self.target, count, bytes.into()).await?;
        }
        Ok(())
    }
}

/// Runs `--stored-undo` for the URL's database, or else for each database that the user may write.
pub(super) async fn take_stored(args: &Migrate, action: StoredUndoAction, json: bool) -> Result<(), Failure> {
    let mut target = Server::connect(args.redis.target(), None).await?;
    let mut undo = UndoFiles::new(target.loader(args.redis.target()), false, json);
    let mut result = Err("no database can be selected".to_owned());
    for database in
        target.named_database.filter(|only| *only > 0).map_or(0..=u16::MAX.into(), |only| only..=only)
    {
        if target.select(database).await?.is_ok() {
            result = result.or(undo.take_stored(&mut target, action).await?);
        } else if database >= DATABASES_DEFAULT {
            break;
        }
    }
    undo.report_stored(action, result)
}
