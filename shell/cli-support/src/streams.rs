//! Calls about a keyspace's streams and consumer groups.

use std::time::Duration;

use quorate::{
    Applied, Client, Keyspace, ReadCall,
    streams::{Group, GroupState, Listing, Stream, UnavailablePartition},
};

use crate::{
    args::{Connection, NamedStream},
    client::CallError,
    failure::{Exit, Failure},
};

/// Maximum number of names in the note about one keyspace.
pub const NAMES_MAX: usize = 20;

/// The keyspace of a command. Its methods run calls of the library, and convert their errors.
pub struct CommandKeyspace {
    /// The client's handle.
    pub keyspace: Keyspace,
}

impl CommandKeyspace {
    /// The keyspace that the flags name.
    pub fn of(connection: &Connection) -> Result<CommandKeyspace, Failure> {
        CommandKeyspace::within(connection, connection.timeout())
    }

    /// The keyspace, with this time limit for its calls.
    pub fn within(connection: &Connection, timeout: Duration) -> Result<CommandKeyspace, Failure> {
        Ok(CommandKeyspace { keyspace: connection.keyspace_of(&connection.session_client(timeout)?)? })
    }

    /// The keyspace and the stream that the flags name.
    pub fn with_stream(named: &NamedStream) -> Result<(CommandKeyspace, Stream), Failure> {
        let remote = CommandKeyspace::of(&named.connection)?;
        let stream = remote.keyspace.stream(&named.stream);
        Ok((remote, stream))
    }

    /// The same keyspace, whose changes need the lock of `--fence`, if that is given.
    pub fn fenced(self, fence: Option<&str>) -> Result<CommandKeyspace, Failure> {
        let Some(fence) = fence else { return Ok(self) };
        let keyspace = self.keyspace.fenced(fence).map_err(|error| Failure::usage(error.detail()))?;
        Ok(CommandKeyspace { keyspace })
    }

    /// Runs a read.
    pub async fn read<T>(
        &self,
        call: impl IntoFuture<Output = Result<T, quorate::Error>>,
    ) -> Result<T, Failure> {
        call.await.map_err(|error| CallError::of_read(&error).into())
    }

    /// Runs a change.
    pub async fn change<T>(
        &self,
        call: impl IntoFuture<Output = Result<T, quorate::Error>>,
    ) -> Result<T, Failure> {
        call.await.map_err(|error| match Failure::from(CallError::of_change(&error)) {
            failure if failure.applied == Some(Applied::Unknown) => {
                failure.next("run the command again once `quorate status` shows a leader")
            }
            failure => failure,
        })
    }

    /// The group's progress in the available partitions; `None` if the group does not exist.
    pub async fn group_state(&self, group: &Group) -> Result<Option<GroupState>, Failure> {
        match self.read(group.describe().partial()).await {
            Err(failure) if failure.exit == Exit::NotFound => Ok(None),
            state => state.map(Some),
        }
    }

    /// The partition that an offset refers to: the named partition, or the stream's only partition.
    pub async fn one_partition(&self, stream: &Stream, named: Option<u32>) -> Result<u32, Failure> {
        if let Some(partition) = named {
            return Ok(partition);
        }
        let state = self.read(stream.describe().partial()).await?;
        match state.partitions.len() + state.unavailable.len() {
            1 => Ok(0),
            count => {
                let message = format!("each of the stream's {count} partitions has its own offsets");
                Err(Failure::usage(message).next("add --partition; `quorate stream show` lists the offsets"))
            }
        }
    }
}

/// Fails if a command's output lacks partitions, so that no script takes the output for complete.
pub fn check_available(unavailable: &[UnavailablePartition]) -> Result<(), Failure> {
    let names = unavailable.iter().map(|it| format!("{}/{} (shard {})", it.stream, it.partition, it.shard));
    lacking_partitions(&Vec::from_iter(names)).map_or(Ok(()), Err)
}

/// The failure of a command whose output lacks the partitions with these names, if there are any.
pub fn lacking_partitions(names: &[String]) -> Option<Failure> {
    let message = format!(
        "these partitions are unavailable, and were left out: {}",
        name_list(names, names.len() as u64)
    );
    let failure = Failure { code: Some("NO_QUORUM".to_owned()), ..Failure::new(Exit::Unavailable, message) };
    (!names.is_empty()).then(|| failure.next("`quorate status` shows the nodes that their shards need"))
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
