//! Commands for keyspaces with `on_partition = degrade`.

pub mod differences;
pub mod reservations;
pub mod writes;

pub use cli_support::provisional::{notices, words};
use quorate::{Applied, Client, Keyspace};

use crate::{args::Connection, client::CallError, failure::Failure};

/// The keyspace of a command, and the format of its output.
struct Context {
    client: Client,
    keyspace: Keyspace,
    json: bool,
}

impl Context {
    fn new(connection: &Connection, json: bool) -> Result<Context, Failure> {
        let client = connection.session_client(connection.timeout())?;
        Ok(Context { keyspace: connection.keyspace_of(&client)?, client, json })
    }

    fn read<T>(&self, result: Result<T, quorate::Error>) -> Result<T, Failure> {
        result.map_err(|error| CallError::of_read(&error).into())
    }

    /// Converts the result of a change that takes effect once, however often its command is run.
    fn changed<T>(&self, result: Result<T, quorate::Error>) -> Result<T, Failure> {
        result.map_err(|error| self.failed(&error, "run the command again: it takes effect at most once"))
    }

    /// The failure of a change, with the next step after an unknown outcome.
    fn failed(&self, error: &quorate::Error, if_unknown: &str) -> Failure {
        let failure = Failure::from(CallError::of_change(error));
        if failure.applied == Some(Applied::Unknown) { failure.next(if_unknown) } else { failure }
    }

    fn command(&self, arguments: &str) -> String {
        words::command(self.keyspace.name(), arguments)
    }
}
