//! The streams that an export does not contain.

use std::collections::BTreeMap;

use quorate::{Client, Keyspace, ReadCall, streams::Listing};
use serde::Serialize;

use super::CommandKeyspace;
use crate::{
    failure::{Failure, note},
    provisional::words::{command, counted},
};

/// Maximum number of names in the note about one keyspace.
pub const NAMES_MAX: usize = 20;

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

/// The first of `count` names, for a message.
pub fn name_list(names: &[String], count: u64) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_MAX).map(|name| spelling::printable(name)).collect();
    shown.join(", ") + if count > shown.len() as u64 { ", ..." } else { "" }
}

/// The names of a keyspace's streams.
///
/// # Errors
/// If the cluster does not respond.
pub async fn stream_names(client: &Client, keyspace: &str) -> Result<Vec<String>, Failure> {
    Ok(listed(client, keyspace, Keyspace::streams).await?.into_iter().map(|stream| stream.name).collect())
}

/// The names of a keyspace's consumer groups.
///
/// # Errors
/// If the cluster does not respond.
pub async fn group_names(client: &Client, keyspace: &str) -> Result<Vec<String>, Failure> {
    Ok(listed(client, keyspace, Keyspace::groups).await?.into_iter().map(|group| group.name).collect())
}

/// Reads a list, which is empty if the keyspace cannot have streams.
async fn listed<T: Send + 'static>(
    client: &Client,
    keyspace: &str,
    page: fn(&Keyspace, Option<&str>) -> ReadCall<Listing<T>>,
) -> Result<Vec<T>, Failure> {
    let remote = CommandKeyspace { keyspace: client.keyspace(keyspace) };
    match remote.list(page).await {
        Err(failure) if failure.is_unsupported() => Ok(Vec::new()),
        items => items,
    }
}
