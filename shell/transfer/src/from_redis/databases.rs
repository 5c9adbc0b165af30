//! Finds the databases that have keys. `INFO` is only a hint: some servers omit its section `Keyspace`, and Quorate omits
//! the databases of which the user may read only a part.

use std::collections::{BTreeMap, btree_map::Entry};

use cli_support::failure::Failure;

use super::{
    pass::Scan,
    server::{Server, parsed, words},
};

/// Redis' default number of databases. These databases are always examined.
pub(super) const DATABASES_DEFAULT: u32 = 16;
/// A number that only a server which ignores `SELECT` accepts.
const NO_DATABASE: u32 = i32::MAX as u32;

#[derive(Clone, Copy)]
pub(super) struct DatabaseCounts {
    pub(super) keys: u64,
    /// Hashes with expiring fields, if the server counts them.
    pub(super) expiring_hashes: Option<u64>,
}

impl DatabaseCounts {
    pub(super) const EMPTY: DatabaseCounts = DatabaseCounts { keys: 0, expiring_hashes: Some(0) };

    pub(super) fn add(&mut self, other: DatabaseCounts) {
        self.keys = self.keys.saturating_add(other.keys);
        self.expiring_hashes =
            self.expiring_hashes.zip(other.expiring_hashes).map(|(one, other)| one.saturating_add(other));
    }
}

/// The databases among the fields of `INFO`.
fn listed_databases(about: &BTreeMap<String, String>) -> BTreeMap<u32, DatabaseCounts> {
    let line = |(name, counts): (&String, &String)| {
        let count = |name: &str| counts.split(',').find_map(|text| text.strip_prefix(name)?.parse().ok());
        // The names of Redis and of Valkey.
        let expiring_hashes = count("subexpiry=").or(count("keys_with_volatile_items="));
        let keys = count("keys=").unwrap_or(0);
        Some((name.strip_prefix("db")?.parse().ok()?, DatabaseCounts { keys, expiring_hashes }))
    };
    about.iter().filter_map(line).collect()
}

/// The databases that `INFO` lists or that have keys with the prefix, and whether a refusal may hide further keys. The
/// caller must select its database again.
pub(super) async fn databases(
    server: &mut Server,
    prefix: &[u8],
) -> Result<(BTreeMap<u32, DatabaseCounts>, bool), Failure> {
    let mut found = listed_databases(&server.info("keyspace").await?);
    let (is_unlisted, mut is_refused) = (found.is_empty(), false);
    let end = if server.select(NO_DATABASE).await?.is_ok() { 1 } else { NO_DATABASE };
    for number in (0..end).take_while(|number| is_unlisted || *number < DATABASES_DEFAULT) {
        let Entry::Vacant(entry) = found.entry(number) else { continue };
        let mut scan = Scan::new(prefix);
        if let Err(reason) = server.select(number).await? {
            is_refused |= !reason.starts_with("ERR ");
            if number >= DATABASES_DEFAULT {
                break;
            }
        } else if server.probe(scan.step(0)).await?.is_err() {
            is_refused = true;
        } else if let Some(some) = scan.next(server).await? {
            let keys = server.probe(words!["DBSIZE"]).await?.map_or(Ok(0), |count| parsed::<u64>(&count))?;
            entry.insert(DatabaseCounts { keys: keys.max(some.len() as u64), expiring_hashes: None });
        }
    }
    Ok((found, is_unlisted && is_refused))
}
