//! Lists of a keyspace's streams and consumer groups.

use quorate::{Client, Keyspace, ReadCall, streams::Listing};

use crate::{client::CallError, failure::Failure};

/// Maximum number of names in the note about one keyspace.
pub const NAMES_MAX: usize = 20;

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
    match all_pages(&client.keyspace(keyspace), page).await {
        Err(failure) if failure.is_unsupported() => Ok(Vec::new()),
        items => items,
    }
}

/// Reads all pages of a list.
pub async fn all_pages<T: Send + 'static>(
    keyspace: &Keyspace,
    page: fn(&Keyspace, Option<&str>) -> ReadCall<Listing<T>>,
) -> Result<Vec<T>, Failure> {
    let (mut items, mut after) = (Vec::new(), None);
    loop {
        let listing = page(keyspace, after.as_deref()).await.map_err(|error| CallError::of_read(&error))?;
        items.extend(listing.items);
        after = listing.next;
        if after.is_none() {
            return Ok(items);
        }
    }
}
