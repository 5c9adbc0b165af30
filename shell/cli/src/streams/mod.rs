//! `quorate stream`: manages streams and consumer groups, and appends and reads records, with the client library.
//! `quorate delayed` and `quorate schedule` manage the records that a stream gets later.

mod contracts;
pub mod delayed;
mod groups;
pub mod schedules;
mod waiting;

use crate::{
    accounts::set_protection,
    args::{NamedStream, stream::StreamCommand},
    failure::Failure,
};

/// Runs `quorate stream`.
///
/// # Errors
/// If the input is invalid, or the cluster rejects a request.
pub async fn run(command: StreamCommand, json: bool) -> Result<(), Failure> {
    match command {
        StreamCommand::Create(args) => contracts::create(&args, json).await,
        StreamCommand::Ensure(args) => contracts::ensure(&args, json).await,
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
        StreamCommand::Put(args) => transfer::put_records(&args, json).await,
        StreamCommand::Read(args) => transfer::read_records(&args, json).await,
        StreamCommand::Work(args) => crate::work::run(args, json).await,
        StreamCommand::Groups(connection) => groups::list(&connection, json).await,
        StreamCommand::Lag(args) => groups::lag(&args, json).await,
        StreamCommand::Reset(args) => groups::reset(&args, json).await,
        StreamCommand::DeleteGroup(args) => groups::delete(&args, json).await,
    }
}
