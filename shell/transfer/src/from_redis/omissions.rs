//! Names the source's data that a comparison of keys does not see.

use bytes::Bytes;
use cli_support::failure::Failure;
use redis::Reply;

use super::{
    Migration,
    field_deadlines::FieldDeadlines,
    server::{Server, all_words, items},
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

    /// Names the expiries of fields that a server does not tell. `counted` is its number of such hashes in the database.
    pub(super) fn name_field_expiries(&mut self, counted: Option<u64>) {
        let has = |access| self.source.servers.iter().any(|server| server.field_deadlines == Some(access));
        let reason = "the expiries of single fields";
        match counted {
            Some(count @ 1..) if has(FieldDeadlines::Forbidden) || has(FieldDeadlines::Unknown) => {
                self.leave_out(None, &format!("{reason}, in up to {count} hashes"));
            }
            None if has(FieldDeadlines::Forbidden) => {
                let database = self.database;
                self.report.omit(format!(
                    "database {database} is copied without {reason}, in any hashes that have them"
                ));
            }
            _ => {}
        }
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
