//! `quorate stream`: manages streams and consumer groups, and appends and reads records, with the client library.

mod contracts;
mod groups;
mod json_lines;
mod lines;
mod print;
mod put;
mod read;

use std::time::Duration;

use quorate::{
    Applied, Keyspace,
    streams::{Group, GroupState, Stream},
};

use crate::{
    accounts::set_protection,
    args::{
        Connection,
        stream::{NamedStream, StreamCommand},
    },
    client::CallError,
    failure::{Exit, Failure},
};

/// Runs `quorate stream`.
///
/// # Errors
/// If the input is invalid, or the cluster rejects a request.
pub async fn run(command: StreamCommand, json: bool) -> Result<(), Failure> {
    match command {
        StreamCommand::Create(args) => contracts::create(&args, json).await,
        StreamCommand::Alter(args) => contracts::alter(&args, json).await,
        StreamCommand::Show(args) => contracts::show(&args, json).await,
        StreamCommand::List(connection) => contracts::list(&connection, json).await,
        StreamCommand::Delete(args) => contracts::delete(&args, json).await,
        StreamCommand::Protect(NamedStream { stream, connection }) => {
            set_protection(&connection, &connection.keyspace, Some(&stream), true, json).await
        }
        StreamCommand::Unprotect(NamedStream { stream, connection }) => {
            set_protection(&connection, &connection.keyspace, Some(&stream), false, json).await
        }
        StreamCommand::Trim(args) => contracts::trim(&args, json).await,
        StreamCommand::Put(args) => put::run(&args, json).await,
        StreamCommand::Read(args) => read::run(&args, json).await,
        StreamCommand::Groups(connection) => groups::list(&connection, json).await,
        StreamCommand::Lag(args) => groups::lag(&args, json).await,
        StreamCommand::Reset(args) => groups::reset(&args, json).await,
        StreamCommand::DeleteGroup(args) => groups::delete(&args, json).await,
    }
}

/// The keyspace of a command. Its methods run calls of the library, and convert their errors.
struct CommandKeyspace {
    keyspace: Keyspace,
}

impl CommandKeyspace {
    fn of(connection: &Connection) -> Result<CommandKeyspace, Failure> {
        CommandKeyspace::within(connection, connection.timeout())
    }

    /// The keyspace, with this time limit for its calls.
    fn within(connection: &Connection, timeout: Duration) -> Result<CommandKeyspace, Failure> {
        Ok(CommandKeyspace { keyspace: connection.session_client(timeout)?.keyspace(&connection.keyspace) })
    }

    fn with_stream(named: &NamedStream) -> Result<(CommandKeyspace, Stream), Failure> {
        let remote = CommandKeyspace::of(&named.connection)?;
        let stream = remote.keyspace.stream(&named.stream);
        Ok((remote, stream))
    }

    async fn read<T>(&self, call: impl IntoFuture<Output = Result<T, quorate::Error>>) -> Result<T, Failure> {
        call.await.map_err(|error| CallError::of_read(&error).into())
    }

    async fn change<T>(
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

    /// The group's progress; `None` if the group does not exist.
    async fn group_state(&self, group: &Group) -> Result<Option<GroupState>, Failure> {
        match self.read(group.describe()).await {
            Err(failure) if failure.exit == Exit::NotFound => Ok(None),
            state => state.map(Some),
        }
    }

    /// The partition that an offset refers to: the named partition, or the stream's only partition.
    async fn one_partition(&self, stream: &Stream, named: Option<u32>) -> Result<u32, Failure> {
        if let Some(partition) = named {
            return Ok(partition);
        }
        match self.read(stream.describe()).await?.partitions.len() {
            1 => Ok(0),
            count => {
                let message = format!("each of the stream's {count} partitions has its own offsets");
                Err(Failure::usage(message).next("add --partition; `quorate stream show` lists the offsets"))
            }
        }
    }
}
