//! The streams that a request writes to, and whether it consumes records.

use keyspace::Command;
use stream::{Change, TxnStep};

/// The streams to which a command adds a client's records.
pub(crate) fn streams_of(command: &Command) -> Vec<&str> {
    let mut names = match command.inner() {
        Command::Stream(command) => match &command.change {
            Change::Append { stream, .. } | Change::AppendRouted { stream, .. } => vec![stream.as_str()],
            Change::Produce { batches, .. } => batches.iter().map(|(at, _)| at.stream.as_str()).collect(),
            _ => Vec::new(),
        },
        Command::StreamTxn { streams, .. } => {
            streams.steps().filter(|step| step.stores_record()).map(TxnStep::stream).collect()
        }
        _ => Vec::new(),
    };
    names.dedup();
    names
}

/// Whether a command is a transaction that commits an offset or finishes a job. It may be the one that frees space.
pub(crate) fn consumes(command: &Command) -> bool {
    matches!(command.inner(), Command::StreamTxn { streams, .. } if streams.consumes())
}
