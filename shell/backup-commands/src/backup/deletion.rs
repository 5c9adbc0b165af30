//! Deletes the keys of a keyspace that a restore cannot delete as a whole.

use cli_support::{
    client::{BulkKeyspace, CallError},
    progress::Progress,
};
use quorate::policy::Repeat;
use tokio::task::JoinSet;

/// Requests that are sent concurrently.
const AT_ONCE: usize = 64;

/// Keys that one transaction deletes.
const BATCH_KEYS: usize = 100;

/// Deletes keys until a whole listing finds none. `has_transactions` says whether any keys can share a transaction.
pub async fn delete_keys(
    keyspace: &BulkKeyspace,
    has_transactions: bool,
    progress: &Progress,
) -> Result<(), CallError> {
    let mut cursor: Option<String> = None;
    let mut has_found = false;
    loop {
        // A listing from the start would pass over all earlier deletions again.
        let page = match keyspace.page(&[], cursor.as_deref(), false).await {
            Err(error) if cursor.is_some() && error.code() == Some("COMPACTED") => {
                keyspace.page(&[], None, false).await?
            }
            page => page?,
        };
        let mut keys: Vec<Vec<u8>> = page.items.iter().map(|item| item.key.to_vec()).collect();
        let count = keys.len() as u64;
        has_found |= count > 0;
        if has_transactions {
            keys = delete_batches(keyspace, &keys).await?;
        }
        delete_each(keyspace, keys).await?;
        progress.add_paths(count);
        cursor = page.next;
        if cursor.is_none() && !std::mem::take(&mut has_found) {
            return Ok(());
        }
    }
}

/// Returns the keys of the rejected transactions, such as those whose values exceed a limit together.
async fn delete_batches(keyspace: &BulkKeyspace, keys: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, CallError> {
    let mut removing = JoinSet::new();
    for batch in keys.chunks(BATCH_KEYS) {
        let (keyspace, batch) = (keyspace.clone(), batch.to_vec());
        removing.spawn(async move {
            let result = keyspace.remove_together(&batch).await;
            (result, batch)
        });
    }
    let mut left = Vec::new();
    for (result, batch) in removing.join_all().await {
        match result {
            Err(error) if error.code().is_some() && !error.maybe_applied => left.extend(batch),
            result => result?,
        }
    }
    Ok(left)
}

async fn delete_each(keyspace: &BulkKeyspace, keys: Vec<Vec<u8>>) -> Result<(), CallError> {
    let mut removing: JoinSet<Result<(), CallError>> = JoinSet::new();
    for key in keys {
        if removing.len() == AT_ONCE {
            removing.join_next().await.expect("some are under way").expect("it does not panic")?;
        }
        let keyspace = keyspace.clone();
        removing.spawn(async move { keyspace.remove(&key, Repeat::Keyed).await });
    }
    removing.join_all().await.into_iter().collect()
}
