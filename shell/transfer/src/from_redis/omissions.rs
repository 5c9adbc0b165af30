//! Names the source's data that a comparison of keys does not see.

use std::collections::BTreeSet;

use bytes::Bytes;
use cli_support::failure::Failure;
use redis::Reply;

use super::{
    Migration,
    pass::Scan,
    server::{Server, all_words, items, words},
    values::{self, ReadError},
};
use crate::migrate::report::some_names;

impl Migration {
    /// Names users and indexes.
    pub(super) async fn name_server_state(&mut self) -> Result<(), Failure> {
        self.database = self.only_database.unwrap_or(0);
        for (server, start) in self.source.servers.iter_mut().zip(&self.source.starts) {
            // An index needs no keys, so no pass may visit its database.
            let _ = server.select(self.database).await?;

            // A user who may not list the users is one of several.
            if optional_list(server, &["ACL", "USERS"]).await?.is_none_or(|users| users.len() > 1) {
                self.report.warn("Redis' users are not copied; create them again");
            }
            if start.number("rdb_changes_since_last_save").is_none() {
                self.report
                    .warn("INFO has no count of writes, so writes during the comparison go unreported");
            }
        }
        self.name_indexes().await
    }

    /// Names the search indexes of the selected database.
    pub(super) async fn name_indexes(&mut self) -> Result<(), Failure> {
        for server in &mut self.source.servers {
            match optional_list(server, &["FT._LIST"]).await? {
                Some(names) if names.is_empty() => {}
                Some(names) => {
                    let names = some_names(all_words(Reply::Array(names))?);
                    self.report.warn(format!("search indexes are not copied: {names}"));
                }
                None => self.report.warn("search indexes are not copied, and Redis refuses to list them"),
            }
        }
        Ok(())
    }

    /// Names the expiries of fields. `counted` is the server's number of such hashes in the whole database.
    pub(super) async fn name_field_expiries(&mut self, counted: Option<u64>) -> Result<(), Failure> {
        if counted == Some(0) {
            return Ok(());
        }
        let (hashes, is_complete) = self.expiring_hashes(counted.is_some()).await?;
        let place = match counted {
            Some(count) if !is_complete => format!("up to {count} hashes"),
            None if !is_complete => "any hashes that have them".to_owned(),
            _ if hashes.is_empty() => return Ok(()),
            _ => format!("{} hashes: {}", hashes.len(), some_names(&hashes)),
        };
        let reason = format!("the expiries of single fields, in {place}");
        if counted.is_some() {
            self.leave_out(None, &reason);
        } else {
            self.report.warn(format!("database {} is copied without {reason}", self.database));
        }
        Ok(())
    }

    /// The hashes with the prefix that have expiring fields, and whether all servers have answered.
    async fn expiring_hashes(&mut self, is_counted: bool) -> Result<(BTreeSet<Bytes>, bool), Failure> {
        let mut hashes = BTreeSet::new();
        for server in &mut self.source.servers {
            match server.probe(words!["HPTTL", self.prefix, "FIELDS", "1", "any"]).await? {
                Err(reason) if reason.starts_with("ERR ") && !is_counted => continue,
                Err(reason) if reason.starts_with("ERR ") || reason.starts_with("NOPERM ") => {
                    return Ok((hashes, false));
                }
                _ => {}
            }
            let mut scan = Scan::new(&self.prefix);
            while let Some(keys) = scan.next(server).await? {
                let (mut names, mut questions) = (Vec::new(), Vec::new());
                let starts = values::start(server, &keys, self.is_recent).await?;
                for (key, start) in keys.iter().zip(starts).filter(|(_, start)| start.is_hash()) {
                    let commands = match start.finish(server, self.is_recent).await {
                        Err(ReadError::Failed(failure)) => return Err(failure),
                        found => found.unwrap_or_default(),
                    };
                    for command in commands {
                        let fields = Vec::from_iter(command.into_iter().skip(2).step_by(2));
                        questions.push(
                            [words!["HPTTL", key, "FIELDS", fields.len().to_string()], fields].concat(),
                        );
                        names.push(key);
                    }
                }
                for (key, reply) in names.into_iter().zip(server.pipeline(questions).await?) {
                    let Reply::Array(times) = reply else { return Ok((hashes, false)) };
                    hashes.extend(
                        times.iter().any(|time| matches!(time, Reply::Int(0..))).then(|| key.clone()),
                    );
                }
            }
        }
        Ok((hashes, true))
    }
}

/// The reply of a command that lists something; empty if the server lacks the command, and `None` if it is forbidden.
pub(super) async fn optional_list(
    server: &mut Server,
    command: &[&'static str],
) -> Result<Option<Vec<Reply>>, Failure> {
    Ok(match server.probe(command.iter().copied().map(Bytes::from).collect()).await? {
        Ok(list) => items(list).ok(),
        Err(reason) => reason.starts_with("ERR ").then(Vec::new),
    })
}
