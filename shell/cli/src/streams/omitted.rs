//! The streams that a backup or an export does not contain.

use std::collections::BTreeMap;

use quorate::{Client, Keyspace};
use serde::Serialize;

use super::CommandKeyspace;
use crate::{
    failure::{Failure, note},
    provisional::words::{command, counted},
};

/// Maximum number of names in the note about one keyspace.
const NAMES_MAX: usize = 20;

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
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for keyspace in keyspaces {
            let remote = CommandKeyspace { keyspace: client.keyspace(keyspace) };
            let streams = match remote.list(Keyspace::streams).await {
                // The keyspace's contract, or the cluster's version, allows no streams.
                Err(failure)
                    if matches!(
                        failure.code.as_deref(),
                        Some("INVALID_ARGUMENT" | "UNSUPPORTED_VERSION")
                    ) =>
                {
                    continue;
                }
                streams => streams?,
            };
            for stream in streams {
                found.entry(keyspace.to_owned()).or_default().push(stream.name);
            }
        }
        Ok(OmittedStreams(found))
    }

    /// Whether the keyspaces have no streams.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Prints a note for each keyspace with streams. `copy` is the word for the command's result.
    pub fn note(&self, copy: &str) {
        for (keyspace, names) in &self.0 {
            let (streams, shown) =
                (counted(names.len() as u64, "stream"), names[..names.len().min(NAMES_MAX)].join(", "));
            let more = if names.len() > NAMES_MAX { ", ..." } else { "" };
            let message = format!(
                "the {copy} does not contain the {streams} of keyspace {keyspace} ({shown}{more}), nor its \
                 consumer groups"
            );
            note(
                &message,
                Some(&format!("save the records with {}", command(keyspace, "stream read STREAM --json"))),
            );
        }
    }
}
