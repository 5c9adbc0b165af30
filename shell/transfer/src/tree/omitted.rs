//! The streams that an export does not contain.

use std::collections::BTreeMap;

use cli_support::{
    failure::{Failure, note},
    provisional::words::{command, counted},
    streams::{name_list, stream_names},
};
use quorate::Client;
use serde::Serialize;

/// Names of streams, by keyspace. Keyspaces without streams have no entry.
#[derive(Debug, Serialize)]
pub struct OmittedStreams(BTreeMap<String, Vec<String>>);

impl OmittedStreams {
    /// Lists the streams of these keyspaces.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn of(
        client: &Client,
        keyspaces: impl IntoIterator<Item = &str>,
    ) -> Result<OmittedStreams, Failure> {
        let mut found = BTreeMap::new();
        for keyspace in keyspaces {
            found.insert(keyspace.to_owned(), stream_names(client, keyspace).await?);
        }
        found.retain(|_, names| !names.is_empty());
        Ok(OmittedStreams(found))
    }

    /// Prints a note about an export for each keyspace with streams.
    pub fn note(&self) {
        for (keyspace, names) in &self.0 {
            let count = names.len() as u64;
            let (streams, shown) = (counted(count, "stream"), name_list(names, count));
            let message = format!(
                "the export does not contain the {streams} of keyspace {keyspace} ({shown}), nor its consumer groups"
            );
            note(
                &message,
                Some(&format!("save the records with {}", command(keyspace, "stream read STREAM --json"))),
            );
        }
    }
}
